//! Routes reads and searches, and answers queries about epochs, producers and transactions.

use base::{LeaderEpoch, Offset, ProducerId, Token};
use bytes::Bytes;
use io_api::{FileRef, IoErrorKind, IoResult, Part};
use records::BatchHeader;

use super::{Handled, Log};
use crate::aborted::AbortedTransaction;
use crate::lifecycle::LogState;
use crate::producers::{EarlierBatch, ProducerError, ProducerState};
use crate::reader::{Read, ReadPlan, ReadRequest, Reader};
use crate::searcher::{LookupPin, ReadError};
use crate::step::{FoundTimestamp, LogEffects, LogEvent, Ticket};

/// A `read_committed` read covers at most one abort marker per this many bytes. An aborted
/// transaction takes more than that in the log, unless it was compacted.
const BYTES_PER_ABORT: usize = 128;
/// A read of any size may cover this many abort markers.
const ABORTS_MIN: usize = 16;

/// The result of [`crate::SteadyLog::read_at_end`].
#[derive(Debug)]
pub enum EndRead {
    /// The reader has all records.
    Nothing,
    /// One cached batch within the limit, which ends at `up_to`.
    Batch(Bytes),
    /// Several such batches, and their size.
    Batches(Vec<Part>, u32),
    /// It takes [`Log::read`] or [`Log::read_committed`].
    NeedsPlan,
}

/// Reads and searches.
impl Log {
    /// Reads from an offset. Recent batches and sequential reads need no effect.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[inline(always)]
    pub fn read(&mut self, request: ReadRequest, out: &mut LogEffects) -> Result<Read, ReadError> {
        let up_to = self.start_read(&request)?;
        if request.offset >= up_to || (request.bytes_max == 0 && !request.at_least_one) {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        self.read_records(ReadRequest { up_to, ..request }, out)
    }

    #[inline(always)]
    pub(super) fn read_at_end(&mut self, request: &ReadRequest, is_committed: bool) -> EndRead {
        let Ok(up_to) = self.start_read(request) else { return EndRead::NeedsPlan };
        if request.offset >= up_to {
            return EndRead::Nothing;
        }
        if up_to < request.up_to
            || (is_committed && self.aborted.overlapping(request.offset, up_to).next().is_some())
        {
            return EndRead::NeedsPlan;
        }
        self.cache_allowance.on_read();
        match self.tail.only_batch(request.offset, up_to) {
            Some(it) if it.len() <= request.bytes_max as usize => EndRead::Batch(it.clone()),
            _ => match self.tail.all_batches(request.offset, up_to, request.bytes_max) {
                Some((parts, bytes)) => EndRead::Batches(parts, bytes),
                None => EndRead::NeedsPlan,
            },
        }
    }

    /// Checks the offset, and notes that the log has a reader. Returns where the read must end.
    #[inline(always)]
    fn start_read(&mut self, request: &ReadRequest) -> Result<Offset, ReadError> {
        if !matches!(self.state(), LogState::Open | LogState::Closing) {
            return Err(ReadError::NotOpen);
        }
        let (log_start_offset, end_offset) =
            (self.local_log_start_offset(), self.written_end_offset());
        if request.offset < log_start_offset || request.offset > end_offset {
            return Err(ReadError::OutOfRange { log_start_offset, end_offset });
        }
        self.eviction.keep_cached(&self.segments);
        self.tail.on_read();
        Ok(request.up_to.min(end_offset))
    }

    #[inline(never)]
    fn read_records(
        &mut self,
        request: ReadRequest,
        out: &mut LogEffects,
    ) -> Result<Read, ReadError> {
        let ReadRequest { offset, up_to, bytes_max, at_least_one } = request;
        self.cache_allowance.on_read();
        if let Some(batches) = self.tail.read(offset, up_to, bytes_max as usize, at_least_one) {
            return Ok(Read::Plan(ReadPlan::cached(&request, batches)));
        }
        if self.has_damaged_segments() || self.has_due_checks() {
            self.check_present(offset)?;
        }
        let may_locate = !self.lifecycle.is_renaming();
        let read = Reader { segments: &self.segments, searcher: &mut self.searcher, may_locate }
            .read(&request, out);
        if let Ok(Read::Plan(plan)) = &read
            && let [Part::File(slice)] = &plan.parts[..]
            && self.is_repairable()
            && slice.file.take_failed_send()
        {
            self.suspect(offset);
            return Err(ReadError::AwaitsRepair);
        }
        read
    }

    /// Like [`Self::read`], but keeps [`Self::aborted_transactions`] up to [`ReadPlan::below`] in
    /// proportion to the bytes that are read. That may take a lookup, and may shorten the read.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_committed(
        &mut self,
        request: ReadRequest,
        out: &mut LogEffects,
    ) -> Result<Read, ReadError> {
        // The markers that abort these records may be among the missing ones.
        if self.has_damaged_segments() && self.integrity.missing().any(|it| it > request.offset) {
            self.start_read(&request)?;
            return Err(ReadError::AwaitsRepair);
        }
        let full = match self.read(request, out)? {
            Read::Plan(plan) => plan,
            pending => return Ok(pending),
        };
        let allowed = ABORTS_MIN.max(full.bytes as usize / BYTES_PER_ABORT);
        let Some(excess) = self.aborted.between(request.offset, full.below).get(allowed) else {
            return Ok(Read::Plan(full));
        };
        Ok(match self.read(ReadRequest { up_to: excess.last_offset, ..request }, out)? {
            Read::Plan(plan) => Read::Plan(ReadPlan {
                is_limited: full.is_limited || plan.bytes < full.bytes,
                has_later_segment: full.has_later_segment,
                ..plan
            }),
            pending => pending,
        })
    }

    /// Keeps the result of a lookup that has not ended yet, until the pin is dropped.
    pub fn pin_lookup(&self, ticket: Ticket) -> Option<LookupPin> {
        self.searcher.pin(ticket)
    }

    /// Whether a further search by timestamp has to wait for the event of a running one.
    pub fn has_too_many_searches(&self) -> bool {
        self.searcher.has_too_many_timestamp_searches(self.segments.tuning())
    }

    /// Whether slices of this file can still be read.
    pub fn has_file(&self, file: &FileRef) -> bool {
        self.segments.iter().rev().any(|segment| segment.used_log() == Some(file))
    }

    /// Whether `offset` is still in the file in which an earlier read has found it.
    pub fn is_in_file(&self, offset: Offset, file: &FileRef) -> bool {
        let segment = self.segments.get(self.segments.index_containing(offset));
        segment.is_some_and(|it| it.used_log() == Some(file))
    }

    /// Searches for the first written record at or after `timestamp`. [`LogEvent::TimestampFound`]
    /// follows. `None` if the log is not open or has too many searches.
    pub fn find_timestamp(&mut self, timestamp: i64, out: &mut LogEffects) -> Option<Ticket> {
        self.search_timestamp(Some(timestamp), out)
    }

    /// Like [`Log::find_timestamp`], for the first record with the largest timestamp (KIP-734).
    pub fn find_max_timestamp(&mut self, out: &mut LogEffects) -> Option<Ticket> {
        self.search_timestamp(None, out)
    }

    /// The result of [`Log::find_timestamp`], if it needs no read.
    pub fn known_timestamp(&self, timestamp: i64) -> Option<Option<FoundTimestamp>> {
        self.may_search().then(|| self.searcher.known_timestamp(&self.segments, timestamp))?
    }

    fn search_timestamp(&mut self, timestamp: Option<i64>, out: &mut LogEffects) -> Option<Ticket> {
        self.may_search().then(|| self.searcher.find_timestamp(&self.segments, timestamp, out))?
    }

    fn may_search(&self) -> bool {
        let start = self.first_intact_for(self.log_start_offset()).unwrap_or_default();
        self.lifecycle.may_open_files() && self.integrity.missing().all(|base| base < start)
    }

    /// A missing file is damage, or fails a log that nothing repairs.
    pub(super) fn on_search_read(
        &mut self,
        token: Token,
        result: IoResult<Bytes>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        let result = if self.searcher.ignores_read(token) { Ok(Bytes::new()) } else { result };
        let base =
            self.searcher.segment_of(token).filter(|it| self.segments.index_of(*it).is_some());
        let mut is_abandoned = self.lifecycle.is_deleted();
        // The log must be idle, because a truncation would repeat its lookup forever.
        if let (Err(cause), Some(base), false) = (&result, base, is_abandoned)
            && cause.kind == IoErrorKind::NotFound
            && self.is_repairable()
            && self.lifecycle.is_idle()
        {
            self.on_file_missing(base);
            is_abandoned = true;
        }
        self.searcher.on_read(&mut self.segments, (token, result), is_abandoned, out, events)?;
        self.suspect_searched();
        self.limit_caches();
        Ok(())
    }

    fn suspect_searched(&mut self) {
        if let Some(base) = self.searcher.take_corrupt() {
            self.suspect(base);
        }
    }

    /// Whether a lookup or a search is running.
    pub fn is_searching(&self) -> bool {
        !self.searcher.is_idle()
    }

    /// How many searches wait for [`Log::scan_batches`] to scan a batch.
    pub fn batches_to_search(&self) -> usize {
        self.searcher.queued_batches()
    }

    /// Whether the next batch to scan is being read. Until then [`Log::scan_batches`] does nothing.
    pub fn is_reading_batch(&self) -> bool {
        self.searcher.is_reading_batch()
    }

    /// Whether a batch to scan is in memory or being read. A log holds at most one.
    pub fn holds_batch(&self) -> bool {
        self.searcher.holds_batch()
    }

    /// [`records::RecordSearch::large_window_bytes`] of the scan that has paused, if any.
    pub fn large_window_bytes(&self) -> usize {
        self.searcher.large_window_bytes()
    }

    /// Scans the batches of timestamp searches in order, and deducts their uncompressed bytes from
    /// `budget`. The rest waits for the next call, since a small batch can hold gigabytes. If other
    /// logs share the budget, it returns after one search.
    pub fn scan_batches(
        &mut self,
        budget: &mut usize,
        is_shared: bool,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        self.searcher.scan_batches(&self.segments, budget, is_shared, out, events);
        self.suspect_searched();
    }
}

/// Leader epochs, producers and transactions.
impl Log {
    /// The latest leader epoch.
    #[inline]
    pub fn latest_leader_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// The epoch in which the record at `offset` was written, if known.
    pub fn leader_epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(offset)
    }

    /// The largest known epoch up to `epoch` and its end offset, or (−1, −1) (KIP-101, KIP-279).
    #[inline]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let found = self.epochs.end_offset_for(epoch, self.end_offset());
        found.unwrap_or((LeaderEpoch::NONE, Offset(-1)))
    }

    /// Validates a client's batch against its producer state. Returns the earlier batch, written or
    /// not, if it is a duplicate. Batches from a leader or a coordinator are not validated.
    ///
    /// # Errors
    /// The batch must not be appended; see [`ProducerError`].
    pub fn check_producer(
        &self,
        header: &BatchHeader,
    ) -> Result<Option<EarlierBatch>, ProducerError> {
        self.producers.check(header)
    }

    /// The state of every producer. Those with an open transaction precede the idle ones, which
    /// follow from the highest id down.
    pub fn producers(&self) -> impl Iterator<Item = ProducerState> {
        self.producers.states()
    }

    /// The state of one producer, including batches that are not written yet.
    pub fn producer(&self, id: ProducerId) -> Option<ProducerState> {
        self.producers.state(id)
    }

    /// When the producer of the oldest open transaction last wrote, in milliseconds since 1970.
    /// After a recovery this is an upper bound.
    pub fn oldest_transaction_written_ms(&self) -> Option<i64> {
        self.producers.oldest_transaction_written_ms()
    }

    /// The start of the first transaction that is open, or whose marker is at or above the high
    /// watermark `up_to`. Successive calls must not lower `up_to`.
    #[inline]
    pub fn first_unstable_offset(&mut self, up_to: Offset) -> Option<Offset> {
        Some(self.producers.first_unstable(up_to)?.max(self.log_start_offset()))
    }

    /// The aborted transactions that have records in `from..to`.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = AbortedTransaction> {
        self.aborted.overlapping(from, to)
    }
}
