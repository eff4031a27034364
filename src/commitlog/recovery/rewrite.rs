//! Writes a range of a segment again if the page cache has it and the disk cannot return it.
//!
//! After a failed sync, ext4 can fail every read of the refused pages that is not served from the
//! cache. The range is validated only once it has been read from the disk.

use base::Now;
use io_api::{FileEffect, FileOutcome, IoResult};

use super::walk::Walk;
use super::{Out, Progress, Recovery, STEP, Stage};

#[derive(Clone, Copy, Debug)]
pub(super) enum RewriteStage {
    Reading { position: u64 },
    Writing,
    Syncing,
}

impl Walk {
    /// Whether a read from the disk itself has failed, for the first time at its position.
    pub(super) fn needs_rewrite(&self, outcome: &FileOutcome) -> bool {
        matches!(outcome, FileOutcome::Read(Err(_)))
            && self.uncached.is_some()
            && self.rewritten != self.scanner.next_read()
    }
}

impl Recovery {
    pub(super) fn begin_rewrite(&mut self, mut walk: Box<Walk>, out: &mut Out) {
        walk.rewritten = walk.scanner.next_read();
        let (position, length) = walk.rewritten.expect("a read has just failed");
        out.push(FileEffect::Read { token: STEP, file: walk.log.clone(), position, length });
        self.stage = Stage::Rewriting(walk, RewriteStage::Reading { position });
    }

    pub(super) fn on_rewrite(
        &mut self,
        now: Now,
        walk: Box<Walk>,
        stage: RewriteStage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let file = walk.log.clone();
        let next = match stage {
            RewriteStage::Reading { position } => {
                let (parts, path) = (vec![outcome.read()?], file.path());
                let log = path.display();
                tracing::warn!(%log, position, "rewriting cached records that the disk lacks");
                out.push(FileEffect::Write { token: STEP, file, position, parts });
                RewriteStage::Writing
            }
            RewriteStage::Writing => {
                outcome.done()?;
                out.push(FileEffect::Sync { token: STEP, file });
                RewriteStage::Syncing
            }
            RewriteStage::Syncing => {
                outcome.done()?;
                return self.continue_walk(now, walk, out);
            }
        };
        self.stage = Stage::Rewriting(walk, next);
        Ok(Progress::Pending)
    }
}
