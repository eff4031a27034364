use std::sync::Arc;

use broker_replicas::fixture::{Fixture, Network, SentRequest, TOPIC, key};
use protocol::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};

use super::*;

const ACTIVE: ErrorCode = ErrorCode::INVALID_PRODUCER_ID_MAPPING;
const RESIGNED: ErrorCode = ErrorCode::NOT_COORDINATOR;

struct Harness {
    fixture: Fixture,
    network: Network,
    handovers: Handovers,
    /// The partitions that belong to the fixture's shard.
    owned: Vec<PartitionKey>,
}

impl Harness {
    /// This is broker 1. `leader` leads all four partitions. Broker 3 is not registered.
    fn new(leader: i32) -> Self {
        let mut fixture = Fixture::new("");
        (1..=2).for_each(|broker| fixture.register_broker(broker));
        fixture.create_topic(TRANSACTION_STATE_TOPIC, TOPIC, &[leader; 4]);
        let is_owned = |key: &_| fixture.view.placement.owner(*key) == Some(fixture.setup.shard);
        let owned = (0..4).map(key).filter(is_owned).collect();
        Self { fixture, network: Network::new(), handovers: Handovers::default(), owned }
    }

    fn elect(&mut self, leader: i32) -> Vec<PartitionKey> {
        let old = Arc::clone(&self.fixture.view.image);
        (0..4).for_each(|partition| self.fixture.set_replicas(key(partition), &[leader]));
        self.handovers.on_metadata(&self.fixture.cx(), &old)
    }

    fn poll(&mut self) -> Vec<PartitionKey> {
        self.handovers.poll(&mut self.fixture.cx(), &mut self.network.client)
    }

    fn probe(&mut self) -> SentRequest {
        assert_eq!(self.handovers.next_timer(), Some(self.fixture.cx().now.mono));
        assert_eq!(self.poll(), []);
        self.network.only_request(&mut self.fixture)
    }

    fn respond(&mut self, to: &SentRequest, codes: &[ErrorCode]) {
        let probes = to.body::<AddPartitionsToTxnRequest>().transactions;
        assert_eq!(probes.len(), codes.len());
        let results = probes.into_iter().zip(codes).map(|(probe, &partition_error_code)| {
            let results_by_partition = vec![AddPartitionsToTxnPartitionResult {
                partition_error_code,
                ..Default::default()
            }];
            let topic =
                AddPartitionsToTxnTopicResult { results_by_partition, ..Default::default() };
            AddPartitionsToTxnResult {
                transactional_id: probe.transactional_id,
                topic_results: vec![topic],
                ..Default::default()
            }
        });
        let results_by_transaction = results.collect();
        let response = AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
        self.network.respond::<AddPartitionsToTxnRequest>(&mut self.fixture, to, &response);
    }
}

#[test]
fn only_a_takeover_from_another_running_broker_waits() {
    for (from, to, waits) in [(2, 1, true), (1, 1, false), (3, 1, false), (1, 2, false)] {
        let mut harness = Harness::new(from);
        let expected = if waits { harness.owned.clone() } else { Vec::new() };
        assert_eq!(harness.elect(to), expected, "from {from} to {to}");
    }
}

#[test]
fn each_partition_is_probed_until_its_coordinator_has_resigned() {
    let mut harness = Harness::new(2);
    let [first, second] = harness.elect(1).try_into().unwrap();
    let sent = harness.probe();
    assert_eq!(sent.broker, 2);
    assert!(sent.body::<AddPartitionsToTxnRequest>().transactions.iter().all(|it| it.verify_only));
    harness.respond(&sent, &[ACTIVE, RESIGNED]);
    assert_eq!(harness.poll(), [second]);
    for (code, completed) in
        [(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, vec![]), (RESIGNED, vec![first])]
    {
        harness.fixture.advance(PROBE_BACKOFF);
        let sent = harness.probe();
        harness.respond(&sent, &[code]);
        assert_eq!(harness.poll(), completed);
    }
    assert_eq!(harness.handovers.next_timer(), None);
    assert!(!harness.network.client.owns(sent.socket));
}

#[test]
fn a_closed_connection_ends_the_wait() {
    let mut harness = Harness::new(2);
    let started = harness.elect(1);
    let sent = harness.probe();
    let reason = io_api::CloseReason::PeerClosed;
    harness.network.client.on_closed(&mut harness.fixture.cx(), sent.socket, &reason);
    assert_eq!(harness.poll(), started);
}

#[test]
fn losing_the_partition_ends_the_wait() {
    let mut harness = Harness::new(2);
    let started = harness.elect(1);
    harness.probe();
    assert_eq!(harness.elect(2), []);
    assert_eq!(harness.poll(), started);
}

#[test]
fn the_timeout_ends_the_wait() {
    let mut harness = Harness::new(2);
    let started = harness.elect(1);
    harness.probe();
    assert_eq!(harness.handovers.next_timer(), Some(Instant::ZERO + HANDOVER_TIMEOUT));
    harness.fixture.advance(HANDOVER_TIMEOUT);
    assert_eq!(harness.poll(), started);
    assert_eq!(harness.poll(), []);
}

#[test]
fn a_probe_that_times_out_at_the_deadline_counts_as_a_timeout() {
    let mut harness = Harness::new(2);
    let started = harness.elect(1);
    harness.probe();
    harness.fixture.advance(HANDOVER_TIMEOUT);
    let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
    client.on_time(cx);
    assert!(client.has_completions());
    let Completed { in_time, timed_out } = harness.handovers.take_completed(cx.now.mono, client);
    assert_eq!(Vec::from_iter(timed_out.iter().map(|(key, _)| *key)), started);
    assert!(in_time.is_empty());
}

#[test]
fn a_probe_id_maps_to_its_partition() {
    for count in [1, 31, 50, 1000] {
        for index in 0..count {
            let id = probe_id(PartitionIndex(index), count).unwrap();
            assert_eq!(group::coordinator_partition(&id, count), index);
        }
    }
}
