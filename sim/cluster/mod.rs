//! A cluster of several nodes in one world: controllers that elect a leader, and brokers that
//! replicate.
//!
//! Clients create topics, and write to and read from every partition with acks=all, while nodes
//! crash, lose their power and are cut off, at times all of them. Then faults end: within a while
//! topics can be created, every partition can be written, read from its start, and has all its
//! replicas in sync, and every broker knows of all that. What was acknowledged or read is there.
//! At last the logs of all nodes are compared. Each seed has a [`Focus`], which selects its faults
//! and its bursts of pipelining clients.

mod actors;
mod book;
mod burst;
mod checkers;
mod groups;
mod incidents;
mod limits;
mod load;
mod logs;
mod plan;
pub(crate) mod requests;
mod stages;
pub mod storage;
mod traffic;
mod transactions;
mod worker;

use base::Random;

pub use self::plan::Focus;
use self::plan::Plan;
use self::stages::ClusterRun;
use crate::runner::{Options, Report};

/// Runs one seed with its own focus.
pub fn run(options: Options) -> Report {
    run_with(Focus::of(options.seed), options)
}

/// Runs one seed with the given focus.
pub fn run_with(focus: Focus, options: Options) -> Report {
    let plan = &Plan::draw(&Random::new(options.seed), focus);
    match focus {
        Focus::Transactions => transactions::run(plan, options),
        Focus::Groups => groups::run(plan, options),
        Focus::Storage => storage::run(options),
        _ => ClusterRun::of(plan, options, ()).run(|run| {
            run.start_cluster(plan)?;
            run.run_incidents(plan)?;
            run.audit_cluster()?;
            run.stop_cluster(plan)
        }),
    }
}

/// The nodes, topics, limits and settings of a seed.
pub fn describe(focus: Focus, seed: u64) -> String {
    match focus {
        Focus::Storage => storage::describe(seed),
        _ => format!("{:?}", Plan::draw(&Random::new(seed), focus)),
    }
}
