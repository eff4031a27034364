//! Draws the faults and bursts of each [`Focus`], aimed at the current leader and followers.

use base::{Duration, PartitionIndex, Random};
use metadata::Image;
use sim_driver::{Crash, Direction, Route};

use crate::cluster::burst::{Burst, Mix};
use crate::cluster::expected_state::ExpectedState;
use crate::cluster::limits::pick;
use crate::cluster::plan::{Focus, Plan};
use crate::fault::Fault;
use crate::ids::TopicPartition;
use crate::node::{CONTROLLER_PORT, PORT};

const DATA_MIXES: [Mix; 6] =
    [Mix::Produce(-1), Mix::Produce(-1), Mix::Produce(1), Mix::Produce(0), Mix::Data, Mix::Data];

/// One step of an incident.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Fault(Fault),
    Burst(Burst),
}

impl From<Fault> for Action {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// How many incidents a run has, one after the other.
pub(crate) fn count(focus: Focus, rng: &mut Random) -> u64 {
    if focus == Focus::Failover { 1 + rng.below(3) } else { 1 }
}

/// The steps of one incident, each with its time from the start.
#[derive(Debug, Default)]
pub(crate) struct Script {
    actions: Vec<(Duration, Action)>,
    length: Duration,
}

impl Script {
    pub(crate) fn draw(
        plan: &Plan,
        image: &Image,
        state: &ExpectedState,
        rng: &mut Random,
    ) -> Self {
        let mut script = Self::default();
        let tp = any_partition(plan, rng);
        let replicas = replicas(image, state, tp, rng).unwrap_or_default();
        match (plan.focus, &replicas[..]) {
            (Focus::Overload, _) => script.overload(plan, tp, &replicas, rng),
            (Focus::Failover, &[old, new, third]) => {
                script.failover(plan, tp, [old, new, third], rng)
            }
            (Focus::StalledFollowers, [leader, followers @ ..]) => {
                script.stall(plan, tp, *leader, followers, rng)
            }
            (Focus::QuorumLoss, [leader, ..]) => script.lose_quorum(plan, tp, *leader, rng),
            (Focus::Transactions | Focus::Groups, _) => script.coordinator_faults(plan, rng),
            _ => script.random_faults(plan, rng),
        }
        script
    }

    pub(crate) fn actions(&self) -> &[(Duration, Action)] {
        &self.actions
    }

    /// The time by which every step has begun and every pause and delay has ended.
    pub(crate) fn length(&self) -> Duration {
        self.length
    }

    fn add(&mut self, at_ms: u64, action: impl Into<Action>) {
        let action = action.into();
        let lasts = match action {
            Action::Fault(fault) => fault.duration(),
            Action::Burst(_) => Duration::ZERO,
        };
        self.length = self.length.max(ms(at_ms) + lasts);
        self.actions.push((ms(at_ms), action));
    }

    fn random_faults(&mut self, plan: &Plan, rng: &mut Random) {
        let length_ms = 2_000 + rng.below(16_000);
        self.length = ms(length_ms);
        let mut times = vec![rng.below(length_ms)];
        for _ in 0..rng.below(12) {
            let at = rng.below(length_ms);
            times.push(at);
            self.add(at, random_fault(plan, rng));
        }
        for index in 0..2 + rng.below(6) {
            let is_heavy = plan.focus == Focus::FaultsUnderLoad && index < 2;
            let clients = if is_heavy { 50 + rng.below(250) } else { 1 + rng.below(4) };
            let burst = burst(any_mix(rng), any_partition(plan, rng), clients, rng);
            // Close to a fault, so that it meets requests in flight.
            let at = (pick(rng, &times) + rng.below(200)).saturating_sub(50);
            self.add(at, Action::Burst(burst));
        }
    }

    fn coordinator_faults(&mut self, plan: &Plan, rng: &mut Random) {
        let length_ms = 6_000 + rng.below(12_000);
        self.length = ms(length_ms);
        for _ in 0..1 + rng.below(8) {
            let fault = match random_fault(plan, rng) {
                // Transaction timeouts and assignment intervals use the wall clock, and the run has
                // to wait for them.
                Fault::Clock(node, skew_ms) => Fault::Clock(node, skew_ms / 200),
                fault => fault,
            };
            self.add(rng.below(length_ms), fault);
        }
        if plan.loses_power && rng.chance(70) {
            // Replication hides a missing sync, unless all nodes lose power together.
            let (at, crash) = (rng.below(length_ms), Crash::PowerLoss);
            for node in 0..plan.members.len() {
                let down = ms(500 + rng.below(2_000));
                self.add(at, Fault::Crash { node, after_effects: 0, crash, down });
            }
        }
    }

    fn overload(&mut self, plan: &Plan, tp: TopicPartition, replicas: &[usize], rng: &mut Random) {
        let produce_timeout = Duration::from_secs(30);
        let mix = if rng.chance(40) { Mix::Produce(-1) } else { pick(rng, &DATA_MIXES) };
        let main = burst(mix, tp, 100 + rng.below(900), rng);
        self.add(0, Action::Burst(Burst { produce_timeout, ..main }));
        if rng.chance(70) {
            self.add(0, Fault::Pause(pick(rng, replicas), ms(rng.below(300))));
        }
        for _ in 0..rng.below(4) {
            let other = burst(any_mix(rng), any_partition(plan, rng), 1 + rng.below(60), rng);
            self.add(rng.below(300), Action::Burst(Burst { produce_timeout, ..other }));
        }
    }

    /// The old leader takes writes that the new one lacks and is deposed, while the third replica
    /// is late to receive its records and to learn of the change.
    fn failover(
        &mut self,
        plan: &Plan,
        tp: TopicPartition,
        [old, new, third]: [usize; 3],
        rng: &mut Random,
    ) {
        let fetched_at = 100 + rng.below(700);
        let moved_at = fetched_at + rng.below(200);
        let delivered_at = moved_at + 300 + rng.below(1_700);
        let informed_at = delivered_at + rng.below(1_000);
        let mut delays = vec![
            (0, moved_at + 300, (new, old, PORT), any_direction(rng)),
            (0, fetched_at, (third, old, PORT), Direction::Requests),
            (fetched_at - 1, delivered_at, (third, old, PORT), Direction::Responses),
        ];
        delays.extend(plan.controllers().into_iter().map(|controller| {
            (fetched_at, informed_at, (third, controller, CONTROLLER_PORT), Direction::Responses)
        }));
        for (from, until, (client, server, port), direction) in delays {
            if rng.chance(90) {
                let route = Route { client, server, port, direction };
                self.add(from, Fault::DelayRoute(route, ms(until - from)));
            }
        }
        for at in [0, fetched_at / 2, moved_at + 100, moved_at + 250] {
            let mix = Mix::Produce(pick(rng, &[-1, 1]));
            self.add(at, Action::Burst(burst(mix, tp, 2 + rng.below(5), rng)));
        }
        let operator = Burst {
            node: Some(new),
            requests: 2,
            misbehaving_percent: 0,
            ..burst(Mix::MoveLeader([new, old, third]), tp, 1, rng)
        };
        self.add(moved_at, Action::Burst(operator));
        if rng.chance(30) {
            self.add(rng.below(informed_at), random_fault(plan, rng));
        }
        self.length += ms(rng.below(2_000));
    }

    fn stall(
        &mut self,
        plan: &Plan,
        tp: TopicPartition,
        leader: usize,
        followers: &[usize],
        rng: &mut Random,
    ) {
        const STALLS_AT_MS: u64 = 300;
        let length_ms = 2 * plan.replica_lag_max.as_millis() as u64 + rng.below(4_000);
        self.add(0, Action::Burst(burst(Mix::Groups, tp, 1, rng)));
        for &client in &followers[rng.below(followers.len() as u64) as usize..] {
            let route = Route { client, server: leader, port: PORT, direction: any_direction(rng) };
            let ways =
                [Fault::Pause(client, ms(length_ms)), Fault::DelayRoute(route, ms(length_ms))];
            self.add(STALLS_AT_MS, pick(rng, &ways));
        }
        for mix in [Mix::Produce(1), Mix::Produce(-1), Mix::Data, Mix::Groups] {
            let burst = burst(mix, tp, 1 + rng.below(10), rng);
            self.add(STALLS_AT_MS + rng.below(length_ms / 2), Action::Burst(burst));
        }
    }

    /// A broker outlives the quorum. It gets a flood of admin requests, then data requests.
    fn lose_quorum(&mut self, plan: &Plan, tp: TopicPartition, survivor: usize, rng: &mut Random) {
        // The longer outage outlasts the timeout of forwarded requests.
        let down = ms(pick(rng, &[26_000, 26_000, 45_000]));
        self.length = down;
        let mut controllers = plan.controllers();
        let majority = controllers.len() / 2 + 1;
        controllers.retain(|node| *node != survivor);
        for node in controllers.into_iter().take(majority) {
            let kill = Fault::Crash { node, after_effects: 0, crash: Crash::Kill, down };
            self.add(
                0,
                pick(rng, &[kill, kill, Fault::Pause(node, down), Fault::Isolate(node, down)]),
            );
        }
        let (node, flooded_at) = (Some(survivor), rng.below(5_000));
        let flood = burst(Mix::Admin, tp, pick(rng, &[20, 300, 1_200, 2_500]), rng);
        self.add(
            flooded_at,
            Action::Burst(Burst { node, requests: flood.requests.min(2), ..flood }),
        );
        for mix in [Mix::Produce(1), Mix::Data] {
            let burst = Burst { node, ..burst(mix, tp, 1 + rng.below(4), rng) };
            self.add(flooded_at + rng.below(1_000), Action::Burst(burst));
        }
    }
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn any_partition(plan: &Plan, rng: &mut Random) -> TopicPartition {
    let topic = rng.below(plan.topics.len() as u64) as usize;
    (topic, rng.below(plan.topics[topic].partitions as u64) as usize)
}

fn any_mix(rng: &mut Random) -> Mix {
    let mixes: &[Mix] = if rng.chance(70) { &DATA_MIXES } else { &[Mix::Groups, Mix::Admin] };
    pick(rng, mixes)
}

fn any_direction(rng: &mut Random) -> Direction {
    pick(rng, &[Direction::Requests, Direction::Responses])
}

/// The nodes of a partition: its leader, then its followers in random order.
fn replicas(
    image: &Image,
    state: &ExpectedState,
    tp: TopicPartition,
    rng: &mut Random,
) -> Option<Vec<usize>> {
    let topic = image.topic_by_name(&state.topics[tp.0].name)?;
    let partition = topic.partition(PartitionIndex(tp.1 as i32))?;
    let mut replicas = partition.replicas.clone();
    replicas.sort_by_cached_key(|node| (*node != partition.leader, rng.next_u64()));
    Some(replicas.iter().map(|node| node.0 as usize - 1).collect())
}

fn burst(mix: Mix, tp: TopicPartition, clients: u64, rng: &mut Random) -> Burst {
    let is_deep = clients < 5 && rng.chance(10);
    Burst {
        mix,
        tp,
        node: None,
        clients,
        requests: if is_deep { 80 } else { 2 + rng.below(7) as i32 },
        depth: if is_deep { 80 } else { pick(rng, &[1, 5, 5, 8]) },
        misbehaving_percent: pick(rng, &[0, 0, 20, 80]),
        produce_timeout: ms(200 + rng.below(2_800)),
    }
}

fn random_fault(plan: &Plan, rng: &mut Random) -> Fault {
    let [node, server] = [(); 2].map(|()| rng.below(plan.members.len() as u64) as usize);
    let lasts = ms(10 + rng.below(6_000));
    match rng.below(19) {
        0 | 1 => Fault::Isolate(node, lasts),
        2 | 3 => Fault::Pause(node, lasts),
        4 | 5 => Fault::DelayConnection(lasts),
        6 | 7 => {
            let (port, direction) = (pick(rng, &[PORT, CONTROLLER_PORT]), any_direction(rng));
            Fault::DelayRoute(Route { client: node, server, port, direction }, lasts)
        }
        8 => Fault::Clock(node, rng.below(1_200_000) as i64 - 600_000),
        16.. => Fault::Reject(node, lasts / pick(rng, &[1, 10])),
        _ => Fault::Crash {
            node,
            after_effects: rng.below(200),
            crash: if plan.loses_power && rng.chance(60) { Crash::PowerLoss } else { Crash::Kill },
            down: ms(1 + rng.below(5_000)),
        },
    }
}
