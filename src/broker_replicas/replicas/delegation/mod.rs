//! A busy shard has its large compressed batches validated on idle ones (decision 0091).
//!
//! A batch stays in its partition's queue meanwhile. A job only saves the owner work: without a
//! usable result, for whatever reason, the owner validates the batch itself.

mod delegator;
mod job;
mod worker;

pub(super) use delegator::{Delegator, Jobs, Verdict};
#[cfg(test)]
pub(super) use delegator::{EXCLUSION, LOOKAHEAD_MAX};
#[cfg(test)]
pub(super) use job::{SILENCE_MAX, SLICE};
pub(super) use worker::Worker;
