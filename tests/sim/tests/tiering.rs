//! The storage workload with tiered storage and a faulty object store.

use sim::cluster::storage::{Admin, Batch, ProducerKind, Setup, Step, run_script, settings};
use sim::cluster::{Focus, run_with};
use sim::excuses::Excuse;
use sim::history::Counts;
use sim::planted_faults::PlantedFault;
use sim::runner::Options;

/// Each batch fills a segment, which leaves the disk once it is copied.
fn create_and_fill(replicas: &[usize]) -> Vec<Step> {
    let topic = settings(&[
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
        ("internal.segment.bytes", "1000"),
    ]);
    [vec![Step::Admin(0, Admin::Create(replicas.to_vec(), topic))], fill(6)].concat()
}

fn fill(batches: usize) -> Vec<Step> {
    let batch = Batch { key: 0, records: 1, value_bytes: Some(750) };
    vec![Step::Produce(0, vec![batch; batches]), Step::Flush, Step::Sleep(5_000)]
}

fn setup() -> Setup {
    Setup { producers: vec![(0, ProducerKind::Plain)], is_tiered: true, ..Setup::default() }
}

#[track_caller]
fn check(steps: &[Vec<Step>]) -> Counts {
    let report = run_script(setup(), steps.concat(), Options::default());
    report.outcome.unwrap_or_else(|violation| panic!("{violation}"))
}

#[test]
fn restored_metadata_deletes_no_object_of_a_later_topic() {
    let counts = check(&[vec![Step::BackUpMetadata], create_and_fill(&[0, 1])]);
    assert!(counts.objects_orphaned >= 6, "{}", counts.objects_orphaned);
}

#[test]
fn readers_back_off_if_restored_metadata_has_lowered_the_leader_epochs() {
    let restarts = (0..15).flat_map(|turn| [Step::Stop(turn % 3), Step::Heal]).collect();
    let counts = check(&[vec![Step::BackUpMetadata], restarts, create_and_fill(&[0, 1])]);
    assert!(counts.objects_orphaned >= 6, "{}", counts.objects_orphaned);
}

#[test]
fn a_replaced_disk_loses_no_object_and_only_a_sole_replicas_records() {
    for (replicas, lost) in [(&[0][..], 6), (&[0, 1], 0)] {
        let replacement = vec![Step::Heal, Step::Stop(0), Step::ReplaceDisk(0), Step::Heal];
        let excuses = check(&[create_and_fill(replicas), replacement, fill(2)]).excuses;
        assert_eq!(excuses.uses(Excuse::IncompleteLastLeader), lost, "{excuses}");
    }
}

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
fn a_lost_object_is_found() {
    let options = Options { planted: Some(PlantedFault::LoseObject), ..Options::default() };
    let violation = run_script(setup(), create_and_fill(&[0]), options).outcome.unwrap_err();
    assert!(violation.0.starts_with("lost object"), "{violation}");
}

#[test]
fn planted_faults_are_found() {
    for (planted, rule) in [
        (PlantedFault::SkipUpload, "unexplained storage error"),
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
