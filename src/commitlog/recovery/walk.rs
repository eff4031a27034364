//! Scans the batches of one segment during recovery.

use std::ops::ControlFlow;

use base::{LeaderEpoch, Offset};
use io_api::FileRef;
use records::MAGIC;

use super::epoch_flips::EpochFlips;
use super::misplaced::Jump;
use super::rebuild::Rebuild;
use super::rewrite::read_from_disk;
use super::{Attempt, Stop};
use crate::batch_positions::{BatchPosition, BatchPositions};
use crate::config::LogConfig;
use crate::epochs::Epochs;
use crate::index::{self, SegmentIndex};
use crate::index_writer::Ending;
use crate::names;
use crate::scan::{Invalid, Scanner};
use crate::segment::SegmentFiles;

#[derive(Debug)]
pub(super) struct Walk {
    pub(super) files: SegmentFiles,
    pub(super) log: FileRef,
    /// The log file without the page cache, if its batches are validated. The cache can hold the
    /// pages of a failed sync, which the next checkpoint would declare durable.
    pub(super) uncached: Option<FileRef>,
    /// Set if the last valid batch follows a gap.
    jump: Option<Jump>,
    /// The position of a batch that an earlier walk has found to be misplaced.
    misplaced: Option<u64>,
    /// The offset of the index entry at which the walk has started, until a batch ends there.
    /// Nothing else confirms the offset of the first batch.
    indexed: Option<Offset>,
    pub(super) scanner: Scanner,
    /// Whether it validates every batch. Otherwise it reads only their headers.
    pub(super) validates: bool,
    pub(super) index: SegmentIndex,
    pub(super) positions: BatchPositions,
    pub(super) first_timestamp: Option<i64>,
    /// The offset and the position after the last valid batch.
    pub(super) end: Offset,
    pub(super) valid_bytes: u64,
    /// What is wrong with the bytes from there on.
    pub(super) invalid: Option<Invalid>,
    /// Whether the producer state covers the batches so far.
    pub(super) is_state_current: bool,
}

impl Attempt<'_> {
    /// A walk that continues `index` from the position of `scanner`.
    pub(super) fn walk(
        &self,
        files: SegmentFiles,
        scanner: Scanner,
        index: SegmentIndex,
        validates: bool,
    ) -> Box<Walk> {
        let is_state_current = scanner.position() == 0 && files.base <= self.rebuild.end;
        let path = self.path(files.base, names::LOG);
        let entry = index.offsets().last();
        let entry = entry.filter(|it| u64::from(it.position) == scanner.position());
        Box::new(Walk {
            indexed: entry.map(|it| files.base.plus(it.relative_offset.into())),
            uncached: validates.then(|| FileRef::uncached(&path)),
            log: FileRef::new(path),
            end: files.base,
            jump: None,
            misplaced: self.learned.misplaced.filter(|it| it.0 == files.base).map(|it| it.1),
            valid_bytes: scanner.position(),
            files,
            scanner,
            validates,
            index,
            positions: BatchPositions::default(),
            first_timestamp: None,
            invalid: None,
            is_state_current,
        })
    }

    /// Reads the segment up to its end or its first invalid batch. Each valid batch goes into the
    /// indexes, the leader epochs and the producer state.
    pub(super) async fn scan(&mut self, walk: &mut Walk) -> Result<(), Stop> {
        self.remove_stale_checkpoints().await?;
        let mut may_write_indexes = true;
        while walk.invalid.is_none() {
            let Some((position, length)) = walk.scanner.next_read() else {
                walk.invalid =
                    walk.scanner.finish().err().or(walk.indexed.map(|_| Invalid::Corrupt));
                break;
            };
            if may_write_indexes && self.must_write_indexes(&walk.index, walk.files.base) {
                let (index, base) = (&mut walk.index, walk.files.base);
                may_write_indexes = self.write_indexes(index, base, Ending::Keep).await?;
            }
            let bytes = match &walk.uncached {
                Some(uncached) => {
                    read_from_disk(self.files, uncached, &walk.log, position, length).await?
                }
                None => self.files.read(&walk.log, position, length).await?,
            };
            self.flips.current = self.replication().epoch;
            let (config, epochs) =
                (&self.params.config, (&mut self.epochs, self.found.log_start_offset));
            self.epochs_changed |=
                walk.take(&bytes, config, epochs, &mut self.rebuild, &mut self.flips);
            if self.correct_flipped_epoch().await? {
                return Err(Stop::StartOver);
            }
        }
        if let Some(position) = self.find_misplaced(walk) {
            self.learned.misplaced = Some((walk.files.base, position));
            return Err(Stop::StartOver);
        }
        Ok(())
    }

    /// No successor can refute the last batch of a log. But a real gap there is either below the
    /// checkpoints, or was only just copied from a leader.
    fn find_misplaced(&self, walk: &Walk) -> Option<u64> {
        let jump = walk.jump.filter(|_| self.learned.misplaced.is_none())?;
        let committed = self.inputs.with(|it| it.set_aside.as_ref().map(|(_, offset)| *offset));
        let is_doubtful = self.replication().is_replicated
            && !self.is_compacted()
            && self.waiting.iter().all(|it| it.log_bytes == 0)
            && committed.is_some_and(|it| walk.end > self.found.recovery_point.max(it));
        (jump.is_refuted || (is_doubtful && jump.is_one_bit())).then_some(jump.position)
    }
}

impl Walk {
    /// Takes the bytes of a read. Returns whether they added a leader epoch.
    fn take(
        &mut self,
        bytes: &[u8],
        config: &LogConfig,
        (epochs, log_start): (&mut Epochs, Offset),
        rebuild: &mut Rebuild,
        flips: &mut EpochFlips,
    ) -> bool {
        let base = self.files.base;
        let loaded = (!self.validates).then(|| self.index.offsets().last().copied()).flatten();
        let mut new_epoch = false;
        let (end, valid_bytes, is_state_current) =
            (&mut self.end, &mut self.valid_bytes, &mut self.is_state_current);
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
            if self.validates {
                rebuild.take_deleted(header, &records);
            }
            rebuild.take(header, &records, is_state_current);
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
