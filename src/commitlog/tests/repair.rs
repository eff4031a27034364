//! Finding damage, and repairing it from a second log.

use base::{ProducerEpoch, ProducerId};
use records::{ControlKey, ControlType};

use super::harness::params;
use super::*;
use crate::{Case, CheckReason, ReplicaCopy};

pub(super) const END: Offset = Offset(30);

/// Segments of three batches with two records each.
pub(super) fn config() -> LogConfig {
    let segment_bytes = 3 * batch_bytes() as u32;
    let file_delete_delay = Duration::ZERO;
    LogConfig { segment_bytes, file_delete_delay, is_replicated: true, ..LogConfig::default() }
}

pub(super) fn batch_bytes() -> usize {
    builder(Offset(0), |it| it).size()
}

pub(super) fn builder(base: Offset, change: fn(BatchBuilder) -> BatchBuilder) -> Batch {
    let mut builder =
        change(BatchBuilder::new(base, Compression::None).leader_epoch(LeaderEpoch(0)));
    let record = NewRecord { timestamp: 1, value: Some(&[7; 20]), ..NewRecord::default() };
    (0..2).for_each(|_| builder.append(&record));
    builder.build()
}

pub(super) fn fill(mut bench: Bench) -> Bench {
    while bench.log.end_offset() < END {
        let batch = builder(bench.log.end_offset(), |it| it);
        bench.log.append(bench.now, &[appended(&batch)]).unwrap();
        bench.run();
    }
    bench
}

pub(super) fn healthy() -> Bench {
    fill(Bench::create(config()))
}

pub(super) fn without(mut disk: Disk, bases: &[i64]) -> Disk {
    let is_removed = |path: &str| bases.iter().any(|base| path.contains(&format!("{base:020}")));
    disk.files.retain(|path, _| !is_removed(&path.to_string_lossy()));
    disk
}

pub(super) fn flip(bench: &mut Bench, base: i64, position: usize) {
    bench.disk.files.get_mut(&Bench::path(&format!("{base:020}.log"))).unwrap()[position] ^= 1;
}

pub(super) fn from(offset: Offset) -> ReadRequest {
    ReadRequest { offset, up_to: END, bytes_max: 1 << 20, at_least_one: true }
}

pub(super) fn content(bench: &Bench) -> Vec<Bytes> {
    bench.disk.clone().batches().iter().map(|it| it.bytes().clone()).collect()
}

pub(super) fn check(bench: &mut Bench) {
    while let Some((reason, base)) = bench.log.due_check() {
        let mut check = bench.log.start_check(reason, base).unwrap();
        while let Some(FileSlice { file, position, length }) = check.next_read() {
            assert_eq!(
                file.is_uncached(),
                matches!(reason, CheckReason::Request | CheckReason::Unverified)
            );
            let read = FileEffect::Read { token: (), file, position, length };
            check.on_read(bench.disk.perform(read).unwrap().1.read());
        }
        bench.log.finish_check(&check);
    }
}

/// Returns the disk after each effect.
pub(super) fn repair(bench: &mut Bench, source: &mut Bench) -> Vec<Disk> {
    let mut disks = Vec::new();
    check(bench);
    while let Some(wanted) = bench.log.wanted_range().or(bench.log.damaged_range(0)) {
        let plan = source.read(from(wanted.start)).unwrap();
        let copy = bench.log.validate_copy(&wanted, source.bytes_of(&plan), false);
        let ReplicaCopy::Valid(mut batches) = copy else { panic!("{wanted:?}: {copy:?}") };
        let aborted = source.log.aborted_transactions(wanted.start, plan.below);
        batches.aborted = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
        let Bench { log, now, out, events, .. } = bench;
        match log.is_repairing() {
            true => log.supply(*now, batches, out, events),
            false => {
                log.start_repair(*now, (wanted.start, Some(&batches)), Default::default(), out)
            }
        }
        bench.at_every_step(|_, disk| disks.push(disk));
        check(bench);
    }
    disks
}

#[test]
fn a_flip_in_any_byte_of_a_batch_is_found_and_repaired() {
    let mut source = healthy();
    for base in [6, 24] {
        for position in batch_bytes()..3 * batch_bytes() {
            let mut bench = healthy();
            flip(&mut bench, base, position);
            bench.log.request_checks();
            repair(&mut bench, &mut source);
            assert_eq!(content(&bench), content(&source), "byte {position} of {base}");
        }
    }
}

#[test]
fn two_copies_of_a_segment_with_different_damage_repair_each_other() {
    let (mut first, mut second) = (healthy(), healthy());
    flip(&mut first, 6, 70);
    flip(&mut first, 6, 2 * batch_bytes() + 70);
    flip(&mut second, 6, batch_bytes() + 70);
    first.log.suspect(Offset(7));
    second.log.suspect(Offset(7));
    repair(&mut first, &mut second);
    repair(&mut second, &mut first);
    assert_eq!(content(&second), content(&healthy()));
}

#[test]
fn a_crash_leaves_the_damaged_segment_or_its_whole_replacement() {
    let (mut bench, mut source) = (healthy(), healthy());
    flip(&mut bench, 6, 70);
    let name = format!("{:020}.log", 6);
    let versions = [bench.content(&name).to_vec(), source.content(&name).to_vec()];
    bench.log.suspect(Offset(6));
    for disk in repair(&mut bench, &mut source) {
        let found = Checkpoints { recovery_point: Offset(24), ..Checkpoints::default() };
        assert!(versions.contains(&Bench::open(disk, config(), found).content(&name).to_vec()));
    }
}

#[test]
fn missing_segments_are_never_skipped_and_are_restored_despite_crashes() {
    let mut source = healthy();
    for bases in [&[0, 6][..], &[6, 12], &[0, 12]] {
        for found in [clean(), Checkpoints { recovery_point: Offset(24), ..Default::default() }] {
            let mut bench = Bench::open(without(healthy().close(), bases), config(), found);
            assert_eq!(bench.log.log_start_offset(), Offset(0));
            for base in bases {
                assert_eq!(bench.read(from(Offset(*base))).unwrap_err(), ReadError::AwaitsRepair);
            }
            for disk in repair(&mut bench, &mut source) {
                let found = Checkpoints { recovery_point: Offset(24), ..Default::default() };
                let mut bench = Bench::open(disk, config(), found);
                repair(&mut bench, &mut source);
                assert_eq!(content(&bench), content(&source), "{bases:?}");
            }
            assert_eq!(bench.consume(Offset(0), END, 200).len(), 15);
        }
    }
}

#[test]
fn a_file_that_disappears_under_an_open_log_is_restored() {
    let (mut bench, mut source) = (Bench::open(healthy().close(), config(), clean()), healthy());
    check(&mut bench);
    bench.disk = without(bench.disk, &[6]);
    assert_eq!(bench.read(from(Offset(8))).unwrap_err(), ReadError::AwaitsRepair);
    repair(&mut bench, &mut source);
    assert_eq!(content(&bench), content(&source));
}

#[test]
fn a_truncation_keeps_gaps_known_and_a_log_may_start_within_a_missing_batch() {
    let found = Checkpoints { log_start_offset: Offset(3), ..clean() };
    let mut bench = Bench::open(without(healthy().close(), &[0, 12]), config(), found);
    check(&mut bench);
    bench.log.truncate_to(bench.now, Offset(20), &mut bench.out, &mut bench.events);
    bench.run();
    repair(&mut bench, &mut healthy());
    assert_eq!(bench.log.log_start_offset(), Offset(3));
    assert_eq!(content(&bench), content(&healthy())[1..10]);
}

#[test]
fn a_restored_marker_aborts_its_transaction_again() {
    restore_marker(config(), |_| {});
    // A replica that has compacted the records has no index entry for them either.
    restore_marker(LogConfig { compact: true, ..config() }, |disk| {
        disk.files.retain(|path, _| path.extension() != Some("txnindex".as_ref()));
    });
}

pub(super) fn abort_marker(base: Offset, begin: fn(BatchBuilder) -> BatchBuilder) -> Batch {
    let marker = BatchBuilder::new(base, Compression::None).leader_epoch(LeaderEpoch(0));
    let mut marker = begin(marker).control();
    let (key, value) =
        (ControlKey::new(ControlType::Abort).write(), records::end_transaction_marker(0));
    marker.append(&NewRecord { key: Some(&key), value: Some(&value), ..NewRecord::default() });
    marker.build()
}

fn restore_marker(config: LogConfig, change_source: fn(&mut Disk)) {
    let config = || config.clone();
    let mut source = Bench::create(config());
    let begin = |it: BatchBuilder| it.producer(ProducerId(9), ProducerEpoch(0), 0).transactional();
    for base in [0, 2, 4] {
        source.log.append(source.now, &[appended(&builder(Offset(base), begin))]).unwrap();
    }
    source.log.append(source.now, &[appended(&abort_marker(Offset(6), begin))]).unwrap();
    let mut disk = fill(source).close();
    let mut damaged = disk.clone();
    damaged.files.remove(&Bench::path(&format!("{:020}.log", 6)));
    change_source(&mut disk);
    let mut bench = Bench::open(damaged, config(), clean());
    check(&mut bench);
    let read = bench.log.read_committed(from(Offset(0)), &mut bench.out);
    assert_eq!(read.unwrap_err(), ReadError::AwaitsRepair);
    repair(&mut bench, &mut Bench::open(disk, config(), clean()));
    let bench = Bench::open(bench.close(), config(), clean());
    let aborted = bench.log.aborted_transactions(Offset(0), Offset(2));
    assert_eq!(Vec::from_iter(aborted.map(|it| (it.first_offset.0, it.last_offset.0))), [(0, 6)]);
}

#[test]
fn a_deletion_without_a_checkpoint_is_no_damage() {
    // A log that is not replicated deletes as release 0.3.0 does, and leaves only `.deleted` files.
    for is_replicated in [true, false] {
        let (mut bench, mut disks) = (healthy(), Vec::new());
        bench.log.set_replicated(is_replicated, LeaderEpoch(0));
        bench.log.delete_records(bench.now, Offset(13), &mut bench.out).unwrap();
        bench.at_every_step(|_, disk| disks.push(disk));
        bench.run_timer();
        disks.extend(is_replicated.then_some(bench.disk));
        // A node can open its logs before it knows whether their topics are tiered.
        for tiering in [crate::Tiering::Off, crate::Tiering::Unknown] {
            for disk in disks.iter().cloned() {
                let unsettled = LogConfig { tiering, ..config() };
                let mut bench = Bench::open(disk, unsettled, Checkpoints::default());
                bench.log.set_config(config());
                check(&mut bench);
                assert!(!bench.log.has_damaged_segments(), "{:?}", bench.disk.files.keys());
            }
        }
    }
}

#[test]
fn a_deletion_ends_only_the_repair_of_its_own_segment() {
    let mut bench = Bench::open(without(healthy().close(), &[12]), config(), clean());
    check(&mut bench);
    bench.log.start_repair(bench.now, (Offset(12), None), Default::default(), &mut bench.out);
    for (start, is_repairing) in [(6, true), (18, false)] {
        bench.run();
        bench.log.delete_records(bench.now, Offset(start), &mut bench.out).unwrap();
        bench.run();
        assert_eq!(bench.log.is_repairing(), is_repairing);
    }
}

#[test]
fn a_sole_replica_serves_what_it_has() {
    let config = LogConfig { is_replicated: false, ..config() };
    let mut bench = Bench::open(without(healthy().close(), &[0, 12]), config, clean());
    assert_eq!(bench.log.log_start_offset(), Offset(6));
    assert_eq!(bench.consume(Offset(6), END, 200).len(), 9);
}

/// Opens the log as the only replica of its partition.
fn open_alone(disk: Disk, config: LogConfig, found: Checkpoints) -> Bench {
    let mut out = Vec::new();
    let mut log = Log::open(params(config), found, &mut out);
    log.set_replicated(false, LeaderEpoch(0));
    Bench::run_new(disk, log, out)
}

#[test]
fn a_sole_replica_keeps_the_segments_after_a_crash_gap_and_compares_it_if_it_is_not_alone() {
    for (ends_at_gap, end, batches) in [(true, Offset(10), 5), (false, END, 14)] {
        let mut disk = healthy().disk;
        disk.files
            .get_mut(&Bench::path(&format!("{:020}.log", 6)))
            .unwrap()
            .truncate(2 * batch_bytes());
        disk.files.remove(&Bench::path(&format!("{:020}.snapshot", 12))).unwrap();
        let config = LogConfig { ends_at_gap, ..config() };
        let mut bench = open_alone(disk, config, Checkpoints::default());
        assert_eq!(bench.log.end_offset(), end);
        assert_eq!(bench.consume(Offset(0), end, 200).len(), batches);
        bench.log.set_replicated(true, LeaderEpoch(0));
        repair(&mut bench, &mut healthy());
        assert_eq!(content(&bench).len(), end.0 as usize / 2);
    }
}

#[test]
fn segments_that_disappear_under_a_sole_replica_are_given_up_together() {
    let mut bench = open_alone(healthy().close(), config(), clean());
    bench.disk = without(bench.disk, &[0, 6]);
    assert_eq!(bench.read(from(Offset(2))).unwrap_err(), ReadError::AwaitsRepair);
    check(&mut bench);
    assert_eq!(bench.log.damaged_range(0), Some(Offset(0)..Offset(12)));
    assert!(bench.log.give_up(bench.now, Offset(0)..Offset(12), &mut bench.out, &mut bench.events));
    bench.run();
    assert!(!bench.log.has_damaged_segments());
    assert_eq!([0, 2].map(|it| bench.log.first_intact_for(Offset(it))), [Some(Offset(12)), None]);
    bench.log.delete_records(bench.now, Offset(14), &mut bench.out).unwrap();
    assert_eq!(bench.log.first_intact_for(Offset(0)), None, "intact records were deleted");
}

#[test]
fn a_gap_after_a_corrupt_segment_is_found_too() {
    let mut bench = Bench::open(without(healthy().close(), &[12]), config(), clean());
    flip(&mut bench, 6, 70);
    bench.log.suspect(Offset(6));
    repair(&mut bench, &mut healthy());
    assert_eq!(content(&bench), content(&healthy()));
}

#[test]
fn a_deletion_from_before_the_second_replica_is_no_damage() {
    let mut bench = healthy();
    bench.log.set_replicated(false, LeaderEpoch(0));
    bench.log.delete_records(bench.now, Offset(13), &mut bench.out).unwrap();
    bench.run();
    bench.run_timer();
    bench.log.set_replicated(true, LeaderEpoch(0));
    bench.log.assign_leader_epoch(bench.now, LeaderEpoch(0), &mut bench.out);
    bench.run();
    assert!(!Bench::open(bench.disk, config(), Checkpoints::default()).log.has_damaged_segments());
}

#[test]
fn recovery_does_not_take_a_flipped_offset_for_a_gap() {
    // The batch of the last segment that gains 256 offsets, the high watermark, and the log end.
    for (batch, committed, end) in [(0, 30, 24), (1, 30, 26), (2, 30, 28), (2, 286, 286)] {
        // After a clean shutdown, the walk starts at the last index entry.
        for (clean_shutdown, index_interval_bytes) in [(false, 4_096), (true, 4_096), (true, 1)] {
            let config = || LogConfig { index_interval_bytes, ..config() };
            let (mut bench, mut out) = (fill(Bench::create(config())), Vec::new());
            flip(&mut bench, 24, batch * batch_bytes() + 6);
            let found = Checkpoints { clean_shutdown, recovery_point: END, ..Default::default() };
            let mut log = Log::open(params(config()), found, &mut out);
            log.set_corrupt_aside(crate::SetAsideFiles::new(1 << 20), Offset(committed));
            // The batches before that entry are left to the scrub.
            let end = if index_interval_bytes == 1 && batch < 2 { END } else { Offset(end) };
            assert_eq!(Bench::run_new(bench.close(), log, out).log.end_offset(), end);
        }
    }
}

#[test]
fn recovery_notices_that_the_last_indexed_batch_has_lost_a_bit_of_its_offset() {
    let config = || LogConfig { index_interval_bytes: 1, ..config() };
    let mut disk = fill(Bench::create(config())).close();
    let file = disk.files.get_mut(&Bench::path(&format!("{:020}.log", 24))).unwrap();
    file[2 * batch_bytes() + 7] ^= 4;
    let found = Checkpoints { clean_shutdown: true, recovery_point: END, ..Default::default() };
    assert_eq!(Bench::open(disk, config(), found).log.end_offset(), Offset(28));
}

#[test]
fn recovery_corrects_an_epoch_that_its_successor_or_the_metadata_refutes() {
    // The segment, the batch, the byte of its header, and the latest epoch afterwards.
    for (base, batch, byte, latest) in
        [(0, 0, 15, 0), (6, 2, 15, 0), (24, 2, 14, 0), (24, 2, 15, 1)]
    {
        let (mut bench, mut out) = (healthy(), Vec::new());
        flip(&mut bench, base, batch * batch_bytes() + byte);
        let mut log = Log::open(params(config()), Checkpoints::default(), &mut out);
        log.set_replicated(true, LeaderEpoch(0));
        let bench = Bench::run_new(bench.disk, log, out);
        assert_eq!(bench.log.latest_leader_epoch(), Some(LeaderEpoch(latest)));
        assert_eq!(content(&bench) == content(&healthy()), latest == 0);
    }
}

#[test]
fn recovery_does_not_take_a_flipped_length_for_a_torn_write() {
    // The batch of the last segment, the bytes that the file loses, and the finding.
    for (batch, lost, case) in [(1, 0, Case::Corrupt), (2, 0, Case::Corrupt), (2, 1, Case::Torn)] {
        for byte in 8..11 {
            let mut bench = healthy();
            flip(&mut bench, 24, batch * batch_bytes() + byte);
            let file = bench.disk.files.get_mut(&Bench::path(&format!("{:020}.log", 24))).unwrap();
            file.truncate(file.len() - lost);
            let events = Bench::open(bench.disk, config(), Checkpoints::default()).events;
            let [LogEvent::Opened(cases), ..] = events[..] else { panic!("{events:?}") };
            assert!(cases.contains(case), "{cases:?} for byte {byte} of batch {batch}");
        }
    }
}
