//! What the [`RemoteLogManager`](crate::RemoteLogManager) needs from the shard that runs it.

use base::{Duration, LeaderEpoch, Now, Offset, PartitionIndex, ShardId, Token, TopicId};
use bytes::Bytes;
use io_api::{RemoteOperation, RemoteSegment, SegmentUpload, Tuning};

use crate::lineage::Lineage;
use crate::mirror::{Subscriptions, Update};
use crate::policy::Policy;
use crate::record::Record;
use crate::segment::{Key, PartitionId};

/// The shard's logs, its view of the cluster, and its I/O. Each request has exactly one outcome,
/// within a deadline, which the host passes to the manager later.
pub trait TieringHost {
    /// The time of this step.
    fn now(&self) -> Now;

    /// The time by which segments expire. It is earlier while the clock is in doubt.
    fn expiry_ms(&self) -> i64;

    /// A replica whose log is open.
    fn replica(&self, key: Key) -> Option<Replica<'_>>;
    /// The size of a replica's local segments that start at or after `offset`.
    fn local_bytes_from(&self, key: Key, offset: Offset) -> u64;
    /// Whether the replica has closed segments above the highest remote offset.
    fn has_copy_lag(&self, key: Key) -> bool;
    /// Lets local retention delete the segments that end at or below `offset`.
    fn set_highest_remote_offset(&mut self, key: Key, offset: Option<Offset>);
    /// Declares that the records from `offset` up to the local log start are in neither tier, so
    /// that the replica looks for them on the others.
    fn set_uncopied_from(&mut self, key: Key, offset: Option<Offset>);
    /// Sets the last offset that was copied before the log start passed all copies.
    fn set_last_expired_offset(&mut self, key: Key, offset: Option<Offset>);
    /// Moves the start of both tiers.
    fn raise_log_start(&mut self, key: Key, offset: Offset);
    /// The closed segment that contains `offset`.
    fn closed_segment(&mut self, key: Key, offset: Offset) -> Candidate;

    /// Has the local segment with `offset` checked, and repaired if it is damaged.
    fn suspect(&mut self, key: Key, offset: Offset);

    /// Whether the epochs of the local segment with `offset` were compared with its batches.
    fn has_checked_epochs(&self, key: Key, offset: Offset) -> bool;
    /// Compares that segment's epochs with its batches, and repairs the replica's lineage. The
    /// replica changes afterwards.
    fn check_epochs(&mut self, key: Key, offset: Offset);

    /// Whether the image has the topic.
    fn has_topic(&self, topic: TopicId) -> bool;
    /// Whether this broker has replayed the record that deleted the topic.
    fn was_deleted(&self, topic: TopicId) -> bool;
    /// The id of the metadata topic, or why it cannot be used.
    fn metadata_topic(&self) -> Result<TopicId, String>;
    /// Whether this broker leads a partition of the metadata topic.
    fn leads_metadata(&self, partition: PartitionIndex) -> bool;
    /// Whether the image lacks the topic, or asks for the deletion of its remote data.
    fn is_orphaned(&self, partition: &PartitionId) -> bool;
    /// Whether the image gives this broker a replica of the partition, and its topic is tiered.
    fn has_tiered_replica(&self, key: Key) -> bool;
    /// The offset of the image.
    fn image_offset(&self) -> Offset;

    /// Passes changes to the manager that has the node's catalog, in order.
    fn subscribe(&mut self, subscriptions: Subscriptions);
    /// Passes updates from the catalog to the manager of a shard, in order.
    fn publish(&mut self, shard: ShardId, updates: Vec<Update>);

    /// Reads from a partition of the metadata topic, or from its snapshot.
    fn read_metadata(&mut self, reader: ReaderId, query: Query);
    /// Appends records that share a partition of the metadata topic as one batch,
    /// with `acks=all` and without retries.
    fn write(&mut self, task: Token, records: &[Record]);
    /// Starts an operation on the store.
    fn store(&mut self, task: Token, segment: RemoteSegment, operation: RemoteOperation);
    /// Waits until the image has everything that the controller has committed so far.
    fn refresh_image(&mut self);
    /// Replaces the snapshot of a partition of the metadata topic.
    fn save_snapshot(&mut self, partition: PartitionIndex, content: Bytes);
}

/// The broker's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether this is the one shard of the node that reads the metadata topic.
    pub has_catalog: bool,
    /// The size of a turn's work.
    pub tuning: Tuning,
    /// The number of partitions of the metadata topic.
    pub metadata_partitions: i32,
    /// `remote.log.manager.task.interval.ms`.
    pub task_interval: Duration,
    /// The delay after a partition's first failed copy. It doubles with each further one.
    pub backoff_min: Duration,
    /// The limit of that delay.
    pub backoff_max: Duration,
    /// The fraction by which the delay varies.
    pub backoff_jitter: f64,
    /// The limit on the node's concurrent copies.
    pub copies_max: usize,
    /// The limit on the node's concurrent deletions.
    pub deletions_max: usize,
    /// The broker's copy quota in bytes a second.
    pub copy_rate: Option<f64>,
    /// `message.max.bytes`, which the metadata topic inherits.
    pub message_bytes_max: usize,
    /// `remote.log.metadata.custom.metadata.max.bytes`.
    pub custom_metadata_bytes_max: usize,
}

/// The state of a local replica.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    /// Its topic's configuration.
    pub policy: Policy,
    /// The leader epoch, if it leads a tiered partition.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Its epochs.
    pub lineage: Lineage<'a>,
    /// Whether no record can have an epoch below the first of them.
    pub is_first_epoch_certain: bool,
    /// The first offset of either tier.
    pub log_start: Offset,
    /// The lowest log start in the ISR. A deposed leader has no followers to raise it.
    pub replicated_log_start: Offset,
    /// The first offset on its disk, which is at least `log_start`.
    pub local_start: Offset,
    /// Whether the last stable offset is below the high watermark.
    pub has_open_transaction: bool,
}

/// The result of [`TieringHost::closed_segment`].
#[derive(Debug)]
pub enum Candidate {
    /// The segment is active, or ends above the last stable offset.
    None,
    /// Its files are being prepared.
    Loading,
    /// It can be copied.
    Ready {
        /// Its base offset.
        start_offset: Offset,
        /// Its content.
        upload: Box<SegmentUpload>,
    },
}

/// The reader of one partition of the metadata topic. It has at most one [`Query`] in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId {
    /// The id of the metadata topic.
    pub topic: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
}

/// A read of the metadata topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// Some bytes of the snapshot from this position; none at its end or if it does not exist.
    Snapshot(u64),
    /// The log start offset.
    Earliest,
    /// The high watermark, which is never below what an earlier leader has acknowledged.
    Latest,
    /// Batches from an offset, whose predecessor has this epoch.
    Fetch(Offset, LeaderEpoch),
}

/// The outcome of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// Batches, of which the last may be incomplete.
    Bytes(Bytes),
    /// The earliest or latest offset.
    Offset(Offset),
    /// The log does not have the fetch offset.
    OutOfRange,
    /// The log was truncated below the fetch offset.
    Diverged,
    /// Any other error.
    Failed(String),
}
