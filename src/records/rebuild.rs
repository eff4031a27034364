//! Rewrites a batch incrementally.

use base::Offset;
use base::varint::{VARINT_BYTES_MAX, VARLONG_BYTES_MAX, read_varint, read_varlong};

use crate::batch::Batch;
use crate::builder::BatchBuilder;
use crate::codec::{Compression, Window};
use crate::error::{BatchError, RecordFault};
use crate::idle::IdleCodecs;
use crate::reader::corrupt_stream;
use crate::record::{Context, varint_fault};
use crate::work;

/// The maximum size of the fields before a record's key.
const HEAD_BYTES_MAX: usize = VARINT_BYTES_MAX + 1 + VARLONG_BYTES_MAX + VARINT_BYTES_MAX;
/// A record is passed to the encoder in chunks of at most this much work.
const CHUNK_WORK_MAX: usize = 256 << 10;

/// Rewrites a validated batch with the given compression and with contiguous offsets from 0. The
/// producer fields and the transactional flag are kept.
///
/// Fails with [`BatchError::TooLarge`] as soon as the output exceeds `batch_bytes_max`.
pub fn rebuild(
    batch: &Batch,
    compression: Compression,
    batch_bytes_max: usize,
) -> Result<Batch, BatchError> {
    let idle = &mut IdleCodecs::default();
    let mut rebuild = Rebuild::new(batch, compression, batch_bytes_max, idle)?;
    while !rebuild.advance(usize::MAX)? {}
    rebuild.finish(idle)
}

/// An incremental [`rebuild`]. Records are streamed, so none is buffered whole.
#[derive(Debug)]
pub struct Rebuild(RecordCopier);

impl Rebuild {
    /// See [`rebuild`] for the arguments and errors. It takes its codecs from `idle`.
    pub fn new(
        batch: &Batch,
        compression: Compression,
        batch_bytes_max: usize,
        idle: &mut IdleCodecs,
    ) -> Result<Self, BatchError> {
        let header = batch.header();
        let mut builder = BatchBuilder::new(Offset(0), compression).producer(
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        );
        if header.is_transactional() {
            builder = builder.transactional();
        }
        RecordCopier::new(batch, (builder, compression), batch_bytes_max, idle).map(Self)
    }

    /// Rewrites for about `budget` of work, and returns whether it is done. One step can exceed the
    /// budget by 3 ms. It must not be called after an error.
    pub fn advance(&mut self, budget: usize) -> Result<bool, BatchError> {
        self.0.advance(budget, |index, _| Some(Offset(index.into())))
    }

    /// The work since the last call. Once it is done, that includes [`Self::finish`].
    pub fn take_work(&mut self) -> usize {
        self.0.take_work()
    }

    /// The memory of its decoder, its encoder and its output, each if that is over 5 MB.
    pub fn large_window_bytes(&self) -> usize {
        self.0.window.large_bytes(self.0.plain_bytes) + self.0.builder.compressor.large_bytes()
    }

    #[cfg(test)]
    pub(crate) fn plain_bytes(&self) -> u64 {
        self.0.plain_bytes
    }

    #[cfg(test)]
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.0.window.buffered_bytes()
    }

    /// The new batch, once all records are done. Its codecs return to `idle`.
    pub fn finish(self, idle: &mut IdleCodecs) -> Result<Batch, BatchError> {
        let max = self.0.bytes_max;
        let rebuilt = self.0.finish(idle).build();
        if rebuilt.size() > max {
            return Err(BatchError::TooLarge { bytes: rebuilt.size(), max });
        }
        Ok(rebuilt)
    }
}

/// Streams records into another batch. It parses the fields before each key and copies the rest.
#[derive(Debug)]
pub(crate) struct RecordCopier {
    context: Context,
    window: Window,
    builder: BatchBuilder,
    bytes_max: usize,
    /// The records not yet started.
    left: u32,
    index: u32,
    /// The bytes of the current record not yet copied, and whether they are skipped instead.
    rest: usize,
    skips: bool,
    plain_bytes: u64,
    /// The work since [`Self::take_work`], and that of reading and of writing one byte.
    work: usize,
    read_work: usize,
    write_work: usize,
    /// The bytes of the new batch whose compression is counted as work.
    charged_bytes: usize,
}

/// The fields before a record's key.
struct RecordPrefix {
    offset: Offset,
    timestamp: i64,
}

impl RecordCopier {
    /// `builder` is empty, has this compression, and may grow to `bytes_max`.
    pub(crate) fn new(
        batch: &Batch,
        (mut builder, compression): (BatchBuilder, Compression),
        bytes_max: usize,
        idle: &mut IdleCodecs,
    ) -> Result<Self, BatchError> {
        let header = batch.header();
        let codec = header.codec().map_err(BatchError::UnknownCodec)?;
        let window = Window::reusing(codec, batch.record_bytes(), idle).map_err(corrupt_stream)?;
        let left = u32::try_from(header.record_count)
            .map_err(|_| BatchError::Count(header.record_count))?;
        builder.compressor.reuse(idle);
        Ok(Self {
            context: Context::of(header),
            window,
            charged_bytes: builder.plain_bytes(),
            builder,
            bytes_max,
            left,
            index: 0,
            rest: 0,
            skips: false,
            plain_bytes: 0,
            work: codec.new_decoder_work() + compression.work(0),
            read_work: codec.byte_work(),
            write_work: compression.byte_work(),
        })
    }

    /// Copies for about `budget` of work, and returns whether it is done. `new_offset` gets each
    /// record's index and offset, and returns `None` to drop it.
    pub(crate) fn advance(
        &mut self,
        budget: usize,
        new_offset: impl Fn(u32, Offset) -> Option<Offset>,
    ) -> Result<bool, BatchError> {
        let (pause_at, chunk_bytes) =
            (self.work.saturating_add(budget), CHUNK_WORK_MAX / self.write_work);
        while self.work < pause_at {
            let before = self.plain_bytes;
            if self.rest > 0 {
                self.copy_chunk(chunk_bytes)?;
            } else if self.left > 0 {
                let (index, head) = (self.index, self.head()?);
                let offset = new_offset(index, head.offset);
                if let Some(offset) = offset {
                    self.builder.append_head(offset, head.timestamp, self.rest);
                }
                self.skips = offset.is_none();
                self.work += work::RECORD_COPY;
            } else {
                self.charge_up_to(self.builder.plain_bytes());
                return Ok(true);
            }
            self.work += (self.plain_bytes - before) as usize * self.read_work;
            self.work += self.builder.compressor.take_setup_work();
            self.charge_up_to(self.builder.plain_bytes() - self.builder.compressor.pending_bytes());
        }
        Ok(false)
    }

    pub(crate) fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// Returns the codecs to `idle`. The builder takes no further records.
    pub(crate) fn finish(mut self, idle: &mut IdleCodecs) -> BatchBuilder {
        self.window.recycle(idle);
        self.builder.compressor.recycle(idle);
        self.builder
    }

    fn charge_up_to(&mut self, bytes: usize) {
        self.work += (bytes - std::mem::replace(&mut self.charged_bytes, bytes)) * self.write_work;
    }

    /// Consumes the fields before the next record's key.
    #[expect(clippy::indexing_slicing, reason = "a varint's length is within its input")]
    fn head(&mut self) -> Result<RecordPrefix, BatchError> {
        let index = self.index;
        let fault = |fault| BatchError::Record { index, fault };
        let bytes = self.window.peek(HEAD_BYTES_MAX).map_err(corrupt_stream)?;
        let (size, prefix) = read_varint(bytes).map_err(|bad| fault(varint_fault(bad)))?;
        let body = &bytes[prefix..];
        // The attributes byte is unused.
        let delta = body.get(1..).unwrap_or_default();
        let (timestamp_delta, length) =
            read_varlong(delta).map_err(|bad| fault(varint_fault(bad)))?;
        let (offset_delta, offset_length) =
            read_varint(&delta[length..]).map_err(|bad| fault(varint_fault(bad)))?;
        let before_key = 1 + length + offset_length;
        let rest = usize::try_from(size).ok().and_then(|size| size.checked_sub(before_key));
        self.rest = rest.ok_or_else(|| fault(RecordFault::SizeMismatch(size)))?;
        self.window.consume(prefix + before_key);
        self.plain_bytes += (prefix + before_key) as u64;
        self.left -= 1;
        self.index += 1;
        let (offset, timestamp) =
            (self.context.offset(offset_delta), self.context.timestamp(timestamp_delta));
        Ok(RecordPrefix { offset, timestamp })
    }

    /// Copies the next chunk of the current record, or skips it.
    fn copy_chunk(&mut self, chunk_bytes: usize) -> Result<(), BatchError> {
        let buffered = self.window.peek_chunk().map_err(corrupt_stream)?;
        if buffered.is_empty() {
            let fault = RecordFault::Truncated;
            return Err(BatchError::Record { index: self.index - 1, fault });
        }
        let chunk = buffered.get(..self.rest.min(chunk_bytes)).unwrap_or(buffered);
        if !self.skips {
            self.builder.append_rest(chunk);
        }
        let count = chunk.len();
        self.window.consume(count);
        self.rest -= count;
        self.plain_bytes += count as u64;
        let (bytes, max) = (self.builder.compressor.written(), self.bytes_max);
        if bytes > max {
            return Err(BatchError::TooLarge { bytes, max });
        }
        Ok(())
    }
}
