//! One producer (`ProducerStateEntry`, `ProducerAppendInfo`).

use base::wire::{DecodeError, Reader};
use base::{Offset, ProducerEpoch, ProducerId};
use bytes::{BufMut, Bytes};
use records::{
    BatchHeader, EndTransaction, NO_SEQUENCE, NO_TIMESTAMP, decrement_sequence, increment_sequence,
};
use smart_default::SmartDefault;

/// The batches cached per producer: as many as a client may have in flight.
const BATCHES_MAX: usize = 5;
/// The coordinator epoch of a producer without a marker.
const NO_COORDINATOR_EPOCH: i32 = -1;
/// The write time of a batch that was loaded or replayed. No file records it.
pub(super) const UNKNOWN_WRITE_TIME: i64 = i64::MAX;

/// A batch that the log holds already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierBatch {
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// Its largest timestamp, in milliseconds since 1970.
    pub timestamp: i64,
}

/// Why a client's batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// Earlier batches are missing, or this one is older than the cached ones
    /// (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error("the sequence {found} of producer {producer_id} does not follow {last}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// Its first sequence.
        found: i32,
        /// The last sequence in the log, −1 for none in this epoch.
        last: i32,
    },
    /// A later incarnation of the producer has written (INVALID_PRODUCER_EPOCH).
    #[error("the epoch {found} of producer {producer_id} is older than {current}")]
    InvalidEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// Its epoch.
        found: ProducerEpoch,
        /// The epoch that wrote last.
        current: ProducerEpoch,
    },
    /// The producer has a transaction open, and the batch is no part of one (INVALID_TXN_STATE).
    #[error("producer {producer_id} has a transaction open")]
    InvalidTransactionState {
        /// The producer.
        producer_id: ProducerId,
    },
}

/// A producer's state with only its last batch, as in a snapshot or a DescribeProducers response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer.
    pub producer_id: ProducerId,
    /// The epoch that wrote last, −1 for none.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of its last record, −1 for none in this epoch.
    pub last_sequence: i32,
    /// The offset of its last record, −1 for none in this epoch.
    pub last_offset: Offset,
    /// The last offset delta of its last batch.
    pub offset_delta: i32,
    /// The timestamp of its last batch or marker, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote its last marker, −1 for none.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// One batch of a producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) last_offset: Offset,
    timestamp: i64,
    pub(super) last_sequence: i32,
    offset_delta: i32,
}

/// The state that a rollback of a batch restores.
#[derive(Debug)]
pub(super) enum Before {
    /// The producer was not known.
    Absent,
    /// One batch was added in the same epoch.
    Batch {
        /// The cached batch that it evicted.
        dropped: Option<Span>,
        last_timestamp: i64,
    },
    /// The epoch or the transaction state has changed.
    Entry(Box<Entry>),
}

/// An active producer in memory: 160 bytes, whatever it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub(super) struct Entry {
    /// The first `count` are valid, oldest first.
    batches: [Span; BATCHES_MAX],
    #[default(NO_TIMESTAMP)]
    last_timestamp: i64,
    /// This node's wall clock when it appended the last batch or marker, or an upper bound of that.
    #[default(UNKNOWN_WRITE_TIME)]
    pub(super) written_ms: i64,
    /// −1 for none.
    #[default(-1)]
    transaction_start: i64,
    #[default(NO_COORDINATOR_EPOCH)]
    coordinator_epoch: i32,
    #[default(ProducerEpoch::NONE)]
    epoch: ProducerEpoch,
    count: u8,
    /// Whether it has written more than markers. No file records this for its earlier epochs.
    pub(super) is_writer: bool,
}

impl Span {
    /// The last batch of a producer.
    pub(super) fn of(state: &ProducerState) -> Self {
        let ProducerState { last_offset, last_sequence, offset_delta, .. } = *state;
        Self { last_offset, timestamp: state.last_timestamp, last_sequence, offset_delta }
    }

    /// The state of a producer that has written only this batch.
    pub(super) fn state(&self, id: ProducerId, epoch: ProducerEpoch) -> ProducerState {
        ProducerState {
            producer_id: id,
            producer_epoch: epoch,
            last_sequence: self.last_sequence,
            last_offset: self.last_offset,
            offset_delta: self.offset_delta,
            last_timestamp: self.timestamp,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
            transaction_start: None,
        }
    }

    /// Whether `header` has the same sequences.
    #[inline(always)]
    pub(super) fn matches(&self, header: &BatchHeader) -> bool {
        self.last_sequence == header.last_sequence()
            && self.first_sequence() == header.base_sequence
    }

    pub(super) fn earlier_batch(&self) -> EarlierBatch {
        let Self { last_offset, timestamp, .. } = *self;
        EarlierBatch { first_offset: self.first_offset(), last_offset, timestamp }
    }

    fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    fn first_offset(&self) -> Offset {
        // Only a forged snapshot can make this wrap.
        Offset(self.last_offset.0.wrapping_sub(i64::from(self.offset_delta)))
    }
}

impl Entry {
    pub(super) fn of(state: &ProducerState) -> Self {
        let mut entry = Self {
            last_timestamp: state.last_timestamp,
            transaction_start: state.transaction_start.map_or(-1, |offset| offset.0),
            coordinator_epoch: state.coordinator_epoch,
            epoch: state.producer_epoch,
            ..Self::default()
        };
        if state.last_offset.0 >= 0 {
            entry.batches[0] = Span::of(state);
            (entry.count, entry.is_writer) = (1, true);
        }
        entry
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i16(self.epoch.0);
        bytes.put_i32(self.coordinator_epoch);
        bytes.put_i64(self.last_timestamp);
        bytes.put_i64(self.transaction_start);
        bytes.put_u8(self.count);
        for span in &self.batches[..usize::from(self.count)] {
            bytes.put_i64(span.last_offset.0);
            bytes.put_i64(span.timestamp);
            bytes.put_i32(span.last_sequence);
            bytes.put_i32(span.offset_delta);
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut entry = Self {
            epoch: ProducerEpoch(reader.i16()?),
            coordinator_epoch: reader.i32()?,
            last_timestamp: reader.i64()?,
            transaction_start: reader.i64()?,
            ..Self::default()
        };
        for _ in 0..reader.i8()? {
            entry.push(Span {
                last_offset: Offset(reader.i64()?),
                timestamp: reader.i64()?,
                last_sequence: reader.i32()?,
                offset_delta: reader.i32()?,
            });
        }
        entry.is_writer = entry.count > 0;
        Ok(entry)
    }

    pub(super) fn state(&self, producer_id: ProducerId) -> ProducerState {
        let last = self.last();
        ProducerState {
            producer_id,
            producer_epoch: self.epoch,
            last_sequence: last.map_or(NO_SEQUENCE, |span| span.last_sequence),
            last_offset: self.last_offset(),
            offset_delta: last.map_or(0, |span| span.offset_delta),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_start: self.transaction_start(),
        }
    }

    /// Validates a client's batch in Kafka's order: a duplicate is recognized before any error.
    pub(super) fn check(
        &self,
        header: &BatchHeader,
    ) -> Result<Option<EarlierBatch>, ProducerError> {
        let producer_id = header.producer_id;
        if header.producer_epoch == self.epoch
            && let Some(span) = self.find(header)
        {
            return Ok(Some(span.earlier_batch()));
        }
        if header.producer_epoch < self.epoch {
            let (found, current) = (header.producer_epoch, self.epoch);
            return Err(ProducerError::InvalidEpoch { producer_id, found, current });
        }
        let last = if header.producer_epoch == self.epoch {
            self.last().map_or(NO_SEQUENCE, |span| span.last_sequence)
        } else {
            NO_SEQUENCE
        };
        let (found, knows_epoch) = (header.base_sequence, self.epoch != ProducerEpoch::NONE);
        if knows_epoch && found != increment_sequence(last, 1) {
            return Err(ProducerError::OutOfOrderSequence { producer_id, found, last });
        }
        if self.transaction_start >= 0 && !header.is_transactional() {
            return Err(ProducerError::InvalidTransactionState { producer_id });
        }
        Ok(None)
    }

    /// Applies a batch without validation.
    #[inline(always)]
    pub(super) fn append(&mut self, header: &BatchHeader, records: &Bytes) -> Before {
        if header.is_control() {
            let before = Before::Entry(Box::new(*self));
            if let Some(marker) = EndTransaction::read(header, records.clone()) {
                self.set_epoch(header.producer_epoch);
                self.coordinator_epoch = marker.coordinator_epoch;
                self.last_timestamp = marker.timestamp;
                self.transaction_start = -1;
            }
            return before;
        }
        let begins = header.is_transactional() && self.transaction_start < 0;
        let before = if begins || header.producer_epoch != self.epoch || !self.is_writer {
            let before = Box::new(*self);
            self.is_writer = true;
            Before::Entry(before)
        } else {
            let dropped = (usize::from(self.count) == BATCHES_MAX).then(|| self.batches[0]);
            Before::Batch { dropped, last_timestamp: self.last_timestamp }
        };
        self.set_epoch(header.producer_epoch);
        self.push(Span {
            last_offset: header.last_offset(),
            timestamp: header.max_timestamp,
            last_sequence: header.last_sequence(),
            offset_delta: header.last_offset_delta,
        });
        self.last_timestamp = header.max_timestamp;
        if begins {
            self.transaction_start = header.base_offset.0;
        }
        before
    }

    /// Reverts the last batch.
    pub(super) fn roll_back(&mut self, dropped: Option<Span>, last_timestamp: i64) {
        self.last_timestamp = last_timestamp;
        if let Some(dropped) = dropped {
            self.batches.rotate_right(1);
            self.batches[0] = dropped;
        } else {
            self.count -= 1;
        }
    }

    /// −1 for none in this epoch.
    pub(super) fn last_offset(&self) -> Offset {
        self.last().map_or(Offset(-1), |span| span.last_offset)
    }

    pub(super) fn last_timestamp(&self) -> i64 {
        self.last_timestamp
    }

    /// The cached batches before the last one, newest first, in the form of a snapshot's entries.
    pub(super) fn earlier_states(self, id: ProducerId) -> impl Iterator<Item = ProducerState> {
        let earlier = self.batches.into_iter().take(usize::from(self.count.saturating_sub(1)));
        earlier.rev().map(move |span| span.state(id, self.epoch))
    }

    /// Whether it has cached batches, and all lie above `offset`.
    pub(super) fn starts_after(&self, offset: Offset) -> bool {
        self.count > 0 && self.batches[0].last_offset > offset
    }

    /// Whether [`Self::state`] has all that is known about its batches.
    pub(super) fn fits_snapshot(&self) -> bool {
        self.count <= 1 && self.last().is_none_or(|span| span.timestamp == self.last_timestamp)
    }

    /// Whether it knows more than it would if it were loaded from a snapshot.
    pub(super) fn exceeds_snapshot(&self) -> bool {
        !self.fits_snapshot() || (self.is_writer && self.count == 0)
    }

    pub(super) fn transaction_start(&self) -> Option<Offset> {
        (self.transaction_start >= 0).then_some(Offset(self.transaction_start))
    }

    /// Ends its open transaction without a marker, and returns where it began.
    pub(super) fn close_transaction(&mut self) -> Option<Offset> {
        let start = self.transaction_start();
        self.transaction_start = -1;
        start
    }

    fn last(&self) -> Option<&Span> {
        self.batches[..usize::from(self.count)].last()
    }

    fn find(&self, header: &BatchHeader) -> Option<&Span> {
        self.batches[..usize::from(self.count)].iter().find(|span| span.matches(header))
    }

    /// A new epoch clears the cached batches.
    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.count = 0;
        }
    }

    #[inline(always)]
    fn push(&mut self, span: Span) {
        if usize::from(self.count) == BATCHES_MAX {
            self.batches.copy_within(1.., 0);
        } else {
            self.count += 1;
        }
        self.batches[usize::from(self.count) - 1] = span;
    }
}
