//! Spreads each topic over its subscribers, after the uniform assignor has balanced their totals.
//!
//! A member with too many partitions of a topic swaps one for a partition of another topic of the
//! same pool, of which it has fewer than its partner. That keeps the totals, and lowers the sum of
//! the squared counts. Only counts are swapped, so a partition that need not move stays.
//!
//! No swap makes a member revoke more partitions than the totals demand. It only changes which ones
//! the member receives or gives up. After a departure, the others therefore keep all that they had.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use base::{CompactSort, Map, SortedSet};

use super::Topic;
use super::pool::Partition;

/// Bounds the work for many overlapping subscriptions, which can leave a topic uneven.
const WORK_PER_PARTITION: usize = 256;

/// Members, pools and topics are identified by index.
#[derive(Debug, Default)]
pub(super) struct Spreader {
    /// By pool.
    subscribers: Vec<Vec<usize>>,
    /// By topic and member. No count is 0.
    counts: Vec<Map<usize, usize>>,
    /// The counts of the previous assignment, by topic and member.
    old_counts: Map<(usize, usize), usize>,
    /// The members that receive or give up a partition. The others cannot swap.
    affected: base::Set<usize>,
    /// The topics of which a member has partitions, by pool and member.
    held: Map<(usize, usize), SortedSet<usize>>,
    changed: base::Set<usize>,
    /// The number of visits begun, and that number at the last swap.
    visits: usize,
    last_swap: usize,
    work_left: usize,
    visit: Visit,
}

/// The swaps for one topic.
#[derive(Debug, Default)]
struct Visit {
    topic: usize,
    pool: usize,
    /// An even share, rounded up.
    share: usize,
    /// The members that have too many. The last one is swapping.
    givers: Vec<usize>,
    /// Counts and members.
    takers: BinaryHeap<Reverse<(usize, usize)>>,
    /// The takers that have nothing to offer to the current giver.
    skipped: Vec<Reverse<(usize, usize)>>,
}

impl Spreader {
    pub(super) fn add_pool(&mut self, subscribers: Vec<usize>) {
        self.subscribers.push(subscribers);
    }

    /// Counts one partition of a member. `keeper` has had it before.
    pub(super) fn count(&mut self, place: (usize, usize), member: usize, keeper: Option<usize>) {
        self.work_left += WORK_PER_PARTITION;
        self.add(place, member);
        if let Some(keeper) = keeper {
            *self.old_counts.entry((place.1, keeper)).or_default() += 1;
        }
        if keeper != Some(member) {
            self.affected.extend(keeper.into_iter().chain([member]));
        }
    }

    /// Makes a swap or begins the next visit. Returns the work done, or `None` at the end.
    pub(super) fn step(&mut self, topics: &[Topic]) -> Option<usize> {
        let cost = match self.visit.givers.last() {
            Some(giver) => self.swap(*giver),
            None if self.visits - self.last_swap == topics.len() => return None,
            None => self.begin_visit(topics),
        };
        self.work_left = self.work_left.checked_sub(1 + cost)?;
        Some(cost)
    }

    /// Whether the topic's partitions must be [dealt](Self::deal) again.
    pub(super) fn has_changed(&self, topic: usize) -> bool {
        self.changed.contains(&topic)
    }

    /// Gives each member its count of a topic's partitions, first of all those that it has had.
    pub(super) fn deal(&mut self, index: usize, topic: &Topic, results: &mut [Vec<Partition>]) {
        let (mut counts, mut free) = (std::mem::take(&mut self.counts[index]), Vec::new());
        for (partition, keeper) in (0..).zip(&topic.keepers) {
            match keeper.and_then(|it| Some((it, counts.get_mut(&it)?))) {
                Some((member, count @ 1..)) => {
                    *count -= 1;
                    results[member].push((topic.id, partition));
                }
                _ => free.push((topic.id, partition)),
            }
        }
        for (member, count) in counts {
            results[member].extend(free.drain(free.len() - count..));
        }
        debug_assert!(free.is_empty(), "a swap keeps the number of a topic's partitions");
    }

    fn begin_visit(&mut self, topics: &[Topic]) -> usize {
        let topic = self.visits % topics.len();
        self.visits += 1;
        let Some(counts) = self.counts.get(topic) else { return 0 };
        let (pool, partitions) = (topics[topic].pool, topics[topic].keepers.len());
        let subscribers = &self.subscribers[pool];
        let share = partitions.div_ceil(subscribers.len().max(1));
        let can_give = |member: &usize| counts[member] > share && self.affected.contains(member);
        let mut givers = Vec::from_iter(counts.keys().copied().filter(can_give));
        if givers.is_empty() {
            return counts.len() / 4;
        }
        givers.compact_sort();
        let has_other_topic = |member: &&usize| {
            self.held.get(&(pool, **member)).is_some_and(|it| it.iter().any(|it| *it != topic))
        };
        let takers = subscribers.iter().filter(|it| self.affected.contains(*it));
        let takers = takers.filter(has_other_topic);
        let takers = takers.map(|it| Reverse((self.count_of(topic, *it), *it))).collect();
        let cost = subscribers.len();
        self.visit = Visit { topic, pool, share, givers, takers, skipped: Vec::new() };
        cost
    }

    fn swap(&mut self, giver: usize) -> usize {
        let Visit { topic, pool, share, .. } = self.visit;
        let given = self.count_of(topic, giver);
        let lowest = self.visit.takers.peek().copied();
        let Some(entry @ Reverse((taken, taker))) =
            lowest.filter(|Reverse((taken, _))| given > share && given >= taken + 2)
        else {
            let cost = self.visit.skipped.len();
            self.visit.givers.pop();
            self.visit.takers.extend(self.visit.skipped.drain(..));
            return cost;
        };
        self.visit.takers.pop();
        let mut cost = 0;
        let offered = self.held[&(pool, taker)].iter().copied().find(|other| {
            cost += 1;
            self.count_of(*other, taker) > self.count_of(*other, giver)
                && self.swaps_freely(giver, topic, *other)
                && self.swaps_freely(taker, *other, topic)
        });
        let Some(other) = offered else {
            self.visit.skipped.push(entry);
            return cost;
        };
        self.transfer((pool, topic), giver, taker);
        self.transfer((pool, other), taker, giver);
        self.visit.takers.push(Reverse((taken + 1, taker)));
        self.last_swap = self.visits;
        cost + 8
    }

    /// Whether a member gives a partition that is new to it, or takes one back that it has had.
    fn swaps_freely(&self, member: usize, given: usize, taken: usize) -> bool {
        let old = |topic| self.old_counts.get(&(topic, member)).copied().unwrap_or(0);
        self.count_of(given, member) > old(given) || self.count_of(taken, member) < old(taken)
    }

    fn count_of(&self, topic: usize, member: usize) -> usize {
        self.counts[topic].get(&member).copied().unwrap_or(0)
    }

    fn add(&mut self, (pool, topic): (usize, usize), member: usize) {
        if self.counts.len() <= topic {
            self.counts.resize_with(topic + 1, Map::default);
        }
        let count = self.counts[topic].entry(member).or_default();
        *count += 1;
        if *count == 1 {
            self.held.entry((pool, member)).or_default().insert(topic);
        }
    }

    fn transfer(&mut self, (pool, topic): (usize, usize), from: usize, to: usize) {
        let count = self.counts[topic].get_mut(&from).expect("it has a partition of the topic");
        *count -= 1;
        if *count == 0 {
            self.counts[topic].remove(&from);
            self.held.entry((pool, from)).or_default().remove(&topic);
        }
        self.add((pool, topic), to);
        self.changed.insert(topic);
    }
}
