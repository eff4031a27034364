//! What a log knows of its damage after a restart, and what it reports as damage.

use base::{ProducerEpoch, ProducerId};

use super::repair::{
    END, abort_marker, batch_bytes, builder, check, config, content, fill, flip, from, healthy,
    repair, without,
};
use super::*;
use crate::{Case, Tiering};

const EPOCHS: &str = "leader-epoch-checkpoint";

fn crashed() -> Checkpoints {
    Checkpoints { recovery_point: Offset(24), ..Checkpoints::default() }
}

fn markers(disk: &Disk) -> Vec<String> {
    let names = disk.files.keys().filter_map(|it| it.file_name()?.to_str());
    let names = names.filter(|it| crate::damage_record::Finding::parse(it).is_some());
    names.map(|it| it.trim_start_matches('0').to_owned()).collect()
}

fn without_extensions(mut disk: Disk, extensions: &[&str]) -> Disk {
    let is_removed = |name: &str| extensions.iter().any(|it| name.ends_with(it));
    disk.files.retain(|path, _| !is_removed(&path.to_string_lossy()));
    disk
}

/// The disk after each effect of a start and its checks, and after the following shutdown.
fn interrupted_starts(disk: Disk, config: &LogConfig) -> Vec<(Disk, Checkpoints)> {
    let (mut out, mut disks) = (Vec::new(), Vec::new());
    let log = Log::open(harness::params(config.clone()), crashed(), &mut out);
    let mut bench = Bench { disk, log, out, ..Bench::create(config.clone()) };
    bench.at_every_step(|_, disk| disks.push((disk, crashed())));
    check(&mut bench);
    bench.at_every_step(|_, disk| disks.push((disk, crashed())));
    disks.push((bench.close(), Checkpoints { recovery_point: END, ..clean() }));
    disks
}

#[test]
fn no_restart_forgets_missing_segments_although_it_destroys_their_evidence() {
    let compacted = LogConfig { compact: true, ..config() };
    let first_and_epochs = without_extensions(without(healthy().close(), &[0, 6]), &[EPOCHS]);
    let only_records = without_extensions(healthy().close(), &["012.log"]);
    for (disk, config, gap) in
        [(first_and_epochs, config(), 0..12), (only_records, compacted, 12..18)]
    {
        for (disk, found) in interrupted_starts(disk, &config) {
            let mut bench = Bench::open(disk, config.clone(), found);
            assert!(bench.log.has_proven_damage() || bench.log.has_unverified_bytes());
            check(&mut bench);
            assert!(bench.log.has_proven_damage());
            assert_eq!(bench.log.damaged_range(0), Some(Offset(gap.start)..Offset(gap.end)));
            repair(&mut bench, &mut healthy());
            assert_eq!(content(&bench), content(&healthy()));
            assert_eq!(markers(&bench.disk), [""; 0]);
        }
    }
}

#[test]
fn corruption_stays_known_until_the_segment_is_intact() {
    let mut bench = healthy();
    flip(&mut bench, 6, batch_bytes() + 70);
    bench.log.suspect(Offset(6));
    check(&mut bench);
    bench.run();
    assert_eq!(markers(&bench.disk), ["8.corrupt.deleted"]);
    let mut bench = Bench::open(bench.disk, config(), crashed());
    assert_eq!(bench.log.damaged_range(0), Some(Offset(8)..Offset(12)));
    check(&mut bench);
    assert!(bench.log.has_proven_damage());

    // An operator restores the file.
    flip(&mut bench, 6, batch_bytes() + 70);
    let mut bench = Bench::open(bench.close(), config(), clean());
    check(&mut bench);
    bench.run();
    assert!(!bench.log.has_damaged_segments() && markers(&bench.disk).is_empty());
}

#[test]
fn an_outdated_marker_changes_no_record() {
    for offset in [0, 6, 8, 24, 26, 99] {
        for compact in [false, true] {
            let mut disk = healthy().close();
            disk.files.insert(Bench::path(&format!("{offset:020}.missing.deleted")), Vec::new());
            let mut bench = Bench::open(disk, LogConfig { compact, ..config() }, clean());
            check(&mut bench);
            bench.run();
            assert!(!bench.log.has_damaged_segments() && !bench.log.has_unverified_bytes());
            assert_eq!(bench.consume(Offset(0), END, 200).len(), 15);
            assert_eq!(markers(&bench.disk), [""; 0]);
        }
    }
}

#[test]
fn a_full_disk_delays_the_marker_but_not_the_start() {
    let failing = Some(("truncate", IoErrorKind::NoSpace));
    let disk = Disk { failing, ..without(healthy().close(), &[0]) };
    let mut bench = Bench::open(disk, config(), clean());
    assert!(bench.log.state() == LogState::Open && bench.log.has_proven_damage());
    // The test's disk creates the file although it reports the error.
    bench.disk = Disk { failing: None, ..without_extensions(bench.disk, &[".missing.deleted"]) };
    bench.run_timer();
    assert_eq!(markers(&bench.disk), [".missing.deleted"]);
}

#[test]
fn a_gap_without_a_trace_is_damage_only_if_another_replica_has_records_there() {
    let mut bench = Bench::open(without(healthy().close(), &[12]), config(), clean());
    check(&mut bench);
    bench.run();
    assert_eq!(bench.log.doubtful_gap(0), Some(Offset(12)..Offset(18)));
    assert!(!bench.log.has_proven_damage() && markers(&bench.disk).is_empty());
    assert_eq!(bench.read(from(Offset(12))).unwrap_err(), ReadError::AwaitsRepair);
    bench.log.confirm_gap(Offset(12));
    bench.run();
    assert!(bench.log.has_proven_damage() && bench.log.doubtful_gap(0).is_none());
    assert_eq!(markers(&bench.disk), ["12.missing.deleted"]);
}

#[test]
fn segments_that_are_in_neither_tier_are_restored() {
    let tiering = Tiering::Copying { local_retention_ms: None, local_retention_bytes: Some(1) };
    let config = || LogConfig { tiering, ..config() };
    let mut bench = Bench::open(without(healthy().close(), &[0, 6]), config(), clean());
    assert_eq!(bench.log.doubtful_gap(0), None);
    bench.log.set_uncopied_from(Some(Offset(6)));
    assert_eq!(bench.log.doubtful_gap(0), Some(Offset(6)..Offset(12)));
    assert!(!bench.log.has_damaged_segments());
    bench.log.set_highest_remote_offset(Some(Offset(17)));
    bench.log.confirm_gap(Offset(6));
    bench.log.apply_retention(bench.now, END, &mut bench.out, &mut bench.events);
    let mut bench = Bench::open(bench.close(), config(), clean());
    assert!(bench.log.is_remote(Offset(5)) && !bench.log.is_remote(Offset(6)));
    repair(&mut bench, &mut healthy());
    assert_eq!(content(&bench), content(&healthy())[3..]);
}

#[test]
fn the_bytes_below_a_checkpoint_are_verified_after_a_crash_and_a_further_restart() {
    let config = || LogConfig { segment_bytes: 1 << 20, index_interval_bytes: 1, ..config() };
    let mut bench = fill(Bench::create(config()));
    bench.log.write_checkpoint(END, &mut bench.out);
    bench.run();
    assert!(
        !Bench::open(fill(Bench::create(config())).close(), config(), clean()).log.has_due_checks()
    );
    flip(&mut bench, 0, batch_bytes() + 70);
    let bench = Bench::open(bench.disk, config(), Checkpoints::default());
    assert!(bench.log.has_unverified_bytes() && !bench.log.has_damaged_segments());
    let mut bench = Bench::open(bench.close(), config(), clean());
    check(&mut bench);
    assert!(!bench.log.has_unverified_bytes());
    assert_eq!(bench.log.damaged_range(0), Some(Offset(2)..END));
}

/// Flips a bit in the second segment, and has the next start rebuild all indexes and snapshots.
fn recover_corrupt(mut bench: Bench, config: LogConfig, found: Checkpoints) -> Bench {
    flip(&mut bench, 6, batch_bytes() + 70);
    Bench::open(without_extensions(bench.close(), &["index", ".snapshot"]), config, found)
}

#[test]
fn recovery_keeps_a_corrupt_sealed_segment_for_its_repair() {
    let bench = recover_corrupt(healthy(), config(), crashed());
    let [.., LogEvent::Opened(cases)] = bench.events[..] else { panic!() };
    assert_eq!(bench.log.end_offset(), END);
    assert!(cases.contains(Case::CorruptSealed) && !cases.contains(Case::Corrupt));
    let mut bench = Bench::open(bench.close(), config(), clean());
    assert_eq!(bench.log.damaged_range(0), Some(Offset(8)..Offset(12)));
    bench.log.truncate_to(bench.now, Offset(28), &mut bench.out, &mut bench.events);
    bench.run();
    repair(&mut bench, &mut healthy());
    assert_eq!(content(&bench), content(&healthy())[..14]);
    let bench = Bench::open(bench.close(), config(), clean());
    let [LogEvent::Opened(cases)] = bench.events[..] else { panic!("{:?}", bench.events) };
    assert_eq!(Vec::from_iter(cases.iter()), [Case::Leftover]);
}

#[test]
fn a_search_by_timestamp_does_not_skip_a_kept_segment_without_indexes() {
    let mut bench = healthy();
    flip(&mut bench, 0, batch_bytes() + 70);
    let mut disk = without_extensions(bench.close(), &["index", ".snapshot"]);
    disk.newest = Some("00000000000000000000.log");
    let mut bench = Bench::open(disk, config(), crashed());
    assert!(bench.log.has_damaged_segments());
    bench.log.find_timestamp(1, &mut bench.out).unwrap();
    bench.run();
    let Some(LogEvent::TimestampFound { found, .. }) = bench.events.pop() else { panic!() };
    assert_eq!(found.map(|it| it.offset), Some(Offset(0)));
}

/// A transaction begins in the first segment, and is aborted at the end of the second.
fn with_transaction() -> Bench {
    let mut bench = Bench::create(config());
    let begin = |it: BatchBuilder| it.producer(ProducerId(9), ProducerEpoch(0), 0).transactional();
    for base in [0, 2, 4, 6, 8] {
        bench.log.append(bench.now, &[appended(&builder(Offset(base), begin))]).unwrap();
    }
    bench.log.append(bench.now, &[appended(&abort_marker(Offset(10), begin))]).unwrap();
    fill(bench)
}

#[test]
fn a_kept_segment_keeps_the_transactions_that_its_other_files_describe() {
    let mut bench = with_transaction();
    flip(&mut bench, 6, 70);
    let mut bench = Bench::open(without_extensions(bench.close(), &[".index"]), config(), clean());
    for _ in ["before the repair", "after it"] {
        let aborted = bench.log.aborted_transactions(Offset(0), END).map(|it| it.last_offset);
        assert_eq!(Vec::from_iter(aborted), [Offset(10)]);
        assert_eq!(bench.log.first_unstable_offset(bench.log.end_offset()), None);
        repair(&mut bench, &mut with_transaction());
        bench = Bench::open(bench.close(), config(), clean());
    }
    assert_eq!(content(&bench), content(&with_transaction()));
}

#[test]
fn recovery_ends_the_log_where_no_repair_could_restore_it() {
    let future = LogConfig { is_replicated: false, ..config() };
    let unsynced = Checkpoints { recovery_point: Offset(6), ..Checkpoints::default() };
    for (bench, config, found) in [
        (healthy(), future, crashed()),
        (healthy(), config(), unsynced),
        (with_transaction(), config(), crashed()),
    ] {
        let bench = recover_corrupt(bench, config, found);
        assert_eq!(bench.log.end_offset(), Offset(8));
        assert!(!bench.log.has_damaged_segments());
    }
}

#[test]
fn a_sole_replica_sets_aside_only_the_rest_of_a_corrupt_sealed_segment() {
    let (mut bench, mut out) = (healthy(), Vec::new());
    flip(&mut bench, 6, batch_bytes() + 70);
    let mut log = Log::open(harness::params(config()), clean(), &mut out);
    log.set_replicated(false, LeaderEpoch(0));
    log.set_corrupt_aside(crate::SetAsideFiles::new(1 << 20), END);
    let mut bench = Bench::run_new(without_extensions(bench.close(), &[".index"]), log, out);
    let offsets =
        bench.consume(Offset(0), END, 200).into_iter().map(|it| it.header().base_offset.0);
    assert!(offsets.eq((0..30).step_by(2).filter(|it| !(8..12).contains(it))));
    let aside = bench.disk.files.iter().filter(|(path, _)| !path.starts_with(harness::DIRECTORY));
    assert_eq!(Vec::from_iter(aside.map(|(_, it)| it.len())), [2 * batch_bytes()]);
}
