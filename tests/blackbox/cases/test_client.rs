//! The fixture that other tests set up and poll with.

use blackbox::Cluster;
use client::{ConfigResource, requests};

#[test]
fn operations_follow_leaders_and_coordinators() {
    let mut cluster = Cluster::start_combined(3, &[("offsets.topic.replication.factor", "3")]);
    let client = cluster.client();
    client.create_assigned_topic("t", &[&[1, 2, 3], &[2, 3, 1]], &[]);
    assert_eq!(Vec::from_iter(client.partitions("t").iter().map(|it| it.leader)), [1, 2]);
    // More than one batch.
    let values: Vec<String> = (0..50).map(|index| format!("{index:0>1000}")).collect();
    assert_eq!(client.produce("t", 0, &values), 0);
    assert_eq!(client.produce_keyed("t", 1, &[("key", "value")]), 0);
    assert_eq!(client.committed_offset("g", "t", 0), None);
    client.commit_offset("g", "t", 0, 7);

    cluster.node(1).stop();
    assert_eq!(client.produce("t", 0, &["last"]), 50);
    assert_eq!(client.read_values("t", 0), [&values[..], &["last".to_owned()]].concat());
    assert_eq!(client.read("t", 1)[0].key.as_deref(), Some(&b"key"[..]));
    assert_eq!((client.start_offset("t", 0), client.end_offsets("t")), (0, vec![51, 1]));
    assert_eq!(client.committed_offset("g", "t", 0), Some(7));
    client.await_partitions("t", |partition| !partition.isr.contains(&1));
    assert_ne!(client.describe_quorum().leader_id, 1);

    client.alter_configs(ConfigResource::Broker(3), &[("log.retention.bytes", Some("123456"))]);
    let request =
        requests::describe_configs(ConfigResource::Broker(3), Some(&["log.retention.bytes"]));
    let third = cluster.node(3).client();
    blackbox::await_that("broker 3 applies the config", || {
        third.call(&request).results[0].configs[0].value.as_deref() == Some("123456")
    });
    client.delete_topic("t");
    assert_eq!(client.create_replicated_topic("t", 3, 2, &[]).partitions, 3);
}
