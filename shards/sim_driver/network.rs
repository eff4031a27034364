//! Simulated TCP: listeners, and flow-controlled streams with fragmentation, delays and resets.
//!
//! Side 0 of a connection connected, and side 1 accepted. [`Network::pop_event`] returns the events
//! for both.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base::{HostPort, Instant, Random, ShardId, Slab, Token};
use bytes::Bytes;
use io_api::{CloseReason, FileSlice, IoError, IoErrorKind, IoResult, Part, SocketId};

use crate::fault::{NetworkFaults, occurs};
use crate::links::Links;
use crate::queue::Queue;
use crate::sendfile::{Mark, Pages};
use crate::storage::Storage;

const SOCKETS_PER_SHARD_MAX: usize = 1 << 20;
/// The first port assigned to a listener that binds port 0.
const EPHEMERAL_PORT_MIN: u16 = 40_000;

/// The share of packets that [`NetworkFaults::small_packet_bytes_max`] limits.
const SMALL_PACKETS_PERCENT: u64 = 40;
/// The size limit of the other packets.
const PACKET_BYTES_MAX: u64 = 128 * 1024;

/// A client's connection. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientSocket(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShardAddr {
    pub(crate) node: usize,
    pub(crate) shard: ShardId,
}

/// The recipient of a [`NetEvent`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Recipient {
    Client(ClientSocket),
    Shard(ShardAddr),
}

#[derive(Debug)]
pub(crate) enum NetEvent {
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
    Syn { connection: u64, to: SocketAddr },
    Refused { connection: u64 },
    SynAck { connection: u64 },
    HandedOver { connection: u64, to: ShardAddr, listener: u16 },
    Moved { connection: u64, to: ShardAddr, state: Box<dyn Any + Send> },
    Bytes { connection: u64, side: usize, bytes: Bytes, pages: Option<Pages> },
    End { connection: u64, side: usize, reason: CloseReason },
    Transmit { connection: u64, side: usize },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    /// A client of the caller.
    Client(ClientSocket),
    /// A shard whose connect is in progress.
    Connecting { shard: ShardAddr, token: Token },
    /// A shard that has accepted the socket and not yet handed it over.
    Accepted { shard: ShardAddr, socket: SocketId },
    /// The socket is moving to another shard.
    BetweenShards { node: usize },
    /// The shard that reads the socket.
    Shard { shard: ShardAddr, socket: SocketId },
    /// This side is closed.
    Closed,
}

impl Owner {
    fn node(self) -> Option<usize> {
        match self {
            Owner::Connecting { shard, .. }
            | Owner::Accepted { shard, .. }
            | Owner::Shard { shard, .. } => Some(shard.node),
            Owner::BetweenShards { node } => Some(node),
            Owner::Client(_) | Owner::Closed => None,
        }
    }
}

/// The directions to shut down, as in shutdown(2).
#[derive(Clone, Copy, Debug, PartialEq)]
enum Shutdown {
    Write,
    Both,
}

#[derive(Debug)]
struct Side {
    owner: Owner,
    address: SocketAddr,
    /// The send queue, before the kernel's socket buffer.
    outgoing: VecDeque<(Part, Mark)>,
    pending_shutdown: Option<Shutdown>,
    transmit_is_due: bool,
    /// Bytes that this side has transmitted and the peer has not read.
    in_flight_bytes: usize,
    /// The arrival time of the last transmitted packet. Later ones must not overtake it.
    last_arrival: Instant,
    paused: bool,
    /// Whether a `Readable` event is outstanding.
    read_is_due: bool,
    /// The receive buffer.
    received: VecDeque<Bytes>,
    /// A FIN or RST from the peer, which is reported once the receive buffer is empty.
    peer_close: Option<CloseReason>,
}

impl Side {
    fn new(owner: Owner, address: SocketAddr) -> Self {
        Self {
            owner,
            address,
            outgoing: VecDeque::new(),
            pending_shutdown: None,
            transmit_is_due: false,
            in_flight_bytes: 0,
            last_arrival: Instant::ZERO,
            paused: false,
            read_is_due: false,
            received: VecDeque::new(),
            peer_close: None,
        }
    }
}

#[derive(Debug)]
struct Listening {
    shard: ShardAddr,
    token: Token,
}

#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) faults: NetworkFaults,
    /// The address from which clients connect.
    pub(crate) client_ip: IpAddr,
    random: Random,
    arrivals: Queue<Arrival>,
    connections: BTreeMap<u64, [Side; 2]>,
    next_connection: u64,
    clients: BTreeMap<ClientSocket, u64>,
    sockets: BTreeMap<ShardAddr, Slab<(u64, usize)>>,
    listening: BTreeMap<(usize, u16), Listening>,
    /// The ports of exited processes, and until when each stays bound.
    lingering: BTreeMap<(usize, u16), Instant>,
    pub(crate) links: Links,
    paused_until: BTreeMap<usize, Instant>,
    delayed_until: BTreeMap<Route, Instant>,
    /// By the node that connects and the node that listens.
    rejected_until: BTreeMap<[Option<usize>; 2], Instant>,
    events: VecDeque<(Recipient, NetEvent)>,
}

impl Network {
    pub(crate) fn new(faults: NetworkFaults, random: Random) -> Self {
        Self {
            faults,
            random,
            arrivals: Queue::default(),
            connections: BTreeMap::new(),
            client_ip: IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1)),
            next_connection: 0,
            clients: BTreeMap::new(),
            sockets: BTreeMap::new(),
            listening: BTreeMap::new(),
            lingering: BTreeMap::new(),
            links: Links::default(),
            paused_until: BTreeMap::new(),
            delayed_until: BTreeMap::new(),
            rejected_until: BTreeMap::new(),
            events: VecDeque::new(),
        }
    }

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

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.arrivals.next_at()
    }

    pub(crate) fn pop_event(&mut self) -> Option<(Recipient, NetEvent)> {
        self.events.pop_front()
    }

    /// Processes the earliest scheduled arrival.
    pub(crate) fn advance(&mut self, disks: &mut impl Disks) {
        let Some((now, arrival)) = self.arrivals.pop() else { return };
        match arrival {
            Arrival::Syn { connection, to } => self.on_syn(now, connection, to),
            Arrival::Refused { connection } => self.on_refused(connection),
            Arrival::SynAck { connection } => self.on_syn_ack(now, connection),
            Arrival::HandedOver { connection, to, listener } => {
                self.open(now, connection, to, |socket, peer| NetEvent::Opened {
                    socket,
                    listener,
                    peer,
                });
            }
            Arrival::Moved { connection, to, state } => {
                self.open(now, connection, to, |it, _| NetEvent::Moved { socket: Some(it), state });
            }
            Arrival::Bytes { connection, side, mut bytes, pages } => {
                if let Some(pages) = pages {
                    bytes = disks.of(pages.node).deliver(pages, bytes);
                }
                if let Some(receiver) = self.side(connection, side) {
                    receiver.received.push_back(bytes);
                    self.notify_owner(now, connection, side);
                }
            }
            Arrival::End { connection, side, reason } => {
                if let Some(receiver) = self.side(connection, side) {
                    if matches!(reason, CloseReason::Failed(_)) && receiver.paused {
                        // A reset does not wait until the bytes before it are read.
                        receiver.paused = false;
                        receiver.received.clear();
                    }
                    receiver.peer_close.get_or_insert(reason);
                    self.notify_owner(now, connection, side);
                }
            }
            Arrival::Transmit { connection, side } => self.transmit(now, connection, side, disks),
        }
    }

    // Socket effects of shards.

    pub(crate) fn listen(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        token: Token,
        address: SocketAddr,
    ) -> IoResult<SocketAddr> {
        self.lingering.retain(|_, until| *until > now);
        let taken = |port: u16| {
            let at = (shard.node, port);
            self.listening.contains_key(&at) || self.lingering.contains_key(&at)
        };
        let port = match address.port() {
            0 => (EPHEMERAL_PORT_MIN..).find(|&port| !taken(port)).expect("a port is free"),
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
        self.listening.insert((shard.node, port), Listening { shard, token });
        Ok(SocketAddr::new(address.ip(), port))
    }

    pub(crate) fn stop_listening(&mut self, shard: ShardAddr, token: Token) {
        self.listening.retain(|_, listening| listening.shard != shard || listening.token != token);
    }

    pub(crate) fn resolve(&mut self, shard: ShardAddr, token: Token, name: &HostPort) {
        self.emit(shard, NetEvent::Resolved { token, result: Err(unknown_host(name)) });
    }

    /// There is no DNS, so only IP addresses can be reached.
    pub(crate) fn connect(&mut self, now: Instant, shard: ShardAddr, token: Token, to: &HostPort) {
        let Ok(ip) = to.host.parse() else {
            return self.emit(shard, NetEvent::Connected { token, result: Err(unknown_host(to)) });
        };
        let to = SocketAddr::new(ip, to.port);
        let port = 10_000 + (self.next_connection % 50_000) as u16;
        let from = SocketAddr::new(Self::node_ip(shard.node), port);
        self.send_syn(now, Owner::Connecting { shard, token }, from, to);
    }

    pub(crate) fn hand_over(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        socket: SocketId,
        to: ShardAddr,
        listener: u16,
    ) {
        let Some((connection, side)) = self.end_of(shard, socket) else { return };
        let Some(end) = self.side(connection, side) else { return };
        assert!(
            matches!(end.owner, Owner::Accepted { .. }),
            "{shard:?} hands over socket {socket:?}, which it did not just accept"
        );
        end.owner = Owner::BetweenShards { node: shard.node };
        self.release_socket(shard, socket);
        let at = self.faults.latency.after(now, &mut self.random);
        self.arrivals.push(at, Arrival::HandedOver { connection, to, listener });
    }

    pub(crate) fn move_socket(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        socket: SocketId,
        to: ShardAddr,
        state: Box<dyn Any + Send>,
    ) {
        let Some((connection, side)) = self.end_of(shard, socket) else {
            return self.emit(to, NetEvent::Moved { socket: None, state });
        };
        let end = self.side(connection, side).expect("an open socket has a connection");
        assert!(side == 1 && end.outgoing.is_empty(), "{shard:?} moves {socket:?}, which is busy");
        end.owner = Owner::BetweenShards { node: shard.node };
        (end.paused, end.read_is_due) = (false, false);
        self.release_socket(shard, socket);
        let at = self.faults.latency.after(now, &mut self.random);
        self.arrivals.push(at, Arrival::Moved { connection, to, state });
    }

    pub(crate) fn send(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        socket: SocketId,
        parts: Vec<Part>,
        requested: Mark,
    ) {
        let Some((connection, side)) = self.end_of(shard, socket) else { return };
        self.queue_parts(now, connection, side, parts, requested);
    }

    /// Takes up to `bytes_max` out of the buffer of a readable socket.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        socket: SocketId,
        bytes_max: usize,
    ) -> Option<Bytes> {
        let (connection, side) = self.end_of(shard, socket)?;
        let end = self.side(connection, side)?;
        end.read_is_due = false;
        if end.paused {
            return None;
        }
        let mut bytes = Vec::new();
        while bytes.len() < bytes_max
            && let Some(mut packet) = end.received.pop_front()
        {
            bytes.extend_from_slice(&packet.split_to(packet.len().min(bytes_max - bytes.len())));
            if !packet.is_empty() {
                end.received.push_front(packet);
            }
        }
        self.side(connection, 1 - side)?.in_flight_bytes -= bytes.len();
        self.schedule_transmit(now, connection, 1 - side);
        self.notify_owner(now, connection, side);
        (!bytes.is_empty()).then(|| bytes.into())
    }

    pub(crate) fn close(&mut self, now: Instant, shard: ShardAddr, socket: SocketId, flush: bool) {
        let Some((connection, side)) = self.end_of(shard, socket) else { return };
        self.shut_down(now, connection, side, Shutdown::Both, flush);
    }

    /// Sends a FIN on each connection that the shard has accepted or serves.
    pub(crate) fn disconnect_shard(&mut self, now: Instant, shard: ShardAddr) {
        let ends = self.sockets.get(&shard).into_iter().flat_map(Slab::iter).map(|(_, end)| *end);
        for (connection, side) in Vec::from_iter(ends.filter(|(_, side)| *side == 1)) {
            self.shut_down(now, connection, side, Shutdown::Write, false);
        }
    }

    pub(crate) fn set_paused(
        &mut self,
        now: Instant,
        shard: ShardAddr,
        socket: SocketId,
        paused: bool,
    ) {
        let Some((connection, side)) = self.end_of(shard, socket) else { return };
        self.set_side_paused(now, connection, side, paused);
    }

    // Client sockets.

    pub(crate) fn client_connect(&mut self, now: Instant, to: SocketAddr) -> ClientSocket {
        let client = ClientSocket(self.next_connection);
        let port = 10_000 + (self.next_connection % 50_000) as u16;
        let from = SocketAddr::new(self.client_ip, port);
        let connection = self.send_syn(now, Owner::Client(client), from, to);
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
            self.shut_down(now, connection, 0, Shutdown::Both, flush);
        }
    }

    pub(crate) fn client_half_close(&mut self, now: Instant, client: ClientSocket) {
        if let Some(&connection) = self.clients.get(&client) {
            self.shut_down(now, connection, 0, Shutdown::Write, true);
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

    // Faults and exits of nodes.

    /// Delays all packets to and from a node until `until`.
    pub(crate) fn isolate(&mut self, node: usize, until: Instant) {
        self.links.isolated_until.insert(node, until);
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

    /// Packets sent on `route` from now on arrive no earlier than `until`.
    pub(crate) fn delay_route(&mut self, route: Route, until: Instant) {
        self.delayed_until.insert(route, until);
    }

    /// Delays the connections that a node has open to this port of any node.
    pub(crate) fn silence_connections(&mut self, node: usize, port: u16, until: Instant) {
        let all = self.connections.values_mut();
        let own = all.filter(|it| it[0].owner.node() == Some(node) && it[1].address.port() == port);
        own.flatten().for_each(|side| side.last_arrival = side.last_arrival.max(until));
    }

    /// Delays one direction of one random connection between two nodes.
    pub(crate) fn delay_connection(&mut self, until: Instant) {
        let connections = self.connections.values_mut();
        let internal = connections.filter(|sides| sides.iter().all(|it| it.owner.node().is_some()));
        let mut sides: Vec<&mut Side> = internal.flatten().collect();
        if !sides.is_empty() {
            let side = sides.swap_remove(self.random.below(sides.len() as u64) as usize);
            side.last_arrival = side.last_arrival.max(until);
        }
    }

    /// Flushes and closes the sockets of a stopped shard.
    pub(crate) fn on_shard_stopped(&mut self, now: Instant, shard: ShardAddr) {
        self.listening.retain(|_, listening| listening.shard != shard);
        let Some(slab) = self.sockets.remove(&shard) else { return };
        let ends: Vec<(u64, usize)> = slab.iter().map(|(_, &end)| end).collect();
        for (connection, side) in ends {
            self.shut_down(now, connection, side, Shutdown::Both, true);
        }
    }

    /// Resets the connections of an exited process, after the bytes in flight.
    pub(crate) fn on_process_exit(&mut self, now: Instant, node: usize) {
        self.listening.retain(|&(at, port), _| {
            if at == node {
                let linger = self.faults.linger.draw(&mut self.random);
                self.lingering.insert((at, port), now + linger);
            }
            at != node
        });
        self.paused_until.remove(&node);
        self.sockets.retain(|shard, _| shard.node != node);
        let touched: Vec<(u64, usize)> = self
            .connections
            .iter()
            .flat_map(|(&connection, sides)| [(connection, 0, sides), (connection, 1, sides)])
            .filter(|(_, side, sides)| sides[*side].owner.node() == Some(node))
            .map(|(connection, side, _)| (connection, side))
            .collect();
        for (connection, side) in touched {
            if let Some(end) = self.side(connection, side) {
                end.owner = Owner::Closed;
                end.outgoing.clear();
            }
            self.send_close(now, connection, side, CloseReason::Failed(reset_error()));
            self.remove_if_closed(connection);
        }
    }

    // Handshake, transmission and teardown.

    fn send_syn(&mut self, now: Instant, owner: Owner, from: SocketAddr, to: SocketAddr) -> u64 {
        let connection = self.next_connection;
        self.next_connection += 1;
        self.connections.insert(connection, [Side::new(owner, from), Side::new(Owner::Closed, to)]);
        let at = self.arrival_time(now, connection, Self::node_at(to.ip()));
        self.arrivals.push(at, Arrival::Syn { connection, to });
        connection
    }

    fn on_syn(&mut self, now: Instant, connection: u64, to: SocketAddr) {
        let rejected_until = self.rejected_until.get(&self.nodes_of(connection));
        let listening = Self::node_at(to.ip())
            .filter(|_| rejected_until.is_none_or(|until| *until <= now))
            .and_then(|node| self.listening.get(&(node, to.port())))
            .map(|listening| (listening.shard, listening.token));
        let back_at = self.faults.latency.after(now, &mut self.random);
        let Some((shard, token)) = listening else {
            self.arrivals.push(back_at, Arrival::Refused { connection });
            return;
        };
        let Some(peer) = self.side(connection, 0).map(|side| side.address) else { return };
        let socket = self.new_socket(shard, connection, 1);
        if let Some(end) = self.side(connection, 1) {
            end.owner = Owner::Accepted { shard, socket };
        }
        self.emit(shard, NetEvent::Accepted { token, socket, peer });
        self.arrivals.push(back_at, Arrival::SynAck { connection });
    }

    fn on_refused(&mut self, connection: u64) {
        let Some([connector, _]) = self.connections.remove(&connection) else { return };
        match connector.owner {
            Owner::Connecting { shard, token } => {
                self.emit(shard, NetEvent::Connected { token, result: Err(refused_error()) });
            }
            Owner::Client(client) => {
                self.clients.remove(&client);
                let event =
                    NetEvent::Closed { socket: None, reason: CloseReason::Failed(reset_error()) };
                self.events.push_back((Recipient::Client(client), event));
            }
            _ => {}
        }
    }

    fn on_syn_ack(&mut self, now: Instant, connection: u64) {
        let Some(owner) = self.side(connection, 0).map(|side| side.owner) else { return };
        match owner {
            Owner::Client(client) => {
                self.events.push_back((Recipient::Client(client), NetEvent::ClientConnected));
            }
            Owner::Connecting { shard, token } => {
                let socket = self.new_socket(shard, connection, 0);
                if let Some(end) = self.side(connection, 0) {
                    end.owner = Owner::Shard { shard, socket };
                }
                self.emit(shard, NetEvent::Connected { token, result: Ok(socket) });
                self.notify_owner(now, connection, 0);
            }
            _ => {}
        }
    }

    fn open(
        &mut self,
        now: Instant,
        connection: u64,
        to: ShardAddr,
        make_event: impl FnOnce(SocketId, SocketAddr) -> NetEvent,
    ) {
        let Some(end) = self.side(connection, 1) else { return };
        if !matches!(end.owner, Owner::BetweenShards { .. }) {
            return;
        }
        let socket = self.new_socket(to, connection, 1);
        let Some([connector, end]) = self.connections.get_mut(&connection) else { return };
        end.owner = Owner::Shard { shard: to, socket };
        let event = make_event(socket, connector.address);
        self.emit(to, event);
        self.notify_owner(now, connection, 1);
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
        if end.owner == Owner::Closed || end.pending_shutdown.is_some() {
            return;
        }
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        end.outgoing.extend(parts.map(|part| (part, requested)));
        self.schedule_transmit(now, connection, side);
    }

    fn schedule_transmit(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        if !end.transmit_is_due && !end.outgoing.is_empty() {
            end.transmit_is_due = true;
            self.arrivals.push(now, Arrival::Transmit { connection, side });
        }
    }

    /// Transmits one packet from a side's send queue, if the window has room.
    fn transmit(&mut self, now: Instant, connection: u64, side: usize, disks: &mut impl Disks) {
        if let Some(at) = self.owner_resumes_at(now, connection, side) {
            return self.arrivals.push(at, Arrival::Transmit { connection, side });
        }
        let window_bytes = self.faults.window_bytes;
        let Some(end) = self.side(connection, side) else { return };
        end.transmit_is_due = false;
        let room = window_bytes.saturating_sub(end.in_flight_bytes);
        if room == 0 || end.outgoing.is_empty() || end.owner == Owner::Closed {
            return;
        }
        if occurs(self.faults.resets_per_million, &mut self.random) {
            self.reset(connection);
            return;
        }
        // Only some packets are small, or large streams would dominate the run time.
        let is_small = self.random.chance(SMALL_PACKETS_PERCENT);
        let bytes_max =
            if is_small { self.faults.small_packet_bytes_max } else { PACKET_BYTES_MAX };
        let packet_bytes = 1 + self.random.below(bytes_max) as usize;
        let packet = self.take_packet(connection, side, packet_bytes.min(room), disks);
        let Some((bytes, pages)) = packet else {
            // The file is missing or shorter than the slice, which also fails a real sendfile.
            self.reset(connection);
            return;
        };
        let length = bytes.len();
        let mut at = self.arrival_time(now, connection, None);
        at = at.max(self.route_opens_at(connection, side).unwrap_or(at));
        if occurs(self.faults.stalls_per_million, &mut self.random) {
            at = self.faults.stall.after(at, &mut self.random);
        }
        let Some(end) = self.side(connection, side) else { return };
        end.in_flight_bytes += length;
        at = at.max(end.last_arrival);
        end.last_arrival = at;
        let owner = end.owner;
        let (all_sent, shutdown) = (end.outgoing.is_empty(), end.pending_shutdown);
        self.arrivals.push(at, Arrival::Bytes { connection, side: 1 - side, bytes, pages });
        if let Owner::Shard { shard, socket } = owner {
            self.emit(shard, NetEvent::Sent { socket, bytes: length as u64 });
        }
        if !all_sent {
            let soon = now + base::Duration::from_nanos(100 + self.random.below(2_000));
            if let Some(end) = self.side(connection, side) {
                end.transmit_is_due = true;
            }
            self.arrivals.push(soon, Arrival::Transmit { connection, side });
        } else if let Some(shutdown) = shutdown {
            self.shut_down(now, connection, side, shutdown, false);
        }
    }

    fn take_packet(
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
                let packet = bytes.split_to(bytes_max.min(bytes.len()));
                if !bytes.is_empty() {
                    end.outgoing.push_front((Part::Bytes(bytes), requested));
                }
                Some((packet, None))
            }
            Part::File(mut slice) => {
                let length = bytes_max.min(slice.length as usize);
                let first = FileSlice { length: length as u32, ..slice.clone() };
                let read = disks.of(node?).read_slice(&first);
                if read.as_ref().is_none_or(|(_, packet)| packet.len() < length) {
                    slice.file.mark_failed_send();
                }
                let (inode, packet) = read?;
                let pages = Pages { node: node?, inode, position: slice.position, requested };
                slice.position += length as u64;
                slice.length -= length as u32;
                if slice.length > 0 {
                    end.outgoing.push_front((Part::File(slice), requested));
                }
                (packet.len() == length).then_some((packet, Some(pages)))
            }
        }
    }

    /// Reports received data and the end of the stream to a side's owner, unless it is paused.
    fn notify_owner(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        let (recipient, socket) = match end.owner {
            Owner::Client(client) => (Recipient::Client(client), None),
            Owner::Shard { shard, socket } => (Recipient::Shard(shard), Some(socket)),
            Owner::Closed => return self.discard_unread(now, connection, side),
            _ => return,
        };
        if end.paused {
            return;
        }
        if let Some(socket) = socket
            && !end.received.is_empty()
        {
            if !std::mem::replace(&mut end.read_is_due, true) {
                self.events.push_back((recipient, NetEvent::Readable { socket }));
            }
            return;
        }
        let received = std::mem::take(&mut end.received);
        let peer_close = end.peer_close.clone();
        if peer_close.is_some() {
            end.owner = Owner::Closed;
            end.outgoing.clear();
        }
        let read: usize = received.iter().map(Bytes::len).sum();
        for bytes in received {
            self.events.push_back((recipient, NetEvent::ClientReceived { bytes }));
        }
        if let Some(sender) = self.side(connection, 1 - side) {
            sender.in_flight_bytes -= read;
        }
        self.schedule_transmit(now, connection, 1 - side);
        if let Some(reason) = peer_close {
            self.events.push_back((recipient, NetEvent::Closed { socket, reason }));
            self.release(recipient, socket);
            self.send_close(now, connection, side, CloseReason::PeerClosed);
            self.remove_if_closed(connection);
        }
    }

    fn set_side_paused(&mut self, now: Instant, connection: u64, side: usize, paused: bool) {
        if let Some(end) = self.side(connection, side) {
            end.paused = paused;
            if !paused {
                self.notify_owner(now, connection, side);
            }
        }
    }

    /// With `flush`, the shutdown waits until the send queue is empty.
    fn shut_down(
        &mut self,
        now: Instant,
        connection: u64,
        side: usize,
        shutdown: Shutdown,
        flush: bool,
    ) {
        let Some(end) = self.side(connection, side) else { return };
        if flush && !end.outgoing.is_empty() {
            end.pending_shutdown = Some(shutdown);
            return;
        }
        match shutdown {
            Shutdown::Both => self.close_side(now, connection, side),
            Shutdown::Write => self.send_close(now, connection, side, CloseReason::PeerClosed),
        }
    }

    fn close_side(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        let owner = std::mem::replace(&mut end.owner, Owner::Closed);
        end.outgoing.clear();
        self.discard_unread(now, connection, side);
        match owner {
            Owner::Shard { shard, socket } => {
                self.emit(
                    shard,
                    NetEvent::Closed { socket: Some(socket), reason: CloseReason::Requested },
                );
                self.release_socket(shard, socket);
            }
            Owner::Accepted { shard, socket } => self.release_socket(shard, socket),
            Owner::Client(client) => {
                self.clients.remove(&client);
            }
            _ => {}
        }
        self.send_close(now, connection, side, CloseReason::PeerClosed);
        self.remove_if_closed(connection);
    }

    /// Closing with unread responses sends a reset, so that their sender does not wait for buffer
    /// space forever.
    fn discard_unread(&mut self, now: Instant, connection: u64, side: usize) {
        let Some(end) = self.side(connection, side) else { return };
        if !std::mem::take(&mut end.received).is_empty() && side == 0 {
            self.send_close(now, connection, side, CloseReason::Failed(reset_error()));
        }
    }

    /// Sends a FIN or RST, which arrives after the bytes in flight.
    fn send_close(&mut self, now: Instant, connection: u64, side: usize, reason: CloseReason) {
        let at = self.arrival_time(now, connection, None);
        let Some(end) = self.side(connection, side) else { return };
        let at = at.max(end.last_arrival);
        end.last_arrival = at;
        self.arrivals.push(at, Arrival::End { connection, side: 1 - side, reason });
    }

    /// Aborts both sides at once, and discards the bytes in flight.
    fn reset(&mut self, connection: u64) {
        let Some(sides) = self.connections.remove(&connection) else { return };
        for side in sides {
            let reason = CloseReason::Failed(reset_error());
            match side.owner {
                Owner::Client(client) => {
                    self.clients.remove(&client);
                    let event = NetEvent::Closed { socket: None, reason };
                    self.events.push_back((Recipient::Client(client), event));
                }
                Owner::Shard { shard, socket } => {
                    self.emit(shard, NetEvent::Closed { socket: Some(socket), reason });
                    self.release_socket(shard, socket);
                }
                Owner::Accepted { shard, socket } => self.release_socket(shard, socket),
                Owner::Connecting { shard, token } => {
                    self.emit(shard, NetEvent::Connected { token, result: Err(reset_error()) });
                }
                Owner::BetweenShards { .. } | Owner::Closed => {}
            }
        }
    }

    fn remove_if_closed(&mut self, connection: u64) {
        let is_closed = |sides: &[Side; 2]| sides.iter().all(|side| side.owner == Owner::Closed);
        if self.connections.get(&connection).is_some_and(is_closed) {
            self.connections.remove(&connection);
        }
    }

    fn arrival_time(&mut self, now: Instant, connection: u64, to: Option<usize>) -> Instant {
        let mut at = self.faults.latency.after(now, &mut self.random);
        let sides = self.connections.get(&connection);
        if let Some(sides) = sides {
            let nodes = sides.each_ref().map(|side| Self::node_at(side.address.ip()));
            at = self.links.arrival(at, nodes, sides[1].address.port(), &mut self.random);
        }
        let nodes = sides.into_iter().flatten().filter_map(|side| side.owner.node()).chain(to);
        nodes
            .filter_map(|node| self.links.isolated_until.get(&node))
            .fold(at, |at, &until| at.max(until))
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

    fn emit(&mut self, shard: ShardAddr, event: NetEvent) {
        self.events.push_back((Recipient::Shard(shard), event));
    }

    fn side(&mut self, connection: u64, side: usize) -> Option<&mut Side> {
        self.connections.get_mut(&connection).map(|sides| &mut sides[side])
    }

    fn end_of(&self, shard: ShardAddr, socket: SocketId) -> Option<(u64, usize)> {
        self.sockets.get(&shard)?.get(socket.0).copied()
    }

    fn new_socket(&mut self, shard: ShardAddr, connection: u64, side: usize) -> SocketId {
        let slab = self.sockets.entry(shard).or_insert_with(|| Slab::new(SOCKETS_PER_SHARD_MAX));
        SocketId(slab.insert((connection, side)).expect("the socket table has room"))
    }

    fn release(&mut self, recipient: Recipient, socket: Option<SocketId>) {
        match (recipient, socket) {
            (Recipient::Shard(shard), Some(socket)) => self.release_socket(shard, socket),
            (Recipient::Client(client), _) => {
                self.clients.remove(&client);
            }
            (Recipient::Shard(_), None) => {}
        }
    }

    fn release_socket(&mut self, shard: ShardAddr, socket: SocketId) {
        if let Some(slab) = self.sockets.get_mut(&shard) {
            slab.remove(socket.0);
        }
    }
}

fn reset_error() -> IoError {
    failure(IoErrorKind::Connection, "Connection reset by peer")
}

fn refused_error() -> IoError {
    failure(IoErrorKind::Refused, "Connection refused")
}

fn unknown_host(host: &HostPort) -> IoError {
    failure(IoErrorKind::NotFound, &format!("{host} has no address"))
}

fn failure(kind: IoErrorKind, cause: &str) -> IoError {
    IoError { kind, action: "talk to", subject: "the peer".to_owned(), cause: cause.to_owned() }
}
