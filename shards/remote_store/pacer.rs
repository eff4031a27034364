//! Spreads a node's copies over time, at the rate that the scheduler sets (decision 0075). The rate
//! covers the bytes that copies read and those that they send.

use std::io::{self, Read};
use std::thread;
use std::time::{Duration, Instant};

use base::Locked;

#[derive(Debug, Default)]
pub(crate) struct UploadPacer {
    all: Locked<Limit>,
    reads: Locked<Limit>,
    /// Of the segments that are being copied.
    ages: Locked<Vec<Duration>>,
}

/// Counts as a running copy until it is dropped.
pub(crate) struct PacedCopy<'a>(&'a UploadPacer, Duration);

/// The body of a request.
pub(crate) struct PacedBody<'a>(&'a UploadPacer, &'a [u8]);

impl UploadPacer {
    /// `read_rate_max` is `upload.rate.limit.bytes.per.second`.
    pub(crate) fn new(read_rate_max: Option<u64>) -> Self {
        Self { reads: Locked::new(Limit { rate: read_rate_max, free_at: None }), ..Self::default() }
    }

    pub(crate) fn set_rate(&self, rate: Option<u64>) {
        self.all.with(|it| it.rate = rate);
    }

    pub(crate) fn oldest(&self) -> Option<Duration> {
        self.ages.with(|ages| ages.iter().max().copied())
    }

    pub(crate) fn begin_copy(&self, age: Duration) -> PacedCopy<'_> {
        self.ages.with(|ages| ages.push(age));
        PacedCopy(self, age)
    }

    pub(crate) fn body<'a>(&'a self, bytes: &'a [u8]) -> PacedBody<'a> {
        PacedBody(self, bytes)
    }

    fn reserve_read(&self, now: Instant, bytes: usize) -> Duration {
        let reserve = |limit: &mut Limit| limit.reserve(now, bytes);
        self.all.with(reserve).max(self.reads.with(reserve))
    }
}

impl PacedCopy<'_> {
    pub(crate) fn wait_to_read(&self, bytes: usize) {
        thread::sleep(self.0.reserve_read(Instant::now(), bytes));
    }
}

impl Drop for PacedCopy<'_> {
    fn drop(&mut self) {
        self.0.ages.with(|ages| ages.iter().position(|it| *it == self.1).map(|at| ages.remove(at)));
    }
}

impl Read for PacedBody<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.1.read(buffer)?;
        if length > 0 {
            thread::sleep(self.0.all.with(|it| it.reserve(Instant::now(), length)));
        }
        Ok(length)
    }
}

#[derive(Debug, Default)]
struct Limit {
    rate: Option<u64>,
    /// When the bytes reserved so far have had their time.
    free_at: Option<Instant>,
}

impl Limit {
    /// How long to wait before transferring `bytes`.
    fn reserve(&mut self, now: Instant, bytes: usize) -> Duration {
        let Some(rate) = self.rate else { return Duration::ZERO };
        let start = self.free_at.map_or(now, |at| at.max(now));
        self.free_at = Some(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        start - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheduled_rate_counts_reads_and_sends_and_the_configured_one_only_reads() {
        for (scheduled, configured, seconds) in
            [(None, None, 0), (Some(32), None, 64), (None, Some(8), 128), (Some(32), Some(8), 128)]
        {
            let (pacer, start) = (UploadPacer::new(configured), Instant::now());
            pacer.set_rate(scheduled);
            let mut now = start;
            for _ in 0..1024 {
                now += pacer.reserve_read(now, 1);
                now += pacer.all.with(|it| it.reserve(now, 1));
            }
            assert_eq!((now - start).as_secs_f64().round() as u64, seconds);
        }
    }

    #[test]
    fn a_segment_counts_until_its_copy_ends() {
        let pacer = UploadPacer::default();
        let copies = [9, 9, 1].map(|age| pacer.begin_copy(Duration::from_secs(age)));
        let oldest = copies.map(|copy| {
            drop(copy);
            pacer.oldest().map(|it| it.as_secs())
        });
        assert_eq!(oldest, [Some(9), Some(1), None]);
    }
}
