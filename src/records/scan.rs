//! Scans a batch's records without buffering keys, values or headers. It can pause within a record.

use crate::batch::Batch;
use crate::codec::{Codec, Window};
use crate::error::{BatchError, RecordFault};
use crate::head::Head;
use crate::idle::IdleCodecs;
use crate::reader::corrupt_stream;
use crate::record::{Context, varint_fault};
use crate::work;

/// A resumable parser of a decompressed record stream.
#[derive(Debug)]
pub(crate) struct Scanner {
    window: Window,
    record_bytes_max: usize,
    /// The position in the decompressed stream.
    position: u64,
    /// The [work](crate::work) since [`Self::take_work`], and that of one byte.
    work: usize,
    byte_work: usize,
    /// The bytes of the current field not yet skipped.
    skip: u64,
    /// The position at which the current record ends.
    record_end: u64,
    record_size: i32,
    next_field: Field,
    head: Head,
}

/// A [`Scanner`] that stops after the header's record count.
#[derive(Debug)]
pub(crate) struct BatchScanner {
    pub(crate) context: Context,
    left: u32,
    index: u32,
    scanner: Scanner,
}

impl BatchScanner {
    /// Records may have any size.
    pub(crate) fn new(batch: &Batch) -> Result<Self, BatchError> {
        let header = batch.header();
        let left = u32::try_from(header.record_count)
            .map_err(|_| BatchError::Count(header.record_count))?;
        let mut scanner = Scanner::new(batch, usize::MAX, &mut IdleCodecs::default())?;
        scanner.work = header.codec().map_or(0, Codec::new_decoder_work);
        Ok(Self { context: Context::of(header), left, index: 0, scanner })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.left == 0
    }

    /// Whether the stream has no bytes left.
    pub(crate) fn is_at_end(&mut self) -> Result<bool, BatchError> {
        self.scanner.is_at_end()
    }

    #[cfg(test)]
    pub(crate) fn position(&self) -> u64 {
        self.scanner.position()
    }

    pub(crate) fn take_work(&mut self) -> usize {
        self.scanner.take_work()
    }

    pub(crate) fn large_window_bytes(&self) -> usize {
        self.scanner.large_window_bytes()
    }

    pub(crate) fn pause_after(&self, budget: usize) -> usize {
        self.scanner.pause_after(budget)
    }

    /// See [`Scanner::next`].
    pub(crate) fn next(
        &mut self,
        pause_at: usize,
        on_key: impl FnMut(&[u8], u64),
    ) -> Result<Option<Head>, BatchError> {
        let next = self.scanner.next(pause_at, on_key);
        let head = next.map_err(|failure| failure.at(self.index))?;
        if head.is_some() {
            self.left -= 1;
            self.index += 1;
        }
        Ok(head)
    }
}

/// Which field of a record comes next.
#[derive(Clone, Copy, Debug)]
enum Field {
    Record,
    ValueSize,
    HeaderCount,
    HeaderKey { left: u32 },
    HeaderValue { left: u32 },
    End,
}

#[derive(Debug)]
pub(crate) enum Failure {
    Record(RecordFault),
    Stream(std::io::Error),
}

impl Failure {
    pub(crate) fn at(self, index: u32) -> BatchError {
        match self {
            Failure::Record(fault) => BatchError::Record { index, fault },
            Failure::Stream(error) => corrupt_stream(error),
        }
    }
}

impl From<RecordFault> for Failure {
    fn from(fault: RecordFault) -> Self {
        Failure::Record(fault)
    }
}

impl Scanner {
    /// A record larger than `record_bytes_max` is an error.
    #[inline]
    pub(crate) fn new(
        batch: &Batch,
        record_bytes_max: usize,
        idle: &mut IdleCodecs,
    ) -> Result<Self, BatchError> {
        let codec = batch.header().codec().map_err(BatchError::UnknownCodec)?;
        let window = Window::reusing(codec, batch.record_bytes(), idle).map_err(corrupt_stream)?;
        Ok(Self {
            window,
            record_bytes_max,
            position: 0,
            work: work::BATCH,
            byte_work: codec.byte_work(),
            skip: 0,
            record_end: 0,
            record_size: 0,
            next_field: Field::Record,
            head: Head { timestamp_delta: 0, offset_delta: 0, has_key: false, has_value: false },
        })
    }

    #[inline]
    pub(crate) fn recycle(self, idle: &mut IdleCodecs) {
        self.window.recycle(idle);
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    pub(crate) fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// The work at which `budget` is used up.
    pub(crate) fn pause_after(&self, budget: usize) -> usize {
        self.work.saturating_add(budget)
    }

    pub(crate) fn large_window_bytes(&self) -> usize {
        self.window.large_bytes(self.position)
    }

    #[cfg(test)]
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.window.buffered_bytes()
    }

    /// Scans the next record. Returns `None` if it reaches `pause_at` first. `on_key` gets each
    /// chunk of the key and the number of key bytes left.
    #[inline]
    pub(crate) fn next(
        &mut self,
        pause_at: usize,
        mut on_key: impl FnMut(&[u8], u64),
    ) -> Result<Option<Head>, Failure> {
        // A valid record that is buffered and within the budget is parsed in one step. All others
        // are read field by field, so errors do not depend on block boundaries.
        if matches!(self.next_field, Field::Record) && self.work < pause_at {
            let bytes =
                self.window.peek(base::varint::VARINT_BYTES_MAX).map_err(Failure::Stream)?;
            let budget = pause_at - self.work - 1;
            let bytes = bytes.get(..budget.min(self.record_bytes_max)).unwrap_or(bytes);
            if let Some((head, key, rest)) = Head::parse(bytes) {
                if !key.is_empty() {
                    on_key(key, 0);
                }
                let size = bytes.len() - rest.len();
                self.window.consume(size);
                self.position += size as u64;
                self.work += size * self.byte_work + work::RECORD;
                return Ok(Some(head));
            }
        }
        self.next_by_fields(pause_at, on_key)
    }

    #[inline(never)]
    fn next_by_fields(
        &mut self,
        pause_at: usize,
        mut on_key: impl FnMut(&[u8], u64),
    ) -> Result<Option<Head>, Failure> {
        loop {
            if self.work >= pause_at {
                return Ok(None);
            }
            self.work += work::FIELD;
            if self.skip > 0 {
                match self.next_field {
                    Field::ValueSize => self.skip_chunk(&mut on_key)?,
                    _ => self.skip_chunk(|_, _| ())?,
                }
                continue;
            }
            self.next_field = match self.next_field {
                Field::Record => self.record_head()?,
                Field::ValueSize => {
                    let value = self.size()?;
                    self.head.has_value = value.is_some();
                    self.skip = value.unwrap_or(0);
                    Field::HeaderCount
                }
                Field::HeaderCount => self.header_count()?,
                Field::HeaderKey { left } => {
                    let size = self.varint()?;
                    self.skip =
                        u64::try_from(size).map_err(|_| RecordFault::HeaderKeySize(size))?;
                    Field::HeaderValue { left }
                }
                Field::HeaderValue { left } => {
                    self.skip = self.size()?.unwrap_or(0);
                    if left > 1 { Field::HeaderKey { left: left - 1 } } else { Field::End }
                }
                Field::End => {
                    if self.position != self.record_end {
                        return Err(RecordFault::SizeMismatch(self.record_size).into());
                    }
                    self.next_field = Field::Record;
                    return Ok(Some(self.head));
                }
            };
        }
    }

    fn record_head(&mut self) -> Result<Field, Failure> {
        self.record_end = u64::MAX;
        self.record_size = self.varint()?;
        let size = self.record_size;
        let body = u64::try_from(size).map_err(|_| RecordFault::NegativeSize(size))?;
        if body > self.record_bytes_max as u64 {
            return Err(RecordFault::TooLarge { bytes: size, max: self.record_bytes_max }.into());
        }
        self.record_end = self.position + body;
        // The attributes byte is unused.
        self.take(1)?;
        self.head.timestamp_delta = self.varlong()?;
        self.head.offset_delta = self.varint()?;
        let key = self.size()?;
        self.head.has_key = key.is_some();
        self.skip = key.unwrap_or(0);
        Ok(Field::ValueSize)
    }

    fn header_count(&mut self) -> Result<Field, Failure> {
        let count = self.varint()?;
        let left = u32::try_from(count).map_err(|_| RecordFault::HeaderCount(count))?;
        if u64::from(left) > self.record_end.saturating_sub(self.position) {
            return Err(RecordFault::HeaderCount(count).into());
        }
        Ok(if left == 0 { Field::End } else { Field::HeaderKey { left } })
    }

    fn skip_chunk(&mut self, on_chunk: impl FnOnce(&[u8], u64)) -> Result<(), Failure> {
        if self.skip > self.record_end.saturating_sub(self.position) {
            return Err(RecordFault::SizeMismatch(self.record_size).into());
        }
        let buffered = self.window.peek_chunk().map_err(Failure::Stream)?;
        if buffered.is_empty() {
            return Err(RecordFault::Truncated.into());
        }
        let skipped = buffered.get(..self.skip as usize).unwrap_or(buffered);
        let count = skipped.len();
        self.skip -= count as u64;
        on_chunk(skipped, self.skip);
        self.take(count)
    }

    /// The size of a field; `None` for any negative one.
    fn size(&mut self) -> Result<Option<u64>, Failure> {
        Ok(u64::try_from(self.varint()?).ok())
    }

    fn varint(&mut self) -> Result<i32, Failure> {
        let bytes = self.window.peek(base::varint::VARINT_BYTES_MAX).map_err(Failure::Stream)?;
        let (value, length) = base::varint::read_varint(bytes).map_err(varint_fault)?;
        self.take(length)?;
        Ok(value)
    }

    fn varlong(&mut self) -> Result<i64, Failure> {
        let bytes = self.window.peek(base::varint::VARLONG_BYTES_MAX).map_err(Failure::Stream)?;
        let (value, length) = base::varint::read_varlong(bytes).map_err(varint_fault)?;
        self.take(length)?;
        Ok(value)
    }

    fn take(&mut self, count: usize) -> Result<(), Failure> {
        if self.window.peek(count).map_err(Failure::Stream)?.len() < count {
            return Err(RecordFault::Truncated.into());
        }
        self.window.consume(count);
        self.position += count as u64;
        self.work += count * self.byte_work;
        Ok(())
    }

    /// Whether the stream has no bytes left.
    pub(crate) fn is_at_end(&mut self) -> Result<bool, BatchError> {
        // Reading field by field looks this far ahead, and both ways must meet the same errors.
        Ok(self.window.peek(base::varint::VARINT_BYTES_MAX).map_err(corrupt_stream)?.is_empty())
    }
}
