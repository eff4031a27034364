//! Finds damaged and missing segments, and keeps readers from skipping the missing ones.

use std::sync::Arc;

use base::{LeaderEpoch, Offset};
use io_api::UploadCheck;

use super::Log;
use crate::config::Tiering;
use crate::integrity::{Damage, DamageKind};
use crate::lifecycle::Operation;
use crate::searcher::ReadError;
use crate::segment::Segment;
use crate::segment_check::{CheckReason, Fault, SegmentCheck};

pub(super) const FILES_ARE_MISSING: &str = "segment files are missing";
const A_FILE_IS_MISSING: &str = "a file is missing";

impl Log {
    /// Sets [`crate::LogConfig::is_replicated`], also for a recovery that has just begun.
    /// That judges the batches by the partition's leader `epoch`.
    pub fn set_replicated(&mut self, is_replicated: bool, epoch: LeaderEpoch) {
        let was_replicated = std::mem::replace(&mut self.config.is_replicated, is_replicated);
        self.is_replica = true;
        if is_replicated && !self.integrity.shortened.is_empty() && self.lifecycle.is_idle() {
            let shortened = std::mem::take(&mut self.integrity.shortened);
            self.integrity.unchecked_ends.extend(shortened);
            self.integrity.retain(&self.segments);
        }
        if is_replicated
            && !was_replicated
            && self.lifecycle.is_idle()
            && self.log_start_offset() > Offset(0)
        {
            // The file must explain the segments that were deleted until now.
            self.epochs.keep_from(self.segments[0].base);
        }
        if let Some(Operation::Recovering(recovery)) = self.lifecycle.operation_mut() {
            recovery.set_replicated(is_replicated, epoch);
        }
    }

    /// Whether a segment is corrupt or missing, or a gap that may be a loss holds up readers.
    #[inline]
    pub fn has_damaged_segments(&self) -> bool {
        !self.integrity.damaged.is_empty()
    }

    /// Whether the log has damage that no compaction can explain. Only that is reported.
    #[inline]
    pub fn has_proven_damage(&self) -> bool {
        self.has_damaged_segments()
            && self.integrity.damaged.values().any(|it| it.kind != DamageKind::Gap)
    }

    /// Whether checks have yet to read the bytes that recovery has skipped, or to confirm the
    /// damage that an earlier run has recorded.
    #[inline]
    pub fn has_unverified_bytes(&self) -> bool {
        !(self.integrity.unverified.is_empty() && self.integrity.traces.is_empty())
    }

    /// Whether checks have yet to look for segments that were missing when the log opened.
    pub fn has_unchecked_ends(&self) -> bool {
        !self.integrity.unchecked_ends.is_empty()
    }

    /// The offset below which the log needs records of other replicas, unless none can supply any.
    /// A recorded gap counts even before a check has confirmed it, so that no restart hides it.
    pub fn repair_end(&self) -> Option<Offset> {
        let integrity = &self.integrity;
        let awaited = integrity.damaged.iter().filter(|(_, it)| match it.kind {
            DamageKind::Corrupt => !it.has_failed,
            DamageKind::Unlinked | DamageKind::Missing => true,
            DamageKind::Gap => false,
        });
        let bases = integrity.traces.iter().map(|it| self.segments.index_containing(*it));
        let bases = bases.map(|index| self.segments[index].base);
        let traced = bases.filter(|base| integrity.unchecked_ends.contains(base));
        awaited.map(|(base, _)| *base).chain(traced).max().map(|base| self.segment_end(base))
    }

    /// Whether segment files are missing.
    pub fn lacks_segments(&self) -> bool {
        self.integrity.missing().next().is_some()
    }

    /// Whether a repair has to wait, because the extent of the damage is being examined or stored.
    pub fn is_assessing_damage(&self) -> bool {
        !self.integrity.maybe_gone.is_empty() || self.damage_record.is_in_flight()
    }

    /// Whether the owner attends to damage. That of the metadata log or a future replica does not.
    pub(super) fn is_repairable(&self) -> bool {
        self.is_replica || self.config.is_replicated
    }

    /// Whether [`Log::due_check`] has a result.
    #[inline]
    pub fn has_due_checks(&self) -> bool {
        self.integrity.has_checks()
    }

    /// Whether compaction, uploads and moves must wait, because they could spread or hide damage.
    pub fn awaits_repair(&self) -> bool {
        let is_pending = |it: &Damage| it.kind != DamageKind::Corrupt || !it.has_failed;
        self.integrity.damaged.values().any(is_pending)
            || !self.integrity.unchecked_ends.is_empty()
            || self.is_repairing()
    }

    /// Something has failed to read from `offset` on. Only a check decides whether that is damage.
    pub fn suspect(&mut self, offset: Offset) {
        let segments = self.segments.iter().skip(self.segments.index_containing(offset));
        // In a compacted log, the next batch may be in the next segment.
        let count = 1 + usize::from(self.is_compacted());
        for segment in segments.filter(|it| it.bytes > 0).take(count) {
            if !self.integrity.damaged.contains_key(&segment.base) {
                self.integrity.suspects.insert(segment.base);
            }
        }
    }

    /// Undoes [`Log::suspect`] for one segment.
    pub fn dismiss_suspicion(&mut self, base: Offset) {
        self.integrity.suspects.remove(&base);
    }

    /// The other replicas delete a segment once it is copied, so it must be as good as theirs.
    pub(super) fn upload_check(&self, index: usize) -> Option<Arc<dyn UploadCheck>> {
        let is_best_copy = !self.config.is_replicated
            || self.integrity.damaged.contains_key(&self.segments[index].base);
        let check =
            SegmentCheck::new(&self.segments, index, CheckReason::Suspicion, self.epoch_max());
        (!is_best_copy).then(|| check.for_upload())
    }

    /// Makes a check of every segment due.
    pub fn request_checks(&mut self) {
        self.integrity.requested.extend(self.segments.iter().map(|it| it.base));
    }

    /// The most urgent check, with the base offset of its segment.
    pub fn due_check(&self) -> Option<(CheckReason, Offset)> {
        let (integrity, segments) = (&self.integrity, &self.segments);
        let mut traced =
            integrity.traces.iter().filter_map(|it| segments.get(segments.index_containing(*it)));
        let traced = traced.find(|it| integrity.unchecked_ends.contains(&it.base));
        let queues = [
            (CheckReason::Presence, integrity.maybe_gone.first()),
            (CheckReason::Suspicion, integrity.suspects.first()),
            (CheckReason::Trace, traced.map(|it| &it.base)),
            (CheckReason::End, integrity.unchecked_ends.first()),
            (CheckReason::Request, integrity.requested.first()),
            (CheckReason::Unverified, integrity.unverified.first()),
        ];
        queues.into_iter().find_map(|(reason, base)| Some((reason, *base?)))
    }

    /// Starts a check of the first segment that begins at or above `from`. `None` if there is no
    /// such segment, or files are changing their names.
    pub fn start_check(&self, reason: CheckReason, from: Offset) -> Option<SegmentCheck> {
        let index = self.segments.index_from(from);
        (self.may_check(reason) && index < self.segments.len())
            .then(|| SegmentCheck::new(&self.segments, index, reason, self.epoch_max()))
    }

    /// Takes the result of a complete check. If its segment has changed, the check stays due.
    pub fn finish_check(&mut self, check: &SegmentCheck) {
        let base = check.base();
        let is_unchanged = |index: &usize| {
            self.may_check(check.reason)
                && self.segments[*index].used_log() == Some(&check.original)
                && self.segments[*index].bytes >= check.bytes
                && check.original.path() == check.file.path()
        };
        let Some(index) = self.segments.index_of(base).filter(is_unchanged) else { return };
        if check.reason == CheckReason::Presence {
            self.integrity.maybe_gone.remove(&base);
            if check.fault == Some(Fault::NotFound) {
                self.on_records_gone(index);
            }
            return;
        }
        let integrity = &mut self.integrity;
        if check.reason.is_uncached() {
            integrity.unverified.remove(&base);
        }
        if !check.reason.reads_only_end() {
            integrity.suspects.remove(&base);
            integrity.requested.remove(&base);
        } else if check.fault.is_some() {
            // The fault may be in the index.
            integrity.suspects.insert(base);
            return;
        }
        let must_reach_next = check.fault.is_none() && integrity.unchecked_ends.remove(&base);
        let end = self.segments.end_of(index);
        let has_trace = must_reach_next && integrity.take_traces(base..end);
        let (kind, cause) = match &check.fault {
            None if must_reach_next && check.reached < end => {
                let kind = if has_trace { DamageKind::Missing } else { DamageKind::Gap };
                return self.add_missing(check.reached, kind);
            }
            None => {
                // The fault was in a read or in the page cache, or the file has been restored.
                let is_outdated = check.reason == CheckReason::Unverified;
                let is_cleared =
                    |it: &Damage| it.kind == DamageKind::Corrupt && (it.has_failed || is_outdated);
                return integrity.damaged.retain(|at, it| *at != base || !is_cleared(it));
            }
            Some(Fault::NotFound) => return self.on_file_missing(base),
            Some(Fault::Invalid) => (DamageKind::Corrupt, "a batch is invalid"),
            Some(Fault::Unreadable(error)) => (DamageKind::Corrupt, error.as_str()),
        };
        self.add_damage(base, kind, check.reached, cause);
    }

    /// One of the segment's files was not found by its name.
    pub(super) fn on_file_missing(&mut self, base: Offset) {
        self.add_damage(base, DamageKind::Unlinked, base, A_FILE_IS_MISSING);
        if self.missing_until(base).is_none() {
            self.integrity.maybe_gone.insert(base);
        }
        if !self.is_repairing() {
            self.cleaner.abort();
        }
    }

    /// No descriptor has the records of the segment at `index` either, so it becomes a placeholder.
    /// One that is not sealed yet is checked again after its repair has failed.
    fn on_records_gone(&mut self, index: usize) {
        let (mut base, modified_ms) = (self.segments[index].base, self.segments[index].modified_ms);
        self.add_damage(base, DamageKind::Unlinked, base, A_FILE_IS_MISSING);
        // Whatever has removed one segment has often removed the next ones too.
        let next = self.segments[index + 1..].iter().find(|it| it.bytes > 0).map(|it| it.base);
        let sealed_end = self.sealer.sealed_end(&self.segments);
        self.integrity.maybe_gone.extend(next.filter(|next| *next < sealed_end));
        if base >= sealed_end {
            return;
        }
        let (last, damaged) = (base, &mut self.integrity.damaged);
        damaged.remove(&last);
        let is_missing = |it: &usize| {
            damaged.get(&self.segments[*it].base).is_some_and(|it| it.kind == DamageKind::Missing)
        };
        let first = index.checked_sub(1).filter(is_missing).unwrap_or(index);
        base = self.segments[first].base;
        let (kind, has_failed, is_end_unchecked) = (DamageKind::Missing, false, false);
        damaged.insert(base, Damage { kind, from: base, has_failed, is_end_unchecked });
        let old = self.segments.replace(first..=index, Segment::empty(base, modified_ms));
        old.iter().for_each(Segment::revoke);
        self.searcher.invalidate(&self.segments, base, last);
        self.integrity.suspects.remove(&base);
        self.integrity.retain(&self.segments);
    }

    /// Adds a placeholder for the records from `base` up to the next segment.
    pub(super) fn add_missing(&mut self, base: Offset, kind: DamageKind) {
        self.segments.insert_placeholder(base);
        self.searcher.clear_cache();
        self.add_damage(base, kind, base, FILES_ARE_MISSING);
    }

    pub(super) fn add_damage(&mut self, base: Offset, kind: DamageKind, from: Offset, cause: &str) {
        let is_end_unchecked = self.integrity.unchecked_ends.remove(&base);
        if self.integrity.damaged.contains_key(&base) {
            return;
        }
        let (partition, to) =
            (self.partition(), self.segments.end_of(self.segments.index_from(base)));
        if kind == DamageKind::Gap {
            tracing::info!(%partition, %from, %to, "comparing a gap with the other replicas");
        } else {
            tracing::error!(%partition, segment = %base, %from, %to, "the log is damaged: {cause}");
        }
        let (from, has_failed) = (from.min(to.plus(-1)).max(base), !self.config.is_replicated);
        self.integrity.damaged.insert(base, Damage { kind, from, has_failed, is_end_unchecked });
    }

    /// A truncation has reloaded the segments from the files, which the missing ones lack.
    pub(super) fn reload_damage(&mut self) {
        let active = self.segments.active().base;
        for base in self.integrity.fileless().filter(|base| *base < active) {
            if self.segments[self.segments.index_from(base.plus(1))].base > self.log_start_offset()
            {
                self.segments.insert_placeholder(base);
            }
        }
        self.integrity.retain(&self.segments);
    }

    /// Once the topic is known not to be tiered, the records below the first segment are missing.
    pub(super) fn resolve_start(&mut self) {
        let config = &self.config;
        if config.tiering != Tiering::Unknown
            && std::mem::take(&mut self.integrity.is_start_in_doubt)
            && config.tiering == Tiering::Off
            && config.is_replicated
            && !config.may_have_been_tiered
            && self.log_start_offset() < self.segments[0].base
        {
            self.add_missing(self.log_start_offset(), DamageKind::Missing);
        }
    }

    /// Fails if a read from `offset` could skip missing records.
    #[cold]
    pub(super) fn check_present(&mut self, offset: Offset) -> Result<(), ReadError> {
        let base = self.segments[self.segments.index_containing(offset)].base;
        // A lookup has found the next batch in a later segment, which is suspect after a restart.
        let found = self.searcher.cached(offset).ok().flatten().map_or(base, |it| it.segment);
        if let Some(&unchecked) = self.integrity.unchecked_ends.range(base..found.max(base)).next()
        {
            self.integrity.suspects.insert(unchecked);
            return Err(ReadError::AwaitsRepair);
        }
        match self.integrity.missing().any(|it| (base..=found).contains(&it)) {
            true => Err(ReadError::AwaitsRepair),
            false => Ok(()),
        }
    }

    /// If the log has no file for the record at `offset`, the end of that gap.
    pub fn missing_until(&self, offset: Offset) -> Option<Offset> {
        let index = self.segments.index_containing(offset);
        let damage = self.integrity.damaged.get(&self.segments.get(index)?.base)?;
        damage.kind.is_absent().then(|| self.segments.end_of(index))
    }

    /// Whether compaction can have left gaps in the log.
    pub fn is_compacted(&self) -> bool {
        self.config.compact || self.first_dirty_offset().is_some()
    }

    /// The highest plausible epoch of a batch. Only followers depend on it, and a sole replica may
    /// have been restored from another topic.
    pub(super) fn epoch_max(&self) -> LeaderEpoch {
        self.epochs.latest().filter(|_| self.config.is_replicated).unwrap_or(LeaderEpoch(i32::MAX))
    }

    /// A segment cannot become a placeholder under the cleaner.
    fn may_check(&self, reason: CheckReason) -> bool {
        self.has_stable_names() && (reason != CheckReason::Presence || self.cleaner.is_idle())
    }

    pub(super) fn has_stable_names(&self) -> bool {
        self.lifecycle.is_idle() && !self.cleaner.is_swapping()
    }
}
