//! Limits each connection's sends from the disk to the rate that the scheduler sets, and measures
//! how late the core's turns are meanwhile (decision 0075).

use base::{Duration, Instant, Timers};
use io_api::{ColdReads, SocketId};

/// While it reads from the disk, a core takes a turn this often, so that it notices delays.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// The probes end after this time without a cache miss.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// What a connection has sent beyond this since its last miss was cached anyway.
const CHARGED_BYTES_MAX: u64 = 4 << 20;
/// The limit of a disk leaves each connection this rate, also for a response of many small slices.
const DISK_LIMITED_RATE_MIN: u64 = 2 << 20;

/// A connection's file bytes since its last cache miss.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ColdProgress {
    missed_at: Instant,
    sent_bytes: u64,
    /// When the limit of the disk admits the read that is postponed.
    reserved_at: Option<Instant>,
}

impl ColdProgress {
    #[inline]
    pub(crate) fn on_sent(&mut self, file_bytes: usize) {
        self.sent_bytes += file_bytes as u64;
    }
}

/// The limit on the cold reads of one core's connections.
#[derive(Debug, Default)]
pub(crate) struct ColdReadPacer {
    /// Bytes per second and connection.
    rate: Option<u64>,
    /// `None` without a recent cache miss.
    reading: Option<Reading>,
    /// A connection has at most one entry.
    postponed: Timers<SocketId>,
}

#[derive(Debug)]
struct Reading {
    missed_at: Instant,
    turn_at: Instant,
    sample: ColdReads,
}

impl ColdReadPacer {
    pub(crate) fn take_sample(&mut self) -> Option<ColdReads> {
        self.reading.as_mut().map(|reading| std::mem::take(&mut reading.sample))
    }

    pub(crate) fn set_rate(&mut self, rate: Option<u64>) {
        assert!(rate != Some(0), "cold readers would starve");
        self.rate = rate;
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.reading.is_none()
    }

    /// Returns whether a connection may read from the disk now. Otherwise [`Self::next_resumed`]
    /// returns it later. `reserve` is called once per read, and returns when its disk admits it.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        connection: SocketId,
        progress: &mut ColdProgress,
        reserve: impl FnOnce() -> Instant,
    ) -> bool {
        let idle = Reading { missed_at: now, turn_at: now, sample: ColdReads::default() };
        let reading = self.reading.get_or_insert(idle);
        reading.missed_at = now;
        let bytes = progress.sent_bytes.min(CHARGED_BYTES_MAX);
        let nanos = self.rate.map_or(0, |rate| bytes * 1_000_000_000 / rate);
        let mut due_at = progress.missed_at + Duration::from_nanos(nanos);
        let reserved_at = *progress.reserved_at.get_or_insert_with(reserve);
        if now < reserved_at && now < progress.missed_at + IDLE_AFTER {
            let longest = Duration::from_nanos(bytes * 1_000_000_000 / DISK_LIMITED_RATE_MIN);
            due_at = due_at.max(reserved_at.min(progress.missed_at + longest));
        }
        if now < due_at {
            self.postponed.set(due_at, connection);
            return false;
        }
        reading.sample.bytes += bytes;
        // A late resumption must not lower the rate.
        let missed_at = if now < due_at + PROBE_INTERVAL { due_at } else { now };
        *progress = ColdProgress { missed_at, sent_bytes: 0, reserved_at: None };
        true
    }

    /// Must begin each turn unless [`Self::is_idle`].
    pub(crate) fn on_turn(&mut self, now: Instant) {
        let Some(reading) = &mut self.reading else { return };
        if now >= reading.missed_at + IDLE_AFTER && self.postponed.is_empty() {
            self.reading = None;
            return;
        }
        let due_at = std::mem::replace(&mut reading.turn_at, now) + PROBE_INTERVAL;
        reading.sample.turn_delay = reading.sample.turn_delay.max(now.since(due_at));
    }

    /// A postponed connection whose time has come. It may have been closed.
    pub(crate) fn next_resumed(&mut self, now: Instant) -> Option<SocketId> {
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
    use io_api::Token;

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(5_000 + ms)
    }

    #[test]
    fn each_connection_waits_for_its_bytes_but_a_single_miss_does_not() {
        let mut pacer = ColdReadPacer::default();
        pacer.set_rate(Some(100_000_000));
        for key in [0, 1].map(|index| SocketId(Token::from_bits(index))) {
            let mut progress = ColdProgress::default();
            progress.on_sent(usize::MAX / 2);
            assert!(pacer.admit(at(0), key, &mut progress, || at(0)));
            for due in [10, 20] {
                progress.on_sent(1_000_000);
                assert!(!pacer.admit(at(due - 5), key, &mut progress, || at(0)));
                assert_eq!([due - 1, due].map(|ms| pacer.next_resumed(at(ms))), [None, Some(key)]);
                assert!(pacer.admit(at(due + 1), key, &mut progress, || at(0)));
            }
        }
    }

    #[test]
    fn a_repeated_miss_waits_for_its_disk_and_is_charged_once() {
        let (mut pacer, mut progress) = (ColdReadPacer::default(), ColdProgress::default());
        let key = SocketId(Token::NONE);
        assert!(pacer.admit(at(0), key, &mut progress, || at(20)));
        progress.on_sent(256 << 10);
        assert!(!pacer.admit(at(1), key, &mut progress, || at(40)));
        assert_eq!([39, 40].map(|ms| pacer.next_resumed(at(ms))), [None, Some(key)]);
        assert!(pacer.admit(at(40), key, &mut progress, || at(60)));
        progress.on_sent(20_000);
        assert!(pacer.admit(at(50), key, &mut progress, || at(165)), "a small slice waits less");
    }

    #[test]
    fn late_turns_are_measured_until_the_reads_end() {
        let (mut pacer, mut progress) = (ColdReadPacer::default(), ColdProgress::default());
        progress.on_sent(7);
        assert!(pacer.admit(at(0), SocketId(Token::NONE), &mut progress, || at(0)));
        assert_eq!(pacer.next_deadline(), Some(at(2)));
        [2, 9, 10].into_iter().for_each(|ms| pacer.on_turn(at(ms)));
        let late = ColdReads { bytes: 7, turn_delay: Duration::from_millis(5) };
        assert_eq!([(); 2].map(|()| pacer.take_sample()), [late, ColdReads::default()].map(Some));
        pacer.on_turn(at(1_000));
        assert_eq!((pacer.take_sample(), pacer.next_deadline()), (None, None));
    }
}
