use std::sync::Arc;

use commitlog::{RestartPoint, Tiering, format_snapshot};

use super::*;

/// One empty tiered partition in leader epoch 3.
fn tiered(topic: &str, leader: i32) -> Fixture {
    let (mut test, mut log) = (Fixture::new(0), new_log(0, tiered_config()));
    log.name.topic = topic.into();
    test.replicas.add_partition(&mut test.shard.cx(), log, &state(&[1, 2], leader, 3));
    test.finish_io();
    test
}

fn restart(test: &mut Fixture, offset: i64, epoch: i32) -> bool {
    let (epochs, snapshot) = (vec![(LeaderEpoch(epoch), Offset(0))], format_snapshot(Vec::new()));
    let point = RestartPoint::new(Offset(2), Offset(offset), epochs, &snapshot).unwrap();
    let is_started = test.replicas.tier_logs().restart_at(&mut test.shard.cx(), key(0), point);
    test.finish_io();
    is_started
}

#[test]
fn a_leader_restarts_only_beyond_its_end_and_within_its_epochs() {
    let mut test = tiered("t", 1);
    assert_eq!(test.replicas.tier_logs().next_changed(), Some(key(0)));
    assert!(!restart(&mut test, 10, 4) && !test.replicas.has_tier_work());
    assert!(restart(&mut test, 10, 0) && test.replicas.has_tier_work());
    assert!(!restart(&mut test, 10, 0));
    let replica = test.replicas.tier_replica(key(0)).unwrap();
    assert_eq!(
        (replica.log.high_watermark(), replica.replicated_log_start),
        (Offset(10), Offset(-1))
    );
    assert_eq!(
        replica.log.leader_epochs(),
        [(LeaderEpoch(0), Offset(2)), (LeaderEpoch(3), Offset(10))]
    );
}

#[test]
fn a_follower_asks_for_a_rebuild_and_fetches_after_it() {
    let mut test = tiered("t", 2);
    assert!(!test.replicas.request_rebuild(key(0), false));
    (0..2).for_each(|_| assert!(test.replicas.request_rebuild(key(0), true)));
    assert_eq!(test.replicas.tier_logs().take_rebuilds(0, |_| true), []);
    let [request] = test.replicas.tier_logs().take_rebuilds(9, |_| true).try_into().unwrap();
    assert!(test.replicas.tier_logs().awaits_rebuild(request) && restart(&mut test, 10, 1));
    assert!(!test.replicas.tier_logs().awaits_rebuild(request));
    let position = test.replicas.position(key(0)).unwrap();
    assert_eq!((position.log_start.0, position.offset.0, position.last_epoch.0), (2, 10, 1));
}

#[test]
fn only_a_current_config_discards_the_remote_records() {
    let (mut test, mut disabled) = (tiered("t", 2), tiered_config());
    assert!(restart(&mut test, 10, 0));
    disabled.log.tiering = Tiering::Off;
    test.replicas.set_config(key(0), &Arc::new(disabled));
    assert_eq!(test.replicas.position(key(0)).unwrap().log_start, Offset(2));
    test.replicas.log_manager_mut().logs_mut().on_configs_current();
    assert_eq!(test.replicas.position(key(0)).unwrap().log_start, Offset(10));
}

#[test]
fn the_brokers_own_topics_are_never_tiered() {
    for topic in ["__consumer_offsets", "__remote_log_metadata"] {
        let mut test = tiered(topic, 2);
        assert!(!test.replicas.request_rebuild(key(0), true) && !test.replicas.has_tier_work());
    }
}
