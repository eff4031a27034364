//! The sequence numbers of an idempotent producer (KIP-98), without I/O.
//!
//! A broker recognises a duplicate by its first and last sequence, so a failed batch is resent
//! with the same records. Retries wait for the partition's other responses, and go one at a time.

use std::time::Duration;

use base::{Map, ProducerEpoch, ProducerId, SortedMap};
use client::BatchWindow;

use crate::queues::Record;

/// The producer fields of a batch header.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Sequence {
    pub(crate) producer: (ProducerId, ProducerEpoch),
    pub(crate) base: i32,
    /// An earlier batch was unacknowledged at the send. If that one fails, this one is rejected
    /// with OUT_OF_ORDER_SEQUENCE_NUMBER although no record was lost.
    pub(crate) is_pipelined: bool,
}

pub(crate) struct Sequencer {
    producer: (ProducerId, ProducerEpoch),
    partitions: Map<i32, Partition>,
    /// By partition and base sequence.
    failed: SortedMap<(i32, i32), FailedBatch>,
}

pub(crate) struct FailedBatch {
    pub(crate) records: Vec<Record>,
    pub(crate) retry_at: Duration,
}

#[derive(Default)]
struct Partition {
    next_sequence: i32,
    window: BatchWindow,
}

impl Sequencer {
    pub(crate) fn new(producer: (ProducerId, ProducerEpoch)) -> Self {
        Self { producer, partitions: Map::default(), failed: SortedMap::new() }
    }

    /// Whether a new batch may be sent.
    pub(crate) fn has_room(&self, partition: i32) -> bool {
        self.partitions.get(&partition).is_none_or(|it| it.window.has_room())
    }

    pub(crate) fn assign(&mut self, partition: i32, records: usize) -> Sequence {
        let Partition { next_sequence, window } = self.partitions.entry(partition).or_default();
        let (base, is_pipelined) = (*next_sequence, !window.is_empty());
        *next_sequence = records::increment_sequence(base, records as i32);
        window.push(base);
        Sequence { producer: self.producer, base, is_pipelined }
    }

    pub(crate) fn acknowledge(&mut self, partition: i32, sequence: Sequence) {
        self.window(partition).acknowledge(sequence.base);
    }

    pub(crate) fn fail(&mut self, partition: i32, sequence: Sequence, batch: FailedBatch) {
        self.window(partition).fail(sequence.base);
        self.failed.insert((partition, sequence.base), batch);
    }

    /// The oldest failed batch of each partition that has none in flight.
    pub(crate) fn retries(&self) -> impl Iterator<Item = (i32, &FailedBatch)> {
        self.failed.iter().filter_map(|(&(partition, base), batch)| {
            let next = self.partitions[&partition].window.next_retry();
            (next == Some(base)).then_some((partition, batch))
        })
    }

    /// Puts a partition's entry of [`Self::retries`] in flight again.
    pub(crate) fn take_retry(&mut self, partition: i32) -> Option<(Sequence, Vec<Record>)> {
        let base = self.partitions.get(&partition)?.window.next_retry()?;
        let batch = self.failed.remove(&(partition, base))?;
        self.window(partition).retry(base);
        Some((Sequence { producer: self.producer, base, is_pipelined: false }, batch.records))
    }

    /// All records that await a retry, with their partitions.
    pub(crate) fn failed_records(&self) -> impl Iterator<Item = (i32, &Record)> {
        self.failed.iter().flat_map(|(key, batch)| batch.records.iter().map(|it| (key.0, it)))
    }

    fn window(&mut self, partition: i32) -> &mut BatchWindow {
        &mut self.partitions.get_mut(&partition).expect("a sent batch has a window").window
    }
}
