//! Three brokers, each in a process of its own, that keep one partition between them. Whoever leads
//! it dies again and again; what was acknowledged is in the log of whoever leads it next, and in
//! the end all three have the same bytes.
#![allow(clippy::disallowed_types, reason = "the test looks into the machines from outside")]

mod fetching;
mod parked;
mod reports;
mod safety;
mod throttles;
mod unclean;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use api::{Effect, Effects, Event, Machine};
use base::{
    Duration, LeaderEpoch, NodeId, Now, Offset, PartitionIndex, Random, ShardId, SortedMap, Uuid,
};
use broker::{LogDirectorySetup, Setup, Shard};
use bytes::BytesMut;
use config::BrokerConfig;
use fakeworld::{Crash, Exit, FaultPlan, Seat, World as Fake, WorldEvent, WorldOptions};
use intercom::{
    ListenerSetup, Message, Placement, Published, QuorumReply, QuorumRequest, Reply, Request,
};
use metadata::{Image, LEADER_UNCHANGED, Partition, SecurityProtocol, ids_of};
use protocol::alter_partition_request::PartitionData as AskedPartition;
use protocol::alter_partition_response::{PartitionData, TopicData};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::register_broker_record::BrokerEndpoint;
use protocol::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerRegistrationChangeRecord, ConfigRecord,
    DeleteRecordsRequest, ErrorCode, FetchRequest, ListOffsetsRequest, OffsetCommitRequest,
    OffsetFetchRequest, PartitionChangeRecord, PartitionRecord, ProduceRequest,
    RegisterBrokerRecord, TopicRecord, encode_request,
};

use crate::client;
use crate::script::{Cluster, replay};

const NODES: usize = 3;
const PORT: u16 = 9092;
const SLOTS: u32 = 16;
/// What producers write to, and what the coordinator of groups does. Each has one partition.
const TOPIC: Uuid = Uuid([7; 16]);
const OFFSETS: Uuid = Uuid([8; 16]);
const TOPICS: [(Uuid, &str); 2] = [(TOPIC, "t"), (OFFSETS, "__consumer_offsets")];
const DATA: &str = "/data";
/// How soon a node hears of what has changed in the metadata.
const NEWS_AFTER: Duration = Duration::from_millis(5);
const ROUNDS: u64 = 40;

/// What the controller does for the partition of a topic, with the metadata that all nodes share.
fn partition(cluster: &Cluster, topic: Uuid) -> Partition {
    let image = cluster.lock().expect("no panic");
    Partition::clone(image.partition(topic, PartitionIndex(0)).expect("it was made"))
}

fn change(cluster: &Cluster, topic_id: Uuid, change: impl FnOnce(&mut PartitionChangeRecord)) {
    let mut record = PartitionChangeRecord {
        partition_id: 0,
        topic_id,
        leader: LEADER_UNCHANGED,
        ..Default::default()
    };
    change(&mut record);
    replay(cluster, record);
}

fn demand(cluster: &Cluster, isr_min: &str) {
    set_topic_config(cluster, "min.insync.replicas", isr_min);
}

fn set_topic_config(cluster: &Cluster, name: &str, value: &str) {
    let (name, value) = (name.into(), Some(value.into()));
    let resource_name = "t".into();
    replay(
        cluster,
        ConfigRecord { resource_type: 2, resource_name, name, value, ..Default::default() },
    );
}

fn is_alive(cluster: &Cluster, node: NodeId) -> bool {
    let image = cluster.lock().expect("no panic");
    image.broker(node).is_some_and(|broker| !broker.fenced)
}

/// A broker is gone: the others of the ISR go on, unless it was the last.
fn fence(cluster: &Cluster, node: NodeId) {
    let broker_epoch = {
        let image = cluster.lock().expect("no panic");
        image.broker(node).expect("it registered").epoch
    };
    let (broker_id, fenced) = (node.0, 1);
    replay(
        cluster,
        BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() },
    );
    for (topic, _) in TOPICS {
        let before = partition(cluster, topic);
        let mut isr = before.isr.clone();
        isr.retain(|member| *member != node);
        let next = isr.iter().find(|member| is_alive(cluster, **member)).copied();
        change(cluster, topic, |record| {
            if !isr.is_empty() {
                record.isr = Some(ids_of(&isr));
            }
            if before.leader == node {
                record.leader = next.unwrap_or(NodeId::NONE).0;
            }
        });
    }
}

fn alter(cluster: &Cluster, request: &AlterPartitionRequest) -> AlterPartitionResponse {
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_id: topic.topic_id,
        partitions: vec![alter_one(cluster, topic.topic_id, &topic.partitions[0])],
        ..Default::default()
    });
    AlterPartitionResponse { topics: topics.collect(), ..Default::default() }
}

fn alter_one(cluster: &Cluster, topic: Uuid, asked: &AskedPartition) -> PartitionData {
    let before = partition(cluster, topic);
    let is_eligible = |(node, epoch): (i32, i64)| {
        let image = cluster.lock().expect("no panic");
        let broker = image.broker(NodeId(node));
        broker.is_some_and(|it| !it.fenced && (epoch == -1 || epoch == it.epoch))
    };
    let members = asked.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
    let members: Vec<(i32, i64)> = members.collect();
    let error_code = if asked.leader_epoch != before.leader_epoch.0 {
        ErrorCode::FENCED_LEADER_EPOCH
    } else if asked.partition_epoch != before.partition_epoch {
        ErrorCode::INVALID_UPDATE_VERSION
    } else if !members.iter().all(|member| is_eligible(*member)) {
        ErrorCode::INELIGIBLE_REPLICA
    } else {
        let isr = members.iter().map(|(node, _)| *node).collect();
        change(cluster, topic, |record| record.isr = Some(isr));
        ErrorCode::NONE
    };
    let now = partition(cluster, topic);
    PartitionData {
        error_code,
        leader_id: now.leader.0,
        leader_epoch: now.leader_epoch.0,
        isr: ids_of(&now.isr),
        partition_epoch: now.partition_epoch,
        ..Default::default()
    }
}

/// The quorum shard of one of the nodes.
struct Quorum {
    node: NodeId,
    cluster: Cluster,
    placement: Placement,
    published: Offset,
    /// The epoch that this process got, once it was registered.
    broker_epoch: Option<i64>,
    is_away: Arc<AtomicBool>,
}

impl Quorum {
    fn publish(&mut self, now: Now, effects: &mut Effects<Message>) {
        let image = self.cluster.lock().expect("no panic").clone();
        let offset = image.provenance().last_offset;
        if offset > self.published {
            self.published = offset;
            let published = Published {
                is_obsolete: false,
                is_electing: false,
                image: Arc::new(image),
                authorizer: Default::default(),
                placement: self.placement.clone(),
                kraft_version: 1,
                leader: NodeId(1),
                leader_epoch: LeaderEpoch(1),
                log_levels: Arc::default(),
                broker_epoch: self.broker_epoch,
            };
            effects.push(Effect::Post { to: ShardId(0), message: Message::Published(published) });
        }
        effects.push(Effect::WakeAt(now.mono + NEWS_AFTER));
    }

    fn answer(&mut self, request: QuorumRequest) -> QuorumReply {
        match request {
            QuorumRequest::BrokerReady { endpoints, directories, .. } => {
                let end_points = endpoints.iter().map(|endpoint| BrokerEndpoint {
                    name: (&*endpoint.name).into(),
                    host: (&*endpoint.host).into(),
                    port: endpoint.port,
                    ..Default::default()
                });
                let epoch = self.cluster.lock().expect("no panic").provenance().last_offset.0 + 1;
                let record = RegisterBrokerRecord {
                    broker_id: self.node.0,
                    broker_epoch: epoch,
                    end_points: end_points.collect(),
                    fenced: false,
                    rack: Some(format!("rack-{}", self.node).into()),
                    log_dirs: directories,
                    ..Default::default()
                };
                replay(&self.cluster, record);
                self.broker_epoch = Some(epoch);
                for (topic, _) in TOPICS {
                    let before = partition(&self.cluster, topic);
                    if before.leader == NodeId::NONE && before.isr.contains(&self.node) {
                        change(&self.cluster, topic, |record| record.leader = self.node.0);
                    }
                }
                QuorumReply::BrokerReady(Ok(epoch))
            }
            QuorumRequest::AssignDirectories(_) => QuorumReply::AssignDirectories(true),
            QuorumRequest::AlterPartition(_) if self.is_away.load(Ordering::Relaxed) => {
                QuorumReply::AlterPartition(AlterPartitionResponse::default())
            }
            QuorumRequest::AlterPartition(request) => {
                QuorumReply::AlterPartition(alter(&self.cluster, &request))
            }
            other => panic!("nobody asks for {other:?} here"),
        }
    }
}

impl Machine for Quorum {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started | Event::WakeUp => self.publish(now, effects),
            Event::Mesh { from, message: Message::Request { id, body: Request::Quorum(body) } } => {
                let body = Reply::Quorum(Box::new(self.answer(*body)));
                effects.reply(from, Message::Reply { id, body });
            }
            Event::Mesh { message: Message::Settled(_), .. } => {}
            other => panic!("the quorum did not expect {other:?}"),
        }
    }
}

struct Brokers {
    fake: Fake<Message>,
    cluster: Cluster,
    /// Whether the controller cannot be asked for other in-sync replicas.
    is_away: Arc<AtomicBool>,
    random: Random,
    /// Additional lines of every broker's properties file.
    settings: &'static str,
    report_interval: Option<Duration>,
}

impl Brokers {
    fn new(seed: u64, faults: FaultPlan) -> Self {
        Self::with_settings(seed, faults, "")
    }

    /// A fault-free cluster that has committed one record, with its leader and its followers.
    fn running(settings: &'static str) -> (Self, usize, [usize; 2]) {
        let mut world = Self::with_settings(1, FaultPlan::calm(), settings);
        world.settle();
        assert_eq!(world.produce("first"), Some(0));
        let leader = world.leader().expect("it took a record");
        (world, leader, [(leader + 1) % NODES, (leader + 2) % NODES])
    }

    fn with_settings(seed: u64, faults: FaultPlan, settings: &'static str) -> Self {
        Self::create(seed, faults, settings, None)
    }

    fn create(
        seed: u64,
        faults: FaultPlan,
        settings: &'static str,
        report_interval: Option<Duration>,
    ) -> Self {
        let options = WorldOptions {
            seed,
            faults,
            planted: None,
            lane_slots: SLOTS as usize,
            trace_lines: 10_000,
        };
        let cluster: Cluster = Arc::new(Mutex::new(Image::default()));
        for (topic_id, name) in TOPICS {
            replay(&cluster, TopicRecord { name: name.into(), topic_id, ..Default::default() });
            replay(
                &cluster,
                PartitionRecord {
                    topic_id,
                    partition_id: 0,
                    replicas: vec![1, 2, 3],
                    isr: vec![1, 2, 3],
                    leader: -1,
                    directories: vec![Uuid([9; 16]); 3],
                    ..Default::default()
                },
            );
        }
        demand(&cluster, "2");
        let (fake, random) = (Fake::new(options), Random::new(seed));
        let mut world =
            Self { fake, cluster, is_away: Arc::default(), random, settings, report_interval };
        for node in 0..NODES {
            assert_eq!(world.fake.add_node(), node);
            world.fake.disk(node).install_directory(Path::new(DATA));
            world.start(node);
        }
        world
    }

    fn start(&mut self, node: usize) {
        let id = NodeId(i32::try_from(node).expect("few") + 1);
        let random = Random::new(self.random.next_u64());
        let report_interval = self.report_interval;
        let shard = Shard::new(
            Setup { report_interval, ..setup(node, id, self.settings) },
            &broker_apis::APIS,
            random,
        );
        let mut placement = Placement::new(1);
        TOPICS.iter().for_each(|(topic, _)| placement.place(*topic, 1));
        let cluster = Arc::clone(&self.cluster);
        let is_away = Arc::clone(&self.is_away);
        let (published, broker_epoch) = (Offset(-1), None);
        let quorum = Quorum { node: id, cluster, placement, published, broker_epoch, is_away };
        let seats = vec![
            Seat { core: 0, machine: Box::new(shard) as Box<_> },
            Seat { core: 1, machine: Box::new(quorum) },
        ];
        self.fake.start(node, seats);
    }

    /// A process is killed, or a machine loses power, and with it the end of its log.
    fn crash(&mut self, node: usize) {
        self.end(node);
        fence(&self.cluster, NodeId(i32::try_from(node).expect("few") + 1));
    }

    /// The same, and nobody has noticed it yet.
    fn end(&mut self, node: usize) {
        let crash = if self.random.chance(50) { Crash::Process } else { Crash::Machine };
        self.end_by(node, crash);
    }

    fn end_by(&mut self, node: usize, crash: Crash) {
        self.fake.crash(node, crash);
        let until = self.fake.now() + Duration::from_secs(1);
        while let Some(event) = self.fake.next_event(until) {
            if let WorldEvent::Exited(_, exit) = event {
                assert_eq!(exit, Exit::Crashed(crash));
                return;
            }
        }
        panic!("{node} does not end");
    }

    fn pause(&mut self, how_long: Duration) {
        let until = self.fake.now() + how_long;
        self.fake.wake_at(until, 0);
        while let Some(event) = self.fake.next_event(until) {
            if matches!(event, WorldEvent::Timer(_)) {
                return;
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        self.leader_of(TOPIC)
    }

    fn leader_of(&self, topic: Uuid) -> Option<usize> {
        let leader = usize::try_from(partition(&self.cluster, topic).leader.0 - 1).ok();
        leader.filter(|leader| self.fake.is_running(*leader))
    }

    /// Asks a node; nothing where the connection breaks, or there is no answer for long.
    fn call<R: protocol::Request>(
        &mut self,
        node: usize,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let until = self.fake.now() + Duration::from_secs(3);
        let socket = self.fake.connect(node, PORT);
        let mut received = BytesMut::new();
        while let Some(event) = self.fake.next_event(until) {
            match event {
                WorldEvent::Connected(connected) if connected == socket => {
                    let frame = encode_request(7, None, version, request).expect("it is carried");
                    self.fake.send(socket, frame.into_bytes());
                }
                WorldEvent::Received(from, bytes) if from == socket => {
                    received.extend_from_slice(&bytes);
                    if let Some(response) = client::response::<R>(version, &received) {
                        self.fake.close(socket, false);
                        return Some(response);
                    }
                }
                WorldEvent::Closed(closed, _) if closed == socket => return None,
                WorldEvent::Exited(node, exit) => panic!("{node} ends: {exit:?}"),
                _ => {}
            }
        }
        self.fake.close(socket, false);
        None
    }

    /// What the leader answers to a record, if it does.
    fn try_produce(&mut self, value: &str) -> Option<(ErrorCode, i64)> {
        let leader = self.leader()?;
        let request = client::produce("t", 0, crate::batch(&[value]));
        let response = self.call::<ProduceRequest>(leader, 9, &request)?;
        let partition = &response.responses[0].partition_responses[0];
        Some((partition.error_code, partition.base_offset))
    }

    /// The offset of a record that was acknowledged.
    fn produce(&mut self, value: &str) -> Option<i64> {
        let (error, offset) = self.try_produce(value)?;
        (error == ErrorCode::NONE).then_some(offset)
    }

    /// Waits until all are in sync, and returns what a consumer reads.
    fn settle(&mut self) -> Vec<String> {
        for _ in 0..300 {
            let is_whole = |(topic, _)| partition(&self.cluster, topic).isr.len() == NODES;
            let request = client::fetch("t", 0, 0, 0);
            if TOPICS.into_iter().all(is_whole)
                && let Some(leader) = self.leader()
                && let Some(response) = self.call::<FetchRequest>(leader, 12, &request)
            {
                return client::values(&response.responses[0].partitions[0]);
            }
            self.pause(Duration::from_millis(200));
        }
        let trace: Vec<&str> = self.fake.trace().lines().collect();
        panic!("not all get in sync: {:?}\n{}", partition(&self.cluster, TOPIC), trace.join("\n"));
    }

    fn log_of(&mut self, node: usize) -> Vec<u8> {
        let disk = self.fake.disk(node);
        let files =
            disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "log"));
        // What was deleted stays for a while.
        let files: Vec<_> = files.filter(|file| file.starts_with("/data/t-0")).collect();
        files.iter().flat_map(|file| disk.peek(file).expect("it was listed").to_vec()).collect()
    }
}

fn id_of(node: usize) -> i32 {
    i32::try_from(node).expect("few") + 1
}

fn setup(node: usize, id: NodeId, settings: &str) -> Setup {
    let text = format!(
        "process.roles=broker\nnode.id={id}\ncontroller.listener.names=C\n\
         listeners=PLAINTEXT://127.0.0.1:{PORT}\nreplica.lag.time.max.ms=2000\n\
         replica.fetch.backoff.ms=100\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT\n\
         controller.quorum.voters=9@127.0.0.1:9093\nlog.dirs={DATA}\n{settings}"
    );
    let address = Fake::<Message>::address(node, PORT);
    let directory = LogDirectorySetup { path: DATA.into(), id: Uuid([9; 16]), offline: None };
    let config = BrokerConfig::parse(text.as_bytes()).expect("valid");
    Setup {
        sasl: Default::default(),
        shard: ShardId(0),
        data_shards: 1,
        quorum: ShardId(1),
        memory_bytes: usize::try_from(config.simple.queued_max_request_bytes).unwrap_or(128 << 20),
        node: id,
        cluster_id: "test-cluster".into(),
        config: Arc::new(config),
        log_directories: vec![directory].into(),
        dirty_bytes_max: 256 << 20,
        calls_max: Setup::CALLS_MAX,
        report_interval: None,
        listeners: vec![ListenerSetup {
            name: "PLAINTEXT".into(),
            address,
            advertised_host: address.ip().to_string().into(),
            advertised_port: None,
            security_protocol: SecurityProtocol::PLAINTEXT,
        }]
        .into(),
    }
}

#[test]
fn what_was_acknowledged_outlives_its_leaders() {
    for seed in 0..15 {
        let mut world = Brokers::new(seed, FaultPlan::rough(&mut Random::new(seed)));
        let mut acknowledged = SortedMap::new();
        let mut down = None;
        for round in 0..ROUNDS {
            let value = round.to_string();
            if let Some(offset) = world.produce(&value) {
                acknowledged.insert(offset, value);
            } else {
                world.pause(Duration::from_millis(50));
            }
            match down {
                Some(node) if world.random.chance(30) => {
                    world.start(node);
                    down = None;
                }
                None if world.random.chance(20)
                    && partition(&world.cluster, TOPIC).isr.len() > 2 =>
                {
                    let any = usize::try_from(world.random.below(3)).expect("small");
                    let node = world.leader().filter(|_| any > 0).unwrap_or(any);
                    world.crash(node);
                    down = Some(node);
                }
                _ => {}
            }
        }
        if let Some(node) = down {
            world.start(node);
        }
        let values = world.settle();
        assert!(acknowledged.len() > 10, "seed {seed}: {acknowledged:?}");
        for (offset, value) in &acknowledged {
            let at = usize::try_from(*offset).expect("positive");
            assert_eq!(values.get(at), Some(value), "seed {seed}, offset {offset}: {values:?}");
        }
        let first = world.log_of(0);
        assert!(!first.is_empty());
        for node in 1..NODES {
            assert!(world.log_of(node) == first, "seed {seed}: the log of {node} differs");
        }
    }
}

/// Nothing else happens at the followers that would have them write what they have fetched.
#[test]
fn what_a_quiet_follower_fetches_is_written_at_once() {
    let mut world = Brokers::new(1, FaultPlan::calm());
    world.settle();
    for value in ["a", "b", "c"] {
        world.pause(Duration::from_millis(130));
        let before = world.fake.now();
        assert!(world.produce(value).is_some());
        let taken = world.fake.now().since(before);
        assert!(taken < Duration::from_millis(50), "{value} took {taken:?}");
    }
}

#[test]
fn a_record_that_too_few_have_is_not_acknowledged() {
    let mut world = Brokers::new(1, FaultPlan::calm());
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    let leader = world.leader().expect("it took a record");
    let followers: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    for node in &followers {
        world.end(*node);
    }
    let late = world.try_produce("late").map(|(error, _)| error);
    assert_eq!(late, Some(ErrorCode::REQUEST_TIMED_OUT));
    for node in &followers {
        fence(&world.cluster, NodeId(i32::try_from(*node).expect("few") + 1));
    }
    world.pause(Duration::from_millis(50));
    let refused = world.try_produce("refused").map(|(error, _)| error);
    assert_eq!(refused, Some(ErrorCode::NOT_ENOUGH_REPLICAS));
    for node in followers {
        world.start(node);
    }
    assert_eq!(world.settle(), ["first", "late"]);
}

/// Who has left the ISR may lead next, since its topic demands more: what it lacks is not
/// acknowledged, though the metadata bring both at once.
#[test]
fn an_isr_that_has_shrunk_is_judged_by_what_its_topic_demands_since() {
    let mut world = Brokers::new(1, FaultPlan::calm());
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    let leader = world.leader().expect("it took a record");
    let behind = (leader + 1) % NODES;
    world.is_away.store(true, Ordering::Relaxed);
    world.end(behind);
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    // It does not count any more as one that may join again at any time.
    world.pause(Duration::from_secs(3));
    demand(&world.cluster, "3");
    let mut isr = ids_of(&partition(&world.cluster, TOPIC).isr);
    isr.retain(|id| usize::try_from(*id - 1).ok() != Some(behind));
    change(&world.cluster, TOPIC, |record| record.isr = Some(isr));
    world.pause(Duration::from_millis(50));
    let response = world.call::<FetchRequest>(leader, 12, &client::fetch("t", 0, 0, 0));
    let response = response.expect("the leader is there");
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["first"]);
    world.is_away.store(false, Ordering::Relaxed);
    world.start(behind);
    assert_eq!(world.settle(), ["first", "late"]);
}

/// It asks again after `replica.fetch.backoff.ms`, and not as often as the leader can answer.
#[test]
fn a_follower_without_space_is_patient() {
    // The produce request waits for a second, in which five backoffs fit.
    let mut world = Brokers::with_settings(1, FaultPlan::calm(), "replica.fetch.backoff.ms=200\n");
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    let leader = world.leader().expect("it took a record");
    let follower = (leader + 1) % NODES;
    // Otherwise it leaves the ISR and stops fetching.
    world.is_away.store(true, Ordering::Relaxed);
    world.fake.disk(follower).set_capacity_bytes(1);
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    let written = format!("n{follower}.0 > write");
    let is_try = |line: &&str| line.contains(&written) && line.contains("/data/t-0/");
    let tries = world.fake.trace().lines().filter(is_try).count();
    assert!((2..10).contains(&tries), "{tries}");
}

#[test]
fn a_follower_that_stands_still_leaves_the_isr_and_returns() {
    let mut world = Brokers::new(2, FaultPlan::calm());
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    let leader = world.leader().expect("it took a record");
    world.fake.cut((leader + 1) % NODES, Duration::from_secs(8));
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    world.pause(Duration::from_secs(3));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2);
    assert_eq!(world.produce("without it"), Some(2));
    assert_eq!(world.settle(), ["first", "late", "without it"]);
}

#[test]
fn a_change_that_the_controller_has_not_heard_of_is_proposed_again_soon() {
    let mut world = Brokers::new(2, FaultPlan::calm());
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    let leader = world.leader().expect("it took a record");
    world.is_away.store(true, Ordering::Relaxed);
    world.fake.cut((leader + 1) % NODES, Duration::from_secs(60));
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    world.pause(Duration::from_millis(3_500));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 3);
    world.is_away.store(false, Ordering::Relaxed);
    world.pause(Duration::from_millis(60));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2);
}

#[test]
fn what_is_deleted_is_gone_for_every_later_leader() {
    let mut world = Brokers::new(3, FaultPlan::calm());
    for value in ["first", "second"] {
        while world.produce(value).is_none() {
            world.pause(Duration::from_millis(50));
        }
    }
    let leader = world.leader().expect("it took records");
    let request = client::delete_records("t", 0, 1);
    let response = world.call::<DeleteRecordsRequest>(leader, 2, &request).expect("an answer");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    world.crash(leader);
    world.pause(Duration::from_millis(50));
    let leader = world.leader().expect("another one is in sync");
    let request = client::list_offsets("t", 0, -2);
    let response = world.call::<ListOffsetsRequest>(leader, 6, &request).expect("an answer");
    assert_eq!(response.topics[0].partitions[0].offset, 1);
}

#[test]
fn a_new_replica_begins_with_a_batch_of_which_some_records_are_deleted() {
    let mut world = Brokers::new(4, FaultPlan::calm());
    let request = client::produce("t", 0, crate::batch(&["a", "b", "c"]));
    let leader = loop {
        if let Some(leader) = world.leader()
            && let Some(response) = world.call::<ProduceRequest>(leader, 9, &request)
            && response.responses[0].partition_responses[0].error_code == ErrorCode::NONE
        {
            break leader;
        }
        world.pause(Duration::from_millis(50));
    };
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let assign = |world: &Brokers, replicas: &[usize]| {
        let id = |node: &usize| i32::try_from(*node).expect("few") + 1;
        change(&world.cluster, TOPIC, |record| {
            record.isr = Some(vec![id(&leader), id(&others[0])]);
            record.replicas = Some(replicas.iter().map(id).collect());
        });
    };
    assign(&world, &[leader, others[0]]);
    let request = client::delete_records("t", 0, 1);
    let response = world.call::<DeleteRecordsRequest>(leader, 2, &request).expect("an answer");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    assign(&world, &[leader, others[0], others[1]]);
    world.settle();
    let expected = world.log_of(leader);
    assert!(!expected.is_empty() && world.log_of(others[1]) == expected);
    let id = i32::try_from(others[1]).expect("few") + 1;
    change(&world.cluster, TOPIC, |record| record.leader = id);
    assert_eq!(world.offset_at(others[1], 6, -2), (ErrorCode::NONE, 1));
}

impl Brokers {
    /// What a node answers to a search for an offset, once it leads.
    fn offset_at(&mut self, node: usize, version: i16, timestamp: i64) -> (ErrorCode, i64) {
        let request = client::list_offsets("t", 0, timestamp);
        for _ in 0..200 {
            let response = self.call::<ListOffsetsRequest>(node, version, &request);
            let found = response.map(|response| response.topics[0].partitions[0].clone());
            let leads = |code| {
                code != ErrorCode::NOT_LEADER_OR_FOLLOWER
                    && code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            };
            if let Some(found) = found.filter(|found| leads(found.error_code)) {
                return (found.error_code, found.offset);
            }
            self.pause(Duration::from_millis(50));
        }
        panic!("{node} never leads");
    }
}

#[test]
fn the_end_that_clients_are_told_does_not_go_back() {
    let mut world = Brokers::new(5, FaultPlan::calm());
    while world.produce("first").is_none() {
        world.pause(Duration::from_millis(50));
    }
    for node in 0..NODES {
        world.end_by(node, Crash::Process);
        fence(&world.cluster, NodeId(i32::try_from(node).expect("few") + 1));
    }
    // It has the record, and alone it cannot tell that it was acknowledged.
    let last = NODES - 1;
    world.start(last);
    for timestamp in [-1, -3, 5_000] {
        let found = world.offset_at(last, 7, timestamp);
        assert_eq!(found, (ErrorCode::OFFSET_NOT_AVAILABLE, -1), "at {timestamp}");
    }
    assert_eq!(world.offset_at(last, 4, -1), (ErrorCode::LEADER_NOT_AVAILABLE, -1));
    assert_eq!(world.offset_at(last, 7, -2), (ErrorCode::NONE, 0));
    for node in 0..last {
        world.start(node);
    }
    world.settle();
    assert_eq!(world.offset_at(last, 7, -1), (ErrorCode::NONE, 1));
}

#[test]
fn a_replica_that_is_given_up_goes_and_comes_back_anew() {
    for seed in 0..10 {
        let mut world = Brokers::new(seed, crate::slow(seed));
        while world.produce("first").is_none() {
            world.pause(Duration::from_millis(50));
        }
        let leader = partition(&world.cluster, TOPIC).leader;
        let others: Vec<i32> = (1..4).filter(|node| *node != leader.0).collect();
        let assign = |world: &Brokers, replicas: Vec<i32>| {
            change(&world.cluster, TOPIC, |record| {
                record.isr = Some(vec![leader.0, others[0]]);
                record.replicas = Some(replicas);
            });
        };
        assign(&world, vec![leader.0, others[0]]);
        world.pause(Duration::from_millis(seed * 7));
        while world.produce("second").is_none() {}
        let gone = usize::try_from(others[1] - 1).expect("positive");
        assign(&world, vec![leader.0, others[0], others[1]]);
        let values = world.settle();
        assert!(values.len() > 1, "seed {seed}: {values:?}");
        let expected = world.log_of(usize::try_from(leader.0 - 1).expect("positive"));
        assert!(world.log_of(gone) == expected, "seed {seed}");
    }
}

impl Brokers {
    /// Whether an offset of a group was committed.
    fn commit(&mut self, offset: i64) -> bool {
        let Some(leader) = self.leader_of(OFFSETS) else { return false };
        let partition = OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: offset,
            ..Default::default()
        };
        let (name, partitions) = ("t".into(), vec![partition]);
        let topic = OffsetCommitRequestTopic { name, partitions, ..Default::default() };
        let (group_id, topics) = ("g".into(), vec![topic]);
        let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
        let response = self.call::<OffsetCommitRequest>(leader, 8, &request);
        let error = response.map(|response| response.topics[0].partitions[0].error_code);
        error == Some(ErrorCode::NONE)
    }

    /// What the group has committed, as its coordinator says once there is one.
    fn committed(&mut self) -> i64 {
        let topic = OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let (group_id, topics) = ("g".into(), Some(vec![topic]));
        let group = OffsetFetchRequestGroup { group_id, topics, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        for _ in 0..200 {
            if let Some(leader) = self.leader_of(OFFSETS)
                && let Some(response) = self.call::<OffsetFetchRequest>(leader, 8, &request)
                && response.groups[0].error_code == ErrorCode::NONE
            {
                return response.groups[0].topics[0].partitions[0].committed_offset;
            }
            self.pause(Duration::from_millis(50));
        }
        panic!("the group has no coordinator");
    }
}

#[test]
fn the_next_coordinator_knows_what_was_committed() {
    for seed in 0..10 {
        let mut world = Brokers::new(seed, crate::slow(seed));
        let mut committed = -1;
        for round in 0..4 {
            for offset in 10 * round..10 * round + 5 {
                if world.commit(offset) {
                    committed = offset;
                }
            }
            world.settle();
            let leader = world.leader_of(OFFSETS).expect("somebody is in sync");
            world.crash(leader);
            let found = world.committed();
            assert!(found >= committed, "seed {seed}: {found} after {committed}");
            world.start(leader);
        }
        assert!(committed >= 30, "seed {seed}: {committed}");
    }
}
