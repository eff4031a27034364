//! Sets each segment's batches aside just before a truncation removes them.

use std::ops::Range;

use base::{Now, Offset};
use io_api::{FileOutcome, IoResult};

use super::{Handled, Log};
use crate::lifecycle::Operation;
use crate::procedure::Procedure;
use crate::set_aside::{Origin, SetAsideFiles, Transfer};
use crate::step::{LogEffects, LogEvent, LogStep, Step};

#[derive(Debug)]
pub(super) struct Committed {
    /// Until they are logged.
    offsets: Option<Range<Offset>>,
    files: SetAsideFiles,
    transfer: Option<Procedure<LogStep, IoResult<()>>>,
}

impl Committed {
    pub(super) fn is_confirmed(&self) -> bool {
        !self.files.is_unconfirmed()
    }
}

impl Log {
    /// Declares that the next truncation removes these committed offsets. It then keeps all batches
    /// that it removes, because later ones may be committed too, and reports
    /// [`LogEvent::CommittedRemoved`], unless `files` are [`SetAsideFiles::for_unconfirmed`].
    pub fn set_truncated_aside(&mut self, offsets: Range<Offset>, files: SetAsideFiles) {
        self.committed =
            Some(Box::new(Committed { offsets: Some(offsets), files, transfer: None }));
    }

    /// Lets the recovery that has just begun keep the batches that follow an invalid one.
    pub fn set_corrupt_aside(&mut self, files: SetAsideFiles, high_watermark: Offset) {
        if let Some(Operation::Recovering(recovery)) = self.lifecycle.operation_mut() {
            recovery.set_corrupt_aside(files.for_corrupt_log(), high_watermark);
        }
    }

    /// Returns whether the next step of the truncation must wait for a transfer.
    pub(super) fn start_transfer(&mut self, now: Now, out: &mut LogEffects) -> bool {
        if !self.lifecycle.is_deleted()
            && let Some(committed) = &mut self.committed
            && let Some(Operation::Truncating(truncation)) = self.lifecycle.operation_mut()
            && let Some(piece) = truncation.next_piece(&self.segments)
        {
            if let Some(Range { start: offset, end: high_watermark }) = committed.offsets.take() {
                let (partition, log) = (self.segments.partition(), self.segments.directory());
                let directory = log.parent().unwrap_or(log).display();
                if committed.is_confirmed() {
                    tracing::error!(
                        %partition, %offset, %high_watermark, %directory,
                        "truncating committed records that the leader lacks; \
                         see the .set-aside files"
                    );
                } else {
                    tracing::warn!(
                        %partition, %offset, %directory,
                        "truncating records from before a crash; see the .unconfirmed files"
                    );
                }
            }
            let origin = Origin {
                directory: self.segments.directory(),
                partition: self.segments.partition(),
                tuning: self.segments.tuning(),
            };
            let token = |tag| LogStep(Step::SetAside(tag));
            committed.transfer = Transfer::reserve(now, &committed.files, origin, piece)
                .map(|transfer| Procedure::start(token, |files| transfer.run(files), out));
            return committed.transfer.is_some();
        }
        false
    }

    pub(super) fn on_set_aside(
        &mut self,
        now: Now,
        tag: usize,
        outcome: FileOutcome,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> Handled {
        if let Some(committed) = &mut self.committed
            && let Some(transfer) = &mut committed.transfer
            && let Some(result) = transfer.on_file(tag, outcome, out)
        {
            result?;
            committed.transfer = None;
            self.advance_truncation(now, out, events);
        }
        Ok(())
    }
}
