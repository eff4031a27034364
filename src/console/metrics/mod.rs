//! `/metrics`, in the Prometheus text format.

mod coordinators;
mod corelane;
mod exposition;
mod groups;
mod kafka;
mod moves;
mod outlook;
mod producers;
mod quotas;
mod share;
mod tiering;

use std::cell::LazyCell;
use std::cmp::Reverse;

use base::{CompactSort as _, SortedSet};
use telemetry::{GroupReport, PartitionReport};

use self::exposition::Exposition;
use crate::{History, Process, Sample};

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The most of each kind that get series of their own. Totals always cover everything.
pub(crate) const TOPICS_MAX: usize = 10_000;
pub(crate) const PARTITIONS_MAX: usize = 20_000;
pub(crate) const GROUPS_MAX: usize = 5_000;
pub(crate) const OFFSETS_MAX: usize = 20_000;
pub(crate) const SHARE_PARTITIONS_MAX: usize = 20_000;
/// A topic without traffic for this long gives way to those with traffic.
const TOPIC_IDLE_MS: i64 = 3_600_000;

/// The `limit` items with the lowest rank. Equal ones keep their order, which is by name, so the
/// choice is stable between scrapes.
fn most_useful<T, R: Ord>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    rank: impl Fn(&T) -> R,
) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    if items.len() > limit {
        items.compact_sort_by_key(rank);
        items.truncate(limit);
    }
    items
}

fn live_topics(sample: &Sample) -> SortedSet<&str> {
    let topics = sample.node.data.iter().flat_map(|shard| shard.topics.values());
    topics.filter(|it| it.used_ms > sample.wall_ms - TOPIC_IDLE_MS).map(|it| &*it.name).collect()
}

/// Leaders that lack replicas come first, then replicas that have had records, leaders first, and
/// then those of live topics. Only the magnitude of the size counts, so the choice rarely changes.
fn exported_replicas(sample: &Sample) -> Vec<&PartitionReport> {
    let live = LazyCell::new(|| live_topics(sample));
    most_useful(sample.replicas().into_values(), PARTITIONS_MAX, |it| {
        let usage = (!live.contains(&*it.name.topic), Reverse(it.size_bytes.checked_ilog10()));
        (it.in_sync_replicas >= it.replicas, it.end_offset.0 == 0, !it.is_leader, usage)
    })
}

/// The idlest groups come last, also below the limit, because their offsets are omitted first too.
fn exported_groups(sample: &Sample) -> Vec<&GroupReport> {
    let mut groups = Vec::from_iter(sample.groups().into_values());
    groups.compact_sort_by_key(|it| it.idleness);
    groups.truncate(GROUPS_MAX);
    groups
}

/// Removes the groups whose series do not all fit into `limit`, so that no group's sum is too low.
/// Returns the number of their series.
fn retain_whole<T>(groups: &mut Vec<T>, limit: usize, series: impl Fn(&T) -> usize) -> u64 {
    let (mut room, mut omitted) = (limit, 0);
    groups.retain(|group| {
        let left = room.checked_sub(series(group));
        match left {
            Some(left) => room = left,
            None => omitted += series(group) as u64,
        }
        left.is_some()
    });
    omitted
}

pub(crate) fn render(sample: &Sample, history: &History, process: &Process) -> String {
    let mut out = Exposition::default();
    kafka::write(&mut out, sample, history, process);
    quotas::write(&mut out, sample);
    corelane::write(&mut out, sample, history, process);
    producers::write(&mut out, sample);
    outlook::write(&mut out, sample, process);
    out.finish()
}
