//! A simulated single node, and a client for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Duration, Instant, NodeId, Random, ShardId, SortedMap, Uuid};
use broker_shard::{LogDirectorySetup, Setup, Shard};
use bytes::{Buf, Bytes, BytesMut};
use config::BrokerConfig;
use metadata::{Image, SecurityProtocol};
use protocol::create_topics_request::CreatableTopic;
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::delete_topics_request::DeleteTopicState;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest,
    ListOffsetsRequest, Message as _, PartitionChangeRecord, PartitionRecord, ProduceRequest,
    Reader, Records, RemoveTopicRecord, Request, ResponseHeader, TopicRecord, encode_request,
};
use records::Batches;
use shard_messages::ListenerSetup;
use shard_messages::Message;
use sim_driver::{
    ClientSocket, Crash, DirectoryFault, Exit, FaultPlan, PinnedMachine, World as Fake, WorldEvent,
    WorldOptions,
};
use telemetry::{NodeReport, REPORT_INTERVAL};

use crate::fake_quorum::{Cluster, FakeQuorum, replay};
use crate::turns::{Recorded, Turn, Turns};

const PORT: u16 = 9092;
const SLOTS: u32 = 16;
/// The first log directory, which also has the metadata log.
pub(crate) const DIRECTORY: &str = "/data";
pub(crate) const SECOND_DIRECTORY: &str = "/more";
pub(crate) const THIRD_DIRECTORY: &str = "/most";

pub(crate) struct World {
    fake: Fake<Message>,
    node: sim_driver::NodeId,
    cluster: Cluster,
    shards: u16,
    directories: &'static [&'static str],
    coordinator_requests_max: usize,
    /// Additional lines of the node's properties file.
    settings: &'static str,
    seed: u64,
    starts: u64,
    report_interval: Option<Duration>,
    /// Of the running process.
    pub(crate) shared: Option<Arc<broker_shard::SharedState>>,
    turns: Turns,
    /// Received bytes that have not been returned as a response yet.
    inboxes: Vec<(ClientSocket, BytesMut)>,
}

/// A request that awaits its response.
pub(crate) struct InFlight(pub(crate) ClientSocket);

impl World {
    pub(crate) fn new(seed: u64, shards: u16, faults: FaultPlan) -> Self {
        Self::with_directories(seed, shards, faults, &[DIRECTORY])
    }

    /// A node with a low limit on pending requests between shards.
    pub(crate) fn with_pending_limit(
        seed: u64,
        shards: u16,
        coordinator_requests_max: usize,
    ) -> Self {
        Self::with(
            seed,
            shards,
            FaultPlan::fault_free(),
            &[DIRECTORY],
            coordinator_requests_max,
            "",
        )
    }

    /// A world whose node syncs every record before it acknowledges it, and has two directories.
    pub(crate) fn with_syncs(seed: u64, shards: u16, faults: FaultPlan) -> Self {
        let directories = &[DIRECTORY, SECOND_DIRECTORY];
        let settings = "log.flush.interval.messages=1\n";
        Self::with(seed, shards, faults, directories, Setup::PENDING_REQUESTS_MAX, settings)
    }

    pub(crate) fn with_directories(
        seed: u64,
        shards: u16,
        faults: FaultPlan,
        directories: &'static [&'static str],
    ) -> Self {
        Self::with(seed, shards, faults, directories, Setup::PENDING_REQUESTS_MAX, "")
    }

    /// A node with one shard and additional settings.
    pub(crate) fn with_settings(
        seed: u64,
        faults: FaultPlan,
        directories: &'static [&'static str],
        settings: &'static str,
    ) -> Self {
        Self::with(seed, 1, faults, directories, Setup::PENDING_REQUESTS_MAX, settings)
    }

    pub(crate) fn with(
        seed: u64,
        shards: u16,
        faults: FaultPlan,
        directories: &'static [&'static str],
        coordinator_requests_max: usize,
        settings: &'static str,
    ) -> Self {
        let options = WorldOptions {
            seed,
            faults,
            planted: None,
            lane_slots: SLOTS as usize,
            trace_lines: 10_000,
        };
        let mut fake = Fake::new(options);
        let node = fake.add_node();
        for directory in directories {
            fake.disk(node).install_directory(Path::new(directory));
        }
        let cluster = Cluster::default();
        let (starts, inboxes) = (0, Vec::new());
        let mut world = Self {
            fake,
            node,
            cluster,
            shards,
            directories,
            coordinator_requests_max,
            settings,
            seed,
            starts,
            report_interval: None,
            shared: None,
            turns: Turns::default(),
            inboxes,
        };
        world.start();
        world
    }

    /// The id of one of the node's log directories.
    pub(crate) fn directory_id(index: usize) -> Uuid {
        Uuid([9 + u8::try_from(index).expect("directories are few"); 16])
    }

    pub(crate) fn set_directory_fault(&mut self, directory: &str, fault: Option<DirectoryFault>) {
        self.fake.set_directory_fault(self.node, Path::new(directory), fault);
    }

    pub(crate) fn image(&self) -> Image {
        self.cluster.lock().expect("the image lock").clone()
    }

    /// Clears the directory assignments of a topic's replicas in the metadata.
    pub(crate) fn unassign_directories(&mut self, topic: &str) {
        self.assign_directory(topic, Uuid::ZERO);
    }

    /// Assigns a topic's replicas to a directory in the metadata.
    pub(crate) fn assign_directory(&mut self, topic: &str, directory: Uuid) {
        let mut image = self.cluster.lock().expect("the image lock");
        let topic = image.topic_by_name(topic).expect("the topic exists").clone();
        for index in topic.partitions.keys() {
            let record = PartitionChangeRecord {
                partition_id: index.0,
                topic_id: topic.id,
                leader: metadata::LEADER_UNCHANGED,
                directories: Some(vec![directory]),
                ..Default::default()
            };
            image.replay(&record.into()).expect("the partition is there");
        }
    }

    /// Changes the leader of a topic's first partition; -1 is none.
    pub(crate) fn set_leader(&mut self, topic: &str, leader: i32) {
        let topic_id = self.image().topic_by_name(topic).expect("the topic exists").id;
        let record =
            PartitionChangeRecord { topic_id, partition_id: 0, leader, ..Default::default() };
        replay(&self.cluster, record);
        // The fake quorum publishes its metadata after every CreateTopics.
        self.round_trip(7, &CreateTopicsRequest::default());
    }

    /// Applies a metadata record, which the shards see with the next [`Self::publish`].
    pub(crate) fn replay(&mut self, record: impl Into<protocol::MetadataRecord>) {
        replay(&self.cluster, record);
    }

    /// Applies a metadata record and lets every shard see it.
    pub(crate) fn publish(&mut self, record: impl Into<protocol::MetadataRecord>) {
        replay(&self.cluster, record);
        self.round_trip(7, &CreateTopicsRequest::default());
        self.pause();
    }

    /// Repeats a request on each connection as fast as the node responds. Returns their responses.
    pub(crate) fn saturate<R: Request>(
        &mut self,
        sockets: &[ClientSocket],
        version: i16,
        request: &R,
        duration: Duration,
    ) -> Vec<Vec<R::Response>> {
        let until = self.now() + duration;
        let mut responses: Vec<_> = sockets.iter().map(|_| Vec::new()).collect();
        for socket in sockets {
            self.send_on(*socket, version, request);
        }
        while let Some(event) = self.next_event(until) {
            if let WorldEvent::Received(socket, _) = event
                && let Some(index) = sockets.iter().position(|it| *it == socket)
                && let Some(response) = self.try_response::<R>(version, &InFlight(socket))
            {
                responses[index].push(response);
                assert!(responses[index].len() < 2_000, "nothing slows the client down");
                self.inboxes.retain(|(known, _)| *known != socket);
                self.send_on(socket, version, request);
            }
        }
        responses
    }

    pub(crate) fn await_fatal_error(&mut self) -> String {
        let until = self.now() + Duration::from_secs(60);
        while let Some(event) = self.fake.next_event(until) {
            match event {
                WorldEvent::Exited(_, Exit::Failed(message)) => return message,
                WorldEvent::Exited(_, exit) => panic!("{exit:?}"),
                _ => {}
            }
        }
        panic!("the node did not fail");
    }

    /// Restarts the node so that its shards publish reports.
    pub(crate) fn start_reporting(&mut self) {
        self.stop();
        self.report_interval = Some(REPORT_INTERVAL);
        self.start();
    }

    /// A report whose collection started after this call.
    pub(crate) fn report(&mut self) -> NodeReport {
        let until = self.now() + REPORT_INTERVAL + Duration::from_millis(10);
        while self.now() < until {
            self.pause();
        }
        NodeReport::new(self.fake.reports(self.node))
    }

    pub(crate) fn now(&self) -> Instant {
        self.fake.now()
    }

    /// The turns of all data shards since the last call.
    pub(crate) fn take_turns(&mut self) -> Vec<Turn> {
        self.turns.take()
    }

    /// How many messages of this kind shards have sent to another one.
    pub(crate) fn sent(&self, kind: &str) -> usize {
        let bodies = [format!("body: {kind}("), format!("body: {kind} {{")];
        let has_body = |line: &str| bodies.iter().any(|body| line.contains(body));
        self.fake.trace().lines().filter(|l| l.contains("> Mesh") && has_body(l)).count()
    }

    /// The turns of all cores so far.
    pub(crate) fn core_turns(&mut self) -> u64 {
        self.fake.turns(self.node)
    }

    /// The completed file reads in the retained trace.
    pub(crate) fn reads(&self) -> usize {
        self.fake.trace().lines().filter(|line| line.contains("< read for ")).count()
    }

    /// Disconnects as soon as the request has been sent.
    pub(crate) fn hang_up(&mut self, in_flight: InFlight) {
        self.fake.close(in_flight.0, true);
    }

    /// What the node holds for its clients.
    pub(crate) fn held(&self) -> Vec<&'static str> {
        self.fake.held(self.node).into_iter().map(|(_, name, _)| name).collect()
    }

    /// Disconnects without waiting for the response.
    pub(crate) fn abandon(&mut self, in_flight: InFlight) {
        self.fake.close(in_flight.0, false);
        self.pause();
    }

    /// The length of the only file with this path suffix.
    pub(crate) fn file_size(&mut self, end: &str) -> usize {
        let files = self.files();
        let mut found = files.iter().filter(|file| file.ends_with(end));
        let (Some(file), None) = (found.next(), found.next()) else { panic!("{end} in {files:?}") };
        self.fake.disk(self.node).peek(file).expect("a listed file").len()
    }

    /// Flips a bit at `byte` in the file with this path suffix.
    pub(crate) fn corrupt(&mut self, end: &str, byte: usize) {
        let file = self.files().into_iter().find(|file| file.ends_with(end));
        self.fake.disk(self.node).flip_bit(&file.expect("the file exists"), byte);
    }

    pub(crate) fn files(&mut self) -> Vec<PathBuf> {
        self.fake.disk(self.node).files()
    }

    pub(crate) fn contents(&mut self) -> SortedMap<PathBuf, Vec<u8>> {
        let files = self.files();
        let disk = self.fake.disk(self.node);
        let content = |file: &PathBuf| disk.peek(file).expect("a listed file").to_vec();
        files.into_iter().map(|file| (file.clone(), content(&file))).collect()
    }

    /// Creates a durable file without going through the node.
    pub(crate) fn install(&mut self, path: &str, content: &[u8]) {
        self.fake.disk(self.node).install(Path::new(path), content);
    }

    pub(crate) fn start(&mut self) {
        self.start_with(|_| {});
    }

    /// Starts the node, but publishes metadata only to the first `shards`.
    pub(crate) fn start_publishing_to(&mut self, shards: u16) {
        self.start_with(|fake_quorum| fake_quorum.publish_to = shards);
    }

    /// Starts the node so that only the primary shard sees the metadata before this record.
    pub(crate) fn start_during(&mut self, record: impl Into<protocol::MetadataRecord>) {
        self.start_with(|it| (it.publish_to, it.after_registration) = (1, Some(record.into())));
    }

    /// Starts the node with a controller that delays its controlled shutdown.
    pub(crate) fn start_with_shutdown_delay(&mut self, delay: Duration) {
        self.start_with(|fake_quorum| fake_quorum.shutdown_delay = delay);
    }

    fn start_with(&mut self, set_up: impl FnOnce(&mut FakeQuorum)) {
        self.starts += 1;
        let random = Random::new(self.seed ^ self.starts << 32);
        let mut machines = Vec::new();
        let setup =
            setup(self.shards, self.directories, self.coordinator_requests_max, self.settings);
        self.shared = Some(Arc::clone(&setup.shared));
        for shard in 0..self.shards {
            let machine = Shard::new(
                Setup {
                    shard: ShardId(shard),
                    report_interval: self.report_interval,
                    ..setup.clone()
                },
                &broker_apis::APIS,
                random.fork(&shard.to_string()),
            );
            let machine = Recorded::new(machine, &self.turns);
            machines.push(PinnedMachine {
                core: usize::from(shard),
                machine: Box::new(machine) as Box<_>,
            });
        }
        let cluster = Arc::clone(&self.cluster);
        let has_many_directories = self.directories.len() > 1;
        let mut fake_quorum =
            FakeQuorum::new(self.shards, cluster, has_many_directories, random.fork("quorum"));
        let settings = self.settings.lines().filter_map(|line| line.split_once('='));
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        fake_quorum.authorizer = acl::Authorizer::new(&settings).expect("valid settings");
        set_up(&mut fake_quorum);
        machines.push(PinnedMachine { core: 0, machine: Box::new(fake_quorum) });
        self.fake.start(self.node, machines);
    }

    pub(crate) fn restart(&mut self, crash: Crash) {
        self.crash(crash);
        self.start();
    }

    pub(crate) fn crash(&mut self, crash: Crash) {
        self.fake.crash(self.node, crash);
        self.await_exit(&Exit::Crashed(crash));
    }

    /// Schedules a crash after `effects` more effects. Returns whether it happened within 600
    /// ticks.
    pub(crate) fn crashes_after(
        &mut self,
        effects: u64,
        crash: Crash,
        mut on_tick: impl FnMut(&mut Self, usize),
    ) -> bool {
        self.fake.crash_after_effects(self.node, effects, crash);
        for tick in 0..600 {
            let until = self.now() + Duration::from_micros(100);
            self.fake.wake_at(until, 0);
            while let Some(event) = self.next_event(until) {
                match event {
                    WorldEvent::Exited(_, exit) => {
                        assert_eq!(exit, Exit::Crashed(crash));
                        return true;
                    }
                    WorldEvent::Timer(_) => break,
                    _ => {}
                }
            }
            on_tick(self, tick);
        }
        self.fake.crash_after_effects(self.node, u64::MAX, crash);
        false
    }

    /// Advances time in ticks of 100 µs.
    pub(crate) fn run_ticks(&mut self, ticks: usize, mut on_tick: impl FnMut(&mut Self)) {
        for _ in 0..ticks {
            let until = self.now() + Duration::from_micros(100);
            self.fake.wake_at(until, 0);
            while let Some(event) = self.next_event(until) {
                if matches!(event, WorldEvent::Timer(_)) {
                    break;
                }
            }
            on_tick(self);
        }
    }

    pub(crate) fn try_response<R: Request>(
        &self,
        version: i16,
        in_flight: &InFlight,
    ) -> Option<R::Response> {
        let inbox = self.inboxes.iter().find(|(socket, _)| *socket == in_flight.0);
        inbox.and_then(|(_, received)| response::<R>(version, received))
    }

    pub(crate) fn stop(&mut self) {
        self.fake.stop(self.node);
        self.await_exit(&Exit::Stopped);
    }

    pub(crate) fn request_stop(&mut self) {
        self.fake.stop(self.node);
        self.pause();
    }

    /// Requests a shutdown and calls `on_tick` in every tick, until the node exits.
    pub(crate) fn stop_with(&mut self, mut on_tick: impl FnMut(&mut Self)) {
        self.fake.stop(self.node);
        let end = self.now() + Duration::from_secs(60);
        while self.now() < end {
            let until = self.now() + Duration::from_micros(100);
            self.fake.wake_at(until, 0);
            while let Some(event) = self.fake.next_event(until) {
                match event {
                    WorldEvent::Timer(_) => break,
                    WorldEvent::Exited(_, exit) => return assert_eq!(exit, Exit::Stopped),
                    _ => {}
                }
            }
            on_tick(self);
            self.fake.stop(self.node);
        }
        panic!("the node did not exit");
    }

    fn await_exit(&mut self, expected: &Exit) {
        let until = self.now() + Duration::from_secs(60);
        while let Some(event) = self.fake.next_event(until) {
            if let WorldEvent::Exited(_, exit) = event {
                assert_eq!(exit, *expected);
                return;
            }
        }
        panic!("the node did not exit");
    }

    pub(crate) fn create_topic(&mut self, name: &str, num_partitions: i32) {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        self.round_trip::<CreateTopicsRequest>(7, &request);
    }

    pub(crate) fn delete_topic(&mut self, name: &str) {
        let topic = DeleteTopicState { name: Some(name.into()), ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![topic], ..Default::default() };
        self.round_trip::<DeleteTopicsRequest>(6, &request);
    }

    /// Deletes a topic while the node is down, and recreates it if `new_id` is given.
    pub(crate) fn replace_topic(&mut self, name: &str, new_id: Option<Uuid>) {
        let topic = self.image().topic_by_name(name).expect("the topic exists").clone();
        replay(&self.cluster, RemoveTopicRecord { topic_id: topic.id, ..Default::default() });
        let Some(topic_id) = new_id else { return };
        replay(&self.cluster, TopicRecord { name: name.into(), topic_id, ..Default::default() });
        for index in topic.partitions.keys() {
            let record = PartitionRecord {
                partition_id: index.0,
                topic_id,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                directories: vec![Uuid::ZERO],
                ..Default::default()
            };
            replay(&self.cluster, record);
        }
    }

    pub(crate) fn delete_records(&mut self, topic: &str, partition_index: i32, offset: i64) {
        let request = delete_records(topic, partition_index, offset);
        let response = self.round_trip(2, &request);
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    }

    pub(crate) fn round_trip<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let in_flight = self.send(version, request);
        self.finish::<R>(version, in_flight)
    }

    /// Sends a request on a new connection.
    pub(crate) fn send<R: Request>(&mut self, version: i16, request: &R) -> InFlight {
        let connected = self.connect();
        self.send_on(connected, version, request)
    }

    pub(crate) fn send_on<R: Request>(
        &mut self,
        socket: ClientSocket,
        version: i16,
        request: &R,
    ) -> InFlight {
        let frame = encode_request(7, None, version, request).expect("the version carries it");
        self.fake.send(socket, frame.into_bytes());
        InFlight(socket)
    }

    /// Retries until the node accepts a connection.
    pub(crate) fn connect(&mut self) -> ClientSocket {
        let until = self.now() + Duration::from_secs(120);
        let mut socket = self.fake.connect(self.node, PORT);
        loop {
            match self.next_event(until) {
                Some(WorldEvent::Connected(connected)) if connected == socket => return socket,
                Some(WorldEvent::Closed(closed, _)) if closed == socket => {
                    self.pause();
                    socket = self.fake.connect(self.node, PORT);
                }
                Some(_) => {}
                None => panic!("no connection, seed {}", self.seed),
            }
        }
    }

    /// Waits for the response, and closes the connection.
    pub(crate) fn finish<R: Request>(&mut self, version: i16, in_flight: InFlight) -> R::Response {
        let response = self.receive::<R>(version, &in_flight);
        self.fake.close(in_flight.0, false);
        response
    }

    /// Waits for the response, and keeps the connection open.
    pub(crate) fn receive<R: Request>(
        &mut self,
        version: i16,
        in_flight: &InFlight,
    ) -> R::Response {
        let until = self.now() + Duration::from_secs(300);
        loop {
            let inbox = self.inboxes.iter().position(|(socket, _)| *socket == in_flight.0);
            if let Some(inbox) = inbox
                && let Some(response) = response::<R>(version, &self.inboxes[inbox].1)
            {
                self.inboxes.swap_remove(inbox);
                return response;
            }
            match self.next_event(until) {
                Some(WorldEvent::Closed(socket, why)) if socket == in_flight.0 => {
                    panic!("closed without a response: {why:?}, seed {}", self.seed);
                }
                Some(_) => {}
                None => {
                    let trace: Vec<&str> = self.fake.trace().lines().collect();
                    panic!("no response, seed {}:\n{}", self.seed, trace.join("\n"));
                }
            }
        }
    }

    /// Also buffers received bytes in `inboxes`.
    fn next_event(&mut self, until: Instant) -> Option<WorldEvent> {
        let event = self.fake.next_event(until)?;
        if let WorldEvent::Received(socket, bytes) = &event {
            match self.inboxes.iter_mut().find(|(known, _)| known == socket) {
                Some((_, inbox)) => inbox.extend_from_slice(bytes),
                None => self.inboxes.push((*socket, BytesMut::from(&bytes[..]))),
            }
        }
        Some(event)
    }

    pub(crate) fn pause(&mut self) {
        self.pause_for(Duration::from_millis(20));
    }

    pub(crate) fn pause_for(&mut self, time: Duration) {
        let until = self.now() + time;
        self.fake.wake_at(until, 0);
        while let Some(event) = self.next_event(until) {
            if matches!(event, WorldEvent::Timer(_)) {
                return;
            }
        }
    }
}

/// Decodes the first response, if it is complete.
pub(crate) fn response<R: Request>(version: i16, received: &BytesMut) -> Option<R::Response> {
    let mut frame = Bytes::copy_from_slice(received);
    if frame.len() < 4 {
        return None;
    }
    let length = usize::try_from(frame.get_i32()).expect("positive");
    if frame.len() < length {
        return None;
    }
    let mut reader = Reader::new(frame.split_to(length));
    let header_version = R::API_KEY.response_header_version(version);
    let header = ResponseHeader::decode(&mut reader, header_version).expect("a header");
    assert_eq!(header.correlation_id, 7);
    Some(R::Response::decode(&mut reader, version).expect("a response"))
}

fn setup(
    data_shards: u16,
    directories: &[&str],
    coordinator_requests_max: usize,
    settings: &str,
) -> Setup {
    let list = directories.join(",");
    // The tests' records are dated 1970.
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
         log.retention.hours=-1\n\
         listeners=PLAINTEXT://127.0.0.1:{PORT},C://127.0.0.1:9093\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT\n\
         controller.quorum.voters=1@127.0.0.1:9093\nlog.dirs={list}\n{settings}"
    );
    let address = Fake::<Message>::address(sim_driver::NodeId::default(), PORT);
    let config = BrokerConfig::parse(text.as_bytes()).expect("valid");
    let shared = broker_shard::SharedState::new(broker_shard::Resources {
        config: &config,
        data_shards,
        data_cores: data_shards.into(),
        memory_bytes: usize::from(data_shards) * (128 << 20),
        host_memory_bytes: 1 << 30,
        log_directories: directories.len(),
        dirty_bytes_max: 64 << 20,
        producer_bytes_max: 256 << 20,
    });
    Setup {
        shared: Arc::new(shared),
        sasl: Default::default(),
        shard: Setup::PRIMARY,
        data_shards,
        quorum: ShardId(data_shards),
        node: NodeId(1),
        cluster_id: "test-cluster".into(),
        config: Arc::new(config),
        log_directories: directories
            .iter()
            .enumerate()
            .map(|(index, path)| LogDirectorySetup {
                path: path.into(),
                id: World::directory_id(index),
                offline: None,
                is_xfs: false,
            })
            .collect(),
        connections_max: None,
        report_interval: None,
        tuning: io_api::Tuning::DEFAULT,
        coordinator_requests_max,
        listeners: vec![ListenerSetup {
            name: "PLAINTEXT".into(),
            address,
            advertised_host: "127.0.0.1".into(),
            advertised_port: None,
            security_protocol: SecurityProtocol::PLAINTEXT,
        }]
        .into(),
    }
}

pub(crate) fn named(topic: &str) -> MetadataRequestTopic {
    MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }
}

pub(crate) fn produce(topic: &str, index: i32, batch: Bytes) -> ProduceRequest {
    let records = Some(Records::Bytes(batch));
    let partition = PartitionProduceData { index, records, ..Default::default() };
    let topic = TopicProduceData {
        name: topic.into(),
        partition_data: vec![partition],
        ..Default::default()
    };
    ProduceRequest { acks: -1, timeout_ms: 1_000, topic_data: vec![topic], ..Default::default() }
}

pub(crate) fn fetch(topic: &str, partition: i32, offset: i64, max_wait_ms: i32) -> FetchRequest {
    fetch_all(topic, &[(partition, offset)], max_wait_ms)
}

/// Fetches some partitions from these offsets on.
pub(crate) fn fetch_all(topic: &str, from: &[(i32, i64)], max_wait_ms: i32) -> FetchRequest {
    let partitions = from.iter().map(|&(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topic =
        FetchTopic { topic: topic.into(), partitions: partitions.collect(), ..Default::default() };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

pub(crate) fn delete_records(
    topic: &str,
    partition_index: i32,
    offset: i64,
) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition { partition_index, offset, ..Default::default() };
    let (name, partitions) = (topic.into(), vec![partition]);
    let topic = DeleteRecordsTopic { name, partitions, ..Default::default() };
    DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1_000, ..Default::default() }
}

pub(crate) fn list_offsets(topic: &str, partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition =
        ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
    let topic =
        ListOffsetsTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }
}

pub(crate) fn bytes(partition: &PartitionData) -> usize {
    partition.records.as_ref().map_or(0, |records| match records {
        Records::Bytes(bytes) => bytes.len(),
        other => panic!("{other:?} was decoded"),
    })
}

/// The base offset of the first fetched batch, and the end offset of the last complete one.
pub(crate) fn offsets(partition: &PartitionData) -> Option<(i64, i64)> {
    let Some(Records::Bytes(bytes)) = &partition.records else { return None };
    let whole: Vec<_> = Batches::new(bytes.clone()).map_while(Result::ok).collect();
    Some((whole.first()?.header().base_offset.0, whole.last()?.header().next_offset().0))
}

/// The values of the records in a fetched partition.
pub(crate) fn values(partition: &PartitionData) -> Vec<String> {
    let Some(Records::Bytes(bytes)) = &partition.records else { return Vec::new() };
    let mut values = Vec::new();
    for batch in Batches::new(bytes.clone()) {
        let batch = batch.expect("a batch");
        batch.check_crc().expect("its checksum");
        let mut records = batch.records(1 << 20).expect("readable");
        while let Some(record) = records.next_record().expect("a record") {
            if record.offset.0 >= 0 {
                values.push(String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned());
            }
        }
    }
    values
}
