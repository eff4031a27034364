//! The state of all brokers at about one moment.

use std::cmp::Reverse;

use base::{CompactSort, Duration, SortedMap};

use crate::findings::Finding;
use crate::health::LogDir;
use crate::lag::{Cause, GroupLag};
use crate::model::{Group, LogOffsets, PartitionId, Transaction};
use crate::tiers::{CopyStatus, Tiers};
use crate::traffic::Traffic;
use crate::usage::Usage;

/// The result of querying every broker once. State that no broker reported is absent.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// When the partitions were read, in milliseconds since 1970.
    pub time_ms: i64,
    /// The time that the rates cover. None in a first snapshot.
    pub rate_window: Option<Duration>,
    /// Every registered broker.
    pub brokers: Vec<BrokerStatus>,
    /// The voters that are down or behind. None if the quorum was not described.
    pub lagging_voters: Option<Vec<i32>>,
    /// As in [`crate::Nodes::clock_skews`].
    pub clock_skews: SortedMap<i32, i64>,
    /// By group id.
    pub groups: SortedMap<String, Coordinated<Group>>,
    /// Their ids in the order of [`Snapshot::rank_groups`].
    pub ranked_groups: Vec<String>,
    /// The open transactions, by producer id.
    pub transactions: SortedMap<i64, Coordinated<Transaction>>,
    /// The partitions whose leaders reported their offsets.
    pub partitions: SortedMap<PartitionId, PartitionState>,
    /// The out-of-sync replicas of partitions that are being reassigned, by partition and broker.
    pub incoming: SortedMap<(PartitionId, i32), IncomingReplica>,
    /// By broker. Only Corelane brokers with an admin listener count it.
    pub traffic: SortedMap<i32, Traffic>,
    /// The sizes and the last use of topics.
    pub usage: Usage,
}

/// A replica that is catching up.
#[derive(Clone, Debug, Default)]
pub struct IncomingReplica {
    /// Its size.
    pub size_bytes: u64,
    /// The free space of its log directory.
    pub usable_bytes: Option<u64>,
    /// How much smaller it is than the leader's log.
    pub backlog_bytes: Option<u64>,
    /// The least backlog in the snapshots so far.
    pub backlog_bytes_min: Option<u64>,
    /// The time since that was reached.
    pub without_progress: Duration,
}

impl IncomingReplica {
    /// Whether the backlog is known not to fit.
    pub fn lacks_space(&self) -> bool {
        self.usable_bytes.zip(self.backlog_bytes).is_some_and(|(usable, backlog)| usable < backlog)
    }
}

/// How a broker contributed to a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerStatus {
    /// The node id.
    pub id: i32,
    /// False if it is fenced, or has no listener that this node can use.
    pub was_queried: bool,
    /// Whether it responded to every request, even if with error codes.
    pub responded: bool,
    /// The first reason why some of its state is missing.
    pub error: Option<String>,
    /// Empty if it has not reported them.
    pub directories: Vec<LogDir>,
    /// Its default of `min.insync.replicas`, if it was asked.
    pub min_isr: Option<usize>,
    /// Its software, such as `0.5.0` or `Kafka-4.4`.
    pub release: Option<String>,
}

/// A group or transaction, and the broker that reported it.
#[derive(Clone, Debug)]
pub struct Coordinated<T> {
    /// The node id.
    pub coordinator: i32,
    /// The group or transaction.
    pub state: T,
}

/// A partition on its leader.
#[derive(Clone, Debug, Default)]
pub struct PartitionState {
    /// The offsets.
    pub log: LogOffsets,
    /// The size of the leader's log.
    pub size_bytes: Option<u64>,
    /// The growth during [`Snapshot::rate_window`].
    pub rate: Option<Rate>,
    /// None unless it is tiered.
    pub tiers: Option<Tiers>,
}

/// The growth of a log per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// Offsets, which include transaction markers.
    pub records: f64,
    /// Bytes as stored. While segments are deleted, an estimate from the mean record size.
    pub bytes: Option<f64>,
}

impl Snapshot {
    /// Sorts the groups by lag. Blocked ones come first, because their lag can be small beside that
    /// of busy ones.
    pub fn rank_groups(&mut self) {
        let blocks = |it: &Finding<'_>| it.cause == Cause::OpenTransaction && !it.is_routine;
        let mut ranked = Vec::from_iter(self.groups.iter().map(|(id, group)| {
            let (lag, has_members) = (self.lag(&group.state), !group.state.members.is_empty());
            (Reverse((has_members && self.findings(&lag).iter().any(blocks), lag.known)), id)
        }));
        ranked.compact_sort();
        self.ranked_groups = ranked.into_iter().map(|(_, id)| id.clone()).collect();
    }

    /// Compares the incoming replicas with their leaders.
    pub fn measure_backlogs(&mut self) {
        for ((id, _), replica) in &mut self.incoming {
            let leader_bytes = self.partitions.get(id).and_then(|it| it.size_bytes);
            replica.backlog_bytes = leader_bytes.map(|it| it.saturating_sub(replica.size_bytes));
            replica.backlog_bytes_min = replica.backlog_bytes;
        }
    }

    /// Derives the rates and the progress of moves from a snapshot that was taken `window` earlier.
    pub fn measure_rates(&mut self, earlier: &Self, window: Duration) {
        self.rate_window = Some(window);
        Traffic::keep_past(&mut self.traffic, &earlier.traffic, self.time_ms);
        for (id, partition) in &mut self.partitions {
            let before = earlier.partitions.get(id);
            partition.rate = before.and_then(|it| partition.rate_since(it, window.as_secs_f64()));
        }
        for (key, replica) in &mut self.incoming {
            if let Some(before) = earlier.incoming.get(key)
                && before
                    .backlog_bytes_min
                    .is_some_and(|least| replica.backlog_bytes >= Some(least))
            {
                replica.backlog_bytes_min = before.backlog_bytes_min;
                replica.without_progress = before.without_progress + window;
            }
        }
    }

    /// The lag of a group.
    pub fn lag<'a>(&'a self, group: &'a Group) -> GroupLag<'a> {
        group.lag(|id| Some(&self.partitions.get(id)?.log))
    }

    /// The causes of a lag.
    pub fn findings(&self, lag: &GroupLag<'_>) -> Vec<Finding<'_>> {
        lag.findings(|producer| Some(&self.transactions.get(&producer)?.state), self.time_ms)
    }

    /// The transaction that holds a partition's last stable offset.
    pub fn blocking_transaction(&self, id: &PartitionId) -> Option<&Transaction> {
        let producer = self.partitions.get(id)?.log.open.first()?;
        let transaction = &self.transactions.get(&producer.producer_id)?.state;
        transaction.partitions.binary_search(id).is_ok().then_some(transaction)
    }
}

impl PartitionState {
    /// None unless it is tiered and Corelane leads it.
    pub fn copy_status(&self) -> Option<&CopyStatus> {
        self.tiers.as_ref()?.status.as_ref()
    }

    fn local_start(&self) -> i64 {
        self.tiers.as_ref().map_or(self.log.start, |tiers| tiers.local_start)
    }

    /// None if the log was truncated or its topic recreated.
    fn rate_since(&self, earlier: &Self, seconds: f64) -> Option<Rate> {
        let appended = self.log.high_watermark.checked_sub(earlier.log.high_watermark)?;
        let records = u64::try_from(appended).ok()? as f64;
        let start = self.local_start();
        let bytes = self.size_bytes.zip(earlier.size_bytes).map(|(size, before)| {
            match size.checked_sub(before).filter(|_| start == earlier.local_start()) {
                Some(growth) => growth as f64,
                None => records * size as f64 / self.log.records_from(start).max(1) as f64,
            }
        });
        Some(Rate { records: records / seconds, bytes: bytes.map(|bytes| bytes / seconds) })
    }
}
