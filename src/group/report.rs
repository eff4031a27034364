//! A coordinator's groups and offsets, for the shard's report.

use base::{Offset, PartitionIndex};
use protocol::Str;
use telemetry::{CommittedOffset, GroupCounters, GroupReport, Groups};

use crate::classic::CLASSIC;
use crate::classic::group::Group;
use crate::machine::GroupCoordinator;
use crate::manager::TYPES;
use crate::membership::any::AnyGroup;
use crate::offsets::store::behind;

/// What the report of one shard lists.
const GROUPS_MAX: usize = 2_000;
const OFFSETS_MAX: usize = 20_000;
/// The cost of listing a group, in offsets.
const GROUP_COST: usize = 8;
/// How many groups or members are visited for the cost of one offset.
const VISITS_PER_OFFSET: usize = 4;

/// A group without members is idle this long after its last commit. Flink, for one, only commits.
const IDLE_MS: i64 = 3_600_000;
/// How many of a group's offsets are searched for a recent commit.
const SAMPLED_OFFSETS: usize = 16;

/// How far the groups of one coordinator are reported.
#[derive(Debug, Default)]
pub struct ReportPosition {
    last_listed: Option<Str>,
    /// The groups after that one are only counted, one type after the other.
    counted_types: usize,
    last_counted: Option<Str>,
}

/// The type, the state and the number of members.
type Summary = (&'static str, &'static str, usize);

impl GroupCoordinator {
    /// The counters since the coordinator was created.
    pub fn counters(&self) -> GroupCounters {
        self.groups.with_rebalances(self.offsets.counters())
    }

    /// Adds the groups from `position` on, until they have used up `budget`, which counts offsets.
    /// Returns where to continue, if any are left.
    pub fn report(
        &self,
        now_ms: i64,
        position: ReportPosition,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Option<ReportPosition> {
        let rest = self.list_groups(now_ms, position, budget, report);
        if rest.is_none() {
            report.offsets += self.offsets.store().count();
        }
        rest
    }

    fn list_groups(
        &self,
        now_ms: i64,
        mut position: ReportPosition,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Option<ReportPosition> {
        while report.listed.len() < GROUPS_MAX {
            let last = position.last_listed.as_ref();
            let typed =
                self.groups.typed().into_iter().filter_map(|it| it.list_committed(last).next());
            let classic = self.classic_after(last).next();
            let id = typed.map(|(id, _)| id).chain(classic.map(|(id, _)| id)).min()?;
            if *budget == 0 {
                return Some(position);
            }
            let (kind, state, members) = match self.groups.classic().get(id) {
                Some(group) => self.classic_summary(group),
                None => summary(self.groups.find_committed(id)?),
            };
            let is_idle = members == 0 && !self.has_recent_commit(now_ms, id);
            let group = self.describe(id, (kind, state, members), is_idle, budget, report);
            *report.counts.entry((kind, state)).or_default() += 1;
            report.listed.push(group);
            position.last_listed = Some(id.clone());
        }
        self.count_unlisted(now_ms, position, budget, report)
    }

    /// Counts the groups beyond the limit. One that is in use takes the place of an idle one.
    fn count_unlisted(
        &self,
        now_ms: i64,
        mut position: ReportPosition,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Option<ReportPosition> {
        let mut visits = std::mem::take(budget).saturating_mul(VISITS_PER_OFFSET);
        for index in position.counted_types..=TYPES.len() {
            let after = position.last_counted.take().or_else(|| position.last_listed.clone());
            let mut last = after.as_ref();
            for (id, (kind, state, members)) in self.summaries(index, after.as_ref()) {
                if visits == 0 {
                    let last_counted = last.cloned();
                    return Some(ReportPosition { counted_types: index, last_counted, ..position });
                }
                (visits, last) = (visits.saturating_sub(1 + members), Some(id));
                *report.counts.entry((kind, state)).or_default() += 1;
                report.omitted += 1;
                let Some(place) = first_idle(report) else { continue };
                if members == 0 && !self.has_recent_commit(now_ms, id) {
                    visits = visits.saturating_sub(VISITS_PER_OFFSET);
                    continue;
                }
                drop_offsets(report, place);
                let mut left = visits / VISITS_PER_OFFSET;
                let group = self.describe(id, (kind, state, members), false, &mut left, report);
                (report.listed[place], visits) = (group, left * VISITS_PER_OFFSET);
            }
        }
        *budget = visits / VISITS_PER_OFFSET;
        None
    }

    fn has_recent_commit(&self, now_ms: i64, id: &str) -> bool {
        let offsets = self.offsets.store().of(id).into_iter().flat_map(|it| it.iter());
        offsets.take(SAMPLED_OFFSETS).any(|(_, it)| it.commit_timestamp_ms > now_ms - IDLE_MS)
    }

    fn describe(
        &self,
        id: &Str,
        (kind, state, members): Summary,
        is_idle: bool,
        budget: &mut usize,
        report: &mut Groups,
    ) -> GroupReport {
        let offsets = self.report_offsets(id, is_idle, budget, report);
        *budget = budget.saturating_sub(GROUP_COST + members / VISITS_PER_OFFSET);
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        GroupReport { id: id.clone(), kind, state, members, is_idle, offsets }
    }

    /// The groups of one of [`TYPES`]. The index after those stands for the classic groups.
    fn summaries(
        &self,
        index: usize,
        after: Option<&Str>,
    ) -> Box<dyn Iterator<Item = (&Str, Summary)> + '_> {
        match self.groups.typed().get(index) {
            Some(groups) => Box::new(groups.list_committed(after).map(|it| (it.0, summary(it.1)))),
            None => {
                Box::new(self.classic_after(after).map(|it| (it.0, self.classic_summary(it.1))))
            }
        }
    }

    fn classic_after(&self, id: Option<&Str>) -> impl Iterator<Item = (&Str, &Group)> + use<'_> {
        self.groups.classic().latest().range::<Str, _>(behind(id))
    }

    fn classic_summary(&self, group: &Group) -> Summary {
        (CLASSIC, self.groups.classic().committed_state(group).name(), group.members().len())
    }

    fn report_offsets(
        &self,
        id: &str,
        is_idle: bool,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Vec<CommittedOffset> {
        if let Some(group) = self.groups.shares().committed().get(id) {
            let topics = &group.own().partitions().initialized;
            *budget = budget.saturating_sub(topics.len());
            let count = topics.values().map(|(_, indexes)| indexes.len()).sum();
            let each = topics.values().flat_map(|it| it.1.iter().map(|index| (&it.0, *index, -1)));
            let listed = &mut report.share_partitions_listed;
            return all_or_none(count, each, budget, listed).unwrap_or_default();
        }
        let Some(offsets) = self.offsets.store().of(id) else { return Vec::new() };
        if !is_idle && offsets.len() <= OFFSETS_MAX {
            make_room(report, offsets.len());
        }
        let each = offsets.iter().map(|((topic, index), value)| (topic, *index, value.offset));
        let listed = all_or_none(offsets.len(), each, budget, &mut report.offsets_listed);
        report.offsets_omitted += if listed.is_none() { offsets.len() as u64 } else { 0 };
        listed.unwrap_or_default()
    }
}

fn summary(group: &dyn AnyGroup) -> Summary {
    (group.kind(), group.state(), group.size())
}

/// The index of the first idle group that is listed.
fn first_idle(report: &mut Groups) -> Option<usize> {
    while !report.listed.get(report.idle_groups_from)?.is_idle {
        report.idle_groups_from += 1;
    }
    Some(report.idle_groups_from)
}

/// Drops the offsets of idle groups until `count` others fit.
fn make_room(report: &mut Groups, count: usize) {
    while report.offsets_listed + count > OFFSETS_MAX
        && let Some(group) = report.listed.get(report.idle_offsets_from)
    {
        if group.is_idle && !group.is_share() {
            report.offsets_omitted += drop_offsets(report, report.idle_offsets_from) as u64;
        }
        report.idle_offsets_from += 1;
    }
}

/// Returns how many the listed group had.
fn drop_offsets(report: &mut Groups, index: usize) -> usize {
    let group = &mut report.listed[index];
    let count = std::mem::take(&mut group.offsets).len();
    match group.is_share() {
        true => report.share_partitions_listed -= count,
        false => report.offsets_listed -= count,
    }
    count
}

/// A part of a group's offsets would understate its lag.
fn all_or_none<'a>(
    count: usize,
    offsets: impl Iterator<Item = (&'a Str, i32, i64)>,
    budget: &mut usize,
    listed: &mut usize,
) -> Option<Vec<CommittedOffset>> {
    if *listed + count > OFFSETS_MAX {
        return None;
    }
    *listed += count;
    *budget = budget.saturating_sub(count);
    let offsets = offsets.map(|(topic, partition, offset)| CommittedOffset {
        topic: topic.clone(),
        partition: PartitionIndex(partition),
        offset: Offset(offset),
    });
    Some(offsets.collect())
}
