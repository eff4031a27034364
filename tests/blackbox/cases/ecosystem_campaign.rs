//! Clients and stream processors of other projects, during rolling restarts and kills.
//!
//! Each client has a producer and a consumer ([`crate::client_programs`]). Flink and Spark copy the
//! numbers from the producer's topic to the consumer's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use blackbox::{Cluster, Running, TestClient, WAIT_TIMEOUT, await_that, kcat};
use harness::{Process, retry};

use crate::campaign::log_progress;
use crate::client_programs::checker::{Allowed, History};
use crate::client_programs::{Job, Library, lines, output};

const NODES: [i32; 3] = [1, 2, 3];
const PARTITIONS: i32 = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a consumer that has caught up may take to read the last records.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const SETTINGS: &[(&str, &str)] = &[
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.num.partitions", "4"),
];

/// It also reads the transactions of Flink.
const FRANZ_GO: Library = Library::Go("franz-go isolation.level=read_committed");
/// The default of three retries, 100 ms apart, can run out during a failover, on Kafka too.
const SARAMA: Library = Library::Go("sarama acks=all retries=100");
const IDEMPOTENT_SARAMA: Library =
    Library::Go("sarama acks=all retries=100 enable.idempotence=true");
const EXACT: Allowed = Allowed { failed: false, duplicated: false, reordered: false };
/// A producer without idempotence repeats a batch, and so does Spark after its kill.
const DUPLICATES: Allowed = Allowed { duplicated: true, ..EXACT };
/// These producers have no idempotence, and give up after a few retries.
const FAILURES_AND_DUPLICATES: Allowed = Allowed { failed: true, ..DUPLICATES };
const CLIENTS: [Case; 8] = [
    case("franz-go", FRANZ_GO, None, EXACT),
    case("sarama", SARAMA, None, DUPLICATES),
    case("sarama-idempotent", IDEMPOTENT_SARAMA, None, EXACT),
    case("kafka-go", Library::Go("kafka-go acks=all"), None, FAILURES_AND_DUPLICATES),
    case("kafkajs", Library::KafkaJs, None, FAILURES_AND_DUPLICATES),
    case("aiokafka", Library::Aiokafka, None, EXACT),
    case("flink", FRANZ_GO, Some(Job::Flink), EXACT),
    case("spark", FRANZ_GO, Some(Job::Spark), DUPLICATES),
];

#[derive(Debug, Clone, Copy)]
struct Case {
    /// Also the consumer's topic and group.
    name: &'static str,
    driver: Library,
    job: Option<Job>,
    allowed: Allowed,
}

const fn case(name: &'static str, driver: Library, job: Option<Job>, allowed: Allowed) -> Case {
    Case { name, driver, job, allowed }
}

/// `CORELANE_CASE` selects the clients whose names contain one of its comma-separated words.
#[test]
#[ignore = "a campaign"]
fn ecosystem() {
    let filter = std::env::var("CORELANE_CASE").unwrap_or_default();
    let selected = Vec::from_iter(
        CLIENTS.into_iter().filter(|it| filter.split(',').any(|word| it.name.contains(word))),
    );
    assert!(!selected.is_empty(), "no client matches `{filter}`");
    drop(fs::remove_dir_all(output("run")));
    fs::create_dir_all(output("run")).expect("creating a directory");
    // Each job has a cluster of its own, because together they overload a small machine.
    selected.chunk_by(|left, right| left.job == right.job).for_each(run);
}

fn run(cases: &[Case]) {
    let mut scene = Scene::start(cases);
    scene.await_progress("the start");
    for id in NODES {
        scene.cluster.node(id).stop();
        scene.start_node(id);
        scene.await_progress(&format!("the restart of node {id}"));
    }
    for id in NODES {
        scene.cluster.node(id).kill();
        scene.await_progress(&format!("the kill of node {id}"));
        scene.start_node(id);
        scene.await_progress(&format!("the return of node {id}"));
    }
    if cases.iter().any(|it| it.job.is_some()) {
        scene.kill_jobs_with_a_node();
    }
    scene.resume_consumers_after_kills();
    scene.check();
}

/// The cluster and its clients.
struct Scene {
    clients: Vec<Client>,
    cluster: Cluster,
    admin: TestClient,
    /// The offsets that each group was last seen to have committed.
    committed: BTreeMap<String, Vec<i64>>,
}

impl Scene {
    fn start(cases: &[Case]) -> Scene {
        for case in cases {
            case.driver.build();
            case.job.iter().for_each(|job| job.build());
        }
        let mut cluster = Cluster::start_combined(3, SETTINGS);
        let brokers = NODES.map(|id| cluster.node(id).address()).join(",");
        let (admin, mut clients) = (cluster.client(), Vec::new());
        for &Case { name, driver, job, allowed } in cases {
            let (brokers, processes) = (brokers.clone(), BTreeMap::new());
            let mut client = Client { name, driver, job, allowed, brokers, processes };
            for topic in BTreeSet::from([name, &client.input()]) {
                admin.create_replicated_topic(topic, PARTITIONS, 3, &[]);
            }
            [Role::Producer, Role::Job, Role::Consumer].into_iter().for_each(|it| client.start(it));
            clients.push(client);
        }
        Scene { clients, cluster, admin, committed: BTreeMap::new() }
    }

    /// Starts a node and waits until it is in every ISR.
    fn start_node(&mut self, id: i32) {
        self.cluster.node(id).start_and_wait();
        let mut topics = BTreeSet::from(["__consumer_offsets".to_owned()]);
        for client in &self.clients {
            topics.extend([client.name.to_owned(), client.input()]);
            topics.extend((client.job == Some(Job::Flink)).then(|| "__transaction_state".into()));
        }
        for topic in topics {
            self.admin.await_partitions(&topic, |it| it.isr.len() == NODES.len());
        }
    }

    /// Waits until every group has committed, in every partition, a record that is not yet written.
    fn await_progress(&mut self, event: &str) {
        let since = Instant::now();
        let groups = self.clients.iter().flat_map(Client::groups);
        let mut waiting = Vec::from_iter(groups.map(|it| (self.admin.end_offsets(&it), it)));
        let mut waits = Vec::new();
        let outcome = retry(WAIT_TIMEOUT, POLL_INTERVAL, || {
            self.clients.iter_mut().for_each(Client::assert_running);
            waiting.retain(|(ends, group)| {
                let committed = self.committed_offsets(group);
                let has_passed = committed.iter().zip(ends).all(|(offset, end)| offset > end);
                waits.extend(has_passed.then(|| format!("{group} {}", since.elapsed().as_secs())));
                !has_passed
            });
            if waiting.is_empty() { Ok(()) } else { Err(format!("{waiting:?}")) }
        });
        outcome.unwrap_or_else(|groups| panic!("no progress after {event}: {groups}"));
        log_progress(&format!("seconds until progress after {event}: {}", waits.join(", ")));
    }

    /// Waits until every producer has written to every partition. A node restarts so quickly that
    /// one batch could otherwise meet several kills, and use up its retries.
    fn await_writes(&self) {
        for topic in self.clients.iter().map(Client::input) {
            let before = self.admin.end_offsets(&topic);
            await_that(&format!("{topic} has new records"), || {
                self.admin.end_offsets(&topic).iter().zip(&before).all(|(now, then)| now > then)
            });
        }
    }

    /// A group's offsets by partition, which must never decrease.
    fn committed_offsets(&mut self, group: &str) -> Vec<i64> {
        let offset = |partition| self.admin.committed_offset(group, group, partition).unwrap_or(-1);
        let now = Vec::from_iter((0..PARTITIONS).map(offset));
        let before = self.committed.insert(group.to_owned(), now.clone()).unwrap_or_default();
        let is_kept = now.iter().zip(&before).all(|(now, before)| now >= before);
        assert!(is_kept, "the offsets of {group} went from {before:?} to {now:?}");
        now
    }

    /// The jobs must recover from their checkpoints while a node is down.
    fn kill_jobs_with_a_node(&mut self) {
        self.cluster.node(1).kill();
        for client in &mut self.clients {
            drop(client.processes.remove(&Role::Job));
            client.start(Role::Job);
        }
        self.await_progress("the kill of the jobs and node 1");
        self.start_node(1);
    }

    /// The groups are empty during these kills, so no new commit can hide a lost one.
    fn resume_consumers_after_kills(&mut self) {
        self.clients.iter_mut().for_each(|it| it.stop(Role::Consumer));
        let names = Vec::from_iter(self.clients.iter().map(|it| it.name));
        let before = Vec::from_iter(names.iter().map(|it| self.committed_offsets(it)));
        for id in NODES {
            self.cluster.node(id).kill();
            self.admin.await_partitions("__consumer_offsets", |it| !it.isr.contains(&id));
            self.start_node(id);
            self.await_writes();
        }
        let after = Vec::from_iter(names.iter().map(|it| self.committed_offsets(it)));
        assert_eq!(after, before, "the offsets of {names:?}");
        self.clients.iter_mut().for_each(|it| it.start(Role::NextConsumer));
        self.await_progress("three kills without consumers");
        for (client, committed) in self.clients.iter().zip(before) {
            for line in lines(&client.log(Role::NextConsumer), "read") {
                let (offset, start) = (line[2] as i64, committed[line[1] as usize]);
                assert!(offset >= start, "{} read {line:?} again, below {start}", client.name);
            }
        }
    }

    /// Ends the load, and prints and checks the counts of every client.
    fn check(mut self) {
        self.clients.iter_mut().for_each(|it| it.stop(Role::Producer));
        let mut wrong = Vec::new();
        for client in &mut self.clients {
            let acked = client.numbers(Role::Producer, "acked");
            let read = |client: &Client| {
                &client.numbers(Role::Consumer, "read")
                    | &client.numbers(Role::NextConsumer, "read")
            };
            // The checker reports what is still unread after the timeout.
            drop(retry(DRAIN_TIMEOUT, POLL_INTERVAL, || {
                acked.is_subset(&read(client)).then_some(()).ok_or_else(String::new)
            }));
            client.stop(Role::NextConsumer);
            let mut stored = |isolation: &str| -> Vec<u64> {
                let line = format!("-C -e -q -t {} -X isolation.level={isolation}", client.name);
                let text = Running::start(&mut kcat(self.cluster.node(1), &line)).finish().ok();
                text.stdout.lines().map(|it| it.parse().expect("a number")).collect()
            };
            let (stored, written) = (stored("read_committed"), stored("read_uncommitted").len());
            let (failed, aborted) =
                (client.numbers(Role::Producer, "failed"), written - stored.len());
            let counts = History { acked, failed, read: read(client), stored }.count();
            log_progress(&format!("{}: {counts:?}, {aborted} aborted", client.name));
            wrong.extend((!counts.are_within(client.allowed)).then_some(client.name));
        }
        assert!(wrong.is_empty(), "wrong results: {wrong:?}");
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Producer,
    Job,
    Consumer,
    /// The consumer that continues from the committed offsets of the first.
    NextConsumer,
}

/// The processes of one client. Their output stays in `target/ecosystem/run`.
struct Client {
    name: &'static str,
    driver: Library,
    job: Option<Job>,
    allowed: Allowed,
    brokers: String,
    processes: BTreeMap<Role, Process>,
}

impl Client {
    /// The producer's topic.
    fn input(&self) -> String {
        format!("{}{}", self.name, if self.job.is_some() { "-input" } else { "" })
    }

    /// Spark keeps its offsets only in its checkpoints.
    fn groups(&self) -> impl Iterator<Item = String> {
        let source = (self.job == Some(Job::Flink)).then(|| self.input());
        source.into_iter().chain([self.name.to_owned()])
    }

    /// Does nothing for a job that the client does not have.
    fn start(&mut self, role: Role) {
        let (name, brokers, input) = (self.name, self.brokers.as_str(), self.input());
        let checkpoints = output(&format!("run/{name}-checkpoints")).display().to_string();
        let (mut command, arguments): (Command, &[&str]) = match (role, self.job) {
            (Role::Job, None) => return,
            (Role::Job, Some(job)) => (job.command(), &[brokers, &input, name, &checkpoints]),
            (Role::Producer, _) => (self.driver.command(), &["produce", brokers, &input]),
            _ => (self.driver.command(), &["consume", brokers, name]),
        };
        command.args(arguments).current_dir(output("run"));
        let process = Process::spawn(command, &self.log(role), &output("run"));
        self.processes.insert(role, process.expect("a process"));
    }

    fn stop(&mut self, role: Role) {
        let status = self.processes.remove(&role).expect("it was started").stop(WAIT_TIMEOUT);
        let is_clean = status.as_ref().is_ok_and(|it| it.success());
        assert!(is_clean, "{status:?}: see {}", self.log(role).display());
    }

    fn assert_running(&mut self) {
        let mut processes = self.processes.iter_mut();
        if let Some((role, status)) =
            processes.find_map(|(role, it)| Some((*role, it.exit_status()?)))
        {
            panic!("{status}: see {}", self.log(role).display());
        }
    }

    fn log(&self, role: Role) -> PathBuf {
        output(&format!("run/{}-{role:?}.log", self.name))
    }

    fn numbers(&self, role: Role, word: &str) -> BTreeSet<u64> {
        lines(&self.log(role), word).iter().filter_map(|it| it.first().copied()).collect()
    }
}
