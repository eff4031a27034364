//! Measures the balancer's turns while 180 brokers with 200,000 partitions grow to 200.
#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use base::Random;

use super::*;

type Logs = SortedMap<i32, Vec<LogUsage>>;

#[test]
#[ignore = "a measurement, for an optimised build"]
fn longest_turns() {
    let (image, logs) = grown_cluster();
    // Runs are deterministic, so the minimum of each turn is free of other processes' work.
    let runs = [(); 3].map(|()| turns(image.clone(), &logs));
    let mut stages: SortedMap<&str, Vec<Duration>> = SortedMap::new();
    for (index, (stage, _)) in runs[0].iter().enumerate() {
        stages.entry(stage).or_default().extend(runs.iter().map(|run| run[index].1).min());
    }
    for (stage, times) in stages {
        let (longest, total) = (times.iter().max().unwrap(), times.iter().sum::<Duration>());
        println!("{stage}: {} turns, {total:.1?} in all, the longest {longest:.1?}", times.len());
    }
}

fn grown_cluster() -> (Image, Logs) {
    let (mut world, mut logs, mut random) = (World::new(0, 1), Logs::new(), Random::new(1));
    world.image = image_with_brokers(&Vec::from_iter((0..200).map(|id| (id, None, false))));
    world.set("enable", "true");
    world.set("settle.ms", "0");
    for number in 0..2_000_u128 {
        let (topic_id, name) = (Uuid((number + 9).to_be_bytes()), format!("t{number}").into());
        world.replay(TopicRecord { name, topic_id, ..Default::default() });
        let first = random.below(180) as i32;
        for partition_id in 0..100 {
            let replicas = Vec::from_iter((0..3).map(|it| (first + partition_id * 3 + it) % 180));
            let (partition, bytes) = (PartitionIndex(partition_id), random.below(GIB));
            let log =
                LogUsage { topic: topic_id, partition, is_future: false, directory: 0, bytes };
            replicas.iter().for_each(|id| logs.entry(*id).or_default().push(log));
            let (isr, leader) = (replicas.clone(), replicas[0]);
            let record = PartitionRecord { topic_id, partition_id, ..Default::default() };
            world.replay(PartitionRecord { replicas, isr, leader, ..record });
        }
    }
    (world.image, logs)
}

/// Plans, begins moves, and discards the rest because a broker restarts.
fn turns(image: Image, logs: &Logs) -> Vec<(&'static str, Duration)> {
    let (mut world, mut turns) = (World { image, ..World::new(0, 1) }, Vec::new());
    world.fail_over();
    for second in 1..=4 {
        world.now = Instant::ZERO + Duration::from_secs(second);
        for id in 0..200 {
            let started = std::time::Instant::now();
            world.report(id, logs.get(&id).map_or(&[], Vec::as_slice), 10_000 * GIB);
            turns.push(("a broker's report", started.elapsed()));
        }
        if second == 4 {
            assert!(world.balancer.execution.progress().queued > 10_000);
            let broker = world.image.broker(NodeId(0)).unwrap().to_record();
            world.replay(protocol::RegisterBrokerRecord { broker_epoch: 1_000, ..broker });
        }
        while world.balancer.next_timer().is_some_and(|at| at <= world.now) {
            let stage = match world.balancer.stage {
                Stage::Idle | Stage::Surveying(_) => "surveying and executing",
                Stage::Planning(_) | Stage::Queueing(_) => "modelling and planning",
            };
            let started = std::time::Instant::now();
            let records = world.balancer.poll(world.now, &world.params, &world.image);
            world.image = after(&world.image, &records);
            turns.push((stage, started.elapsed()));
        }
    }
    assert_eq!(world.balancer.execution.progress().queued, 0);
    turns
}
