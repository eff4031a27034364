//! Which requests reach the flight recorder, with and without metrics.

use recording::{Archivist, Event, Query, Recorder, Stages};

use super::*;

const DELAY: Duration = Duration::from_millis(300);

/// Runs `scenario` once these requests have arrived. Expects the API, the count and the times in
/// `queue`, `process` and `send` of each entry.
#[track_caller]
fn check(input: &[Bytes], expected: &[&str], scenario: impl Fn(&mut Harness, SocketId)) {
    for has_metrics in [false, true] {
        let mut harness = Harness::new(64 * MB);
        if has_metrics {
            harness.server.enable_metrics();
        }
        let socket = harness.connect(input);
        harness.settle();
        scenario(&mut harness, socket);
        harness.settle();
        while let Some((request, _)) = harness.pending.pop_front() {
            harness.respond(request, b"r");
            harness.settle();
        }
        let metrics = &mut harness.server.metrics;
        assert_eq!((harness.started, metrics.open_traces()), (input.len(), 0));
        let entries = std::iter::from_fn(|| metrics.next_unrecorded(ShardId(0), None)).map(|it| {
            let Event::Request(request) = it.event else { panic!("{it:?}") };
            let Stages { queue, process, send, .. } = request.stages;
            assert_eq!(queue + process + send, it.duration_ms);
            format!("{} x{}: {queue} {process} {send}", request.api, it.count)
        });
        assert_eq!(Vec::from_iter(entries), expected, "with metrics: {has_metrics}");
    }
}

fn respond(harness: &mut Harness) {
    let (request, _) = harness.pending.pop_front().unwrap();
    harness.respond(request, b"r");
}

#[test]
fn slow_and_abandoned_requests_are_recorded_and_similar_ones_are_counted() {
    check(&[metadata()], &[], |it, _| it.advance(Duration::from_millis(19)));
    let expected = ["Metadata x2: 300 0 0", "Metadata x1: 0 300 0"];
    check(&[metadata(), metadata(), metadata()], &expected, |it, _| it.advance(DELAY));
    check(&[metadata()], &expected[1..], |harness, socket| {
        harness.advance(DELAY);
        harness.disconnect(socket);
    });
}

#[test]
fn only_a_full_socket_is_blamed_on_the_client() {
    for (is_full, expected) in [(false, "Metadata x1: 0 300 0"), (true, "Metadata x1: 0 0 300")] {
        check(&[metadata()], &[expected], |harness, socket| {
            respond(harness);
            harness.now = harness.now + DELAY;
            if is_full {
                harness.server.writable(harness.now, socket);
            }
        });
    }
}

#[test]
fn neither_a_long_poll_nor_the_request_behind_it_is_slow() {
    for poll in
        [frame("c", &FetchRequest::default(), 0), frame("c", &ShareFetchRequest::default(), 0)]
    {
        check(&[poll, metadata()], &[], |it, _| it.advance(DELAY));
    }
    let poll = frame("c", &FetchRequest::default(), 0);
    check(&[poll], &["FetchConsumer x1: 0 0 300"], |harness, socket| {
        harness.client(socket).never_reads = true;
        harness.advance(DELAY);
        respond(harness);
        harness.advance(DELAY);
        harness.disconnect(socket);
    });
}

#[test]
fn a_fetch_is_slow_by_its_time_beyond_the_requested_wait() {
    for (api, poll) in [
        ("FetchConsumer", frame("c", &FetchRequest::default(), 0)),
        ("ShareFetch", frame("c", &ShareFetchRequest::default(), 0)),
    ] {
        for (wait_ms, delay) in [(-1, Some(300)), (0, Some(300)), (200, Some(100)), (201, None)] {
            let expected = delay.map(|ms| format!("{api} x1: 0 {ms} 0"));
            check(std::slice::from_ref(&poll), expected.as_deref().as_slice(), |harness, _| {
                harness.server.start_consumer_fetch(harness.pending[0].0, wait_ms);
                harness.advance(DELAY);
            });
        }
    }
}

fn throttle(harness: &mut Harness, _: SocketId) {
    mute(harness, 300);
    harness.advance(DELAY);
}

fn mute(harness: &mut Harness, throttle_time_ms: i32) {
    let response = CreateTopicsResponse { throttle_time_ms, ..Default::default() };
    let response = encode_response::<CreateTopicsRequest>(1, 7, &response).unwrap();
    let (request, _) = harness.pending.pop_front().unwrap();
    harness.server.respond_throttled(harness.now, request, response.into_bytes());
    harness.settle();
}

#[test]
fn a_mute_is_recorded_while_it_lasts_and_ends_with_its_connection() {
    let mut harness = Harness::new(64 * MB);
    harness.server.count_clients_in(Default::default(), 1);
    let socket = harness.connect(&[frame("admin", &CreateTopicsRequest::default(), 0), metadata()]);
    harness.settle();
    mute(&mut harness, 100_000);
    let recorded_after = |harness: &mut Harness, ms| {
        harness.advance(Duration::from_millis(ms));
        let client = harness.server.take_client_interval()?.throttled.pop()?;
        assert_eq!(client.at, Instant::ZERO);
        Some(client.longest.as_millis())
    };
    assert!(matches!(recorded_after(&mut harness, 5_500), Some(4_000..=5_500)));
    assert_eq!(harness.started, 1);
    harness.disconnect(socket);
    assert_eq!([2_000, 200_000].map(|ms| recorded_after(&mut harness, ms)), [Some(5_500), None]);
}

#[test]
fn the_delay_of_a_quota_is_no_part_of_the_next_request() {
    check(&[frame("admin", &CreateTopicsRequest::default(), 0), metadata()], &[], throttle);
}

#[test]
fn throttled_and_busy_clients_are_recorded() {
    let (mut harness, recorder) = (Harness::new(64 * MB), Recorder::default());
    harness.server.count_clients_in(Default::default(), 1);
    let socket = harness.connect(&[frame("admin", &CreateTopicsRequest::default(), 0)]);
    harness.settle();
    throttle(&mut harness, socket);
    harness.response_bytes = Some(1);
    harness.connect(&vec![metadata(); 50]);
    harness.settle();
    harness.advance(client_stats::INTERVAL - DELAY);
    harness.server.record(&recorder, ShardId(0), None);
    Archivist::new(recorder.clone(), 1).archive(Now { mono: harness.now, wall_ms: 1_000 });
    let entries = Query::ALL.run(&recorder, 1, 1, 0).entries().unwrap();
    let (Event::Throttle { client, .. }, Event::Load(load)) =
        (&entries[0].event, &entries[1].event)
    else {
        panic!("{entries:?}")
    };
    assert_eq!((&*client.id, entries[0].start_ms, entries[0].duration_ms), ("admin", 0, 300));
    assert_eq!((load.requests_per_second, &*load.clients[0].client.id), (51, "client"));
}

#[test]
fn a_short_produce_request_is_recorded_if_it_is_the_longest_of_its_second() {
    let mut harness = Harness::new(64 * MB);
    let recorded = [1, 5, 4, 6, 990, 3].map(|ms| {
        harness.connect(&[produce(-1, 0)]);
        harness.settle();
        let (arrived, request) = (harness.now, harness.pending[0].0);
        harness.advance(Duration::from_millis(ms));
        if harness.server.is_timed(harness.now, request) {
            let times = telemetry::AppendTimes {
                arrived,
                written: arrived,
                stored: arrived,
                done: harness.now,
                topic: base::Uuid([1; 16]),
                partition: base::PartitionIndex(0),
                shard: ShardId(0),
                follower: base::NodeId(2),
            };
            harness.server.set_append_times(request, times);
        }
        respond(&mut harness);
        harness.settle();
        harness.server.metrics.next_unrecorded(ShardId(0), None).map_or(0, |it| it.duration_ms)
    });
    assert_eq!(recorded, [0, 5, 0, 6, 990, 3]);
}
