//! The report of a data shard.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use base::{
    Duration, NodeId, Offset, PartitionIndex, ProducerId, ShardId, SortedMap, SortedSet, TopicId,
    TopicPartition,
};
use metadata::SharedMap;
use protocol::Str;

use crate::summable::summable;
use crate::{Idleness, QuotaReport, ServerReport, TieringReport};

/// The state of one data shard. Its lists are bounded, and what they omit is counted.
#[derive(Clone, Debug, Default)]
pub struct DataReport {
    /// The shard.
    pub shard: ShardId,
    /// When the report was completed, in milliseconds since 1970.
    pub wall_ms: i64,
    /// The shard's stage. [`crate::NodeReport::broker_state`] gives the broker's.
    pub state: BrokerState,
    /// What it is busy with.
    pub load: ShardLoad,
    /// Its connections and requests.
    pub server: ServerReport,
    /// On the primary shard, the node's clients that use the most of their quotas.
    pub quotas: Vec<QuotaReport>,
    /// Those beyond the limit of that list.
    pub quotas_omitted: u64,
    /// The connections on which followers fetch from it.
    pub followers: Vec<FollowerConnection>,
    /// Traffic by topic. Several shards can report the same topic.
    pub topics: SharedMap<TopicId, TopicReport>,
    /// Their sum, with the traffic of deleted and unknown topics and of those beyond the limit.
    pub all_topics: TopicCounters,
    /// Counts over all of its replicas, listed or not.
    pub replicas: ReplicaCounts,
    /// Who fills the partitions that it leads with producer ids.
    pub producer_ids: crate::ProducerIdUsage,
    /// Its replicas whose logs are open.
    pub partitions: Vec<PartitionReport>,
    /// Its share sessions and the share partitions that it leads.
    pub share_partitions: SharePartitionsReport,
    /// The share partitions that it leads, up to a limit. Those that are idle come last.
    pub led_share_partitions: VecDeque<LedSharePartition>,
    /// Share partitions beyond the limit of that list.
    pub led_share_partitions_omitted: u64,
    /// Its partitions of `__consumer_offsets`.
    pub group_coordinators: CoordinatorCounts,
    /// Its partitions of `__share_group_state`.
    pub share_coordinators: CoordinatorCounts,
    /// Its partitions of `__transaction_state`.
    pub transaction_coordinators: CoordinatorCounts,
    /// The groups that it coordinates.
    pub groups: Groups,
    /// What its group coordinators have done, including those that have moved away.
    pub group_counters: GroupCounters,
    /// The transactions that it coordinates.
    pub transactions: Transactions,
    /// Its share coordinators.
    pub share_state: ShareStateCounts,
    /// The share partitions whose state they store.
    pub share_offsets: ShareOffsets,
    /// The dead letters of its share partitions.
    pub dead_letters: DeadLetterCounts,
    /// The node's log directories. Every shard reports all of them.
    pub log_dirs: Vec<LogDirReport>,
    /// Its disk work in each of them.
    pub disks: Vec<DiskWork>,
    /// How far its cleaner is behind.
    pub compaction: CompactionBacklog,
    /// None without `remote.log.storage.system.enable`.
    pub tiering: Option<TieringReport>,
}

/// The maxima over the compacted logs of a shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionBacklog {
    /// The dirty fraction of a log's cleanable bytes, from 0 to 1.
    pub dirty_ratio: f64,
    /// The time by which a rolled segment has exceeded `max.compaction.lag.ms`.
    pub delay: Duration,
    /// The time for which a log has been due, including that of its running compaction.
    pub wait: Duration,
}

/// One connection of a follower, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct FollowerConnection {
    /// The follower.
    pub node: NodeId,
    /// The recent time from a response to the Fetch that confirms it, once that is known.
    pub round_trip: Option<Duration>,
    /// The records that were sent and not confirmed.
    pub bytes_in_flight: u64,
    /// Whether records are sent without waiting for the previous confirmation.
    pub is_streaming: bool,
}

/// What a shard is busy with, and what has moved for that reason.
#[derive(Clone, Debug, Default)]
pub struct ShardLoad {
    /// Its busiest partitions in about the last second, in descending order.
    pub hottest: Vec<BusyPartition>,
    /// Counts the partitions that have moved to it.
    pub partition_moves: u64,
    /// Counts the connections that it was asked to give to a less busy shard.
    pub connection_moves: u64,
    /// Its batches that other shards were asked to validate.
    pub delegations: Delegations,
}

/// Counts the batches that a shard has given to others for validation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delegations {
    /// Those whose result it has used.
    pub completed: u64,
    /// Those that it has taken back from a shard that made no progress.
    pub timed_out: u64,
}

/// A partition's estimated part of its shard's busy time.
#[derive(Clone, Debug)]
pub struct BusyPartition {
    /// The partition.
    pub name: TopicPartition,
    /// As a share of one core.
    pub busy: f32,
}

/// Share consumption on one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionsReport {
    /// The share sessions of its connections.
    pub sessions: u64,
    /// The partitions in those sessions.
    pub session_partitions: u64,
    /// The share partitions that it has in memory.
    pub partitions: u64,
    /// Fetches that wait for records of those.
    pub waiting_fetches: u64,
    /// The records between their start offsets and the last offsets that were delivered.
    pub in_flight_records: u64,
    /// Counts acknowledged records, indexed by the code of the acknowledge type.
    pub acknowledgements: [u64; 5],
    /// Counts records whose acquisition lock has expired.
    pub expired_locks: u64,
    /// Counts reads and writes that the share coordinator has not completed.
    pub state_failures: u64,
}

/// A share partition in the memory of its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedSharePartition {
    /// The group id. A client chose it.
    pub group: Arc<str>,
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The records between its start offset and the last offset that was delivered.
    pub in_flight_records: u64,
    /// Counts records whose acquisition lock has expired since it was loaded.
    pub expired_locks: u64,
}

impl LedSharePartition {
    /// Whether its metrics are all zero.
    pub fn is_idle(&self) -> bool {
        self.in_flight_records == 0 && self.expired_locks == 0
    }
}

/// Kafka's `BrokerState`. The discriminant is the value of its metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerState {
    /// It is loading the metadata and its log directories.
    #[default]
    Starting = 1,
    /// It is opening its logs and waits to be unfenced.
    Recovery = 2,
    /// It serves clients.
    Running = 3,
    /// It waits for the controller to move its leaderships.
    PendingControlledShutdown = 6,
    /// It is closing its logs.
    ShuttingDown = 7,
}

/// The traffic of one topic on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicReport {
    /// Its name.
    pub name: Arc<str>,
    /// Its counters.
    pub counters: TopicCounters,
    /// When it last had traffic, in milliseconds since 1970, or 0.
    pub used_ms: i64,
}

summable! {
    /// Kafka's `BrokerTopicMetrics`. As there, a request counts once per partition, and one of a
    /// share group once per topic.
    TopicCounters {
        /// Records appended as the leader.
        messages_in,
        /// Bytes appended as the leader.
        bytes_in,
        /// Bytes of records sent to consumers.
        bytes_out,
        /// Bytes appended as a follower.
        replication_bytes_in,
        /// Bytes of records sent to followers.
        replication_bytes_out,
        /// Partitions of Produce requests.
        produce_requests,
        /// Those that got an error.
        failed_produce_requests,
        /// Partitions of Fetch responses.
        fetch_requests,
        /// Those that got an error.
        failed_fetch_requests,
        /// ShareFetch requests.
        share_fetch_requests,
        /// Those in which a partition got an error.
        failed_share_fetch_requests,
        /// ShareFetch and ShareAcknowledge requests that acknowledge records.
        share_acknowledgement_requests,
        /// Those in which the acknowledgements of a partition failed.
        failed_share_acknowledgement_requests,
    }
}

summable! {
    /// The led partitions of an internal topic, by the state of their coordinators.
    CoordinatorCounts {
        /// The log is being replayed.
        loading,
        /// Requests are handled.
        active,
        /// The load has failed and will be retried.
        failed,
    }
}

summable! {
    /// Kafka's `ReplicaManager` metrics. The last two are counters, the others gauges.
    ReplicaCounts {
        /// Hosted replicas.
        partitions,
        /// Those that lead.
        leaders,
        /// Leaders whose ISR is smaller than their replica set.
        under_replicated,
        /// Leaders whose ISR has exactly `min.insync.replicas` members.
        at_min_isr,
        /// Leaders whose ISR has fewer.
        under_min_isr,
        /// Replicas in a failed log directory.
        offline,
        /// Replicas with corrupt or missing records.
        damaged,
        /// Times that an intact replica was found damaged.
        damages,
        /// Missing offsets that no replica could supply.
        lost_offsets,
        /// Records that followers have truncated, and that may have been acknowledged.
        truncated_records,
        /// The size of all logs.
        size_bytes,
        /// Times that the ISR of a led partition became smaller.
        isr_shrinks,
        /// Times that it became larger.
        isr_expands,
        /// The unexpired producer ids of all logs.
        producer_ids,
        /// An estimate of their memory.
        producer_bytes,
        /// The node's budget for that. Only the primary shard reports it.
        producer_bytes_max,
        /// Producers that the node has expired to stay within it, likewise.
        producers_expired_early,
        /// Batches of new producers that were refused at a partition's limit.
        producer_refusals,
        /// Leaders with a transaction that should have timed out.
        late_transactions,
    }
}

summable! {
    /// The counters of Kafka's `group-coordinator-metrics`. They include writes that later fail.
    GroupCounters {
        /// Assignments that the leaders of classic groups have sent.
        classic_rebalances,
        /// New epochs of consumer groups.
        consumer_rebalances,
        /// New epochs of share groups.
        share_rebalances,
        /// New epochs of streams groups.
        streams_rebalances,
        /// Offsets written, in transactions too.
        offset_commits,
        /// Offsets that have outlived their retention.
        offset_expirations,
        /// Offsets that OffsetDelete has removed.
        offset_deletions,
    }
}

/// One hosted replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReport {
    /// Which partition.
    pub name: TopicPartition,
    /// Whether it leads.
    pub is_leader: bool,
    /// On the leader, the replicas without those that a reassignment is adding; otherwise 0.
    pub replicas: u16,
    /// On the leader, the size of the ISR; otherwise 0.
    pub in_sync_replicas: u16,
    /// The effective `min.insync.replicas`.
    pub min_in_sync_replicas: u16,
    /// The log start offset.
    pub start_offset: Offset,
    /// The log end offset.
    pub end_offset: Offset,
    /// The high watermark. A follower's trails the leader's by one fetch.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The size of its segments.
    pub size_bytes: u64,
}

/// The groups of a shard's coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    /// The groups, up to a limit.
    pub listed: Vec<GroupReport>,
    /// Groups beyond the limit.
    pub omitted: u64,
    /// The number of groups by type and state, listed or not.
    pub counts: SortedMap<(&'static str, &'static str), u64>,
    /// The number of committed offsets, listed or not.
    pub offsets: u64,
    /// The number of committed offsets in `listed`.
    pub offsets_listed: usize,
    /// The number of share groups' partitions in `listed`.
    pub share_partitions_listed: usize,
    /// The offsets of listed groups that did not fit. Such a group lists none.
    pub offsets_omitted: u64,
    /// The indexes of the listed groups without members. The last one gives way first.
    pub idle_groups: SortedSet<(Idleness, usize)>,
    /// Those of them that list offsets, and those that list share partitions.
    pub idle_offsets: [SortedSet<(Idleness, usize)>; 2],
}

/// One group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// The group id. A client chose it.
    pub id: Str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// Its state, as ListGroups names it.
    pub state: &'static str,
    /// Its number of members.
    pub members: u32,
    /// Without members, the time since its last commit. Flink, for one, only commits.
    pub idleness: Idleness,
    /// Its offsets, topic by topic. Those of a share group only name its partitions and are -1,
    /// because its positions are [`ShareOffset`]s.
    pub offsets: Vec<CommittedOffset>,
}

impl GroupReport {
    /// Whether it is a share group.
    pub fn is_share(&self) -> bool {
        self.kind == "share"
    }
}

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic's name.
    pub topic: Str,
    /// The partition.
    pub partition: PartitionIndex,
    /// The next offset that the group reads.
    pub offset: Offset,
}

/// The share coordinators of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareStateCounts {
    /// Share partitions with state.
    pub partitions: u64,
    /// Writes of a share partition's state that were received since the start.
    pub writes: u64,
}

/// The positions that a shard's share coordinators store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareOffsets {
    /// The share partitions, up to a limit.
    pub listed: Vec<ShareOffset>,
    /// Share partitions beyond the limit.
    pub omitted: u64,
}

/// A share group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// The group id. A client chose it.
    pub group: Str,
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The start offset plus the records after it that are acknowledged or archived; -1 if unknown.
    pub progress: Offset,
    /// The time since its leader last read or wrote the state.
    pub idleness: Idleness,
}

/// The dead letters of a shard since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterCounts {
    /// Records replicated in dead-letter topics.
    pub written: u64,
    /// Records that were given up.
    pub failed: u64,
}

/// The transactions of a shard's coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    /// Known transactional ids.
    pub ids: u64,
    /// Transactions that are ongoing or wait for their markers.
    pub open: u64,
    /// The oldest of them, oldest first.
    pub oldest: Vec<OpenTransaction>,
}

/// A transaction that has begun and not completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The transactional id. A client chose it.
    pub id: Str,
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its state, as ListTransactions names it.
    pub state: &'static str,
    /// When it began, in milliseconds since 1970.
    pub started_ms: i64,
    /// Its timeout.
    pub timeout_ms: i32,
    /// The number of its partitions.
    pub partitions: u32,
}

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReport {
    /// Its entry in `log.dirs`.
    pub path: PathBuf,
    /// Whether it is usable.
    pub is_online: bool,
    /// Whether it takes no records for lack of space.
    pub is_full: bool,
}

summable! {
    /// The work in one log directory. Only shard 0 reports what is measured for the whole node.
    DiskWork {
        /// The recent rate of appends.
        write_bytes_per_second,
        /// Appended bytes that are not written back.
        dirty_bytes,
        /// The dirty bytes at which appends wait.
        dirty_limit_bytes,
        /// Completed write-backs.
        write_backs,
        /// Time in write-backs.
        write_back_micros,
        /// Completed syncs of files and directories.
        syncs,
        /// Time in syncs.
        sync_micros,
        /// Logs whose appends wait for the disk.
        blocked_logs,
        /// Time with such logs, summed over the shards.
        blocked_micros,
        /// Time in which the disk had a lasting queue.
        saturated_micros,
        /// Logs that wait to seal or delete a segment.
        deferred_seals,
        /// Logs that wait to be created.
        deferred_creations,
        /// Bytes of active segments that a recovery would validate.
        unverified_bytes,
        /// Logs that are being compacted.
        compactions_running,
        /// Completed compactions.
        compactions,
        /// Logs that are due for compaction, including those that are being compacted.
        compactions_due,
        /// Their dirty bytes.
        compaction_backlog_bytes,
        /// Logs whose compaction stops at a corrupt segment.
        uncleanable_logs,
        /// Bytes of deleted files that are being freed.
        pending_removal_bytes,
        /// Files of truncated committed records.
        set_aside_files,
        /// Their size.
        set_aside_bytes,
    }
}
