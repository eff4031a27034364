//! The power campaign on real file systems, with a case for each procedure of `docs/recovery.md`.

mod disks;
mod histories;
mod logs;
mod metadata;
mod operator;

use std::process::Command;
use std::time::{Duration, Instant};

use blackbox::{Running, on_loop_disks};
use tempfile::TempDir;

use crate::campaign::log_progress;

const PAGE: &str = include_str!("../../../../docs/recovery.md");
const CASE_TIMEOUT: Duration = Duration::from_secs(3_600);

const POWER_LOSSES: &[&str] = &[
    "procedures::disks::power_loss_takes_only_unsynced_data",
    "campaign::power",
    "campaign::power_with_journals",
];

/// The sections that only explain messages or behaviour, or introduce others.
const OTHER_HEADINGS: [&str; 5] = [
    "Startup errors",
    "Log recovery",
    "Missing segments",
    "While a replica is damaged",
    "Procedures",
];

/// The page's headings, each with the tests that follow its instructions.
const PROCEDURES: &[(&str, &[&str])] = &[
    (
        "Damaged replicas",
        &[
            "damaged_replicas::removed_segments_are_restored_and_no_other_replica_drops_them",
            "damaged_replicas::a_leader_with_a_flipped_bit_hands_over_and_is_repaired",
        ],
    ),
    (
        "Skip a corrupt batch",
        &["damaged_replicas::a_consumer_stops_at_a_corrupt_batch_and_the_manual_skips_only_that"],
    ),
    (
        "Replace a failed disk",
        &[
            "procedures::disks::failed_disk_is_evacuated",
            "procedures::disks::lost_disk_is_replaced",
            "procedures::disks::lost_disk_is_removed",
            "directories::removing_and_restoring_a_log_dir_is_reported",
        ],
    ),
    (
        "Elect a leader for an offline partition",
        &["commands::failures::the_logs_of_an_offline_partition_are_shown_and_the_best_is_elected"],
    ),
    (
        "Drain a log directory",
        &[
            "procedures::disks::directory_is_drained",
            "repair::log_moved_offline_keeps_its_start_and_cleaner_offsets",
        ],
    ),
    (
        "Rewrite `meta.properties`",
        &["repair::damaged_meta_properties_is_rewritten_from_the_metadata"],
    ),
    ("Inspect a log", &["procedures::logs::log_is_inspected_and_reindexed"]),
    (
        "Restore a stray log",
        &[
            "procedures::logs::stray_log_of_an_existing_topic_is_restored",
            "repair::deleted_topic_is_restored_from_its_delete_directory",
        ],
    ),
    (
        "Restore segments after a gap",
        &[
            "procedures::logs::segments_after_a_gap_are_restored_in_place",
            "procedures::logs::segments_after_a_gap_are_restored_in_another_topic",
        ],
    ),
    (
        "Read records that were set aside",
        &["set_aside::truncated_committed_records_are_reported_and_can_be_read"],
    ),
    ("Repair a tiered log", &["procedures::logs::tiered_log_gets_its_epochs_back"]),
    (
        "Restore a voter",
        &[
            "procedures::metadata::static_voter_is_restored",
            "procedures::metadata::dynamic_voter_is_restored",
            "procedures::metadata::sole_voter_is_restored_from_a_stale_backup",
        ],
    ),
    (
        "Repair the metadata log",
        &[
            "procedures::metadata::older_damage_is_repaired_from_a_backup",
            "procedures::metadata::newer_damage_is_repaired_from_a_backup",
            "procedures::metadata::newer_damage_is_repaired_without_a_backup",
            "procedures::metadata::broker_fetches_its_metadata_again",
        ],
    ),
    (
        "Resolve two metadata histories",
        &[
            "procedures::histories::static_quorum_returns_to_the_earlier_history",
            "procedures::histories::dynamic_quorum_returns_to_the_earlier_history",
            "procedures::histories::quorum_keeps_the_later_history",
            "procedures::histories::broker_gives_up_its_history",
        ],
    ),
];

#[test]
fn power_cases_cover_every_procedure() {
    let headings = PAGE.lines().filter_map(|line| line.strip_prefix("##")?.split_once(' '));
    let headings = headings.map(|it| it.1).filter(|it| !OTHER_HEADINGS.contains(it));
    let covered = PROCEDURES.iter().filter(|it| !it.1.is_empty()).map(|it| it.0);
    assert_eq!(Vec::from_iter(headings), Vec::from_iter(covered));
    let mut binary = Command::new(std::env::current_exe().expect("the test binary"));
    let listed = Running::start(binary.arg("--list")).finish().ok().stdout;
    for case in cases() {
        assert!(listed.lines().any(|it| it == format!("{case}: test")), "no test {case}");
    }
}

mod campaign {
    use super::*;

    #[test]
    #[ignore = "a campaign"]
    fn power_on_xfs() {
        run_cases("xfs");
    }

    #[test]
    #[ignore = "a campaign"]
    fn power_on_ext4() {
        run_cases("ext4");
    }
}

fn cases() -> impl Iterator<Item = &'static str> {
    POWER_LOSSES.iter().chain(PROCEDURES.iter().flat_map(|it| it.1)).copied()
}

/// `CORELANE_CASE` selects the cases whose names contain it.
fn run_cases(file_system: &str) {
    let selected = std::env::var("CORELANE_CASE").unwrap_or_default();
    let cases = Vec::from_iter(cases().filter(|it| it.contains(&selected)));
    assert!(!cases.is_empty(), "no case matches `{selected}`");
    let failed = Vec::from_iter(cases.into_iter().filter(|it| !passes_on(file_system, it)));
    assert!(failed.is_empty(), "failed on {file_system}: {failed:?}");
}

/// Runs a test in another process, whose nodes each have a loop disk.
pub(crate) fn passes_on(file_system: &str, case: &str) -> bool {
    let (since, images) = (Instant::now(), TempDir::new().expect("a temporary directory"));
    let mut command = on_loop_disks(file_system);
    command.args(["--exact", case, "--include-ignored", "--nocapture"]);
    let output = Running::start(command.env("TMPDIR", images.path())).finish_within(CASE_TIMEOUT);
    let has_passed = output.status.success() && output.stdout.contains(" 1 passed;");
    let (verdict, seconds) =
        (if has_passed { "passed" } else { "FAILED" }, since.elapsed().as_secs());
    let report = format!("{case} {verdict} on {file_system} in {seconds} s\n{}", output.stderr);
    log_progress(report.trim_end());
    has_passed
}
