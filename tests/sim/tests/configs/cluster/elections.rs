//! Preferred and unclean elections of partition leaders.

use base::NodeId;
use sim::scripted::{Cluster, Configs, Entity};

use super::assert_within;

const UNCLEAN: Configs<'static> = &[("unclean.leader.election.enable", "true")];
const CLEAN: Configs<'static> = &[("unclean.leader.election.enable", "false")];

/// Leaves only node 1 running, which lacks the second record of the topic.
fn lose_the_isr(cluster: &mut Cluster) {
    cluster.write("t", ("replicated", None));
    cluster.stop(1);
    cluster.write("t", ("lost", None));
    cluster.stop(0);
    cluster.start(1);
    cluster.wait_until("it is unfenced", |it| it.image().alive_brokers().count() == 1);
    cluster.run_ms(100);
}

fn has_leader(cluster: &mut Cluster) -> bool {
    cluster.partition("t", 0).leader != NodeId::NONE
}

// Tests configs (broker): auto.leader.rebalance.enable leader.imbalance.check.interval.seconds
#[test]
fn leadership_returns_to_the_preferred_replica_at_the_next_check() {
    let table = [("true", "10", Some(10_000)), ("true", "25", Some(25_000)), ("false", "10", None)];
    for (is_enabled, seconds, expected_ms) in table {
        let configs = [
            ("auto.leader.rebalance.enable", is_enabled),
            ("leader.imbalance.check.interval.seconds", seconds),
        ];
        let mut cluster = Cluster::with_brokers(2, &configs);
        let start = cluster.now();
        cluster.create_topic("t", &[0, 1], &[]);
        cluster.stop(0);
        cluster.start(0);
        let returned = cluster.time_until(30_000, 50, |it| it.leader("t", 0) == 0);
        assert_eq!(returned.is_some(), expected_ms.is_some(), "{configs:?}");
        if let Some(ms) = expected_ms {
            assert_within(cluster.ms_since(start), ms - 1_000..=ms + 100, configs);
        }
    }
}

// Tests configs (broker, dynamic, topic): unclean.leader.election.enable
#[test]
fn a_replica_outside_the_isr_is_elected_only_if_unclean_elections_are_enabled() {
    // The properties, the cluster default, the topic's configs, and whether it is elected.
    let table: [(Configs<'_>, Configs<'_>, Configs<'_>, bool); 7] = [
        (&[], &[], &[], false),
        (UNCLEAN, &[], &[], true),
        (&[], UNCLEAN, &[], true),
        (&[], &[], UNCLEAN, true),
        (&[], &[], &[("unclean.leader.election.enable", " TRUE ")], true),
        (UNCLEAN, CLEAN, &[], false),
        (&[], UNCLEAN, CLEAN, false),
    ];
    for case @ (properties, default, topic, is_elected) in table {
        let mut cluster = Cluster::with_brokers(2, properties);
        cluster.create_topic("t", &[0, 1], &[]);
        cluster.alter(Entity::AllBrokers, default);
        cluster.alter(Entity::Topic("t"), topic);
        lose_the_isr(&mut cluster);
        cluster.run_ms(2_000);
        assert_eq!(has_leader(&mut cluster), is_elected, "{case:?}");
        if is_elected {
            assert_eq!(cluster.write("t", ("new", None)), 1, "{case:?}");
        }
    }
}

#[test]
fn a_replica_that_leaves_an_isr_below_the_minimum_stays_eligible() {
    for (minimum, eligible) in [("1", 0), ("2", 1), (" 2 ", 1)] {
        let mut cluster = Cluster::with_brokers(2, &[]);
        cluster.create_topic("t", &[0, 1], &[("min.insync.replicas", minimum)]);
        cluster.stop(1);
        assert_eq!(cluster.partition("t", 0).elr.len(), eligible, "{minimum:?}");
    }
}

// Tests configs (broker): unclean.leader.election.interval.ms
#[test]
fn an_offline_partition_gets_an_unclean_leader_at_the_next_check_after_that_is_enabled() {
    for (interval_ms, entity) in [(8_000, Entity::Topic("t")), (20_000, Entity::AllBrokers)] {
        let value = interval_ms.to_string();
        let configs = [("unclean.leader.election.interval.ms", &*value)];
        let mut cluster = Cluster::with_brokers(2, &configs);
        let start = cluster.now();
        cluster.create_topic("t", &[0, 1], &[]);
        lose_the_isr(&mut cluster);
        cluster.alter(entity, UNCLEAN);
        cluster.wait_until("a leader is elected", has_leader);
        assert_within(cluster.ms_since(start), interval_ms - 1_000..=interval_ms + 100, entity);
    }
}
