//! Under which names a server counts its connections.

use client_stats::{ClientTable, Counter, INTERVAL, PageRequest, Window};
use protocol::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::*;

fn counting(table: &ClientTable) -> Harness {
    let mut harness = Harness::new(64 * MB);
    harness.server.count_clients_in(table.clone(), 1);
    harness.response_bytes = Some(7);
    harness
}

/// Each client's principal and pattern, with its requests, connections and errors.
pub(super) fn listed(harness: &mut Harness, table: &ClientTable) -> Vec<String> {
    harness.advance(INTERVAL);
    let page = table.page(harness.now, PageRequest { window: Window::All, cursor: 0 });
    let mut lines = Vec::from_iter(page.rows.into_iter().map(|row| {
        let counts =
            [Counter::Requests, Counter::Connections, Counter::Errors].map(|it| row.counts[it]);
        format!("{} {} {counts:?}", row.principal.unwrap(), row.pattern.unwrap())
    }));
    lines.compact_sort();
    lines
}

#[test]
fn closed_connections_and_changing_ids_are_counted_and_an_idle_server_sleeps() {
    let table = ClientTable::default();
    let mut harness = counting(&table);
    for ids in [&["web-1", "web-1", "job"][..], &["web-2"], &[]] {
        let input = ids.iter().map(|id| frame(id, &MetadataRequest::default(), 0));
        let socket = harness.connect(&Vec::from_iter(input));
        harness.settle();
        harness.disconnect(socket);
    }
    harness.connect(&[metadata(), Bytes::from_static(b"GET / HTTP/1.0\r\n\r\n")]);
    let expected = ["client [1, 1, 1]", "job [1, 0, 0]", "web-* [3, 2, 0]"];
    assert_eq!(listed(&mut harness, &table), expected.map(|it| format!("User:ANONYMOUS {it}")));
    assert_eq!(harness.server.take_client_interval().map(|it| it.requests), Some(5));
    let idle_check = Instant::ZERO + Duration::from_secs(60);
    assert_eq!(harness.server.next_timer(harness.now), Some(idle_check));
}

#[test]
fn a_connection_that_moves_is_counted_once_under_its_own_name() {
    let table = ClientTable::default();
    let [mut source, mut target] = [(); 2].map(|()| counting(&table));
    target.connect(&[metadata()]);
    target.settle();
    source.response_bytes = None;
    let socket = source.connect(&[produce(1, 0)]);
    source.settle();
    let request = source.pending[0].0;
    (0..100).for_each(|_| source.server.count_route(source.now, request, ShardId(0), ShardId(1)));
    source.answer_everything();
    let (state, moved) =
        (source.client(socket).moved.take().unwrap().1, SocketId(Token::from_bits(9)));
    target.clients.insert(moved, Client { input: [produce(1, 0)].into(), ..Client::default() });
    target.server.moved(target.now, Some(moved), state);
    source.advance(INTERVAL);
    let expected = ["User:ANONYMOUS client [1, 1, 0]", "User:ANONYMOUS producer [2, 1, 0]"];
    assert_eq!(listed(&mut target, &table), expected);
}

#[test]
fn a_handshake_counts_for_the_user_who_then_logs_in() {
    for (handshakes, password, expected) in [
        (1, "right", &["User:ann client [2, 1, 0]"][..]),
        (1, "wrong", &["User:ANONYMOUS client [1, 1, 1]"]),
        (5, "right", &["User:ANONYMOUS client [5, 1, 0]", "User:ann client [1, 0, 0]"]),
    ] {
        let table = ClientTable::default();
        let (mut harness, server) = (counting(&table), sasl::plain::server([("ann", "right")]));
        let mechanisms =
            [sasl::EnabledMechanism { name: "PLAIN", server, session_ms_max: 0 }].into();
        let sasl = ListenerSasl { mechanisms, frame_bytes_max: 100, failure_delay: Duration::ZERO };
        harness.server.add_listener(0, "L".into(), Some(Arc::new(sasl)));
        let (mechanism, auth_bytes) = ("PLAIN".into(), format!("\0ann\0{password}").into());
        let mut input = vec![frame("client", &ApiVersionsRequest::default(), 0); handshakes];
        input.push(frame("client", &SaslHandshakeRequest { mechanism, ..Default::default() }, 0));
        input.push(frame(
            "client",
            &SaslAuthenticateRequest { auth_bytes, ..Default::default() },
            0,
        ));
        input.push(metadata());
        harness.connect(&input);
        while harness.turn() {
            let now = Now { mono: harness.now, wall_ms: 0 };
            harness.server.authenticate(now, None, &mut harness.effects);
        }
        assert_eq!(listed(&mut harness, &table), expected);
    }
}

#[test]
fn a_connection_without_requests_is_counted_if_it_lingers_or_fails() {
    let garbage = [Bytes::from_static(b"GET / HTTP/1.0\r\n\r\n")];
    for (input, seconds, expected) in
        [(&[][..], 0, None), (&[], 6, Some("[0, 1, 0]")), (&garbage, 0, Some("[0, 1, 1]"))]
    {
        let table = ClientTable::default();
        let mut harness = counting(&table);
        let socket = harness.connect(input);
        harness.advance(Duration::from_secs(seconds));
        harness.disconnect(socket);
        let expected = Vec::from_iter(expected.map(|it| format!("User:ANONYMOUS  {it}")));
        assert_eq!(listed(&mut harness, &table), expected);
    }
}
