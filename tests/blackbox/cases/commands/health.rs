//! `cluster status`, `check` and the console give the same verdict.

use std::process::Command;

use blackbox::{Cluster, Finished, Running, Target, await_that, corelane, target};
use protocol::AlterPartitionReassignmentsRequest;
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use serde_json::Value;

use crate::monitoring::{add_admin_listener, json};

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const DISK_BYTES: u64 = 1 << 30;

struct Observers {
    address: String,
    consoles: Vec<u16>,
}

impl Observers {
    fn run(&self, line: &str) -> Finished {
        let mut command = Command::new(corelane());
        Running::start(command.args(line.split(' ')).args(["-b", &self.address])).finish()
    }

    /// Waits until the command and every console report this health with these problems.
    #[track_caller]
    fn await_verdict(&self, health: &str, problems: &[&str]) {
        let agrees = |verdict: Option<Value>, key: &str| {
            let verdict = verdict.unwrap_or_default();
            let found = verdict["problems"].as_array().map_or(&[][..], |it| it);
            let has = |text: &&str| found.iter().any(|it| it[key].to_string().contains(text));
            verdict["health"] == health && found.len() == problems.len() && problems.iter().all(has)
        };
        await_that(&format!("cluster status is {health} with {problems:?}"), || {
            agrees(self.run("cluster status --json").stdout.parse().ok(), "problem")
        });
        await_that(&format!("the consoles are {health} with {problems:?}"), || {
            let mut ports = self.consoles.iter();
            ports.all(|port| agrees(json(*port, "/api/v1/cluster/health"), "message"))
        });
    }
}

#[test]
fn every_observer_gives_the_same_verdict() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [("min.insync.replicas", "2"), ("corelane.log.dir.reserve.bytes", "16777216")];
    let mut cluster = Cluster::prepare(3, 2, &settings);
    let consoles = [1, 101, 102, 103].map(|id| (id, add_admin_listener(cluster.node(id))));
    cluster.node(1).mount_faultfs(FAULTFS, DISK_BYTES);
    cluster.start_all();
    let (client, address) = (cluster.node(1).client(), cluster.node(1).address());
    client.create_assigned_topic("single", &[&[1]], &[]);
    let victim = if client.describe_quorum().leader_id == 101 { 102 } else { 101 };
    let consoles = consoles.iter().filter(|(id, _)| *id != victim).map(|(_, port)| *port);
    let it = Observers { address, consoles: consoles.collect() };
    it.await_verdict("healthy", &[]);

    // There is free space, but less than the reserve.
    cluster.node(1).faultfs().set_free(8 << 20);
    it.await_verdict("unavailable", &["leader on a full disk: single-0", "of broker 1 is full"]);
    it.run("check").fails().says("node 1: full log directories");
    cluster.node(1).faultfs().set_capacity(DISK_BYTES);

    cluster.node(victim).kill();
    let controller = &*format!("controller {victim} is down");
    it.await_verdict("degraded", &[controller]);

    client.create_assigned_topic("pair", &[&[1, 2]], &[]);
    cluster.node(2).stop();
    let down = "broker 2 is down";
    it.await_verdict("unavailable", &["below min.insync.replicas: pair-0", controller, down]);

    // The replica that is being added raises the effective minimum of `single` to 2.
    let replicas = Some(vec![2]);
    let partitions = vec![ReassignablePartition { replicas, ..Default::default() }];
    let topics =
        vec![ReassignableTopic { name: "single".into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    cluster.node(1).connection().call(&request).unwrap();
    it.await_verdict("unavailable", &["min.insync.replicas: pair-0, single-0", controller, down]);
    it.run("check").fails().says("(pair-0, single-0) below min.insync.replicas");
    let listed = it.run("topic list --json").ok();
    let counts = super::fixture::rows(&listed, "topics", "{topic} {under_replicated}");
    assert_eq!(counts, ["pair 1", "single 0"]);
}
