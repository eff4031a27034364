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
}

impl ShareCoordinator {
    /// Adds up to `budget` share partitions from `position` on, and subtracts them from it.
    /// Returns where to continue, if any are left.
    pub fn report(
        &self,
        ReportPosition { last_key }: ReportPosition,
        budget: &mut usize,
        report: &mut ShareOffsets,
    ) -> Option<ReportPosition> {
        let mut last = last_key.as_ref();
        for (key, entry) in self.store.after(last) {
            if *budget == 0 {
                return Some(ReportPosition { last_key: last.cloned() });
            }
            let ShareKey { group, topic, partition } = key.clone();
            let progress = entry.current.state.progress().unwrap_or(Offset(-1));
            let (listed, offset) =
                (&mut report.listed, ShareOffset { group, topic, partition, progress });
            if progress.0 > 0 {
                listed.push_front(offset)
            } else {
                listed.push_back(offset)
            }
            report.omitted += u64::from(listed.len() > LISTED_MAX);
            listed.truncate(LISTED_MAX);
            (*budget, last) = (*budget - 1, Some(key));
        }
        None
    }
}
