//! Acting on the controller's verdicts is no worse than only reporting them (decision 0088).

use sim::cluster::{Focus, run_with};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

#[test]
fn acting_does_no_harm_that_reporting_avoids() {
    // Together they have blocked probes, two faults, a full directory, a throttle and a failover.
    // A displaced replica acknowledges nothing in seed 76, and its leader restarts in seed 315.
    for seed in [0, 1, 2, 9, 12, 16, 76, 315] {
        match run_with(Focus::Paired, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.acknowledged > 100, "{counts}"),
            Err(it) => panic!("{it}\nreplay it with: cargo xtask sim --paired --seed {seed}"),
        }
    }
}

#[test]
fn blocked_probes_that_cost_a_replica_are_found() {
    let options = Options { planted: Some(PlantedFault::ProbesCostReplica), ..Options::default() };
    let violation = run_with(Focus::Paired, options).outcome.unwrap_err();
    assert!(violation.0.starts_with("acting blocks the safe stop"), "{violation}");
}
