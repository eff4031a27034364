//! The short path of a log in which nothing happens but appends and reads at its end.
//!
//! An append would otherwise ask a dozen components whether they have work, and each question is a
//! cache miss on a shard with many partitions (`docs/contributing/steady_path.md`).

use std::ops::{Deref, DerefMut};

use base::{ExpiryGuard, Instant, LeaderEpoch, Now, Offset, SpareQueues};
use records::{Batch, BatchHeader, Stamp};

use super::append::check_size;
use super::{AppendError, EndRead, Log, Pacing};
use crate::appender::{BatchBytes, Write};
use crate::producers::Change;
use crate::reader::ReadRequest;
use crate::step::LogEffects;
use crate::syncer::SyncNeed;

/// The queues that a log needs only from an append until its write has completed. The logs of a
/// shard share them.
#[derive(Debug, Default)]
pub struct WriteQueues {
    writes: SpareQueues<Write>,
    changes: SpareQueues<Change>,
}

/// A [`Log`] that remembers whether it is *steady*: it is open and intact, and has no transaction,
/// sync, seal, timer or change of its epochs to attend to.
///
/// The methods here keep a steady log steady. Any other change goes through [`DerefMut`], which
/// forgets the summary, so no component has to report that it has become busy.
#[derive(Debug)]
#[repr(C)]
pub struct SteadyLog {
    summary: Option<Summary>,
    log: Log,
}

/// All that the short path needs from the components that it does not visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Summary {
    latest_epoch: LeaderEpoch,
    /// The memory of the searcher's cache.
    index_bytes: u32,
    flushed_end: Offset,
}

impl Summary {
    /// `None` unless the log is steady.
    #[inline(never)]
    fn of(log: &Log) -> Option<Self> {
        let is_steady = log.lifecycle.is_idle()
            && log.epochs.is_settled()
            && log.syncer.is_unused()
            && !log.producers.has_transactions()
            && log.aborted.is_empty()
            && log.sealer.oldest().is_none()
            && log.pacing != Pacing::Due
            && log.next_timer().is_none()
            && !log.has_damaged_segments()
            && log.damage_record.is_empty();
        Some(Self {
            latest_epoch: is_steady.then(|| log.epochs.latest())??,
            index_bytes: u32::try_from(log.searcher.index_bytes()).ok()?,
            flushed_end: log.flushed_end_offset(),
        })
    }
}

impl From<Log> for SteadyLog {
    fn from(log: Log) -> Self {
        Self { summary: None, log }
    }
}

impl Deref for SteadyLog {
    type Target = Log;

    #[inline(always)]
    fn deref(&self) -> &Log {
        &self.log
    }
}

impl DerefMut for SteadyLog {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Log {
        self.summary = None;
        &mut self.log
    }
}

/// Appends and reads.
impl SteadyLog {
    /// Prepares an append. Without this call, the log allocates its own queues.
    #[inline(always)]
    pub fn borrow_queues(&mut self, spares: &mut WriteQueues) {
        self.log.appender.borrow_queue(&mut spares.writes);
        self.log.producers.borrow_queue(&mut spares.changes);
    }

    /// [`Log::append`] for one batch, which gets the fields of `stamp`.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline(always)]
    pub fn append_stamped(
        &mut self,
        now: Now,
        batch: &Batch,
        stamp: &Stamp,
    ) -> Result<(), AppendError> {
        let stamped = batch.stamp(stamp);
        let bytes = BatchBytes { received: batch.bytes(), stamped: Some(&stamped) };
        self.append_batch(now, &BatchHeader::read(&stamped), bytes, self.config.segment_bytes)?;
        self.log.eviction.keep_cached(&self.log.segments);
        Ok(())
    }

    /// [`Log::append_copied`] for one batch.
    ///
    /// # Errors
    /// See [`AppendError`].
    #[inline(always)]
    pub fn append_one_copied(&mut self, now: Now, batch: &Batch) -> Result<(), AppendError> {
        let bytes = BatchBytes { received: batch.bytes(), stamped: None };
        self.append_batch(now, batch.header(), bytes, u32::MAX)
    }

    #[inline(always)]
    fn append_batch(
        &mut self,
        now: Now,
        header: &BatchHeader,
        batch: BatchBytes<'_>,
        bytes_max: u32,
    ) -> Result<(), AppendError> {
        if self.summary.is_none() || !self.appender.accepts_batches() {
            self.check_accepting()?;
        }
        let bytes = check_size(header, batch.received.len(), bytes_max)?;
        if self.steady_epoch() == Some(header.leader_epoch)
            && !header.is_transactional()
            && !header.is_control()
            && !self.segments.must_roll(now, &self.config, header, bytes)
        {
            self.log.append_to_active(now, header, batch, bytes);
        } else {
            self.deref_mut().append_one(now, header, batch);
        }
        Ok(())
    }

    /// See [`Log::flush_turn`].
    #[inline]
    pub fn flush_turn(&mut self, now: Now, out: &mut LogEffects) {
        let Self { summary, log } = self;
        if summary.is_none() {
            log.flush_turn(now, out);
        } else if log.needs_flush() {
            log.appender.write(now, &mut log.segments, log.config.segment_bytes, out);
        }
    }

    /// [`Log::on_file`] for a successful [write](crate::LogStep::is_write), with true in place of
    /// [`crate::LogEvent::Written`]. It declines, with false, if other events could follow.
    ///
    /// This is also where a log is found to be steady again.
    #[inline(always)]
    pub fn try_complete_write(&mut self, spares: &mut WriteQueues, out: &mut LogEffects) -> bool {
        let log = &mut self.log;
        let Some(summary) = self.summary else {
            let is_complete = log.lifecycle.is_idle() && log.complete_write(out).is_some();
            self.summary = Summary::of(log);
            return is_complete;
        };
        if log.record_written().is_none() {
            return false;
        }
        log.write_index(out);
        if cfg!(debug_assertions) {
            log.assert_offsets();
            assert_eq!(Summary::of(log), Some(summary), "the short path has skipped work");
        }
        if !log.cache_allowance.covers(log.appended_cache_bytes() + summary.index_bytes as usize) {
            self.deref_mut().trim_caches();
        }
        self.log.appender.return_queue(&mut spares.writes);
        self.log.producers.return_queue(&mut spares.changes);
        true
    }

    /// The read of a client that keeps up. It is also valid for a log that is not steady.
    #[inline(always)]
    pub fn read_at_end(&mut self, request: &ReadRequest, is_committed: bool) -> EndRead {
        self.log.read_at_end(request, is_committed && self.summary.is_none())
    }

    /// See [`Log::guard_expiry`].
    #[inline(always)]
    pub fn guard_expiry(&mut self, guard: ExpiryGuard) {
        self.log.guard_expiry(guard);
    }
}

/// The questions that the summary answers.
impl SteadyLog {
    /// The latest leader epoch, if the log is known to be steady.
    #[inline(always)]
    pub fn steady_epoch(&self) -> Option<LeaderEpoch> {
        self.summary.map(|it| it.latest_epoch)
    }

    /// See [`Log::latest_leader_epoch`].
    #[inline(always)]
    pub fn latest_leader_epoch(&self) -> Option<LeaderEpoch> {
        self.steady_epoch().or_else(|| self.log.latest_leader_epoch())
    }

    /// See [`Log::end_offset_for_epoch`].
    #[inline(always)]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        match self.steady_epoch() == Some(epoch) {
            true => (epoch, self.end_offset()),
            false => self.log.end_offset_for_epoch(epoch),
        }
    }

    /// See [`Log::flushed_end_offset`].
    #[inline(always)]
    pub fn flushed_end_offset(&self) -> Offset {
        self.summary.map_or_else(|| self.log.flushed_end_offset(), |it| it.flushed_end)
    }

    /// See [`Log::first_unstable_offset`].
    #[inline(always)]
    pub fn first_unstable_offset(&mut self, up_to: Offset) -> Option<Offset> {
        if self.summary.is_some() { None } else { self.log.first_unstable_offset(up_to) }
    }

    /// See [`Log::next_timer`].
    #[inline(always)]
    pub fn next_timer(&self) -> Option<Instant> {
        if self.summary.is_some() { None } else { self.log.next_timer() }
    }

    /// See [`Log::sync_need`].
    #[inline(always)]
    pub fn sync_need(&self) -> Option<SyncNeed> {
        if self.summary.is_some() { None } else { self.log.sync_need() }
    }

    /// See [`Log::has_seal_backlog`].
    #[inline(always)]
    pub fn has_seal_backlog(&self) -> bool {
        self.summary.is_none() && self.log.has_seal_backlog()
    }

    /// See [`Log::take_maintenance_request`].
    #[inline(always)]
    pub fn take_maintenance_request(&mut self) -> bool {
        self.summary.is_none() && self.log.take_maintenance_request()
    }
}
