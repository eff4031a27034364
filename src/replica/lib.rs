//! One partition's replicas: what its leader knows of the others and decides by it, and what a
//! follower does with what its leader says.
//!
//! [`Leader`] keeps the position of every follower, changes the in-sync replicas (ISR) and says how
//! far the high watermark may go. [`cut_by_epochs`] and [`restart_after`] say where a follower cuts
//! its log. [`preferred_read_replica`] sends a consumer to a follower in its rack.
//!
//! Depends on: `base` and `metadata`. Deliberately absent: the log, the wire, and whoever waits for
//! the high watermark.

mod follower;
mod leader;
mod selector;

pub use follower::{EpochEnd, Restart, cut_by_epochs, restart_after};
pub use leader::{Change, Fetched, Leader, NoReplica, Refusal, may_join};
pub use selector::preferred_read_replica;

#[cfg(test)]
mod tests {
    pub(crate) mod cluster;
}
