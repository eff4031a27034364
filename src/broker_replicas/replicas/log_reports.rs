//! Describes logs for the controller: those of partitions without a leader (decision 0082), and
//! those that are damaged or unverified (decision 0100).

use base::{LeaderEpoch, Offset};
use commitlog::LogState;
use protocol::damage::DamageReport;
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

/// `None` if the shard has nothing to report.
#[cold]
pub(super) fn damage(logs: &mut LogSet, partitions: &Partitions) -> Option<Box<DamageReport>> {
    let mut report = DamageReport::default();
    for token in logs.reportable() {
        let (log, key) = (&logs[token], logs[token].key());
        if !partitions.get(token).is_some_and(|it| it.is_replicated()) {
            continue;
        }
        // One log whose checks cannot run must not count against the whole broker.
        if log.has_due_checks() && log.state() != LogState::Failed {
            report.is_starting |= log.has_unchecked_ends();
            report.is_verifying |= log.has_unverified_bytes();
        }
        if let Some(end) = log.repair_end() {
            // The end of the active segment would change the report with every append.
            let end = if end < log.written_end_offset() { end } else { Offset(i64::MAX) };
            report.add((key.topic, key.partition), end);
        }
    }
    (report != DamageReport::default()).then(|| Box::new(report))
}

fn summary(log: &ManagedLog, integrity: Integrity) -> LogSummary {
    let (start, end) = (log.log_start_offset(), log.written_end_offset());
    // An epoch without records is no evidence, because a restarted leader adds its old epoch to
    // a log with records. But it is all that remains if the records have been deleted.
    let is_emptied = start == end && end > Offset(0) && integrity != Integrity::Lost;
    let epochs = log.leader_epochs();
    let count = epochs.partition_point(|it| it.1 < end || is_emptied);
    let epochs = epochs[count.saturating_sub(EPOCHS_MAX)..count].to_vec();
    LogSummary { integrity, is_damaged: log.has_proven_damage(), start, end, epochs }
}
