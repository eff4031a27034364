//! Who uses a cluster: one who creates topics, one who writes and reads for each partition, and one
//! who looks at the metadata for each broker.

use base::{Duration, Random};
use bytes::Bytes;
use fakeworld::World;
use node::Message;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{
    CreateTopicsRequest, ErrorCode, FetchRequest, MetadataRequest, ProduceRequest, Records,
};

use crate::checkers::dense;
use crate::client::{Client, Disconnect};
use crate::cluster::book::Book;
use crate::cluster::requests::{
    self, CREATE_VERSION, FETCH_VERSION, METADATA_VERSION, PRODUCE_VERSION,
};
use crate::history::{BatchId, Place, Violation, ensure};
use crate::operations::{frame, reply};

/// How long a worker waits for a connection or a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH_WAIT: Duration = Duration::from_millis(100);
/// Topics that the administrator makes, at most.
const TOPICS_MAX: usize = 12;

/// What a worker does.
#[derive(Debug)]
enum Task {
    /// Creates topics, one after the other.
    Create,
    /// Writes to a partition and reads it.
    Use {
        place: Place,
        /// The node that leads it, as far as is known.
        leader: Option<usize>,
        position: i64,
    },
    /// Asks one broker what it knows.
    Look { at: usize },
}

/// What was asked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asked {
    Create(usize),
    Leader,
    Produce { batch: BatchId, count: u32 },
    Fetch { from: i64 },
    Everything,
}

/// One worker.
#[derive(Debug)]
pub(crate) struct Worker {
    task: Task,
    pub(crate) client: Client<Asked>,
    brokers: Vec<usize>,
    /// What it has achieved since that was last forgotten: a topic, a batch that was acknowledged
    /// and read, or a look at metadata that lack nothing.
    pub(crate) is_content: bool,
    has_written: bool,
    /// Whether its last Fetch made progress and left more to read.
    pub(crate) is_behind: bool,
    /// What it was last refused with.
    pub(crate) refusal: String,
}

impl Worker {
    fn new(task: Task, brokers: Vec<usize>) -> Self {
        Self {
            task,
            client: Client::default(),
            brokers,
            is_content: false,
            has_written: false,
            is_behind: false,
            refusal: String::new(),
        }
    }

    pub(crate) fn administrator(brokers: Vec<usize>) -> Self {
        Self::new(Task::Create, brokers)
    }

    pub(crate) fn user(place: Place, brokers: Vec<usize>) -> Self {
        Self::new(Task::Use { place, leader: None, position: 0 }, brokers)
    }

    pub(crate) fn onlooker(at: usize) -> Self {
        Self::new(Task::Look { at }, vec![at])
    }

    /// From now on it has to achieve something again; a reader begins at the start.
    pub(crate) fn begin_anew(&mut self) {
        self.is_content = false;
        self.has_written = false;
        if let Task::Use { position, .. } = &mut self.task {
            *position = 0;
        }
    }

    /// Connects or asks, if it is not waiting for something.
    pub(crate) fn go_on(&mut self, world: &mut World<Message>, book: &mut Book, dice: &mut Random) {
        if self.client.has_timed_out(world.now(), REQUEST_TIMEOUT) {
            self.client.disconnect(world, Disconnect::Close);
            self.forget_leader();
        }
        if self.client.waiting_since().is_some() {
            return;
        }
        let wanted = match self.task {
            Task::Use { leader, .. } => leader,
            Task::Look { at } => Some(at),
            Task::Create => None,
        };
        let peer = self.client.peer();
        let Some(node) = peer.filter(|node| wanted.is_none_or(|wanted| wanted == *node)) else {
            let any = self.brokers[dice.below(self.brokers.len() as u64) as usize];
            self.client.connect(world, wanted.unwrap_or(any));
            return;
        };
        let Some((asked, frame)) = self.next_question(book, dice) else { return };
        book.requests += 1;
        world.note(format_args!("{:?} asks n{node}: {asked:?}", self.task), &[]);
        self.client.enqueue(world.now(), &frame, Some(asked));
        self.client.flush(world);
    }

    pub(crate) fn forget_leader(&mut self) {
        if let Task::Use { leader, .. } = &mut self.task {
            *leader = None;
        }
    }

    fn next_question(&mut self, book: &mut Book, dice: &mut Random) -> Option<(Asked, Bytes)> {
        match &self.task {
            Task::Create => create(book, dice),
            Task::Look { .. } => {
                let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
                Some((Asked::Everything, frame(1, METADATA_VERSION, &request)))
            }
            Task::Use { place, .. } if !book.topics[place.0].exists => None,
            Task::Use { place, leader: None, .. } => {
                let topic = MetadataRequestTopic {
                    name: Some(book.topics[place.0].name.as_str().into()),
                    ..MetadataRequestTopic::default()
                };
                let topics = Some(vec![topic]);
                let request = MetadataRequest { topics, ..MetadataRequest::default() };
                Some((Asked::Leader, frame(1, METADATA_VERSION, &request)))
            }
            Task::Use { place, position, .. } => {
                let wants_to_write = if book.is_calm { !self.has_written } else { dice.chance(60) };
                Some(match wants_to_write {
                    true => write(book, dice, *place),
                    false => {
                        let request = requests::fetch(book, *place, *position, FETCH_WAIT);
                        (Asked::Fetch { from: *position }, frame(1, FETCH_VERSION, &request))
                    }
                })
            }
        }
    }

    /// Judges an answer.
    pub(crate) fn answered(
        &mut self,
        asked: Asked,
        bytes: &Bytes,
        book: &mut Book,
    ) -> Result<(), Violation> {
        self.is_behind = false;
        match asked {
            Asked::Create(topic) => self.created(bytes, book, topic),
            Asked::Leader => self.found_leader(bytes),
            Asked::Everything => self.looked(bytes, book),
            Asked::Produce { batch, count } => self.written(bytes, book, batch, count),
            Asked::Fetch { from } => self.fetched(bytes, book, from),
        }
    }

    fn refused(&mut self, what: &str, code: ErrorCode) -> Result<(), Violation> {
        self.refusal = format!("{what} was answered with {} ({})", code.name(), code.0);
        self.forget_leader();
        // A cluster that has just begun has fewer brokers than it will have.
        let is_passing = code.is_retriable()
            || [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::INVALID_REPLICATION_FACTOR]
                .contains(&code);
        ensure(is_passing, || self.refusal.clone())
    }

    fn created(&mut self, bytes: &Bytes, book: &mut Book, topic: usize) -> Result<(), Violation> {
        let response = reply::<CreateTopicsRequest>(bytes, CREATE_VERSION)?;
        let code = response.topics.first().map_or(ErrorCode::NONE, |topic| topic.error_code);
        match code {
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => {
                book.topics[topic].exists = true;
                self.is_content = true;
                Ok(())
            }
            code => self.refused("CreateTopics", code),
        }
    }

    fn found_leader(&mut self, bytes: &Bytes) -> Result<(), Violation> {
        let response = reply::<MetadataRequest>(bytes, METADATA_VERSION)?;
        let Task::Use { place, leader, .. } = &mut self.task else { return Ok(()) };
        let partitions = response.topics.first().map(|topic| &topic.partitions[..]);
        let partition = partitions.unwrap_or_default().iter();
        let mut partition = partition.filter(|it| it.partition_index as usize == place.1);
        let found = partition.next().filter(|partition| partition.leader_id > 0);
        *leader = found.map(|partition| partition.leader_id as usize - 1);
        if leader.is_none() {
            self.refusal = format!("nobody leads {place:?}: {response:?}");
        }
        Ok(())
    }

    fn written(
        &mut self,
        bytes: &Bytes,
        book: &mut Book,
        batch: BatchId,
        count: u32,
    ) -> Result<(), Violation> {
        let response = reply::<ProduceRequest>(bytes, PRODUCE_VERSION)?;
        let Task::Use { place, .. } = self.task else { return Ok(()) };
        let partition = response.responses.first().and_then(|it| it.partition_responses.first());
        let partition = partition.ok_or_else(|| Violation(format!("an empty {response:?}")))?;
        if partition.error_code != ErrorCode::NONE {
            return self.refused("Produce", partition.error_code);
        }
        book.acknowledged += 1;
        self.has_written = true;
        let known = &mut book.topics[place.0].partitions[place.1];
        known.acknowledge(partition.base_offset, batch, count).map_err(|it| at(place, it))
    }

    fn fetched(&mut self, bytes: &Bytes, book: &mut Book, from: i64) -> Result<(), Violation> {
        let response = reply::<FetchRequest>(bytes, FETCH_VERSION)?;
        let Task::Use { place, position, .. } = &mut self.task else { return Ok(()) };
        let place = *place;
        let partition = response.responses.first().and_then(|it| it.partitions.first());
        let Some(partition) = partition else {
            return self.refused("Fetch", response.error_code);
        };
        if partition.error_code != ErrorCode::NONE {
            return self.refused("Fetch", partition.error_code);
        }
        let records = match &partition.records {
            Some(Records::Bytes(bytes)) => bytes.clone(),
            _ => Bytes::new(),
        };
        let found = dense::read(from, &records, false).map_err(|it| at(place, it))?;
        // A reader that was rewound meanwhile stays at the start.
        if *position == from {
            *position = found.next;
        }
        self.is_behind = *position < partition.high_watermark && found.next > from;
        book.read += found.records.len() as u64;
        let known = &mut book.topics[place.0].partitions[place.1];
        self.is_content |= self.has_written && *position >= known.acknowledged_to;
        known.high_watermark = known.high_watermark.max(partition.high_watermark);
        known.read(from, found.next, &found.records).map_err(|it| at(place, it))
    }

    /// Every topic that was promised is there; and once all is calm, whole.
    fn looked(&mut self, bytes: &Bytes, book: &Book) -> Result<(), Violation> {
        let response = reply::<MetadataRequest>(bytes, METADATA_VERSION)?;
        let lacks = book.topics.iter().filter(|topic| topic.exists).find_map(|topic| {
            let found = response.topics.iter().find(|it| it.name.as_deref() == Some(&*topic.name));
            match found {
                None => Some(format!("{} is missing", topic.name)),
                Some(found) => {
                    let partition = found.partitions.iter().find(|partition| !is_whole(partition));
                    partition.map(|partition| format!("{} has {partition:?}", topic.name))
                }
            }
        });
        self.is_content = lacks.is_none();
        self.refusal = lacks.unwrap_or_default();
        Ok(())
    }
}

fn at((topic, partition): Place, violation: Violation) -> Violation {
    Violation(format!("topic{topic}-{partition}: {violation}"))
}

/// Whether a partition has a leader, and all its replicas in sync.
fn is_whole(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id > 0
        && partition.isr_nodes.len() == partition.replica_nodes.len()
        && partition.offline_replicas.is_empty()
}

fn create(book: &mut Book, dice: &mut Random) -> Option<(Asked, Bytes)> {
    let missing = book.topics.iter().position(|topic| !topic.exists);
    let topic = match missing {
        Some(topic) => topic,
        None if book.topics.len() < TOPICS_MAX => {
            let plan = book.topics[dice.below(book.topics.len() as u64) as usize].plan;
            book.add_topic(plan)
        }
        None => return None,
    };
    let request = requests::create_topic(&book.topics[topic].name, book.topics[topic].plan);
    Some((Asked::Create(topic), frame(1, CREATE_VERSION, &request)))
}

fn write(book: &mut Book, dice: &mut Random, place: Place) -> (Asked, Bytes) {
    let (write, records) = requests::batch(book, dice, place);
    let request = requests::produce(book, vec![(write, records)], -1, PRODUCE_TIMEOUT);
    (Asked::Produce { batch: write.batch, count: write.count }, frame(1, PRODUCE_VERSION, &request))
}
