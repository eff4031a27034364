//! The quorum shard's periodic check of a data shard (decision 0088).

use std::sync::Arc;

use base::{Duration, Instant, NodeId, Offset, SortedMap};
use io_api::DiskStall;
use metadata::WeakWrites;
use protocol::deposition::Deposition;
use protocol::health::AckTime;
use protocol::replica_logs::PartitionId;

/// What the node as a whole knows.
#[derive(Clone, Debug, Default)]
pub struct HealthCheck {
    /// Whether the shard may act on its measurements.
    pub may_act: bool,
    /// Set while the node cannot learn of elections: the brokers that it does not hear from.
    pub isolated_from: Option<Vec<NodeId>>,
    /// Set if the controller has moved leaders of the node, and its metadata cannot show that.
    pub deposition: Option<Arc<Deposition>>,
    /// Whether the node is demoted and another shard is blocked, so that requests wait in vain.
    pub has_blocked_shard: bool,
    /// Whether the shard makes the clients that it refuses ask other brokers for metadata.
    pub dismisses_clients: bool,
    /// Whether its metadata log waits for the disk, so that it may soon ask to be fenced.
    pub is_stalled: bool,
    /// Whether it has been unable to learn of elections for a whole session.
    pub may_be_fenced: bool,
    /// Whether no controller has responded to it for seconds.
    pub lacks_controller: bool,
    /// The latest evidence that its leaders have not been replaced.
    pub confirmation: Confirmation,
}

/// Shows that a shard knows of all changes of leader up to some time (decision 0106).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Confirmation {
    /// That time.
    pub at: Instant,
    /// The metadata that the shard must have applied. `None` if no controller lists weak writes.
    pub offset: Option<Offset>,
}

/// A shard's measurements since the previous check.
#[derive(Debug, Default)]
pub struct ShardHealth {
    /// Whether its core is saturated.
    pub is_saturated: bool,
    /// How many of its partitions have received records from each leader.
    pub followed: SortedMap<NodeId, u32>,
    /// The listeners on which applications have sent requests.
    pub used_listeners: Vec<Arc<str>>,
    /// Whether it refuses writes to a partition that probably has another leader.
    pub has_abandoned: bool,
    /// What it has received and sent.
    pub traffic_bytes: u64,
    /// By the index of the log directory.
    pub directories: Vec<DirectoryWaits>,
    /// By how much the responses of its leaders are overdue.
    pub leaders: Vec<(NodeId, Duration)>,
    /// The acknowledgement times of its followers.
    pub followers: Vec<AckTime>,
    /// Its topics with `acks=0` or `acks=1`, if they have changed.
    pub weak_writes: Option<WeakWrites>,
    /// The led partitions of which it acknowledges only committed records.
    pub drained: Vec<PartitionId>,
}

/// What waits for one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct DirectoryWaits {
    /// For how long a replica has stored none of the records that it has.
    pub records: Duration,
    /// The driver's measurement.
    pub disk: DiskStall,
}

impl DirectoryWaits {
    /// Keeps the longer wait of each kind.
    pub fn merge(&mut self, other: Self) {
        self.records = self.records.max(other.records);
        self.disk.reads = self.disk.reads.max(other.disk.reads);
        self.disk.writes = self.disk.writes.max(other.disk.writes);
    }

    /// Shortens each wait to at most `limit`.
    pub fn limit(&mut self, limit: Duration) {
        for wait in [&mut self.records, &mut self.disk.reads, &mut self.disk.writes] {
            *wait = limit.min(*wait);
        }
    }
}

impl ShardHealth {
    /// Keeps the median for each peer, so that one partition or connection causes no finding.
    /// Synced partitions have their own, or the others could hide a slow disk.
    pub fn keep_medians(&mut self) {
        self.leaders = medians(&mut self.leaders, |it| it.0);
        self.followers = medians(&mut self.followers, |it| (it.node, it.directory, it.is_synced));
    }
}

fn medians<T: Copy + Ord, K: Ord>(samples: &mut [T], key: impl Fn(&T) -> K) -> Vec<T> {
    // There are few keys, so this takes linear time.
    samples.sort_unstable_by_key(&key);
    let groups = samples.chunk_by_mut(|a, b| key(a) == key(b));
    groups.map(|it| *it.select_nth_unstable(it.len() / 2).1).collect()
}
