//! Offsets committed in transactions, through both coordinators and the real log.

use std::path::Path;

use base::Duration;
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::{
    AddOffsetsToTxnRequest, EndTxnRequest, ErrorCode, InitProducerIdRequest, OffsetFetchRequest,
    TxnOffsetCommitRequest,
};
use sim_driver::{Crash, FaultPlan};

use super::OFFSETS;
use crate::ATTEMPTS;
use crate::client::{DIRECTORY, World};

const NONE: ErrorCode = ErrorCode::NONE;
const UNSTABLE: ErrorCode = ErrorCode::UNSTABLE_OFFSET_COMMIT;

/// A transactional producer that commits offsets of group `g`.
struct Producer {
    world: World,
    id: i64,
    epoch: i16,
}

impl Producer {
    fn new(mut world: World) -> Self {
        for topic in ["t", OFFSETS, txn::TRANSACTION_STATE_TOPIC] {
            world.create_topic(topic, 1);
        }
        let request = InitProducerIdRequest {
            transactional_id: Some("id".into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let response = world.round_trip(4, &request);
        assert_eq!(response.error_code, NONE);
        Self { world, id: response.producer_id, epoch: response.producer_epoch }
    }

    fn add_offsets(&mut self) {
        let request = AddOffsetsToTxnRequest {
            transactional_id: "id".into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: "g".into(),
            ..Default::default()
        };
        assert_eq!(self.world.round_trip(3, &request).error_code, NONE);
    }

    fn send_offset(&mut self, version: i16, committed_offset: i64) -> ErrorCode {
        let topic = TxnOffsetCommitRequestTopic {
            name: "t".into(),
            topic_id: self.world.image().topic_id("t").expect("the topic exists"),
            partitions: vec![TxnOffsetCommitRequestPartition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: "id".into(),
            group_id: "g".into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        self.world.round_trip(version, &request).topics[0].partitions[0].error_code
    }

    /// Ends the transaction and returns the group's offset once it is stable.
    fn end(&mut self, committed: bool) -> i64 {
        let request = EndTxnRequest {
            transactional_id: "id".into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        };
        assert_eq!(self.world.round_trip(3, &request).error_code, NONE);
        self.await_offset(true, NONE)
    }

    fn await_offset(&mut self, require_stable: bool, expected: ErrorCode) -> i64 {
        let topic = OffsetFetchRequestTopic {
            name: "t".into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let (group_id, topics) = ("g".into(), Some(vec![topic]));
        let request = OffsetFetchRequest { group_id, topics, require_stable, ..Default::default() };
        for _ in 0..10 * ATTEMPTS {
            self.world.pause();
            let response = self.world.round_trip(7, &request);
            let partition = response.topics.first().map(|topic| &topic.partitions[0]);
            if let Some(partition) = partition.filter(|it| it.error_code == expected) {
                return partition.committed_offset;
            }
        }
        panic!("OffsetFetch never returned {expected:?}");
    }
}

#[test]
fn every_version_commits_only_within_a_transaction() {
    let mut producer = Producer::new(World::new(1, 2, FaultPlan::fault_free()));
    for version in 0..=6 {
        let offset = i64::from(version);
        if version < 5 {
            let expected = match version {
                4 => ErrorCode::TRANSACTION_ABORTABLE,
                _ => ErrorCode::INVALID_TXN_STATE,
            };
            assert_eq!(producer.send_offset(version, 99), expected, "version {version}");
            producer.add_offsets();
        }
        assert_eq!(producer.send_offset(version, offset), NONE, "version {version}");
        producer.epoch += 1;
        assert_eq!(producer.send_offset(version, 99), ErrorCode::INVALID_PRODUCER_EPOCH);
        producer.epoch -= 1;
        assert_eq!(producer.await_offset(true, UNSTABLE), -1);
        assert_eq!(producer.await_offset(false, NONE), offset - 1);
        assert_eq!(producer.end(true), offset);
    }
}

#[test]
fn compaction_and_a_crash_keep_the_committed_and_the_pending_offset() {
    let settings = "log.cleanup.policy=compact\nlog.cleaner.min.cleanable.ratio=0.01\n\
                    log.cleaner.backoff.ms=100\nlog.roll.ms=1\n";
    let world = World::with_settings(1, FaultPlan::fault_free(), &[DIRECTORY], settings);
    let mut producer = Producer::new(world);
    for (offset, commits, expected) in [(1, true, 1), (2, true, 2), (3, false, 2)] {
        assert_eq!(producer.send_offset(5, offset), NONE);
        assert_eq!(producer.end(commits), expected);
    }
    assert_eq!(producer.send_offset(5, 4), NONE);

    let checkpoint = Path::new(DIRECTORY).join("cleaner-offset-checkpoint");
    let is_compacted = |text: &Vec<u8>| String::from_utf8_lossy(text).contains("offsets 0 6");
    let deadline = producer.world.now() + Duration::from_secs(30);
    while !producer.world.contents().get(&checkpoint).is_some_and(is_compacted) {
        assert!(producer.world.now() < deadline, "the three finished transactions are compacted");
        (0..10).for_each(|_| producer.world.pause());
    }
    producer.world.restart(Crash::Kill);
    assert_eq!(producer.await_offset(true, UNSTABLE), -1);
    assert_eq!(producer.await_offset(false, NONE), 2);
    assert_eq!(producer.end(true), 4);
}
