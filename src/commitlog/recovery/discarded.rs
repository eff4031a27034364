//! Sets aside the batches that follow an invalid one, which may be the only copy (decision 0084).

use base::{Now, Offset};
use io_api::{FileOutcome, IoResult};

use super::walk::Walk;
use super::{Out, Progress, Recovery, STEP, Stage};
use crate::scan::Invalid;
use crate::set_aside::{Origin, Piece, SetAsideFiles, Transfer};

impl Recovery {
    pub(crate) fn set_corrupt_aside(&mut self, files: SetAsideFiles, high_watermark: Offset) {
        self.set_aside = Some((files, high_watermark));
    }

    /// Starts to keep the next batches to remove: the newest segment, or the end of the walked one.
    pub(super) fn start_transfer(
        &mut self,
        now: Now,
        walk: &mut Walk,
        out: &mut Out,
    ) -> Option<Transfer> {
        let ((budget, high_watermark), invalid) = self.set_aside.as_ref().zip(walk.invalid)?;
        let (partition, offset) = (&self.params.partition, walk.end);
        // A crash explains invalid bytes only above the recovery point.
        let (is_committed, is_durable) = (offset < *high_watermark, self.params.config.is_durable);
        let may_be_damage = match invalid {
            Invalid::Corrupt => is_committed || is_durable,
            Invalid::Torn => is_committed && is_durable,
        };
        let budget = if offset < self.found.recovery_point {
            budget.clone()
        } else if may_be_damage {
            budget.for_unconfirmed()
        } else {
            return None;
        };
        let later = self.waiting.back().filter(|_| !walk.keeps_later);
        let (files, start) = later.map_or((&walk.files, walk.valid_bytes), |files| (files, 0));
        let previous = walk.offered.replace(files.base);
        if previous.is_none() && budget.is_unconfirmed() {
            tracing::warn!(
                %partition, %offset,
                "truncating records after an invalid batch; see the .unconfirmed files"
            );
        } else if previous.is_none() {
            tracing::error!(
                %partition, %offset,
                "truncating committed records after an invalid batch; see the .set-aside files"
            );
        }
        if previous == Some(files.base) || start == files.log_bytes {
            return None;
        }
        let (directory, tuning) = (&self.params.directory, self.params.config.tuning);
        let piece = Piece {
            base: files.base,
            log: files.segment(0).log(directory),
            range: u32::try_from(start).ok()?..u32::try_from(files.log_bytes).ok()?,
            is_movable: later.is_some(),
        };
        Transfer::start(
            now,
            &budget,
            Origin { directory, partition, tuning, token: STEP },
            piece,
            out,
        )
    }

    pub(super) fn on_transfer(
        &mut self,
        now: Now,
        (walk, mut transfer): (Box<Walk>, Box<Transfer>),
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if transfer.on_file(outcome, out)? {
            return self.delete_later_segments(now, walk, out);
        }
        self.stage = Stage::SettingAside(walk, transfer);
        Ok(Progress::Pending)
    }
}
