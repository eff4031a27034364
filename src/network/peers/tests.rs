mod streams;

use super::*;
use io_api::{Effect, IoError};
use protocol::api_versions_response::ApiVersion;
use protocol::{DescribeClusterRequest, DescribeClusterResponse, RequestFrame};
use protocol::{VoteRequest, encode_response};

const PEER: u8 = 7;
const SOCKET: SocketId = SocketId(Token::from_bits(3));
const CLOSED: CloseReason = CloseReason::PeerClosed;
const TIMEOUT: Duration = Duration::from_secs(2);

/// A client with one peer, which the test plays.
struct Harness {
    peers: Peers<u8, &'static str>,
    effects: Effects<()>,
    now: Instant,
}

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

impl Harness {
    fn new() -> Self {
        let settings = PeerSettings::default();
        let mut peers = Peers::new(static_str("node-1"), settings, Random::new(1));
        let mut effects = Effects::new();
        peers.set_address(PEER, HostPort::new("127.0.0.1", 9093), &mut effects);
        Self { peers, effects, now: at(0) }
    }

    fn send(&mut self, token: &'static str) {
        let request = (token, PeerRequest::new(DescribeClusterRequest::default()));
        self.peers.send(self.now, PEER, request, TIMEOUT, &mut self.effects);
    }

    fn events(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        while let Some(event) = self.peers.next_event() {
            events.push(match event {
                PeerEvent::Connected(_) => "connected".to_owned(),
                PeerEvent::Lost(_) => "lost".to_owned(),
                PeerEvent::Refused(_) => "refused".to_owned(),
                PeerEvent::Unreachable(_) => "unreachable".to_owned(),
                PeerEvent::Response { token, response, .. } => {
                    let read = response.decode::<DescribeClusterRequest>();
                    let id = read.map_or("?".into(), |response| response.cluster_id);
                    format!("{token}: {id}")
                }
                PeerEvent::Failed { token, error, .. } => format!("{token}: {error:?}"),
            });
        }
        events
    }

    /// The token of the pending connection attempt.
    fn connecting(&mut self) -> Token {
        let found = self.effects.drain().find_map(|effect| match effect {
            Effect::Socket(SocketEffect::Connect { token, .. }) => Some(token),
            _ => None,
        });
        found.expect("a connection is to be opened")
    }

    fn refuse(&mut self) {
        let token = self.connecting();
        let error = IoError {
            kind: IoErrorKind::Refused,
            action: "connect to",
            subject: String::new(),
            cause: String::new(),
        };
        self.peers.on_connected(self.now, token, Err(error), &mut self.effects);
    }

    fn connect(&mut self) {
        let token = self.connecting();
        self.peers.on_connected(self.now, token, Ok(SOCKET), &mut self.effects);
    }

    /// The requests sent since the last call.
    fn requests(&mut self) -> Vec<RequestFrame> {
        let mut stream = Vec::new();
        for effect in self.effects.drain() {
            if let Effect::Socket(SocketEffect::Send { parts, .. }) = effect {
                for part in parts {
                    let Part::Bytes(bytes) = part else { panic!("a request has no file") };
                    stream.extend_from_slice(&bytes);
                }
            }
        }
        let mut frames = Frames::default();
        frames.push(stream.into());
        let mut requests = Vec::new();
        while let Some(frame) = frames.next(i32::MAX).expect("whole frames are sent") {
            requests.push(RequestFrame::decode(frame).expect("they have headers"));
        }
        requests
    }

    fn receive(&mut self, bytes: &[u8]) {
        let bytes = Bytes::copy_from_slice(bytes);
        assert!(self.peers.on_received(self.now, SOCKET, bytes, &mut self.effects));
    }

    /// Completes the handshake with these versions of DescribeCluster.
    fn handshake(&mut self, versions: Option<(i16, i16)>) {
        self.handshake_with(ErrorCode::NONE, versions);
    }

    fn handshake_with(&mut self, error_code: ErrorCode, versions: Option<(i16, i16)>) {
        let [handshake] = &self.requests()[..] else { panic!("one handshake is sent") };
        assert_eq!(handshake.api_key, Some(ApiKey::ApiVersions));
        let listed = |(min_version, max_version)| ApiVersion {
            api_key: ApiKey::DescribeCluster.code(),
            min_version,
            max_version,
            ..ApiVersion::default()
        };
        let api_keys = versions.map(listed).into_iter().collect();
        let response = ApiVersionsResponse { error_code, api_keys, ..Default::default() };
        let (id, version) = (handshake.correlation_id, handshake.version);
        let frame = encode_response::<ApiVersionsRequest>(id, version, &response);
        self.receive(&frame.expect("it is carried").into_bytes());
    }

    fn open() -> Self {
        let mut harness = Self::new();
        harness.send("first");
        harness.connect();
        harness.handshake(Some((0, 1)));
        assert_eq!(harness.events(), ["connected"]);
        harness
    }
}

fn response(request: &RequestFrame, cluster: &'static str) -> Vec<u8> {
    let response = DescribeClusterResponse {
        cluster_id: static_str(cluster),
        ..DescribeClusterResponse::default()
    };
    let (id, version) = (request.correlation_id, request.version);
    let frame = encode_response::<DescribeClusterRequest>(id, version, &response);
    frame.expect("it is carried").into_bytes().to_vec()
}

#[test]
fn a_request_opens_a_connection_and_uses_the_highest_common_version() {
    let mut harness = Harness::open();
    let requests = harness.requests();
    let [request] = &requests[..] else { panic!("one request is sent") };
    assert_eq!((request.version, request.client_id.as_deref()), (1, Some("node-1")));
    harness.receive(&response(request, "here"));
    assert_eq!(harness.events(), ["first: here"]);
    assert_eq!(harness.peers.next_timer(), None, "nothing is in flight");
}

#[test]
fn fragmented_responses_match_requests_in_order() {
    let mut harness = Harness::open();
    harness.send("second");
    let requests = harness.requests();
    let [first, second] = &requests[..] else { panic!("two requests are sent") };
    let stream = [response(first, "a"), response(second, "b")].concat();
    for byte in &stream {
        harness.receive(std::slice::from_ref(byte));
    }
    assert_eq!(harness.events(), ["first: a", "second: b"]);
}

#[test]
fn a_wrong_correlation_id_closes_the_connection() {
    let mut harness = Harness::open();
    harness.send("second");
    let requests = harness.requests();
    harness.receive(&response(&requests[1], "b"));
    assert_eq!(harness.events(), ["first: Disconnected", "second: Disconnected", "lost"]);
    let mut left = harness.effects.drain();
    assert!(matches!(left.next(), Some(Effect::Socket(SocketEffect::Close { .. }))));
}

#[test]
fn an_unsupported_api_is_not_sent() {
    let mut harness = Harness::new();
    harness.send("first");
    harness.connect();
    harness.handshake(None);
    assert_eq!(harness.events(), ["connected", "first: Unsupported"]);
    let request = ("vote", PeerRequest::new(VoteRequest::default()));
    harness.peers.send(harness.now, PEER, request, TIMEOUT, &mut harness.effects);
    assert_eq!(harness.events(), ["vote: Unsupported"]);
    assert!(harness.requests().is_empty());
}

#[test]
fn an_incompatible_peer_gets_no_requests() {
    let mut harness = Harness::new();
    harness.send("first");
    harness.connect();
    harness.handshake_with(ErrorCode::INVALID_REQUEST, Some((0, 1)));
    // `Lost` would make the caller reconnect at once.
    assert_eq!(harness.events(), ["first: Incompatible", "unreachable"]);
    harness.send("second");
    assert_eq!(harness.events(), ["second: BackingOff"]);
}

#[test]
fn the_reconnect_backoff_doubles() {
    let mut harness = Harness::new();
    for backoff in [50, 100, 200, 400, 800, 1000, 1000] {
        harness.send("first");
        harness.refuse();
        assert_eq!(harness.events(), ["first: Disconnected", "refused"]);
        let before = harness.now;
        harness.now = before + Duration::from_millis(backoff * 79 / 100);
        harness.send("too soon");
        assert_eq!(harness.events(), ["too soon: BackingOff"]);
        harness.now = before + Duration::from_millis(backoff * 121 / 100);
    }
    harness.send("first");
    harness.connect();
    harness.handshake(Some((0, 1)));
    assert!(harness.peers.on_closed(harness.now, SOCKET, &CLOSED, &mut harness.effects));
    assert_eq!(harness.events(), ["connected", "first: Disconnected", "lost"]);
    harness.effects.drain();
    harness.send("too soon");
    assert_eq!(harness.events(), ["too soon: BackingOff"]);
    harness.peers.probe(harness.now, PEER, &mut harness.effects);
    harness.refuse();
    assert_eq!(harness.events(), ["refused"]);

    // A peer that accepts and then closes is lost, not refused.
    harness.peers.probe(harness.now, PEER, &mut harness.effects);
    harness.connect();
    assert!(harness.peers.on_closed(harness.now, SOCKET, &CLOSED, &mut harness.effects));
    assert_eq!(harness.events(), ["lost"]);
}

#[test]
fn requests_and_connection_attempts_time_out() {
    let mut harness = Harness::open();
    harness.now = at(1000);
    harness.send("later");
    let due = harness.peers.next_timer().expect("requests are in flight");
    assert_eq!(due, at(2000));
    harness.now = due;
    harness.peers.on_time(due, &mut harness.effects);
    assert_eq!(harness.events(), ["first: TimedOut", "later: TimedOut", "lost"]);

    // A request times out even while the connection is still being opened.
    let mut harness = Harness::new();
    harness.send("first");
    let token = harness.connecting();
    assert_eq!(harness.peers.next_timer(), Some(at(2000)));
    harness.peers.on_time(at(2000), &mut harness.effects);
    assert_eq!(harness.events(), ["first: TimedOut"]);
    harness.peers.on_time(at(10_000), &mut harness.effects);
    assert_eq!(harness.events(), ["unreachable"]);
    harness.peers.on_connected(at(10_001), token, Ok(SOCKET), &mut harness.effects);
    let mut left = harness.effects.drain();
    assert!(matches!(left.next(), Some(Effect::Socket(SocketEffect::Close { .. }))));
}

#[test]
fn requests_are_limited_and_need_an_address() {
    let mut harness = Harness::new();
    for _ in 0..PEER_REQUESTS_MAX {
        harness.send("one of many");
    }
    harness.send("one too many");
    assert_eq!(harness.events(), ["one too many: Busy"]);
    let request = ("who", PeerRequest::new(DescribeClusterRequest::default()));
    harness.peers.send(harness.now, 9, request, TIMEOUT, &mut harness.effects);
    assert_eq!(harness.events(), ["who: Unknown"]);
}

#[test]
fn an_address_change_reconnects() {
    let mut harness = Harness::open();
    harness.requests();
    let elsewhere = HostPort::new("127.0.0.1", 9094);
    harness.peers.set_address(PEER, elsewhere.clone(), &mut harness.effects);
    assert_eq!(harness.events(), ["first: Disconnected"]);
    harness.send("second");
    let address = harness.effects.drain().find_map(|effect| match effect {
        Effect::Socket(SocketEffect::Connect { to, .. }) => Some(to),
        _ => None,
    });
    assert_eq!(address, Some(elsewhere));
    assert!(!harness.peers.on_closed(harness.now, SOCKET, &CLOSED, &mut harness.effects));
}

/// Sends a request every 500 ms. Returns the index of the response that ends the connection.
fn replaced_after(codes: &[ErrorCode]) -> Option<usize> {
    let mut harness = Harness::open();
    harness.answer_only::<DescribeClusterRequest>(Default::default());
    codes.iter().position(|&error_code| {
        harness.now = harness.now + Duration::from_millis(500);
        harness.send("next");
        let response = DescribeClusterResponse { error_code, ..Default::default() };
        harness.answer_only::<DescribeClusterRequest>(response);
        !harness.peers.owns(SOCKET)
    })
}

#[test]
fn only_lasting_rejections_by_a_wrong_node_replace_the_connection() {
    let wrong = ErrorCode::NOT_CONTROLLER;
    assert_eq!(replaced_after(&[wrong; 20]), Some(5), "sampled after 1 s, then 2 s of errors");
    assert_eq!(replaced_after(&[wrong, wrong, wrong, wrong, ErrorCode::NONE].repeat(4)), None);
    assert_eq!(replaced_after(&[ErrorCode::CLUSTER_AUTHORIZATION_FAILED; 20]), None);
}

#[test]
fn replacing_a_connection_fails_no_request() {
    let mut harness = Harness::open();
    ["second", "third", "fourth"].into_iter().for_each(|token| harness.send(token));
    let error_code = ErrorCode::NOT_CONTROLLER;
    let rejection = DescribeClusterResponse { error_code, ..Default::default() };
    for (request, ms) in harness.requests().iter().zip([0, 1_000, 2_000, 2_000]) {
        harness.now = at(ms);
        if harness.peers.pending(PEER) == 1 {
            harness.send("held back");
            assert!(harness.requests().is_empty());
        }
        let (id, version) = (request.correlation_id, request.version);
        let frame = encode_response::<DescribeClusterRequest>(id, version, &rejection);
        harness.receive(&frame.unwrap().into_bytes());
    }
    assert_eq!(harness.events(), ["first: ", "second: ", "third: ", "fourth: "]);
    harness.connect();
    harness.handshake(Some((0, 1)));
    harness.answer_only::<DescribeClusterRequest>(Default::default());
    assert_eq!(harness.events(), ["connected", "held back: "]);
}

impl Harness {
    fn with_sasl() -> Self {
        let mut harness = Self::new();
        harness.peers.set_sasl(Some(sasl::plain::client("node", "secret")));
        harness.send("first");
        harness.connect();
        harness.handshake(Some((0, 1)));
        harness
    }

    fn answer_only<R: Request>(&mut self, response: R::Response) {
        let [request] = &self.requests()[..] else { panic!("one request is sent") };
        assert_eq!(request.api_key, Some(R::API_KEY));
        let frame = encode_response::<R>(request.correlation_id, request.version, &response);
        self.receive(&frame.unwrap().into_bytes());
    }

    fn answer_login(&mut self, error_code: ErrorCode) {
        self.answer_only::<protocol::SaslHandshakeRequest>(Default::default());
        self.answer_only::<protocol::SaslAuthenticateRequest>(protocol::SaslAuthenticateResponse {
            error_code,
            session_lifetime_ms: 100,
            ..Default::default()
        });
    }
}

#[test]
fn reauthentication_waits_for_responses_and_holds_requests_back() {
    let mut harness = Harness::with_sasl();
    harness.answer_login(ErrorCode::NONE);
    harness.now = at(85);
    harness.send("second");
    harness.answer_only::<DescribeClusterRequest>(Default::default());
    assert_eq!(harness.peers.next_timer(), Some(at(85)));
    harness.peers.on_time(at(85), &mut harness.effects);
    harness.answer_login(ErrorCode::NONE);
    harness.answer_only::<DescribeClusterRequest>(Default::default());
    assert_eq!(harness.events(), ["connected", "first: ", "second: "]);
}

#[test]
fn a_rejected_or_unanswered_login_fails_the_requests() {
    let mut harness = Harness::with_sasl();
    harness.answer_login(ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert_eq!(harness.events(), ["first: Incompatible", "unreachable"]);
    assert!(harness.requests().is_empty());

    let mut harness = Harness::with_sasl();
    harness.peers.on_time(at(10_000), &mut harness.effects);
    assert_eq!(harness.events(), ["first: TimedOut", "lost"]);
}
