//! The workload of safe stops: all nodes ask to stop at once, while the workers write and the
//! active controller fails. Each must get its turn, and `checkers::stops` checks every stop.

mod requester;

use base::{Duration, Instant, Random};
use sim_driver::Crash;

use self::requester::Requester;
use crate::cluster::actors::Clients;
use crate::cluster::checkers::stops::{Ledger, Turn};
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::cluster::stages::ClusterRun;
use crate::cluster::worker::TOPICS_MAX;
use crate::fault::Fault;
use crate::history::Counts;
use crate::runner::{Options, Report};
use crate::violation::{Violation, ensure};

const STEP: Duration = Duration::from_millis(20);
/// Leaves time for the permission of each node to expire once.
const TIMEOUT: Duration = Duration::from_secs(900);

pub(super) fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let plan = &Plan::for_restarts(&random);
    let clients = Clients::new(Ledger::new(plan), random.fork("requesters"), options.planted);
    ClusterRun::of(plan, options, clients).run(|run| {
        run.start_cluster(plan)?;
        let is_ready = run.run_until(TIMEOUT, |it| it.env.image().topics().len() >= TOPICS_MAX)?;
        ensure(is_ready, || "the topics are not created".to_owned())?;
        run.workload.1.state.faults_ended = false;
        let mut rng = random.fork("restarts");
        let failovers = pick(&mut rng, &[0, 1, 2, 4]);
        let mut script = Script { run, plan, rng, failovers, next_failover: Instant::ZERO };
        script.restart_all()?;
        run.end_faults()?;
        run.audit_cluster()?;
        Ok(Counts { safe_stops: plan.members.len() as u64, ..run.stop_cluster(plan)? })
    })
}

struct Script<'a> {
    run: &'a mut ClusterRun<Clients<Ledger>>,
    plan: &'a Plan,
    rng: Random,
    /// The faults of the active controller that are left.
    failovers: u32,
    next_failover: Instant,
}

impl Script<'_> {
    fn restart_all(&mut self) -> Result<(), Violation> {
        let (nodes, deadline) = (0..self.plan.members.len(), self.run.now() + TIMEOUT);
        for node in nodes.clone() {
            self.run.clients().spawn(Requester::new(node, self.plan.brokers()));
        }
        self.next_failover = self.within_ms(2_000);
        while self.ledger().turns.iter().any(|turn| *turn != Turn::Done) {
            let (now, image) = (self.run.now(), self.run.env.image());
            ensure(now < deadline, || {
                format!("a node gets no turn: {}", self.run.clients().describe_clients())
            })?;
            self.ledger().check(now, &image)?;
            nodes.clone().try_for_each(|node| self.advance(node))?;
            if self.failovers > 0 && self.next_failover <= now {
                self.fail_controller()?;
            }
            self.run.run_for(STEP)?;
        }
        Ok(())
    }

    fn advance(&mut self, node: usize) -> Result<(), Violation> {
        let (now, is_running) = (self.run.now(), self.run.env.world.is_running(node));
        let turn = self.ledger().turns[node];
        self.ledger().turns[node] = match turn {
            Turn::Permitted { stop_at } if stop_at <= now && is_running => {
                self.run.begin_stop(node);
                Turn::Stopping
            }
            Turn::Stopping if !is_running => Turn::Stopped { start_at: self.within_ms(2_000) },
            Turn::Stopped { start_at } if start_at <= now => {
                self.run.start(node)?;
                Turn::Done
            }
            other => other,
        };
        Ok(())
    }

    /// A node that is killed loses its permission, so one that has it is only isolated.
    fn fail_controller(&mut self) -> Result<(), Violation> {
        let Some(node) = self.run.active_controller() else { return Ok(()) };
        let (now, down) = (self.run.now(), Duration::from_millis(500 + self.rng.below(4_000)));
        let may_crash = matches!(self.ledger().turns[node], Turn::Waiting | Turn::Done);
        self.run.inject(match may_crash && self.rng.chance(60) {
            true => Fault::Crash { node, after_effects: 0, crash: Crash::Kill, down },
            false => Fault::Isolate(node, down),
        })?;
        self.ledger().on_fault(node, now);
        self.failovers -= 1;
        self.next_failover = self.within_ms(8_000) + down;
        Ok(())
    }

    fn within_ms(&mut self, ms: u64) -> Instant {
        self.run.now() + Duration::from_millis(self.rng.below(ms))
    }

    fn ledger(&mut self) -> &mut Ledger {
        &mut self.run.clients().ledger
    }
}
