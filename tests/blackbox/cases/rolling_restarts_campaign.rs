//! Planned changes of leader store every record once, with and without idempotence (decision 0101).

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use blackbox::{Cluster, Running, Target, TestClient, corelane, python, quick_java, target};

use crate::campaign::log_progress;

/// No replica is on node 4 until the rebalance.
const REPLICAS: [&[i32]; 6] =
    [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2], &[2, 1, 3], &[3, 2, 1]];
/// Each producer's topic, and whether it is idempotent.
const PRODUCERS: [(&str, bool); 4] = [
    ("java", false),
    ("java-idempotent", true),
    ("librdkafka", false),
    ("librdkafka-idempotent", true),
];

/// What a topic has of the numbers that were sent to it.
#[derive(Debug, Default)]
struct Stored {
    distinct: u64,
    duplicates: u64,
    /// The records that follow a higher number in their partition.
    reordered: u64,
}

/// `CORELANE_ROLLS` (10) rolling restarts, each followed by preferred elections, and a rebalance.
#[test]
#[ignore = "a campaign"]
fn rolling_restarts() {
    let rolls = std::env::var("CORELANE_ROLLS").map_or(10, |it| it.parse().expect("a number"));
    let mut cluster = Cluster::start_combined(4, &[("min.insync.replicas", "2")]);
    let (client, stop_file) = (cluster.client(), cluster.node(4).path("stop"));
    let brokers = [1, 2, 3, 4].map(|id| cluster.node(id).address()).join(",");
    let mut producers = PRODUCERS.map(|(topic, is_idempotent)| {
        client.create_assigned_topic(topic, &REPLICAS, &[]);
        let mut command =
            if topic.starts_with("java") { quick_java("Counting") } else { python("counting.py") };
        Running::start(command.args([&brokers, topic, &is_idempotent.to_string()]).arg(&stop_file))
    });
    producers.iter_mut().for_each(|producer| producer.wait_for("running"));
    let run = |line: &str| {
        let mut command = Command::new(corelane());
        Running::start(command.args(line.split(' ')).args(["-b", &brokers])).finish().ok()
    };
    for _ in 0..rolls {
        for id in 1..=3 {
            cluster.node(id).stop();
            cluster.node(id).start_and_wait();
            for (topic, _) in PRODUCERS {
                client.await_partitions(topic, |it| it.isr.len() == 3);
            }
        }
        run("cluster elect --yes");
    }
    run("cluster rebalance --yes --max-disk-percent 100");
    let partitions = PRODUCERS.iter().flat_map(|(topic, _)| client.partitions(topic));
    assert!(partitions.into_iter().any(|it| it.leader == 4), "the rebalance has moved no leader");

    fs::write(stop_file, "").expect("writing");
    let mut wrong = Vec::new();
    for ((topic, is_idempotent), producer) in PRODUCERS.into_iter().zip(producers) {
        let output = producer.finish().ok().stdout;
        let counts = output.lines().last().expect("a result").split(' ').flat_map(str::parse);
        let [sent, failed, longest_ms]: [u64; 3] =
            Vec::from_iter(counts).try_into().expect("three");
        let stored = read(&client, topic);
        log_progress(&format!("{topic}: sent {sent}, {stored:?}, longest wait {longest_ms} ms"));
        assert_eq!((stored.distinct, failed), (sent, 0), "{topic}");
        // Without idempotence, a client can send a batch before it retries an earlier one.
        if stored.duplicates > 0 || (stored.reordered > 0 && is_idempotent) {
            wrong.push(topic);
        }
    }
    assert!(wrong.is_empty() || target() == Target::Kafka, "duplicated or reordered: {wrong:?}");
}

fn read(client: &TestClient, topic: &str) -> Stored {
    let mut stored = Stored::default();
    for partition in 0..REPLICAS.len() as i32 {
        let mut seen = BTreeSet::new();
        for value in client.read_values(topic, partition) {
            let number: u64 = value.parse().expect("a number");
            let is_late = seen.last() > Some(&number);
            let is_new = seen.insert(number);
            stored.distinct += u64::from(is_new);
            stored.duplicates += u64::from(!is_new);
            stored.reordered += u64::from(is_new && is_late);
        }
    }
    stored
}
