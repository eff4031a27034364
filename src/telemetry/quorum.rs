//! The report of the quorum shard.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset};
use metadata::Image;

use crate::{BalancerReport, ServerReport};

/// The state of the quorum shard, which every node has.
#[derive(Clone, Debug, Default)]
pub struct QuorumReport {
    /// When the report was made, in milliseconds since 1970.
    pub wall_ms: i64,
    /// The committed metadata. None until the log is loaded.
    pub image: Option<Arc<Image>>,
    /// Its replica of the metadata log. None until the log is open.
    pub raft: Option<RaftReport>,
    /// None unless the node has the controller role.
    pub controller: Option<ControllerReport>,
    /// None unless it is the active controller, with continuous balancing enabled.
    pub balancer: Option<BalancerReport>,
    /// Whether its metadata log has stopped, for lack of space or on a hung disk.
    pub is_metadata_stalled: bool,
    /// Whether its wall clock disagrees with those of other nodes.
    pub clock_disagrees: bool,
    /// How far its wall clock is ahead of the cluster's time.
    pub clock_skew_ms: i64,
    /// Whether the node's broker has been in all of its ISRs since it was last unfenced.
    pub has_rejoined_isrs: bool,
    /// The controller listeners.
    pub server: ServerReport,
}

/// Kafka's `raft-metrics`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftReport {
    /// `leader`, `follower`, `observer`, `candidate`, `unattached` or `resigned`.
    pub state: &'static str,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Whether this node leads, or has heard from the leader within the fetch timeout.
    pub has_live_leader: bool,
    /// The current epoch.
    pub epoch: LeaderEpoch,
    /// Whom it voted for in this epoch.
    pub vote: Option<NodeId>,
    /// The high watermark, if it is known.
    pub high_watermark: Option<Offset>,
    /// The log end offset.
    pub log_end_offset: Offset,
    /// The epoch of the last record.
    pub log_end_epoch: LeaderEpoch,
    /// The voter set.
    pub voters: Vec<NodeId>,
    /// On the leader, the progress of voters and observers; otherwise empty.
    pub progress: Vec<ReplicaProgress>,
}

/// One replica of the metadata log, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// Its node.
    pub id: NodeId,
    /// Whether it votes.
    pub is_voter: bool,
    /// Its log end offset, once it has fetched.
    pub log_end_offset: Option<Offset>,
    /// Its last fetch, in milliseconds since 1970.
    pub last_fetch_ms: Option<i64>,
}

/// What the metadata does not show of a controller. See [`crate::ClusterCounts`] for the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControllerReport {
    /// Whether it is the active controller.
    pub is_active: bool,
    /// Unclean leader elections that it made while it was active.
    pub unclean_elections: u64,
}
