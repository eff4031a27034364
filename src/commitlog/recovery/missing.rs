//! Finds the evidence of segment files that the log has not deleted itself (decision 0083).

use std::ops::Range;

use base::{Offset, SortedSet};
use io_api::IoResult;

use super::{Attempt, Mode, Stop};
use crate::damage_record::Finding;
use crate::names;
use crate::procedure::Group;
use crate::recovery_case::Case;
use crate::segment::Segment;

impl Attempt<'_> {
    /// Finds out whether the records below the first segment are remote, deleted or missing.
    pub(super) fn find_log_start(&mut self) -> Result<(), Stop> {
        let first = self.waiting.front().map_or(Offset(0), |listed| listed.base);
        self.find_remote_start(first)?;
        self.kept_start = self.start_of_missing(first);
        self.has_deleted_start =
            self.kept_start.is_none() && self.was_deleting(self.found.log_start_offset..first);
        Ok(())
    }

    /// The log start offset, if that lies below the `first` segment although nothing has recorded
    /// a deletion.
    fn start_of_missing(&self, first: Offset) -> Option<Offset> {
        match self.mode {
            Mode::Create => None,
            Mode::Reload => Some(self.found.log_start_offset),
            Mode::Open => {
                self.recorded_start(first).into_iter().chain(self.inferred_start(first)).min()
            }
        }
    }

    /// The offset below the `first` segment from which an earlier run has missed records.
    pub(super) fn recorded_start(&self, first: Offset) -> Option<Offset> {
        let start = self.traces().next()?.max(self.found.log_start_offset);
        (self.replication().is_replicated && start < first).then_some(start)
    }

    /// A replicated log records its start in its leader epochs before it deletes a segment, as
    /// Kafka does.
    fn inferred_start(&self, first: Offset) -> Option<Offset> {
        let found = &self.found;
        let start = match self.epochs.start() {
            Some(start) => start.max(found.log_start_offset),
            // Whatever has removed the segments has removed the epochs too.
            None if !self.has_epochs && found.recovery_point >= first => found.log_start_offset,
            None => return None,
        };
        (self.replication().is_replicated && start < first && !self.was_deleting(start..first))
            .then_some(start)
    }

    /// Whether a crash has interrupted the deletion of these offsets. A full disk and earlier
    /// releases do not record it, but `.deleted` files stay until about the next checkpoint.
    fn was_deleting(&self, offsets: Range<Offset>) -> bool {
        let mut leftovers = self.leftovers.iter().filter_map(|it| names::parse_segment_file(it));
        !self.found.clean_shutdown
            && leftovers.any(|(base, extension)| {
                offsets.contains(&base)
                    && extension.strip_suffix(names::DELETED) == Some(names::LOG)
            })
    }

    /// Makes the damage markers agree with the findings, one change at a time.
    pub(super) async fn record_missing_segments(&mut self) -> IoResult<()> {
        if self.is_reload() {
            return Ok(());
        }
        self.collect_evidence();
        loop {
            let mut change = Group::new();
            self.record.update(&self.findings, &self.params.directory, (), &mut change);
            if change.is_empty() {
                return Ok(());
            }
            self.files.all(change, |outcome| self.record.on_done(outcome.done())).await?;
        }
    }

    /// Adds the evidence that this recovery will destroy to the findings: it rewrites the leader
    /// epochs, and removes orphaned indexes.
    fn collect_evidence(&mut self) {
        let (Some(first), Some(last)) = (self.waiting.front(), self.waiting.back()) else { return };
        let config = &self.params.config;
        if !self.replication().is_replicated {
            return;
        }
        let start =
            self.kept_start.filter(|_| !self.may_be_tiered() && !config.may_have_been_tiered);
        // A swap deletes the indexes of the replaced segments after their records.
        let is_explained = self.is_compacted() && self.has(Case::CompactionInterrupted);
        let orphans = self.learned.orphans.range(first.base..last.base).filter(|_| !is_explained);
        self.findings.extend(start.into_iter().chain(orphans.copied()).map(Finding::Missing));
    }

    /// The segments after which a gap would mean missing records. Gaps are normal in a compacted
    /// log, so there it takes the trace of a segment. An empty segment with empty indexes marks a
    /// known gap.
    pub(super) fn ends_to_check(&self) -> SortedSet<Offset> {
        let is_replicated = self.replication().is_replicated;
        let is_due = |(segment, next): &(&Segment, &Segment)| {
            let had_records = segment.bytes > 0 || segment.time_entries > 0;
            let has_trace = self.traces().any(|it| (segment.base..next.base).contains(&it));
            is_replicated
                && next.base > self.found.log_start_offset
                && (has_trace || (had_records && !self.is_compacted()))
        };
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs.filter(is_due).map(|(segment, _)| segment.base).collect()
    }

    /// The offsets at which a segment is known to have begun, in ascending order.
    fn traces(&self) -> impl Iterator<Item = Offset> {
        self.findings.iter().filter_map(|it| match it {
            Finding::Missing(offset) => Some(*offset),
            Finding::Corrupt(_) | Finding::Unverified(_) => None,
        })
    }
}
