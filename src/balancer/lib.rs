//! Decides which replicas move where, for the commands and the controller.
//!
//! The planner is a pure function of a [`Cluster`] and [`Goals`], and [`execution`] carries out its
//! plan. [`records`] is what the commands store in the cluster about their work. Depends on `base`,
//! and on `cluster_state` for the health of a partition.
//! Deliberately absent: wire types, the metadata image, and any measure of traffic or CPU load.

pub mod execution;
mod model;
mod planner;
pub mod records;
#[cfg(test)]
mod tests;

pub use model::{
    Broker, Cluster, Directory, Goals, Load, Move, Partition, Plan, Refusal, Replica, Space, Topic,
};
pub use planner::{Planner, SLICE_WORK, plan};
