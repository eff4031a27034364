//! Limits the cleaning work of one turn.

/// Hashing a record's key and finding it in the offset map.
const RECORD_WORK: usize = 64;

/// The remaining work, in the unit of the crate `records`.
#[derive(Debug)]
pub(crate) struct CleaningBudget {
    work: usize,
}

impl CleaningBudget {
    pub(crate) fn new(work: usize) -> Self {
        Self { work }
    }

    /// Charges for reading a record, or a part of one.
    pub(crate) fn reads(&mut self, work: usize) {
        self.spend(RECORD_WORK + work);
    }

    pub(crate) fn spend(&mut self, work: usize) {
        self.work = self.work.saturating_sub(work);
    }

    pub(crate) fn left(&self) -> usize {
        self.work
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.work == 0
    }
}
