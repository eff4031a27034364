//! Replicas whose next record has left the leader's disk.

use std::process::Command;

use base::{ProducerEpoch, ProducerId};
use blackbox::{NodeClient, Running, Target, await_that, corelane, target};
use client::ConfigResource;

use super::fixture::{
    LATEST_TIERED, TOPIC_CONFIGS, Tiered, batch, builder, list_offset, timestamp,
};

#[test]
fn a_new_replica_gets_epochs_and_producers_from_the_bucket_and_can_lead() {
    let mut tiered = Tiered::start(&[]);
    tiered.client.create_assigned_topic("t", &[&[1, 2]], TOPIC_CONFIGS);
    let mut first = NodeClient::new(tiered.cluster.node(1).port());
    let id = ProducerId(first.retry("allocate a producer id", NodeClient::producer_id));
    let idempotent = batch(builder().producer(id, ProducerEpoch(0), 0), 0, timestamp);
    tiered.produce("t", 0, &idempotent);
    tiered.append("t", 0, 100..1_500);
    // The second segment spans two leader epochs.
    tiered.client.reassign("t", 0, &[2]);
    tiered.append("t", 0, 1_500..3_500);
    tiered.await_tiered("t");

    tiered.client.reassign("t", 0, &[3, 1]);
    assert_eq!(tiered.local_segments(3, "t", 0), [3_000]);
    // Kafka's new leader appends it again.
    if target() == Target::Corelane {
        assert_eq!(tiered.produce("t", 0, &idempotent), 0, "the duplicate is not recognised");
    }
    tiered.append("t", 0, 3_500..4_500);
    tiered.await_tiered("t");
    tiered.assert_readable("t", 0, 0..4_500);
    tiered.cluster.await_identical_logs("t-0", &[1, 3]);
}

#[test]
fn a_follower_that_was_away_skips_what_was_tiered_meanwhile() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3]]);
    tiered.cluster.node(3).stop();
    tiered.append("t", 0, 3_500..5_500);
    tiered.await_tiered("t");
    tiered.cluster.node(3).start_and_wait();
    tiered.client.await_full_isrs();
    assert_eq!(tiered.local_segments(3, "t", 0), [5_000]);

    // The balancer counts only the 500 records that a move would copy.
    let mut command = Command::new(corelane());
    command.args("cluster rebalance --dry-run --json --max-disk-percent 100".split(' '));
    command.arg("--bootstrap-server").arg(tiered.cluster.node(1).address());
    let plan = Running::start(&mut command).finish().ok().stdout;
    let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
    let bytes = plan["brokers"][0]["previous_size_bytes"].as_u64().unwrap();
    assert!((500_000..600_000).contains(&bytes), "{plan}");

    tiered.client.reassign("t", 0, &[3]);
    tiered.assert_readable("t", 0, 0..5_500);
}

/// KIP-1023.
#[test]
fn an_empty_replica_starts_after_the_last_tiered_offset_only_if_configured() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1]]);
    tiered.client.apply_configs(ConfigResource::Topic("t"), &[("local.retention.bytes", None)]);
    tiered.append("t", 0, 3_500..5_500);
    await_that("all is copied", || list_offset(&tiered.client, "t", 0, LATEST_TIERED) == 4_999);
    let setting = ("follower.fetch.last.tiered.offset.enable", Some("true"));
    tiered.cluster.node(3).client().apply_configs(ConfigResource::Broker(3), &[setting]);

    tiered.client.reassign("t", 0, &[3, 2]);
    assert_eq!(tiered.local_segments(2, "t", 0)[0], 3_000);
    assert_eq!(tiered.local_segments(3, "t", 0), [5_000]);
    tiered.assert_readable("t", 0, 0..5_500);
}

#[test]
fn a_higher_replication_factor_copies_only_the_local_segments() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2]]);
    let mut command = Command::new(corelane());
    command.args("topic alter t --replication-factor 3 --max-disk-percent 100".split(' '));
    command.arg("--bootstrap-server").arg(tiered.cluster.node(1).address());
    Running::start(&mut command).finish().ok();
    assert_eq!(tiered.local_segments(3, "t", 0), [3_000]);
    tiered.client.reassign("t", 0, &[3]);
    tiered.assert_readable("t", 0, 0..3_500);
}
