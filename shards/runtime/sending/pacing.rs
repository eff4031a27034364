//! Slows down sends from the disk while they delay producers (decision 0059).
//!
//! A reader of an old log takes all the CPU and disk bandwidth that it can get. That is harmless
//! until the core begins to miss its turns. Then each connection's rate is limited, and the limit
//! follows the delays: it falls quickly and rises slowly.

use base::{Duration, Instant, Timers};

use crate::context::ConnectionKey;

/// The limit changes once per window.
const WINDOW: Duration = Duration::from_millis(100);
/// While it reads from the disk, a core takes a turn this often, so that it notices delays.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// A turn that is later than this counts as a delay.
const DELAY_MIN: Duration = Duration::from_millis(3);
/// The limit is lifted after this time without a cache miss.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// A node that writes fewer bytes per second has no producers to protect.
const WRITE_RATE_MIN: u64 = 64 << 10;
/// A reader may always be this many times as fast as the node writes, so that it catches up.
const CATCH_UP_FACTOR: u64 = 2;
/// The rate returns to where it caused a delay after about 35 windows.
const DECREASE_PER_MILLE: u64 = 600;
const INCREASE_PER_MILLE: u64 = 1_015;
/// What a connection has sent beyond this since its last miss was cached anyway.
const CHARGED_BYTES_MAX: u64 = 4 << 20;

/// A connection's file bytes since its last cache miss.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ColdProgress {
    missed_at: Instant,
    sent_bytes: u64,
}

impl ColdProgress {
    #[inline]
    pub(crate) fn on_sent(&mut self, file_bytes: usize) {
        self.sent_bytes += file_bytes as u64;
    }
}

/// The limit on the cold reads of one core's connections.
#[derive(Debug)]
pub(crate) struct ColdReadPacer {
    rate_min: u64,
    /// `None` without a recent cache miss.
    reading: Option<Reading>,
    /// A connection has at most one entry.
    postponed: Timers<ConnectionKey>,
}

#[derive(Debug)]
struct Reading {
    missed_at: Instant,
    turn_at: Instant,
    /// Bytes per second and connection.
    limit: Option<u64>,
    window: Option<Window>,
}

#[derive(Debug)]
struct Window {
    started_at: Instant,
    /// The node's running total at the start.
    written_bytes: u64,
    read_bytes: u64,
    has_delay: bool,
}

impl ColdReadPacer {
    /// No connection is limited to less than `rate_min` bytes per second.
    pub(crate) fn new(rate_min: u64) -> Self {
        Self { rate_min: rate_min.max(1), reading: None, postponed: Timers::default() }
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.reading.is_none()
    }

    /// Whether cold reads have delayed producers.
    pub(crate) fn is_limiting(&self) -> bool {
        self.reading.as_ref().is_some_and(|reading| reading.limit.is_some())
    }

    /// Returns whether a connection may read from the disk now. Otherwise [`Self::next_resumed`]
    /// returns it later.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        connection: ConnectionKey,
        progress: &mut ColdProgress,
    ) -> bool {
        let idle = Reading { missed_at: now, turn_at: now, limit: None, window: None };
        let reading = self.reading.get_or_insert(idle);
        reading.missed_at = now;
        let bytes = progress.sent_bytes.min(CHARGED_BYTES_MAX);
        let nanos = reading.limit.map_or(0, |limit| bytes * 1_000_000_000 / limit);
        let due_at = progress.missed_at + Duration::from_nanos(nanos);
        if now < due_at {
            self.postponed.set(due_at, connection);
            return false;
        }
        if let Some(window) = &mut reading.window {
            window.read_bytes += bytes;
        }
        // A late resumption must not lower the rate.
        let missed_at = if now < due_at + DELAY_MIN { due_at } else { now };
        *progress = ColdProgress { missed_at, sent_bytes: 0 };
        true
    }

    /// Must begin each turn unless [`Self::is_idle`]. `written_bytes` is the node's running total.
    pub(crate) fn on_turn(&mut self, now: Instant, written_bytes: impl FnOnce() -> u64) {
        let Some(reading) = &mut self.reading else { return };
        if now >= reading.missed_at + IDLE_AFTER && self.postponed.is_empty() {
            self.reading = None;
            return;
        }
        let due_at = std::mem::replace(&mut reading.turn_at, now) + PROBE_INTERVAL;
        if let Some(window) = &mut reading.window {
            window.has_delay |= now > due_at + DELAY_MIN;
            if now < window.started_at + WINDOW {
                return;
            }
        }
        let written_bytes = written_bytes();
        let next = Window { started_at: now, written_bytes, read_bytes: 0, has_delay: false };
        let Some(ended) = reading.window.replace(next) else { return };
        let micros = now.since(ended.started_at).as_micros() as u64;
        let rate = |bytes: u64| bytes.saturating_mul(1_000_000) / micros;
        let write_rate = rate(written_bytes - ended.written_bytes);
        let scale = |rate: u64, per_mille| rate.saturating_mul(per_mille).div_ceil(1_000);
        let limit = if write_rate < WRITE_RATE_MIN {
            None
        } else if ended.has_delay {
            let reached = rate(ended.read_bytes).min(reading.limit.unwrap_or(u64::MAX));
            Some(scale(reached, DECREASE_PER_MILLE))
        } else {
            reading.limit.map(|limit| scale(limit, INCREASE_PER_MILLE))
        };
        let floor = self.rate_min.max(write_rate.saturating_mul(CATCH_UP_FACTOR));
        reading.limit = limit.map(|limit| limit.max(floor));
    }

    /// A postponed connection whose time has come. It may have been closed.
    pub(crate) fn next_resumed(&mut self, now: Instant) -> Option<ConnectionKey> {
        self.postponed.expired(now)
    }

    #[inline]
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let probe_at = self.reading.as_ref()?.turn_at + PROBE_INTERVAL;
        Some(self.postponed.next_at().map_or(probe_at, |at| at.min(probe_at)))
    }
}

#[cfg(test)]
mod tests {
    use api::{SocketId, Token};

    use super::*;

    const MB: u64 = 1_000_000;
    const FLOOR: u64 = 64 * MB;
    const TURN: Duration = Duration::from_micros(500);

    /// A core whose readers each take 1 MB per turn, which is 2,000 MB/s.
    struct Core {
        pacer: ColdReadPacer,
        now: Instant,
        written_bytes: u64,
        /// Each reader's progress, and whether it is postponed.
        readers: Vec<(ColdProgress, bool)>,
    }

    fn key(reader: usize) -> ConnectionKey {
        (reader as crate::context::MachineId, SocketId(Token::NONE))
    }

    impl Core {
        fn new(readers: usize) -> Self {
            let readers = vec![(ColdProgress::default(), false); readers];
            Self { pacer: ColdReadPacer::new(FLOOR), now: Instant::ZERO, written_bytes: 0, readers }
        }

        /// Runs for 100 ms, of which the last 10 are lost if more than `capacity` MB/s were read.
        /// Returns the MB/s of the readers, and whether that has happened.
        fn period(&mut self, write_rate: u64, capacity: u64) -> (u64, bool) {
            let mut megabytes = 0;
            for turn in 0..200 {
                self.now = self.now + TURN;
                self.written_bytes += write_rate / 2_000;
                if turn >= 180 && megabytes * 10 > capacity {
                    continue;
                }
                self.pacer.on_turn(self.now, || self.written_bytes);
                while let Some((reader, _)) = self.pacer.next_resumed(self.now) {
                    self.readers[usize::from(reader)].1 = false;
                }
                for (reader, (progress, is_postponed)) in self.readers.iter_mut().enumerate() {
                    *is_postponed =
                        *is_postponed || !self.pacer.admit(self.now, key(reader), progress);
                    if !*is_postponed {
                        progress.on_sent(MB as usize);
                        megabytes += 1;
                    }
                }
            }
            (megabytes * 10, megabytes * 10 > capacity)
        }

        /// The mean MB/s and the delayed periods in ten seconds, after five to settle.
        fn settled(&mut self, write_rate: u64, capacity: u64) -> (u64, usize) {
            let periods = Vec::from_iter((0..150).map(|_| self.period(write_rate, capacity)));
            let rate = periods[50..].iter().map(|(rate, _)| rate).sum::<u64>() / 100;
            (rate, periods[50..].iter().filter(|(_, is_delayed)| *is_delayed).count())
        }
    }

    #[test]
    fn the_rate_settles_below_what_causes_delays_and_recovers_when_they_end() {
        for readers in [1, 3] {
            let mut core = Core::new(readers);
            let (rate, delays) = core.settled(10 * MB, 600);
            assert!((400..600).contains(&rate) && delays <= 10, "{readers}: {rate}, {delays}");
            core.settled(10 * MB, u64::MAX);
            assert_eq!(core.settled(10 * MB, u64::MAX), (2_000 * readers as u64, 0));
        }
    }

    #[test]
    fn there_is_no_limit_without_delays_or_without_producers() {
        for (write_rate, capacity, rate) in [(10 * MB, u64::MAX, 2_000), (10_000, 0, 1_800)] {
            let mut core = Core::new(1);
            assert_eq!(core.settled(write_rate, capacity).0, rate);
            assert!(!core.pacer.is_limiting());
        }
    }

    #[test]
    fn every_reader_keeps_the_floor_and_outruns_the_producers() {
        for (readers, write_rate, floor) in [(1, MB, 64), (4, MB, 64), (4, 100 * MB, 200)] {
            // The core itself is stopped for a tenth of the time.
            let rate = Core::new(readers).settled(write_rate, 0).0 / readers as u64;
            assert!((floor * 85 / 100..=floor).contains(&rate), "{readers}, {write_rate}: {rate}");
        }
    }

    // Tests configs (broker): corelane.cold.read.min.rate
    #[test]
    fn a_core_that_is_always_late_reads_at_the_minimum_rate() {
        for floor in [20, 300] {
            let mut core = Core { pacer: ColdReadPacer::new(floor * MB), ..Core::new(1) };
            let rate = core.settled(MB, 0).0;
            let expected = floor * 85 / 100..=floor;
            assert!(expected.contains(&rate), "corelane.cold.read.min.rate={floor} MB: {rate}");
        }
    }

    #[test]
    fn a_single_miss_does_not_wait_and_the_timers_end_with_the_reads() {
        let mut core = Core::new(1);
        core.settled(MB, 0);
        assert!(core.pacer.is_limiting());
        let mut cached = ColdProgress::default();
        cached.on_sent(usize::MAX / 2);
        assert!(core.pacer.admit(core.now, key(1), &mut cached));
        assert!(core.pacer.next_deadline() <= Some(core.now + PROBE_INTERVAL));
        let later = core.now + IDLE_AFTER;
        core.pacer.next_resumed(later);
        core.pacer.on_turn(later, || 0);
        assert_eq!((core.pacer.is_idle(), core.pacer.next_deadline()), (true, None));
    }
}
