//! A client for requests to other nodes: one connection per peer, opened on demand.

mod misdirection;
mod silence;
mod streams;

use std::collections::VecDeque;
use std::fmt::{self, Debug, Display};
use std::hash::Hash;
use std::sync::Arc;

use base::{Duration, HostPort, Instant, Random, RecentMap, Slab, Token};
use bytes::Bytes;
use io_api::{CloseReason, Effects, IoErrorKind, IoResult, Part, SocketEffect, SocketId};
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, Message, Reader, Request,
    SOFTWARE_NAME, Str, encode_request, read_response_header, static_str,
};
use sasl::{ClientLogin, ClientMechanism, LoginStep, POLL_INTERVAL};
use smart_default::SmartDefault;

use crate::frames::Frames;
use crate::identity::BrokerIdentity;
use crate::log_limits::LogLimits;
use crate::peer_response::PeerResponse;
use crate::versions::PeerVersions;
use misdirection::Misdirection;
pub use streams::STREAM_REQUESTS_MAX;
use streams::Stream;

/// Incomplete requests per peer. Further ones fail at once.
pub const PEER_REQUESTS_MAX: usize = 64;
/// Known peers, and connections being opened.
const PEERS_MAX: usize = 1 << 16;
/// The largest accepted response, in bytes: somewhat above a broker's largest request. A Fetch is
/// exempt, because the fetch settings and the size of a batch already limit its response.
pub const RESPONSE_BYTES_MAX: i32 = 128 << 20;
/// Up to this size, a response gets its whole buffer at once. Growing it would copy megabytes.
const RESERVED_BYTES_MAX: i32 = 12 << 20;
/// The ApiVersions version of the handshake: the first one that names the software. Every release
/// of Kafka with KRaft supports it.
const HANDSHAKE_VERSION: i16 = 3;
/// The random variation of a reconnect backoff.
const JITTER_PERCENT: u64 = 20;
/// The part of a SASL session after which the next request re-authenticates first.
const SESSION_USED_PERCENT: u32 = 85;

const CANNOT_CONNECT: &str = "cannot connect to a node";

/// Connection timeouts and backoffs. The defaults are those of Kafka's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub struct PeerSettings {
    /// The delay before reconnecting after a failure (`reconnect.backoff.ms`). It doubles with each
    /// consecutive failure.
    #[default(Duration::from_millis(50))]
    pub backoff_min: Duration,
    /// The longest delay (`reconnect.backoff.max.ms`).
    #[default(Duration::from_millis(1000))]
    pub backoff_max: Duration,
    /// The time allowed for connecting and the handshake (`socket.connection.setup.timeout.ms`).
    #[default(Duration::from_secs(10))]
    pub connect_timeout: Duration,
}

/// Why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// No address was set for the peer.
    #[error("the peer's address is unknown")]
    Unknown,
    /// The peer has [`PEER_REQUESTS_MAX`] incomplete requests.
    #[error("too many requests in flight")]
    Busy,
    /// The reconnect backoff has not elapsed.
    #[error("waiting to reconnect")]
    BackingOff,
    /// The connection could not be opened, or broke.
    #[error("disconnected")]
    Disconnected,
    /// The request or the connection setup timed out.
    #[error("timed out")]
    TimedOut,
    /// The peer rejected ApiVersions or the SASL login.
    #[error("the handshake or authentication failed")]
    Incompatible,
    /// The nodes have no version of the API in common.
    #[error("the peer does not support the API")]
    Unsupported,
    /// The negotiated version cannot encode the request.
    #[error("the peer's API version cannot encode the request")]
    NotCarried,
}

/// What happened to a peer.
#[derive(Debug)]
pub enum PeerEvent<P, T> {
    /// The handshake has completed.
    Connected(P),
    /// An open connection was lost, possibly during the handshake.
    Lost(P),
    /// The connection was refused.
    Refused(P),
    /// Connecting timed out or failed for another reason.
    Unreachable(P),
    /// A request completed.
    Response {
        /// The peer.
        peer: P,
        /// The token given to [`Peers::send`].
        token: T,
        /// The response.
        response: PeerResponse,
    },
    /// A request failed. The peer may still have processed it.
    Failed {
        /// The peer.
        peer: P,
        /// The token given to [`Peers::send`].
        token: T,
        /// The cause.
        error: PeerError,
    },
}

/// A request that is encoded once the version has been negotiated.
#[derive(derive_more::Debug)]
#[debug("PeerRequest({api_key:?})")]
pub struct PeerRequest {
    api_key: ApiKey,
    encode: Box<Encode>,
}

/// Takes the peer's versions, the correlation id, the client id and the version of the request.
type Encode = dyn FnOnce(&PeerVersions, i32, Str, i16) -> Result<Bytes, PeerError>;

impl PeerRequest {
    /// Wraps a request of any API. It fails if it sets a field that the peer's version lacks and
    /// cannot ignore.
    pub fn new<R: Request + 'static>(request: R) -> Self {
        Self::negotiated(|_| Ok(request))
    }

    /// A request that `build` makes once the peer's versions are known.
    pub fn negotiated<R: Request + 'static>(
        build: impl FnOnce(&PeerVersions) -> Result<R, PeerError> + 'static,
    ) -> Self {
        let encode = |versions: &PeerVersions, correlation_id, client_id, version| {
            let frame = encode_request(correlation_id, Some(client_id), version, &build(versions)?);
            frame.map(|frame| frame.into_bytes()).map_err(|_| PeerError::NotCarried)
        };
        Self { api_key: R::API_KEY, encode: Box::new(encode) }
    }

    /// Encodes the request in the highest common version. Returns that and the length-prefixed
    /// frame.
    ///
    /// # Errors
    /// If there is no such version, or it cannot express the request.
    pub fn encode(
        self,
        versions: &PeerVersions,
        correlation_id: i32,
        client_id: Str,
    ) -> Result<(i16, Bytes), PeerError> {
        let version = versions.highest_common(self.api_key).ok_or(PeerError::Unsupported)?;
        Ok((version, (self.encode)(versions, correlation_id, client_id, version)?))
    }
}

/// A request that waits for the connection.
#[derive(Debug)]
struct Unsent<T> {
    token: T,
    deadline: Instant,
    request: PeerRequest,
}

/// A request that waits for its response.
#[derive(Debug)]
struct Sent<T> {
    token: T,
    deadline: Instant,
    correlation_id: i32,
    api_key: ApiKey,
    version: i16,
    /// Set if it stands for all requests of a stream. The other fields then describe the latest.
    stream: Option<Stream<T>>,
}

/// The state of the connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// The next request opens a connection.
    None,
    /// Requests fail until this time.
    BackingOff { until: Instant },
    /// The connection is being opened.
    Connecting { token: Token, deadline: Instant },
    /// The ApiVersions request is in flight.
    Handshaking { socket: SocketId, deadline: Instant, correlation_id: i32 },
    /// A SASL login is running. `poll_at` is set while it waits for another thread.
    Authenticating { socket: SocketId, deadline: Instant, poll_at: Option<Instant> },
    /// The handshake has completed.
    Open { socket: SocketId },
}

#[derive(Debug)]
struct Peer<T> {
    address: HostPort,
    /// Whether the address was set after the last [`Peers::expire_addresses`].
    is_address_current: bool,
    client_id: Str,
    link: Link,
    login: Option<ClientLogin>,
    /// Set once the connection has a session that expires.
    reauthenticate_at: Option<Instant>,
    frames: Frames,
    versions: PeerVersions,
    next_correlation: i32,
    /// Consecutive connection failures.
    failures: u32,
    misdirection: Misdirection,
    silence: silence::Silence,
    /// The requests of a stream that wait for the end of a re-authentication.
    held: Vec<Part>,
    unsent: VecDeque<Unsent<T>>,
    sent: VecDeque<Sent<T>>,
}

/// Connections to other nodes. `P` identifies a peer and `T` a request.
///
/// Responses arrive in request order, and a timeout closes the connection. Traffic that must not
/// wait for other traffic needs its own `P` for the same node. Failures are logged here, with a
/// rate limit, and a connection that appears to lead to the wrong node is replaced.
pub struct Peers<P, T> {
    client_id: Str,
    settings: PeerSettings,
    random: Random,
    peers: RecentMap<P, Peer<T>>,
    sockets: RecentMap<SocketId, P>,
    connecting: Slab<P>,
    tls: Option<Arc<str>>,
    sasl: Option<Arc<dyn ClientMechanism>>,
    events: VecDeque<PeerEvent<P, T>>,
    identity: Option<BrokerIdentity>,
    log_limits: LogLimits,
}

impl<P: Debug, T: Debug> Debug for Peers<P, T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Peers").field("peers", &self.peers).finish_non_exhaustive()
    }
}

impl<P: Copy + Eq + Hash, T> Peers<P, T> {
    /// Creates a client without peers. `random` provides the backoff jitter.
    pub fn new(client_id: Str, settings: PeerSettings, random: Random) -> Self {
        Self {
            client_id,
            settings,
            random,
            peers: RecentMap::default(),
            sockets: RecentMap::default(),
            connecting: Slab::new(PEERS_MAX),
            tls: None,
            sasl: None,
            events: VecDeque::new(),
            identity: None,
            log_limits: LogLimits::default(),
        }
    }

    /// Authenticates new connections with this mechanism.
    pub fn set_sasl(&mut self, mechanism: Option<Arc<dyn ClientMechanism>>) {
        self.sasl = mechanism;
    }

    /// Claims this identity on new connections.
    pub fn set_identity(&mut self, identity: BrokerIdentity) {
        self.identity = Some(identity);
    }

    /// Shares the limit on warnings with other clients.
    pub fn set_log_limits(&mut self, limits: &LogLimits) {
        self.log_limits = limits.clone();
    }

    /// Takes the oldest event.
    pub fn next_event(&mut self) -> Option<PeerEvent<P, T>> {
        self.events.pop_front()
    }

    /// Whether [`Peers::next_event`] would return an event.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Secures new connections with the TLS settings of this listener.
    pub fn set_tls(&mut self, listener: Option<Arc<str>>) {
        self.tls = listener;
    }

    /// Whether the socket is a connection to a peer.
    pub fn owns(&self, socket: SocketId) -> bool {
        self.sockets.contains_key(&socket)
    }

    /// The number of incomplete requests to a peer.
    pub fn pending(&self, peer: P) -> usize {
        self.peers.get(&peer).map_or(0, |known| known.unsent.len() + known.sent.len())
    }

    /// Overrides the client id for a known peer, until its address changes.
    pub fn set_client_id(&mut self, peer: P, client_id: &Str) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.client_id = client_id.clone();
        }
    }

    /// Whether the peer has an address.
    pub fn is_known(&self, peer: P) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Sets a peer's address. A change closes its connection.
    ///
    /// # Panics
    /// If there are too many peers.
    pub fn set_address<M>(&mut self, peer: P, address: HostPort, effects: &mut Effects<M>) {
        match self.peers.get_mut(&peer) {
            Some(known) if known.address == address => {
                known.is_address_current = true;
                return;
            }
            Some(_) => self.forget(peer, effects),
            None => assert!(self.peers.len() < PEERS_MAX, "too many peers"),
        }
        let fresh = Peer {
            address,
            is_address_current: true,
            client_id: self.client_id.clone(),
            link: Link::None,
            login: None,
            reauthenticate_at: None,
            frames: Frames::default(),
            versions: PeerVersions::default(),
            next_correlation: 0,
            failures: 0,
            misdirection: Misdirection::default(),
            silence: Default::default(),
            held: Vec::new(),
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
        };
        self.peers.insert(peer, fresh);
    }

    /// Removes a peer and fails its requests.
    pub fn forget<M>(&mut self, peer: P, effects: &mut Effects<M>) {
        self.disconnect(peer, PeerError::Disconnected, effects);
        self.peers.remove(&peer);
    }

    /// Removes the peers that `is_kept` rejects.
    pub fn retain<M>(&mut self, is_kept: impl Fn(P) -> bool, effects: &mut Effects<M>) {
        let others: Vec<P> = self.peers.keys().copied().filter(|peer| !is_kept(*peer)).collect();
        others.into_iter().for_each(|peer| self.forget(peer, effects));
    }

    /// Sends a request. Its response or failure becomes an event within `timeout`.
    pub fn send<M>(
        &mut self,
        now: Instant,
        peer: P,
        (token, request): (T, PeerRequest),
        timeout: Duration,
        effects: &mut Effects<M>,
    ) {
        let error = match self.peers.get_mut(&peer) {
            None => PeerError::Unknown,
            Some(known) if known.unsent.len() + known.sent.len() >= PEER_REQUESTS_MAX => {
                PeerError::Busy
            }
            Some(Peer { link: Link::BackingOff { until }, .. }) if *until > now => {
                PeerError::BackingOff
            }
            Some(known) => {
                let deadline = now + timeout;
                known.unsent.push_back(Unsent { token, deadline, request });
                return self.flush(now, peer, effects);
            }
        };
        self.events.push_back(PeerEvent::Failed { peer, token, error });
    }

    /// Like [`Peers::send`] for a request that its caller encodes, from the version, the
    /// correlation id and the client id. Returns false, and sends nothing, if `encode` declines or
    /// the connection is not ready and idle.
    #[inline]
    pub fn try_send<M>(
        &mut self,
        now: Instant,
        peer: P,
        (token, api_key): (T, ApiKey),
        timeout: Duration,
        effects: &mut Effects<M>,
        encode: impl FnOnce(i16, i32, &str) -> Option<Bytes>,
    ) -> bool {
        let Some(known) = self.peers.get_mut(&peer) else { return false };
        if let Link::Open { socket } = known.link
            && known.is_address_current
            && known.unsent.is_empty()
            && known.sent.is_empty()
            && !known.misdirection.is_detected()
            && known.reauthenticate_at.is_none_or(|at| at > now)
            && let Some(version) = known.versions.highest_common(api_key)
            && let Some(frame) = encode(version, known.next_correlation, &known.client_id)
        {
            let (deadline, correlation_id) = (now + timeout, known.correlate());
            known.sent.push_back(Sent {
                token,
                deadline,
                correlation_id,
                api_key,
                version,
                stream: None,
            });
            let mut parts = effects.spare_parts().take();
            parts.push(Part::Bytes(frame));
            effects.socket(SocketEffect::Send { socket, parts });
            return true;
        }
        false
    }

    /// Makes [`Peers::try_send`] decline for each peer until its address is set again.
    pub fn expire_addresses(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.is_address_current = false);
    }

    /// Connects regardless of the backoff, to find out whether a lost peer is still running.
    pub fn probe<M>(&mut self, now: Instant, peer: P, effects: &mut Effects<M>) {
        if let Some(known) = self.peers.get_mut(&peer)
            && matches!(known.link, Link::None | Link::BackingOff { .. })
        {
            known.link = Link::None;
            self.connect(now, peer, effects);
        }
    }

    /// When [`Peers::on_time`] is due.
    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        let at = self.peers.values().map(Peer::next_timer).fold(Instant::FAR_FUTURE, Instant::min);
        (at != Instant::FAR_FUTURE).then_some(at)
    }

    /// Fails overdue requests. One that was sent also closes its connection, because later
    /// responses would queue behind it.
    pub fn on_time<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        let peers: Vec<P> = self.peers.keys().copied().collect();
        for peer in peers {
            let known = self.peers.get_mut(&peer).expect("it was listed");
            match known.link {
                Link::Connecting { deadline, .. } if deadline <= now => {
                    self.warn(now, peer, CANNOT_CONNECT, &"the connection attempt timed out");
                    self.fail(now, peer, PeerError::TimedOut, effects);
                    self.events.push_back(PeerEvent::Unreachable(peer));
                    continue;
                }
                Link::Handshaking { deadline, .. } | Link::Authenticating { deadline, .. }
                    if deadline <= now =>
                {
                    self.warn(now, peer, CANNOT_CONNECT, &"the handshake timed out");
                    self.fail(now, peer, PeerError::TimedOut, effects);
                    continue;
                }
                Link::Authenticating { poll_at: Some(at), .. } if at <= now => {
                    match self.advance_login(now, peer, None, effects) {
                        Ok(()) => self.flush(now, peer, effects),
                        Err(reason) => self.reject(now, peer, &reason, effects),
                    }
                    continue;
                }
                _ => {}
            }
            if let Some(sent) = known.sent.iter().find(|sent| sent.deadline <= now) {
                let cause = format!("{} timed out", sent.api_key);
                self.warn(now, peer, "a node does not respond; reconnecting", &cause);
                self.fail(now, peer, PeerError::TimedOut, effects);
                continue;
            }
            let (overdue, unsent) =
                known.unsent.drain(..).partition(|unsent| unsent.deadline <= now);
            known.unsent = unsent;
            let overdue: VecDeque<Unsent<T>> = overdue;
            let failed = overdue.into_iter().map(|unsent| PeerEvent::Failed {
                peer,
                token: unsent.token,
                error: PeerError::TimedOut,
            });
            self.events.extend(failed);
        }
    }

    /// Takes the result of a connection attempt.
    pub fn on_connected<M>(
        &mut self,
        now: Instant,
        token: Token,
        result: IoResult<SocketId>,
        effects: &mut Effects<M>,
    ) {
        let peer = self.connecting.remove(token);
        let waited = peer.and_then(|peer| self.peers.get(&peer).map(|known| (peer, known.link)));
        let waiting = waited.and_then(|(peer, link)| match link {
            Link::Connecting { token: of_link, deadline } if of_link == token => {
                Some((peer, deadline))
            }
            _ => None,
        });
        match (waiting, result) {
            (Some((peer, deadline)), Ok(socket)) => {
                self.sockets.insert(socket, peer);
                self.handshake(peer, socket, deadline, effects);
            }
            (Some((peer, _)), Err(error)) => {
                let event = match error.kind {
                    IoErrorKind::Refused => PeerEvent::Refused(peer),
                    _ => PeerEvent::Unreachable(peer),
                };
                self.warn(now, peer, CANNOT_CONNECT, &error);
                self.fail(now, peer, PeerError::Disconnected, effects);
                self.events.push_back(event);
            }
            // The attempt was abandoned.
            (None, Ok(socket)) => effects.socket(SocketEffect::Close { socket, flush: false }),
            (None, Err(_)) => {}
        }
    }

    /// Takes received bytes. Returns false if the socket is not a peer's.
    pub fn on_received<M>(
        &mut self,
        now: Instant,
        socket: SocketId,
        bytes: Bytes,
        effects: &mut Effects<M>,
    ) -> bool {
        let Some(&peer) = self.sockets.get(&socket) else { return false };
        let mut known = self.peers.get_mut(&peer).expect("a socket belongs to a peer");
        known.frames.push(bytes);
        if matches!(known.link, Link::Open { .. }) {
            known.silence.heard_at = now;
        }
        loop {
            let is_fetch = known.sent.front().is_some_and(|sent| sent.api_key == ApiKey::Fetch);
            let limit = if is_fetch { i32::MAX } else { RESPONSE_BYTES_MAX };
            let taken = match known.frames.next(limit) {
                Ok(None) => {
                    known.frames.settle();
                    known.frames.reserve_unfinished(RESERVED_BYTES_MAX);
                    if !known.unsent.is_empty() || known.misdirection.is_detected() {
                        self.flush(now, peer, effects);
                    }
                    return true;
                }
                Ok(Some(frame)) => self.take_frame(now, peer, frame, effects),
                Err(error) => Err(error.to_string()),
            };
            if let Err(reason) = taken {
                self.reject(now, peer, &reason, effects);
                return true;
            }
            known = self.peers.get_mut(&peer).expect("a valid response removes no peer");
        }
    }

    /// A socket has closed. Returns false if it is not a peer's.
    pub fn on_closed<M>(
        &mut self,
        now: Instant,
        socket: SocketId,
        reason: &CloseReason,
        effects: &mut Effects<M>,
    ) -> bool {
        let Some(peer) = self.sockets.get(&socket).copied() else { return false };
        let is_open = matches!(self.peers[&peer].link, Link::Open { .. });
        match reason {
            CloseReason::Failed(error) if !is_open => self.warn(now, peer, CANNOT_CONNECT, error),
            CloseReason::Failed(error) if self.pending(peer) > 0 => {
                self.warn(now, peer, "lost the connection to a node", error);
            }
            _ if !is_open => {
                let cause = "it closed the connection during the handshake";
                self.warn(now, peer, CANNOT_CONNECT, &cause);
            }
            // Nodes close idle connections, and all connections when they stop.
            _ => {}
        }
        self.fail(now, peer, PeerError::Disconnected, effects);
        true
    }

    /// Closes every connection and fails every request.
    pub fn close<M>(&mut self, effects: &mut Effects<M>) {
        let peers: Vec<P> = self.peers.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.forget(peer, effects));
    }

    fn connect<M>(&mut self, now: Instant, peer: P, effects: &mut Effects<M>) {
        let known = self.peers.get_mut(&peer).expect("the peer is known");
        let Ok(token) = self.connecting.insert(peer) else {
            known.link = Link::BackingOff { until: now + self.settings.backoff_max };
            return;
        };
        known.link = Link::Connecting { token, deadline: now + self.settings.connect_timeout };
        effects.socket(SocketEffect::Connect {
            token,
            to: known.address.clone(),
            tls: self.tls.clone(),
        });
    }

    fn handshake<M>(
        &mut self,
        peer: P,
        socket: SocketId,
        deadline: Instant,
        effects: &mut Effects<M>,
    ) {
        let known = self.peers.get_mut(&peer).expect("the peer is known");
        let correlation_id = known.correlate();
        known.link = Link::Handshaking { socket, deadline, correlation_id };
        let handshake = ApiVersionsRequest {
            client_software_name: static_str(SOFTWARE_NAME),
            client_software_version: static_str(env!("CARGO_PKG_VERSION")),
            unknown_tags: self.identity.map(BrokerIdentity::tags).unwrap_or_default(),
            ..ApiVersionsRequest::default()
        };
        let client_id = Some(known.client_id.clone());
        let frame = encode_request(correlation_id, client_id, HANDSHAKE_VERSION, &handshake);
        let parts = vec![Part::Bytes(frame.expect("its version carries it").into_bytes())];
        effects.socket(SocketEffect::Send { socket, parts });
    }

    /// Sends the queued requests, connecting first if necessary.
    fn flush<M>(&mut self, now: Instant, peer: P, effects: &mut Effects<M>) {
        let Some(known) = self.peers.get_mut(&peer) else { return };
        let needs_login = known.reauthenticate_at.is_some_and(|at| at <= now);
        match known.link {
            Link::None | Link::BackingOff { .. } => {
                if !known.unsent.is_empty() {
                    self.connect(now, peer, effects);
                }
            }
            Link::Connecting { .. } | Link::Handshaking { .. } | Link::Authenticating { .. } => {}
            Link::Open { .. } if known.misdirection.is_detected() => {
                if known.sent.iter().all(|sent| sent.stream.is_some()) {
                    let unsent = std::mem::take(&mut known.unsent);
                    self.disconnect(peer, PeerError::Disconnected, effects);
                    self.peers.get_mut(&peer).expect("the peer is known").unsent = unsent;
                    self.flush(now, peer, effects);
                }
            }
            Link::Open { socket } if needs_login => {
                if known.sent.iter().all(|it| it.stream.is_some()) && !known.unsent.is_empty() {
                    let deadline = now + self.settings.connect_timeout;
                    known.link = Link::Authenticating { socket, deadline, poll_at: Some(now) };
                }
            }
            Link::Open { socket } => {
                let mut parts = Vec::new();
                while let Some(unsent) = known.unsent.pop_front() {
                    match known.write(unsent) {
                        Ok(frame) => parts.push(Part::Bytes(frame)),
                        Err((token, error)) => {
                            self.events.push_back(PeerEvent::Failed { peer, token, error });
                        }
                    }
                }
                if !parts.is_empty() {
                    effects.socket(SocketEffect::Send { socket, parts });
                }
            }
        }
    }

    /// Takes one response, or returns why it is invalid.
    fn take_frame<M>(
        &mut self,
        now: Instant,
        peer: P,
        frame: Bytes,
        effects: &mut Effects<M>,
    ) -> Result<(), String> {
        let known = self.peers.get_mut(&peer).expect("the peer is known");
        // The last responses of a stream can precede those of a re-authentication.
        if let Link::Authenticating { poll_at: None, .. } = known.link
            && (known.sent.is_empty() || ClientLogin::is_response(&frame))
        {
            return self.advance_login(now, peer, Some(frame), effects);
        }
        let mut body = Reader::new(frame);
        if let Link::Handshaking { socket, deadline, correlation_id } = known.link {
            known.versions = read_handshake(&mut body, correlation_id)?;
            known.link = Link::Authenticating { socket, deadline, poll_at: None };
            return self.advance_login(now, peer, None, effects);
        }
        let (token, response) = known.match_response(body)?;
        if let Some(error) = known.misdirection.inspect(now, &response) {
            let message =
                "a node keeps rejecting requests; reconnecting in case it is the wrong one";
            self.warn(now, peer, message, &error);
        }
        self.events.push_back(PeerEvent::Response { peer, token, response });
        Ok(())
    }

    /// Starts or continues a login. Without SASL, the connection opens at once.
    #[inline(never)]
    fn advance_login<M>(
        &mut self,
        now: Instant,
        peer: P,
        response: Option<Bytes>,
        effects: &mut Effects<M>,
    ) -> Result<(), String> {
        let known = self.peers.get_mut(&peer).expect("the peer is known");
        let Link::Authenticating { socket, ref mut poll_at, .. } = known.link else {
            unreachable!("no login is running")
        };
        let login = self.sasl.as_deref().map(|mechanism| {
            let new = || ClientLogin::new(mechanism, &known.address.host, known.client_id.clone());
            known.login.get_or_insert_with(new)
        });
        let step = match (login, response) {
            (None, _) => LoginStep::Done { session_lifetime: None },
            (Some(login), None) => login.poll()?,
            (Some(login), Some(frame)) => login.on_response(frame)?,
        };
        match step {
            LoginStep::Pending => *poll_at = Some(now + POLL_INTERVAL),
            LoginStep::Send(frame) => {
                *poll_at = None;
                effects.socket(SocketEffect::Send { socket, parts: vec![Part::Bytes(frame)] });
            }
            LoginStep::Done { session_lifetime } => {
                if known.reauthenticate_at.is_none() {
                    self.events.push_back(PeerEvent::Connected(peer));
                }
                known.reauthenticate_at =
                    session_lifetime.map(|lifetime| now + lifetime / 100 * SESSION_USED_PERCENT);
                (known.link, known.login) = (Link::Open { socket }, None);
                known.failures = 0;
                if !known.held.is_empty() {
                    let parts = std::mem::take(&mut known.held);
                    effects.socket(SocketEffect::Send { socket, parts });
                }
            }
        }
        Ok(())
    }

    /// Closes a connection after an invalid response or a failed login.
    #[inline(never)]
    fn reject<M>(&mut self, now: Instant, peer: P, reason: &str, effects: &mut Effects<M>) {
        let Peer { address, link, .. } = &self.peers[&peer];
        if let Some(suppressed) = self.allow_warning(now, address, "closing a connection") {
            tracing::warn!(peer = %address, suppressed, "closing a connection: {reason}");
        }
        let is_incompatible = !matches!(link, Link::Open { .. });
        let error = if is_incompatible { PeerError::Incompatible } else { PeerError::Disconnected };
        self.fail(now, peer, error, effects);
    }

    #[inline(never)]
    fn warn(&mut self, now: Instant, peer: P, message: &'static str, cause: &dyn Display) {
        let address = &self.peers[&peer].address;
        if let Some(suppressed) = self.allow_warning(now, address, message) {
            tracing::warn!(peer = %address, cause = cause.to_string(), suppressed, "{message}");
        }
    }

    fn allow_warning(&self, now: Instant, to: &HostPort, message: &'static str) -> Option<u64> {
        self.log_limits.peers.with(|limiter| limiter.allow(now, (to.clone(), message)))
    }

    /// Closes a failed connection and starts the backoff.
    fn fail<M>(&mut self, now: Instant, peer: P, error: PeerError, effects: &mut Effects<M>) {
        let link = self.peers[&peer].link;
        self.disconnect(peer, error, effects);
        let known = self.peers.get_mut(&peer).expect("the peer is known");
        let doubled = self.settings.backoff_min.saturating_mul(1 << known.failures.min(16));
        let backoff = doubled.min(self.settings.backoff_max);
        known.failures = known.failures.saturating_add(1);
        let percent = 100 - JITTER_PERCENT + self.random.below(2 * JITTER_PERCENT + 1);
        let percent = u32::try_from(percent).expect("it is less than 200");
        known.link = Link::BackingOff { until: now + backoff * percent / 100 };
        if error == PeerError::Incompatible {
            self.events.push_back(PeerEvent::Unreachable(peer));
        } else if matches!(
            link,
            Link::Handshaking { .. } | Link::Authenticating { .. } | Link::Open { .. }
        ) {
            self.events.push_back(PeerEvent::Lost(peer));
        }
    }

    /// Closes the connection and fails its requests.
    fn disconnect<M>(&mut self, peer: P, error: PeerError, effects: &mut Effects<M>) {
        let Some(known) = self.peers.get_mut(&peer) else { return };
        match std::mem::replace(&mut known.link, Link::None) {
            Link::None | Link::BackingOff { .. } => {}
            // `on_connected` closes the socket of an unknown token.
            Link::Connecting { token, .. } => drop(self.connecting.remove(token)),
            Link::Handshaking { socket, .. }
            | Link::Authenticating { socket, .. }
            | Link::Open { socket } => {
                self.sockets.remove(&socket);
                effects.socket(SocketEffect::Close { socket, flush: false });
            }
        }
        (known.frames, known.misdirection, known.held) = Default::default();
        (known.login, known.reauthenticate_at) = (None, None);
        let sent = std::mem::take(&mut known.sent).into_iter().map(|sent| sent.token);
        let unsent = std::mem::take(&mut known.unsent).into_iter().map(|unsent| unsent.token);
        let failed = sent.chain(unsent).map(|token| PeerEvent::Failed { peer, token, error });
        self.events.extend(failed);
    }
}

impl<T> Peer<T> {
    fn correlate(&mut self) -> i32 {
        let id = self.next_correlation;
        self.next_correlation = id.wrapping_add(1) & i32::MAX;
        id
    }

    /// Finds the request of a response, and reads the header.
    #[inline]
    fn match_response(&mut self, mut body: Reader) -> Result<(T, PeerResponse), String> {
        let streamed = self.continue_stream(&body);
        let sent = self.sent.front().ok_or("unsolicited response")?;
        let (api_key, version) = (sent.api_key, sent.version);
        let header = read_response_header(&mut body, api_key, version);
        let received = header.map_err(|error| error.to_string())?;
        if streamed.is_none() && received != sent.correlation_id {
            return Err(format!("expected correlation id {}, got {received}", sent.correlation_id));
        }
        let (token, sequence) =
            streamed.unwrap_or_else(|| (self.sent.pop_front().expect("it was looked at").token, 0));
        let peer_versions = self.versions.clone();
        Ok((token, PeerResponse { api_key, version, peer_versions, sequence, body }))
    }

    fn next_timer(&self) -> Instant {
        let mut at = match self.link {
            Link::Connecting { deadline, .. } | Link::Handshaking { deadline, .. } => deadline,
            Link::Authenticating { deadline, poll_at, .. } => poll_at.unwrap_or(deadline),
            Link::None | Link::BackingOff { .. } | Link::Open { .. } => Instant::FAR_FUTURE,
        };
        for request in &self.sent {
            at = at.min(request.deadline);
        }
        for request in &self.unsent {
            at = at.min(request.deadline);
        }
        at
    }

    /// Encodes a request in the highest common version and marks it as in flight.
    fn write(&mut self, unsent: Unsent<T>) -> Result<Bytes, (T, PeerError)> {
        let Unsent { token, deadline, request } = unsent;
        let (api_key, correlation_id) = (request.api_key, self.correlate());
        let encoded = request.encode(&self.versions, correlation_id, self.client_id.clone());
        let (version, frame) = match encoded {
            Ok(encoded) => encoded,
            Err(error) => return Err((token, error)),
        };
        self.sent.push_back(Sent {
            token,
            deadline,
            correlation_id,
            api_key,
            version,
            stream: None,
        });
        Ok(frame)
    }
}

/// Reads the peer's API versions from the handshake response.
fn read_handshake(body: &mut Reader, correlation_id: i32) -> Result<PeerVersions, String> {
    let header = read_response_header(body, ApiKey::ApiVersions, HANDSHAKE_VERSION);
    let received = header.map_err(|error| error.to_string())?;
    if received != correlation_id {
        return Err(format!("expected correlation id {correlation_id}, got {received}"));
    }
    let response = ApiVersionsResponse::decode(body, HANDSHAKE_VERSION);
    let response = response.map_err(|error| format!("invalid ApiVersions response: {error}"))?;
    if response.error_code != ErrorCode::NONE {
        return Err(format!("ApiVersions failed: {}", response.error_code));
    }
    Ok(PeerVersions::of(&response))
}

#[cfg(test)]
mod tests;
