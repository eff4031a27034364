//! The storage workload: replication, idempotence and transactions on a few partitions, combined
//! with compaction, retention, reassignment, directory moves, topic recreation, unclean elections,
//! full disks and crashes. See `docs/contributing/simulator_storage.md`.
//!
//! | file | job |
//! |---|---|
//! | `script`, `draw` | the steps of a run, and how a seed draws them |
//! | `run`, `progress` | execute the steps, then require that the brokers catch up |
//! | `probes` | checks at the limits of coordinators and logs |
//! | `tiering`, `tiering_progress` | the settings and final checks of tiered storage |
//! | `workload` | passes the runner's events to the clients and the ledger |
//! | `producer`, `admin`, `inspector` | the clients |
//! | `observer`, `ledger` | collect the brokers' appends and metadata |
//! | `model`, `view` | the expected log, and its comparison with a replica |
//! | `durability` | checks that acknowledged batches are synced on the ISR |
//! | `replays` | checks that journals restore no removed batch |
//! | `elections` | decides which elections may lose records |
//! | `storage_errors` | checks that KAFKA_STORAGE_ERROR has a cause |
//! | `false_alarms` | checks that no node reports damage that no step has caused |
//! | `bucket`, `disasters` | check that the store keeps its objects, and try to make it lose some |

mod admin;
mod bucket;
mod disasters;
mod draw;
mod durability;
mod elections;
mod false_alarms;
mod inspector;
mod ledger;
mod model;
mod observer;
mod probes;
mod producer;
mod progress;
mod replays;
mod run;
mod script;
mod storage_errors;
mod tiering;
mod tiering_progress;
mod view;
mod workload;

use base::Random;
use sim_driver::FaultPlan;

pub(crate) use self::admin::{UNCLEAN_ELECTION, alter, delete_records};
use self::draw::Generator;
use self::ledger::Ledger;
pub(crate) use self::model::wall_ms;
use self::run::StorageRun;
pub(crate) use self::script::node_id;
pub use self::script::{
    Admin, BROKERS, Batch, Library, ProducerKind, Settings, Setup, Step, Trigger, TriggeredCrash,
    settings,
};
use crate::cluster::{Focus, actors};
use crate::node::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use crate::runner::{Options, Report};

type Context<'a> = actors::Context<'a, Ledger>;

const DIRECTORIES: [&str; 2] = [FIRST_DIRECTORY, SECOND_DIRECTORY];

/// Runs the steps, and then the final checks. The seed selects only latencies and inspections.
pub fn run_script(setup: Setup, steps: Vec<Step>, options: Options) -> Report {
    let run = StorageRun::of(setup, [1, 2, 1], FaultPlan::fault_free(), options);
    run.report(|run| steps.into_iter().try_for_each(|step| run.execute(step, true)))
}

pub(super) fn run(focus: Focus, options: Options) -> Report {
    let mut generator = Generator::new(focus, &Random::new(options.seed));
    let Generator { setup, data_shards, faults, .. } = &generator;
    StorageRun::of(setup.clone(), *data_shards, faults.clone(), options).report(|run| {
        while let Some(steps) = generator.next(run.ledger()) {
            steps.into_iter().try_for_each(|step| run.execute(step, false))?;
        }
        generator.probes().into_iter().try_for_each(|step| run.execute(step, false))
    })
}

pub(super) fn describe(focus: Focus, seed: u64) -> String {
    format!("{:?}", Generator::new(focus, &Random::new(seed)))
}
