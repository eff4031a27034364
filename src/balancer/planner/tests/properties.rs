//! Seeded clusters. `BALANCER_SEEDS` sets their number.

use base::Random;

use super::*;
use crate::{Directory, Load, Move, Planner, Space};

fn for_seeds(count: u64, property: impl Fn(&mut Random)) {
    for seed in 0..std::env::var("BALANCER_SEEDS").map_or(count, |it| it.parse().unwrap()) {
        let run = std::panic::AssertUnwindSafe(|| property(&mut Random::new(seed)));
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}");
    }
}

fn between(random: &mut Random, min: usize, max: usize) -> usize {
    min + random.below((max - min + 1) as u64) as usize
}

/// Replicas anywhere on the first brokers, with sizes over three orders of magnitude.
fn skewed(random: &mut Random, brokers: usize, racks: usize, widths: [usize; 2]) -> Cluster {
    let used = between(random, widths[1], brokers);
    let topics = (0..between(random, 1, 8)).map(|number| {
        let width = between(random, widths[0], widths[1]);
        let count = if random.chance(30) { 1 } else { between(random, 2, 24) };
        let partitions = (0..count).map(|_| {
            let mut free = Vec::from_iter(0..used);
            let ids = (0..width).map(|_| free.remove(between(random, 0, free.len() - 1)));
            (ids.collect(), random.below(100) << random.below(6))
        });
        topic(number, partitions)
    });
    let topics = topics.collect();
    Cluster { brokers: (0..brokers).map(|id| broker(id, id % racks)).collect(), topics }
}

/// Three replicas in stripes, as a controller places them. Topics differ in size by up to 16 times.
fn striped(random: &mut Random, used: usize, brokers: usize, racks: usize) -> Cluster {
    let topics = Vec::from_iter((0..12).map(|number| {
        let scale = 1_000 << random.below(5);
        let partitions = (0..used * between(random, 1, 4)).map(|index| {
            ((0..3).map(|it| (index + it) % used).collect(), scale + random.below(scale))
        });
        topic(number, partitions)
    }));
    Cluster { brokers: (0..brokers).map(|id| broker(id, id % racks)).collect(), topics }
}

/// Adds directories, cordons, outages, pins and every kind of goal.
fn troubled(random: &mut Random, has_limits: bool) -> (Cluster, Goals) {
    let (brokers, racks) = (between(random, 3, 9), between(random, 1, 4));
    let mut cluster = skewed(random, brokers, racks, [1, 3]);
    for index in 0..brokers {
        let held = partitions(&cluster).filter(|it| ids(it).contains(&NodeId(index as i32)));
        let mut used: u64 = held.map(|it| it.size_bytes).sum();
        let directories = (0..between(random, 1, 3)).map(|_| {
            let usable_bytes = 1 + random.below(12_000);
            let space =
                Space { total_bytes: std::mem::take(&mut used) + usable_bytes, usable_bytes };
            Directory { space: has_limits.then_some(space), is_cordoned: random.chance(10) }
        });
        cluster.brokers[index].directories = directories.collect();
        cluster.brokers[index].is_down = random.chance(5);
    }
    for topic in &mut cluster.topics {
        topic.replication_factor = random.chance(15).then(|| between(random, 1, 4));
        topic.partitions.iter_mut().for_each(|it| it.is_pinned = random.chance(10));
    }
    let goals = Goals {
        drain: (0..brokers as i32).map(NodeId).filter(|_| random.chance(10)).collect(),
        drain_cordoned: random.chance(50),
        balance: random.chance(70),
        balance_bytes: random.chance(70),
        balance_leaders: random.chance(50),
        move_directories: random.chance(50),
        relieve_above_percent: random.chance(50).then_some(90),
        is_best_effort: true,
        ..balance()
    };
    (cluster, goals)
}

fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
    counts.clone().max().unwrap() - counts.min().unwrap()
}

fn assert_even_totals(plan: &Plan) {
    assert!(spread(plan.loads.iter().map(|it| it.2.leaders)) <= 1, "leaders {:?}", plan.loads);
    assert!(spread(plan.loads.iter().map(|it| it.2.replicas)) <= 1, "replicas {:?}", plan.loads);
}

fn assert_even_counts(plan: &Plan, after: &Cluster) {
    assert_even_totals(plan);
    for topic in &after.topics {
        let count = |id| topic.partitions.iter().filter(|it| ids(it).contains(id)).count();
        assert!(spread(plan.loads.iter().map(|it| count(&it.0))) <= 1, "topic {}", topic.name);
        let led = |id| topic.partitions.iter().filter(|it| it.replicas[0].broker == id).count();
        assert!(spread(plan.loads.iter().map(|it| led(it.0))) <= 1, "leaders of {}", topic.name);
    }
}

fn copied_bytes(plan: &Plan) -> f64 {
    plan.moves.iter().map(Move::copied_bytes).sum::<u64>() as f64
}

/// The bytes that must leave or enter brokers until all are within 10 % of the mean.
fn bytes_outside(loads: impl Iterator<Item = Load> + Clone) -> f64 {
    let bytes = loads.map(|it| it.bytes as f64);
    let mean = bytes.clone().sum::<f64>() / bytes.clone().count() as f64;
    let lacking: f64 = bytes.clone().map(|it| (0.9 * mean - it).max(0.0)).sum();
    lacking.max(bytes.map(|it| (it - 1.1 * mean).max(0.0)).sum())
}

#[test]
fn the_rules_hold_and_plans_cease_when_space_is_short() {
    for_seeds(200, |random| {
        let (mut cluster, goals) = troubled(random, true);
        // The space that one plan frees is available to the next.
        let ceases = (0..20).any(|_| {
            let (plan, after) = run(&cluster, &goals).unwrap();
            cluster = after;
            plan.moves.is_empty()
        });
        assert!(ceases);
    });
}

#[test]
fn a_second_plan_is_empty() {
    for_seeds(200, |random| {
        let (cluster, mut goals) = troubled(random, false);
        // Otherwise a replica leaves its broker, and a second plan may bring it to another disk.
        goals.move_directories |= goals.drain_cordoned;
        let (_, after) = run(&cluster, &goals).unwrap();
        assert_eq!(plan(after, goals).unwrap().moves, []);
    });
}

#[test]
fn leaders_and_replicas_end_within_one() {
    for_seeds(200, |random| {
        let racks = if random.chance(50) { 3 } else { 1 };
        let brokers = racks * between(random, 3 / racks, 12 / racks);
        let cluster = skewed(random, brokers, racks, [racks, 3]);
        let (plan, after) = run(&cluster, &balance()).unwrap();
        assert_even_counts(&plan, &after);
    });
}

#[test]
fn totals_end_within_one_with_more_racks_than_replicas() {
    for_seeds(40, |random| {
        let used = 4 * between(random, 1, 3);
        let (plan, _) = run(&striped(random, used, used + 4, 4), &balance()).unwrap();
        assert_even_totals(&plan);
    });
}

#[test]
fn growth_evens_out_bytes_and_copies_little_more_than_it_must() {
    for_seeds(40, |random| {
        let racks = if random.chance(50) { 3 } else { 1 };
        let used = racks * between(random, 3 / racks, 9 / racks);
        let brokers = used + racks * between(random, 1, 3 / racks);
        let (plan, after) = run(&striped(random, used, brokers, racks), &balance()).unwrap();
        assert_even_counts(&plan, &after);
        assert!(bytes_outside(plan.loads.iter().map(|it| it.2)) < 2.0, "bytes {:?}", plan.loads);
        let ratio = copied_bytes(&plan) / bytes_outside(plan.loads.iter().map(|it| it.1));
        assert!(ratio <= 1.2, "copied {ratio}");
    });
}

#[test]
fn a_drain_copies_exactly_the_drained_bytes_and_little_more_to_end_even() {
    for_seeds(40, |random| {
        let brokers = between(random, 4, 9);
        let cluster = striped(random, brokers, brokers, 1);
        let (plan, _) = run(&cluster, &drain(&[0])).unwrap();
        let drained = plan.loads[0].1.bytes as f64;
        assert_eq!(copied_bytes(&plan), drained);
        let (mut plan, after) = run(&cluster, &Goals { balance: true, ..drain(&[0]) }).unwrap();
        plan.loads.remove(0);
        assert_even_counts(&plan, &after);
        assert!(copied_bytes(&plan) <= 1.2 * drained, "copied {}", copied_bytes(&plan) / drained);
    });
}

#[test]
fn slices_are_bounded_and_do_not_change_the_plan() {
    let cluster = striped(&mut Random::new(1), 90, 99, 3);
    let (mut planner, mut works) = (Planner::new(cluster.clone(), balance()), Vec::new());
    let sliced = loop {
        match planner.advance(0) {
            Some(result) => break result,
            None => works.push(planner.layout.work.get()),
        }
    };
    assert_eq!(sliced, plan(cluster, balance()));
    assert!(works.iter().max().unwrap() * 20 < works.iter().sum());
}
