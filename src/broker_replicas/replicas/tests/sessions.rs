//! Subscriptions of fetch sessions.

use base::{Duration, Instant, NodeId};
use shard_messages::{
    FetchMode, FetchPartition, Follower, ReadCause, SentOffsets, SessionFetch, SessionPartition,
    SessionReport, SessionSlot,
};

use super::*;
use crate::replicas::subscriptions::SubscriptionId;

const SESSION: i32 = 7;

impl Fixture {
    /// Leads empty partitions, to which broker 2 has subscribed.
    fn followed(partitions: i32) -> Self {
        let mut test = Self::new(partitions);
        test.run();
        for index in 0..partitions {
            test.replicas.update_partition(&mut test.shard.cx(), key(index), &state(&[1, 2], 1, 1));
        }
        test.follow((0..partitions).map(|index| (index, 0)));
        assert!(test.report().is_some_and(|it| it.is_quiet && it.partitions.is_empty()));
        test
    }

    /// A fetch of broker 2 with these new offsets, which it knows to be committed.
    fn follow(&mut self, offsets: impl IntoIterator<Item = (i32, i64)>) {
        self.follow_with(offsets, |_| {});
    }

    fn follow_with(
        &mut self,
        offsets: impl IntoIterator<Item = (i32, i64)>,
        edit: impl FnOnce(&mut SessionFetch),
    ) {
        self.follow_as(1, offsets, edit);
    }

    fn follow_as(
        &mut self,
        id: u64,
        offsets: impl IntoIterator<Item = (i32, i64)>,
        edit: impl FnOnce(&mut SessionFetch),
    ) {
        let params = fetch_params(1);
        let changes = offsets.into_iter().map(|(index, offset)| {
            let (offset, rank) = (Offset(offset), index as u64);
            let part = FetchPartition {
                key: key(index),
                offset,
                next_send_offset: offset,
                ..params.partitions[0]
            };
            let known = Some(SentOffsets { high_watermark: offset, log_start: Offset(0) });
            (SessionSlot::new(rank), Some(SessionPartition { part, rank, known }))
        });
        let follower = Follower { node: NodeId(2), broker_epoch: 1, awaits_high_watermark: false };
        let mut fetch = SessionFetch {
            session: SESSION,
            changes: changes.collect(),
            mode: FetchMode { follower: Some(follower), ..params.mode },
            cause: ReadCause::Arrival,
            bytes_min: 1,
            tally: None,
            is_shared: false,
            stays_open: false,
            until: Instant::FAR_FUTURE,
        };
        edit(&mut fetch);
        self.request(id, Request::Session(fetch));
    }

    /// The last report since the previous call.
    fn report(&mut self) -> Option<SessionReport> {
        self.run();
        let reports =
            std::iter::from_fn(|| self.shard.reply()).filter_map(|(_, reply)| match reply {
                Reply::Session(Some(report)) | Reply::SessionUpdate(report) => Some(report),
                Reply::SessionChanged(session) => {
                    Some(SessionReport { session, ..Default::default() })
                }
                _ => None,
            });
        reports.last()
    }

    /// How many partitions the next fetch visits.
    fn active(&self) -> usize {
        self.replicas.subscriptions().active(SubscriptionId { home: ME, session: SESSION }).count()
    }

    fn set_time(&mut self, ms: u64) {
        self.shard.now.mono = Instant::ZERO + Duration::from_millis(ms);
    }
}

#[test]
fn a_fetch_visits_only_partitions_with_changes() {
    let mut test = Fixture::followed(100);
    assert_eq!(test.active(), 0);
    test.produce(42, 0, batch(b"a"));
    let [(slot, fetched)] = test.report().unwrap().partitions.try_into().unwrap();
    assert_eq!((slot.id, fetched.bytes as usize, test.active()), (42, batch(b"a").len(), 1));
    test.produce(42, 0, batch(b"b"));
    assert!(test.report().is_none(), "one update is enough");
    test.follow([(42, 2)]);
    assert!(test.report().unwrap().is_quiet);
    assert_eq!((test.active(), test.replicas.parked_requests()), (0, 0));
    assert_eq!(test.replicas.subscriptions().size(), (1, 100));
    test.request(0, Request::CloseSession(SESSION));
    assert_eq!(test.replicas.subscriptions().size(), (0, 0));
}

#[test]
fn a_notification_commits_records_and_is_answered_only_by_further_ones() {
    for (is_behind, sent) in [(false, 0), (false, 1), (true, 0)] {
        let mut test = Fixture::followed(1);
        for _ in 0..=u8::from(is_behind) {
            test.produce(0, 0, batch(b"a"));
            test.report();
        }
        test.follow_as(base::Token::NONE.to_bits(), [(0, 1)], |fetch| {
            let known = fetch.changes[0].1.as_mut().unwrap().known.as_mut().unwrap();
            known.high_watermark = Offset(sent);
        });
        if !is_behind {
            assert!(test.report().is_none());
            test.produce(0, 0, batch(b"a"));
        }
        let [(_, fetched)] = test.report().unwrap().partitions.try_into().unwrap();
        assert_eq!((fetched.high_watermark.0, fetched.bytes as usize), (1, batch(b"a").len()));
    }
}

#[test]
#[should_panic = "without a wake-up"]
fn a_change_without_a_wake_up_is_noticed() {
    let mut test = Fixture::followed(1);
    test.produce(0, 0, batch(b"a"));
    test.run();
    test.follow([(0, 1)]);
    let logs = test.replicas.log_manager_mut().logs_mut();
    let token = logs.find(key(0)).unwrap();
    logs[token].delete_records(test.shard.now, Offset(1), &mut Vec::new()).unwrap();
    test.run();
}

#[test]
fn lag_in_an_idle_partition_counts_from_the_last_fetch_before_the_append() {
    for is_closed in [false, true] {
        let mut test = Fixture::followed(1);
        test.set_time(100_000);
        test.follow([]);
        if is_closed {
            test.request(0, Request::CloseSession(SESSION));
        }
        test.set_time(110_000);
        test.produce(0, 0, batch(b"a"));
        test.run();
        for (ms, shrinks) in [(110_000, false), (130_000, false), (130_001, true)] {
            test.set_time(ms);
            test.follow([]);
            test.replicas.shrink_isrs(&mut test.shard.cx());
            assert_eq!(test.replicas.has_isr_changes(), shrinks, "at {ms} ms");
        }
    }
}

#[test]
fn the_check_for_lagging_followers_continues_in_the_next_turn() {
    let mut test = Fixture::followed(513);
    test.produce(512, 0, batch(b"a"));
    test.run();
    test.set_time(100_000);
    test.replicas.shrink_isrs(&mut test.shard.cx());
    assert_eq!(
        (test.replicas.has_isr_changes(), test.replicas.next_timer()),
        (false, Some(Instant::ZERO))
    );
    test.replicas.on_time(&mut test.shard.cx());
    assert_eq!(Vec::from_iter(test.replicas.take_isr_changes().into_keys()), [key(512)]);
    assert_ne!(test.replicas.next_timer(), Some(Instant::ZERO));
}

#[test]
fn a_follower_outside_the_isr_is_never_idle() {
    let mut test = Fixture::followed(2);
    let (isr, partition_epoch) = (vec![NodeId(1)], 5);
    let shrunk = metadata::Partition { isr, partition_epoch, ..state(&[1, 2], 1, 1) };
    test.replicas.update_partition(&mut test.shard.cx(), key(1), &shrunk);
    for _ in 0..2 {
        assert_eq!((test.report().unwrap().is_quiet, test.active()), (false, 1));
        test.follow([]);
    }
}

#[test]
fn an_idle_partition_reports_retention_and_is_corrected_after_a_late_fetch() {
    let mut test = Fixture::followed(1);
    test.produce(0, 0, batch(b"a"));
    test.run();
    test.follow([(0, 1)]);
    let mut late = fetch_params(1);
    late.mode.follower =
        Some(Follower { node: NodeId(2), broker_epoch: 1, awaits_high_watermark: false });
    test.request(2, Request::Fetch(late));
    test.set_time(100_000);
    test.follow([]);
    test.replicas.shrink_isrs(&mut test.shard.cx());
    assert_eq!((test.replicas.has_isr_changes(), test.active()), (false, 0));

    test.replicas.set_config(key(0), &config(&[("retention.bytes", "0")]).into());
    // The first check rolls the segment.
    for _ in 0..2 {
        test.replicas.log_manager_mut().apply_retention();
        test.replicas.on_time(&mut test.shard.cx());
        test.run();
    }
    test.follow([]);
    assert_eq!(test.report().unwrap().partitions[0].1.log_start_offset, Offset(1));
}

#[test]
fn a_request_that_waits_for_a_log_gets_exactly_one_reply() {
    for end in [None, Some(Request::Expire), Some(Request::CloseSession(SESSION))] {
        let (mut test, succeeds) = (Fixture::new(0), end.is_none());
        test.add("t", 0);
        // A fetch from offset 0 would need no log.
        test.follow_with([(0, 1)], |fetch| fetch.mode.follower = None);
        assert_eq!(test.replicas.parked_requests(), 1);
        end.into_iter().for_each(|request| test.request(1, request));
        test.set_time(100);
        test.replicas.on_time(&mut test.shard.cx());
        test.run();
        let reply = test.shard.reply();
        assert!(matches!(reply, Some((1, Reply::Session(it))) if it.is_some() == succeeds));
        assert_eq!(test.results(), (vec![], 0));
    }
}

#[test]
fn a_subscription_woken_after_the_end_of_a_turn_needs_another_turn() {
    let mut test = Fixture::followed(1);
    assert!(!test.replicas.has_work());
    test.set_leader(&[1, 2], 2, 2);
    assert!(test.replicas.has_work());
    assert!(test.report().unwrap().partitions[0].1.error.is_error());
}

#[test]
fn a_new_high_watermark_is_read_only_if_the_fetch_can_end_without_another_read() {
    for (bytes_min, is_shared, reported) in [(1, false, 0), (0, false, 1), (1, true, 1)] {
        let mut test = Fixture::followed(1);
        test.produce(0, 0, batch(b"a"));
        test.run();
        test.follow_with([(0, 1)], |fetch| {
            (fetch.bytes_min, fetch.is_shared) = (bytes_min, is_shared);
            let known = fetch.changes[0].1.as_mut().unwrap().known.as_mut().unwrap();
            known.high_watermark = Offset(0);
        });
        assert_eq!(test.report().unwrap().partitions.len(), reported);
        test.produce(0, 0, batch(b"b"));
        let [(_, fetched)] = test.report().unwrap().partitions.try_into().unwrap();
        assert_eq!((fetched.high_watermark.0, fetched.bytes as usize), (1, batch(b"b").len()));
    }
}

#[test]
fn a_log_that_is_opening_does_not_delay_a_followers_other_partitions() {
    let mut test = Fixture::followed(1);
    test.add("t", 1);
    test.replicas.update_partition(&mut test.shard.cx(), key(1), &state(&[1, 2], 1, 1));
    test.follow([(1, 0)]);
    let Some((_, Reply::Session(Some(report)))) = test.shard.reply() else { panic!("no reply") };
    let errors = Vec::from_iter(report.partitions.iter().map(|(slot, it)| (slot.id, it.error)));
    assert_eq!(errors, [], "the log is known to be empty");
}

#[test]
fn sending_the_high_watermark_makes_a_partition_idle_unless_anything_else_has_changed() {
    // Whether a record arrives, and the fetch offset and the sent high watermark after that.
    for (appends, offset, sent, is_read) in
        [(false, 1, 1, false), (true, 1, 1, true), (false, 0, 1, true), (false, 1, 0, true)]
    {
        let mut test = Fixture::followed(1);
        let follow = |test: &mut Fixture, offset, sent| {
            test.replicas.take_work(0..usize::MAX).for_each(drop);
            test.follow_with([(0, offset)], |fetch| {
                let known = fetch.changes[0].1.as_mut().unwrap().known.as_mut().unwrap();
                (known.high_watermark, fetch.bytes_min) = (Offset(sent), 0);
            });
            let is_reported = !test.report().unwrap().partitions.is_empty();
            [
                is_reported,
                test.replicas.take_work(0..usize::MAX).any(|(_, work)| work > 0),
                test.active() > 0,
            ]
        };
        test.produce(0, 0, batch(b"a"));
        test.run();
        assert_eq!(follow(&mut test, 1, 0), [true; 3]);
        if appends {
            test.produce(0, 0, batch(b"b"));
            test.run();
        }
        assert_eq!(follow(&mut test, offset, sent), [is_read; 3], "{appends} {offset} {sent}");
    }
}

#[test]
fn a_new_byte_limit_applies_without_a_read_of_idle_partitions() {
    let mut test = Fixture::followed(2);
    test.replicas.take_work(0..usize::MAX).for_each(drop);
    test.follow_with([], |fetch| fetch.mode.bytes_max = 1);
    assert!(test.replicas.take_work(0..usize::MAX).all(|(_, work)| work == 0));
    test.produce(0, 0, batch(b"a"));
    assert!(test.report().unwrap().partitions[0].1.exceeds_limit);
}

#[test]
fn a_consumer_reads_a_batch_once() {
    let mut test = Fixture::followed(1);
    let consume = |test: &mut Fixture, offset| {
        test.follow_with([(0, offset)], |it| (it.session, it.mode.follower) = (SESSION + 1, None));
        test.report().unwrap().is_quiet
    };
    let active = |test: &Fixture| {
        let id = SubscriptionId { home: ME, session: SESSION + 1 };
        test.replicas.subscriptions().active(id).count()
    };
    assert!(consume(&mut test, 0));
    test.produce(0, 0, batch(b"a"));
    test.turn();
    assert_eq!((test.active(), active(&test)), (1, 0), "only the follower may read it");
    test.follow([(0, 1)]);
    assert_eq!(test.report().unwrap().partitions[0].1.bytes as usize, batch(b"a").len());
    test.replicas.take_work(0..usize::MAX).for_each(drop);
    assert!(consume(&mut test, 1));
    assert_eq!((active(&test), test.replicas.take_work(0..usize::MAX).count()), (0, 0));
}

#[test]
fn partitions_are_read_by_rank_only_if_their_records_exceed_the_limit() {
    let size = batch(b"a").len() as u32;
    for (bytes_max, expected) in [(4 * size, &[2, 0, 1][..]), (2 * size, &[0, 1]), (1, &[0])] {
        let mut test = Fixture::followed(3);
        test.follow_with([], |fetch| fetch.mode.bytes_max = bytes_max);
        [2, 0, 1].into_iter().for_each(|index| test.produce(index, 0, batch(b"a")));
        let served = test.report().unwrap().partitions.into_iter().filter(|it| it.1.bytes > 0);
        assert_eq!(Vec::from_iter(served.map(|(slot, _)| slot.id)), expected, "{bytes_max}");
    }
}

#[test]
fn a_client_that_does_not_read_stops_watching_and_misses_nothing() {
    let mut test = Fixture::followed(1);
    for watchers in [1, 1, 0, 0] {
        test.produce(0, 0, batch(b"a"));
        test.run();
        assert_eq!(test.replicas.subscriptions().size().1, watchers);
    }
    test.follow([(0, 1)]);
    let [(_, fetched)] = test.report().unwrap().partitions.try_into().unwrap();
    assert_eq!((fetched.parts.len(), fetched.next_offset), (3, Offset(4)));
    assert_eq!(test.replicas.subscriptions().size().1, 1);
}

#[test]
fn a_partition_that_is_removed_and_added_again_is_reported_once() {
    let mut test = Fixture::followed(1);
    test.produce(0, 0, batch(b"a"));
    test.run();
    test.follow_with([(0, 0), (0, 0)], |fetch| fetch.changes[0].1 = None);
    assert_eq!(test.report().unwrap().partitions.len(), 1);
}

#[test]
fn a_repeated_position_is_recorded_once_per_hundredth_of_the_lag_time() {
    for (repeated_ms, shrinks) in [(100_299, true), (100_300, false)] {
        let mut test = Fixture::followed(1);
        let follow = |test: &mut Fixture, ms| {
            test.set_time(ms);
            test.follow_with([(0, 0)], |fetch| fetch.changes[0].1.as_mut().unwrap().known = None);
        };
        follow(&mut test, 100_000);
        follow(&mut test, repeated_ms);
        test.produce(0, 0, batch(b"a"));
        test.run();
        test.set_time(130_200);
        test.replicas.shrink_isrs(&mut test.shard.cx());
        assert_eq!(test.replicas.has_isr_changes(), shrinks, "{repeated_ms}");
    }
}
