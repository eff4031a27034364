//! The records of the metadata topic, and its snapshots.

use base::{LeaderEpoch, NodeId, PartitionIndex, Uuid};
use bytes::Bytes;

use super::world::{Cluster, Node};
use crate::{Change, QueryResult, Record, metadata_partition};

/// The start and the end of a copy, as Kafka 4.4.0 wrote them.
const KAFKA_RECORDS: [&str; 2] = [
    "01000006706c61696e63b16a7a7fd44471a0d9b7a736e55b4900000001000c420e9d8f5449eeb7cbac1aa675c615\
     000000000000000000000000000000031f00000001000001a0c45fae40000001a2b261383a020000000000000000\
     0000000000000c552f000001000101",
    "01010006706c61696e63b16a7a7fd44471a0d9b7a736e55b4900000001000c420e9d8f5449eeb7cbac1aa675c615\
     0000000001000001a2b2614802000100",
];

fn unhex(text: &str) -> Bytes {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn records_and_their_partitions_are_kafkas() {
    for bytes in KAFKA_RECORDS.map(unhex) {
        let record = Record::decode(bytes.clone()).unwrap().unwrap();
        assert_eq!(record.partition.to_string(), "plain-1");
        assert_eq!(record.encode(NodeId(1), 0x01a2_b261_4802), bytes);
        if let Change::Add(segment) = record.change {
            assert_eq!((segment.end_offset.0, segment.size_bytes), (799, 808_239));
            assert_eq!(size_of_val(&segment), 72);
        }
    }
    let topic = "Y7Fqen_URHGg2benNuVbSQ".parse().unwrap();
    for (partition, count, expected) in [(0, 5, 3), (1, 5, 1), (0, 50, 38), (1, 50, 31)] {
        assert_eq!(metadata_partition(topic, PartitionIndex(partition), count).0, expected);
    }
}

#[test]
fn a_snapshot_replaces_the_replay_unless_it_is_damaged_or_obsolete() {
    type Damage = fn(&mut Vec<u8>, &mut Cluster);
    fn rewrite(_: &mut Vec<u8>, cluster: &mut Cluster) {
        cluster.batches.truncate(598);
        cluster.epoch = LeaderEpoch(1);
        cluster.append([Bytes::from_static(b"junk"), Bytes::new()]);
    }
    fn drop_batch(file: &mut Vec<u8>, _: &mut Cluster) {
        file.drain(..12 + u32::from_be_bytes(file[8..12].try_into().unwrap()) as usize);
    }
    let mut leader = Node::leader(3000);
    leader.fake.custom_metadata = Some(Bytes::from_static(b"1234"));
    leader.run(3);
    let (segments, batches) = (leader.segments(), leader.fake.cluster.borrow().batches.clone());
    let cases: [(&str, Damage, usize, usize); 9] = [
        ("intact", |_, _| {}, 300, 0),
        ("expired records", |_, it| _ = it.batches.drain(..100), 300, 0),
        ("missing", |file, _| file.clear(), 300, 600),
        ("short", |file, _| file.truncate(file.len() - 1), 300, 600),
        ("corrupt", |file, _| file[9000] ^= 1, 300, 600),
        ("spliced", drop_batch, 300, 600),
        ("shorter log", |_, it| it.batches.truncate(20), 10, 20),
        ("rewritten log", rewrite, 299, 600),
        ("recreated topic", |_, it| it.topic = Uuid([1; 16]), 300, 600),
    ];
    for (name, damage, known, fetched) in cases {
        let (mut node, mut file) = (leader.follower(), leader.fake.snapshot.to_vec());
        node.fake.cluster.borrow_mut().batches.clone_from(&batches);
        damage(&mut file, &mut node.fake.cluster.borrow_mut());
        node.fake.snapshot = file.into();
        node.run(1);
        assert!(node.segments() == segments[..known], "{name}");
        assert_eq!(node.fake.fetched_batches, fetched, "{name}");
    }
}

#[test]
fn a_replay_starts_at_the_log_start_and_lost_copies_are_repeated() {
    let mut leader = Node::leader(30);
    leader.run(1);
    leader.fake.cluster.borrow_mut().batches.truncate(4);
    leader.run(1);
    assert_eq!((leader.fake.uploads, leader.segments().len()), (4, 3));
    leader.fake.cluster.borrow_mut().batches.drain(..2);
    let mut follower = leader.follower();
    follower.run(1);
    assert_eq!((follower.segments().len(), follower.fake.highest), (2, None));
}

#[test]
fn the_topic_is_read_although_its_leader_has_forgotten_the_epochs_of_its_batches() {
    for refusal in [QueryResult::OutOfRange, QueryResult::Diverged] {
        let mut leader = Node::leader(30);
        leader.run(1);
        leader.fake.cluster.borrow_mut().refusal = Some(refusal);
        leader.fake.log_end = 40;
        leader.run(2);
        let mut follower = leader.follower();
        follower.run(1);
        assert_eq!((leader.fake.uploads, follower.segments().len()), (4, 4));
    }
}
