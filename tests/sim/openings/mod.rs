//! The workload of opening logs: topics are created, deleted and reassigned while brokers recover
//! slowly or stop, and producers without retries write to them at once.

mod client;

use base::{Duration, NodeId, Random};
use sim_driver::{Crash, Delay, DirectoryFault, FaultPlan};

use self::client::Client;
use crate::cluster::limits::{self, pick};
use crate::fault::Fault;
use crate::history::Counts;
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode};
use crate::runner::{Options, Report, Runner};
use crate::scripted::{Cluster, Connections};
use crate::violation::Violation;

const ROUNDS: usize = 3;
/// A topic with a replica on every broker, and the directory of its log.
const KEPT: (&str, &str) = ("kept", "/data/kept-0");
/// A read of a slow recovery takes much longer than a write may wait.
const SLOW_READ_US: u64 = 10_000_000;
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// What happens to a broker in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scene {
    /// Nothing. The topics change while it is busy.
    Busy,
    /// The topics change while it recovers slowly from a kill.
    Recovery,
    /// It restarts just after the topics have changed.
    Restart {
        /// Whether it is killed, instead of stopped.
        is_killed: bool,
        /// Whether the other brokers are down meanwhile.
        is_alone: bool,
    },
}

#[derive(Debug)]
struct Plan {
    members: Vec<NodeSpec>,
    faults: FaultPlan,
    limits: NodeLimits,
    /// The partitions of the large topics.
    partitions: usize,
    /// Each scene, with the broker that it concerns.
    rounds: [(Scene, usize); ROUNDS],
}

/// Runs one seed.
pub fn run(options: Options) -> Report {
    run_plan(options, Plan::draw(&Random::new(options.seed)))
}

/// Runs one seed with the same scene in every round, without random faults and with default sizes.
pub fn run_scene(options: Options, scene: Scene) -> Report {
    let plan = Plan::draw(&Random::new(options.seed));
    let rounds = plan.rounds.map(|(_, broker)| (scene, broker));
    let (faults, limits) = (FaultPlan::fault_free(), NodeLimits::default());
    run_plan(options, Plan { faults, limits, rounds, partitions: 200, ..plan })
}

/// The nodes, faults and scenes of a seed.
pub fn describe(seed: u64) -> String {
    format!("{:?}", Plan::draw(&Random::new(seed)))
}

fn run_plan(options: Options, plan: Plan) -> Report {
    let random = Random::new(options.seed);
    let (faults, client) = (plan.faults.clone(), Connections::default());
    let mut runner = Runner::new(options, faults, plan.limits.lane_slots, client);
    for index in 0..plan.members.len() {
        let settings = [("auto.leader.rebalance.enable", "false".to_owned())];
        let node = RealNode::new(&plan.members, index, &[FIRST_DIRECTORY], settings);
        let moves = limits::shard_move_interval(&random);
        runner.add_node(node.with_limits(plan.limits).with_shard_moves(moves));
    }
    Cluster { runner }.run(|cluster| {
        cluster.start_all(plan.brokers());
        let client = Client::new(cluster, plan.brokers());
        Script { client, plan: &plan, random: random.fork("changes"), moved: None }.run()
    })
}

impl Plan {
    fn draw(random: &Random) -> Self {
        let rng = &mut random.fork("openings");
        let brokers = pick(rng, &[2, 3]);
        let broker =
            |_| NodeSpec { data_shards: pick(rng, &[1, 2, 4]), ..NodeSpec::new(true, false) };
        let members = (0..brokers).map(broker).chain([NodeSpec::new(false, true)]).collect();
        let mut faults = match rng.chance(50) {
            true => FaultPlan::fault_free(),
            false => FaultPlan::randomized(&mut random.fork("faults")),
        };
        // The client does not retry.
        faults.network.resets_per_million = 0;
        let round = |_| {
            let restart = Scene::Restart { is_killed: rng.chance(30), is_alone: rng.chance(60) };
            (pick(rng, &[Scene::Busy, Scene::Recovery, restart]), rng.below(brokers) as usize)
        };
        let rounds = std::array::from_fn(round);
        let limits = NodeLimits { tuning: limits::tuning(random), ..NodeLimits::default() };
        Self { members, faults, limits, partitions: pick(rng, &[10, 60, 150]), rounds }
    }

    fn brokers(&self) -> usize {
        self.members.len() - 1
    }
}

struct Script<'a> {
    client: Client<'a>,
    plan: &'a Plan,
    random: Random,
    /// The topic that is being reassigned in this round.
    moved: Option<String>,
}

impl Script<'_> {
    fn run(mut self) -> Result<Counts, Violation> {
        self.client.create(KEPT.0, 1, 0);
        for (round, (scene, broker)) in self.plan.rounds.into_iter().enumerate() {
            self.client.write(KEPT.0, 0)?;
            match scene {
                Scene::Busy => self.change_topics(round)?,
                Scene::Recovery => self.recover(round, broker)?,
                Scene::Restart { is_killed, is_alone } => {
                    self.restart(round, broker, is_killed, is_alone)?;
                }
            }
            (0..self.plan.brokers()).for_each(|node| self.client.cluster.start(node));
            self.client.await_full_isrs()?;
            if let Some(topic) = self.moved.take() {
                self.client.write(&topic, 0)?;
            }
            self.client.audit()?;
            self.client.delete("large");
        }
        Ok(self.client.counts)
    }

    /// Creates a large topic and a small one, whose logs queue behind those of the first.
    fn change_topics(&mut self, round: usize) -> Result<(), Violation> {
        let (small, partitions) = (format!("small-{round}"), self.plan.partitions);
        self.client.keep_busy(1_200);
        self.client.create("large", partitions, 0);
        if self.random.chance(30) {
            self.client.delete("large");
            self.client.create("large", partitions, 0);
        }
        self.client.create(&small, 1, self.random.below(3) as usize);
        self.client.write(&small, 0)?;
        for _ in 0..3 {
            self.client.write("large", self.random.below(partitions as u64) as i32)?;
        }
        if self.random.chance(50) {
            let first = self.random.below(self.plan.brokers() as u64) as usize;
            let count = self.plan.brokers() - 1;
            let replicas = Vec::from_iter((0..count).map(|it| (first + it) % self.plan.brokers()));
            self.client.reassign(&small, &replicas);
            self.moved = Some(small);
        }
        Ok(())
    }

    fn recover(&mut self, round: usize, broker: usize) -> Result<(), Violation> {
        let id = NodeId(broker as i32 + 1);
        let state = |it: &Cluster| it.image().broker(id).map(|it| (it.epoch, it.fenced));
        let before = state(self.client.cluster).map(|(epoch, _)| (epoch, true));
        self.crash(broker)?;
        self.client.cluster.wait_until("the broker is fenced", |it| state(it) == before);
        let slow = DirectoryFault::SlowReads(Delay::us(SLOW_READ_US, 0));
        self.client.cluster.runner.inject(Fault::Directory(broker, KEPT.1, Some(slow)))?;
        self.client.cluster.start(broker);
        self.client.cluster.wait_until("it has registered again", |it| state(it) > before);
        self.change_topics(round)?;
        self.client.cluster.runner.inject(Fault::Directory(broker, KEPT.1, None))
    }

    fn restart(
        &mut self,
        round: usize,
        broker: usize,
        is_killed: bool,
        is_alone: bool,
    ) -> Result<(), Violation> {
        for other in (0..self.plan.brokers()).filter(|it| is_alone && *it != broker) {
            self.client.cluster.runner.stop(&[other], STOP_TIMEOUT)?;
        }
        self.change_topics(round)?;
        let id = NodeId(broker as i32 + 1);
        let epoch = |it: &Cluster| it.image().broker(id).filter(|it| !it.fenced).map(|it| it.epoch);
        let before = epoch(self.client.cluster);
        match is_killed {
            true => self.crash(broker)?,
            false => self.client.cluster.runner.stop(&[broker], STOP_TIMEOUT)?,
        }
        self.client.cluster.start(broker);
        self.client.cluster.wait_until("it is unfenced again", |it| epoch(it) > before);
        self.client.await_leaders("large")?;
        self.client.write("large", self.plan.partitions as i32 - 1)
    }

    fn crash(&mut self, broker: usize) -> Result<(), Violation> {
        self.client.counts.crashes += 1;
        self.client.cluster.runner.crash(broker, Crash::Kill)
    }
}
