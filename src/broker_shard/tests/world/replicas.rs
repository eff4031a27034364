//! Replication, ISR changes and failover on three simulated brokers with a fake controller.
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

use base::{
    Duration, LeaderEpoch, NodeId, Now, Offset, PartitionIndex, Random, ShardId, SortedMap, Uuid,
};
use broker_shard::{LogDirectorySetup, Setup, Shard};
use bytes::BytesMut;
use config::BrokerConfig;
use io_api::{Effect, Effects, Event, Machine};
use metadata::{Image, LEADER_UNCHANGED, Partition, SecurityProtocol, ids_of};
use protocol::alter_partition_request::PartitionData as ProposedPartition;
use protocol::alter_partition_response::{PartitionData, TopicData};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::register_broker_record::BrokerEndpoint;
use protocol::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerRegistrationChangeRecord, ConfigRecord,
    DeleteRecordsRequest, ErrorCode, FetchRequest, OffsetCommitRequest, OffsetFetchRequest,
    PartitionChangeRecord, PartitionRecord, ProduceRequest, RegisterBrokerRecord, TopicRecord,
    encode_request,
};
use shard_messages::{
    ListenerSetup, Message, Placement, Published, QuorumReply, QuorumRequest, Reply, Request,
};
use sim_driver::{Crash, Exit, FaultPlan, PinnedMachine, World as Fake, WorldEvent, WorldOptions};

use crate::client;
use crate::fake_quorum::{Cluster, replay};

const NODES: usize = 3;
const PORT: u16 = 9092;
const SLOTS: u32 = 16;
/// The data topic and the offsets topic, with one partition each.
const TOPIC: Uuid = Uuid([7; 16]);
const OFFSETS: Uuid = Uuid([8; 16]);
const TOPICS: [(Uuid, &str); 2] = [(TOPIC, "t"), (OFFSETS, "__consumer_offsets")];
const DATA: &str = "/data";
const METADATA_DELAY: Duration = Duration::from_millis(5);
const ROUNDS: u64 = 40;

fn partition(cluster: &Cluster, topic: Uuid) -> Partition {
    let image = cluster.lock().expect("the image lock");
    Partition::clone(image.partition(topic, PartitionIndex(0)).expect("the topic exists"))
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

fn set_min_isr(cluster: &Cluster, isr_min: &str) {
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
    let image = cluster.lock().expect("the image lock");
    image.broker(node).is_some_and(|broker| !broker.fenced)
}

/// Fences a broker, removes it from each ISR unless it is the last member, and elects new leaders.
fn fence(cluster: &Cluster, node: NodeId) {
    let broker_epoch = {
        let image = cluster.lock().expect("the image lock");
        image.broker(node).expect("a registration").epoch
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

fn alter_one(cluster: &Cluster, topic: Uuid, proposal: &ProposedPartition) -> PartitionData {
    let before = partition(cluster, topic);
    let is_eligible = |(node, epoch): (i32, i64)| {
        let image = cluster.lock().expect("the image lock");
        let broker = image.broker(NodeId(node));
        broker.is_some_and(|it| !it.fenced && (epoch == -1 || epoch == it.epoch))
    };
    let members = proposal.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
    let members: Vec<(i32, i64)> = members.collect();
    let error_code = if proposal.leader_epoch != before.leader_epoch.0 {
        ErrorCode::FENCED_LEADER_EPOCH
    } else if proposal.partition_epoch != before.partition_epoch {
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
    is_controller_down: Arc<AtomicBool>,
}

impl Quorum {
    fn publish(&mut self, now: Now, effects: &mut Effects<Message>) {
        let image = self.cluster.lock().expect("the image lock").clone();
        let offset = image.provenance().last_offset;
        if offset > self.published {
            self.published = offset;
            let published = Published {
                is_obsolete: false,
                expiry: Default::default(),
                is_electing: false,
                displaced: Arc::default(),
                image: Arc::new(image),
                authorizer: Default::default(),
                placement: self.placement.clone(),
                kraft_version: 1,
                leader: NodeId(1),
                leader_epoch: LeaderEpoch(1),
                log_levels: Arc::default(),
                broker_epoch: self.broker_epoch,
                incarnation: Uuid::ZERO,
            };
            effects.push(Effect::Post {
                to: ShardId(0),
                message: Message::Published(published.into()),
            });
        }
        effects.push(Effect::WakeAt(now.mono + METADATA_DELAY));
    }

    fn handle(&mut self, request: QuorumRequest) -> QuorumReply {
        match request {
            QuorumRequest::BrokerReady { endpoints, directories, .. } => {
                let end_points = endpoints.iter().map(|endpoint| BrokerEndpoint {
                    name: (&*endpoint.name).into(),
                    host: (&*endpoint.host).into(),
                    port: endpoint.port,
                    ..Default::default()
                });
                let epoch =
                    self.cluster.lock().expect("the image lock").provenance().last_offset.0 + 1;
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
            QuorumRequest::AlterPartition(_) if self.is_controller_down.load(Ordering::Relaxed) => {
                QuorumReply::AlterPartition(AlterPartitionResponse::default())
            }
            QuorumRequest::AlterPartition(request) => {
                QuorumReply::AlterPartition(alter(&self.cluster, &request))
            }
            other => panic!("unexpected request {other:?}"),
        }
    }
}

impl Machine for Quorum {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started | Event::WakeUp => self.publish(now, effects),
            Event::Mesh { from, message: Message::Request { id, body: Request::Quorum(body) } } => {
                let body = Reply::Quorum(Box::new(self.handle(*body)));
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
    /// While set, AlterPartition has no effect.
    is_controller_down: Arc<AtomicBool>,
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
        let mut world = Self::with_settings(1, FaultPlan::fault_free(), settings);
        world.await_full_isr();
        assert_eq!(world.produce("first"), Some(0));
        let leader = world.leader().expect("a leader");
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
        set_min_isr(&cluster, "2");
        let (fake, random) = (Fake::new(options), Random::new(seed));
        let mut world = Self {
            fake,
            cluster,
            is_controller_down: Arc::default(),
            random,
            settings,
            report_interval,
        };
        for node in 0..NODES {
            assert_eq!(world.fake.add_node(), node);
            world.fake.disk(node).install_directory(Path::new(DATA));
            world.start(node);
        }
        world
    }

    fn start(&mut self, node: usize) {
        let id = NodeId(id_of(node));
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
        let is_controller_down = Arc::clone(&self.is_controller_down);
        let (published, broker_epoch) = (Offset(-1), None);
        let quorum =
            Quorum { node: id, cluster, placement, published, broker_epoch, is_controller_down };
        let machines = vec![
            PinnedMachine { core: 0, machine: Box::new(shard) as Box<_> },
            PinnedMachine { core: 1, machine: Box::new(quorum) },
        ];
        self.fake.start(node, machines);
    }

    /// Kills the process or the machine, at random, and fences the broker.
    fn crash(&mut self, node: usize) {
        self.crash_unfenced(node);
        fence(&self.cluster, NodeId(id_of(node)));
    }

    fn crash_unfenced(&mut self, node: usize) {
        let crash = if self.random.chance(50) { Crash::Kill } else { Crash::PowerLoss };
        self.crash_with(node, crash);
    }

    fn crash_with(&mut self, node: usize, crash: Crash) {
        self.fake.crash(node, crash);
        let until = self.fake.now() + Duration::from_secs(1);
        while let Some(event) = self.fake.next_event(until) {
            if let WorldEvent::Exited(_, exit) = event {
                assert_eq!(exit, Exit::Crashed(crash));
                return;
            }
        }
        panic!("{node} did not exit");
    }

    fn pause(&mut self, duration: Duration) {
        let until = self.fake.now() + duration;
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

    /// `None` after a disconnect or a timeout.
    fn round_trip<R: protocol::Request>(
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
                    let frame = encode_request(7, None, version, request).expect("a valid message");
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
                WorldEvent::Exited(node, exit) => panic!("{node} exited: {exit:?}"),
                _ => {}
            }
        }
        self.fake.close(socket, false);
        None
    }

    /// The leader's error code and base offset, if it responds.
    fn try_produce(&mut self, value: &str) -> Option<(ErrorCode, i64)> {
        let leader = self.leader()?;
        let request = client::produce("t", 0, crate::batch(&[value]));
        let response = self.round_trip(leader, 9, &request)?;
        let partition = &response.responses[0].partition_responses[0];
        Some((partition.error_code, partition.base_offset))
    }

    /// The offset of a record that was acknowledged.
    fn produce(&mut self, value: &str) -> Option<i64> {
        let (error, offset) = self.try_produce(value)?;
        (error == ErrorCode::NONE).then_some(offset)
    }

    fn produce_with_retries(&mut self, value: &str) {
        while self.produce(value).is_none() {
            self.pause(Duration::from_millis(50));
        }
    }

    /// Waits until all are in sync, and returns what a consumer reads.
    fn await_full_isr(&mut self) -> Vec<String> {
        for _ in 0..300 {
            let is_full = |(topic, _)| partition(&self.cluster, topic).isr.len() == NODES;
            let request = client::fetch("t", 0, 0, 0);
            if TOPICS.into_iter().all(is_full)
                && let Some(leader) = self.leader()
                && let Some(response) = self.round_trip(leader, 12, &request)
            {
                return client::values(&response.responses[0].partitions[0]);
            }
            self.pause(Duration::from_millis(200));
        }
        let trace: Vec<&str> = self.fake.trace().lines().collect();
        panic!(
            "the ISR stayed incomplete: {:?}\n{}",
            partition(&self.cluster, TOPIC),
            trace.join("\n")
        );
    }

    fn log_of(&mut self, node: usize) -> Vec<u8> {
        let disk = self.fake.disk(node);
        let files =
            disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "log"));
        // Skips the logs that await deletion.
        let files: Vec<_> = files.filter(|file| file.starts_with("/data/t-0")).collect();
        files.iter().flat_map(|file| disk.peek(file).expect("a listed file").to_vec()).collect()
    }
}

fn id_of(node: usize) -> i32 {
    i32::try_from(node).expect("a node id") + 1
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
    let directory =
        LogDirectorySetup { path: DATA.into(), id: Uuid([9; 16]), offline: None, is_xfs: false };
    let config = BrokerConfig::parse(text.as_bytes()).expect("valid");
    let memory_bytes = usize::try_from(config.simple.queued_max_request_bytes).unwrap_or(128 << 20);
    let shared = broker_shard::SharedState::new(broker_shard::Resources {
        config: &config,
        data_shards: 1,
        data_cores: 1,
        memory_bytes,
        host_memory_bytes: 4 * memory_bytes,
        log_directories: 1,
        dirty_bytes_max: 256 << 20,
        producer_bytes_max: 256 << 20,
    });
    Setup {
        shared: Arc::new(shared),
        sasl: Default::default(),
        shard: ShardId(0),
        data_shards: 1,
        quorum: ShardId(1),
        node: id,
        cluster_id: "test-cluster".into(),
        config: Arc::new(config),
        log_directories: vec![directory].into(),
        connections_max: None,
        coordinator_requests_max: Setup::PENDING_REQUESTS_MAX,
        report_interval: None,
        tuning: io_api::Tuning::DEFAULT,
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
fn acknowledged_records_survive_leader_crashes() {
    for seed in 0..15 {
        let mut world = Brokers::new(seed, FaultPlan::randomized(&mut Random::new(seed)));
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
        let values = world.await_full_isr();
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

/// No other event at the followers would trigger the write.
#[test]
fn an_idle_follower_appends_without_delay() {
    let mut world = Brokers::new(1, FaultPlan::fault_free());
    world.await_full_isr();
    for value in ["a", "b", "c"] {
        world.pause(Duration::from_millis(130));
        let before = world.fake.now();
        assert!(world.produce(value).is_some());
        let taken = world.fake.now().since(before);
        assert!(taken < Duration::from_millis(50), "{value} took {taken:?}");
    }
}

#[test]
fn acks_all_requires_min_isr() {
    let mut world = Brokers::new(1, FaultPlan::fault_free());
    world.produce_with_retries("first");
    let leader = world.leader().expect("a leader");
    let followers: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    for node in &followers {
        world.crash_unfenced(*node);
    }
    let late = world.try_produce("late").map(|(error, _)| error);
    assert_eq!(late, Some(ErrorCode::REQUEST_TIMED_OUT));
    for node in &followers {
        fence(&world.cluster, NodeId(id_of(*node)));
    }
    world.pause(Duration::from_millis(50));
    let refused = world.try_produce("refused").map(|(error, _)| error);
    assert_eq!(refused, Some(ErrorCode::NOT_ENOUGH_REPLICAS));
    for node in followers {
        world.start(node);
    }
    assert_eq!(world.await_full_isr(), ["first", "late"]);
}

/// One image shrinks the ISR and raises min.insync.replicas. The removed replica is then eligible
/// to lead, so the high watermark must not pass its log end.
#[test]
fn an_isr_shrink_uses_the_min_isr_of_the_same_image() {
    let mut world = Brokers::new(1, FaultPlan::fault_free());
    world.produce_with_retries("first");
    let leader = world.leader().expect("a leader");
    let behind = (leader + 1) % NODES;
    world.is_controller_down.store(true, Ordering::Relaxed);
    world.crash_unfenced(behind);
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    // Waits until the follower no longer counts as caught up.
    world.pause(Duration::from_secs(3));
    set_min_isr(&world.cluster, "3");
    let mut isr = ids_of(&partition(&world.cluster, TOPIC).isr);
    isr.retain(|id| usize::try_from(*id - 1).ok() != Some(behind));
    change(&world.cluster, TOPIC, |record| record.isr = Some(isr));
    world.pause(Duration::from_millis(50));
    let response = world.round_trip(leader, 12, &client::fetch("t", 0, 0, 0));
    let response = response.expect("the leader is there");
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["first"]);
    world.is_controller_down.store(false, Ordering::Relaxed);
    world.start(behind);
    assert_eq!(world.await_full_isr(), ["first", "late"]);
}

#[test]
fn a_follower_with_a_full_disk_backs_off() {
    // The produce request waits for a second, in which five backoffs fit.
    let mut world =
        Brokers::with_settings(1, FaultPlan::fault_free(), "replica.fetch.backoff.ms=200\n");
    world.produce_with_retries("first");
    let leader = world.leader().expect("a leader");
    let follower = (leader + 1) % NODES;
    // Otherwise it leaves the ISR and stops fetching.
    world.is_controller_down.store(true, Ordering::Relaxed);
    world.fake.disk(follower).set_capacity_bytes(1);
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    let written = format!("n{follower}.0 > write");
    let is_try = |line: &&str| line.contains(&written) && line.contains("/data/t-0/");
    let tries = world.fake.trace().lines().filter(is_try).count();
    assert!((2..10).contains(&tries), "{tries}");
}

#[test]
fn an_isolated_follower_leaves_and_rejoins_the_isr() {
    let mut world = Brokers::new(2, FaultPlan::fault_free());
    world.produce_with_retries("first");
    let leader = world.leader().expect("a leader");
    world.fake.isolate((leader + 1) % NODES, Duration::from_secs(8));
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    world.pause(Duration::from_secs(3));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2);
    assert_eq!(world.produce("without it"), Some(2));
    assert_eq!(world.await_full_isr(), ["first", "late", "without it"]);
}

#[test]
fn a_lost_alter_partition_is_retried_promptly() {
    let mut world = Brokers::new(2, FaultPlan::fault_free());
    world.produce_with_retries("first");
    let leader = world.leader().expect("a leader");
    world.is_controller_down.store(true, Ordering::Relaxed);
    world.fake.isolate((leader + 1) % NODES, Duration::from_secs(60));
    assert_eq!(world.try_produce("late").map(|it| it.0), Some(ErrorCode::REQUEST_TIMED_OUT));
    world.pause(Duration::from_millis(3_500));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 3);
    world.is_controller_down.store(false, Ordering::Relaxed);
    world.pause(Duration::from_millis(60));
    assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2);
}

#[test]
fn delete_records_survives_failover() {
    let mut world = Brokers::new(3, FaultPlan::fault_free());
    for value in ["first", "second"] {
        world.produce_with_retries(value);
    }
    let leader = world.leader().expect("a leader");
    let request = client::delete_records("t", 0, 1);
    let response = world.round_trip(leader, 2, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    world.crash(leader);
    world.pause(Duration::from_millis(50));
    let leader = world.leader().expect("another one is in sync");
    let request = client::list_offsets("t", 0, -2);
    let response = world.round_trip(leader, 6, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].offset, 1);
}

#[test]
fn a_new_replica_accepts_a_log_start_inside_a_batch() {
    let mut world = Brokers::new(4, FaultPlan::fault_free());
    let request = client::produce("t", 0, crate::batch(&["a", "b", "c"]));
    let leader = loop {
        if let Some(leader) = world.leader()
            && let Some(response) = world.round_trip(leader, 9, &request)
            && response.responses[0].partition_responses[0].error_code == ErrorCode::NONE
        {
            break leader;
        }
        world.pause(Duration::from_millis(50));
    };
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let assign = |world: &Brokers, replicas: &[usize]| {
        let id = |node: &usize| id_of(*node);
        change(&world.cluster, TOPIC, |record| {
            record.isr = Some(vec![id(&leader), id(&others[0])]);
            record.replicas = Some(replicas.iter().map(id).collect());
        });
    };
    assign(&world, &[leader, others[0]]);
    let request = client::delete_records("t", 0, 1);
    let response = world.round_trip(leader, 2, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    assign(&world, &[leader, others[0], others[1]]);
    world.await_full_isr();
    let expected = world.log_of(leader);
    assert!(!expected.is_empty() && world.log_of(others[1]) == expected);
    let id = id_of(others[1]);
    change(&world.cluster, TOPIC, |record| record.leader = id);
    assert_eq!(world.offset_at(others[1], 6, -2), (ErrorCode::NONE, 1));
}

impl Brokers {
    /// The result of ListOffsets, once the node leads.
    fn offset_at(&mut self, node: usize, version: i16, timestamp: i64) -> (ErrorCode, i64) {
        let request = client::list_offsets("t", 0, timestamp);
        for _ in 0..200 {
            let response = self.round_trip(node, version, &request);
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
fn the_latest_offset_is_monotonic_across_restarts() {
    let mut world = Brokers::new(5, FaultPlan::fault_free());
    world.produce_with_retries("first");
    for node in 0..NODES {
        world.crash_with(node, Crash::Kill);
        fence(&world.cluster, NodeId(id_of(node)));
    }
    // The node has the record, but cannot know alone that it was committed.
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
    world.await_full_isr();
    assert_eq!(world.offset_at(last, 7, -1), (ErrorCode::NONE, 1));
}

#[test]
fn a_removed_replica_catches_up_when_it_is_added_again() {
    for seed in 0..10 {
        let mut world = Brokers::new(seed, crate::slow(seed));
        world.produce_with_retries("first");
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
        let values = world.await_full_isr();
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
        let response = self.round_trip(leader, 8, &request);
        let error = response.map(|response| response.topics[0].partitions[0].error_code);
        error == Some(ErrorCode::NONE)
    }

    /// The group's committed offset, once a coordinator has loaded.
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
                && let Some(response) = self.round_trip::<OffsetFetchRequest>(leader, 8, &request)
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
fn committed_offsets_survive_coordinator_failover() {
    for seed in 0..10 {
        let mut world = Brokers::new(seed, crate::slow(seed));
        let mut committed = -1;
        for round in 0..4 {
            for offset in 10 * round..10 * round + 5 {
                if world.commit(offset) {
                    committed = offset;
                }
            }
            world.await_full_isr();
            let leader = world.leader_of(OFFSETS).expect("a coordinator");
            world.crash(leader);
            let found = world.committed();
            assert!(found >= committed, "seed {seed}: {found} after {committed}");
            world.start(leader);
        }
        assert!(committed >= 30, "seed {seed}: {committed}");
    }
}
