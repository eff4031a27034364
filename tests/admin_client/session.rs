//! Creates and deletes one topic, and finds leaders and coordinators.

use std::thread;
use std::time::Instant;

use base::SortedMap;
use client::error::{fatal, omitted, single, unavailable};
use client::requests::{self, LATEST};
use client::session::{Metadata, Route};
use client::{Client, Error, ErrorKind, Result, Session, join_address, succeeded};
use protocol::create_topics_request::CreatableTopic;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{DeleteTopicsRequest, ErrorCode};

use crate::node::{RETRY_BACKOFF, Topic};

/// The brokers of a cluster and the leaders of one topic.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The topic. It has no partitions if it does not exist.
    pub topic: Topic,
    /// `HOST:PORT` by broker id.
    pub brokers: SortedMap<i32, String>,
    /// The replica count of the first partition.
    pub replication_factor: usize,
    /// By partition index.
    pub partitions: Vec<PartitionInfo>,
}

/// The replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The leader's id, or -1.
    pub leader: i32,
    /// The leader epoch, or -1 from a broker that does not report it.
    pub leader_epoch: i32,
    /// In assignment order.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The replicas on offline brokers or log directories.
    pub offline_replicas: Vec<i32>,
}

/// Common operations on a cluster.
pub trait SessionAdmin {
    /// Fetches the metadata of a topic.
    fn layout(&mut self, topic: &str) -> Result<Layout>;

    /// Opens a connection of the caller's own to the leader of a partition.
    fn leader(&mut self, topic: &str, partition: i32) -> Result<Client>;

    /// Creates a topic. It may have no leaders yet.
    fn create_topic(&mut self, topic: CreatableTopic) -> Result<()>;

    /// Deletes a topic.
    fn delete_topic(&mut self, name: &str) -> Result<()>;

    /// Waits for the request timeout until every partition's leader reports its end offset, and
    /// returns these.
    fn await_leaders(&mut self, topic: &str) -> Result<(Layout, Vec<i64>)>;

    /// Opens a new connection to the coordinator of a group.
    fn coordinator(&mut self, group: &str) -> Result<Client>;
}

impl SessionAdmin for Session {
    fn layout(&mut self, topic: &str) -> Result<Layout> {
        self.refresh(Some(&[topic.into()])).map_err(|error| match error.kind() {
            ErrorKind::Kafka(_) => error,
            _ => error.context("cannot connect to the cluster"),
        })?;
        Layout::new(topic, &self.metadata)
    }

    fn leader(&mut self, topic: &str, partition: i32) -> Result<Client> {
        let layout = self.layout(topic)?;
        match layout.brokers.keys().find(|id| layout.leads(**id, partition)) {
            Some(id) => self.connect(*id),
            None => Err(unavailable(format!("{topic}-{partition} has no leader"))),
        }
    }

    fn create_topic(&mut self, topic: CreatableTopic) -> Result<()> {
        let context = format!("cannot create topic {:?}", &*topic.name);
        let request = requests::create_topic(topic);
        let created = self.write(Route::Controller, &request, &|response, is_repeated| {
            let result = single(response.topics)?;
            match result.error_code {
                ErrorCode::NONE => Ok(()),
                ErrorCode::TOPIC_ALREADY_EXISTS if is_repeated => Ok(()),
                code => Err(Error::kafka(code, result.error_message.as_ref())),
            }
        });
        created.map_err(|error| error.context(context))
    }

    fn delete_topic(&mut self, name: &str) -> Result<()> {
        let (topic_names, timeout_ms) = (vec![name.into()], self.write_timeout_ms());
        let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
        self.write(Route::Controller, &request, &|response, is_repeated| match single(
            response.responses,
        )?
        .error_code
        {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if is_repeated => Ok(()),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                Err(fatal(format!("topic {name:?} does not exist")))
            }
            code => succeeded("DeleteTopics", code),
        })
    }

    fn await_leaders(&mut self, topic: &str) -> Result<(Layout, Vec<i64>)> {
        let deadline = Instant::now() + self.query_timeout();
        loop {
            let layout = self.layout(topic)?;
            match end_offsets(self, &layout) {
                Ok(offsets) => return Ok((layout, offsets)),
                Err(_) if Instant::now() < deadline => thread::sleep(RETRY_BACKOFF),
                Err(error) => {
                    return Err(error.context(format!("topic {topic:?} is not available")));
                }
            }
        }
    }

    fn coordinator(&mut self, group: &str) -> Result<Client> {
        self.connect_to(Route::Group(group))
    }
}

impl Layout {
    fn new(name: &str, metadata: &Metadata) -> Result<Self> {
        let topic = metadata.topics.get(name).ok_or_else(omitted)?;
        if topic.error_code != ErrorCode::NONE && !topic.error_code.is_retriable() {
            return Err(Error::kafka(topic.error_code, None).context(format!("topic {name:?}")));
        }
        let brokers = metadata.brokers.iter();
        let partitions = topic.partitions.len() as i32;
        Ok(Self {
            topic: Topic { name: name.to_owned(), id: topic.topic_id, partitions },
            brokers: brokers.map(|(id, it)| (*id, join_address(&it.host, it.port))).collect(),
            replication_factor: topic.partitions.first().map_or(0, |it| it.replica_nodes.len()),
            partitions: topic.partitions.iter().map(PartitionInfo::from).collect(),
        })
    }

    /// The partitions that a broker leads, in ascending order.
    pub fn led_by(&self, broker: i32) -> impl Iterator<Item = i32> {
        (0..self.topic.partitions).filter(move |partition| self.leads(broker, *partition))
    }

    /// Whether a broker leads a partition.
    pub fn leads(&self, broker: i32, partition: i32) -> bool {
        self.partitions.get(partition as usize).is_some_and(|it| it.leader == broker)
    }

    /// The id and address of each broker that leads a partition.
    pub fn leading_brokers(&self) -> impl Iterator<Item = (i32, &str)> {
        let brokers = self.brokers.iter().map(|(id, address)| (*id, address.as_str()));
        brokers.filter(|(id, _)| self.led_by(*id).next().is_some())
    }
}

impl From<&MetadataResponsePartition> for PartitionInfo {
    fn from(described: &MetadataResponsePartition) -> Self {
        Self {
            leader: described.leader_id,
            leader_epoch: described.leader_epoch,
            replicas: described.replica_nodes.clone(),
            isr: described.isr_nodes.clone(),
            offline_replicas: described.offline_replicas.clone(),
        }
    }
}

/// Keeps no connection, which would affect the placement of a benchmark's own connections.
fn end_offsets(session: &mut Session, layout: &Layout) -> Result<Vec<i64>> {
    let mut offsets = SortedMap::new();
    for (broker, _) in layout.leading_brokers() {
        let led: Vec<i32> = layout.led_by(broker).collect();
        let ends = session.connect(broker)?.list_offsets(&layout.topic.name, &led, LATEST)?;
        offsets.extend(led.into_iter().zip(ends));
    }
    if offsets.is_empty() || offsets.len() != layout.topic.partitions as usize {
        return Err(unavailable("a partition has no leader"));
    }
    Ok(offsets.into_values().collect())
}
