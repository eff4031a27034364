//! The workloads of demotion (decision 0088). With a sick broker, each write's wait has a bound and
//! no other broker is demoted. Without one, no broker is demoted at all.

mod healthy;
mod sickness;
mod watch;

use base::{Duration, Random};

use self::sickness::Sickness;
use self::watch::Watch;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::stages::ClusterRun;
use crate::planted_faults::PlantedFault;
use crate::runner::{Options, Report};
use crate::violation::Violation;

/// The time in which the controller measures the baseline latency and traffic.
const WARM_UP: Duration = Duration::from_secs(5);

pub(super) fn run(options: Options) -> Report {
    let (mut plan, sickness) = (plan(Focus::Degraded, options.seed), Sickness::of(options.seed));
    if options.planted == Some(PlantedFault::NeverDemotes) {
        plan.set("corelane.demotion.mode", "report");
    }
    let script = |watch: &mut Watch<'_>| {
        sickness.run(watch).map_err(|it| Violation(format!("{it}; under {sickness:?}")))
    };
    run_script(&plan, options, |_| {}, script)
}

pub(super) fn run_healthy(options: Options) -> Report {
    run_script(&plan(Focus::Healthy, options.seed), options, healthy::set_up, healthy::run)
}

pub(super) fn describe(focus: Focus, seed: u64) -> String {
    format!("{:?}", plan(focus, seed))
}

fn plan(focus: Focus, seed: u64) -> Plan {
    let sickness = (focus == Focus::Degraded).then(|| Sickness::of(seed));
    let is_synced = matches!(sickness, Some(Sickness::DiskHangs | Sickness::SlowDisk));
    let mut plan = Plan::for_demotions(&Random::new(seed), focus, is_synced);
    if sickness == Some(Sickness::PlannedRestarts) {
        // A write that waits for the end of a long poll then exceeds the bound.
        plan.set("replica.fetch.wait.max.ms", "8000");
    }
    plan
}

fn run_script(
    plan: &Plan,
    options: Options,
    set_up: fn(&mut Watch<'_>),
    script: impl FnOnce(&mut Watch<'_>) -> Result<(), Violation>,
) -> Report {
    ClusterRun::of(plan, options, ()).run(|run| {
        let mut watch = Watch::new(run, plan, Random::new(options.seed).fork("sickness"));
        watch.start(set_up)?;
        watch.pass(WARM_UP, Duration::MAX)?;
        script(&mut watch)?;
        run.end_faults()?;
        run.audit_cluster()?;
        run.stop_cluster(plan)
    })
}
