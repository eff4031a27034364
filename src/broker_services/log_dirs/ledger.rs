//! The content of the checkpoint files: the latest position of each log of the node.
//!
//! It is kept by log and not by shard, because a log can change its shard. An entry stays until its
//! log is withdrawn, and only a later report of that log changes it.

use base::{Offset, SortedMap, TopicPartition};
use commitlog::CheckpointKind;
use shard_messages::LogPosition;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    by_directory: SortedMap<u16, Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    positions: SortedMap<TopicPartition, LogPosition>,
    /// The files that match `positions`, or are being written to.
    written: Vec<CheckpointKind>,
}

impl Ledger {
    pub(super) fn update(&mut self, new: LogPosition) {
        if new.registration.is_withdrawn() {
            return;
        }
        let Entries { positions, written } = self.by_directory.entry(new.directory).or_default();
        match positions.get_mut(&new.partition) {
            Some(old) if old.registration == new.registration && old.report > new.report => {}
            Some(old) => {
                written.retain(|kind| offset(*kind, old) == offset(*kind, &new));
                *old = new;
            }
            None => {
                written.retain(|kind| offset(*kind, &new).is_none());
                positions.insert(new.partition.clone(), new);
            }
        }
    }

    pub(super) fn remove_withdrawn(&mut self) {
        for Entries { positions, written } in self.by_directory.values_mut() {
            positions.retain(|_, log| {
                let is_withdrawn = log.registration.is_withdrawn();
                if is_withdrawn {
                    written.retain(|kind| offset(*kind, log).is_none());
                }
                !is_withdrawn
            });
        }
    }

    /// The entries of a file that the caller must write, because they differ from the last ones.
    /// The high watermarks are written in any case, so that an idle node notices a failed disk.
    pub(super) fn take_changed(
        &mut self,
        directory: u16,
        kind: CheckpointKind,
    ) -> Option<Vec<(TopicPartition, Offset)>> {
        let Entries { positions, written } = self.by_directory.entry(directory).or_default();
        let entry = |log: &LogPosition| Some((log.partition.clone(), offset(kind, log)?));
        let is_changed = !written.contains(&kind);
        written.extend(is_changed.then_some(kind));
        let is_due = is_changed || kind == CheckpointKind::Replication;
        is_due.then(|| positions.values().filter_map(entry).collect())
    }

    /// No file is known to match.
    pub(super) fn mark_changed(&mut self) {
        self.by_directory.values_mut().for_each(|entries| entries.written.clear());
    }
}

/// Kafka omits a log start offset that equals the first segment's base offset. Here only 0 is
/// omitted, because a crash can undo the deletion of a segment.
fn offset(kind: CheckpointKind, position: &LogPosition) -> Option<Offset> {
    match kind {
        CheckpointKind::RecoveryPoint => Some(position.recovery_point),
        CheckpointKind::LogStartOffset => Some(position.log_start_offset).filter(|it| it.0 != 0),
        CheckpointKind::Replication => Some(position.high_watermark),
        CheckpointKind::Cleaner => position.first_dirty,
    }
}

#[cfg(test)]
mod tests {
    use broker_replicas::fixture::name;
    use shard_messages::Registration;

    use super::*;

    fn position(log: &Registration, recovery_point: i64) -> LogPosition {
        LogPosition {
            registration: log.clone(),
            report: log.next_report(),
            directory: 0,
            partition: name(0),
            recovery_point: Offset(recovery_point),
            log_start_offset: Offset(0),
            high_watermark: Offset(0),
            first_dirty: None,
        }
    }

    fn recovery_points(ledger: &mut Ledger) -> Option<Vec<i64>> {
        ledger.remove_withdrawn();
        let entries = ledger.take_changed(0, CheckpointKind::RecoveryPoint)?;
        Some(entries.iter().map(|(_, offset)| offset.0).collect())
    }

    #[test]
    fn a_late_report_of_an_earlier_owner_changes_nothing() {
        let (mut ledger, log) = (Ledger::default(), Registration::default());
        let [late, truncated] = [9, 4].map(|offset| position(&log, offset));
        ledger.update(truncated);
        ledger.update(late.clone());
        assert_eq!(recovery_points(&mut ledger), Some(vec![4]));
        log.withdraw();
        assert_eq!(recovery_points(&mut ledger), Some(vec![]));
        ledger.update(position(&Registration::default(), 1));
        ledger.update(late);
        assert_eq!(recovery_points(&mut ledger), Some(vec![1]), "a new log has its name");
    }

    #[test]
    fn only_changed_files_and_the_high_watermarks_are_written() {
        let (mut ledger, log) = (Ledger::default(), Registration::default());
        let mut due = |recovery_point, is_refused| {
            ledger.update(position(&log, recovery_point));
            let due = CheckpointKind::ALL.map(|kind| ledger.take_changed(0, kind).is_some());
            if is_refused {
                ledger.mark_changed();
            }
            due
        };
        assert_eq!(due(1, false), [true; 4]);
        assert_eq!(due(1, false), [false, false, true, false]);
        assert_eq!(due(2, true), [true, false, true, false]);
        assert_eq!(due(2, false), [true; 4]);
    }
}
