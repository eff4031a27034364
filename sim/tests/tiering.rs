//! The storage workload with tiered storage and a faulty object store.

use sim::cluster::{Focus, run_with};
use sim::history::Counts;
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

#[test]
fn seeds_pass_and_use_the_store() {
    let mut total = Counts::default();
    // The last two reach leader epochs that a crash or an unused epoch has made wrong.
    for seed in (0..20).chain([1_275, 1_395]) {
        let outcome = run_with(Focus::Tiering, Options { seed, ..Options::default() }).outcome;
        total.add(outcome.unwrap_or_else(|violation| {
            panic!("{violation}\nreplay it with: cargo xtask sim --tiering --seed {seed}")
        }));
    }
    let store = total.store;
    assert!(store.copies > 0 && store.reads > 0 && store.snapshot_reads > 0, "{store:?}");
}

#[test]
fn a_seed_is_reproducible() {
    let run = || run_with(Focus::Tiering, Options { trace_lines: 1, ..Options::default() });
    assert_eq!(run(), run());
}

#[test]
fn planted_faults_are_found() {
    for (planted, rule) in [
        (PlantedFault::SkipUpload, "no progress"),
        (PlantedFault::SkipRemoteDeletion, "orphaned segment"),
    ] {
        let options = |seed| Options { seed, planted: Some(planted), ..Options::default() };
        let violation =
            (0..5).find_map(|seed| run_with(Focus::Tiering, options(seed)).outcome.err());
        assert!(
            violation.as_ref().is_some_and(|it| it.to_string().contains(rule)),
            "{violation:?}"
        );
    }
}
