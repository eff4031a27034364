//! The channels that carry messages and connections between the shards of a node.

use std::any::Any;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use io_api::{Event, Lane, ShardId};
use mesh::{Full, LaneReceiver, LaneSender, Senders, SlotReceiver, SlotSender, lane, slot};
use uring::Socket;

use crate::connection::Connection;
use crate::context::Events;
use crate::settings::Settings;
use crate::transport::Transport;

/// Connections in transit from one core to another. Further ones wait in the sender's backlog.
const HAND_OVER_SLOTS: usize = 32;
/// Lanes grow with the square of the threads. They get fewer slots to stay within this size, but no
/// fewer than the minimum.
const LANES_BYTES_MAX: usize = 96 << 20;
const LANE_SLOTS_MIN: usize = 16;

/// A connection in transit between two shards.
pub(crate) enum Transfer {
    Accepted(HandedOver),
    Moved(Box<Moved>),
}

/// An open connection with its machine's state.
pub(crate) struct Moved {
    /// `None` if the connection was closed before the move.
    pub(crate) connection: Option<Connection>,
    pub(crate) state: Box<dyn Any + Send>,
}

/// A newly accepted connection in transit to the shard that will serve it.
#[derive(Debug)]
pub(crate) struct HandedOver {
    pub(crate) socket: Arc<Socket>,
    pub(crate) listener: u16,
    pub(crate) peer: SocketAddr,
    pub(crate) transport: Transport,
}

/// The sending ends of the channels to another shard.
struct Link<M> {
    requests: Outgoing<M>,
    replies: Outgoing<M>,
    latest: SlotSender<M>,
    connections: Outgoing<Transfer>,
}

/// The receiving ends of the channels from another shard.
struct Incoming<M> {
    from: ShardId,
    requests: LaneReceiver<M>,
    replies: LaneReceiver<M>,
    latest: SlotReceiver<M>,
    connections: LaneReceiver<Transfer>,
}

/// The sending end of a lane, with the backlog that did not fit into it.
struct Outgoing<T> {
    lane: LaneSender<T>,
    backlog: VecDeque<T>,
}

impl<T> Outgoing<T> {
    fn new(lane: LaneSender<T>) -> Self {
        Self { lane, backlog: VecDeque::new() }
    }

    fn push(&mut self, item: T) {
        if !self.backlog.is_empty() {
            self.backlog.push_back(item);
        } else if let Err(Full(item)) = self.lane.put(item) {
            self.backlog.push_back(item);
        }
    }

    /// Moves the backlog into free slots. Returns whether anything moved.
    fn flush(&mut self) -> bool {
        let before = self.backlog.len();
        while let Some(item) = self.backlog.pop_front() {
            if let Err(Full(item)) = self.lane.put(item) {
                self.backlog.push_front(item);
                break;
            }
        }
        if before > 0 && self.backlog.is_empty() {
            self.backlog = VecDeque::new();
        }
        self.backlog.len() < before
    }
}

/// One shard's ends of all channels.
pub(crate) struct Links<M> {
    shard: ShardId,
    backlog_max: usize,
    has_backlog: bool,
    /// By the receiving shard. What a shard sends to itself needs no channel.
    out: Vec<Option<Link<M>>>,
    /// By the sending shard.
    incoming: Vec<Option<Incoming<M>>>,
    /// By the receiving shard.
    senders: Arc<[Senders]>,
    /// The threads that were sent something in this turn, with duplicates.
    to_wake: Vec<usize>,
    /// The turn's latest post to this shard itself.
    own_post: Option<M>,
}

/// Connects this many shards, and returns the [`Links`] of each.
pub(crate) fn build_links<M: Send>(shards: usize, settings: &Settings) -> Vec<Links<M>> {
    let senders: Arc<[Senders]> = (0..shards).map(|_| Senders::new(shards)).collect();
    let slots = affordable_slots(shards, size_of::<M>()).min(settings.lane_slots);
    let mut all: Vec<Links<M>> = (0..shards)
        .map(|index| Links {
            shard: ShardId(u16::try_from(index).expect("a shard's id fits in a u16")),
            backlog_max: settings.lane_backlog_max,
            has_backlog: false,
            out: Vec::with_capacity(shards),
            incoming: Vec::with_capacity(shards),
            senders: Arc::clone(&senders),
            to_wake: Vec::new(),
            own_post: None,
        })
        .collect();
    for from in 0..shards {
        for to in 0..shards {
            let (link, incoming) = (from != to).then(|| link(all[from].shard, slots)).unzip();
            all[from].out.push(link);
            all[to].incoming.push(incoming);
        }
    }
    all
}

/// Each thread has a lane for requests and one for replies to each other thread.
fn affordable_slots(threads: usize, message_bytes: usize) -> usize {
    let slots = LANES_BYTES_MAX / (2 * threads * threads * message_bytes).max(1);
    // A lane allocates a power of two.
    1 << slots.max(LANE_SLOTS_MIN).ilog2()
}

fn link<M: Send>(from: ShardId, slots: usize) -> (Link<M>, Incoming<M>) {
    let (requests, replies) = (lane(slots), lane(slots));
    let (latest, connections) = (slot(), lane(HAND_OVER_SLOTS));
    let link = Link {
        requests: Outgoing::new(requests.0),
        replies: Outgoing::new(replies.0),
        latest: latest.0,
        connections: Outgoing::new(connections.0),
    };
    let (requests, replies, latest, connections) = (requests.1, replies.1, latest.1, connections.1);
    (link, Incoming { from, requests, replies, latest, connections })
}

impl<M> Links<M> {
    /// Sends a message. One for this shard is appended to `local`, the next turn's events.
    ///
    /// # Panics
    /// If the lane's backlog is full: the sender does not bound its requests.
    pub(crate) fn send(
        &mut self,
        to: ShardId,
        (which, is_lazy): (Lane, bool),
        message: M,
        local: &mut Events<M>,
    ) {
        let (from, thread) = (self.shard, usize::from(to.0));
        let Some(link) = &mut self.out[thread] else {
            return local.push(Event::Mesh { from, message });
        };
        let lane = if which == Lane::Request { &mut link.requests } else { &mut link.replies };
        lane.push(message);
        assert!(
            lane.backlog.len() <= self.backlog_max,
            "the {which:?} lane from shard {from} to shard {to} overflows"
        );
        self.has_backlog |= !lane.backlog.is_empty();
        if is_lazy && lane.backlog.is_empty() {
            // This core checks its own marks after a fence, before it sleeps.
            self.senders[thread].mark(self.thread());
        } else {
            self.to_wake.push(thread);
        }
    }

    /// Puts a message into the latest-wins slot towards a shard.
    pub(crate) fn post(&mut self, to: ShardId, message: M) {
        let thread = usize::from(to.0);
        let Some(link) = &mut self.out[thread] else {
            self.own_post = Some(message);
            return;
        };
        link.latest.post(message);
        self.to_wake.push(thread);
    }

    /// Passes a connection to a shard. One for this shard is appended to `local`.
    pub(crate) fn hand_over(&mut self, to: ShardId, transfer: Transfer, local: &mut Vec<Transfer>) {
        let thread = usize::from(to.0);
        let Some(link) = &mut self.out[thread] else { return local.push(transfer) };
        link.connections.push(transfer);
        self.has_backlog |= !link.connections.backlog.is_empty();
        self.to_wake.push(thread);
    }

    /// Delivers its own post, flushes backlogs, and calls `wake` for each thread with new messages.
    pub(crate) fn end_of_turn(&mut self, local: &mut Events<M>, mut wake: impl FnMut(usize)) {
        if self.has_backlog || self.own_post.is_some() {
            self.flush(local);
        }
        if self.to_wake.is_empty() {
            return;
        }
        self.to_wake.dedup();
        if self.to_wake.len() > 1 {
            self.to_wake.sort_unstable();
            self.to_wake.dedup();
        }
        let own = self.thread();
        for thread in self.to_wake.drain(..) {
            self.senders[thread].mark(own);
            wake(thread);
        }
    }

    fn flush(&mut self, local: &mut Events<M>) {
        local.extend(self.own_post.take().map(|message| Event::Mesh { from: self.shard, message }));
        self.has_backlog = false;
        for (thread, link) in self.out.iter_mut().enumerate() {
            let Some(Link { requests, replies, connections, .. }) = link else { continue };
            let has_moved = requests.flush() | replies.flush() | connections.flush();
            self.to_wake.extend(has_moved.then_some(thread));
            self.has_backlog |=
                requests.backlog.len() + replies.backlog.len() + connections.backlog.len() > 0;
        }
    }

    /// Whether messages or connections wait for room in a lane to another core.
    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Whether no incoming message or connection is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.senders[self.thread()].is_empty()
    }

    /// Drains the incoming lanes, up to their current lengths.
    pub(crate) fn take_incoming(
        &mut self,
        events: &mut Events<M>,
        connections: &mut Vec<Transfer>,
    ) {
        self.senders[self.thread()].drain(|thread| {
            // On a large node, one mark stands for several shards, which can include this one.
            let Some(link) = &mut self.incoming[thread] else { return };
            let from = link.from;
            let mut arrived = |message| events.push(Event::Mesh { from, message });
            for lane in [&mut link.replies, &mut link.requests] {
                (0..lane.len()).filter_map(|_| lane.take()).for_each(&mut arrived);
            }
            link.latest.take().into_iter().for_each(&mut arrived);
            let lane = &mut link.connections;
            connections.extend((0..lane.len()).filter_map(|_| lane.take()));
        });
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// The index of the shard's thread, which equals its id.
    pub(crate) fn thread(&self) -> usize {
        usize::from(self.shard.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_of_a_large_node_receives_from_all_others() {
        const SHARDS: u16 = 130;
        let settings = Settings { lane_slots: 2, ..Settings::default() };
        let (mut all, mut events) = (build_links(SHARDS.into(), &settings), Vec::new());
        for links in &mut all {
            (0..SHARDS)
                .for_each(|to| links.send(ShardId(to), (Lane::Request, false), (), &mut events));
            links.end_of_turn(&mut events, |_| {});
        }
        for links in &mut all {
            events.clear();
            links.take_incoming(&mut events, &mut Vec::new());
            assert_eq!(events.len(), usize::from(SHARDS) - 1);
        }
    }

    #[test]
    fn the_lanes_of_many_threads_have_fewer_slots() {
        let slots = [8, 16, 32, 64, 256].map(|threads| affordable_slots(threads, 192));
        assert_eq!(slots, [4096, 1024, 256, 64, LANE_SLOTS_MIN]);
    }
}
