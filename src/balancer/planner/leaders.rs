//! Evens out the preferred leaders by reordering replicas, which copies nothing: first those of
//! each topic, and then those of all topics as far as no topic becomes less even.
//!
//! A broker that shares no partition with an underloaded one passes leadership along a chain of
//! brokers. These are the augmenting paths of a flow problem, so no order is more even. A chain
//! for the totals may change its topic only at a broker that can take one more leader of that
//! topic without harm, which is one that has fewer than the broker at which the topic was entered.

use std::collections::VecDeque;

use base::Map;

use super::Pass;
use super::layout::{Layout, rotated};

/// A search that has a result ends after this many partitions.
const SEARCH_PARTITIONS: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// A topic, or one past the last for all of them.
    scope: usize,
    /// Each broker's leaders in this scope. Empty until the scope begins.
    counts: Vec<usize>,
    /// The brokers that may yet find a chain.
    pending: Vec<usize>,
    search: Option<Search>,
}

/// A breadth-first search for a broker with at least two leaders fewer than the first.
#[derive(Debug)]
struct Search {
    /// The only topic whose leaders count, if any.
    topic: Option<usize>,
    /// The fewest leaders of any broker.
    floor: usize,
    links: Vec<Link>,
    /// The links to extend. Those that may change the topic go first, since their chains are short.
    queue: VecDeque<usize>,
    /// The brokers at which a chain can end.
    reached: Vec<bool>,
    /// The highest level at which a chain has passed a broker within a topic.
    passed: Map<(usize, usize), usize>,
}

/// A broker of a chain.
#[derive(Clone, Copy, Debug)]
struct Link {
    node: usize,
    /// The topic that the chain must stay in, and its level: the leaders of that topic on the
    /// broker at which the chain entered it.
    within: Option<(usize, usize)>,
    /// The previous link, and the partition that it hands over.
    previous: Option<(usize, usize)>,
}

impl Pass for Leaders {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let topic = Some(self.scope).filter(|it| *it < layout.topics.len());
        let is_trivial = topic.is_some_and(|it| layout.topics[it].1.len() < 2);
        if is_trivial || self.level(layout, topic).is_none() {
            self.counts.clear();
            self.scope = topic? + 1;
        }
        Some(())
    }
}

impl Leaders {
    /// Extends the search by one broker. Returns `None` once the scope is as even as it gets.
    fn level(&mut self, layout: &mut Layout, topic: Option<usize>) -> Option<()> {
        if self.counts.is_empty() {
            self.counts = counts(layout, topic);
            self.pending = layout.open.iter().copied().filter(|it| self.counts[*it] > 1).collect();
        }
        let mut search = self.search.take().or_else(|| self.begin_search(layout, topic))?;
        let Some(link) = search.queue.pop_front() else {
            // The brokers that it reaches have no more leaders, and reach no other broker.
            self.pending.retain(|node| !search.reached[*node]);
            return Some(());
        };
        let seed = layout.random.next_u64();
        let Some(mut end) = search.extend(layout, &self.counts, link, seed) else {
            self.search = Some(search);
            return Some(());
        };
        self.counts[search.links[0].node] -= 1;
        self.counts[end.node] += 1;
        while let Some((previous, part)) = end.previous {
            let mut slots = layout.replicas(part).to_vec();
            let position = slots.iter().position(|it| it.node == end.node);
            slots.swap(0, position.expect("a chain leads to a follower"));
            layout.assign(part, &slots);
            end = search.links[previous];
        }
        Some(())
    }

    fn begin_search(&self, layout: &Layout, topic: Option<usize>) -> Option<Search> {
        layout.charge(layout.open.len() / 8);
        let node = self.pending.iter().copied().max_by_key(|it| key(layout, &self.counts, *it))?;
        let floor = layout.open.iter().map(|it| self.counts[*it]).min()?;
        (self.counts[node] > floor + 1).then_some(())?;
        let mut reached = vec![false; layout.nodes.len()];
        reached[node] = true;
        let links = vec![Link { node, within: None, previous: None }];
        Some(Search { topic, floor, links, queue: [0].into(), reached, passed: Map::default() })
    }
}

impl Search {
    /// Adds the brokers that can take a partition from a link. Returns the best end among them.
    fn extend(&mut self, layout: &Layout, counts: &[usize], at: usize, seed: u64) -> Option<Link> {
        let Link { node, within, .. } = self.links[at];
        let (led, wanted) = (&layout.nodes[node].led, counts[self.links[0].node] - 2);
        let scope = self.topic.or(within.map(|it| it.0));
        let parts = scope.map_or(&led[..], |topic| layout.of_topic(led, topic));
        let mut best: Option<Link> = None;
        for (visited, part) in rotated(parts, seed).enumerate() {
            if best.is_some_and(|it| counts[it.node] == self.floor || visited > SEARCH_PARTITIONS) {
                break;
            }
            layout.charge(1);
            for slot in layout.replicas(part)[1..].iter().filter(|_| may_reorder(layout, part)) {
                let link = Link { node: slot.node, within: None, previous: Some((at, part)) };
                let is_better =
                    |it: Link| key(layout, counts, link.node) < key(layout, counts, it.node);
                if self.add(layout, link)
                    && counts[link.node] <= wanted
                    && best.is_none_or(is_better)
                {
                    best = Some(link);
                }
            }
        }
        best
    }

    /// Queues a link unless it adds nothing. Returns whether it is a new end of a chain.
    fn add(&mut self, layout: &Layout, link: Link) -> bool {
        let (previous, part) = link.previous.expect("only the first link has no predecessor");
        if self.topic.is_none() {
            let (topic, previous) = (layout.parts[part].topic, self.links[previous]);
            let level = previous.within.map(|it| it.1);
            let level = level.unwrap_or_else(|| layout.topic_leaders(topic, previous.node));
            let passed = self.passed.entry((topic, link.node)).or_default();
            if *passed >= level {
                return false;
            }
            *passed = level;
            let leaders = layout.topic_leaders(topic, link.node);
            if leaders > 0 {
                self.queue.push_back(self.links.len());
                self.links.push(Link { within: Some((topic, level)), ..link });
            }
            if leaders >= level {
                return false;
            }
        }
        if std::mem::replace(&mut self.reached[link.node], true) {
            return false;
        }
        let ends = self.queue.partition_point(|it| self.links[*it].within.is_none());
        self.queue.insert(ends, self.links.len());
        self.links.push(link);
        true
    }
}

fn counts(layout: &Layout, topic: Option<usize>) -> Vec<usize> {
    layout.charge(layout.nodes.len() / 16);
    let Some(topic) = topic else { return layout.nodes.iter().map(|it| it.led.len()).collect() };
    let parts = layout.topics[topic].1.clone();
    if parts.len() > 8 * layout.nodes.len() {
        return (0..layout.nodes.len()).map(|node| layout.topic_leaders(topic, node)).collect();
    }
    layout.charge(parts.len());
    let mut counts = vec![0; layout.nodes.len()];
    parts.for_each(|part| counts[layout.leader(part)] += 1);
    counts
}

/// Orders brokers by their leaders in the scope, and then by all their leaders.
fn key(layout: &Layout, counts: &[usize], node: usize) -> (usize, usize) {
    (counts[node], layout.nodes[node].led.len())
}

fn may_reorder(layout: &Layout, part: usize) -> bool {
    let lost_leader = || layout.slot(part, layout.original(part)[0].node).is_none();
    !layout.parts[part].is_fixed
        && (layout.goals.balance || layout.goals.balance_leaders || lost_leader())
}
