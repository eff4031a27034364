//! The damage workload: a broker has a bad disk or kernel or returns from an earlier copy, or nodes
//! have wrong clocks, often during an outage. See `docs/contributing/simulator_damage.md`.
//!
//! | file | job |
//! |---|---|
//! | `incident` | what a seed draws |
//! | `script` | takes the cluster through each incident, and audits it |
//! | `outages` | stops, crashes and restarts nodes |
//! | `injection` | damages a node |
//! | `clocks` | sets wall clocks, and has the rules for timestamps |
//! | `space` | makes a disk nearly full |
//! | `observer` | watches the copies that repairs and truncations write |
//! | `clients` | the producers and readers |
//! | `copies` | finds the records on a disk |
//! | `ledger` | the acknowledged records, and the rule for those that are not readable |

mod clients;
mod clocks;
mod copies;
mod incident;
mod injection;
mod ledger;
mod observer;
mod outages;
mod script;
mod space;

use base::Random;

pub use self::incident::Damage;
use self::incident::Scenario;
use self::ledger::Ledger;
use self::script::Script;
use crate::cluster::actors::Clients;
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};
use crate::runner::{Options, Report, Runner};

const TOPIC: &str = "orders";
/// Its only replica is on the nearly full disk.
const BYSTANDER: &str = "bystander";
/// `corelane.log.dir.reserve.bytes` of the runs with such a disk.
const RESERVE_BYTES: u64 = 16_384;
const PARTITIONS: std::ops::Range<i32> = 0..WORKLOAD_PARTITIONS;
/// Each has a replica of every partition.
const BROKERS: [usize; 3] = [0, 1, 2];

type DamageRun = Runner<Clients<Ledger>>;

pub(super) fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let scenario = &Scenario::draw(options.seed);
    let plan = &plan(&random, scenario);
    let clients = Clients::new(Ledger::default(), random.fork("clients"), options.planted);
    DamageRun::new(options, plan.faults.clone(), plan.limits.lane_slots, clients).run(|run| {
        let (rng, planted) = (random.fork("script"), options.planted);
        Script { run, plan, scenario, rng, planted, observer: Default::default() }.execute()
    })
}

pub(super) fn describe(seed: u64) -> String {
    let scenario = Scenario::draw(seed);
    format!("{:?}\n{scenario:?}", plan(&Random::new(seed), &scenario))
}

fn plan(random: &Random, scenario: &Scenario) -> Plan {
    let reserve_bytes = scenario.is_nearly_full.then_some(RESERVE_BYTES);
    Plan::for_damage(random, scenario.controllers, reserve_bytes)
}
