//! Transactional applications on simulated clusters.

use sim::cluster::{Focus, run_with};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

/// `cargo xtask sim --transactions` runs more.
const SEEDS: u64 = 6;

#[test]
fn processing_is_exactly_once_under_faults() {
    // In seed 133 a paused coordinator resumes after its successor has bumped an epoch.
    for seed in (0..SEEDS).chain([133]) {
        let report = run_with(Focus::Transactions, Options { seed, ..Options::default() });
        if let Err(violation) = report.outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --transactions --seed {seed}");
        }
    }
}

#[test]
fn a_seed_is_reproducible() {
    let run = || run_with(Focus::Transactions, Options { trace_lines: 1, ..Options::default() });
    assert_eq!(run(), run());
}

#[test]
fn planted_faults_break_their_rules() {
    for (planted, rule) in [
        (PlantedFault::AbortIsOmitted, "aborted read"),
        (PlantedFault::CommitIsAborted, "lost commit"),
        (PlantedFault::StaleOffset, "stale offset"),
        (PlantedFault::TransactionHangs, "hanging transaction"),
    ] {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let found =
            (0..SEEDS).find_map(|seed| run_with(Focus::Transactions, options(seed)).outcome.err());
        let violation = found.unwrap_or_else(|| panic!("{planted:?} is not found"));
        assert!(violation.0.starts_with(rule), "{planted:?}: {violation}");
    }
}
