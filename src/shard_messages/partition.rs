//! Requests from a connection's home shard to the shard that owns a partition, and their results.

use std::net::IpAddr;
use std::sync::Arc;

use base::{
    Instant, LeaderEpoch, NodeId, Offset, Principal, ProducerEpoch, ProducerId, ShardId, Token,
    TopicPartition,
};
use bytes::Bytes;
use io_api::SocketId;
use protocol::{ErrorCode, Str};
use telemetry::AppendTimes;

use crate::{PartitionKey, Parts, Readiness, Tally};

/// One owner's part of a Produce request.
#[derive(Debug)]
pub struct AppendRequest {
    /// One entry per partition, in request order.
    pub partitions: Vec<AppendPartition>,
}

/// Which replicas must have a batch before its writer is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAcks {
    /// `acks=0`.
    None,
    /// `acks=1`.
    Leader,
    /// `acks=all`.
    All,
}

/// One partition of an [`AppendRequest`].
#[derive(Clone, Debug)]
pub struct AppendPartition {
    /// The partition.
    pub key: PartitionKey,
    /// The client's batch, not yet validated: a slice of the receive buffer.
    pub records: Bytes,
    /// The request's `acks`.
    pub acks: RequiredAcks,
    /// Set if the request has a transactional id.
    pub transaction: Option<Arc<Transaction>>,
    /// Set only for a first sequence, so that other batches copy nothing.
    pub origin: Option<Box<ProducerOrigin>>,
}

/// The client of a producer that may be new to a partition.
#[derive(Clone, Debug)]
pub struct ProducerOrigin {
    /// Its authenticated identity.
    pub principal: Principal,
    /// Empty if it has none.
    pub client_id: Str,
    /// Its address.
    pub host: IpAddr,
}

/// The transaction of a Produce request (KIP-890).
#[derive(Debug)]
pub struct Transaction {
    /// The transactional id.
    pub id: Str,
    /// Whether the leader adds the partition to the transaction, instead of only verifying it.
    pub is_v2: bool,
    /// Whether the client knows TRANSACTION_ABORTABLE.
    pub supports_abortable: bool,
}

/// The reply to an [`AppendRequest`], sent once every partition has met its flush policy and acks.
#[derive(Debug)]
pub struct AppendResult {
    /// One entry per partition, in request order.
    pub partitions: Vec<Appended>,
    /// Where the time went. None without partitions.
    pub times: Option<AppendTimes>,
}

/// The result of an append to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The partition's error code.
    pub error: ErrorCode,
    /// The offset of the first record; −1 with an error.
    pub base_offset: Offset,
    /// The broker's timestamp; −1 unless the topic uses LogAppendTime.
    pub log_append_time_ms: i64,
    /// The log start offset; −1 with an error.
    pub log_start_offset: Offset,
    /// Boxed, because a result is moved often and rarely has any.
    pub details: Option<Box<AppendErrorDetails>>,
}

/// The details of a failed append that a client receives besides the error code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendErrorDetails {
    /// The error message.
    pub message: String,
    /// The invalid records: index in the batch, and error message.
    pub record_errors: Vec<(i32, String)>,
}

impl Appended {
    /// A failed append.
    pub fn rejected(error: ErrorCode, message: Option<String>) -> Self {
        let details = |message| Box::new(AppendErrorDetails { message, record_errors: Vec::new() });
        Self {
            error,
            base_offset: Offset(-1),
            log_append_time_ms: -1,
            log_start_offset: Offset(-1),
            details: message.map(details),
        }
    }
}

/// One owner's part of a full Fetch request.
#[derive(Clone, Debug)]
pub struct FetchParams {
    /// One entry per partition, in request order.
    pub partitions: Box<[FetchPartition]>,
    /// How to read.
    pub mode: FetchMode,
    /// Why the owner reads.
    pub cause: ReadCause,
    /// Set if the request waits when there is too little data.
    pub delay: Option<FetchDelay>,
}

/// Why an owner reads the partitions of a Fetch. Only an arrival shows that a follower is alive, so
/// a reread that is taken for one could return a stopped follower to the ISR.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadCause {
    /// The request has just been received. The owner records a follower's positions.
    Arrival,
    /// The request is read again, after a wake-up, a timeout or a response of its stream.
    #[default]
    Reread,
}

/// The fields of a Fetch request that apply to all its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchMode {
    /// The byte limit of the response.
    pub bytes_max: u32,
    /// Whether reads stop at the last stable offset.
    pub read_committed: bool,
    /// Set for a replica fetch, which reads to the log end and reports the follower's progress.
    pub follower: Option<Follower>,
    /// Which replicas may serve the request.
    pub source: FetchSource,
}

impl FetchMode {
    /// Whether it reads for a client, and not for a follower or a repair.
    #[inline]
    pub fn is_consumer(&self) -> bool {
        self.follower.is_none() && self.source != FetchSource::Repair
    }

    /// Whether the two differ at most in their byte limits, which decide nothing about a partition
    /// without new records.
    #[inline]
    pub fn has_same_reader(&self, other: &Self) -> bool {
        let Self { bytes_max: _, read_committed, follower, source } = self;
        (read_committed, follower, source)
            == (&other.read_committed, &other.follower, &other.source)
    }
}

/// Which replicas may serve a fetch (KIP-392).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FetchSource {
    /// Only the leader.
    #[default]
    Leader,
    /// The leader or a follower.
    AnyReplica,
    /// The leader or a follower, for a broker that repairs its own replica.
    Repair,
    /// Any replica, but the leader redirects the consumer to a follower in its rack.
    Nearest(Arc<ClientLocation>),
}

/// Where a consumer is.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientLocation {
    /// Its `client.rack`.
    pub rack: Str,
    /// The listener that it uses.
    pub listener: Str,
}

/// A broker that fetches as a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// Its broker id.
    pub node: NodeId,
    /// Its broker epoch, or −1.
    pub broker_epoch: i64,
    /// Whether a new high watermark completes its fetch, because it may have consumers.
    pub awaits_high_watermark: bool,
}

/// One partition of a [`FetchParams`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition.
    pub key: PartitionKey,
    /// The fetch offset.
    pub offset: Offset,
    /// Where the read starts. In a stream, the records from `offset` to here are in flight.
    pub next_send_offset: Offset,
    /// The partition's byte limit. The first batch of a response may exceed it.
    pub bytes_max: u32,
    /// The client's current leader epoch, or −1.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the fetcher's last record, or −1.
    pub last_epoch: LeaderEpoch,
    /// The log start offset of a follower.
    pub log_start: Offset,
    /// The high watermark of a follower; `i64::MAX` if the request has none.
    pub high_watermark: Offset,
}

/// Parks a fetch in the owner's purgatory. The owner sends one [`PartitionUpdate`] when there is
/// enough data.
#[derive(Clone, Debug)]
pub struct FetchDelay {
    /// The pending request on the home shard.
    pub request: Token,
    /// Its connection. A connection has at most one delayed fetch.
    pub connection: SocketId,
    /// Set if it waits for more than one byte.
    pub tally: Option<Tally>,
    /// The deadline.
    pub until: Instant,
}

impl FetchDelay {
    /// The request's minimum bytes.
    pub fn bytes_min(&self) -> u32 {
        self.tally.as_ref().map_or(1, Tally::bytes_min)
    }
}

/// The data that completes a [`FetchDelay`].
#[derive(Debug)]
pub struct PartitionUpdate {
    /// The pending request on the home shard.
    pub request: Token,
    /// One entry per partition, in request order.
    pub partitions: Vec<Fetched>,
}

/// The result of a read from one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition's error code.
    pub error: ErrorCode,
    /// The high watermark; −1 with most errors.
    pub high_watermark: Offset,
    /// The last stable offset; −1 with most errors.
    pub last_stable_offset: Offset,
    /// The log start offset; −1 with most errors.
    pub log_start_offset: Offset,
    /// The batches. The last one may be incomplete.
    pub parts: Parts,
    /// The size of `parts`.
    pub bytes: u32,
    /// The offset after the records of a local read, or −1 if it is not known.
    pub next_offset: Offset,
    /// What counts towards the request's minimum bytes: the backlog up to the byte limit, even if
    /// whole batches do not fill it.
    pub readiness: Readiness,
    /// A prefix of this size contains at least the first batch.
    pub first_batch_bytes: u32,
    /// Whether the first batch exceeds the read's byte limit. Each owner may return one such batch,
    /// but a response may only begin with one.
    pub exceeds_limit: bool,
    /// Whether the offset is in remote storage, so that a later read may return more.
    pub is_remote: bool,
    /// Set if any of them applies.
    pub details: Option<Box<FetchedDetails>>,
}

/// What few results have. It is kept apart, because results are moved several times.
#[derive(Debug, Default)]
pub struct FetchedDetails {
    /// For `read_committed`: the producer and first offset of each aborted transaction in `parts`.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// The last common epoch and its end offset, if the fetcher's log has diverged.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The follower that the consumer should read from instead. There are no records then.
    pub preferred_replica: Option<NodeId>,
}

impl Fetched {
    /// A success without records or offsets.
    #[inline]
    pub fn empty() -> Self {
        Self { readiness: Readiness::NONE, ..Self::rejected(ErrorCode::NONE) }
    }

    /// A success that only sends the consumer to another replica.
    pub fn redirected(to: NodeId) -> Self {
        let details = FetchedDetails { preferred_replica: Some(to), ..FetchedDetails::default() };
        Self { details: Some(Box::new(details)), ..Self::empty() }
    }

    /// A partition that cannot be read.
    #[inline]
    pub fn rejected(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: Offset(-1),
            last_stable_offset: Offset(-1),
            log_start_offset: Offset(-1),
            parts: Parts::None,
            bytes: 0,
            next_offset: Offset(-1),
            readiness: Readiness::IMMEDIATE,
            first_batch_bytes: 0,
            exceeds_limit: false,
            is_remote: false,
            details: None,
        }
    }

    /// See [`FetchedDetails::aborted`].
    pub fn aborted(&self) -> &[(ProducerId, Offset)] {
        self.details.as_ref().map_or(&[], |it| &it.aborted)
    }

    /// Sets the aborted transactions of its records.
    pub fn set_aborted(&mut self, aborted: impl Iterator<Item = (ProducerId, Offset)>) {
        let aborted = Vec::from_iter(aborted);
        if !aborted.is_empty() && self.bytes > 0 {
            self.details.get_or_insert_default().aborted = aborted;
        }
    }

    /// See [`FetchedDetails::diverging`].
    #[inline]
    pub fn diverging(&self) -> Option<(LeaderEpoch, Offset)> {
        self.details.as_ref()?.diverging
    }

    /// See [`FetchedDetails::preferred_replica`].
    pub fn preferred_replica(&self) -> Option<NodeId> {
        self.details.as_ref()?.preferred_replica
    }

    /// Truncates the records to `bytes_max`, or drops them if the first batch would not fit.
    #[inline]
    pub fn truncate(&mut self, bytes_max: u32) {
        if self.bytes > bytes_max {
            self.truncate_parts(bytes_max);
        }
    }

    fn truncate_parts(&mut self, bytes_max: u32) {
        self.bytes = if self.first_batch_bytes <= bytes_max { bytes_max } else { 0 };
        self.next_offset = Offset(-1);
        if self.bytes == 0 {
            self.details = None;
        }
        let mut left = self.bytes as usize;
        let mut parts = Vec::from(std::mem::take(&mut self.parts));
        parts.retain_mut(|part| {
            part.truncate(left);
            left -= part.len();
            !part.is_empty()
        });
        self.parts = parts.into();
    }
}

macro_rules! operations {
    ($($name:ident => $output:ty,)*) => {
        /// An operation on one partition. [`crate::typed`] pairs each with its output.
        #[derive(Clone, Debug)]
        pub enum Operation {
            $(#[doc = concat!("See [`", stringify!($name), "`].")] $name($name),)*
        }

        /// The output of an [`Operation`] that has succeeded.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum OperationOutput {
            $(#[doc = concat!("See [`", stringify!($name), "`].")] $name($output),)*
        }

        $(impl From<$name> for Operation {
            fn from(operation: $name) -> Self {
                Self::$name(operation)
            }
        })*
    };
}

operations! {
    ListOffset => FoundOffset,
    FindEpochEnd => EpochEnd,
    DeleteRecords => Offset,
    DescribeProducers => Vec<ActiveProducer>,
    WriteMarker => (),
    VerifyLog => (),
}

/// Appends a commit or abort marker. It completes when the ISR has the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteMarker {
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Commit or abort.
    pub is_commit: bool,
    /// The transaction's version; 0 if the sender does not say.
    pub transaction_version: i8,
}

impl WriteMarker {
    /// Whether the marker's epoch is above that of the transaction's records (KIP-890).
    pub fn has_bumped_epoch(&self) -> bool {
        self.transaction_version >= 2
    }
}

/// Finds an offset by timestamp (ListOffsets).
#[derive(Clone, Copy, Debug)]
pub struct ListOffset {
    /// The client's current leader epoch, or −1.
    pub leader_epoch: LeaderEpoch,
    /// Milliseconds since 1970, or one of the negative special values of ListOffsets.
    pub timestamp: i64,
    /// Whether "latest" means the last stable offset.
    pub read_committed: bool,
    /// Whether "latest" means the log end offset.
    pub is_follower: bool,
}

/// The output of [`ListOffset`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp; −1 for the earliest and latest offsets.
    pub timestamp: i64,
    /// The record's leader epoch, or −1.
    pub leader_epoch: LeaderEpoch,
}

impl FoundOffset {
    /// No record matches.
    pub const NONE: Self =
        Self { offset: Offset(-1), timestamp: -1, leader_epoch: LeaderEpoch::NONE };
}

/// Finds the end offset of a leader epoch (OffsetForLeaderEpoch).
#[derive(Clone, Copy, Debug)]
pub struct FindEpochEnd {
    /// The client's current leader epoch, or −1.
    pub current_epoch: LeaderEpoch,
    /// The requested epoch.
    pub epoch: LeaderEpoch,
}

/// The output of [`FindEpochEnd`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch up to the requested one, or −1.
    pub epoch: LeaderEpoch,
    /// The offset after its last record, or −1.
    pub end_offset: Offset,
}

/// Advances the log start offset. Returns the low watermark once the live replicas have followed.
#[derive(Clone, Copy, Debug)]
pub struct DeleteRecords {
    /// The new log start offset; −1 for the high watermark.
    pub before: Offset,
}

/// Lists the partition's producers, in no particular order.
#[derive(Clone, Copy, Debug)]
pub struct DescribeProducers;

/// Starts a check of a replica's log.
#[derive(Clone, Copy, Debug)]
pub struct VerifyLog {
    /// The offset that a follower could not copy. `None` selects all segments.
    pub offset: Option<Offset>,
}

/// The state of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its latest epoch, or −1.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of its last record, −1 for none in this epoch.
    pub last_sequence: i32,
    /// The timestamp of its last batch or marker, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that ended its last transaction, −1 for none.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// One log of a DescribeLogDirs response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSize {
    /// The partition.
    pub key: PartitionKey,
    /// The index of its log directory.
    pub directory: u16,
    /// Bytes of its segments.
    pub size_bytes: u64,
    /// The time of its newest record, or since which it is empty, in milliseconds since 1970.
    pub last_change_ms: Option<i64>,
    /// When its shard opened it.
    pub opened_at: base::Instant,
    /// The lag of a future replica; −1 if the current log is offline.
    pub offset_lag: i64,
    /// Whether it is a future replica.
    pub is_future: bool,
    /// Whether records are corrupt or missing.
    pub is_damaged: bool,
    /// Whether segments wait for a check.
    pub is_checking: bool,
    /// Set on the leader of a tiered partition.
    pub tiering: Option<Box<telemetry::TieredPartition>>,
}

/// One replica of AlterReplicaLogDirs. Every data shard gets it, because any of them may create a
/// partition that does not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    /// The partition.
    pub partition: TopicPartition,
    /// Its key and the owner, which replies; `None` if it has no owner yet.
    pub owned: Option<(PartitionKey, ShardId)>,
    /// The index of the target log directory.
    pub directory: u16,
}

/// A partition that another broker leads.
#[derive(Debug)]
pub struct RemotePartition {
    /// Its leader.
    pub broker: base::NodeId,
    /// The topic's name.
    pub topic: protocol::Str,
    /// The partition's index.
    pub index: i32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use io_api::Part;
    use io_api::{FileRef, FileSlice};

    fn fetched(first_batch_bytes: u32) -> Fetched {
        let file = FileRef::new("/data/t-0/0.log");
        let parts = vec![
            Part::Bytes(Bytes::from_static(&[1; 10])),
            Part::File(FileSlice { file, position: 7, length: 20 }),
            Part::Bytes(Bytes::from_static(&[2; 5])),
        ];
        Fetched { parts: parts.into(), bytes: 35, first_batch_bytes, ..Fetched::empty() }
    }

    #[test]
    fn truncation_never_splits_the_first_batch() {
        for (bytes_max, expected) in [
            (99, vec![10, 20, 5]),
            (35, vec![10, 20, 5]),
            (34, vec![10, 20, 4]),
            (30, vec![10, 20]),
            (12, vec![10, 2]),
            (10, vec![10]),
            (9, vec![]),
            (0, vec![]),
        ] {
            let mut fetched = fetched(10);
            fetched.truncate(bytes_max);
            let lengths: Vec<usize> = fetched.parts.iter().map(Part::len).collect();
            assert_eq!(lengths, expected, "{bytes_max}");
            assert_eq!(fetched.bytes as usize, lengths.iter().sum(), "{bytes_max}");
        }
    }
}
