//! Broker sessions on three combined nodes and a broker, with default timeouts: real exits, and
//! networks that make a running broker look dead.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, NodeId};
use metadata::{Broker, Image};
use node::Message;
use sim::node::{Node, NodeSpec, RealNode};
use sim::runner::{Options, Runner};
use sim_driver::{Crash, Delay, FaultPlan};

const SEEDS: Range<u64> = 0..3;
const CONTROLLERS: Range<usize> = 0..3;
const BROKER: usize = 3;
/// Another host with the `node.id` of [`BROKER`]. It is not started by default.
const DUPLICATE: usize = 4;

/// What the nodes have published.
#[derive(Default)]
struct Observed {
    image: Arc<Image>,
    leader: usize,
    fencings: usize,
}

struct Cluster {
    runner: Runner<()>,
    observed: Rc<RefCell<Observed>>,
}

impl Cluster {
    fn start(seed: u64) -> Self {
        let mut cluster = Self::launch(seed, true);
        cluster.run(5_000);
        assert_eq!(cluster.observed.borrow().image.alive_brokers().count(), 4);
        cluster
    }

    fn launch(seed: u64, is_enabled: bool) -> Self {
        let mut cluster = Self::of(seed, (0..=DUPLICATE).map(|index| node(index, is_enabled)));
        (0..=BROKER).for_each(|node| cluster.spawn(node));
        cluster
    }

    fn of(seed: u64, nodes: impl Iterator<Item = RealNode>) -> Self {
        let mut faults = FaultPlan::fault_free();
        faults.network.latency = Delay::us(10, 5_000);
        faults.network.linger = Delay::us(0, 50_000);
        let options = Options { seed, ..Options::default() };
        let mut runner = Runner::new(options, faults, RealNode::LANE_SLOTS, ());
        for node in nodes {
            runner.add_node(node);
        }
        let observed = Rc::<RefCell<Observed>>::default();
        let observer = Rc::clone(&observed);
        runner.env.observe_posts(move |message| observer.borrow_mut().observe(message));
        Self { runner, observed }
    }

    fn spawn(&mut self, node: usize) {
        self.runner.start(node).expect("the node is formatted");
    }

    fn kill(&mut self, node: usize) {
        self.runner.crash(node, Crash::Kill).expect("no node fails");
    }

    fn run(&mut self, ms: u64) {
        self.runner.run_for(Duration::from_millis(ms)).expect("no node fails");
    }

    fn reject_heartbeats(&mut self, ms: u64) {
        for controller in CONTROLLERS {
            self.runner.env.world.reject(BROKER, controller, Duration::from_millis(ms));
        }
    }

    fn reject_probes(&mut self, ms: u64) {
        for controller in CONTROLLERS {
            self.runner.env.world.reject(controller, BROKER, Duration::from_millis(ms));
        }
    }

    fn broker(&self, node: usize) -> Arc<Broker> {
        let id = NodeId(node as i32 + 1);
        Arc::clone(self.observed.borrow().image.broker(id).expect("the broker is registered"))
    }

    fn leader(&self) -> usize {
        self.observed.borrow().leader
    }

    fn fencings(&self) -> usize {
        self.observed.borrow().fencings
    }
}

impl Observed {
    fn observe(&mut self, message: &Message) {
        if let Message::Published(new) = message
            && new.image.provenance().last_offset > self.image.provenance().last_offset
        {
            let is_fenced = |id| new.image.broker(id).is_some_and(|broker| broker.fenced);
            self.fencings += self.image.alive_brokers().filter(|old| is_fenced(old.id)).count();
            self.leader = usize::try_from(new.leader.0 - 1).unwrap_or(self.leader);
            self.image = Arc::clone(&new.image);
        }
    }
}

fn node(index: usize, is_enabled: bool) -> RealNode {
    let specs: Vec<_> =
        (0..=DUPLICATE).map(|node| NodeSpec::new(true, CONTROLLERS.contains(&node))).collect();
    let settings = [
        ("node.id", (index.min(BROKER) + 1).to_string()),
        ("corelane.fast.fencing.enable", is_enabled.to_string()),
    ];
    RealNode::new(&specs, index, &["/data"], settings)
}

#[test]
fn a_killed_node_is_fenced_and_rejoins_long_before_its_session_expires() {
    for seed in SEEDS {
        let mut cluster = Cluster::start(seed);
        // Enough elections that some have simultaneous candidates.
        for round in 0..16 {
            let victim = match round {
                0 => BROKER,
                1 => (cluster.leader() + 1) % 3,
                _ => cluster.leader(),
            };
            cluster.kill(victim);
            cluster.run(700);
            assert!(cluster.broker(victim).fenced, "seed {seed}, round {round}");
            cluster.spawn(victim);
            cluster.run(1_000);
            assert!(!cluster.broker(victim).fenced, "seed {seed}, round {round}");
            assert_eq!(cluster.fencings(), round + 1, "seed {seed}");
        }
    }
}

#[test]
fn a_restart_registers_even_if_no_probe_was_refused() {
    for seed in SEEDS {
        let mut cluster = Cluster::launch(seed, true);
        cluster.reject_probes(60_000);
        cluster.run(5_000);
        for victim in [BROKER, cluster.leader()] {
            let epoch = cluster.broker(victim).epoch;
            cluster.kill(victim);
            cluster.spawn(victim);
            cluster.run(3_000);
            let broker = cluster.broker(victim);
            assert!(broker.epoch > epoch && !broker.fenced, "seed {seed}: {broker:?}");
        }
    }
}

#[test]
fn a_firewall_that_keeps_rejecting_fences_once_and_admits_no_duplicate() {
    for seed in SEEDS {
        let mut cluster = Cluster::start(seed);
        let before = cluster.broker(BROKER);
        cluster.spawn(DUPLICATE);
        for _ in 0..5 {
            cluster.reject_heartbeats(1_500);
            cluster.reject_probes(1_500);
            cluster.run(2_500);
            assert_eq!(cluster.fencings(), 1, "seed {seed}");
            assert_eq!(cluster.broker(BROKER), before, "seed {seed}");
        }
    }
}

#[test]
fn partial_evidence_fences_no_broker() {
    type Fault = fn(&mut Cluster);
    let cases: [(&str, Fault); 4] = [
        ("the advertised address always refuses", |cluster| {
            cluster.reject_probes(60_000);
            cluster.run(5_000);
            cluster.reject_heartbeats(3_000);
        }),
        ("a proxy in front of the controllers is down", |cluster| {
            cluster.run(5_000);
            cluster.reject_heartbeats(3_000);
        }),
        ("a proxy in front of the broker is down, and a connection is reset", |cluster| {
            cluster.run(5_000);
            cluster.reject_probes(3_000);
            cluster.reject_heartbeats(0);
        }),
        ("the broker is paused, and a connection is reset", |cluster| {
            cluster.run(5_000);
            cluster.runner.env.world.pause(BROKER, Duration::from_secs(3));
            cluster.reject_heartbeats(0);
        }),
    ];
    for (name, fault) in cases {
        for seed in SEEDS {
            let mut cluster = Cluster::launch(seed, true);
            fault(&mut cluster);
            cluster.run(4_000);
            assert_eq!((cluster.fencings(), cluster.broker(BROKER).fenced), (0, false), "{name}");
        }
    }
}

#[test]
fn brokers_that_appear_dead_together_keep_their_sessions() {
    for seed in SEEDS {
        // The second broker's heartbeat connection may stay open, if no packet meets the firewall.
        for is_reset in [true, false] {
            let mut cluster = Cluster::start(seed);
            let (leader, second) = (cluster.leader(), (cluster.leader() + 1) % 3);
            // The brokers return one after the other.
            let (world, outage) = (&mut cluster.runner.env.world, Duration::from_millis(100));
            world.reject(leader, second, outage);
            if is_reset {
                world.reject(second, leader, outage);
            }
            cluster.reject_heartbeats(1_000);
            cluster.reject_probes(1_000);
            cluster.run(10_000);
            assert_eq!(cluster.fencings(), 0, "seed {seed}, reset {is_reset}");
        }
    }
}

#[test]
fn brokers_that_die_together_rejoin_at_once_or_are_fenced_with_their_sessions() {
    for seed in SEEDS {
        let mut cluster = Cluster::start(seed);
        let second = (cluster.leader() + 1) % 3;
        let epoch = cluster.broker(second).epoch;
        cluster.kill(BROKER);
        cluster.kill(second);
        cluster.run(1_000);
        cluster.spawn(second);
        cluster.run(2_000);
        assert!(cluster.broker(second).epoch > epoch && !cluster.broker(second).fenced);
        assert!(!cluster.broker(BROKER).fenced, "seed {seed}");
        cluster.run(8_000);
        assert!(cluster.broker(BROKER).fenced, "seed {seed}");
    }
}

#[test]
fn sessions_outlast_connections_that_go_silent() {
    for seed in SEEDS {
        // An election would replace the heartbeat connection, so there is only one voter.
        let specs = [NodeSpec::new(false, true), NodeSpec::new(true, false)];
        let nodes = (0..2).map(|index| RealNode::new(&specs, index, &["/data"], []));
        let mut cluster = Cluster::of(seed, nodes);
        (0..2).for_each(|node| cluster.spawn(node));
        cluster.run(5_000);
        assert!(!cluster.broker(1).fenced);
        // Each call picks one open connection at random. New connections work.
        (0..100).for_each(|_| cluster.runner.env.world.delay_connection(Duration::from_secs(60)));
        cluster.run(12_000);
        assert_eq!(cluster.fencings(), 0, "seed {seed}");
    }
}

#[test]
fn brokers_wait_for_a_quorum_that_starts_late() {
    let mut cluster = Cluster::start(0);
    (0..=BROKER).for_each(|node| cluster.kill(node));
    let epochs = [0, BROKER].map(|node| cluster.broker(node).epoch);
    cluster.spawn(0);
    cluster.spawn(BROKER);
    cluster.run(65_000);
    cluster.spawn(1);
    cluster.run(15_000);
    for (node, epoch) in [0, BROKER].into_iter().zip(epochs) {
        assert!(cluster.broker(node).epoch > epoch && !cluster.broker(node).fenced);
    }
}

#[test]
fn when_disabled_only_the_session_timeout_fences() {
    let mut cluster = Cluster::launch(0, false);
    cluster.run(5_000);
    cluster.kill(BROKER);
    for (ms, fencings) in [(6_500, 0), (4_000, 1)] {
        cluster.run(ms);
        assert_eq!(cluster.fencings(), fencings);
    }
}

#[test]
fn a_controller_that_resumes_fences_only_the_brokers_that_are_gone() {
    const CONTROLLER: usize = 3;
    let mut cluster = sim::scripted::Cluster::with_brokers(3, &[]);
    cluster.create_topic("t", &[0, 1], &[]);
    let epoch = cluster.partition("t", 0).leader_epoch;
    cluster.world().pause(CONTROLLER, Duration::from_secs(12));
    cluster.world().pause(2, Duration::from_secs(60));
    cluster.run_ms(25_000);
    let alive = Vec::from_iter(cluster.image().alive_brokers().map(|it| it.id.0));
    assert_eq!((alive, cluster.partition("t", 0).leader_epoch), (vec![1, 2], epoch));
}
