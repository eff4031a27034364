//! The state of a node at one moment.

use std::sync::Arc;

use base::{
    CompactSort, Duration, NodeId, Offset, PartitionIndex, ShardId, SortedMap, TopicPartition,
};
use config::ProcessRoles;
use ring::digest::{SHA256, digest};
use telemetry::{GroupReport, NodeReport, OpenTransaction, PartitionReport};

/// Longer ids are shortened. A client may choose up to 32 KiB, and labels repeat in every series.
const ID_BYTES_MAX: usize = 200;

/// A share group's positions by topic and partition.
pub(crate) type SharePositions<'a> = SortedMap<(&'a str, PartitionIndex), Offset>;

/// What does not change while a node runs.
#[derive(Clone, Debug)]
pub struct Identity {
    /// `node.id`.
    pub node_id: NodeId,
    /// The cluster's id.
    pub cluster_id: String,
    /// `process.roles`.
    pub roles: ProcessRoles,
    /// The release of Corelane.
    pub version: &'static str,
    /// The abbreviated commit of the build, or `unknown`.
    pub commit: &'static str,
    /// The Cargo features of the build, separated by commas.
    pub features: &'static str,
    /// When the node started, in milliseconds since 1970.
    pub started_ms: i64,
    /// `min.insync.replicas` in its properties file.
    pub min_isr: usize,
}

/// The latest reports of a node's shards, and the counters of its threads.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Which node.
    pub identity: Arc<Identity>,
    /// When the sample was taken, in milliseconds since 1970.
    pub wall_ms: i64,
    /// When the sample was taken on the monotonic clock, since the start.
    pub uptime: Duration,
    /// The reports.
    pub node: NodeReport,
    /// By shard id, the time since its report or else since the start. Empty before the start.
    pub report_ages: Vec<Duration>,
    /// The threads that run shards.
    pub threads: Vec<Thread>,
}

/// The cumulative counters of one thread.
#[derive(Clone, Debug, Default)]
pub struct Thread {
    /// Its name, which includes its CPU.
    pub name: String,
    /// Its shard. Unlike the name, it is unique.
    pub shard: ShardId,
    /// Time spent in turns.
    pub busy: Duration,
    /// Turns that took 50 ms or more.
    pub stalls: u64,
    /// The time of those turns.
    pub stalled: Duration,
    /// Times that records had to be read from the disk before they were sent.
    pub cold_reads: u64,
    /// Times that such a read was postponed in favour of producers.
    pub cold_reads_postponed: u64,
}

impl Sample {
    /// Whether every shard has published a report.
    pub(crate) fn is_complete(&self) -> bool {
        self.node.quorum.is_some() && self.report_ages.len() == self.node.data.len() + 1
    }

    /// Whether the thread runs a data shard, and not the quorum shard.
    pub(crate) fn serves_data(&self, thread: &Thread) -> bool {
        usize::from(thread.shard.0) + 1 < self.report_ages.len()
    }

    /// The coordinated groups by id. Two shards can briefly report the same one.
    pub(crate) fn groups(&self) -> SortedMap<&str, &GroupReport> {
        let groups = self.node.data.iter().flat_map(|shard| &shard.groups.listed);
        groups.map(|group| (&*group.id, group)).collect::<SortedMap<_, _>>()
    }

    /// The positions that this node's share coordinators store, by group.
    pub(crate) fn share_positions(&self) -> SortedMap<&str, SharePositions<'_>> {
        let mut groups = SortedMap::<&str, SharePositions<'_>>::new();
        for it in self.node.data.iter().flat_map(|shard| &shard.share_offsets.listed) {
            if let Some(topic) = self.node.image().and_then(|image| image.topic_name(it.topic)) {
                groups.entry(&it.group).or_default().insert((topic, it.partition), it.progress);
            }
        }
        groups
    }

    /// The hosted replicas by name.
    pub(crate) fn replicas(&self) -> SortedMap<&TopicPartition, &PartitionReport> {
        self.node.partitions().map(|replica| (&replica.name, replica)).collect::<SortedMap<_, _>>()
    }

    /// The listed open transactions with their ages, oldest first.
    pub(crate) fn open_transactions(&self) -> Vec<(Duration, &OpenTransaction)> {
        let all = self.node.data.iter().flat_map(|shard| &shard.transactions.oldest);
        let age = |started_ms: i64| base::millis(self.wall_ms.saturating_sub(started_ms).max(0));
        let mut open: Vec<_> = all.map(|it| (age(it.started_ms), it)).collect();
        open.compact_sort_by_key(|(_, transaction)| transaction.started_ms);
        open
    }
}

/// A client's id as it is shown: unchanged, unless it is long or has control characters. Then it
/// gets a hash, so that different ids stay different.
pub(crate) fn shown(id: &str) -> String {
    let kept = &id[..id.floor_char_boundary(ID_BYTES_MAX)];
    let kept = kept.replace(char::is_control, "\u{fffd}");
    if kept == id {
        return kept;
    }
    let hash = digest(&SHA256, id.as_bytes());
    let hash = hash.as_ref().iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    format!("{kept}…{hash:016x}")
}
