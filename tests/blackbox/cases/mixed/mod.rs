//! Clusters of Corelane and Apache Kafka nodes under the load of Java clients.

mod campaign;
mod perf_load;
pub(crate) mod versions_campaign;

use blackbox::{Layout, MixedCluster, Program, Target, await_that, target};

const CANARY: i32 = 4;

fn kafka() -> Program {
    Target::Kafka.into()
}

/// Corelane, unless the tests themselves are being checked against Kafka.
fn corelane() -> Program {
    target().into()
}

#[test]
fn a_kafka_cluster_takes_a_canary_then_rolls_to_corelane_and_back() {
    let mut cluster = MixedCluster::start(&Layout::default(), |_| kafka());
    canary(&mut cluster);
    cluster.roll(&corelane());
    cluster.roll(&kafka());
    cluster.finish();
}

/// A new broker leads every partition, the coordinators' too, and returns them.
fn canary(cluster: &mut MixedCluster) {
    let before = cluster.request("assignments");
    let assignments: Vec<(&str, &str)> =
        before.lines().filter_map(|it| it.split_once(' ')).collect();
    let moved = assignments.iter().map(|(partition, replicas)| {
        let (_, followers) = replicas.split_once(',').expect("three replicas");
        format!("{partition} {CANARY},{followers}")
    });
    cluster.add_broker(CANARY, &corelane());
    cluster.request(&format!("reassign {}", moved.collect::<Vec<_>>().join(" ")));
    cluster.settle();
    let directories: Vec<_> =
        assignments.iter().map(|(name, _)| cluster.node(CANARY).data().join(name)).collect();
    assert!(directories.iter().all(|directory| directory.is_dir()));

    // The quorum's leader is replaced last, so it hands the transactions to a Corelane node.
    // A handover between two Kafka nodes can fail a commit with INVALID_TXN_STATE.
    let last = cluster.quorum_leader();
    let returned = assignments.iter().map(|(partition, replicas)| {
        if partition.starts_with("__transaction_state") {
            format!("{partition} {last},{},{}", last % 3 + 1, (last + 1) % 3 + 1)
        } else {
            format!("{partition} {replicas}")
        }
    });
    cluster.request(&format!("reassign {}", returned.collect::<Vec<_>>().join(" ")));
    cluster.settle();
    await_that("the canary deletes its replicas", || !directories.iter().any(|it| it.exists()));
    cluster.remove_broker(CANARY);
}
