//! Admits the fetches of partitions that lag, within the node's memory and its follower throttle.
//!
//! Both are taken before a Fetch is sent. Counting responses alone would let every shard overdraw.

use base::{Instant, Loan, MemoryWaiter, RateWaiter};

use crate::setup::Setup;

/// A throttled Fetch asks for this fraction of a second of the rate, so that several can overlap.
const FETCHES_PER_SECOND: u64 = 10;

/// One shard's place in the node's queues. Its leaders take turns to use it.
#[derive(Debug)]
pub(super) struct CatchUp {
    rate: RateWaiter,
    memory: MemoryWaiter,
    /// Whether a leader was refused in this round. The later ones must not overtake it.
    lacks_rate: bool,
    lacks_memory: bool,
}

impl CatchUp {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            rate: setup.shared.follower_throttle.waiter(),
            memory: setup.shared.replica_fetches.catch_up.waiter(),
            lacks_rate: false,
            lacks_memory: false,
        }
    }

    /// Pays the throttle for a Fetch of up to `bytes`. Returns what it may ask for, or zero.
    pub(super) fn pay(&mut self, now: Instant, bytes: usize, bytes_per_second: u64) -> usize {
        let bytes = (bytes_per_second / FETCHES_PER_SECOND).clamp(1, bytes as u64) as usize;
        self.lacks_rate = self.lacks_rate || !self.rate.take(now, bytes);
        if self.lacks_rate { 0 } else { bytes }
    }

    /// Returns a payment, once the true size has been counted or nothing was fetched.
    pub(super) fn refund(&self, paid_bytes: &mut usize) {
        if *paid_bytes > 0 {
            self.rate.rate().refund(std::mem::take(paid_bytes));
        }
    }

    /// Borrows from the pool, or else from the `reserve` of one leader.
    pub(super) fn borrow(
        &mut self,
        now: Instant,
        bytes: usize,
        reserve: &mut MemoryWaiter,
    ) -> Option<Loan> {
        if !self.lacks_memory
            && let Some(loan) = self.memory.borrow(now, bytes)
        {
            reserve.cancel();
            return Some(loan);
        }
        let loan = reserve.borrow(now, bytes);
        self.lacks_memory |= loan.is_none();
        loan
    }

    /// Leaves the queues in which no leader has been refused since the last call.
    pub(super) fn end_round(&mut self) {
        if !std::mem::take(&mut self.lacks_rate) {
            self.rate.cancel();
        }
        if !std::mem::take(&mut self.lacks_memory) {
            self.memory.cancel();
        }
    }

    /// When a leader that was refused tries again.
    #[cold]
    pub(super) fn retry_at(&self, reserve: Option<&MemoryWaiter>) -> Option<Instant> {
        let reserve = reserve.and_then(MemoryWaiter::retry_at);
        Instant::earliest([self.rate.retry_at(), self.memory.retry_at(), reserve])
    }
}
