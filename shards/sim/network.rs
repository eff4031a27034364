//! Connections: byte streams between clients and nodes, chopped, held up, slow and broken.
//!
//! The kernel's part is played here: listening sockets, a bounded window between two ends, bytes
//! that wait because their reader does. What an end is told comes out of [`Network::told`].

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use api::{CloseReason, FileSlice, IoError, IoErrorKind, IoResult, Part, SocketId};
use base::{HostPort, Instant, Random, ShardId, Slab, Token};
use bytes::Bytes;

use crate::fault::{NetworkFaults, strikes};
use crate::queue::Queue;
use crate::sendfile::{Mark, Pages};
use crate::storage::Storage;

/// Sockets that one shard has at most.
const SOCKETS_PER_SHARD_MAX: usize = 1 << 20;
/// The first port that is given out where a listener asks for any.
const EPHEMERAL_PORT_MIN: u16 = 40_000;

/// How many of 100 pieces are as small as the plan has it.
const SMALL_PIECES_PERCENT: u64 = 40;
/// The largest of the others, in bytes.
const PIECE_BYTES_MAX: u64 = 128 * 1024;

/// Names a connection of a client for the whole simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientSocket(pub u64);

/// One machine of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) node: usize,
    pub(crate) shard: ShardId,
}

/// Whom something is told.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Listener {
    Client(ClientSocket),
    Shard(Place),
}

/// What it is told.
#[derive(Debug)]
pub(crate) enum Told {
    Accepted { token: Token, socket: SocketId, peer: SocketAddr },
    Opened { socket: SocketId, listener: u16, peer: SocketAddr },
    Connected { token: Token, result: IoResult<SocketId> },
    Moved { socket: Option<SocketId>, state: Box<dyn Any + Send> },
    Resolved { token: Token, result: IoResult<Vec<SocketAddr>> },
    ClientConnected,
    ClientReceived { bytes: Bytes },
    Readable { socket: SocketId },
    Sent { socket: SocketId, bytes: u64 },
    Closed { socket: Option<SocketId>, reason: CloseReason },
}

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From the end that connected.
    Requests,
    /// From the end that accepted.
    Responses,
}

/// One direction of the connections that one node opens to a listener of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The node that connects.
    pub client: usize,
    /// The node that listens.
    pub server: usize,
    /// The port of its listener.
    pub port: u16,
    /// The direction.
    pub direction: Direction,
}

/// The disks that file slices are sent from.
pub(crate) trait Disks {
    fn of(&mut self, node: usize) -> &mut Storage;
}

#[derive(Debug)]
enum Arrival {
    Knock { connection: u64, to: SocketAddr },
    Refusal { connection: u64 },
    Welcome { connection: u64 },
    HandedOver { connection: u64, to: Place, listener: u16 },
    Moved { connection: u64, to: Place, state: Box<dyn Any + Send> },
    Bytes { connection: u64, side: usize, bytes: Bytes, pages: Option<Pages> },
    End { connection: u64, side: usize, reason: CloseReason },
    Pump { connection: u64, side: usize },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    /// A client.
    Client(ClientSocket),
    /// A machine that asked for the connection and was not told yet.
    Connecting { place: Place, token: Token },
    /// A machine that was told of it, and does not read it.
    Accepted { place: Place, socket: SocketId },
    /// On its way from one shard to another.
    BetweenShards { node: usize },
    /// A machine that reads it.
    Shard { place: Place, socket: SocketId },
    /// Nobody: this side is closed.
    Gone,
}

impl Owner {
    fn node(self) -> Option<usize> {
        match self {
            Owner::Connecting { place, .. }
            | Owner::Accepted { place, .. }
            | Owner::Shard { place, .. } => Some(place.node),
            Owner::BetweenShards { node } => Some(node),
            Owner::Client(_) | Owner::Gone => None,
        }
    }
}

/// How a side ends once everything it sends has left.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    /// It sends no more.
    Half,
    /// It neither sends nor reads.
    Whole,
}

#[derive(Debug)]
struct Side {
    owner: Owner,
    address: SocketAddr,
    /// What this side sends and the kernel has not taken.
    outgoing: VecDeque<(Part, Mark)>,
    when_sent: Option<Ending>,
    pump_is_due: bool,
    /// Bytes that the kernel took from this side and the other has not read.
    under_way_bytes: usize,
    /// When the last of them arrives.
    last_arrival: Instant,
    paused: bool,
    /// Its machine was told that there is something to read.
    read_is_due: bool,
    /// What arrived for this side and was not read.
    arrived: VecDeque<Bytes>,
    /// That the other side is gone arrived too, behind those bytes.
    ended: Option<CloseReason>,
}

impl Side {
    fn new(owner: Owner, address: SocketAddr) -> Self {
        Self {
            owner,
            address,
            outgoing: VecDeque::new(),
            when_sent: None,
            pump_is_due: false,
            under_way_bytes: 0,
            last_arrival: Instant::ZERO,
            paused: false,
            read_is_due: false,
            arrived: VecDeque::new(),
            ended: None,
        }
    }
}

#[derive(Debug)]
struct Listening {
    place: Place,
    token: Token,
}

/// All connections of the world.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) faults: NetworkFaults,
    random: Random,
    arrivals: Queue<Arrival>,
    connections: BTreeMap<u64, [Side; 2]>,
    next_connection: u64,
    clients: BTreeMap<ClientSocket, u64>,
    sockets: BTreeMap<Place, Slab<(u64, usize)>>,
    listening: BTreeMap<(usize, u16), Listening>,
    /// Ports of processes that have gone, with the time until which they stay taken.
    lingering: BTreeMap<(usize, u16), Instant>,
    cut_until: BTreeMap<usize, Instant>,
    paused_until: BTreeMap<usize, Instant>,
    delayed_until: BTreeMap<Route, Instant>,
    /// By the node that connects and the node that listens.
    rejected_until: BTreeMap<[Option<usize>; 2], Instant>,
    told: VecDeque<(Listener, Told)>,
}

impl Network {
    pub(crate) fn new(faults: NetworkFaults, random: Random) -> Self {
        Self {
            faults,
            random,
            arrivals: Queue::default(),
            connections: BTreeMap::new(),
            next_connection: 0,
            clients: BTreeMap::new(),
            sockets: BTreeMap::new(),
            listening: BTreeMap::new(),
            lingering: BTreeMap::new(),
            cut_until: BTreeMap::new(),
            paused_until: BTreeMap::new(),
            delayed_until: BTreeMap::new(),
            rejected_until: BTreeMap::new(),
            told: VecDeque::new(),
        }
    }

    /// The address of a node.
    pub(crate) fn node_ip(node: usize) -> IpAddr {
        let last = u8::try_from(node + 1).expect("a simulated cluster has fewer than 255 nodes");
        IpAddr::V4(Ipv4Addr::new(10, 0, 0, last))
    }

    fn node_at(ip: IpAddr) -> Option<usize> {
        match ip {
            IpAddr::V4(ip) => match ip.octets() {
                [10, 0, 0, last] => usize::from(last).checked_sub(1),
                _ => None,
            },
            IpAddr::V6(_) => None,
        }
    }

    /// When something arrives next.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.arrivals.next_at()
    }

    /// What was told since the last call, in order.
    pub(crate) fn told(&mut self) -> Option<(Listener, Told)> {
        self.told.pop_front()
    }

    /// Lets the next thing arrive.
    pub(crate) fn arrive(&mut self, disks: &mut impl Disks) {
        let Some((now, arrival)) = self.arrivals.take() else { return };
        match arrival {
            Arrival::Knock { connection, to } => self.knock(now, connection, to),
            Arrival::Refusal { connection } => self.refuse(connection),
            Arrival::Welcome { connection } => self.welcome(now, connection),
            Arrival::HandedOver { connection, to, listener } => {
                self.open(now, connection, to, |socket, peer| Told::Opened {
                    socket,
                    listener,
                    peer,
                });
            }
            Arrival::Moved { connection, to, state } => {
                self.open(now, connection, to, |it, _| Told::Moved { socket: Some(it), state });
            }
            Arrival::Bytes { connection, side, mut bytes, pages } => {
                if let Some(pages) = pages {
                    bytes = disks.of(pages.node).deliver(pages, bytes);
                }
                if let Some(receiver) = self.side(connection, side) {
                    receiver.arrived.push_back(bytes);
                    self.hand_up(now, connection, side);
                }
            }
            Arrival::End { connection, side, reason } => {
                if let Some(receiver) = self.side(connection, side) {
                    if matches!(reason, CloseReason::Failed(_)) && receiver.paused {
                        // A reset does not wait until the bytes before it are read.
                        receiver.paused = false;
                        receiver.arrived.clear();
                    }
                    receiver.ended.get_or_insert(reason);
                    self.hand_up(now, connection, side);
                }
            }
            Arrival::Pump { connection, side } => self.pump(now, connection, side, disks),
        }
    }

    // What machines ask for.

    pub(crate) fn listen(
        &mut self,
        now: Instant,
        place: Place,
        token: Token,
        address: SocketAddr,
    ) -> IoResult<SocketAddr> {
        self.lingering.retain(|_, until| *until > now);
        let taken = |port: u16| {
            let at = (place.node, port);
            self.listening.contains_key(&at) || self.lingering.contains_key(&at)
        };
        let port = match address.port() {
            0 => (EPHEMERAL_PORT_MIN..).find(|&port| !taken(port)).expect("ports are left"),
            port if taken(port) => {
                return Err(IoError {
                    kind: IoErrorKind::AddressInUse,
                    action: "listen on",
                    subject: address.to_string(),
                    cause: "Address already in use".to_owned(),
                });
            }
            port => port,
        };
        self.listening.insert((place.node, port), Listening { place, token });
        Ok(SocketAddr::new(address.ip(), port))
    }

    pub(crate) fn stop_listening(&mut self, place: Place, token: Token) {
        self.listening.retain(|_, listening| listening.place != place || listening.token != token);
    }

    pub(crate) fn resolve(&mut self, place: Place, token: Token, name: &HostPort) {
        let told = Told::Resolved { token, result: Err(unknown_host(name)) };
        self.told.push_back((Listener::Shard(place), told));
    }

    /// Hosts have no names in this world: nobody is found by one.
    pub(crate) fn connect(&mut self, now: Instant, place: Place, token: Token, to: &HostPort) {
        let Ok(ip) = to.host.parse() else {
            let told = Told::Connected { token, result: Err(unknown_host(to)) };
            return self.told.push_back((Listener::Shard(place), told));
        };
        let to = SocketAddr::new(ip, to.port);
        let port = 10_000 + (self.next_connection % 50_000) as u16;
        let from = SocketAddr::new(Self::node_ip(place.node), port);
        self.knock_at(now, Owner::Connecting { place, token }, from, to);
    }

    pub(crate) fn hand_over(
        &mut self,
        now: Instant,
        place: Place,
        socket: SocketId,
        to: Place,
        listener: u16,
    ) {
        let Some((connection, side)) = self.end_of(place, socket) else { return };
        let Some(end) = self.side(connection, side) else { return };
        assert!(
            matches!(end.owner, Owner::Accepted { .. }),
            "{place:?} hands over socket {socket:?}, which it did not just accept"
        );
        end.owner = Owner::BetweenShards { node: place.node };
        self.forget_socket(place, socket);
        let at = self.faults.latency.after(now, &mut self.random);
        self.arrivals.put(at, Arrival::HandedOver { connection, to, listener });
    }

    pub(crate) fn move_socket(
        &mut self,
        now: Instant,
        place: Place,
        socket: SocketId,
        to: Place,
        state: Box<dyn Any + Send>,
    ) {
        let Some((connection, side)) = self.end_of(place, socket) else {
            return self.told.push_back((Listener::Shard(to), Told::Moved { socket: None, state }));
        };
        let end = self.side(connection, side).expect("an open socket has a connection");
        assert!(side == 1 && end.outgoing.is_empty(), "{place:?} moves {socket:?}, which is busy");
        end.owner = Owner::BetweenShards { node: place.node };
        (end.paused, end.read_is_due) = (false, false);
        self.forget_socket(place, socket);
        let at = self.faults.latency.after(now, &mut self.random);
        self.arrivals.put(at, Arrival::Moved { connection, to, state });
    }

    pub(crate) fn send(
        &mut self,
        now: Instant,
        place: Place,
        socket: SocketId,
        parts: Vec<Part>,
        requested: Mark,
    ) {
        let Some((connection, side)) = self.end_of(place, socket) else { return };
        self.queue_parts(now, connection, side, parts, requested);
    }

    /// Takes up to `bytes_max` out of the buffer of a readable socket.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        place: Place,
        socket: SocketId,
        bytes_max: usize,
    ) -> Option<Bytes> {
        let (connection, side) = self.end_of(place, socket)?;
        let end = self.side(connection, side)?;
        end.read_is_due = false;
        if end.paused {
            return None;
        }
        let mut bytes = Vec::new();
        while bytes.len() < bytes_max
            && let Some(mut piece) = end.arrived.pop_front()
        {
            bytes.extend_from_slice(&piece.split_to(piece.len().min(bytes_max - bytes.len())));
            if !piece.is_empty() {
                end.arrived.push_front(piece);
            }
        }
        self.side(connection, 1 - side)?.under_way_bytes -= bytes.len();
        self.pump_soon(now, connection, 1 - side);
        self.hand_up(now, connection, side);
        (!bytes.is_empty()).then(|| bytes.into())
    }

    pub(crate) fn close(&mut self, now: Instant, place: Place, socket: SocketId, flush: bool) {
        let Some((connection, side)) = self.end_of(place, socket) else { return };
        self.end_side(now, connection, side, Ending::Whole, flush);
    }

    pub(crate) fn set_paused(
        &mut self,
        now: Instant,
        place: Place,
        socket: SocketId,
        paused: bool,
    ) {
        let Some((connection, side)) = self.end_of(place, socket) else { return };
        self.set_side_paused(now, connection, side, paused);
    }

    // What clients ask for.

    pub(crate) fn client_connect(&mut self, now: Instant, to: SocketAddr) -> ClientSocket {
        let client = ClientSocket(self.next_connection);
        let port = 10_000 + (self.next_connection % 50_000) as u16;
        let from = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1)), port);
        let connection = self.knock_at(now, Owner::Client(client), from, to);
        self.clients.insert(client, connection);
        client
    }

    pub(crate) fn client_send(&mut self, now: Instant, client: ClientSocket, bytes: Bytes) {
        if let Some(&connection) = self.clients.get(&client) {
            self.queue_parts(now, connection, 0, vec![Part::Bytes(bytes)], Mark::default());
        }
    }

    pub(crate) fn client_close(&mut self, now: Instant, client: ClientSocket, flush: bool) {
        if let Some(&connection) = self.clients.get(&client) {
            self.end_side(now, connection, 0, Ending::Whole, flush);
        }
    }

    pub(crate) fn client_half_close(&mut self, now: Instant, client: ClientSocket) {
        if let Some(&connection) = self.clients.get(&client) {
            self.end_side(now, connection, 0, Ending::Half, true);
        }
    }

    pub(crate) fn client_reset(&mut self, client: ClientSocket) {
        if let Some(&connection) = self.clients.get(&client) {
            self.reset(connection);
        }
    }

    pub(crate) fn client_set_paused(&mut self, now: Instant, client: ClientSocket, paused: bool) {
        if let Some(&connection) = self.clients.get(&client) {
            self.set_side_paused(now, connection, 0, paused);
        }
    }

    // What befalls a node.

    /// Nothing travels to or from a node until then; what is sent waits.
    pub(crate) fn cut(&mut self, node: usize, until: Instant) {
        self.cut_until.insert(node, until);
    }

    /// Resets the connections from one node to another, and refuses new ones until then.
    pub(crate) fn reject(&mut self, nodes: [usize; 2], until: Instant) {
        let nodes = nodes.map(Some);
        self.rejected_until.insert(nodes, until);
        let mut connections: Vec<u64> = self.connections.keys().copied().collect();
        connections.retain(|connection| self.nodes_of(*connection) == nodes);
        connections.into_iter().for_each(|connection| self.reset(connection));
    }

    fn nodes_of(&self, connection: u64) -> [Option<usize>; 2] {
        [0, 1].map(|side| Self::node_at(self.connections.get(&connection)?[side].address.ip()))
    }

    /// The process of a node neither reads nor writes its sockets until then.
    pub(crate) fn pause(&mut self, node: usize, until: Instant) {
        let paused_until = self.paused_until.entry(node).or_default();
        *paused_until = until.max(*paused_until);
    }

    /// When the process of a node resumes, if it is paused.
    pub(crate) fn resumes_at(&self, now: Instant, node: usize) -> Option<Instant> {
        self.paused_until.get(&node).copied().filter(|until| *until > now)
    }

    /// What is sent on a route from now on arrives no earlier than `until`.
    pub(crate) fn delay_route(&mut self, route: Route, until: Instant) {
        self.delayed_until.insert(route, until);
    }

    /// The same for one direction of one random connection between two nodes.
    pub(crate) fn delay_connection(&mut self, until: Instant) {
        let connections = self.connections.values_mut();
        let internal = connections.filter(|sides| sides.iter().all(|it| it.owner.node().is_some()));
        let mut sides: Vec<&mut Side> = internal.flatten().collect();
        if !sides.is_empty() {
            let side = sides.swap_remove(self.random.below(sides.len() as u64) as usize);
            side.last_arrival = side.last_arrival.max(until);
        }
    }

    /// A machine has stopped: its sockets are closed, once what it sent has left.
    pub(crate) fn shard_is_gone(&mut self, now: Instant, place: Place) {
        self.listening.retain(|_, listening| listening.place != place);
        let Some(slab) = self.sockets.remove(&place) else { return };
        let ends: Vec<(u64, usize)> = slab.iter().map(|(_, &end)| end).collect();
        for (connection, side) in ends {
            self.end_side(now, connection, side, Ending::Whole, true);
        }
    }

    /// The node is gone: everyone connected to it learns of it behind the bytes under way.
    pub(crate) fn node_is_gone(&mut self, now: Instant, node: usize) {
        self.listening.retain(|&(at, port), _| {
            if at == node {
                let linger = self.faults.linger.draw(&mut self.random);
                self.lingering.insert((at, port), now + linger);
            }
            at != node
        });
        self.paused_until.remove(&node);
        self.sockets.retain(|place, _| place.node != node);
        let touched: Vec<(u64, usize)> = self
            .connections
            .iter()
            .flat_map(|(&connection, sides)| [(connection, 0, sides), (connection, 1, sides)])
            .filter(|(_, side, sides)| sides[*side].owner.node() == Some(node))
            .map(|(connection, side, _)| (connection, side))
            .collect();
        for (connection, side) in touched {
            if let Some(end) = self.side(connection, side) {
                end.owner = Owner::Gone;
                end.outgoing.clear();
            }
            self.end_other_side(now, connection, side, CloseReason::Failed(broken()));
            self.drop_if_gone(connection);
        }
    }

    // The connections themselves.

    fn knock_at(&mut self, now: Instant, owner: Owner, from: SocketAddr, to: SocketAddr) -> u64 {
        let connection = self.next_connection;
        self.next_connection += 1;
        self.connections.insert(connection, [Side::new(owner, from), Side::new(Owner::Gone, to)]);
        let at = self.arrival_time(now, connection, Self::node_at(to.ip()));
        self.arrivals.put(at, Arrival::Knock { connection, to });
        connection
    }

    fn knock(&mut self, now: Instant, connection: u64, to: SocketAddr) {
        let rejected_until = self.rejected_until.get(&self.nodes_of(connection));
        let listening = Self::node_at(to.ip())
            .filter(|_| rejected_until.is_none_or(|until| *until <= now))
            .and_then(|node| self.listening.get(&(node, to.port())))
            .map(|listening| (listening.place, listening.token));
        let back_at = self.faults.latency.after(now, &mut self.random);
        let Some((place, token)) = listening else {
            self.arrivals.put(back_at, Arrival::Refusal { connection });
            return;
        };
        let Some(peer) = self.side(connection, 0).map(|side| side.address) else { return };
        let socket = self.new_socket(place, connection, 1);
        if let Some(end) = self.side(connection, 1) {
            end.owner = Owner::Accepted { place, socket };
        }
        self.told.push_back((Listener::Shard(place), Told::Accepted { token, socket, peer }));
        self.arrivals.put(back_at, Arrival::Welcome { connection });
    }

    fn refuse(&mut self, connection: u64) {
        let Some([connector, _]) = self.connections.remove(&connection) else { return };
        match connector.owner {
            Owner::Connecting { place, token } => {
                let told = Told::Connected { token, result: Err(refused()) };
                self.told.push_back((Listener::Shard(place), told));
            }
            Owner::Client(client) => {
                self.clients.remove(&client);
                let told = Told::Closed { socket: None, reason: CloseReason::Failed(broken()) };
                self.told.push_back((Listener::Client(client), told));
            }
            _ => {}
        }
    }

    fn welcome(&mut self, now: Instant, connection: u64) {
        let Some(owner) = self.side(connection, 0).map(|side| side.owner) else { return };
        match owner {
            Owner::Client(client) => {
                self.told.push_back((Listener::Client(client), Told::ClientConnected));
            }
            Owner::Connecting { place, token } => {
                let socket = self.new_socket(place, connection, 0);
                if let Some(end) = self.side(connection, 0) {
                    end.owner = Owner::Shard { place, socket };
                }
                let told = Told::Connected { token, result: Ok(socket) };
                self.told.push_back((Listener::Shard(place), told));
                self.hand_up(now, connection, 0);
            }
            _ => {}
        }
    }

    fn open(
        &mut self,
        now: Instant,
        connection: u64,
        to: Place,
        event: impl FnOnce(SocketId, SocketAddr) -> Told,
    ) {
        let Some(end) = self.side(connection, 1) else { return };
        if !matches!(end.owner, Owner::BetweenShards { .. }) {
            return;
        }
        let socket = self.new_socket(to, connection, 1);
        let Some([connector, end]) = self.connections.get_mut(&connection) else { return };
        end.owner = Owner::Shard { place: to, socket };
        let told = event(socket, connector.address);
        self.told.push_back((Listener::Shard(to), told));
        self.hand_up(now, connection, 1);
    }

    fn queue_parts(
        &mut self,
        now: Instant,
        connection: u64,
        side: usize,
        parts: Vec<Part>,
        requested: Mark,
    ) {
        let Some(end) = self.side(connection, side) else { return };
        if end.owner == Owner::Gone || end.when_sent.is_some() {
            return;
        }
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        end.outgoing.extend(parts.map(|part| (part, requested)));
        self.pump_soon(now, connection, side);
    }

    fn pump_soon(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        if !end.pump_is_due && !end.outgoing.is_empty() {
            end.pump_is_due = true;
            self.arrivals.put(now, Arrival::Pump { connection, side });
        }
    }

    /// The kernel takes one piece of what a side sends, if there is room between the two ends.
    fn pump(&mut self, now: Instant, connection: u64, side: usize, disks: &mut impl Disks) {
        if let Some(at) = self.owner_resumes_at(now, connection, side) {
            return self.arrivals.put(at, Arrival::Pump { connection, side });
        }
        let window_bytes = self.faults.window_bytes;
        let Some(end) = self.side(connection, side) else { return };
        end.pump_is_due = false;
        let room = window_bytes.saturating_sub(end.under_way_bytes);
        if room == 0 || end.outgoing.is_empty() || end.owner == Owner::Gone {
            return;
        }
        if strikes(self.faults.resets_per_million, &mut self.random) {
            self.reset(connection);
            return;
        }
        // Small pieces now and then: a large stream in nothing else would take all the time.
        let is_small = self.random.chance(SMALL_PIECES_PERCENT);
        let bytes_max = if is_small { self.faults.piece_bytes_max } else { PIECE_BYTES_MAX };
        let piece_bytes = 1 + self.random.below(bytes_max) as usize;
        let piece = self.take_piece(connection, side, piece_bytes.min(room), disks);
        let Some((bytes, pages)) = piece else {
            // The file that was to be sent is shorter than the machine said: the connection
            // cannot go on, as with a real sendfile.
            self.reset(connection);
            return;
        };
        let length = bytes.len();
        let mut at = self.arrival_time(now, connection, None);
        at = at.max(self.route_opens_at(connection, side).unwrap_or(at));
        if strikes(self.faults.stalls_per_million, &mut self.random) {
            at = self.faults.stall.after(at, &mut self.random);
        }
        let Some(end) = self.side(connection, side) else { return };
        end.under_way_bytes += length;
        at = at.max(end.last_arrival);
        end.last_arrival = at;
        let owner = end.owner;
        let (all_sent, ending) = (end.outgoing.is_empty(), end.when_sent);
        self.arrivals.put(at, Arrival::Bytes { connection, side: 1 - side, bytes, pages });
        if let Owner::Shard { place, socket } = owner {
            let told = Told::Sent { socket, bytes: length as u64 };
            self.told.push_back((Listener::Shard(place), told));
        }
        if !all_sent {
            let soon = now + base::Duration::from_nanos(100 + self.random.below(2_000));
            if let Some(end) = self.side(connection, side) {
                end.pump_is_due = true;
            }
            self.arrivals.put(soon, Arrival::Pump { connection, side });
        } else if let Some(ending) = ending {
            self.end_side(now, connection, side, ending, false);
        }
    }

    fn take_piece(
        &mut self,
        connection: u64,
        side: usize,
        bytes_max: usize,
        disks: &mut impl Disks,
    ) -> Option<(Bytes, Option<Pages>)> {
        let end = self.side(connection, side)?;
        let node = end.owner.node();
        let (part, requested) = end.outgoing.pop_front()?;
        match part {
            Part::Bytes(mut bytes) => {
                let piece = bytes.split_to(bytes_max.min(bytes.len()));
                if !bytes.is_empty() {
                    end.outgoing.push_front((Part::Bytes(bytes), requested));
                }
                Some((piece, None))
            }
            Part::File(mut slice) => {
                let length = bytes_max.min(slice.length as usize);
                let first = FileSlice { length: length as u32, ..slice.clone() };
                let (inode, piece) = disks.of(node?).read_slice(&first)?;
                let pages = Pages { node: node?, inode, position: slice.position, requested };
                slice.position += length as u64;
                slice.length -= length as u32;
                if slice.length > 0 {
                    end.outgoing.push_front((Part::File(slice), requested));
                }
                (piece.len() == length).then_some((piece, Some(pages)))
            }
        }
    }

    /// Gives a side what arrived for it, if it reads.
    fn hand_up(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        let (listener, socket) = match end.owner {
            Owner::Client(client) => (Listener::Client(client), None),
            Owner::Shard { place, socket } => (Listener::Shard(place), Some(socket)),
            Owner::Gone => return self.discard_unread(now, connection, side),
            _ => return,
        };
        if end.paused {
            return;
        }
        if let Some(socket) = socket
            && !end.arrived.is_empty()
        {
            if !std::mem::replace(&mut end.read_is_due, true) {
                self.told.push_back((listener, Told::Readable { socket }));
            }
            return;
        }
        let arrived = std::mem::take(&mut end.arrived);
        let ended = end.ended.clone();
        if ended.is_some() {
            end.owner = Owner::Gone;
            end.outgoing.clear();
        }
        let read: usize = arrived.iter().map(Bytes::len).sum();
        for bytes in arrived {
            self.told.push_back((listener, Told::ClientReceived { bytes }));
        }
        if let Some(sender) = self.side(connection, 1 - side) {
            sender.under_way_bytes -= read;
        }
        self.pump_soon(now, connection, 1 - side);
        if let Some(reason) = ended {
            self.told.push_back((listener, Told::Closed { socket, reason }));
            self.forget(listener, socket);
            self.end_other_side(now, connection, side, CloseReason::PeerClosed);
            self.drop_if_gone(connection);
        }
    }

    fn set_side_paused(&mut self, now: Instant, connection: u64, side: usize, paused: bool) {
        if let Some(end) = self.side(connection, side) {
            end.paused = paused;
            if !paused {
                self.hand_up(now, connection, side);
            }
        }
    }

    /// A side ends, at once or when everything it sends has left.
    fn end_side(
        &mut self,
        now: Instant,
        connection: u64,
        side: usize,
        ending: Ending,
        flush: bool,
    ) {
        let Some(end) = self.side(connection, side) else { return };
        if flush && !end.outgoing.is_empty() {
            end.when_sent = Some(ending);
            return;
        }
        match ending {
            Ending::Whole => self.close_side(now, connection, side),
            Ending::Half => self.end_other_side(now, connection, side, CloseReason::PeerClosed),
        }
    }

    /// The owner of a side closes it.
    fn close_side(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        let owner = std::mem::replace(&mut end.owner, Owner::Gone);
        end.outgoing.clear();
        self.discard_unread(now, connection, side);
        match owner {
            Owner::Shard { place, socket } => {
                let told = Told::Closed { socket: Some(socket), reason: CloseReason::Asked };
                self.told.push_back((Listener::Shard(place), told));
                self.forget_socket(place, socket);
            }
            Owner::Accepted { place, socket } => self.forget_socket(place, socket),
            Owner::Client(client) => {
                self.clients.remove(&client);
            }
            _ => {}
        }
        self.end_other_side(now, connection, side, CloseReason::PeerClosed);
        self.drop_if_gone(connection);
    }

    /// A closed socket answers unread responses with a reset, so that their sender does not wait
    /// for buffer space forever.
    fn discard_unread(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        if !std::mem::take(&mut end.arrived).is_empty() && side == 0 {
            self.end_other_side(now, connection, side, CloseReason::Failed(broken()));
        }
    }

    /// Lets the other side learn, behind all bytes, that this one is gone.
    fn end_other_side(&mut self, now: Instant, connection: u64, side: usize, reason: CloseReason) {
        let at = self.arrival_time(now, connection, None);
        let Some(end) = self.side(connection, side) else { return };
        let at = at.max(end.last_arrival);
        end.last_arrival = at;
        self.arrivals.put(at, Arrival::End { connection, side: 1 - side, reason });
    }

    /// The connection breaks, and what is under way is lost.
    fn reset(&mut self, connection: u64) {
        let Some(sides) = self.connections.remove(&connection) else { return };
        for side in sides {
            let reason = CloseReason::Failed(broken());
            match side.owner {
                Owner::Client(client) => {
                    self.clients.remove(&client);
                    let told = Told::Closed { socket: None, reason };
                    self.told.push_back((Listener::Client(client), told));
                }
                Owner::Shard { place, socket } => {
                    let told = Told::Closed { socket: Some(socket), reason };
                    self.told.push_back((Listener::Shard(place), told));
                    self.forget_socket(place, socket);
                }
                Owner::Accepted { place, socket } => self.forget_socket(place, socket),
                Owner::Connecting { place, token } => {
                    let told = Told::Connected { token, result: Err(broken()) };
                    self.told.push_back((Listener::Shard(place), told));
                }
                Owner::BetweenShards { .. } | Owner::Gone => {}
            }
        }
    }

    fn drop_if_gone(&mut self, connection: u64) {
        let gone = |sides: &[Side; 2]| sides.iter().all(|side| side.owner == Owner::Gone);
        if self.connections.get(&connection).is_some_and(gone) {
            self.connections.remove(&connection);
        }
    }

    fn arrival_time(&mut self, now: Instant, connection: u64, to: Option<usize>) -> Instant {
        let at = self.faults.latency.after(now, &mut self.random);
        let sides = self.connections.get(&connection);
        let nodes = sides.into_iter().flatten().filter_map(|side| side.owner.node()).chain(to);
        nodes.filter_map(|node| self.cut_until.get(&node)).fold(at, |at, &until| at.max(until))
    }

    fn owner_resumes_at(&self, now: Instant, connection: u64, side: usize) -> Option<Instant> {
        self.resumes_at(now, self.connections.get(&connection)?[side].owner.node()?)
    }

    fn route_opens_at(&self, connection: u64, side: usize) -> Option<Instant> {
        let [client, server] = self.connections.get(&connection)?;
        let route = Route {
            client: Self::node_at(client.address.ip())?,
            server: Self::node_at(server.address.ip())?,
            port: server.address.port(),
            direction: [Direction::Requests, Direction::Responses][side],
        };
        self.delayed_until.get(&route).copied()
    }

    fn side(&mut self, connection: u64, side: usize) -> Option<&mut Side> {
        self.connections.get_mut(&connection).map(|sides| &mut sides[side])
    }

    fn end_of(&self, place: Place, socket: SocketId) -> Option<(u64, usize)> {
        self.sockets.get(&place)?.get(socket.0).copied()
    }

    fn new_socket(&mut self, place: Place, connection: u64, side: usize) -> SocketId {
        let slab = self.sockets.entry(place).or_insert_with(|| Slab::new(SOCKETS_PER_SHARD_MAX));
        SocketId(slab.insert((connection, side)).expect("a simulation has fewer sockets"))
    }

    fn forget(&mut self, listener: Listener, socket: Option<SocketId>) {
        match (listener, socket) {
            (Listener::Shard(place), Some(socket)) => self.forget_socket(place, socket),
            (Listener::Client(client), _) => {
                self.clients.remove(&client);
            }
            (Listener::Shard(_), None) => {}
        }
    }

    fn forget_socket(&mut self, place: Place, socket: SocketId) {
        if let Some(slab) = self.sockets.get_mut(&place) {
            slab.remove(socket.0);
        }
    }
}

fn broken() -> IoError {
    failure(IoErrorKind::Connection, "Connection reset by peer")
}

fn refused() -> IoError {
    failure(IoErrorKind::Refused, "Connection refused")
}

fn unknown_host(host: &HostPort) -> IoError {
    failure(IoErrorKind::NotFound, &format!("{host} has no address"))
}

fn failure(kind: IoErrorKind, cause: &str) -> IoError {
    IoError { kind, action: "talk to", subject: "the peer".to_owned(), cause: cause.to_owned() }
}
