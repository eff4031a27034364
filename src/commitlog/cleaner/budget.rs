//! Limits the cleaning work of one turn.

/// The fixed cost of a record.
const RECORD_BYTES: u64 = 64;
/// The approximate cost of compressing a byte, relative to decompressing it.
const WRITE_FACTOR: u64 = 4;

/// The remaining work, in uncompressed bytes read.
#[derive(Debug)]
pub(crate) struct CleaningBudget {
    bytes: u64,
}

impl CleaningBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { bytes: bytes as u64 }
    }

    /// Charges for reading a record, or a part of one.
    pub(crate) fn reads(&mut self, bytes: u64) {
        self.spend(RECORD_BYTES.saturating_add(bytes));
    }

    /// Charges for reading and recompressing.
    pub(crate) fn writes(&mut self, bytes: u64) {
        self.spend(bytes.saturating_mul(1 + WRITE_FACTOR));
    }

    pub(crate) fn left(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }

    /// The bytes that may be recompressed; positive unless the budget is spent.
    pub(crate) fn left_to_write(&self) -> usize {
        usize::try_from(self.bytes.div_ceil(1 + WRITE_FACTOR)).unwrap_or(usize::MAX)
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.bytes == 0
    }

    fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
