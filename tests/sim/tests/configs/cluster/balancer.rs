//! The controller's continuous balancing.

use base::NodeId;
use sim::scripted::{Cluster, Configs};

use super::{Source, assert_within};

/// The balancer plans after one second, and then in every second.
const EAGER: Configs<'static> = &[
    ("corelane.balancer.enable", "true"),
    ("corelane.balancer.settle.ms", "1000"),
    ("corelane.balancer.interval.ms", "1000"),
    ("broker.heartbeat.interval.ms", "100"),
    ("replica.fetch.max.bytes", "20000"),
];

/// Creates the topics `t0`, `t1` and so on, all on node 0, each with batches of 10 kB.
fn fill(cluster: &mut Cluster, topics: usize, batches: usize) {
    for topic in (0..topics).map(|index| format!("t{index}")) {
        cluster.create_topic(&topic, &[0], &[]);
        (0..batches).for_each(|_| _ = cluster.write(&topic, ("key", Some(&[0; 9_900]))));
    }
}

/// The topics that have a replica on a node, or are getting one.
fn topics_on(cluster: &Cluster, node: i32) -> Vec<String> {
    let image = cluster.image();
    let names = image.topics().values().map(|topic| topic.name.to_string());
    names.filter(|name| cluster.partition(name, 0).replicas.contains(&NodeId(node + 1))).collect()
}

fn running_moves(cluster: &Cluster) -> usize {
    let is_moving = |name: &&String| !cluster.partition(name, 0).adding_replicas.is_empty();
    topics_on(cluster, 1).iter().filter(is_moving).count()
}

fn time_until_move_to(cluster: &mut Cluster, node: i32) -> Option<u64> {
    cluster.time_until(25_000, 20, |it| !topics_on(it, node).is_empty())
}

// Tests configs (broker, dynamic): corelane.balancer.enable
#[test]
fn replicas_move_only_if_the_balancer_is_enabled() {
    for source in Source::ALL {
        for (value, moved) in [("true", 2), ("false", 0)] {
            let mut cluster = source.start(2, &EAGER[1..], &[("corelane.balancer.enable", value)]);
            fill(&mut cluster, 4, 0);
            cluster.run_ms(10_000);
            assert_eq!(topics_on(&cluster, 1).len(), moved, "{source:?}");
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.settle.ms
#[test]
fn the_first_move_waits_for_the_settle_time() {
    for source in Source::ALL {
        for settle_ms in [6_000, 15_000] {
            let value = settle_ms.to_string();
            let mut cluster = source.start(2, EAGER, &[("corelane.balancer.settle.ms", &value)]);
            fill(&mut cluster, 2, 0);
            let elapsed = time_until_move_to(&mut cluster, 1).unwrap();
            assert_within(elapsed, settle_ms - 500..=settle_ms + 4_000, source);
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.interval.ms
#[test]
fn a_new_imbalance_waits_for_the_next_plan() {
    for source in Source::ALL {
        for interval_ms in [10_000, 20_000] {
            let value = interval_ms.to_string();
            let mut cluster = source.start(2, EAGER, &[("corelane.balancer.interval.ms", &value)]);
            // The first plan is made within this time.
            cluster.run_ms(5_000);
            fill(&mut cluster, 2, 0);
            let elapsed = time_until_move_to(&mut cluster, 1).unwrap();
            assert_within(elapsed, interval_ms - 4_000..=interval_ms + 2_000, source);
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.excluded.topics
#[test]
fn excluded_topics_never_move() {
    for source in Source::ALL {
        for (excluded, moved) in [("t0,t1", &["t2"][..]), ("t1,t2", &["t0"]), ("t*", &[])] {
            let tested = [("corelane.balancer.excluded.topics", excluded)];
            let mut cluster = source.start(2, EAGER, &tested);
            fill(&mut cluster, 3, 0);
            cluster.run_ms(10_000);
            assert_eq!(topics_on(&cluster, 1), moved, "{source:?}");
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.max.moves
#[test]
fn concurrent_moves_are_limited() {
    let slow = [EAGER, &[("corelane.balancer.throttle.rate", "50000")]].concat();
    for source in Source::ALL {
        for limit in [1, 3] {
            let value = limit.to_string();
            let mut cluster = source.start(2, &slow, &[("corelane.balancer.max.moves", &value)]);
            fill(&mut cluster, 8, 10);
            let mut peak = 0;
            cluster.wait_until("the cluster is balanced", |it| {
                peak = peak.max(running_moves(it));
                topics_on(it, 0).len() == 4
            });
            assert_eq!(peak, limit, "{source:?}");
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.throttle.rate
#[test]
fn a_move_copies_at_the_throttled_rate() {
    for source in Source::ALL {
        for (rate, expected_ms) in [("50000", 8_000..=11_500), ("150000", 2_000..=4_500)] {
            let mut cluster = source.start(2, EAGER, &[("corelane.balancer.throttle.rate", rate)]);
            fill(&mut cluster, 2, 50);
            time_until_move_to(&mut cluster, 1).unwrap();
            let elapsed = cluster.wait_until("the move ends", |it| running_moves(it) == 0);
            assert_within(elapsed, expected_ms, (source, rate));
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.replace.after.ms
#[test]
fn the_replicas_of_a_lost_broker_are_recreated_after_a_delay() {
    for source in Source::ALL {
        for delay_ms in [Some(5_000), Some(15_000), None] {
            let value = delay_ms.map_or("-1".to_owned(), |ms: u64| ms.to_string());
            let tested = [("corelane.balancer.replace.after.ms", &*value)];
            let mut cluster = source.start(3, EAGER, &tested);
            cluster.create_topic("t", &[0, 1], &[]);
            cluster.stop(1);
            match (time_until_move_to(&mut cluster, 2), delay_ms) {
                (Some(elapsed), Some(ms)) => assert_within(elapsed, ms..=ms + 4_000, source),
                (elapsed, _) => assert_eq!(elapsed, delay_ms, "{source:?}"),
            }
        }
    }
}

// Tests configs (broker, dynamic): corelane.balancer.disk.max.percent
#[test]
fn replicas_leave_a_disk_that_is_fuller_than_the_limit() {
    for source in Source::ALL {
        for (percent, moved) in [("50", 1), ("70", 0)] {
            let tested = [("corelane.balancer.disk.max.percent", percent)];
            let mut cluster = source.start(2, EAGER, &tested);
            fill(&mut cluster, 1, 100);
            let disk = cluster.world().disk(0);
            disk.set_capacity_bytes(disk.used_bytes() * 100 / 60);
            cluster.world().disk(1).set_capacity_bytes(1 << 40);
            cluster.run_ms(10_000);
            assert_eq!(topics_on(&cluster, 1).len(), moved, "{source:?}, {percent}");
        }
    }
}
