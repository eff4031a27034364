//! Connections that move between the servers of two shards.

use super::*;

/// Shard 0 with a request in flight, a pending move to shard 1, and `next` received behind it.
fn moving(next: Bytes) -> (Harness, SocketId, Token) {
    let mut source = Harness::new(64 * MB);
    let socket = source.connect(&[produce(1, 10)]);
    source.settle();
    let (request, _) = source.pending.pop_front().unwrap();
    (0..100).for_each(|_| source.server.count_route(source.now, request, ShardId(0), ShardId(1)));
    source.client(socket).input.push_back(next);
    source.settle();
    assert_eq!(source.started, 1, "the next request waits");
    assert!(source.client(socket).moved.is_none(), "so does the move");
    (source, socket, request)
}

fn departed(next: Bytes) -> Box<dyn Any + Send> {
    let (mut source, socket, request) = moving(next);
    source.respond(request, b"first");
    source.settle();
    assert_eq!(source.client(socket).output, b"first");
    assert_eq!(source.server.connection_count(), 0);
    assert!(source.server.held().iter().all(|(_, held)| *held == 0));
    let (to, state) = source.client(socket).moved.take().unwrap();
    assert_eq!(to, ShardId(1));
    state
}

fn arrive(connections: usize, state: Box<dyn Any + Send>) -> (Harness, SocketId) {
    let (mut target, socket) = (Harness::new(64 * MB), SocketId(Token::from_bits(1000)));
    for _ in 0..connections {
        target.connect(&[]);
    }
    target.clients.insert(socket, Client::default());
    let attachment = target.server.moved(target.now, Some(socket), state);
    assert!(attachment.is_some_and(|it| it.is::<SocketId>()));
    target.settle();
    (target, socket)
}

#[test]
fn buffered_input_moves_with_the_connection() {
    let next = produce(1, 100);
    let (mut target, socket) = arrive(15, departed([&next[..], &next[..20]].concat().into()));
    assert_eq!(target.started, 1);
    target.client(socket).input.push_back(next.slice(20..));
    target.settle();
    assert_eq!(target.started, 2);
}

#[test]
fn a_crowded_shard_returns_a_connection_once() {
    let (mut target, socket) = arrive(16, departed(produce(1, 10)));
    let (to, state) = target.client(socket).moved.take().unwrap();
    assert_eq!((to, target.started), (ShardId(0), 0));
    assert_eq!(arrive(100, state).0.started, 1);
}

#[test]
fn a_slow_request_cancels_the_move() {
    let (mut source, socket, _) = moving(produce(1, 10));
    source.advance(Duration::from_millis(20));
    assert_eq!(source.started, 2);
    assert!(source.client(socket).moved.is_none());
}

#[test]
fn unacknowledged_records_survive_a_disconnect_during_the_move() {
    let (mut source, socket, _) = moving(produce(0, 10));
    source.disconnect(socket);
    source.settle();
    assert_eq!(source.started, 2);

    let mut target = Harness::new(64 * MB);
    target.server.moved(target.now, None, departed(produce(0, 10)));
    target.settle();
    assert_eq!((target.started, target.server.connection_count()), (1, 0));
}

#[test]
fn a_connection_that_has_consumed_stays_with_its_fetch_session() {
    let mut source = Harness::new(64 * MB);
    let socket = source.connect(&[frame("client", &FetchRequest::default(), 0), produce(1, 10)]);
    for _ in 0..2 {
        source.settle();
        let (id, _) = source.pending.pop_front().unwrap();
        (0..100).for_each(|_| source.server.count_route(source.now, id, ShardId(0), ShardId(1)));
        source.respond(id, b"response");
    }
    source.settle();
    assert!(source.client(socket).moved.is_none());
}

#[test]
fn a_consumers_coordinator_connection_follows_its_group() {
    for (request, moves) in [
        (frame("client", &HeartbeatRequest::default(), 0), true),
        (frame("client", &OffsetCommitRequest::default(), 0), true),
        // A producer sends it on the connection that follows its records.
        (frame("client", &EndTxnRequest::default(), 0), false),
    ] {
        let mut source = Harness::new(64 * MB);
        let socket = source.connect(&[request]);
        source.settle();
        let (id, api) = source.pending.pop_front().unwrap();
        (0..100).for_each(|_| source.server.count_route(source.now, id, ShardId(0), ShardId(1)));
        source.respond(id, b"response");
        source.settle();
        assert_eq!(source.client(socket).output, b"response");
        assert_eq!(source.client(socket).moved.is_some(), moves, "{api}");
    }
}

#[test]
fn a_move_to_a_less_busy_shard_waits_up_to_a_second_while_it_delays_no_request() {
    for (response_ms, has_next, moves) in
        [(500, false, true), (1_100, false, false), (50, true, false)]
    {
        let mut source = Harness::new(64 * MB);
        let fetch = frame("client", &FetchRequest::default(), 0);
        let socket = source.connect(&[fetch]);
        source.settle();
        let (request, _) = source.pending.pop_front().unwrap();
        let connection = source.server.take_work(source.now)[0].connection;
        assert!(source.server.move_connection(source.now, connection, ShardId(1)));
        source.client(socket).input.extend(has_next.then(metadata));
        source.advance(Duration::from_millis(response_ms));
        source.respond(request, b"records");
        source.settle();
        assert_eq!(source.client(socket).output, b"records");
        assert_eq!(source.client(socket).moved.is_some(), moves, "{response_ms} ms");
    }
}
