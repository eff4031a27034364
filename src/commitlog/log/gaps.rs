//! Offsets without records that count as damage only if another replica has records there, and
//! the gaps that readers may cross.

use std::ops::Range;

use base::Offset;

use super::Log;
use super::checks::FILES_ARE_MISSING;
use crate::integrity::DamageKind;

impl Log {
    /// Declares that remote storage lacks the records from this offset up to the first segment. Its
    /// metadata may be incomplete, so that is only a doubt. Returns whether the offset has changed.
    pub fn set_uncopied_from(&mut self, offset: Option<Offset>) -> bool {
        std::mem::replace(&mut self.integrity.uncopied_from, offset) != offset
    }

    /// The offsets of one doubtful gap. Successive values of `turn` select each in turn.
    pub fn doubtful_gap(&self, turn: usize) -> Option<Range<Offset>> {
        self.doubtful_gaps().nth(turn.checked_rem(self.doubtful_gaps().count())?)
    }

    /// Whether `offset` lies in a [`Log::doubtful_gap`].
    pub fn is_doubtful(&self, offset: Offset) -> bool {
        self.doubtful_gaps().any(|gap| gap.contains(&offset))
    }

    /// Another replica has records from `from` on, so their [`Log::doubtful_gap`] is damage.
    pub fn confirm_gap(&mut self, from: Offset) {
        if !self.is_doubtful(from) || !self.has_stable_names() {
            return;
        }
        let base = self.segments[self.segments.index_containing(from)].base;
        if base <= from {
            self.integrity.damaged.remove(&base);
            self.add_damage(base, DamageKind::Missing, base, FILES_ARE_MISSING);
        } else {
            // Local retention must not take the placeholder for a segment that was copied.
            self.set_highest_remote_offset(None);
            self.integrity.uncopied_from = None;
            self.add_missing(from, DamageKind::Missing);
        }
    }

    /// Lets readers cross the doubtful gaps between segments, as in Kafka, although those may yet
    /// be confirmed. Returns whether any has held up readers until now.
    pub fn tolerate_gaps(&mut self) -> bool {
        let gaps = self.integrity.damaged.values_mut().filter(|it| it.kind == DamageKind::Gap);
        let mut has_held_readers = false;
        for gap in gaps {
            has_held_readers |= !std::mem::replace(&mut gap.has_failed, true);
        }
        has_held_readers
    }

    /// Declares whether the other replicas have failed to supply missing records for so long that
    /// [`Log::first_intact_for`] applies. Returns whether that has changed.
    pub fn set_without_source(&mut self, has_no_source: bool) -> bool {
        std::mem::replace(&mut self.integrity.has_no_source, has_no_source) != has_no_source
    }

    /// Where a consumer continues if `offset` is the earliest one, and no live replica has the
    /// first records. It may have looked that offset up just before they were given up.
    ///
    /// Consumers at any other missing offset, and followers, wait for a replica to return.
    pub fn first_intact_for(&self, offset: Offset) -> Option<Offset> {
        let mut first = self.log_start_offset();
        if offset != first && !self.integrity.lost_starts.contains(&offset) {
            return None;
        }
        if self.integrity.has_no_source && first == self.local_log_start_offset() {
            while let Some(end) = self.missing_until(first).filter(|end| *end > first) {
                first = end;
            }
        }
        (first > offset).then_some(first)
    }

    fn doubtful_gaps(&self) -> impl Iterator<Item = Range<Offset>> {
        let inner = self.integrity.damaged.iter().filter(|(_, it)| it.kind == DamageKind::Gap);
        let inner = inner.map(|(base, _)| *base..self.segment_end(*base));
        let gaps = self.gap_between_tiers().into_iter().chain(inner);
        gaps.map(|gap| gap.start.max(self.log_start_offset())..gap.end).filter(|it| !it.is_empty())
    }

    fn gap_between_tiers(&self) -> Option<Range<Offset>> {
        let (from, to) = (self.integrity.uncopied_from?, self.segments.first()?.base);
        let is_repairable = self.config.is_replicated && self.is_tiered();
        (is_repairable && to == self.local_log_start_offset()).then_some(from..to)
    }
}
