//! A replica manager with a tiered log, and a store in memory.

#![allow(clippy::new_without_default, clippy::unwrap_used, reason = "only tests use it")]

use base::{Instant, NodeId, Offset, ProducerEpoch, ProducerId, Random, Uuid};
use bytes::Bytes;
use commitlog::format_aborted;
use io_api::{Effect, RemoteEffect, RemoteError, RemoteErrorKind, RemoteEvent, RemoteIndex};
use io_api::{RemoteOperation, RemoteOutcome, SegmentDescription};
use records::{BatchBuilder, BatchHeader, Compression, NewRecord};
use shard_messages::{Message, Request, WriteMarker};
use tiering::{Change, PartitionId, Segment, SegmentIndex, SegmentState};

use super::{ReplicaManager, markers};
use crate::logs::testing::*;

/// Partition 1 is empty and not tiered. Partition 0 has a segment for each offset, of which 0 to 5
/// are only remote. Leader epoch 1 starts at offset 5.
///
/// | Offset | Content |
/// |---|---|
/// | 0, 5, 8 | records with the timestamps 5000, 9000 and 7000 |
/// | 1, 3 | producer 1's record and abort marker |
/// | 2, 6 | producer 2's record and abort marker |
/// | 4, 7 | producer 1's record and commit marker |
pub struct TieredShard {
    pub shard: TestShard,
    pub replicas: ReplicaManager,
    pub index: Option<SegmentIndex>,
    /// The time up to which `index` is complete.
    pub synced_at: Instant,
    /// The stored batches, by offset.
    pub batches: Vec<Bytes>,
    /// Fails every download.
    pub error: Option<RemoteErrorKind>,
    transaction_indexes: Vec<Bytes>,
    downloads: Vec<RemoteEffect>,
}

impl TieredShard {
    pub fn new() -> Self {
        let mut shard = TestShard::new();
        let mut replicas = ReplicaManager::new(shard.cx().setup, &Random::new(1));
        replicas.verifications().set_enabled(false);
        for log in [new_log(0, tiered_config()), new_log(1, config(&[]))] {
            replicas.add_partition(&mut shard.cx(), log, &state(&[1], 1, 0));
        }
        let (index, batches, error, transaction_indexes, downloads) = Default::default();
        let synced_at = Instant::FAR_FUTURE;
        let mut test = Self {
            shard,
            replicas,
            index,
            synced_at,
            batches,
            error,
            transaction_indexes,
            downloads,
        };
        test.run();
        test.append(None, 5000);
        test.append(Some((1, 0)), 0);
        test.append(Some((2, 0)), 0);
        test.end_transaction(1, false);
        test.append(Some((1, 1)), 0);
        test.replicas.update_partition(&mut test.shard.cx(), key(0), &state(&[1], 1, 1));
        test.append(None, 9000);
        test.end_transaction(2, false);
        test.end_transaction(1, true);
        test.append(None, 7000);
        test.tier_below(6);
        test
    }

    pub fn request(&mut self, request: Request) {
        self.replicas.handle_request(&mut self.shard.cx(), requester(1), request);
    }

    /// Writes one record. `transaction` is its producer and sequence.
    pub fn append(&mut self, transaction: Option<(i64, i32)>, timestamp: i64) {
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        if let Some((id, sequence)) = transaction {
            builder = builder.transactional().producer(ProducerId(id), ProducerEpoch(0), sequence);
        }
        builder.append(&NewRecord { timestamp, ..NewRecord::default() });
        let batch = builder.build().bytes().clone();
        self.replicas.coordinator_logs().append(&mut self.shard.cx(), key(0), &batch, 0).unwrap();
        self.record(&batch);
    }

    /// Copies the segments below `end`, and deletes them from the disk.
    pub fn tier_below(&mut self, end: i64) {
        let (topic_id, partition) = (key(0).topic, key(0).partition);
        let id = PartitionId { topic: "t".into(), topic_id, partition };
        let mut index = self.index.take().unwrap_or_else(|| SegmentIndex::new(id));
        for offset in (self.transaction_indexes.len() as i64..end).map(Offset) {
            let batch = &self.batches[offset.0 as usize];
            let header = BatchHeader::stored(batch).unwrap();
            let description = SegmentDescription {
                end_offset: offset,
                max_timestamp_ms: header.max_timestamp,
                broker_id: NodeId(1),
                event_timestamp_ms: 0,
                leader_epochs: vec![(header.leader_epoch, offset)],
            };
            let id = Uuid([offset.0 as u8; 16]);
            let mut segment = Segment::new(id, offset, &description, batch.len() as u32, false);
            segment.state = SegmentState::CopyFinished;
            index.apply(Change::Add(segment));
            let log = self.replicas.tier_replica(key(0)).unwrap().log;
            let aborts =
                log.aborted_transactions(offset, offset).filter(|it| it.last_offset == offset);
            self.transaction_indexes.push(format_aborted(&Vec::from_iter(aborts)));
        }
        self.index = Some(index);
        self.replicas.tier_logs().set_highest_remote_offset(key(0), Some(Offset(end - 1)));
        self.replicas.log_manager_mut().apply_retention();
        self.replicas.on_time(&mut self.shard.cx());
        self.run_without_store();
        let log = self.replicas.tier_replica(key(0)).unwrap().log;
        assert_eq!(log.local_log_start_offset(), Offset(end));
    }

    /// Runs until nothing is left to do now, and returns the messages to the home shard.
    pub fn run(&mut self) -> Vec<Message> {
        let mut messages = self.run_without_store();
        while let Some(effect) = self.downloads.pop() {
            let error = self.error.map(|kind| RemoteError::new(kind, "injected"));
            let result = error.map_or_else(|| Ok(self.perform(&effect)), Err);
            let event = RemoteEvent { token: effect.token, result };
            self.replicas.remote_reads_mut().on_remote(self.shard.now.mono, event);
            messages.extend(self.run_without_store());
        }
        messages
    }

    /// [`Self::run`] while the store does not respond.
    pub fn run_without_store(&mut self) -> Vec<Message> {
        loop {
            self.replicas.end_of_turn(&mut self.shard.cx());
            let (completions, cx) = (self.shard.perform_io(), &mut self.shard.cx());
            let timer = self.replicas.remote_reads().next_timer(cx.now.mono);
            if !completions.is_empty() {
                completions.into_iter().for_each(|(step, it)| self.replicas.on_file(cx, step, it));
            } else if timer.is_some_and(|at| at <= cx.now.mono) {
                let index = self.index.as_ref().map(|index| (index, self.synced_at));
                self.replicas.advance_remote_reads(cx, &|_| index);
                for effect in cx.effects.drain() {
                    let Effect::Remote(effect) = effect else { panic!("{effect:?}") };
                    self.downloads.push(*effect);
                }
            } else {
                let is_own =
                    |it: &Message| matches!(it, Message::Request { body: Request::RemoteRead, .. });
                return std::iter::from_fn(|| cx.mail.next_local())
                    .filter(|it| !is_own(it))
                    .collect();
            }
        }
    }

    fn end_transaction(&mut self, id: i64, is_commit: bool) {
        let marker = WriteMarker {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            is_commit,
            transaction_version: 0,
        };
        self.request(Request::Partitions(vec![(key(0), marker.into())]));
        self.record(markers::batch(&marker, self.shard.now.wall_ms).bytes());
    }

    fn record(&mut self, batch: &Bytes) {
        let epoch = self.replicas.tier_replica(key(0)).unwrap().leader_epoch;
        self.batches.push(stamped(batch, self.batches.len() as i64, epoch.0));
        self.run();
    }

    fn perform(&self, effect: &RemoteEffect) -> RemoteOutcome {
        let offset = effect.segment.start_offset.0 as usize;
        let (log, aborts) = (&self.batches[offset], &self.transaction_indexes[offset]);
        match effect.operation {
            RemoteOperation::Open => {
                RemoteOutcome::Opened { size: log.len() as u64, chunk_size: 1024, is_plain: false }
            }
            RemoteOperation::Read { .. } => RemoteOutcome::Read(log.clone()),
            RemoteOperation::ReadIndex(RemoteIndex::Transaction) => {
                RemoteOutcome::Read(aborts.clone())
            }
            _ => RemoteOutcome::Read(Bytes::new()),
        }
    }
}
