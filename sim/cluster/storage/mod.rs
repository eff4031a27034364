//! The storage workload. Of `ClusterRun` it uses `new`, `start_nodes`, `start_if_down`, `handle`
//! (for exits and restart timers), `stop_in_order`, `world`, `downtimes` and the crash counters.
#![allow(dead_code, reason = "the workload follows in the next commit")]

mod coverage;

use base::{Duration, Random};
use fakeworld::FaultPlan;

pub use self::coverage::EventPairs;
use super::ClusterRun;
use super::plan::Plan;
use crate::history::Counts;
use crate::simulation::{Options, Report, guarded};

pub(super) fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let plan = Plan::for_storage(&random, &[1, 2, 3], FaultPlan::calm(), Vec::new());
    let mut cluster = ClusterRun::new(plan, &random, options);
    let outcome = guarded(|| {
        cluster.start_nodes();
        cluster.pump(cluster.world.now() + Duration::from_secs(5), |_| false)?;
        cluster.stop_in_order().map(|()| Counts::default())
    });
    Report { outcome, hash: cluster.world.trace().hash(), lines: Vec::new() }
}

pub(super) fn describe(seed: u64) -> String {
    format!("storage seed {seed}")
}
