use base::{LeaderEpoch, Offset, ShardId, Uuid};
use broker_replicas::fixture::{Fixture, Network, SentRequest, TOPIC};
use protocol::{ReadShareGroupStateRequest, WriteShareGroupStateRequest};
use shard_messages::{PartitionKey, ReplyReceiver};
use share_state::{State, StateApi, StateBatch, Write};

use super::*;

const OPERATIONS_MAX: usize = super::submissions::OPERATIONS_MAX.default_count();

const STATE_TOPIC: Uuid = Uuid([5; 16]);
/// The timeout of a submission with the default configs.
const TIMEOUT: Duration = Duration::from_secs(20);
const UNAVAILABLE: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;

struct Harness {
    fixture: Fixture,
    network: Network,
    persister: Persister,
}

impl Harness {
    /// The state topic has one partition with this leader, or does not exist.
    fn new(leader: Option<i32>) -> Self {
        let mut fixture = Fixture::new("");
        fixture.register_broker(2);
        fixture.create_topic("t", TOPIC, &[1, 1]);
        if let Some(leader) = leader {
            fixture.create_topic(SHARE_STATE_TOPIC, STATE_TOPIC, &[leader]);
        }
        let persister = Persister::new(fixture.cx().setup);
        Self { fixture, network: Network::new(), persister }
    }

    fn submit(&mut self, tag: u64, request: Request) {
        self.persister.submit(self.fixture.cx().now.mono, tag, request);
    }

    /// Ends a turn and returns the requests to other brokers.
    fn turn(&mut self) -> Vec<SentRequest> {
        let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
        self.persister.process_responses(cx, client);
        self.persister.flush(cx, client);
        self.network.requests(&mut self.fixture)
    }

    fn advance(&mut self, duration: Duration) -> Vec<SentRequest> {
        self.fixture.advance(duration);
        self.network.client.on_time(&mut self.fixture.cx());
        self.persister.on_time(&mut self.fixture.cx());
        self.turn()
    }

    fn respond<R: StateApi>(&mut self, sent: &SentRequest, response: Response) -> Vec<SentRequest> {
        let row = |it: Request| ((it.key.topic, it.key.partition), response.clone());
        let rows = sent.body::<R>().into_operations().into_iter().map(row).collect();
        self.network.respond::<R>(&mut self.fixture, sent, &R::from_rows(rows));
        self.turn()
    }

    fn results(&mut self) -> Vec<(u64, ErrorCode)> {
        let results = std::iter::from_fn(|| self.persister.next_result());
        results.map(|(tag, it)| (tag, it.err().map_or(ErrorCode::NONE, |it| it.code))).collect()
    }
}

fn request(group: &str, partition: i32, operation: Operation) -> Request {
    let key = ShareKey { topic: TOPIC, partition: PartitionIndex(partition), group: group.into() };
    Request { key, operation }
}

fn read(group: &str, partition: i32) -> Request {
    request(group, partition, Operation::Read { leader_epoch: LeaderEpoch(1) })
}

fn write(leader_epoch: i32, start: i64, offsets: &[i64]) -> Request {
    let batch = |offset: &i64| StateBatch {
        first_offset: Offset(*offset),
        last_offset: Offset(*offset),
        delivery_state: 2,
        delivery_count: 1,
    };
    let write = Write {
        state_epoch: 1,
        leader_epoch: LeaderEpoch(leader_epoch),
        start_offset: Offset(start),
        delivery_complete_count: 1,
        batches: offsets.iter().map(batch).collect(),
    };
    request("g", 0, Operation::Write(write))
}

#[test]
fn writes_of_one_key_go_in_order_and_merge_while_they_wait() {
    let mut harness = Harness::new(Some(2));
    harness.submit(1, write(1, 0, &[3]));
    let mut sent = harness.turn();
    harness.submit(2, write(1, 2, &[5]));
    harness.submit(3, write(1, 1, &[7]));
    harness.submit(4, write(2, 2, &[9]));
    assert!(harness.turn().is_empty());
    for (expected, tags) in
        [(write(1, 0, &[3]), &[1][..]), (write(1, 2, &[5, 7]), &[2, 3]), (write(2, 2, &[9]), &[4])]
    {
        assert_eq!(sent.len(), 1);
        assert_eq!(sent[0].body::<WriteShareGroupStateRequest>().into_operations(), [expected]);
        sent = harness.respond::<WriteShareGroupStateRequest>(&sent[0], Ok(State::default()));
        let expected: Vec<_> = tags.iter().map(|tag| (*tag, ErrorCode::NONE)).collect();
        assert_eq!(harness.results(), expected);
    }
    assert_eq!((harness.persister.pending(), harness.persister.queues.len()), (0, 0));
}

#[test]
fn a_list_is_batched_by_group_and_completes_once_in_request_order() {
    let mut harness = Harness::new(Some(2));
    let requests = vec![read("a", 0), read("b", 0), read("a", 1)];
    harness.persister.submit_all(Instant::ZERO, 7, requests);
    let sent = harness.turn();
    assert_eq!(sent.len(), 2);
    let state = |epoch| Ok(State { state_epoch: epoch, ..State::default() });
    for sent in &sent {
        assert_eq!(harness.persister.next_results(), None);
        let epoch = if sent.body::<ReadShareGroupStateRequest>().group_id == "a" { 1 } else { 2 };
        harness.respond::<ReadShareGroupStateRequest>(sent, state(epoch));
    }
    assert_eq!(harness.persister.next_results(), Some((7, vec![state(1), state(2), state(1)])));
    harness.persister.submit_all(Instant::ZERO, 8, Vec::new());
    assert_eq!(harness.persister.next_results(), Some((8, Vec::new())));
}

#[test]
fn only_transient_errors_are_retried() {
    for (partition, code, is_retried) in [
        (0, ErrorCode::NOT_COORDINATOR, true),
        (0, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, true),
        (0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, true),
        (9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, false),
        (0, ErrorCode::FENCED_LEADER_EPOCH, false),
    ] {
        let mut harness = Harness::new(Some(2));
        harness.submit(1, read("g", partition));
        let sent = harness.turn();
        assert!(
            harness.respond::<ReadShareGroupStateRequest>(&sent[0], Err(code.into())).is_empty()
        );
        assert_eq!(harness.advance(BACKOFF_MIN).len(), usize::from(is_retried), "{code}");
        assert_eq!(harness.results(), Vec::from_iter((!is_retried).then_some((1, code))));
    }
}

#[test]
fn a_missing_topic_is_requested_and_a_local_coordinator_is_reached_over_the_mesh() {
    let mut harness = Harness::new(None);
    let requester = Requester { shard: ShardId(1), id: Token::from_bits(3) };
    harness.persister.handle(Instant::ZERO, requester, vec![read("g", 0)]);
    harness.turn();
    assert!(harness.persister.take_topic_request());
    harness.advance(BACKOFF_MIN);
    assert!(!harness.persister.take_topic_request());
    harness.fixture.create_topic(SHARE_STATE_TOPIC, STATE_TOPIC, &[1]);
    harness.persister.on_metadata(&harness.fixture.cx());
    assert!(harness.turn().is_empty());
    let (_, id, shard_messages::Request::ShareState(parts)) = harness.fixture.requests().remove(0)
    else {
        panic!("another request");
    };
    assert_eq!(parts[0].key, PartitionKey { topic: STATE_TOPIC, partition: PartitionIndex(0) });
    assert_eq!(ReplyReceiver::of(id), Some(ReplyReceiver::ShareState));
    let reply = vec![Ok(State::default())];
    harness.persister.on_reply(&harness.fixture.cx(), id, reply);
    let reply = harness.persister.submissions.next_reply();
    assert_eq!(reply, Some((requester, vec![Ok(State::default())])));
}

#[test]
fn a_silent_coordinator_costs_each_submission_its_deadline_and_leaves_nothing_behind() {
    let mut harness = Harness::new(Some(2));
    (0..20).for_each(|tag| harness.submit(tag, read(&format!("g{}", tag / 2), 0)));
    let step = Duration::from_millis(500);
    for _ in 1..TIMEOUT.as_millis() / step.as_millis() {
        harness.advance(step);
    }
    assert_eq!(harness.results(), []);
    harness.advance(step);
    assert_eq!(harness.results(), Vec::from_iter((0..20).map(|tag| (tag, UNAVAILABLE))));
    assert!((0..40).all(|_| harness.advance(step).is_empty()));
    assert_eq!((harness.results(), harness.persister.queues.len()), (Vec::new(), 0));
    assert_eq!(harness.persister.next_timer(Instant::ZERO), None);
}

#[test]
fn a_submission_over_the_limit_fails_at_once() {
    let mut harness = Harness::new(Some(2));
    (0..=OPERATIONS_MAX as u64).for_each(|tag| harness.submit(tag, write(1, 0, &[])));
    assert_eq!(harness.results(), [(OPERATIONS_MAX as u64, UNAVAILABLE)]);
}

#[test]
fn floods_of_summaries_and_reads_neither_refuse_nor_hold_up_a_write() {
    let mut harness = Harness::new(Some(2));
    let requester = Requester { shard: ShardId(1), id: Token::from_bits(3) };
    for (count, is_refused) in [(OPERATIONS_MAX + 1, true), (OPERATIONS_MAX, false), (1, true)] {
        let summaries = vec![request("g", 0, Operation::Summary); count];
        harness.persister.handle(Instant::ZERO, requester, summaries);
        assert_eq!(harness.persister.submissions.next_reply().is_some(), is_refused, "{count}");
    }
    (0..=OPERATIONS_MAX).for_each(|_| harness.submit(1, read("unknown", 0)));
    harness.submit(2, write(1, 0, &[]));
    assert_eq!(harness.results(), [(1, UNAVAILABLE)]);
    assert_eq!(harness.persister.queues[&read("g", 0).key].len(), 2);
}

#[test]
fn a_large_write_is_sent_in_parts_and_fails_if_one_does() {
    let offsets = Vec::from_iter((0..=2 * MERGED_BATCHES_MAX as i64).map(|it| 2 * it));
    for code in [ErrorCode::NONE, ErrorCode::UNKNOWN_SERVER_ERROR] {
        let mut harness = Harness::new(Some(2));
        harness.submit(1, write(1, 0, &offsets));
        let (mut sent, mut parts) = (harness.turn(), Vec::new());
        while let Some(request) = sent.pop() {
            assert_eq!(harness.results(), []);
            let part = &request.body::<WriteShareGroupStateRequest>().topics[0].partitions[0];
            parts.push((part.state_batches.len(), part.delivery_complete_count));
            let fails = code.is_error() && parts.len() == 2;
            let response = if fails { Err(code.into()) } else { Ok(State::default()) };
            sent = harness.respond::<WriteShareGroupStateRequest>(&request, response);
        }
        assert_eq!(parts, [(MERGED_BATCHES_MAX, -1), (MERGED_BATCHES_MAX, -1), (1, 1)]);
        assert_eq!(harness.results(), [(1, code)]);
    }
}
