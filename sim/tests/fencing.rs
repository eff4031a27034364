//! Fast fencing on three combined nodes and a broker, with default timeouts: real exits, and
//! networks that make a running broker look dead.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, NodeId};
use fakeworld::{Crash, Delay, FaultPlan};
use metadata::{Broker, Image};
use node::Message;
use sim::node::{Node, NodeSpec, RealNode};
use sim::runner::{Options, Runner};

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
        let mut faults = FaultPlan::calm();
        faults.network.latency = Delay::us(10, 5_000);
        faults.network.linger = Delay::us(0, 50_000);
        let options = Options { seed, ..Options::default() };
        let mut runner = Runner::new(options, faults, RealNode::LANE_SLOTS, ());
        for index in 0..=DUPLICATE {
            runner.add_node(node(index, is_enabled));
        }
        let observed = Rc::<RefCell<Observed>>::default();
        let observer = Rc::clone(&observed);
        runner.env.observe_posts(move |message| observer.borrow_mut().observe(message));
        let mut cluster = Self { runner, observed };
        (0..=BROKER).for_each(|node| cluster.spawn(node));
        cluster
    }

    fn spawn(&mut self, node: usize) {
        self.runner.start(node).expect("it was formatted");
    }

    fn kill(&mut self, node: usize) {
        self.runner.crash(node, Crash::Process).expect("no node gives up");
    }

    fn run(&mut self, ms: u64) {
        self.runner.run_for(Duration::from_millis(ms)).expect("no node gives up");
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
        Arc::clone(self.observed.borrow().image.broker(id).expect("it has registered"))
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
        // Enough elections that some voters stand at the same moment.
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
fn partial_evidence_fences_nobody() {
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
fn when_disabled_only_the_session_timeout_fences() {
    let mut cluster = Cluster::launch(0, false);
    cluster.run(5_000);
    cluster.kill(BROKER);
    for (ms, fencings) in [(6_500, 0), (4_000, 1)] {
        cluster.run(ms);
        assert_eq!(cluster.fencings(), fencings);
    }
}
