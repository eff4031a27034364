//! The incidents of a balancing run, and the state that must follow them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, Random};
use metadata::{Image, Resource};
use sim_driver::{Crash, DirectoryFault};
use telemetry::QuorumReport;

use super::operator::{Configure, Operator};
use crate::cluster::actors::{LatePipeline, Pipeline, Target};
use crate::cluster::checkers::balance::{
    ENABLE, FOLLOWER_RATE, FOLLOWER_REPLICAS, Ledger, REPLACE_AFTER, SETTLE_TIME, broker_resource,
    partitions,
};
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::cluster::requests;
use crate::cluster::stages::ClusterRun;
use crate::cluster::worker::TOPICS_MAX;
use crate::fault::Fault;
use crate::history::Counts;
use crate::node::SECOND_DIRECTORY;
use crate::violation::{Violation, ensure};

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
const CORDONED: &str = "cordoned.log.dirs";
/// A file that leaves a nearly full disk enough room for the writes of a run.
const BALLAST_BYTES: usize = 16 << 20;

type Outcome = Result<(), Violation>;

/// Why a broker or its second directory must become empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    NotAdded,
    Lost,
    Cordoned,
    NearlyFull,
    DirectoryCordoned,
    DirectoryFull,
}

impl Condition {
    fn affects_one_directory(self) -> bool {
        matches!(self, Self::DirectoryCordoned | Self::DirectoryFull)
    }
}

/// What interrupts the moves.
#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Failover,
    Crash,
    Isolation,
    RollingRestart,
    ManualMove,
    SwitchOff,
}

pub(super) struct Script<'a> {
    run: &'a mut ClusterRun<Operator>,
    plan: &'a Plan,
    rng: Random,
    /// At most two brokers have one, so that three can hold replicas.
    conditions: BTreeMap<usize, Condition>,
    /// For the report of a violation, because a run outlasts the end of its trace.
    steps: Vec<String>,
}

impl<'a> Script<'a> {
    pub(super) fn new(run: &'a mut ClusterRun<Operator>, plan: &'a Plan, rng: Random) -> Self {
        let conditions = [3, 4].map(|node| (node, Condition::NotAdded)).into();
        Self { run, plan, rng, conditions, steps: Vec::new() }
    }

    pub(super) fn run(mut self) -> Result<Counts, Violation> {
        self.run_steps().map_err(|it| Violation(format!("{it}; after {}", self.steps.join(", "))))
    }

    fn run_steps(&mut self) -> Result<Counts, Violation> {
        self.start()?;
        for _ in 0..2 + self.rng.below(3) {
            self.change_a_broker()?;
            if self.rng.chance(75) {
                let moves = self.ledger().moves;
                self.run.run_until(REPLACE_AFTER + SETTLE_TIME, |run| {
                    run.workload.0.0.ledger.moves > moves
                })?;
                self.sleep_up_to_ms(500)?;
            }
            if self.rng.chance(75) {
                self.disturb()?;
            }
            if self.rng.chance(60) {
                self.await_balance()?;
            }
        }
        self.restore_all()?;
        self.run.end_faults()?;
        self.run.workload.1.state.faults_ended = false;
        self.await_balance()?;
        self.expect_no_move()?;
        self.run.audit_cluster()?;
        Ok(Counts { balancing_moves: self.ledger().moves, ..self.run.stop_cluster(self.plan)? })
    }

    fn start(&mut self) -> Outcome {
        for node in 0..self.plan.members.len() {
            self.run.add_node(self.plan.node(node));
        }
        self.running_nodes().into_iter().try_for_each(|node| self.run.start(node))?;
        self.await_image("the brokers do not start", |it| it.alive_brokers().count() == 3)?;
        self.run.workload.1.start_workers(&mut self.run.env);
        self.await_image("topics are not created", |it| it.topics().len() >= TOPICS_MAX)?;
        let node = self.rng.below(3) as usize;
        let rate = (broker_resource(id(node)), FOLLOWER_RATE, "40000");
        let list = (Resource::topic("topic0"), FOLLOWER_REPLICAS, "0:4");
        for (resource, key, value) in [rate, list] {
            self.configure(node, resource.clone(), key, value)?;
            self.run.workload.0.0.ledger.throttles.push((resource, key, value));
        }
        self.configure(node, Resource::all_brokers(), ENABLE, "true")
    }

    fn change_a_broker(&mut self) -> Outcome {
        use Condition::{Cordoned, DirectoryCordoned, DirectoryFull, Lost, NearlyFull};
        if self.conditions.len() == 2 {
            let nodes: Vec<usize> = self.conditions.keys().copied().collect();
            let node = pick(&mut self.rng, &nodes);
            return self.restore(node);
        }
        let mut choices = vec![Cordoned, NearlyFull];
        choices.extend(self.conditions.values().all(|it| *it != Lost).then_some(Lost));
        if self.plan.has_second_directory() {
            choices.extend([DirectoryCordoned, DirectoryFull]);
        }
        let (node, condition) = (self.healthy_broker(), pick(&mut self.rng, &choices));
        self.note(format!("n{node} becomes {condition:?}"));
        self.conditions.insert(node, condition);
        match condition {
            Condition::NotAdded | Lost => self.run.crash(node, Crash::Kill),
            Cordoned => self.cordon(node, "*"),
            DirectoryCordoned => self.cordon(node, SECOND_DIRECTORY),
            DirectoryFull => self.run.inject(Fault::Directory(
                node,
                SECOND_DIRECTORY,
                Some(DirectoryFault::Full),
            )),
            NearlyFull => {
                let (disk, ballast) = (self.run.env.world.disk(node), Path::new("/ballast"));
                if disk.peek(ballast).is_none() {
                    disk.install(ballast, &vec![0; BALLAST_BYTES]);
                }
                self.run.inject(Fault::FreeSpace(node, Some(BALLAST_BYTES as u64 / 10)))
            }
        }
    }

    fn restore_all(&mut self) -> Outcome {
        self.plan.brokers().into_iter().try_for_each(|node| self.restore(node))
    }

    fn restore(&mut self, node: usize) -> Outcome {
        let Some(condition) = self.conditions.remove(&node) else { return Ok(()) };
        self.note(format!("n{node} is no longer {condition:?}"));
        match condition {
            Condition::NotAdded | Condition::Lost => self.start_node(node),
            Condition::Cordoned | Condition::DirectoryCordoned => self.cordon(node, ""),
            Condition::NearlyFull => self.run.inject(Fault::FreeSpace(node, None)),
            Condition::DirectoryFull => {
                self.run.inject(Fault::Directory(node, SECOND_DIRECTORY, None))?;
                // It has gone offline if it had no room for a checkpoint.
                self.run.stop(&[node], TIMEOUT)?;
                self.start_node(node)
            }
        }
    }

    fn disturb(&mut self) -> Outcome {
        use Disturbance::{Failover, Isolation, ManualMove, RollingRestart, SwitchOff};
        let choices = [Failover, Failover, Disturbance::Crash, Isolation, ManualMove, ManualMove];
        let disturbance =
            pick(&mut self.rng, &[&choices[..], &[RollingRestart, SwitchOff]].concat());
        let node = self.healthy_broker();
        self.note(format!("{disturbance:?} at n{node}"));
        match disturbance {
            Failover => self.kill_and_restart(self.active_controller().unwrap_or(node)),
            Disturbance::Crash => self.kill_and_restart(node),
            Isolation => {
                let duration = Duration::from_millis(self.rng.below(4_000));
                self.run.inject(Fault::Isolate(node, duration))?;
                self.run.run_for(duration)
            }
            RollingRestart => self.running_nodes().into_iter().try_for_each(|node| {
                self.run.stop(&[node], TIMEOUT)?;
                self.sleep_up_to_ms(1_000)?;
                self.start_node(node)?;
                self.sleep_up_to_ms(2_000)
            }),
            ManualMove => self.move_manually(node),
            SwitchOff => {
                self.configure(node, Resource::all_brokers(), ENABLE, "false")?;
                self.sleep_up_to_ms(6_000)?;
                self.configure(node, Resource::all_brokers(), ENABLE, "true")
            }
        }
    }

    fn kill_and_restart(&mut self, node: usize) -> Outcome {
        self.run.crash(node, Crash::Kill)?;
        self.sleep_up_to_ms(3_000)?;
        self.start_node(node)
    }

    fn start_node(&mut self, node: usize) -> Outcome {
        let before = self.run.env.image().broker(id(node)).map(|it| it.epoch);
        let is_broker = self.plan.members[node].is_broker;
        // Deleting files frees nothing under this fault, so the logs there could never be opened.
        if self.conditions.get(&node) == Some(&Condition::DirectoryFull) {
            self.conditions.remove(&node);
            self.run.inject(Fault::Directory(node, SECOND_DIRECTORY, None))?;
        }
        self.run.start(node)?;
        self.await_image("a broker does not start", |image| {
            let broker = image.broker(id(node));
            !is_broker || broker.is_some_and(|it| it.is_active() && Some(it.epoch) != before)
        })
    }

    /// Replaces a follower of a written partition, also with a broker that is lost, or while the
    /// balancer moves it.
    fn move_manually(&mut self, via: usize) -> Outcome {
        let (image, topic) = (self.run.env.image(), pick(&mut self.rng, &["topic0", "topic1"]));
        let candidates: Vec<_> = partitions(&image).filter(|it| &*it.0.name == topic).collect();
        let (_, index, partition) = pick(&mut self.rng, &candidates);
        let others = image.brokers().keys().copied().filter(|it| !partition.has_replica(*it));
        let others: Vec<NodeId> = others.collect();
        if others.is_empty() {
            return Ok(());
        }
        let mut target = partition.replicas.clone();
        target.retain(|it| !partition.removing_replicas.contains(it));
        target[1] = pick(&mut self.rng, &others);
        let nodes: Vec<usize> = target.iter().map(|it| it.0 as usize - 1).collect();
        let request = requests::reassign(topic, index.0 as usize, &nodes);
        let clients = &mut self.run.workload.0.0;
        clients.ledger.manual.insert((Arc::from(topic), index, target));
        clients.spawn(LatePipeline(Some(Pipeline::new(Target::Node(via), 0, &request))));
        self.await_operator()
    }

    /// Restores the brokers if the balancer cannot help.
    fn await_balance(&mut self) -> Outcome {
        let began = self.run.now();
        while let Err(violation) = self.check_outcome() {
            let waited = self.run.now().since(began);
            ensure(waited < TIMEOUT, || {
                let reports: Vec<_> = self.reports().filter_map(|it| it.balancer.clone()).collect();
                format!("not balanced: {violation}; {:?}; {reports:?}", self.conditions)
            })?;
            if waited > 2 * REPLACE_AFTER && self.needs_operator() {
                self.restore_all()?;
            }
            self.run.run_for(POLL)?;
        }
        Ok(())
    }

    fn needs_operator(&self) -> bool {
        let image = self.run.env.image();
        let is_offline =
            |node: usize| image.broker(id(node)).is_some_and(|it| it.directories.len() < 2);
        let mut full = self.conditions.iter().filter(|it| *it.1 == Condition::DirectoryFull);
        self.ledger().needs_operator() || full.any(|it| is_offline(*it.0))
    }

    fn check_outcome(&self) -> Outcome {
        let (image, mut open) = (self.run.env.image(), self.plan.brokers());
        open.retain(|node| self.conditions.get(node).is_none_or(|it| it.affects_one_directory()));
        for (&node, &condition) in &self.conditions {
            let disk = self.run.env.world.peek_disk(node);
            let is_empty = match condition.affects_one_directory() {
                false => partitions(&image).all(|it| !it.2.has_replica(id(node))),
                true => disk.files().iter().filter_map(|it| it.to_str()).all(|path| {
                    !path.starts_with(&format!("{SECOND_DIRECTORY}/topic"))
                        || path.contains("-stray")
                }),
            };
            ensure(is_empty, || format!("n{node} is {condition:?} and still has data"))?;
        }
        self.ledger().check_balanced(&open.into_iter().map(id).collect::<Vec<_>>())
    }

    /// The workers keep writing, at different rates.
    fn expect_no_move(&mut self) -> Outcome {
        // A plan can pass through a balanced state before its last move.
        self.run.run_for(5 * POLL)?;
        self.await_balance()?;
        let moves = self.ledger().moves;
        self.run.run_for(SETTLE_TIME + 10 * POLL)?;
        ensure(self.ledger().moves == moves, || "a balanced cluster has made a move".to_owned())
    }

    fn note(&mut self, step: String) {
        tracing::info!(step);
        self.run.env.world.note(format_args!("step {step}"), &[]);
        self.steps.push(format!("{step} ({:.1?})", self.run.now().since(Instant::ZERO)));
    }

    fn cordon(&mut self, node: usize, directories: &'static str) -> Outcome {
        self.configure(node, broker_resource(id(node)), CORDONED, directories)
    }

    fn configure(
        &mut self,
        node: usize,
        resource: Resource,
        key: &'static str,
        value: &'static str,
    ) -> Outcome {
        self.run.workload.0.0.spawn(Configure { node, resource, key, value });
        self.await_operator()
    }

    fn await_operator(&mut self) -> Outcome {
        let is_done = self.run.run_until(TIMEOUT, |run| run.workload.0.0.is_idle())?;
        ensure(is_done, || format!("no progress: {}", self.run.workload.0.0.describe_clients()))
    }

    fn await_image(&mut self, failure: &str, holds: impl Fn(&Image) -> bool) -> Outcome {
        ensure(self.run.run_until(TIMEOUT, |run| holds(&run.env.image()))?, || failure.to_owned())
    }

    fn sleep_up_to_ms(&mut self, ms: u64) -> Outcome {
        self.run.run_for(Duration::from_millis(self.rng.below(ms)))
    }

    fn healthy_broker(&mut self) -> usize {
        let mut brokers = self.plan.brokers();
        brokers.retain(|node| !self.conditions.contains_key(node));
        pick(&mut self.rng, &brokers)
    }

    fn running_nodes(&self) -> Vec<usize> {
        let is_down = |it: &Condition| matches!(it, Condition::NotAdded | Condition::Lost);
        let nodes = 0..self.plan.members.len();
        nodes.filter(|node| !self.conditions.get(node).is_some_and(is_down)).collect()
    }

    fn active_controller(&self) -> Option<usize> {
        let leader = self.reports().find_map(|it| it.raft.as_ref()?.leader)?;
        self.running_nodes().into_iter().find(|node| id(*node) == leader)
    }

    /// Only every second node publishes reports.
    fn reports(&self) -> impl Iterator<Item = Arc<QuorumReport>> {
        let nodes = self.running_nodes().into_iter();
        nodes.flat_map(|node| self.run.env.world.reports(node)).filter_map(|it| it.downcast().ok())
    }

    fn ledger(&self) -> &Ledger {
        self.run.workload.0.0.ledger()
    }
}

fn id(node: usize) -> NodeId {
    NodeId(node as i32 + 1)
}
