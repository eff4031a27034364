//! Verification, markers and the last stable offset. The test plays the coordinator.

use std::sync::Arc;

use base::{Duration, Instant, NodeId, Token};
use broker_codecs::LeaderData;
use io_api::SocketId;
use shard_messages::{
    FetchDelay, FetchParams, Fetched, Follower, Message, OperationOutput, Reply, Transaction,
    WriteMarker,
};

use super::*;
use crate::replicas::verifier::*;
use crate::replicas::{Verification, markers};

const PRODUCER: ProducerId = ProducerId(9);
const STALE: ErrorCode = ErrorCode::INVALID_PRODUCER_EPOCH;
const RETRY: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
/// Produce versions.
const OLD: i16 = 10;
const V2: i16 = 12;

fn records(producer: ProducerId, epoch: i16, sequence: i32) -> Bytes {
    let builder = BatchBuilder::new(Offset(0), Compression::None).transactional();
    let mut builder = builder.producer(producer, ProducerEpoch(epoch), sequence);
    builder.append(&NewRecord::default());
    builder.build().bytes().clone()
}

fn produce(version: i16, records: Bytes) -> Request {
    let mut request = append_request(0, records);
    let (is_v2, supports_abortable) = (version >= V2, version > OLD);
    let transaction = Transaction { id: "id".into(), is_v2, supports_abortable };
    request.partitions[0].transaction = Some(Arc::new(transaction));
    Request::Append(request)
}

fn abort(transaction_version: i8, epoch: i16) -> WriteMarker {
    WriteMarker {
        producer_id: PRODUCER,
        producer_epoch: ProducerEpoch(epoch),
        coordinator_epoch: 3,
        is_commit: false,
        transaction_version,
    }
}

impl Fixture {
    /// With an open transaction at offset 0.
    fn in_transaction(epoch: i16) -> Self {
        let mut test = Self::new(1);
        test.send(V2, epoch, 0);
        assert_eq!(test.verify(OK), [(0, OK, 0)]);
        test
    }

    /// The request's number is its sequence.
    fn send(&mut self, version: i16, epoch: i16, sequence: i32) {
        self.request(sequence as u64, produce(version, records(PRODUCER, epoch, sequence)));
    }

    fn verification(&mut self) -> Verification {
        let [request] = self.replicas.verifications().take_requests().try_into().unwrap();
        request
    }

    fn respond(&mut self, id: Token, error: ErrorCode) -> Vec<(u64, ErrorCode, i64)> {
        self.replicas.verifications().complete(&mut self.shard.cx(), id, error);
        self.turn();
        self.shard.appended()
    }

    fn verify(&mut self, error: ErrorCode) -> Vec<(u64, ErrorCode, i64)> {
        let id = self.verification().id;
        self.respond(id, error)
    }

    fn start_marker(&mut self, marker: WriteMarker) {
        self.request(0, Request::Partitions(vec![(key(0), marker.into())]));
        self.turn();
    }

    fn mark(&mut self, marker: WriteMarker) -> ErrorCode {
        self.start_marker(marker);
        self.shard.outputs().remove(0).err().unwrap_or(OK)
    }

    fn wait(&mut self, duration: Duration) {
        self.shard.now.mono = self.shard.now.mono + duration;
        self.replicas.on_time(&mut self.shard.cx());
    }

    fn read_committed(&mut self, delay: Option<FetchDelay>) -> Fetched {
        let mut params = FetchParams { delay, ..fetch_params(1) };
        params.mode.read_committed = true;
        self.request(0, Request::Fetch(params));
        let Some((_, Reply::Fetch(mut partitions))) = self.shard.reply() else { panic!() };
        partitions.remove(0)
    }
}

#[test]
fn pipelined_batches_share_one_verification_and_keep_their_order() {
    for version in [OLD, V2] {
        let mut test = Fixture::new(1);
        (0..3).for_each(|sequence| test.send(version, 0, sequence));
        test.produce(0, 7, batch(b"another producer"));
        test.turn();
        assert_eq!(test.results(), (vec![(7, OK, 0)], 3));
        let request = test.verification();
        assert_eq!((request.producer_id, request.verify_only), (PRODUCER, version == OLD));
        assert_eq!(test.respond(request.id, OK), [(0, OK, 1), (1, OK, 2), (2, OK, 3)]);
        test.send(version, 0, 3);
        test.turn();
        assert_eq!(test.results(), (vec![(3, OK, 4)], 0));
    }
}

#[test]
fn coordinator_errors_become_codes_that_the_client_knows() {
    use ErrorCode as E;
    for (version, cause, expected) in [
        (OLD, E::TRANSACTION_ABORTABLE, E::INVALID_TXN_STATE),
        (11, E::TRANSACTION_ABORTABLE, E::TRANSACTION_ABORTABLE),
        (11, E::CONCURRENT_TRANSACTIONS, RETRY),
        (V2, E::PRODUCER_FENCED, STALE),
        (V2, E::NOT_COORDINATOR, RETRY),
        (V2, E::NETWORK_EXCEPTION, RETRY),
        (V2, E::INVALID_PRODUCER_ID_MAPPING, E::INVALID_PRODUCER_ID_MAPPING),
    ] {
        let mut test = Fixture::new(1);
        (0..2).for_each(|sequence| test.send(version, 0, sequence));
        assert_eq!(test.verify(cause), [(0, expected, -1), (1, expected, -1)], "{cause}");
    }
}

#[test]
fn a_batch_cannot_overtake_one_whose_verification_failed() {
    for version in [OLD, V2] {
        let mut test = Fixture::new(1);
        test.send(version, 0, 0);
        test.verify(ErrorCode::NOT_COORDINATOR);
        test.send(version, 0, 1);
        assert_eq!(test.verify(OK), [(1, ErrorCode::NOT_ENOUGH_REPLICAS, -1)]);
        test.send(version, 0, 0);
        assert_eq!(test.verify(OK), [(0, OK, 0)]);
    }
}

#[test]
fn a_confirmation_that_a_marker_has_overtaken_opens_no_transaction() {
    let mut test = Fixture::new(1);
    test.send(OLD, 0, 0);
    assert_eq!(test.mark(abort(1, 0)), OK);
    assert_eq!(test.verify(OK), []);
    let rejected = [(0, ErrorCode::INVALID_TXN_STATE, -1)];
    assert_eq!(test.verify(ErrorCode::TRANSACTION_ABORTABLE), rejected);

    test.send(V2, 0, 0);
    assert_eq!(test.mark(abort(2, 1)), OK);
    assert_eq!(test.verify(OK), [(0, STALE, -1)]);
    assert_eq!(test.read_committed(None).last_stable_offset, Offset(2));
}

#[test]
fn a_queued_batch_does_not_reopen_a_transaction_that_has_ended() {
    let mut test = Fixture::in_transaction(0);
    test.produce(0, 7, bomb(0));
    test.send(OLD, 0, 1);
    assert_eq!(test.mark(abort(1, 0)), OK);
    test.run();
    assert_eq!(test.shard.appended(), [(1, ErrorCode::INVALID_TXN_STATE, -1), (7, OK, 2)]);
}

#[test]
fn the_next_transaction_waits_in_the_broker_for_the_previous_marker() {
    let busy = ErrorCode::CONCURRENT_TRANSACTIONS;
    let mut test = Fixture::in_transaction(0);
    test.send(V2, 1, 0);
    assert_eq!(test.verify(busy), []);
    assert_eq!(test.mark(abort(2, 1)), OK);
    test.wait(RETRY_BACKOFF);
    assert_eq!(test.verify(OK), [(0, OK, 2)]);

    test.send(V2, 2, 0);
    test.wait(RETRY_WINDOW);
    assert_eq!(test.verify(busy), [(0, busy, -1)]);
}

#[test]
fn verifications_are_bounded_and_time_out() {
    let mut test = Fixture::new(1);
    for id in 0..=VERIFICATIONS_MAX.default_count() {
        test.request(0, produce(V2, records(ProducerId(id as i64), 0, 0)));
    }
    assert_eq!(test.results(), (vec![(0, RETRY, -1)], VERIFICATIONS_MAX.default_count()));
    let late = test.replicas.verifications().take_requests()[0].id;
    test.wait(VERIFICATION_TIMEOUT);
    assert!(test.results() == (vec![(0, RETRY, -1); VERIFICATIONS_MAX.default_count()], 0));
    assert_eq!(test.respond(late, OK), []);
    assert_eq!(test.read_committed(None).high_watermark, Offset(0));
}

#[test]
fn a_lost_leadership_ends_verifications_and_revokes_guards() {
    let (mut test, epoch) = (Fixture::new(1), ProducerEpoch(0));
    test.send(OLD, 0, 0);
    let id = test.verification().id;
    let guard =
        test.replicas.verifications().begin(&test.shard.cx(), key(0), PRODUCER, epoch, false);
    test.set_leader(&[1, 2], 2, 1);
    test.set_leader(&[1], 1, 2);
    assert_eq!(test.respond(id, OK), [(0, ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)]);
    let checked = test.replicas.verifications().check(key(0), PRODUCER, epoch, guard.unwrap());
    assert_eq!(checked, Err(ErrorCode::INVALID_TXN_STATE));
}

#[test]
fn disabling_verification_affects_only_old_clients() {
    let mut test = Fixture::new(1);
    test.replicas.verifications().set_enabled(false);
    test.send(OLD, 0, 0);
    test.send(V2, 1, 0);
    test.turn();
    assert_eq!(test.results(), (vec![(0, OK, 0)], 1));
}

#[test]
fn markers_are_fenced_by_producer_and_coordinator_epoch() {
    for (open, version, epoch, expected) in [
        (5, 1, 4, STALE),
        (5, 1, 5, OK),
        (5, 1, 6, OK),
        (5, 2, 4, STALE),
        (5, 2, 5, STALE),
        (5, 2, 6, OK),
        (5, 2, -1, ErrorCode::INVALID_REQUEST),
        (i16::MAX, 2, i16::MAX, OK),
    ] {
        let (mut test, marker) = (Fixture::in_transaction(open), abort(version, epoch));
        assert_eq!([test.mark(marker), test.mark(marker)], [expected; 2], "{marker:?}");
        let fenced = ErrorCode::TRANSACTION_COORDINATOR_FENCED;
        let (error, stable) = if expected == OK { (fenced, 3) } else { (expected, 0) };
        assert_eq!(test.mark(WriteMarker { coordinator_epoch: 2, ..marker }), error);
        assert_eq!(test.read_committed(None).last_stable_offset, Offset(stable));
    }
}

#[test]
fn a_marker_is_acknowledged_and_wakes_consumers_once_it_is_replicated() {
    let mut test = Fixture::in_transaction(0);
    test.set_leader(&[1, 2], 1, 1);
    let (connection, until) = (SocketId(Token::NONE), Instant::FAR_FUTURE);
    let delay = FetchDelay { request: Token::NONE, connection, tally: None, until };
    assert_eq!(test.read_committed(Some(delay)).bytes, 0);
    test.start_marker(abort(2, 1));
    test.run();
    assert!(test.shard.mail.next_local().is_none());

    let follower = Follower { node: NodeId(2), broker_epoch: -1, awaits_high_watermark: false };
    let mut params = fetch_params(1);
    params.mode.follower = Some(follower);
    params.partitions[0].offset = Offset(2);
    test.request(0, Request::Fetch(params));
    assert_eq!(test.shard.outputs(), [Ok(OperationOutput::WriteMarker(()))]);
    assert!(matches!(test.shard.reply(), Some((_, Reply::Fetch(_)))));
    test.run();
    let message = test.shard.mail.next_local();
    let Some(Message::Request { body: Request::PartitionUpdates(updates), .. }) = message else {
        panic!("{message:?}")
    };
    let fetched = &updates[0].partitions[0];
    assert_eq!(fetched.last_stable_offset, Offset(2));
    assert_eq!(fetched.aborted(), [(PRODUCER, Offset(0))]);
}

#[test]
fn an_unreplicated_marker_fails_on_expiry_and_on_a_leader_change() {
    let mut test = Fixture::in_transaction(0);
    test.set_leader(&[1, 2], 1, 1);
    test.start_marker(abort(2, 1));
    test.request(0, Request::Expire);
    test.wait(Duration::from_secs(1));
    assert_eq!(test.shard.outputs(), [Err(ErrorCode::REQUEST_TIMED_OUT)]);
    test.start_marker(abort(2, 1));
    test.set_leader(&[1, 2], 2, 2);
    assert_eq!(test.shard.outputs(), [Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)]);
}

#[test]
fn a_follower_tracks_transactions_and_fences_once_it_leads() {
    let mut test = Fixture::new(1);
    test.set_leader(&[1, 2], 2, 1);
    for (records, high_watermark, stable) in [
        (stamped(&records(PRODUCER, 0, 0), 0, 1), 0, 0),
        (stamped(markers::batch(&abort(2, 1), 0).bytes(), 1, 1), 1, 0),
        (Bytes::new(), 2, 2),
    ] {
        let (high_watermark, log_start) = (Offset(high_watermark), Offset(0));
        let data = LeaderData { records, high_watermark, log_start, diverging: None };
        let position = test.replicas.position(key(0)).unwrap();
        test.replicas.on_fetched(&mut test.shard.cx(), key(0), position, &data).unwrap();
        test.turn();
        assert_eq!(test.read_committed(None).last_stable_offset, Offset(stable));
    }
    assert_eq!(test.read_committed(None).aborted(), [(PRODUCER, Offset(0))]);
    test.set_leader(&[1], 1, 2);
    test.send(V2, 0, 1);
    assert_eq!(test.shard.appended(), [(1, STALE, -1)]);
}

#[test]
fn a_coordinator_sees_markers_in_log_order_and_cannot_write_behind_one() {
    use PartitionEvent::{Appended, HighWatermark, MarkerWritten};
    let mut test = Fixture::new(0);
    test.add("__consumer_offsets", 0);
    test.finish_io();
    test.events();
    let (cx, offsets) = (&mut test.shard.cx(), records(PRODUCER, 0, 0));
    test.replicas.verifications().begin(cx, key(0), PRODUCER, ProducerEpoch(0), false).unwrap();
    assert_eq!(test.replicas.coordinator_logs().append(cx, key(0), &offsets, 7), Ok(()));
    assert_eq!(test.mark(abort(1, 0)), OK);
    let marker = MarkerWritten { producer_id: PRODUCER, committed: false, offset: Offset(1) };
    let appended = Appended { tag: 7, result: Ok(Offset(0)) };
    assert_eq!(test.events(), [appended, marker, HighWatermark(Offset(2))]);
    let late = test.replicas.coordinator_logs().append(&mut test.shard.cx(), key(0), &offsets, 8);
    assert_eq!(late, Err(ErrorCode::INVALID_TXN_STATE));
}

#[test]
fn a_marker_needs_the_minimum_isr() {
    let mut test = Fixture::in_transaction(0);
    test.replicas.set_config(key(0), &Arc::new(config(&[("min.insync.replicas", "2")])));
    let shrunk = metadata::Partition { isr: [NodeId(1)].into(), ..state(&[1, 2], 1, 1) };
    test.replicas.update_partition(&mut test.shard.cx(), key(0), &shrunk);
    assert_eq!(test.mark(abort(2, 1)), ErrorCode::NOT_ENOUGH_REPLICAS);
}
