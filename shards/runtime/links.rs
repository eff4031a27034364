//! How the machines of one core reach those of the others, and the connections handed between.

use std::any::Any;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use api::{Event, Lane, ShardId};
use base::CompactSort;
use mesh::{Full, LaneReceiver, LaneSender, Senders, SlotReceiver, SlotSender, lane, slot};
use uring::Socket;

use crate::connection::Connection;
use crate::purpose::Seat;
use crate::settings::Settings;
use crate::transport::Transport;

/// Connections under way from one core to another; more wait on the side that hands them over.
const HAND_OVER_SLOTS: usize = 32;
/// Lanes grow with the square of the threads, so above this count each gets fewer slots.
const FULL_LANE_THREADS_MAX: usize = 8;

/// A connection between two cores.
pub(crate) enum Transfer {
    Accepted(HandedOver),
    Moved(Box<Moved>),
}

impl Transfer {
    pub(crate) fn seat(&self) -> Seat {
        match self {
            Self::Accepted(given) => given.seat,
            Self::Moved(moved) => moved.seat,
        }
    }
}

/// An open connection with its machine's state.
pub(crate) struct Moved {
    pub(crate) seat: Seat,
    /// None if it was closed before the move.
    pub(crate) connection: Option<Connection>,
    pub(crate) state: Box<dyn Any + Send>,
}

/// A connection on its way to the shard that will serve it.
#[derive(Debug)]
pub(crate) struct HandedOver {
    pub(crate) seat: Seat,
    pub(crate) socket: Arc<Socket>,
    pub(crate) listener: u16,
    pub(crate) peer: SocketAddr,
    pub(crate) transport: Transport,
}

/// The way from one machine to another.
enum Link<M> {
    /// To a machine of the same core: a queue until the next turn.
    Near {
        seat: Seat,
        posted: Option<M>,
    },
    Far {
        thread: usize,
        requests: Outgoing<M>,
        replies: Outgoing<M>,
        newest: SlotSender<M>,
    },
}

/// The way that messages of one machine elsewhere come in.
struct Incoming<M> {
    seat: Seat,
    from: ShardId,
    requests: LaneReceiver<M>,
    replies: LaneReceiver<M>,
    newest: SlotReceiver<M>,
}

/// The way that connections go from this core to another.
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

/// Where a shard is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) thread: usize,
    pub(crate) seat: Seat,
}

/// All ways that lead to and from the machines of one core.
pub(crate) struct Links<M> {
    thread: usize,
    places: Arc<[Place]>,
    backlog_max: usize,
    has_backlog: bool,
    /// By seat, then by the shard that a message goes to.
    out: Vec<Vec<Link<M>>>,
    /// By the sending thread.
    incoming: Vec<Vec<Incoming<M>>>,
    hand_over: Vec<HandOverLane>,
    /// By the sending thread.
    handed_over: Vec<Option<LaneReceiver<Transfer>>>,
    /// By the receiving thread.
    senders: Arc<[Senders]>,
    /// The cores that were sent something in this turn, with repetitions.
    touched: Vec<usize>,
    has_near_post: bool,
}

/// Lays the ways between all machines: one [`Links`] a core. `shards` are the machines of each.
///
/// # Panics
/// If the shards are not numbered from 0 without a gap.
pub(crate) fn lay<M: Send>(shards: &[Vec<ShardId>], settings: &Settings) -> Vec<Links<M>> {
    let places = places(shards);
    let senders: Arc<[Senders]> = shards.iter().map(|_| Senders::new(shards.len())).collect();
    let slots = settings.lane_slots.div_ceil(shards.len().div_ceil(FULL_LANE_THREADS_MAX).max(1));
    let mut all: Vec<Links<M>> = (0..shards.len())
        .map(|thread| Links {
            thread,
            places: Arc::clone(&places),
            backlog_max: settings.lane_backlog_max,
            has_backlog: false,
            out: shards[thread].iter().map(|_| Vec::new()).collect(),
            incoming: shards.iter().map(|_| Vec::new()).collect(),
            hand_over: Vec::new(),
            handed_over: shards.iter().map(|_| None).collect(),
            senders: Arc::clone(&senders),
            touched: Vec::new(),
            has_near_post: false,
        })
        .collect();
    for (thread, own) in shards.iter().enumerate() {
        for (seat, from) in own.iter().enumerate() {
            for to in places.iter() {
                let link = link(&mut all, *from, thread, *to, slots);
                all[thread].out[seat].push(link);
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

fn places(shards: &[Vec<ShardId>]) -> Arc<[Place]> {
    let mut places: Vec<(ShardId, Place)> = Vec::new();
    for (thread, own) in shards.iter().enumerate() {
        for (seat, shard) in own.iter().enumerate() {
            let seat = Seat::try_from(seat).expect("a core has few machines");
            places.push((*shard, Place { thread, seat }));
        }
    }
    places.compact_sort_by_key(|(shard, _)| *shard);
    let dense = places.iter().enumerate().all(|(index, (shard, _))| usize::from(shard.0) == index);
    assert!(dense, "the shards of a node are numbered from 0 without a gap: {places:?}");
    places.into_iter().map(|(_, place)| place).collect()
}

fn link<M: Send>(
    all: &mut [Links<M>],
    from: ShardId,
    thread: usize,
    to: Place,
    slots: usize,
) -> Link<M> {
    if to.thread == thread {
        return Link::Near { seat: to.seat, posted: None };
    }
    let (requests, requests_in) = lane(slots);
    let (replies, replies_in) = lane(slots);
    let (newest, newest_in) = slot();
    all[to.thread].incoming[thread].push(Incoming {
        seat: to.seat,
        from,
        requests: requests_in,
        replies: replies_in,
        newest: newest_in,
    });
    let (requests, replies) = (Outgoing::new(requests), Outgoing::new(replies));
    Link::Far { thread: to.thread, requests, replies, newest }
}

impl<M> Links<M> {
    /// Where `shard` is served.
    ///
    /// # Panics
    /// If the node has no such shard: a bug of the machine that names it.
    pub(crate) fn place(&self, shard: ShardId) -> Place {
        let place = self.places.get(usize::from(shard.0));
        *place.unwrap_or_else(|| panic!("this node has no shard {shard}"))
    }

    /// Sends a message. One to a machine of this core goes to `near`, the events of the next turn.
    ///
    /// # Panics
    /// If the lane's backlog is full: the sender does not bound its requests.
    pub(crate) fn send(
        &mut self,
        (seat, from): (Seat, ShardId),
        to: ShardId,
        which: Lane,
        message: M,
        near: &mut Vec<(Seat, Event<M>)>,
    ) {
        match &mut self.out[usize::from(seat)][usize::from(to.0)] {
            Link::Near { seat, .. } => near.push((*seat, Event::Mesh { from, message })),
            Link::Far { thread, requests, replies, .. } => {
                let lane = if which == Lane::Request { requests } else { replies };
                lane.push(message);
                assert!(
                    lane.backlog.len() <= self.backlog_max,
                    "the {which:?} lane from shard {from} to shard {to} overflows"
                );
                self.has_backlog |= !lane.backlog.is_empty();
                self.touched.push(*thread);
            }
        }
    }

    /// Puts a message into the latest-wins slot towards another machine.
    pub(crate) fn post(&mut self, seat: Seat, to: ShardId, message: M) {
        match &mut self.out[usize::from(seat)][usize::from(to.0)] {
            Link::Near { posted, .. } => (*posted, self.has_near_post) = (Some(message), true),
            Link::Far { thread, newest, .. } => {
                newest.post(message);
                self.touched.push(*thread);
            }
        }
    }

    /// Hands a connection to a core. One for this core goes to `near`.
    pub(crate) fn hand_over(
        &mut self,
        thread: usize,
        transfer: Transfer,
        near: &mut Vec<Transfer>,
    ) {
        let Some(far) = self.hand_over.iter_mut().find(|lane| lane.thread == thread) else {
            return near.push(transfer);
        };
        far.lane.push(transfer);
        self.has_backlog |= !far.lane.backlog.is_empty();
        self.touched.push(thread);
    }

    /// Ends a turn: what was posted near is an event of the next one, backlogs move into their
    /// lanes, and `wake` is called for each core that was sent something.
    pub(crate) fn end_of_turn(
        &mut self,
        shards: &[ShardId],
        near: &mut Vec<(Seat, Event<M>)>,
        mut wake: impl FnMut(usize),
    ) {
        if self.has_backlog || self.has_near_post {
            self.flush(shards, near);
        }
        if self.touched.is_empty() {
            return;
        }
        self.touched.dedup();
        if self.touched.len() > 1 {
            self.touched.sort_unstable();
            self.touched.dedup();
        }
        for thread in self.touched.drain(..) {
            self.senders[thread].mark(self.thread);
            wake(thread);
        }
    }

    fn flush(&mut self, shards: &[ShardId], near: &mut Vec<(Seat, Event<M>)>) {
        (self.has_backlog, self.has_near_post) = (false, false);
        for (links, from) in self.out.iter_mut().zip(shards) {
            for link in links {
                match link {
                    Link::Near { seat, posted } => {
                        let event = |message| (*seat, Event::Mesh { from: *from, message });
                        near.extend(posted.take().map(event));
                    }
                    Link::Far { thread, requests, replies, .. } => {
                        for lane in [requests, replies] {
                            self.touched.extend(lane.flush().then_some(*thread));
                            self.has_backlog |= !lane.backlog.is_empty();
                        }
                    }
                }
            }
        }
        for HandOverLane { thread, lane } in &mut self.hand_over {
            self.touched.extend(lane.flush().then_some(*thread));
            self.has_backlog |= !lane.backlog.is_empty();
        }
    }

    /// Whether messages or connections wait for room in a lane to another core.
    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Whether nothing has come in.
    pub(crate) fn is_empty(&self) -> bool {
        self.senders[self.thread].is_empty()
    }

    /// Takes the messages and connections that are there now.
    pub(crate) fn take_incoming(
        &mut self,
        events: &mut Vec<(Seat, Event<M>)>,
        connections: &mut Vec<Transfer>,
    ) {
        self.senders[self.thread].drain(|thread| {
            for Incoming { seat, from, requests, replies, newest } in &mut self.incoming[thread] {
                let mut arrived =
                    |message| events.push((*seat, Event::Mesh { from: *from, message }));
                for lane in [replies, requests] {
                    (0..lane.len()).filter_map(|_| lane.take()).for_each(&mut arrived);
                }
                newest.take().into_iter().for_each(&mut arrived);
            }
            if let Some(lane) = &mut self.handed_over[thread] {
                connections.extend((0..lane.len()).filter_map(|_| lane.take()));
            }
        });
    }

    /// The index of this core.
    pub(crate) fn thread(&self) -> usize {
        self.thread
    }
}
