//! What a follower may append, when it counts as in sync, and what counts as committed.

use super::*;

const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

#[test]
fn a_follower_rejects_batches_of_a_later_epoch_than_its_fetch() {
    /// A byte of the partition leader epoch, which the CRC does not cover.
    const EPOCH_BYTE: usize = 14;
    let (mut world, leader, [follower, _]) = Brokers::running("");
    let before = world.log_of(leader);
    world.end_by(follower, Crash::Process);
    fence(&world.cluster, NodeId(id_of(follower)));
    // A batch of this size is sent from the file.
    assert_eq!(world.produce(&"x".repeat(10_000)), Some(1));
    world.fake.disk(leader).flip_bit(Path::new(SEGMENT), before.len() + EPOCH_BYTE);
    world.start(follower);
    world.pause(Duration::from_secs(2));
    assert_eq!(world.log_of(follower).len(), before.len());
    world.fake.disk(leader).flip_bit(Path::new(SEGMENT), before.len() + EPOCH_BYTE);
    world.settle();
    assert!(world.log_of(follower) == world.log_of(leader));
}

/// Under the minimum ISR the high watermark stays at the last position of the stopped follower.
#[test]
fn a_stopped_follower_leaves_the_isr_once() {
    let (mut world, _, [follower, _]) = Brokers::running("");
    demand(&world.cluster, "3");
    let before = partition(&world.cluster, TOPIC).partition_epoch;
    world.end(follower);
    assert_eq!(world.produce("late"), None);
    world.pause(Duration::from_secs(10));
    let after = partition(&world.cluster, TOPIC);
    assert_eq!((after.isr.len(), after.partition_epoch), (2, before + 1));
}

#[test]
fn the_timeout_of_a_parked_fetch_does_not_expand_the_isr() {
    let (mut world, leader, [stopped, other]) = Brokers::running("");
    world.pause(Duration::from_millis(50));
    world.fake.cut(stopped, Duration::from_secs(60));
    let isr = vec![id_of(leader), id_of(other)];
    change(&world.cluster, TOPIC, |record| record.isr = Some(isr.clone()));
    world.pause(Duration::from_secs(3));
    assert_eq!(ids_of(&partition(&world.cluster, TOPIC).isr), isr);
}
