use base::{LeaderEpoch, ShardId};
use broker_replicas::fixture::{Fixture, Network, SentRequest, TOPIC, key, name};
use protocol::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use shard_messages::OperationOutput;
use txn::{Producer, TransactionVersion};

use super::*;
use crate::cluster::{BATCH_ITEMS_MAX, LOCAL_REQUESTS_MAX, REQUEST_TIMEOUT};
use crate::transactions::relay::{RELAYED_MAX, SILENCE_MAX};

struct Harness {
    fixture: Fixture,
    network: Network,
    channel: MarkerChannel,
}

fn action(producer_id: i64, partitions: &[i32]) -> WriteMarkers {
    WriteMarkers {
        transactional_id: format!("id-{producer_id}").into(),
        producer: Producer::new(producer_id, 3),
        commit: true,
        coordinator_epoch: LeaderEpoch(5),
        transaction_version: TransactionVersion::V2,
        partitions: partitions.iter().copied().map(name).collect(),
    }
}

impl Harness {
    /// This is broker 1. Topic `t` has one partition for each of `leaders`.
    fn new(leaders: &[i32]) -> Self {
        let mut fixture = Fixture::new("");
        // It is the relay for every broker.
        fixture.setup.data_shards = 1;
        (1..=3).for_each(|broker| fixture.register_broker(broker));
        fixture.create_topic("t", TOPIC, leaders);
        Self { fixture, network: Network::new(), channel: MarkerChannel::default() }
    }

    /// Each producer has its own coordinator, whose partition index is the producer id.
    fn write(&mut self, producer_id: i32, partitions: &[i32]) {
        let action = action(producer_id.into(), partitions);
        self.channel.write(&self.fixture.cx(), key(producer_id), action);
    }

    /// Becomes one of four shards.
    fn on_shard(mut self, shard: u16) -> Self {
        (self.fixture.setup.shard, self.fixture.setup.data_shards) = (ShardId(shard), 4);
        self
    }

    /// Runs a turn that sends only to `other`.
    fn pass_to(&mut self, other: &mut Self) {
        assert!(self.turn().is_empty());
        for (to, _, request) in self.fixture.requests() {
            let Request::RelayMarkers(parcel) = request else { panic!("{request:?}") };
            assert_eq!(to, other.fixture.setup.shard);
            other.channel.on_relayed(&other.fixture.cx(), self.fixture.setup.shard, parcel);
        }
    }

    fn turn(&mut self) -> Vec<SentRequest> {
        let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
        client.on_time(cx);
        self.channel.on_time(cx);
        self.channel.process_responses(cx.now.mono, client);
        self.channel.flush(cx, client);
        self.network.requests(&mut self.fixture)
    }

    /// Advances to the channel's timer and returns the delay.
    fn await_timer(&mut self) -> Duration {
        let now = self.fixture.cx().now.mono;
        let delay = self.channel.next_timer(now).expect("a timer is set").since(now);
        self.fixture.advance(delay);
        delay
    }

    fn change_metadata(&mut self, change: impl FnOnce(&mut Fixture)) -> Vec<SentRequest> {
        change(&mut self.fixture);
        self.channel.on_metadata(&self.fixture.cx());
        self.turn()
    }

    /// Responds with `(producer id, partition, code)` results and runs a turn.
    fn respond(&mut self, to: &SentRequest, results: &[(i64, i32, ErrorCode)]) -> Vec<SentRequest> {
        let markers = results.iter().map(|&(producer_id, partition_index, error_code)| {
            let partitions = vec![WritableTxnMarkerPartitionResult {
                partition_index,
                error_code,
                ..Default::default()
            }];
            let topics = vec![WritableTxnMarkerTopicResult {
                name: "t".into(),
                partitions,
                ..Default::default()
            }];
            WritableTxnMarkerResult { producer_id, topics, ..Default::default() }
        });
        let response = WriteTxnMarkersResponse { markers: markers.collect(), ..Default::default() };
        self.network.respond::<WriteTxnMarkersRequest>(&mut self.fixture, to, &response);
        self.turn()
    }

    fn reply(&mut self, id: Token, code: ErrorCode) {
        assert_eq!(ReplyReceiver::of(id), Some(ReplyReceiver::Markers));
        let result = if code == OK { Ok(OperationOutput::WriteMarker(())) } else { Err(code) };
        self.channel.on_reply(self.fixture.cx().now.mono, id, vec![result]);
    }

    /// Occupies every connection to the leader of partition 0, with producers from 1000 on.
    fn saturate(&mut self) -> Vec<SentRequest> {
        let sent = (1000..1004).flat_map(|producer| {
            self.write(producer, &[0]);
            self.turn()
        });
        sent.collect()
    }

    fn completed(&mut self) -> Vec<i32> {
        let completed = std::iter::from_fn(|| self.channel.next_completed());
        let producers = completed.map(|(source, written)| {
            assert_eq!(written, action(source.partition.0.into(), &[]).written());
            source.partition.0
        });
        producers.collect()
    }
}

/// The partitions of each producer in a request.
fn content(sent: &SentRequest) -> Vec<(i64, Vec<i32>)> {
    let markers = sent.body::<WriteTxnMarkersRequest>().markers.into_iter().map(|mut it| {
        assert_eq!((it.producer_epoch, it.coordinator_epoch, it.transaction_version), (3, 5, 2));
        assert!(it.transaction_result && it.topics.len() == 1);
        (it.producer_id, it.topics.remove(0).partition_indexes)
    });
    markers.collect()
}

const OK: ErrorCode = ErrorCode::NONE;

#[test]
fn markers_are_batched_per_broker_and_cross_the_mesh_within_the_node() {
    let mut harness = Harness::new(&[1, 1, 2, 2, 3]);
    harness.write(7, &[0, 1, 2, 3]);
    harness.write(8, &[3, 4]);
    let sent = harness.turn();
    assert_eq!(
        sent.iter().map(|it| (it.broker, content(it))).collect::<Vec<_>>(),
        [(2, vec![(7, vec![2, 3]), (8, vec![3])]), (3, vec![(8, vec![4])])]
    );
    let [(ShardId(0), first, _), (ShardId(1), second, _)] = harness.fixture.requests()[..] else {
        panic!("expected one request per shard")
    };
    harness.respond(&sent[0], &[(8, 3, OK), (7, 3, OK), (7, 2, OK)]);
    harness.reply(first, OK);
    assert!(harness.completed().is_empty());
    harness.respond(&sent[1], &[(8, 4, OK)]);
    harness.reply(second, OK);
    assert_eq!(harness.completed(), [8, 7]);
    assert_eq!((harness.channel.pending(), harness.channel.next_timer(Instant::ZERO)), (0, None));
}

#[test]
fn a_failed_marker_backs_off_and_follows_the_leader() {
    let mut harness = Harness::new(&[2, 2]);
    harness.write(7, &[0, 1]);
    let mut sent = harness.turn();
    // The leader's metadata may lag, so its UNKNOWN_TOPIC_OR_PARTITION does not mean deleted.
    let results = [(7, 0, OK), (7, 1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)];
    for backoff_ms in [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000] {
        assert!(harness.respond(&sent[0], &results).is_empty());
        assert_eq!(harness.await_timer(), Duration::from_millis(backoff_ms));
        sent = harness.turn();
        assert_eq!(content(&sent[0]), [(7, vec![1])]);
    }
    harness.respond(&sent[0], &[]);
    assert!(harness.change_metadata(|it| it.set_replicas(key(1), &[-1])).is_empty());
    let sent = harness.change_metadata(|it| it.set_replicas(key(1), &[3]));
    assert_eq!((sent[0].broker, harness.completed()), (3, vec![]));
    harness.respond(&sent[0], &[(7, 1, OK)]);
    assert_eq!(harness.completed(), [7]);
}

#[test]
fn a_deleted_topic_needs_no_marker() {
    let mut harness = Harness::new(&[-1]);
    harness.write(7, &[0]);
    assert!(harness.completed().is_empty());
    harness.change_metadata(|fixture| fixture.delete_topic(TOPIC));
    harness.write(8, &[0]);
    assert_eq!(harness.await_timer(), Duration::ZERO);
    assert_eq!(harness.completed(), [7, 8]);
}

#[test]
fn a_fenced_transaction_is_abandoned() {
    for code in [ErrorCode::TRANSACTION_COORDINATOR_FENCED, ErrorCode::INVALID_PRODUCER_EPOCH] {
        let mut harness = Harness::new(&[2, 2]);
        harness.write(7, &[0, 1]);
        harness.write(8, &[0]);
        let sent = harness.turn();
        harness.respond(&sent[0], &[(7, 1, code), (8, 0, OK)]);
        assert_eq!(harness.completed(), [8]);
        assert_eq!(harness.await_timer(), BACKOFF_MIN);
        assert!(harness.turn().is_empty());
        assert_eq!((harness.completed(), harness.channel.pending()), (vec![], 0));
    }
}

#[test]
fn an_unloaded_coordinator_sends_nothing_and_its_results_do_not_reach_its_successor() {
    let mut harness = Harness::new(&[2]);
    let sent = harness.saturate();
    harness.write(7, &[0]);
    harness.channel.cancel(key(7));
    harness.channel.cancel(key(1000));
    harness.write(1000, &[0]);
    let next = harness.respond(&sent[0], &[(1000, 0, OK)]);
    assert_eq!((content(&next[0]), harness.completed()), (vec![(1000, vec![0])], vec![]));
}

#[test]
fn a_backlog_is_sent_in_bounded_batches_and_moves_with_the_leader() {
    let mut harness = Harness::new(&[2]);
    let sent = harness.saturate();
    (0..=BATCH_ITEMS_MAX as i32).for_each(|producer| harness.write(producer, &[0]));
    assert!(harness.turn().is_empty());
    assert_eq!(harness.channel.next_timer(Instant::ZERO), None, "a blocked queue must not spin");
    let next = harness.respond(&sent[3], &[(1003, 0, OK)]);
    assert_eq!((next.len(), content(&next[0]).len()), (1, BATCH_ITEMS_MAX));
    let moved = harness.change_metadata(|fixture| fixture.set_replicas(key(0), &[3]));
    assert_eq!((moved[0].broker, content(&moved[0]).len()), (3, 1));
}

#[test]
fn the_markers_of_a_large_transaction_are_routed_in_slices() {
    let mut harness = Harness::new(&[1]);
    // A partition that does not exist is done as soon as it is routed.
    harness.write(7, &Vec::from_iter(1..=1_000));
    for pending in [744, 488, 232] {
        assert_eq!((harness.channel.pending(), harness.await_timer()), (pending, Duration::ZERO));
        assert!(harness.channel.next_completed().is_none());
        harness.turn();
    }
    assert!(harness.channel.next_completed().is_some());
}

#[test]
fn mesh_requests_are_limited() {
    let mut harness = Harness::new(&[1]);
    for producer in 0..=LOCAL_REQUESTS_MAX.default_count() as i32 {
        harness.write(producer, &[0]);
        harness.turn();
    }
    let requests = harness.fixture.requests();
    assert_eq!(requests.len(), LOCAL_REQUESTS_MAX.default_count());
    harness.reply(requests[0].1, OK);
    harness.turn();
    assert_eq!(harness.fixture.requests().len(), 1);
}

#[test]
fn overdue_requests_are_retried() {
    let mut harness = Harness::new(&[1, 2]);
    harness.write(7, &[0, 1]);
    harness.turn();
    let id = harness.fixture.requests()[0].1;
    assert_eq!(harness.await_timer(), REQUEST_TIMEOUT);
    harness.turn();
    assert!(matches!(harness.fixture.requests()[..], [(_, it, Request::Expire)] if it == id));
    harness.reply(id, ErrorCode::REQUEST_TIMED_OUT);
    harness.fixture.advance(BACKOFF_MAX);
    assert_eq!(content(&harness.turn()[0]), [(7, vec![1])]);
    assert!(matches!(harness.fixture.requests()[..], [(_, _, Request::Partitions(_))]));
}

/// A shard with coordinators, and the relay for broker 2, which leads the only partition.
fn with_relay() -> [Harness; 2] {
    [1, 2].map(|shard| Harness::new(&[2]).on_shard(shard))
}

#[test]
fn the_markers_of_several_shards_share_a_request() {
    let [mut shard, mut relay] = with_relay();
    shard.write(8, &[0]);
    shard.pass_to(&mut relay);
    relay.write(7, &[0]);
    let sent = relay.turn();
    assert_eq!(Vec::from_iter(sent.iter().map(content)), [[(7, vec![0]), (8, vec![0])]]);
    relay.respond(&sent[0], &[(7, 0, OK), (8, 0, OK)]);
    assert_eq!((relay.completed(), shard.channel.pending()), (vec![7], 1));
    relay.pass_to(&mut shard);
    assert_eq!((shard.completed(), shard.channel.pending()), (vec![8], 0));
}

#[test]
fn a_marker_is_retried_if_its_relay_does_not_know_the_topic() {
    let [mut shard, mut relay] = with_relay();
    relay.fixture.delete_topic(TOPIC);
    shard.write(7, &[0]);
    shard.pass_to(&mut relay);
    assert_eq!(relay.await_timer(), Duration::ZERO);
    relay.pass_to(&mut shard);
    assert_eq!((shard.completed(), shard.await_timer()), (vec![], BACKOFF_MIN));
}

#[test]
fn a_relay_keeps_an_unloaded_coordinator_apart_from_its_successor() {
    let [mut shard, mut relay] = with_relay();
    shard.write(7, &[0]);
    shard.pass_to(&mut relay);
    shard.channel.cancel(key(7));
    shard.write(7, &[0]);
    shard.pass_to(&mut relay);
    let sent = relay.turn();
    relay.respond(&sent[0], &[(7, 0, ErrorCode::TRANSACTION_COORDINATOR_FENCED)]);
    relay.respond(&sent[1], &[(7, 0, OK)]);
    relay.pass_to(&mut shard);
    assert_eq!(shard.completed(), [7]);
}

#[test]
fn a_silent_or_full_relay_is_bypassed_until_it_returns_results() {
    for (count, silence) in [(1, SILENCE_MAX), (RELAYED_MAX.default_count(), Duration::ZERO)] {
        let [mut shard, mut relay] = with_relay();
        (100..).take(count).for_each(|producer| shard.write(producer, &[0]));
        shard.pass_to(&mut relay);
        shard.fixture.advance(silence);
        shard.write(7, &[0]);
        assert_eq!(content(&shard.turn()[0]), [(7, vec![0])]);
        let sent = relay.turn();
        relay.respond(&sent[0], &[(100, 0, OK)]);
        relay.pass_to(&mut shard);
        shard.write(8, &[0]);
        assert!(shard.turn().is_empty());
    }
}

#[test]
fn a_relay_passes_stuck_requests_on_as_many_connections_as_all_shards_would_have() {
    let [mut shard, mut relay] = with_relay();
    relay.saturate();
    for producer in 4..16 {
        shard.write(producer, &[0]);
        shard.pass_to(&mut relay);
        assert!(relay.turn().is_empty());
        assert_eq!(relay.await_timer(), Duration::from_millis(10));
        assert_eq!(content(&relay.turn()[0]), [(producer.into(), vec![0])]);
    }
    // A shard that bypasses its relay has no spare connections.
    shard.fixture.advance(SILENCE_MAX);
    assert_eq!(shard.saturate().len(), 4);
    for mut harness in [shard, relay] {
        harness.write(16, &[0]);
        assert!(harness.turn().is_empty());
        assert_eq!(harness.channel.next_timer(Instant::ZERO), None);
    }
}
