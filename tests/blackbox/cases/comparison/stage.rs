//! Plays scenes on a cluster: each has new topics and new clients.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use admin_client::requests::assigned_topic;
use blackbox::{Target, TestClient, WAIT_TIMEOUT};
use client::{ConfigResource, succeeded};
use harness::{retry, workspace_root};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    ElectLeadersRequest, ErrorCode, MetadataRequest,
};

use super::clients::{self, Client, END};
use super::network::now_ms;
use super::nodes::Nodes;
use super::results::Harm;
use super::scene::{BROKERS, Event, Kind, Scene};

/// Each broker leads one partition of every client, so that every event hits every client.
const REPLICAS: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
/// The size of the idle topic that adds work to a creation, a deletion or a recovery.
const WIDE_PARTITIONS: usize = 60;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the clients run before the events, and after the cluster has settled.
const CALM: Duration = Duration::from_secs(2);
/// How long the producers may take to finish, and then the consumers. The rest counts as harm.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Stage {
    pub(super) target: Target,
    nodes: Nodes,
    /// It makes the names of topics and groups unique.
    scenes_played: usize,
}

impl Stage {
    pub(super) fn start(target: Target) -> Stage {
        let nodes = Nodes::start(target);
        let admin = nodes.client(&BROKERS);
        admin.await_brokers(BROKERS.len());
        // Broker 1 coordinates all groups, so that a scene is the same in every run.
        let compact = [("cleanup.policy", "compact")];
        admin.create_assigned_topic("__consumer_offsets", &REPLICAS[..1], &compact);
        Stage { target, nodes, scenes_played: 0 }
    }

    /// Returns the figures of each kind of client.
    pub(super) fn play(&mut self, scene: &Scene, kinds: &[clients::Kind]) -> Vec<Harm> {
        self.scenes_played += 1;
        let mut brokers = BROKERS;
        brokers.sort_by_key(|id| scene.0.iter().any(|it| it.node == Some(*id)));
        let name = |start: &str| format!("{start}-{}", self.scenes_played);
        let is_wide = [Kind::Create, Kind::Delete, Kind::Recovery].iter().any(|it| scene.has(*it));
        let directory = format!("{scene} on {:?}", self.target).replace(',', "").replace(' ', "_");
        let play = Play {
            nodes: &self.nodes,
            admin: self.nodes.client(&brokers),
            kinds,
            topics: kinds.iter().map(|it| name(it.name)).collect(),
            wide_topic: is_wide.then(|| name("wide")),
            logs: workspace_root().join("target/comparison/logs").join(directory),
        };
        clients::clear_logs(&play.logs);
        let harms = play.run(scene);
        self.nodes.copy_logs(&play.logs);
        play.delete_topics();
        harms
    }
}

/// One run of a scene.
struct Play<'a> {
    nodes: &'a Nodes,
    /// It prefers a broker that no event hits.
    admin: TestClient,
    kinds: &'a [clients::Kind],
    topics: Vec<String>,
    wide_topic: Option<String>,
    logs: PathBuf,
}

/// What an event leaves behind.
enum Outcome {
    Nothing,
    Started(Vec<Client>),
    /// The topics are gone, and the clients' behaviour counts until this time.
    Deleted {
        end_ms: u64,
    },
}

impl Play<'_> {
    fn run(&self, scene: &Scene) -> Vec<Harm> {
        self.settle();
        let mut clients = Vec::new();
        if !scene.has(Kind::Create) {
            self.create_topics();
            self.all_topics().for_each(|topic| drop(self.admin.end_offsets(topic)));
            clients = self.start_clients();
            assert!(await_all(&mut clients, WAIT_TIMEOUT, is_running), "see {:?}", self.logs);
            thread::sleep(CALM);
        }
        let (start_ms, mut deleted_ms) = (now_ms(), None);
        thread::scope(|scope| {
            let events = Vec::from_iter(scene.0.iter().map(|it| scope.spawn(|| self.perform(it))));
            for event in events {
                match event.join().expect("an event has failed") {
                    Outcome::Nothing => {}
                    Outcome::Started(started) => clients = started,
                    Outcome::Deleted { end_ms } => deleted_ms = Some(end_ms),
                }
            }
        });
        if deleted_ms.is_none() {
            self.settle();
            thread::sleep(CALM);
        }
        let exits = Vec::from_iter(clients.iter_mut().map(Client::exits));
        let period_ms = [start_ms, deleted_ms.unwrap_or_else(|| self.drain(&mut clients))];
        let requests = self.nodes.network.take_requests();
        let measure = |(client, exits): (&Client, u64)| {
            let harm = Harm { exits, ..client.errors_and_rates(&requests, period_ms) };
            match deleted_ms {
                Some(_) => harm,
                None => client.add_records(harm, &self.stored(&client.topic), period_ms),
            }
        };
        clients.iter().zip(exits).map(measure).collect()
    }

    fn perform(&self, &Event { kind, node, length, start }: &Event) -> Outcome {
        thread::sleep(start);
        let (nodes, wait, id) = (self.nodes, || thread::sleep(length), node.unwrap_or_default());
        let restart = |id, end: fn(&Nodes, i32)| {
            end(nodes, id);
            wait();
            nodes.restart(id, Duration::ZERO);
        };
        match kind {
            Kind::Cut | Kind::Outage | Kind::Delay => nodes.network.with_fault(id, kind, wait),
            Kind::Pause => nodes.pause(id, length),
            Kind::Restart => restart(id, Nodes::stop),
            Kind::Kill => restart(id, Nodes::kill),
            Kind::Recovery => {
                nodes.kill(id);
                nodes.restart(id, length);
            }
            Kind::RollingRestart => BROKERS.into_iter().for_each(|id| {
                restart(id, Nodes::stop);
                self.admin.await_full_isrs();
            }),
            Kind::Reassign => {
                self.reassign(|replica| replica != id);
                wait();
                self.reassign(|_| true);
            }
            Kind::Roll => {
                self.set_segment_ms(Some("1000"));
                wait();
                self.set_segment_ms(None);
            }
            Kind::Create => {
                self.create_topics();
                let mut clients = self.start_clients();
                await_all(&mut clients, DRAIN_TIMEOUT, is_running);
                wait();
                return Outcome::Started(clients);
            }
            Kind::Delete => {
                self.delete_topics();
                wait();
                return Outcome::Deleted { end_ms: now_ms() };
            }
        }
        Outcome::Nothing
    }

    /// Waits until all replicas are in sync, and elects the preferred leaders, as an operator does.
    fn settle(&self) {
        let elect = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        let settled = retry(WAIT_TIMEOUT, POLL_INTERVAL, || {
            let topics = self.admin.call(&MetadataRequest { topics: None, ..Default::default() });
            let partitions = || topics.topics.iter().flat_map(|it| &it.partitions);
            if let Some(it) = partitions().find(|it| it.isr_nodes.len() != BROKERS.len()) {
                return Err(format!("a replica is not in sync: {it:?}"));
            }
            if let Some(it) = partitions().find(|it| it.leader_id != it.replica_nodes[0]) {
                self.admin.call(&elect);
                return Err(format!("the preferred replica does not lead: {it:?}"));
            }
            Ok(())
        });
        settled.unwrap_or_else(|error| {
            self.nodes.copy_logs(&self.logs);
            panic!("{error}; see {:?}", self.logs)
        });
    }

    /// Stops the producers, and lets the consumers read to the end. Returns the time.
    fn drain(&self, clients: &mut [Client]) -> u64 {
        clients.iter_mut().for_each(Client::stop_producer);
        await_all(clients, DRAIN_TIMEOUT, Client::has_producer_exited);
        clients.iter_mut().for_each(Client::kill_producer);
        for topic in &self.topics {
            (0..REPLICAS.len() as i32)
                .for_each(|index| _ = self.admin.produce(topic, index, &[END]));
        }
        await_all(clients, DRAIN_TIMEOUT, |it| it.partitions_ended() == REPLICAS.len());
        now_ms()
    }

    fn stored(&self, topic: &str) -> Vec<Vec<String>> {
        (0..REPLICAS.len() as i32).map(|index| self.admin.read_values(topic, index)).collect()
    }

    fn start_clients(&self) -> Vec<Client> {
        let (brokers, clients) = (self.nodes.bootstrap(), self.kinds.iter().zip(&self.topics));
        clients.map(|(kind, it)| Client::start(*kind, &brokers, it.clone(), &self.logs)).collect()
    }

    fn all_topics(&self) -> impl Iterator<Item = &String> {
        self.wide_topic.iter().chain(&self.topics)
    }

    /// It does not wait for the leaders, as an application would not.
    fn create_topics(&self) {
        let wide = REPLICAS.repeat(WIDE_PARTITIONS / REPLICAS.len());
        let topics = self.wide_topic.iter().map(|it| assigned_topic(it, &wide, &[]));
        let topics = topics.chain(self.topics.iter().map(|it| assigned_topic(it, &REPLICAS, &[])));
        let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        self.admin.on_any(|client| {
            let codes = client.call(&request)?.topics.into_iter().map(|it| it.error_code);
            check("CreateTopics", codes.filter(|it| *it != ErrorCode::TOPIC_ALREADY_EXISTS))
        });
    }

    fn delete_topics(&self) {
        let topic_names = self.all_topics().map(|it| it.as_str().into()).collect();
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
        self.admin.on_any(|client| {
            let codes = client.call_at(5, &request)?.responses.into_iter().map(|it| it.error_code);
            check("DeleteTopics", codes.filter(|it| *it != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
        });
    }

    /// Starts to move the clients' partitions to those of their usual replicas that `keep` selects.
    fn reassign(&self, keep: impl Fn(i32) -> bool) {
        let partition = |(partition_index, replicas): (i32, &[i32])| ReassignablePartition {
            partition_index,
            replicas: Some(replicas.iter().copied().filter(|it| keep(*it)).collect()),
            ..Default::default()
        };
        let topics = self.topics.iter().map(|name| ReassignableTopic {
            name: name.as_str().into(),
            partitions: (0..).zip(REPLICAS).map(partition).collect(),
            ..Default::default()
        });
        let request =
            AlterPartitionReassignmentsRequest { topics: topics.collect(), ..Default::default() };
        self.admin.on_any(|client| {
            let response = client.call(&request)?;
            let partitions = response.responses.iter().flat_map(|it| &it.partitions);
            check("Reassignment", partitions.map(|it| it.error_code).chain([response.error_code]))
        });
    }

    fn set_segment_ms(&self, value: Option<&str>) {
        for topic in &self.topics {
            self.admin.alter_configs(ConfigResource::Topic(topic), &[("segment.ms", value)]);
        }
    }
}

fn is_running(client: &mut Client) -> bool {
    client.partitions_read() == REPLICAS.len()
}

fn check(what: &str, mut codes: impl Iterator<Item = ErrorCode>) -> client::Result<()> {
    codes.try_for_each(|code| succeeded(what, code))
}

/// Whether all clients meet the condition in time.
fn await_all(
    clients: &mut [Client],
    timeout: Duration,
    condition: fn(&mut Client) -> bool,
) -> bool {
    let attempt = || clients.iter_mut().all(condition).then_some(()).ok_or_else(String::new);
    retry(timeout, POLL_INTERVAL, attempt).is_ok()
}
