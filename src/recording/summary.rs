//! Which events are kept: the worst of similar ones, and some of every kind.

use crate::model::{Entry, Event, Request, Stages};

const ENTRIES_MAX: usize = 128;
/// One more than the largest result of [`kind`].
const KINDS: usize = 25;

/// A bounded list in which similar events are one entry.
#[derive(Debug, Default)]
pub struct Summary(Vec<Entry>);

impl Summary {
    /// The longer of two similar entries stays, with the sum of their counts.
    /// [Short](Entry::is_short) entries stay apart from the others, and are not counted.
    pub fn add(&mut self, mut entry: Entry) {
        let is_short = entry.is_short();
        let is_similar =
            |it: &Entry| it.is_short() == is_short && are_similar(&it.event, &entry.event);
        let known = self.0.iter_mut().find(|it| is_similar(it));
        if is_short {
            entry.count = known.is_none().into();
        }
        if let Some(known) = known {
            known.count = known.count.saturating_add(entry.count);
            if entry.duration_ms > known.duration_ms {
                *known = Entry { count: known.count, ..entry };
            }
            return;
        }
        self.0.push(entry);
        if self.0.len() > ENTRIES_MAX {
            drop_mildest(&mut self.0);
        }
    }

    /// In the order of their first events.
    pub fn into_entries(self) -> Vec<Entry> {
        self.0
    }
}

/// Removes the mildest entry of the most numerous kind, so that no kind displaces another. Short
/// entries go first.
pub(crate) fn drop_mildest(entries: &mut Vec<Entry>) {
    let mut counts = [(0_usize, 0_usize); KINDS];
    for entry in &*entries {
        let (short, all) = &mut counts[kind(&entry.event)];
        (*short, *all) = (*short + usize::from(entry.is_short()), *all + 1);
    }
    let largest = (0..KINDS).max_by_key(|kind| counts[*kind]);
    let candidates = entries.iter().enumerate().filter(|(_, it)| Some(kind(&it.event)) == largest);
    let mildest = candidates.min_by_key(|(_, entry)| match &entry.event {
        Event::Load(load) => (load.busy_percent.into(), load.requests_per_second),
        _ => (entry.duration_ms, entry.count),
    });
    if let Some((index, _)) = mildest {
        entries.remove(index);
    }
}

fn kind(event: &Event) -> usize {
    match event {
        Event::Started | Event::Stopping => 0,
        Event::ControllerChange { .. } => 1,
        Event::Fencing { .. } => 2,
        Event::Demotion { .. } => 3,
        Event::LeaderChange { .. } => 4,
        Event::IsrChange { .. } | Event::TopicChange { .. } => 5,
        Event::ShardMove { .. } => 6,
        Event::Stall { .. } => 7,
        Event::DiskWait { .. } => 8,
        Event::Throttle { .. } => 9,
        Event::Load(_) => 10,
        Event::Request(it) => 11 + 2 * longest_stage(it) + usize::from(it.partition.is_some()),
    }
}

fn longest_stage(request: &Request) -> usize {
    let Stages { queue, cross_shard, append, sync, replication, process, send } = request.stages;
    let times = [queue, cross_shard, append, sync, replication, process, send];
    (0..times.len()).max_by_key(|index| times[*index]).unwrap_or(0)
}

fn are_similar(one: &Event, other: &Event) -> bool {
    use Event::{IsrChange, LeaderChange, Request, Stall, TopicChange};
    match (one, other) {
        (Request(a), Request(b)) => {
            (&a.api, a.follower, a.is_from_node) == (&b.api, b.follower, b.is_from_node)
                && longest_stage(a) == longest_stage(b)
        }
        (Stall { kind: a, .. }, Stall { kind: b, .. }) => a == b,
        (LeaderChange { from, to, .. }, LeaderChange { from: b, to: next, .. }) => {
            (from, *to < 0) == (b, *next < 0)
        }
        (IsrChange { broker, has_joined, .. }, IsrChange { broker: b, has_joined: joined, .. }) => {
            (broker, has_joined) == (b, joined)
        }
        (TopicChange { is_created: a, .. }, TopicChange { is_created: b, .. }) => a == b,
        _ => one == other,
    }
}
