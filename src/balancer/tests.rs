//! Whole runs of the planner and the execution in seeded clusters that have missing racks, failed
//! disks, dead brokers, offline partitions and moves in progress. `BALANCER_SEEDS` sets their
//! number.

use base::{
    Duration, Instant, NodeId, PartitionIndex, Random, SortedMap, SortedSet, TopicPartition,
};

use crate::execution::{
    Action, ClusterView, ConfigChange, ConfigResource, Execution, Limits, Owner, PartitionState,
    ReplicaLog, Task,
};
use crate::{Broker, Cluster, Goals, Partition, Replica, Space, Topic, plan};

const STEP: Duration = Duration::from_secs(5);
const STALL_LIMIT: Duration = Duration::from_secs(60);
const STEPS_MAX: usize = 1_000;
const PLANS_MAX: usize = 10;

struct World {
    random: Random,
    now: Instant,
    steps: usize,
    brokers: Vec<Broker>,
    partitions: SortedMap<TopicPartition, PartitionState>,
    lost: SortedSet<(TopicPartition, NodeId)>,
    configs: SortedMap<(ConfigResource, String), String>,
    /// Whether anything prevents a plan from completing, apart from one dead broker that leaves.
    is_troubled: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (count, is_troubled) = (5 + random.below(3) as i32, random.chance(75));
        let racks = if is_troubled { random.below(4) as i32 } else { 0 };
        let brokers = Vec::from_iter((0..count).map(|id| Broker {
            id: NodeId(id),
            rack: (racks > 0 && !random.chance(10)).then(|| (id % racks).to_string().into()),
            ..Broker::default()
        }));
        let (partitions, lost, configs) = Default::default();
        let now = Instant::ZERO;
        let mut world =
            Self { random, now, steps: 0, brokers, partitions, lost, configs, is_troubled };
        (0..4).for_each(|number| world.add_topic(number));
        for broker in &mut world.brokers {
            broker.is_down = world.random.chance(if broker.id.0 == 0 { 60 } else { 5 })
                && (is_troubled || broker.id.0 == 0);
        }
        world.update_isrs();
        world
    }

    fn add_topic(&mut self, number: usize) {
        let (width, min_isr) = match self.is_troubled {
            true => (1 + self.random.below(3) as usize, 1 + self.random.below(3) as usize),
            false => (3, 2),
        };
        for index in 0..1 + self.random.below(6) as i32 {
            let topic = format!("t{number}").into();
            let name = TopicPartition { topic, partition: PartitionIndex(index) };
            let replicas = self.pick(width);
            let (isr, leader, adding, removing) = (replicas.clone(), replicas[0], vec![], vec![]);
            let mut state = PartitionState { replicas, adding, removing, isr, leader, min_isr };
            if self.is_troubled && state.replicas.contains(&NodeId(1)) && self.random.chance(15) {
                self.lost.insert((name.clone(), NodeId(1)));
            }
            if self.random.chance(20) {
                reassign(&mut state, self.pick(width));
            }
            self.partitions.insert(name, state);
        }
    }

    /// The last broker is new.
    fn pick(&mut self, count: usize) -> Vec<NodeId> {
        let mut free = Vec::from_iter(self.brokers.iter().rev().skip(1).map(|it| it.id));
        (0..count).map(|_| free.remove(self.random.below(free.len() as u64) as usize)).collect()
    }

    /// Replicas leave and join their ISRs, and reassignments complete by the controller's rule.
    fn update_isrs(&mut self) {
        for (name, it) in self.partitions.iter_mut() {
            let works = |id: &NodeId| {
                !self.brokers[id.0 as usize].is_down && !self.lost.contains(&(name.clone(), *id))
            };
            it.isr.retain(works);
            let behind = it.replicas.iter().find(|id| works(id) && !it.isr.contains(id));
            it.isr.extend(behind.filter(|_| !it.isr.is_empty() && self.random.chance(70)));
            let mut unmoved = it.clone();
            reassign(&mut unmoved, it.origin());
            if it.is_reassigning() && it.awaited().is_empty() {
                (it.replicas, it.adding, it.removing) = (it.target(), Vec::new(), Vec::new());
            }
            it.isr.retain(|id| it.replicas.contains(id));
            if !it.isr.contains(&it.leader) {
                it.leader = it.isr.first().copied().unwrap_or(NodeId::NONE);
            }
            assert!(
                is_writable(it) || it.is_reassigning() || !is_writable(&unmoved),
                "the end of a move has harmed {it:?}"
            );
        }
        self.lost.retain(|(name, id)| self.partitions[name].replicas.contains(id));
    }

    fn model(&self, owner: Owner) -> Cluster {
        let mut topics = SortedMap::<_, Vec<Partition>>::new();
        for (name, it) in self.partitions.iter() {
            let is_lost = |id| self.lost.contains(&(name.clone(), id));
            let replica = |broker| Replica { broker, directory: None, is_lost: is_lost(broker) };
            topics.entry(name.topic.clone()).or_default().push(Partition {
                index: name.partition,
                replicas: it.target().into_iter().map(replica).collect(),
                size_bytes: 100,
                is_pinned: it.is_reassigning(),
                is_offline: it.leader == NodeId::NONE,
                is_confined: owner == Owner::Controller && it.is_harmed_by_a_copy(),
            });
        }
        let topic = |(name, partitions)| Topic { name, partitions, replication_factor: None };
        Cluster { brokers: self.brokers.clone(), topics: topics.into_iter().map(topic).collect() }
    }

    /// Plans until nothing is left, as `decommission` does. The error is the reason of a failure.
    fn run(&mut self, owner: Owner, goals: &Goals) -> Result<(), String> {
        let mut execution = Execution::new(owner, Limits::default());
        for _ in 0..PLANS_MAX {
            let plan = plan(self.model(owner), goals.clone()).map_err(|it| it.to_string())?;
            let moving = Vec::from_iter(self.moving());
            if plan.moves.is_empty() && moving.is_empty() {
                let lost = plan.lost.first().map(|it| format!("{} has a lost replica", it.0));
                return plan.shortfall.map(|it| it.to_string()).or(lost).map_or(Ok(()), Err);
            }
            for name in moving {
                let task = Task::in_progress(self, name.clone(), &self.partitions[&name]);
                execution.adopt(self.now, task);
            }
            execution.submit(plan.moves.into_iter().map(|it| Task {
                partition: it.partition,
                from: it.from,
                to: it.to,
                directories: Vec::new(),
                bytes: it.size_bytes,
            }));
            self.execute(owner, goals, &mut execution)?;
        }
        panic!("the plans do not cease");
    }

    fn execute(
        &mut self,
        owner: Owner,
        goals: &Goals,
        execution: &mut Execution,
    ) -> Result<(), String> {
        loop {
            (self.now, self.steps) = (self.now + STEP, self.steps + 1);
            assert!(self.steps < STEPS_MAX, "the run does not end: {execution:?}");
            self.disturb();
            self.update_isrs();
            execution.revert_moves_to(self.now, self, &goals.drain, self.moving());
            for action in execution.step(self.now, self) {
                self.perform(owner, goals, action);
            }
            if let Some(reason) = execution.failure(self.now, STALL_LIMIT) {
                return Err(reason);
            } else if execution.is_finished() {
                return Ok(());
            }
        }
    }

    /// A broker dies, or an operator raises a minimum ISR.
    fn disturb(&mut self) {
        if self.is_troubled && self.random.chance(2) {
            let index = self.random.below(self.brokers.len() as u64);
            self.brokers[index as usize].is_down = true;
        } else if self.is_troubled && self.random.chance(10) {
            let first_topic = self.partitions.iter_mut().filter(|it| &*it.0.topic == "t0");
            first_topic.for_each(|it| it.1.min_isr = 3);
        }
    }

    fn perform(&mut self, owner: Owner, goals: &Goals, action: Action) {
        let (name, to) = match action {
            Action::Configure(resource, key, ConfigChange::Set(value)) => {
                self.configs.insert((resource, key.to_owned()), value);
                return;
            }
            Action::Configure(resource, key, ConfigChange::Delete) => {
                self.configs.remove(&(resource, key.to_owned()));
                return;
            }
            Action::Elect(name) => {
                let state = self.partitions.get_mut(&name).unwrap();
                state.leader = state.replicas[0];
                return;
            }
            Action::MoveToDirectory(..) => unreachable!("each broker has one directory"),
            Action::CancelReassignment(name) => (name.clone(), self.partitions[&name].origin()),
            Action::Reassign(name, to) => (name, to),
        };
        let state = self.partitions.get_mut(&name).unwrap();
        let was_writable = is_writable(state);
        reassign(state, to);
        assert!(is_writable(state) || !was_writable || owner == Owner::Command, "{state:?}");
        let mut remaining = self.brokers.iter().filter(|it| !goals.drain.contains(&it.id));
        let uses_racks = remaining.any(|it| it.rack.is_some());
        for added in state.adding.iter().map(|id| &self.brokers[id.0 as usize]) {
            assert!(state.leader != NodeId::NONE && !added.is_down, "{state:?}");
            assert!(added.rack.is_some() || !uses_racks, "{state:?}");
        }
    }

    fn moving(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.iter().filter(|it| it.1.is_reassigning()).map(|it| it.0.clone())
    }
}

impl ClusterView for World {
    fn brokers(&self) -> Vec<NodeId> {
        self.brokers.iter().map(|it| it.id).collect()
    }

    fn is_alive(&self, broker: NodeId) -> bool {
        !self.brokers[broker.0 as usize].is_down
    }

    fn partition(&self, name: &TopicPartition) -> Option<PartitionState> {
        self.partitions.get(name).cloned()
    }

    fn below_min_isr(&self) -> Option<TopicPartition> {
        self.partitions.iter().find(|it| it.1.is_below_min_isr()).map(|it| it.0.clone())
    }

    fn log(&self, name: &TopicPartition, broker: NodeId) -> Option<ReplicaLog> {
        let log = ReplicaLog { directory: "/data".into(), bytes: 100, future_bytes: None };
        self.partitions[name].isr.contains(&broker).then_some(log)
    }

    fn spaces(&self, _: NodeId, _: Option<&str>) -> Vec<Space> {
        Vec::new()
    }

    fn config(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.configs.get(&(resource.clone(), key.to_owned())).map(String::as_str)
    }
}

/// The leader's rule for `acks=all`.
fn is_writable(it: &PartitionState) -> bool {
    it.leader != NodeId::NONE && it.isr.len() >= it.min_isr.min(it.replicas.len())
}

fn reassign(state: &mut PartitionState, to: Vec<NodeId>) {
    let from = state.origin();
    state.adding = to.iter().copied().filter(|it| !from.contains(it)).collect();
    state.removing = from.into_iter().filter(|it| !to.contains(it)).collect();
    state.replicas = [to, state.removing.clone()].concat();
    state.isr.retain(|it| state.replicas.contains(it));
}

fn run_seed(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    let owner = if world.random.chance(50) { Owner::Controller } else { Owner::Command };
    let drains = world.brokers[0].is_down || world.random.chance(50);
    let goals = Goals {
        drain: Vec::from_iter(drains.then_some(NodeId(0))),
        repair: world.brokers(),
        balance: !drains || owner == Owner::Controller,
        balance_leaders: true,
        is_best_effort: owner == Owner::Controller,
        ..Goals::default()
    };
    let result = world.run(owner, &goals);
    assert!(result.is_ok() || world.is_troubled, "{result:?}");
    if result.is_ok() {
        let mut replicas = world.partitions.values().flat_map(|it| &it.replicas);
        assert!(replicas.all(|it| !goals.drain.contains(it)));
        assert!(world.lost.is_empty() && world.configs.is_empty());
    }
    result
}

#[test]
fn every_run_ends_and_none_by_the_controller_makes_a_partition_unwritable() {
    let mut outcomes = Vec::new();
    for seed in 0..std::env::var("BALANCER_SEEDS").map_or(1_000, |it| it.parse().unwrap()) {
        let result = std::panic::catch_unwind(|| run_seed(seed));
        let result = result.unwrap_or_else(|_| panic!("seed {seed}"));
        outcomes.push(result.err().unwrap_or("done".to_owned()));
    }
    for outcome in [
        "done",
        "has no broker.rack",
        "has a lost replica",
        "is down",
        "has no leader",
        "is below its minimum ISR",
        "would refuse acks=all",
    ] {
        assert!(outcomes.iter().any(|it| it.contains(outcome)), "no run ends with: {outcome}");
    }
}
