//! The positions of a coordinator's share partitions, for the shard's report.

use base::Offset;
use telemetry::{ShareOffset, ShareOffsets};

use crate::machine::ShareCoordinator;
use crate::message::ShareKey;

/// What the report of one shard lists.
const LISTED_MAX: usize = 20_000;

/// How far the share partitions of one coordinator are reported.
#[derive(Debug, Default)]
pub struct ReportPosition {
    last_key: Option<ShareKey>,
    listed: usize,
}

impl ShareCoordinator {
    /// Adds up to `budget` share partitions from `position` on, and subtracts them from it.
    /// Returns where to continue, if any are left.
    pub fn report(
        &self,
        ReportPosition { last_key, mut listed }: ReportPosition,
        budget: &mut usize,
        report: &mut ShareOffsets,
    ) -> Option<ReportPosition> {
        let mut last = last_key.as_ref();
        for (key, entry) in self.store.after(last) {
            if report.listed.len() >= LISTED_MAX {
                report.omitted += self.store.len().saturating_sub(listed) as u64;
                break;
            }
            if *budget == 0 {
                return Some(ReportPosition { last_key: last.cloned(), listed });
            }
            let ShareKey { group, topic, partition } = key.clone();
            let progress = entry.current.state.progress().unwrap_or(Offset(-1));
            report.listed.push(ShareOffset { group, topic, partition, progress });
            (*budget, listed, last) = (*budget - 1, listed + 1, Some(key));
        }
        None
    }
}
