//! The replica manager's port for the coordinators.

use base::{Offset, Token};
use bytes::Bytes;
use commitlog::{Read, ReadRequest};
use protocol::ErrorCode;
use records::{Batch, MaxTimestamp};
use shard_messages::{DiskSpace, PartitionKey, RequiredAcks};

use super::ReplicaManager;
use super::verification::Verifications;
use crate::context::Context;
use crate::replicas::acks::Waiter;
use crate::replicas::blocker::Blocker;
use crate::replicas::coordinator_feed::{CoordinatorLog, LoadRead, PartitionEvent};
use crate::replicas::deferred::Retry;
use crate::replicas::guards::Writer;
use crate::topics::OFFSETS_TOPIC;

/// The partitions of the internal topics as their coordinators see them.
pub struct CoordinatorLogs<'a>(pub(super) &'a mut ReplicaManager);

impl ReplicaManager {
    #[inline]
    pub fn coordinator_logs(&mut self) -> CoordinatorLogs<'_> {
        CoordinatorLogs(self)
    }
}

impl CoordinatorLogs<'_> {
    /// The verification of a coordinator's transactional writes.
    pub fn verifications(&mut self) -> Verifications<'_> {
        self.0.verifications()
    }

    /// Counts a coordinator's work as an append of this many bytes to its partition. Otherwise its
    /// time would be attributed to the shard's other partitions.
    pub fn count_work(&self, key: PartitionKey, bytes: usize) {
        if let Some(token) = self.0.logs().find(key) {
            self.0.partitions[token].count_work(bytes);
        }
    }

    pub fn next_event(&mut self) -> Option<(PartitionKey, PartitionEvent)> {
        self.0.feed.next_event()
    }

    /// Whether this broker leads the partition, and its log is being opened or truncated.
    pub fn is_loading(&self, key: PartitionKey) -> bool {
        let logs = self.0.logs();
        let is_loading =
            |token: &Token| logs[*token].is_loading() && !logs[*token].waits_for_space();
        logs.find(key).filter(is_loading).is_some_and(|token| self.0.partitions[token].is_leader())
    }

    /// The offsets of a partition whose election was reported.
    pub fn get(&self, key: PartitionKey) -> Option<CoordinatorLog> {
        let token = self.0.logs().find(key).filter(|token| self.0.feed.is_elected(*token))?;
        let log = &self.0.logs()[token];
        let config = log.config();
        Some(CoordinatorLog {
            start: log.log_start_offset(),
            high_watermark: log.high_watermark(),
            loadable_end: self.0.partitions[token].loadable_end(log),
            end: log.end_offset(),
            is_paused: log.is_paused(),
            batch_bytes_max: config.batch_bytes_max.min(config.log.segment_bytes as usize),
        })
    }

    /// Locates the batches from `offset` on, for a coordinator that is loading.
    pub fn read(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        offset: Offset,
        bytes_max: u32,
    ) -> LoadRead {
        let logs = self.0.storage.logs_mut();
        let Some(token) = logs.find(key) else { return LoadRead::Failed("log deleted".into()) };
        let up_to = self.0.partitions[token].loadable_end(&logs[token]);
        let request = ReadRequest { offset, up_to, bytes_max, at_least_one: true };
        let blocker = match logs.run(cx, token, |log, _, effects, _| log.read(request, effects)) {
            Ok(Read::Plan(plan)) if plan.bytes == 0 => return LoadRead::Parts(Vec::new()),
            Ok(Read::Plan(plan)) => return LoadRead::Parts(plan.parts),
            // Each retry renews the results that it has found, so it needs no pins.
            Ok(Read::Locating(_) | Read::Busy) => Blocker::Busy,
            Err(error) => return LoadRead::Failed(format!("{error:?}")),
        };
        self.0.deferred.add(cx, (token, blocker), Retry::CoordinatorLoad);
        LoadRead::Pending
    }

    /// Has the records at `offset` checked, because a coordinator cannot load them.
    pub fn suspect(&mut self, key: PartitionKey, offset: Offset) {
        let logs = self.0.storage.logs_mut();
        if let Some(token) = logs.find(key) {
            logs.suspect(token, offset);
        }
    }

    /// Appends a batch that this shard has built. [`PartitionEvent::Appended`] follows a success.
    pub fn append(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        batch: &Bytes,
        tag: u64,
    ) -> Result<(), ErrorCode> {
        let logs = self.0.storage.logs_mut();
        let token = self.0.partitions.leader(logs, key)?;
        // Brokers share their connections to these coordinators, so a request that waits delays
        // those for healthy ones. A group's write waits for the ISR, as in Kafka.
        let is_shared = &*logs[token].partition().topic != OFFSETS_TOPIC;
        if is_shared && self.0.partitions[token].is_under_min_isr(&logs[token]) {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        if logs.space(logs[token].directory()) == DiskSpace::Exhausted {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        logs.schedule_flush(token);
        let log = &mut logs[token];
        let batch = Batch::read(batch).ok().flatten().expect("this shard built the batch");
        let writer = Writer::of(token, batch.header());
        if batch.header().is_transactional() {
            // A marker may have arrived since the coordinator checked its guard.
            let guards = self.0.partitions.guards();
            guards.check(log, writer, 0, guards.current(writer))?;
        }
        let last_offset = log.end_offset().plus(batch.header().last_offset_delta.into());
        let waiter = Waiter::Coordinator { tag, last_offset };
        self.0.partitions[token].append(
            cx.now,
            log,
            (&batch, MaxTimestamp::Keep),
            waiter,
            RequiredAcks::Leader,
        )?;
        self.0.partitions.guards_mut().release(writer);
        Ok(())
    }
}
