//! A coordinator's groups and offsets, for the shard's report.

use base::{Offset, PartitionIndex};
use metadata::Image;
use protocol::Str;
use telemetry::{CommittedOffset, GroupCounters, GroupReport, Groups, Idleness};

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
/// How many groups, members or commit times are visited for the cost of listing one offset.
const VISITS_PER_OFFSET: usize = 4;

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
        image: &Image,
        position: ReportPosition,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Option<ReportPosition> {
        let rest = self.list_groups(now_ms, image, position, budget, report);
        if rest.is_none() {
            report.offsets += self.offsets.store().count();
        }
        rest
    }

    fn list_groups(
        &self,
        now_ms: i64,
        image: &Image,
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
            let (idleness, visits) = self.idleness(now_ms, id, members);
            *budget = budget.saturating_sub(visits / VISITS_PER_OFFSET);
            *report.counts.entry((kind, state)).or_default() += 1;
            let place = (idleness, report.listed.len());
            let group = self.describe(image, id, (kind, state, members), place, budget, report);
            report.listed.push(group);
            position.last_listed = Some(id.clone());
        }
        self.count_unlisted(now_ms, image, position, budget, report)
    }

    /// Counts the groups beyond the limit. Each takes the place of an idler one.
    fn count_unlisted(
        &self,
        now_ms: i64,
        image: &Image,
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
                let idler = report.idle_groups.last().and_then(|&(idlest, place)| {
                    let (idleness, cost) = self.idleness(now_ms, id, members);
                    visits = visits.saturating_sub(cost);
                    (idleness < idlest).then_some((idleness, idlest, place))
                });
                let Some((idleness, idlest, place)) = idler else {
                    let offsets = self.offsets.store().of(id);
                    report.offsets_omitted += offsets.map_or(0, |it| it.len() as u64);
                    continue;
                };
                report.idle_groups.remove(&(idlest, place));
                drop_offsets(report, place);
                let (summary, mut left) = ((kind, state, members), visits / VISITS_PER_OFFSET);
                let group = self.describe(image, id, summary, (idleness, place), &mut left, report);
                (report.listed[place], visits) = (group, left * VISITS_PER_OFFSET);
            }
        }
        *budget = visits / VISITS_PER_OFFSET;
        None
    }

    /// Also returns how many offsets it has visited.
    fn idleness(&self, now_ms: i64, id: &str, members: usize) -> (Idleness, usize) {
        if members > 0 {
            return (Idleness::IN_USE, 0);
        }
        let Some(offsets) = self.offsets.store().of(id) else { return (Idleness::UNUSED, 0) };
        let last_ms = offsets.values().map(|it| it.commit_timestamp_ms).max();
        (last_ms.map_or(Idleness::UNUSED, |it| Idleness::since(it, now_ms)), offsets.len())
    }

    /// The caller lists the group at `index`.
    fn describe(
        &self,
        image: &Image,
        id: &Str,
        (kind, state, members): Summary,
        (idleness, index): (Idleness, usize),
        budget: &mut usize,
        report: &mut Groups,
    ) -> GroupReport {
        let offsets = self.report_offsets(image, id, idleness, budget, report);
        *budget = budget.saturating_sub(GROUP_COST + members / VISITS_PER_OFFSET);
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        let group = GroupReport { id: id.clone(), kind, state, members, idleness, offsets };
        if idleness != Idleness::IN_USE {
            report.idle_groups.insert((idleness, index));
            if !group.offsets.is_empty() {
                report.idle_offsets[usize::from(group.is_share())].insert((idleness, index));
            }
        }
        group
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
        image: &Image,
        id: &str,
        idleness: Idleness,
        budget: &mut usize,
        report: &mut Groups,
    ) -> Vec<CommittedOffset> {
        if let Some(group) = self.groups.shares().committed().get(id) {
            let topics = &group.own().partitions().initialized;
            *budget = budget.saturating_sub(topics.len());
            let count = topics.values().map(|(_, indexes)| indexes.len()).sum();
            let each = topics.values().flat_map(|it| it.1.iter().map(|index| (&it.0, *index, -1)));
            make_room(report, true, idleness, count);
            let listed = &mut report.share_partitions_listed;
            return all_or_none(count, each, budget, listed).unwrap_or_default();
        }
        let Some(offsets) = self.offsets.store().of(id) else { return Vec::new() };
        make_room(report, false, idleness, offsets.len());
        let each = offsets.iter().map(|((topic, index), value)| (topic, *index, value.offset));
        // The offsets of a topic that was deleted while no coordinator ran stay until they expire.
        let each = each.filter(|(topic, ..)| image.topic_id(topic).is_some());
        let listed = all_or_none(offsets.len(), each, budget, &mut report.offsets_listed);
        report.offsets_omitted += if listed.is_none() { offsets.len() as u64 } else { 0 };
        listed.unwrap_or_default()
    }
}

fn summary(group: &dyn AnyGroup) -> Summary {
    (group.kind(), group.state(), group.size())
}

/// Drops the offsets or share partitions of idler groups until `count` others fit.
fn make_room(report: &mut Groups, is_share: bool, idleness: Idleness, count: usize) {
    let listed =
        |it: &Groups| if is_share { it.share_partitions_listed } else { it.offsets_listed };
    while count <= OFFSETS_MAX
        && listed(report) + count > OFFSETS_MAX
        && let Some(&(idlest, index)) = report.idle_offsets[usize::from(is_share)].last()
        && idlest > idleness
    {
        drop_offsets(report, index);
    }
}

fn drop_offsets(report: &mut Groups, index: usize) {
    let group = &mut report.listed[index];
    let count = std::mem::take(&mut group.offsets).len();
    report.idle_offsets[usize::from(group.is_share())].remove(&(group.idleness, index));
    if group.is_share() {
        report.share_partitions_listed -= count;
    } else {
        report.offsets_listed -= count;
        report.offsets_omitted += count as u64;
    }
}

/// A part of a group's offsets would understate its lag. There are at most `count`.
fn all_or_none<'a>(
    count: usize,
    offsets: impl Iterator<Item = (&'a Str, i32, i64)>,
    budget: &mut usize,
    listed: &mut usize,
) -> Option<Vec<CommittedOffset>> {
    if *listed + count > OFFSETS_MAX {
        return None;
    }
    *budget = budget.saturating_sub(count);
    let offsets = offsets.map(|(topic, partition, offset)| CommittedOffset {
        topic: topic.clone(),
        partition: PartitionIndex(partition),
        offset: Offset(offset),
    });
    let offsets = Vec::from_iter(offsets);
    *listed += offsets.len();
    Some(offsets)
}
