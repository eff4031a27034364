//! Scans the batches of one segment during recovery.

use std::ops::ControlFlow;

use base::{LeaderEpoch, Offset};
use io_api::FileRef;
use records::MAGIC;

use super::epoch_flips::EpochFlips;
use super::misplaced::Jump;
use super::rebuild::Rebuild;
use crate::batch_positions::{BatchPosition, BatchPositions};
use crate::config::LogConfig;
use crate::epochs::Epochs;
use crate::index::{self, SegmentIndex};
use crate::scan::{Invalid, Scanner};
use crate::segment::SegmentFiles;

#[derive(Debug)]
pub(super) struct Walk {
    pub(super) files: SegmentFiles,
    pub(super) log: FileRef,
    /// The same file, if its batches are validated. The page cache can hold the pages of a failed
    /// sync, which the next checkpoint would declare durable.
    pub(super) uncached: Option<FileRef>,
    /// The position and length of the last read whose bytes were written again.
    pub(super) rewritten: Option<(u64, u32)>,
    /// The segment that was last offered to be set aside.
    pub(super) offered: Option<Offset>,
    /// Whether the later segments stay although this one ends at an invalid batch.
    pub(super) keeps_later: bool,
    /// Set if the last valid batch follows a gap.
    pub(super) jump: Option<Jump>,
    /// The position of a batch that an earlier walk has found to be misplaced.
    pub(super) misplaced: Option<u64>,
    /// The offset of the index entry at which the walk has started, until a batch ends there.
    /// Nothing else confirms the offset of the first batch.
    pub(super) indexed: Option<Offset>,
    pub(super) scanner: Scanner,
    pub(super) recovers: bool,
    pub(super) index: SegmentIndex,
    /// Whether a full disk has refused entries of `index`, so that the rest stays in memory.
    pub(super) is_index_refused: bool,
    pub(super) positions: BatchPositions,
    pub(super) first_timestamp: Option<i64>,
    pub(super) end: Offset,
    pub(super) valid_bytes: u64,
    pub(super) invalid: Option<Invalid>,
    /// Whether the producer state covers the batches so far.
    pub(super) follows: bool,
}

impl Walk {
    /// Takes the bytes of a read. Returns whether they added a leader epoch.
    pub(super) fn take(
        &mut self,
        bytes: &[u8],
        config: &LogConfig,
        (epochs, log_start): (&mut Epochs, Offset),
        rebuild: &mut Rebuild,
        flips: &mut EpochFlips,
    ) -> bool {
        let base = self.files.base;
        let loaded = (!self.recovers).then(|| self.index.offsets().last().copied()).flatten();
        let mut new_epoch = false;
        let (end, valid_bytes, follows) = (&mut self.end, &mut self.valid_bytes, &mut self.follows);
        let mut in_order = true;
        let walked = self.scanner.feed(bytes, |position, header, records| {
            let next = header.next_offset();
            self.indexed.take_if(|it| *it == header.last_offset() || header.magic != MAGIC);
            in_order = header.base_offset >= *end
                && index::fits(base, header.last_offset())
                && self.misplaced != Some(position)
                && self.indexed.is_none_or(|it| header.last_offset() < it);
            if !in_order {
                self.jump.iter_mut().for_each(|jump| jump.compare(header));
                return ControlFlow::Break(());
            }
            self.jump = Jump::of(position, *end, header).filter(|_| position == 0 || *end > base);
            let at = u32::try_from(position).expect("oversized segments were rejected");
            if position == 0 {
                self.first_timestamp = Some(header.max_timestamp);
            } else {
                // The first batch after a loaded index entry may follow a gap.
                let from = if *end == base { header.base_offset } else { *end };
                let relative_offset = index::relative(base, from);
                if relative_offset > 0 {
                    self.positions.push(BatchPosition { relative_offset, position: at });
                }
            }
            // The batch of the last entry that was loaded is in the index already.
            if loaded.is_none_or(|entry| at > entry.position) {
                self.index.add(base, header, at, config.index_interval_bytes);
            } else {
                let size = header.batch_bytes().unwrap_or(0);
                self.index.set_bytes_since_entry(size as u64);
                self.index.raise_largest(base, header);
            }
            flips.take(base, position, header, epochs);
            new_epoch |= epochs.drop_unused(header.leader_epoch, header.base_offset);
            if header.leader_epoch > epochs.latest().unwrap_or(LeaderEpoch::NONE) {
                new_epoch |= epochs.assign(header.leader_epoch, header.base_offset);
            } else if next > log_start {
                new_epoch |= epochs.restore(header.leader_epoch, header.base_offset.max(log_start));
            }
            if self.recovers {
                rebuild.take_deleted(header, &records);
            }
            rebuild.take(header, &records, follows);
            *end = next;
            *valid_bytes = position + header.batch_bytes().unwrap_or(0) as u64;
            ControlFlow::Continue(())
        });
        self.invalid = match walked {
            Err(invalid) => Some(invalid),
            Ok(_) if !in_order => Some(Invalid::Corrupt),
            Ok(_) => None,
        };
        new_epoch
    }
}
