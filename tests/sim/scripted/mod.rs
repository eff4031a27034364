//! A simulated cluster for tests of one fixed scenario, with a client whose calls block.
//!
//! Time passes only while a method waits. Every method panics if a node fails or a wait times out.
//! A node's number is one less than its `node.id`.

mod admin;
mod connections;
mod data;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;

use base::{Duration, Instant};
use metadata::Image;
use sim_driver::{Crash, FaultPlan, World};

pub use self::admin::Entity;
pub use self::connections::{Connection, Connections, Pending};
pub use self::data::Record;
pub use crate::cluster::requests::{batches, produce_request};
use crate::history::Counts;
use crate::node::{FIRST_DIRECTORY, Node, NodeSpec, RealNode};
use crate::runner::{Options, Report, Runner};
use crate::violation::Violation;

/// Names and values of configs.
pub type Configs<'a> = &'a [(&'static str, &'a str)];

/// The simulated time that any single step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// One partition and one replica for each internal topic, so that one broker is enough.
const SMALL_INTERNAL_TOPICS: Configs<'static> = &[
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
];

/// Real nodes without random faults, and the client of a test.
#[derive(Debug)]
pub struct Cluster {
    /// Injects faults and gives access to the world.
    pub runner: Runner<Connections>,
}

impl Cluster {
    /// One running node with both roles and two data shards. Its internal topics have one
    /// partition and one replica, unless `configs` says otherwise.
    pub fn single(configs: Configs<'_>) -> Self {
        let spec = NodeSpec { data_shards: 2, ..NodeSpec::new(true, true) };
        Self::running(&[spec], configs)
    }

    /// Running brokers with two data shards each, followed by one controller. All get `configs`.
    /// The internal topics are those of [`Self::single`].
    pub fn with_brokers(brokers: usize, configs: Configs<'_>) -> Self {
        let mut specs = vec![NodeSpec { data_shards: 2, ..NodeSpec::new(true, false) }; brokers];
        specs.push(NodeSpec::new(false, true));
        Self::running(&specs, configs)
    }

    /// Formats the nodes, but does not start them.
    pub fn of(nodes: impl IntoIterator<Item = RealNode>) -> Self {
        let (faults, client) = (FaultPlan::fault_free(), Connections::default());
        let mut runner = Runner::new(Options::default(), faults, RealNode::LANE_SLOTS, client);
        for node in nodes {
            runner.add_node(node);
        }
        Self { runner }
    }

    /// Like [`Runner::run`], for a workload with seeds.
    pub fn run(mut self, script: impl FnOnce(&mut Self) -> Result<Counts, Violation>) -> Report {
        let outcome = catch_unwind(AssertUnwindSafe(|| script(&mut self)));
        self.runner.run(|_| outcome.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Starts all nodes, and waits until `brokers` brokers are unfenced and have learned of that.
    pub fn start_all(&mut self, brokers: usize) {
        (0..self.runner.node_count()).for_each(|node| self.start(node));
        self.wait_until("the brokers are unfenced", |it| {
            it.image().alive_brokers().count() == brokers
        });
        self.run_ms(100);
    }

    /// Starts a node, unless it is running.
    pub fn start(&mut self, node: usize) {
        self.runner.start(node).expect("the node is formatted");
    }

    /// Shuts a node down gracefully.
    pub fn stop(&mut self, node: usize) {
        self.runner.stop(&[node], STEP_TIMEOUT).expect("the node stops");
    }

    /// Ends a node's process at once.
    pub fn kill(&mut self, node: usize) {
        self.runner.crash(node, Crash::Kill).expect("no node fails");
    }

    /// Lets simulated time pass.
    pub fn run_ms(&mut self, ms: u64) {
        self.runner.run_for(Duration::from_millis(ms)).expect("no node fails");
    }

    /// Evaluates `is_done` every `step_ms`. Returns the milliseconds until it held, or `None` if
    /// it did not hold within `timeout_ms`.
    pub fn time_until(
        &mut self,
        timeout_ms: u64,
        step_ms: u64,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Option<u64> {
        let start = self.now();
        while !is_done(self) {
            if self.ms_since(start) >= timeout_ms {
                return None;
            }
            self.run_ms(step_ms);
        }
        Some(self.ms_since(start))
    }

    /// Waits for `is_done`, and returns the milliseconds that passed. `what` describes it.
    #[track_caller]
    pub fn wait_until(&mut self, what: &str, is_done: impl FnMut(&mut Self) -> bool) -> u64 {
        let elapsed = self.time_until(STEP_TIMEOUT.as_millis() as u64, 10, is_done);
        let Some(elapsed) = elapsed else { panic!("timed out waiting until {what}") };
        elapsed
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.runner.now()
    }

    /// The simulated milliseconds since `start`.
    pub fn ms_since(&self, start: Instant) -> u64 {
        (self.now().as_nanos() - start.as_nanos()) / 1_000_000
    }

    /// A node's wall clock.
    pub fn wall_ms(&self, node: usize) -> i64 {
        self.runner.env.world.clock_of(node).wall_ms
    }

    /// The clock, the network and the disks.
    pub fn world(&mut self) -> &mut World<node::Message> {
        &mut self.runner.env.world
    }

    /// The latest committed metadata. A broker may not have seen it yet.
    pub fn image(&self) -> Arc<Image> {
        self.runner.env.image()
    }

    /// The names and sizes of a node's files that end in `suffix`, in every directory that is
    /// named `directory`, such as `orders-0`.
    pub fn files(&mut self, node: usize, directory: &str, suffix: &str) -> Vec<(String, usize)> {
        let disk = self.world().disk(node);
        let describe = |path: &Path| {
            let name = path.file_name()?.to_str()?;
            let matches = path.parent()?.ends_with(directory) && name.ends_with(suffix);
            matches.then_some((name.to_owned(), disk.peek(path)?.len()))
        };
        disk.files().iter().filter_map(|path| describe(path)).collect()
    }

    fn running(specs: &[NodeSpec], configs: Configs<'_>) -> Self {
        let configs = SMALL_INTERNAL_TOPICS.iter().chain(configs);
        let configs: Vec<_> = configs.map(|(name, value)| (*name, (*value).to_owned())).collect();
        let node = |index| RealNode::new(specs, index, &[FIRST_DIRECTORY], configs.clone());
        let mut cluster = Self::of((0..specs.len()).map(node));
        cluster.start_all(specs.iter().filter(|spec| spec.is_broker).count());
        cluster
    }
}
