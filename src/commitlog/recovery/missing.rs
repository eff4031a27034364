//! Finds the evidence of segment files that the log has not deleted itself (decision 0083).

use base::{LeaderEpoch, Offset, SortedSet};

use super::{Mode, Recovery};
use crate::names;
use crate::recovery_case::Case;
use crate::segment::Segment;

impl Recovery {
    pub(crate) fn set_replicated(&mut self, is_replicated: bool, epoch: LeaderEpoch) {
        self.flips.current = is_replicated.then_some(epoch);
        self.params.config.is_replicated = is_replicated;
    }

    /// The log start offset, if that lies below the `first` segment although nothing has recorded
    /// a deletion. A replicated log records it in its leader epochs, as Kafka does. Earlier
    /// releases leave `.deleted` files until about the next checkpoint.
    pub(super) fn start_of_missing(&self, first: Offset) -> Option<Offset> {
        let found = &self.found;
        let start = match (self.mode, self.epochs.start()) {
            (Mode::Create(_), _) => return None,
            (Mode::Reload(_), _) => return Some(found.log_start_offset),
            (_, Some(start)) => start.max(found.log_start_offset),
            // Whatever has removed the segments has removed the epochs too.
            _ if !self.has_epochs && found.recovery_point >= first => found.log_start_offset,
            _ => return None,
        };
        let mut leftovers = self.leftovers.iter().filter_map(|it| names::parse_segment_file(it));
        let was_deleting = !found.clean_shutdown
            && leftovers.any(|(base, extension)| {
                (start..first).contains(&base)
                    && extension.strip_suffix(names::DELETED) == Some(names::LOG)
            });
        (self.params.config.is_replicated && start < first && !was_deleting).then_some(start)
    }

    /// The segments after which a gap would mean missing records. Gaps are normal in a compacted
    /// log, so there it takes an index without its segment. An empty segment with empty
    /// indexes marks a known gap.
    pub(super) fn ends_to_check(&self) -> SortedSet<Offset> {
        let config = &self.params.config;
        let is_compacted = config.compact || self.found.first_dirty.is_some();
        if !config.is_replicated || (is_compacted && self.has(Case::CompactionInterrupted)) {
            return SortedSet::new();
        }
        let is_due = |(segment, next): &(&Segment, &Segment)| {
            (segment.bytes > 0 || segment.time_entries > 0)
                && next.base > self.found.log_start_offset
                && (!is_compacted || self.orphans.range(segment.base..next.base).next().is_some())
        };
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs.filter(is_due).map(|(segment, _)| segment.base).collect()
    }
}
