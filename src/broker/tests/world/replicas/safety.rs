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
