use broker_codecs::LeaderData;
use protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use protocol::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::{
    ConfigRecord, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
    PartitionRecord, TopicRecord,
};

use super::super::fetch_lane::{FLUSH_WAIT_MAX, IDLE_BACKOFF};
use super::super::fetch_session::FetchSession;
use super::super::stale::StaleKeys;
use super::super::stream::Stream;
use super::*;
use crate::fixture::{Fixture, Network, SentRequest, TOPIC, key, position};
use crate::logs::testing::{batch, stamped};
use crate::replicas::FollowerLogs;
use crate::replicas::StreamedLog;
use crate::throttle::Side;

#[derive(Default)]
struct Logs {
    visits: std::cell::Cell<usize>,
    is_flushing: bool,
    is_behind: bool,
    fetched: usize,
    /// Whether the last records had a buffer of their own.
    were_copied: bool,
    rebuilds: usize,
    leader_range: Option<(Offset, Offset)>,
    streamed: Option<FollowerPosition>,
}

impl FollowerLogs for Logs {
    fn position(&self, wanted: PartitionKey) -> Option<FollowerPosition> {
        self.visits.set(self.visits.get() + 1);
        (!self.is_flushing || wanted != key(0)).then(|| self.streamed.unwrap_or(position(0)))
    }

    fn is_open(&self, _: PartitionKey) -> bool {
        true
    }

    fn is_busy(&self, _: PartitionKey) -> bool {
        self.is_flushing
    }

    fn is_caught_up(&self, wanted: PartitionKey) -> bool {
        !self.is_behind || wanted != key(0)
    }

    fn on_fetched(
        &mut self,
        _: &mut Context<'_>,
        _: PartitionKey,
        _: FollowerPosition,
        data: &LeaderData,
    ) -> Result<(), String> {
        self.were_copied = data.records.is_unique();
        self.is_flushing = true;
        self.fetched += 1;
        Ok(())
    }

    fn request_rebuild(&mut self, _: PartitionKey, is_required: bool) -> bool {
        self.rebuilds += usize::from(is_required);
        is_required
    }

    fn on_out_of_range(
        &mut self,
        _: &mut Context<'_>,
        _: PartitionKey,
        _: FollowerPosition,
        range: (Offset, Offset),
    ) {
        self.leader_range = Some(range);
    }
}

/// Appends nothing.
impl StreamedLogs for Logs {
    fn find(&self, _: PartitionKey) -> base::Token {
        base::Token::NONE
    }

    fn confirmation_deadline(&self) -> Option<Instant> {
        None
    }

    fn acknowledgement(&self, _: StreamedLog, _: FollowerPosition) -> Option<FollowerPosition> {
        self.streamed
    }

    fn is_blocked(&self, _: PartitionKey) -> bool {
        false
    }

    fn is_storing(&self, _: StreamedLog, _: Offset) -> bool {
        false
    }

    fn on_streamed(
        &mut self,
        _: &mut Context<'_>,
        _: StreamedLog,
        expected: FollowerPosition,
        &LeaderData { high_watermark, log_start, .. }: &LeaderData,
    ) -> Result<Option<Offset>, String> {
        self.streamed = Some(FollowerPosition { high_watermark, log_start, ..expected });
        self.fetched += 1;
        Ok(Some(expected.offset))
    }
}

struct Harness {
    fixture: Fixture,
    network: Network,
    fetcher: ReplicaFetcher,
    logs: Logs,
    session_id: i32,
}

impl Harness {
    /// Follows this many partitions of broker 2.
    fn new(partitions: i32) -> Self {
        let mut fixture = Fixture::new("");
        fixture.register_broker(2);
        let mut fetcher = ReplicaFetcher::new(&fixture.setup);
        (0..partitions).for_each(|index| fetcher.set_leader(key(index), NodeId(2)));
        Self { fixture, network: Network::new(), fetcher, logs: Logs::default(), session_id: 0 }
    }

    fn now(&mut self) -> Instant {
        self.fixture.cx().now.mono
    }

    fn turn(&mut self) -> Vec<SentRequest> {
        let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
        self.fetcher.process_responses(cx, client, &mut self.logs);
        self.fetcher.send_fetches(cx, client, &self.logs);
        self.network.requests(&mut self.fixture)
    }

    /// Responds to the next Fetch with this code for partition 0.
    fn serve_fetch(&mut self, error_code: ErrorCode) -> FetchRequest {
        self.serve(vec![PartitionData { error_code, ..Default::default() }])
    }

    fn serve(&mut self, partitions: Vec<PartitionData>) -> FetchRequest {
        let sent = self.turn().remove(0);
        self.respond(&sent, partitions);
        sent.body()
    }

    fn respond(&mut self, sent: &SentRequest, partitions: Vec<PartitionData>) {
        let topic = FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
        let response = FetchResponse {
            session_id: self.session_id,
            responses: vec![topic],
            ..Default::default()
        };
        self.network.respond::<FetchRequest>(&mut self.fixture, sent, &response);
    }
}

#[test]
fn an_unregistered_broker_sleeps_instead_of_fetching() {
    let mut harness = Harness::new(1);
    harness.fixture.view.broker_epoch = None;
    assert!(harness.turn().is_empty());
    assert_eq!(harness.fetcher.next_timer(), Some(Instant::ZERO + IDLE_BACKOFF));
}

#[test]
fn the_next_fetch_waits_for_the_flush_and_rotates_the_partitions() {
    let mut harness = Harness::new(3);
    harness.serve_fetch(ErrorCode::NONE);
    assert!(harness.turn().is_empty());
    harness.logs.is_flushing = false;
    let request: FetchRequest = harness.turn()[0].body();
    let order: Vec<i32> = request.topics[0].partitions.iter().map(|it| it.partition).collect();
    assert_eq!(order, [1, 2, 0]);
}

#[test]
fn a_partition_that_is_slow_to_flush_leaves_the_session_until_it_is_durable() {
    let mut harness = Harness { session_id: 7, ..Harness::new(2) };
    harness.serve_fetch(ErrorCode::NONE);
    // The session, the longest wait, and the partitions that the request lists and forgets.
    let next = |harness: &mut Harness| {
        let it = harness.serve(Vec::new());
        (it.session_id, it.max_wait_ms, it.topics.len(), it.forgotten_topics_data.len())
    };
    for (ms, expected) in [(2, (7, 0, 0, 1)), (78, (7, 10, 0, 0)), (9_000, (7, 500, 0, 0))] {
        assert!(harness.turn().is_empty());
        assert_eq!(harness.fetcher.next_timer(), Some(harness.now() + FLUSH_WAIT_MAX));
        harness.fixture.advance(Duration::from_millis(ms));
        assert_eq!(next(&mut harness), expected, "after {ms} ms");
    }
    harness.logs.is_flushing = false;
    assert_eq!(next(&mut harness), (7, 500, 1, 0));
}

#[test]
fn the_session_outlasts_a_flush_of_all_its_partitions() {
    let mut harness = Harness { session_id: 7, ..Harness::new(1) };
    harness.serve_fetch(ErrorCode::NONE);
    for _ in 0..3 {
        assert!(harness.turn().is_empty());
        assert!(harness.fetcher.next_timer() > Some(harness.now()));
        harness.fixture.advance(FLUSH_WAIT_MAX);
    }
    harness.logs.is_flushing = false;
    assert_eq!(harness.serve(Vec::new()).session_epoch, 1);
}

#[test]
fn a_partition_has_its_own_connection_while_it_is_behind() {
    let mut harness = Harness::new(2);
    // Responds for partition 0, and returns the next requests with their partitions.
    let respond = |harness: &mut Harness, sent: &SentRequest, is_behind| {
        harness.logs.is_behind = is_behind;
        harness.respond(sent, vec![PartitionData::default()]);
        let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
        harness.fetcher.process_responses(cx, client, &mut harness.logs);
        harness.logs.is_flushing = false;
        let sent = harness.turn();
        let listed = |it: &SentRequest| -> SortedSet<i32> {
            let request: FetchRequest = it.body();
            request.topics[0].partitions.iter().map(|it| it.partition).collect()
        };
        (Vec::from_iter(sent.iter().map(|it| Vec::from_iter(listed(it)))), sent)
    };
    let first = harness.turn().remove(0);
    let (listed, both) = respond(&mut harness, &first, true);
    assert_eq!(listed, [[1], [0]]);
    assert!(both[0].socket == first.socket && both[1].socket != first.socket);
    let (listed, catch_up) = respond(&mut harness, &both[1], false);
    assert_eq!(listed, [[0]], "it does not wait for the long poll of the other lane");
    assert_eq!(respond(&mut harness, &both[0], false).0, [[0, 1]]);
    assert!(respond(&mut harness, &catch_up[0], false).0.is_empty());
    assert_eq!(harness.logs.fetched, 2, "only its current lane appends to a partition");
    assert_eq!(harness.fetcher.next_timer(), None);
}

#[test]
fn records_do_not_pin_their_response_while_a_lagging_partition_awaits_the_disk() {
    let mut harness = Harness::new(2);
    harness.logs.is_behind = true;
    for (partition_index, is_copied) in [(0, false), (1, true)] {
        let data = |partition_index| {
            let records = Some(protocol::Records::Bytes(Bytes::from_static(b"records")));
            PartitionData { partition_index, records, ..Default::default() }
        };
        // The records of an unknown partition share the response's buffer.
        harness.serve(vec![data(partition_index), data(9)]);
        let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
        harness.fetcher.process_responses(cx, client, &mut harness.logs);
        assert_eq!(harness.logs.were_copied, is_copied, "partition {partition_index}");
    }
}

#[test]
fn a_partition_that_has_caught_up_returns_to_an_empty_lane_after_its_flush() {
    let mut harness = Harness::new(1);
    let first = harness.turn().remove(0);
    let mut next = |sent: &SentRequest, is_behind| {
        harness.logs.is_behind = is_behind;
        harness.respond(sent, vec![PartitionData::default()]);
        assert!(harness.turn().is_empty(), "it is being flushed");
        harness.logs.is_flushing = false;
        harness.turn().remove(0)
    };
    let behind = next(&first, true);
    assert!(behind.socket != first.socket);
    let returned = next(&behind, false);
    assert!(returned.socket == first.socket);
    let waits =
        [&returned, &next(&returned, false)].map(|it| it.body::<FetchRequest>().max_wait_ms);
    assert_eq!(
        waits,
        [0, 500],
        "only the first Fetch has no long poll, so that a stream can begin"
    );
}

#[test]
fn an_incremental_fetch_visits_only_the_partitions_that_changed() {
    let mut harness = Harness { session_id: 7, ..Harness::new(1_000) };
    // The partitions that the next request visits, lists and forgets.
    let next = |harness: &mut Harness| {
        let request = harness.serve_fetch(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let listed: usize = request.topics.iter().map(|it| it.partitions.len()).sum();
        (harness.logs.visits.take(), listed, request.forgotten_topics_data.len())
    };
    assert_eq!(next(&mut harness), (1_000, 1_000, 0));
    assert_eq!(next(&mut harness), (0, 0, 1), "partition 0 backs off");
    assert_eq!(next(&mut harness), (0, 0, 0));
    harness.fetcher.refresh(key(5));
    harness.fetcher.remove(key(6));
    assert_eq!(next(&mut harness), (1, 0, 1));
    harness.fixture.advance(Duration::from_secs(1));
    assert_eq!(next(&mut harness), (1, 1, 0), "the backoff has ended");
}

#[test]
fn the_backoff_for_outdated_metadata_starts_small_and_doubles() {
    let mut harness = Harness::new(1);
    for ms in [5, 10, 20, 40, 80, 160, 320, 640, 1_000, 1_000] {
        harness.serve_fetch(ErrorCode::UNKNOWN_LEADER_EPOCH);
        for step in [ms - 1, 1] {
            assert!(harness.turn().is_empty(), "within {ms} ms");
            harness.fixture.advance(Duration::from_millis(step));
        }
    }
    harness.serve_fetch(ErrorCode::KAFKA_STORAGE_ERROR);
    harness.fixture.register_broker(3);
    harness.fetcher.set_leader(key(0), NodeId(3));
    assert_eq!(harness.turn()[0].broker, 3);
}

#[test]
fn an_offset_out_of_range_looks_up_both_ends_of_the_leaders_log() {
    let mut harness = Harness::new(2);
    let fetch = harness.turn().remove(0);
    let error_code = ErrorCode::OFFSET_OUT_OF_RANGE;
    harness.respond(&fetch, vec![PartitionData { error_code, ..Default::default() }]);
    for (timestamp, offset) in [(-1, 90), (-2, 10)] {
        // The Fetch for the other partition stays in flight.
        let mut others = harness.turn().into_iter().filter(|it| it.socket != fetch.socket);
        let sent = others.next().unwrap();
        let request: ListOffsetsRequest = sent.body();
        assert_eq!(request.topics[0].partitions[0].timestamp, timestamp);
        let partitions = vec![ListOffsetsPartitionResponse { offset, ..Default::default() }];
        let topics = vec![ListOffsetsTopicResponse { partitions, ..Default::default() }];
        let response = ListOffsetsResponse { topics, ..Default::default() };
        harness.network.respond::<ListOffsetsRequest>(&mut harness.fixture, &sent, &response);
    }
    let next: FetchRequest = harness.turn()[0].body();
    assert_eq!(harness.logs.leader_range, Some((Offset(10), Offset(90))));
    assert_eq!(Vec::from_iter(next.topics[0].partitions.iter().map(|it| it.partition)), [0]);
}

#[test]
fn an_offset_in_remote_storage_asks_for_a_rebuild_after_each_backoff() {
    let mut harness = Harness::new(1);
    for attempt in 1..=2 {
        harness.serve_fetch(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
        assert!(harness.turn().is_empty());
        assert_eq!(harness.logs.rebuilds, attempt);
        harness.fixture.advance(Duration::from_secs(1));
    }
}

#[test]
fn a_large_response_is_applied_over_several_turns_before_the_next_fetch() {
    let count = 2 * APPENDS_PER_TURN.default_count() as i32 + 1;
    let mut harness = Harness::new(count);
    let sent = harness.turn().remove(0);
    let data = |partition_index| PartitionData { partition_index, ..Default::default() };
    let partitions = (0..count).map(data).collect();
    let topic = FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
    let response = FetchResponse { responses: vec![topic], ..Default::default() };
    harness.network.respond::<FetchRequest>(&mut harness.fixture, &sent, &response);
    for expected in [APPENDS_PER_TURN.default_count(), APPENDS_PER_TURN.default_count(), 1] {
        let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
        harness.fetcher.process_responses(cx, client, &mut harness.logs);
        assert_eq!(std::mem::take(&mut harness.logs.fetched), expected);
        harness.logs.is_flushing = false;
        harness.fetcher.send_fetches(cx, client, &harness.logs);
        let sent = harness.network.requests(&mut harness.fixture);
        assert_eq!(sent.len(), usize::from(expected == 1));
        assert_eq!(harness.fetcher.next_timer().is_none(), expected == 1);
    }
}

/// The 63 shards of a node. Each follows 20 partitions of broker 2, outside their ISR.
fn lagging_node(configs: &[(i8, &str, &str, &str)]) -> Vec<Harness> {
    let shared = Fixture::new("").setup.shared;
    let shard = |_| {
        let mut harness = Harness::new(0);
        let Harness { fixture, fetcher, .. } = &mut harness;
        fixture.setup.shared = shared.clone();
        *fetcher = ReplicaFetcher::new(&fixture.setup);
        fixture.replay(TopicRecord { name: "u".into(), topic_id: LAGGING, ..Default::default() });
        for partition_id in 0..20 {
            let record = PartitionRecord { topic_id: LAGGING, leader: 2, ..Default::default() };
            let (replicas, isr) = (vec![2, 1], vec![2]);
            fixture.replay(PartitionRecord { partition_id, replicas, isr, ..record });
            fetcher.set_leader(PartitionKey { topic: LAGGING, ..key(partition_id) }, NodeId(2));
        }
        for &(resource_type, resource, name, value) in configs {
            let (resource_name, name, value) = (resource.into(), name.into(), Some(value.into()));
            let record = ConfigRecord { resource_type, resource_name, ..Default::default() };
            fixture.replay(ConfigRecord { name, value, ..record });
        }
        let mut placement = shard_messages::Placement::new(1);
        placement.place(LAGGING, 20);
        let view = shard_messages::Published { placement, ..fixture.view.clone() };
        let quota = Quota::of(Side::Follower, &view, &fixture.setup);
        fetcher.set_quota(Instant::ZERO, quota);
        harness
    };
    (0..63).map(shard).collect()
}

const LAGGING: base::TopicId = base::Uuid([77; 16]);

/// The requests of one turn of every shard, with the shard's number.
fn fetches(shards: &mut [Harness]) -> Vec<(usize, SentRequest)> {
    let sent = shards.iter_mut().map(Harness::turn).enumerate();
    sent.flat_map(|(shard, sent)| sent.into_iter().map(move |it| (shard, it))).collect()
}

#[test]
fn lagging_shards_take_turns_within_the_memory_of_the_node_and_delay_no_other_partition() {
    let (mut shards, mut served) = (lagging_node(&[]), Vec::new());
    for _ in 0..16 {
        let sent = fetches(&mut shards);
        let bytes = sent.iter().map(|(_, it)| it.body::<FetchRequest>().max_bytes);
        assert!(bytes.sum::<i32>() <= 40 << 20);
        for (shard, sent) in &sent {
            shards[*shard].respond(sent, Vec::new());
            let Harness { fixture, network, fetcher, logs, .. } = &mut shards[*shard];
            fetcher.process_responses(&mut fixture.cx(), &mut network.client, logs);
            served.push(*shard);
        }
        shards.iter_mut().for_each(|it| it.fixture.advance(Duration::from_millis(100)));
    }
    assert_eq!(served[..60], Vec::from_iter(0..60));
    assert_eq!(SortedSet::from_iter(served).len(), 63);
    let sent = fetches(&mut shards);
    assert!(sent.iter().all(|(shard, _)| *shard != 30));
    let now = shards[30].now();
    assert!(shards[30].fetcher.next_timer() > Some(now));
    shards[30].fetcher.set_leader(key(0), NodeId(2));
    assert_eq!(shards[30].turn().len(), 1);
}

#[test]
fn the_first_fetches_of_all_shards_stay_within_the_throttle() {
    let mut shards = lagging_node(&[
        (4, "", "follower.replication.throttled.rate", "1000000"),
        (2, "u", "follower.replication.throttled.replicas", "*"),
    ]);
    let sent = fetches(&mut shards);
    let bytes = sent.iter().map(|(_, it)| it.body::<FetchRequest>().max_bytes);
    assert_eq!(bytes.sum::<i32>(), 1_100_000);
}

#[test]
fn a_leader_that_does_not_respond_stops_no_catching_up_from_another() {
    let mut shards = lagging_node(&[]);
    assert!(!fetches(&mut shards).is_empty());
    for shard in &mut shards {
        shard.fixture.register_broker(3);
        shard.fetcher.set_leader(PartitionKey { topic: LAGGING, ..key(0) }, NodeId(3));
    }
    let mut served = SortedSet::new();
    for _ in 0..7 {
        shards.iter_mut().for_each(|it| it.fixture.advance(Duration::from_millis(100)));
        let sent = fetches(&mut shards);
        let bytes = sent.iter().map(|(_, it)| it.body::<FetchRequest>().max_bytes);
        assert!(bytes.sum::<i32>() <= 10 << 20);
        for (shard, sent) in sent {
            assert_eq!(sent.broker, 3);
            shards[shard].respond(&sent, Vec::new());
            let Harness { fixture, network, fetcher, logs, .. } = &mut shards[shard];
            fetcher.process_responses(&mut fixture.cx(), &mut network.client, logs);
            served.insert(shard);
        }
    }
    assert_eq!(served.len(), 63);
}

#[test]
fn a_replica_that_arrives_from_another_shard_waits_for_admission_only_outside_the_isr() {
    let lagging = PartitionKey { topic: LAGGING, ..key(0) };
    for (arrived, has_lagging, expected) in
        [(key(1), false, 1), (key(1), true, 1), (lagging, false, 0)]
    {
        let mut shards = lagging_node(&[]);
        let shard = &mut shards[62];
        if !has_lagging {
            shard.fetcher.stop();
        }
        shard.fetcher.set_leader(key(0), NodeId(2));
        // The last shard is now in a long poll, and the others hold the memory.
        fetches(&mut shards);
        let shard = &mut shards[62];
        shard.fetcher.set_leader(arrived, NodeId(2));
        shard.fetcher.fetch_at_once(arrived);
        assert_eq!(shard.turn().len(), expected, "{arrived:?} {has_lagging}");
    }
}

#[test]
fn a_stream_acknowledges_a_new_log_start_offset_but_no_high_watermark() {
    let Harness { mut fixture, mut logs, .. } = Harness::new(0);
    let (mut stream, mut session) = (Stream::new(0), FetchSession::default());
    logs.streamed = Some(position(3));
    let mut stale = StaleKeys::default();
    stale.insert(key(0));
    stream.update(&mut session, &mut stale, |_| true, &logs);
    session.on_response(7);
    for (offsets, listed) in [([1, 0], 0), ([2, 1], 1), ([3, 1], 0)] {
        let [high_watermark, log_start] = offsets.map(Offset);
        let data = LeaderData { records: Bytes::new(), high_watermark, log_start, diverging: None };
        stream.on_response(Instant::ZERO, 0, 0, FLUSH_WAIT_MAX);
        assert_eq!(stream.apply(&mut fixture.cx(), &mut logs, key(0), &data), None);
        stream.poll(&logs, &mut stale);
        assert_eq!(stream.next_request_at(None), Some(Instant::ZERO), "it confirms the response");
        assert_eq!(stream.update(&mut session, &mut stale, |_| true, &logs), Some(true));
        assert_eq!(session.last_update().changed.len(), listed, "{offsets:?}");
        stream.next_request(&fixture.setup.shared.replica_fetches);
    }
}

#[test]
fn the_large_response_of_a_lagging_partition_is_appended_over_several_turns() {
    let mut harness = lagging_node(&[]).remove(0);
    let sent = harness.turn().remove(0);
    let large = batch(&vec![0; CATCH_UP_BYTES_PER_TURN.default_count()]);
    let records = [0, 1, 2].map(|offset| stamped(&large, offset, 0)).concat();
    let records = Some(protocol::Records::Bytes(records.into()));
    let partitions = vec![PartitionData { records, high_watermark: 9, ..Default::default() }];
    let topic = FetchableTopicResponse { topic_id: LAGGING, partitions, ..Default::default() };
    let response = FetchResponse { responses: vec![topic], ..Default::default() };
    harness.network.respond::<FetchRequest>(&mut harness.fixture, &sent, &response);
    let turns = [(); 4].map(|()| {
        let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
        harness.fetcher.process_responses(cx, client, &mut harness.logs);
        let memory = &harness.fetcher.memory.catch_up;
        let is_lent = memory.available() < memory.limit();
        harness.fetcher.send_fetches(cx, client, &harness.logs);
        let requests = harness.network.requests(&mut harness.fixture).len();
        (harness.logs.streamed.map_or(-1, |it| it.offset.0), is_lent, requests)
    });
    assert_eq!(turns, [(-1, true, 0), (0, true, 0), (1, true, 0), (2, false, 1)]);
}
