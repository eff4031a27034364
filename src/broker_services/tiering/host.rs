//! The shard as the remote log manager sees it.

use std::path::PathBuf;

use base::{Now, Offset, PartitionIndex, ShardId, Token, TopicId};
use broker_replicas::context::Context;
use broker_replicas::replicas::{TierLogs, TierReplica};
use broker_replicas::topics::is_valid_name;
use bytes::Bytes;
use commitlog::NextSegment;
use io_api::{RemoteOperation, RemoteSegment};
use shard_messages::{LogDirectory, PartitionKey, TieringNotice};
use tiering::{
    Candidate, Key, Lineage, METADATA_TOPIC, PartitionId, Query, ReaderId, Record, Replica,
    Subscriptions, TieringHost, Update,
};

use super::barrier::Barrier;
use super::metadata_topic::MetadataTopic;
use super::{catalog_shard, notify};

pub(super) struct ShardHost<'a> {
    pub(super) cx: Context<'a>,
    pub(super) logs: TierLogs<'a>,
    pub(super) topic: &'a mut MetadataTopic,
    pub(super) barrier: &'a mut Barrier,
    pub(super) directories: &'a [LogDirectory],
}

impl TieringHost for ShardHost<'_> {
    fn now(&self) -> Now {
        self.cx.now
    }

    fn expiry_ms(&self) -> i64 {
        self.cx.expiry_guard().earliest_ms(self.cx.now)
    }

    fn replica(&self, key: Key) -> Option<Replica<'_>> {
        let TierReplica { log, is_leader, leader_epoch, replicated_log_start, policy } =
            self.logs.get(key_of(key))?;
        Some(Replica {
            policy,
            leader_epoch: (is_leader && log.is_tiered() && !policy.is_restoring)
                .then_some(leader_epoch),
            lineage: Lineage::new(log.leader_epochs(), log.written_end_offset()),
            is_first_epoch_certain: log.is_first_epoch_certain(),
            log_start: log.log_start_offset(),
            replicated_log_start,
            local_start: log.local_log_start_offset(),
            has_open_transaction: log.last_stable_offset() < log.high_watermark(),
        })
    }

    fn local_bytes_from(&self, key: Key, offset: Offset) -> u64 {
        self.logs.get(key_of(key)).map_or(0, |replica| replica.log.size_from(offset))
    }

    fn has_copy_lag(&self, key: Key) -> bool {
        self.logs.get(key_of(key)).is_some_and(|replica| replica.log.copy_lag().1 > 0)
    }

    fn set_uncopied_from(&mut self, key: Key, offset: Option<Offset>) {
        self.logs.set_uncopied_from(key_of(key), offset);
    }

    fn set_highest_remote_offset(&mut self, key: Key, offset: Option<Offset>) {
        self.logs.set_highest_remote_offset(key_of(key), offset);
    }

    fn set_last_expired_offset(&mut self, key: Key, offset: Option<Offset>) {
        self.logs.set_last_expired_remote_offset(key_of(key), offset);
    }

    fn raise_log_start(&mut self, key: Key, offset: Offset) {
        self.logs.raise_log_start(&mut self.cx, key_of(key), offset);
    }

    fn closed_segment(&mut self, key: Key, offset: Offset) -> Candidate {
        match self.logs.next_segment(&mut self.cx, key_of(key), offset) {
            NextSegment::None => Candidate::None,
            NextSegment::Loading => Candidate::Loading,
            NextSegment::Ready(segment) => {
                Candidate::Ready { start_offset: segment.base, upload: Box::new(segment.upload) }
            }
        }
    }

    fn suspect(&mut self, key: Key, offset: Offset) {
        self.logs.suspect(key_of(key), offset);
    }

    fn has_checked_epochs(&self, key: Key, offset: Offset) -> bool {
        self.logs.get(key_of(key)).is_some_and(|replica| replica.log.has_checked_epochs(offset))
    }

    fn check_epochs(&mut self, key: Key, offset: Offset) {
        self.logs.check_epochs(&mut self.cx, key_of(key), offset);
    }

    fn has_topic(&self, topic: TopicId) -> bool {
        self.cx.topic_name(topic).is_some()
    }

    fn was_deleted(&self, topic: TopicId) -> bool {
        self.cx.image.is_some_and(|image| image.was_topic_deleted(topic))
    }

    fn metadata_topic(&self) -> Result<TopicId, String> {
        self.topic.id(&self.cx)
    }

    fn leads_metadata(&self, partition: PartitionIndex) -> bool {
        let state = self.cx.topic_by_name(METADATA_TOPIC).and_then(|it| it.partition(partition));
        state.is_some_and(|state| state.leader == self.cx.setup.node)
    }

    fn is_orphaned(&self, partition: &PartitionId) -> bool {
        // The name comes from a record, and becomes part of the objects' names.
        let Some(image) = self.cx.image.filter(|_| is_valid_name(&partition.topic)) else {
            return false;
        };
        image.topic_name(partition.topic_id).is_none_or(|name| {
            !image.is_tiered(name)
                && image.is_topic_config_true(name, "remote.log.delete.on.disable")
        })
    }

    fn has_tiered_replica(&self, (topic, partition): Key) -> bool {
        self.cx.image.is_some_and(|image| {
            image.partition(topic, partition).is_some_and(|it| it.has_replica(self.cx.setup.node))
                && image.topic_name(topic).is_some_and(|name| image.is_tiered(name))
        })
    }

    fn image_offset(&self) -> Offset {
        self.cx.image.map_or(Offset(-1), |image| image.provenance().last_offset)
    }

    fn subscribe(&mut self, subscriptions: Subscriptions) {
        let to = catalog_shard(self.cx.setup);
        notify(&mut self.cx, to, TieringNotice::Subscriptions(subscriptions));
    }

    fn publish(&mut self, shard: ShardId, updates: Vec<Update>) {
        notify(&mut self.cx, shard, TieringNotice::Updates(updates));
    }

    fn read_metadata(&mut self, reader: ReaderId, query: Query) {
        match query {
            Query::Snapshot(position) => {
                let path = self.snapshot_path(reader.partition).map(|(path, _)| path);
                self.topic.read_snapshot(&mut self.cx, reader, path, position);
            }
            query => self.topic.read(&self.cx, reader, query),
        }
    }

    fn write(&mut self, task: Token, records: &[Record]) {
        let to = catalog_shard(self.cx.setup);
        notify(&mut self.cx, to, TieringNotice::Write(task, records.to_vec()));
    }

    fn store(&mut self, task: Token, segment: RemoteSegment, operation: RemoteOperation) {
        self.cx.effects.remote(task, segment, operation);
    }

    fn refresh_image(&mut self) {
        self.barrier.begin(&mut self.cx);
    }

    fn save_snapshot(&mut self, partition: PartitionIndex, content: Bytes) {
        let place = self.snapshot_path(partition).filter(|(_, it)| !it.space.is_full());
        let path = place.map(|(path, _)| path);
        self.topic.save_snapshot(&mut self.cx, path, content);
    }
}

impl ShardHost<'_> {
    /// The snapshot is in the first online log directory. Kafka ignores files there, but not
    /// directories.
    fn snapshot_path(&self, partition: PartitionIndex) -> Option<(PathBuf, &LogDirectory)> {
        let mut directories = self.cx.setup.log_directories.iter().zip(self.directories);
        let (setup, state) = directories.find(|(_, state)| state.offline.is_none())?;
        Some((setup.path.join(format!("remote-log-metadata-{partition}.cache")), state))
    }
}

pub(super) fn key_of((topic, partition): Key) -> PartitionKey {
    PartitionKey { topic, partition }
}
