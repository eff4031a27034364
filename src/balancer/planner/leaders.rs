//! Evens out the preferred leaders by reordering replicas, which copies nothing.
//!
//! A broker that shares no partition with an underloaded one passes leadership along a chain of
//! brokers. These are the augmenting paths of a flow problem, so no order is more even.

use super::Pass;
use super::layout::{Layout, indexes, rotated};

/// A change is the best of this many possible ones.
const SAMPLE_PARTITIONS: usize = 8;
/// A search with a result ends after this many partitions.
const SEARCH_PARTITIONS: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// For each leader and follower, the number of their partitions that may be reordered.
    shared: Vec<Vec<i32>>,
    counted: usize,
    /// The brokers that may yet find a chain.
    pending: Vec<usize>,
    /// The rest of the current chain, receiver first.
    chain: Vec<usize>,
}

impl Pass for Leaders {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let leaders = |node: &usize| layout.nodes[*node].leaders;
        if self.shared.is_empty() {
            let counts = || layout.open.iter().map(leaders);
            (counts().max()? > counts().min()? + 1).then_some(())?;
            self.shared = vec![vec![0; layout.nodes.len()]; layout.nodes.len()];
            self.pending.clone_from(&layout.open);
        } else if self.counted < layout.parts.len() {
            self.count(layout, self.counted, 1);
            self.counted += 1;
        } else if let [.., to, from] = self.chain[..] {
            self.hand_over(layout, from, to);
            self.chain.pop();
        } else {
            self.find_chain(layout, self.pending.iter().copied().max_by_key(leaders)?);
        }
        Some(())
    }
}

impl Leaders {
    fn count(&mut self, layout: &Layout, part: usize, sign: i32) {
        if may_reorder(layout, part) {
            let row = &mut self.shared[layout.leader(part)];
            layout.replicas(part)[1..].iter().for_each(|it| row[it.node] += sign);
        }
    }

    /// Searches breadth first for a broker with at least two leaders fewer.
    fn find_chain(&mut self, layout: &Layout, start: usize) {
        let leaders = |node: &usize| layout.nodes[*node].leaders;
        let mut previous = vec![None; layout.nodes.len()];
        let (mut queue, mut next) = (vec![start], 0);
        while let Some(&from) = queue.get(next) {
            layout.charge(layout.open.len() / 8);
            let known = queue.len();
            for &to in &layout.open {
                if self.shared[from][to] > 0 && to != start && previous[to].is_none() {
                    previous[to] = Some(from);
                    queue.push(to);
                }
            }
            let end = queue[known..].iter().copied().min_by_key(leaders);
            if end.is_some_and(|end| leaders(&end) + 1 < leaders(&start)) {
                self.chain = std::iter::successors(end, |node| previous[*node]).collect();
                return;
            }
            next += 1;
        }
        // The brokers that it reaches have no more leaders, and reach no other broker.
        self.pending.retain(|node| *node != start && previous[*node].is_none());
    }

    /// Prefers a partition that evens out its topic's leaders, and then one that changes anyway.
    fn hand_over(&mut self, layout: &mut Layout, from: usize, to: usize) {
        let seed = layout.random.next_u64();
        let (ours, theirs) = (&layout.nodes[from].held, &layout.nodes[to].held);
        let (mut sample, mut rest) = (Vec::new(), &theirs[..0]);
        let mut last = usize::MAX;
        for (visited, part) in rotated(ours, seed).enumerate() {
            // Both lists are sorted, so merging them touches only the common partitions.
            let skipped = match std::mem::replace(&mut last, part) > part {
                true => {
                    rest = theirs;
                    rest.partition_point(|it| *it < part as u32)
                }
                false => rest.iter().take_while(|it| **it < part as u32).count(),
            };
            rest = &rest[skipped..];
            layout.charge(usize::from(visited % 4 == 0));
            let is_common = rest.first() == Some(&(part as u32));
            if is_common && layout.leader(part) == from && may_reorder(layout, part) {
                sample.push(part);
            }
            if sample.len() >= if visited < SEARCH_PARTITIONS { SAMPLE_PARTITIONS } else { 1 } {
                break;
            }
        }
        let best = sample.into_iter().max_by_key(|&part| {
            let surplus = topic_leaders(layout, part, from) - topic_leaders(layout, part, to);
            (surplus.min(2), layout.replicas(part) != layout.original(part))
        });
        let part = best.expect("the brokers of a chain share a partition");
        let mut slots = layout.replicas(part).to_vec();
        let position = slots.iter().position(|it| it.node == to).expect("it is a follower");
        slots.swap(0, position);
        self.count(layout, part, -1);
        layout.assign(part, &slots);
        self.count(layout, part, 1);
    }
}

fn may_reorder(layout: &Layout, part: usize) -> bool {
    let lost_leader = || layout.slot(part, layout.original(part)[0].node).is_none();
    !layout.parts[part].is_fixed
        && (layout.goals.balance || layout.goals.balance_leaders || lost_leader())
}

/// A broker's leaders in the topic of this partition. A large topic is sampled.
fn topic_leaders(layout: &Layout, part: usize, node: usize) -> isize {
    let parts = layout.of_topic(&layout.nodes[node].held, layout.parts[part].topic);
    let sample = &parts[..parts.len().min(SEARCH_PARTITIONS / 2)];
    layout.charge(sample.len());
    indexes(sample).filter(|it| layout.leader(*it) == node).count() as isize
}
