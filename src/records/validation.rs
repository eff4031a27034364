//! Validates a produced batch, in Kafka's order (`ProduceRequest`,
//! `UnifiedLog.analyzeAndValidateRecords`, `LogValidator`).
//!
//! Unlike Kafka, it rejects a compressed record whose fields do not add up to its size, which no
//! consumer could read, and a batch that decompresses to more than [`DECOMPRESSED_BYTES_MAX`].

use bytes::Bytes;

use crate::batch::{Batch, next_batch_bytes};
use crate::error::{BatchError, RecordError, RecordErrors, RejectedRecord};
use crate::head::Head;
use crate::header::{BatchHeader, HEADER_BYTES, NO_TIMESTAMP, TimestampType};
use crate::idle::IdleCodecs;
use crate::record::{Context, Fields};
use crate::scan::Scanner;

/// The limit on a batch's decompressed records: the largest length of an uncompressed batch.
pub const DECOMPRESSED_BYTES_MAX: u64 = i32::MAX as u64;

/// The topic configs that validation applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRules {
    /// The largest batch, in bytes (`max.message.bytes`).
    pub batch_bytes_max: usize,
    /// The largest record of a compressed batch, in bytes (`max.decompressed.message.bytes`).
    pub decompressed_record_bytes_max: usize,
    /// Whether each record must have a key (`cleanup.policy` has `compact`).
    pub key_required: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// The broker's time, in milliseconds since 1970.
    pub now_ms: i64,
}

/// The result of validating a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedRecords {
    /// The largest timestamp, or −1 if no record has one.
    pub max_timestamp: i64,
    /// Whether the offset deltas are 0, 1, 2 and so on. If not, the batch needs a
    /// [`crate::rebuild`]. Kafka stores such a batch if it is uncompressed, and fails otherwise.
    pub offsets_contiguous: bool,
    /// The uncompressed size of the records.
    pub plain_bytes: u64,
}

/// The only batch of a partition in Produce v3+. As in Kafka, a trailing partial batch is ignored.
#[inline]
pub fn single_batch(bytes: &Bytes) -> Result<Batch, BatchError> {
    let Some(batch) = Batch::read(bytes)? else { return Err(BatchError::NoBatch) };
    match next_batch_bytes(bytes.get(batch.size()..).unwrap_or_default())? {
        None => Ok(batch),
        Some(_) => Err(BatchError::SeveralBatches),
    }
}

impl Batch {
    /// Validates the header, size and CRC.
    #[inline]
    pub fn check_produced(&self, rules: &ProduceRules) -> Result<(), BatchError> {
        let header = self.header();
        if header.base_offset.0 != 0 {
            return Err(BatchError::BaseOffset(header.base_offset.0));
        }
        if self.size() > rules.batch_bytes_max {
            return Err(BatchError::TooLarge { bytes: self.size(), max: rules.batch_bytes_max });
        }
        self.check_crc()?;
        header.codec().map_err(BatchError::UnknownCodec)?;
        check_header(header)
    }

    /// Starts to validate the records of a batch that passed [`Batch::check_produced`], with a
    /// decoder taken from `idle`. [`RecordsCheck::recycle`] returns the decoder.
    ///
    /// # Panics
    /// If the batch is not compressed.
    pub fn check_compressed(
        &self,
        rules: &ProduceRules,
        idle: &mut IdleCodecs,
    ) -> Result<RecordsCheck, BatchError> {
        assert!(self.header().is_compressed(), "an uncompressed batch is validated in one step");
        let scanner = Scanner::new(self, rules.decompressed_record_bytes_max, idle)?;
        Ok(RecordsCheck { validator: Validator::new(self.header(), rules)?, scanner })
    }

    /// Validates the records of a batch that passed [`Batch::check_produced`], in one step.
    ///
    /// # Panics
    /// If the batch is compressed.
    #[inline]
    pub fn check_uncompressed(&self, rules: &ProduceRules) -> Result<CheckedRecords, BatchError> {
        assert!(!self.header().is_compressed(), "a compressed batch is validated in slices");
        let records = self.bytes().get(HEADER_BYTES..).unwrap_or_default();
        let mut validator = Validator::new(self.header(), rules)?;
        validator.plain(records)?;
        validator.finish(records.len() as u64)
    }
}

#[inline]
fn check_header(header: &BatchHeader) -> Result<(), BatchError> {
    let (count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    if last_offset_delta < 0 {
        return Err(BatchError::OffsetRange(last_offset_delta));
    }
    if count <= 0 {
        return Err(BatchError::Count(count));
    }
    if i64::from(last_offset_delta) + 1 != i64::from(count) {
        return Err(BatchError::CountMismatch { count, last_offset_delta });
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        let (producer_id, base_sequence) = (header.producer_id.0, header.base_sequence);
        return Err(BatchError::Sequence { producer_id, base_sequence });
    }
    Ok(())
}

/// Incremental validation of compressed records. Decompressing one megabyte can take seconds.
#[derive(Debug)]
pub struct RecordsCheck {
    validator: Validator,
    scanner: Scanner,
}

impl RecordsCheck {
    /// Validates for about `budget` of work. Returns `None` if records remain. It must not be
    /// called after a result or an error.
    pub fn advance(&mut self, budget: usize) -> Result<Option<CheckedRecords>, BatchError> {
        let scanner = &mut self.scanner;
        let pause_at = scanner.pause_after(budget);
        let done = loop {
            // A byte is at least one unit of work, so this stops soon after the limit.
            let room = DECOMPRESSED_BYTES_MAX + 1 - scanner.position();
            let stop_at = scanner.pause_after(room as usize).min(pause_at);
            let done = self.validator.stream(scanner, stop_at)?;
            if scanner.position() > DECOMPRESSED_BYTES_MAX {
                return Err(BatchError::DecompressedTooLarge);
            }
            if done || stop_at == pause_at {
                break done;
            }
        };
        done.then(|| self.validator.finish(self.plain_bytes())).transpose()
    }

    /// The uncompressed bytes processed so far, also after an error.
    pub fn plain_bytes(&self) -> u64 {
        self.scanner.position()
    }

    /// The work of decompression since the last call, also after an error.
    pub fn take_work(&mut self) -> usize {
        self.scanner.take_work()
    }

    /// The memory that decompression takes if it continues, or 0 while that is at most 5 MB.
    pub fn large_window_bytes(&self) -> usize {
        self.scanner.large_window_bytes()
    }

    #[cfg(test)]
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.scanner.buffered_bytes()
    }

    /// Returns its decoder for reuse. The check may be finished, failed or incomplete.
    pub fn recycle(self, idle: &mut IdleCodecs) {
        self.scanner.recycle(idle);
    }
}

/// The per-record rules, shared by the compressed and uncompressed paths.
#[derive(Debug)]
struct Validator {
    rules: ProduceRules,
    batch_type: TimestampType,
    context: Context,
    count: u32,
    index: u32,
    max_timestamp: i64,
    offsets_contiguous: bool,
    errors: RecordErrors,
}

impl Validator {
    #[inline]
    fn new(header: &BatchHeader, rules: &ProduceRules) -> Result<Self, BatchError> {
        Ok(Self {
            rules: *rules,
            batch_type: header.timestamp_type(),
            context: Context::of(header),
            count: u32::try_from(header.record_count)
                .map_err(|_| BatchError::Count(header.record_count))?,
            index: 0,
            max_timestamp: NO_TIMESTAMP,
            offsets_contiguous: true,
            errors: RecordErrors::default(),
        })
    }

    /// Validates uncompressed records.
    #[inline(always)]
    fn plain(&mut self, mut rest: &[u8]) -> Result<(), BatchError> {
        while self.index < self.count {
            let Some((head, _, after)) = Head::parse(rest) else {
                return Err(malformed(rest, self.index));
            };
            self.record(head);
            rest = after;
        }
        if rest.is_empty() { Ok(()) } else { Err(BatchError::BytesAfterRecords) }
    }

    /// Validates compressed records. Returns whether it reached the end.
    fn stream(&mut self, scanner: &mut Scanner, stop_at: usize) -> Result<bool, BatchError> {
        while self.index < self.count {
            match scanner.next(stop_at, |_, _| ()).map_err(|failure| failure.at(self.index))? {
                Some(head) => self.record(head),
                None => return Ok(false),
            }
        }
        if scanner.is_at_end()? { Ok(true) } else { Err(BatchError::BytesAfterRecords) }
    }

    #[inline(always)]
    fn record(&mut self, head: Head) {
        let timestamp = self.context.timestamp(head.timestamp_delta);
        if let Some(reason) = self.reject(&head, timestamp) {
            self.errors.push(RecordError { index: self.index, reason });
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.offsets_contiguous &= head.offset_delta as u32 == self.index;
        self.index += 1;
    }

    #[inline]
    fn reject(&self, head: &Head, timestamp: i64) -> Option<RejectedRecord> {
        let rules = &self.rules;
        if rules.key_required && !head.has_key {
            return Some(RejectedRecord::NoKey);
        }
        if rules.timestamp_type == TimestampType::CreateTime && timestamp != NO_TIMESTAMP {
            // Wraps as in Java, so that extreme timestamps get Kafka's result.
            let age = rules.now_ms.wrapping_sub(timestamp);
            let in_range = age <= rules.timestamp_before_max_ms
                && age.wrapping_neg() <= rules.timestamp_after_max_ms;
            return (!in_range).then(|| RejectedRecord::Timestamp {
                timestamp,
                offset: self.context.offset(head.offset_delta).0,
                from: rules.now_ms.wrapping_sub(rules.timestamp_before_max_ms),
                to: rules.now_ms.wrapping_add(rules.timestamp_after_max_ms),
            });
        }
        (self.batch_type == TimestampType::LogAppendTime).then_some(RejectedRecord::LogAppendTime)
    }

    #[inline]
    fn finish(&mut self, plain_bytes: u64) -> Result<CheckedRecords, BatchError> {
        if self.errors.total > 0 {
            return Err(BatchError::Rejected(std::mem::take(&mut self.errors)));
        }
        let (max_timestamp, offsets_contiguous) = (self.max_timestamp, self.offsets_contiguous);
        Ok(CheckedRecords { max_timestamp, offsets_contiguous, plain_bytes })
    }
}

/// The error for a record that [`Head::parse`] rejected.
#[cold]
fn malformed(rest: &[u8], index: u32) -> BatchError {
    let fault = Fields { rest }.record().err().expect("both parsers reject the same records");
    BatchError::Record { index, fault }
}
