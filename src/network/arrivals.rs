//! When the buffered bytes of a connection arrived, so that a request's wait counts from the read
//! that completed it, whatever was read behind it.

use std::collections::VecDeque;

use base::Instant;

/// Reads that are remembered beside the latest. The bytes of further ones count as read later.
const EARLIER_READS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Read {
    /// The position in the stream behind its last byte.
    end: u64,
    at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    earlier: VecDeque<Read>,
    latest: Read,
}

impl Arrivals {
    /// Records a read. `has_waiting` is false if no complete frame can be buffered before it.
    #[inline]
    pub(crate) fn record(&mut self, now: Instant, bytes: usize, has_waiting: bool) {
        if !has_waiting {
            self.earlier.clear();
        } else if now != self.latest.at && self.earlier.len() < EARLIER_READS_MAX {
            self.earlier.push_back(self.latest);
        }
        self.latest = Read { end: self.latest.end + bytes as u64, at: now };
    }

    /// When the frame that was just taken became complete. `bytes_behind` are still buffered.
    pub(crate) fn take(&mut self, bytes_behind: usize) -> Instant {
        let end = self.latest.end - bytes_behind as u64;
        while self.earlier.pop_front_if(|read| read.end < end).is_some() {}
        self.earlier.front().unwrap_or(&self.latest).at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_beyond_the_limit_count_as_the_latest() {
        let mut arrivals = Arrivals::default();
        (0..100).for_each(|it| arrivals.record(Instant::from_nanos(it), 1, it > 0));
        let times: Vec<_> = (0..100).rev().map(|behind| arrivals.take(behind).as_nanos()).collect();
        assert_eq!(times, (0..64).chain([99; 36]).collect::<Vec<u64>>());
    }
}
