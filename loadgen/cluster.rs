//! Blocking metadata and topic administration, through whichever broker responds.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use protocol::create_topics_request::CreatableTopic;
use protocol::{CreateTopicsRequest, ErrorCode, MetadataResponse, Str};

use crate::transport::{ClientSettings, join_address};
use crate::wire::{Client, Topic};

const RETRY_BACKOFF: Duration = Duration::from_millis(20);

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
    pub brokers: BTreeMap<i32, String>,
    /// The replica count of the first partition.
    pub replication_factor: usize,
    leaders: BTreeMap<i32, i32>,
    controller: i32,
}

impl Cluster {
    /// Connects on first use.
    pub fn new(bootstrap: Vec<String>, settings: ClientSettings) -> Self {
        Self { bootstrap, settings, known: Vec::new(), client: None }
    }

    /// How it connects.
    pub fn settings(&self) -> &ClientSettings {
        &self.settings
    }

    /// A client of the same cluster with its own connection and request timeout.
    pub(crate) fn fork(&self, timeout: Duration) -> Self {
        let settings = self.settings.clone().with_timeout(timeout);
        Self { known: self.known.clone(), ..Self::new(self.bootstrap.clone(), settings) }
    }

    /// Fetches metadata. Tries every known address once.
    pub fn layout(&mut self, topic: &str) -> Result<Layout, String> {
        let layout = Layout::new(topic, &self.metadata(topic)?)?;
        self.known = layout.brokers.values().cloned().collect();
        Ok(layout)
    }

    /// Creates a topic. It may have no leaders yet.
    pub fn create_topic(&mut self, topic: CreatableTopic) -> Result<(), String> {
        let name = topic.name.to_string();
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.controller(&name)?.call(&request)?;
        match response.topics.iter().find(|topic| topic.error_code != ErrorCode::NONE) {
            Some(topic) => {
                let error = broker_error(topic.error_code, topic.error_message.as_ref());
                Err(format!("cannot create topic {name:?}: {error}"))
            }
            None => Ok(()),
        }
    }

    /// Deletes a topic.
    pub fn delete_topic(&mut self, name: &str) -> Result<(), String> {
        let topic = self.layout(name)?.topic;
        self.controller(name)?.delete_topic(&topic)
    }

    /// Waits until every partition's leader reports its end offset, and returns these.
    pub fn await_leaders(&mut self, topic: &str) -> Result<(Layout, Vec<i64>), String> {
        let deadline = Instant::now() + self.settings.timeout();
        loop {
            let layout = self.layout(topic)?;
            match self.end_offsets(&layout) {
                Ok(offsets) => return Ok((layout, offsets)),
                Err(_) if Instant::now() < deadline => thread::sleep(RETRY_BACKOFF),
                Err(error) => return Err(format!("topic {topic:?} is not available: {error}")),
            }
        }
    }

    fn end_offsets(&self, layout: &Layout) -> Result<Vec<i64>, String> {
        let mut offsets = BTreeMap::new();
        for (broker, address) in layout.leading_brokers() {
            let mut client = connect_broker(broker, address, &self.settings)?;
            let ends = client.end_offsets_of(&layout.topic.name, layout.led_by(broker))?;
            offsets.extend(layout.led_by(broker).zip(ends));
        }
        if offsets.is_empty() || offsets.len() != layout.topic.partitions as usize {
            return Err("a partition has no leader".to_owned());
        }
        Ok(offsets.into_values().collect())
    }

    /// Clusters that use ZooKeeper do not forward admin requests.
    fn controller(&mut self, topic: &str) -> Result<Client, String> {
        let Layout { brokers, controller, .. } = self.layout(topic)?;
        match brokers.get(&controller).map(|address| Client::open(address, &self.settings)) {
            Some(Ok(client)) => Ok(client),
            _ => Ok(self.client.take().expect("it has just fetched metadata")),
        }
    }

    fn metadata(&mut self, topic: &str) -> Result<MetadataResponse, String> {
        if let Some(Ok(response)) = self.client.as_mut().map(|client| client.metadata(topic)) {
            return Ok(response);
        }
        self.client = None;
        let mut errors = Vec::new();
        let bootstrap = self.bootstrap.iter().filter(|address| !self.known.contains(address));
        for address in self.known.iter().chain(bootstrap) {
            let attempt = Client::open(address, &self.settings).and_then(|mut client| {
                let hint = |error| format!("{error} (does the listener require SASL?)");
                Ok((client.metadata(topic).map_err(hint)?, client))
            });
            match attempt {
                Ok((response, client)) => {
                    self.client = Some(client);
                    return Ok(response);
                }
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        Err(format!("cannot connect to the cluster: {}", errors.join("; ")))
    }
}

impl Layout {
    fn new(name: &str, response: &MetadataResponse) -> Result<Self, String> {
        let topic = response.topics.first().ok_or("the Metadata response omits the topic")?;
        if topic.error_code != ErrorCode::NONE && !topic.error_code.is_retriable() {
            return Err(format!("topic {name:?}: {}", topic.error_code.name()));
        }
        let brokers =
            response.brokers.iter().map(|it| (it.node_id, join_address(&it.host, it.port)));
        let partitions = topic.partitions.len() as i32;
        Ok(Self {
            topic: Topic { name: name.to_owned(), id: topic.topic_id, partitions },
            brokers: brokers.collect(),
            replication_factor: topic.partitions.first().map_or(0, |it| it.replica_nodes.len()),
            leaders: topic.partitions.iter().map(|it| (it.partition_index, it.leader_id)).collect(),
            controller: response.controller_id,
        })
    }

    /// The partitions that a broker leads, in ascending order.
    pub fn led_by(&self, broker: i32) -> impl Iterator<Item = i32> {
        (0..self.topic.partitions).filter(move |partition| self.leads(broker, *partition))
    }

    pub(crate) fn leads(&self, broker: i32, partition: i32) -> bool {
        self.leaders.get(&partition) == Some(&broker)
    }

    pub(crate) fn leading_brokers(&self) -> impl Iterator<Item = (i32, &str)> {
        let brokers = self.brokers.iter().map(|(id, address)| (*id, address.as_str()));
        brokers.filter(|(id, _)| self.led_by(*id).next().is_some())
    }

    pub(crate) fn lacks_a_leader(&self) -> bool {
        self.leaders.values().any(|leader| !self.brokers.contains_key(leader))
    }
}

pub(crate) fn connect_broker(
    id: i32,
    address: &str,
    settings: &ClientSettings,
) -> Result<Client, String> {
    Client::open(address, settings).map_err(|error| {
        format!("cannot connect to broker {id} at its advertised address {address}: {error}")
    })
}

pub(crate) fn broker_error(code: ErrorCode, message: Option<&Str>) -> String {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => format!("{} ({message})", code.name()),
        None => code.name().to_owned(),
    }
}
