//! The health monitor of a broker that has one data shard and hears from no controller.

use io_api::Effect;

use super::*;
use crate::testing::{image_of, params};

/// Runs a check and its report. The shard replies with `has_abandoned`, unless that is `None`.
/// Returns whether the check sends clients away.
fn check(monitor: &mut HealthMonitor, has_abandoned: Option<bool>) -> bool {
    let (image, mut effects) = (image_of([]), Effects::new());
    let situation = Situation {
        image: &image,
        mode: DemotionMode::Act,
        heard_at: Instant::ZERO,
        confirmation: Confirmation::default(),
        waiting_since: None,
        is_demoted: false,
        deposition: None,
    };
    assert!(monitor.poll(monitor.next_timer(), situation, &mut effects).is_none());
    if let Some(has_abandoned) = has_abandoned {
        monitor.on_reply(ShardId(0), ShardHealth { has_abandoned, ..ShardHealth::default() });
    }
    assert!(monitor.poll(monitor.next_timer(), situation, &mut effects).is_some());
    effects.drain().any(|effect| match effect {
        Effect::Mesh { message: Message::Request { body: Request::Health(check), .. }, .. } => {
            check.dismisses_clients
        }
        _ => false,
    })
}

/// A monitor whose shard has just reported an abandoned partition.
fn isolated() -> HealthMonitor {
    let mut monitor = HealthMonitor::new(&params());
    while monitor.checked_at < Instant::ZERO + STALL_TIMEOUT {
        assert!(!check(&mut monitor, Some(false)));
    }
    assert!(!check(&mut monitor, Some(true)));
    monitor
}

#[test]
fn clients_are_sent_away_while_a_shard_has_abandoned_a_partition() {
    let mut monitor = isolated();
    let checks = [Some(true), Some(false), Some(false)].map(|it| check(&mut monitor, it));
    assert_eq!(checks, [true, true, false]);
}

#[test]
fn clients_are_still_sent_away_if_the_network_returns_without_a_controller() {
    let mut monitor = isolated();
    let checks = [Some(true), Some(true), Some(false), Some(false)].map(|it| {
        monitor.on_controller_refused(monitor.next_timer());
        check(&mut monitor, it)
    });
    assert_eq!(checks, [true, true, true, false]);
}

#[test]
fn a_reply_holds_until_the_shard_withdraws_it_or_is_stuck() {
    for (reply, expected) in [(Some(false), 0), (None, 10)] {
        let mut monitor = isolated();
        let ended_after = (0..20).find(|_| {
            check(&mut monitor, reply);
            !monitor.has_abandoned
        });
        assert_eq!(ended_after, Some(expected), "{reply:?}");
    }
}

#[test]
fn the_witnesses_of_a_broker_are_in_all_racks() {
    let mut image = Image::default();
    for broker_id in 1..=9 {
        let rack = Some(format!("zone{}", (broker_id - 1) / 3).into());
        let record =
            protocol::RegisterBrokerRecord { broker_id, rack, fenced: false, ..Default::default() };
        image.replay(&record.into()).unwrap();
    }
    for target in image.brokers().keys() {
        let witnesses = image.brokers().values().filter(|witness| {
            probes::watched_by(witness.id, &image).iter().any(|it| it.id == *target)
        });
        assert_eq!(base::SortedSet::from_iter(witnesses.map(|it| &it.rack)).len(), 3, "{target}");
    }
}

#[test]
fn saturated_shards_excuse_only_the_leaders_of_their_own_partitions() {
    let mut monitor = HealthMonitor::new(&params());
    let shards = [(true, [(2, 1), (3, 4)]), (false, [(2, 62), (3, 4)]), (false, [(2, 1), (4, 1)])];
    for (is_saturated, followed) in shards {
        let followed = followed.map(|(leader, partitions)| (NodeId(leader), partitions)).into();
        monitor.on_reply(ShardId(0), ShardHealth { is_saturated, followed, ..Default::default() });
    }
    assert_eq!(monitor.take_saturated_leaders(), [NodeId(3)]);
}
