//! Metadata through whichever broker responds, and connections to leaders and coordinators.

use std::thread;
use std::time::{Duration, Instant};

use base::SortedMap;
use protocol::create_topics_request::CreatableTopic;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{ErrorCode, MetadataResponse};

use crate::admin::{RETRY_BACKOFF, Topic};
use crate::connection::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::requests::{self, LATEST};
use crate::transport::{ClientSettings, join_address};

/// A client of a whole cluster.
#[derive(Debug)]
pub struct Cluster {
    bootstrap: Vec<String>,
    settings: ClientSettings,
    /// The brokers of the latest metadata. They are tried before the bootstrap servers.
    known: Vec<String>,
    client: Option<Client>,
}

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
    pub partitions: Vec<Partition>,
    controller: i32,
}

/// The replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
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

impl Cluster {
    /// Connects on first use.
    pub fn new(bootstrap: Vec<String>, settings: ClientSettings) -> Self {
        Self { bootstrap, settings, known: Vec::new(), client: None }
    }

    /// The settings of its connections.
    pub fn settings(&self) -> &ClientSettings {
        &self.settings
    }

    /// A client of the same cluster with its own connection and request timeout.
    pub fn fork(&self, timeout: Duration) -> Self {
        let settings = self.settings.clone().with_timeout(timeout);
        Self { known: self.known.clone(), ..Self::new(self.bootstrap.clone(), settings) }
    }

    /// Fetches metadata. Tries every known address once.
    pub fn layout(&mut self, topic: &str) -> Result<Layout> {
        let response = self.on_any_broker(|client| {
            client.metadata(topic).map_err(|it| it.hint("does the listener require SASL?"))
        })?;
        let layout = Layout::new(topic, &response)?;
        self.known = layout.brokers.values().cloned().collect();
        Ok(layout)
    }

    /// Connects to the leader of a partition.
    pub fn leader(&mut self, topic: &str, partition: i32) -> Result<Client> {
        let layout = self.layout(topic)?;
        match layout.brokers.iter().find(|(id, _)| layout.leads(**id, partition)) {
            Some((id, address)) => connect_broker(*id, address, &self.settings),
            None => Err(unavailable(format!("{topic}-{partition} has no leader"))),
        }
    }

    /// Connects to the coordinator of a group.
    pub fn coordinator(&mut self, group: &str) -> Result<Client> {
        let (id, address) = self.on_any_broker(|client| client.find_coordinator(group))?;
        connect_broker(id, &address, &self.settings)
    }

    /// Creates a topic. It may have no leaders yet.
    pub fn create_topic(&mut self, topic: CreatableTopic) -> Result<()> {
        let name = topic.name.to_string();
        let response = self.controller(&name)?.call(&requests::create_topic(topic))?;
        match response.topics.iter().find(|topic| topic.error_code != ErrorCode::NONE) {
            Some(topic) => {
                let error = Error::kafka(topic.error_code, topic.error_message.as_ref());
                Err(error.context(format!("cannot create topic {name:?}")))
            }
            None => Ok(()),
        }
    }

    /// Deletes a topic.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        let topic = self.layout(name)?.topic;
        self.controller(name)?.delete_topic(&topic)
    }

    /// Waits until every partition's leader reports its end offset, and returns these.
    pub fn await_leaders(&mut self, topic: &str) -> Result<(Layout, Vec<i64>)> {
        let deadline = Instant::now() + self.settings.timeout();
        loop {
            let layout = self.layout(topic)?;
            match self.end_offsets(&layout) {
                Ok(offsets) => return Ok((layout, offsets)),
                Err(_) if Instant::now() < deadline => thread::sleep(RETRY_BACKOFF),
                Err(error) => {
                    return Err(error.context(format!("topic {topic:?} is not available")));
                }
            }
        }
    }

    fn end_offsets(&self, layout: &Layout) -> Result<Vec<i64>> {
        let mut offsets = SortedMap::new();
        for (broker, address) in layout.leading_brokers() {
            let mut client = connect_broker(broker, address, &self.settings)?;
            let led: Vec<i32> = layout.led_by(broker).collect();
            let ends = client.list_offsets(&layout.topic.name, &led, LATEST)?;
            offsets.extend(led.into_iter().zip(ends));
        }
        if offsets.is_empty() || offsets.len() != layout.topic.partitions as usize {
            return Err(unavailable("a partition has no leader"));
        }
        Ok(offsets.into_values().collect())
    }

    /// Clusters that use ZooKeeper do not forward admin requests.
    fn controller(&mut self, topic: &str) -> Result<Client> {
        let Layout { brokers, controller, .. } = self.layout(topic)?;
        match brokers.get(&controller).map(|address| Client::open(address, &self.settings)) {
            Some(Ok(client)) => Ok(client),
            _ => Ok(self.client.take().expect("fetching metadata leaves a connection")),
        }
    }

    /// Runs an idempotent operation on the current connection, or else on the first new one on
    /// which it succeeds.
    fn on_any_broker<T>(&mut self, operation: impl Fn(&mut Client) -> Result<T>) -> Result<T> {
        if let Some(Ok(result)) = self.client.as_mut().map(&operation) {
            return Ok(result);
        }
        self.client = None;
        let mut errors = Vec::new();
        let bootstrap = self.bootstrap.iter().filter(|address| !self.known.contains(address));
        for address in self.known.iter().chain(bootstrap) {
            let attempt = Client::open(address, &self.settings)
                .and_then(|mut client| Ok((operation(&mut client)?, client)));
            match attempt {
                Ok((result, client)) => {
                    self.client = Some(client);
                    return Ok(result);
                }
                Err(error) => errors.push(error.context(address)),
            }
        }
        Err(connect_error(&errors))
    }
}

impl Layout {
    fn new(name: &str, response: &MetadataResponse) -> Result<Self> {
        let topic = response.topics.first();
        let topic = topic.ok_or_else(|| Error::decode("the Metadata response omits the topic"))?;
        if topic.error_code != ErrorCode::NONE && !topic.error_code.is_retriable() {
            return Err(Error::kafka(topic.error_code, None).context(format!("topic {name:?}")));
        }
        let brokers =
            response.brokers.iter().map(|it| (it.node_id, join_address(&it.host, it.port)));
        let partitions = topic.partitions.len() as i32;
        let by_index = topic.partitions.iter().map(|it| (it.partition_index, Partition::from(it)));
        Ok(Self {
            topic: Topic { name: name.to_owned(), id: topic.topic_id, partitions },
            brokers: brokers.collect(),
            replication_factor: topic.partitions.first().map_or(0, |it| it.replica_nodes.len()),
            partitions: SortedMap::from_iter(by_index).into_values().collect(),
            controller: response.controller_id,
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

    /// Whether a partition has no leader among the brokers.
    pub fn lacks_a_leader(&self) -> bool {
        self.partitions.iter().any(|it| !self.brokers.contains_key(&it.leader))
    }
}

impl From<&MetadataResponsePartition> for Partition {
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

/// Connects to a broker at the address that the metadata advertises.
pub fn connect_broker(id: i32, address: &str, settings: &ClientSettings) -> Result<Client> {
    Client::open(address, settings).map_err(|error| {
        error.context(format!("cannot connect to broker {id} at its advertised address {address}"))
    })
}

/// Combines the errors of all addresses. It is retriable if one of them is.
fn connect_error(errors: &[Error]) -> Error {
    let kind = match errors.first() {
        Some(first) if !errors.iter().any(Error::is_retriable) => first.kind(),
        _ => ErrorKind::Unavailable,
    };
    let causes: Vec<String> = errors.iter().map(Error::to_string).collect();
    Error::new(kind, causes.join("; ")).context("cannot connect to the cluster")
}

fn unavailable(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}
