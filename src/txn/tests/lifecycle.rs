//! Replication, markers, waiting, failover, timers, limits and the record format.

use base::LeaderEpoch;
use coordinator::CoordinatorError;
use protocol::{ErrorCode, ListTransactionsRequest};

use super::harness::{Harness, ID, TIMEOUT_MS, partition, request, request_for};
use crate::waiting::WAIT_MAX;
use crate::*;

fn ongoing() -> Harness {
    let mut harness = Harness::new(2);
    harness.call(request("init"));
    harness.call(request("add 0/0 2 1 2"));
    harness
}

fn awaiting_markers() -> Harness {
    let mut harness = ongoing();
    harness.send(request("commit 0/0"));
    harness.commit();
    harness
}

#[test]
fn responses_markers_and_reads_follow_replication() {
    let mut harness = ongoing();
    let commit = harness.send(request("commit 0/0"));
    harness.append(1);
    assert_eq!(harness.response(commit), "pending");
    assert_eq!(harness.describe(), "Ongoing 0/0");
    assert_eq!(harness.markers, []);
    harness.replicate();
    assert_eq!(harness.response(commit), "0/1");
    let expected = WriteMarkers {
        transactional_id: ID.into(),
        producer: Producer::new(0, 1),
        commit: true,
        coordinator_epoch: LeaderEpoch(0),
        transaction_version: TransactionVersion::V2,
        partitions: vec![partition(1), partition(2)],
    };
    assert_eq!(harness.markers, [expected]);
}

#[test]
fn the_next_transaction_waits_for_markers_and_shares_their_completion_batch() {
    let mut harness = awaiting_markers();
    let add = harness.send(request("add 0/1 1"));
    harness.commit();
    assert_eq!(harness.response(add), "pending");
    harness.write_markers();
    harness.append(1);
    harness.replicate();
    assert_eq!(harness.response(add), "NONE");
}

#[test]
fn waiting_has_a_limit_and_a_deadline() {
    let mut harness = awaiting_markers();
    let count_max = crate::waiting::REQUESTS_MAX.default_count();
    let tickets: Vec<_> = (0..=count_max).map(|_| harness.send(request("add 0/1 1"))).collect();
    assert_eq!(harness.response(tickets[count_max]), "CONCURRENT_TRANSACTIONS");
    harness.advance(WAIT_MAX.as_millis() as i32 - 1);
    assert_eq!(harness.response(tickets[count_max - 1]), "pending");
    harness.advance(1);
    let late = harness.send(request("add 0/1 1"));
    for ticket in tickets.into_iter().chain([late]) {
        assert_eq!(harness.response(ticket), "CONCURRENT_TRANSACTIONS");
    }
}

#[test]
fn a_new_coordinator_finishes_a_prepared_transaction_once_it_is_replicated() {
    let mut harness = ongoing();
    let tickets = ["commit 0/0", "add 0/1 1"].map(|text| harness.send(request(text)));
    harness.append(1);
    harness.fail_over();
    assert_eq!(tickets.map(|ticket| harness.response(ticket)), ["NOT_COORDINATOR"; 2]);
    assert_eq!((harness.describe().as_str(), harness.markers.len()), ("pending", 0));
    harness.replicate();
    assert_eq!(harness.markers[0].coordinator_epoch, LeaderEpoch(1));
    assert_eq!(harness.call(request("commit 0/0")), "0/1");
    assert_eq!(harness.describe(), "CompleteCommit 0/1");
}

#[test]
fn a_rejected_decision_is_undone() {
    let mut harness = ongoing();
    let commit = harness.send(request("commit 0/0"));
    harness.append(0);
    assert_eq!(harness.response(commit), "COORDINATOR_NOT_AVAILABLE");
    assert_eq!(harness.call(request("abort 0/0")), "0/1");
}

#[test]
fn a_rejected_completion_is_retried_without_new_markers() {
    let mut harness = awaiting_markers();
    harness.write_markers();
    harness.append(0);
    assert_eq!(harness.describe(), "PrepareCommit 0/1");
    harness.advance(100);
    harness.commit();
    assert_eq!((harness.describe().as_str(), harness.markers.len()), ("CompleteCommit 0/1", 0));
}

#[test]
fn the_timeout_counts_from_the_first_partition_across_a_failover() {
    let mut harness = ongoing();
    harness.advance(TIMEOUT_MS);
    assert_eq!(harness.call(request("add 0/0 3")), "NONE");
    harness.fail_over();
    harness.advance(10_000);
    harness.settle();
    assert_eq!(harness.describe(), "CompleteAbort 0/1");
}

#[test]
fn only_idle_ids_expire() {
    let mut harness = awaiting_markers();
    for expected in ["CompleteCommit 0/1", "TRANSACTIONAL_ID_NOT_FOUND"] {
        harness.advance(Config::default().id_expiration_ms);
        harness.settle();
        harness.fail_over();
        assert_eq!(harness.describe(), expected);
    }
    assert_eq!(harness.call(request("init 0/1")), "1/0");
}

#[test]
fn timeouts_and_expiry_handle_a_bounded_number_of_ids_per_turn() {
    const SLICE: usize = crate::machine::IDS_PER_SLICE.default_count();
    let mut harness = Harness::new(2);
    for number in 0..2 * SLICE + 1 {
        let id = format!("id-{number}");
        harness.call(request_for(&id, "init"));
        assert_eq!(harness.call(request_for(&id, &format!("add {number}/0 1"))), "NONE");
    }
    for delay_ms in [TIMEOUT_MS + 1, Config::default().id_expiration_ms] {
        let written = [delay_ms, 1, 1, 1].map(|ms| {
            let before = harness.log.len();
            harness.advance(ms);
            harness.commit();
            harness.log.len() - before
        });
        assert_eq!(written, [SLICE, SLICE, 1, 0]);
        harness.settle();
    }
    assert_eq!(harness.report().ids, 0);
}

#[test]
fn a_transaction_at_the_size_limit_can_still_end() {
    let mut config = Config::default();
    config.write.batch_bytes_max = 500;
    let mut harness = Harness::with_config(2, config);
    harness.call(request("init"));
    let mut responses = (0..200).map(|index| harness.call(request(&format!("add0 0/0 {index}"))));
    assert_eq!(responses.find(|code| code != "NONE").unwrap(), "UNKNOWN_SERVER_ERROR");
    assert_eq!(harness.call(request("commit 0/0")), "0/1");
}

#[test]
fn only_the_offsets_topic_can_be_added_before_it_is_known() {
    const UNKNOWN: &str = "UNKNOWN_TOPIC_OR_PARTITION";
    let mut harness = ongoing();
    assert_eq!(harness.call(request("add0 0/0 200")), UNKNOWN);
    for (text, expected) in
        [("add0 0/0 0", "NONE"), ("verify 0/0 0", UNKNOWN), ("add 0/0 0", UNKNOWN)]
    {
        let Request::AddPartitions(mut add) = request(text) else { unreachable!() };
        add.partitions[0].topic = "__consumer_offsets".into();
        assert_eq!(harness.call(Request::AddPartitions(add)), expected, "{text}");
    }
}

#[test]
fn an_id_must_fit_a_record_key() {
    for (length, expected) in [(0, "INVALID_REQUEST"), (32_767, "0/0"), (32_768, "INVALID_REQUEST")]
    {
        assert_eq!(Harness::new(2).call(request_for(&"x".repeat(length), "init")), expected);
    }
}

#[test]
fn the_record_version_follows_the_feature() {
    let mut harness = Harness::new(0);
    harness.call(request("init"));
    harness.set_level(1);
    harness.call(request("init"));
    assert_eq!(harness.log[0].key, b"\0\0\0\x02id"[..]);
    let versions: Vec<u8> = harness.log.iter().map(|it| it.value.as_ref().unwrap()[1]).collect();
    assert_eq!(versions, [0, 1]);
}

#[test]
fn unknown_record_types_are_skipped_and_invalid_values_rejected() {
    assert_eq!(record::decode(&[0, 9, 1], Some(&[1])), Ok(None));
    let record = &ongoing().log[0];
    let mut value = record.value.as_ref().unwrap().to_vec();
    assert!(record::decode(&record.key, Some(&value[..9])).is_err());
    value[16] = 8;
    let error = record::decode(&record.key, Some(&value)).unwrap_err().to_string();
    assert_eq!(error, "invalid transaction status 8");
}

#[test]
fn list_filters() {
    let mut harness = ongoing();
    harness.call(request_for("idle", "init"));
    harness.advance(10);
    let all = ListTransactionsRequest::default;
    let state = |name: &str| ListTransactionsRequest { state_filters: vec![name.into()], ..all() };
    let pattern = |text: &str| ListTransactionsRequest {
        transactional_id_pattern: Some(text.into()),
        ..all()
    };
    for (request, expected) in [
        (all(), "id idle"),
        (state("Empty"), "idle"),
        (state("empty"), ""),
        (ListTransactionsRequest { producer_id_filters: vec![0, 7], ..all() }, "id"),
        (ListTransactionsRequest { duration_filter: 9, ..state("Ongoing") }, "id"),
        (ListTransactionsRequest { duration_filter: 10, ..state("Ongoing") }, ""),
        (pattern("id|le"), "id"),
        (pattern(r"(?i)I\w{2,50}"), "idle"),
    ] {
        let filter = ListFilter::new(&request).unwrap();
        assert_eq!(harness.call(Request::List(filter)), expected, "{request:?}");
    }
    assert_eq!(unknown_states(&state("empty")), ["empty"]);
}

#[test]
fn list_patterns_can_be_long_and_use_unicode_where_that_is_cheap() {
    let pattern = |text: &str| ListTransactionsRequest {
        transactional_id_pattern: Some(text.into()),
        ..Default::default()
    };
    let teams = |count, rest| Vec::from_iter((0..count).map(|it| format!("team{it}-{rest}")));
    let class = |bytes: usize| format!("[{}]", "a".repeat(bytes - 2));
    for (text, id, expected) in [
        (&*teams(1_000, ".*").join("|"), "team999-é", true),
        (&teams(90, "[0-9a-f-]{36}").join("|"), "team1-0", false),
        (&class(32_768), "a", true),
        ("(?iu)[é].", "Éé", true),
        (&format!("(?i)é{}", "[a-z]?".repeat(9)), "É", true),
        (&format!("(?i)é{}", r"[\s\S]?".repeat(9)), "É", false),
    ] {
        let filter = ListFilter::new(&pattern(text)).unwrap();
        let is_selected = filter.selects(id, crate::state::State::Empty, base::ProducerId(0), 0);
        assert_eq!(is_selected, expected, "{id}");
    }
    for text in ["a)(b", "(a{1000}){1000}", &r"(?iu:[\s\S])".repeat(9), &class(32_769)] {
        let error = ListFilter::new(&pattern(text)).unwrap_err();
        assert_eq!(error, ErrorCode::INVALID_REGULAR_EXPRESSION);
    }
}

#[test]
fn only_a_confirmed_leader_rejects_what_a_successor_might_accept() {
    for (text, rejection) in [
        ("add 0/1 1", "PRODUCER_FENCED"),
        ("init 7/0", "PRODUCER_FENCED"),
        ("commit 7/0", "INVALID_PRODUCER_ID_MAPPING"),
        ("verify 0/0 0", "TRANSACTION_ABORTABLE"),
    ] {
        let mut harness = ongoing();
        let ticket = harness.send(request(text));
        harness.append(1);
        harness.fail_over();
        assert_eq!(harness.response(ticket), "NOT_COORDINATOR", "{text}");
        assert_eq!(harness.call(request(text)), rejection, "{text}");
        assert_eq!(harness.describe(), "Ongoing 0/0");
    }
    let mut harness = ongoing();
    harness.call(request("commit 0/0"));
    let zombie = harness.send(request("add 0/0 1"));
    assert_eq!(harness.response(zombie), "PRODUCER_FENCED", "an older epoch costs no write");
    let probe = harness.send(request_for("unknown", "verify -1/-1 1"));
    assert_eq!(harness.response(probe), "INVALID_PRODUCER_ID_MAPPING", "nor does a probe");
}

#[test]
fn a_transaction_is_reported_until_it_completes() {
    let states = |harness: &Harness| -> Vec<_> {
        harness.report().oldest.iter().map(|it| (it.state, it.partitions)).collect()
    };
    let mut harness = ongoing();
    assert_eq!(states(&harness), [("Ongoing", 2)]);
    harness.fail_over();
    harness.send(request("commit 0/0"));
    harness.commit();
    assert_eq!(states(&harness), [("PrepareCommit", 2)]);
    harness.settle();
    harness.send(request("add 0/1 1"));
    harness.append(0);
    let report = harness.report();
    assert_eq!((report.ids, report.open, report.oldest.len()), (1, 0, 0), "it was rolled back");
}

#[test]
fn only_the_oldest_transactions_are_listed() {
    let mut harness = Harness::new(2);
    for producer in 0..25 {
        let id = (99 - producer).to_string();
        harness.call(request_for(&id, "init"));
        harness.call(request_for(&id, &format!("add {producer}/0 1")));
        harness.advance(1);
    }
    let report = harness.report();
    let listed: Vec<_> = report.oldest.iter().map(|it| it.producer_id.0).collect();
    assert_eq!((report.open, listed), (25, (0..20).collect()));
}

#[test]
fn runtime_errors_have_the_codes_of_the_protocol() {
    let failed = |code: ErrorCode| CoordinatorError::AppendFailed(code.0);
    for (error, expected) in [
        (CoordinatorError::Loading, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        (CoordinatorError::NotCoordinator, ErrorCode::NOT_COORDINATOR),
        (CoordinatorError::TimedOut, ErrorCode::COORDINATOR_NOT_AVAILABLE),
        (failed(ErrorCode::NOT_LEADER_OR_FOLLOWER), ErrorCode::NOT_COORDINATOR),
        (failed(ErrorCode::KAFKA_STORAGE_ERROR), ErrorCode::NOT_COORDINATOR),
        (failed(ErrorCode::MESSAGE_TOO_LARGE), ErrorCode::UNKNOWN_SERVER_ERROR),
        (failed(ErrorCode::RECORD_LIST_TOO_LARGE), ErrorCode::UNKNOWN_SERVER_ERROR),
        (failed(ErrorCode::NOT_ENOUGH_REPLICAS), ErrorCode::COORDINATOR_NOT_AVAILABLE),
    ] {
        assert_eq!(ErrorCode(error.code()), expected, "{error:?}");
    }
}
