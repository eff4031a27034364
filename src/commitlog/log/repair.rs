//! Replaces a damaged segment, with the batches that its owner fetches from other replicas.
//!
//! The owner first fetches the start of a [`Log::damaged_range`], so that no segment is rewritten
//! in vain. After [`Log::start_repair`] it supplies each [`Log::wanted_range`].

use std::ops::Range;

use base::{Now, Offset, SharedRate};
use bytes::Bytes;
use io_api::DiskAccount;
use records::StoredBatch;

use super::Log;
use crate::cleaner::{CopiedBatches, DeletedKeys, Patch, is_intact, piece_bytes};
use crate::integrity::DamageKind;
use crate::step::{LogEffects, LogEvent};

/// What another replica has at the start of a range.
#[derive(Debug)]
pub enum ReplicaCopy {
    /// The batches.
    Valid(CopiedBatches),
    /// It has no record below this offset.
    AbsentUntil(Offset),
    /// Its batch is damaged or from another history.
    Unusable,
    /// It has not answered, or cannot yet.
    Unknown,
}

impl Log {
    /// The damaged offsets of one segment. Successive values of `turn` select each in turn, from
    /// the last, because a replica serves no repair below a gap of its own.
    pub fn damaged_range(&self, turn: usize) -> Option<Range<Offset>> {
        let damaged = &self.integrity.damaged;
        let (base, damage) = damaged.iter().rev().nth(turn.checked_rem(damaged.len())?)?;
        let end = self.segments.end_of(self.segments.index_of(*base)?);
        Some(damage.from.max(self.log_start_offset())..end).filter(|it| !it.is_empty())
    }

    /// Whether the repair of the segment with `offset` may need no other replica.
    pub fn may_repair_alone(&self, offset: Offset) -> bool {
        let segment = self.segments.get(self.segments.index_containing(offset));
        let damage = segment.and_then(|it| self.integrity.damaged.get(&it.base));
        damage.is_some_and(|it| it.kind == DamageKind::Unlinked)
    }

    /// Whether a segment is being rewritten.
    pub fn is_repairing(&self) -> bool {
        self.cleaner.is_repairing()
    }

    /// The offsets for whose first batches the running repair waits.
    pub fn wanted_range(&self) -> Option<Range<Offset>> {
        let Range { start, end } = self.cleaner.waiting_patch()?.remaining;
        Some(start.max(self.log_start_offset())..end).filter(|it| !it.is_empty())
    }

    /// Judges the committed records that another replica has returned for `wanted`. Unless both
    /// replicas `are_in_sync`, only equal leader epochs prove that they have the same history.
    pub fn validate_copy(
        &self,
        wanted: &Range<Offset>,
        mut records: Bytes,
        are_in_sync: bool,
    ) -> ReplicaCopy {
        let (mut batches, mut end) = (Vec::new(), wanted.start);
        // The log can start within a batch.
        let mut floor = match self.cleaner.waiting_patch() {
            Some(patch) => patch.remaining.start,
            None if wanted.start == self.log_start_offset() => Offset(0),
            None => wanted.start,
        };
        let may_have_gaps = self.may_have_gaps(wanted.start);
        while let Ok(Some(stored)) = StoredBatch::read(&records)
            && is_intact(&stored, self.epoch_max())
        {
            let header = *stored.batch.header();
            if header.base_offset > end && !may_have_gaps {
                if batches.is_empty() {
                    return ReplicaCopy::AbsentUntil(header.base_offset);
                }
                break;
            }
            if header.base_offset >= wanted.end {
                end = wanted.end;
                break;
            }
            let epoch = self.epochs.epoch_at(header.last_offset());
            let is_ours = are_in_sync || epoch.is_none_or(|it| it == header.leader_epoch);
            if !is_ours || header.base_offset < floor || header.next_offset() > wanted.end {
                break;
            }
            records = records.slice(stored.bytes.len()..);
            (floor, end) = (header.next_offset(), header.next_offset());
            batches.push(stored);
        }
        match end > wanted.start {
            true => ReplicaCopy::Valid(CopiedBatches { batches, end, aborted: Vec::new() }),
            false => ReplicaCopy::Unusable,
        }
    }

    /// Judges the response of a replica that has no batch at all in `wanted`, although its log
    /// covers those offsets.
    pub fn validate_absence(&self, wanted: &Range<Offset>) -> ReplicaCopy {
        match self.may_have_gaps(wanted.start) {
            true => ReplicaCopy::Valid(CopiedBatches::none_until(wanted.end)),
            false => ReplicaCopy::AbsentUntil(wanted.end),
        }
    }

    /// Whether another replica's copy may skip offsets from `offset` on. In a log that was never
    /// compacted, that must not displace the intact batches after a corrupt one.
    fn may_have_gaps(&self, offset: Offset) -> bool {
        self.is_compacted() || self.missing_until(offset).is_some()
    }

    /// The end of the segment with `offset`.
    pub fn segment_end(&self, offset: Offset) -> Offset {
        self.segments.end_of(self.segments.index_containing(offset))
    }

    /// The disk space for one rewrite of `damage`. The size of missing records is estimated from
    /// their `first` batches on another replica.
    pub fn repair_bytes(&self, damage: &Range<Offset>, first: Option<&CopiedBatches>) -> u64 {
        let own = self.segments[self.segments.index_containing(damage.start)].bytes;
        let estimate = first.map_or(0, |it| {
            let (copied, all) =
                (it.end().0.abs_diff(damage.start.0), damage.end.0.abs_diff(damage.start.0));
            (it.bytes() as u64).saturating_mul(all) / copied.max(1)
        });
        if own > 0 { own.into() } else { estimate.min(piece_bytes(&self.config).into()) }
    }

    /// For a compacted topic, an empty set of the keys that no repair may bring back. It is filled
    /// from the other replicas' `offsets`.
    pub fn deleted_keys(
        &self,
        now: Now,
        offsets: &Range<Offset>,
        hash_seed: u64,
    ) -> Option<DeletedKeys> {
        let age_ms = self.config.delete_retention_ms.max(self.config.min_compaction_lag_ms);
        let (newest_ms, tuning) = (now.wall_ms.saturating_sub(age_ms), self.segments.tuning());
        self.config.compact.then(|| DeletedKeys::new(newest_ms, offsets, hash_seed, tuning))
    }

    /// Starts to rewrite the damaged segment with `offset`, of which another replica has `first`.
    /// Unless the log then [`Log::is_repairing`], a roll or a compaction has to end first.
    pub fn start_repair(
        &mut self,
        now: Now,
        (offset, first): (Offset, Option<&CopiedBatches>),
        limits: (SharedRate, DiskAccount),
        out: &mut LogEffects,
    ) {
        let index = self.segments.index_containing(offset);
        if !self.lifecycle.is_idle() || self.is_repairing() {
            return;
        }
        let mut base = self.segments[index].base;
        let Some(&damage) = self.integrity.damaged.get(&base) else { return };
        self.stop_cleaning(out);
        if self.segments.is_active(index) && self.can_roll() {
            self.roll_empty(now, self.end_offset(), out);
        }
        let end = self.rewritable_end(self.sealer.sealed_end(&self.segments), out);
        if base >= end || !self.cleaner.is_idle() {
            return;
        }
        let first = first.and_then(|it| it.batches.first()).map(|it| it.batch.header().base_offset);
        if let Some(first) = first.filter(|it| *it < base && index == 0)
            && !self.segments[0].has_files
        {
            self.integrity.damaged.remove(&std::mem::replace(&mut base, first));
            self.integrity.damaged.insert(base, damage);
            self.segments.lower_first_placeholder(base);
            self.integrity.retain(&self.segments);
        }
        let (epoch_max, is_compacted) = (self.epoch_max(), self.is_compacted());
        let (cleaner, cx) = self.cleaner();
        cleaner.repair(now, Patch::new(&cx, index, epoch_max, is_compacted), limits, out);
    }

    /// Adds the start of [`Log::wanted_range`] to the replacement.
    pub fn supply(
        &mut self,
        now: Now,
        batches: CopiedBatches,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let (cleaner, cx) = self.cleaner();
        if let Some(patch) = cleaner.patch_mut() {
            patch.supply(&cx, batches);
        }
        self.advance_cleaner(now, out, events);
    }

    /// No replica has [`Log::wanted_range`]. Returns whether the batches before it are installed.
    pub fn end_repair_early(
        &mut self,
        now: Now,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> bool {
        let has_ended = self.cleaner.patch_mut().is_some_and(Patch::end_early);
        if has_ended {
            self.advance_cleaner(now, out, events);
        }
        has_ended
    }

    /// No replica has these [missing](Log::missing_until) records, so readers skip them as they
    /// would in Kafka. Returns false if that takes a running repair.
    pub fn give_up(
        &mut self,
        now: Now,
        Range { start: from, end: to }: Range<Offset>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> bool {
        assert!(self.missing_until(from).is_some(), "records that have a file are never given up");
        if self.is_repairing() {
            self.supply(now, CopiedBatches::none_until(to), out, events);
            return true;
        }
        let mut lost_starts = self.integrity.lost_starts.clone();
        let has_advanced =
            from == self.log_start_offset() && self.delete_records(now, to, out).is_ok();
        if has_advanced {
            lost_starts.insert(from);
            self.integrity.lost_starts = lost_starts;
            events.push(LogEvent::LogStartAdvanced);
        }
        has_advanced
    }

    /// No replica can supply the records now. The damaged segment stays as it is. If that
    /// `is_lasting`, corruption at `offset` no longer delays compaction and uploads.
    pub fn postpone_repair(&mut self, offset: Offset, is_lasting: bool, out: &mut LogEffects) {
        let segment = self.segments.get(self.segments.index_containing(offset));
        if let Some(damage) = segment.and_then(|it| self.integrity.damaged.get_mut(&it.base)) {
            damage.has_failed |= is_lasting;
        }
        if let Some(base) = self.cleaner.repaired_segment()
            && self.cleaner.waiting_patch().is_some_and(|it| it.is_file_gone)
            && self.missing_until(base).is_none()
        {
            self.integrity.maybe_gone.insert(base);
        }
        if self.is_repairing() {
            self.stop_cleaning(out);
        }
    }
}
