//! Evens out the number of replicas per broker: of each topic, and then of all.

use super::Pass;
use super::layout::{Layout, Slot, rotated};
use super::pairs::{Pairs, Reach};

/// A move is chosen among this many replicas, unless none of them may move.
const SAMPLE_REPLICAS: usize = 16;
/// In each of the two racks.
const RELAYS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Counts {
    /// A topic, or one past the last for all of them.
    scope: usize,
    pairs: Option<Pairs>,
    /// Each broker's [`key`] in this scope. Every step compares all of them.
    keys: Vec<u128>,
    mean_replicas: i64,
    mean_bytes: i64,
}

impl Pass for Counts {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        if self.scope == 0 && self.pairs.is_none() {
            self.mean_replicas = layout.mean(|it| it.held.len() as i64);
            self.mean_bytes = layout.mean(|it| it.bytes);
        }
        let topic = Some(self.scope).filter(|it| *it < layout.topics.len());
        let is_trivial = topic.is_some_and(|it| layout.topics[it].1.len() < 2);
        if is_trivial || self.level(layout, topic).is_none() {
            self.pairs = None;
            self.scope = topic? + 1;
        }
        Some(())
    }
}

impl Counts {
    /// Tries one pair of brokers. Returns `None` once the scope is as even as it gets.
    fn level(&mut self, layout: &mut Layout, topic: Option<usize>) -> Option<()> {
        topic.inspect(|topic| layout.focus(*topic));
        let seed = layout.random.next_u64();
        let count = |node: usize| count(layout, topic, node);
        let mut pairs = match self.pairs.take() {
            Some(pairs) => pairs,
            None => {
                let pending = layout.open.iter().copied().filter(|node| count(*node) > 1);
                let pending = Some(Vec::from_iter(pending)).filter(|it| !it.is_empty())?;
                self.keys = (0..layout.nodes.len()).map(|node| key(layout, topic, node)).collect();
                Pairs::new(pending)
            }
        };
        let key = |node: usize| self.keys[node];
        let from = pairs.subject(layout, key)?;
        match pairs.partner(layout, key).filter(|to| count(*to) + 1 < count(from)) {
            None if pairs.failures() == 0 => return None,
            None => pairs.give_up(),
            Some(to) => match self.choose(layout, topic, from, to, seed) {
                Ok((part, slot)) => {
                    self.transfer(layout, topic, part, from, slot);
                    pairs.succeed();
                }
                Err(reach) => {
                    // A wider gap that no move closes is due to full disks or unequal racks.
                    let is_near = count(from) == count(to) + 2;
                    let reach_min = if topic.is_some() { Reach::Rack } else { Reach::OtherRacks };
                    match is_near && reach >= reach_min && self.relay(layout, topic, from, to) {
                        true => pairs.succeed(),
                        false => pairs.fail(layout, to, reach),
                    }
                }
            },
        }
        self.pairs = Some(pairs);
        Some(())
    }

    /// Where racks forbid every direct move, a neighbour of either broker may be able to take one
    /// replica and give another.
    fn relay(&mut self, layout: &mut Layout, topic: Option<usize>, from: usize, to: usize) -> bool {
        let view = &*layout;
        let mut relays = [from, to].into_iter().flat_map(|end| {
            let others = view.open.iter().copied().filter(|it| ![from, to].contains(it));
            others.filter(move |it| view.nodes[*it].rack == view.nodes[end].rack).take(RELAYS_MAX)
        });
        let found = relays.find_map(|via| {
            let onward = self.choose(view, topic, via, to, 0).ok()?;
            Some([(via, onward), (from, self.choose(view, topic, from, via, 0).ok()?)])
        });
        for (source, (part, slot)) in found.into_iter().flatten() {
            self.transfer(layout, topic, part, source, slot);
        }
        found.is_some()
    }

    fn transfer(
        &mut self,
        layout: &mut Layout,
        topic: Option<usize>,
        part: usize,
        from: usize,
        to: Slot,
    ) {
        layout.transfer(part, from, to);
        for node in [from, to.node] {
            self.keys[node] = key(layout, topic, node);
        }
    }

    /// Prefers a replica that is moving anyway, and then one that evens out bytes and leaders.
    fn choose(
        &self,
        layout: &Layout,
        topic: Option<usize>,
        from: usize,
        to: usize,
        seed: u64,
    ) -> Result<(usize, Slot), Reach> {
        let (source, target) = (&layout.nodes[from], &layout.nodes[to]);
        let wanted_size = self.wanted_size(layout, from, to);
        let wants_leader =
            source.led.len() * target.held.len() >= target.led.len() * source.held.len();
        let held = if layout.goals.balance || layout.has_shrunk { &source.held[..] } else { &[] };
        let mut reach = Reach::Nowhere;
        let misfit =
            |part: usize| (layout.parts[part].size - wanted_size).abs() / (wanted_size / 8 + 1);
        for parts in [&source.arrived[..], held] {
            let parts = topic.map_or(parts, |topic| layout.of_topic(parts, topic));
            let mut rest = rotated(parts, seed).map(|part| (misfit(part), part));
            for _ in 0..parts.len().div_ceil(SAMPLE_REPLICAS) {
                // Checking the rules misses the cache, so it starts with the best sizes.
                let mut sample = Vec::from_iter(rest.by_ref().take(SAMPLE_REPLICAS));
                sample.sort_by_key(|it| it.0);
                layout.charge(sample.len());
                layout.prefetch(sample.iter().take(4).map(|it| it.1));
                let possible = sample.into_iter().filter_map(|(misfit, part)| {
                    let own = Reach::of(layout, part, from, to);
                    reach = reach.max(own);
                    let slot = (own == Reach::Rack).then(|| layout.landing(part, from, to))??;
                    let is_leader = layout.leader(part) == from;
                    let cost = (layout.copies(part, from, to), misfit, is_leader != wants_leader);
                    (topic.is_some() || layout.is_spare(part, from, to))
                        .then_some((cost, part, slot))
                });
                if let Some((_, part, slot)) = possible.take(2).min_by_key(|it| it.0) {
                    return Ok((part, slot));
                }
            }
        }
        Err(reach)
    }

    /// The smallest size with which both brokers' remaining moves end well within the tolerance.
    fn wanted_size(&self, layout: &Layout, from: usize, to: usize) -> i64 {
        let slack = layout.tolerance(self.mean_bytes) / 2;
        let per_move = |node: usize, sign: i64| {
            let it = &layout.nodes[node];
            let moves = sign * (it.held.len() as i64 - self.mean_replicas);
            (sign * (it.bytes - self.mean_bytes) - slack) / moves.max(1)
        };
        per_move(from, 1).max(per_move(to, -1)).max(0)
    }
}

/// A broker's replicas of the topic in focus, or of all topics.
fn count(layout: &Layout, topic: Option<usize>, node: usize) -> usize {
    topic.map_or(layout.nodes[node].held.len(), |_| layout.topic_counts[node])
}

/// Orders brokers by [`count`], replicas and bytes. One number compares much faster than a tuple.
fn key(layout: &Layout, topic: Option<usize>, node: usize) -> u128 {
    let it = &layout.nodes[node];
    (count(layout, topic, node) as u128) << 96 | (it.held.len() as u128) << 64 | it.bytes as u128
}
