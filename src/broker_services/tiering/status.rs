//! What tiered storage reports about itself.

use api::{RemoteErrorKind, RemoteEvent};
use base::{Offset, TopicPartition};
use broker_core::replicas::ReplicaManager;
use intercom::PartitionKey;
use telemetry::{CopyDelay, StoreFailure, TieredPartition, TieringReport};
use tiering::Status;

use super::Tiering;
use super::host::key_of;

const PARTITIONS_PER_SLICE: usize = 512;

impl Tiering {
    /// Counts the outcome of any operation on the store.
    pub fn count_outcome(&mut self, event: &RemoteEvent) {
        self.health.record(event.result.as_ref().err().map(|error| match error.kind {
            RemoteErrorKind::NotFound => StoreFailure::NotFound,
            RemoteErrorKind::Corrupt => StoreFailure::Corrupt,
            RemoteErrorKind::Denied => StoreFailure::Denied,
            RemoteErrorKind::Unavailable => StoreFailure::Unavailable,
            RemoteErrorKind::Busy => StoreFailure::Busy,
        }));
    }

    /// Adds a slice to a report, and returns the cursor of the next. The first cursor is 0.
    pub fn report(
        &self,
        replicas: &ReplicaManager,
        cursor: usize,
        report: &mut TieringReport,
    ) -> Option<usize> {
        let mut keys = self.manager.partitions().skip(cursor);
        let slice = keys.by_ref().take(PARTITIONS_PER_SLICE);
        report.partitions.extend(slice.filter_map(|key| self.describe(replicas, key_of(key))));
        if keys.next().is_some() {
            return Some(cursor + PARTITIONS_PER_SLICE);
        }
        self.manager.report(report);
        report.topics.extend(self.rebuilder.counters());
        replicas.remote_reads().report(report);
        report.store = self.health.clone();
        None
    }

    /// The state of a tiered partition that this shard leads.
    pub fn describe(
        &self,
        replicas: &ReplicaManager,
        key: PartitionKey,
    ) -> Option<TieredPartition> {
        let log = replicas.tier_replica(key).filter(|it| it.is_leader && it.log.is_tiered())?.log;
        let (bytes, segments) = if log.copies_segments() { log.copy_lag() } else { (0, 0) };
        let Status { topic, mut sizes, delay, error } =
            self.manager.status((key.topic, key.partition), segments > 0)?;
        (sizes.copy_lag_bytes, sizes.copy_lag_segments) = (bytes, segments as u64);
        Some(TieredPartition {
            name: TopicPartition { topic, partition: key.partition },
            local_start_offset: log.local_log_start_offset(),
            highest_remote_offset: log.highest_remote_offset().unwrap_or(Offset(-1)),
            sizes,
            delay: delay.or((!log.copies_segments()).then_some(CopyDelay::Disabled)),
            error,
        })
    }
}
