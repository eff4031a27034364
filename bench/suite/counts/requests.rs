//! The counted requests. Each goes to node 1, in the version that Kafka's Java client sends.

use std::fmt;
use std::time::{Duration, Instant};

use admin_client::requests::{self, assigned_topic};
use admin_client::{ClientAdmin, SessionAdmin, Topic};
use base::Random;
use clap::ValueEnum;
use client::{Client, Fetched, succeeded};
use records::Codec;

use super::producer::Producer;
use super::{ROLES, wide};
use crate::cluster::retry;
use crate::load::RequestSource;
use crate::suite::members::{Activity, Members};
use crate::suite::testbed::Testbed;

const RECORD_BYTES: usize = 100;
const GZIP_BATCH_RECORDS: i32 = 100;
const SMALL_BATCH_RECORD_BYTES: usize = 500;
const SMALL_BATCHES_PER_REQUEST: usize = 25;
/// The length of the fetched log: about half of an index interval.
const FETCHED_LOG_RECORDS: i64 = 12;
/// After this much traffic, the followers' connections have moved to their partitions' shards.
const SETTLING_TIME: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Request {
    /// One record of 100 bytes from an idempotent producer, with `acks=all`.
    Produce,
    /// As `produce`, with 100 such records in a gzip batch.
    GzipProduce,
    /// The last record of a log, in a consumer's fetch session.
    Fetch,
    /// One offset from a member of a consumer group.
    Commit,
    /// ConsumerGroupHeartbeat in a stable group.
    Heartbeat,
    /// A Fetch without a session, in which all partitions but one are idle.
    IdleFetch,
    /// A Fetch without a session, in which every partition has one small batch.
    FullFetch,
    /// A Fetch in a session, in which every partition has one small batch.
    SessionFetch,
    /// As `produce`, with a record for every partition.
    WideProduce,
    /// As `idle-fetch`, on one node with 64 shards.
    ShardedFetch,
    /// As `wide-produce`, on that node.
    ShardedProduce,
    /// As `produce`, with one partition on each of the brokers' eight shards.
    SpreadProduce,
    /// One record for each partition, in requests for 25. A consumer reads them in a session.
    SmallBatches,
}

/// Sends one request and checks its response.
type Sender = Box<dyn FnMut() -> Result<(), String>>;

impl Request {
    /// The nodes that take part in it.
    pub(super) fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Produce | Self::Commit | Self::WideProduce | Self::SmallBatches => &ROLES,
            _ => &ROLES[..1],
        }
    }

    /// Whether it lists many partitions, and is counted per partition.
    pub(super) fn is_wide(self) -> bool {
        use Request::{Commit, Fetch, GzipProduce, Heartbeat, Produce};
        !matches!(self, Produce | GzipProduce | Fetch | Commit | Heartbeat)
    }

    /// Whether it appends to so many logs that its cost depends on the time between two requests.
    pub(super) fn must_not_pause(self) -> bool {
        matches!(self, Self::WideProduce | Self::SmallBatches)
    }

    /// How many partitions it lists.
    pub(super) fn partitions(self) -> i32 {
        match self {
            Self::SpreadProduce => 8,
            _ if self.is_wide() => wide::PARTITIONS,
            _ => 1,
        }
    }

    /// How many narrow requests it replaces, so that all take a similar time.
    pub(super) fn weight(self) -> u64 {
        match self {
            Self::WideProduce | Self::ShardedProduce => 15,
            Self::SmallBatches => 40,
            Self::SpreadProduce | Self::GzipProduce => 5,
            _ if self.is_wide() => 2,
            _ => 1,
        }
    }

    /// Creates what the request needs.
    pub(super) fn prepare(self, testbed: &mut Testbed) -> Result<Sender, String> {
        let topic = match self.is_wide() {
            true => ensure_topic(testbed, "wide", self.partitions(), &[])?,
            false => ensure_topic(testbed, &self.to_string(), 1, &[])?,
        };
        match self {
            Self::Produce | Self::WideProduce | Self::ShardedProduce => producer(testbed, topic),
            Self::GzipProduce => {
                let producer = Producer::new(testbed, topic, RECORD_BYTES)?;
                let mut producer = producer.with_batches(Codec::Gzip.into(), GZIP_BATCH_RECORDS);
                Ok(Box::new(move || producer.send(&[0])))
            }
            Self::SpreadProduce => {
                let mut produce = producer(testbed, topic)?;
                produce()?;
                let start = Instant::now();
                while start.elapsed() < SETTLING_TIME {
                    produce()?;
                }
                Ok(produce)
            }
            Self::SmallBatches => small_batches(testbed, topic),
            Self::Fetch => consumer(testbed, &topic),
            Self::Commit => member(testbed, topic, Activity::Commit),
            Self::Heartbeat => member(testbed, topic, Activity::Heartbeat),
            Self::IdleFetch | Self::ShardedFetch | Self::FullFetch | Self::SessionFetch => {
                let mut produce = producer(testbed, topic.clone())?;
                (0..2).try_for_each(|_| produce())?;
                let is_idle = matches!(self, Self::IdleFetch | Self::ShardedFetch);
                let busy = if is_idle { 1 } else { topic.partitions };
                Ok(Box::new(wide::consumer(testbed, &topic, busy, self == Self::SessionFetch)?))
            }
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().expect("no request is skipped").get_name())
    }
}

/// Each request has a record for every partition.
fn producer(testbed: &mut Testbed, topic: Topic) -> Result<Sender, String> {
    let partitions = Vec::from_iter(0..topic.partitions);
    let mut producer = Producer::new(testbed, topic, RECORD_BYTES)?;
    Ok(Box::new(move || producer.send(&partitions)))
}

/// Keyed records reach the partitions in no particular order.
fn small_batches(testbed: &mut Testbed, topic: Topic) -> Result<Sender, String> {
    let (mut partitions, mut random) = (Vec::from_iter(0..topic.partitions), Random::new(1));
    let mut consumer = wide::TailingConsumer::new(testbed, &topic)?;
    let mut producer = Producer::new(testbed, topic, SMALL_BATCH_RECORD_BYTES)?;
    Ok(Box::new(move || {
        partitions.sort_by_cached_key(|_| random.next_u64());
        partitions.chunks(SMALL_BATCHES_PER_REQUEST).try_for_each(|written| {
            producer.send(written)?;
            consumer.read(written)
        })
    }))
}

fn consumer(testbed: &mut Testbed, topic: &Topic) -> Result<Sender, String> {
    let mut produce = producer(testbed, topic.clone())?;
    (0..FETCHED_LOG_RECORDS).try_for_each(|_| produce())?;
    let (mut client, offset) =
        (Client::connect(testbed.nodes[0].address)?, FETCHED_LOG_RECORDS - 1);
    let mut request = requests::fetch("", 0, offset, 1 << 20);
    request.topics[0].topic_id = topic.id;
    (request.session_epoch, request.min_bytes, request.max_wait_ms) = (0, 1, 500);
    Ok(Box::new(move || {
        let response = client.call_at(wide::FETCH_VERSION, &request)?;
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
    ensure_topic(testbed, "__consumer_offsets", 1, &[("cleanup.policy", "compact")])?;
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

/// A topic that node 1 leads, with a replica in sync on every broker.
fn ensure_topic(
    testbed: &mut Testbed,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<Topic, String> {
    let replicas = &[1, 2, 3][..testbed.nodes.len().min(3)];
    if testbed.cluster.layout(name)?.partitions.is_empty() {
        let assignment = vec![replicas; partitions as usize];
        testbed.cluster.create_topic(assigned_topic(name, &assignment, configs))?;
    }
    let (layout, _) = testbed.cluster.await_leaders(name)?;
    match layout.partitions.iter().find(|it| it.leader != 1 || it.isr.len() != replicas.len()) {
        None => Ok(layout.topic),
        Some(partition) => Err(format!("{name} is not in sync under node 1: {partition:?}")),
    }
}
