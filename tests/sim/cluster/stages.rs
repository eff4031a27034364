//! The stages that the scripts of all clusters share: start, incidents, audit and shutdown.

use base::{Duration, Random};
use metadata::Image;
use node::Message;
use telemetry::QuorumReport;

use crate::cluster::actors::Clients;
use crate::cluster::checkers::resources::Resources;
use crate::cluster::checkers::{overload, replicas};
use crate::cluster::incidents::{self, Action, Script};
use crate::cluster::logs;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::traffic::Traffic;
use crate::history::Counts;
use crate::runner::{Options, Runner, TICK};
use crate::violation::{Violation, ensure};
use crate::workload::Workload;

/// How long a cluster may take to recover after the faults.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(90);
/// The limit for each fault-free stage of a workload of actors.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A backstop: `checkers::deadlines` limits each request of a burst.
const BURST_TIMEOUT: Duration = Duration::from_secs(86_400);

/// A cluster with the workload `W` beside its [`Traffic`].
pub(crate) type ClusterRun<W> = Runner<(W, Traffic)>;

impl<W: Workload<Message>> Runner<W> {
    /// Formats the nodes of a plan, and starts them at different times.
    pub(crate) fn start_nodes(&mut self, plan: &Plan) {
        for node in 0..plan.members.len() {
            self.add_node(plan.node(node));
            let delay = Duration::from_millis(self.env.random.below(300));
            self.schedule_start(delay, node);
        }
    }

    /// The running node that a report names as the leader. Only every second node publishes any.
    pub(crate) fn active_controller(&self) -> Option<usize> {
        let world = &self.env.world;
        let running = || (0..self.node_count()).filter(|node| world.is_running(*node));
        let reports = running().flat_map(|node| world.reports(node));
        let mut reports = reports.filter_map(|it| it.downcast::<QuorumReport>().ok());
        let leader = reports.find_map(|it| it.raft.as_ref()?.leader)?;
        running().find(|node| *node as i32 + 1 == leader.0)
    }

    /// Stops the brokers first, because a controlled shutdown needs the controllers.
    pub(crate) fn stop_nodes(&mut self, plan: &Plan) -> Result<(), Violation> {
        let (controllers, brokers): (Vec<usize>, Vec<usize>) =
            (0..plan.members.len()).partition(|node| plan.members[*node].is_controller);
        self.stop(&brokers, SHUTDOWN_TIMEOUT)?;
        self.stop(&controllers, SHUTDOWN_TIMEOUT)
    }
}

impl<W: Workload<Message>> ClusterRun<W> {
    pub(crate) fn of(plan: &Plan, options: Options, workload: W) -> Self {
        let traffic = Traffic::new(plan, Random::new(options.seed).fork("load"));
        let mut run =
            Self::new(options, plan.faults.clone(), plan.limits.lane_slots, (workload, traffic));
        run.workload.1.rejoins.watch(&mut run.env);
        run
    }

    /// Starts the nodes and the workers. Only [`Focus::Faults`] does not wait until they work.
    pub(crate) fn start_cluster(&mut self, plan: &Plan) -> Result<(), Violation> {
        self.start_nodes(plan);
        self.workload.1.start_workers(&mut self.env);
        if plan.focus == Focus::Faults { Ok(()) } else { self.await_progress() }
    }

    /// Runs the faults and bursts of the seed's focus, and then ends the faults.
    pub(crate) fn run_incidents(&mut self, plan: &Plan) -> Result<(), Violation> {
        self.workload.1.state.faults_ended = false;
        let mut rng = self.env.random.fork("incidents");
        for _ in 0..incidents::count(plan.focus, &mut rng) {
            let before = self.env.image();
            let script = Script::draw(plan, &before, &self.traffic().state, &mut rng);
            for &(delay, action) in script.actions() {
                match action {
                    Action::Fault(fault) => self.schedule(delay, fault),
                    Action::Burst(burst) => self.workload.1.schedule(&mut self.env, delay, burst),
                }
            }
            self.run_for(script.length())?;
            if plan.focus == Focus::Overload {
                self.await_bursts()?;
                overload::check_metadata(&before, &self.env.image())?;
            }
        }
        self.end_faults()
    }

    /// Reads everything back, waits until the cluster is idle, and compares its replicas.
    pub(crate) fn audit_cluster(&mut self) -> Result<(), Violation> {
        self.await_bursts()?;
        self.await_progress()?;
        // Reads again from the start, on the current leaders.
        self.await_progress()?;
        self.traffic().load.check_stored(&self.traffic().state)?;
        self.await_idle()?;
        let image = self.env.image();
        replicas::check(&mut self.env.world, &image, &self.workload.1.state)
    }

    /// Stops the nodes, compares their metadata logs, and returns the counts of the traffic.
    pub(crate) fn stop_cluster(&mut self, plan: &Plan) -> Result<Counts, Violation> {
        self.stop_nodes(plan)?;
        let nodes = self.node_count();
        logs::compare(&mut self.env.world, nodes)?;
        let snapshots = logs::compare_snapshots(&mut self.env.world, nodes)?;
        Ok(Counts { snapshots, ..self.traffic().counts() })
    }

    fn traffic(&self) -> &Traffic {
        &self.workload.1
    }

    fn await_bursts(&mut self) -> Result<(), Violation> {
        let is_idle = self.run_until(BURST_TIMEOUT, |run| run.traffic().load.is_idle())?;
        ensure(is_idle, || "a burst does not end".to_owned())
    }

    /// Waits until every worker has succeeded again.
    pub(crate) fn await_progress(&mut self) -> Result<(), Violation> {
        self.workload.1.reset_progress();
        self.run_until(RECOVERY_TIMEOUT, |run| run.traffic().stalled_worker().is_none())?;
        let stalled = self.traffic().stalled_worker();
        ensure(stalled.is_none(), || format!("the cluster does not recover: {stalled:?}"))
    }

    /// Disconnects the last clients, and waits for resources to be released and metadata to settle.
    fn await_idle(&mut self) -> Result<(), Violation> {
        self.workload.1.stop_workers(&mut self.env);
        let mut resources = Resources::new(&self.env.world, self.node_count());
        while !resources.are_released(&self.env.world)? {
            self.run_for(TICK)?;
        }
        self.run_until(RECOVERY_TIMEOUT, |run| run.traffic().quiet.is_quiet(run.now()))?;
        self.traffic().quiet.check(self.now())
    }
}

impl<L> ClusterRun<Clients<L>> {
    pub(crate) fn clients(&mut self) -> &mut Clients<L> {
        &mut self.workload.0
    }

    /// Waits until `is_done`, which is evaluated after each event.
    pub(crate) fn await_clients(
        &mut self,
        failure: &str,
        is_done: impl Fn(&Clients<L>) -> bool,
    ) -> Result<(), Violation> {
        let is_done = self.run_until(STAGE_TIMEOUT, |run| is_done(&run.workload.0))?;
        ensure(is_done, || format!("{failure}: {}", self.clients().describe_clients()))
    }

    /// Waits until a check passes that is too slow to run after each event.
    pub(crate) fn poll_clients(
        &mut self,
        check: impl Fn(&Clients<L>, &Image) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let deadline = self.now() + STAGE_TIMEOUT;
        while let Err(violation) = check(&self.workload.0, &self.env.image()) {
            ensure(self.now() < deadline, || {
                format!("{violation}; clients: {}", self.clients().describe_clients())
            })?;
            self.run_for(TICK * 10)?;
        }
        Ok(())
    }
}
