//! One round of cleaning (`Cleaner.doClean`, `LocalLog.replaceSegments`).
//!
//! A round maps the latest offset of each key in the dirty segments. It then rewrites the segments
//! below the end of the map, in groups that fit into one segment. Each group passes through these
//! stages; `recovery/swap.rs` handles a crash in them.
//!
//! | Stage | Action | After a crash |
//! |---|---|---|
//! | `Copying` | Retained records are written to `.log.cleaned`. | The files are discarded. |
//! | `Patching` | A repair writes that file instead. | The files are discarded. |
//! | `Sealing` | The indexes are written, and all files synced. | The files are discarded. |
//! | `MarkingSwap` | `.cleaned` becomes `.swap`, durably. | Completed if all were renamed. |
//! | `DeletingOld` | The old files become `.deleted`, durably. | The swap is completed. |
//! | `Installing` | The `.swap` suffix is removed, durably. | The swap is completed. |
//!
//! A full disk discards a group that is being copied. A swap that has started is completed as soon
//! as there is space for the names. Slices of an old segment stay readable under its new name.
//!
//! The oldest segments can be deleted during a round, which then continues at the first segment
//! that is left. It keeps its map, and discards at most the group that it was copying.

use std::ops::Range;

use base::{ExpiryGuard, Instant, Loan, Now, Offset, SharedRate};
use io_api::{DiskAccount, FileEffect, FileOutcome, FileRef, FileSlice, IoErrorKind, Tunable};

use super::pace::Pace;
use super::scan::{Cursor, Scan};
use super::{CleanedSegment, CleanerContext, CleanerError, CleaningLimits, Patch, selection};
use crate::index::EntryCounts;
use crate::integrity::{Damage, DamageKind};
use crate::names;
use crate::segment::mark_file_deleted;
use crate::segments::{Segments, total_bytes};
use crate::step::{LogEffects, LogStep, RETRY_BACKOFF, Step};

/// The output is written back in chunks of this size, to keep its final sync short. A sync per
/// chunk would commit the file system's journal, and so delay the writes of other logs.
const WRITE_BACK_BYTES: Tunable = Tunable::new("cleaner write-back", 100, 2 << 20);

const STEP: LogStep = LogStep(Step::Clean);

#[derive(Debug)]
pub(super) struct Round {
    scan: Scan,
    stage: Stage,
    outstanding: usize,
    resume_at: Option<Instant>,
    /// A rename has failed on a full disk, and the stage must be repeated.
    needs_retry: bool,
    /// The stage is being repeated, so files that were already renamed are missing.
    is_retry: bool,
    is_aborted: bool,
    repaired_segment: Option<Offset>,
    uncleanable: Option<Offset>,
    /// The memory of the offset map, which is returned when the round ends.
    _loan: Option<Loan>,
    pace: Pace,
    /// When the effects in flight were issued.
    issued_at: Instant,
    bytes_read: u64,
    bytes_written: u64,
}

#[derive(Debug)]
enum Stage {
    Mapping(Cursor),
    Copying(Box<Group>),
    Patching(Box<Patch>),
    Sealing(Box<Group>),
    MarkingSwap(Box<Group>, Phase),
    DeletingOld(Swapped, Vec<FileRef>, Phase),
    Installing(Swapped, Phase),
    /// The files of a group that has lost its first segment are removed.
    Regrouping,
    Discarding,
}

/// Each stage of a swap renames files, and then syncs the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Rename,
    Sync,
}

/// Consecutive segments that become one.
#[derive(Debug)]
struct Group {
    last: Offset,
    cursor: Cursor,
    output: CleanedSegment,
    written_back: u32,
    /// In a repair, the offsets of the segment that the output does not cover.
    unrepaired: Option<Range<Offset>>,
}

/// A cleaned segment that is in the log, and whose files do not have their final names yet.
#[derive(Debug)]
struct Swapped {
    base: Offset,
    next: Offset,
    entries: EntryCounts,
    /// The indexes and snapshots of the replaced segments after the first. They are deleted after
    /// the records: a crash can leave some of these segments, and each must then be complete.
    remaining: Vec<FileRef>,
}

impl Round {
    pub(super) fn new(
        now: Now,
        expiry: ExpiryGuard,
        segments: &Segments,
        dirty: Range<Offset>,
        high_watermark: Offset,
        limits: CleaningLimits,
    ) -> Self {
        let (partition, first_dirty, limit) = (segments.partition(), dirty.start, dirty.end);
        tracing::info!(%partition, %first_dirty, %limit, "compaction started");
        let first = segments[segments.index_containing(first_dirty)].base;
        let scan = Scan::new(now, expiry, first, dirty, high_watermark, &limits);
        Self::in_stage(now, scan, Stage::Mapping(Cursor::at(segments, first)), limits)
    }

    /// A round without dirty offsets, which therefore ends after the swap of `patch`.
    pub(super) fn repairing(
        now: Now,
        patch: Patch,
        (rate, disk): (SharedRate, DiskAccount),
        out: &mut LogEffects,
    ) -> Self {
        let base = patch.remaining.start;
        let limits = CleaningLimits {
            map_bytes: 0,
            map_load_factor: 0.5,
            loan: None,
            rate: Some(rate),
            disk: Some(disk),
            hash_seed: 0,
        };
        let scan = Scan::new(now, ExpiryGuard::Paused, base, base..base, base, &limits);
        patch.output.create_files(STEP, out);
        Self {
            outstanding: 1,
            repaired_segment: Some(base),
            ..Self::in_stage(now, scan, Stage::Patching(Box::new(patch)), limits)
        }
    }

    fn in_stage(now: Now, scan: Scan, stage: Stage, limits: CleaningLimits) -> Self {
        Self {
            scan,
            repaired_segment: None,
            stage,
            outstanding: 0,
            resume_at: None,
            needs_retry: false,
            is_retry: false,
            is_aborted: false,
            uncleanable: None,
            pace: Pace::new(now.mono, limits.rate, limits.disk),
            issued_at: now.mono,
            _loan: limits.loan,
            bytes_read: 0,
            bytes_written: 0,
        }
    }

    pub(super) fn repaired_segment(&self) -> Option<Offset> {
        self.repaired_segment
    }

    /// The repair, if nothing happens until it gets batches from another replica.
    pub(super) fn waiting_patch(&self) -> Option<&Patch> {
        let Stage::Patching(patch) = &self.stage else { return None };
        (self.outstanding == 0 && self.resume_at.is_none()).then_some(patch)
    }

    pub(super) fn patch_mut(&mut self) -> Option<&mut Patch> {
        if let Stage::Patching(patch) = &mut self.stage { Some(patch) } else { None }
    }

    pub(super) fn is_swapping(&self) -> bool {
        self.stage.swap_phase().is_some()
    }

    /// Whether a deletion of the oldest segment would discard a copy of records that stay.
    pub(super) fn needs_oldest_segment(&self, segments: &Segments) -> bool {
        let (Stage::Copying(group) | Stage::Sealing(group)) = &self.stage else { return false };
        let end = segments.end_of(segments.index_containing(group.last));
        !self.is_aborted
            && group.output.segment().base == segments[0].base
            && end > segments.local_log_start_offset()
    }

    pub(super) fn resume_at(&self) -> Option<Instant> {
        self.resume_at
    }

    /// The segment that was just found to be corrupt, if any.
    pub(super) fn take_uncleanable(&mut self) -> Option<Offset> {
        self.uncleanable.take()
    }

    /// Ends the round at its next step. A swap that has started is completed.
    pub(super) fn abort(&mut self) {
        self.is_aborted = true;
    }

    /// Aborts the round. Returns whether it has ended already. A swap is completed first, unless
    /// the whole log is deleted.
    pub(super) fn stop(&mut self, cx: &mut CleanerContext<'_>, out: &mut LogEffects) -> bool {
        self.is_aborted = true;
        if self.is_swapping() && !cx.is_log_deleted {
            return false;
        }
        if let (Stage::Patching(patch), 0) = (&self.stage, self.outstanding) {
            self.outstanding = patch.output.discard(cx.segments.directory(), STEP, out) as usize;
            (self.stage, self.resume_at) = (Stage::Discarding, None);
        }
        let Some(resume_at) = self.resume_at.take() else { return false };
        match &mut self.stage {
            Stage::Copying(group) => {
                let effects = group.output.discard(cx.segments.directory(), STEP, out);
                (self.stage, self.outstanding) = (Stage::Discarding, effects as usize);
                return false;
            }
            Stage::DeletingOld(_, old, _) => cx.deleter.schedule(resume_at, old.drain(..)),
            _ => {}
        }
        true
    }

    pub(super) fn on_file(
        &mut self,
        now: Now,
        segments: &Segments,
        outcome: FileOutcome,
    ) -> Result<(), CleanerError> {
        self.outstanding = self.outstanding.saturating_sub(1);
        let result = match outcome {
            FileOutcome::Read(result) if let Stage::Patching(patch) = &mut self.stage => {
                let scanned = patch.on_read(result);
                self.pace.charge(now.mono, scanned);
                Ok(())
            }
            // Like a file that ends early, a missing one is damage of its segment only.
            FileOutcome::Read(Err(cause)) if cause.kind == IoErrorKind::NotFound => {
                self.scan.on_read(bytes::Bytes::new());
                Ok(())
            }
            FileOutcome::Read(result) => result.map(|bytes| {
                self.bytes_read += bytes.len() as u64;
                self.pace.on_read(now.mono, self.issued_at, bytes.len());
                self.scan.on_read(bytes);
            }),
            outcome => outcome.done(),
        };
        let Err(cause) = result else { return Ok(()) };
        let deletes =
            matches!(self.stage, Stage::DeletingOld(..) | Stage::Regrouping | Stage::Discarding);
        match (cause.kind, self.stage.swap_phase()) {
            (IoErrorKind::NotFound, _) if deletes || self.is_retry => Ok(()),
            // A file that a full disk has refused to create is missing when its sync runs.
            (IoErrorKind::NotFound, None) if self.is_aborted => Ok(()),
            (IoErrorKind::NoSpace, None) => {
                tracing::warn!(partition = %segments.partition(), %cause, "compaction postponed");
                self.is_aborted = true;
                Ok(())
            }
            (_, Some(Phase::Rename)) => {
                self.needs_retry = true;
                Err(CleanerError::Retriable(cause))
            }
            // After a failed directory sync, the durable names are unknown.
            _ => Err(CleanerError::Fatal(cause)),
        }
    }

    /// Takes the next step, unless effects are in flight. Returns whether the round has ended.
    pub(super) fn advance(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        out: &mut LogEffects,
    ) -> bool {
        if self.outstanding == 0 && !self.is_aborted {
            self.skip_deleted_segments(cx.segments, out);
        }
        if self.outstanding > 0 {
            return false;
        }
        self.is_retry = self.resume_at.take().is_some() && self.is_swapping();
        let is_scanning =
            matches!(self.stage, Stage::Mapping(_) | Stage::Copying(_) | Stage::Patching(_));
        let throttled_until = self.pace.resume_at(now.mono);
        self.resume_at = if std::mem::take(&mut self.needs_retry) {
            Some(now.mono + RETRY_BACKOFF)
        } else if is_scanning && throttled_until.is_some() && !self.is_aborted {
            throttled_until
        } else {
            self.process(cx);
            self.scan.has_unprocessed().then_some(now.mono)
        };
        if self.resume_at.is_some() {
            return false;
        }
        let before = out.len();
        if !self.is_retry {
            let stage = std::mem::replace(&mut self.stage, Stage::Discarding);
            let Some(next) = self.next_stage(now, cx, stage, out) else { return true };
            self.stage = next;
        }
        self.issue_swap_effects(cx.segments, out);
        (self.outstanding, self.issued_at) = (out.len() - before, now.mono);
        false
    }

    /// Logs the result of the round. Returns the new first dirty offset, if it has advanced.
    pub(super) fn report(&self, segments: &Segments) -> Option<Offset> {
        let (read, written, keys) = (self.bytes_read, self.bytes_written, self.scan.map().keys());
        let (partition, end) = (segments.partition(), self.scan.mapped_end());
        let end = end.filter(|_| !self.is_aborted);
        match end.and(self.scan.map().latest()) {
            Some(latest) => {
                tracing::info!(%partition, %latest, keys, read, written, "compaction finished");
            }
            None if self.repaired_segment.is_some() => {}
            None => tracing::info!(%partition, keys, read, written, "compaction aborted"),
        }
        end
    }

    fn skip_deleted_segments(&mut self, segments: &Segments, out: &mut LogEffects) {
        let first = segments[0].base;
        match &mut self.stage {
            Stage::Mapping(cursor) if cursor.segment < first => {
                *cursor = Cursor::at(segments, first);
                self.scan.restart_at(first);
            }
            Stage::Copying(group) | Stage::Sealing(group)
                if group.output.segment().base < first =>
            {
                let effects = group.output.discard(segments.directory(), STEP, out);
                (self.stage, self.outstanding) = (Stage::Regrouping, effects as usize);
                self.resume_at = None;
            }
            _ => {}
        }
    }

    fn process(&mut self, cx: &CleanerContext<'_>) {
        let (cursor, output) = match &mut self.stage {
            Stage::Mapping(cursor) if !self.is_aborted => (cursor, None),
            Stage::Copying(group) if !self.is_aborted => {
                (&mut group.cursor, Some(&mut group.output))
            }
            _ => return self.scan.drop_unprocessed(),
        };
        let (segment, is_mapping) = (cursor.segment, output.is_none());
        if let Err(reason) = self.scan.process(cx, cursor, output) {
            let (partition, reason) = (cx.segments.partition(), reason.as_str());
            tracing::warn!(%partition, %segment, reason, "segment is uncleanable");
            self.uncleanable = Some(segment);
            self.is_aborted = !(is_mapping && self.scan.end_map_before(segment));
        }
    }

    /// Issues the effects of the next stage, except those of a swap. `None` ends the round.
    fn next_stage(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        stage: Stage,
        out: &mut LogEffects,
    ) -> Option<Stage> {
        Some(match stage {
            Stage::Mapping(_) if self.is_aborted => return None,
            Stage::Mapping(cursor) => match self.scan.next_to_map(cx.segments, cursor) {
                Some(cursor) => Stage::Mapping(read(cx.segments, cursor, &self.pace, out)),
                None => {
                    self.scan.start_filtering(cx.segments[0].base);
                    self.start_group(cx, cx.segments[0].base, out)?
                }
            },
            Stage::Copying(group) | Stage::Sealing(group) if self.is_aborted => {
                group.output.discard(cx.segments.directory(), STEP, out);
                Stage::Discarding
            }
            Stage::Patching(patch) if self.is_aborted => {
                patch.output.discard(cx.segments.directory(), STEP, out);
                Stage::Discarding
            }
            Stage::Patching(patch) => self.patch(now, cx, patch, out),
            Stage::Copying(group) => self.copy(now, cx.segments, group, out),
            Stage::Sealing(group) => Stage::MarkingSwap(group, Phase::Rename),
            Stage::MarkingSwap(group, Phase::Rename) => Stage::MarkingSwap(group, Phase::Sync),
            Stage::MarkingSwap(group, Phase::Sync) => replace_segments(cx, *group),
            Stage::DeletingOld(swapped, old, Phase::Rename) => {
                cx.deleter.schedule(now.mono + cx.config.file_delete_delay, old);
                Stage::DeletingOld(swapped, Vec::new(), Phase::Sync)
            }
            Stage::DeletingOld(mut swapped, _, Phase::Sync) => {
                match std::mem::take(&mut swapped.remaining) {
                    files if files.is_empty() => Stage::Installing(swapped, Phase::Rename),
                    files => Stage::DeletingOld(swapped, files, Phase::Rename),
                }
            }
            Stage::Installing(swapped, Phase::Rename) => Stage::Installing(swapped, Phase::Sync),
            Stage::Installing(swapped, Phase::Sync) => {
                let segment = cx.segments.at_mut(cx.segments.index_from(swapped.base));
                segment.set_entries(swapped.entries);
                segment.drop_positions();
                self.start_group(cx, swapped.next, out)?
            }
            Stage::Regrouping => {
                self.scan.restart_at(cx.segments[0].base);
                self.start_group(cx, cx.segments[0].base, out)?
            }
            Stage::Discarding => return None,
        })
    }

    fn issue_swap_effects(&self, segments: &Segments, out: &mut LogEffects) {
        let directory = segments.directory();
        match &self.stage {
            Stage::MarkingSwap(group, Phase::Rename) => {
                let (segment, suffixes) = (group.output.segment(), (names::CLEANED, names::SWAP));
                CleanedSegment::rename(directory, segment, suffixes, STEP, out);
            }
            Stage::DeletingOld(_, old, Phase::Rename) => {
                old.iter().for_each(|file| mark_file_deleted(file, STEP, out));
            }
            Stage::Installing(swapped, Phase::Rename) => {
                let segment = &segments[segments.index_from(swapped.base)];
                CleanedSegment::rename(directory, segment, (names::SWAP, ""), STEP, out);
            }
            _ if self.is_swapping() => {
                out.push(FileEffect::SyncDirectory { token: STEP, directory: directory.into() });
            }
            _ => {}
        }
    }

    /// Starts the group at `base`, unless the round is complete or aborted.
    fn start_group(
        &self,
        cx: &CleanerContext<'_>,
        base: Offset,
        out: &mut LogEffects,
    ) -> Option<Stage> {
        let segments = &*cx.segments;
        let candidates = segments.index_from(base)..segments.index_from(self.scan.mapped_end()?);
        if candidates.is_empty() || self.is_aborted {
            return None;
        }
        let first = segments[candidates.start].base;
        let last = &segments[selection::group_end(segments, cx.config, candidates)];
        let output = CleanedSegment::new(segments.directory(), first, last.modified_ms);
        output.create_files(STEP, out);
        let group = Group {
            last: last.base,
            cursor: Cursor::at(segments, first),
            output,
            written_back: 0,
            unrepaired: None,
        };
        Some(Stage::Copying(Box::new(group)))
    }

    /// Like [`Self::copy`], but it has no effect while the patch needs another replica.
    fn patch(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        mut patch: Box<Patch>,
        out: &mut LogEffects,
    ) -> Stage {
        patch.process(cx);
        let base = patch.output.segment().base;
        if let Some(bytes) = patch.output.write(STEP, out) {
            self.pace.charge(now.mono, bytes as usize);
        } else if patch.output.bytes() - patch.written_back
            >= WRITE_BACK_BYTES.get(cx.segments.tuning())
        {
            patch.output.write_back(patch.written_back, STEP, out);
            patch.written_back = patch.output.bytes();
        } else if patch.is_complete() {
            patch.output.seal(cx.segments.directory(), STEP, out);
            let output = patch.output;
            let (cursor, unrepaired) = (Cursor::at(cx.segments, base), Some(patch.remaining));
            let group = Group { last: base, cursor, output, written_back: 0, unrepaired };
            return Stage::Sealing(Box::new(group));
        } else if let Some(FileSlice { file, position, length }) = patch.next_read() {
            out.push(FileEffect::Read { token: STEP, file, position, length });
        } else if let Some(damage) = cx.integrity.damaged.get_mut(&base)
            && !damage.kind.is_absent()
        {
            damage.kind =
                if patch.is_file_gone { DamageKind::Missing } else { DamageKind::Corrupt };
        }
        Stage::Patching(patch)
    }

    /// Writes the retained batches, reads more, or seals the output at the end of the group.
    fn copy(
        &mut self,
        now: Now,
        segments: &Segments,
        mut group: Box<Group>,
        out: &mut LogEffects,
    ) -> Stage {
        let output = &mut group.output;
        if let Some(bytes) = output.write(STEP, out) {
            self.bytes_written += u64::from(bytes);
            self.pace.charge(now.mono, bytes as usize);
        } else if output.bytes() - group.written_back >= WRITE_BACK_BYTES.get(segments.tuning()) {
            output.write_back(group.written_back, STEP, out);
            group.written_back = output.bytes();
        } else if let Some(cursor) = group.cursor.next(segments, group.last.plus(1)) {
            group.cursor = read(segments, cursor, &self.pace, out);
        } else {
            output.keep_age(STEP, out);
            output.seal(segments.directory(), STEP, out);
            return Stage::Sealing(group);
        }
        Stage::Copying(group)
    }
}

impl Stage {
    fn swap_phase(&self) -> Option<Phase> {
        match self {
            Self::MarkingSwap(_, phase)
            | Self::DeletingOld(.., phase)
            | Self::Installing(_, phase) => Some(*phase),
            _ => None,
        }
    }
}

fn read(segments: &Segments, cursor: Cursor, pace: &Pace, out: &mut LogEffects) -> Cursor {
    let segment = &segments[segments.index_from(cursor.segment)];
    let length =
        cursor.read_length(segments, pace.read_factor()).min(segment.bytes - cursor.position);
    let (file, position) = (segments.log_of(segment), u64::from(cursor.position));
    out.push(FileEffect::Read { token: STEP, file, position, length });
    cursor
}

/// Puts the cleaned segment in place of its group, in memory.
fn replace_segments(cx: &mut CleanerContext<'_>, group: Group) -> Stage {
    let (segments, output) = (&mut *cx.segments, group.output);
    let base = output.segment().base;
    let (first, last) = (segments.index_from(base), segments.index_from(group.last));
    let (next, sealed_end) = (segments[last + 1].base, cx.sealer.sealed_end(segments));
    assert!(next <= sealed_end, "{}: only sealed segments are replaced", segments.partition());
    debug_assert!(
        output.aborted().iter().all(|it| (base..next).contains(&it.last_offset)),
        "an aborted transaction is indexed in the segment of its marker"
    );
    cx.aborted.replace(base, next, output.aborted());
    let (segment, entries) = output.into_segment();
    let bytes = segment.bytes;
    let old = segments.replace(first..=last, segment);
    let (partition, before) = (segments.partition(), total_bytes(&old));
    tracing::debug!(%partition, %base, segments = old.len(), before, bytes, "compacted segments");
    cx.searcher.invalidate(segments, base, group.last);
    cx.tail.forget_below(next);
    let damage = cx.integrity.damaged.remove(&base);
    if damage.is_some_and(|it| it.kind != DamageKind::Corrupt) {
        // It cannot follow a rename, and its path is about to name the new file.
        old.iter().for_each(|segment| segment.revoke());
    }
    if let Some(Range { start: from, end }) = group.unrepaired {
        if bytes > 0 {
            tracing::info!(%partition, segment = %base, to = %from, bytes, "repaired a segment");
        }
        if from < end {
            segments.insert_placeholder(from);
            let rest = Damage {
                kind: DamageKind::Missing,
                from,
                has_failed: false,
                is_end_unchecked: false,
            };
            cx.integrity.damaged.insert(from, rest);
        }
    }
    cx.integrity.unchecked_ends.extend(damage.filter(|it| it.is_end_unchecked).map(|_| base));
    cx.integrity.retain(segments);
    let (mut files, mut remaining) = (Vec::new(), Vec::new());
    for segment in &old {
        // The producer snapshot at the start of the new segment stays.
        let is_first = segment.base == base;
        for (extension, file) in segment.files(segments.directory(), !is_first) {
            if is_first || extension == names::LOG { &mut files } else { &mut remaining }
                .push(file);
        }
    }
    cx.deleter.revoke_replaced_by(&files);
    let swapped = Swapped { base, next, entries, remaining };
    Stage::DeletingOld(swapped, files, Phase::Rename)
}
