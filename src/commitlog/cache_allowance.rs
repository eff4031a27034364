//! Limits the memory that only speeds up the reads of a log: its tail, its batch positions and a
//! block of an index. A log has a little of its own, and borrows the rest (decision 0063).

use base::{Loan, SharedMemory};
use io_api::{Tunable, Tuning};

/// Enough for the positions of the newest batches, and for a short tail.
const OWN_BYTES: Tunable = Tunable::new("own cache memory of a log", 64, 8 << 10);

#[derive(Debug)]
pub(crate) struct CacheAllowance {
    /// `None` if the log shares no memory. Each of its caches still has a limit.
    loan: Option<Loan>,
    /// Also the unit of the loan.
    own_bytes: u32,
    bytes_max: usize,
    was_read: bool,
}

impl CacheAllowance {
    pub(crate) fn new(memory: Option<&SharedMemory>, tuning: Tuning) -> Self {
        let (loan, own_bytes) = (memory.map(|it| it.charge(0)), OWN_BYTES.get(tuning));
        let bytes_max = if loan.is_some() { own_bytes as usize } else { usize::MAX };
        Self { loan, own_bytes, bytes_max, was_read: false }
    }

    /// Whether the caches may have this size. Borrows the missing bytes.
    #[inline]
    pub(crate) fn covers(&mut self, bytes: usize) -> bool {
        bytes <= self.bytes_max || self.borrow(bytes)
    }

    #[inline(never)]
    fn borrow(&mut self, bytes: usize) -> bool {
        let bytes_max = bytes.next_multiple_of(self.own_bytes as usize);
        let is_lent = self.loan.as_mut().is_some_and(|it| it.try_grow(bytes_max - self.bytes_max));
        if is_lent {
            self.bytes_max = bytes_max;
        }
        is_lent
    }

    /// Returns what caches of this size do not need.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if let Some(loan) = &mut self.loan {
            let own_bytes = self.own_bytes as usize;
            self.bytes_max = self.bytes_max.min(bytes.max(1).next_multiple_of(own_bytes));
            loan.resize(self.bytes_max - own_bytes);
        }
    }

    #[inline]
    pub(crate) fn on_read(&mut self) {
        self.was_read = true;
    }

    /// Whether records were read since the last call.
    pub(crate) fn take_was_read(&mut self) -> bool {
        std::mem::take(&mut self.was_read)
    }
}
