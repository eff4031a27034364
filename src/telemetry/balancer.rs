//! Reassignments and the continuous balancer, on the active controller.

use std::sync::Arc;

use base::TopicPartition;

/// The state of the continuous balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerReport {
    /// The name of its state in metrics and JSON, such as `balanced`, `moving` or `blocked`.
    pub state: &'static str,
    /// Why it waits, or why no plan exists.
    pub reason: Option<Arc<str>>,
    /// Planned moves that have not begun.
    pub queued_moves: u64,
    /// Its moves in progress.
    pub moves: Vec<MoveReport>,
    /// Counts the moves that it has begun.
    pub started_moves: u64,
    /// Counts those that have completed.
    pub completed_moves: u64,
}

/// A reassignment that the balancer has begun. The metadata has its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveReport {
    /// Which partition.
    pub name: TopicPartition,
    /// The name of the reason why it makes no progress.
    pub stall: Option<&'static str>,
}
