//! Evens out the number of replicas per broker: of each topic, and then of all.

use super::Pass;
use super::layout::{Layout, Slot, rotated};
use super::pairs::{Pairs, Reach};

/// A move is the best of this many possible ones.
const SAMPLE_REPLICAS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Counts {
    /// A topic, or one past the last for all of them.
    scope: usize,
    pairs: Option<Pairs>,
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
        let key = |node: usize| {
            let it = &layout.nodes[node];
            (topic.map_or(it.held.len(), |_| layout.topic_counts[node]), it.held.len(), it.bytes)
        };
        let mut pairs = self.pairs.take().unwrap_or_else(|| {
            Pairs::new(layout.open.iter().copied().filter(|node| key(*node).0 > 1).collect())
        });
        let from = pairs.subject(layout, key)?;
        match pairs.partner(key).filter(|to| key(*to).0 + 1 < key(from).0) {
            None if pairs.failures() == 0 => return None,
            None => pairs.give_up(),
            Some(to) => match self.choose(layout, topic, from, to, seed) {
                Ok((part, slot)) => {
                    layout.transfer(part, from, slot);
                    pairs.succeed();
                }
                Err(reach) => pairs.fail(layout, to, reach),
            },
        }
        self.pairs = Some(pairs);
        Some(())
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
        let wants_leader = source.leaders * target.held.len() >= target.leaders * source.held.len();
        let held = if layout.goals.balance || layout.has_shrunk { &source.held[..] } else { &[] };
        let mut reach = Reach::Nowhere;
        let best = [&source.arrived[..], held].into_iter().find_map(|parts| {
            let parts = topic.map_or(parts, |topic| layout.of_topic(parts, topic));
            let possible = rotated(parts, seed).filter_map(|part| {
                let own = Reach::of(layout, part, from, to);
                reach = reach.max(own);
                let slot = (own == Reach::Rack).then(|| layout.landing(part, from, to))??;
                (topic.is_some() || layout.is_spare(part, from, to)).then_some((part, slot))
            });
            possible.take(SAMPLE_REPLICAS).min_by_key(|&(part, _)| {
                let misfit = (layout.parts[part].size - wanted_size).abs() / (wanted_size / 8 + 1);
                let is_leader = layout.leader(part) == from;
                (layout.copies(part, from, to), misfit, is_leader != wants_leader)
            })
        });
        best.ok_or(reach)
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
