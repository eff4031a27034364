//! Connections that claim to belong to a broker.

use base::{NodeId, Uuid};
use protocol::{RegisterBrokerRecord, SaslAuthenticateRequest, SaslHandshakeRequest};
use quota::Standing;

use super::*;
use crate::gate::tagged;
use crate::identity::BrokerIdentity;
use crate::server::brokers::PROBATION_TIMEOUT;

const BROKER: BrokerIdentity = BrokerIdentity { node: NodeId(2), incarnation: Uuid([7; 16]) };
const INTERNAL: u16 = 0;
const EXTERNAL: u16 = 1;

fn harness() -> Harness {
    let mut harness = Harness::new(64 * MB);
    harness.response_bytes = Some(1);
    harness.server.add_listener(INTERNAL, "INTERNAL".into(), None);
    harness.server.add_listener(EXTERNAL, "EXTERNAL".into(), None);
    harness.server.set_inter_broker_listener("INTERNAL");
    harness
}

fn register(harness: &mut Harness) {
    let (mut image, incarnation_id) = (Image::default(), BROKER.incarnation);
    let record = RegisterBrokerRecord { broker_id: 2, incarnation_id, ..Default::default() };
    image.replay(&record.into()).unwrap();
    harness.server.set_brokers(&image);
}

fn handshake(claim: Option<BrokerIdentity>) -> Bytes {
    let unknown_tags = claim.map(BrokerIdentity::tags).unwrap_or_default();
    frame("broker-2-fetcher", &ApiVersionsRequest { unknown_tags, ..Default::default() }, 0)
}

fn open(harness: &mut Harness, listener: u16, standing: Standing, input: &[Bytes]) -> SocketId {
    let socket = SocketId(Token::from_bits(harness.clients.len() as u64));
    let peer = ([127, 0, 0, 1], 1).into();
    harness.server.opened(harness.now, socket, tagged(listener, standing), peer, false);
    harness.clients.insert(socket, Client { input: input.to_vec().into(), ..Client::default() });
    while harness.turn() {}
    socket
}

fn proofs(harness: &mut Harness) -> usize {
    std::iter::from_fn(|| harness.server.next_change()).filter(|it| !it.is_closed).count()
}

#[test]
fn only_the_registered_incarnation_on_the_inter_broker_listener_is_a_proof() {
    let guess = BrokerIdentity { incarnation: Uuid([8; 16]), ..BROKER };
    let other = BrokerIdentity { node: NodeId(3), ..BROKER };
    for (listener, standing, claim, expected) in [
        (INTERNAL, Standing::Client, Some(BROKER), (1, 2)),
        (INTERNAL, Standing::Client, Some(guess), (0, 2)),
        (INTERNAL, Standing::Client, None, (0, 2)),
        (EXTERNAL, Standing::Client, Some(BROKER), (0, 2)),
        (INTERNAL, Standing::Probation, Some(BROKER), (1, 2)),
        (INTERNAL, Standing::Probation, Some(guess), (0, 1)),
        (INTERNAL, Standing::Probation, Some(other), (0, 1)),
        (INTERNAL, Standing::Probation, None, (0, 0)),
    ] {
        let harness = &mut harness();
        register(harness);
        let fetch = frame("broker-2-fetcher", &FetchRequest::default(), 0);
        let socket = open(harness, listener, standing, &[handshake(claim), fetch]);
        assert_eq!((proofs(harness), harness.started), expected, "{standing:?} {claim:?}");
        assert_eq!(harness.client(socket).is_closed, expected.1 < 2);
    }
}

#[test]
fn a_claim_is_confirmed_by_later_metadata() {
    let harness = &mut harness();
    let socket = open(harness, INTERNAL, Standing::Client, &[handshake(Some(BROKER))]);
    assert_eq!(proofs(harness), 0);
    register(harness);
    harness.client(socket).input.extend([metadata(), metadata()]);
    while harness.turn() {}
    assert_eq!(proofs(harness), 1);
}

#[test]
fn with_an_authorizer_a_proof_needs_cluster_action() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (super_user, expected) in [("User:ANONYMOUS", 1), ("User:node", 0)] {
        let settings = [("authorizer.class.name", class), ("super.users", super_user)];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let harness = &mut harness();
        harness.server.set_authorizer(&acl::Authorizer::new(&settings.into()).unwrap());
        register(harness);
        open(harness, INTERNAL, Standing::Client, &[handshake(Some(BROKER))]);
        assert_eq!(proofs(harness), expected);
    }
}

#[test]
fn on_a_sasl_listener_a_claim_counts_only_after_the_login() {
    let harness = &mut harness();
    let server = sasl::plain::server([("node", "right")]);
    let mechanisms = [sasl::EnabledMechanism { name: "PLAIN", server, session_ms_max: 0 }].into();
    let sasl = ListenerSasl { mechanisms, frame_bytes_max: 1_000, failure_delay: Duration::ZERO };
    harness.server.add_listener(2, "SECURED".into(), Some(Arc::new(sasl)));
    harness.server.set_inter_broker_listener("SECURED");
    register(harness);
    let socket = open(harness, 2, Standing::Probation, &[handshake(Some(BROKER))]);
    assert_eq!((proofs(harness), harness.started), (0, 1));
    let start = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
    let auth_bytes = Bytes::from_static(b"\0node\0right");
    let login = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
    harness.client(socket).input.extend([frame("", &start, 0), frame("", &login, 0), metadata()]);
    for _ in 0..10 {
        harness.turn();
        let now = base::Now { mono: harness.now, wall_ms: 0 };
        harness.server.authenticate(now, None, &mut harness.effects);
    }
    assert_eq!((proofs(harness), harness.started), (1, 2));
}

#[test]
fn a_silent_connection_fails_its_probation() {
    let harness = &mut harness();
    register(harness);
    let inputs = [vec![], vec![handshake(Some(BROKER))]];
    let sockets = inputs.map(|input| open(harness, INTERNAL, Standing::Probation, &input));
    harness.now = harness.now + PROBATION_TIMEOUT;
    while harness.turn() {}
    assert_eq!(sockets.map(|it| harness.client(it).is_closed), [true, false]);
}

#[test]
fn a_probation_begins_after_the_tls_handshake() {
    let (harness, socket) = (&mut harness(), SocketId(Token::from_bits(0)));
    let (number, peer) = (tagged(INTERNAL, Standing::Probation), ([127, 0, 0, 1], 1).into());
    harness.server.opened(harness.now, socket, number, peer, true);
    harness.clients.insert(socket, Client::default());
    let is_closed_later = |harness: &mut Harness| {
        harness.now = harness.now + PROBATION_TIMEOUT;
        while harness.turn() {}
        harness.client(socket).is_closed
    };
    assert!(!is_closed_later(harness));
    harness.server.secured(harness.now, socket, None);
    assert!(is_closed_later(harness));
}

#[test]
fn the_client_id_of_a_node_prevents_no_eviction_on_another_listener() {
    let harness = &mut harness();
    for listener in [INTERNAL, EXTERNAL] {
        open(harness, listener, Standing::Client, &[handshake(None)]);
    }
    assert_eq!(harness.server.evict(harness.now, 2, None, Duration::ZERO, &mut harness.effects), 1);
}

#[test]
fn only_a_proof_keeps_a_connection_out_of_the_clients() {
    let guess = BrokerIdentity { incarnation: Uuid([8; 16]), ..BROKER };
    for (claim, clients) in [(Some(BROKER), 0), (Some(guess), 1), (None, 1)] {
        let (mut harness, table) = (harness(), client_stats::ClientTable::default());
        harness.server.count_clients_in(table.clone(), 1);
        register(&mut harness);
        let socket = open(&mut harness, INTERNAL, Standing::Client, &[handshake(claim)]);
        harness.disconnect(socket);
        assert_eq!(super::clients::listed(&mut harness, &table).len(), clients);
    }
}
