//! Writes the replacement of a damaged segment: its own valid batches, and those of other replicas
//! in between. The round then swaps it in like a compacted segment.

use std::ops::Range;

use base::{LeaderEpoch, Offset, ProducerId};
use bytes::Bytes;
use io_api::{FileSlice, IoErrorKind, IoResult};
use records::{BatchHeader, HEADER_BYTES, StoredBatch};

use super::earlier::EarlierTransactions;
use super::{CleanedSegment, CleanerContext};
use crate::aborted::AbortedTransaction;
use crate::config::LogConfig;
use crate::index;

/// The size of one read, unless a single batch is larger.
const READ_BYTES: u32 = 256 << 10;
/// A larger batch is taken from another replica, because its length may be the damage.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// Each piece of a compacted log costs a read of the rest of the log, so there are few.
const COMPACTED_PIECE_BYTES: u32 = 1 << 30;

/// Valid batches from another replica. [`crate::Log::validate_copy`] returns them.
#[derive(Debug)]
pub struct CopiedBatches {
    pub(crate) batches: Vec<StoredBatch>,
    /// The offset up to which the replica has no other batches.
    pub(crate) end: Offset,
    /// The producer and first offset of each aborted transaction among them.
    pub aborted: Vec<(ProducerId, Offset)>,
}

impl CopiedBatches {
    /// No batches up to `end`.
    pub fn none_until(end: Offset) -> Self {
        Self { batches: Vec::new(), end, aborted: Vec::new() }
    }

    /// Whether there is no batch at all.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The offset from which the replica has to be asked again.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The size of the batches.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|it| it.bytes.len()).sum()
    }

    /// Whether an offset from `start` on has no batch. That is either compaction or a loss.
    pub fn has_gap(&self, start: Offset) -> bool {
        let ends = self.batches.iter().map(|it| it.batch.header().next_offset());
        [start].into_iter().chain(ends).zip(self.starts()).any(|(end, next)| end < next)
    }

    /// Whether, where the two first differ, this has a batch that `other` lacks.
    pub fn is_fuller_than(&self, other: &Self) -> bool {
        self.starts().lt(other.starts())
    }

    fn starts(&self) -> impl Iterator<Item = Offset> {
        self.batches.iter().map(|it| it.batch.header().base_offset).chain([self.end])
    }
}

#[derive(Debug)]
pub(crate) struct Patch {
    pub(super) output: CleanedSegment,
    pub(super) written_back: u32,
    /// The offsets that the output does not cover yet.
    pub(crate) remaining: Range<Offset>,
    /// Whether the segment has no readable file.
    pub(crate) is_file_gone: bool,
    /// The unread part of the damaged file.
    local: FileSlice,
    read_bytes: u32,
    unprocessed: Option<Bytes>,
    source: Source,
    epoch_max: LeaderEpoch,
    is_compacted: bool,
    earlier: EarlierTransactions,
}

/// Where the next batch comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Local,
    /// The file continues after as many bytes as were copied, unless compaction has made the
    /// replicas differ. Only the exact next offset proves that.
    LocalIfAligned,
    Replica,
    /// The output has a segment's size, or no replica has the next batch. Another round follows.
    NextRound,
}

impl Patch {
    pub(crate) fn new(
        cx: &CleanerContext<'_>,
        index: usize,
        epoch_max: LeaderEpoch,
        is_compacted: bool,
    ) -> Self {
        let (segments, segment) = (&*cx.segments, &cx.segments[index]);
        Self {
            output: CleanedSegment::new(segments.directory(), segment.base, segment.modified_ms),
            written_back: 0,
            remaining: segment.base..segments.end_of(index),
            is_file_gone: segment.bytes == 0,
            local: FileSlice { file: segments.log_of(segment), position: 0, length: segment.bytes },
            read_bytes: READ_BYTES,
            unprocessed: None,
            source: if segment.bytes == 0 { Source::Replica } else { Source::Local },
            epoch_max,
            is_compacted,
            earlier: match is_compacted && segment.bytes == 0 {
                true => EarlierTransactions::before(cx, index),
                false => EarlierTransactions::default(),
            },
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.remaining.is_empty() || self.source == Source::NextRound
    }

    pub(super) fn needs_replica(&self) -> bool {
        self.source == Source::Replica && !self.is_complete()
    }

    pub(super) fn next_read(&self) -> Option<FileSlice> {
        let length = self.local.length.min(self.read_bytes);
        let own = (!self.needs_replica()).then(|| FileSlice { length, ..self.local.clone() });
        self.earlier.next_read().or(own)
    }

    /// Completes the output with the batches so far, or returns false if that would hide damage.
    pub(crate) fn end_early(&mut self) -> bool {
        let may_end = self.is_file_gone && self.output.bytes() > 0;
        if may_end {
            self.source = Source::NextRound;
        }
        may_end
    }

    /// An unreadable sector is damage like any other. Returns the bytes that were only scanned.
    pub(super) fn on_read(&mut self, result: IoResult<Bytes>) -> usize {
        if self.earlier.next_read().is_some() {
            let bytes = result.unwrap_or_default();
            self.earlier.on_read(&bytes);
            return bytes.len();
        }
        self.is_file_gone |= result.as_ref().is_err_and(|it| it.kind == IoErrorKind::NotFound);
        self.unprocessed = Some(result.unwrap_or_default());
        0
    }

    /// Copies the valid batches at the start of the last read.
    pub(super) fn process(&mut self, cx: &CleanerContext<'_>) {
        let Some(mut rest) = self.unprocessed.take() else { return };
        let is_short = rest.len() < self.local.length.min(self.read_bytes) as usize;
        while self.local.length > 0 && !self.is_complete() {
            let size = BatchHeader::stored(&rest).and_then(|it| it.batch_bytes()).unwrap_or(0);
            let needed = (size + HEADER_BYTES).min(self.local.length as usize);
            if rest.len() < needed && !is_short && size <= BATCH_BYTES_MAX {
                self.read_bytes = READ_BYTES.max(needed as u32);
                return;
            }
            let Some(stored) = self.first_valid(&rest) else {
                self.source = Source::Replica;
                return;
            };
            self.source = Source::Local;
            self.push(cx, &stored, None);
            rest = rest.slice(stored.bytes.len()..);
        }
        if self.source == Source::Local {
            self.remaining.start = self.remaining.end;
        }
    }

    fn first_valid(&self, bytes: &Bytes) -> Option<StoredBatch> {
        let stored = StoredBatch::read(bytes).ok()??;
        let (header, next) = (stored.batch.header(), self.remaining.start);
        if !is_intact(&stored, self.epoch_max) || header.next_offset() > self.remaining.end {
            return None;
        }
        let following = BatchHeader::stored(&bytes.slice(stored.bytes.len()..));
        let may_follow_gap = self.source == Source::Local
            && following.is_none_or(|it| it.base_offset >= header.next_offset());
        (header.base_offset == next || (header.base_offset > next && may_follow_gap))
            .then_some(stored)
    }

    /// Adds the batches of another replica. If this log is compacted, it may have forgotten a
    /// transaction that the other still has, so aborted records are left out.
    pub(crate) fn supply(
        &mut self,
        cx: &CleanerContext<'_>,
        CopiedBatches { batches, end, mut aborted }: CopiedBatches,
    ) {
        for stored in &batches {
            let header = stored.batch.header();
            match open_abort(&aborted, header) {
                open if header.is_control() => {
                    let listed = open.map(|at| aborted.remove(at).1);
                    let first = listed.into_iter().chain(self.earlier.end(&stored.batch)).min();
                    self.push(cx, stored, first);
                }
                Some(_) if self.is_compacted => {}
                _ => self.push(cx, stored, None),
            }
            if self.source == Source::NextRound {
                return;
            }
        }
        self.remaining.start = self.remaining.start.max(end);
        if self.local.length > 0 && !self.is_file_gone {
            self.source = Source::LocalIfAligned;
        }
    }

    /// `aborted_from` is the start of the transaction that the batch aborts.
    fn push(
        &mut self,
        cx: &CleanerContext<'_>,
        stored: &StoredBatch,
        aborted_from: Option<Offset>,
    ) {
        let (header, size) = (stored.batch.header(), stored.bytes.len() as u32);
        let limit = piece_bytes(cx.config);
        let bytes = self.output.bytes();
        if !index::fits(self.output.segment().base, header.last_offset())
            || (self.is_file_gone && bytes > 0 && bytes.saturating_add(size) > limit)
            || !self.output.push(&stored.bytes, cx.config.index_interval_bytes)
        {
            (self.source, self.remaining.start) = (Source::NextRound, header.base_offset);
            return;
        }
        let known = cx.aborted.between(header.last_offset(), header.next_offset()).first().copied();
        let restored = aborted_from.map(|first_offset| AbortedTransaction {
            producer_id: header.producer_id,
            first_offset,
            last_offset: header.last_offset(),
            // It is unknown. A low value only makes a reader look at the next entry too.
            last_stable_offset: Offset(0),
        });
        if let Some(entry) = known.or(restored) {
            self.output.push_aborted(entry);
        }
        self.remaining.start = header.next_offset();
        self.local.position += u64::from(size);
        self.local.length = self.local.length.saturating_sub(size);
    }
}

/// The most that one rewrite restores of missing records.
pub(crate) fn piece_bytes(config: &LogConfig) -> u32 {
    if config.compact { COMPACTED_PIECE_BYTES } else { config.segment_bytes }
}

/// The position among `aborted` of the transaction to which a batch belongs.
pub(super) fn open_abort(aborted: &[(ProducerId, Offset)], header: &BatchHeader) -> Option<usize> {
    let contains = |(producer, first): &(ProducerId, Offset)| {
        *producer == header.producer_id && *first <= header.last_offset()
    };
    aborted.iter().position(contains).filter(|_| header.is_transactional())
}

/// Checks the CRC, and that the fields outside it are plausible.
pub(crate) fn is_intact(stored: &StoredBatch, epoch_max: LeaderEpoch) -> bool {
    let header = stored.batch.header();
    stored.batch.check_crc().is_ok()
        && header.leader_epoch <= epoch_max
        && header.last_offset_delta >= 0
        && (0..i64::MAX - i64::from(header.last_offset_delta)).contains(&header.base_offset.0)
}
