//! The balancing of the uniform assignor.
//!
//! The pools are visited in turn. The least loaded subscriber takes a free partition, or one from
//! the most loaded holder if that has at least two more. Each move lowers the sum of the squared
//! loads, so the visits reach a state in which no move helps.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::pool::{Partition, Pool};

/// Bounds the work for long chains of overlapping subscriptions. One round assigns everything.
const ROUNDS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Balancer {
    loads: Vec<usize>,
    /// The number of visits begun, and that number at the last move.
    visits: usize,
    last_move: usize,
    pool: usize,
    /// Loads and members. Within a visit no member both gives and takes, so an outdated entry in
    /// the other heap never causes a move.
    takers: BinaryHeap<Reverse<(usize, usize)>>,
    givers: BinaryHeap<(usize, usize)>,
}

impl Balancer {
    pub(super) fn new(members: usize) -> Self {
        Self { loads: vec![0; members], ..Self::default() }
    }

    pub(super) fn give(&mut self, pool: &mut Pool, member: usize, partition: Partition) {
        pool.held.entry(member).or_default().push(partition);
        self.loads[member] += 1;
    }

    /// Moves a partition or begins the next visit. Returns the work done, or `None` at the end.
    pub(super) fn step(&mut self, pools: &mut [Pool]) -> Option<usize> {
        let pool = pools.get_mut(self.pool)?;
        if let Some(Reverse((load, taker))) = self.takers.pop()
            && let Some(partition) = pool.free.pop_front().or_else(|| self.take_excess(pool, load))
        {
            self.give(pool, taker, partition);
            self.takers.push(Reverse((load + 1, taker)));
            self.last_move = self.visits;
            return Some(1);
        }
        if self.visits - self.last_move == pools.len() || self.visits == pools.len() * ROUNDS_MAX {
            return None;
        }
        self.pool = self.visits % pools.len();
        self.visits += 1;
        let (pool, entry) = (&pools[self.pool], |member: &usize| (self.loads[*member], *member));
        self.takers = pool.subscribers.iter().map(entry).map(Reverse).collect();
        self.givers = pool.held.keys().map(entry).collect();
        Some(pool.subscribers.len() / 4)
    }

    fn take_excess(&mut self, pool: &mut Pool, taker_load: usize) -> Option<Partition> {
        let (load, giver) = self.givers.pop().filter(|(load, _)| *load >= taker_load + 2)?;
        let held = pool.held.get_mut(&giver)?;
        let partition = held.pop();
        self.loads[giver] -= 1;
        if held.is_empty() {
            pool.held.remove(&giver);
        } else {
            self.givers.push((load - 1, giver));
        }
        partition
    }
}
