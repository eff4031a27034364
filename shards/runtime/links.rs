//! The channels that carry messages and connections between the shards of a node.

use std::any::Any;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use base::CompactSort;
use io_api::{Event, Lane, ShardId};
use mesh::{Full, LaneReceiver, LaneSender, Senders, SlotReceiver, SlotSender, lane, slot};
use uring::Socket;

use crate::connection::Connection;
use crate::context::{Events, MachineId};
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

impl Transfer {
    pub(crate) fn owner(&self) -> MachineId {
        match self {
            Self::Accepted(accepted) => accepted.owner,
            Self::Moved(moved) => moved.owner,
        }
    }
}

/// An open connection with its machine's state.
pub(crate) struct Moved {
    pub(crate) owner: MachineId,
    /// `None` if the connection was closed before the move.
    pub(crate) connection: Option<Connection>,
    pub(crate) state: Box<dyn Any + Send>,
}

/// A newly accepted connection in transit to the shard that will serve it.
#[derive(Debug)]
pub(crate) struct HandedOver {
    pub(crate) owner: MachineId,
    pub(crate) socket: Arc<Socket>,
    pub(crate) listener: u16,
    pub(crate) peer: SocketAddr,
    pub(crate) transport: Transport,
}

/// The sending end of the channels from one machine to another.
enum Link<M> {
    /// The receiver is on the same core, and gets the message in the next turn.
    Local {
        owner: MachineId,
        posted: Option<M>,
    },
    Remote {
        thread: usize,
        requests: Outgoing<M>,
        replies: Outgoing<M>,
        latest: SlotSender<M>,
    },
}

/// The receiving end of the channels from a machine on another core.
struct Incoming<M> {
    owner: MachineId,
    from: ShardId,
    requests: LaneReceiver<M>,
    replies: LaneReceiver<M>,
    latest: SlotReceiver<M>,
}

/// The lane that carries connections to another core.
struct HandOverLane {
    thread: usize,
    lane: Outgoing<Transfer>,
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

/// The thread that runs a shard, and the shard's index on that thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardLocation {
    pub(crate) thread: usize,
    pub(crate) owner: MachineId,
}

/// One core's ends of all channels.
pub(crate) struct Links<M> {
    thread: usize,
    locations: Arc<[ShardLocation]>,
    backlog_max: usize,
    has_backlog: bool,
    /// Indexed by the sending machine, then by the receiving shard.
    out: Vec<Vec<Link<M>>>,
    /// Indexed by the sending thread.
    incoming: Vec<Vec<Incoming<M>>>,
    hand_over: Vec<HandOverLane>,
    /// Indexed by the sending thread.
    handed_over: Vec<Option<LaneReceiver<Transfer>>>,
    /// Indexed by the receiving thread.
    senders: Arc<[Senders]>,
    /// The threads that were sent something in this turn, with duplicates.
    to_wake: Vec<usize>,
    has_local_post: bool,
}

/// Connects all machines, and returns one [`Links`] per thread. `shards` lists each thread's
/// shards. Panics unless their ids are consecutive from 0.
pub(crate) fn build_links<M: Send>(shards: &[Vec<ShardId>], settings: &Settings) -> Vec<Links<M>> {
    let locations = locations(shards);
    let senders: Arc<[Senders]> = shards.iter().map(|_| Senders::new(shards.len())).collect();
    let slots = affordable_slots(shards.len(), size_of::<M>()).min(settings.lane_slots);
    let mut all: Vec<Links<M>> = (0..shards.len())
        .map(|thread| Links {
            thread,
            locations: Arc::clone(&locations),
            backlog_max: settings.lane_backlog_max,
            has_backlog: false,
            out: shards[thread].iter().map(|_| Vec::new()).collect(),
            incoming: shards.iter().map(|_| Vec::new()).collect(),
            hand_over: Vec::new(),
            handed_over: shards.iter().map(|_| None).collect(),
            senders: Arc::clone(&senders),
            to_wake: Vec::new(),
            has_local_post: false,
        })
        .collect();
    for (thread, own) in shards.iter().enumerate() {
        for (owner, from) in own.iter().enumerate() {
            for to in locations.iter() {
                let link = link(&mut all, *from, thread, *to, slots);
                all[thread].out[owner].push(link);
            }
        }
        for other in (0..shards.len()).filter(|other| *other != thread) {
            let (sender, receiver) = lane(HAND_OVER_SLOTS);
            all[thread].hand_over.push(HandOverLane { thread: other, lane: Outgoing::new(sender) });
            all[other].handed_over[thread] = Some(receiver);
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

fn locations(shards: &[Vec<ShardId>]) -> Arc<[ShardLocation]> {
    let mut locations: Vec<(ShardId, ShardLocation)> = Vec::new();
    for (thread, own) in shards.iter().enumerate() {
        for (owner, shard) in own.iter().enumerate() {
            let owner = MachineId::try_from(owner).expect("the machine index fits in a u16");
            locations.push((*shard, ShardLocation { thread, owner }));
        }
    }
    locations.compact_sort_by_key(|(shard, _)| *shard);
    let dense =
        locations.iter().enumerate().all(|(index, (shard, _))| usize::from(shard.0) == index);
    assert!(dense, "shard ids must be consecutive from 0: {locations:?}");
    locations.into_iter().map(|(_, location)| location).collect()
}

fn link<M: Send>(
    all: &mut [Links<M>],
    from: ShardId,
    thread: usize,
    to: ShardLocation,
    slots: usize,
) -> Link<M> {
    if to.thread == thread {
        return Link::Local { owner: to.owner, posted: None };
    }
    let (requests, requests_in) = lane(slots);
    let (replies, replies_in) = lane(slots);
    let (latest, latest_in) = slot();
    all[to.thread].incoming[thread].push(Incoming {
        owner: to.owner,
        from,
        requests: requests_in,
        replies: replies_in,
        latest: latest_in,
    });
    let (requests, replies) = (Outgoing::new(requests), Outgoing::new(replies));
    Link::Remote { thread: to.thread, requests, replies, latest }
}

impl<M> Links<M> {
    /// Panics if the node has no such shard, which is a bug in the sending machine.
    pub(crate) fn location(&self, shard: ShardId) -> ShardLocation {
        let location = self.locations.get(usize::from(shard.0));
        *location.unwrap_or_else(|| panic!("this node has no shard {shard}"))
    }

    /// Sends a message. One for this core is appended to `local`, the next turn's events.
    ///
    /// # Panics
    /// If the lane's backlog is full: the sender does not bound its requests.
    pub(crate) fn send(
        &mut self,
        (owner, from): (MachineId, ShardId),
        to: ShardId,
        (which, is_lazy): (Lane, bool),
        message: M,
        local: &mut Events<M>,
    ) {
        match &mut self.out[usize::from(owner)][usize::from(to.0)] {
            Link::Local { owner, .. } => local.push((*owner, Event::Mesh { from, message })),
            Link::Remote { thread, requests, replies, .. } => {
                let lane = if which == Lane::Request { requests } else { replies };
                lane.push(message);
                assert!(
                    lane.backlog.len() <= self.backlog_max,
                    "the {which:?} lane from shard {from} to shard {to} overflows"
                );
                self.has_backlog |= !lane.backlog.is_empty();
                if is_lazy && lane.backlog.is_empty() {
                    // This core checks its own marks after a fence, before it sleeps.
                    self.senders[*thread].mark(self.thread);
                } else {
                    self.to_wake.push(*thread);
                }
            }
        }
    }

    /// Puts a message into the latest-wins slot towards another machine.
    pub(crate) fn post(&mut self, owner: MachineId, to: ShardId, message: M) {
        match &mut self.out[usize::from(owner)][usize::from(to.0)] {
            Link::Local { posted, .. } => (*posted, self.has_local_post) = (Some(message), true),
            Link::Remote { thread, latest, .. } => {
                latest.post(message);
                self.to_wake.push(*thread);
            }
        }
    }

    /// Passes a connection to a core. One for this core is appended to `local`.
    pub(crate) fn hand_over(
        &mut self,
        thread: usize,
        transfer: Transfer,
        local: &mut Vec<Transfer>,
    ) {
        let Some(remote) = self.hand_over.iter_mut().find(|lane| lane.thread == thread) else {
            return local.push(transfer);
        };
        remote.lane.push(transfer);
        self.has_backlog |= !remote.lane.backlog.is_empty();
        self.to_wake.push(thread);
    }

    /// Delivers local posts, flushes backlogs, and calls `wake` for each thread with new messages.
    pub(crate) fn end_of_turn(
        &mut self,
        shards: &[ShardId],
        local: &mut Events<M>,
        mut wake: impl FnMut(usize),
    ) {
        if self.has_backlog || self.has_local_post {
            self.flush(shards, local);
        }
        if self.to_wake.is_empty() {
            return;
        }
        self.to_wake.dedup();
        if self.to_wake.len() > 1 {
            self.to_wake.sort_unstable();
            self.to_wake.dedup();
        }
        for thread in self.to_wake.drain(..) {
            self.senders[thread].mark(self.thread);
            wake(thread);
        }
    }

    fn flush(&mut self, shards: &[ShardId], local: &mut Events<M>) {
        (self.has_backlog, self.has_local_post) = (false, false);
        for (links, from) in self.out.iter_mut().zip(shards) {
            for link in links {
                match link {
                    Link::Local { owner, posted } => {
                        let event = |message| (*owner, Event::Mesh { from: *from, message });
                        local.extend(posted.take().map(event));
                    }
                    Link::Remote { thread, requests, replies, .. } => {
                        for lane in [requests, replies] {
                            self.to_wake.extend(lane.flush().then_some(*thread));
                            self.has_backlog |= !lane.backlog.is_empty();
                        }
                    }
                }
            }
        }
        for HandOverLane { thread, lane } in &mut self.hand_over {
            self.to_wake.extend(lane.flush().then_some(*thread));
            self.has_backlog |= !lane.backlog.is_empty();
        }
    }

    /// Whether messages or connections wait for room in a lane to another core.
    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Whether no incoming message or connection is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.senders[self.thread].is_empty()
    }

    /// Drains the incoming lanes, up to their current lengths.
    pub(crate) fn take_incoming(
        &mut self,
        events: &mut Events<M>,
        connections: &mut Vec<Transfer>,
    ) {
        self.senders[self.thread].drain(|thread| {
            for Incoming { owner, from, requests, replies, latest } in &mut self.incoming[thread] {
                let mut arrived =
                    |message| events.push((*owner, Event::Mesh { from: *from, message }));
                for lane in [replies, requests] {
                    (0..lane.len()).filter_map(|_| lane.take()).for_each(&mut arrived);
                }
                latest.take().into_iter().for_each(&mut arrived);
            }
            if let Some(lane) = &mut self.handed_over[thread] {
                connections.extend((0..lane.len()).filter_map(|_| lane.take()));
            }
        });
    }

    pub(crate) fn thread(&self) -> usize {
        self.thread
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lanes_of_many_threads_have_fewer_slots() {
        let slots = [8, 16, 32, 64, 256].map(|threads| affordable_slots(threads, 192));
        assert_eq!(slots, [4096, 1024, 256, 64, LANE_SLOTS_MIN]);
    }
}
