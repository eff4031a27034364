//! A context, metadata and remote brokers for unit tests of a shard's components.

#![allow(clippy::new_without_default, clippy::unwrap_used, reason = "only tests use it")]
#![cfg_attr(not(test), allow(dead_code, unused_imports, reason = "other crates use a part"))]

use std::sync::Arc;

use base::{
    Duration, Instant, LeaderEpoch, NodeId, Now, Offset, PartitionIndex, Random, ShardId, Token,
    TopicId, TopicPartition, Uuid,
};
use broker_codecs::FollowerPosition;
use config::BrokerConfig;
use io_api::{Effect, Effects, Part, SocketEffect, SocketId};
use metadata::SecurityProtocol;
use protocol::api_versions_response::ApiVersion;
use protocol::register_broker_record::BrokerEndpoint;
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ConfigRecord, MetadataRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveTopicRecord, RequestFrame, TopicRecord,
};
use shard_messages::{
    ListenerSetup, Message, PartitionKey, Placement, Published, QuorumRequest, Request,
};

use crate::budgets::Resources;
use crate::context::Context;
use crate::files::PendingFileSteps;
use crate::inter_broker::InterBrokerClient;
use crate::mail::Mail;
use crate::setup::{LogDirectorySetup, Setup};
use crate::shared_state::SharedState;

/// The id of topic `t`.
pub const TOPIC: TopicId = Uuid([1; 16]);
/// The ids of the log directories `/a` and `/b`.
pub const DIRECTORY_IDS: [Uuid; 2] = [Uuid([9; 16]), Uuid([10; 16])];

pub fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: TOPIC, partition: PartitionIndex(partition) }
}

pub fn name(partition: i32) -> TopicPartition {
    TopicPartition { topic: "t".into(), partition: PartitionIndex(partition) }
}

pub(crate) fn position(offset: i64) -> FollowerPosition {
    FollowerPosition {
        leader_epoch: LeaderEpoch(0),
        offset: Offset(offset),
        last_epoch: LeaderEpoch(0),
        log_start: Offset(0),
        high_watermark: Offset(0),
    }
}

/// The surroundings of the first of two data shards on broker 1.
pub struct Fixture {
    pub setup: Setup,
    pub view: Published,
    pub effects: Effects<Message>,
    now: Now,
    mail: Mail,
    files: PendingFileSteps,
}

impl Fixture {
    pub fn new(settings: &str) -> Self {
        Self {
            setup: setup(settings),
            view: Published {
                is_obsolete: false,
                expiry: Default::default(),
                is_electing: false,
                displaced: Arc::default(),
                image: Arc::default(),
                authorizer: Default::default(),
                placement: Placement::new(2),
                kraft_version: 0,
                leader: NodeId::NONE,
                leader_epoch: LeaderEpoch(0),
                log_levels: Arc::default(),
                broker_epoch: Some(1),
                incarnation: Uuid::ZERO,
            },
            effects: Effects::new(),
            now: Now { mono: Instant::ZERO, wall_ms: 0 },
            mail: Mail::new(ShardId(0)),
            files: PendingFileSteps::default(),
        }
    }

    pub fn cx(&mut self) -> Context<'_> {
        let Self { setup, view, effects, now, mail, files } = self;
        let (view, image) = (Some(&*view), Some(&*view.image));
        Context { now: *now, effects, mail, files, setup, view, image, last_topic: None.into() }
    }

    pub fn advance(&mut self, duration: Duration) {
        self.now.mono = self.now.mono + duration;
    }

    /// Registers an unfenced broker whose port is its id.
    pub fn register_broker(&mut self, id: u16) {
        let (name, host) = ("PLAINTEXT".into(), "127.0.0.1".into());
        self.replay(RegisterBrokerRecord {
            broker_id: id.into(),
            fenced: false,
            end_points: vec![BrokerEndpoint { name, host, port: id, ..Default::default() }],
            ..Default::default()
        });
    }

    /// Creates one partition with a single replica for each of `leaders`.
    pub fn create_topic(&mut self, name: &str, topic: TopicId, leaders: &[i32]) {
        self.replay(TopicRecord { name: name.into(), topic_id: topic, ..Default::default() });
        for (partition, leader) in (0..).map(PartitionIndex).zip(leaders) {
            self.set_replicas(PartitionKey { topic, partition }, &[*leader]);
        }
        self.view.placement.place(topic, leaders.len());
    }

    pub fn delete_topic(&mut self, topic_id: TopicId) {
        self.replay(RemoveTopicRecord { topic_id, ..Default::default() });
        self.view.placement.remove(topic_id);
    }

    /// The first replica becomes the leader.
    pub fn set_replicas(&mut self, key: PartitionKey, replicas: &[i32]) {
        self.replay(PartitionRecord {
            topic_id: key.topic,
            partition_id: key.partition.0,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            leader: replicas[0],
            ..Default::default()
        });
    }

    pub fn set_broker_config(&mut self, broker: &str, key: &str, value: &str) {
        let (resource_name, name, value) = (broker.into(), key.into(), Some(value.into()));
        let record = ConfigRecord { resource_type: 4, ..Default::default() };
        self.replay(ConfigRecord { resource_name, name, value, ..record });
    }

    /// Takes the requests to this and other shards. Other effects stay.
    pub fn requests(&mut self) -> Vec<(ShardId, Token, Request)> {
        let mut requests = Vec::new();
        while let Some(Message::Request { id, body }) = self.mail.next_local() {
            requests.push((self.setup.shard, id, body));
        }
        for effect in self.effects.drain().collect::<Vec<_>>() {
            match effect {
                Effect::Mesh { to, message: Message::Request { id, body }, .. } => {
                    requests.push((to, id, body));
                }
                other => self.effects.push(other),
            }
        }
        requests
    }

    pub fn quorum_requests(&mut self) -> Vec<QuorumRequest> {
        let requests = self.requests().into_iter().map(|(.., body)| match body {
            Request::Quorum(request) => *request,
            other => panic!("unexpected {other:?}"),
        });
        requests.collect()
    }

    pub fn replay(&mut self, record: impl Into<MetadataRecord>) {
        Arc::make_mut(&mut self.view.image).replay(&record.into()).expect("a valid record");
    }
}

fn setup(settings: &str) -> Setup {
    let text = format!(
        "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\nlog.dirs=/a,/b\n\
         listeners=PLAINTEXT://127.0.0.1:9092\ncontroller.quorum.voters=9@127.0.0.1:9093\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT\n{settings}"
    );
    let directory = |(path, id): (&str, Uuid)| LogDirectorySetup {
        path: path.into(),
        id,
        offline: None,
        is_xfs: false,
    };
    let config = BrokerConfig::parse(text.as_bytes()).expect("a valid config");
    let shared = SharedState::new(Resources {
        config: &config,
        data_shards: 2,
        data_cores: 2,
        memory_bytes: 256 << 20,
        host_memory_bytes: 1 << 30,
        log_directories: 2,
        dirty_bytes_max: 256 << 20,
        producer_bytes_max: 256 << 20,
    });
    Setup {
        shared: Arc::new(shared),
        sasl: Default::default(),
        shard: ShardId(0),
        data_shards: 2,
        quorum: ShardId(2),
        node: NodeId(1),
        cluster_id: "test-cluster".into(),
        config: Arc::new(config),
        log_directories: ["/a", "/b"].into_iter().zip(DIRECTORY_IDS).map(directory).collect(),
        connections_max: None,
        coordinator_requests_max: Setup::PENDING_REQUESTS_MAX,
        report_interval: None,
        tuning: io_api::Tuning::DEFAULT,
        listeners: Arc::new([ListenerSetup {
            name: "PLAINTEXT".into(),
            address: ([127, 0, 0, 1], 0).into(),
            advertised_host: "127.0.0.1".into(),
            advertised_port: None,
            security_protocol: SecurityProtocol::PLAINTEXT,
        }]),
    }
}

/// A request that reached another broker.
#[derive(Debug)]
pub struct SentRequest {
    pub broker: u16,
    pub socket: SocketId,
    pub(crate) frame: RequestFrame,
}

impl SentRequest {
    pub fn body<R: protocol::Request>(&self) -> R {
        self.frame.body().expect("a valid request")
    }
}

/// A real inter-broker client whose remote ends are played by the test.
pub struct Network {
    pub client: InterBrokerClient,
    /// The broker at the other end of each socket.
    brokers: Vec<u16>,
}

impl Network {
    pub fn new() -> Self {
        Self { client: InterBrokerClient::new(NodeId(1), Random::new(1)), brokers: Vec::new() }
    }

    /// Completes connections and handshakes, and takes the requests. Other effects stay.
    pub fn requests(&mut self, fixture: &mut Fixture) -> Vec<SentRequest> {
        let (mut requests, mut others) = (Vec::new(), Effects::new());
        while !fixture.effects.is_empty() {
            for effect in fixture.effects.drain().collect::<Vec<_>>() {
                match effect {
                    Effect::Socket(SocketEffect::Connect { token, to, .. }) => {
                        let socket = SocketId(Token::from_bits(self.brokers.len() as u64));
                        self.brokers.push(to.port);
                        self.client.on_connected(&mut fixture.cx(), token, Ok(socket));
                    }
                    Effect::Socket(SocketEffect::Send { socket, parts }) => {
                        let receive = |part| self.receive(fixture, socket, part);
                        requests.extend(parts.into_iter().filter_map(receive));
                    }
                    other => others.push(other),
                }
            }
        }
        fixture.effects = others;
        requests
    }

    pub fn only_request(&mut self, fixture: &mut Fixture) -> SentRequest {
        let [request] = self.requests(fixture).try_into().expect("exactly one request");
        request
    }

    pub fn respond<R: protocol::Request>(
        &mut self,
        fixture: &mut Fixture,
        SentRequest { socket, frame, .. }: &SentRequest,
        response: &R::Response,
    ) {
        let encoded = protocol::encode_response::<R>(frame.correlation_id, frame.version, response);
        let bytes = encoded.expect("a valid response").into_bytes();
        self.client.on_received(&mut fixture.cx(), *socket, bytes);
    }

    fn receive(
        &mut self,
        fixture: &mut Fixture,
        socket: SocketId,
        part: Part,
    ) -> Option<SentRequest> {
        let Part::Bytes(bytes) = part else { panic!("a request contains no file") };
        let frame = RequestFrame::decode(bytes.slice(4..)).expect("a valid header");
        let sent = SentRequest { broker: self.brokers[socket.0.to_bits() as usize], socket, frame };
        if sent.frame.api_key != Some(ApiKey::ApiVersions) {
            return Some(sent);
        }
        let any = |api_key| ApiVersion { api_key, max_version: i16::MAX, ..Default::default() };
        let api_keys = (0..100).map(any).collect();
        let response = ApiVersionsResponse { api_keys, ..Default::default() };
        self.respond::<ApiVersionsRequest>(fixture, &sent, &response);
        None
    }
}
