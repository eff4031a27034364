//! Set-up and polling through crate `client`, for tests whose subject is something else.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use admin_client::requests::{EARLIEST, LATEST, assigned_topic, new_topic};
use admin_client::{ClientAdmin, PartitionInfo, SessionAdmin, Topic};
use base::Offset;
use client::error::unavailable;
use client::{Client, ClientSettings, ConfigResource, Error, ErrorKind, Record, Result, Session};
use protocol::create_topics_request::CreatableTopic;
use protocol::{ErrorCode, Request, describe_quorum_response};
use records::{BatchBuilder, Compression, NewRecord};

use crate::connection::CLIENT_ID;
use crate::{Broker, Cluster, WAIT_TIMEOUT};

const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// The default `batch.size` of Kafka's producer.
const BATCH_BYTES_MAX: usize = 16 << 10;

/// A client of a cluster of Corelane or Kafka nodes. Every method retries retriable errors for
/// `WAIT_TIMEOUT`, and panics on any other error. Each attempt has new connections and fresh
/// metadata, so the client survives restarts and leader changes.
#[derive(Debug, Clone)]
pub struct TestClient {
    bootstrap: Vec<String>,
    settings: ClientSettings,
}

impl Broker {
    /// A client that reads its metadata from this node.
    pub fn client(&self) -> TestClient {
        TestClient::new(vec![self.address()])
    }
}

impl Cluster {
    /// A client that reads its metadata from the first broker that responds.
    pub fn client(&self) -> TestClient {
        let brokers = self.ids().into_iter().filter(|id| !self.controllers().contains(id));
        TestClient::new(brokers.map(|id| self.get(id).address()).collect())
    }
}

impl TestClient {
    /// A PLAINTEXT client of these `HOST:PORT` addresses, which it tries in order.
    pub fn new(bootstrap: Vec<String>) -> Self {
        Self {
            bootstrap,
            settings: ClientSettings::default().strict().with_default_client_id(CLIENT_ID),
        }
    }

    /// Applies client properties: `security.protocol`, `ssl.*`, `sasl.*` and `client.id`.
    #[track_caller]
    pub fn with_properties(self, properties: &[(&str, &str)]) -> Self {
        let pairs = properties.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let settings =
            ClientSettings::from_properties(&pairs).expect("valid client properties").strict();
        Self { settings: settings.with_default_client_id(CLIENT_ID), ..self }
    }

    /// Creates a topic with one replica, and waits until its leaders serve requests.
    #[track_caller]
    pub fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Topic {
        self.create(&new_topic(name, partitions, 1, configs))
    }

    /// Creates a topic with a replication factor. -1 is the cluster's default.
    #[track_caller]
    pub fn create_replicated_topic(
        &self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Topic {
        self.create(&new_topic(name, partitions, replication_factor, configs))
    }

    /// Creates a topic with these replicas for each partition, the preferred leader first.
    #[track_caller]
    pub fn create_assigned_topic(
        &self,
        name: &str,
        replicas: &[&[i32]],
        configs: &[(&str, &str)],
    ) -> Topic {
        self.create(&assigned_topic(name, replicas, configs))
    }

    /// Deletes a topic, and waits until the metadata no longer has it.
    #[track_caller]
    pub fn delete_topic(&self, name: &str) {
        self.mutate("delete a topic", |session| session.delete_topic(name));
        self.retry("await a deletion", |cluster| match cluster.layout(name)?.partitions[..] {
            [] => Ok(()),
            _ => Err(unavailable(format!("{name} still exists"))),
        });
    }

    /// The partitions of a topic by index, once the metadata has the topic.
    #[track_caller]
    pub fn partitions(&self, topic: &str) -> Vec<PartitionInfo> {
        self.await_partitions(topic, |_| true)
    }

    /// Waits until every partition of a topic meets the condition.
    #[track_caller]
    pub fn await_partitions(
        &self,
        topic: &str,
        condition: impl Fn(&PartitionInfo) -> bool,
    ) -> Vec<PartitionInfo> {
        self.retry("await partitions", |cluster| {
            let partitions = cluster.layout(topic)?.partitions;
            if partitions.is_empty() || !partitions.iter().all(&condition) {
                return Err(unavailable(format!("{topic} has {partitions:?}")));
            }
            Ok(partitions)
        })
    }

    /// Appends records without keys, with `acks=all`. Returns the offset of the first.
    #[track_caller]
    pub fn produce(&self, topic: &str, partition: i32, values: &[impl AsRef<[u8]>]) -> i64 {
        let records = values.iter().map(|value| (None, Some(value.as_ref())));
        self.produce_records(topic, partition, &Vec::from_iter(records))
    }

    /// Like [`Self::produce`], for pairs of key and value.
    #[track_caller]
    pub fn produce_keyed(
        &self,
        topic: &str,
        partition: i32,
        records: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
    ) -> i64 {
        let records = records.iter().map(|(key, value)| (Some(key.as_ref()), Some(value.as_ref())));
        self.produce_records(topic, partition, &Vec::from_iter(records))
    }

    /// Produces records with optional keys and values. The batches have the current time and at
    /// most 16 KiB. The producer is not idempotent, so it panics where a retry would likely
    /// duplicate.
    #[track_caller]
    #[expect(clippy::type_complexity, reason = "a key and a value")]
    pub fn produce_records(
        &self,
        topic: &str,
        partition: i32,
        records: &[(Option<&[u8]>, Option<&[u8]>)],
    ) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
        let timestamp = now.as_millis() as i64;
        let records =
            records.iter().map(|&(key, value)| NewRecord { timestamp, key, value, headers: &[] });
        let mut records = records.peekable();
        let mut first_offset = None;
        while let Some(first) = records.next() {
            let mut batch = BatchBuilder::new(Offset(0), Compression::None);
            batch.append(&first);
            while let Some(record) = records
                .next_if(|it| batch.plain_bytes() + batch.record_bytes(it) <= BATCH_BYTES_MAX)
            {
                batch.append(&record);
            }
            let batch = batch.build();
            let appended = self.retry("produce", |cluster| {
                match cluster.leader(topic, partition)?.produce(
                    topic,
                    partition,
                    batch.bytes().clone(),
                ) {
                    Err(error) if !may_have_taken_effect(&error) => Err(error),
                    result => Ok(result),
                }
            });
            first_offset.get_or_insert(appended.expect("an acknowledgement"));
        }
        first_offset.expect("at least one record")
    }

    /// All records from the log start offset to the high watermark, aborted ones included.
    #[track_caller]
    pub fn read(&self, topic: &str, partition: i32) -> Vec<Record> {
        self.retry("read a partition", |cluster| {
            let mut leader = cluster.leader(topic, partition)?;
            let mut next = leader.list_offset(topic, partition, EARLIEST)?;
            let end = leader.list_offset(topic, partition, LATEST)?;
            let mut records = Vec::new();
            while next < end {
                let fetched = leader.fetch(topic, partition, next)?;
                if fetched.next_offset == next {
                    return Err(unavailable(format!("no records at {next}, below {end}")));
                }
                next = fetched.next_offset;
                records.extend(fetched.records);
            }
            Ok(records)
        })
    }

    /// The values of [`TestClient::read`] as text. A tombstone is `null`.
    #[track_caller]
    pub fn read_values(&self, topic: &str, partition: i32) -> Vec<String> {
        let text =
            |it: &Record| String::from_utf8_lossy(it.value.as_deref().unwrap_or(b"null")).into();
        self.read(topic, partition).iter().map(text).collect()
    }

    /// The log start offset.
    #[track_caller]
    pub fn start_offset(&self, topic: &str, partition: i32) -> i64 {
        self.on_leader(topic, partition, |leader| leader.list_offset(topic, partition, EARLIEST))
    }

    /// The high watermark.
    #[track_caller]
    pub fn end_offset(&self, topic: &str, partition: i32) -> i64 {
        self.on_leader(topic, partition, |leader| leader.list_offset(topic, partition, LATEST))
    }

    /// The high watermarks by partition index, once every partition has a leader.
    #[track_caller]
    pub fn end_offsets(&self, topic: &str) -> Vec<i64> {
        self.retry("list end offsets", |cluster| cluster.await_leaders(topic)).1
    }

    /// Commits an offset of an empty group.
    #[track_caller]
    pub fn commit_offset(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        self.on_coordinator(group, |it| it.commit_offset(group, topic, partition, offset));
    }

    /// A group's committed offset, if any.
    #[track_caller]
    pub fn committed_offset(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        self.on_coordinator(group, |it| it.committed_offset(group, topic, partition))
    }

    /// Sets configs, and deletes those whose value is `None`. Brokers apply them asynchronously.
    #[track_caller]
    pub fn alter_configs(&self, resource: ConfigResource<'_>, changes: &[(&str, Option<&str>)]) {
        match resource {
            ConfigResource::Broker(id) => {
                self.retry("alter configs", |it| it.connect(id)?.alter_configs(resource, changes));
            }
            _ => self.on_any(|client| client.alter_configs(resource, changes)),
        }
    }

    /// The state of the metadata quorum, once it has a leader.
    #[track_caller]
    pub fn describe_quorum(&self) -> describe_quorum_response::PartitionData {
        self.on_any(Client::describe_quorum)
    }

    /// Sends a request to a bootstrap server in the newest common version. The caller checks the
    /// error codes of the response.
    #[track_caller]
    pub fn call<R: Request>(&self, request: &R) -> R::Response {
        self.on_any(|client| client.call(request))
    }

    /// Runs an operation on each bootstrap server in turn, until it succeeds.
    #[track_caller]
    pub fn on_any<T>(&self, mut operation: impl FnMut(&mut Client) -> Result<T>) -> T {
        let mut addresses = self.bootstrap.iter().cycle();
        self.retry("call a bootstrap server", |_| {
            let address = addresses.next().expect("a bootstrap server");
            operation(&mut Client::open(address, &self.settings)?)
        })
    }

    /// Runs an operation on the leader of a partition, until it succeeds.
    #[track_caller]
    pub fn on_leader<T>(
        &self,
        topic: &str,
        partition: i32,
        mut operation: impl FnMut(&mut Client) -> Result<T>,
    ) -> T {
        self.retry("call a leader", |cluster| operation(&mut cluster.leader(topic, partition)?))
    }

    /// Runs an operation on the coordinator of a group, until it succeeds.
    #[track_caller]
    pub fn on_coordinator<T>(
        &self,
        group: &str,
        mut operation: impl FnMut(&mut Client) -> Result<T>,
    ) -> T {
        self.retry("call a coordinator", |cluster| operation(&mut cluster.coordinator(group)?))
    }

    /// Repeats an attempt while its error is retriable. `what` is a verb phrase for the panic.
    #[track_caller]
    pub fn retry<T>(&self, what: &str, mut attempt: impl FnMut(&mut Session) -> Result<T>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let session = Session::new(self.bootstrap.clone(), self.settings.clone());
            match attempt(&mut session.with_retry_timeout(Duration::ZERO)) {
                Ok(result) => return result,
                Err(error) if may_pass(&error) && Instant::now() < deadline => {}
                Err(error) => panic!("cannot {what}: {error}"),
            }
            thread::sleep(RETRY_BACKOFF);
        }
    }

    #[track_caller]
    fn create(&self, topic: &CreatableTopic) -> Topic {
        self.mutate("create a topic", |session| session.create_topic(topic.clone()));
        self.retry("await leaders", |cluster| cluster.await_leaders(&topic.name)).0.topic
    }

    /// Leaves the retries of a change to one session, which knows what its earlier attempts may
    /// have done.
    #[track_caller]
    fn mutate(&self, what: &str, change: impl Fn(&mut Session) -> Result<()>) {
        self.retry(what, |session| {
            session.timeout = WAIT_TIMEOUT;
            change(session)
        });
    }
}

/// A test may use its client before the nodes listen.
fn may_pass(error: &Error) -> bool {
    error.is_retriable() || error.kind() == ErrorKind::Unreachable
}

fn may_have_taken_effect(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Io(_)
            | ErrorKind::Closed
            | ErrorKind::Timeout
            | ErrorKind::Kafka(
                ErrorCode::REQUEST_TIMED_OUT
                    | ErrorCode::NOT_CONTROLLER
                    | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            )
    )
}
