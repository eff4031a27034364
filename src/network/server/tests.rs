mod borrowing;
mod brokers;
mod clients;
mod moving;
mod reporting;
mod timing;

use base::{Random, SortedMap};
use io_api::Effect;
use protocol::{
    AddPartitionsToTxnRequest, ApiVersionsRequest, CreateTopicsRequest, CreateTopicsResponse,
    EndTxnRequest, FetchRequest, HeartbeatRequest, LeaveGroupRequest, MetadataRequest,
    OffsetCommitRequest, ProduceRequest, ShareFetchRequest, WriteTxnMarkersRequest, encode_request,
    encode_response,
};

use super::*;

const MB: usize = 1 << 20;
const APIS: [&ApiDescriptor; 12] = [
    &crate::descriptor!(ShareFetchRequest, Partitions, Fetch, Anyone),
    &crate::descriptor!(LeaveGroupRequest, Coordinator, Group, Anyone),
    &crate::descriptor!(HeartbeatRequest, Coordinator, Heartbeat, Anyone),
    &crate::descriptor!(OffsetCommitRequest, Coordinator, Group, Anyone, |_, _| Default::default()),
    &crate::descriptor!(EndTxnRequest, Coordinator, Group, Anyone),
    &crate::descriptor!(WriteTxnMarkersRequest, Partitions, Marker, Anyone, |_, _| {
        Default::default()
    }),
    &crate::descriptor!(AddPartitionsToTxnRequest, Coordinator, Group, Anyone)
        .with_node_class(Class::Verification),
    &crate::descriptor!(ProduceRequest, Partitions, Produce, Anyone, |_, _| Default::default()),
    &crate::descriptor!(FetchRequest, Partitions, Fetch, Anyone).used_by_nodes(),
    &crate::descriptor!(MetadataRequest, Local, Query, Anyone),
    &crate::apis::API_VERSIONS,
    &crate::apis::CREATE_TOPICS,
];

/// A request followed by padding, which decoding ignores.
fn frame<R: protocol::Request>(client_id: &str, request: &R, padding: usize) -> Bytes {
    let encoded = encode_request(1, Some(client_id.into()), *R::VERSIONS.end(), request);
    let body = encoded.expect("it encodes").into_bytes().slice(4..);
    let length = ((body.len() + padding) as u32).to_be_bytes();
    [&length[..], &body, &vec![0; padding]].concat().into()
}

fn produce(acks: i16, bytes: usize) -> Bytes {
    frame("producer", &ProduceRequest { acks, ..Default::default() }, bytes)
}

fn metadata() -> Bytes {
    frame("client", &MetadataRequest::default(), 0)
}

#[derive(Default)]
struct Client {
    /// Written by the client and not yet received by the server.
    input: VecDeque<Bytes>,
    output: Vec<u8>,
    sends: usize,
    is_paused: bool,
    never_reads: bool,
    is_closed: bool,
    moved: Option<(ShardId, Box<dyn Any + Send>)>,
}

/// A server behind a driver that honours windows and pauses.
struct Harness {
    server: Server<()>,
    now: Instant,
    clients: SortedMap<SocketId, Client>,
    pending: VecDeque<(Token, ApiKey)>,
    /// If set, every request is answered at once with this many bytes.
    response_bytes: Option<usize>,
    started: usize,
    peak_bytes: usize,
    effects: Effects<()>,
}

impl Harness {
    fn new(memory_bytes: usize) -> Self {
        Self::sharing(RequestMemory::new(memory_bytes, 1))
    }

    fn sharing(memory: RequestMemory) -> Self {
        let server = Server::new(ServerSettings {
            role: Role::Broker,
            apis: APIS.to_vec(),
            listeners: Vec::new(),
            memory,
            tuning: Tuning::DEFAULT,
            request_bytes_max: 100 << 20,
            idle_ms_max: 600_000,
            warn: |_, _, _, _| {},
        });
        Self {
            server,
            now: Instant::ZERO,
            clients: SortedMap::new(),
            pending: VecDeque::new(),
            response_bytes: None,
            started: 0,
            peak_bytes: 0,
            effects: Effects::new(),
        }
    }

    fn connect(&mut self, input: &[Bytes]) -> SocketId {
        let socket = SocketId(Token::from_bits(self.clients.len() as u64));
        self.server.opened(self.now, socket, 0, "127.0.0.1:1".parse().expect("an address"), false);
        self.clients.insert(socket, Client { input: input.to_vec().into(), ..Client::default() });
        socket
    }

    fn client(&mut self, socket: SocketId) -> &mut Client {
        self.clients.get_mut(&socket).expect("it connected")
    }

    fn disconnect(&mut self, socket: SocketId) -> usize {
        self.client(socket).is_closed = true;
        self.server.closed(self.now, socket).len()
    }

    fn take_requests(&mut self) {
        while let Some((token, frame)) = self.server.next_request(self.now, &mut self.effects) {
            self.started += 1;
            match self.response_bytes {
                Some(bytes) => self.respond(token, &vec![0; bytes]),
                None => self.pending.push_back((token, frame.api_key.expect("it is served"))),
            }
        }
        let budget = &self.server.budget;
        self.peak_bytes = self.peak_bytes.max(budget.client_bytes() + budget.read_ahead_bytes());
    }

    fn respond(&mut self, token: Token, response: &[u8]) {
        self.server.respond(self.now, token, vec![Part::Bytes(Bytes::copy_from_slice(response))]);
    }

    /// One turn. Returns whether another one is due.
    fn turn(&mut self) -> bool {
        self.server.on_time(self.now, &mut self.effects);
        self.take_requests();
        let mut is_busy = false;
        for socket in self.clients.keys().copied().collect::<Vec<_>>() {
            let window = self.server.receive_window(socket).min(512 << 10);
            let client = self.client(socket);
            let is_read = !client.is_paused && !client.is_closed;
            let Some(first) = client.input.front_mut().filter(|_| is_read) else { continue };
            let bytes = first.split_to(window.min(first.len()));
            client.input.pop_front_if(|first| first.is_empty());
            self.server.received(self.now, socket, bytes);
            self.take_requests();
            is_busy = true;
        }
        self.server.end_of_turn(self.now, &mut self.effects);
        while self.server.move_next(&mut self.effects, |it| Some(Box::new(it))).is_some() {}
        for effect in self.effects.drain().collect::<Vec<_>>() {
            let Effect::Socket(effect) = effect else { panic!("{effect:?}") };
            self.perform(effect);
            is_busy = true;
        }
        is_busy || self.server.next_timer(self.now) == Some(self.now)
    }

    fn perform(&mut self, effect: SocketEffect) {
        match effect {
            SocketEffect::Move { socket, to, state } => {
                self.client(socket).moved = Some((to, state))
            }
            SocketEffect::PauseRead { socket } => self.client(socket).is_paused = true,
            SocketEffect::ResumeRead { socket } => self.client(socket).is_paused = false,
            SocketEffect::Send { socket, .. } | SocketEffect::Close { socket, flush: true }
                if self.client(socket).never_reads => {}
            SocketEffect::Close { socket, .. } => drop(self.disconnect(socket)),
            SocketEffect::Send { socket, parts } => {
                self.client(socket).sends += 1;
                for part in parts {
                    let Part::Bytes(bytes) = part else { panic!("{part:?}") };
                    self.client(socket).output.extend_from_slice(&bytes);
                    self.server.sent(self.now, socket, bytes.len() as u64);
                }
            }
            other => panic!("{other:?}"),
        }
    }

    fn settle(&mut self) {
        assert!((0..100_000).any(|_| !self.turn()), "the server spins");
    }

    fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.settle();
        while self.now < end {
            self.now = self.server.next_timer(self.now).map_or(end, |at| at.min(end));
            self.settle();
        }
    }

    fn answer_everything(&mut self) {
        self.settle();
        while let Some((token, _)) = self.pending.pop_front() {
            self.respond(token, b"r");
            self.settle();
        }
    }

    fn closed_count(&self) -> usize {
        self.clients.values().filter(|client| client.is_closed).count()
    }

    fn assert_nothing_held(&self) {
        let held = self.server.held();
        assert!(held.iter().all(|(_, amount)| *amount == 0), "{held:?}");
    }
}

#[test]
fn only_produce_overlaps_produce_and_responses_leave_in_order() {
    let mut harness = Harness::new(64 * MB);
    let socket = harness.connect(&[produce(1, 0), produce(1, 0), metadata(), produce(1, 0)]);
    harness.settle();
    let started: Vec<_> = harness.pending.drain(..).collect();
    assert_eq!(started.len(), 2);
    harness.respond(started[1].0, b"2");
    harness.settle();
    assert_eq!((harness.started, harness.client(socket).sends), (2, 0));
    harness.respond(started[0].0, b"1");
    harness.settle();
    assert_eq!((harness.started, harness.client(socket).sends), (3, 1));
    harness.answer_everything();
    assert_eq!(harness.client(socket).output, b"12rr");
}

#[test]
fn a_burst_stays_within_the_budget_and_all_of_it_is_served() {
    let mut harness = Harness::new(16 * MB);
    let requests = vec![produce(-1, MB); 3];
    for _ in 0..50 {
        harness.connect(&requests);
    }
    harness.advance(Duration::from_secs(60));
    harness.answer_everything();
    assert_eq!((harness.started, harness.closed_count()), (150, 0));
    assert!(harness.peak_bytes <= 16 * MB, "{}", harness.peak_bytes);
    harness.assert_nothing_held();
}

#[test]
fn parked_requests_block_neither_nodes_nor_other_classes_nor_light_clients() {
    for budget in [0, 8 * MB] {
        let mut harness = Harness::new(budget);
        for _ in 0..100 {
            harness.connect(&[produce(-1, 200_000)]);
            harness.connect(&[frame("admin", &CreateTopicsRequest::default(), 50_000)]);
            harness.connect(&[frame("consumer", &FetchRequest::default(), 50_000)]);
        }
        harness.settle();
        assert!(harness.started < 100, "{}", harness.started);
        let follower = frame("broker-2-fetcher", &FetchRequest::default(), 100_000);
        let versions = frame("new", &ApiVersionsRequest::default(), 0);
        for request in [follower.clone(), follower, versions, metadata(), produce(1, 1_000)] {
            let before = harness.started;
            harness.connect(&[request]);
            harness.settle();
            assert_eq!(harness.started, before + 1);
        }
    }
}

#[test]
fn requests_larger_than_the_budget_are_served_one_at_a_time() {
    let mut harness = Harness::new(MB);
    harness.connect(&[produce(1, 30 * MB)]);
    harness.connect(&[frame("client", &MetadataRequest::default(), 30 * MB)]);
    harness.answer_everything();
    assert_eq!(harness.started, 2);
    assert!(harness.peak_bytes < 31 * MB, "{}", harness.peak_bytes);
}

#[test]
fn slow_senders_stay_connected() {
    let mut harness = Harness::new(4 * MB);
    harness.response_bytes = Some(1);
    let request = produce(1, MB);
    let sockets: Vec<_> = (0..20).map(|_| harness.connect(&[])).collect();
    for piece in request.chunks(20_000) {
        for socket in &sockets {
            harness.client(*socket).input.push_back(request.slice_ref(piece));
        }
        harness.advance(Duration::from_secs(1));
    }
    assert_eq!((harness.started, harness.closed_count()), (20, 0));
}

#[test]
fn slow_and_oversized_requests_do_not_hold_up_a_quick_producer() {
    for (senders, bytes) in [(150, MB), (20, 40 * MB)] {
        let mut harness = Harness::new(64 * MB);
        harness.response_bytes = Some(1);
        let start = produce(1, bytes).slice(..70_000);
        for _ in 0..senders {
            harness.connect(std::slice::from_ref(&start));
        }
        harness.advance(Duration::from_secs(1));
        harness.connect(&vec![produce(1, MB); 3]);
        harness.advance(Duration::from_millis(100));
        assert_eq!((harness.started, harness.closed_count()), (3, 0));
        assert!(harness.peak_bytes <= 64 * MB, "{}", harness.peak_bytes);
    }
}

#[test]
fn a_crowd_of_stalled_uploads_gives_way_as_far_as_its_memory_allows() {
    for (stalled_bytes, started) in [(64 * MB, 1), (16 * MB, 0)] {
        let memory = RequestMemory::new(32 * MB, 1).with_stalled_bytes(stalled_bytes);
        let mut harness = Harness::sharing(memory);
        let half = produce(1, MB).slice(..MB / 2);
        for _ in 0..100 {
            harness.connect(std::slice::from_ref(&half));
        }
        harness.settle();
        harness.connect(&[produce(1, MB)]);
        harness.advance(Duration::from_secs(3));
        assert_eq!((harness.started, harness.closed_count()), (started, 0));
        assert!(harness.peak_bytes <= 24 * MB + stalled_bytes, "{}", harness.peak_bytes);
    }
}

#[test]
fn a_small_request_leaves_the_bulk_queue_once_it_is_alone() {
    let mut harness = Harness::new(MB);
    harness.connect(&[produce(-1, MB)]);
    harness.settle();
    harness.response_bytes = Some(1);
    let socket = harness.connect(&[produce(1, 0).repeat(3).into()]);
    harness.settle();
    assert_eq!(harness.client(socket).output.len(), 3);
}

#[test]
fn a_stalled_sender_is_closed_only_when_others_need_its_memory() {
    let mut harness = Harness::new(MB);
    let stalled = harness.connect(&[produce(1, MB).slice(..MB / 2)]);
    harness.advance(Duration::from_secs(60));
    harness.connect(&[produce(1, MB)]);
    harness.advance(Duration::from_secs(4));
    assert_eq!((harness.started, harness.closed_count()), (0, 0));
    harness.advance(Duration::from_secs(2));
    assert!(harness.client(stalled).is_closed);
    assert_eq!((harness.started, harness.closed_count()), (1, 1));
}

#[test]
fn a_claimed_length_reserves_nothing() {
    let mut harness = Harness::new(64 * MB);
    harness.connect(&[produce(1, 10 * MB).slice(..1_000)]);
    harness.settle();
    assert!(harness.peak_bytes < 4_000, "{}", harness.peak_bytes);
}

#[test]
fn unread_responses_are_bounded_and_give_way_to_readers() {
    let mut harness = Harness::new(8 * MB);
    harness.response_bytes = Some(MB);
    for _ in 0..20 {
        let socket = harness.connect(&[metadata().repeat(100).into()]);
        harness.client(socket).never_reads = true;
    }
    let reader = harness.connect(&[metadata()]);
    harness.advance(Duration::from_secs(30));
    assert!(harness.peak_bytes <= 8 * MB, "{}", harness.peak_bytes);
    assert_eq!(harness.client(reader).output.len(), MB);
}

#[test]
fn requests_that_finish_arriving_together_do_not_all_start() {
    let mut harness = Harness::new(8 * MB);
    harness.response_bytes = Some(MB);
    let request = frame("client", &MetadataRequest::default(), 70_000);
    for _ in 0..40 {
        let socket = harness.connect(&[request.slice(..69_000), request.slice(69_000..)]);
        harness.client(socket).never_reads = true;
    }
    harness.settle();
    assert!((4 * MB..=8 * MB).contains(&harness.peak_bytes), "{}", harness.peak_bytes);
}

#[test]
fn acks_0_requests_outlive_their_connection() {
    let mut harness = Harness::new(0);
    harness.connect(&[produce(-1, 0)]);
    let socket = harness.connect(&[produce(0, 0), produce(1, 0), metadata(), produce(0, 0)]);
    harness.settle();
    assert_eq!((harness.started, harness.disconnect(socket)), (1, 0));
    harness.answer_everything();
    assert_eq!(harness.started, 3);
    harness.assert_nothing_held();
}

#[test]
fn memory_returns_when_other_shards_let_go_and_no_sooner() {
    let mut harness = Harness::new(64 * MB);
    let socket = harness.connect(&[produce(-1, MB)]);
    harness.settle();
    let (request, _) = harness.pending[0];
    harness.server.hold(request);
    harness.server.charge_elements(request, 1_000);
    assert_eq!(harness.disconnect(socket), 1);
    assert!(harness.server.budget.client_bytes() > MB + 1_000 * ELEMENT_BYTES);
    harness.server.release_bytes(request, MB);
    assert!(harness.server.budget.client_bytes() < MB);
    assert!(harness.server.respond(harness.now, request, Vec::new()).is_none());
    harness.server.drop_hold(request);
    harness.settle();
    harness.assert_nothing_held();
}

#[test]
fn many_or_expensive_requests_are_spread_over_turns() {
    for (clients, requests, response_bytes, expected) in
        [(1, 150, 1, [64, 128, 150]), (5, 1, 300_000, [2, 4, 5])]
    {
        let mut harness = Harness::new(64 * MB);
        harness.response_bytes = Some(response_bytes);
        for _ in 0..clients {
            harness.connect(&[metadata().repeat(requests).into()]);
        }
        let started = [(); 3].map(|()| (harness.turn(), harness.started).1);
        assert_eq!(started, expected);
    }
}

#[test]
fn only_produce_pins_the_receive_chunk() {
    for (request, pins) in [(produce(1, 0), true), (metadata(), false)] {
        let mut harness = Harness::new(64 * MB);
        let socket = harness.connect(&[]);
        harness.server.received(harness.now, socket, request.clone());
        let started = harness.server.next_request(harness.now, &mut harness.effects);
        harness.settle();
        assert_eq!((started.is_some(), !request.is_unique()), (true, pins));
    }
}

#[test]
fn a_throttled_client_is_served_after_its_throttle_time() {
    let mut harness = Harness::new(64 * MB);
    harness.connect(&[frame("admin", &CreateTopicsRequest::default(), 0), metadata()]);
    harness.settle();
    let response = CreateTopicsResponse { throttle_time_ms: 1_500, ..Default::default() };
    let response = encode_response::<CreateTopicsRequest>(1, 7, &response).expect("it encodes");
    harness.server.respond_throttled(harness.now, harness.pending[0].0, response.into_bytes());
    harness.advance(Duration::from_millis(1_499));
    assert_eq!(harness.started, 1);
    harness.advance(Duration::from_millis(1));
    assert_eq!(harness.started, 2);
}

#[test]
fn closing_and_idle_connections_have_deadlines() {
    let mut harness = Harness::new(64 * MB);
    harness.response_bytes = Some(1);
    harness.connect(&[]);
    let bad = harness.connect(&[metadata(), Bytes::from_static(&[0xff; 4]), metadata()]);
    harness.client(bad).never_reads = true;
    for (seconds, closed) in [(29, 0), (1, 1), (570, 1), (60, 2)] {
        harness.advance(Duration::from_secs(seconds));
        assert_eq!((harness.started, harness.closed_count()), (1, closed));
    }
    harness.assert_nothing_held();
}

#[test]
fn any_budget_serves_any_traffic_and_gets_all_memory_back() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut below = |bound: usize| random.next_u64() as usize % bound;
        let mut harness = Harness::new(1 << below(24));
        let mut expected = SortedMap::new();
        for _ in 0..12 {
            let count = 1 + below(6);
            let requests = (0..count).map(|_| match below(3) {
                0 => frame("client", &MetadataRequest::default(), 1 << below(18)),
                _ => produce(below(2) as i16, 1 << below(18)),
            });
            let stream = Bytes::from(requests.collect::<Vec<_>>().concat());
            let split = 1 + below(stream.len() - 1);
            expected
                .insert(harness.connect(&[stream.slice(..split), stream.slice(split..)]), count);
        }
        for _ in 0..20 {
            harness.now = harness.now + Duration::from_millis(60);
            harness.turn();
            if let Some((token, _)) = harness.pending.remove(below(4)) {
                harness.respond(token, b"r");
            }
            let socket = SocketId(Token::from_bits(below(60) as u64));
            if expected.remove(&socket).is_some() {
                harness.disconnect(socket);
            }
        }
        harness.answer_everything();
        for (socket, count) in expected {
            assert_eq!(harness.client(socket).output.len(), count, "seed {seed}");
        }
        harness.assert_nothing_held();
    }
}

#[test]
fn the_context_names_the_client_of_each_request() {
    let settings = Harness::new(16 << 20).server.settings;
    let listeners = vec!["INTERNAL".into(), "EXTERNAL".into()];
    let mut server = Server::<()>::new(ServerSettings { listeners, ..settings });
    let (socket, address) =
        (SocketId(Token::from_bits(1)), "127.0.0.9:4000".parse().expect("is valid"));
    server.opened(Instant::ZERO, socket, 1, address, false);
    let long = "x".repeat(300);
    let mut now = Instant::ZERO;
    let clients = ["a", "a", "b", &long, "b"].map(|id| {
        now = now + Duration::from_secs(1);
        server.received(now, socket, frame(id, &ProduceRequest::default(), 0));
        let later = now + Duration::from_millis(5);
        let (request, _) = server.next_request(later, &mut Effects::<()>::new()).expect("starts");
        let RequestContext { client, received_at, .. } =
            server.context(request).expect("is pending");
        assert_eq!((client.id.as_deref(), *received_at), (Some(id), now));
        assert_eq!((&*client.listener, client.address), ("EXTERNAL", address));
        assert_eq!(client.principal.name, "ANONYMOUS");
        client.clone()
    });
    assert!(Arc::ptr_eq(&clients[0], &clients[1]), "an unchanged id is not copied");
    assert!(Arc::ptr_eq(&clients[2], &clients[4]), "a long id is not kept");
}

#[test]
fn parked_transaction_traffic_leaves_room_for_what_it_waits_for() {
    let mut harness = Harness::new(16 * MB);
    for (key, request) in [
        (ApiKey::Produce, produce(-1, MB)),
        (
            ApiKey::AddPartitionsToTxn,
            frame("broker-2-txn", &AddPartitionsToTxnRequest::default(), MB),
        ),
        (ApiKey::WriteTxnMarkers, frame("broker-2-txn", &WriteTxnMarkersRequest::default(), MB)),
        (ApiKey::Fetch, frame("broker-2-fetcher", &FetchRequest::default(), MB)),
    ] {
        for _ in 0..40 {
            harness.connect(std::slice::from_ref(&request));
        }
        harness.settle();
        let started = harness.pending.iter().filter(|(_, it)| *it == key).count();
        assert_eq!(started, if key == ApiKey::Produce { 7 } else { 31 }, "{key}");
    }
    harness.answer_everything();
    harness.assert_nothing_held();
}

#[test]
fn the_next_commit_and_a_leave_run_in_order_after_a_disconnect() {
    let mut harness = Harness::new(64 * MB);
    let commit = frame("client", &OffsetCommitRequest::default(), 0);
    let leave = frame("client", &LeaveGroupRequest::default(), 0);
    let socket = harness.connect(&[commit.clone(), commit.clone(), commit, leave]);
    harness.settle();
    harness.pending.clear();
    assert_eq!(harness.disconnect(socket), 1, "the first commit was in flight");
    for expected in [ApiKey::OffsetCommit, ApiKey::LeaveGroup] {
        harness.settle();
        let [(id, api)] = Vec::from_iter(harness.pending.drain(..))[..] else {
            panic!("{expected}")
        };
        assert_eq!(api, expected);
        harness.respond(id, b"response");
    }
    harness.settle();
    assert_eq!(harness.started, 3);
    assert!(harness.server.held().iter().all(|(_, held)| *held == 0));
}
