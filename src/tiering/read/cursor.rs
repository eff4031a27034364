//! Follows one reader through a log. Readers have no identity: a read continues the cursor that
//! has reached its offset.

use std::ops::RangeInclusive;

use base::{Duration, Instant, Offset, Token};
use bytes::Bytes;
use io_api::Tunable;

use super::aborts::Aborts;
use super::catalog::{Failure, FailureKind};
use super::indexes::Abort;
use super::memory::{Memory, Turn};
use super::quota::Quota;
use super::rope::Piece;
use super::stream::{Goal, Stream};

/// The bytes that a new cursor downloads.
const FIRST_WINDOW_BYTES: usize = 2 << 20;
/// Two reads are verified ahead, within these limits.
const VERIFIED_BYTES_MIN: usize = 256 << 10;
const VERIFIED_BYTES_MAX: Tunable = Tunable::new("remote verified bytes", 50, 16 << 20);
/// The pause after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How long a failure is kept for the reader whose read has caused the attempt.
const REPORT_DURATION: Duration = Duration::from_secs(1);
/// A fetch may read a partition several times. Within this time it is counted once.
const REREAD_DURATION: Duration = Duration::from_millis(100);
/// How long a woken reader has to read before another one may take the place of its cursor.
const WAKE_DURATION: Duration = Duration::from_secs(1);
/// How long a new reader may be idle while others need the memory. Many never read again.
const FIRST_IDLE_TIMEOUT: Duration = Duration::from_millis(40);
const IDLE_TIMEOUT_GROWTH: u32 = 5;
/// How long a reader may stay in one block while others need the memory.
const HOLD_DURATION: Duration = Duration::from_secs(1);
/// How long a cursor without reads keeps its blocks, and its position.
const IDLE_DURATION: Duration = Duration::from_secs(10);
const RETENTION: Duration = Duration::from_secs(300);

/// A read below the local log start offset.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// The first offset.
    pub offset: Offset,
    /// The high watermark or the last stable offset.
    pub up_to: Offset,
    /// The local log start offset.
    pub local_start: Offset,
    /// The size limit.
    pub bytes_max: u32,
    /// Whether the first batch is returned even if it exceeds the limit (KIP-74).
    pub at_least_one: bool,
    /// Whether aborted transactions are listed.
    pub read_committed: bool,
}

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// At least one batch.
    Records(Records),
    /// The first batch exceeds a limit of the request.
    Limited,
    /// Nothing is ready. [`super::ReadEvent::Changed`] follows.
    Pending,
    /// The fetch quota is used up. [`super::ReadEvent::Changed`] follows.
    Throttled,
    /// The log has a gap from the offset to the local log start offset.
    Local,
    /// An attempt has just failed. A later read causes a new attempt, and waits for that.
    Failed {
        /// The class of the failure.
        kind: FailureKind,
        /// Whether no read has returned this attempt's failure yet.
        is_new: bool,
    },
}

/// Whole, verified batches, from the first that ends at or after the offset.
#[derive(Debug)]
pub struct Records {
    /// A batch can span several parts. They pin the cache, so they are for a response only.
    pub parts: Vec<Bytes>,
    /// Their size.
    pub bytes: u32,
    /// The size of the first batch.
    pub first_bytes: u32,
    /// The offset after the last batch.
    pub end: Offset,
    /// The aborted transactions with markers below `local_from`.
    pub aborted: Vec<Abort>,
    /// The local log has the other markers that concern these batches.
    pub local_from: Offset,
    /// Whether it repeats a read that was just made.
    pub is_reread: bool,
}

#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) log: Token,
    /// Whether it is in the queue of tasks to run.
    pub(super) is_queued: bool,
    /// The latest read.
    request: ReadRequest,
    /// The offset after the records that the latest read has returned.
    served: Offset,
    stream: Stream,
    stream_failure: Option<FailedAttempt>,
    aborts: Aborts,
    aborts_failure: Option<FailedAttempt>,
    payment: Payment,
    /// Whether the latest read has found nothing ready.
    is_awaited: bool,
    /// The offset of the earliest read that may wait for a report.
    waiting_from: Option<Offset>,
    /// Whether the cursor has released its blocks until the next read.
    is_dormant: bool,
    /// Whether it has returned records since it last had none.
    has_served: bool,
    /// How long its reader may be idle. It grows whenever this timeout drops records.
    idle_timeout: Duration,
    read_at: Instant,
    /// Until then, its reader is expected to read again.
    kept_until: Instant,
    /// The time between the last two reads.
    interval: Duration,
    /// When the reader reached the block that it is reading now.
    entered_at: Instant,
}

/// The demand for memory during a sweep.
#[derive(Debug)]
pub(super) struct Pressure {
    /// Whether readers wait for memory.
    pub(super) is_contended: bool,
    /// The bytes that each reader may hold.
    pub(super) share: usize,
    /// The bytes that may still be kept beyond [`HOLD_DURATION`] although readers wait. They are
    /// for readers that fetch rarely and never wait, and would otherwise find nothing each time.
    pub(super) reserve: usize,
}

/// A failure that is reported to the reads that waited for the attempt, and to those during the
/// backoff.
#[derive(Debug)]
struct FailedAttempt {
    kind: FailureKind,
    /// The first read after this time starts another attempt.
    until: Instant,
    is_new: bool,
}

/// The state of the fetch quota for the next records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Payment {
    Due,
    Queued(usize),
    Paid(usize),
    /// The payment was used. It covers rereads at this offset until this time.
    Used(usize, Offset, Instant),
}

/// Reads.
impl Cursor {
    pub(super) fn new(now: Instant, log: Token, request: ReadRequest) -> Self {
        Self {
            log,
            is_queued: false,
            request,
            served: request.offset,
            stream: Stream::new(request.offset, FIRST_WINDOW_BYTES),
            stream_failure: None,
            aborts: Aborts::default(),
            aborts_failure: None,
            payment: Payment::Due,
            is_awaited: false,
            waiting_from: None,
            is_dormant: true,
            has_served: false,
            idle_timeout: FIRST_IDLE_TIMEOUT,
            read_at: now,
            kept_until: now,
            interval: Duration::ZERO,
            entered_at: now,
        }
    }

    /// The offsets at which it can serve a read.
    pub(super) fn reach(&self) -> RangeInclusive<Offset> {
        self.request.offset..=self.stream.end()
    }

    /// Notes that the latest read has returned no records.
    pub(super) fn add_waiting(&mut self) {
        self.waiting_from.get_or_insert(self.request.offset);
    }

    /// The offsets of the readers that have to read again after a change.
    pub(super) fn take_waiting(&mut self) -> RangeInclusive<Offset> {
        let position = self.request.offset;
        self.waiting_from.take().unwrap_or(position)..=position
    }

    /// Ranks this cursor for a read, if it can serve that read. Higher is better.
    pub(super) fn rank(&self, offset: Offset, read_committed: bool) -> Option<impl Ord + use<>> {
        let position = self.request.offset;
        let is_own = offset == self.served || offset == position;
        let can_serve =
            self.reach().contains(&offset) && self.request.read_committed == read_committed;
        can_serve.then_some((offset < self.stream.end(), is_own, offset == self.served, position))
    }

    pub(super) fn read(
        &mut self,
        (now, id): (Instant, Token),
        request: ReadRequest,
        memory: &mut Memory,
        quota: &mut Quota,
    ) -> Read {
        self.seek(now, request);
        let Some((_, first_bytes)) = self.stream.verified().first() else {
            if self.stream.end() >= request.local_start {
                return Read::Local;
            }
            self.is_awaited = true;
            return FailedAttempt::report(&mut self.stream_failure, now);
        };
        let (verified, end) = (self.stream.verified(), self.readable_end(request.local_start));
        if verified.prefix(end, first_bytes).is_none() {
            self.is_awaited = true;
            return FailedAttempt::report(&mut self.aborts_failure, now);
        }
        let bytes_min = if request.at_least_one { first_bytes } else { 0 };
        let bytes_max = bytes_min.max(request.bytes_max as usize);
        let up_to = end.min(request.up_to);
        let Some((wanted, _)) = verified.prefix(up_to, bytes_max) else { return Read::Limited };
        let (paid, is_reread) = match self.payment {
            Payment::Used(bytes, at, until) if at == request.offset && now < until => (bytes, true),
            Payment::Paid(bytes) => (bytes, false),
            Payment::Queued(_) => return Read::Throttled,
            _ if quota.try_pay(now, id, wanted) => (wanted, false),
            _ => {
                self.payment = Payment::Queued(wanted);
                return Read::Throttled;
            }
        };
        if !is_reread {
            self.payment = Payment::Used(paid, request.offset, now + REREAD_DURATION);
        }
        let prefix = verified.prefix(up_to, paid.clamp(first_bytes, wanted));
        let (bytes, end) = prefix.expect("the first batch fits");
        (self.served, self.has_served) = (end, true);
        let pieces = verified.rope().pieces(0..bytes);
        let lend = |(block, range)| memory.lend(Piece { block: Clone::clone(block), range });
        Read::Records(Records {
            parts: pieces.map(lend).collect(),
            bytes: bytes as u32,
            first_bytes: first_bytes as u32,
            end,
            aborted: self.aborts.starting_below(end),
            local_from: self.aborts.scanned(),
            is_reread,
        })
    }

    pub(super) fn on_paid(&mut self, now: Instant) {
        self.kept_until = now + WAKE_DURATION;
        if let Payment::Queued(bytes) = self.payment {
            self.payment = Payment::Paid(bytes);
        }
    }

    fn seek(&mut self, now: Instant, request: ReadRequest) {
        if self.stream.consume(request.offset) {
            self.entered_at = now;
        }
        (self.interval, self.kept_until) = (now.since(self.read_at), now + REREAD_DURATION);
        (self.request, self.served, self.read_at) = (request, request.offset, now);
        (self.is_awaited, self.is_dormant) = (false, false);
        self.seek_aborts();
        for slot in [&mut self.stream_failure, &mut self.aborts_failure] {
            slot.take_if(|it| it.until <= now);
        }
    }

    fn seek_aborts(&mut self) {
        if let Some((first, _)) = self.stream.verified().first() {
            self.aborts.seek(first.base_offset.max(self.request.offset), first.last_offset());
        }
    }

    /// The end of the verified batches whose aborted transactions are known, if they are needed.
    fn readable_end(&self, local_start: Offset) -> Offset {
        let first = self.stream.first_transactional().filter(|_| self.request.read_committed);
        let known = first.map(|first| first.max(self.aborts.complete_below(local_start)));
        known.map_or(self.stream.end(), |known| known.min(self.stream.end()))
    }
}

/// Background work.
impl Cursor {
    /// Returns whether a waiting reader should read again.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>, failures: &mut Vec<Failure>) -> bool {
        let (now, offsets) = (turn.now, turn.remote_offsets());
        if self.is_dormant || self.request.offset < offsets.start {
            return self.release(now);
        }
        let (needs_aborts, is_awaited) = (self.request.read_committed, self.is_awaited);
        if self.stream.verified().len() == 0 {
            (self.entered_at, self.has_served) = (now, false);
        }
        if self.stream_failure.is_none() {
            let bytes = (2 * self.request.bytes_max as usize).max(VERIFIED_BYTES_MIN);
            let bytes = bytes.min(VERIFIED_BYTES_MAX.count(turn.tuning));
            let goal = Goal { until: offsets.end, bytes, needs_aborts };
            if let Err(failure) = self.stream.advance(turn, goal) {
                let failure = failures.push_mut(turn.classify(failure));
                self.stream_failure = Some(FailedAttempt::new(now, failure, is_awaited));
            }
        }
        self.seek_aborts();
        if !needs_aborts || self.stream.first_transactional().is_none() {
            self.aborts.release();
        } else if self.aborts_failure.is_none()
            && let Err(failure) = self.aborts.advance(turn, self.stream.end())
        {
            let failure = failures.push_mut(turn.classify(failure));
            self.aborts_failure = Some(FailedAttempt::new(now, failure, is_awaited));
        }
        let is_ready = match self.stream.verified().first() {
            Some((first, _)) => first.last_offset() < self.readable_end(offsets.end),
            None => self.stream.end() >= offsets.end,
        };
        (is_ready || !failures.is_empty()) && self.wake(now)
    }

    /// Releases its blocks if its reader is gone, or is slow while others lack memory. Returns
    /// whether a waiting reader should read again.
    pub(super) fn sweep(&mut self, now: Instant, pressure: &mut Pressure) -> bool {
        let (away, staying) = (now.since(self.read_at), now.since(self.entered_at));
        let has_left = self.served >= self.request.local_start && away >= REREAD_DURATION;
        let is_idle = away >= IDLE_DURATION.max(self.idle_timeout);
        let (mut is_gone, mut is_slow) = (is_idle && !self.is_awaited, false);
        if let Some(first) = self.stream.verified().rope().front() {
            let held = self.stream.held_bytes().max(first.block.range.len());
            if pressure.is_contended && !self.is_awaited {
                is_gone |= away.min(staying) >= self.idle_timeout;
            }
            let is_greedy = self.has_served && held > first.block.range.len() + 2 * pressure.share;
            // Keeping the blocks is useless if the next read will come too late.
            let hold =
                if self.interval > HOLD_DURATION { FIRST_IDLE_TIMEOUT } else { HOLD_DURATION };
            if staying >= hold && (pressure.is_contended || is_greedy) {
                is_slow = self.has_served || held > pressure.reserve;
                pressure.reserve -= if is_slow || is_gone { 0 } else { held };
            }
            if is_gone {
                let limit = if self.has_served { HOLD_DURATION } else { RETENTION };
                let longer = IDLE_TIMEOUT_GROWTH * away.min(staying);
                self.idle_timeout = self.idle_timeout.max(longer.min(limit));
            }
        }
        // The download of a transaction index has its own deadline.
        let is_scanning = self.is_awaited && self.aborts_failure.is_none();
        if has_left || is_gone || (is_slow && !is_scanning) {
            return self.release(now);
        }
        // Waking the reader shows whether it still exists, because it then reads again.
        let failures = [&self.stream_failure, &self.aborts_failure];
        let is_due = is_idle || failures.into_iter().flatten().any(|it| it.until <= now);
        is_due && self.wake(now)
    }

    /// Whether a new cursor may take its place. Readers that lost their cursors before their
    /// records were read would displace each other for ever.
    pub(super) fn may_be_dropped(&self, now: Instant) -> bool {
        !self.is_awaited && !matches!(self.payment, Payment::Queued(_)) && self.kept_until <= now
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.is_dormant
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.read_at + RETENTION
    }

    fn release(&mut self, now: Instant) -> bool {
        if !std::mem::replace(&mut self.is_dormant, true) {
            self.request.offset = self.served;
            self.stream.release(self.served, FIRST_WINDOW_BYTES);
            (self.aborts, self.stream_failure, self.aborts_failure) = Default::default();
        }
        self.wake(now)
    }

    /// Ends the wait of its reader, and returns whether there was one.
    fn wake(&mut self, now: Instant) -> bool {
        if self.is_awaited {
            self.kept_until = now + WAKE_DURATION;
        }
        std::mem::take(&mut self.is_awaited)
    }
}

impl FailedAttempt {
    /// A prefetch can have failed long before the stream gets there. No read then sees it.
    fn new(now: Instant, failure: &Failure, is_awaited: bool) -> Self {
        let failed_at = failure.download.map_or(now, |it| it.at);
        let duration = if is_awaited { REPORT_DURATION } else { RETRY_BACKOFF };
        Self { kind: failure.kind, until: failed_at + duration, is_new: true }
    }

    fn report(slot: &mut Option<Self>, now: Instant) -> Read {
        let Some(Self { kind, until, is_new }) = slot else { return Read::Pending };
        if *is_new {
            *until = now + RETRY_BACKOFF;
        }
        Read::Failed { kind: *kind, is_new: std::mem::take(is_new) }
    }
}
