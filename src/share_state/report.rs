//! The positions of a coordinator's share partitions, for the shard's report.

use base::Offset;
use telemetry::{Idleness, ShareOffset, ShareOffsets};

use crate::machine::ShareCoordinator;
use crate::message::ShareKey;

/// What the report of one shard lists. The idlest are omitted, and then those without progress.
const LISTED_MAX: usize = 20_000;

/// How far the share partitions of one coordinator are reported.
#[derive(Debug, Default)]
pub struct ReportPosition {
    last_key: Option<ShareKey>,
}

impl ShareCoordinator {
    /// Adds up to `budget` share partitions from `position` on, and subtracts them from it.
    /// Returns where to continue, if any are left.
    pub fn report(
        &self,
        now_ms: i64,
        ReportPosition { last_key }: ReportPosition,
        budget: &mut usize,
        report: &mut ShareOffsets,
    ) -> Option<ReportPosition> {
        let (mut last, mut rest) = (last_key.as_ref(), None);
        for (key, entry) in self.store.after(last) {
            if *budget == 0 {
                rest = Some(ReportPosition { last_key: last.cloned() });
                break;
            }
            let ShareKey { group, topic, partition } = key.clone();
            let progress = entry.current.state.progress().unwrap_or(Offset(-1));
            let idleness = Idleness::since(entry.used_ms, now_ms);
            report.listed.push(ShareOffset { group, topic, partition, progress, idleness });
            (*budget, last) = (*budget - 1, Some(key));
        }
        if report.listed.len() > LISTED_MAX {
            let rank = |it: &ShareOffset| (it.idleness, it.progress.0 <= 0);
            report.listed.select_nth_unstable_by_key(LISTED_MAX, rank);
            report.omitted += report.listed.drain(LISTED_MAX..).len() as u64;
        }
        rest
    }
}
