use io_api::{Effect, Effects, SocketEffect, SocketId};
use protocol::{ApiKey, ProduceRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest};
use sasl::{EnabledMechanism, ListenerSasl, ServerExchange, ServerMechanism, ServerStep};

use super::*;
use crate::{ApiDescriptor, Role, Server, ServerSettings, descriptor};

const PRODUCE: ApiDescriptor =
    descriptor!(ProduceRequest, Partitions, Produce, Anyone, |_, _| Default::default());

/// A mechanism whose thread never finishes.
struct Stuck;

impl ServerMechanism for Stuck {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(Stuck)
    }
}

impl ServerExchange for Stuck {
    fn step(&mut self, _: &mut Environment<'_>, _: &[u8]) -> Result<ServerStep, Failure> {
        Ok(ServerStep::Pending)
    }
}

fn server() -> Server<()> {
    let mut server = Server::new(ServerSettings {
        role: Role::Broker,
        apis: vec![&PRODUCE],
        listeners: vec!["L".into()],
        memory: crate::RequestMemory::new(32 << 20, 1),
        tuning: io_api::Tuning::DEFAULT,
        request_bytes_max: 1 << 20,
        idle_ms_max: 0,
        warn: |_, _, _, _| {},
    });
    let mechanisms =
        [("PLAIN", sasl::plain::server([("ann", "right")])), ("STUCK", Box::new(Stuck))]
            .map(|(name, server)| EnabledMechanism { name, server, session_ms_max: 60_000 })
            .into();
    let failure_delay = Duration::from_millis(100);
    let listener = Arc::new(ListenerSasl { mechanisms, frame_bytes_max: 100, failure_delay });
    server.set_sasl(NodeSasl { listeners: [("L".into(), listener)].into(), ..Default::default() });
    server
}

fn frame<R: Request>(request: R) -> Bytes {
    protocol::encode_request(1, None, *R::VERSIONS.end(), &request).unwrap().into_bytes()
}

/// With `acks=0`, and over the size limit of logins if `padding` is.
fn produce(padding: usize) -> Bytes {
    let transactional_id = Some("x".repeat(padding).into());
    frame(ProduceRequest { transactional_id, ..Default::default() })
}

fn login(mechanism: &str, password: &str) -> Bytes {
    let auth_bytes = format!("\0ann\0{password}").into();
    let handshake =
        frame(SaslHandshakeRequest { mechanism: mechanism.into(), ..Default::default() });
    [handshake, frame(SaslAuthenticateRequest { auth_bytes, ..Default::default() })].concat().into()
}

fn connect(server: &mut Server<()>, frames: &[Bytes]) -> SocketId {
    let socket = SocketId(Token::from_bits(server.connection_count() as u64));
    server.opened(Instant::ZERO, socket, 0, "127.0.0.1:1".parse().unwrap(), false);
    server.received(Instant::ZERO, socket, frames.concat().into());
    socket
}

/// Runs turns at a time. Returns the sends, the closes and the principals of admitted requests.
fn run(server: &mut Server<()>, ms: u64) -> Vec<String> {
    let now = Now { mono: Instant::ZERO + Duration::from_millis(ms), wall_ms: 0 };
    let (effects, mut seen) = (&mut Effects::<()>::new(), Vec::new());
    while server.next_timer(now.mono).is_some_and(|at| at <= now.mono) {
        server.on_time(now.mono, effects);
        while let Some((request, frame)) = server.next_request(now.mono, effects) {
            assert_eq!(frame.api_key, Some(ApiKey::Produce));
            seen.push(server.context(request).unwrap().client.principal.to_string());
            server.respond(now.mono, request, Vec::new());
        }
        server.authenticate(now, None, effects);
        server.end_of_turn(now.mono, effects);
        for effect in effects.drain() {
            match effect {
                Effect::Socket(SocketEffect::Send { .. }) => seen.push("send".into()),
                Effect::Socket(SocketEffect::Close { socket, .. }) => {
                    server.closed(now.mono, socket);
                    seen.push("close".into());
                }
                _ => {}
            }
        }
    }
    if server.connection_count() == 0 {
        assert!(server.held().iter().all(|(_, held)| *held == 0), "{:?}", server.held());
    }
    seen
}

#[test]
fn requests_behind_a_login_run_as_its_user_until_the_session_expires() {
    let server = &mut server();
    let socket = connect(server, &[login("PLAIN", "right"), produce(200)]);
    assert_eq!(run(server, 0), ["send", "send", "User:ann"]);
    assert!(run(server, 60_000).is_empty());
    server.received(Instant::ZERO, socket, produce(0));
    assert!(run(server, 60_001).is_empty());
    assert_eq!(run(server, 60_101), ["close"]);
}

#[test]
fn a_failure_is_delayed_and_allows_no_second_attempt() {
    let server = &mut server();
    connect(server, &[login("PLAIN", "wrong"), login("PLAIN", "right"), produce(0)]);
    assert_eq!(run(server, 0), ["send"]);
    assert!(run(server, 99).is_empty());
    assert_eq!(run(server, 100), ["send", "close"]);
}

#[test]
fn records_left_by_an_unauthenticated_client_are_dropped() {
    let server = &mut server();
    let socket = connect(server, &[produce(0), produce(0)]);
    server.closed(Instant::ZERO, socket);
    assert!(run(server, 0).is_empty());
}

#[test]
fn a_login_has_a_size_limit_and_a_deadline() {
    let server = &mut server();
    connect(server, &[]);
    connect(server, &[produce(200).slice(..4)]);
    assert_eq!(run(server, 0), ["close"]);
    assert!(run(server, 29_999).is_empty());
    assert_eq!(run(server, 30_000), ["close"]);
}

#[test]
fn the_deadline_of_a_login_begins_after_the_tls_handshake() {
    let (server, socket) = (&mut server(), SocketId(Token::from_bits(0)));
    server.opened(Instant::ZERO, socket, 0, "127.0.0.1:1".parse().unwrap(), true);
    assert!(run(server, 40_000).is_empty());
    server.secured(Instant::ZERO + Duration::from_secs(40), socket, None);
    assert!(run(server, 69_999).is_empty());
    assert_eq!(run(server, 70_000), ["close"]);
}

#[test]
fn a_crowd_of_logins_waits_within_a_memory_limit_and_times_out() {
    let server = &mut server();
    let crowd = PENDING_BYTES_MAX / LOGIN_BYTES;
    for _ in 0..crowd {
        connect(server, &[login("STUCK", "")]);
        run(server, 0);
    }
    let room = server.connection_count();
    assert!((16_000..crowd).contains(&room), "{room}");
    for (ms, open) in [(0, room), (29_999, room), (30_000, 0)] {
        run(server, ms);
        assert_eq!(server.connection_count(), open);
    }
}

#[test]
fn failed_logins_over_the_log_limit_are_counted() {
    let client =
        crate::context::Client::new(Principal::anonymous(), "L".into(), ([127, 0, 0, 1], 1).into());
    let connection = Connection::new(SocketId(Token::NONE), 0, client, Instant::ZERO);
    let log = AuditLog::default();
    for _ in 0..130 {
        audit(&log, Instant::ZERO, &connection, &"wrong password".into());
    }
    assert_eq!(log.admit(Instant::ZERO + Duration::from_secs(1)), Some(30));
}
