//! The state of all brokers at about one moment.

use base::{Duration, SortedMap};

use crate::findings::Finding;
use crate::lag::GroupLag;
use crate::model::{Group, LogOffsets, PartitionId, Transaction};

/// The result of querying every broker once. State that no broker reported is absent.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// When the partitions were read, in milliseconds since 1970.
    pub time_ms: i64,
    /// The time that the rates cover. None in a first snapshot.
    pub rate_window: Option<Duration>,
    /// Every registered broker.
    pub brokers: Vec<BrokerStatus>,
    /// By group id.
    pub groups: SortedMap<String, Coordinated<Group>>,
    /// The open transactions, by producer id.
    pub transactions: SortedMap<i64, Coordinated<Transaction>>,
    /// The partitions whose leaders reported their offsets.
    pub partitions: SortedMap<PartitionId, PartitionState>,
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
    /// Derives the rates from a snapshot that was taken `window` earlier.
    pub fn measure_rates(&mut self, earlier: &Self, window: Duration) {
        self.rate_window = Some(window);
        for (id, partition) in &mut self.partitions {
            let before = earlier.partitions.get(id);
            partition.rate = before.and_then(|it| partition.rate_since(it, window.as_secs_f64()));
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
    /// None if the log was truncated or its topic recreated.
    fn rate_since(&self, earlier: &Self, seconds: f64) -> Option<Rate> {
        let appended = self.log.high_watermark.checked_sub(earlier.log.high_watermark)?;
        let records = u64::try_from(appended).ok()? as f64;
        let bytes = self.size_bytes.zip(earlier.size_bytes).map(|(size, before)| {
            match size.checked_sub(before).filter(|_| self.log.start == earlier.log.start) {
                Some(growth) => growth as f64,
                None => records * size as f64 / self.log.records_from(0).max(1) as f64,
            }
        });
        Some(Rate { records: records / seconds, bytes: bytes.map(|bytes| bytes / seconds) })
    }
}
