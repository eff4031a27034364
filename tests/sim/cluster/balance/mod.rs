//! The balancing workload: a cluster in continuous mode grows, shrinks and loses nodes while the
//! workers write. `checkers::balance` checks each move, and the script the outcome.

mod operator;
mod script;

use base::Random;

use self::operator::Operator;
use self::script::Script;
use crate::cluster::actors::Clients;
use crate::cluster::checkers::balance::{Ledger, REPLACE_AFTER, SETTLE_TIME};
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::cluster::stages::ClusterRun;
use crate::planted_faults::PlantedFault;
use crate::runner::{Options, Report};

pub(super) fn run(options: Options) -> Report {
    let (random, mut ledger) = (Random::new(options.seed), Ledger::default());
    let plan;
    (plan, ledger.moves_max) = draw(&random, options.planted);
    let operator = Operator(Clients::new(ledger, random.fork("operator"), None));
    ClusterRun::of(&plan, options, operator)
        .run(|run| Script::new(run, &plan, random.fork("script")).run())
}

pub(super) fn describe(seed: u64) -> String {
    format!("{:?}", draw(&Random::new(seed), None).0)
}

/// The cluster and its limit on moves. A planted fault gives the nodes other settings than the
/// checker expects.
fn draw(random: &Random, planted: Option<PlantedFault>) -> (Plan, usize) {
    let mut rng = random.fork("balancer");
    let moves_max = pick(&mut rng, &[2, 3, 4]);
    let unless = |fault, value, faulty| if planted == Some(fault) { faulty } else { value };
    let settle_ms = unless(PlantedFault::BalancesDuringRestart, SETTLE_TIME.as_millis(), 0);
    let settings = [
        ("corelane.balancer.interval.ms", pick(&mut rng, &[200, 500])),
        ("corelane.balancer.settle.ms", settle_ms),
        ("corelane.balancer.replace.after.ms", REPLACE_AFTER.as_millis()),
        ("corelane.balancer.max.moves", unless(PlantedFault::TooManyMoves, moves_max, 200)),
        ("corelane.balancer.throttle.rate", pick(&mut rng, &[30_000, 100_000])),
    ];
    let settings = settings.map(|(name, value)| (name, value.to_string()));
    (Plan::for_balance(random, settings.into()), moves_max as usize)
}
