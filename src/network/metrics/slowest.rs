//! The slowest requests of the current and the previous minute.

use std::cmp::Reverse;

use base::{CompactSort, Duration, Instant};
use smart_default::SmartDefault;

const WINDOW: Duration = Duration::from_secs(60);
const PER_WINDOW_MAX: usize = 25;

#[derive(Debug)]
struct Entry<T> {
    end: Instant,
    total: Duration,
    request: T,
}

/// Keeps a request for one to two windows, unless slower ones of its window displace it.
#[derive(Debug, SmartDefault)]
pub(super) struct Slowest<T> {
    window_end: Instant,
    /// Slowest first.
    current: Vec<Entry<T>>,
    previous: Vec<Entry<T>>,
}

impl<T> Slowest<T> {
    /// Considers a request that ends now.
    pub(super) fn offer(&mut self, now: Instant, total: Duration, request: T) {
        self.rotate(now);
        if self.current.get(PER_WINDOW_MAX - 1).is_some_and(|last| total <= last.total) {
            return;
        }
        self.current.truncate(PER_WINDOW_MAX - 1);
        let index = self.current.partition_point(|other| other.total >= total);
        self.current.insert(index, Entry { end: now, total, request });
    }

    /// The requests with their ends, slowest first.
    pub(super) fn list(&mut self, now: Instant) -> impl Iterator<Item = (Instant, &T)> {
        self.rotate(now);
        let mut all: Vec<_> = self.current.iter().chain(&self.previous).collect();
        all.compact_sort_by_key(|entry| Reverse(entry.total));
        all.into_iter().map(|entry| (entry.end, &entry.request))
    }

    fn rotate(&mut self, now: Instant) {
        if now < self.window_end {
            return;
        }
        std::mem::swap(&mut self.current, &mut self.previous);
        self.current.clear();
        self.window_end = self.window_end + WINDOW;
        if now >= self.window_end {
            self.previous.clear();
            self.window_end = now + WINDOW;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn listed(slowest: &mut Slowest<u64>, seconds: u64) -> Vec<u64> {
        slowest.list(at(seconds)).map(|(_, ms)| *ms).collect()
    }

    #[test]
    fn a_window_keeps_its_slowest_and_is_forgotten_after_the_next() {
        let mut slowest = Slowest::default();
        for ms in (0..100).map(|index| index * 37 % 100) {
            slowest.offer(at(1), Duration::from_millis(ms), ms);
        }
        let first: Vec<u64> = (75..100).rev().collect();
        assert_eq!(listed(&mut slowest, 59), first);
        slowest.offer(at(61), Duration::from_millis(3), 3);
        assert_eq!(listed(&mut slowest, 119), [&first[..], &[3]].concat());
        assert_eq!(listed(&mut slowest, 121), [3]);
        slowest.offer(at(122), Duration::from_millis(4), 4);
        assert!(listed(&mut slowest, 1000).is_empty());
    }
}
