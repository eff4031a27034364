//! A cluster under load whose nodes change their implementation, keeping their directory and
//! properties file.

mod clients;
mod layout;

use std::env;
use std::fs;
use std::path::Path;
use std::time::Instant;

use self::clients::Clients;
use self::layout::Nodes;
pub use self::layout::{Layout, Roles};
use crate::{Broker, Program, await_that};

/// Nodes, and the Java clients of `tests/blackbox/java/MixedLoad.java` that use and check them.
///
/// Every method panics when a client sees a violation, a node crashes, or the cluster does not
/// recover in time. If `CORELANE_TEST_LOGS` names a directory, the nodes' logs are kept there.
#[derive(Debug)]
pub struct MixedCluster {
    /// What [`Self::settle`] runs once the replicas are in sync, before it moves any leadership.
    pub before_election: Option<fn(&mut MixedCluster)>,
    clients: Clients,
    nodes: Nodes,
    started_at: Instant,
}

impl MixedCluster {
    /// Formats and starts each node with the program for its id, and starts the clients.
    pub fn start(layout: &Layout, program: impl Fn(i32) -> Program) -> Self {
        let started_at = Instant::now();
        let nodes = Nodes::start(layout, program);
        let clients = Clients::start(&nodes.addresses(), layout.clients, nodes.credentials());
        let mut this = Self { before_election: None, clients, nodes, started_at };
        this.request("start");
        this.settle();
        this
    }

    /// The node with this id.
    pub fn node(&mut self, id: i32) -> &mut Broker {
        self.nodes.cluster.node(id)
    }

    /// The ids of all nodes, controllers first.
    pub fn ids(&self) -> Vec<i32> {
        self.nodes.cluster.ids()
    }

    /// The ids of the nodes with the controller role.
    pub fn controllers(&self) -> Vec<i32> {
        self.nodes.controllers.clone()
    }

    /// The id of the active controller.
    pub fn quorum_leader(&mut self) -> i32 {
        self.request("quorum-leader").parse().expect("a node id")
    }

    /// Replaces every node. The active controller is the last of its role, so that the old
    /// program leads the new one for a while.
    pub fn roll(&mut self, program: &Program) {
        let (mut controllers, mut brokers) = (self.controllers(), self.ids());
        brokers.retain(|id| !controllers.contains(id));
        while !controllers.is_empty() {
            let leader = self.quorum_leader();
            controllers.sort_by_key(|id| *id == leader);
            self.replace(controllers.remove(0), program);
        }
        brokers.into_iter().for_each(|id| self.replace(id, program));
    }

    /// Shuts a node down gracefully, starts `program` in its place, and lets the cluster settle.
    pub fn replace(&mut self, id: i32, program: &Program) {
        self.note(&format!("replacing node {id} with {program:?}"));
        self.node(id).stop();
        self.request("progress");
        self.node(id).set_program(program.clone());
        self.node(id).launch();
        self.settle();
    }

    /// Replaces a node on a newly formatted directory. In a dynamic quorum it becomes an observer.
    pub fn replace_disk(&mut self, id: i32, program: &Program) {
        self.note(&format!("replacing node {id} and its disk with {program:?}"));
        self.node(id).stop();
        self.request("progress");
        fs::remove_dir_all(self.node(id).data()).expect("removing the data directory");
        self.nodes.format(id, program.clone(), false);
        self.node(id).launch();
        self.settle();
    }

    /// Starts an additional node that has only the broker role.
    pub fn add_broker(&mut self, id: i32, program: &Program) {
        self.note(&format!("adding broker {id} with {program:?}"));
        self.nodes.add_broker(id, program);
        self.settle();
    }

    /// Shuts down and unregisters a broker that has no replicas left.
    pub fn remove_broker(&mut self, id: i32) {
        self.node(id).stop();
        self.nodes.remove_broker(id);
        self.request(&format!("unregister {id}"));
        self.settle();
    }

    /// Shuts down brokers that are already unregistered.
    pub fn retire_brokers(&mut self, ids: &[i32]) {
        for &id in ids {
            self.node(id).stop();
            self.nodes.remove_broker(id);
        }
        self.request("progress");
    }

    /// Waits until every replica and voter has caught up, the preferred replicas lead, an admin
    /// client's changes take effect, and every client has made progress.
    pub fn settle(&mut self) {
        let list = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        let (brokers, nodes) = (list(&self.nodes.brokers), list(&self.ids()));
        self.request(&format!("in-sync {brokers} {nodes}"));
        if let Some(step) = self.before_election {
            step(self);
        }
        self.request("elect");
        self.request("probe");
        self.request("progress");
    }

    /// Runs one of the requests that `MixedLoad.java` lists, and returns its response.
    pub fn request(&mut self, line: &str) -> String {
        self.clients.send(line);
        let mut response = None;
        await_that(&format!("the clients complete `{line}`"), || {
            for id in self.ids() {
                assert!(!self.node(id).has_exited(), "node {id} exited during `{line}`");
            }
            response = self.clients.response();
            response.is_some()
        });
        response.expect("the wait succeeded")
    }

    /// Ends the load and checks every record, committed offset and replica. Returns a summary.
    pub fn finish(mut self) -> String {
        self.note("checking");
        let summary = self.request("finish");
        let partitions = self.await_identical_replicas();
        format!("{summary}; {partitions} partitions with identical replicas")
    }

    /// Waits until all replicas hold the same bytes. Returns the number of partitions.
    pub fn await_identical_replicas(&mut self) -> usize {
        let assignments = self.request("assignments");
        for line in assignments.lines() {
            let (partition, replicas) = line.split_once(' ').expect("a partition and replicas");
            let replicas = replicas.split(',').map(|id| id.parse().expect("a node id"));
            self.nodes.cluster.await_identical_logs(partition, &replicas.collect::<Vec<_>>());
        }
        assignments.lines().count()
    }

    /// Prints a line with the time since the start.
    pub fn note(&self, text: &str) {
        eprintln!("{:6.1} s: {text}", self.started_at.elapsed().as_secs_f64());
    }
}

impl Drop for MixedCluster {
    fn drop(&mut self) {
        let Some(directory) = env::var_os("CORELANE_TEST_LOGS") else { return };
        for id in self.ids() {
            let file = Path::new(&directory).join(format!("node-{id}.log"));
            drop(fs::write(file, self.node(id).log_text()));
        }
    }
}
