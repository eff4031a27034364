//! One node's mesh: bounded FIFO lanes and a latest-wins slot for each pair of shards.

use std::collections::BTreeMap;

use base::{Duration, Instant, ShardId};
use io_api::Lane;

/// The extra latency of a message whose lane is full.
const BACKLOG_DELAY: Duration = Duration::from_micros(200);

/// The sender and the receiver.
pub(crate) type Pair = (ShardId, ShardId);

#[derive(Debug, Default)]
struct LaneState {
    used_slots: usize,
    last_arrival: Instant,
}

#[derive(Debug)]
pub(crate) struct Lanes<M> {
    slots: usize,
    lanes: BTreeMap<(Pair, bool), LaneState>,
    posts: BTreeMap<Pair, M>,
}

impl<M> Lanes<M> {
    pub(crate) fn new(slots: usize) -> Self {
        Self { slots, lanes: BTreeMap::new(), posts: BTreeMap::new() }
    }

    pub(crate) fn has_room(&self, pair: Pair, lane: Lane) -> bool {
        self.lanes.get(&(pair, lane == Lane::Reply)).map_or(0, |it| it.used_slots) < self.slots
    }

    /// Occupies a slot. Returns the arrival time, which is `at` unless earlier messages delay it.
    pub(crate) fn send(&mut self, pair: Pair, lane: Lane, at: Instant) -> Instant {
        let state = self.lanes.entry((pair, lane == Lane::Reply)).or_default();
        let at = if state.used_slots < self.slots { at } else { at + BACKLOG_DELAY };
        state.used_slots += 1;
        state.last_arrival = state.last_arrival.max(at);
        state.last_arrival
    }

    /// Frees the slot of a message that was received.
    pub(crate) fn free_slot(&mut self, pair: Pair, lane: Lane) {
        let state = self.lanes.entry((pair, lane == Lane::Reply)).or_default();
        state.used_slots -= 1;
    }

    /// Replaces the message in the latest-wins slot. Returns whether the slot was empty.
    pub(crate) fn post(&mut self, pair: Pair, message: M) -> bool {
        self.posts.insert(pair, message).is_none()
    }

    pub(crate) fn take_post(&mut self, pair: Pair) -> Option<M> {
        self.posts.remove(&pair)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAIR: Pair = (ShardId(0), ShardId(1));

    #[test]
    fn messages_keep_their_order_and_replies_have_slots_of_their_own() {
        let mut lanes = Lanes::<()>::new(1);
        let late = Instant::from_nanos(9);
        assert_eq!(lanes.send(PAIR, Lane::Request, late), late);
        assert_eq!(lanes.send(PAIR, Lane::Reply, Instant::ZERO), Instant::ZERO);
        lanes.free_slot(PAIR, Lane::Request);
        assert_eq!(lanes.send(PAIR, Lane::Request, Instant::from_nanos(3)), late);
    }

    #[test]
    fn a_full_lane_delays() {
        let mut lanes = Lanes::<()>::new(2);
        let arrivals = [(); 3].map(|()| lanes.send(PAIR, Lane::Request, Instant::ZERO));
        assert_eq!(arrivals, [Instant::ZERO, Instant::ZERO, Instant::ZERO + BACKLOG_DELAY]);
    }

    #[test]
    fn the_latest_post_wins() {
        let mut lanes = Lanes::new(1);
        assert!(lanes.post(PAIR, 1));
        assert!(!lanes.post(PAIR, 2));
        assert_eq!((lanes.take_post(PAIR), lanes.take_post(PAIR)), (Some(2), None));
    }
}
