//! A cluster's background clients: one creates topics, one per partition produces and consumes, and
//! one per broker polls its metadata.

use base::{Duration, Instant, Random};
use bytes::Bytes;
use metadata::Image;
use node::Message;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{
    CreateTopicsRequest, ErrorCode, FetchRequest, MetadataRequest, ProduceRequest, Records,
};
use sim_driver::World;

use crate::checkers::contiguity;
use crate::client::{Client, Disconnect};
use crate::cluster::actors;
use crate::cluster::expected_state::ExpectedState;
use crate::cluster::requests::{
    self, CREATE_VERSION, FETCH_VERSION, METADATA_VERSION, PRODUCE_VERSION,
};
use crate::ids::{BatchId, TopicPartition};
use crate::operations::{decode_response, frame};
use crate::violation::{Violation, ensure};

/// How long a worker waits for a connection or a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH_WAIT: Duration = Duration::from_millis(100);
pub(crate) const TOPICS_MAX: usize = 12;

#[derive(Debug)]
enum Task {
    Create,
    ProduceConsume {
        tp: TopicPartition,
        /// Cached until an error.
        leader: Option<usize>,
        position: i64,
    },
    PollMetadata {
        at: usize,
    },
}

/// The request in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pending {
    Create(usize),
    Leader,
    Produce { batch: BatchId, count: u32 },
    Fetch { from: i64 },
    AllTopics,
}

#[derive(Debug)]
pub(crate) struct Worker {
    task: Task,
    pub(crate) client: Client<Pending>,
    brokers: Vec<usize>,
    /// Whether, since the last reset, the worker has created a topic, read back its own write, or
    /// seen full ISRs.
    pub(crate) has_succeeded: bool,
    has_written: bool,
    /// When it first sent the write that it is still trying to get acknowledged.
    pub(crate) writing_since: Option<Instant>,
    /// Whether it writes at every step until the faults end.
    is_probe: bool,
    /// Whether its last Fetch made progress and left more to read.
    pub(crate) is_behind: bool,
    /// For the report of a stalled worker.
    pub(crate) last_error: String,
}

impl Worker {
    fn new(task: Task, brokers: Vec<usize>) -> Self {
        Self {
            task,
            client: Client::default(),
            brokers,
            has_succeeded: false,
            has_written: false,
            writing_since: None,
            is_probe: false,
            is_behind: false,
            last_error: String::new(),
        }
    }

    pub(crate) fn administrator(brokers: Vec<usize>) -> Self {
        Self::new(Task::Create, brokers)
    }

    pub(crate) fn producer_consumer(tp: TopicPartition, brokers: Vec<usize>) -> Self {
        Self::new(Task::ProduceConsume { tp, leader: None, position: 0 }, brokers)
    }

    pub(crate) fn metadata_poller(at: usize) -> Self {
        Self::new(Task::PollMetadata { at }, vec![at])
    }

    /// Requires another success, and rewinds a consumer to offset 0.
    pub(crate) fn reset_progress(&mut self) {
        self.has_succeeded = false;
        self.has_written = false;
        if let Task::ProduceConsume { position, .. } = &mut self.task {
            *position = 0;
        }
    }

    /// Connects or sends a request, unless either is in progress.
    pub(crate) fn poll(
        &mut self,
        world: &mut World<Message>,
        state: &mut ExpectedState,
        rng: &mut Random,
    ) {
        if self.client.has_timed_out(world.now(), REQUEST_TIMEOUT) {
            self.client.disconnect(world, Disconnect::Close);
            self.forget_leader();
        }
        if self.client.waiting_since().is_some() {
            return;
        }
        let wanted = match self.task {
            Task::ProduceConsume { leader, .. } => leader,
            Task::PollMetadata { at } => Some(at),
            Task::Create => None,
        };
        let peer = self.client.peer();
        let Some(node) = peer.filter(|node| wanted.is_none_or(|wanted| wanted == *node)) else {
            let any = self.brokers[rng.below(self.brokers.len() as u64) as usize];
            self.client.connect(world, wanted.unwrap_or(any));
            return;
        };
        let Some((pending, frame)) = self.next_request(state, rng) else { return };
        state.requests += 1;
        if matches!(pending, Pending::Produce { .. }) {
            self.writing_since.get_or_insert(world.now());
        }
        world.note(format_args!("{:?} sends to n{node}: {pending:?}", self.task), &[]);
        self.client.enqueue(world.now(), &frame, Some(pending));
        self.client.flush(world);
    }

    /// Makes it a probe, which leaves a deposed leader at once. Its waits are then the cluster's.
    pub(crate) fn follow(
        &mut self,
        world: &mut World<Message>,
        state: &ExpectedState,
        image: &Image,
    ) {
        self.is_probe = true;
        let Task::ProduceConsume { tp, leader, .. } = &mut self.task else { return };
        let current = actors::leader(image, (&state.topics[tp.0].name, tp.1 as i32));
        if std::mem::replace(leader, current).is_some_and(|old| Some(old) != current) {
            self.client.disconnect(world, Disconnect::Close);
        }
    }

    pub(crate) fn forget_leader(&mut self) {
        if let Task::ProduceConsume { leader, .. } = &mut self.task {
            *leader = None;
        }
    }

    fn next_request(
        &mut self,
        state: &mut ExpectedState,
        rng: &mut Random,
    ) -> Option<(Pending, Bytes)> {
        match &self.task {
            Task::Create if self.is_probe && state.topics.iter().all(|it| it.exists) => None,
            Task::Create => create(state, rng),
            Task::PollMetadata { .. } if self.is_probe && !state.faults_ended => None,
            Task::PollMetadata { .. } => {
                let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
                Some((Pending::AllTopics, frame(1, METADATA_VERSION, &request)))
            }
            Task::ProduceConsume { tp, .. } if !state.topics[tp.0].exists => None,
            Task::ProduceConsume { tp, leader: None, .. } => {
                let topic = MetadataRequestTopic {
                    name: Some(state.topics[tp.0].name.as_str().into()),
                    ..MetadataRequestTopic::default()
                };
                let topics = Some(vec![topic]);
                let request = MetadataRequest { topics, ..MetadataRequest::default() };
                Some((Pending::Leader, frame(1, METADATA_VERSION, &request)))
            }
            Task::ProduceConsume { tp, position, .. } => {
                let wants_to_write = if state.faults_ended {
                    !self.has_written
                } else {
                    self.is_probe || rng.chance(60)
                };
                Some(match wants_to_write {
                    true => write(state, rng, *tp),
                    false => {
                        let request = requests::fetch(state, *tp, *position, FETCH_WAIT);
                        (Pending::Fetch { from: *position }, frame(1, FETCH_VERSION, &request))
                    }
                })
            }
        }
    }

    pub(crate) fn on_response(
        &mut self,
        pending: Pending,
        bytes: &Bytes,
        state: &mut ExpectedState,
    ) -> Result<(), Violation> {
        self.is_behind = false;
        match pending {
            Pending::Create(topic) => self.on_created(bytes, state, topic),
            Pending::Leader => self.on_leader(bytes),
            Pending::AllTopics => self.on_metadata(bytes, state),
            Pending::Produce { batch, count } => self.on_produced(bytes, state, batch, count),
            Pending::Fetch { from } => self.on_fetched(bytes, state, from),
        }
    }

    fn on_rejected(&mut self, api: &str, code: ErrorCode) -> Result<(), Violation> {
        self.last_error = format!("{api} failed with {} ({})", code.name(), code.0);
        self.forget_leader();
        // During startup, too few brokers may have registered.
        let is_transient = code.is_retriable()
            || [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::INVALID_REPLICATION_FACTOR]
                .contains(&code);
        ensure(is_transient, || self.last_error.clone())
    }

    fn on_created(
        &mut self,
        bytes: &Bytes,
        state: &mut ExpectedState,
        topic: usize,
    ) -> Result<(), Violation> {
        let response = decode_response::<CreateTopicsRequest>(bytes, CREATE_VERSION)?;
        let code = response.topics.first().map_or(ErrorCode::NONE, |topic| topic.error_code);
        match code {
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => {
                state.topics[topic].exists = true;
                self.has_succeeded = true;
                Ok(())
            }
            code => self.on_rejected("CreateTopics", code),
        }
    }

    fn on_leader(&mut self, bytes: &Bytes) -> Result<(), Violation> {
        let response = decode_response::<MetadataRequest>(bytes, METADATA_VERSION)?;
        let Task::ProduceConsume { tp, leader, .. } = &mut self.task else { return Ok(()) };
        let partitions = response.topics.first().map(|topic| &topic.partitions[..]);
        let partition = partitions.unwrap_or_default().iter();
        let mut partition = partition.filter(|it| it.partition_index as usize == tp.1);
        let found = partition.next().filter(|partition| partition.leader_id > 0);
        *leader = found.map(|partition| partition.leader_id as usize - 1);
        if leader.is_none() {
            self.last_error = format!("{tp:?} has no leader: {response:?}");
        }
        Ok(())
    }

    fn on_produced(
        &mut self,
        bytes: &Bytes,
        state: &mut ExpectedState,
        batch: BatchId,
        count: u32,
    ) -> Result<(), Violation> {
        let response = decode_response::<ProduceRequest>(bytes, PRODUCE_VERSION)?;
        let Task::ProduceConsume { tp, .. } = self.task else { return Ok(()) };
        let partition = response.responses.first().and_then(|it| it.partition_responses.first());
        let partition = partition.ok_or_else(|| Violation(format!("an empty {response:?}")))?;
        if partition.error_code != ErrorCode::NONE {
            return self.on_rejected("Produce", partition.error_code);
        }
        state.acknowledged += 1;
        (self.has_written, self.writing_since) = (true, None);
        let known = state.partition(tp);
        known.acknowledge(partition.base_offset, batch, count).map_err(|it| at(tp, it))
    }

    fn on_fetched(
        &mut self,
        bytes: &Bytes,
        state: &mut ExpectedState,
        from: i64,
    ) -> Result<(), Violation> {
        let response = decode_response::<FetchRequest>(bytes, FETCH_VERSION)?;
        let Task::ProduceConsume { tp, position, .. } = &mut self.task else { return Ok(()) };
        let tp = *tp;
        let partition = response.responses.first().and_then(|it| it.partitions.first());
        let Some(partition) = partition else {
            return self.on_rejected("Fetch", response.error_code);
        };
        if partition.error_code != ErrorCode::NONE {
            return self.on_rejected("Fetch", partition.error_code);
        }
        let records = match &partition.records {
            Some(Records::Bytes(bytes)) => bytes.clone(),
            _ => Bytes::new(),
        };
        let found = contiguity::read(from, &records, false).map_err(|it| at(tp, it))?;
        // A reader that was rewound meanwhile stays at the start.
        if *position == from {
            *position = found.next;
        }
        self.is_behind = *position < partition.high_watermark && found.next > from;
        state.read += found.records.len() as u64;
        let known = state.partition(tp);
        self.has_succeeded |= self.has_written && *position >= known.acknowledged_to;
        known.high_watermark = known.high_watermark.max(partition.high_watermark);
        known.read(from, found.next, &found.records).map_err(|it| at(tp, it))
    }

    /// Succeeds if every created topic is listed with leaders and full ISRs.
    fn on_metadata(&mut self, bytes: &Bytes, state: &ExpectedState) -> Result<(), Violation> {
        let response = decode_response::<MetadataRequest>(bytes, METADATA_VERSION)?;
        let problem = state.topics.iter().filter(|topic| topic.exists).find_map(|topic| {
            let found = response.topics.iter().find(|it| it.name.as_deref() == Some(&*topic.name));
            match found {
                None => Some(format!("{} is missing", topic.name)),
                Some(found) => {
                    let partition =
                        found.partitions.iter().find(|partition| !is_fully_replicated(partition));
                    partition.map(|partition| format!("{} has {partition:?}", topic.name))
                }
            }
        });
        self.has_succeeded = problem.is_none();
        self.last_error = problem.unwrap_or_default();
        Ok(())
    }
}

fn at((topic, partition): TopicPartition, violation: Violation) -> Violation {
    Violation(format!("topic{topic}-{partition}: {violation}"))
}

/// Whether a partition has a leader, and all its replicas in sync.
fn is_fully_replicated(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id > 0
        && partition.isr_nodes.len() == partition.replica_nodes.len()
        && partition.offline_replicas.is_empty()
}

fn create(state: &mut ExpectedState, rng: &mut Random) -> Option<(Pending, Bytes)> {
    let missing = state.topics.iter().position(|topic| !topic.exists);
    let topic = match missing {
        Some(topic) => topic,
        None if state.topics.len() < TOPICS_MAX => {
            let plan = state.topics[rng.below(state.topics.len() as u64) as usize].plan;
            state.add_topic(plan)
        }
        None => return None,
    };
    let request = requests::create_topic(&state.topics[topic].name, state.topics[topic].plan);
    Some((Pending::Create(topic), frame(1, CREATE_VERSION, &request)))
}

fn write(state: &mut ExpectedState, rng: &mut Random, tp: TopicPartition) -> (Pending, Bytes) {
    let (write, records) = requests::batch(state, rng, tp);
    let request = requests::produce(state, vec![(write, records)], -1, PRODUCE_TIMEOUT);
    (
        Pending::Produce { batch: write.batch, count: write.count },
        frame(1, PRODUCE_VERSION, &request),
    )
}
