//! Spreads a node's copies over time, so that their bursts do not delay its clients.
//!
//! The rate covers the bytes that copies read and those that they send. It doubles slowly while any
//! copy runs and halves twice as fast while none does. So it follows the demand, with copies
//! running two thirds of the time. An old segment shows a backlog, and raises the rate quickly.

use std::io::{self, Read};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use api::SegmentDescription;

const BYTES_PER_SECOND_MIN: f64 = (16 << 20) as f64;
const DOUBLINGS_MAX: f64 = 11.0;
const DOUBLING_TIME: Duration = Duration::from_secs(30);
const BACKLOG_DOUBLING_TIME: Duration = Duration::from_secs(2);
const HALVING_TIME: Duration = Duration::from_secs(15);
/// A segment whose newest record is older than this belongs to a backlog.
const BACKLOG_AGE_MS: i64 = 60_000;

pub(crate) struct Pacer(Mutex<Schedule>);

/// Counts as a running copy until it is dropped.
pub(crate) struct PacedCopy<'a> {
    pacer: &'a Pacer,
    is_backlog: bool,
}

/// The body of a request.
pub(crate) struct PacedBody<'a>(&'a Pacer, &'a [u8]);

impl Pacer {
    /// `read_rate_max` is `upload.rate.limit.bytes.per.second`.
    pub(crate) fn new(read_rate_max: Option<u64>) -> Self {
        Self(Mutex::new(Schedule::new(Instant::now(), read_rate_max)))
    }

    pub(crate) fn begin_copy(&self, segment: &SegmentDescription) -> PacedCopy<'_> {
        let age_ms = segment.event_timestamp_ms.saturating_sub(segment.max_timestamp_ms);
        self.begin(age_ms > BACKLOG_AGE_MS)
    }

    pub(crate) fn begin_backlog(&self) -> PacedCopy<'_> {
        self.begin(true)
    }

    fn begin(&self, is_backlog: bool) -> PacedCopy<'_> {
        self.schedule().count_copies(Instant::now(), is_backlog, 1);
        PacedCopy { pacer: self, is_backlog }
    }

    pub(crate) fn body<'a>(&'a self, bytes: &'a [u8]) -> PacedBody<'a> {
        PacedBody(self, bytes)
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.0.lock().expect("not poisoned")
    }
}

impl PacedCopy<'_> {
    pub(crate) fn wait_to_read(&self, bytes: usize) {
        let delay = self.pacer.schedule().reserve_read(Instant::now(), bytes);
        thread::sleep(delay);
    }
}

impl Drop for PacedCopy<'_> {
    fn drop(&mut self) {
        self.pacer.schedule().count_copies(Instant::now(), self.is_backlog, -1);
    }
}

impl Read for PacedBody<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.1.read(buffer)?;
        if length > 0 {
            let delay = self.0.schedule().reserve(Instant::now(), length);
            thread::sleep(delay);
        }
        Ok(length)
    }
}

struct Schedule {
    copies: i32,
    backlog_copies: i32,
    /// Of the minimum rate.
    doublings: f64,
    updated_at: Instant,
    /// When the bytes reserved so far have had their time.
    free_at: Instant,
    /// The configured limit on reads, and the same time for that.
    read_limit: Option<(f64, Instant)>,
}

impl Schedule {
    fn new(now: Instant, read_rate_max: Option<u64>) -> Self {
        let read_limit = read_rate_max.map(|rate| (rate as f64, now));
        Self {
            copies: 0,
            backlog_copies: 0,
            doublings: 0.0,
            updated_at: now,
            free_at: now,
            read_limit,
        }
    }

    fn count_copies(&mut self, now: Instant, is_backlog: bool, change: i32) {
        self.adapt(now);
        self.copies += change;
        self.backlog_copies += if is_backlog { change } else { 0 };
    }

    /// How long to wait before sending `bytes`.
    fn reserve(&mut self, now: Instant, bytes: usize) -> Duration {
        self.adapt(now);
        take_slot(&mut self.free_at, now, bytes, BYTES_PER_SECOND_MIN * self.doublings.exp2())
    }

    /// How long to wait before reading `bytes`.
    fn reserve_read(&mut self, now: Instant, bytes: usize) -> Duration {
        let limited = self.read_limit.as_mut().map(|(rate, at)| take_slot(at, now, bytes, *rate));
        self.reserve(now, bytes).max(limited.unwrap_or_default())
    }

    fn adapt(&mut self, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.updated_at, now);
        let change = match (self.copies, self.backlog_copies) {
            (0, _) => -elapsed.div_duration_f64(HALVING_TIME),
            (_, 0) => elapsed.div_duration_f64(DOUBLING_TIME),
            _ => elapsed.div_duration_f64(BACKLOG_DOUBLING_TIME),
        };
        self.doublings = (self.doublings + change).clamp(0.0, DOUBLINGS_MAX);
    }
}

/// Returns the time until the slot starts.
fn take_slot(free_at: &mut Instant, now: Instant, bytes: usize, rate: f64) -> Duration {
    let start = now.max(*free_at);
    *free_at = start + Duration::from_secs_f64(bytes as f64 / rate);
    start - now
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole seconds that each of a series of 1 GiB segments takes, if one closes per `period`.
    fn seconds<const N: usize>(read_rate_max: Option<u64>, period: u64) -> [u64; N] {
        let first = Instant::now();
        let (mut now, mut schedule) = (first, Schedule::new(first, read_rate_max));
        std::array::from_fn(|index| {
            let closed_at = first + Duration::from_secs(index as u64 * period);
            now = now.max(closed_at);
            let (start, is_backlog) = (now, (now - closed_at).as_millis() as i64 > BACKLOG_AGE_MS);
            schedule.count_copies(now, is_backlog, 1);
            for _ in 0..1024 {
                now += schedule.reserve_read(now, 1 << 20);
                now += schedule.reserve(now, 1 << 20);
            }
            schedule.count_copies(now, is_backlog, -1);
            (now - start).as_secs_f64().round() as u64
        })
    }

    #[test]
    fn the_rate_follows_the_demand() {
        assert_eq!(seconds(None, 600), [60; 4], "an occasional segment");
        assert_eq!(seconds(None, 0), [60, 24, 6, 2, 1], "a backlog");
        assert_eq!(seconds::<200>(None, 9)[196..], [6; 4], "two thirds of the time");
    }

    #[test]
    fn the_configured_limit_counts_only_reads() {
        assert_eq!(seconds(Some(8 << 20), 0), [128; 4]);
    }
}
