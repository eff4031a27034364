//! Batches a coordinator's records and tracks each batch until it commits.

use std::collections::VecDeque;
use std::task::Poll;

use base::{Blocks, Duration, Now, Offset, ProducerEpoch, ProducerId, Spares};
use bytes::Bytes;
use io_api::Tuning;
use records::{Batch, BatchBuilder, Compression, IdleCodecs, NewRecord, Rebuild};

use crate::position::Position;

/// An estimate of what an uncommitted record occupies besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 288;
/// With a codec, a write may exceed the batch size limit by this factor before compression.
const COMPRESSION_RATIO_MAX: usize = 16;
/// The limit on a decompressed batch. Kafka has none, but its batches are far smaller.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
const BUILT_HERE: &str = "the writer has built this batch";

/// Settings and limits for a coordinator's writes.
#[derive(Clone, Copy, Debug)]
pub struct WriteConfig {
    /// The codec of the batches (`offsets.topic.compression.codec`).
    pub compression: Compression,
    /// The largest batch, until [`crate::Coordinator::set_batch_bytes_max`] replaces it.
    pub batch_bytes_max: usize,
    /// How long a request may wait for the high watermark (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// While this much is uncommitted, requests that may write are queued.
    pub uncommitted_bytes_max: u64,
    /// The limit on queued requests, and on deferred responses. Beyond it the oldest times out.
    pub waiting_max: usize,
}

impl Default for WriteConfig {
    /// Kafka's defaults: no compression, batches of 1 MiB plus framing, and 5 s to commit.
    fn default() -> Self {
        Self {
            compression: Compression::None,
            batch_bytes_max: (1 << 20) + 12,
            commit_timeout: Duration::from_secs(5),
            uncommitted_bytes_max: 2 << 20,
            waiting_max: 1 << 16,
        }
    }
}

/// A record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl KeyValue {
    /// Borrows the key and the value.
    pub fn as_slices(&self) -> RecordSlices<'_> {
        (&self.key, self.value.as_deref())
    }
}

/// The key and the value of a record to write.
pub type RecordSlices<'a> = (&'a [u8], Option<&'a [u8]>);

/// The records of an atomic write do not fit into one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records exceed the batch size limit")]
pub struct BatchTooLarge;

/// The producer whose transaction a batch belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The partition's verification guard (KIP-890), which the host checks when it appends.
    pub guard: Option<u64>,
}

/// A batch for the host to append.
#[derive(Clone, Debug)]
pub struct Append {
    /// The encoded batch, with base offset 0.
    pub batch: Bytes,
    /// Set if the batch is transactional.
    pub producer: Option<TransactionalProducer>,
}

/// A sealed batch that is not in the log yet.
#[derive(Debug)]
struct Sealed {
    start: Position,
    end: Position,
    append: Append,
    /// Set until the batch has the configured codec.
    lacks_codec: bool,
    /// The last external write that was ordered behind this batch.
    followed_by: Option<(Position, Offset)>,
}

/// The writes that were discarded after a failed append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Discarded {
    /// The position before the failed batch.
    pub(crate) start: Position,
    /// Whether an external write follows the failed batch. Such a write cannot be undone.
    pub(crate) includes_external: bool,
}

/// A batch is open, sealed, in flight, appended and finally committed.
#[derive(Debug)]
pub(crate) struct Writer {
    config: WriteConfig,
    tuning: Tuning,
    written: Position,
    committed: Position,
    high_watermark: Offset,
    /// The batch that takes new records, and its start.
    open: Option<(Position, BatchBuilder)>,
    sealed: VecDeque<Sealed>,
    /// The compression of the first sealed batch that is not in flight, if that has begun.
    compressing: Option<Box<Rebuild>>,
    /// How many of the sealed batches the host has accepted.
    in_flight: usize,
    /// The end and last offset of each appended batch above the high watermark.
    appended: VecDeque<(Position, Offset)>,
    /// A small batch is built in a spare buffer and copied to a block.
    buffers: Spares<u8>,
    blocks: Blocks,
}

impl Writer {
    pub(crate) fn new(config: WriteConfig) -> Self {
        Self {
            config,
            tuning: Tuning::DEFAULT,
            written: Position(0),
            committed: Position(0),
            high_watermark: Offset(0),
            open: None,
            sealed: VecDeque::new(),
            compressing: None,
            in_flight: 0,
            appended: VecDeque::new(),
            buffers: Spares::default(),
            blocks: Blocks::default(),
        }
    }

    pub(crate) fn written(&self) -> Position {
        self.written
    }

    pub(crate) fn committed(&self) -> Position {
        self.committed
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.config.batch_bytes_max
    }

    pub(crate) fn tuning(&self) -> Tuning {
        self.tuning
    }

    pub(crate) fn set_tuning(&mut self, tuning: Tuning) {
        self.tuning = tuning;
    }

    pub(crate) fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.config.batch_bytes_max = bytes;
    }

    /// No write that is larger before compression can succeed.
    pub(crate) fn plain_bytes_max(&self) -> usize {
        let limit = self.config.batch_bytes_max;
        match self.config.compression {
            Compression::None => limit,
            _ => limit.saturating_mul(COMPRESSION_RATIO_MAX).min(DECOMPRESSED_BYTES_MAX),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.written.0 - self.committed.0 >= self.config.uncommitted_bytes_max
    }

    /// Whether a transactional batch has yet to pass the partition's producer checks.
    pub(crate) fn has_unchecked_transaction(&self) -> bool {
        self.sealed.range(self.in_flight..).any(|sealed| sealed.append.producer.is_some())
    }

    /// Whether a batch of this producer is not in the log yet.
    pub(crate) fn is_writing_for(&self, id: ProducerId) -> bool {
        self.sealed.iter().filter_map(|sealed| sealed.append.producer).any(|it| it.id == id)
    }

    /// Records that fit into a batch only when they are compressed are compressed at once.
    pub(crate) fn write<'a>(
        &mut self,
        now: Now,
        producer: Option<TransactionalProducer>,
        records: impl ExactSizeIterator<Item = RecordSlices<'a>> + Clone,
    ) -> Result<(), BatchTooLarge> {
        if records.len() == 0 {
            return Ok(());
        }
        let new_records = || {
            records.clone().map(|(key, value)| NewRecord {
                timestamp: now.wall_ms,
                key: Some(key),
                value,
                headers: &[],
            })
        };
        let (start, limit) = (self.written, self.config.batch_bytes_max);
        let size = |(key, value): RecordSlices<'_>| key.len() + value.map_or(0, <[u8]>::len);
        let charge: usize = records.clone().map(|it| size(it) + RECORD_OVERHEAD_BYTES).sum();
        let end = Position(start.0 + charge as u64);
        if let Some((_, open)) = &mut self.open
            && producer.is_none()
            && open.plain_bytes_with(new_records()) <= limit.min(DECOMPRESSED_BYTES_MAX)
        {
            new_records().for_each(|record| open.append(&record));
            self.written = end;
            return Ok(());
        }
        let mut builder =
            BatchBuilder::in_buffer(Offset(0), Compression::None, self.buffers.take());
        if let Some(producer) = producer {
            builder = builder.producer(producer.id, producer.epoch, 0).transactional();
        }
        let plain_bytes = builder.plain_bytes_with(new_records());
        if plain_bytes > self.plain_bytes_max() {
            return Err(BatchTooLarge);
        }
        builder.reserve(plain_bytes);
        new_records().for_each(|record| builder.append(&record));
        if plain_bytes > limit {
            let plain = read(&self.build(builder));
            let batch = records::rebuild(&plain, self.config.compression, limit);
            let batch = batch.map_err(|_| BatchTooLarge)?.bytes().clone();
            self.seal();
            let (append, lacks_codec) = (Append { batch, producer }, false);
            self.sealed.push_back(Sealed { start, end, append, lacks_codec, followed_by: None });
        } else if producer.is_none() {
            self.seal();
            self.open = Some((start, builder));
        } else {
            self.seal();
            let sealed = self.sealed_batch((start, end), builder, producer);
            self.sealed.push_back(sealed);
        }
        self.written = end;
        Ok(())
    }

    /// Counts records that are already in the log, up to offset `last`, as the newest write.
    pub(crate) fn record_external(&mut self, last: Offset) {
        self.seal();
        self.written.0 += 1;
        match self.sealed.back_mut() {
            Some(sealed) => sealed.followed_by = Some((self.written, last)),
            None => self.appended.push_back((self.written, last)),
        }
    }

    fn seal(&mut self) {
        if let Some((start, open)) = self.open.take() {
            let sealed = self.sealed_batch((start, self.written), open, None);
            self.sealed.push_back(sealed);
        }
    }

    fn sealed_batch(
        &mut self,
        (start, end): (Position, Position),
        builder: BatchBuilder,
        producer: Option<TransactionalProducer>,
    ) -> Sealed {
        let append = Append { batch: self.build(builder), producer };
        let lacks_codec = self.config.compression != Compression::None;
        Sealed { start, end, append, lacks_codec, followed_by: None }
    }

    fn build(&mut self, builder: BatchBuilder) -> Bytes {
        let bytes = builder.into_bytes();
        if bytes.len() > Blocks::SHARED_BYTES_MAX {
            return bytes.into();
        }
        let batch = self.blocks.copy(&bytes);
        self.buffers.recycle(bytes);
        batch
    }

    /// The next batch to append. The open batch keeps filling while others are in flight. Its
    /// compression is deducted from `budget`, and is pending if that runs out.
    pub(crate) fn next_append(&mut self, budget: &mut usize) -> Poll<Option<&Append>> {
        if self.sealed.is_empty() {
            self.seal();
        }
        let Some(sealed) = self.sealed.get_mut(self.in_flight) else { return Poll::Ready(None) };
        if sealed.lacks_codec {
            let (batch, idle) = (&mut sealed.append.batch, &mut IdleCodecs::default());
            let mut rebuild = self.compressing.take().unwrap_or_else(|| {
                let rebuild = Rebuild::new(&read(batch), self.config.compression, usize::MAX, idle);
                Box::new(rebuild.expect(BUILT_HERE))
            });
            let is_done = rebuild.advance(*budget).expect(BUILT_HERE);
            *budget = budget.saturating_sub(rebuild.take_work());
            if !is_done {
                self.compressing = Some(rebuild);
                return Poll::Pending;
            }
            *batch = rebuild.finish(idle).expect(BUILT_HERE).bytes().clone();
            sealed.lacks_codec = false;
        }
        Poll::Ready(Some(&sealed.append))
    }

    /// The host accepted the batch from [`Self::next_append`].
    pub(crate) fn on_accepted(&mut self) {
        self.in_flight += 1;
    }

    /// The host rejected the batch from [`Self::next_append`].
    pub(crate) fn on_rejected(&mut self) -> Discarded {
        self.discard_from(self.in_flight)
    }

    /// The oldest batch in flight is in the log.
    pub(crate) fn on_appended(&mut self, last: Offset) {
        self.in_flight = self.in_flight.checked_sub(1).expect("a batch is in flight");
        let sealed = self.sealed.pop_front().expect("a batch in flight is sealed");
        debug_assert!(
            sealed.start == self.appended_end(),
            "writes reach the log in order, without gaps"
        );
        self.appended.push_back((sealed.end, last));
        self.appended.extend(sealed.followed_by);
    }

    /// The oldest batch in flight failed, and all later ones with it.
    pub(crate) fn on_failed(&mut self) -> Discarded {
        assert!(self.in_flight > 0, "a batch is in flight");
        self.in_flight = 0;
        self.discard_from(0)
    }

    fn discard_from(&mut self, index: usize) -> Discarded {
        let start = self.sealed[index].start;
        assert!(start >= self.appended_end(), "a write that is in the log is never rolled back");
        let includes_external = self.sealed.drain(index..).any(|it| it.followed_by.is_some());
        (self.open, self.compressing) = (None, None);
        self.written = start;
        Discarded { start, includes_external }
    }

    /// The position up to which every write is in the log.
    fn appended_end(&self) -> Position {
        self.appended.back().map_or(self.committed, |(position, _)| *position)
    }

    pub(crate) fn on_high_watermark(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.max(end);
    }

    pub(crate) fn can_advance(&self) -> bool {
        self.appended.front().is_some_and(|(_, last)| *last < self.high_watermark)
    }

    /// Commits the batches below the high watermark. Returns the new position if it moved.
    pub(crate) fn advance(&mut self) -> Option<Position> {
        let (before, end) = (self.committed, self.high_watermark);
        while let Some((position, _)) = self.appended.pop_front_if(|(_, last)| *last < end) {
            debug_assert!(
                self.committed < position && position <= self.written,
                "the committed position rises, at most to the written one"
            );
            self.committed = position;
        }
        (self.committed > before).then_some(self.committed)
    }
}

fn read(batch: &Bytes) -> Batch {
    Batch::read(batch).ok().flatten().expect(BUILT_HERE)
}
