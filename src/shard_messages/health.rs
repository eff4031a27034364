//! The quorum shard's periodic check of a data shard (decision 0088).

use std::sync::Arc;

use base::{CompactSort, Duration, NodeId};
use protocol::deposition::Deposition;
use protocol::health::AckTime;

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
    /// Whether the shard closes the connections of its clients, so that they ask other brokers.
    pub disconnects_clients: bool,
}

/// A shard's measurements since the previous check.
#[derive(Debug, Default)]
pub struct ShardHealth {
    /// Whether its core has no idle time.
    pub is_saturated: bool,
    /// Whether it refuses writes to a partition that probably has another leader.
    pub has_abandoned: bool,
    /// What it has received and sent.
    pub traffic_bytes: u64,
    /// For how long each log directory has made no progress, by its index.
    pub stalls: Vec<Duration>,
    /// By how much the responses of its leaders are overdue.
    pub leaders: Vec<(NodeId, Duration)>,
    /// The acknowledgement times of its followers.
    pub followers: Vec<AckTime>,
}

impl ShardHealth {
    /// Keeps the median for each peer, so that one partition or connection causes no finding.
    pub fn keep_medians(&mut self) {
        self.leaders = medians(&mut self.leaders, |it| it.0);
        self.followers = medians(&mut self.followers, |it| (it.node, it.directory));
    }
}

/// The order of the samples must begin with `key`.
fn medians<T: Copy + Ord, K: Eq>(samples: &mut [T], key: impl Fn(&T) -> K) -> Vec<T> {
    samples.compact_sort();
    samples.chunk_by(|a, b| key(a) == key(b)).map(|it| it[it.len() / 2]).collect()
}
