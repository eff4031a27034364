//! The sockets of one core.

mod tls_handshake;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use base::{Duration, Slab};
use bytes::{Bytes, BytesMut};
use io_api::{CloseReason, Event, Instant, IoError, IoErrorKind, Part, SocketEffect};
use io_api::{ShardId, SocketId, Token};
use uring::{ChunkPool, Completion, Listener, Operation, OperationId, Ring, Socket};
use uring::{SocketBuffers, io_error};

use crate::connection::{Connection, SendState, Stage};
use crate::context::{Context, UserData};
use crate::counters::Counters;
use crate::files::{Files, SliceEvent};
use crate::links::{HandedOver, Moved};
use crate::resolver::{Lookup, Resolver};
use crate::scratch::Scratch;
use crate::sending::{ColdReadPacer, Pending, SendBudget, SendStatus, Source};
use crate::settings::Settings;
use crate::shared::Shared;
use crate::tls_offload::TlsOffload;
use crate::tls_stream::ReadResult;
use crate::transport::Transport;

/// How long a listener pauses after `accept` fails, for example with `EMFILE`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How many connections share a turn's budget of file bytes. Others follow in round-robin order.
const TURN_FILE_SENDERS_MAX: usize = 2;

struct Listening {
    number: u32,
    token: Token,
    listener: Arc<Listener>,
    tls: Option<Arc<str>>,
    /// The multishot accept, unless the listener is paused.
    accept: Option<OperationId>,
    paused_until: Option<Instant>,
    /// Limits the warning to one per series of failed accepts.
    is_pause_logged: bool,
}

/// Performs the socket effects of one shard.
pub(crate) struct Network {
    settings: Settings,
    connections: Slab<Connection>,
    listening: Vec<Listening>,
    next_listener_number: u32,
    /// The earliest time at which a paused listener resumes.
    accept_at: Instant,
    connect_resolver: Resolver,
    /// Serves `Resolve` effects.
    resolver: Resolver,
    tls: TlsOffload,
    chunks: ChunkPool,
    to_receive: VecDeque<SocketId>,
    to_send: VecDeque<SocketId>,
    /// Connections that wait for a share of a turn's budget of file bytes.
    to_send_files: VecDeque<SocketId>,
    pub(crate) cold_reads: ColdReadPacer,
    scratch: Scratch,
    counters: Arc<Counters>,
    shared: Arc<Shared>,
}

impl Network {
    pub(crate) fn new(settings: &Settings, shared: Arc<Shared>, thread: usize) -> Self {
        // Helper threads wake the core through it.
        let eventfd = Arc::clone(shared.eventfd(thread));
        Self {
            settings: settings.clone(),
            connections: Slab::new(settings.connections_max),
            listening: Vec::new(),
            next_listener_number: 0,
            accept_at: Instant::FAR_FUTURE,
            tls: TlsOffload::new(settings, Arc::clone(&eventfd)),
            resolver: Resolver::new(Arc::clone(&shared.lookups), Arc::clone(&eventfd)),
            connect_resolver: Resolver::new(Arc::clone(&shared.lookups), eventfd),
            chunks: ChunkPool::new(settings.receive_chunk_bytes, &shared.receive_memory),
            to_receive: VecDeque::new(),
            to_send: VecDeque::new(),
            to_send_files: VecDeque::new(),
            cold_reads: ColdReadPacer::default(),
            scratch: Scratch::default(),
            counters: shared.counters(thread),
            shared,
        }
    }

    /// Whether there is something to do without waiting for the kernel.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.to_send_files.is_empty() || !self.to_receive.is_empty()
    }

    /// The earliest handshake timeout, listener retry or timer of cold reads.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Instant {
        let at = self.tls.next_deadline().map_or(self.accept_at, |at| at.min(self.accept_at));
        self.cold_reads.next_deadline().map_or(at, |cold| cold.min(at))
    }

    /// Performs a socket effect, except for those that the event loop handles itself.
    pub(crate) fn perform<M>(
        &mut self,
        shard: ShardId,
        effect: SocketEffect,
        ctx: &mut Context<'_, M>,
    ) {
        match effect {
            SocketEffect::Listen { token, address, backlog, tls } => {
                let result = self.listen(shard, token, address, backlog, tls, ctx);
                ctx.events.push(Event::Listening { token, result });
            }
            SocketEffect::StopListening { token } => {
                self.stop_listening(ctx.ring, |other| other.token == token);
            }
            SocketEffect::HandOver { .. }
            | SocketEffect::Move { .. }
            | SocketEffect::Send { .. } => {
                unreachable!("the core handles this effect")
            }
            SocketEffect::Connect { token, to, tls } => {
                let transport = Transport::new(tls, Some(Arc::clone(&to.host)));
                match to.host.parse().map(|ip| SocketAddr::new(ip, to.port)) {
                    Ok(address) => self.connect(token, vec![address], transport, ctx),
                    Err(_) => self.connect_resolver.start(Lookup { token, to, transport }),
                }
            }
            SocketEffect::ConfigureTls { token, update } => self.tls.submit_update(token, update),
            SocketEffect::Resolve { token, name } => {
                self.resolver.start(Lookup { token, to: name, transport: Transport::Plain });
            }

            SocketEffect::Close { socket, flush } => self.close(socket, flush, ctx),
            SocketEffect::DisconnectShard { shard } => self.shared.inbound.disconnect(shard),
            SocketEffect::PauseRead { socket } => {
                if let Some(connection) = self.connection(socket) {
                    connection.paused = true;
                }
            }
            SocketEffect::ResumeRead { socket } => {
                if let Some(connection) = self.connection(socket) {
                    connection.paused = false;
                    self.schedule_receive(socket);
                }
            }
        }
    }

    #[inline]
    fn connection(&mut self, socket: SocketId) -> Option<&mut Connection> {
        self.connections.get_mut(socket.0)
    }

    fn listen<M>(
        &mut self,
        shard: ShardId,
        token: Token,
        address: SocketAddr,
        backlog: i32,
        tls: Option<Arc<str>>,
        ctx: &mut Context<'_, M>,
    ) -> Result<SocketAddr, IoError> {
        let failed = |error: io::Error| io_error("listen on", address, &error);
        let buffers = self.settings.socket_buffers;
        let listener = Arc::new(Listener::open(address, backlog, buffers).map_err(failed)?);
        let bound = listener.address().map_err(failed)?;
        warn_of_capped_buffers(bound, buffers, listener.buffers());
        self.shared.inbound.add_listener(shard, &listener);
        let number = self.next_listener_number;
        self.next_listener_number += 1;
        let operation = Operation::Accept(Arc::clone(&listener));
        let accept = Some(ctx.ring.start(operation, UserData::Accept(number)));
        self.listening.push(Listening {
            number,
            token,
            listener,
            tls,
            accept,
            paused_until: None,
            is_pause_logged: false,
        });
        Ok(bound)
    }

    fn stop_listening(&mut self, ring: &mut Ring<UserData>, matches: impl Fn(&Listening) -> bool) {
        self.listening.retain(|listening| {
            let stop = matches(listening);
            if stop && let Some(accept) = listening.accept {
                ring.cancel(accept);
            }
            !stop
        });
    }

    /// Handles a completion of a listener's multishot accept.
    #[inline(never)]
    pub(crate) fn on_accepted<M>(
        &mut self,
        number: u32,
        completion: Completion<UserData>,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(listening) = self.listening.iter_mut().find(|other| other.number == number) else {
            return; // The listener was closed, so drop the connection.
        };
        let token = listening.token;
        let transport = Transport::new(listening.tls.clone(), None);
        if !completion.more {
            listening.accept = None;
            listening.paused_until = Some(ctx.now);
        }
        match &completion.result {
            Ok(_) => listening.is_pause_logged = false,
            Err(error) => {
                listening.paused_until = Some(ctx.now + ACCEPT_PAUSE);
                self.counters.accept_paused.add(1);
                if !std::mem::replace(&mut listening.is_pause_logged, true) {
                    tracing::warn!(%error, "accept failed, pausing the listener{}", remedy(error));
                }
            }
        }
        self.accept_at = listening.paused_until.map_or(self.accept_at, |at| at.min(self.accept_at));
        if let Some(descriptor) = completion.accepted
            && let Some((socket, peer)) = self.register_accepted(descriptor, transport)
        {
            ctx.events.push(Event::Accepted { token, socket, peer });
        }
    }

    /// Registers an accepted descriptor. `None` if the peer has disconnected or the table is full.
    fn register_accepted(
        &mut self,
        descriptor: OwnedFd,
        transport: Transport,
    ) -> Option<(SocketId, SocketAddr)> {
        let socket = Socket::accepted(descriptor).ok()?;
        let peer = socket.peer().ok()?;
        let connection = Connection::new(Arc::new(socket), peer, Stage::Accepted, transport);
        let socket = self.insert(connection)?;
        self.counters.accepted.add(1);
        Some((socket, peer))
    }

    fn insert(&mut self, connection: Connection) -> Option<SocketId> {
        match self.connections.insert(connection) {
            Ok(token) => {
                self.shared.open_files.add_socket();
                Some(SocketId(token))
            }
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
    pub(crate) fn poll_setup<M>(&mut self, ctx: &mut Context<'_, M>) {
        if self.accept_at <= ctx.now {
            self.resume_listeners(ctx.ring, ctx.now);
        }
        if !self.connect_resolver.is_idle() || !self.resolver.is_idle() {
            self.poll_resolvers(ctx);
        }
        if !self.tls.is_idle() {
            self.poll_tls(ctx);
        }
    }

    fn resume_listeners(&mut self, ring: &mut Ring<UserData>, now: Instant) {
        for listening in &mut self.listening {
            if listening.paused_until.is_some_and(|until| until <= now) {
                listening.paused_until = None;
                let operation = Operation::Accept(Arc::clone(&listening.listener));
                listening.accept = Some(ring.start(operation, UserData::Accept(listening.number)));
            }
        }
        let paused = self.listening.iter().filter_map(|listening| listening.paused_until);
        self.accept_at = paused.min().unwrap_or(Instant::FAR_FUTURE);
    }

    /// Removes an accepted connection, to hand it over.
    pub(crate) fn release(&mut self, socket: SocketId) -> Option<Connection> {
        let connections = &mut self.connections;
        let accepted = connections.get(socket.0)?.stage == Stage::Accepted;
        assert!(accepted, "{socket:?} is handed over a second time");
        self.shared.open_files.remove_socket();
        connections.remove(socket.0)
    }

    /// Registers a connection that was handed over, and starts reading it.
    pub(crate) fn receive_hand_over<M>(&mut self, accepted: HandedOver, ctx: &mut Context<'_, M>) {
        let HandedOver { socket, listener, peer, transport } = accepted;
        let is_handshaking = transport.is_handshaking();
        let connection = Connection::new(socket, peer, Stage::Open, transport);
        if let Some(socket) = self.insert(connection) {
            ctx.events.push(Event::Opened { socket, listener, peer, is_handshaking });
            if is_handshaking {
                self.restart_handshake_deadline(ctx.now, socket);
            }
            self.arm_read_poll(socket, ctx.ring);
        } else {
            // The node has counted the connection against its limits.
            let socket = SocketId(Token::NONE);
            ctx.events.push(Event::Opened { socket, listener, peer, is_handshaking });
            ctx.events.push(Event::Closed { socket, reason: CloseReason::Requested });
        }
    }

    /// Takes a connection out of this core and its ring.
    pub(crate) fn detach(
        &mut self,
        socket: SocketId,
        ring: &mut Ring<UserData>,
    ) -> Option<Connection> {
        let mut connection = self.connections.remove(socket.0)?;
        self.shared.open_files.remove_socket();
        if let Some(read_poll) = connection.read_poll.take() {
            ring.cancel(read_poll);
        }
        if let SendState::Blocked(wait) = connection.sending {
            ring.cancel(wait);
        }
        Some(Connection {
            sending: SendState::Ready,
            is_send_scheduled: false,
            is_receive_scheduled: false,
            paused: false,
            ..connection
        })
    }

    /// Takes a connection that another shard has detached.
    pub(crate) fn attach<M>(&mut self, moved: Moved, ctx: &mut Context<'_, M>) {
        let Moved { connection, state } = moved;
        let socket = connection.and_then(|connection| self.insert(connection));
        ctx.events.push(Event::Moved { socket, state });
        if let Some(socket) = socket {
            self.arm_read_poll(socket, ctx.ring);
            self.schedule_receive(socket);
            self.schedule_send(socket);
        }
    }

    #[inline(never)]
    fn arm_read_poll(&mut self, socket: SocketId, ring: &mut Ring<UserData>) {
        if let Some(connection) = self.connection(socket) {
            let operation = Operation::PollReadable(Arc::clone(&connection.socket));
            connection.read_poll = Some(ring.start(operation, UserData::Readable(socket)));
        }
    }

    /// Handles completed DNS lookups.
    fn poll_resolvers<M>(&mut self, ctx: &mut Context<'_, M>) {
        while let Some((lookup, resolved)) = self.resolver.next() {
            let result = resolved.map_err(|error| io_error("resolve", &lookup.to.host, &error));
            ctx.events.push(Event::Resolved { token: lookup.token, result });
        }
        while let Some((Lookup { token, to, transport }, resolved)) = self.connect_resolver.next() {
            match resolved {
                Ok(addresses) => self.connect(token, addresses, transport, ctx),
                Err(error) => {
                    let result = Err(io_error("resolve", to, &error));
                    ctx.events.push(Event::Connected { token, result });
                }
            }
        }
    }

    /// Connects to the first of `addresses`, which is not empty. After a failure, tries the next.
    fn connect<M>(
        &mut self,
        token: Token,
        mut addresses: Vec<SocketAddr>,
        transport: Transport,
        ctx: &mut Context<'_, M>,
    ) {
        let address = addresses.remove(0);
        let connecting = Socket::connect(address)
            .map(|socket| {
                let stage = Stage::Connecting(token);
                let socket = Arc::new(socket);
                let connection = Connection::new(socket, address, stage, Transport::Plain);
                Connection { fallbacks: std::mem::take(&mut addresses), ..connection }
            })
            .map_err(|error| io_error("connect to", address, &error));
        let inserted = connecting.and_then(|connection| {
            let socket = Arc::clone(&connection.socket);
            let id = self.insert(connection).ok_or_else(|| IoError {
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
                let wait = ctx.ring.start(operation, UserData::Writable(id));
                if let Some(connection) = self.connection(id) {
                    connection.transport = transport;
                    connection.sending = SendState::Blocked(wait);
                }
            }
            Err(_) if !addresses.is_empty() => self.connect(token, addresses, transport, ctx),
            Err(error) => {
                ctx.events.push(Event::Connected { token, result: Err(error) });
            }
        }
    }

    /// Moves `parts` to the end of the send queue, if the connection is open. Returns the vector.
    #[inline(always)]
    pub(crate) fn queue(
        &mut self,
        socket: SocketId,
        mut parts: Vec<Part>,
        files: &Files,
        now: Instant,
    ) -> Vec<Part> {
        let Some(connection) = self.connection(socket).filter(|it| it.stage == Stage::Open) else {
            return parts;
        };
        for part in parts.drain(..) {
            match part {
                Part::Bytes(bytes) => connection.queue.push(Pending::Bytes(bytes)),
                Part::File(slice) => {
                    let (position, left) = (slice.position, u64::from(slice.length));
                    let file = match files.pin(&slice.file, now) {
                        Some(open) => Source::Pinned(open, slice.file),
                        None => Source::Named(slice.file),
                    };
                    connection.queue.push(Pending::File { file, position, left });
                }
            }
        }
        self.schedule_send(socket);
        parts
    }

    fn close<M>(&mut self, socket: SocketId, flush: bool, ctx: &mut Context<'_, M>) {
        let Some(connection) = self.connection(socket) else { return };
        if flush && connection.stage == Stage::Open && !connection.is_drained() {
            connection.stage = Stage::Flushing;
            return;
        }
        if flush && connection.stage == Stage::Flushing {
            return;
        }
        self.close_now(socket, CloseReason::Requested, ctx);
    }

    /// Closes a connection now, and notifies its machine if it was established.
    #[inline(never)]
    fn close_now<M>(&mut self, socket: SocketId, reason: CloseReason, ctx: &mut Context<'_, M>) {
        let Some(mut connection) = self.detach(socket, ctx.ring) else { return };
        if let Transport::Tls(_, stream) = &mut connection.transport
            && !matches!(reason, CloseReason::Failed(_))
        {
            stream.close(&connection.socket);
        }
        connection.socket.shut_down();
        match connection.stage {
            Stage::Open | Stage::Flushing => {
                self.counters.closed.add(1);
                ctx.events.push(Event::Closed { socket, reason });
            }
            Stage::Handshaking(token) => {
                if let CloseReason::Failed(error) = reason {
                    ctx.events.push(Event::Connected { token, result: Err(error) });
                }
            }
            Stage::Accepted | Stage::Connecting(_) => {}
        }
    }

    #[inline(never)]
    fn fail<M>(
        &mut self,
        socket: SocketId,
        action: &'static str,
        error: &io::Error,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(connection) = self.connections.get(socket.0) else { return };
        if let Some(listener) = connection.transport.tls_listener()
            && (connection.transport.is_handshaking() || error.kind() == io::ErrorKind::InvalidData)
        {
            self.tls.log_failure(ctx.now, listener, connection.peer, error);
        }
        let mut failure = io_error(action, connection.peer, error);
        if failure.kind == IoErrorKind::NotFound {
            failure.kind = IoErrorKind::Other;
        }
        self.close_now(socket, CloseReason::Failed(failure), ctx);
    }

    /// Handles a completion of a connection's input poll.
    pub(crate) fn on_readable<M>(
        &mut self,
        socket: SocketId,
        completion: &Completion<UserData>,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(connection) = self.connection(socket) else { return };
        if !completion.more {
            connection.read_poll = None;
        }
        match &completion.result {
            Ok(mask) => {
                connection.readable = true;
                connection.is_peer_closed |= mask & Operation::POLL_PEER_CLOSED != 0;
                let broken = mask & Operation::POLL_BROKEN != 0;
                if broken && (connection.paused || connection.stage == Stage::Flushing) {
                    // The connection is not being read, so no receive would report the failure.
                    let error = match connection.socket.connect_result() {
                        Ok(()) => io::ErrorKind::ConnectionReset.into(),
                        Err(error) => error,
                    };
                    return self.fail(socket, "read from", &error, ctx);
                }
                self.schedule_receive(socket);
            }
            // glommio reports a reset as an error. It may be the peer's reaction to a TLS alert,
            // whose cause the worker is about to return.
            Err(_) if matches!(connection.transport, Transport::Handshaking(_, None)) => {
                (connection.readable, connection.is_peer_closed) = (true, true);
            }
            Err(error) => return self.fail(socket, "watch", error, ctx),
        }
        if !completion.more {
            self.arm_read_poll(socket, ctx.ring);
        }
    }

    #[inline]
    fn schedule_receive(&mut self, socket: SocketId) {
        let Some(connection) = self.connection(socket) else { return };
        if connection.wants_to_receive() && !connection.is_receive_scheduled {
            connection.is_receive_scheduled = true;
            self.to_receive.push_back(socket);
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
        ctx: &mut Context<'_, M>,
        window: impl FnOnce(SocketId) -> usize,
    ) -> Option<Event<M>> {
        let socket = self.to_receive.pop_front()?;
        let connection = self.connections.get_mut(socket.0)?;
        connection.is_receive_scheduled = false;
        if !connection.wants_to_receive() {
            return None;
        }
        let window = window(socket).max(1);
        let chunk = self.chunks.buffer();
        if chunk.is_none() {
            self.counters.receive_budget_reached.add(1);
        }
        let read = match &mut connection.transport {
            Transport::Plain => {
                let window = window.min(self.settings.receive_chunk_bytes);
                receive_plain(&connection.socket, window, chunk, &mut self.scratch.received)
            }
            Transport::Tls(_, stream) => {
                stream.receive(&connection.socket, window, chunk, &mut self.scratch)
            }
            Transport::Handshaking(..) => {
                self.continue_handshake(socket);
                return None;
            }
        };
        match read {
            Ok(ReadResult { bytes, wire_bytes, is_full, is_last }) => {
                // A short read drained the socket, so later input triggers a new edge. An end of
                // stream that was already signalled does not.
                connection.readable = is_full || connection.is_peer_closed;
                self.counters.received_bytes.add(wire_bytes as u64);
                let has_more = connection.readable;
                if is_last {
                    self.close_now(socket, CloseReason::PeerClosed, ctx);
                } else if !connection.transport.is_drained() {
                    self.schedule_send(socket);
                }
                if has_more {
                    self.schedule_receive(socket);
                }
                return (!bytes.is_empty()).then(|| Event::Received { socket, bytes });
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => connection.readable = false,
            Err(error) => self.fail(socket, "read from", &error, ctx),
        }
        None
    }

    #[inline]
    fn schedule_send(&mut self, socket: SocketId) {
        let Some(connection) = self.connection(socket) else { return };
        if connection.sending == SendState::Ready && !connection.is_send_scheduled {
            connection.is_send_scheduled = true;
            self.to_send.push_back(socket);
        }
    }

    /// Handles free space in the send buffer, or the result of a connect.
    #[inline(never)]
    pub(crate) fn on_writable<M>(
        &mut self,
        socket: SocketId,
        completion: Completion<UserData>,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(connection) = self.connection(socket) else { return };
        connection.sending = SendState::Ready;
        let Stage::Connecting(token) = connection.stage else {
            if let Err(error) = &completion.result {
                return self.fail(socket, "write to", error, ctx);
            }
            self.continue_handshake(socket);
            return self.schedule_send(socket);
        };
        match completion.result.and_then(|_| connection.socket.connect_result()) {
            Ok(()) if connection.transport.is_handshaking() => {
                connection.stage = Stage::Handshaking(token);
                self.restart_handshake_deadline(ctx.now, socket);
                self.continue_handshake(socket);
                self.arm_read_poll(socket, ctx.ring);
            }
            Ok(()) => {
                connection.stage = Stage::Open;
                ctx.events.push(Event::Connected { token, result: Ok(socket) });
                self.arm_read_poll(socket, ctx.ring);
            }
            Err(error) => {
                let error = io_error("connect to", connection.peer, &error);
                let fallbacks = std::mem::take(&mut connection.fallbacks);
                let transport = std::mem::take(&mut connection.transport);
                self.close_now(socket, CloseReason::Requested, ctx);
                if fallbacks.is_empty() {
                    ctx.events.push(Event::Connected { token, result: Err(error) });
                } else {
                    self.connect(token, fallbacks, transport, ctx);
                }
            }
        }
    }

    /// Resumes sending after the next slice's file was opened, or its cold range was read.
    #[inline(never)]
    pub(crate) fn on_slice_event<M>(
        &mut self,
        socket: SocketId,
        event: SliceEvent,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(connection) = self.connection(socket) else { return };
        connection.sending = SendState::Ready;
        let (action, result) = match event {
            SliceEvent::Opened(result) => ("write to", result),
            SliceEvent::Prefetched(result) => {
                let Connection { queue, transport, .. } = connection;
                let result = result.and_then(|it| queue.on_prefetched(transport, it));
                ("read a file for", result.inspect_err(|error| queue.on_error(error)))
            }
        };
        match result {
            Ok(()) => self.schedule_send(socket),
            Err(error) => self.fail(socket, action, &error, ctx),
        }
    }

    /// Begins each turn.
    #[inline]
    pub(crate) fn pace_cold_reads(&mut self, now: Instant) {
        if self.cold_reads.is_idle() {
            return;
        }
        self.cold_reads.on_turn(now);
        while let Some(socket) = self.cold_reads.next_resumed(now) {
            if let Some(connection) = self.connection(socket) {
                connection.sending = SendState::Ready;
                self.schedule_send(socket);
            }
        }
    }

    /// Sends in-memory data first, and then file slices within the turn's budget.
    pub(crate) fn send<M>(&mut self, files: &mut Files, ctx: &mut Context<'_, M>) {
        while let Some(socket) = self.to_send.pop_front() {
            self.send_on(socket, 0, files, ctx);
        }
        if !self.to_send_files.is_empty() {
            self.send_files(files, ctx);
        }
        self.scratch.gathered.end_of_turn();
    }

    fn send_files<M>(&mut self, files: &mut Files, ctx: &mut Context<'_, M>) {
        let mut left = self.settings.send_file_turn_bytes;
        let sharing = self.to_send_files.len().clamp(1, TURN_FILE_SENDERS_MAX);
        let share = left / sharing;
        for _ in 0..self.to_send_files.len() {
            if left == 0 {
                break;
            }
            let Some(socket) = self.to_send_files.pop_front() else { break };
            left -= self.send_on(socket, share.min(left), files, ctx);
        }
    }

    /// Sends on one connection, and returns how much of the `file_bytes` budget it used.
    fn send_on<M>(
        &mut self,
        socket: SocketId,
        file_bytes: usize,
        files: &mut Files,
        ctx: &mut Context<'_, M>,
    ) -> usize {
        let Some(connection) = self.connections.get_mut(socket.0) else {
            return 0;
        };
        connection.is_send_scheduled = false;
        if connection.sending != SendState::Ready {
            return 0;
        }
        let (counters, now) = (&*self.counters, ctx.now);
        let mut budget = SendBudget { file_bytes, sent_bytes: 0, counters, now };
        let result = connection.send(&mut self.scratch, &mut budget);
        let used = file_bytes - budget.file_bytes;
        connection.cold.on_sent(used);
        if budget.sent_bytes > 0 {
            ctx.events.push(Event::Sent { socket, bytes: budget.sent_bytes });
        }
        match result.inspect_err(|error| connection.queue.on_error(error)) {
            Ok(SendStatus::Empty) => {
                if connection.stage == Stage::Flushing {
                    self.close_now(socket, CloseReason::Requested, ctx);
                }
            }
            Ok(SendStatus::Blocked) => {
                let operation = Operation::AwaitWritable(Arc::clone(&connection.socket));
                let wait = ctx.ring.start(operation, UserData::Writable(socket));
                connection.sending = SendState::Blocked(wait);
                connection.refits_unsent_limit = true;
            }
            Ok(SendStatus::BudgetExhausted) => {
                connection.is_send_scheduled = true;
                self.to_send_files.push_back(socket);
            }
            Ok(SendStatus::Unopened(file)) => {
                connection.sending = SendState::AwaitingFile;
                if let Err(error) = files.open_to_send(socket, file, now) {
                    self.fail(socket, "open a file for", &error, ctx);
                }
            }
            Ok(SendStatus::Cold(range))
                if range.is_known_miss()
                    && !self.cold_reads.admit(now, socket, &mut connection.cold, || {
                        files.reserve_read(range.disk(), now)
                    }) =>
            {
                counters.cold_reads_postponed.add(1);
                connection.sending = SendState::AwaitingFile;
            }
            Ok(SendStatus::Cold(range)) => {
                counters.cold_ranges.add(range.may_be_miss().into());
                let prefetch = connection.queue.prefetch(range);
                connection.sending = SendState::AwaitingFile;
                if let Err(error) = files.prefetch(socket, prefetch, now) {
                    self.fail(socket, "read a file for", &error, ctx);
                }
            }
            Err(error) => self.fail(socket, "write to", &error, ctx),
        }
        used
    }

    #[inline]
    pub(crate) fn reclaim_chunks(&mut self) {
        self.chunks.end_of_turn();
    }

    pub(crate) fn free_spare_chunks(&mut self) {
        self.chunks.free_spares();
    }

    /// Closes the sockets of a machine that has stopped.
    pub(crate) fn close_all<M>(&mut self, ctx: &mut Context<'_, M>) {
        self.stop_listening(ctx.ring, |_| true);
        self.connect_resolver.forget();
        self.resolver.forget();
        let all: Vec<Token> = self.connections.iter().map(|(token, _)| token).collect();
        for token in all {
            self.close_now(SocketId(token), CloseReason::Requested, ctx);
        }
    }
}

/// Receives into `chunk`, or without one copies through `scratch`.
#[inline]
fn receive_plain(
    socket: &Socket,
    window: usize,
    chunk: Option<&mut BytesMut>,
    scratch: &mut BytesMut,
) -> io::Result<ReadResult> {
    let wanted = chunk.as_ref().map_or(window, |chunk| window.min(chunk.capacity()));
    let bytes = if let Some(chunk) = chunk {
        socket.receive_up_to(chunk, wanted)?;
        chunk.split().freeze()
    } else {
        scratch.clear();
        scratch.reserve(wanted);
        socket.receive_up_to(scratch, wanted)?;
        Bytes::copy_from_slice(scratch)
    };
    let wire_bytes = bytes.len();
    Ok(ReadResult { bytes, wire_bytes, is_full: wire_bytes == wanted, is_last: wire_bytes == 0 })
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

fn remedy(error: &io::Error) -> &'static str {
    match io_error("accept", "", error).kind {
        IoErrorKind::TooManyFiles => "; raise the open file limit with `ulimit -n` or LimitNOFILE",
        _ => "",
    }
}
