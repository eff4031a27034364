//! The sequence numbers of an idempotent producer (KIP-98), without I/O.
//!
//! A broker recognises a duplicate by its first and last sequence, so a failed batch is resent
//! with the same records. Retries wait for the partition's other responses, and go one at a time.

use std::collections::VecDeque;
use std::time::Duration;

use base::{Map, ProducerEpoch, ProducerId, SortedMap};

use crate::queues::Record;

/// A broker remembers this many batches per producer and partition.
const WINDOW_BATCHES: usize = 5;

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
    windows: Map<i32, Window>,
    /// By partition and base sequence.
    failed: SortedMap<(i32, i32), FailedBatch>,
}

pub(crate) struct FailedBatch {
    pub(crate) records: Vec<Record>,
    pub(crate) retry_at: Duration,
}

#[derive(Default)]
struct Window {
    next_sequence: i32,
    has_acknowledged: bool,
    /// Base sequences, from the oldest unacknowledged batch on. After a leader change, responses
    /// come from two connections and so in any order.
    batches: VecDeque<(i32, State)>,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    InFlight,
    Failed,
    Acknowledged,
}

impl Sequencer {
    pub(crate) fn new(producer: (ProducerId, ProducerEpoch)) -> Self {
        Self { producer, windows: Map::default(), failed: SortedMap::new() }
    }

    /// Whether a new batch may be sent. The first goes alone: a leader accepts any sequence from
    /// an unknown producer, so a second batch could overtake it.
    pub(crate) fn has_room(&self, partition: i32) -> bool {
        self.windows.get(&partition).is_none_or(|it| {
            it.has_acknowledged && it.batches.len() < WINDOW_BATCHES && !it.has(State::Failed)
        })
    }

    pub(crate) fn assign(&mut self, partition: i32, records: usize) -> Sequence {
        let window = self.windows.entry(partition).or_default();
        let (base, is_pipelined) = (window.next_sequence, !window.batches.is_empty());
        window.next_sequence = records::increment_sequence(base, records as i32);
        window.batches.push_back((base, State::InFlight));
        Sequence { producer: self.producer, base, is_pipelined }
    }

    pub(crate) fn acknowledge(&mut self, partition: i32, sequence: Sequence) {
        let window = self.set_state(partition, sequence.base, State::Acknowledged);
        window.has_acknowledged = true;
        while window.batches.pop_front_if(|(_, state)| *state == State::Acknowledged).is_some() {}
    }

    pub(crate) fn fail(&mut self, partition: i32, sequence: Sequence, batch: FailedBatch) {
        self.set_state(partition, sequence.base, State::Failed);
        self.failed.insert((partition, sequence.base), batch);
    }

    /// The oldest failed batch of each partition that has none in flight.
    pub(crate) fn retries(&self) -> impl Iterator<Item = (i32, &FailedBatch)> {
        self.failed.iter().filter_map(|(&(partition, base), batch)| {
            (self.windows[&partition].next_retry() == Some(base)).then_some((partition, batch))
        })
    }

    /// Puts a partition's entry of [`Self::retries`] in flight again.
    pub(crate) fn take_retry(&mut self, partition: i32) -> Option<(Sequence, Vec<Record>)> {
        let base = self.windows.get(&partition)?.next_retry()?;
        let batch = self.failed.remove(&(partition, base))?;
        self.set_state(partition, base, State::InFlight);
        Some((Sequence { producer: self.producer, base, is_pipelined: false }, batch.records))
    }

    /// All records that await a retry, with their partitions.
    pub(crate) fn failed_records(&self) -> impl Iterator<Item = (i32, &Record)> {
        self.failed.iter().flat_map(|(key, batch)| batch.records.iter().map(|it| (key.0, it)))
    }

    fn set_state(&mut self, partition: i32, base: i32, state: State) -> &mut Window {
        let window = self.windows.get_mut(&partition).expect("a sent batch has a window");
        let batch = window.batches.iter_mut().find(|(sequence, _)| *sequence == base);
        batch.expect("an unacknowledged batch is in its window").1 = state;
        window
    }
}

impl Window {
    fn has(&self, state: State) -> bool {
        self.batches.iter().any(|batch| batch.1 == state)
    }

    fn next_retry(&self) -> Option<i32> {
        self.batches.front().filter(|_| !self.has(State::InFlight)).map(|(base, _)| *base)
    }
}
