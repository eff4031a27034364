//! The whole quorum shard in the simulator, beside a scripted data shard.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, Now, Random, ShardId, Token, Uuid};
use bytes::Bytes;
use config::BrokerConfig;
use io_api::{Effect, Effects, Event, Machine};
use metadata::{Record, SecurityProtocol, VersionedRecord};
use protocol::create_topics_request::CreatableTopic;
use protocol::describe_quorum_request::{PartitionData, TopicData};
use protocol::{
    CreateTopicsRequest, DescribeQuorumRequest, EnvelopeRequest, ErrorCode, RemoveRaftVoterRequest,
    RequestFrame, UnregisterBrokerRequest,
};
use records::Batches;
use shard_messages::{Endpoint, Message, Published, QuorumReply, QuorumRequest, Reply, Request};
use sim_driver::{
    Crash, DirectoryFault, Exit, FaultPlan, PinnedMachine, World, WorldEvent, WorldOptions,
};

use crate::format::{self, Controllers};
use crate::testing::{CLUSTER, dynamic_config, format_request, node_config};
use crate::{Quorum, QuorumParams};

const QUORUM: ShardId = ShardId(1);

/// The messages that the data shard has received, in order.
#[derive(Debug, Default)]
struct Received {
    published: Vec<Published>,
    replies: Vec<QuorumReply>,
}

/// A data shard that sends one request at a time, once it has metadata.
#[derive(Debug)]
struct ScriptedShard {
    script: VecDeque<QuorumRequest>,
    received: Rc<RefCell<Received>>,
    is_waiting: bool,
    is_stopping: bool,
}

impl ScriptedShard {
    fn send_next(&mut self, effects: &mut Effects<Message>) {
        if self.is_waiting || self.received.borrow().published.is_empty() {
            return;
        }
        let next = match self.script.pop_front() {
            Some(next) => next,
            None if std::mem::take(&mut self.is_stopping) => QuorumRequest::BrokerStopping,
            None => return,
        };
        self.is_waiting = true;
        let body = Request::Quorum(Box::new(next));
        effects.request(QUORUM, Message::Request { id: Token::NONE, body });
    }
}

impl Machine for ScriptedShard {
    type Message = Message;

    fn step(&mut self, _: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Mesh { message: Message::Published(published), .. } => {
                self.received.borrow_mut().published.push(Published::clone(&published));
            }
            Event::Mesh { message: Message::Reply { body: Reply::Quorum(reply), .. }, .. } => {
                self.is_waiting = false;
                let mut received = self.received.borrow_mut();
                let is_last = matches!(*reply, QuorumReply::BrokerStopping);
                received.replies.push(*reply);
                if is_last {
                    return effects.push(Effect::Stopped);
                }
            }
            Event::Mesh { message: Message::Request { id, body: Request::Damage }, .. } => {
                let body = Reply::Damage(Some(Box::default()));
                return effects.reply(QUORUM, Message::Reply { id, body });
            }
            Event::Stop => self.is_stopping = true,
            Event::Started => {}
            other => panic!("{other:?}"),
        }
        self.send_next(effects);
    }
}

struct Cluster {
    world: World<Message>,
    node: usize,
    config: Arc<BrokerConfig>,
    directory_id: Uuid,
    starts: u64,
    report_interval: Option<Duration>,
}

impl Cluster {
    /// A node whose disk was formatted.
    fn new(seed: u64, faults: FaultPlan) -> Self {
        Self::with(seed, faults, dynamic_config())
    }

    fn with(seed: u64, faults: FaultPlan, config: BrokerConfig) -> Self {
        let options = WorldOptions { seed, faults, planted: None, lane_slots: 64, trace_lines: 0 };
        let mut world = World::new(options);
        let node = world.add_node();
        let config = Arc::new(config);
        let request = format_request(&config, Controllers::Standalone);
        let plan = format::plan(&request, &mut Random::new(seed)).expect("valid options");
        let mut directory_id = None;
        for file in &plan.files {
            world.disk(node).install(&file.path, &file.contents);
            if file.path.ends_with("meta.properties") {
                let text = String::from_utf8(file.contents.to_vec()).expect("valid UTF-8");
                let properties = commitlog::MetaProperties::parse(&text).expect("valid input");
                directory_id = properties.directory_id;
            }
        }
        let directory_id = directory_id.expect("formatting gives an id");
        Self { world, node, config, directory_id, starts: 0, report_interval: None }
    }

    fn start(&mut self, mut script: Vec<QuorumRequest>) -> Rc<RefCell<Received>> {
        for request in &mut script {
            if let QuorumRequest::BrokerReady { directories, .. } = request {
                directories.push(self.directory_id);
            }
        }
        self.starts += 1;
        let received = Rc::new(RefCell::new(Received::default()));
        let shard = ScriptedShard {
            script: script.into(),
            received: Rc::clone(&received),
            is_waiting: false,
            is_stopping: false,
        };
        let quorum = Quorum::new(QuorumParams {
            report_interval: self.report_interval,
            config: Arc::clone(&self.config),
            directory_id: self.directory_id,
            random: Random::new(self.starts),
            ..crate::testing::params()
        });
        let machines = vec![
            PinnedMachine { core: 0, machine: Box::new(shard) },
            PinnedMachine { core: 1, machine: Box::new(quorum) },
        ];
        self.world.start(self.node, machines);
        received
    }

    /// Runs until the data shard has `replies` replies.
    fn run_until(&mut self, received: &Rc<RefCell<Received>>, replies: usize) {
        for _ in 0..100_000 {
            if received.borrow().replies.len() >= replies {
                return;
            }
            let until = self.world.now() + Duration::from_millis(1);
            if let Some(event) = self.world.next_event(until) {
                panic!("{event:?} after {:?}", received.borrow().replies);
            }
        }
        panic!("only {:?} came", received.borrow().replies);
    }

    fn run_for(&mut self, duration: Duration) {
        let until = self.world.now() + duration;
        if let Some(event) = self.world.next_event(until) {
            panic!("{event:?}");
        }
    }

    fn exit(&mut self) -> Exit {
        match self.world.next_event(Instant::FAR_FUTURE) {
            Some(WorldEvent::Exited(_, exit)) => exit,
            other => panic!("{other:?}"),
        }
    }

    fn stop(&mut self) {
        self.world.stop(self.node);
        assert_eq!(self.exit(), Exit::Stopped);
    }

    fn stop_within_a_second(&mut self) {
        let deadline = self.world.now() + Duration::from_secs(1);
        self.stop();
        assert!(self.world.now() < deadline, "{:?}", self.world.now());
    }

    /// The metadata records of the log as batches of names, control batches as `control`.
    fn log(&mut self) -> Vec<Vec<String>> {
        let path = Path::new("/data/__cluster_metadata-0/00000000000000000000.log");
        let bytes = Bytes::copy_from_slice(self.world.disk(self.node).peek(path).expect("exists"));
        let batches = Batches::new(bytes).map_while(Result::ok);
        batches.map(|batch| names(&batch)).collect()
    }
}

fn names(batch: &records::Batch) -> Vec<String> {
    let count = usize::try_from(batch.header().record_count).expect("positive count");
    if batch.header().is_control() {
        return vec!["control".to_owned(); count];
    }
    let mut reader = batch.records(usize::MAX).expect("valid input");
    let mut names = Vec::new();
    while let Some(record) = reader.next_record().expect("valid input") {
        let value = Bytes::copy_from_slice(record.value.expect("has a value"));
        let decoded = VersionedRecord::decode(&value).expect("valid record");
        names.push(match decoded.record {
            Record::NoOp(_) => "no-op".to_owned(),
            Record::Topic(topic) => format!("topic {}", topic.name),
            Record::Partition(partition) => format!("partition {}", partition.partition_id),
            Record::PartitionChange(_) => "partition change".to_owned(),
            Record::FeatureLevel(level) => format!("{} {}", level.name, level.feature_level),
            Record::Config(config) => format!("config {}", config.name),
            Record::BeginTransaction(_) => "begin".to_owned(),
            Record::EndTransaction(_) => "end".to_owned(),
            Record::RegisterController(_) => "controller".to_owned(),
            Record::RegisterBroker(_) => "broker".to_owned(),
            Record::BrokerRegistrationChange(change) => {
                format!("broker change {} {}", change.fenced, change.in_controlled_shutdown)
            }
            Record::ProducerIds(ids) => format!("ids {}", ids.next_producer_id),
            other => format!("{other:?}"),
        });
    }
    names
}

fn ready() -> QuorumRequest {
    ready_after(-1)
}

fn ready_after(previous_epoch: i64) -> QuorumRequest {
    let endpoint = Endpoint {
        name: "PLAINTEXT".into(),
        host: "127.0.0.1".into(),
        port: 9092,
        security_protocol: SecurityProtocol::PLAINTEXT,
    };
    let (endpoints, directories) = (vec![endpoint], Vec::new());
    QuorumRequest::BrokerReady { endpoints, previous_epoch, directories }
}

fn create(name: &str, num_partitions: i32) -> QuorumRequest {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    api(&request, 7)
}

/// A request as a client sends it.
fn api<R: protocol::Request>(request: &R, version: i16) -> QuorumRequest {
    let frame = RequestFrame::of(1, None, version, request).expect("encodable request");
    QuorumRequest::Api(frame, acl::Caller::default())
}

fn response_of<R: protocol::Request>(reply: &QuorumReply, version: i16) -> R::Response {
    let QuorumReply::Api(Ok(frame)) = reply else { panic!("{reply:?}") };
    network::PeerResponse::of_frame(R::API_KEY, version, frame).unwrap().decode::<R>().unwrap()
}

fn code(reply: &QuorumReply) -> ErrorCode {
    response_of::<CreateTopicsRequest>(reply, 7).topics[0].error_code
}

/// A new node's log has the same records as Kafka's.
#[test]
fn a_new_log_matches_kafkas() {
    let mut cluster = Cluster::new(1, FaultPlan::fault_free());
    let received =
        cluster.start(vec![ready(), create("orders", 3), QuorumRequest::AllocateProducerIds]);
    cluster.run_until(&received, 3);
    let log = cluster.log();
    let log: Vec<Vec<&str>> =
        log.iter().map(|batch| batch.iter().map(String::as_str).collect()).collect();
    let expected: [&[&str]; 8] = [
        &["control", "control", "control"],
        &[
            "begin",
            "metadata.version 33",
            "eligible.leader.replicas.version 1",
            "group.version 1",
            "share.version 2",
            "streams.version 1",
            "transaction.version 2",
            "config min.insync.replicas",
            "end",
        ],
        &["controller"],
        &["broker"],
        &["broker change -1 0", "broker change 0 0"],
        &["topic orders", "partition 0", "partition 1", "partition 2"],
        &["ids 1000"],
        &["no-op"],
    ];
    assert_eq!(log, expected[..7]);
    cluster.run_for(Duration::from_millis(50));
    {
        let received = received.borrow();
        let first = &received.published[0].image;
        assert!(first.brokers().is_empty() && first.metadata_version().level() == 33);
        // Replies and images are not ordered relative to each other.
        let published = received.published.last().expect("a published image");
        assert_eq!(published.image.alive_brokers().count(), 1);
        assert_eq!(published.image.next_producer_id().0, 1_000);
        let topic = published.image.topic_by_name("orders").expect("the topic exists");
        assert_eq!(topic.partitions.len(), 3);
        assert_eq!(published.kraft_version, 1);
        for partition in topic.partitions.keys() {
            let key = shard_messages::PartitionKey { topic: topic.id, partition: *partition };
            assert_eq!(published.placement.owner(key), Some(ShardId(0)));
        }
        assert!(matches!(received.replies[0], QuorumReply::BrokerReady(Ok(_))));
    }
    cluster.run_for(Duration::from_millis(1_200));
    let log = cluster.log();
    assert_eq!(log.iter().filter(|batch| batch[..] == ["no-op"]).count(), 2, "one each 500 ms");
    let path = Path::new("/data/__cluster_metadata-0/quorum-state");
    let state = cluster.world.disk(cluster.node).peek(path).expect("the file exists");
    assert_eq!(
        std::str::from_utf8(state),
        Ok("{\"leaderId\":1,\"leaderEpoch\":1,\"votedId\":-1,\
            \"votedDirectoryId\":\"AAAAAAAAAAAAAAAAAAAAAA\",\"data_version\":1}")
    );
}

#[test]
fn every_topic_of_a_large_request_lists_its_own_and_its_inherited_configs() {
    let topic = |index: usize| {
        let (name, mut topic) = (format!("t{index}").into(), CreatableTopic::default());
        (topic.name, topic.num_partitions, topic.replication_factor) = (name, 1, 1);
        let config = topic.configs.push_mut(Default::default());
        (config.name, config.value) = ("retention.ms".into(), Some((index / 2).to_string().into()));
        topic
    };
    let request =
        CreateTopicsRequest { topics: (0..300).map(topic).collect(), ..Default::default() };
    let mut cluster = Cluster::new(1, FaultPlan::fault_free());
    let received = cluster.start(vec![ready(), api(&request, 7)]);
    cluster.run_until(&received, 2);
    let results = response_of::<CreateTopicsRequest>(&received.borrow().replies[1], 7).topics;
    assert_eq!(results.len(), 300);
    for (index, configs) in results.into_iter().map(|it| it.configs.unwrap()).enumerate() {
        let value = |name: &str| configs.iter().find(|it| &*it.name == name)?.value.as_deref();
        assert_eq!(value("retention.ms"), Some(&*(index / 2).to_string()));
        assert_eq!(value("cleanup.policy"), Some("delete"));
    }
}

#[test]
fn a_restart_continues_in_the_next_epoch() {
    let mut cluster = Cluster::new(2, FaultPlan::fault_free());
    let received = cluster.start(vec![ready(), create("orders", 2)]);
    cluster.run_until(&received, 2);
    let Some(QuorumReply::BrokerReady(Ok(epoch))) = received.borrow_mut().replies.drain(..1).next()
    else {
        panic!("the broker is registered first")
    };
    cluster.stop();
    let log = cluster.log();
    let end: Vec<_> = log.iter().rev().filter(|batch| batch[..] != ["no-op"]).take(2).collect();
    assert_eq!(end[1][..], ["broker change 0 1", "partition change", "partition change"]);
    assert_eq!(end[0][..], ["broker change 1 0"]);

    let received = cluster.start(vec![ready_after(epoch), create("orders", 2), create("more", 1)]);
    cluster.run_until(&received, 3);
    let received = received.borrow();
    assert_eq!(code(&received.replies[1]), ErrorCode::TOPIC_ALREADY_EXISTS);
    assert_eq!(code(&received.replies[2]), ErrorCode::NONE);
    let last = received.published.last().expect("a published image");
    assert_eq!(last.leader_epoch.0, 2);
    let topic = last.image.topic_by_name("orders").expect("the topic exists");
    for partition in topic.partitions.values() {
        assert_eq!((partition.leader, partition.isr.len()), (NodeId(1), 1));
        assert_eq!(partition.leader_recovery.code(), 0, "the shutdown was clean");
    }
}

/// Most heartbeats write no record, so their responses must not wait for a commit.
#[test]
fn heartbeats_complete_on_an_idle_log() {
    let quiet = [
        ("metadata.max.idle.interval.ms", "0"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
    ];
    let mut cluster = Cluster::with(2, FaultPlan::fault_free(), node_config(&quiet));
    let received = cluster.start(vec![ready()]);
    cluster.run_until(&received, 1);
    cluster.run_for(Duration::from_secs(60));
    cluster.stop_within_a_second();
    let log = cluster.log();
    let changes = log.iter().flatten().filter(|name| name.starts_with("broker change"));
    // Unfencing, the report of cordoned directories, and shutdown.
    let expected = ["broker change -1 0", "broker change 0 0", "broker change 1 0"];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
}

#[test]
fn without_controlled_shutdown_a_broker_stops_unannounced_and_restarts() {
    let settings = [
        ("controlled.shutdown.enable", "false"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
    ];
    let mut cluster = Cluster::with(2, FaultPlan::fault_free(), node_config(&settings));
    let received = cluster.start(vec![ready(), create("orders", 1)]);
    cluster.run_until(&received, 2);
    cluster.stop_within_a_second();
    let last = cluster.log().into_iter().rfind(|batch| batch[..] != ["no-op"]);
    assert_eq!(last.expect("the log has records"), ["topic orders", "partition 0"]);

    let received = cluster.start(vec![ready(), create("more", 1)]);
    cluster.run_until(&received, 2);
    assert_eq!(code(&received.borrow().replies[1]), ErrorCode::NONE);
}

#[test]
fn new_replicas_are_placed_in_usable_directories() {
    let mut cluster = Cluster::new(2, FaultPlan::fault_free());
    let [failed, cordoned, usable] = [7, 8, 9].map(|id| Uuid([id; 16]));
    let mut ready = ready();
    if let QuorumRequest::BrokerReady { directories, .. } = &mut ready {
        directories.extend([failed, cordoned, usable]);
    }
    let changed = QuorumRequest::DirectoriesChanged {
        failed: vec![failed],
        cordoned: vec![cordoned],
        wants_fence: false,
    };
    let received = cluster.start(vec![ready, changed, create("orders", 2)]);
    cluster.run_until(&received, 3);
    cluster.run_for(Duration::from_millis(50));
    let published = received.borrow_mut().published.pop().expect("a published image");
    let topic = published.image.topic_id("orders").expect("the topic exists");
    let key =
        |index| shard_messages::PartitionKey { topic, partition: base::PartitionIndex(index) };
    let chosen = [0, 1].map(|index| published.placement.directory(key(index)));
    assert_eq!(chosen, [Some(usable), Some(cluster.directory_id)]);
}

#[test]
fn an_unregistered_broker_does_not_register_again() {
    let mut cluster = Cluster::new(2, FaultPlan::fault_free());
    let unregister = UnregisterBrokerRequest { broker_id: 1, ..Default::default() };
    let received = cluster.start(vec![ready(), api(&unregister, 0)]);
    cluster.run_until(&received, 2);
    cluster.run_for(Duration::from_secs(60));
    let image = Arc::clone(&received.borrow().published.last().expect("a published image").image);
    assert!(image.broker(NodeId(1)).is_none());
    cluster.stop_within_a_second();
    assert_eq!(cluster.log().iter().flatten().filter(|name| *name == "broker").count(), 1);
}

/// Checks that the topics in `created` have survived, and adds the acknowledged ones of `names`.
fn check_acknowledged(seed: u64, run: &Received, names: Vec<String>, created: &mut Vec<String>) {
    if let Some(last) = run.published.last() {
        for name in created.iter() {
            let partitions = last.image.topic_by_name(name).map(|topic| topic.partitions.len());
            assert_eq!(partitions, Some(2), "seed {seed}: {name} was acknowledged and is lost");
        }
    }
    for (reply, name) in run.replies.iter().skip(1).zip(names) {
        assert_eq!(code(reply), ErrorCode::NONE);
        created.push(name);
    }
}

#[test]
fn acknowledged_writes_survive_crashes() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut cluster = Cluster::new(seed, FaultPlan::randomized(&mut random));
        let mut created: Vec<String> = Vec::new();
        for round in 0..6 {
            let names: Vec<String> = (0..4).map(|number| format!("t{round}-{number}")).collect();
            let mut script = vec![ready()];
            script.extend(names.iter().map(|name| create(name, 2)));
            let received = cluster.start(script);
            cluster.world.crash_after_effects(
                cluster.node,
                20 + random.below(120),
                if random.chance(50) { Crash::Kill } else { Crash::PowerLoss },
            );
            let deadline = cluster.world.now() + Duration::from_secs(30);
            match cluster.world.next_event(deadline) {
                Some(WorldEvent::Exited(_, Exit::Crashed(_))) => {}
                other => panic!("seed {seed}, round {round}: {other:?}"),
            }
            check_acknowledged(seed, &received.borrow(), names, &mut created);
        }
    }
}

/// The metadata log's file names with this suffix.
fn files(cluster: &mut Cluster, end: &str) -> Vec<String> {
    let all = cluster.world.disk(cluster.node).files();
    let here = all.iter().filter_map(|path| path.strip_prefix("/data/__cluster_metadata-0").ok());
    let names = here.map(|path| path.display().to_string());
    names.filter(|name| name.ends_with(end)).collect()
}

/// Acknowledged writes survive crashes during snapshots, in a snapshot or in the log.
#[test]
fn snapshots_replace_the_log_prefix() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let config = node_config(&[
            ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
            ("metadata.log.max.record.bytes.between.snapshots", "1000"),
            ("metadata.max.retention.bytes", "6000"),
            ("internal.metadata.log.segment.bytes", "3500"),
        ]);
        let mut cluster = Cluster::with(seed, FaultPlan::randomized(&mut random), config);
        let mut created: Vec<String> = Vec::new();
        for round in 0..8 {
            let names: Vec<String> = (0..6).map(|number| format!("t{round}-{number}")).collect();
            let mut script = vec![ready()];
            script.extend(names.iter().map(|name| create(name, 2)));
            let received = cluster.start(script);
            if round == 7 {
                cluster.run_until(&received, 7);
                cluster.run_for(Duration::from_secs(5));
                cluster.stop();
            } else {
                let crash = if random.chance(50) { Crash::Kill } else { Crash::PowerLoss };
                let effects = 20 + random.below(200);
                cluster.world.crash_after_effects(cluster.node, effects, crash);
                let deadline = cluster.world.now() + Duration::from_secs(60);
                match cluster.world.next_event(deadline) {
                    Some(WorldEvent::Exited(_, Exit::Crashed(_))) => {}
                    other => panic!("seed {seed}, round {round}: {other:?}"),
                }
            }
            check_acknowledged(seed, &received.borrow(), names, &mut created);
        }
        let snapshots = files(&mut cluster, ".checkpoint");
        let oldest = snapshots.first().expect("a snapshot is retained");
        assert!(!oldest.starts_with("00000000000000000000"), "seed {seed}: {snapshots:?}");
        assert!(snapshots.len() < 8, "seed {seed}: {snapshots:?}");
        let first = files(&mut cluster, ".log").remove(0);
        assert_ne!(first, "00000000000000000000.log", "seed {seed}");
        assert!(first[..20] <= oldest[..20], "seed {seed}: {first} starts after {oldest}");
        assert_eq!(files(&mut cluster, ".part"), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_missing_segment_below_the_latest_snapshot_is_harmless() {
    let config = || {
        node_config(&[
            ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
            ("metadata.log.max.record.bytes.between.snapshots", "1000"),
            ("internal.metadata.log.segment.bytes", "5000"),
        ])
    };
    for is_killed in [true, false] {
        let mut cluster = Cluster::with(1, FaultPlan::fault_free(), config());
        let created: Vec<String> = (0..40).map(|number| format!("t{number}")).collect();
        let script = std::iter::once(ready()).chain(created.iter().map(|name| create(name, 2)));
        let received = cluster.start(script.collect());
        cluster.run_until(&received, 41);
        cluster.run_for(Duration::from_secs(5));
        if is_killed {
            cluster.world.crash(cluster.node, Crash::Kill);
            assert!(matches!(cluster.exit(), Exit::Crashed(_)));
        } else {
            cluster.stop();
        }
        let newest = files(&mut cluster, ".checkpoint").pop().expect("a snapshot");
        let logs = files(&mut cluster, ".log");
        assert!(logs.len() > 2 && logs[2][..20] < newest[..20], "{logs:?}, {newest}");
        let missing = format!("/data/__cluster_metadata-0/{}", logs[1]);

        let mut restarted = Cluster::with(1, FaultPlan::fault_free(), config());
        let disk = cluster.world.disk(cluster.node);
        for path in disk.files().into_iter().filter(|path| *path != Path::new(&missing)) {
            restarted
                .world
                .disk(restarted.node)
                .install(&path, disk.peek(&path).expect("the file exists"));
        }
        // Do not repeat the random ids of the first run.
        restarted.starts = cluster.starts;
        let received = restarted.start(vec![ready(), create("last", 1)]);
        restarted.run_until(&received, 2);
        let received = received.borrow();
        let last = received.published.last().expect("a published image");
        for name in &created {
            let topic = last.image.topic_by_name(name);
            assert!(topic.is_some_and(|topic| topic.partitions.len() == 2), "{name} is lost");
        }
    }
}

#[test]
fn snapshots_are_taken_by_interval_and_expire_by_age() {
    let config = node_config(&[
        ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
        ("metadata.log.max.snapshot.interval.ms", "60000"),
        ("metadata.max.retention.ms", "150000"),
    ]);
    let mut cluster = Cluster::with(1, FaultPlan::fault_free(), config);
    // The bootstrap snapshot's timestamp is after the simulation's start time.
    cluster.world.set_wall_clock(cluster.node, 10 * 365 * 24 * 3_600 * 1_000);
    let received = cluster.start(vec![ready(), create("orders", 1)]);
    cluster.run_until(&received, 2);
    cluster.run_for(Duration::from_secs(55));
    assert_eq!(files(&mut cluster, ".checkpoint").len(), 1, "the bootstrap snapshot");
    cluster.run_for(Duration::from_secs(10));
    let snapshots = files(&mut cluster, ".checkpoint");
    assert_eq!(snapshots.len(), 1, "the bootstrap snapshot has expired: {snapshots:?}");
    assert!(!snapshots[0].starts_with("00000000000000000000"), "{snapshots:?}");
    cluster.run_for(Duration::from_secs(3_600));
    let snapshots = files(&mut cluster, ".checkpoint");
    assert_eq!(snapshots.len(), 3, "retention is 150 s: {snapshots:?}");
}

#[test]
fn requests_wait_for_disk_space() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, FaultPlan::randomized(&mut Random::new(seed)));
        let data = Path::new("/data");
        let received = cluster.start(vec![ready(), create("orders", 1), create("more", 2)]);
        cluster.run_until(&received, 1);
        cluster.world.set_directory_fault(cluster.node, data, Some(DirectoryFault::Full));
        cluster.run_for(Duration::from_secs(3));
        let before = received.borrow().replies.len();
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(received.borrow().replies.len(), before, "seed {seed}");
        cluster.world.set_directory_fault(cluster.node, data, None);
        cluster.run_until(&received, 3);
        cluster.world.set_directory_fault(cluster.node, data, Some(DirectoryFault::Full));
        cluster.run_for(Duration::from_secs(3));
        // Shutdown does not wait for space.
        let stop_at = cluster.world.now();
        cluster.stop();
        assert!(cluster.world.now().since(stop_at) < Duration::from_secs(10), "seed {seed}");
        // Startup waits instead of failing.
        let restarted = cluster.start(vec![ready(), create("orders", 1), create("last", 1)]);
        cluster.run_for(Duration::from_secs(3));
        assert!(restarted.borrow().replies.is_empty(), "seed {seed}");
        cluster.world.set_directory_fault(cluster.node, data, None);
        cluster.run_until(&restarted, 3);
        let restarted = restarted.borrow();
        assert_eq!(code(&restarted.replies[1]), ErrorCode::TOPIC_ALREADY_EXISTS);
        assert_eq!(code(&restarted.replies[2]), ErrorCode::NONE);
        let last = restarted.published.last().expect("a published image");
        assert!(last.image.topic_by_name("more").is_some_and(|topic| topic.partitions.len() == 2));
    }
}

#[test]
fn the_quorum_is_described() {
    let mut cluster = Cluster::new(3, FaultPlan::fault_free());
    let topic = |name: &str| TopicData {
        topic_name: name.into(),
        partitions: vec![PartitionData { partition_index: 0, ..PartitionData::default() }],
        ..TopicData::default()
    };
    let describe = DescribeQuorumRequest {
        topics: vec![topic("__cluster_metadata"), topic("orders")],
        ..DescribeQuorumRequest::default()
    };
    let received = cluster.start(vec![ready(), api(&describe, 2)]);
    cluster.run_until(&received, 2);
    let response = response_of::<DescribeQuorumRequest>(&received.borrow().replies[1], 2);
    let ours = &response.topics[0].partitions[0];
    assert_eq!((ours.error_code, ours.leader_id, ours.leader_epoch), (ErrorCode::NONE, 1, 1));
    assert_eq!(ours.current_voters[0].replica_directory_id, cluster.directory_id);
    assert_eq!(ours.current_voters[0].log_end_offset, ours.high_watermark);
    assert_eq!(response.error_message.as_deref(), Some(""));
    assert_eq!(ours.error_message.as_deref(), Some(""));
    let other = &response.topics[1].partitions[0];
    assert_eq!(other.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(
        (&*response.nodes[0].listeners[0].host, response.nodes[0].listeners[0].port),
        ("127.0.0.1", 9093)
    );
}

/// Brokers forward voter changes like other controller requests.
#[test]
fn voters_can_be_changed_through_a_broker() {
    let mut cluster = Cluster::new(6, FaultPlan::fault_free());
    let remove = RemoveRaftVoterRequest {
        cluster_id: Some(CLUSTER.into()),
        voter_id: 9,
        voter_directory_id: Uuid([9; 16]),
        ..RemoveRaftVoterRequest::default()
    };
    let request = api(&remove, 0);
    let QuorumRequest::Api(frame, _) = &request else { unreachable!("not an API request") };
    let envelope = crate::envelope::wrap_request(frame, &acl::Caller::default());
    let envelope = api(&envelope, 0);
    let received = cluster.start(vec![ready(), request, envelope]);
    cluster.run_until(&received, 3);
    let replies = &received.borrow().replies;
    let response = response_of::<RemoveRaftVoterRequest>(&replies[1], 0);
    assert_eq!(response.error_code, ErrorCode::VOTER_NOT_FOUND);
    let envelope = response_of::<EnvelopeRequest>(&replies[2], 0);
    let QuorumReply::Api(Ok(direct)) = &replies[1] else { unreachable!("not a response") };
    assert_eq!(envelope.response_data, Some(direct.slice(4..)));
}

/// Corruption below a clean shutdown's high watermark is not truncated like a torn write.
#[test]
fn a_corrupt_committed_log_is_left_untouched() {
    let log = "/data/__cluster_metadata-0/00000000000000000000.log";
    let path = Path::new(log);
    let mut cluster = Cluster::new(4, FaultPlan::fault_free());
    let received = cluster.start(vec![ready()]);
    cluster.run_until(&received, 1);
    cluster.stop();
    let disk = cluster.world.disk(cluster.node);
    let bytes = disk.peek(path).expect("exists").to_vec();
    disk.flip_bit(path, bytes.len() - 3);
    let damaged = disk.peek(path).expect("exists").to_vec();
    cluster.start(vec![]);
    let Exit::Failed(message) = cluster.exit() else { panic!("corruption must stop the node") };
    assert!(message.contains(&format!("{log} cannot be read at offset")), "{message}");
    assert_eq!(cluster.world.disk(cluster.node).peek(path).expect("exists"), damaged, "untouched");
}

#[test]
fn a_directory_that_cannot_be_used_stops_the_node() {
    let directory = "/data/__cluster_metadata-0";
    let fails = |change: &dyn Fn(&mut Cluster)| {
        let mut cluster = Cluster::new(4, FaultPlan::fault_free());
        let received = cluster.start(vec![ready()]);
        cluster.run_until(&received, 1);
        cluster.stop();
        change(&mut cluster);
        cluster.start(vec![]);
        match cluster.exit() {
            Exit::Failed(message) => message,
            other => panic!("{other:?}"),
        }
    };
    let snapshot = format!("{directory}/00000000000000000000-0000000000.checkpoint");
    let log = format!("{directory}/00000000000000000000.log");
    let message = fails(&|cluster| {
        cluster.world.disk(cluster.node).flip_bit(Path::new(&snapshot), 150);
    });
    assert!(message.contains(&snapshot), "{message}");
    let message = fails(&|cluster| {
        let text = b"{\"leaderId\":1}";
        cluster
            .world
            .disk(cluster.node)
            .install(Path::new(&format!("{directory}/quorum-state")), text);
    });
    assert!(message.contains("quorum-state cannot be read"), "{message}");
    let message = fails(&|cluster| {
        let disk = cluster.world.disk(cluster.node);
        let mut bytes = disk.peek(Path::new(&log)).expect("exists").to_vec();
        // Corrupt a record's type, and recompute the batch's CRC.
        let at = bytes.windows(16).position(|part| part == b"metadata.version").expect("a feature");
        bytes[at - 3] = 99;
        let crc = records::crc_of(&bytes[174 + 21..504]);
        bytes[174 + 17..174 + 21].copy_from_slice(&crc.to_be_bytes());
        disk.install(Path::new(&log), &bytes);
    });
    assert!(message.contains("cannot be used at offset 4"), "{message}");
    // The CRC covers neither a batch's base offset nor its epoch.
    let second = |at: usize, change: fn(&mut u8)| {
        fails(&|cluster| {
            let disk = cluster.world.disk(cluster.node);
            let mut bytes = disk.peek(Path::new(&log)).expect("exists").to_vec();
            assert_eq!(bytes[174..182], 3i64.to_be_bytes(), "the second batch begins here");
            change(&mut bytes[at]);
            disk.install(Path::new(&log), &bytes);
        })
    };
    let message = second(181, |offset| *offset += 1);
    assert!(message.contains("00000000000000000000.log cannot be read at offset"), "{message}");
    let message = second(174 + 15, |epoch| *epoch -= 1);
    assert!(message.contains("cannot be used at offset 3: a batch of epoch 0"), "{message}");
    let mut cluster = Cluster::new(5, FaultPlan::fault_free());
    cluster.directory_id = Uuid([9; 16]);
    cluster.start(vec![]);
    let Exit::Failed(message) = cluster.exit() else { panic!("a wrong directory id must fail") };
    assert!(message.contains("is not a voter"), "{message}");
}

/// The directory of a Kafka 4.4.0 node that created a topic and then went through a clean restart,
/// a kill and a clean shutdown.
#[test]
fn a_directory_written_by_kafka_is_loaded() {
    let files: [(&str, &[u8]); 5] = [
        ("00000000000000000000.log", include_bytes!("testdata/kafka/00000000000000000000.log")),
        (
            "00000000000000000000-0000000000.checkpoint",
            include_bytes!("testdata/kafka/bootstrap.checkpoint"),
        ),
        ("leader-epoch-checkpoint", include_bytes!("testdata/kafka/leader-epoch-checkpoint")),
        ("partition.metadata", include_bytes!("testdata/kafka/partition.metadata")),
        ("quorum-state", include_bytes!("testdata/kafka/quorum-state")),
    ];
    let mut cluster = Cluster::new(6, FaultPlan::fault_free());
    for (name, bytes) in files {
        let path = Path::new("/data/__cluster_metadata-0").join(name);
        cluster.world.disk(cluster.node).install(&path, bytes);
    }
    cluster.directory_id = "4rrYtq7BToiZRRu0fVVEog".parse().expect("valid UUID");
    let all = cluster.start(vec![ready(), create("orders", 1), create("more", 1)]);
    cluster.run_until(&all, 3);
    cluster.run_for(Duration::from_millis(50));
    let received = all.borrow();
    assert_eq!(code(&received.replies[1]), ErrorCode::TOPIC_ALREADY_EXISTS);
    assert_eq!(code(&received.replies[2]), ErrorCode::NONE);
    let last = received.published.last().expect("a published image");
    assert_eq!((last.leader_epoch.0, last.kraft_version), (4, 1));
    let topic = last.image.topic_by_name("orders").expect("Kafka's topic is loaded");
    assert_eq!(topic.id.to_string(), "7xqL672TRf6DFgXSB5MSng");
    assert!(topic.partitions.values().all(|partition| partition.leader == NodeId(1)));
    drop(received);
    // The controller's endpoint has changed, so the new epoch appends a VotersRecord.
    let log = cluster.log();
    let batches_of = |controls: usize| {
        log.iter().filter(|batch| batch[..] == vec!["control"; controls][..]).count()
    };
    assert_eq!(batches_of(1), 2, "the later epochs of Kafka");
    assert_eq!(batches_of(3), 2, "its first epoch with the voters, and ours with new endpoints");
    let received = all.borrow();
    let last = received.published.last().expect("a published image");
    let resource = metadata::Resource::topic("orders");
    assert_eq!(last.image.config(&resource, "retention.ms").map(|value| &**value), Some("10000"));
}

/// Kafka 3.9 and 4.0 write no snapshot when they format a static quorum.
#[test]
fn a_controller_needs_no_snapshot_if_its_log_is_complete() {
    let start = |files: &[(&str, &[u8])]| {
        let mut cluster = Cluster::new(6, FaultPlan::fault_free());
        let (disk, directory) =
            (cluster.world.disk(cluster.node), Path::new("/data/__cluster_metadata-0"));
        disk.uninstall(&directory.join("00000000000000000000-0000000000.checkpoint"));
        for (name, bytes) in files {
            disk.install(&directory.join(name), bytes);
        }
        cluster.directory_id = "4rrYtq7BToiZRRu0fVVEog".parse().expect("valid UUID");
        let received = cluster.start(vec![ready(), create("orders", 1)]);
        (cluster, received)
    };
    let segment = "00000000000000000000.log";
    let (mut cluster, received) = start(&[
        (segment, include_bytes!("testdata/kafka/00000000000000000000.log")),
        ("quorum-state", include_bytes!("testdata/kafka/quorum-state")),
    ]);
    cluster.run_until(&received, 2);
    assert_eq!(code(&received.borrow().replies[1]), ErrorCode::TOPIC_ALREADY_EXISTS);
    let Exit::Failed(message) = start(&[(segment, &[])]).0.exit() else {
        panic!("expected a failure")
    };
    assert!(message.contains("holds no snapshot"), "{message}");
}

#[test]
fn no_snapshot_is_written_before_the_high_watermark_is_known() {
    let mut cluster = Cluster::new(6, FaultPlan::fault_free());
    cluster.config = Arc::new(node_config(&[
        ("process.roles", "broker"),
        ("node.id", "2"),
        ("listeners", "PLAINTEXT://127.0.0.1:9092"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:9093"),
        ("metadata.log.max.record.bytes.between.snapshots", "1"),
    ]));
    let directory = Path::new("/data/__cluster_metadata-0");
    let disk = cluster.world.disk(cluster.node);
    disk.uninstall(&directory.join("00000000000000000000-0000000000.checkpoint"));
    let log = include_bytes!("testdata/kafka/00000000000000000000.log");
    disk.install(&directory.join("00000000000000000000.log"), log);
    disk.install(&directory.join("quorum-state"), include_bytes!("testdata/kafka/quorum-state"));
    cluster.start(vec![]);
    cluster.run_for(Duration::from_secs(1));
    let files = cluster.world.disk(cluster.node).files();
    assert!(files.iter().all(|it| it.extension() != Some("checkpoint".as_ref())), "{files:?}");
}

#[test]
fn the_report_follows_the_node_from_loading_to_leading() {
    let mut cluster = Cluster::new(1, FaultPlan::fault_free());
    cluster.report_interval = Some(telemetry::REPORT_INTERVAL);
    let received = cluster.start(vec![ready(), create("orders", 3)]);
    let report = |cluster: &Cluster| {
        telemetry::NodeReport::new(cluster.world.reports(cluster.node)).quorum.expect("a report")
    };
    cluster.run_for(Duration::from_micros(100));
    let loading = report(&cluster);
    assert!(loading.raft.is_none() && loading.image.is_none(), "{loading:?}");
    cluster.run_until(&received, 2);
    cluster.run_for(Duration::from_millis(1_100));
    let leading = report(&cluster);
    let (raft, node) = (leading.raft.as_ref().unwrap(), cluster.config.node_id);
    assert_eq!((raft.state, raft.leader, &raft.voters[..]), ("leader", Some(node), &[node][..]));
    assert_eq!(raft.progress[0].log_end_offset, Some(raft.log_end_offset));
    assert!(leading.controller.is_some_and(|it| it.is_active && it.unclean_elections == 0));
    assert_eq!(telemetry::ClusterCounts::of(leading.image.as_ref().unwrap()).partitions, 3);
}
