//! The campaigns of mixed clusters. Their short form is the parent module's test.

use std::thread;
use std::time::{Duration, Instant};

use base::Random;
use blackbox::{Layout, MixedCluster, Program, Quorum, Roles};

use super::{corelane, kafka};
use crate::campaign::{log_progress, seed};

/// The longest pause or downtime. It exceeds every session and election timeout of the nodes.
const OUTAGE_MS_MAX: u64 = 12_000;

#[test]
#[ignore = "a campaign"]
fn mixed_roles() {
    roll_and_return(&Layout { roles: Roles::Separate, ..Layout::default() });
}

#[test]
#[ignore = "a campaign"]
fn mixed_secured() {
    roll_and_return(&Layout { is_secured: true, ..Layout::default() });
}

#[test]
#[ignore = "a campaign"]
fn mixed_share_roll() {
    roll_and_return(&Layout { clients: "share", ..Layout::default() });
}

fn roll_and_return(layout: &Layout) {
    let mut cluster = MixedCluster::start(layout, |_| kafka());
    cluster.roll(&corelane());
    cluster.roll(&kafka());
    log_progress(&cluster.finish());
}

/// Each implementation, as the leader, replaces a voter with an empty one of the other.
#[test]
#[ignore = "a campaign"]
fn mixed_quorum() {
    let settings = &[("metadata.log.max.record.bytes.between.snapshots", "2048")];
    let layout = Layout { quorum: Quorum::Dynamic, settings, ..Layout::default() };
    let mut cluster = MixedCluster::start(&layout, |_| kafka());
    for program in [corelane(), kafka()] {
        let id = cluster.quorum_leader() % 3 + 1;
        cluster.request(&format!("remove-voter {id}"));
        let logged = cluster.node(id).log_text().len();
        cluster.replace_disk(id, &program);
        let log = cluster.node(id).log_text()[logged..].to_lowercase();
        assert!(log.contains("fetching snapshot"), "{program:?} fetched no snapshot");
        let port = cluster.node(id).controller_port();
        cluster.request(&format!("add-voter {id} {port}"));
        cluster.roll(&program);
    }
    log_progress(&cluster.finish());
}

/// Measures each client's longest pause in three rolling restarts, with Kafka's default timeouts.
#[test]
#[ignore = "a campaign"]
fn mixed_pauses() {
    let settings =
        &[("broker.session.timeout.ms", "9000"), ("broker.heartbeat.interval.ms", "2000")];
    let mut cluster = MixedCluster::start(&Layout { settings, ..Layout::default() }, |_| kafka());
    for (name, program) in
        [("Kafka to Kafka", kafka()), ("Kafka to Corelane", corelane()), ("and back", kafka())]
    {
        cluster.request("pauses");
        cluster.roll(&program);
        log_progress(&format!("longest pauses, {name}: {}", cluster.request("pauses")));
    }
    log_progress(&cluster.finish());
}

/// Node 1 runs Kafka and node 2 Corelane. Node 3 switches implementation whenever it is killed.
#[test]
#[ignore = "a campaign"]
fn mixed_chaos() {
    let minutes = std::env::var("CORELANE_MINUTES").map_or(20, |it| it.parse().expect("a number"));
    let (seed, programs) = (seed(), [kafka(), corelane(), kafka()]);
    log_progress(&format!("mixed_chaos, CORELANE_SEED={seed} CORELANE_MINUTES={minutes}"));
    let mut cluster =
        MixedCluster::start(&Layout::default(), |id| programs[id as usize - 1].clone());
    let (mut random, started_at) = (Random::new(seed), Instant::now());
    let (mut kills, mut pauses) = (0, 0);
    while started_at.elapsed() < Duration::from_secs(60 * minutes) {
        let first = 1 + random.below(3) as i32;
        let second = (random.below(4) == 0).then_some(first % 3 + 1);
        let victims = std::iter::once(first).chain(second);
        let faults: Vec<_> = victims.map(|id| (id, random.below(2) == 0)).collect();
        let outage = Duration::from_millis(random.below(OUTAGE_MS_MAX));
        // Otherwise the node may return before the cluster has reacted.
        let awaits_failover = second.is_none() && random.below(2) == 0;
        for &(id, is_killed) in &faults {
            let (verb, program) =
                (if is_killed { "killing" } else { "pausing" }, name(&mut cluster, id));
            cluster.note(&format!("{verb} node {id} ({program}) for {outage:?}"));
            if is_killed {
                cluster.node(id).kill();
                kills += 1;
            } else {
                cluster.node(id).signal("STOP");
                pauses += 1;
            }
        }
        let ends_at = Instant::now() + outage;
        if awaits_failover {
            cluster.request("progress");
        }
        thread::sleep(ends_at.saturating_duration_since(Instant::now()));
        faults.into_iter().for_each(|(id, is_killed)| resume(&mut cluster, id, is_killed));
        cluster.settle();
    }
    log_progress(&format!(
        "{kills} kills and {pauses} pauses; longest {}",
        cluster.request("pauses")
    ));
    log_progress(&cluster.finish());
}

fn name(cluster: &mut MixedCluster, id: i32) -> &'static str {
    match cluster.node(id).program() {
        Program::Corelane(_) => "Corelane",
        Program::Kafka(_) => "Kafka",
    }
}

fn resume(cluster: &mut MixedCluster, id: i32, is_killed: bool) {
    let node = cluster.node(id);
    if !is_killed {
        return node.signal("CONT");
    }
    if id == 3 {
        node.set_program(if *node.program() == kafka() { corelane() } else { kafka() });
    }
    node.launch();
}
