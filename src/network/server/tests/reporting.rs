//! What a server reports about its requests and connections.

use base::{PartitionIndex, Uuid};
use protocol::create_topics_response::CreatableTopicResult;
use protocol::{ErrorCode, MetadataResponse};
use telemetry::{AppendTimes, ServerReport, Stage as RequestStage};

use super::*;

fn measuring() -> Harness {
    let mut harness = Harness::new(64 * MB);
    harness.server.add_listener(0, "PLAIN".into(), None);
    harness.server.enable_metrics();
    harness
}

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

/// Connects and returns the admitted request.
fn start(harness: &mut Harness, frame: Bytes) -> (SocketId, Token) {
    let socket = harness.connect(&[frame]);
    harness.settle();
    (socket, harness.pending.pop_front().unwrap().0)
}

fn report(harness: &mut Harness) -> ServerReport {
    harness.server.report(Now { mono: harness.now, wall_ms: 0 }, None)
}

/// The milliseconds in each stage of the slowest request.
fn slowest(harness: &mut Harness) -> String {
    let show =
        |(stage, time): &(RequestStage, Duration)| format!("{}={}", stage.name(), time.as_millis());
    report(harness).slow_requests[0].stages.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_wait_is_in_its_own_stage() {
    let cases = [
        ([3, 7, 15, 31], "queue=1 cross_shard=34 append=4 sync=8 replication=16 send=64"),
        // The owner's turn began before that of the home shard.
        ([0, 0, 15, 31], "queue=1 cross_shard=32 append=0 sync=14 replication=16 send=64"),
    ];
    for (times, expected) in cases {
        let mut harness = measuring();
        let socket = harness.connect(&[]);
        harness.client(socket).never_reads = true;
        harness.server.received(at(0), socket, produce(-1, 0));
        harness.now = at(1);
        harness.settle();
        let (request, _) = harness.pending.pop_front().unwrap();
        let [arrived, written, stored, done] = times.map(at);
        let (topic, partition) = (Uuid::ZERO, PartitionIndex(0));
        let (shard, follower) = (ShardId(0), base::NodeId(2));
        let times =
            AppendTimes { arrived, written, stored, done, topic, partition, shard, follower };
        harness.server.set_append_times(request, times);
        harness.now = at(63);
        harness.respond(request, b"ab");
        harness.settle();
        harness.server.writable(at(100), socket);
        harness.server.sent(at(100), socket, 1);
        assert!(report(&mut harness).apis.is_empty(), "a byte is unsent");
        harness.now = at(127);
        harness.server.writable(at(127), socket);
        harness.server.sent(at(127), socket, 1);
        assert_eq!(slowest(&mut harness), expected);
    }
}

#[test]
fn a_pipelined_request_queues_from_the_read_that_completed_it() {
    let mut harness = measuring();
    let (socket, mut request) = start(&mut harness, metadata());
    let frame = metadata();
    let reads = [(10, frame.slice(..9)), (20, frame.slice(9..)), (30, metadata()), (490, frame)];
    for (ms, bytes) in reads {
        harness.now = at(ms);
        harness.server.received(harness.now, socket, bytes);
        harness.settle();
    }
    harness.now = at(500);
    for _ in 0..3 {
        harness.respond(request, b"r");
        harness.settle();
        request = harness.pending.pop_front().unwrap().0;
    }
    harness.respond(request, b"r");
    harness.settle();
    let slow = report(&mut harness).slow_requests;
    let queued: Vec<_> = slow.iter().map(|it| it.stages[0].1.as_millis()).collect();
    assert_eq!(queued, [0, 480, 470, 10]);
}

#[test]
fn a_response_behind_a_slow_one_is_queued() {
    let mut harness = measuring();
    harness.connect(&[produce(1, 0), produce(1, 0)]);
    harness.settle();
    harness.respond(harness.pending[1].0, b"r");
    harness.now = at(500);
    harness.respond(harness.pending[0].0, b"r");
    harness.settle();
    let second = &report(&mut harness).slow_requests[1];
    assert_eq!(second.stages[0], (RequestStage::Queue, Duration::from_millis(500)));
}

#[test]
fn every_way_to_end_finishes_the_trace_once() {
    let mut harness = measuring();
    let (_, silent) = start(&mut harness, produce(0, 0));
    harness.server.respond(harness.now, silent, Vec::new());
    let (_, rejected) = start(&mut harness, produce(1, 0));
    harness.server.reject(harness.now, rejected, None, &mut harness.effects);
    let (unread, answered) = start(&mut harness, produce(1, 0));
    harness.client(unread).never_reads = true;
    harness.respond(answered, b"r");
    let (impatient, abandoned) = start(&mut harness, produce(1, 0));
    harness.disconnect(unread);
    harness.now = at(500);
    harness.disconnect(impatient);
    harness.respond(abandoned, b"late");
    assert_eq!(harness.server.metrics.open_traces(), 0);
    assert_eq!(slowest(&mut harness), "queue=0 process=500 send=0");
    let report = report(&mut harness);
    assert_eq!(report.apis[0].requests, 4);
    assert_eq!((report.listeners[0].connections, report.listeners[0].connections_opened), (1, 4));
}

#[test]
fn a_long_poll_is_slow_only_outside_its_wait() {
    let mut harness = measuring();
    for (client_id, send_ms) in [("consumer", 99), ("broker-2-fetcher", 100)] {
        let (socket, request) = start(&mut harness, frame(client_id, &FetchRequest::default(), 0));
        harness.now = harness.now + Duration::from_millis(500);
        harness.respond(request, b"r");
        harness.now = harness.now + Duration::from_millis(send_ms);
        harness.server.sent(harness.now, socket, 1);
    }
    let report = report(&mut harness);
    let names: Vec<_> = report.apis.iter().map(|api| api.name).collect();
    assert_eq!(names, ["FetchConsumer", "FetchFollower"]);
    let slow: Vec<_> = report.slow_requests.iter().map(|it| &*it.client_id).collect();
    assert_eq!(slow, ["broker-2-fetcher"]);
}

#[test]
fn errors_are_counted_in_typed_and_encoded_responses() {
    let mut harness = measuring();
    let (_, request) = start(&mut harness, frame(&"é".repeat(200), &MetadataRequest::default(), 0));
    let error_code = ErrorCode::REBOOTSTRAP_REQUIRED;
    let response = MetadataResponse { error_code, ..Default::default() };
    harness.server.count_errors::<MetadataRequest>(request, &response);
    harness.now = at(1);
    harness.respond(request, b"r");

    let (_, request) = start(&mut harness, frame("admin", &CreateTopicsRequest::default(), 0));
    let exists = ErrorCode::TOPIC_ALREADY_EXISTS;
    let topics = [exists, ErrorCode::NONE, exists]
        .map(|error_code| CreatableTopicResult { error_code, ..Default::default() });
    let response = CreateTopicsResponse { topics: topics.into(), ..Default::default() };
    let version = harness.server.context(request).unwrap().version;
    let encoded = encode_response::<CreateTopicsRequest>(1, version, &response).unwrap();
    harness.server.respond_throttled(harness.now, request, encoded.into_bytes());
    harness.settle();

    let report = report(&mut harness);
    let errors: Vec<_> = report.apis.iter().map(|api| (api.name, &api.errors[..])).collect();
    assert_eq!(errors, [("Metadata", &[(error_code, 1)][..]), ("CreateTopics", &[(exists, 2)])]);
    let slowest = &report.slow_requests[0];
    assert_eq!((slowest.error, &*slowest.client_id), (error_code, &*"é".repeat(127)));
}

#[test]
fn a_histogram_is_copied_only_after_it_has_changed() {
    let mut harness = measuring();
    harness.response_bytes = Some(1);
    let histogram = |harness: &mut Harness, requests: usize| {
        harness.connect(&vec![metadata(); requests]);
        harness.settle();
        Arc::clone(&report(harness).apis[0].stages[0].1)
    };
    let [first, same, next] = [1, 0, 2].map(|requests| histogram(&mut harness, requests));
    assert!(Arc::ptr_eq(&first, &same));
    assert_eq!((first.count(), next.count()), (1, 3));
}
