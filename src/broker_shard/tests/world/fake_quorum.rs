//! A fake quorum shard that handles the broker's requests at once, in memory.
#![allow(clippy::disallowed_types, reason = "the test looks into the machine from outside")]

use std::sync::{Arc, Mutex};

use base::{
    Duration, LeaderEpoch, NodeId, Now, Offset, ProducerId, Random, ShardId, Token, TopicId, Uuid,
};
use bytes::Bytes;
use io_api::{Effect, Effects, Event, Machine};
use metadata::{Image, Provenance, Record};
use protocol::create_topics_request::CreatableTopic;
use protocol::create_topics_response::CreatableTopicResult;
use protocol::delete_topics_response::DeletableTopicResult;
use protocol::register_broker_record::BrokerEndpoint;
use protocol::{
    ApiKey, BrokerRegistrationChangeRecord, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveTopicRecord, RequestFrame, Str, TopicRecord, encode_response,
};
use shard_messages::{
    Message, PartitionKey, Placement, ProducerIdBlock, Published, QuorumReply, QuorumRequest,
    Reply, Request,
};

/// The cluster's metadata. It survives a node's crash, and the test can change it.
pub(crate) type Cluster = Arc<Mutex<Image>>;

pub(crate) struct FakeQuorum {
    cluster: Cluster,
    placement: Placement,
    pub(crate) authorizer: acl::Authorizer,
    /// The metadata offset of the last topic deletion.
    last_deleted: Offset,
    /// Per data shard, the offset up to which it has renamed the logs of deleted topics.
    settled: Vec<Offset>,
    /// New topics whose logs are held back until every shard has reached `last_deleted`.
    waiting: Vec<TopicId>,
    random: Random,
    has_many_directories: bool,
    registered: bool,
    stopping: bool,
    /// The number of data shards that receive metadata, starting with the primary.
    pub(crate) publish_to: u16,
    /// A record that follows the registration. From then on, every shard receives metadata.
    pub(crate) after_registration: Option<Record>,
    /// The duration of a controlled shutdown.
    pub(crate) shutdown_delay: Duration,
    /// The delayed shutdown request.
    pending_shutdown: Option<(ShardId, Token, QuorumRequest)>,
}

impl FakeQuorum {
    pub(crate) fn new(
        data_shards: u16,
        cluster: Cluster,
        has_many_directories: bool,
        random: Random,
    ) -> Self {
        let mut placement = Placement::new(data_shards);
        for topic in cluster.lock().expect("the image lock").topics().values() {
            placement.place(topic.id, topic.partitions.len());
        }
        let (registered, stopping) = (false, false);
        let settled = vec![Offset(-1); usize::from(data_shards)];
        let (last_deleted, waiting) = (Offset(-1), Vec::new());
        Self {
            cluster,
            placement,
            authorizer: Default::default(),
            last_deleted,
            settled,
            waiting,
            random,
            has_many_directories,
            registered,
            stopping,
            publish_to: data_shards,
            after_registration: None,
            shutdown_delay: Duration::ZERO,
            pending_shutdown: None,
        }
    }

    fn publish(&self, effects: &mut Effects<Message>) {
        let image = Arc::new(self.cluster.lock().expect("the image lock").clone());
        let mut authorizer = self.authorizer.clone();
        authorizer.update(image.acls());
        for to in (0..self.publish_to).map(ShardId) {
            let published = Published {
                is_obsolete: false,
                expiry: Default::default(),
                is_electing: false,
                displaced: Arc::default(),
                image: Arc::clone(&image),
                authorizer: authorizer.clone(),
                placement: self.placement.clone(),
                kraft_version: 1,
                leader: NodeId(1),
                leader_epoch: LeaderEpoch(1),
                log_levels: Arc::default(),
                broker_epoch: Some(1),
                incarnation: base::Uuid::ZERO,
            };
            effects.push(Effect::Post { to, message: Message::Published(published.into()) });
        }
    }

    fn replay(&self, record: impl Into<Record>) {
        replay(&self.cluster, record);
    }

    fn create(&mut self, topic: CreatableTopic) -> CreatableTopicResult {
        let topic_id = Uuid::random(&mut self.random);
        let num_partitions = topic.num_partitions.max(1);
        self.replay(TopicRecord { name: topic.name.clone(), topic_id, ..Default::default() });
        for partition_id in 0..num_partitions {
            self.replay(PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                directories: vec![if self.has_many_directories {
                    Uuid::ZERO
                } else {
                    Uuid([9; 16])
                }],
                ..Default::default()
            });
        }
        self.placement.place(topic_id, num_partitions as usize);
        self.placement.set_held(topic_id, true);
        self.waiting.push(topic_id);
        self.release_waiting();
        CreatableTopicResult { name: topic.name, topic_id, num_partitions, ..Default::default() }
    }

    fn delete(&mut self, name: Option<Str>) -> DeletableTopicResult {
        let topic_id = {
            let image = self.cluster.lock().expect("the image lock");
            let name = name.as_ref().expect("the tests name topics");
            image.topic_by_name(name).expect("the topic exists").id
        };
        self.replay(RemoveTopicRecord { topic_id, ..Default::default() });
        self.placement.remove(topic_id);
        self.last_deleted = self.cluster.lock().expect("the image lock").provenance().last_offset;
        DeletableTopicResult { name, topic_id, ..Default::default() }
    }

    /// Releases the logs of new topics, once no deleted log can have their names.
    fn release_waiting(&mut self) {
        if self.settled.iter().all(|settled| *settled >= self.last_deleted) {
            self.waiting.drain(..).for_each(|id| self.placement.set_held(id, false));
        }
        let image = self.cluster.lock().expect("the image lock");
        if let Some(broker) = image.broker(NodeId(1)) {
            self.placement.choose_directories(&image, broker.id, &broker.directories);
        }
    }

    fn partitions_in(&self, directories: &[Uuid]) -> Vec<PartitionKey> {
        let image = self.cluster.lock().expect("the image lock");
        let mut found = Vec::new();
        for topic in image.topics().values() {
            for (index, partition) in topic.partitions.iter() {
                if partition.directories.iter().any(|one| directories.contains(one)) {
                    found.push(PartitionKey { topic: topic.id, partition: *index });
                }
            }
        }
        found
    }

    fn change(&self, key: PartitionKey, change: impl FnOnce(&mut PartitionChangeRecord)) {
        let mut record = PartitionChangeRecord {
            partition_id: key.partition.0,
            topic_id: key.topic,
            leader: metadata::LEADER_UNCHANGED,
            ..Default::default()
        };
        change(&mut record);
        self.replay(record);
    }

    /// Makes the broker lead each partition in its online directories whose leader matches
    /// `replaces`.
    fn elect(&self, replaces: impl Fn(NodeId) -> bool) {
        let directories = {
            let image = self.cluster.lock().expect("the image lock");
            image.broker(NodeId(1)).expect("a registration").directories.clone()
        };
        for key in self.partitions_in(&directories) {
            if replaces(self.leader_of(key)) {
                self.change(key, |record| record.leader = 1);
            }
        }
    }

    fn leader_of(&self, key: PartitionKey) -> NodeId {
        let image = self.cluster.lock().expect("the image lock");
        let topic = image.topic(key.topic).expect("the partition exists");
        topic.partition(key.partition).expect("the partition exists").leader
    }

    /// Takes directories offline, which leaves their partitions without a leader.
    fn fail_directories(&self, failed: &[Uuid]) {
        for key in self.partitions_in(failed) {
            self.change(key, |record| record.leader = -1);
        }
        let mut log_dirs = {
            let image = self.cluster.lock().expect("the image lock");
            image.broker(NodeId(1)).expect("a registration").directories.clone()
        };
        log_dirs.retain(|directory| !failed.contains(directory));
        self.replay(BrokerRegistrationChangeRecord {
            broker_id: 1,
            broker_epoch: 5,
            log_dirs,
            ..Default::default()
        });
    }

    fn handle(&mut self, request: QuorumRequest, effects: &mut Effects<Message>) -> QuorumReply {
        match request {
            QuorumRequest::BrokerReady { endpoints, directories, .. } => {
                self.registered = true;
                let end_points = endpoints.iter().map(|endpoint| BrokerEndpoint {
                    name: (&*endpoint.name).into(),
                    host: (&*endpoint.host).into(),
                    port: endpoint.port,
                    ..Default::default()
                });
                self.replay(RegisterBrokerRecord {
                    broker_id: 1,
                    broker_epoch: 5,
                    end_points: end_points.collect(),
                    fenced: false,
                    log_dirs: directories,
                    ..Default::default()
                });
                self.elect(|_| true);
                if let Some(record) = self.after_registration.take() {
                    self.replay(record);
                    self.publish_to = self.settled.len() as u16;
                }
                self.publish(effects);
                QuorumReply::BrokerReady(Ok(5))
            }
            QuorumRequest::AssignDirectories(assigned) => {
                for (key, directory) in assigned {
                    self.change(key, |record| record.directories = Some(vec![directory]));
                }
                if self.registered {
                    self.elect(|leader| leader == NodeId::NONE);
                }
                self.publish(effects);
                QuorumReply::AssignDirectories(true)
            }
            QuorumRequest::DirectoriesChanged { failed, .. } => {
                self.fail_directories(&failed);
                self.publish(effects);
                QuorumReply::DirectoriesChanged
            }
            QuorumRequest::BrokerStopping => {
                if self.stopping {
                    effects.push(Effect::Stopped);
                }
                QuorumReply::BrokerStopping
            }
            QuorumRequest::Api(frame, _) => QuorumReply::Api(Ok(self.handle_api(&frame, effects))),
            QuorumRequest::CreateOwnTopics(request) => {
                let frame = RequestFrame::of(0, None, 7, &request).expect("the latest version");
                QuorumReply::Api(Ok(self.handle_api(&frame, effects)))
            }
            QuorumRequest::AllocateProducerIds => {
                let first = ProducerId(0);
                QuorumReply::AllocateProducerIds(Ok(ProducerIdBlock { first, length: 1_000 }))
            }
            QuorumRequest::AlterPartition(request) => {
                panic!("unexpected AlterPartition: {request:?}")
            }
        }
    }

    fn handle_api(&mut self, frame: &RequestFrame, effects: &mut Effects<Message>) -> Bytes {
        let (id, version) = (frame.correlation_id, frame.version);
        let response = match frame.api_key {
            Some(ApiKey::CreateTopics) => {
                let request = frame.body().expect("a valid request");
                let response = self.create_all(request, effects);
                encode_response::<CreateTopicsRequest>(id, version, &response)
            }
            Some(ApiKey::DeleteTopics) => {
                let request = frame.body().expect("a valid request");
                let response = self.delete_all(request, effects);
                encode_response::<DeleteTopicsRequest>(id, version, &response)
            }
            other => panic!("unsupported API {other:?}"),
        };
        response.expect("a valid message").into_bytes()
    }

    fn create_all(
        &mut self,
        request: CreateTopicsRequest,
        effects: &mut Effects<Message>,
    ) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| self.create(topic));
        let response = CreateTopicsResponse { topics: topics.collect(), ..Default::default() };
        self.publish(effects);
        response
    }

    fn delete_all(
        &mut self,
        request: DeleteTopicsRequest,
        effects: &mut Effects<Message>,
    ) -> DeleteTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| self.delete(topic.name));
        let response = DeleteTopicsResponse { responses: topics.collect(), ..Default::default() };
        self.publish(effects);
        response
    }
}

/// Applies a metadata record.
pub(crate) fn replay(cluster: &Cluster, record: impl Into<Record>) {
    let mut image = cluster.lock().expect("the image lock");
    image.replay(&record.into()).expect("a valid record");
    let last_offset = image.provenance().last_offset.plus(1);
    image.set_provenance(Provenance { last_offset, ..Provenance::default() });
}

impl Machine for FakeQuorum {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started => self.publish(effects),
            Event::Stop if self.registered => self.stopping = true,
            Event::Stop => effects.push(Effect::Stopped),
            Event::Mesh { from, message: Message::Request { id, body: Request::Quorum(body) } }
                if matches!(*body, QuorumRequest::BrokerStopping)
                    && self.shutdown_delay > Duration::ZERO =>
            {
                self.pending_shutdown = Some((from, id, *body));
                effects.push(Effect::WakeAt(now.mono + self.shutdown_delay));
            }
            Event::WakeUp => {
                let (to, id, request) = self.pending_shutdown.take().expect("a delayed shutdown");
                let body = Reply::Quorum(Box::new(self.handle(request, effects)));
                effects.reply(to, Message::Reply { id, body });
            }
            Event::Mesh { from, message: Message::Request { id, body: Request::Quorum(body) } } => {
                let body = Reply::Quorum(Box::new(self.handle(*body, effects)));
                effects.reply(from, Message::Reply { id, body });
            }
            Event::Mesh { from, message: Message::Settled(offset) } => {
                self.settled[usize::from(from.0)] = offset;
                if !self.waiting.is_empty() {
                    self.release_waiting();
                    self.publish(effects);
                }
            }
            other => panic!("unexpected event {other:?}"),
        }
    }
}
