//! Which logs the lanes take.

use std::sync::Arc;

use base::Duration;

use super::*;
use crate::logs::testing::{TestLogs, config, new_log};

fn dirty_log(test: &mut TestLogs, index: i32, topic: &str, policy: &str) -> Token {
    let mut config = config(&[("cleanup.policy", policy)]);
    config.log.segment_bytes = 100;
    let mut log = new_log(index, config);
    log.name.topic = Arc::from(topic);
    let token = test.manager.logs_mut().open(&mut test.shard.cx(), log);
    test.settle();
    (0..3).for_each(|_| test.commit(token));
    token
}

fn dirty_logs<const N: usize>(test: &mut TestLogs, topics: [&str; N]) -> [Token; N] {
    std::array::from_fn(|index| dirty_log(test, index as i32, topics[index], "compact"))
}

fn cleaner(cx: &mut Context<'_>, logs: &mut LogSet) -> Cleaner {
    let (mut cleaner, setup) = (Cleaner::new(cx.setup, Random::new(1)), cx.setup);
    cleaner.reconfigure(cx, logs, &setup.config.simple);
    cleaner
}

/// Under this rate, no log is small.
fn throttle(cleaner: &mut Cleaner) {
    cleaner.limits.bytes_per_second = Some(1.0);
}

fn scan(cleaner: &mut Cleaner, cx: &mut Context<'_>, logs: &mut LogSet) -> [Option<Token>; 2] {
    cx.now.mono = cx.now.mono + Duration::from_secs(1);
    cleaner.on_backoff_ended();
    cleaner.advance(cx, logs, |_| false);
    cleaner.lanes.each_ref().map(|lane| lane.started)
}

#[test]
fn a_large_log_waits_for_the_nodes_buffer_and_returns_its_part() {
    let mut test = TestLogs::new();
    let [token] = dirty_logs(&mut test, ["t"]);
    let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
    let mut cleaner = cleaner(cx, logs);
    throttle(&mut cleaner);
    let memory = cleaner.lanes[MAIN].memory.memory().clone();
    let mut others = memory.charge(memory.limit());
    assert_eq!(scan(&mut cleaner, cx, logs), [None, None]);
    others.resize(memory.limit() - memory.limit() / COMPACTIONS_MAX);
    cx.now.mono = cleaner.next_timer().unwrap();
    cleaner.advance(cx, logs, |_| false);
    assert!(logs[token].is_cleaning() && cleaner.next_timer().is_none());
    assert_eq!(logs[token].first_dirty_offset(), Some(base::Offset(0)), "it explains the gaps");
    assert_eq!([(); 2].map(|()| cleaner.take_needs_checkpoint()), [true, false]);
    assert_eq!(memory.available(), 0);
    logs[token].fail();
    assert_eq!(memory.used(), others.amount());
}

#[test]
fn a_small_log_uses_the_reserve_while_another_shard_has_the_whole_buffer() {
    let mut test = TestLogs::new();
    let [token] = dirty_logs(&mut test, ["t"]);
    let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
    let mut cleaner = cleaner(cx, logs);
    let [memory, reserve] = cleaner.lanes.each_ref().map(|lane| lane.memory.memory().clone());
    let _others = memory.charge(memory.limit());
    assert_eq!(scan(&mut cleaner, cx, logs), [None, Some(token)]);
    assert_eq!(reserve.used(), reserve.limit() / EXPRESS_COMPACTIONS_MAX);
    cx.now.mono = cleaner.next_timer().unwrap();
    cleaner.advance(cx, logs, |_| false);
    assert!(!memory.has_waiters(), "the main lane has given up its place");
}

#[test]
fn a_log_whose_records_may_not_fit_the_smallest_map_is_not_small() {
    let mut test = TestLogs::new();
    let [first, _] = dirty_logs(&mut test, ["t", "t"]);
    let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
    let mut cleaner = cleaner(cx, logs);
    cleaner.limits.buffer_bytes = COMPACTIONS_MAX;
    assert_eq!(scan(&mut cleaner, cx, logs), [Some(first), None]);
}

#[test]
fn the_express_lane_takes_a_coordinators_log_first_and_whatever_its_size() {
    for is_throttled in [false, true] {
        let mut test = TestLogs::new();
        let [first, _, offsets] = dirty_logs(&mut test, ["t", "t", "__consumer_offsets"]);
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        let mut cleaner = cleaner(cx, logs);
        if is_throttled {
            throttle(&mut cleaner);
        }
        assert_eq!(scan(&mut cleaner, cx, logs), [Some(first), Some(offsets)]);
    }
}

#[test]
fn two_compacted_logs_are_cleaned_at_a_time_and_never_a_moving_one() {
    let mut test = TestLogs::new();
    let policies = [(0, "delete"), (1, "compact"), (2, "compact"), (3, "compact"), (4, "compact")];
    let tokens = policies.map(|(index, policy)| dirty_log(&mut test, index, "t", policy));
    let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
    let mut cleaner = cleaner(cx, logs);
    for _ in 0..2 {
        cleaner.on_backoff_ended();
        cleaner.advance(cx, logs, |token| token == tokens[1]);
        let cleaning = tokens.map(|token| logs[token].is_cleaning());
        assert_eq!(cleaning, [false, false, true, true, false]);
    }
}

#[test]
fn a_log_that_fails_waits_for_the_backoff_and_for_the_others() {
    let mut test = TestLogs::new();
    let [first, second] = dirty_logs(&mut test, ["t", "t"]);
    let mut cleaner = cleaner(&mut test.shard.cx(), test.manager.logs_mut());
    throttle(&mut cleaner);
    let mut started = Vec::new();
    for has_backoff_ended in [true, false, false, true, true] {
        test.shard.now.mono = test.shard.now.mono + Duration::from_secs(1);
        if has_backoff_ended {
            cleaner.on_backoff_ended();
        }
        cleaner.advance(&mut test.shard.cx(), test.manager.logs_mut(), |_| false);
        started.push(cleaner.lanes[MAIN].started);
        if let Some(token) = cleaner.lanes[MAIN].started {
            let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
            logs.run(cx, token, |log, _, effects, _| log.stop_cleaning(effects));
            test.settle();
            cleaner.on_cleaned(token, 0, false);
        }
    }
    assert_eq!(started, [Some(first), Some(second), None, Some(first), Some(second)]);
}

#[test]
fn the_report_counts_waiting_and_running_logs() {
    let mut test = TestLogs::new();
    let [first, _] = dirty_logs(&mut test, ["t", "t"]);
    let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
    let mut cleaner = cleaner(cx, logs);
    throttle(&mut cleaner);
    for _ in 0..3 {
        assert_eq!(scan(&mut cleaner, cx, logs), [Some(first), None]);
    }
    let mut disks = [DiskWork::default(); 2];
    let report = cleaner.report(cx.now, logs, &mut disks);
    assert_eq!((report.dirty_ratio, report.wait), (1.0, Duration::from_secs(2)));
    assert_eq!((disks[0].compactions_running, disks[0].compactions_due), (1, 2));
    // Each log has three batches, of which one is in the active segment.
    assert_eq!(disks[0].compaction_backlog_bytes, 2 * logs[first].size_bytes() * 2 / 3);
}
