//! Simulates clusters of controllers and replicating brokers.
//!
//! Clients create topics, produce with `acks=all` and consume, while nodes crash, lose power and
//! are partitioned. After the faults, every partition must become writable, regain its full ISR and
//! return every acknowledged or consumed record. Finally the logs of all nodes are compared. A
//! seed's [`Focus`] selects its faults and its bursts of pipelining clients.

mod actors;
mod balance;
mod burst;
mod checkers;
mod crowds;
mod damage;
mod degraded;
mod expected_state;
mod groups;
mod incidents;
pub(crate) mod limits;
mod load;
mod logs;
mod plan;
pub(crate) mod requests;
mod restarts;
mod stages;
pub mod storage;
mod traffic;
mod transactions;
mod worker;

use base::Random;

pub use self::damage::Damage;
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
        Focus::Balance => balance::run(options),
        Focus::Restarts => restarts::run(options),
        Focus::Crowds => crowds::run(options),
        Focus::Damage => damage::run(options),
        Focus::Degraded => degraded::run(options),
        Focus::Healthy => degraded::run_healthy(options),
        Focus::Paired => degraded::run_paired(options),
        Focus::Groups => groups::run(plan, options),
        Focus::Storage | Focus::Journal | Focus::Tiering => storage::run(focus, options),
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
        Focus::Storage | Focus::Journal | Focus::Tiering => storage::describe(focus, seed),
        Focus::Balance => balance::describe(seed),
        Focus::Damage => damage::describe(seed),
        Focus::Degraded | Focus::Healthy | Focus::Paired => degraded::describe(focus, seed),
        Focus::Crowds => format!("{:?}", Plan::for_crowds(&Random::new(seed))),
        Focus::Restarts => format!("{:?}", Plan::for_restarts(&Random::new(seed))),
        _ => format!("{:?}", Plan::draw(&Random::new(seed), focus)),
    }
}
