//! Removes what follows the end of a recovered log. Batches after an invalid one may be the only
//! copy, so they are first set aside (decision 0084).

use base::Offset;
use io_api::{FileRef, IoResult};

use super::corrupt::Remedy;
use super::walk::Walk;
use super::{Attempt, done_or_missing};
use crate::names;
use crate::procedure::{Group, renaming};
use crate::recovery_case::Case;
use crate::scan::Invalid;
use crate::segment::{SegmentFiles, mark_file_deleted};
use crate::set_aside::{Origin, Piece, SetAsideFiles, Transfer};
use crate::step::ignore_missing;

impl Attempt<'_> {
    /// Removes the later segments if the log ends at the invalid batch, and sets aside the rest of
    /// the walked one. That is truncated last, so that a crash leaves the evidence.
    pub(super) async fn discard_from_invalid_batch(
        &mut self,
        walk: &Walk,
        invalid: Invalid,
        remedy: Remedy,
    ) -> IoResult<()> {
        let (end, lost) = (walk.end, walk.files.log_bytes - walk.valid_bytes);
        let case = if invalid == Invalid::Torn { Case::Torn } else { Case::Corrupt };
        self.note(case, format_args!("truncating to offset {end}, discarding {lost} bytes"));
        let budget = self.set_aside_budget(end, invalid);
        if remedy == Remedy::EndLog {
            self.discard_later_segments(walk, budget.as_ref()).await?;
        }
        self.set_aside(budget.as_ref(), &walk.files, walk.valid_bytes, false).await
    }

    /// Deletes the segments after the walked one, newest first and each durably. A power loss must
    /// neither restore one after new records, nor leave a gap.
    pub(super) async fn discard_later_segments(
        &mut self,
        walk: &Walk,
        budget: Option<&SetAsideFiles>,
    ) -> IoResult<()> {
        let directory = &self.params.directory;
        while let Some(listed) = self.waiting.pop_back() {
            self.set_aside(budget, &listed, 0, true).await?;
            let (mut doomed, mut renames) =
                (listed.segment(0).files(directory, true), Group::new());
            if walk.invalid.is_none() {
                // Kafka would continue after the gap, so the records that it would serve are kept.
                doomed.retain(|(extension, _)| *extension != names::LOG);
                self.keep_stray(listed.base, &mut renames);
            }
            self.mark_deleted(doomed, &mut renames);
            self.files.all(renames, done_or_missing).await?;
            ignore_missing(self.files.sync_directory(directory).await)?;
        }
        Ok(())
    }

    /// Renames a segment's files to `.deleted`. The log unlinks them later.
    pub(super) fn mark_deleted(&mut self, files: Vec<(&str, FileRef)>, renames: &mut Group) {
        for (_, file) in files {
            mark_file_deleted(&file, (), renames);
            self.deleted_files.push(file);
        }
    }

    /// Gives a segment's `.log` a unique name, and leaves it to the operator.
    fn keep_stray(&self, base: Offset, renames: &mut Group) {
        let to = self.path(base, &format!("{}.{}{}", names::LOG, self.now().wall_ms, names::STRAY));
        let (partition, kept) = (&self.params.partition, to.display());
        tracing::warn!(%partition, %kept, "moved the segments after the gap out of the log");
        renames.push(renaming(self.path(base, names::LOG), to));
    }

    /// The budget for the batches from the invalid one at `offset` on, if they are worth keeping.
    fn set_aside_budget(&self, offset: Offset, invalid: Invalid) -> Option<SetAsideFiles> {
        let (budget, high_watermark) = self.inputs.with(|it| it.set_aside.clone())?;
        let (is_committed, is_durable) = (offset < high_watermark, self.params.config.is_durable);
        let may_be_damage = match invalid {
            Invalid::Corrupt => is_committed || is_durable,
            Invalid::Torn => is_committed && is_durable,
        };
        // A crash explains invalid bytes only above the recovery point.
        let budget = if offset < self.found.recovery_point {
            budget
        } else if may_be_damage {
            budget.for_unconfirmed()
        } else {
            return None;
        };
        let partition = &self.params.partition;
        if budget.is_unconfirmed() {
            tracing::warn!(
                %partition, %offset,
                "truncating records after an invalid batch; see the .unconfirmed files"
            );
        } else {
            tracing::error!(
                %partition, %offset,
                "truncating committed records after an invalid batch; see the .set-aside files"
            );
        }
        Some(budget)
    }

    /// Keeps the bytes of a segment from `start` on, as far as a `budget` allows. `is_movable` says
    /// that the segment leaves the log.
    async fn set_aside(
        &mut self,
        budget: Option<&SetAsideFiles>,
        listed: &SegmentFiles,
        start: u64,
        is_movable: bool,
    ) -> IoResult<()> {
        let Some(budget) = budget.filter(|_| start != listed.log_bytes) else { return Ok(()) };
        let position = |it| u32::try_from(it).expect("oversized segments were rejected");
        let (base, range) = (listed.base, position(start)..position(listed.log_bytes));
        let piece = Piece { base, log: self.file(base, names::LOG), range, is_movable };
        let (directory, partition) = (&self.params.directory, &self.params.partition);
        let origin = Origin { directory, partition, tuning: self.params.config.tuning };
        let transfer = Transfer::reserve(self.now(), budget, origin, piece);
        // Few recoveries get here, and the others need no memory for it.
        match transfer.map(|it| Box::pin(it.run(self.files.clone()))) {
            Some(transfer) => transfer.await,
            None => Ok(()),
        }
    }
}
