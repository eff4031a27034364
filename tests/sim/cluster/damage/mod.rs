//! The damage workload: one broker has a bad disk, clock or kernel, often during an outage of the
//! others. See `docs/contributing/simulator_damage.md`.
//!
//! | file | job |
//! |---|---|
//! | `incident` | what a seed draws |
//! | `script` | takes the cluster through each incident, and audits it |
//! | `injection` | damages a node |
//! | `clients` | the producers and readers |
//! | `copies` | finds the records on a disk |
//! | `ledger` | the acknowledged records, and the rule for those that are not readable |

mod clients;
mod copies;
mod incident;
mod injection;
mod ledger;
mod script;

use base::Random;

pub use self::incident::Damage;
use self::incident::Scenario;
use self::ledger::Ledger;
use self::script::Script;
use crate::cluster::actors::Clients;
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};
use crate::runner::{Options, Report, Runner};

const TOPIC: &str = "orders";
const PARTITIONS: std::ops::Range<i32> = 0..WORKLOAD_PARTITIONS;
/// Each has a replica of every partition.
const BROKERS: [usize; 3] = [0, 1, 2];

type DamageRun = Runner<Clients<Ledger>>;

pub(super) fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let (plan, scenario) = (&Plan::for_damage(&random), &Scenario::draw(options.seed));
    let clients = Clients::new(Ledger::default(), random.fork("clients"), options.planted);
    DamageRun::new(options, plan.faults.clone(), plan.limits.lane_slots, clients).run(|run| {
        let (rng, planted) = (random.fork("script"), options.planted);
        Script { run, plan, scenario, rng, planted }.execute()
    })
}

pub(super) fn describe(seed: u64) -> String {
    format!("{:?}\n{:?}", Plan::for_damage(&Random::new(seed)), Scenario::draw(seed))
}
