//! Seeds and planted faults on single nodes and clusters.

use sim::cluster;
use sim::planted_faults::PlantedFault;
use sim::runner::{Options, Report};
use sim::scenario::Scenario;
use sim::single::run;

/// `cargo xtask sim` runs more.
const SEEDS: u64 = 50;
/// The seeds for clusters of several nodes.
const CLUSTER_SEEDS: u64 = 10;

#[test]
fn single_node_seeds_pass() {
    for seed in 0..SEEDS {
        if let Err(violation) = run(Scenario::node, Options { seed, ..Options::default() }).outcome
        {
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

/// A fault can break several rules, and the seed decides which one a run reports.
fn assert_breaks(planted: PlantedFault, rule: &str, run: impl Fn(Options) -> Report) {
    let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
    let mut violations = (0..SEEDS).filter_map(|seed| run(options(seed)).outcome.err());
    assert!(violations.any(|it| it.0.contains(rule)), "{planted:?} never causes {rule:?}");
}

#[test]
fn driver_bugs_are_detected() {
    for (planted, rule) in [
        (PlantedFault::SkipSync, "quorum-state cannot be read"),
        (PlantedFault::SendBeforeWrite, "the node does not respond to Fetch"),
        (PlantedFault::DropMeshMessage, "the node does not respond"),
    ] {
        assert_breaks(planted, rule, |options| run(Scenario::node, options));
    }
}

#[test]
fn driver_bugs_are_detected_in_clusters() {
    for (planted, rule) in [
        (PlantedFault::SkipSync, "quorum-state cannot be read"),
        (PlantedFault::SendBeforeWrite, "and now has"),
        (PlantedFault::DropMeshMessage, "resources leaked"),
        (PlantedFault::SkipTruncation, "replicas differ"),
    ] {
        assert_breaks(planted, rule, cluster::run);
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
        // These faults also break a second rule, and timing decides which a seed reports.
        let is_second_rule = |report: &str| match planted {
            PlantedFault::TombstoneRemovedEarly => report.contains("outlived its tombstone"),
            PlantedFault::LogStartRegresses => report.contains("is not readable from 0"),
            _ => false,
        };
        let found = found.find(|it| it.0.contains(expected) || !is_second_rule(&it.0));
        let found = found.unwrap_or_else(|| panic!("{planted:?} is not found")).0;
        assert!(found.contains(expected), "{planted:?}: {found}");
    }
}
