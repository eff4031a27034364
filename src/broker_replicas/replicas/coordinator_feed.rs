//! What coordinators learn about the partitions of internal topics.

use std::collections::VecDeque;

use base::{LeaderEpoch, Offset, ProducerId, Token, TopicPartition};
use io_api::Part;
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::partition::Partition;
use crate::logs::{LogTable, ManagedLog};
use crate::topics::is_internal;

/// A change of an internal topic's partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionEvent {
    /// This broker leads it and its log is open. Repeated whenever its metadata changes.
    Elected {
        name: TopicPartition,
        epoch: LeaderEpoch,
    },
    Resigned,
    /// A coordinator's batch is stored locally, with this last offset, or has failed.
    Appended {
        tag: u64,
        result: Result<Offset, ErrorCode>,
    },
    /// A transaction marker is stored locally. It is reported in log order with `Appended`.
    MarkerWritten {
        producer_id: ProducerId,
        committed: bool,
        offset: Offset,
    },
    HighWatermark(Offset),
    /// A pending read can be retried, or a pause has ended.
    Ready,
}

/// The offsets of a coordinator's log.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorLog {
    pub start: Offset,
    pub high_watermark: Offset,
    /// How far it can be loaded now.
    pub loadable_end: Offset,
    pub end: Offset,
    /// Whether appends must wait for [`PartitionEvent::Ready`].
    pub is_paused: bool,
    /// The lower of `max.message.bytes` and `segment.bytes`.
    pub batch_bytes_max: usize,
}

/// The result of a read for loading.
#[derive(Debug)]
pub enum LoadRead {
    /// Empty at the loadable end.
    Parts(Vec<Part>),
    /// Retry at [`PartitionEvent::Ready`].
    Pending,
    Failed(String),
}

/// The queue of [`PartitionEvent`]s. The shard drains it in every step.
#[derive(Debug, Default)]
pub(super) struct CoordinatorFeed {
    /// The partitions whose election was reported.
    elected: LogTable<Option<(PartitionKey, LeaderEpoch)>>,
    events: VecDeque<(PartitionKey, PartitionEvent)>,
}

impl CoordinatorFeed {
    /// Reports the current leadership.
    pub(super) fn update(&mut self, token: Token, log: &ManagedLog, partition: &Partition) {
        // A log that is about to be truncated has records that must not be loaded.
        let is_usable = partition.is_leader() && log.is_open() && !log.is_truncating();
        if !is_usable || !is_internal(&log.partition().topic) {
            return self.resign(token);
        }
        let (key, epoch) = (log.key(), partition.leader_epoch());
        // Another broker may have led in a skipped epoch, and fenced this coordinator's markers.
        if let Some(Some((_, previous))) = self.elected.get(token)
            && epoch.0 > previous.0.saturating_add(1)
        {
            self.resign(token);
        }
        *self.elected.get_or_default(token) = Some((key, epoch));
        self.publish(token, PartitionEvent::Elected { name: log.partition().clone(), epoch });
        // A change of the replica set can move the high watermark.
        self.publish(token, PartitionEvent::HighWatermark(log.high_watermark()));
    }

    pub(super) fn is_elected(&self, token: Token) -> bool {
        self.elected.get(token).is_some()
    }

    pub(super) fn resign(&mut self, token: Token) {
        self.publish(token, PartitionEvent::Resigned);
        self.elected.remove(token);
    }

    /// Queues the event if the partition has a coordinator.
    #[inline]
    pub(super) fn publish(&mut self, token: Token, event: PartitionEvent) {
        if let Some(Some((key, _))) = self.elected.get(token) {
            self.events.push_back((*key, event));
        }
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub(super) fn next_event(&mut self) -> Option<(PartitionKey, PartitionEvent)> {
        self.events.pop_front()
    }
}
