//! The counters, histograms and state snapshots behind metrics and the console (decision 0032).
//!
//! Each shard counts in its own memory and periodically publishes an immutable [`DataReport`] or
//! [`QuorumReport`]. A reader on another thread combines the latest ones in a [`NodeReport`].
//! Counters and histograms are cumulative since the start of the process.
//!
//! Depends on: `base`, `protocol`, `metadata`, `hdrhistogram`. Deliberately absent: clocks, shared
//! counters, metric names and exposition formats.

mod balancer;
mod data;
mod idleness;
mod latency;
mod node;
mod producer_ids;
mod quorum;
mod quotas;
mod requests;
mod schedule;
mod summable;
#[cfg(test)]
mod tests;
mod tiering;
mod traffic;

pub use balancer::{BalancerReport, MoveReport};
pub use data::{
    BrokerState, BusyPartition, CommittedOffset, CompactionBacklog, CoordinatorCounts, DataReport,
    DeadLetterCounts, Delegations, DiskWork, FollowerConnection, GroupCounters, GroupReport,
    Groups, LedSharePartition, LogDirReport, OpenTransaction, PartitionReport, ReplicaCounts,
    ShardLoad, ShareOffset, ShareOffsets, SharePartitionsReport, ShareStateCounts, TopicCounters,
    TopicReport, Transactions,
};
pub use idleness::Idleness;
pub use latency::Latency;
pub use node::{ClusterCounts, NodeReport};
pub use producer_ids::ProducerIdUsage;
pub use quorum::{ControllerReport, QuorumReport, RaftReport, ReplicaProgress};
pub use quotas::QuotaReport;
pub use requests::{
    ApiReport, AppendTimes, ListenerReport, MemoryReport, ServerReport, SlowRequest, Stage,
    StageTimes,
};
pub use schedule::Schedule;
pub use tiering::{
    CopyDelay, RemoteCounters, RemoteReads, RemoteSizes, RemoteTimes, StoreFailure, StoreHealth,
    TieredPartition, TieringReport,
};
pub use traffic::{TRAFFIC_INTERVAL_MS, TrafficCounters, TrafficHistory, TrafficSample};

use base::Duration;

/// How often a shard publishes its report, even when it is idle.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
