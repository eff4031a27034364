//! What tiered storage reports about itself.

use base::Offset;
use broker_replicas::replicas::ReplicaManager;
use io_api::{RemoteErrorKind, RemoteEvent, Tunable};
use shard_messages::PartitionKey;
use telemetry::{CopyDelay, RemoteSizes, StoreFailure, TieredPartition, TieringReport};
use tiering::Status;

use super::host::key_of;
use super::{Tiering, downloads_max};

const PARTITIONS_PER_SLICE: Tunable = Tunable::new("tiering report", 1, 512);

impl Tiering {
    /// Counts the outcome of any operation on the store.
    pub(super) fn count_outcome(&mut self, event: &RemoteEvent) {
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
        let count = PARTITIONS_PER_SLICE.count(self.tuning);
        let mut keys = self.manager.partitions().skip(cursor);
        let slice = keys.by_ref().take(count);
        report.partitions.extend(slice.filter_map(|key| self.describe(replicas, key_of(key))));
        if keys.next().is_some() {
            return Some(cursor + count);
        }
        self.manager.report(report);
        report.topics.extend(self.rebuilder.counters());
        replicas.remote_reads().report(report);
        report.copier_threads = self.threads.copiers.into();
        report.reader_threads = downloads_max(self.threads) as u64;
        report.store = self.health.clone();
        None
    }

    /// The state of a tiered partition that this shard leads.
    pub fn describe(
        &self,
        replicas: &ReplicaManager,
        key: PartitionKey,
    ) -> Option<TieredPartition> {
        let replica = replicas.tier_replica(key).filter(|it| it.is_leader && it.log.is_tiered())?;
        let log = replica.log;
        let (bytes, segments) = if log.copies_segments() { log.copy_lag() } else { (0, 0) };
        let Status { mut sizes, delay, error } = if replica.policy.is_restoring {
            let (remote_segments, error) = self.restores.progress(key);
            let sizes = RemoteSizes { remote_segments, ..RemoteSizes::default() };
            Status { sizes, delay: Some(CopyDelay::Restoring), error }
        } else {
            self.manager.status((key.topic, key.partition), segments > 0)?
        };
        (sizes.copy_lag_bytes, sizes.copy_lag_segments) = (bytes, segments as u64);
        let highest_remote_offset = log.highest_remote_offset().unwrap_or(Offset(-1));
        let (total_limit, local_limit) = log.retention_bytes();
        let total_bytes = sizes.remote_bytes + log.size_from(highest_remote_offset.plus(1));
        Some(TieredPartition {
            name: log.partition().clone(),
            local_start_offset: log.local_log_start_offset(),
            highest_remote_offset,
            sizes,
            retention_percent: percent(total_bytes, total_limit),
            local_retention_percent: percent(log.size_from(Offset(0)), local_limit),
            delay: delay.or((!log.copies_segments()).then_some(CopyDelay::Disabled)),
            error,
        })
    }
}

fn percent(bytes: u64, limit: Option<u64>) -> u64 {
    limit.and_then(|limit| bytes.saturating_mul(100).checked_div(limit)).unwrap_or(0)
}
