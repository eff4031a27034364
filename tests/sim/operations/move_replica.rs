//! AlterReplicaLogDirs: moves random partitions between log directories.

use base::Random;
use bytes::Bytes;
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::{AlterReplicaLogDirsRequest, ErrorCode};

use super::{decode_response, frame, sample_matching, tolerate, version};
use crate::history::{History, TopicHistory};
use crate::node::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use crate::violation::{Violation, ensure};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[derive(Clone, Debug)]
pub(crate) struct MoveReplica {
    version: i16,
    /// Sorted by topic name and index.
    partitions: Vec<(String, i32)>,
    request: AlterReplicaLogDirsRequest,
}

impl MoveReplica {
    /// The destination may be a partition's current directory.
    pub(crate) fn sample(random: &mut Random, history: &History) -> Self {
        // The request can only name topics by name.
        let is_eligible = |topic: &TopicHistory| topic.incarnation == 0;
        let tps = sample_matching(random, history, 2, is_eligible).into_iter();
        let mut partitions: Vec<(String, i32)> = tps
            .map(|(topic, partition)| (history.topics[topic].name.clone(), partition as i32))
            .collect();
        if random.chance(30) {
            partitions.push((OFFSETS_TOPIC.to_owned(), random.below(2) as i32));
        }
        let directory = if random.chance(50) { FIRST_DIRECTORY } else { SECOND_DIRECTORY };
        Self::new(version(random, 1..=2), partitions, directory)
    }

    pub(crate) fn new(version: i16, mut partitions: Vec<(String, i32)>, directory: &str) -> Self {
        let topics = partitions.iter().map(|(name, partition)| AlterReplicaLogDirTopic {
            name: name.as_str().into(),
            partitions: vec![*partition],
            ..AlterReplicaLogDirTopic::default()
        });
        let directory = AlterReplicaLogDir {
            path: directory.into(),
            topics: topics.collect(),
            ..AlterReplicaLogDir::default()
        };
        let request = AlterReplicaLogDirsRequest { dirs: vec![directory], ..Default::default() };
        partitions.sort();
        Self { version, partitions, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each partition must have a result. Later fetches check the moved logs.
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<AlterReplicaLogDirsRequest>(bytes, self.version)?;
        let mut returned = Vec::new();
        for topic in &response.results {
            for partition in &topic.partitions {
                returned.push((topic.topic_name.to_string(), partition.partition_index));
                match partition.error_code {
                    ErrorCode::NONE => history.counts.moves += 1,
                    // The log is not yet created or open.
                    ErrorCode::REPLICA_NOT_AVAILABLE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                    code => tolerate(history, "AlterReplicaLogDirs", code)?,
                }
            }
        }
        returned.sort();
        ensure(returned == self.partitions, || {
            format!("AlterReplicaLogDirs for {:?} returned {returned:?}", self.partitions)
        })
    }
}
