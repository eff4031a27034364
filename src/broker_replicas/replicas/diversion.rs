//! Keeps the requests for a partition in order while it moves between shards (decision 0067).
//!
//! Each home shard learns of the new owner at its own time. Until then the source forwards that
//! shard's appends, and the target holds back its later ones, which would overtake them.

use base::{Map, ShardId, SortedSet, Token};
use shard_messages::{PartitionKey, ReplyReceiver, Request};

use super::acks::{Slot, Waiter};
use super::append::ClientBatch;
use super::blocker::Blocker;
use crate::context::Context;
use crate::mail::Requester;

/// What this shard does with the appends to the partition that moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// On the source: they wait, so that the log becomes quiet.
    #[default]
    Paused,
    /// On the source: they go to the target.
    Forwarding,
    /// On the target: those of a home shard wait for the ones that the source forwards.
    Arrived,
}

/// What becomes of an append to that partition.
pub(super) enum Diverted {
    Held,
    Forward(ClientBatch),
    Append(ClientBatch),
}

/// Who gets the reply to a forwarded request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Append(Waiter),
    Operation(Slot),
}

/// The partition that has left this shard last.
#[derive(Clone, Copy, Debug)]
struct Departed {
    key: PartitionKey,
    target: ShardId,
    /// The token that its log had.
    log: Token,
}

#[derive(Debug, Default)]
pub(super) struct Diversion {
    /// The partition that moves from or to this shard.
    key: Option<PartitionKey>,
    phase: Phase,
    /// The home shards whose appends no longer pass through the source.
    rerouted: SortedSet<ShardId>,
    /// With their home shards, whose memory budgets bound them.
    held: Vec<(ShardId, ClientBatch)>,
    /// It outlasts the move, because a request can be sent some turns after it was routed.
    departed: Option<Departed>,
    /// Each belongs to a parked request.
    forwarded: Map<Token, (ShardId, Origin)>,
    last_id: u32,
}

/// The move.
impl Diversion {
    #[inline]
    pub(super) fn concerns(&self, key: PartitionKey) -> bool {
        self.key == Some(key)
    }

    #[inline]
    pub(super) fn is_forwarding(&self) -> bool {
        self.phase == Phase::Forwarding
    }

    pub(super) fn pause(&mut self, key: PartitionKey) {
        (self.key, self.phase) = (Some(key), Phase::Paused);
    }

    /// Returns the batches that have waited.
    pub(super) fn depart(
        &mut self,
        key: PartitionKey,
        target: ShardId,
        log: Token,
    ) -> Vec<ClientBatch> {
        let held = self.end();
        (self.key, self.phase) = (Some(key), Phase::Forwarding);
        self.departed = Some(Departed { key, target, log });
        held
    }

    pub(super) fn arrive(&mut self, key: PartitionKey) {
        (self.key, self.phase) = (Some(key), Phase::Arrived);
        self.departed.take_if(|it| it.key == key);
    }

    /// No further append of `home` passes through the source. Returns those that have waited for
    /// that, and whether it was the last of the `shards`.
    pub(super) fn reroute(&mut self, home: ShardId, shards: u16) -> (Vec<ClientBatch>, bool) {
        self.rerouted.insert(home);
        let ready = self.held.extract_if(.., |(from, _)| *from == home);
        (ready.map(|(_, batch)| batch).collect(), self.rerouted.len() == usize::from(shards))
    }

    /// Returns the batches that are still held.
    pub(super) fn end(&mut self) -> Vec<ClientBatch> {
        (self.key, self.phase, self.rerouted) = Default::default();
        self.take_held()
    }

    pub(super) fn take_held(&mut self) -> Vec<ClientBatch> {
        std::mem::take(&mut self.held).into_iter().map(|(_, batch)| batch).collect()
    }

    /// The new owner of a partition that has left this shard.
    pub(super) fn target_of(&self, key: PartitionKey) -> Option<ShardId> {
        self.departed.filter(|it| it.key == key).map(|it| it.target)
    }

    pub(super) fn departed_log(&self) -> Option<Token> {
        self.departed.map(|it| it.log)
    }
}

/// Requests.
impl Diversion {
    pub(super) fn divert(&mut self, from: Requester, batch: ClientBatch) -> Diverted {
        let is_forwarded = ReplyReceiver::of(from.id) == Some(ReplyReceiver::Forwarded);
        match self.phase {
            Phase::Forwarding => Diverted::Forward(batch),
            Phase::Arrived if is_forwarded || self.rerouted.contains(&from.shard) => {
                Diverted::Append(batch)
            }
            Phase::Arrived | Phase::Paused => {
                self.held.push((from.shard, batch.unpinned()));
                Diverted::Held
            }
        }
    }

    /// A fetch of the departed partition waits until its home shard can ask the new owner.
    #[inline]
    pub(super) fn blocks_fetch(
        &self,
        home: ShardId,
        mut keys: impl Iterator<Item = PartitionKey>,
    ) -> Option<(Token, Blocker)> {
        let departed = self.departed.as_ref().filter(|_| self.is_forwarding())?;
        (!self.rerouted.contains(&home) && keys.any(|key| key == departed.key))
            .then_some((departed.log, Blocker::Moved(home)))
    }

    /// Returns the id under which `target` replies for `origin`.
    pub(super) fn await_reply(&mut self, target: ShardId, origin: Origin) -> Token {
        self.last_id = self.last_id.wrapping_add(1);
        let id = ReplyReceiver::Forwarded.id(self.last_id);
        self.forwarded.insert(id, (target, origin));
        id
    }

    /// Who waits for the reply with this id, unless the request has expired.
    pub(super) fn origin(&self, id: Token) -> Option<Origin> {
        self.forwarded.get(&id).map(|(_, origin)| *origin)
    }

    /// `None` if the request has expired.
    pub(super) fn on_reply(&mut self, id: Token) -> Option<Origin> {
        self.forwarded.remove(&id).map(|(_, origin)| origin)
    }

    /// Passes on the expiry of requests.
    pub(super) fn retain(&mut self, cx: &mut Context<'_>, is_waiting: impl Fn(Origin) -> bool) {
        for (id, (target, _)) in self.forwarded.extract_if(|_, (_, origin)| !is_waiting(*origin)) {
            cx.request(target, id, Request::Expire);
        }
    }
}
