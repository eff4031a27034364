//! Request sequences and their responses.

use super::harness::{Harness, TIMEOUT_MS, request};

/// Each line is `REQUEST -> RESPONSE`, `time out` or `fail over`.
#[track_caller]
fn check(mut harness: Harness, script: &str) -> Harness {
    for line in script.lines().map(str::trim) {
        match line {
            "time out" => harness.advance(TIMEOUT_MS + 1),
            "fail over" => harness.fail_over(),
            _ => {
                let (text, expected) = line.split_once(" -> ").unwrap();
                assert_eq!(harness.call(request(text)), expected, "{line}");
            }
        }
        harness.settle();
    }
    harness
}

#[test]
fn version_2_keeps_late_requests_out_of_the_next_transaction() {
    let script = "add 0/0 1 -> INVALID_PRODUCER_ID_MAPPING
        init -> 0/0
        commit 0/0 -> INVALID_TXN_STATE
        add 0/0 1 -> NONE
        commit 0/0 -> 0/1
        commit 0/0 -> 0/1
        abort 0/0 -> INVALID_TXN_STATE
        add 0/0 1 -> PRODUCER_FENCED
        add 0/1 1 -> NONE
        commit 0/0 -> PRODUCER_FENCED
        commit 0/2 -> PRODUCER_FENCED
        commit 7/1 -> INVALID_PRODUCER_ID_MAPPING
        abort 0/1 -> 0/2
        abort 0/2 -> 0/3
        describe -> CompleteAbort 0/3";
    check(Harness::new(2), script);
}

#[test]
fn a_commit_after_the_timeout_is_fenced_under_version_2() {
    let script = "init -> 0/0
        add 0/0 1 -> NONE
        time out
        commit 0/0 -> PRODUCER_FENCED
        fail over
        commit 0/0 -> PRODUCER_FENCED
        abort 0/0 -> 0/1
        add 0/1 1 -> NONE
        abort 0/1 -> 0/2
        time out
        commit 0/1 -> INVALID_TXN_STATE";
    check(Harness::new(2), script);
}

#[test]
fn version_0_keeps_the_epoch() {
    let script = "init -> 0/0
        abort0 0/0 -> INVALID_TXN_STATE
        add0 0/0 1 -> NONE
        verify 0/0 2 1 -> TRANSACTION_ABORTABLE NONE
        commit0 0/0 -> 0/0
        commit0 0/0 -> 0/0
        abort0 0/0 -> INVALID_TXN_STATE
        verify 0/0 1 -> TRANSACTION_ABORTABLE
        add0 0/0 1 -> NONE
        time out
        commit0 0/0 -> PRODUCER_FENCED
        describe -> CompleteAbort 0/1";
    for level in 0..=2 {
        check(Harness::new(level), script);
    }
}

#[test]
fn a_new_session_aborts_the_open_transaction() {
    let script = "init -> 0/0
        add 0/0 1 -> NONE
        init -> 0/2
        commit 0/0 -> PRODUCER_FENCED
        init 0/0 -> PRODUCER_FENCED
        init 0/1 -> PRODUCER_FENCED";
    for level in 0..=2 {
        let harness = check(Harness::new(level), script);
        let log = (0..harness.log.len()).map(|offset| harness.record(offset).1.unwrap());
        let log: Vec<_> = log.map(|it| format!("{:?}({})", it.state, it.producer.epoch)).collect();
        assert_eq!(log.join(" "), "Empty(0) Ongoing(0) PrepareAbort(1) CompleteAbort(1) Empty(2)");
    }
}

#[test]
fn a_producer_reinitialises_with_its_own_epoch() {
    let script = "init 9/9 -> 0/0
        init 0/0 -> 0/1
        init 0/0 -> 0/1
        init 0/-1 -> INVALID_REQUEST
        init 9/1 -> PRODUCER_FENCED
        add 0/1 1 -> NONE
        time out
        init 0/1 -> 0/2";
    check(Harness::new(2), script);
}

#[test]
fn an_exhausted_epoch_replaces_the_producer_id() {
    let scripts = [
        "init -> 1/0
         init 0/32766 -> PRODUCER_FENCED",
        "init 0/32766 -> 1/0
         init 0/32766 -> 1/0
         init 0/32766 -> 1/0",
        "add 0/32766 1 -> NONE
         commit 0/32766 -> 1/0
         fail over
         commit 0/32766 -> 1/0
         add 1/0 1 -> NONE
         commit 0/32766 -> INVALID_PRODUCER_ID_MAPPING",
        "add 0/32766 1 -> NONE
         init -> 1/0",
        "add 0/32766 1 -> NONE
         time out
         add 0/32767 1 -> PRODUCER_FENCED
         abort 0/32766 -> 1/0
         abort 0/32766 -> 1/0",
        "add 0/32766 1 -> NONE
         time out
         init 0/32766 -> 1/0",
    ];
    for script in scripts {
        check(Harness::at_epoch(2, i16::MAX - 1), script);
    }
}
