//! The content of the checkpoint files: the latest position of each log of the node.
//!
//! It is kept by log and not by shard, because a log can change its shard. An entry stays until its
//! log is withdrawn, and only a later report of that log changes it.

use std::ops::Bound::{Excluded, Unbounded};

use base::{Offset, Slab, SortedMap, Token, TopicPartition};
use commitlog::{CheckpointKind, OffsetsWriter};
use shard_messages::LogPosition;
use smart_default::SmartDefault;

/// The logs of one log directory. It is more than all shards together can have.
const LOGS_MAX: usize = 1 << 30;

/// A checkpoint file: the index of its log directory, its kind and its content.
pub(super) type File = (u16, CheckpointKind, String);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    by_directory: SortedMap<u16, Entries>,
    /// The directories whose files are being formatted, and those of the others.
    drafts: Vec<Draft>,
    formatted: Vec<File>,
}

/// The due files of one log directory. A report that arrives meanwhile can still change the entries
/// that they lack, which then are only more recent.
#[derive(Debug)]
struct Draft {
    directory: u16,
    files: Vec<(CheckpointKind, OffsetsWriter)>,
    /// The last log that they list.
    last: Option<TopicPartition>,
}

#[derive(Debug, SmartDefault)]
struct Entries {
    #[default(Slab::new(LOGS_MAX))]
    positions: Slab<LogPosition>,
    by_name: SortedMap<TopicPartition, Token>,
    /// The files that match `positions`, or are being written to.
    written: Vec<CheckpointKind>,
}

impl Ledger {
    pub(super) fn update(&mut self, new: LogPosition) {
        if new.registration.is_withdrawn() {
            return;
        }
        let Entries { positions, by_name, written } =
            self.by_directory.entry(new.directory).or_default();
        let mut entry = new.registration.likely_entry();
        if positions.get(entry).is_none_or(|old| old.registration != new.registration) {
            entry = *by_name.entry(new.partition.clone()).or_insert_with(|| {
                written.retain(|kind| offset(*kind, &new).is_none());
                positions.must_insert(new.clone(), "logs are bounded")
            });
            new.registration.set_entry(entry);
        }
        let old = positions.get_mut(entry).expect("each name has a position");
        if old.registration != new.registration || old.report <= new.report {
            written.retain(|kind| offset(*kind, old) == offset(*kind, &new));
            *old = new;
        }
    }

    /// Starts to format the files that differ from the last ones, in this many directories. The
    /// high watermarks are written in any case, so that an idle node notices a failed disk.
    pub(super) fn start_formatting(&mut self, directories: u16) {
        let mut abandoned = Vec::from_iter(self.formatted.drain(..).map(|file| (file.0, file.1)));
        for Draft { directory, files, .. } in &self.drafts {
            abandoned.extend(files.iter().map(|(kind, _)| (*directory, *kind)));
        }
        let draft = |directory| {
            let written = &mut self.by_directory.entry(directory).or_default().written;
            written.retain(|kind| !abandoned.contains(&(directory, *kind)));
            let due = CheckpointKind::ALL.into_iter().filter(|kind| !written.contains(kind));
            let files = due.map(|kind| (kind, OffsetsWriter::default())).collect();
            *written = CheckpointKind::ALL.to_vec();
            written.retain(|kind| *kind != CheckpointKind::Replication);
            Draft { directory, files, last: None }
        };
        self.drafts = (0..directories).rev().map(draft).collect();
    }

    pub(super) fn is_formatting(&self) -> bool {
        !self.drafts.is_empty()
    }

    /// Formats the entries of about `count` logs. After the last, it returns the files, which the
    /// caller must write.
    pub(super) fn format(&mut self, count: usize) -> Option<Vec<File>> {
        self.format_slice(count, true)
    }

    fn format_slice(&mut self, mut count: usize, finds_withdrawn: bool) -> Option<Vec<File>> {
        while let Some(Draft { directory, files, last }) = self.drafts.last_mut() {
            let Entries { positions, by_name, .. } = &self.by_directory[directory];
            let rest = by_name.range((last.as_ref().map_or(Unbounded, Excluded), Unbounded));
            let mut listed: Option<&TopicPartition> = None;
            for (partition, entry) in rest {
                let log = positions.get(*entry).expect("each name has a position");
                if finds_withdrawn && log.registration.is_withdrawn() {
                    return self.format_without_withdrawn();
                }
                if count == 0 {
                    *last = listed.cloned().or(last.take());
                    return None;
                }
                for (kind, file) in &mut *files {
                    offset(*kind, log).into_iter().for_each(|it| file.push(partition, it));
                }
                (listed, count) = (Some(partition), count - 1);
            }
            let finished = files.drain(..).map(|(kind, file)| (*directory, kind, file.finish()));
            self.formatted.extend(finished);
            self.drafts.pop();
        }
        Some(std::mem::take(&mut self.formatted))
    }

    /// A removed log can make further files due. They are formatted at once and with the logs that
    /// other shards withdraw meanwhile, or a long series of deletions could postpone them.
    #[cold]
    fn format_without_withdrawn(&mut self) -> Option<Vec<File>> {
        for Entries { positions, by_name, written } in self.by_directory.values_mut() {
            by_name.retain(|_, entry| {
                let log = positions.get(*entry).expect("each name has a position");
                let is_withdrawn = log.registration.is_withdrawn();
                if is_withdrawn {
                    written.retain(|kind| offset(*kind, log).is_none());
                    positions.discard(*entry);
                }
                !is_withdrawn
            });
        }
        self.start_formatting(self.drafts[0].directory + 1);
        self.format_slice(usize::MAX, false)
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

    fn offsets(files: Vec<File>, wanted: CheckpointKind) -> Option<Vec<i64>> {
        let (_, _, text) = files.into_iter().find(|file| (file.0, file.1) == (0, wanted))?;
        Some(commitlog::parse_offsets(&text).unwrap().iter().map(|(_, it)| it.0).collect())
    }

    fn files(ledger: &mut Ledger) -> Vec<File> {
        ledger.start_formatting(1);
        ledger.format(usize::MAX).unwrap()
    }

    fn recovery_points(ledger: &mut Ledger) -> Option<Vec<i64>> {
        offsets(files(ledger), CheckpointKind::RecoveryPoint)
    }

    /// Five logs, whose offsets are their indexes, after their first checkpoint.
    fn five_logs() -> (Ledger, impl Fn(i32, i64) -> LogPosition) {
        let (mut ledger, logs) = (Ledger::default(), [(); 5].map(|()| Registration::default()));
        let at = move |index: i32, offset| LogPosition {
            partition: name(index),
            high_watermark: Offset(offset),
            ..position(&logs[index as usize], offset)
        };
        (0..5).for_each(|index| ledger.update(at(index, index.into())));
        files(&mut ledger);
        (ledger, at)
    }

    #[test]
    fn files_are_formatted_in_slices_and_a_report_in_between_makes_them_due_again() {
        let (mut ledger, at) = five_logs();
        ledger.start_formatting(2);
        assert_eq!([2, 0, 2].map(|count| ledger.format(count)), [None, None, None]);
        [0, 4].into_iter().for_each(|index| ledger.update(at(index, 9)));
        let formatted = ledger.format(2).unwrap();
        assert_eq!((formatted.len(), ledger.is_formatting()), (1 + 4, false));
        assert_eq!(offsets(formatted, CheckpointKind::Replication), Some(vec![0, 1, 2, 3, 9]));
        assert_eq!(recovery_points(&mut ledger), Some(vec![9, 1, 2, 3, 9]));
    }

    #[test]
    fn a_withdrawn_log_leaves_the_files_that_were_not_due_in_the_same_round() {
        let (mut ledger, at) = five_logs();
        at(3, 3).registration.withdraw();
        ledger.start_formatting(1);
        assert_eq!(ledger.format(2), None);
        let formatted = ledger.format(2).unwrap();
        assert_eq!(offsets(formatted, CheckpointKind::RecoveryPoint), Some(vec![0, 1, 2, 4]));
    }

    #[test]
    fn a_withdrawn_log_makes_no_file_of_another_directory_due() {
        let (mut ledger, at) = five_logs();
        let mut files_of_the_other = || {
            ledger.start_formatting(2);
            ledger.format(usize::MAX).unwrap().iter().filter(|file| file.0 == 1).count()
        };
        assert_eq!(files_of_the_other(), 4);
        at(3, 3).registration.withdraw();
        assert_eq!(files_of_the_other(), 1);
    }

    #[test]
    fn the_files_of_an_abandoned_round_stay_due() {
        let (mut ledger, at) = five_logs();
        ledger.update(at(0, 9));
        ledger.start_formatting(1);
        assert_eq!(recovery_points(&mut ledger), Some(vec![9, 1, 2, 3, 4]));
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
    fn a_log_that_returns_does_not_take_the_entry_of_another() {
        let (mut ledger, at) = five_logs();
        at(0, 0).registration.withdraw();
        files(&mut ledger);
        ledger.update(LogPosition { partition: name(7), ..position(&Registration::default(), 7) });
        ledger.update(at(0, 9));
        assert_eq!(recovery_points(&mut ledger), Some(vec![9, 1, 2, 3, 4, 7]));
    }

    #[test]
    fn only_changed_files_and_the_high_watermarks_are_written() {
        let (mut ledger, log) = (Ledger::default(), Registration::default());
        let mut due = |recovery_point, is_refused| {
            ledger.update(position(&log, recovery_point));
            let files = files(&mut ledger);
            let due = CheckpointKind::ALL.map(|kind| files.iter().any(|file| file.1 == kind));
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
