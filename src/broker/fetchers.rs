//! The nodes that lead what this shard follows, and what each of them was asked.

use std::collections::{BTreeMap, BTreeSet};

use api::{Effects, SocketId};
use base::{Instant, Map, NodeId, Offset, Random};
use bytes::Bytes;
use intercom::{Message, PartitionKey};
use network::{PeerSettings, Peers};
use protocol::Str;

use crate::handlers::{INITIAL_EPOCH, NO_SESSION, following};
use crate::owner::Position;
use crate::throttle::Throttle;

/// What a leader was asked.
#[derive(Debug)]
pub(crate) enum Asked {
    /// Records of the partitions of its session.
    Records,
    /// Where the log of this one ends, which does not have what was asked for.
    End(PartitionKey, Position),
    /// Where it begins; its end is known.
    Start(PartitionKey, Position, Offset),
}

/// What a leader knows of what is fetched from it (KIP-227, `FetchSessionHandler`): it is told
/// everything once, and then only what has changed. One that has no room for a session is told
/// everything each time.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) id: i32,
    /// Of the next request.
    pub(crate) epoch: i32,
    asked: BTreeMap<PartitionKey, Position>,
}

impl Session {
    /// These partitions are fetched next. Returns those of which the request has to say something,
    /// and those that it has to drop.
    pub(crate) fn ask(
        &mut self,
        wanted: &[(PartitionKey, Position)],
    ) -> (Vec<(PartitionKey, Position)>, Vec<PartitionKey>) {
        if self.epoch == INITIAL_EPOCH {
            self.asked.clear();
        }
        let mut changed = Vec::new();
        for (key, position) in wanted {
            if self.asked.insert(*key, *position) != Some(*position) {
                changed.push((*key, *position));
            }
        }
        let mut dropped = Vec::new();
        if self.asked.len() > wanted.len() {
            let wanted: BTreeSet<PartitionKey> = wanted.iter().map(|(key, _)| *key).collect();
            dropped.extend(self.asked.extract_if(.., |key, _| !wanted.contains(key)));
        }
        (changed, dropped.into_iter().map(|(key, _)| key).collect())
    }

    /// Where a partition was when it was asked for.
    pub(crate) fn asked(&self, key: PartitionKey) -> Option<Position> {
        self.asked.get(&key).copied()
    }

    /// The leader has answered, and keeps the session of this id, if any.
    pub(crate) fn answered(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == NO_SESSION { INITIAL_EPOCH } else { following(self.epoch) };
    }

    /// Nobody knows what the leader knows: it is to forget the session and to make another.
    pub(crate) fn begin_anew(&mut self) {
        self.epoch = INITIAL_EPOCH;
    }
}

/// One node that leads partitions of this shard.
#[derive(Debug, Default)]
pub(crate) struct Leader {
    /// Its partitions, and before when each is left out.
    pub(crate) partitions: BTreeMap<PartitionKey, Instant>,
    pub(crate) is_asked: bool,
    pub(crate) session: Session,
    /// What the last answer brought, as far as it is not durable yet.
    pub(crate) settling: Vec<PartitionKey>,
    /// It is asked nothing before.
    pub(crate) rests_until: Instant,
    /// Which partition comes first in the next request.
    pub(crate) first: Option<PartitionKey>,
}

/// The nodes that lead what this shard follows.
#[derive(Debug)]
pub(crate) struct Fetchers {
    pub(crate) peers: Peers<NodeId, Asked>,
    pub(crate) leaders: BTreeMap<NodeId, Leader>,
    pub(crate) throttle: Throttle,
    by_partition: Map<PartitionKey, NodeId>,
}

impl Fetchers {
    /// Nothing is followed yet.
    pub(crate) fn new(node: NodeId, random: Random) -> Self {
        let client_id: Str = format!("broker-{node}-fetcher").into();
        let peers = Peers::new(client_id, PeerSettings::default(), random);
        Self {
            peers,
            leaders: BTreeMap::new(),
            throttle: Throttle::default(),
            by_partition: Map::default(),
        }
    }

    /// A partition is fetched from `leader` from now on, or from nobody.
    pub(crate) fn follow(&mut self, key: PartitionKey, leader: Option<NodeId>) {
        if let Some(before) = self.by_partition.remove(&key)
            && let Some(before) = self.leaders.get_mut(&before)
        {
            before.partitions.remove(&key);
        }
        if let Some(node) = leader {
            self.by_partition.insert(key, node);
            let leader = self.leaders.entry(node).or_default();
            leader.partitions.insert(key, Instant::ZERO);
            leader.rests_until = Instant::ZERO;
        }
    }

    /// Nothing is followed any more: the node stops.
    pub(crate) fn stop(&mut self, effects: &mut Effects<Message>) {
        self.leaders.clear();
        self.by_partition.clear();
        self.peers.close(effects);
    }

    /// No leader is asked before then.
    pub(crate) fn rest(&mut self, until: Instant) {
        for leader in self.leaders.values_mut() {
            leader.rests_until = leader.rests_until.max(until);
        }
    }

    /// When there is something to do next.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let resting = self.leaders.values().filter(|it| !it.is_asked && it.settling.is_empty());
        resting.map(|leader| leader.rests_until).chain(self.peers.next_timer()).min()
    }

    /// Bytes came from a leader. False where the socket is not of one.
    pub(crate) fn received(
        &mut self,
        now: Instant,
        socket: SocketId,
        bytes: &Bytes,
        effects: &mut Effects<Message>,
    ) -> bool {
        !self.leaders.is_empty() && self.peers.on_received(now, socket, bytes.clone(), effects)
    }

    /// Forgets the nodes that lead nothing any more.
    pub(crate) fn forget_idle(&mut self, effects: &mut Effects<Message>) {
        let peers = &mut self.peers;
        self.leaders.retain(|node, leader| {
            let leads = !leader.partitions.is_empty();
            if !leads {
                peers.forget(*node, effects);
            }
            leads
        });
    }

    pub(crate) fn put_off(&mut self, key: PartitionKey, until: Instant) {
        let leader = self.by_partition.get(&key).and_then(|node| self.leaders.get_mut(node));
        if let Some(not_before) = leader.and_then(|leader| leader.partitions.get_mut(&key)) {
            *not_before = until;
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{LeaderEpoch, PartitionIndex, Uuid};

    use super::*;

    fn at(partition: i32, offset: i64) -> (PartitionKey, Position) {
        let key = PartitionKey { topic: Uuid([1; 16]), partition: PartitionIndex(partition) };
        let position = Position {
            leader_epoch: LeaderEpoch(0),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(0),
            log_start: Offset(0),
            high_watermark: Offset(0),
        };
        (key, position)
    }

    /// A timer that is over already would have the core turn without end.
    #[test]
    fn who_may_not_ask_yet_sleeps() {
        let mut fetchers = Fetchers::new(NodeId(1), Random::new(1));
        fetchers.follow(at(0, 0).0, Some(NodeId(2)));
        let later = Instant::ZERO + base::Duration::from_millis(50);
        fetchers.rest(later);
        assert_eq!(fetchers.next_timer(), Some(later));
    }

    #[test]
    fn a_leader_is_told_what_it_does_not_know() {
        let mut session = Session::default();
        let all = [at(0, 5), at(1, 5), at(2, 5)];
        for _ in 0..2 {
            assert_eq!(session.ask(&all), (all.to_vec(), vec![]), "it has no room for a session");
            session.answered(NO_SESSION);
        }
        session.ask(&all);
        session.answered(7);
        assert_eq!((session.id, session.epoch), (7, 1));
        assert_eq!(session.ask(&all), (vec![], vec![]));
        session.answered(7);
        assert_eq!(session.epoch, 2);
        let next = [at(2, 5), at(3, 0), at(0, 6)];
        assert_eq!(session.ask(&next), (vec![at(3, 0), at(0, 6)], vec![at(1, 0).0]));
        assert_eq!(
            (session.asked(at(0, 0).0), session.asked(at(1, 0).0)),
            (Some(at(0, 6).1), None)
        );
        session.begin_anew();
        assert_eq!((session.id, session.epoch), (7, INITIAL_EPOCH));
        assert_eq!(session.ask(&next[..2]), (next[..2].to_vec(), vec![]));
    }
}
