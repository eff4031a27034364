//! The workloads of demotion (decision 0088). With a sick broker, each write's wait has a bound and
//! no other broker is demoted. Without one, no broker is demoted at all. With several faults,
//! acting on the verdicts is never worse than only reporting them.

mod healthy;
mod operator;
mod paired;
mod schedule;
mod sickness;
mod watch;

use base::{Duration, Random};

use self::operator::Operator;
use self::schedule::Schedule;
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

/// Runs one schedule of faults twice, and compares the runs.
pub(super) fn run_paired(options: Options) -> Report {
    let (plan, schedule) = Schedule::draw(options.seed);
    let run_in = |mode| {
        let (mut plan, mut observations) = (plan.clone(), Vec::new());
        plan.set("corelane.demotion.mode", mode);
        let is_planted = mode == "act" && options.planted == Some(PlantedFault::ProbesCostReplica);
        let script = |watch: &mut Watch<'_>| {
            paired::run(watch, &schedule, is_planted).map(|it| observations = it)
        };
        let mut report = run_script(&plan, options, |watch| schedule.set_up(watch), script);
        report.outcome = report.outcome.map_err(|it| Violation(format!("{it}; in mode {mode}")));
        (report, observations)
    };
    let (reporting, expected) = run_in("report");
    let (mut report, found) = match reporting.outcome {
        Ok(_) => run_in("act"),
        Err(_) => (reporting, Vec::new()),
    };
    let outcome = report.outcome.and_then(|it| paired::compare(&found, &expected).map(|()| it));
    report.outcome = outcome.map_err(|it| Violation(format!("{it}; under {schedule:?}")));
    report
}

pub(super) fn describe(focus: Focus, seed: u64) -> String {
    match focus {
        Focus::Paired => format!("{:?}", Schedule::draw(seed).0),
        _ => format!("{:?}", plan(focus, seed)),
    }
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
    set_up: impl FnOnce(&mut Watch<'_>),
    script: impl FnOnce(&mut Watch<'_>) -> Result<(), Violation>,
) -> Report {
    ClusterRun::of(plan, options, Operator::default()).run(|run| {
        let mut watch = Watch::new(run, plan, Random::new(options.seed).fork("sickness"));
        watch.start(set_up)?;
        watch.pass(WARM_UP, Duration::MAX)?;
        script(&mut watch)?;
        run.end_faults()?;
        run.audit_cluster()?;
        run.stop_cluster(plan)
    })
}
