//! Fetches and searches below the local log start offset.

use base::{Duration, Instant, NodeId, Token};
use io_api::{Part, RemoteErrorKind, SocketId};
use shard_messages::{FetchDelay, FetchParams, Fetched, Follower, Message, Readiness, SentOffsets};
use shard_messages::{ReadCause, SessionFetch, SessionPartition, SessionSlot};
use telemetry::TieringReport;
use tiering::{Change, SegmentState};

use super::*;
use crate::replicas::testing::TieredShard;

/// A `read_committed` fetch from offset 0 that waits for a byte.
fn fetch(partitions: i32) -> FetchParams {
    let (request, until) = (Token::NONE, Instant::FAR_FUTURE);
    let connection = SocketId(request);
    let delay = Some(FetchDelay { request, connection, tally: None, until });
    let mut params = FetchParams { delay, ..fetch_params(partitions) };
    params.mode.read_committed = true;
    params
}

fn in_session(FetchParams { partitions, mode, .. }: FetchParams) -> Request {
    let known = Some(SentOffsets { high_watermark: Offset(9), log_start: Offset(0) });
    let partition = SessionPartition { part: partitions[0], rank: 0, known };
    Request::Session(SessionFetch {
        session: 1,
        changes: vec![(SessionSlot::new(0), Some(partition))],
        mode,
        cause: ReadCause::Arrival,
        bytes_min: 1,
        tally: None,
        is_shared: false,
        stays_open: false,
        until: Instant::FAR_FUTURE,
    })
}

/// The partitions of the last reply or update.
fn fetched(mut messages: Vec<Message>) -> Vec<Fetched> {
    match messages.pop().unwrap() {
        Message::Reply { body: Reply::Fetch(partitions), .. } => partitions,
        Message::Request { body: Request::PartitionUpdates(mut it), .. } => it.remove(0).partitions,
        Message::Reply { body: Reply::Session(Some(it)) | Reply::SessionUpdate(it), .. } => {
            it.partitions.into_iter().map(|(_, fetched)| fetched).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn list_offset(test: &mut TieredShard, partition: i32, timestamp: i64) {
    let leader_epoch = LeaderEpoch::NONE;
    let query = ListOffset { leader_epoch, timestamp, read_committed: false, is_follower: false };
    test.request(Request::Partitions(vec![(key(partition), query.into())]));
}

/// The offset and leader epoch of the only reply.
fn listed(messages: Vec<Message>) -> Result<(i64, i32), ErrorCode> {
    let [Message::Reply { body: Reply::Partitions(outputs), .. }] = &messages[..] else {
        panic!("{messages:?}")
    };
    outputs[0].clone().map(ListOffset::unpack).map(|it| (it.offset.0, it.leader_epoch.0))
}

fn report(test: &TieredShard) -> TieringReport {
    let mut report = TieringReport::default();
    test.replicas.remote_reads().report(&mut report);
    report
}

fn wait(test: &mut TieredShard) {
    test.shard.now.mono = test.shard.now.mono + Duration::from_secs(1);
    test.replicas.on_time(&mut test.shard.cx());
}

#[test]
fn leaders_and_followers_wake_a_fetch_and_list_the_aborts_of_both_tiers() {
    for (request, leader) in
        [Request::Fetch, in_session].into_iter().flat_map(|it| [(it, 1), (it, 2)])
    {
        let mut test = TieredShard::new();
        test.replicas.update_partition(&mut test.shard.cx(), key(0), &state(&[1, 2], leader, 2));
        test.request(request(fetch(1)));
        assert!(fetched(test.run_without_store()).iter().all(|it| it.readiness == Readiness::NONE));
        assert!(fetched(test.run())[0].bytes > 0);
        // A marker that leaves the disk meanwhile is still found.
        for local_start in [6, 8] {
            test.tier_below(local_start);
            test.request(request(fetch(1)));
            test.run();
            wait(&mut test);
            test.request(request(fetch(1)));
            let Fetched { parts, details, .. } = fetched(test.run()).remove(0);
            let aborted = details.unwrap_or_default().aborted;
            let parts = Vec::from(parts)
                .into_iter()
                .map(|it| if let Part::Bytes(it) = it { it } else { panic!() });
            assert_eq!(Vec::from_iter(parts), test.batches[..local_start as usize]);
            assert_eq!(aborted, [1, 2].map(|it| (ProducerId(it), Offset(it))));
        }
    }
}

#[test]
fn a_failure_concerns_only_its_partition_and_ends_one_wait_per_attempt() {
    for (error, code) in [
        (None, ErrorCode::REPLICA_NOT_AVAILABLE),
        (Some(RemoteErrorKind::Unavailable), ErrorCode::KAFKA_STORAGE_ERROR),
        (Some(RemoteErrorKind::NotFound), ErrorCode::KAFKA_STORAGE_ERROR),
        (Some(RemoteErrorKind::Corrupt), ErrorCode::CORRUPT_MESSAGE),
    ] {
        let mut test = TieredShard::new();
        test.error = error;
        let index = test.index.take_if(|_| error.is_none());
        for available in [Readiness::IMMEDIATE, Readiness::NONE] {
            test.request(Request::Fetch(fetch(2)));
            let results = fetched(test.run()).into_iter().map(|it| (it.error, it.readiness));
            assert_eq!(Vec::from_iter(results), [(code, available), (OK, Readiness::NONE)]);
        }
        (test.index, test.error) = (test.index.take().or(index), None);
        wait(&mut test);
        let (bytes, errors) = (fetched(test.run())[0].bytes.into(), error.is_some().into());
        let it = report(&test).topics[0].1;
        assert_eq!(
            (it.fetch_bytes, it.fetch_errors, it.fetch_requests),
            (bytes, errors, errors + 1)
        );
    }
}

#[test]
fn a_missing_object_is_judged_by_metadata_that_was_read_afterwards() {
    let (later, lost) = (ErrorCode::REPLICA_NOT_AVAILABLE, ErrorCode::KAFKA_STORAGE_ERROR);
    for (deleted, offset, expected) in [
        (&[0, 1][..], 1, ErrorCode::OFFSET_OUT_OF_RANGE),
        // An earlier record remains, so the log start is not known to be higher.
        (&[1], 1, later),
        (&[0], 1, lost),
        (&[], 0, lost),
    ] {
        let mut test = TieredShard::new();
        test.replicas.update_partition(&mut test.shard.cx(), key(0), &state(&[1, 2], 2, 2));
        (test.error, test.synced_at) = (Some(RemoteErrorKind::NotFound), test.shard.now.mono);
        let error = |test: &mut TieredShard| {
            wait(test);
            let mut params = fetch(1);
            params.partitions[0].offset = Offset(offset);
            test.request(Request::Fetch(params));
            fetched(test.run())[0].error
        };
        assert_eq!([error(&mut test), error(&mut test)], [later; 2]);
        for id in deleted.iter().map(|number| Uuid([*number; 16])) {
            let state = SegmentState::DeleteStarted;
            test.index.as_mut().unwrap().apply(Change::Update { id, state, custom_metadata: None });
        }
        test.synced_at = test.shard.now.mono;
        assert_eq!(error(&mut test), expected, "{deleted:?}");
    }
}

#[test]
fn a_replica_is_sent_to_remote_storage_only_for_remote_offsets() {
    let mut test = TieredShard::new();
    assert!(test.replicas.tier_logs().raise_log_start(&mut test.shard.cx(), key(0), Offset(1)));
    test.replicas.update_partition(&mut test.shard.cx(), key(0), &state(&[1, 2], 1, 2));
    let (moved, outside) =
        (ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE, ErrorCode::OFFSET_OUT_OF_RANGE);
    for (offset, error, start) in [(0, outside, -1), (1, moved, 1), (5, moved, 1), (6, OK, 1)] {
        let mut params = fetch_params(1);
        let follower = Follower { node: NodeId(2), broker_epoch: 1, awaits_high_watermark: false };
        (params.mode.follower, params.partitions[0].offset) = (Some(follower), Offset(offset));
        test.request(Request::Fetch(params));
        let fetched = fetched(test.run()).remove(0);
        assert_eq!((fetched.error, fetched.log_start_offset.0), (error, start));
    }
    test.request(Request::Fetch(fetch(1)));
    assert_eq!(fetched(test.run())[0].error, outside);
}

#[test]
fn offsets_are_listed_across_both_tiers() {
    let check = |test: &mut TieredShard, partition, cases: &[(i64, i64, i32)]| {
        for &(timestamp, offset, epoch) in cases {
            list_offset(test, partition, timestamp);
            assert_eq!(listed(test.run()), Ok((offset, epoch)), "{timestamp}");
        }
    };
    let test = &mut TieredShard::new();
    check(test, 0, &[(-2, 0, 0), (-3, 5, 1), (-4, 6, 1), (-5, 5, 1), (-6, 6, 1)]);
    check(test, 0, &[(0, 0, 0), (7000, 5, 1), (9001, -1, -1)]);
    check(test, 1, &[(-4, 0, 0), (-5, -1, -1), (-6, -1, -1)]);
    test.append(None, 9000);
    check(test, 0, &[(-3, 5, 1)]);
    test.append(None, 9001);
    test.replicas.tier_logs().set_highest_remote_offset(key(0), None);
    check(test, 0, &[(-3, 10, 1), (9001, 10, 1), (-5, -1, -1), (-6, -1, -1)]);
}

#[test]
fn a_search_ends_with_its_request_its_log_or_its_store() {
    type End = fn(&mut TieredShard);
    let delete: End =
        |it| it.replicas.delete_partition(&mut it.shard.cx(), key(0), Offset(1), Uuid::ZERO);
    let cases: [(End, ErrorCode); 3] = [
        (|it| it.request(Request::Expire), ErrorCode::REQUEST_TIMED_OUT),
        (|it| it.error = Some(RemoteErrorKind::Denied), ErrorCode::KAFKA_STORAGE_ERROR),
        (delete, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ];
    for (end, code) in cases {
        let mut test = TieredShard::new();
        list_offset(&mut test, 0, 7000);
        assert!(test.run_without_store().is_empty() && report(&test).reads.waiting == 1);
        end(&mut test);
        wait(&mut test);
        assert_eq!(listed(test.run()), Err(code));
        let reads = report(&test).reads;
        assert_eq!((reads.waiting, reads.downloaded_bytes), (0, 0));
    }
}

#[test]
fn a_search_whose_segment_falls_below_the_log_start_reports_no_storage_error() {
    let mut test = TieredShard::new();
    list_offset(&mut test, 0, 5000);
    assert!(test.run_without_store().is_empty());
    let deletion = shard_messages::DeleteRecords { before: Offset(5) };
    test.request(Request::Partitions(vec![(key(0), deletion.into())]));
    assert_eq!(test.run_without_store().len(), 1);
    assert_eq!(listed(test.run()), Err(ErrorCode::REPLICA_NOT_AVAILABLE));
    assert!(report(&test).topics.iter().all(|(_, it)| it.fetch_errors == 0));
}
