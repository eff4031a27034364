//! The script for a cluster of one node: random operations under faults, then an audit before and
//! after a last restart.

use base::{Duration, Random};
use sim_driver::Crash;

use crate::history::History;
use crate::node::Node;
use crate::operations::{ClientPlan, NODE, Operation, Operations};
use crate::runner::{Options, Report, Runner};
use crate::scenario::{DiskFault, Scenario};
use crate::violation::{Violation, ensure};

/// The limit for a connection, a response or a graceful shutdown after the faults.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type SingleRun<N> = Runner<Operations, N>;

/// Runs one seed.
pub fn run<N: Node>(make_node: impl FnOnce(&Scenario) -> N, options: Options) -> Report {
    let (scenario, history) = Scenario::draw(&Random::new(options.seed), N::HAS_ALL_APIS);
    SingleRun::of(make_node(&scenario), &scenario, history, options).run(|run| {
        run.run_faults(&scenario)?;
        run.audit()?;
        match scenario.last_crash {
            Some(crash) => run.crash(NODE, crash)?,
            None => run.shut_down()?,
        }
        run.start(NODE)?;
        run.audit()?;
        Ok(run.workload.history.counts)
    })
}

impl<N: Node> SingleRun<N> {
    /// A formatted node that is not running, and no clients.
    pub(crate) fn of(node: N, scenario: &Scenario, history: History, options: Options) -> Self {
        let workload = Operations::new(History { planted: options.planted, ..history });
        let mut run = Self::new(options, scenario.faults.clone(), N::LANE_SLOTS, workload);
        run.add_node(node);
        run
    }

    fn run_faults(&mut self, scenario: &Scenario) -> Result<(), Violation> {
        self.restart_after_failure = scenario.restart_after_failure;
        self.start(NODE)?;
        self.workload.start(&mut self.env, &scenario.clients);
        for &(delay, fault) in &scenario.schedule {
            self.schedule(delay, fault);
        }
        self.run_for(scenario.length)?;
        self.end_faults()?;
        self.run_until(TIMEOUT, |run| run.workload.pending().is_none())?;
        let pending = self.workload.pending();
        ensure(pending.is_none(), || format!("no response after the faults: {pending:?}"))?;
        // After a disk error, logs may be offline and the page cache is undefined.
        if scenario.disk_fault != DiskFault::None {
            self.crash(NODE, Crash::PowerLoss)?;
        }
        // Until here the node may still have been exiting because of an earlier error.
        self.restart_after_failure = None;
        self.start(NODE)
    }

    pub(crate) fn shut_down(&mut self) -> Result<(), Violation> {
        self.stop(&[NODE], TIMEOUT)
    }

    /// Connects a user that only the script drives.
    pub(crate) fn auditor(&mut self) -> Result<usize, Violation> {
        let user = self.workload.add_user(ClientPlan::default());
        let deadline = self.now() + TIMEOUT;
        while !self.is_connected(user) {
            ensure(self.now() < deadline, || "the node accepts no connection".to_owned())?;
            let client = &mut self.workload.users[user].client;
            if client.socket().is_none() {
                client.connect(&mut self.env.world, NODE);
            }
            self.run_until(Duration::from_millis(10), |run| run.is_connected(user))?;
        }
        Ok(user)
    }

    /// Sends an operation and waits for its response, which is checked.
    pub(crate) fn execute(&mut self, user: usize, operation: Operation) -> Result<(), Violation> {
        self.execute_or_crash(user, operation)?;
        ensure(self.exit(NODE).is_none(), || format!("the node exited: {:?}", self.exit(NODE)))
    }

    /// Like [`Self::execute`], but the node may crash instead of responding.
    pub(crate) fn execute_or_crash(
        &mut self,
        user: usize,
        operation: Operation,
    ) -> Result<(), Violation> {
        let failure = format!("the node does not respond to {operation:?}");
        ensure(self.is_connected(user), || format!("an auditor was disconnected: {failure}"))?;
        self.workload.send(&mut self.env.world, user, operation);
        let is_over = self.run_until(TIMEOUT, |run| {
            let is_idle = run.workload.users[user].client.in_flight() == 0;
            run.exit(NODE).is_some() || run.is_connected(user) && is_idle
        })?;
        ensure(is_over, || failure)
    }

    fn is_connected(&self, user: usize) -> bool {
        self.workload.users[user].client.peer().is_some()
    }
}
