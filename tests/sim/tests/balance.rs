//! Continuous balancing on simulated clusters.

use sim::cluster::{Focus, run_with};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

/// `cargo xtask sim --balance` runs more.
const SEEDS: u64 = 4;

#[test]
fn a_changing_cluster_ends_balanced_and_every_move_keeps_the_rules() {
    for seed in 0..SEEDS {
        match run_with(Focus::Balance, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.balancing_moves > 0 && counts.read > 0, "{counts}"),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --balance --seed {seed}")
            }
        }
    }
}

#[test]
fn planted_faults_break_their_rules() {
    for (planted, rule) in [
        (PlantedFault::BalancesDuringRestart, "a move began during a restart"),
        (PlantedFault::TooManyMoves, "too many moves"),
    ] {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let found =
            (0..SEEDS).find_map(|seed| run_with(Focus::Balance, options(seed)).outcome.err());
        let violation = found.unwrap_or_else(|| panic!("{planted:?} is not found"));
        assert!(violation.0.starts_with(rule), "{planted:?}: {violation}");
    }
}
