//! A kill or a power loss at every distinct disk state. `cargo xtask campaign boundaries` also
//! varies the unsynced data that survives.

use sim::boundaries::{CrashCase, changes, crash_at, points};
use sim::runner::Options;
use sim::scenario::Scenario;
use sim_driver::{Crash, CrashPoint, Moment, Survivors};

fn crash_everywhere(case: CrashCase) {
    let changes = changes(Scenario::node, case, Options::default()).expect("without a crash");
    assert!(changes.len() > 20, "{case:?} changes little: {changes:?}");
    for point in points(&changes, false) {
        let report = crash_at(Scenario::node, case, point, Options::default());
        if let Err(violation) = report.outcome {
            panic!("{case:?}, {point:?}: {violation}");
        }
    }
}

#[test]
fn a_crash_while_a_journal_is_written_reused_or_removed_loses_nothing() {
    crash_everywhere(CrashCase::Journal);
}

#[test]
fn a_crash_while_a_journal_is_replayed_loses_nothing() {
    crash_everywhere(CrashCase::Replay);
}

#[test]
fn a_crash_while_segments_are_rolled_loses_nothing() {
    crash_everywhere(CrashCase::Roll);
}

/// In a log with `flush.messages=1`, recovery keeps a corrupt end as an `.unconfirmed` file.
#[test]
fn a_partly_written_batch_causes_no_warning_at_later_starts() {
    let (case, options) = (CrashCase::Roll, Options::default());
    let changes = changes(Scenario::node, case, options).expect("without a crash");
    let is_partial = |it: &CrashPoint| {
        (it.crash, it.moment, it.survivors) == (Crash::PowerLoss, Moment::Before, Survivors::Random)
    };
    for point in points(&changes, true).into_iter().filter(is_partial).take(30) {
        if let Err(violation) = crash_at(Scenario::node, case, point, options).outcome {
            panic!("{point:?}: {violation}");
        }
    }
}

#[test]
fn a_crash_during_compaction_loses_nothing() {
    crash_everywhere(CrashCase::Compaction);
}

#[test]
fn a_crash_during_a_metadata_snapshot_loses_nothing() {
    crash_everywhere(CrashCase::Metadata);
}

#[test]
fn a_crash_while_segments_are_deleted_loses_nothing_else() {
    crash_everywhere(CrashCase::Retention);
    crash_everywhere(CrashCase::DeleteRecords);
}

#[test]
fn a_crash_while_a_log_moves_loses_nothing() {
    crash_everywhere(CrashCase::Move);
}

#[test]
fn a_crash_during_topic_recreation_keeps_the_incarnations_apart() {
    crash_everywhere(CrashCase::Deletion);
}
