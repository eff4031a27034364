//! Configs of the group and share coordinators, and of single groups.

mod bounds;
mod classic;
mod dead_letters;
mod internal_topics;
mod members;
mod membership;
mod offsets;
mod regular_expressions;
mod share_consumer;
mod share_partitions;
mod share_state;
mod streams;

use protocol::{ErrorCode, FindCoordinatorRequest};
use sim::scripted::{Cluster, Configs};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const STATE_TOPIC: &str = "__share_group_state";
/// The topic that all groups read. Records are written to its partition 0.
const TOPIC: &str = "t";
/// The id of the group, in tests that need only one.
const GROUP: &str = "g";
/// With these configs, a paused broker stays registered and in sync.
const SLOW_FENCING: Configs<'static> =
    &[("broker.session.timeout.ms", "300000"), ("replica.lag.time.max.ms", "300000")];

/// One broker with a loaded group coordinator, and [`TOPIC`] with two partitions.
fn single(configs: Configs<'_>) -> Cluster {
    prepared(Cluster::single(configs))
}

/// Adds the topics of [`single`] to any cluster.
fn prepared(mut cluster: Cluster) -> Cluster {
    cluster.create_partitions(TOPIC, &[&[0], &[0]], &[]);
    await_coordinator(&mut cluster, 0, GROUP);
    cluster
}

/// Has the internal topic for a key type of FindCoordinator created and loaded.
fn await_coordinator(cluster: &mut Cluster, key_type: i8, key: &str) {
    let coordinator_keys = vec![key.into()];
    let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    cluster.wait_until("there is a coordinator", |it| {
        it.call(0, &request).coordinators[0].error_code == ErrorCode::NONE
    });
    cluster.run_ms(100);
}

/// Asserts that `is_done` starts to hold `expected_ms` from now, give or take `slack_ms`.
#[track_caller]
fn assert_after(
    cluster: &mut Cluster,
    (expected_ms, slack_ms): (u64, u64),
    what: &str,
    mut is_done: impl FnMut(&mut Cluster) -> bool,
) {
    cluster.run_ms(expected_ms - slack_ms);
    assert!(!is_done(cluster), "{what}: earlier than {expected_ms} ms");
    cluster.run_ms(2 * slack_ms);
    assert!(is_done(cluster), "{what}: later than {expected_ms} ms");
}
