//! Decides what an invalid batch costs the log (decision 0083).
//!
//! | First rule that applies | Action |
//! |---|---|
//! | A crash can explain it, or no later segment exists. | The log ends there. |
//! | The partition has one replica. | The segment ends there, as in Kafka. |
//! | The rest of the segment may hide the state of a transaction. | The log ends there. |
//! | Otherwise | The segment stays as it is, for its repair. |
//!
//! A crash can explain it if the shutdown was unclean, and the next segment starts above the
//! recovery point, the log start offset and the first dirty offset.
//!
//! A kept segment has no `.index`, because a new one would describe only its intact part. Every
//! start therefore finds the damage again, until the repair has replaced the files.

use io_api::IoResult;

use super::walk::Walk;
use super::{Attempt, Replication, done_or_missing};
use crate::damage_record::Finding;
use crate::names;
use crate::procedure::removal;
use crate::recovery_case::Case;
use crate::segment::SegmentFiles;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    EndLog,
    EndSegment,
    Repair,
}

impl Attempt<'_> {
    pub(super) fn choose_remedy(&self, walk: &Walk) -> Remedy {
        let next = self.waiting.front().map(|next| next.base);
        let Some(next) = next.filter(|next| self.is_durable_below(*next)) else {
            return Remedy::EndLog;
        };
        // Only these files describe the transactions of the unreadable batches. Whoever deletes the
        // `.timeindex` may have deleted the `.txnindex` too.
        let is_described = self.rebuild.found.contains(&next)
            && walk.files.time_index_bytes > 0
            && !self.has(Case::AbortedUnreadable);
        let has_transactions = self.rebuild.has_transactions()
            || walk.files.has_aborted
            || self.waiting.iter().any(|it| it.has_aborted);
        let Replication { is_sole_replica, is_replicated, .. } = self.replication();
        if is_sole_replica {
            Remedy::EndSegment
        } else if is_replicated && (is_described || !has_transactions) {
            Remedy::Repair
        } else {
            Remedy::EndLog
        }
    }

    /// Returns the segment to the waiting ones, to be loaded like an intact one.
    pub(super) async fn keep_for_repair(&mut self, walk: &Walk) -> IoResult<()> {
        let (base, from) = (walk.files.base, walk.end);
        let next = self.waiting.front().expect("a sealed segment has a successor").base;
        self.note(Case::CorruptSealed, format_args!("keeping segment {base} for its repair"));
        self.findings.insert(Finding::Corrupt(from.min(next.plus(-1))));
        self.recovered.retain(|it| *it != base);
        self.recovers_from = self.recovers_from.max(next);
        self.waiting.push_front(SegmentFiles { index_bytes: Some(0), ..walk.files });
        done_or_missing(self.files.one(removal(self.path(base, names::INDEX))).await)?;
        if walk.is_state_current && self.rebuild.skip_to(next) {
            self.cross_boundary(next).await?;
        }
        Ok(())
    }
}
