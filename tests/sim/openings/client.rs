//! The client of the workload. It never retries, and knows the end offset of each partition.

use std::collections::BTreeMap;

use base::{NodeId, Offset};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::metadata_request::MetadataRequestTopic;
use protocol::{
    DeleteTopicsRequest, ErrorCode, ListOffsetsRequest, MetadataRequest, ProduceRequest,
};
use records::{BatchBuilder, Compression, NewRecord};

use crate::cluster::requests;
use crate::history::Counts;
use crate::scripted::{Cluster, produce_request};
use crate::violation::{Violation, ensure};

/// How long a write may wait. The leader and then its followers create their logs, each of which
/// can take 1.5 s on a slow disk. A slow recovery takes longer.
const WRITE_MS_MAX: u64 = 5_000;
/// How long partitions may lack a leader or a replica while the brokers run.
const RECOVERY_MS_MAX: u64 = 90_000;
/// The shards of a broker receive an image at slightly different times.
const PUBLICATION_MS: u64 = 30;
/// The records with `acks=0` that precede each one with `acks=all`.
const UNACKNOWLEDGED: i64 = 3;
/// One such record for each step makes a log directory busy, which slows down creations.
const BUSY_VALUE: [u8; 4_000] = [7; 4_000];
const BUSY_STEP_MS: u64 = 30;
const PRODUCE_VERSION: i16 = 12;

pub(super) struct Client<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) counts: Counts,
    brokers: usize,
    ends: BTreeMap<(String, i32), i64>,
}

impl<'a> Client<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, brokers: usize) -> Self {
        let replicas = Vec::from_iter((0..brokers).map(|node| [node]));
        let replicas = Vec::from_iter(replicas.iter().map(|it| &it[..]));
        cluster.create_partitions("busy", &replicas, &[]);
        Self { cluster, counts: Counts::default(), brokers, ends: BTreeMap::new() }
    }

    /// Creates a topic with a replica on every broker. The preferred leaders rotate from `first`.
    pub(super) fn create(&mut self, topic: &str, partitions: usize, first: usize) {
        let rotated = |by| Vec::from_iter((0..self.brokers).map(|it| (by + it) % self.brokers));
        let replicas = Vec::from_iter((first..first + partitions).map(rotated));
        let replicas = Vec::from_iter(replicas.iter().map(Vec::as_slice));
        self.cluster.create_partitions(topic, &replicas, &[]);
    }

    pub(super) fn delete(&mut self, topic: &str) {
        let request = DeleteTopicsRequest {
            topic_names: vec![topic.into()],
            timeout_ms: 60_000,
            ..Default::default()
        };
        let response = self.cluster.call_version(self.cluster.any_broker(), 5, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::NONE, "{response:?}");
        self.ends.retain(|(name, _), _| name != topic);
        self.counts.topics_deleted += 1;
    }

    pub(super) fn reassign(&mut self, topic: &str, replicas: &[usize]) {
        self.cluster.call(self.cluster.any_broker(), &requests::reassign(topic, 0, replicas));
    }

    /// Lets time pass, while another application writes to every broker.
    pub(super) fn keep_busy(&mut self, ms: u64) {
        let connections = Vec::from_iter((0..self.brokers).map(|it| self.cluster.connect(it)));
        for _ in 0..ms.div_ceil(BUSY_STEP_MS) {
            for (index, connection) in (0..).zip(&connections) {
                let request = self.request("busy", index, 0, &BUSY_VALUE);
                self.cluster.notify(*connection, PRODUCE_VERSION, &request);
            }
            self.cluster.run_ms(BUSY_STEP_MS);
        }
        connections.into_iter().for_each(|it| self.cluster.close(it));
    }

    /// Writes records with `acks=0` as soon as the leader lists itself, and then one with
    /// `acks=all`, whose offset shows whether they were stored.
    pub(super) fn write(&mut self, topic: &str, index: i32) -> Result<(), Violation> {
        let start = self.cluster.now();
        let leader = self.await_leader(topic, index)?;
        let connection = self.cluster.connect(leader);
        for _ in 0..UNACKNOWLEDGED {
            let request = self.request(topic, index, 0, b"value");
            self.cluster.notify(connection, PRODUCE_VERSION, &request);
        }
        let request = self.request(topic, index, -1, b"value");
        let pending = self.cluster.send(connection, PRODUCE_VERSION, &request);
        let Some(response) = self.cluster.receive(pending) else {
            return Err(Violation(format!("{topic}-{index}: acks=0 has closed the connection")));
        };
        self.cluster.close(connection);
        let (result, end) = (
            &response.responses[0].partition_responses[0],
            self.ends.entry((topic.to_owned(), index)).or_default(),
        );
        *end += UNACKNOWLEDGED + 1;
        ensure((result.error_code, result.base_offset) == (ErrorCode::NONE, *end - 1), || {
            format!("{topic}-{index}: expected offset {}, but got {result:?}", *end - 1)
        })?;
        self.counts.acknowledged += 1;
        let ms = self.cluster.ms_since(start);
        ensure(ms <= WRITE_MS_MAX, || format!("{topic}-{index}: a write has waited for {ms} ms"))
    }

    /// Every partition of the topic gets a leader, although only some brokers may run.
    pub(super) fn await_leaders(&mut self, topic: &str) -> Result<(), Violation> {
        self.await_all("have no leader", |name, it| name != topic || it.leader != NodeId::NONE)
    }

    pub(super) fn await_full_isrs(&mut self) -> Result<(), Violation> {
        self.await_all("are not in sync", |_, it| {
            it.leader != NodeId::NONE && it.isr.len() == it.replicas.len() && !it.is_reassigning()
        })
    }

    /// Every partition still ends where its last write did.
    pub(super) fn audit(&mut self) -> Result<(), Violation> {
        for ((topic, partition_index), end) in self.ends.clone() {
            let partition =
                ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
            let (name, partitions) = (topic.as_str().into(), vec![partition]);
            let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            let mut found = None;
            // A new leader has no end offset until its followers have fetched.
            self.cluster.time_until(RECOVERY_MS_MAX, 100, |cluster| {
                let leader = cluster.leader(&topic, partition_index);
                let result = cluster.call(leader, &request).topics.remove(0).partitions.remove(0);
                found = (result.error_code == ErrorCode::NONE).then_some(result.offset);
                found.is_some()
            });
            ensure(found == Some(end), || {
                format!("{topic}-{partition_index} ends at {found:?} instead of {end}")
            })?;
            self.counts.read += end as u64;
        }
        Ok(())
    }

    /// The leader in the controller's metadata, once its own Metadata response agrees.
    fn await_leader(&mut self, topic: &str, index: i32) -> Result<usize, Violation> {
        let start = self.cluster.now();
        let name = Some(topic.into());
        let topics = Some(vec![MetadataRequestTopic { name, ..Default::default() }]);
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        while self.cluster.ms_since(start) <= WRITE_MS_MAX {
            let (leader, state) =
                (self.cluster.leader(topic, index), self.cluster.partition(topic, index));
            let listed = self.cluster.call(leader, &request).topics.remove(0);
            let is_listed = Some(listed.topic_id) == self.cluster.image().topic_id(topic)
                && listed.partitions.iter().any(|it| {
                    (it.partition_index, it.leader_id, it.leader_epoch)
                        == (index, state.leader.0, state.leader_epoch.0)
                });
            self.keep_busy(PUBLICATION_MS);
            // A reassignment may have moved the leader meanwhile.
            if is_listed && self.cluster.partition(topic, index).leader_epoch == state.leader_epoch
            {
                return Ok(leader);
            }
        }
        Err(Violation(format!("{topic}-{index}: its leader does not list it")))
    }

    fn await_all(
        &mut self,
        otherwise: &str,
        is_ready: impl Fn(&str, &metadata::Partition) -> bool,
    ) -> Result<(), Violation> {
        let mut left = 0;
        self.cluster.time_until(RECOVERY_MS_MAX, 100, |cluster| {
            let image = cluster.image();
            let count = |topic: &metadata::Topic| {
                topic.partitions.values().filter(|it| !is_ready(&topic.name, it)).count()
            };
            left = image.topics().values().map(|topic| count(topic)).sum();
            left == 0
        });
        ensure(left == 0, || format!("{left} partitions {otherwise}"))
    }

    fn request(&self, topic: &str, index: i32, acks: i16, value: &[u8]) -> ProduceRequest {
        // The last node is the controller, which always runs.
        let timestamp = self.cluster.wall_ms(self.brokers);
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        builder.append(&NewRecord { timestamp, key: None, value: Some(value), headers: &[] });
        let mut request = produce_request(topic, acks, &builder.build());
        request.topic_data[0].partition_data[0].index = index;
        request
    }
}
