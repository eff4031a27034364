//! Seeds and planted faults on single nodes and clusters.

use sim::cluster;
use sim::planted_faults::PlantedFault;
use sim::runner::{Options, Report};
use sim::scenario::Scenario;
use sim::single::run;

/// `cargo xtask sim` runs more.
const SEEDS: u64 = 50;
/// The same for clusters of several nodes.
const CLUSTER_SEEDS: u64 = 10;

fn run_node(seed: u64, planted: Option<PlantedFault>) -> Report {
    run(Scenario::node, Options { seed, planted, ..Options::default() })
}

#[test]
fn single_node_seeds_pass() {
    for seed in 0..SEEDS {
        if let Err(violation) = run_node(seed, None).outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --seed {seed} --trace 1000");
        }
    }
}

#[test]
fn clusters_recover_and_lose_nothing() {
    for seed in 0..CLUSTER_SEEDS {
        let report = cluster::run(Options { seed, ..Options::default() });
        if let Err(violation) = report.outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --cluster --seed {seed}");
        }
    }
}

#[test]
fn a_seed_is_reproducible() {
    // With a line kept, the hash also covers the text of every event.
    let options = |seed| Options { seed, trace_lines: 1, ..Options::default() };
    for seed in 0..5 {
        assert_eq!(run(Scenario::node, options(seed)), run(Scenario::node, options(seed)));
    }
    assert_eq!(cluster::run(options(6)), cluster::run(options(6)));
}

#[test]
fn driver_bugs_are_detected() {
    for planted in
        [PlantedFault::SkipSync, PlantedFault::SendBeforeWrite, PlantedFault::DropMeshMessage]
    {
        let found = (0..SEEDS).find_map(|seed| run_node(seed, Some(planted)).outcome.err());
        println!("{planted:?}: {}", found.expect("a planted fault is found"));
    }
}

#[test]
fn driver_bugs_are_detected_in_clusters() {
    let all = [
        PlantedFault::SkipSync,
        PlantedFault::SendBeforeWrite,
        PlantedFault::DropMeshMessage,
        PlantedFault::SkipTruncation,
    ];
    for planted in all {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let found = (0..SEEDS).find_map(|seed| {
            cluster::run(options(seed)).outcome.err().map(|violation| (seed, violation))
        });
        let (seed, violation) = found.unwrap_or_else(|| panic!("{planted:?} is not found"));
        println!("{planted:?} is found by seed {seed}: {violation}");
    }
}

#[test]
fn falsified_responses_are_detected() {
    for (planted, expected) in [
        (PlantedFault::LogStartRegresses, "the log start offset fell"),
        (PlantedFault::DeletedTopicListed, "deleted topic: "),
        (PlantedFault::SessionOmitsPartition, "session"),
        (PlantedFault::StaleOffset, "was committed after"),
        (PlantedFault::AssignedTwice, " belongs to "),
        (PlantedFault::LatestRecordLost, "lost the latest record"),
        (PlantedFault::TombstoneRemovedEarly, "tombstone removed early"),
        (PlantedFault::DeletedRecordReappears, "outlived its tombstone"),
    ] {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let mut found =
            (0..SEEDS).filter_map(|seed| run(Scenario::node, options(seed)).outcome.err());
        // A missing tombstone also breaks a second rule, and timing decides which a seed reports.
        let is_second_rule = |report: &str| {
            matches!(planted, PlantedFault::TombstoneRemovedEarly)
                && report.contains("outlived its tombstone")
        };
        let found = found.find(|it| it.0.contains(expected) || !is_second_rule(&it.0));
        let found = found.unwrap_or_else(|| panic!("{planted:?} is not found")).0;
        assert!(found.contains(expected), "{planted:?}: {found}");
    }
}
