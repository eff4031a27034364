use base::Duration;

use crate::Cause::{
    NoCommit, NoMembers, OpenTransaction, OutOfRange, Rebalancing, TransactionAhead, Unassigned,
    Unavailable,
};
use crate::{
    Group, GroupType, LogOffsets, Member, OpenProducer, PartitionId, PartitionState, Position,
    Snapshot, Transaction,
};

fn id(partition: i32) -> PartitionId {
    ("t".into(), partition)
}

/// Producer 7 holds the last stable offset.
fn log(start: i64, last_stable: i64, high_watermark: i64) -> LogOffsets {
    let producer = OpenProducer { producer_id: 7, ..OpenProducer::default() };
    let open = Vec::from_iter((last_stable < high_watermark).then_some(producer));
    LogOffsets { start, last_stable, high_watermark, open, is_open_unknown: false }
}

/// A stable group with one member. The commit is that of partition 0.
fn group(assigned: i32, committed: Option<i64>) -> Group {
    let member = Member { assignment: (0..assigned).map(id).collect(), ..Member::default() };
    let position = committed.map(|offset| (id(0), Position { offset, share_lag: None }));
    let offsets = position.into_iter().collect();
    Group { state: "Stable".into(), members: vec![member], offsets, ..Group::default() }
}

#[test]
fn lag_and_cause_follow_position_assignment_and_log() {
    let (plain, blocked) = (Some(log(10, 100, 100)), Some(log(10, 80, 100)));
    let share = |committed| Group { kind: GroupType::Share, ..group(1, committed) };
    let acknowledged = [(id(0), Position { offset: 40, share_lag: Some(3) })].into();
    let rebalancing = Group { state: "Reconciling".into(), ..group(0, Some(40)) };
    for (group, log, lag, cause) in [
        (group(1, Some(40)), &plain, Some(60), None),
        (group(0, Some(100)), &plain, Some(0), None),
        (group(1, None), &plain, Some(90), Some(NoCommit)),
        (group(1, None), &Some(log(5, 5, 5)), Some(0), None),
        (group(1, Some(9)), &plain, Some(90), Some(OutOfRange)),
        (group(1, Some(i64::MAX)), &plain, Some(0), Some(OutOfRange)),
        (group(1, Some(40)), &None, None, Some(Unavailable)),
        (group(0, Some(40)), &plain, Some(60), Some(Unassigned)),
        (rebalancing, &plain, Some(60), Some(Rebalancing)),
        (Group { members: vec![], ..group(0, Some(40)) }, &plain, Some(60), Some(NoMembers)),
        (Group { error: Some("loading".into()), ..group(1, None) }, &plain, None, None),
        (group(1, Some(80)), &blocked, Some(20), Some(OpenTransaction)),
        (group(1, Some(79)), &blocked, Some(21), Some(OpenTransaction)),
        (group(1, None), &blocked, Some(90), Some(NoCommit)),
        (group(1, Some(81)), &blocked, Some(19), None),
        (group(1, Some(20)), &blocked, Some(80), Some(TransactionAhead)),
        (share(None), &blocked, None, Some(NoCommit)),
        (share(Some(80)), &blocked, Some(20), Some(OpenTransaction)),
        (Group { offsets: acknowledged, ..share(None) }, &plain, Some(3), None),
    ] {
        let found = group.lag(|_| log.as_ref());
        assert_eq!((found.total(), found.partitions[0].cause), (lag, cause), "{group:?} {log:?}");
    }
}

#[test]
fn a_group_without_commits_is_blocked_only_if_it_had_nothing_to_read() {
    for (committed, logs, cause) in [
        (None, [log(3, 3, 3), log(4, 4, 9)], OpenTransaction),
        (None, [log(0, 3, 3), log(4, 4, 9)], NoCommit),
        (Some(3), [log(0, 3, 3), log(0, 4, 9)], OpenTransaction),
    ] {
        let group = group(2, committed);
        let lag = group.lag(|id| logs.get(id.1 as usize));
        assert_eq!(lag.partitions[1].cause, Some(cause), "{logs:?}");
    }
}

#[test]
fn a_finding_counts_uncommitted_partitions_and_names_the_transaction() {
    let (group, logs) = (group(2, Some(5)), [log(0, 5, 33), log(0, 0, 572)]);
    let lag = group.lag(|id| logs.get(id.1 as usize));
    let mut transaction = Transaction {
        id: "pay\x1b".into(),
        started_ms: Some(1_000),
        timeout_ms: 60_000,
        partitions: vec![id(0), id(1)],
        ..Transaction::default()
    };
    let at = |now_ms| lag.findings(|producer| (producer == 7).then_some(&transaction), now_ms);
    assert_eq!(lag.total(), Some(600));
    assert_eq!(
        Vec::from_iter(at(31_000).into_iter().map(|it| it.message)),
        ["Transaction \"pay\\u{1b}\" holds back 600 records in 2 partitions from read_committed \
          consumers. It has been open for 30 s, and its timeout is 1 min."]
    );
    assert_eq!([1_100, 31_000].map(|now_ms| at(now_ms)[0].is_routine), [true, false]);

    transaction.partitions = vec![id(2)];
    let hanging = lag.findings(|_| Some(&transaction), 31_000).remove(0);
    assert_eq!((hanging.producer_id, hanging.transaction), (Some(7), None));
}

#[test]
fn findings_keep_both_causes_and_only_young_transactions_are_routine() {
    let near = log(0, 5, 9);
    let ended = LogOffsets { open: Vec::new(), ..near.clone() };
    let denied = LogOffsets { is_open_unknown: true, ..ended.clone() };
    for (assigned, log, now_ms, expected) in [
        (1, &log(0, 102, 123), 9_000, vec![(TransactionAhead, false)]),
        (0, &near, 100, vec![(OpenTransaction, true), (Unassigned, false)]),
        (2, &near, 100, vec![(OpenTransaction, true), (NoCommit, false)]),
        (1, &near, -100, vec![(OpenTransaction, true)]),
        (1, &near, -9_000, vec![(OpenTransaction, false)]),
        (1, &ended, 9_000, vec![(OpenTransaction, true)]),
        (1, &denied, 9_000, vec![(OpenTransaction, false)]),
    ] {
        let findings = group(assigned, Some(5)).lag(|_| Some(log)).findings(|_| None, now_ms);
        let found = Vec::from_iter(findings.iter().map(|it| (it.cause, it.is_routine)));
        assert_eq!(found, expected, "{log:?} at {now_ms}");
        assert_eq!(findings[0].producer_id, log.open.first().map(|it| it.producer_id));
    }
}

#[test]
fn rates_survive_retention_and_are_unknown_after_truncation() {
    let snapshot = |start, end, size| {
        let state = PartitionState {
            log: log(start, end, end),
            size_bytes: Some(size),
            ..Default::default()
        };
        Snapshot { partitions: [(id(0), state)].into(), ..Snapshot::default() }
    };
    for (mut later, expected) in [
        (snapshot(0, 120, 1_600), Some((10.0, Some(300.0)))),
        (snapshot(70, 120, 500), Some((10.0, Some(100.0)))),
        (snapshot(0, 3, 30), None),
    ] {
        later.measure_rates(&snapshot(0, 100, 1_000), Duration::from_secs(2));
        assert_eq!(later.partitions[&id(0)].rate.map(|it| (it.records, it.bytes)), expected);
    }
}

#[test]
fn the_byte_rate_of_a_tiered_log_is_estimated_from_its_local_part() {
    let snapshot = |local_start, end, size| {
        let tiers = Some(crate::Tiers { local_start, ..Default::default() });
        let state =
            PartitionState { log: log(0, end, end), size_bytes: Some(size), rate: None, tiers };
        Snapshot { partitions: [(id(0), state)].into(), ..Snapshot::default() }
    };
    let mut later = snapshot(70, 120, 500);
    later.measure_rates(&snapshot(60, 100, 400), Duration::from_secs(2));
    assert_eq!(later.partitions[&id(0)].rate.and_then(|it| it.bytes), Some(100.0));
}

#[test]
fn a_copy_status_survives_line_breaks_and_later_fields() {
    use crate::CopyStatus;
    let status = |error: &str| CopyStatus {
        remote_bytes: 1,
        remote_segments: 2,
        lag_bytes: 3,
        lag_segments: 4,
        cause: None,
        error: Some(error.to_owned()),
    };
    for (sent, received) in [("a\nb".into(), "a b".into()), ("€".repeat(200), "€".repeat(133))]
    {
        let field = status(&sent).encode() + "\nlater";
        assert_eq!(CopyStatus::decode(field.as_bytes()), Some(status(&received)));
    }
    for field in [&b""[..], b"1\n2\n3\n4", b"1\n2\n3\n-4\n\n", b"1\n2\n3\n4\n\xff\n"] {
        assert_eq!(CopyStatus::decode(field), None);
    }
}
