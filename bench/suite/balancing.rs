//! The planner on a large cluster, and a producer's latency during `corelane cluster rebalance`.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use balancer::{Broker, Cluster, Goals, Move, Partition, Plan, Planner, Replica, Topic};
use base::{NodeId, PartitionIndex, Random};
use client::requests::assigned_topic;
use loadgen::{Rate, Step, Workload};

use super::session::Session;
use super::store::Measurement;
use super::testbed::{Testbed, log_bytes};
use crate::servers::corelane_binary;
use crate::statistics::median;

pub(super) const SLICE: &str = "longest slice, ms";
pub(super) const COUNT_SPREAD: &str = "spread of counts";
pub(super) const BYTE_SPREAD: &str = "distance of bytes from the mean, %";
pub(super) const COPIED: &str = "copied against the minimum";
pub(super) const FURTHER_MOVES: &str = "moves of a second plan";
pub(super) const QUIET_P99: &str = "p99 before, ms";
const PLANNING: &str = "planning, ms";
const MOVING_P99: &str = "p99 during, ms";

const BROKERS: u64 = 200;
const OLD_BROKERS: u64 = 180;
const RACKS: u64 = 4;
const PARTITIONS: u64 = 200_000;
const TOPIC: &str = "rebalanced";
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(40);

type Line = BTreeMap<String, f64>;

/// Milliseconds to plan the growth from 180 to 200 brokers, with the plan's quality.
pub(super) fn plan(session: &mut Session<'_>) -> Result<Measurement, String> {
    let cluster = grown_cluster(session.count(PARTITIONS));
    let goals = Goals { balance: true, ..Goals::default() };
    medians(session, PLANNING, |_| {
        let (input, started) = (cluster.clone(), Instant::now());
        let mut planner = Planner::new(input, goals.clone());
        let mut longest = started.elapsed();
        let plan = loop {
            let slice = Instant::now();
            let result = planner.advance(balancer::SLICE_WORK);
            if let Some(result) = result {
                drop(planner);
                longest = longest.max(slice.elapsed());
                break result.map_err(|it| it.to_string())?;
            }
            longest = longest.max(slice.elapsed());
        };
        let times = [(PLANNING, started.elapsed()), (SLICE, longest)];
        let mut figures = times.map(|(name, it)| (name, it.as_secs_f64() * 1e3)).to_vec();
        let second = balancer::plan(applied(cluster.clone(), &plan), goals.clone());
        figures.push((FURTHER_MOVES, second.map_err(|it| it.to_string())?.moves.len() as f64));
        figures.extend(quality(&plan));
        Ok(figures)
    })
}

/// The produce p99 in milliseconds while the fourth node gets its share of the loaded topic.
pub(super) fn p99(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (fill, quiet) = (session.seconds(10.0), session.seconds(10.0));
    let (fill_rate, rate) = (Rate(Some(session.count(60_000))), Rate(Some(session.count(5_000))));
    let load = |duration| Workload {
        duration,
        warmup: 0.3,
        producers: 4,
        consumers: 0,
        linger_ms: 5,
        ..Workload::default()
    };
    let p99 = |step: Step| step.produce.map(|it| it.p99_ms).ok_or("nothing was acknowledged");
    medians(session, MOVING_P99, |testbed| {
        let replicas = [&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(8);
        testbed.cluster.create_topic(assigned_topic(TOPIC, &replicas, &[]))?;
        testbed.step(TOPIC, &load(fill), fill_rate)?;
        // Otherwise the write-back of the backlog would slow the baseline.
        rustix::fs::sync();
        let before = p99(testbed.step(TOPIC, &load(quiet), rate)?)?;
        let during = p99(beside_rebalance(testbed, &load(REBALANCE_TIMEOUT.as_secs_f64()), rate)?)?;
        let moved = log_bytes(&testbed.nodes[3..], TOPIC) as f64 / 1e6;
        testbed.delete_topic(TOPIC)?;
        match moved > 0.0 {
            true => Ok(vec![(MOVING_P99, during), (QUIET_P99, before), ("moved, MB", moved)]),
            false => Err("the rebalance moved nothing".to_owned()),
        }
    })
}

/// Runs the load from the start of the command to its exit.
fn beside_rebalance(testbed: &mut Testbed, load: &Workload, rate: Rate) -> Result<Step, String> {
    let (mut command, stop) = (Command::new(corelane_binary()?), AtomicBool::new(false));
    command.args(["cluster", "rebalance", "--yes", "--max-disk-percent", "100", "-b"]);
    command.arg(testbed.nodes[0].address.to_string()).env_remove("CORELANE_COMMAND_CONFIG");
    thread::scope(|scope| {
        let rebalance = scope.spawn(|| {
            thread::sleep(Duration::from_secs_f64(load.warmup));
            let output = harness::Child::run(&mut command, REBALANCE_TIMEOUT);
            stop.store(true, Ordering::SeqCst);
            output
        });
        let (cluster, interval) = (&mut testbed.cluster, REBALANCE_TIMEOUT);
        let step = loadgen::run_step(cluster, TOPIC, load, rate, interval, &stop, &mut |_| ())?;
        let output = rebalance.join().expect("the command's thread panicked")?;
        if !output.status.success() {
            return Err(format!("the rebalance failed: {}", output.stderr));
        }
        step.check_complete()?;
        Ok(step)
    })
}

/// The median of each figure over three rounds, followed by the rounds.
fn medians(
    session: &mut Session<'_>,
    main: &str,
    round: impl Fn(&mut Testbed) -> Result<Vec<(&'static str, f64)>, String>,
) -> Result<Measurement, String> {
    let mut table = Vec::<Line>::new();
    for _ in 0..session.count(3) {
        let figures = round(session.testbed)?;
        (session.print)(&format!("    {figures:.2?}"));
        table.push(figures.into_iter().map(|(name, value)| (name.to_owned(), value)).collect());
    }
    let column = |name: &str| Vec::from_iter(table.iter().map(|line| line[name]));
    let medians = table[0].keys().filter_map(|it| Some((it.clone(), median(column(it))?)));
    let (medians, rounds) = (Line::from_iter(medians), column(main));
    table.insert(0, medians);
    Ok(Measurement { value: median(rounds.clone()), rounds, table, ..Measurement::default() })
}

/// Topics of 1 to 512 partitions, each spread evenly over the old brokers and over racks.
fn grown_cluster(mut partitions: u64) -> Cluster {
    let (mut random, mut topics) = (Random::new(1), Vec::new());
    while partitions > 0 {
        let count = partitions.min(1 << random.below(10));
        let (start, scale) = (random.below(OLD_BROKERS), 10_000_000 << random.below(8));
        let partition = |index: u64| {
            let broker = |at: u64| (start + 3 * index + at) % OLD_BROKERS;
            let replica = |at| Replica { broker: NodeId(broker(at) as i32), ..Replica::default() };
            let mut replicas = Vec::from_iter((0..3).map(replica));
            replicas.rotate_left(random.below(3) as usize);
            let (index, size_bytes) = (PartitionIndex(index as i32), scale + random.below(scale));
            Partition { index, replicas, size_bytes, ..Partition::default() }
        };
        let name = format!("{:06}", topics.len()).into();
        topics.push(Topic {
            name,
            partitions: (0..count).map(partition).collect(),
            ..Topic::default()
        });
        partitions -= count;
    }
    let broker = |id: u64| Broker {
        id: NodeId(id as i32),
        rack: Some((id % RACKS).to_string().into()),
        ..Broker::default()
    };
    Cluster { brokers: (0..BROKERS).map(broker).collect(), topics }
}

fn applied(mut cluster: Cluster, plan: &Plan) -> Cluster {
    for Move { partition, to, .. } in &plan.moves {
        let topic = cluster.topics.partition_point(|it| it.name < partition.topic);
        cluster.topics[topic].partitions[partition.partition.0 as usize].replicas =
            to.iter().map(|&broker| Replica { broker, ..Replica::default() }).collect();
    }
    cluster
}

fn quality(plan: &Plan) -> [(&'static str, f64); 3] {
    let spread = |count: fn(&balancer::Load) -> usize| {
        let counts = || plan.loads.iter().map(|it| count(&it.2));
        counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
    };
    let mean = plan.loads.iter().map(|it| it.2.bytes as f64).sum::<f64>() / BROKERS as f64;
    let distances = plan.loads.iter().map(|it| (it.2.bytes as f64 / mean - 1.0).abs());
    // No plan can bring every broker within 10 % of the mean with less.
    let minimum: f64 = plan.loads.iter().map(|it| (0.9 * mean - it.1.bytes as f64).max(0.0)).sum();
    [
        (COUNT_SPREAD, spread(|it| it.leaders).max(spread(|it| it.replicas)) as f64),
        (BYTE_SPREAD, 100.0 * distances.fold(0.0, f64::max)),
        (COPIED, plan.moves.iter().map(Move::copied_bytes).sum::<u64>() as f64 / minimum),
    ]
}
