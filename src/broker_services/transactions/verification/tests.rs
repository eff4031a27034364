use base::{ProducerEpoch, ProducerId, ShardId};
use broker_replicas::fixture::{Fixture, Network, SentRequest, TOPIC, key, name};
use protocol::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};

use super::*;
use crate::cluster::{BATCH_ITEMS_MAX, REQUEST_TIMEOUT};

const OK: ErrorCode = ErrorCode::NONE;
const UNAVAILABLE: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;
const ABORTABLE: ErrorCode = ErrorCode::TRANSACTION_ABORTABLE;

struct Harness {
    fixture: Fixture,
    network: Network,
    channel: VerificationChannel,
    submitted: u64,
}

impl Harness {
    /// This is broker 1. With two `coordinators`, id `b` maps to the first, `a` and `c` to the
    /// second.
    fn new(coordinators: &[i32]) -> Self {
        let mut fixture = Fixture::new("");
        // It is the relay for every broker.
        fixture.setup.data_shards = 1;
        (1..=3).for_each(|broker| fixture.register_broker(broker));
        if !coordinators.is_empty() {
            fixture.create_topic(TRANSACTION_STATE_TOPIC, TOPIC, coordinators);
        }
        Self { fixture, network: Network::new(), channel: Default::default(), submitted: 0 }
    }

    fn submit(&mut self, transactional_id: &str, epoch: i16, partition: i32) {
        let verification = Verification {
            id: Token::from_bits(self.submitted),
            transactional_id: transactional_id.into(),
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(epoch),
            partition: name(partition),
            verify_only: transactional_id == "c",
        };
        self.submitted += 1;
        self.channel.submit(&self.fixture.cx(), Origin::Produce, verification);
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
            let Request::RelayVerifications(parcel) = request else { panic!("{request:?}") };
            assert_eq!(to, other.fixture.setup.shard);
            other.channel.on_relayed(&other.fixture.cx(), self.fixture.setup.shard, parcel);
        }
    }

    fn turn(&mut self) -> Vec<SentRequest> {
        let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
        client.on_time(cx);
        self.channel.on_time(cx);
        self.channel.process_responses(client);
        self.channel.flush(cx, client);
        self.network.requests(&mut self.fixture)
    }

    fn respond(&mut self, to: &SentRequest, top: ErrorCode, results: &[(&str, i32, ErrorCode)]) {
        let results = results.iter().map(|&(id, partition_index, partition_error_code)| {
            let results_by_partition = vec![AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code,
                ..Default::default()
            }];
            let topic_results = vec![AddPartitionsToTxnTopicResult {
                name: "t".into(),
                results_by_partition,
                ..Default::default()
            }];
            AddPartitionsToTxnResult {
                transactional_id: id.into(),
                topic_results,
                ..Default::default()
            }
        });
        let response = AddPartitionsToTxnResponse {
            error_code: top,
            results_by_transaction: results.collect(),
            ..Default::default()
        };
        self.network.respond::<AddPartitionsToTxnRequest>(&mut self.fixture, to, &response);
        self.turn();
    }

    /// The new results, in the order of submission.
    fn results(&mut self) -> Vec<ErrorCode> {
        let mut results: Vec<_> = std::iter::from_fn(|| self.channel.next_result()).collect();
        results.sort_by_key(|(_, id, _)| *id);
        results.into_iter().map(|(.., code)| code).collect()
    }
}

/// The id, epoch and partitions of each transaction in a request.
fn content(sent: &SentRequest) -> Vec<String> {
    let transactions =
        sent.body::<AddPartitionsToTxnRequest>().transactions.into_iter().map(|it| {
            assert_eq!((it.producer_id, it.verify_only), (7, &*it.transactional_id == "c"));
            format!("{} {} {:?}", it.transactional_id, it.producer_epoch, it.topics[0].partitions)
        });
    transactions.collect()
}

#[test]
fn a_remote_coordinator_gets_one_entry_per_transaction() {
    let mut harness = Harness::new(&[1, 2]);
    for (id, partition) in [("a", 1), ("c", 0), ("a", 0), ("a", 1), ("c", 1)] {
        harness.submit(id, 0, partition);
    }
    let sent = harness.turn();
    assert_eq!(sent.iter().map(content).collect::<Vec<_>>(), [["a 0 [0, 1]", "c 0 [0, 1]"]]);
    let skipped = ErrorCode::OPERATION_NOT_ATTEMPTED;
    harness.respond(&sent[0], OK, &[("c", 0, ABORTABLE), ("a", 1, OK), ("a", 0, skipped)]);
    assert_eq!(harness.results(), [OK, ABORTABLE, UNAVAILABLE, OK, ErrorCode::NETWORK_EXCEPTION]);
}

#[test]
fn a_local_coordinator_is_reached_over_the_mesh() {
    let mut harness = Harness::new(&[2, 1]);
    for (id, partition) in [("c", 1), ("a", 1), ("a", 0), ("a", 0)] {
        harness.submit(id, 0, partition);
    }
    assert!(harness.turn().is_empty());
    let [(ShardId(1), id, Request::Transaction(parts))] = &harness.fixture.requests()[..] else {
        panic!("expected one request to the coordinator's shard")
    };
    assert_eq!(parts.iter().map(|part| part.key).collect::<Vec<_>>(), [key(1); 2]);
    let responses = [vec![OK, UNAVAILABLE], vec![ABORTABLE]].map(txn::Response::Partitions);
    assert_eq!(ReplyReceiver::of(*id), Some(ReplyReceiver::Verification));
    harness.channel.on_reply(*id, responses.into());
    assert_eq!(harness.results(), [ABORTABLE, UNAVAILABLE, OK, OK]);
}

#[test]
fn a_zombie_does_not_share_the_result_of_its_successor() {
    let mut harness = Harness::new(&[2]);
    harness.submit("a", 1, 0);
    harness.submit("a", 0, 0);
    let sent = harness.turn();
    assert_eq!(sent.iter().map(content).collect::<Vec<_>>(), [["a 1 [0]"], ["a 0 [0]"]]);
    harness.respond(&sent[1], ErrorCode::PRODUCER_FENCED, &[]);
    harness.respond(&sent[0], OK, &[("a", 0, OK)]);
    assert_eq!(harness.results(), [OK, ErrorCode::PRODUCER_FENCED]);
}

#[test]
fn a_very_long_id_is_sent_alone() {
    let mut harness = Harness::new(&[2]);
    ["a", &"x".repeat(32_767), "b"].into_iter().for_each(|id| harness.submit(id, 0, 0));
    assert_eq!(harness.turn().len(), 3);
}

#[test]
fn a_missing_coordinator_fails_at_once() {
    for coordinators in [&[][..], &[-1]] {
        let mut harness = Harness::new(coordinators);
        harness.submit("a", 0, 0);
        assert_eq!(harness.channel.next_timer(Instant::ZERO), Some(Instant::ZERO));
        assert_eq!(harness.results(), [UNAVAILABLE]);
    }
}

#[test]
fn an_unresponsive_broker_has_its_own_limit_and_deadlines() {
    let mut harness = Harness::new(&[3, 2]);
    (0..=QUEUE_LEN_MAX.default_count()).for_each(|_| harness.submit("a", 0, 0));
    harness.submit("b", 0, 0);
    assert_eq!(harness.results(), [UNAVAILABLE]);
    assert_eq!(harness.turn().iter().map(|it| it.broker).collect::<Vec<_>>(), [2, 2, 2, 2, 3]);

    assert_eq!(harness.channel.next_timer(Instant::ZERO), Some(Instant::ZERO + QUEUE_TIMEOUT));
    harness.fixture.advance(QUEUE_TIMEOUT);
    harness.turn();
    assert_eq!(
        harness.results(),
        vec![UNAVAILABLE; QUEUE_LEN_MAX.default_count() - 4 * BATCH_ITEMS_MAX]
    );
    harness.fixture.advance(REQUEST_TIMEOUT - QUEUE_TIMEOUT);
    harness.turn();
    assert_eq!(harness.results(), [ErrorCode::NETWORK_EXCEPTION; 4 * BATCH_ITEMS_MAX + 1]);
    assert_eq!(harness.channel.pending(), 0);
}

#[test]
fn unsent_verifications_follow_the_coordinator() {
    let mut harness = Harness::new(&[2]);
    harness.submit("a", 0, 0);
    harness.fixture.set_replicas(key(0), &[3]);
    harness.channel.on_metadata(&harness.fixture.cx());
    assert_eq!(harness.turn()[0].broker, 3);
}

#[test]
fn the_verifications_of_several_shards_share_an_entry() {
    let [mut shard, mut relay] = [2, 1].map(|shard| Harness::new(&[3]).on_shard(shard));
    shard.submit("c", 0, 0);
    shard.pass_to(&mut relay);
    relay.submit("c", 0, 1);
    let sent = relay.turn();
    assert_eq!(sent.iter().map(content).collect::<Vec<_>>(), [["c 0 [0, 1]"]]);
    relay.respond(&sent[0], OK, &[("c", 0, ABORTABLE), ("c", 1, OK)]);
    relay.pass_to(&mut shard);
    assert_eq!([shard.results(), relay.results()], [[ABORTABLE], [OK]]);

    relay.fixture.set_replicas(key(0), &[-1]);
    shard.submit("c", 0, 0);
    shard.pass_to(&mut relay);
    relay.pass_to(&mut shard);
    assert_eq!((shard.results(), shard.channel.pending()), (vec![UNAVAILABLE], 0));
}

#[test]
fn a_producer_that_waits_for_its_markers_does_not_block_the_relay() {
    let mut relay = Harness::new(&[3]).on_shard(1);
    for partition in 0..4 {
        relay.submit("a", 0, partition);
        assert_eq!(relay.turn().len(), 1);
    }
    relay.submit("b", 0, 0);
    assert!(relay.turn().is_empty());
    relay.fixture.advance(Duration::from_millis(10));
    assert_eq!(content(&relay.turn()[0]), ["b 0 [0]"]);
}
