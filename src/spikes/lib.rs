//! Merges the nodes' flight recordings into latency spikes, and names the cause of each (decision
//! 0097). `cluster explain`, the console and `bench` share these rules, so their diagnoses agree.
//!
//! Depends on: `base`, `recording`. Deliberately absent: the requests that read recordings, which
//! are in `client`, and escaping. A sentence can contain a client's text.

mod changes;
mod conditions;
mod gaps;
mod merge;
mod model;
mod requests;
mod symptoms;
#[cfg(test)]
mod tests;
mod timeline;
mod wording;

pub use merge::explain;
pub use model::{Cause, Explanation, Gap, Query, Spike, THRESHOLD_MS, UNMEASURED_DELAY_MS};
