//! The node's limits on copies and deletions, and how one shard takes its turn at them.

use base::{Burst, Duration, Instant, Loan, MemoryWaiter, RateWaiter, SharedMemory, SharedRate};

use crate::host::Settings;
use crate::outage::Outage;

/// The limits that the managers of a node share. Clones refer to the same limits.
#[derive(Clone, Debug)]
pub struct TaskBudgets {
    pub(crate) copies: SharedMemory,
    pub(crate) deletions: SharedMemory,
    pub(crate) copy_rate: SharedRate,
    pub(crate) outage: Outage,
}

impl TaskBudgets {
    /// Up to `copy_burst` of an unused copy quota is saved. The managers set the limits.
    pub fn new(copy_burst: Duration) -> Self {
        Self {
            copies: SharedMemory::new(0),
            deletions: SharedMemory::new(0),
            copy_rate: SharedRate::new(Burst::Saved(copy_burst)),
            outage: Outage::default(),
        }
    }

    pub(crate) fn configure(&self, now: Instant, settings: &Settings) {
        self.copies.set_limit(settings.copies_max);
        self.deletions.set_limit(settings.deletions_max);
        self.copy_rate.set_rate(now, settings.copy_rate);
    }
}

/// A shard's access to a pool of task slots.
#[derive(Debug)]
pub(crate) struct Slots {
    waiter: MemoryWaiter,
    reserved: Option<Loan>,
}

impl Slots {
    pub(crate) fn new(pool: &SharedMemory) -> Self {
        Self { waiter: pool.waiter(), reserved: None }
    }

    /// Reserves a slot for the next task. Without a free one, it queues and returns false.
    pub(crate) fn reserve(&mut self, now: Instant) -> bool {
        let is_due = self.retry_at().is_none_or(|at| at <= now);
        if self.reserved.is_none() && (is_due || self.waiter.memory().available() > 0) {
            self.reserved = self.waiter.borrow(now, 1);
        }
        self.reserved.is_some()
    }

    /// The reserved slot, or one beyond the limit.
    pub(crate) fn take(&mut self) -> Loan {
        self.reserved.take().unwrap_or_else(|| self.waiter.memory().charge(1))
    }

    /// Returns the reserved slot and leaves the queue, because no task waits any more.
    pub(crate) fn cancel(&mut self) {
        self.reserved = None;
        self.waiter.cancel();
    }

    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.waiter.retry_at()
    }
}

/// A shard's access to the limit on the rate of copies (KIP-956). The size of the next segment is
/// known only when its copy starts, so the shard queues with the size of the last.
#[derive(Debug)]
pub(crate) struct CopyQuota {
    waiter: RateWaiter,
    estimate_bytes: usize,
    is_paid: bool,
}

impl CopyQuota {
    pub(crate) fn new(rate: &SharedRate) -> Self {
        Self { waiter: rate.waiter(), estimate_bytes: 1, is_paid: false }
    }

    /// Whether the next copy may start. If not, it waits for its turn.
    pub(crate) fn reserve(&mut self, now: Instant) -> bool {
        self.is_paid = self.is_paid || self.waiter.take(now, self.estimate_bytes);
        self.is_paid
    }

    /// Replaces the estimate with the size of the segment whose copy has started.
    pub(crate) fn charge(&mut self, now: Instant, bytes: u32) {
        let estimate = std::mem::replace(&mut self.estimate_bytes, bytes as usize);
        self.is_paid = false;
        match self.estimate_bytes.checked_sub(estimate) {
            Some(more) => _ = self.waiter.rate().record(now, more),
            None => self.waiter.rate().refund(estimate - self.estimate_bytes),
        }
    }

    /// Refunds the reservation and leaves the queue, because no copy waits any more.
    pub(crate) fn cancel(&mut self) {
        if std::mem::take(&mut self.is_paid) {
            self.waiter.rate().refund(self.estimate_bytes);
        }
        self.waiter.cancel();
    }

    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.waiter.retry_at()
    }

    /// Whether a copy would have to wait, for the node's debt or for other shards.
    pub(crate) fn is_exceeded(&self, now: Instant) -> bool {
        !self.waiter.rate().delay(now).is_zero()
    }

    /// The time until the node's debt is paid.
    pub(crate) fn throttle_time(&self, now: Instant) -> Duration {
        self.waiter.rate().with_meter(|meter| meter.delay(now))
    }
}
