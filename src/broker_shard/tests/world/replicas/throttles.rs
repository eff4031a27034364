//! How fast a replica catches up under replication throttles.

use super::*;

const SIDES: [&str; 2] = ["leader", "follower"];
const BATCH_BYTES: usize = 10_000;
const BATCHES: i64 = 20;

/// Sets a rate for one broker, or for all with an empty name.
fn set_rate(world: &Brokers, side: &str, broker: &str, rate: Option<&str>) {
    let name = format!("{side}.replication.throttled.rate").into();
    let (resource_name, value) = (broker.into(), rate.map(Into::into));
    let record =
        ConfigRecord { resource_type: 4, resource_name, name, value, ..Default::default() };
    replay(&world.cluster, record);
}

fn set_replicas(world: &Brokers, side: &str, list: &str) {
    set_topic_config(&world.cluster, &format!("{side}.replication.throttled.replicas"), list);
}

/// A cluster with a follower that has just restarted and lacks [`BATCHES`], and the id of the
/// broker on `side`.
fn with_backlog(side: &str) -> (Brokers, i32) {
    let (mut world, leader, [follower, _]) = Brokers::running("replica.fetch.max.bytes=1\n");
    world.crash(follower);
    for offset in 1..=BATCHES {
        assert_eq!(world.produce(&"x".repeat(BATCH_BYTES)), Some(offset));
    }
    world.start(follower);
    (world, id_of(if side == "leader" { leader } else { follower }))
}

fn seconds_to_catch_up(world: &mut Brokers) -> u64 {
    let before = world.fake.now();
    world.await_full_isr();
    world.fake.now().since(before).as_secs()
}

#[test]
fn a_listed_replica_catches_up_at_the_rate_of_its_broker() {
    for side in SIDES {
        for (list, seconds) in [("*", 8..=9), ("1:9, 0:ID", 8..=9), ("0:9,1:ID", 0..=0)] {
            let (mut world, id) = with_backlog(side);
            set_rate(&world, side, "", Some("1"));
            set_rate(&world, side, &id.to_string(), Some("20000"));
            set_replicas(&world, side, &list.replace("ID", &id.to_string()));
            let taken = seconds_to_catch_up(&mut world);
            assert!(seconds.contains(&taken), "{side} {list}: {taken} s");
        }
    }
}

#[test]
fn a_throttle_spares_in_sync_replicas_and_can_be_raised_or_removed() {
    for side in SIDES {
        for rate in [None, Some("9223372036854775807")] {
            let (mut world, _) = with_backlog(side);
            set_rate(&world, side, "", Some("1"));
            set_replicas(&world, side, "*");
            for offset in BATCHES + 1..BATCHES + 4 {
                world.pause(Duration::from_secs(1));
                assert_eq!(world.produce(&"x".repeat(BATCH_BYTES)), Some(offset), "{side}");
            }
            assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2, "{side}");
            set_rate(&world, side, "", rate);
            assert_eq!(seconds_to_catch_up(&mut world), 0, "{side}");
        }
    }
}
