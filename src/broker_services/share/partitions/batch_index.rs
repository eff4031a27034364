//! The positions of the batches in and just above a share partition's window.
//!
//! Records are acquired by offset but sent as whole batches, so the owner needs the batch headers.
//! It reads them once, ahead of the consumers, and responses then use file slices as Fetch does.

use base::{Offset, ProducerId, SortedMap};
use bytes::Bytes;
use commitlog::Log;
use io_api::{FileSlice, Part};
use protocol::ErrorCode;
use records::{BatchHeader, MAGIC};
use share_partition::LogBatch;
use tiering::read::Records;

/// Batches by their last offset.
#[derive(Debug, Default)]
pub(super) struct BatchIndex {
    batches: SortedMap<Offset, Indexed>,
}

#[derive(Debug)]
struct Indexed {
    /// The log has no other batch from this offset on.
    from: Offset,
    first: Offset,
    /// Set for the records of a transaction, but not for its marker.
    transaction: Option<ProducerId>,
    /// Whether that transaction was aborted, if a remote read has reported it.
    is_aborted: Option<bool>,
    part: Part,
}

impl BatchIndex {
    /// Adds the batches of `part`, which a read from offset `from` has returned. `head` has its
    /// bytes, at least up to the last header. Returns the offset after the last complete batch.
    pub(super) fn add(
        &mut self,
        from: Offset,
        part: &Part,
        head: &[u8],
    ) -> Result<Offset, ErrorCode> {
        let (mut next, mut position) = (from, 0_usize);
        while let Some(header) = head.get(position..).and_then(BatchHeader::stored)
            && let Some(size) = header.batch_bytes().filter(|size| position + size <= part.len())
            && (next..Offset(i64::MAX)).contains(&header.last_offset())
        {
            let is_transactional = header.is_transactional() && !header.is_control();
            let batch = Indexed {
                from: next.min(header.base_offset),
                // A compressed message of an older format shows only its last offset.
                first: if header.magic < MAGIC { next } else { header.base_offset },
                transaction: is_transactional.then_some(header.producer_id),
                is_aborted: None,
                part: slice(part, position, size),
            };
            // Compaction may have removed batches that are still indexed.
            while let Some((&stale, _)) = self.batches.range(next..header.last_offset()).next() {
                self.batches.remove(&stale);
            }
            self.batches.insert(header.last_offset(), batch);
            (next, position) = (header.next_offset(), position + size);
        }
        if next == from { Err(ErrorCode::CORRUPT_MESSAGE) } else { Ok(next) }
    }

    /// Adds a copy of remote batches, so that an idle group pins nothing of their cache.
    pub(super) fn add_remote(
        &mut self,
        from: Offset,
        records: &Records,
        read_committed: bool,
    ) -> Result<(), ErrorCode> {
        let bytes = Bytes::from(records.parts.concat());
        let end = self.add(from, &Part::Bytes(bytes.clone()), &bytes)?;
        let aborted: SortedMap<_, _> =
            records.aborted.iter().map(|it| ((it.producer, it.marker), it.first)).collect();
        let added = self.batches.range(from..end).filter(|_| read_committed);
        for (last, id) in Vec::from_iter(added.filter_map(|it| Some((*it.0, it.1.transaction?)))) {
            let next = aborted.range((id, last)..(id, Offset(i64::MAX))).next();
            let batch = self.batches.get_mut(&last).expect("it was just added");
            batch.is_aborted = Some(next.is_some_and(|(_, first)| *first <= last));
        }
        Ok(())
    }

    /// The size of the batches from `offset` on.
    pub(super) fn bytes_from(&self, offset: Offset) -> usize {
        self.batches.range(offset..).map(|(_, batch)| batch.part.len()).sum()
    }

    /// The first batch that ends at or above `offset`, if it is indexed and its file is current.
    pub(super) fn find(&self, log: &Log, offset: Offset, read_committed: bool) -> Option<LogBatch> {
        let (&last, batch) = self.batches.range(offset..).next()?;
        if batch.from > offset
            || matches!(&batch.part, Part::File(slice) if !log.is_in_file(last, &slice.file))
        {
            return None;
        }
        let is_aborted = match batch.transaction.filter(|_| read_committed) {
            None => false,
            // The log has forgotten the markers of the segments that have left the disk.
            Some(_) if log.is_remote(last) => batch.is_aborted?,
            Some(id) => {
                log.aborted_transactions(batch.first, last.plus(1)).any(|it| it.producer_id == id)
            }
        };
        let bytes = u32::try_from(batch.part.len()).expect("a segment is below 2 GB");
        Some(LogBatch { first: batch.first, last, bytes, is_aborted })
    }

    /// The offset after the highest batch.
    pub(super) fn end(&self) -> Option<Offset> {
        self.batches.last_key_value().map(|(last, _)| last.plus(1))
    }

    /// The response parts for batches that [`Self::find`] has returned. Neighbours share a file
    /// slice.
    pub(super) fn parts(&self, batches: &[LogBatch]) -> Vec<Part> {
        let mut parts = Vec::new();
        for batch in batches {
            match (parts.last_mut(), &self.batches[&batch.last].part) {
                (Some(Part::File(run)), Part::File(next))
                    if run.file == next.file
                        && run.position + u64::from(run.length) == next.position =>
                {
                    run.length += next.length;
                }
                (_, part) => parts.push(part.clone()),
            }
        }
        parts
    }

    /// Drops those of `batches` that pin memory and end below `end`. A redelivery reads them again.
    pub(super) fn unpin(&mut self, batches: &[LogBatch], end: Offset) {
        for batch in batches.iter().filter(|batch| batch.last < end) {
            if matches!(self.batches[&batch.last].part, Part::Bytes(_)) {
                self.batches.remove(&batch.last);
            }
        }
    }

    pub(super) fn forget_below(&mut self, start: Offset) {
        while let Some(first) = self.batches.first_entry().filter(|it| *it.key() < start) {
            first.remove();
        }
    }

    /// Drops everything if the batch for `offset` was in a file that has been replaced.
    pub(super) fn forget_if_stale(&mut self, offset: Offset) {
        if self.batches.range(offset..).next().is_some_and(|(_, batch)| batch.from <= offset) {
            self.batches.clear();
        }
    }
}

fn slice(part: &Part, position: usize, size: usize) -> Part {
    match part {
        Part::Bytes(bytes) => Part::Bytes(bytes.slice(position..position + size)),
        Part::File(whole) => Part::File(FileSlice {
            file: whole.file.clone(),
            position: whole.position + position as u64,
            length: u32::try_from(size).expect("it is within the slice"),
        }),
    }
}
