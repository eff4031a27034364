//! The replication rules of one partition.
//!
//! [`Leader`] tracks the followers, proposes ISR changes and computes the high watermark.
//! [`truncation_offset`] and [`out_of_range_action`] decide where a follower truncates.
//! [`drain_role`] recognises a planned change of leader.
//! [`preferred_read_replica`] sends a consumer to a follower in its rack.
//!
//! Depends on `base` and `metadata`. The log, wire types and delayed requests are in the broker.

mod drain;
mod follower;
mod leader;
mod selector;
mod stopwatch;

pub use drain::{DrainRole, drain_role, drain_timeout};
pub use follower::{EpochEnd, OutOfRangeAction, out_of_range_action, truncation_offset};
pub use leader::{
    FollowerFetch, InvalidFollower, IsrChange, IsrChangeError, Leader, is_isr_eligible, is_kept_out,
};
pub use selector::preferred_read_replica;
pub use stopwatch::{Position, Reading};

#[cfg(test)]
mod tests {
    pub(crate) mod cluster;
}
