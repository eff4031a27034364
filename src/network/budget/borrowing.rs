//! What a server borrows from the node's memory for requests: shared memory, and overdrafts.

use std::sync::Arc;

use base::{Duration, Instant, Loan, MemoryWaiter, SharedMemory};

use super::{ACCOUNTS, ORDINARY_REQUEST_BYTES_MAX};

/// A shard owns a quarter of its even part of the shared memory. Below that, it never borrows.
const OWN_DIVISOR: usize = 4;
/// It borrows and returns in steps of this fraction of what it owns.
const CHUNK_DIVISOR: usize = 4;
/// How many shards may overdraw one account at a time, and how many oversized requests may.
const OVERDRAFTS_MAX: usize = 4;
/// How soon a shard that wants more than its even part tries again.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The memory for the requests and responses of a node's servers. Clones share it.
#[derive(Clone, Debug)]
pub struct RequestMemory {
    /// The budget divided by the number of servers.
    part_bytes: usize,
    own_bytes: usize,
    /// What each server may keep of frames that have stopped arriving.
    stalled_bytes: usize,
    pool: SharedMemory,
    /// Slots for each account, and lastly for oversized requests.
    overdrafts: Arc<[SharedMemory; ACCOUNTS + 1]>,
}

impl RequestMemory {
    /// A budget of `bytes` for this many servers.
    pub fn new(bytes: usize, servers: u16) -> Self {
        let servers = usize::from(servers.max(1));
        let part_bytes = bytes / servers;
        let own_bytes = part_bytes / 2 / if servers == 1 { 1 } else { OWN_DIVISOR };
        let pool = SharedMemory::new((part_bytes / 2 - own_bytes) * servers);
        let overdrafts = Arc::new(std::array::from_fn(|_| SharedMemory::new(OVERDRAFTS_MAX)));
        Self { part_bytes, own_bytes, stalled_bytes: 0, pool, overdrafts }
    }

    /// Lets each server keep this much of frames that have stopped arriving, even if that exceeds
    /// its read-ahead. They can then give their reservations to other requests.
    #[must_use]
    pub fn with_stalled_bytes(self, stalled_bytes: usize) -> Self {
        Self { stalled_bytes, ..self }
    }

    pub(super) fn stalled_bytes(&self) -> usize {
        self.stalled_bytes
    }

    pub(super) fn part_bytes(&self) -> usize {
        self.part_bytes
    }
}

/// One server's shared memory. It can always get its even part, and more while others leave it.
#[derive(Debug)]
pub(super) struct Share {
    memory: RequestMemory,
    /// What admission may use.
    bytes: usize,
    loan: Loan,
    waiter: MemoryWaiter,
    retry_at: Option<Instant>,
}

impl Share {
    pub(super) fn new(memory: RequestMemory) -> Self {
        let (loan, waiter) = (memory.pool.charge(0), memory.pool.waiter());
        Self { bytes: memory.own_bytes, memory, loan, waiter, retry_at: None }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn borrowed_bytes(&self) -> usize {
        self.loan.amount()
    }

    /// Whether it has more than its even part.
    pub(super) fn has_surplus(&self) -> bool {
        self.loan.amount() > self.even_loan()
    }

    /// Whether another server waits for the surplus.
    pub(super) fn is_recalled(&self) -> bool {
        self.has_surplus() && self.memory.pool.has_waiters()
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Tries to reach `wanted` bytes. Without a want, it stops waiting.
    pub(super) fn grow(&mut self, now: Instant, wanted: Option<usize>) {
        let wanted = wanted.unwrap_or(0).saturating_sub(self.memory.own_bytes);
        let missing = wanted.saturating_sub(self.loan.amount());
        let is_met = missing == 0
            || (self.waiter.retry_at().is_none() && self.loan.try_grow(missing + self.chunk()));
        if is_met {
            self.waiter.cancel();
            self.retry_at = None;
        } else if wanted > self.even_loan() {
            self.waiter.cancel();
            self.retry_at = (!self.loan.try_grow(missing)).then_some(now + RETRY_INTERVAL);
        } else if self.waiter.retry_at().is_none_or(|at| at <= now) {
            self.waiter.borrow(now, missing).into_iter().for_each(|loan| self.loan.merge(loan));
            self.retry_at = self.waiter.retry_at();
        }
        if wanted > self.memory.pool.limit() {
            self.retry_at = None;
        } else if self.retry_at.is_none() && wanted > self.even_loan() && self.is_recalled() {
            self.retry_at = Some(now + RETRY_INTERVAL);
        }
        self.update_bytes();
    }

    /// Returns what it does not need for `used` bytes.
    pub(super) fn shrink(&mut self, used: usize) {
        let needed = used.saturating_sub(self.memory.own_bytes);
        let spare = if needed == 0 || self.memory.pool.has_waiters() { 0 } else { self.chunk() };
        if self.loan.amount() > needed + 2 * spare {
            self.loan.resize(needed + spare);
        }
        self.update_bytes();
    }

    /// A recalled surplus admits nothing, so it drains.
    fn update_bytes(&mut self) {
        let usable = if self.is_recalled() { self.even_loan() } else { self.loan.amount() };
        self.bytes = self.memory.own_bytes + usable;
    }

    fn even_loan(&self) -> usize {
        self.memory.part_bytes / 2 - self.memory.own_bytes
    }

    fn chunk(&self) -> usize {
        self.memory.own_bytes / CHUNK_DIVISOR
    }
}

/// An account's permission to admit one request that exceeds its reserve.
#[derive(Debug)]
pub(super) struct Overdraft {
    waiter: MemoryWaiter,
    is_oversized: bool,
    slot: Option<Loan>,
}

impl Overdraft {
    /// Does not wait yet.
    pub(super) fn new(share: &Share, account: usize, bytes: usize) -> Self {
        let is_oversized = bytes > ORDINARY_REQUEST_BYTES_MAX;
        let slots = &share.memory.overdrafts[if is_oversized { ACCOUNTS } else { account }];
        Self { waiter: slots.waiter(), is_oversized, slot: None }
    }

    /// Whether it is the right kind for a request of this size.
    pub(super) fn suits(&self, bytes: usize) -> bool {
        self.is_oversized == (bytes > ORDINARY_REQUEST_BYTES_MAX)
    }

    /// Returns whether it has got its slot.
    pub(super) fn acquire(&mut self, now: Instant) -> bool {
        if self.slot.is_none() && self.retry_at().is_none_or(|at| at <= now) {
            self.slot = self.waiter.borrow(now, 1);
        }
        self.is_held()
    }

    pub(super) fn is_held(&self) -> bool {
        self.slot.is_some()
    }

    /// Whether another server waits for the slot.
    pub(super) fn is_recalled(&self) -> bool {
        self.is_held() && self.waiter.memory().has_waiters()
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.waiter.retry_at()
    }
}
