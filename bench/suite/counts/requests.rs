//! The counted requests. Each goes to node 1, in the version that Kafka's Java client sends.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use base::{Offset, ProducerEpoch, ProducerId};
use client::requests::{self, assigned_topic};
use client::{Client, Fetched, Topic, succeeded};
use protocol::InitProducerIdRequest;
use records::{BatchBuilder, Compression, NewRecord};

use super::ROLES;
use crate::cluster::retry;
use crate::load::RequestSource;
use crate::suite::members::{Activity, Members};
use crate::suite::testbed::Testbed;

const PRODUCE_VERSION: i16 = 13;
const FETCH_VERSION: i16 = 18;
const RECORD_BYTES: usize = 100;
/// The length of the fetched log: about half of an index interval.
const FETCHED_LOG_RECORDS: i64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Request {
    /// One record of 100 bytes from an idempotent producer, with `acks=all`.
    Produce,
    /// The last record of a log, in a consumer's fetch session.
    Fetch,
    /// One offset from a member of a consumer group.
    Commit,
    /// ConsumerGroupHeartbeat in a stable group.
    Heartbeat,
}

/// Sends one request and checks its response.
type Sender = Box<dyn FnMut() -> Result<(), String>>;

impl Request {
    /// The nodes that take part in it.
    pub(super) fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Produce | Self::Commit => &ROLES,
            Self::Fetch | Self::Heartbeat => &ROLES[..1],
        }
    }

    /// Creates what the request needs.
    pub(super) fn prepare(self, testbed: &mut Testbed) -> Result<Sender, String> {
        let topic = ensure_topic(testbed, &self.to_string(), &[])?;
        match self {
            Self::Produce => producer(testbed, topic),
            Self::Fetch => consumer(testbed, &topic),
            Self::Commit => member(testbed, topic, Activity::Commit),
            Self::Heartbeat => member(testbed, topic, Activity::Heartbeat),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

fn producer(testbed: &Testbed, topic: Topic) -> Result<Sender, String> {
    let mut client = Client::connect(testbed.nodes[0].address)?;
    let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let (id, epoch) = retry(|| {
        let response = client.call(&init)?;
        succeeded("InitProducerId", response.error_code)?;
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    })?;
    let mut sequence = 0;
    Ok(Box::new(move || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
        let (timestamp, value) = (now.as_millis() as i64, Some(&[0; RECORD_BYTES][..]));
        let mut batch =
            BatchBuilder::new(Offset(0), Compression::None).producer(id, epoch, sequence);
        batch.append(&NewRecord { timestamp, value, ..Default::default() });
        let mut request = requests::produce("", 0, -1, batch.build().bytes().clone());
        request.topic_data[0].topic_id = topic.id;
        let response = client.call_at(PRODUCE_VERSION, &request)?;
        let result = response.responses.first().and_then(|it| it.partition_responses.first());
        let result = result.ok_or("a Produce response omits the partition")?;
        succeeded("Produce", result.error_code)?;
        if result.base_offset != i64::from(sequence) {
            return Err(format!("record {sequence} got the offset {}", result.base_offset));
        }
        sequence += 1;
        Ok(())
    }))
}

fn consumer(testbed: &Testbed, topic: &Topic) -> Result<Sender, String> {
    let mut produce = producer(testbed, topic.clone())?;
    (0..FETCHED_LOG_RECORDS).try_for_each(|_| produce())?;
    let (mut client, offset) =
        (Client::connect(testbed.nodes[0].address)?, FETCHED_LOG_RECORDS - 1);
    let mut request = requests::fetch("", 0, offset, 1 << 20);
    request.topics[0].topic_id = topic.id;
    (request.session_epoch, request.min_bytes, request.max_wait_ms) = (0, 1, 500);
    Ok(Box::new(move || {
        let response = client.call_at(FETCH_VERSION, &request)?;
        succeeded("Fetch", response.error_code)?;
        request.session_id = response.session_id;
        request.session_epoch += 1;
        let result = response.responses.first().and_then(|it| it.partitions.first());
        let result = result.ok_or("a Fetch response omits the partition")?;
        succeeded("Fetch", result.error_code)?;
        match Fetched::decode(result.records.as_ref(), offset)?.records.len() {
            1 => Ok(()),
            count => Err(format!("fetched {count} records instead of one")),
        }
    }))
}

fn member(testbed: &mut Testbed, topic: Topic, activity: Activity) -> Result<Sender, String> {
    // Automatic creation could put the coordinator on any node.
    ensure_topic(testbed, "__consumer_offsets", &[("cleanup.policy", "compact")])?;
    let mut client = Client::connect(testbed.nodes[0].address)?;
    let mut group = Members::new(&[topic.name.as_str().into()], 1, &[topic], 1);
    let mut send = move |group: &mut Members| {
        client.send_bytes(&group.next_request(0)?)?;
        group.on_response(0, client.read_frame()?).map(drop)
    };
    retry(|| {
        send(&mut group)?;
        group.converged_at()?.ok_or_else(|| "the member has no assignment".to_owned())
    })?;
    group.activity = activity;
    Ok(Box::new(move || send(&mut group)))
}

/// A topic of one partition that node 1 leads, with three replicas in sync.
fn ensure_topic(
    testbed: &mut Testbed,
    name: &str,
    configs: &[(&str, &str)],
) -> Result<Topic, String> {
    if testbed.cluster.layout(name)?.partitions.is_empty() {
        testbed.cluster.create_topic(assigned_topic(name, &[&[1, 2, 3]], configs))?;
    }
    let (layout, _) = testbed.cluster.await_leaders(name)?;
    match &layout.partitions[..] {
        [partition] if partition.leader == 1 && partition.isr.len() == 3 => Ok(layout.topic),
        partitions => Err(format!("{name} is not in sync under node 1: {partitions:?}")),
    }
}
