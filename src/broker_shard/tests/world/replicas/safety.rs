//! What a follower may append, when it counts as in sync, and what counts as committed.

use sim_driver::{Delay, DirectoryFault};

use super::*;

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

#[test]
fn a_follower_rejects_batches_of_a_later_epoch_than_its_fetch() {
    /// A byte of the partition leader epoch, which the CRC does not cover.
    const EPOCH_BYTE: usize = 14;
    let (mut world, leader, [follower, other]) = Brokers::running("");
    let before = world.log_of(leader);
    world.crash_with(follower, Crash::Kill);
    fence(&world.cluster, NodeId(id_of(follower)));
    // A batch of this size is sent from the file.
    assert_eq!(world.produce(&"x".repeat(10_000)), Some(1));
    // With an intact copy, the leader would repair its own at once.
    for node in [leader, other] {
        world.fake.disk(node).flip_bit(Path::new(SEGMENT), before.len() + EPOCH_BYTE);
    }
    world.start(follower);
    world.pause(Duration::from_secs(2));
    assert_eq!(world.log_of(follower).len(), before.len());
    world.fake.disk(leader).flip_bit(Path::new(SEGMENT), before.len() + EPOCH_BYTE);
    world.await_full_isr();
    assert!(world.log_of(follower) == world.log_of(leader));
}

/// Under the minimum ISR the high watermark stays at the last position of the stopped follower.
#[test]
fn a_stopped_follower_leaves_the_isr_once() {
    let (mut world, _, [follower, _]) = Brokers::running("");
    set_min_isr(&world.cluster, "3");
    let before = partition(&world.cluster, TOPIC).partition_epoch;
    world.crash_unfenced(follower);
    assert_eq!(world.produce("late"), None);
    world.pause(Duration::from_secs(10));
    let after = partition(&world.cluster, TOPIC);
    assert_eq!((after.isr.len(), after.partition_epoch), (2, before + 1));
}

#[test]
fn the_timeout_of_a_parked_fetch_does_not_expand_the_isr() {
    let (mut world, leader, [stopped, other]) = Brokers::running("");
    world.pause(Duration::from_millis(50));
    world.fake.isolate(stopped, Duration::from_secs(60));
    let isr = vec![id_of(leader), id_of(other)];
    change(&world.cluster, TOPIC, |record| record.isr = Some(isr.clone()));
    world.pause(Duration::from_secs(3));
    assert_eq!(ids_of(&partition(&world.cluster, TOPIC).isr), isr);
}

const SYNCS: &str = "log.flush.interval.messages=1\n";

impl Brokers {
    pub(super) fn slow_down_syncs(&mut self, node: usize) {
        let fault = DirectoryFault::SlowSyncs(Delay::us(1_500_000, 1_500_000));
        self.fake.set_directory_fault(node, Path::new(DATA), Some(fault));
    }

    fn high_watermark_of(&mut self, node: usize) -> i64 {
        let response = self.round_trip(node, 12, &client::fetch("t", 0, 0, 0));
        response.expect("the broker is up").responses[0].partitions[0].high_watermark
    }
}

#[test]
fn a_new_leader_commits_its_fetched_tail_only_after_the_sync() {
    for is_only_replica in [false, true] {
        let (mut world, _, [next, _]) = Brokers::running(SYNCS);
        world.pause(Duration::from_millis(100));
        world.slow_down_syncs(next);
        assert_eq!(world.produce("unsynced"), None);
        change(&world.cluster, TOPIC, |record| {
            record.leader = id_of(next);
            record.replicas = is_only_replica.then(|| vec![id_of(next)]);
            record.isr.clone_from(&record.replicas);
        });
        world.pause(Duration::from_millis(400));
        assert_eq!(world.high_watermark_of(next), 1, "only replica: {is_only_replica}");
        world.pause(Duration::from_millis(400));
        assert_eq!(world.high_watermark_of(next), 2, "only replica: {is_only_replica}");
    }
}

#[test]
fn followers_keep_fetching_when_a_topic_starts_to_sync_every_record() {
    let (mut world, ..) = Brokers::running("");
    world.pause(Duration::from_millis(100));
    set_topic_config(&world.cluster, "flush.messages", "1");
    world.pause(Duration::from_millis(100));
    assert_eq!(world.produce("second"), Some(1));
}

#[test]
fn a_follower_that_syncs_every_record_rejoins_after_recovery_and_after_a_full_truncation() {
    let (mut world, leader, [follower, _]) = Brokers::running(SYNCS);
    world.crash(follower);
    world.pause(Duration::from_secs(3));
    assert_eq!((world.produce("second"), world.produce("third")), (Some(1), Some(2)));
    let request = client::delete_records("t", 0, 2);
    world.round_trip(leader, 2, &request).expect("a response");
    world.start(follower);
    world.await_full_isr();
    assert_eq!(world.log_of(follower).len(), crate::batch(&["third"]).len());
}

/// The only response with a new high watermark also has a diverging epoch.
#[test]
fn a_follower_learns_the_high_watermark_of_an_idle_partition_after_truncating() {
    let (mut world, old, followers) = Brokers::running("");
    followers.iter().for_each(|node| world.crash_with(*node, Crash::Kill));
    assert_eq!(world.produce("lost"), None);
    world.crash_with(old, Crash::Kill);
    fence(&world.cluster, NodeId(id_of(old)));
    followers.iter().for_each(|node| world.start(*node));
    world.pause(Duration::from_secs(3));
    world.start(old);
    assert_eq!(world.await_full_isr(), ["first"]);
    world.pause(Duration::from_secs(12));
    let checkpoint = world.fake.disk(old).peek(Path::new("/data/replication-offset-checkpoint"));
    let checkpoint = String::from_utf8_lossy(checkpoint.expect("it was written"));
    assert!(checkpoint.lines().any(|line| line == "t 0 1"), "{checkpoint}");
}
