//! The state that coordinators and partition leaders report. Clients choose the ids in it, so
//! those must be escaped for display.

use std::sync::Arc;

use base::{SortedMap, SortedSet};

/// A topic name and a partition index.
pub type PartitionId = (Arc<str>, i32);

/// The protocol by which a group assigns partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum GroupType {
    /// JoinGroup and SyncGroup, or commits without membership.
    #[default]
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

impl GroupType {
    /// Every type.
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// The name in ListGroups, in lower case.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A group of any type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The group id.
    pub id: String,
    /// The group type.
    pub kind: GroupType,
    /// For example `consumer` or `connect`. Empty if the group has never had members.
    pub protocol_type: String,
    /// The state, as ListGroups names it.
    pub state: String,
    /// Empty if the coordinator reports none.
    pub assignor: String,
    /// The current members.
    pub members: Vec<Member>,
    /// Omits partitions without a position.
    pub offsets: SortedMap<PartitionId, Position>,
    /// Why members or offsets are missing.
    pub error: Option<String>,
}

impl Group {
    /// The partitions that are assigned or have a position, sorted.
    pub fn partitions(&self) -> Vec<PartitionId> {
        SortedSet::from_iter(self.mentioned_partitions()).into_iter().cloned().collect()
    }

    /// The partitions with an offset or an owner, unsorted and with repetitions.
    pub fn mentioned_partitions(&self) -> impl Iterator<Item = &PartitionId> {
        self.offsets.keys().chain(self.members.iter().flat_map(|member| &member.assignment))
    }
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member id.
    pub id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The address from which it connected.
    pub host: String,
    /// Sorted. In a streams group, the source partitions of the active tasks.
    pub assignment: Vec<PartitionId>,
}

/// A group's progress in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The committed offset, or the start offset of a share partition.
    pub offset: i64,
    /// The broker's figure for a share partition, which omits acknowledged records (KIP-1226).
    pub share_lag: Option<u64>,
}

/// The offsets of a partition on its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOffsets {
    /// The log start offset.
    pub start: i64,
    /// The end of the log for `read_committed` consumers.
    pub last_stable: i64,
    /// The end of the log for other consumers.
    pub high_watermark: i64,
    /// The open transactions, lowest offset first.
    pub open: Vec<OpenProducer>,
    /// Whether the leader did not list them, for example without Read permission on the topic.
    pub is_open_unknown: bool,
}

impl LogOffsets {
    /// The number of offsets from `offset` to the high watermark that are still in the log.
    pub fn records_from(&self, offset: i64) -> u64 {
        self.high_watermark.saturating_sub(offset.max(self.start)).max(0).unsigned_abs()
    }

    /// The number of offsets that open transactions hide from `read_committed` consumers.
    pub fn unstable_records(&self) -> u64 {
        self.records_from(self.last_stable)
    }
}

/// A producer with an open transaction in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenProducer {
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of its last batch.
    pub producer_epoch: i32,
    /// The coordinator epoch of its last marker, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of the transaction.
    pub first_offset: i64,
    /// The timestamp of its last batch.
    pub last_timestamp_ms: i64,
}

/// The state of a transactional id on its coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The transactional id.
    pub id: String,
    /// The state, as ListTransactions names it.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// When the latest transaction began, in milliseconds since 1970.
    pub started_ms: Option<i64>,
    /// The partitions that still need a marker, sorted.
    pub partitions: Vec<PartitionId>,
}

impl Transaction {
    /// The time since the transaction began.
    pub fn age_ms(&self, now_ms: i64) -> Option<i64> {
        self.started_ms.map(|started| now_ms.saturating_sub(started).max(0))
    }
}

/// An effective config of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// The key.
    pub name: String,
    /// None if it is unset or sensitive.
    pub value: Option<String>,
    /// Where the value is set.
    pub source: &'static str,
    /// Whether the value is withheld.
    pub is_sensitive: bool,
}

/// Consecutive records of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordPage {
    /// The partition's offsets.
    pub log: LogOffsets,
    /// The offset at which the page starts.
    pub offset: i64,
    /// The offset at which the next page starts.
    pub next_offset: i64,
    /// Omits transaction markers.
    pub records: Vec<RecordPreview>,
}

/// A record, truncated for display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordPreview {
    /// The offset.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key, if any.
    pub key: Option<Excerpt>,
    /// None for a tombstone.
    pub value: Option<Excerpt>,
    /// The first headers.
    pub headers: Vec<(Excerpt, Option<Excerpt>)>,
    /// The number of all headers.
    pub header_count: usize,
    /// Whether it is below the last stable offset and its transaction was aborted.
    pub is_aborted: bool,
    /// The producer id of its transaction, if that is still open.
    pub open_producer_id: Option<i64>,
    /// Set in a placeholder for the rest of a batch: its last offset, and why it cannot be read.
    pub unreadable: Option<(i64, String)>,
}

/// The start of a byte string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excerpt {
    /// The first bytes.
    pub prefix: Vec<u8>,
    /// The length of the whole string.
    pub size_bytes: usize,
}
