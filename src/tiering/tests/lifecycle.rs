//! Copies, retention and sweeping, with failures and competing leaders.

use base::{Instant, LeaderEpoch, Offset, PartitionIndex, Random, Uuid};
use bytes::Bytes;
use io_api::RemoteErrorKind;
use telemetry::CopyDelay;

use super::world::{KEY, Node, epochs, partition, settings};
use crate::{PartitionId, SegmentState, Settings, TieringHost};

fn delay(node: &Node) -> Option<CopyDelay> {
    node.manager.status(KEY, true).unwrap().delay
}

#[test]
fn only_the_leader_copies_and_a_follower_learns_how_far() {
    let mut leader = Node::leader(35);
    let mut follower = leader.follower();
    follower.run(2);
    assert_eq!((follower.objects(), follower.fake.highest), (vec![], None));
    leader.run(1);
    follower.run(1);
    assert_eq!((leader.objects(), follower.fake.highest), (vec![0, 10, 20], Some(Offset(29))));
}

#[test]
fn failed_copies_back_off_and_leave_nothing_behind() {
    let mut node = Node::leader(10);
    node.fake.store_error = Some(RemoteErrorKind::Unavailable);
    node.run(30);
    // At 1, 2, 4, 8, 16 and 24 seconds, with two records each.
    assert_eq!((node.fake.uploads, node.fake.cluster.borrow().batches.len()), (6, 12));
    assert_eq!((node.fake.highest, delay(&node)), (None, Some(CopyDelay::StoreUnavailable)));
    node.run(300);
    assert_eq!(node.fake.uploads, 8);
    node.fake.store_error = None;
    node.run(3);
    assert_eq!((node.objects(), node.segments().len(), delay(&node)), (vec![0], 1, None));
}

#[test]
fn an_outage_stops_the_copies_of_any_number_of_partitions_until_it_ends() {
    // Without a slot, retention never gets to try a deletion during the outage.
    for taken_slots in [0, 1] {
        let mut node = Node::leader(10);
        let all = (0..100).map(|it| PartitionId { partition: PartitionIndex(it), ..partition() });
        all.clone().for_each(|it| node.manager.on_changed(Instant::ZERO, it));
        let slots = node.budgets.deletions.charge(taken_slots);
        node.fake.store_error = Some(RemoteErrorKind::Unavailable);
        node.run(90);
        assert_eq!((node.fake.uploads, node.fake.cluster.borrow().batches.len()), (800, 1600));
        drop(slots);
        node.fake.store_error = None;
        node.run(3);
        assert_eq!(node.objects(), [0; 100]);
        assert!(
            all.into_iter().all(|it| node.manager.index(it.key()).unwrap().segments().len() == 1)
        );
    }
}

#[test]
fn copies_resume_although_the_store_keeps_refusing_deletions() {
    for (error, probes) in [(RemoteErrorKind::Unavailable, 0), (RemoteErrorKind::Denied, 10)] {
        let mut node = Node::leader(10);
        let all = (0..100).map(|it| PartitionId { partition: PartitionIndex(it), ..partition() });
        all.clone().for_each(|it| node.manager.on_changed(Instant::ZERO, it));
        (node.fake.store_error, node.fake.refuses_deletions) = (Some(error), true);
        node.run(90);
        // One partition of the node tries in each backoff of 8 seconds.
        let before = node.fake.uploads;
        node.run(80);
        assert_eq!(node.fake.uploads - before, probes, "{error:?}");
        let is_denied = delay(&node) == Some(CopyDelay::StoreDenied);
        assert_eq!(is_denied, error == RemoteErrorKind::Denied);
        node.fake.store_error = None;
        node.run(20);
        for partition in all {
            let mut segments = node.manager.index(partition.key()).unwrap().segments();
            assert!(segments.any(|it| it.is_finished()), "{error:?} {partition}");
        }
    }
}

#[test]
fn the_last_copied_offset_outlasts_its_segments() {
    let mut node = Node::leader(25);
    node.run(1);
    assert_eq!((node.fake.highest, node.fake.last_expired), (Some(Offset(19)), None));
    for (refuses_deletions, objects) in [(true, 2), (false, 0)] {
        (node.fake.log_start, node.fake.refuses_deletions) = (23, refuses_deletions);
        node = Node::start(node.fake);
        node.run(3);
        assert_eq!((node.fake.last_expired, node.objects().len()), (Some(Offset(19)), objects));
    }
}

#[test]
fn a_topic_that_is_only_absent_is_reported_and_swept_once_any_broker_saw_its_deletion() {
    let mut leader = Node::leader(700);
    leader.run(1);
    leader.fake.cluster.borrow_mut().is_orphaned = true;
    let [mut sweeper, mut observer] = [true, false].map(|leads_metadata| {
        let mut node = leader.follower();
        node.manager.on_removed(KEY);
        (node.fake.sees_orphan, node.fake.leads_metadata) = (true, leads_metadata);
        node.fake.lacks_deletion_record = leads_metadata;
        node
    });
    let reported = |node: &Node| {
        let mut report = telemetry::TieringReport::default();
        node.manager.report(&mut report);
        (node.objects().len(), report.orphaned_bytes)
    };
    sweeper.manager.on_orphaned(Instant::ZERO, KEY, true);
    sweeper.run(50);
    assert_eq!(reported(&sweeper), (70, 7000));

    observer.run(3);
    observer.fake.snapshot.clear();
    observer.run(21);
    assert_eq!(reported(&observer), (70, 0));
    // The mark is also in the snapshot.
    (sweeper.fake.snapshot, sweeper.fake.fetched_batches) = (observer.fake.snapshot.clone(), 0);
    sweeper.run(1);
    assert_eq!((reported(&sweeper), sweeper.fake.fetched_batches), ((0, 0), 0));
}

#[test]
fn a_deletion_that_has_begun_needs_no_further_evidence() {
    let mut node = Node::leader(25);
    node.run(1);
    (node.fake.log_start, node.fake.refuses_deletions) = (10, true);
    node.run(3);
    assert_eq!(node.objects().len(), 2);
    node.fake.cluster.borrow_mut().is_orphaned = true;
    let mut sweeper = node.follower();
    sweeper.manager.on_removed(KEY);
    let fake = &mut sweeper.fake;
    (fake.sees_orphan, fake.leads_metadata, fake.lacks_deletion_record) = (true, true, true);
    fake.refuses_deletions = false;
    sweeper.run(50);
    assert_eq!(sweeper.objects().len(), 1);
}

#[test]
fn a_copy_whose_end_may_be_recorded_is_kept() {
    let mut node = Node::leader(20);
    node.fake.times_out = Some(SegmentState::CopyFinished);
    node.run(119);
    assert_eq!(node.objects(), [0]);
    node.run(5);
    assert_eq!((node.objects(), delay(&node)), (vec![0, 10], Some(CopyDelay::MetadataUnavailable)));
}

#[test]
fn oversized_custom_metadata_stops_the_copies() {
    let mut node = Node::leader(10);
    node.fake.custom_metadata = Some(Bytes::from_static(b"12345"));
    node.run(30);
    assert_eq!((node.fake.uploads, node.objects()), (1, vec![]));
    assert_eq!(delay(&node), Some(CopyDelay::CopyFailed));
}

#[test]
fn an_impossible_copy_names_the_trim_after_which_copies_continue() {
    let mut node = Node::leader(30);
    node.fake.without_epoch = Some(10);
    node.run(3);
    let error = node.manager.status(KEY, true).unwrap().error.unwrap();
    assert!(error.ends_with("`corelane topic trim t --partition 0 --before-offset 20`"), "{error}");
    node.fake.log_start = 20;
    node.run(3);
    assert_eq!((node.objects(), delay(&node)), (vec![20], None));
}

#[test]
fn copies_wait_for_the_quota_their_lag_and_a_slot() {
    let mut node = Node::leader(100);
    node.reconfigure(Settings { copy_rate: Some(20.0), ..settings() });
    node.run(12);
    assert_eq!((node.fake.uploads, delay(&node)), (3, Some(CopyDelay::Quota)));
    let mut report = telemetry::TieringReport::default();
    node.manager.report(&mut report);
    let longest = report.times.copy_throttle.unwrap().quantile(1.0);
    assert_eq!(longest.as_secs(), 4, "100 B at 20 B/s, one tick later");

    node.reconfigure(settings());
    node.fake.policy.copy_lag_bytes = Some(500);
    node.run(2);
    assert_eq!((node.fake.uploads, delay(&node)), (5, Some(CopyDelay::Configured)));

    (node.fake.policy.copy_lag_bytes, node.fake.policy.is_copy_disabled) = (None, true);
    node.run(2);
    assert_eq!(node.fake.uploads, 5);

    (node.fake.policy.is_copy_disabled, node.fake.held) = (false, Some(Vec::new()));
    node.run(1);
    let other = PartitionId { partition: PartitionIndex(1), ..partition() };
    node.manager.on_changed(Instant::ZERO, other.clone());
    node.run(2);
    assert_eq!(node.fake.held.as_ref().unwrap().len(), 1);
    assert_eq!(node.manager.status(other.key(), true).unwrap().delay, Some(CopyDelay::Queued));
}

#[test]
fn a_deposed_leader_applies_retention_but_deletes_nothing() {
    let mut node = Node::leader(40);
    node.run(1);
    (node.fake.policy.retention_bytes, node.fake.is_deposed) = (Some(150), true);
    node.run(30);
    assert_eq!((node.fake.log_start, node.objects().len()), (20, 4));
    assert_eq!(node.manager.status(KEY, false).unwrap().sizes.delete_lag_segments, 2);
    node.fake.is_deposed = false;
    node.run(1);
    assert_eq!(node.objects(), [20, 30]);
}

#[test]
fn an_upload_that_ends_after_it_was_swept_is_deleted_again() {
    let denied = Some(RemoteErrorKind::Denied);
    for (known_epoch, error) in [(Some(LeaderEpoch(0)), None), (None, None), (None, denied)] {
        let mut old = Node::leader(10);
        old.fake.held = Some(Vec::new());
        old.run(1);
        let mut new = old.follower();
        new.fake.leader_epoch = Some(LeaderEpoch(1));
        new.run(19);
        assert_eq!(new.segments()[0].state, SegmentState::CopyStarted);
        new.run(3);
        assert_eq!(new.segments()[0].state, SegmentState::DeleteStarted);
        old.fake.leader_epoch = known_epoch;
        old.release_uploads();
        old.fake.store_error = error;
        old.run(2);
        old.fake.store_error = None;
        old.run(2);
        assert_eq!(old.objects(), [0]);
    }
}

#[test]
fn a_swept_upload_leaves_nothing_even_if_its_broker_crashes() {
    for is_topic_deleted in [false, true] {
        let mut old = Node::leader(10);
        old.fake.held = Some(Vec::new());
        old.run(1);
        let mut new = old.follower();
        new.fake.leader_epoch = (!is_topic_deleted).then_some(LeaderEpoch(1));
        new.fake.cluster.borrow_mut().is_orphaned = is_topic_deleted;
        (new.fake.sees_orphan, new.fake.leads_metadata) = (is_topic_deleted, true);
        new.run(25);
        let expected = new.objects();
        old.release_uploads();
        assert_eq!(new.objects().len(), expected.len() + 1);
        new.run(21);
        assert_eq!(new.objects(), expected);
        assert!(new.manager.status(KEY, false).is_none_or(|it| it.sizes.delete_lag_segments == 0));
        new.run_next_day();
        assert_eq!(new.segments().len(), expected.len());
    }
}

#[test]
fn lost_metadata_is_reported_and_leaves_the_log_start_to_retention() {
    let mut node = Node::leader(30);
    node.run(1);
    node.fake.local_start = 30;
    node.fake.cluster.borrow_mut().batches.clear();
    node.fake.cluster.borrow_mut().topic = Uuid([1; 16]);
    node.run(100);
    (node.fake.log_end, node.fake.policy.retention_ms) = (40, Some(50_000));
    node.run(49);
    let status = node.manager.status(KEY, false).unwrap();
    assert_eq!((node.fake.log_start, node.objects()), (0, vec![0, 10, 20, 30]));
    assert_eq!(
        (status.delay, status.sizes.missing_offsets),
        (Some(CopyDelay::MetadataMissing), 30)
    );
    assert!(status.error.unwrap().ends_with("offsets 0 to 29"));
    node.run(4);
    assert_eq!((node.fake.log_start, delay(&node)), (40, None));
}

#[test]
fn a_new_leader_learns_of_deleted_segments_from_a_snapshot() {
    let mut old = Node::leader(40);
    old.fake.policy.retention_bytes = Some(200);
    old.run(10);
    old.fake.snapshot.clear();
    old.run(20);
    let mut new = old.follower();
    (new.fake.leader_epoch, new.fake.local_start) = (Some(LeaderEpoch(1)), 40);
    new.fake.snapshot = old.fake.snapshot.clone();
    new.run(1);
    assert_eq!((new.fake.log_start, new.fake.fetched_batches, delay(&new)), (20, 0, None));
}

#[test]
fn a_replica_checks_epochs_that_differ_from_a_copy_before_it_relies_on_them() {
    for (wrong, is_leader) in [(&[(0, 5)][..], false), (&[(1, 0)], true), (&[], false)] {
        let mut leader = Node::leader(20);
        leader.run(1);
        let mut node = leader.follower();
        (node.fake.wrong_epochs, node.fake.is_disk_slow) = (Some(epochs(wrong)), true);
        node.fake.leader_epoch = is_leader.then_some(LeaderEpoch(1));
        node.run(3);
        assert_eq!((node.fake.highest, node.objects()), (None, vec![0, 10]), "{wrong:?}");
        node.fake.is_disk_slow = false;
        node.run(2);
        assert_eq!((node.fake.highest, node.fake.uploads), (Some(Offset(19)), 0), "{wrong:?}");
    }
}

#[test]
fn orphans_are_swept_only_after_the_image_was_refreshed() {
    for (is_deleted, has_controller, was_leader, leads_metadata, left) in [
        (true, true, true, false, 0),
        (true, true, false, true, 0),
        (true, true, false, false, 70),
        (false, true, true, true, 70),
        (true, false, true, true, 70),
    ] {
        let mut leader = Node::leader(700);
        leader.run(1);
        leader.fake.cluster.borrow_mut().is_orphaned = is_deleted;
        let mut node = leader.follower();
        node.manager.on_removed(KEY);
        node.manager.on_orphaned(Instant::ZERO, KEY, was_leader);
        (node.fake.sees_orphan, node.fake.has_no_controller) = (true, !has_controller);
        node.fake.leads_metadata = leads_metadata;
        node.fake.store_error = Some(RemoteErrorKind::Unavailable);
        node.run(3);
        node.fake.store_error = None;
        node.run(2);
        assert_eq!(node.objects().len(), left);
    }
}

#[test]
fn copies_from_before_a_disabling_do_not_release_local_segments() {
    let mut leader = Node::leader(20);
    let mut follower = leader.follower();
    for node in [&mut leader, &mut follower] {
        node.run(1);
        node.manager.on_disabled(KEY, Offset(0));
        node.manager.on_changed(node.fake.now().mono, partition());
    }
    follower.run(5);
    assert_eq!(follower.fake.highest, None);
    leader.run(1);
    follower.run(1);
    assert_eq!((leader.fake.uploads, follower.fake.highest), (4, Some(Offset(19))));
}

#[test]
fn two_leaders_with_faults_and_crashes_lose_nothing_and_leak_nothing() {
    for seed in 0..8 {
        let (mut random, leader) = (Random::new(seed), Node::leader(0));
        let mut nodes = vec![leader.follower(), leader];
        for step in 0..2000 {
            let mut node = nodes.swap_remove(random.below(2) as usize);
            node.fake.faults.get_or_insert_with(|| Random::new(random.next_u64()));
            node.fake.cluster.borrow_mut().now_ms += 200;
            node.fake.log_end = i64::from(step / 5);
            match random.below(100) {
                0 => node = Node::start(node.fake),
                1 => node.fake.leader_epoch = None,
                2..5 => node.fake.leader_epoch = Some(LeaderEpoch(step)),
                _ => _ = node.step(),
            }
            node.fake.local_start = node.fake.highest.map_or(node.fake.local_start, |it| it.0 + 1);
            let (objects, mut needed) = (node.objects(), (0..node.fake.local_start).step_by(10));
            assert!(needed.all(|start| objects.contains(&start)), "seed {seed}, step {step}");
            assert_eq!(node.fake.log_start, 0, "seed {seed}, step {step}");
            nodes.push(node);
        }
        let node = &mut nodes[1];
        assert!(node.fake.local_start > 200, "seed {seed} copied too little");
        (node.fake.faults, node.fake.leader_epoch) = (None, Some(LeaderEpoch(9999)));
        node.fake.policy.retention_ms = Some(1);
        node.run(30);
        assert_eq!(node.objects(), [0; 0], "seed {seed}");
        node.run_next_day();
        assert_eq!(node.segments(), [], "seed {seed}");
    }
}
