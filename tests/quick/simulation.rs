//! A simulation that is short enough for a debug build. The full suite runs other seeds.

use sim::runner::Options;
use sim::scenario::Scenario;
use sim::{cluster, single};

#[test]
fn a_node_keeps_its_records_under_faults() {
    for seed in 100..110 {
        let report = single::run(Scenario::node, Options { seed, ..Options::default() });
        if let Err(violation) = report.outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --seed {seed}");
        }
    }
}

#[test]
fn a_cluster_keeps_its_records_under_faults() {
    for seed in 100..103 {
        if let Err(violation) = cluster::run(Options { seed, ..Options::default() }).outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --cluster --seed {seed}");
        }
    }
}
