//! Validates the records of a batch as a broker does.

use crate::*;

/// Validates compressed records in slices of `slice` work, and others in one step.
pub(crate) fn check(
    batch: &Batch,
    rules: &ProduceRules,
    slice: usize,
    idle: &mut IdleCodecs,
) -> Result<CheckedRecords, BatchError> {
    if !batch.header().is_compressed() {
        return batch.check_uncompressed(rules);
    }
    let mut check = batch.check_compressed(rules, idle)?;
    loop {
        if let Some(result) = check.advance(slice).transpose() {
            check.recycle(idle);
            return result;
        }
    }
}

/// Validates with a new decoder and an unlimited budget.
pub(crate) fn check_at_once(
    batch: &Batch,
    rules: &ProduceRules,
) -> Result<CheckedRecords, BatchError> {
    check(batch, rules, usize::MAX, &mut IdleCodecs::default())
}
