//! Keeps a corrupt sealed segment for its repair, instead of ending the log there (decision 0083).
//!
//! The segment gets no indexes, because they would describe only its intact part. Every start
//! therefore finds the damage again, until the repair has replaced the files.

use io_api::FileEffect;

use super::walk::Walk;
use super::{Out, Progress, Recovery, STEP, Stage};
use crate::damage_record::Finding;
use crate::names;
use crate::recovery_case::Case;

impl Recovery {
    /// Whether another replica can replace the invalid bytes of the walked segment. No crash may
    /// explain them, or the other replicas may have lost the same records.
    pub(super) fn may_keep_corrupt(&self) -> bool {
        self.params.config.is_replicated
            && !self.must_truncate
            && self.waiting.front().is_some_and(|next| self.is_durable_below(next.base))
    }

    /// Whether a kept segment hides batches that decide which transactions are open or aborted.
    /// Only a truncation restores that state. After one, the log has it in memory.
    pub(super) fn has_hidden_transactions(&self) -> bool {
        let has_aborted = || self.segments.iter().any(|it| it.has_aborted);
        self.has(Case::CorruptSealed)
            && !self.must_truncate
            && !self.is_reload()
            && (self.rebuild.has_transactions() || has_aborted())
    }

    /// Adds the segment to the log as it is.
    pub(super) fn keep_corrupt(&mut self, walk: &Walk, out: &mut Out) -> Progress {
        let (base, from) = (walk.files.base, walk.end);
        let next = self.waiting.front().expect("a sealed segment has a successor").base;
        self.note(Case::CorruptSealed, format_args!("keeping segment {base} for its repair"));
        self.findings.insert(Finding::Corrupt(from.min(next.plus(-1))));
        self.recovered.retain(|it| *it != base);
        let bytes = u32::try_from(walk.files.log_bytes).expect("oversized segments were rejected");
        let mut segment = walk.files.segment(bytes);
        segment.set_log(walk.log.clone());
        segment.offset_entries = 0;
        self.segments.push(segment);
        if walk.follows {
            self.rebuild.skip_to(next);
        }
        let path = names::segment_file(&self.params.directory, base, names::INDEX);
        out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
        self.stage = Stage::FinishingSegment { outstanding: 1 };
        Progress::Pending
    }
}
