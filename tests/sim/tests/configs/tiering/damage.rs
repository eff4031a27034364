//! Uploads of damaged segments.

use std::path::Path;

use sim::node::FIRST_DIRECTORY;

use super::*;

#[test]
fn a_corrupt_segment_is_not_uploaded_while_the_intact_replica_cannot_answer() {
    let configs =
        [("broker.session.timeout.ms", "600000"), ("corelane.fast.fencing.enable", "false")];
    let mut cluster = start(Scope::File, &configs, |it| Cluster::with_brokers(2, it));
    let leader = cluster.leader("__remote_log_metadata", 0);
    cluster.create_topic("t", &[leader, 1 - leader], &[ENABLE, SMALL_SEGMENTS]);
    append(&mut cluster, "t", 1);
    let first = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
    cluster.world().disk(leader).flip_bit(&first, 5_000);
    cluster.kill(1 - leader);
    append(&mut cluster, "t", 1);
    cluster.run_ms(120_000);
    assert!(cluster.world().object_store().segments().all(|it| it.1.is_none()));
}

#[test]
fn a_corrupt_segment_is_uploaded_only_if_no_replica_has_a_better_copy() {
    for (damaged, is_intact) in [(0..1, true), (0..2, false)] {
        let mut cluster = start(Scope::File, &[], |it| Cluster::with_brokers(2, it));
        cluster.create_topic("t", &[0, 1], &[ENABLE, SMALL_SEGMENTS, NO_LOCAL_RETENTION]);
        append(&mut cluster, "t", 1);
        let first = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
        damaged.for_each(|node| cluster.world().disk(node).flip_bit(&first, 5_000));
        append(&mut cluster, "t", 1);
        cluster.wait_until("both have deleted it", |it| {
            (0..2).all(|node| it.files(node, "t-0", ".log").len() == 1)
        });
        let mut logs = cluster.world().object_store().segments().filter_map(|it| it.1);
        let batch = records::Batch::read(logs.next().unwrap()).unwrap().unwrap();
        assert_eq!(batch.check_crc().is_ok(), is_intact);
    }
}
