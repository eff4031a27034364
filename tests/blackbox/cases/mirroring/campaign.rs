//! Planned failovers and disasters in both directions. See `docs/contributing/campaigns.md`.

use std::mem;

use blackbox::{Cluster, Target, WAIT_TIMEOUT, await_that, signal};
use harness::Process;

use super::applications::Applications;
use super::operator::{APPEND, CHECK, EMPTY, Operator};
use crate::campaign::log_progress;

const NODES: [i32; 3] = [1, 2, 3];
const SETTINGS: [(&str, &str); 4] = [
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "1"),
    ("min.insync.replicas", "2"),
];
const TOPICS: [&str; 2] = ["orders", "payments"];
const PARTITIONS: i32 = 2;
/// A group that has read everything at each failover.
const CURRENT: &str = "billing";
/// A group that is behind at each failover. MirrorMaker excludes its name by default.
const LAGGING: &str = "connect-archive";

#[test]
#[ignore = "a campaign"]
fn mirroring_from_kafka() {
    rehearse(Target::Kafka, Target::Corelane);
}

#[test]
#[ignore = "a campaign"]
fn mirroring_from_corelane() {
    rehearse(Target::Corelane, Target::Kafka);
}

/// The third failover has the direction of the first, whose state must not affect it.
fn rehearse(first: Target, second: Target) {
    let mut drill = Drill::start(first, second);
    drill.fail_over_as_planned("first");
    drill.reverse();
    drill.fail_over_after_disaster("second");
    drill.reverse();
    drill.fail_over_as_planned("third");
}

struct Drill {
    operator: Operator,
    applications: Applications,
    source: Cluster,
    target: Cluster,
    /// The duplicates in the active cluster's topics.
    duplicates: usize,
}

impl Drill {
    fn start(source: Target, target: Target) -> Self {
        let [mut source, mut target] = [source, target].map(|program| {
            let mut cluster = Cluster::prepare_combined(3, &SETTINGS);
            NODES.into_iter().for_each(|id| cluster.node(id).set_program(program));
            cluster.start_all();
            cluster.client().await_brokers(NODES.len());
            cluster
        });
        for topic in TOPICS {
            source.client().create_replicated_topic(topic, PARTITIONS, 3, &[]);
        }
        let operator = Operator::new(&servers(&mut source), &servers(&mut target));
        let mut applications = Applications::new(servers(&mut source), operator.offset_reset());
        for group in [CURRENT, LAGGING] {
            applications.write();
            applications.read(group);
        }
        Self { operator, applications, source, target, duplicates: 0 }
    }

    fn fail_over_as_planned(&mut self, new_group: &str) {
        let mirror = self.mirror(new_group);
        self.applications.write();
        self.applications.read(CURRENT);
        await_that("the check prints 0", || self.operator.follow(CHECK).stdout == "0\n");
        let target = self.target.client();
        let ends = TOPICS.map(|topic| target.end_offsets(topic));
        log_progress(&format!("{new_group} failover: the check prints 0"));
        // The page allows a fixed time for this.
        await_that("the final offsets are translated", || {
            self.translated(CURRENT).as_ref() == Some(&ends.concat())
        });
        log_progress(&format!("{new_group} failover: the final offsets are translated"));
        mirror.stop(WAIT_TIMEOUT).expect("MirrorMaker stops");
        assert_eq!(TOPICS.map(|topic| target.end_offsets(topic)), ends, "the check passed early");

        self.move_applications(new_group);
        assert_eq!(self.applications.read(CURRENT), 0, "repeated records");
        assert_eq!(self.verify(new_group), self.duplicates, "duplicates in the topics");
        assert_eq!(self.operator.follow(CHECK).ok().stdout, "0\n");
        self.operator.follow(APPEND).ok();
    }

    fn fail_over_after_disaster(&mut self, new_group: &str) {
        let mirror = self.mirror(new_group);
        signal(mirror.pid(), "STOP");
        self.applications.write();
        self.applications.read(CURRENT);
        // The open transaction hides the committed ones that follow it.
        self.applications.abandon_transaction();
        self.applications.write();
        NODES.into_iter().for_each(|id| self.source.node(id).kill());
        mirror.kill();

        self.move_applications(new_group);
        self.applications.read(CURRENT);
        assert!(self.applications.unread(CURRENT) > 0, "everything was mirrored");
        self.operator.follow(CHECK).fails().prints("");

        NODES.into_iter().for_each(|id| self.source.node(id).launch());
        NODES.into_iter().for_each(|id| self.source.node(id).wait_until_ready());
        self.source.client().await_full_isrs();
        await_that("the check reports the open transaction", || {
            self.operator.follow(CHECK).fails().prints("").stderr.contains("open transaction")
        });
        // The failed check has downloaded only the first topic.
        self.operator.follow(APPEND).fails().says(".unmirrored");
        self.operator.run("corelane txn abort abandoned --profile $from --yes").ok();
        await_that("the check succeeds", || self.operator.follow(CHECK).status.success());
        self.operator.follow(EMPTY).fails().says(".appended");
        self.operator.follow(APPEND).ok();
        self.duplicates = self.verify(new_group);
    }

    /// Mirrors until the groups have offsets on the target. Then starts a group that MirrorMaker
    /// will not discover in time.
    fn mirror(&mut self, new_group: &str) -> Process {
        let mut mirror = self.operator.start_mirror();
        self.applications.write();
        await_that("the groups have translated offsets", || {
            assert_eq!(mirror.exit_status(), None, "MirrorMaker has exited");
            [CURRENT, LAGGING].iter().all(|group| self.translated(group).is_some())
        });
        self.operator.add_group(new_group);
        self.applications.read(new_group);
        self.applications.write();
        mirror
    }

    /// A group's offsets on the target, if it has one for every partition.
    fn translated(&self, group: &str) -> Option<Vec<i64>> {
        let client = self.target.client();
        let partitions = TOPICS.iter().flat_map(|topic| (0..PARTITIONS).map(move |it| (topic, it)));
        partitions.map(|(topic, it)| client.committed_offset(group, topic, it)).collect()
    }

    fn move_applications(&mut self, new_group: &str) {
        assert_eq!(self.translated(new_group), None, "the new group has offsets");
        self.applications.servers = servers(&mut self.target);
        self.applications.write();
    }

    /// Asserts that no group has skipped a record, and that the target has all records. Returns
    /// the number of its duplicates.
    fn verify(&mut self, new_group: &str) -> usize {
        let auditor = format!("{new_group}-auditor");
        let [.., duplicates] = [CURRENT, LAGGING, new_group, &auditor].map(|group| {
            let repeated = self.applications.read(group);
            assert_eq!(self.applications.unread(group), 0, "{group} skipped records");
            log_progress(&format!("{new_group} failover: {group} repeated {repeated} records"));
            repeated
        });
        self.operator.run(&format!("corelane group delete {auditor} --profile $to")).ok();
        duplicates
    }

    fn reverse(&mut self) {
        self.operator.follow(EMPTY).ok();
        self.operator.swap_clusters();
        // This would now delete the only copy.
        self.operator.follow(EMPTY).fails().says(".appended");
        mem::swap(&mut self.source, &mut self.target);
    }
}

fn servers(cluster: &mut Cluster) -> String {
    NODES.map(|id| cluster.node(id).address()).join(",")
}
