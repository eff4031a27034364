//! A data shard as a machine: connections, partitions, and every API of a broker.
//!
//! Depends on everything that decides, below it. Deliberately absent: whatever waits, and the
//! decisions of the controller, which the quorum shard makes.

mod assignments;
mod check;
mod context;
mod coordinators;
mod directories;
mod fetchers;
mod files;
mod following;
mod handlers;
mod isr;
mod life;
mod lifecycle;
mod machine;
mod mail;
mod moves;
mod owner;
mod partition;
mod producer_ids;
mod rules;
mod setup;
mod shard;
mod strays;
mod throttle;
mod topics;
mod view;
mod wanted;
mod watches;

pub use handlers::api_descriptors;
pub use setup::{LogDirectorySetup, Setup};
pub use shard::Shard;
