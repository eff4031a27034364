//! Log compaction: keeps the latest committed record of each key (`Cleaner`).
//!
//! `selection` decides whether a log is due. `round` takes the segments through their stages,
//! `scan` processes the batches that it reads, and the other modules decide about single records.
//! A round also installs the replacement of a damaged segment, which `patch` writes.

mod budget;
mod deleted_keys;
mod earlier;
mod filter;
mod key;
mod offset_map;
mod ordered;
mod output;
mod pace;
mod patch;
mod round;
mod scan;
mod selection;
#[cfg(test)]
mod tests;
mod transactions;

use base::{ExpiryGuard, Instant, Loan, Now, Offset, SharedRate};
use bytes::Bytes;
use io_api::{DiskAccount, FileEffect, FileOutcome, IoError, IoResult};
use records::{BatchHeader, HEADER_BYTES};

use crate::aborted::Aborted;
use crate::config::LogConfig;
use crate::deleter::SegmentDeleter;
use crate::integrity::Integrity;
use crate::producers::Producers;
use crate::sealer::Sealer;
use crate::searcher::Searcher;
use crate::segments::{Segments, total_bytes};
use crate::step::{LogEffects, LogEvent, LogStep, Step, ignore_missing};
use crate::tail::Tail;

pub(crate) use budget::CleaningBudget;
pub use deleted_keys::{DeletedKeys, KeyPass};
pub(crate) use filter::{Filter, Filtered, Filtering, LastRecord};
pub(crate) use key::{KeyHash, KeyHasher};
pub(crate) use offset_map::OffsetMap;
pub(crate) use ordered::{Corruption, KeyedRecord, Ordered, OrderedKeys, check_offsets};
pub(crate) use output::CleanedSegment;
pub use patch::CopiedBatches;
pub(crate) use patch::{Patch, is_intact, piece_bytes};
pub(crate) use transactions::{Fate, OpenTransactions};

use round::Round;

/// The resources of a cleaning round.
#[derive(Debug)]
pub struct CleaningLimits {
    /// The size limit of the offset map.
    pub map_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full the offset map may get.
    pub map_load_factor: f64,
    /// The round's part of `log.cleaner.dedupe.buffer.size`. It is returned however the round ends.
    pub loan: Option<Loan>,
    /// `log.cleaner.io.max.bytes.per.second`, for reads and writes together.
    pub rate: Option<SharedRate>,
    /// The budget of the log directory.
    pub disk: Option<DiskAccount>,
    /// Random, so that no client can choose colliding keys.
    pub hash_seed: u64,
}

/// The dirty part of a log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cleanable {
    /// Whether `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` is exceeded.
    pub is_due: bool,
    /// The clean and the dirty bytes, all of which a round reads.
    pub bytes: u64,
    /// The dirty fraction of the cleanable bytes, from 0 to 1.
    pub dirty_ratio: f64,
    /// The dirty bytes.
    pub dirty_bytes: u64,
    /// The dirty offsets. There are at most as many keys.
    pub dirty_offsets: u64,
}

impl Cleanable {
    /// The size of an offset map with which one round covers the dirty part.
    pub fn map_bytes(&self, load_factor: f64) -> usize {
        OffsetMap::bytes_for(self.dirty_offsets, load_factor)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    /// The cleaner checkpoint; `None` if the log was never cleaned.
    first_dirty: Option<Offset>,
    /// A corrupt segment. While it exists, neither it nor a later segment is cleaned.
    uncleanable: Option<Offset>,
    /// The segment whose first timestamp is being read.
    reading_timestamp: Option<Offset>,
    /// When `max.compaction.lag.ms` has last rolled the active segment.
    rolled_at: Option<Instant>,
    round: Option<Box<Round>>,
}

/// The components that cleaning reads, or updates when it replaces segments.
pub(crate) struct CleanerContext<'a> {
    pub(crate) expiry: ExpiryGuard,
    pub(crate) config: &'a LogConfig,
    pub(crate) producers: &'a Producers,
    pub(crate) sealer: &'a Sealer,
    pub(crate) segments: &'a mut Segments,
    pub(crate) aborted: &'a mut Aborted,
    pub(crate) deleter: &'a mut SegmentDeleter,
    pub(crate) searcher: &'a mut Searcher,
    pub(crate) tail: &'a mut Tail,
    pub(crate) integrity: &'a mut Integrity,
    pub(crate) is_log_deleted: bool,
}

pub(crate) enum CleanerError {
    /// A rename has failed. The round repeats it after a backoff, if the log survives.
    Retriable(IoError),
    Fatal(IoError),
}

impl Cleaner {
    pub(crate) fn first_dirty(&self) -> Option<Offset> {
        self.first_dirty
    }

    pub(crate) fn set_first_dirty(&mut self, first_dirty: Option<Offset>) {
        self.first_dirty = first_dirty;
    }

    /// The log ends at `end`, so whatever follows will be dirty.
    pub(crate) fn truncate_to(&mut self, end: Offset) {
        self.first_dirty = self.first_dirty.map(|from| from.min(end));
        self.uncleanable = self.uncleanable.filter(|base| *base < end);
    }

    pub(crate) fn is_cleaning(&self) -> bool {
        self.round.is_some()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.round.is_none() && self.reading_timestamp.is_none()
    }

    /// Whether the deletion of the oldest segment should wait until its group is replaced.
    pub(crate) fn needs_oldest_segment(&self, segments: &Segments) -> bool {
        self.round.as_ref().is_some_and(|round| round.needs_oldest_segment(segments))
    }

    /// Whether segments are being replaced, so that none may be deleted.
    pub(crate) fn is_swapping(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.is_swapping())
    }

    pub(crate) fn resume_at(&self) -> Option<Instant> {
        self.round.as_ref()?.resume_at()
    }

    /// See [`crate::Log::is_uncleanable`].
    pub(crate) fn is_blocked(&self, segments: &Segments) -> bool {
        self.uncleanable.is_some_and(|base| base >= segments[0].base)
    }

    /// See [`crate::Log::compaction_deadline_ms`].
    pub(crate) fn deadline_ms(&self, segments: &Segments, config: &LogConfig) -> Option<i64> {
        let first = segments.index_containing(selection::dirty_from(segments, self.first_dirty));
        selection::deadline_ms(config, &segments[first..segments.len() - 1])
    }

    /// Whether the active segment has reached `max.compaction.lag.ms`, and must be rolled now. That
    /// is true at most once in this time, or records with old timestamps would each cause a round.
    pub(crate) fn take_due_roll(&mut self, now: Now, cx: &CleanerContext<'_>) -> bool {
        let first_timestamp = cx.segments.first_timestamp().unwrap_or(records::NO_TIMESTAMP);
        let deadline_ms = selection::deadline_of(cx.config, cx.segments.active(), first_timestamp);
        let lag_ms = u128::from(cx.config.max_compaction_lag_ms.unsigned_abs());
        let is_due = deadline_ms < cx.expiry.earliest_ms(now)
            && self.rolled_at.is_none_or(|at| now.mono.since(at).as_millis() >= lag_ms);
        if is_due {
            self.rolled_at = Some(now.mono);
        }
        is_due
    }

    /// See [`crate::Log::dirty_part`].
    pub(crate) fn dirty_part(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        up_to: Offset,
        out: &mut LogEffects,
    ) -> Option<Cleanable> {
        let dirty_from = selection::dirty_from(cx.segments, self.first_dirty);
        let end = selection::cleanable_end(now, cx, dirty_from..up_to, self.uncleanable, out)?;
        let (clean, dirty) =
            cx.segments[..end].split_at(cx.segments.index_containing(dirty_from).min(end));
        let dirty_bytes = total_bytes(dirty);
        if dirty_bytes == 0 || cx.segments[end].base <= dirty_from {
            return None;
        }
        if cx.config.max_compaction_lag_ms < i64::MAX
            && self.reading_timestamp.is_none()
            && let Some(it) =
                dirty.iter().find(|it| it.first_timestamp.is_unknown() && it.bytes > 0)
        {
            self.reading_timestamp = Some(it.base);
            let (token, length) = (LogStep(Step::FirstTimestamp), HEADER_BYTES as u32);
            out.push(FileEffect::Read { token, file: cx.segments.log_of(it), position: 0, length });
        }
        let bytes = total_bytes(clean) + dirty_bytes;
        let dirty_ratio = dirty_bytes as f64 / bytes as f64;
        let is_due = selection::deadline_ms(cx.config, dirty).is_some_and(|at| at < now.wall_ms)
            || dirty_ratio > cx.config.min_cleanable_dirty_ratio;
        let dirty_offsets = cx.segments[end].base.0.abs_diff(dirty_from.0);
        Some(Cleanable { is_due, bytes, dirty_ratio, dirty_bytes, dirty_offsets })
    }

    pub(crate) fn on_first_timestamp(
        &mut self,
        segments: &mut Segments,
        result: IoResult<Bytes>,
    ) -> IoResult<()> {
        let Some(base) = self.reading_timestamp.take() else { return Ok(()) };
        let header = result.as_ref().ok().and_then(|bytes| BatchHeader::stored(bytes));
        ignore_missing(result.map(drop))?;
        if let Some(at) = segments.index_of(base) {
            segments.at_mut(at).first_timestamp.set(header.map_or(-1, |it| it.max_timestamp));
        }
        Ok(())
    }

    /// See [`crate::Log::clean`].
    pub(crate) fn start(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        (up_to, high_watermark): (Offset, Offset),
        limits: CleaningLimits,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let first_dirty = selection::dirty_from(cx.segments, self.first_dirty);
        let end = selection::cleanable_end(now, cx, first_dirty..up_to, self.uncleanable, out);
        let Some(end) = end else { return events.push(LogEvent::Cleaned { moved: false }) };
        let dirty = first_dirty..cx.segments[end].base;
        debug_assert!(
            end == 0 || dirty.end <= up_to.min(cx.sealer.sealed_end(cx.segments)),
            "compaction covers only sealed segments below the last stable offset"
        );
        self.round =
            Some(Box::new(Round::new(now, cx.expiry, cx.segments, dirty, high_watermark, limits)));
        self.advance(now, cx, out, events);
    }

    /// Starts a round that replaces one damaged segment.
    pub(crate) fn repair(
        &mut self,
        now: Now,
        patch: Patch,
        limits: (SharedRate, DiskAccount),
        out: &mut LogEffects,
    ) {
        // The other replica may have records that were already compacted here.
        self.truncate_to(patch.remaining.start);
        self.round = Some(Box::new(Round::repairing(now, patch, limits, out)));
    }

    pub(crate) fn is_repairing(&self) -> bool {
        self.repaired_segment().is_some()
    }

    pub(crate) fn repaired_segment(&self) -> Option<Offset> {
        self.round.as_ref()?.repaired_segment()
    }

    pub(crate) fn waiting_patch(&self) -> Option<&Patch> {
        self.round.as_ref()?.waiting_patch()
    }

    /// [`Self::advance`] must follow a change.
    pub(crate) fn patch_mut(&mut self) -> Option<&mut Patch> {
        self.round.as_mut()?.patch_mut()
    }

    /// Takes an outcome of the round. [`Self::advance`] follows, unless the log fails.
    pub(crate) fn on_file(
        &mut self,
        now: Now,
        segments: &Segments,
        outcome: FileOutcome,
    ) -> Result<(), CleanerError> {
        self.round.as_mut().map_or(Ok(()), |round| round.on_file(now, segments, outcome))
    }

    /// Takes the next step of the round, unless effects are in flight.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        cx: &mut CleanerContext<'_>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let Some(round) = &mut self.round else { return };
        let is_finished = round.advance(now, cx, out);
        if let Some(base) = round.take_uncleanable() {
            self.uncleanable = Some(base);
            cx.integrity.suspects.insert(base);
        }
        if is_finished {
            let first_dirty = round.report(cx.segments);
            (self.first_dirty, self.round) = (first_dirty.or(self.first_dirty), None);
            events.push(LogEvent::Cleaned { moved: first_dirty.is_some() });
        } else if cx.is_log_deleted && round.is_swapping() && round.resume_at().is_some() {
            // The deletion must not wait for disk space.
            self.stop(cx, out);
        }
    }

    /// Like [`Self::stop`], but the round ends only at its next step, with an event.
    pub(crate) fn abort(&mut self) {
        if let Some(round) = &mut self.round {
            round.abort();
        }
    }

    /// Stops the round at the next safe point. If that is now, no event follows.
    pub(crate) fn stop(&mut self, cx: &mut CleanerContext<'_>, out: &mut LogEffects) {
        self.round.take_if(|round| round.stop(cx, out));
    }

    /// Forgets the effects in flight, after the log has failed.
    pub(crate) fn abandon(&mut self) {
        (self.round, self.reading_timestamp) = (None, None);
    }
}
