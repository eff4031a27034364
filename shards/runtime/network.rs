//! The sockets of one core.

mod securing;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use api::{CloseReason, Event, Instant, IoError, IoErrorKind, Part, SocketEffect};
use api::{SocketId, Token};
use base::{Duration, Slab};
use bytes::{Bytes, BytesMut};
use uring::{Bell, ChunkPool, Completion, Listener, Operation, OperationId, Ring, Socket};
use uring::{DiskQueue, QueueKind, SocketBuffers, io_error};

use crate::connection::{Connection, Sending, Stage};
use crate::counters::Counters;
use crate::files::Files;
use crate::links::{HandedOver, Moved};
use crate::lookups::{Lookups, Wanted};
use crate::purpose::{Next, Purpose, Seat};
use crate::sending::{Budget, Pending, Source, Stopped};
use crate::settings::Settings;
use crate::tls_offload::TlsOffload;
use crate::tls_stream::{Receipt, TlsBuffers};
use crate::transport::Transport;

/// How long accepting pauses when the kernel cannot, as when no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How many connections share one turn's bytes of files; the others have their turn after them.
const FILE_SENDERS_A_TURN_MAX: usize = 2;

struct Listening {
    number: u32,
    seat: Seat,
    token: Token,
    listener: Arc<Listener>,
    tls: Option<Arc<str>>,
    /// There while it accepts.
    accept: Option<OperationId>,
    /// When it tries again, if it could not.
    paused_until: Option<Instant>,
    /// The log says that it could not; it says so once until it can again.
    pause_is_told: bool,
}

/// Every socket of the machines of one core.
pub(crate) struct Network {
    settings: Settings,
    /// By seat.
    connections: Vec<Slab<Connection>>,
    listening: Vec<Listening>,
    listeners_so_far: u32,
    /// No paused listener tries again earlier.
    accept_at: Instant,
    lookups: Lookups,
    /// Lookups that no connection follows.
    resolutions: Lookups,
    tls: TlsOffload,
    tls_buffers: TlsBuffers,
    chunks: ChunkPool,
    to_receive: VecDeque<(Seat, SocketId)>,
    to_send: VecDeque<(Seat, SocketId)>,
    /// Those whose next part is a file and whom only the turn's limit stopped.
    to_send_files: VecDeque<(Seat, SocketId)>,
    /// Received into, and copied from, while slices pin all chunks.
    scratch: BytesMut,
    counters: Arc<Counters>,
}

/// What a step of the network works with.
pub(crate) struct Tools<'a, M> {
    pub(crate) ring: &'a mut Ring<Purpose>,
    pub(crate) next: &'a mut Next<M>,
    pub(crate) now: Instant,
}

impl Network {
    /// The sockets of `seats` machines; `bell` wakes their core.
    pub(crate) fn new(
        settings: &Settings,
        seats: usize,
        counters: Arc<Counters>,
        bell: Arc<Bell>,
    ) -> Self {
        let limit = settings.connections_max;
        Self {
            settings: settings.clone(),
            connections: (0..seats).map(|_| Slab::new(limit)).collect(),
            listening: Vec::new(),
            listeners_so_far: 0,
            accept_at: Instant::FAR_FUTURE,
            tls: TlsOffload::new(settings, Arc::clone(&bell)),
            tls_buffers: TlsBuffers::default(),
            resolutions: Lookups::new(Arc::clone(&bell)),
            lookups: Lookups::new(bell),
            chunks: ChunkPool::new(settings.receive_chunk_bytes, settings.receive_bytes_max),
            to_receive: VecDeque::new(),
            to_send: VecDeque::new(),
            to_send_files: VecDeque::new(),
            scratch: BytesMut::new(),
            counters,
        }
    }

    /// Whether there is something to do without waiting for the kernel.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.to_send_files.is_empty() || !self.to_receive.is_empty()
    }

    /// When it must look again by itself, if at all.
    #[inline]
    pub(crate) fn look_again_at(&self) -> Instant {
        self.tls.next_deadline().map_or(self.accept_at, |at| at.min(self.accept_at))
    }

    /// Performs an effect of the machine at `seat`, except for those that the core handles.
    pub(crate) fn perform<M>(
        &mut self,
        seat: Seat,
        effect: SocketEffect,
        tools: &mut Tools<'_, M>,
    ) {
        match effect {
            SocketEffect::Listen { token, address, backlog, tls } => {
                let result = self.listen(seat, token, address, backlog, tls, tools);
                tools.next.push((seat, Event::Listening { token, result }));
            }
            SocketEffect::StopListening { token } => {
                self.stop_listening(tools.ring, |other| other.seat == seat && other.token == token);
            }
            SocketEffect::HandOver { .. }
            | SocketEffect::Move { .. }
            | SocketEffect::Send { .. } => {
                unreachable!("the core handles this effect")
            }
            SocketEffect::Connect { token, to, tls } => {
                let transport = Transport::new(tls, Some(Arc::clone(&to.host)));
                match to.host.parse().map(|ip| SocketAddr::new(ip, to.port)) {
                    Ok(address) => self.connect(seat, token, vec![address], transport, tools),
                    Err(_) => self.lookups.start(Wanted { seat, token, to, transport }),
                }
            }
            SocketEffect::ConfigureTls { token, update } => {
                self.tls.submit_update(seat, token, update)
            }
            SocketEffect::Resolve { token, name } => {
                self.resolutions.start(Wanted {
                    seat,
                    token,
                    to: name,
                    transport: Transport::Plain,
                });
            }

            SocketEffect::Close { socket, flush } => self.close(seat, socket, flush, tools),
            SocketEffect::PauseRead { socket } => {
                if let Some(connection) = self.connection(seat, socket) {
                    connection.paused = true;
                }
            }
            SocketEffect::ResumeRead { socket } => {
                if let Some(connection) = self.connection(seat, socket) {
                    connection.paused = false;
                    self.list_to_receive(seat, socket);
                }
            }
        }
    }

    #[inline]
    fn connection(&mut self, seat: Seat, socket: SocketId) -> Option<&mut Connection> {
        self.connections[usize::from(seat)].get_mut(socket.0)
    }

    fn listen<M>(
        &mut self,
        seat: Seat,
        token: Token,
        address: SocketAddr,
        backlog: i32,
        tls: Option<Arc<str>>,
        tools: &mut Tools<'_, M>,
    ) -> Result<SocketAddr, IoError> {
        let refused = |error: io::Error| io_error("listen on", address, &error);
        let buffers = self.settings.socket_buffers;
        let listener = Arc::new(Listener::open(address, backlog, buffers).map_err(refused)?);
        let taken = listener.address().map_err(refused)?;
        warn_of_capped_buffers(taken, buffers, listener.buffers());
        let number = self.listeners_so_far;
        self.listeners_so_far += 1;
        let operation = Operation::Accept(Arc::clone(&listener));
        let accept = Some(tools.ring.start(operation, Purpose::Accept(number)));
        self.listening.push(Listening {
            number,
            seat,
            token,
            listener,
            tls,
            accept,
            paused_until: None,
            pause_is_told: false,
        });
        Ok(taken)
    }

    fn stop_listening(&mut self, ring: &mut Ring<Purpose>, which: impl Fn(&Listening) -> bool) {
        self.listening.retain(|listening| {
            let stop = which(listening);
            if stop && let Some(accept) = listening.accept {
                ring.cancel(accept);
            }
            !stop
        });
    }

    /// A client connected, or accepting has ended.
    #[inline(never)]
    pub(crate) fn accepted<M>(
        &mut self,
        number: u32,
        completion: Completion<Purpose>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(listening) = self.listening.iter_mut().find(|other| other.number == number) else {
            return; // It was stopped meanwhile; the connection is dropped.
        };
        let (seat, token) = (listening.seat, listening.token);
        let transport = Transport::new(listening.tls.clone(), None);
        if !completion.more {
            listening.accept = None;
            listening.paused_until = Some(tools.now);
        }
        match &completion.result {
            Ok(_) => listening.pause_is_told = false,
            Err(error) => {
                listening.paused_until = Some(tools.now + ACCEPT_PAUSE);
                self.counters.accept_paused.add(1);
                if !std::mem::replace(&mut listening.pause_is_told, true) {
                    tracing::warn!(%error, "accept failed, pausing the listener{}", advice(error));
                }
            }
        }
        self.accept_at = listening.paused_until.map_or(self.accept_at, |at| at.min(self.accept_at));
        if let Some(descriptor) = completion.accepted
            && let Some((socket, peer)) = self.adopt(seat, descriptor, transport)
        {
            tools.next.push((seat, Event::Accepted { token, socket, peer }));
        }
    }

    /// Takes an accepted descriptor; `None` if the peer is gone already, or there are too many.
    fn adopt(
        &mut self,
        seat: Seat,
        descriptor: OwnedFd,
        transport: Transport,
    ) -> Option<(SocketId, SocketAddr)> {
        let socket = Socket::accepted(descriptor).ok()?;
        let peer = socket.peer().ok()?;
        let connection = Connection::new(Arc::new(socket), peer, Stage::Accepted, transport);
        let socket = self.insert(seat, connection)?;
        self.counters.accepted.add(1);
        Some((socket, peer))
    }

    fn insert(&mut self, seat: Seat, connection: Connection) -> Option<SocketId> {
        match self.connections[usize::from(seat)].insert(connection) {
            Ok(token) => Some(SocketId(token)),
            Err(connection) => {
                let limit = self.settings.connections_max;
                let peer = connection.peer;
                tracing::warn!(%peer, limit, "connection limit reached, closing connection");
                None
            }
        }
    }

    /// Advances paused listeners, name lookups and TLS handshakes.
    #[inline]
    pub(crate) fn poll_setup<M>(&mut self, tools: &mut Tools<'_, M>) {
        if self.accept_at <= tools.now {
            self.accept_again(tools.ring, tools.now);
        }
        if !self.lookups.is_idle() || !self.resolutions.is_idle() {
            self.connect_to_found(tools);
        }
        if !self.tls.is_idle() {
            self.poll_tls(tools);
        }
    }

    /// Listeners that paused try again.
    fn accept_again(&mut self, ring: &mut Ring<Purpose>, now: Instant) {
        for listening in &mut self.listening {
            if listening.paused_until.is_some_and(|until| until <= now) {
                listening.paused_until = None;
                let operation = Operation::Accept(Arc::clone(&listening.listener));
                listening.accept = Some(ring.start(operation, Purpose::Accept(listening.number)));
            }
        }
        let paused = self.listening.iter().filter_map(|listening| listening.paused_until);
        self.accept_at = paused.min().unwrap_or(Instant::FAR_FUTURE);
    }

    /// Takes an accepted connection out, to be served elsewhere.
    pub(crate) fn release(&mut self, seat: Seat, socket: SocketId) -> Option<Connection> {
        let connections = &mut self.connections[usize::from(seat)];
        let accepted = connections.get(socket.0)?.stage == Stage::Accepted;
        assert!(accepted, "{socket:?} is handed over a second time");
        connections.remove(socket.0)
    }

    /// Takes a connection that was handed to the machine at its seat: it is read from now on.
    pub(crate) fn take_over<M>(&mut self, given: HandedOver, tools: &mut Tools<'_, M>) {
        let HandedOver { seat, socket, listener, peer, transport } = given;
        let is_handshaking = transport.is_handshaking();
        let connection = Connection::new(socket, peer, Stage::Open, transport);
        if let Some(socket) = self.insert(seat, connection) {
            tools.next.push((seat, Event::Opened { socket, listener, peer }));
            if is_handshaking {
                self.tls.set_deadline(tools.now, seat, socket);
            }
            self.watch(seat, socket, tools.ring);
        } else {
            // The node has counted the connection against its limits.
            let socket = SocketId(Token::NONE);
            tools.next.push((seat, Event::Opened { socket, listener, peer }));
            tools.next.push((seat, Event::Closed { socket, reason: CloseReason::Asked }));
        }
    }

    /// Takes a connection out of this core and its ring.
    pub(crate) fn detach(
        &mut self,
        seat: Seat,
        socket: SocketId,
        ring: &mut Ring<Purpose>,
    ) -> Option<Connection> {
        let mut connection = self.connections[usize::from(seat)].remove(socket.0)?;
        if let Some(watch) = connection.watch.take() {
            ring.cancel(watch);
        }
        if let Sending::Blocked(wait) = connection.sending {
            ring.cancel(wait);
        }
        Some(Connection {
            sending: Sending::Ready,
            listed_to_send: false,
            listed_to_receive: false,
            paused: false,
            ..connection
        })
    }

    /// Takes a connection that another shard has detached.
    pub(crate) fn attach<M>(&mut self, moved: Moved, tools: &mut Tools<'_, M>) {
        let Moved { seat, connection, state } = moved;
        let socket = connection.and_then(|connection| self.insert(seat, connection));
        tools.next.push((seat, Event::Moved { socket, state }));
        if let Some(socket) = socket {
            self.watch(seat, socket, tools.ring);
            self.list_to_receive(seat, socket);
            self.list_to_send(seat, socket);
        }
    }

    #[inline(never)]
    fn watch(&mut self, seat: Seat, socket: SocketId, ring: &mut Ring<Purpose>) {
        if let Some(connection) = self.connection(seat, socket) {
            let operation = Operation::WatchReadable(Arc::clone(&connection.socket));
            connection.watch = Some(ring.start(operation, Purpose::Readable(seat, socket)));
        }
    }

    /// Hosts were found that a machine wants to connect to.
    fn connect_to_found<M>(&mut self, tools: &mut Tools<'_, M>) {
        while let Some((wanted, found)) = self.resolutions.next() {
            let result = found.map_err(|error| io_error("resolve", &wanted.to.host, &error));
            tools.next.push((wanted.seat, Event::Resolved { token: wanted.token, result }));
        }
        while let Some((Wanted { seat, token, to, transport }, found)) = self.lookups.next() {
            match found {
                Ok(addresses) => self.connect(seat, token, addresses, transport, tools),
                Err(error) => {
                    let result = Err(io_error("resolve", to, &error));
                    tools.next.push((seat, Event::Connected { token, result }));
                }
            }
        }
    }

    /// Connects to the first of a host's addresses, of which there is at least one; the others are
    /// tried one after the other where that fails.
    fn connect<M>(
        &mut self,
        seat: Seat,
        token: Token,
        mut addresses: Vec<SocketAddr>,
        transport: Transport,
        tools: &mut Tools<'_, M>,
    ) {
        let address = addresses.remove(0);
        let connecting = Socket::connect(address)
            .map(|socket| {
                let stage = Stage::Connecting(token);
                let socket = Arc::new(socket);
                let connection = Connection::new(socket, address, stage, Transport::Plain);
                Connection { others: std::mem::take(&mut addresses), ..connection }
            })
            .map_err(|error| io_error("connect to", address, &error));
        let inserted = connecting.and_then(|connection| {
            let socket = Arc::clone(&connection.socket);
            let id = self.insert(seat, connection).ok_or_else(|| IoError {
                kind: IoErrorKind::TooManyFiles,
                action: "connect to",
                subject: address.to_string(),
                cause: "too many connections".to_owned(),
            })?;
            Ok((id, socket))
        });
        match inserted {
            Ok((id, socket)) => {
                let operation = Operation::AwaitWritable(socket);
                let wait = tools.ring.start(operation, Purpose::Writable(seat, id));
                if let Some(connection) = self.connection(seat, id) {
                    connection.transport = transport;
                    connection.sending = Sending::Blocked(wait);
                }
            }
            Err(_) if !addresses.is_empty() => {
                self.connect(seat, token, addresses, transport, tools)
            }
            Err(error) => {
                tools.next.push((seat, Event::Connected { token, result: Err(error) }));
            }
        }
    }

    /// Moves `parts` to the end of the send queue, if the connection is open. Returns the vector.
    #[inline(always)]
    pub(crate) fn queue(
        &mut self,
        seat: Seat,
        socket: SocketId,
        mut parts: Vec<Part>,
        files: &Files,
        now: Instant,
    ) -> Vec<Part> {
        let Some(connection) = self.connection(seat, socket).filter(|it| it.stage == Stage::Open)
        else {
            return parts;
        };
        for part in parts.drain(..) {
            match part {
                Part::Bytes(bytes) => connection.queue.push(Pending::Bytes(bytes)),
                Part::File(slice) => {
                    let (position, left) = (slice.position, u64::from(slice.length));
                    let pinned = files.pin(&slice.file, now);
                    let file = pinned.map_or(Source::Named(slice.file), Source::Pinned);
                    connection.queue.push(Pending::File { file, position, left });
                }
            }
        }
        self.list_to_send(seat, socket);
        parts
    }

    fn close<M>(&mut self, seat: Seat, socket: SocketId, flush: bool, tools: &mut Tools<'_, M>) {
        let Some(connection) = self.connection(seat, socket) else { return };
        if flush && connection.stage == Stage::Open && !connection.is_drained() {
            connection.stage = Stage::Flushing;
            return;
        }
        if flush && connection.stage == Stage::Flushing {
            return;
        }
        self.end(seat, socket, CloseReason::Asked, tools);
    }

    /// Ends a connection, and says so if its machine knew it as open.
    #[inline(never)]
    fn end<M>(
        &mut self,
        seat: Seat,
        socket: SocketId,
        reason: CloseReason,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(mut connection) = self.detach(seat, socket, tools.ring) else { return };
        if let Transport::Tls(_, stream) = &mut connection.transport
            && !matches!(reason, CloseReason::Failed(_))
        {
            stream.close(&connection.socket);
        }
        connection.socket.shut_down();
        match connection.stage {
            Stage::Open | Stage::Flushing => {
                self.counters.closed.add(1);
                tools.next.push((seat, Event::Closed { socket, reason }));
            }
            Stage::Securing(token) => {
                if let CloseReason::Failed(error) = reason {
                    tools.next.push((seat, Event::Connected { token, result: Err(error) }));
                }
            }
            Stage::Accepted | Stage::Connecting(_) => {}
        }
    }

    #[inline(never)]
    fn fail<M>(
        &mut self,
        seat: Seat,
        socket: SocketId,
        action: &'static str,
        error: &io::Error,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(connection) = self.connections[usize::from(seat)].get(socket.0) else { return };
        if let Some(listener) = connection.transport.tls_listener()
            && (connection.transport.is_handshaking() || error.kind() == io::ErrorKind::InvalidData)
        {
            self.tls.log_failure(tools.now, listener, connection.peer, error);
        }
        let mut told = io_error(action, connection.peer, error);
        if told.kind == IoErrorKind::NotFound {
            told.kind = IoErrorKind::Other;
        }
        self.end(seat, socket, CloseReason::Failed(told), tools);
    }

    /// Something arrived on a connection, or its peer has ended it.
    pub(crate) fn readable<M>(
        &mut self,
        (seat, socket): (Seat, SocketId),
        completion: &Completion<Purpose>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(connection) = self.connection(seat, socket) else { return };
        if !completion.more {
            connection.watch = None;
        }
        match &completion.result {
            Ok(mask) => {
                connection.readable = true;
                connection.ended |= mask & Operation::ENDED != 0;
                let broken = mask & Operation::BROKEN != 0;
                if broken && (connection.paused || connection.stage == Stage::Flushing) {
                    // It will not be read, and nothing more reaches the peer.
                    let error = match connection.socket.connect_result() {
                        Ok(()) => io::ErrorKind::ConnectionReset.into(),
                        Err(error) => error,
                    };
                    return self.fail(seat, socket, "read from", &error, tools);
                }
                self.list_to_receive(seat, socket);
            }
            // glommio reports a reset as an error. It may be the peer's reaction to a TLS alert,
            // whose cause the worker is about to return.
            Err(_) if matches!(connection.transport, Transport::Handshaking(_, None)) => {
                (connection.readable, connection.ended) = (true, true);
            }
            Err(error) => return self.fail(seat, socket, "watch", error, tools),
        }
        if !completion.more {
            self.watch(seat, socket, tools.ring);
        }
    }

    #[inline]
    fn list_to_receive(&mut self, seat: Seat, socket: SocketId) {
        let Some(connection) = self.connection(seat, socket) else { return };
        if connection.wants_to_receive() && !connection.listed_to_receive {
            connection.listed_to_receive = true;
            self.to_receive.push_back((seat, socket));
        }
    }

    /// How many connections may have something to receive.
    pub(crate) fn readable_count(&self) -> usize {
        self.to_receive.len()
    }

    /// Receives once from the next readable connection, at most what `window` allows.
    ///
    /// Reading never pauses for lack of a chunk: the bytes that would free one may be next.
    pub(crate) fn receive<M>(
        &mut self,
        tools: &mut Tools<'_, M>,
        window: impl FnOnce(Seat, SocketId) -> usize,
    ) -> Option<(Seat, Event<M>)> {
        let (seat, socket) = self.to_receive.pop_front()?;
        let connection = self.connections[usize::from(seat)].get_mut(socket.0)?;
        connection.listed_to_receive = false;
        if !connection.wants_to_receive() {
            return None;
        }
        let window = window(seat, socket).max(1);
        let room = self.chunks.room();
        if room.is_none() {
            self.counters.receive_budget_reached.add(1);
        }
        let receipt = match &mut connection.transport {
            Transport::Plain => {
                let window = window.min(self.settings.receive_chunk_bytes);
                receive_plain(&connection.socket, window, room, &mut self.scratch)
            }
            Transport::Tls(_, stream) => {
                stream.receive(&connection.socket, window, room, &mut self.tls_buffers)
            }
            Transport::Handshaking(..) => {
                self.continue_handshake(seat, socket);
                return None;
            }
        };
        match receipt {
            Ok(Receipt { bytes, wire_bytes, is_full, is_last }) => {
                // A receive that filled less than its room took everything: what comes later is a
                // new edge. The end of the stream that came before is not.
                connection.readable = is_full || connection.ended;
                self.counters.received_bytes.add(wire_bytes as u64);
                let has_more = connection.readable;
                if is_last {
                    self.end(seat, socket, CloseReason::PeerClosed, tools);
                } else if !connection.transport.is_drained() {
                    self.list_to_send(seat, socket);
                }
                if has_more {
                    self.list_to_receive(seat, socket);
                }
                return (!bytes.is_empty()).then(|| (seat, Event::Received { socket, bytes }));
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => connection.readable = false,
            Err(error) => self.fail(seat, socket, "read from", &error, tools),
        }
        None
    }

    #[inline]
    fn list_to_send(&mut self, seat: Seat, socket: SocketId) {
        let Some(connection) = self.connection(seat, socket) else { return };
        if connection.sending == Sending::Ready && !connection.listed_to_send {
            connection.listed_to_send = true;
            self.to_send.push_back((seat, socket));
        }
    }

    /// The kernel takes more on a connection, or connecting has come to an end.
    #[inline(never)]
    pub(crate) fn writable<M>(
        &mut self,
        (seat, socket): (Seat, SocketId),
        completion: Completion<Purpose>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(connection) = self.connection(seat, socket) else { return };
        connection.sending = Sending::Ready;
        let Stage::Connecting(token) = connection.stage else {
            if let Err(error) = &completion.result {
                return self.fail(seat, socket, "write to", error, tools);
            }
            self.continue_handshake(seat, socket);
            return self.list_to_send(seat, socket);
        };
        match completion.result.and_then(|_| connection.socket.connect_result()) {
            Ok(()) if connection.transport.is_handshaking() => {
                connection.stage = Stage::Securing(token);
                self.tls.set_deadline(tools.now, seat, socket);
                self.continue_handshake(seat, socket);
                self.watch(seat, socket, tools.ring);
            }
            Ok(()) => {
                connection.stage = Stage::Open;
                tools.next.push((seat, Event::Connected { token, result: Ok(socket) }));
                self.watch(seat, socket, tools.ring);
            }
            Err(error) => {
                let error = io_error("connect to", connection.peer, &error);
                let others = std::mem::take(&mut connection.others);
                let transport = std::mem::take(&mut connection.transport);
                self.end(seat, socket, CloseReason::Asked, tools);
                if others.is_empty() {
                    tools.next.push((seat, Event::Connected { token, result: Err(error) }));
                } else {
                    self.connect(seat, token, others, transport, tools);
                }
            }
        }
    }

    /// The next range of a file that is to be sent is in memory.
    #[inline(never)]
    pub(crate) fn warmed<M>(
        &mut self,
        (seat, socket): (Seat, SocketId),
        completion: Completion<Purpose>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(connection) = self.connection(seat, socket) else { return };
        connection.sending = Sending::Ready;
        let buffer = completion.buffer.unwrap_or_default();
        let read =
            completion.result.and_then(|_| connection.queue.warmed(&connection.transport, buffer));
        match read {
            Ok(()) => self.list_to_send(seat, socket),
            Err(error) => self.fail(seat, socket, "read a file for", &error, tools),
        }
    }

    /// The file that is to be sent next is open now.
    pub(crate) fn opened<M>(
        &mut self,
        (seat, socket): (Seat, SocketId),
        result: io::Result<()>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(connection) = self.connection(seat, socket) else { return };
        connection.sending = Sending::Ready;
        match result {
            Ok(()) => self.list_to_send(seat, socket),
            Err(error) => self.fail(seat, socket, "write to", &error, tools),
        }
    }

    /// Sends: first what is in memory, then files, within the bytes of one turn.
    pub(crate) fn send<M>(&mut self, files: &mut Files, tools: &mut Tools<'_, M>) {
        while let Some((seat, socket)) = self.to_send.pop_front() {
            self.send_on(seat, socket, 0, files, tools);
        }
        if self.to_send_files.is_empty() {
            return;
        }
        let mut left = self.settings.send_file_turn_bytes;
        let sharing = self.to_send_files.len().clamp(1, FILE_SENDERS_A_TURN_MAX);
        let share = left / sharing;
        for _ in 0..self.to_send_files.len() {
            if left == 0 {
                break;
            }
            let Some((seat, socket)) = self.to_send_files.pop_front() else { break };
            left -= self.send_on(seat, socket, share.min(left), files, tools);
        }
    }

    /// Sends on one connection, and returns how many bytes of files that took.
    fn send_on<M>(
        &mut self,
        seat: Seat,
        socket: SocketId,
        file_bytes: usize,
        files: &mut Files,
        tools: &mut Tools<'_, M>,
    ) -> usize {
        let Some(connection) = self.connections[usize::from(seat)].get_mut(socket.0) else {
            return 0;
        };
        connection.listed_to_send = false;
        if connection.sending != Sending::Ready {
            return 0;
        }
        let (counters, now) = (&*self.counters, tools.now);
        let mut budget = Budget { file_bytes, sent_bytes: 0, counters, now };
        let result = connection.queue.send(
            &connection.socket,
            &mut connection.transport,
            &mut self.tls_buffers,
            &mut budget,
        );
        let used = file_bytes - budget.file_bytes;
        if budget.sent_bytes > 0 {
            tools.next.push((seat, Event::Sent { socket, bytes: budget.sent_bytes }));
        }
        match result {
            Ok(Stopped::Empty) => {
                if connection.stage == Stage::Flushing {
                    self.end(seat, socket, CloseReason::Asked, tools);
                }
            }
            Ok(Stopped::Blocked) => {
                let operation = Operation::AwaitWritable(Arc::clone(&connection.socket));
                let wait = tools.ring.start(operation, Purpose::Writable(seat, socket));
                connection.sending = Sending::Blocked(wait);
            }
            Ok(Stopped::FileTurn) => {
                connection.listed_to_send = true;
                self.to_send_files.push_back((seat, socket));
            }
            Ok(Stopped::Unopened(file)) => {
                files.open_to_send((seat, socket), file, tools.ring, now);
                connection.sending = Sending::Warming;
            }
            Ok(Stopped::Cold { disk, read, ahead }) => {
                let queue = DiskQueue { owner: seat, disk, kind: QueueKind::Reads };
                tools.ring.start_in(queue, read, Purpose::Warmed(seat, socket));
                if let Some(ahead) = ahead {
                    tools.ring.start_in(queue, ahead, Purpose::Nobody);
                }
                connection.sending = Sending::Warming;
            }
            Err(error) => self.fail(seat, socket, "write to", &error, tools),
        }
        used
    }

    /// Chunks that nobody holds are used again.
    #[inline]
    pub(crate) fn reclaim_chunks(&mut self) {
        self.chunks.end_of_turn();
    }

    /// The machine at `seat` has stopped: its sockets close, and nobody is told.
    pub(crate) fn close_all<M>(&mut self, seat: Seat, tools: &mut Tools<'_, M>) {
        self.stop_listening(tools.ring, |listening| listening.seat == seat);
        self.lookups.forget(seat);
        self.resolutions.forget(seat);
        let all: Vec<Token> =
            self.connections[usize::from(seat)].iter().map(|(token, _)| token).collect();
        for token in all {
            self.end(seat, SocketId(token), CloseReason::Asked, tools);
        }
    }
}

/// Receives into `room`, or without one through `scratch`.
#[inline]
fn receive_plain(
    socket: &Socket,
    window: usize,
    room: Option<&mut BytesMut>,
    scratch: &mut BytesMut,
) -> io::Result<Receipt> {
    let wanted = room.as_ref().map_or(window, |room| window.min(room.capacity()));
    let bytes = if let Some(room) = room {
        socket.receive_up_to(room, wanted)?;
        room.split().freeze()
    } else {
        scratch.clear();
        scratch.reserve(wanted);
        socket.receive_up_to(scratch, wanted)?;
        Bytes::copy_from_slice(scratch)
    };
    let wire_bytes = bytes.len();
    Ok(Receipt { bytes, wire_bytes, is_full: wire_bytes == wanted, is_last: wire_bytes == 0 })
}

fn warn_of_capped_buffers(address: SocketAddr, wanted: SocketBuffers, granted: SocketBuffers) {
    for (sysctl, wanted, granted) in [
        ("net.core.wmem_max", wanted.send_bytes, granted.send_bytes),
        ("net.core.rmem_max", wanted.receive_bytes, granted.receive_bytes),
    ] {
        if let Some((wanted, granted)) = wanted.zip(granted)
            && granted < wanted
        {
            tracing::warn!(%address, wanted, granted, "socket buffer size is capped by {sysctl}");
        }
    }
}

fn advice(error: &io::Error) -> &'static str {
    match io_error("accept", "", error).kind {
        IoErrorKind::TooManyFiles => "; raise the open file limit with `ulimit -n` or LimitNOFILE",
        _ => "",
    }
}
