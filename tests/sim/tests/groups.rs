//! Consumer, streams and share groups on simulated clusters.

use sim::cluster::{Focus, run_with};
use sim::history::Counts;
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

/// `cargo xtask sim --groups` runs more.
const SEEDS: u64 = 2;

#[test]
fn groups_keep_their_guarantees_under_faults() {
    let mut total = Counts::default();
    for seed in 0..SEEDS {
        match run_with(Focus::Groups, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => total.add(counts),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --groups --seed {seed}")
            }
        }
    }
    let progress = [
        total.partitions_assigned,
        total.tasks_assigned,
        total.commits,
        total.share_acknowledged,
        total.share_redelivered,
        total.share_archived,
        total.dead_letters,
    ];
    assert!(!progress.contains(&0), "{total}");
}

#[test]
fn planted_faults_break_their_rules() {
    for (planted, rule) in [
        (PlantedFault::AssignedTwice, "two owners"),
        (PlantedFault::StaleOffset, "lost offset"),
        (PlantedFault::AcknowledgementIsLost, "redelivered"),
        (PlantedFault::LockExpiresEarly, "two locks"),
    ] {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let found =
            (0..SEEDS).find_map(|seed| run_with(Focus::Groups, options(seed)).outcome.err());
        let violation = found.unwrap_or_else(|| panic!("{planted:?} is not found"));
        assert!(violation.0.starts_with(rule), "{planted:?}: {violation}");
    }
}
