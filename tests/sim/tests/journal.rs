//! The storage workload with `flush.messages=1`, on nodes that use their journals for every log.

use sim::cluster::storage::Step::{AwaitIsr, Crash, Flush, Produce, Sleep, Start};
use sim::cluster::storage::{Admin, Batch, ProducerKind, Setup, Step, run_script};
use sim::cluster::{Focus, run_with};
use sim::history::Counts;
use sim::planted_faults::PlantedFault;
use sim::runner::Options;
use sim::violation::Violation;
use sim_driver::Crash::{Kill, PowerLoss};

const REPLICATED: usize = 0;
const LEADER_ONLY: usize = 1;

/// The first batch creates the marker, and the others go through the journal.
fn write(producer: usize) -> Vec<Step> {
    let batch = Batch { key: 0, records: 1, value_bytes: Some(3) };
    (0..3).flat_map(|_| [Produce(producer, vec![batch]), Flush, Sleep(30)]).collect()
}

fn run_steps(
    replicas: &[usize],
    steps: &[Vec<Step>],
    options: Options,
) -> Result<Counts, Violation> {
    let producers = vec![(0, ProducerKind::Plain), (0, ProducerKind::LeaderOnly)];
    let setup = Setup { producers, is_synced: true, is_journaled: true, ..Setup::default() };
    let create = vec![Step::Admin(0, Admin::Create(replicas.to_vec(), Vec::new()))];
    run_script(setup, [create, steps.concat()].concat(), options).outcome
}

/// Requires that the steps pass, and that they violate `rule` with the fault.
#[track_caller]
fn check(replicas: &[usize], steps: &[Vec<Step>], fault: PlantedFault, rule: &str) -> Counts {
    let run =
        |seed, planted| run_steps(replicas, steps, Options { seed, planted, ..Options::default() });
    let violation = run(0, Some(fault)).expect_err("the fault is found").to_string();
    assert!(violation.contains(rule), "{violation}");
    // The seed selects the size of the journal. With the smallest, segments are synced at once.
    let mut counts = Counts::default();
    for seed in 0..4 {
        counts.add(run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}")));
    }
    counts
}

#[test]
fn acknowledged_records_return_from_the_journal() {
    let outage = [write(REPLICATED), vec![Crash(0, PowerLoss), Start(0)]].concat();
    let counts = check(&[0], &vec![outage; 4], PlantedFault::SkipJournalSync, "unsynced record");
    assert!(counts.restored_writes > 0);
}

/// The first leader truncates all that follows the `common` writes, and then replays its journal.
fn truncation_after(common: Vec<Step>) -> [Vec<Step>; 6] {
    [
        common,
        vec![Crash(1, Kill)],
        write(LEADER_ONLY),
        // The old leader keeps its process, and so its journal, through the truncation.
        vec![Step::Pause(0, 6_000), Start(1), Sleep(3_000), Step::Admin(0, Admin::ElectUnclean)],
        write(LEADER_ONLY),
        vec![AwaitIsr(0, vec![0, 1]), Crash(0, Kill), Start(0)],
    ]
}

/// Only a segment that a truncation empties stays active.
#[test]
fn truncated_records_do_not_return_from_the_journal() {
    let steps = truncation_after(vec![AwaitIsr(0, vec![0, 1]), Sleep(500)]);
    check(&[0, 1], &steps, PlantedFault::KeepJournalMarker, "restored record");
}

#[test]
fn a_segment_that_a_truncation_has_sealed_is_not_replayed_even_if_its_marker_stays() {
    for planted in [None, Some(PlantedFault::KeepJournalMarker)] {
        let options = Options { planted, ..Options::default() };
        run_steps(&[0, 1], &truncation_after(write(REPLICATED)), options)
            .expect("no rule is broken");
    }
}

#[test]
fn seeds_pass() {
    for seed in 0..4 {
        let report = run_with(Focus::Journal, Options { seed, ..Options::default() });
        if let Err(violation) = report.outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --journal --seed {seed}");
        }
    }
}
