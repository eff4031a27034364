//! The shards of one node: their catalog, their budgets, and partitions that move between them.

use base::{Instant, Offset, PartitionIndex};
use telemetry::CopyDelay;

use super::world::{KEY, Node, partition, settings};
use crate::{PartitionId, Settings, TieringHost};

fn numbered(number: usize) -> PartitionId {
    PartitionId { partition: PartitionIndex(number as i32), ..partition() }
}

/// Gives each shard of the node the partition with its number.
fn spread(first: Node, shards: u16) -> Vec<Node> {
    let mut all = Vec::from_iter((1..shards).map(|shard| first.shard(shard)));
    all.insert(0, first);
    for (number, shard) in all.iter_mut().enumerate() {
        shard.manager.on_changed(Instant::ZERO, numbered(number));
    }
    all
}

fn configure(shards: &mut [Node], settings: &Settings) {
    for (number, shard) in shards.iter_mut().enumerate() {
        shard.reconfigure(Settings { has_catalog: number == 0, ..settings.clone() });
    }
}

fn run(shards: &mut [Node], seconds: usize) {
    Node::run_together(shards, 10 * seconds, 100);
}

fn segments(shard: &Node, number: usize) -> Option<usize> {
    shard.manager.index(numbered(number).key()).map(|it| it.segments().len())
}

#[test]
fn a_new_broker_downloads_the_metadata_once_whatever_its_shards() {
    let mut leader = spread(Node::leader(50), 8);
    run(&mut leader, 3);
    let batches = leader[0].fake.cluster.borrow().batches.len();
    assert_eq!(batches, 8 * 5 * 2);

    let mut first = leader[0].follower();
    first.fake.foreign = vec![numbered(7).key()];
    let mut new = spread(first, 7);
    run(&mut new, 25);
    assert!((0..7).all(|number| segments(&new[number], number) == Some(5)));
    assert_eq!(new[0].fake.fetched_batches, batches);
    assert!(new[1..].iter().all(|it| it.fake.queries == 0 && it.fake.snapshot.is_empty()));

    // Only a replica whose records were skipped needs the snapshot.
    for (number, expected, loads) in [(8, 0, 0), (7, 5, 1)] {
        let (before, now) = (new[0].fake.snapshot_reads, new[0].fake.now().mono);
        new[3].manager.on_changed(now, numbered(number));
        run(&mut new, 1);
        assert_eq!(segments(&new[3], number), Some(expected));
        assert_eq!(new[0].fake.snapshot_reads - before, loads);
    }
    assert_eq!(new[0].fake.fetched_batches, batches);
}

#[test]
fn a_leader_acts_only_after_the_catalog_has_its_image() {
    let mut shards = spread(Node::leader(10), 2);
    shards[1].fake.image_offset = Offset(1);
    run(&mut shards, 3);
    assert_eq!(shards[1].fake.uploads, 0);
    shards[0].fake.image_offset = Offset(1);
    run(&mut shards, 1);
    assert_eq!(shards[1].fake.uploads, 1);
}

#[test]
fn the_copier_pool_belongs_to_the_node() {
    // The partitions are on as many shards, or all on the last.
    for is_spread in [true, false] {
        let mut shards = spread(Node::leader(10), 8);
        configure(&mut shards, &Settings { copies_max: 3, ..settings() });
        for number in (0..7).filter(|_| !is_spread) {
            shards[number].manager.on_removed(numbered(number).key());
            shards[7].manager.on_changed(Instant::ZERO, numbered(number));
        }
        shards.iter_mut().for_each(|it| it.fake.held = Some(Vec::new()));
        run(&mut shards, 3);
        let running = shards.iter().map(|it| it.fake.held.as_ref().unwrap().len());
        assert_eq!(running.sum::<usize>(), 3);
        shards.iter_mut().for_each(Node::release_uploads);
        run(&mut shards, 3);
        assert_eq!((shards[0].objects().len(), shards[0].budgets.copies.used()), (8, 0));
    }
}

#[test]
fn busy_shards_take_turns_at_the_copy_quota() {
    for count in [1, 8] {
        let mut shards = spread(Node::leader(1000), count);
        configure(&mut shards, &Settings { copy_rate: Some(100.0), copies_max: 3, ..settings() });
        run(&mut shards, 40);
        let uploads = Vec::from_iter(shards.iter().map(|it| it.fake.uploads));
        assert!((40..=43).contains(&uploads.iter().sum::<usize>()), "{uploads:?}");
        assert!(uploads.iter().all(|it| *it + 1 >= 40 / usize::from(count)), "{uploads:?}");
        let delay = shards[0].manager.status(KEY, true).unwrap().delay;
        assert_eq!(delay, Some(CopyDelay::Quota));
    }
}

#[test]
fn a_partition_moves_between_its_tasks_without_a_replay_or_a_second_copy() {
    let first = Node::leader(100);
    let mut shards = [first.shard(1), first.shard(2), first];
    shards.rotate_right(1);
    let handover = shards[0].manager.release(KEY);
    shards[1].manager.adopt(Instant::ZERO, KEY, handover);
    shards[1].fake.held = Some(Vec::new());
    run(&mut shards, 3);
    assert!(!shards[1].manager.is_movable(KEY));
    shards[1].manager.hold(shards[0].fake.now().mono, KEY);
    shards[1].release_uploads();
    run(&mut shards, 1);
    assert!(shards[1].manager.is_movable(KEY) && shards[1].fake.uploads == 1);

    let (handover, loads) = (shards[1].manager.release(KEY), shards[0].fake.snapshot_reads);
    shards[1].manager.on_removed(KEY);
    run(&mut shards, 3);
    shards[2].manager.adopt(shards[0].fake.now().mono, KEY, handover);
    assert_eq!((segments(&shards[1], 0), segments(&shards[2], 0)), (None, Some(1)));
    run(&mut shards, 1);
    assert_eq!((shards[2].fake.uploads, shards[2].objects().len()), (9, 10));
    assert_eq!(shards[0].fake.snapshot_reads, loads);
}

#[test]
fn a_hold_ends_by_itself() {
    let mut node = Node::leader(10);
    node.manager.hold(Instant::ZERO, KEY);
    node.run(4);
    assert_eq!(node.fake.uploads, 0);
    node.run(1);
    assert_eq!(node.fake.uploads, 1);
}

#[test]
fn a_moved_partition_still_distrusts_the_copies_from_before_a_disabling() {
    for is_enabled_first in [false, true] {
        let first = Node::leader(20);
        let second = first.shard(1);
        let mut shards = [first, second];
        run(&mut shards, 1);
        let now = shards[0].fake.now().mono;
        shards[0].manager.on_disabled(KEY, Offset(0));
        if is_enabled_first {
            shards[0].manager.on_changed(now, partition());
        }
        let handover = shards[0].manager.release(KEY);
        shards[1].manager.adopt(now, KEY, handover);
        shards[1].manager.on_changed(now, partition());
        run(&mut shards, 2);
        assert_eq!(shards.map(|it| it.fake.uploads), [2, 2]);
    }
}
