//! Describes the logs of partitions without a leader for the controller (decision 0082).

use base::{LeaderEpoch, Offset};
use commitlog::LogState;
use protocol::replica_logs::{EPOCHS_MAX, Integrity, LogReport, LogSummary};
use shard_messages::{LogQuery, LogReports, PartitionKey};

use super::partitions::Partitions;
use crate::logs::{LogSet, ManagedLog};

/// A replica reports only in the given leader epoch, in which it neither leads nor fetches.
#[cold]
pub(super) fn collect(
    logs: &LogSet,
    partitions: &Partitions,
    LogQuery { mut wanted, is_clean_restart }: LogQuery,
) -> Box<LogReports> {
    let report = |&(key, leader_epoch): &(PartitionKey, LeaderEpoch)| {
        let token = logs.find(key)?;
        let log = &logs[token];
        let summary = if log.state() == LogState::Failed {
            None
        } else {
            let partition = partitions.get(token).filter(|it| it.leader_epoch() == leader_epoch)?;
            if !log.is_open() || log.is_loading() {
                return None;
            }
            let integrity = match log.integrity() {
                _ if partition.has_been_in_sync() => Integrity::Intact,
                // The marker is from a backup, or from a process that never registered.
                Integrity::Intact if !is_clean_restart => Integrity::Unverified,
                found => found,
            };
            Some(summary(log, integrity))
        };
        Some(LogReport { partition: (key.topic, key.partition), leader_epoch, log: summary })
    };
    let mut reports = Vec::new();
    wanted.retain(|it| report(it).map(|report| reports.push(report)).is_none());
    Box::new(LogReports { reports, not_ready: wanted })
}

fn summary(log: &ManagedLog, integrity: Integrity) -> LogSummary {
    let (start, end) = (log.log_start_offset(), log.written_end_offset());
    // An epoch without records is no evidence, because a restarted leader adds its old epoch to
    // a log with records. But it is all that remains if the records have been deleted.
    let is_emptied = start == end && end > Offset(0) && integrity != Integrity::Lost;
    let epochs = log.leader_epochs();
    let count = epochs.partition_point(|it| it.1 < end || is_emptied);
    let epochs = epochs[count.saturating_sub(EPOCHS_MAX)..count].to_vec();
    LogSummary { integrity, is_damaged: log.has_damaged_segments(), start, end, epochs }
}
