//! What coordinators need from the partitions of internal topics.

use api::Part;
use base::{LeaderEpoch, Offset, Token, TopicPartition};
use bytes::Bytes;
use commitlog::{LogState, Read, ReadRequest};
use intercom::PartitionKey;
use protocol::ErrorCode;

use super::Owner;
use crate::context::Context;
use crate::partition::{Partition, Waiter};
use crate::topics::is_internal;

/// A change to a partition of an internal topic.
#[derive(Clone, Debug)]
pub(crate) enum PartitionEvent {
    /// This broker leads the partition and its log is open. Repeated when the epoch rises.
    Elected {
        name: TopicPartition,
        epoch: LeaderEpoch,
    },
    Resigned,
    /// A coordinator's batch was written up to this offset, or failed.
    Appended {
        tag: u64,
        result: Result<Offset, ErrorCode>,
    },
    HighWatermark(Offset),
    /// A pending read or paused appends can be retried.
    Ready,
}

/// The offsets of a coordinator's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CoordinatorLog {
    pub(crate) start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) loadable_end: Offset,
    pub(crate) end: Offset,
    /// Whether appends must wait for [`PartitionEvent::Ready`].
    pub(crate) is_paused: bool,
}

/// The result of [`Owner::read_for_load`].
#[derive(Debug)]
pub(crate) enum LoadRead {
    /// Empty at the loadable end.
    Parts(Vec<Part>),
    /// Retry after [`PartitionEvent::Ready`].
    Pending,
    Failed(String),
}

impl Owner {
    pub(crate) fn next_partition_event(&mut self) -> Option<(PartitionKey, PartitionEvent)> {
        self.partition_events.pop_front()
    }

    pub(crate) fn coordinator_log(&self, key: PartitionKey) -> Option<CoordinatorLog> {
        let token = self.by_key.get(&key).filter(|token| self.coordinated.contains(token))?;
        let partition = self.partitions.get(*token)?;
        Some(CoordinatorLog {
            start: partition.log.log_start_offset(),
            high_watermark: partition.high_watermark(),
            loadable_end: partition.loadable_end(),
            end: partition.log.end_offset(),
            is_paused: partition.is_held,
        })
    }

    pub(crate) fn is_partition_loading(&self, key: PartitionKey) -> bool {
        let partition = self.by_key.get(&key).and_then(|token| self.partitions.get(*token));
        partition.filter(|it| it.led_in().is_some()).is_some_and(Partition::is_opening)
    }

    pub(crate) fn read_for_load(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        offset: Offset,
        bytes_max: u32,
    ) -> LoadRead {
        let token = self.by_key[&key];
        let partition = self.partitions.get_mut(token).expect("it has a key");
        let up_to = partition.loadable_end();
        let request = ReadRequest { offset, up_to, bytes_max, at_least_one: true };
        let read = partition.log.read(request, &mut self.log_effects);
        self.file_log_effects(cx, token);
        match read {
            Ok(Read::Plan(plan)) if plan.bytes == 0 => LoadRead::Parts(Vec::new()),
            Ok(Read::Plan(plan)) => LoadRead::Parts(plan.parts),
            Ok(Read::Locating(_) | Read::Busy) => LoadRead::Pending,
            Err(error) => LoadRead::Failed(format!("{error:?}")),
        }
    }

    pub(crate) fn append_as_coordinator(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        batch: &Bytes,
        tag: u64,
    ) -> Result<(), ErrorCode> {
        let token = self.find(key)?;
        self.partition(token).append_own(cx.now, batch, Waiter::Coordinator(tag))?;
        self.touch(token);
        Ok(())
    }

    pub(super) fn announce_leadership(&mut self, token: Token) {
        let partition = self.partition(token);
        if !is_internal(&partition.name.topic) {
            return;
        }
        // A log that is about to be truncated has records that must not be loaded.
        let is_open = partition.log.state() == LogState::Open && !partition.is_cut;
        let Some(epoch) = partition.led_in().filter(|_| is_open) else { return self.resign(token) };
        let name = partition.name.clone();
        self.coordinated.insert(token);
        self.announce(token, PartitionEvent::Elected { name, epoch });
        // A change of the replica set can move the high watermark.
        self.announce_high_watermark(token);
    }

    pub(super) fn resign(&mut self, token: Token) {
        self.announce(token, PartitionEvent::Resigned);
        self.coordinated.remove(&token);
    }

    pub(super) fn announce_high_watermark(&mut self, token: Token) {
        let end = self.partition(token).high_watermark();
        self.announce(token, PartitionEvent::HighWatermark(end));
    }

    pub(super) fn announce(&mut self, token: Token, event: PartitionEvent) {
        if self.coordinated.contains(&token) {
            let key = self.partition(token).key;
            self.partition_events.push_back((key, event));
        }
    }
}
