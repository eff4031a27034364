//! Seeded runs of the simulation, and planted faults that test its checkers.

use super::{Cluster, Planted};
use crate::replica::Faults;

fn run(seed: u64, planted: Planted) -> Result<(), String> {
    let _guard = SeedGuard(seed);
    Cluster::new(seed, planted).run()
}

/// Prints the seed on a panic.
struct SeedGuard(u64);

impl Drop for SeedGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("an assertion fails with RAFT_SEEDS={}..{}", self.0, self.0 + 1);
        }
    }
}

/// `RAFT_SEEDS=A..B` overrides the default range.
fn seeds() -> std::ops::Range<u64> {
    let wanted = std::env::var("RAFT_SEEDS").unwrap_or_else(|_| "0..200".to_owned());
    let (from, to) = wanted.split_once("..").expect("RAFT_SEEDS is a range, like 0..200");
    from.parse().expect("is a number")..to.parse().expect("is a number")
}

#[test]
fn random_faults_preserve_safety_and_liveness() {
    for seed in seeds() {
        if let Err(violation) = run(seed, Planted::default()) {
            let next = seed + 1;
            panic!("{violation}\nRAFT_SEEDS={seed}..{next} cargo test -p raft random_faults");
        }
    }
}

/// 31 clusters of three voters with Kafka's default timeouts.
fn plain_clusters() -> Vec<Cluster> {
    let is_plain = |cluster: &Cluster| {
        let voters = cluster.nodes[0].raft.as_ref().map_or(0, |raft| raft.voters().len());
        (voters, cluster.nodes.len(), cluster.crashes_leaders) == (3, 3, false)
    };
    let clusters = (0..400).map(|seed| Cluster::new(seed, Planted::default()));
    let plain: Vec<_> = clusters.filter(is_plain).take(31).collect();
    assert_eq!(plain.len(), 31);
    plain
}

/// The failover time of each, sorted.
fn failovers_ms(is_refused: bool, write_delay_ms: u64) -> Vec<u64> {
    let took = |mut cluster: Cluster| cluster.failover_ms(is_refused, write_delay_ms);
    let all: Option<Vec<u64>> = plain_clusters().into_iter().map(took).collect();
    let mut all = all.expect("a leader is elected");
    all.sort_unstable();
    println!("refused: {is_refused}, after {all:?} ms");
    all
}

/// With Kafka's defaults: the loss of a machine costs the fetch timeout and an election, the loss
/// of a process a fraction of a second.
#[test]
fn refused_connections_speed_up_failover() {
    let [refused, silent] = [true, false].map(|is_refused| failovers_ms(is_refused, 0)[15]);
    assert!(refused < 300 && (1_400..3_500).contains(&silent), "{refused} and {silent} ms");
}

/// The candidate, a voter and the new leader each write once.
#[test]
fn an_election_takes_three_writes_on_disks_slower_than_its_timeout() {
    for write_ms in [800, 2_500] {
        let median = failovers_ms(true, write_ms)[15];
        assert!((3 * write_ms..3 * write_ms + 400).contains(&median), "{median} ms");
    }
}

#[test]
fn same_seed_gives_the_same_trace() {
    let trace = |seed: u64| {
        let mut cluster = Cluster::new(seed, Planted::default());
        cluster.trace = Some(0);
        (cluster.run(), cluster.trace)
    };
    for seed in 0..3 {
        assert_eq!(trace(seed), trace(seed));
    }
    assert_ne!(trace(0), trace(1));
}

fn assert_detected(planted: Planted) {
    let violation =
        (0..400).find_map(|seed| run(seed, planted).err().map(|violation| (seed, violation)));
    let (seed, violation) = violation.unwrap_or_else(|| panic!("undetected: {planted:?}"));
    println!("{planted:?} is found by seed {seed}: {violation}");
}

#[test]
fn a_vote_before_the_sync_is_found() {
    assert_detected(Planted { votes_before_sync: true, ..Planted::default() });
}

#[test]
fn a_commit_of_an_older_epoch_by_count_is_found() {
    let faults = Faults { commits_older_epochs: true, ..Faults::default() };
    assert_detected(Planted { faults, ..Planted::default() });
}

#[test]
fn a_lost_truncation_is_found() {
    let faults = Faults { loses_truncations: true, ..Faults::default() };
    assert_detected(Planted { faults, ..Planted::default() });
}

#[test]
fn an_unsynced_acknowledgement_is_found() {
    let faults = Faults { acks_unsynced: true, ..Faults::default() };
    assert_detected(Planted { faults, ..Planted::default() });
}
