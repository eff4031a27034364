//! Disk faults and lost metadata on three controllers and a broker.

use std::path::Path;

use base::Duration;
use sim::node::{Node, NodeSpec, RealNode};
use sim::runner::{Options, Runner};
use sim_driver::{DirectoryFault, FaultPlan};

const CONTROLLERS: usize = 3;
/// The number of the broker in the world.
const BROKER: usize = CONTROLLERS;
const DIRECTORY: &str = "/data";

struct Cluster {
    runner: Runner<()>,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let options = Options { seed, ..Options::default() };
        let mut runner = Runner::new(options, FaultPlan::fault_free(), RealNode::LANE_SLOTS, ());
        let specs: Vec<_> =
            (0..=BROKER).map(|node| NodeSpec::new(node == BROKER, node != BROKER)).collect();
        for node in 0..=BROKER {
            runner.add_node(RealNode::new(&specs, node, &[DIRECTORY], []));
        }
        let mut cluster = Self { runner };
        (0..=BROKER).for_each(|node| cluster.start(node));
        cluster
    }

    fn start(&mut self, node: usize) {
        self.runner.start(node).expect("the node is formatted");
    }

    fn run_for(&mut self, duration: Duration) {
        self.runner.run_for(duration).expect("no node fails");
    }

    fn stop(&mut self, node: usize) {
        self.runner.stop(&[node], Duration::from_secs(60)).expect("the node stops");
    }

    /// The error with which a node that was just started exits.
    fn failure(&mut self) -> String {
        self.runner.run_for(Duration::from_secs(5)).expect_err("the node fails").0
    }

    /// The leader and epoch in a node's `quorum-state`.
    fn leader_of(&mut self, node: usize) -> (i64, i64) {
        let path = Path::new(DIRECTORY).join("__cluster_metadata-0/quorum-state");
        let text = self.runner.env.world.disk(node).peek(&path).expect("quorum-state exists");
        let text = String::from_utf8_lossy(text).into_owned();
        let number = |name: &str| {
            let rest = text.split(&format!("\"{name}\":")).nth(1).expect("the field exists");
            rest.split([',', '}']).next().and_then(|it| it.parse().ok()).expect("a number")
        };
        (number("leaderId"), number("leaderEpoch"))
    }

    /// The length of a node's metadata log.
    fn log_bytes(&mut self, node: usize) -> usize {
        let disk = self.runner.env.world.disk(node);
        let mut segments = disk.files();
        segments.retain(|path| path.extension().is_some_and(|suffix| suffix == "log"));
        segments.iter().filter_map(|path| disk.peek(path)).map(<[u8]>::len).sum()
    }
}

/// The quorum stays available while a majority of the voters has space.
#[test]
fn a_quorum_leader_with_a_full_disk_resigns() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(seed);
        cluster.run_for(Duration::from_secs(10));
        let (leader, epoch) = cluster.leader_of(BROKER);
        let full = usize::try_from(leader - 1).expect("the quorum has a leader");
        cluster.runner.env.world.set_directory_fault(
            full,
            Path::new(DIRECTORY),
            Some(DirectoryFault::Full),
        );
        cluster.run_for(Duration::from_secs(15));
        let (next, next_epoch) = cluster.leader_of(BROKER);
        assert!(next != leader && next > 0 && next_epoch > epoch, "{next} after {leader}");
        // The new leader commits at least its no-op records.
        let before = cluster.log_bytes(BROKER);
        cluster.run_for(Duration::from_secs(10));
        assert!(cluster.log_bytes(BROKER) > before, "seed {seed}");
        assert_eq!(cluster.leader_of(BROKER), (next, next_epoch), "the leader is stable");
        cluster.runner.env.world.set_directory_fault(full, Path::new(DIRECTORY), None);
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(cluster.leader_of(full), (next, next_epoch), "the old leader follows");
        assert_eq!(cluster.log_bytes(full), cluster.log_bytes(BROKER));
    }
}

/// The startup error names the repair, and the repair works.
#[test]
fn a_voter_without_quorum_state_rejoins_after_reformatting() {
    let mut cluster = Cluster::new(1);
    cluster.run_for(Duration::from_secs(10));
    cluster.stop(0);
    let before = cluster.log_bytes(0);
    let directory = Path::new("/data/__cluster_metadata-0");
    cluster.runner.env.world.disk(0).uninstall(&directory.join("quorum-state"));
    cluster.start(0);
    let message = cluster.failure();
    assert!(message.contains("remove meta.properties and __cluster_metadata-0"), "{message}");
    cluster.runner.env.world.disk(0).uninstall(directory);
    cluster.runner.env.world.disk(0).uninstall(Path::new("/data/meta.properties"));
    cluster.runner.format(0);
    cluster.start(0);
    cluster.run_for(Duration::from_secs(15));
    assert!(cluster.log_bytes(0) > before, "{} of {before}", cluster.log_bytes(0));
}

/// A broker fetches the log from the controllers. A voter fails to start, having lost its votes.
#[test]
fn a_lost_metadata_log_is_fetched_again() {
    for lost in [BROKER, 0] {
        let mut cluster = Cluster::new(1);
        cluster.run_for(Duration::from_secs(10));
        cluster.stop(lost);
        let before = cluster.log_bytes(lost);
        assert!(before > 0);
        cluster.runner.env.world.disk(lost).uninstall(Path::new("/data/__cluster_metadata-0"));
        if lost != BROKER {
            cluster.start(lost);
            let message = cluster.failure();
            assert!(message.contains("format the directory"), "{message}");
            continue;
        }
        cluster.start(lost);
        cluster.run_for(Duration::from_secs(15));
        assert!(cluster.log_bytes(lost) > before, "{} of {before}", cluster.log_bytes(lost));
    }
}
