//! A coordinator's groups and offsets, for the shard's report.

use std::collections::BTreeMap;
use std::ops::Bound;

use base::{Offset, PartitionIndex};
use protocol::Str;
use telemetry::{CommittedOffset, GroupReport, Groups};

use crate::admin::CLASSIC;
use crate::machine::GroupCoordinator;

/// What the report of one shard lists.
const GROUPS_MAX: usize = 2_000;
const OFFSETS_MAX: usize = 20_000;
/// The cost of a group, in offsets.
const GROUP_COST: usize = 8;

/// How far the groups of one coordinator are reported.
#[derive(Debug, Default)]
pub struct ReportPosition {
    last_id: Option<Str>,
    groups: usize,
}

impl GroupCoordinator {
    /// Adds the groups from `position` on, until they have used up `budget`, which counts offsets.
    /// Returns where to continue, if any are left.
    pub fn report(
        &self,
        mut position: ReportPosition,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Option<ReportPosition> {
        loop {
            if report.listed.len() >= GROUPS_MAX {
                let all = self.typed().into_iter().map(|it| it.committed_count()).sum::<usize>()
                    + self.groups.len();
                report.omitted += all.saturating_sub(position.groups) as u64;
                return None;
            }
            let last = position.last_id.as_ref();
            let typed = self.typed().into_iter().filter_map(|it| it.list_committed(last).next());
            let id = typed.map(|(id, _)| id).chain(next_id(&self.groups, last)).min()?;
            if *budget == 0 {
                return Some(position);
            }
            let (kind, state, members) = match self.groups.get(id) {
                Some(group) => (CLASSIC, self.visible.state(group).name(), group.members().len()),
                None => self.find_committed(id).map(|it| (it.kind(), it.state(), it.size()))?,
            };
            let members = u32::try_from(members).unwrap_or(u32::MAX);
            let offsets = self.report_offsets(id, report);
            *budget = budget.saturating_sub(GROUP_COST + offsets.len());
            report.listed.push(GroupReport { id: id.clone(), kind, state, members, offsets });
            position = ReportPosition { last_id: Some(id.clone()), groups: position.groups + 1 };
        }
    }

    /// All offsets of a group or none, because a part would understate its lag.
    fn report_offsets(&self, id: &str, report: &mut Groups) -> Vec<CommittedOffset> {
        let Some(offsets) = self.offsets.of(id) else { return Vec::new() };
        if report.offsets_listed + offsets.len() > OFFSETS_MAX {
            report.offsets_omitted += offsets.len() as u64;
            return Vec::new();
        }
        report.offsets_listed += offsets.len();
        let offsets = offsets.iter().map(|((topic, partition), value)| CommittedOffset {
            topic: topic.clone(),
            partition: PartitionIndex(*partition),
            offset: Offset(value.offset),
        });
        offsets.collect()
    }
}

fn next_id<'a, G>(groups: &'a BTreeMap<Str, G>, after: Option<&Str>) -> Option<&'a Str> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    groups.range::<Str, _>((from, Bound::Unbounded)).next().map(|(id, _)| id)
}
