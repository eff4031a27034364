//! The state of a client's idempotent producer.
//!
//! Like Kafka's producer, it has at most five batches in flight per partition, and after an error
//! or a disconnect retries from the first unacknowledged one. It gets a new producer id if the
//! broker has lost its state.

use std::collections::{BTreeMap, VecDeque};

use base::Random;
use bytes::Bytes;

use crate::checkers::watermark::Floor;
use crate::history::PartitionHistory;
use crate::ids::{BatchId, PowerCycle, TopicPartition};

/// The limit per partition.
const IN_FLIGHT_MAX: usize = 5;
/// Separates the sender numbers of producers from connection numbers.
const SENDER_BASE: u64 = 1 << 40;

/// A batch that is not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) batch: BatchId,
    /// A retry sends the same bytes.
    pub(crate) bytes: Bytes,
    /// From the first attempt.
    pub(crate) floor: Floor,
}

#[derive(Clone, Debug)]
pub(crate) struct PartitionQueue {
    /// The sequence of the next new record.
    pub(crate) next_sequence: i32,
    pub(crate) newest: Option<BatchId>,
    pending: VecDeque<Pending>,
    /// How many pending batches were sent since the last failure.
    sent: usize,
    in_flight: usize,
    /// If set, all pending batches are retried once none is in flight.
    has_failed: bool,
    /// The power cycle of the last acknowledgement.
    acknowledged_in: Option<PowerCycle>,
}

#[derive(Clone, Debug)]
pub(crate) struct Producer {
    client: usize,
    pub(crate) id: Option<i64>,
    /// How often the producer id was replaced.
    generation: u64,
    /// The connection of the pending InitProducerId.
    init_connection: Option<u64>,
    connection: u64,
    queues: BTreeMap<TopicPartition, PartitionQueue>,
}

#[derive(Debug)]
pub(crate) enum Next {
    InitProducerId,
    Retry(Pending),
    New,
    Wait,
}

/// The explanation of an OUT_OF_ORDER_SEQUENCE_NUMBER error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceError {
    /// An earlier batch has failed, or the batch has an old producer id.
    Expected,
    /// A power loss may have lost acknowledged batches.
    StateLost,
    /// A bug in the broker.
    Unexplained,
}

impl PartitionQueue {
    fn new(random: &mut Random) -> Self {
        // Half of the partitions exercise sequence wraparound.
        let near_end = i32::MAX - random.below(40) as i32;
        Self {
            next_sequence: if random.chance(50) { 0 } else { near_end },
            newest: None,
            pending: VecDeque::new(),
            sent: 0,
            in_flight: 0,
            has_failed: false,
            acknowledged_in: None,
        }
    }

    fn restart(&mut self) {
        (self.sent, self.in_flight, self.has_failed) = (0, 0, false);
    }
}

impl Producer {
    pub(crate) fn new(client: usize) -> Self {
        let queues = BTreeMap::new();
        Self { client, id: None, generation: 0, init_connection: None, connection: 0, queues }
    }

    /// Replaces the connection number in the history, because order holds across connections.
    pub(crate) fn sender(&self) -> u64 {
        SENDER_BASE + self.generation * 1_000 + self.client as u64
    }

    pub(crate) fn queue(&mut self, random: &mut Random, tp: TopicPartition) -> &mut PartitionQueue {
        self.queues.entry(tp).or_insert_with(|| PartitionQueue::new(random))
    }

    /// Chooses the next request for a partition. The caller must send it.
    pub(crate) fn next(
        &mut self,
        random: &mut Random,
        connection: u64,
        tp: TopicPartition,
        cycle: PowerCycle,
    ) -> Next {
        if self.connection != connection {
            self.connection = connection;
            self.queues.values_mut().for_each(PartitionQueue::restart);
        }
        if self.id.is_none() {
            if self.init_connection == Some(connection) {
                return Next::Wait;
            }
            self.init_connection = Some(connection);
            return Next::InitProducerId;
        }
        let queue = self.queue(random, tp);
        if queue.has_failed && queue.in_flight == 0 {
            queue.restart();
        }
        // A broker accepts any sequence from an unknown producer, so a second batch could overtake
        // the first.
        let is_known = queue.acknowledged_in == Some(cycle);
        let room = if is_known { IN_FLIGHT_MAX } else { 1 };
        if queue.has_failed || queue.in_flight >= room {
            return Next::Wait;
        }
        if let Some(pending) = queue.pending.get(queue.sent) {
            (queue.sent, queue.in_flight) = (queue.sent + 1, queue.in_flight + 1);
            return Next::Retry(pending.clone());
        }
        if queue.pending.len() < room { Next::New } else { Next::Wait }
    }

    pub(crate) fn sent(&mut self, tp: TopicPartition, pending: Pending) {
        let queue = self.queues.get_mut(&tp).expect("the partition has a queue");
        queue.newest = Some(pending.batch);
        queue.pending.push_back(pending);
        (queue.sent, queue.in_flight) = (queue.sent + 1, queue.in_flight + 1);
    }

    pub(crate) fn on_initialized(&mut self, id: Option<i64>) {
        self.init_connection = None;
        self.id = id;
    }

    /// Returns whether the batch was the oldest pending one, as it must be.
    pub(crate) fn acknowledged(
        &mut self,
        id: i64,
        tp: TopicPartition,
        batch: BatchId,
        cycle: PowerCycle,
    ) -> bool {
        let Some(queue) = self.queue_of(id, tp) else { return true };
        queue.in_flight -= 1;
        queue.acknowledged_in = Some(cycle);
        let is_oldest = queue.pending.front().is_some_and(|oldest| oldest.batch == batch);
        if is_oldest {
            queue.pending.pop_front();
            queue.sent -= 1;
        }
        is_oldest
    }

    /// Handles a retriable error.
    pub(crate) fn on_rejected(&mut self, id: i64, tp: TopicPartition) {
        if let Some(queue) = self.queue_of(id, tp) {
            queue.in_flight -= 1;
            queue.has_failed = true;
        }
    }

    /// Handles OUT_OF_ORDER_SEQUENCE_NUMBER.
    pub(crate) fn out_of_order(
        &mut self,
        id: i64,
        tp: TopicPartition,
        batch: BatchId,
        cycle: PowerCycle,
        partition: &PartitionHistory,
    ) -> SequenceError {
        let Some(queue) = self.queue_of(id, tp) else { return SequenceError::Expected };
        queue.in_flight -= 1;
        if queue.pending.front().is_some_and(|oldest| oldest.batch != batch) {
            queue.has_failed = true;
            return SequenceError::Expected;
        }
        let predates_power_loss = queue.acknowledged_in.is_some_and(|known| known != cycle);
        let may_be_lost = predates_power_loss && !partition.is_synced;
        if !may_be_lost {
            return SequenceError::Unexplained;
        }
        // The outcome of the pending batches stays unknown.
        self.id = None;
        self.generation += 1;
        self.queues.clear();
        SequenceError::StateLost
    }

    fn queue_of(&mut self, id: i64, tp: TopicPartition) -> Option<&mut PartitionQueue> {
        if self.id == Some(id) { self.queues.get_mut(&tp) } else { None }
    }
}
