//! `flush.messages=1` on a topic also protects its transactions and offsets from a power loss on
//! all nodes.

mod client;

use protocol::FindCoordinatorRequest;
use sim::scripted::{Cluster, Configs, Entity};

use self::client::{
    OFFSETS_TOPIC, Producer, STATE_TOPIC, TIMEOUT_MS, committed_offset, committed_values,
};
use super::flushes::is_segment_synced;

const SYNCED: Configs<'static> = &[("flush.messages", "1")];
const BROKERS: [usize; 3] = [0, 1, 2];
const TOPICS: [&str; 4] = ["a", "b", OFFSETS_TOPIC, STATE_TOPIC];

#[test]
fn a_processor_resumes_at_the_offset_of_its_last_output() {
    let copy = |cluster: &mut Cluster, end| {
        let mut producer = Producer::start(cluster);
        for offset in committed_offset(cluster, "a")..end {
            producer.send_offset(cluster, "a", offset + 1);
            producer.transact(cluster, &["b"], &offset.to_string());
        }
    };
    let cluster = &mut start(SYNCED, SYNCED);
    copy(cluster, 2);
    write_back(cluster);
    copy(cluster, 4);
    lose_power(cluster);
    copy(cluster, 6);
    assert_eq!(committed_values(cluster, "b"), ["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn an_open_transaction_times_out() {
    let cluster = &mut start(SYNCED, SYNCED);
    Producer::start(cluster).send(cluster, "a", "open");
    lose_power(cluster);
    cluster.write("a", ("key", Some(b"later")));
    cluster.run_ms(TIMEOUT_MS);
    assert_eq!(committed_values(cluster, "a"), ["later"]);
}

#[test]
fn the_next_transaction_does_not_commit_the_records_of_an_interrupted_one() {
    let cluster = &mut start(SYNCED, SYNCED);
    let mut producer = Producer::start(cluster);
    producer.transact(cluster, &["a", "b"], "first");
    write_back(cluster);
    producer.send(cluster, "a", "never committed");
    lose_power(cluster);
    Producer::start(cluster).transact(cluster, &["a", "b"], "second");
    assert_eq!(["a", "b"].map(|it| committed_values(cluster, it)), [["first", "second"]; 2]);
}

#[test]
fn a_transactional_id_keeps_its_epoch() {
    let cluster = &mut start(SYNCED, SYNCED);
    let mut producer = Producer::start(cluster);
    producer.send(cluster, "a", "value");
    write_back(cluster);
    producer.commit(cluster);
    (0..4).for_each(|_| producer.transact(cluster, &["a"], "value"));
    lose_power(cluster);
    Producer::start(cluster).transact(cluster, &["a"], "value");
    assert_eq!(committed_values(cluster, "a"), ["value"; 6]);
}

#[test]
fn a_transaction_that_also_writes_to_an_unsynced_topic_stays_atomic() {
    // The power fails before and after the markers are written.
    for delay_ms in [0, 200] {
        let cluster = &mut start(SYNCED, &[]);
        Producer::start(cluster).transact(cluster, &["b", "a"], "value");
        cluster.run_ms(delay_ms);
        lose_power(cluster);
        assert_eq!(["a", "b"].map(|it| committed_values(cluster, it)), [["value"]; 2]);
    }
}

#[test]
fn all_replicas_sync_dependencies_only_while_a_topic_is_synced() {
    let cluster = &mut start(&[], &[]);
    let mut producer = Producer::start(cluster);
    let mut transact = |cluster: &mut Cluster| {
        producer.send_offset(cluster, "a", 1);
        producer.transact(cluster, &["a", "b"], "value");
        cluster.run_ms(200);
        TOPICS.map(|topic| synced_replicas(cluster, topic))
    };
    assert_eq!(transact(cluster), [0; 4]);
    cluster.alter(Entity::Topic("a"), SYNCED);
    assert_eq!(TOPICS.map(|topic| synced_replicas(cluster, topic)), [3; 4], "earlier records");
    // Those four simultaneous syncs make a node use its journal for a second.
    cluster.run_ms(1_100);
    assert_eq!(transact(cluster), [3; 4]);
    cluster.write("b", ("key", None));
    assert_eq!(synced_replicas(cluster, "b"), 0, "a record outside a transaction");
    cluster.alter(Entity::Topic("a"), &[("flush.messages", "1000")]);
    assert_eq!(transact(cluster), [0; 4]);
}

/// Three replicas of the coordinators' topics, and of `a` and `b` with these configs.
fn start(a: Configs<'_>, b: Configs<'_>) -> Cluster {
    let configs = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.min.isr", "2"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
    ];
    let mut cluster = Cluster::with_brokers(BROKERS.len(), &configs);
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
        cluster.call_version(0, 3, &request);
    }
    cluster.run_ms(300);
    cluster.create_topic("a", &BROKERS, a);
    cluster.create_topic("b", &BROKERS, b);
    cluster
}

/// Brings the coordinators' logs to the disks, as the kernel does from time to time.
fn write_back(cluster: &mut Cluster) {
    for flush_ms in ["1", "9223372036854775807"] {
        for topic in [OFFSETS_TOPIC, STATE_TOPIC] {
            cluster.alter(Entity::Topic(topic), &[("flush.ms", flush_ms)]);
        }
    }
}

/// All nodes lose what they have not synced, and start again.
fn lose_power(cluster: &mut Cluster) {
    let epochs = TOPICS.map(|topic| (topic, cluster.partition(topic, 0).leader_epoch));
    for node in 0..cluster.runner.node_count() {
        cluster.kill(node);
        cluster.world().lose_unsynced(node);
    }
    cluster.start_all(BROKERS.len());
    cluster.wait_until("all replicas are in sync again", |it| {
        epochs.iter().all(|(topic, epoch)| {
            let partition = it.partition(topic, 0);
            partition.leader_epoch > *epoch && partition.isr.len() == BROKERS.len()
        })
    });
}

/// How many brokers have synced the topic's whole segment. A journal does not count.
fn synced_replicas(cluster: &mut Cluster, topic: &str) -> usize {
    let partition = format!("{topic}-0");
    BROKERS.into_iter().filter(|node| is_segment_synced(cluster, *node, &partition)).count()
}
