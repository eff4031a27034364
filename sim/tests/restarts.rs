//! Safe stops on simulated clusters.

use sim::cluster::{Focus, run_with};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

/// `cargo xtask sim --restarts` runs more.
const SEEDS: u64 = 6;

#[test]
fn every_node_gets_its_turn_and_no_permitted_stop_causes_an_outage() {
    for seed in 0..SEEDS {
        match run_with(Focus::Restarts, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.safe_stops >= 3 && counts.read > 0, "{counts}"),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --restarts --seed {seed}")
            }
        }
    }
}

#[test]
fn checks_that_reserve_no_turn_cause_an_outage() {
    let planted = Some(PlantedFault::StopReservesNoTurn);
    let options = |seed| Options { seed, planted, ..Options::default() };
    let found = (0..SEEDS).find_map(|seed| run_with(Focus::Restarts, options(seed)).outcome.err());
    let violation = found.expect("the planted fault is found");
    assert!(violation.0.starts_with("permitted stops leave"), "{violation}");
}
