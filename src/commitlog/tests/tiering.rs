//! Logs with records in remote storage, compared with a log that has all of them.

use base::{NodeId, ProducerEpoch, ProducerId};
use records::{ControlKey, ControlType, end_transaction_marker};

use super::*;
use crate::producers::Producers;
use crate::restart::SnapshotSource;
use crate::{
    BadRestartPoint, ClosedSegment, NextSegment, ProducerState, RestartPoint, Tiering,
    parse_aborted, parse_epochs, parse_snapshot,
};

const END: i64 = 18;
const EPOCHS: &str = "leader-epoch-checkpoint";
/// Every closed segment has expired locally.
const COPYING: Tiering =
    Tiering::Copying { local_retention_ms: None, local_retention_bytes: Some(1) };
/// The active segment has expired too.
const IDLE: Tiering = Tiering::Copying { local_retention_ms: Some(1), local_retention_bytes: None };

/// A segment holds four batches.
fn config(tiering: Tiering) -> LogConfig {
    LogConfig { segment_bytes: 330, index_interval_bytes: 100, tiering, ..LogConfig::default() }
}

/// One record. Each epoch has five offsets, and a transaction that aborts at the last of them.
fn batch_at(offset: i64) -> Batch {
    let (epoch, step) = (offset / 5, (offset % 5) as i32);
    let (key, marker) = (ControlKey::new(ControlType::Abort).write(), end_transaction_marker(0));
    let builder = BatchBuilder::new(Offset(offset), Compression::None)
        .leader_epoch(LeaderEpoch(epoch as i32))
        .producer(ProducerId(epoch), ProducerEpoch(0), if step == 4 { -1 } else { step })
        .transactional();
    let mut builder = if step == 4 { builder.control() } else { builder };
    let timestamp = 100 + offset;
    builder.append(&NewRecord { timestamp, key: Some(&key), value: Some(&marker), headers: &[] });
    builder.build()
}

fn fill(bench: &mut Bench, end: i64) {
    for offset in bench.log.end_offset().0..end {
        bench.log.append(bench.now, &[appended(&batch_at(offset))]).expect("it is open");
        bench.run();
    }
}

fn filled(tiering: Tiering, end: i64) -> Bench {
    let mut bench = Bench::create(config(tiering));
    fill(&mut bench, end);
    bench
}

fn start_retention(bench: &mut Bench, highest_remote: Option<i64>, up_to: i64) {
    bench.log.set_highest_remote_offset(highest_remote.map(Offset));
    bench.log.apply_retention(bench.now, Offset(up_to), &mut bench.out, &mut bench.events);
}

fn retain(bench: &mut Bench, highest_remote: Option<i64>, up_to: i64) {
    start_retention(bench, highest_remote, up_to);
    bench.run();
}

/// Its first segment starts at 8, within the transaction and the epoch that start at 5.
fn offloaded() -> Bench {
    let mut bench = filled(COPYING, END);
    retain(&mut bench, Some(7), END);
    assert_eq!(offsets(&bench), [0, 8, END]);
    bench
}

fn offsets(Bench { log, .. }: &Bench) -> [i64; 3] {
    [log.log_start_offset().0, log.local_log_start_offset().0, log.end_offset().0]
}

fn producers(log: &Log) -> Vec<ProducerState> {
    let mut states: Vec<_> = log.producers().collect();
    states.sort_by_key(|state| state.producer_id);
    states
}

/// The log knows all that one with every record does, now and after further appends.
fn assert_complete(mut bench: Bench) {
    let [start, local_start, end] = offsets(&bench);
    assert_eq!(start, 0);
    let mut whole = filled(Tiering::Off, end);
    for end in [end, END + 2] {
        fill(&mut bench, end);
        fill(&mut whole, end);
        let (from, to) = (Offset(local_start), Offset(end));
        let aborted = |it: &Bench| it.log.aborted_transactions(from, to).collect::<Vec<_>>();
        assert_eq!(bench.log.leader_epochs(), whole.log.leader_epochs());
        assert_eq!(producers(&bench.log), producers(&whole.log));
        assert_eq!(aborted(&bench), aborted(&whole));
        assert_eq!(bench.consume(from, to, 1 << 20).len() as i64, end - local_start);
    }
}

/// Crashes after each pending effect. Returns the distinct offsets of the recovered logs.
fn crash_at_every_step(bench: &mut Bench) -> Vec<[i64; 3]> {
    let mut outcomes = Vec::new();
    bench.at_every_step(|_, disk| {
        let recovered = Bench::open(disk, config(COPYING), Checkpoints::default());
        outcomes.push(offsets(&recovered));
        assert_complete(recovered);
    });
    outcomes.dedup();
    outcomes
}

fn next_segment(bench: &mut Bench, from: i64, up_to: i64) -> Option<ClosedSegment> {
    for _ in 0..3 {
        let range = (Offset(from), Offset(up_to));
        match bench.log.next_segment(bench.now, range, NodeId(1), &mut bench.out) {
            NextSegment::None => return None,
            NextSegment::Ready(segment) => return Some(*segment),
            NextSegment::Loading => bench.run(),
        }
        assert_eq!(bench.events.pop(), Some(LogEvent::SegmentPrepared));
    }
    panic!("the segment is loaded twice")
}

fn content(bench: &Bench, part: &Part) -> Bytes {
    match part {
        Part::Bytes(bytes) => bytes.clone(),
        Part::File(slice) => bench.disk.bytes_of(slice),
    }
}

/// The point at `offset`, from the upload of the segment that holds the previous record.
fn point_at(start: i64, offset: i64) -> RestartPoint {
    let mut leader = filled(COPYING, END);
    let upload = next_segment(&mut leader, offset - 1, END).expect("it is closed").upload;
    let epochs = content(&leader, &upload.leader_epochs);
    let epochs = parse_epochs(&String::from_utf8_lossy(&epochs)).expect("they are valid");
    let snapshot = content(&leader, &upload.producer_snapshot);
    RestartPoint::new(Offset(start), Offset(offset), epochs, &snapshot).expect("it is valid")
}

#[test]
fn local_retention_deletes_only_what_is_expired_copied_and_committed() {
    let sized = Tiering::Copying { local_retention_ms: None, local_retention_bytes: Some(1000) };
    // The highest remote offset, the high watermark, and the local log start.
    let table = [
        (COPYING, None, END, 0),
        (COPYING, Some(2), END, 0),
        (COPYING, Some(3), END, 4),
        (COPYING, Some(10), END, 8),
        (COPYING, Some(15), 11, 8),
        (COPYING, Some(99), END, 16),
        (sized, Some(15), END, 4),
        (Tiering::ReadOnly, Some(15), END, 0),
    ];
    for (tiering, highest, up_to, local_start) in table {
        let mut bench = filled(tiering, END);
        retain(&mut bench, highest, up_to);
        assert_eq!(offsets(&bench), [0, local_start, END], "{tiering:?} {highest:?} {up_to}");
        assert_eq!(bench.log.copy_start().1, Offset(local_start));
        assert!(bench.read(read_at(local_start - 1, 100)).is_err());
        assert_eq!(bench.log.is_remote(Offset(0)), local_start > 0);
        assert_complete(bench);
    }
}

#[test]
fn the_total_retention_applies_locally_only_without_copying() {
    for (tiering, expected) in
        [(COPYING, [0, 8]), (Tiering::Unknown, [0, 8]), (Tiering::ReadOnly, [16, 16])]
    {
        let mut bench = offloaded();
        bench.log.set_config(LogConfig { retention_bytes: Some(1), ..config(tiering) });
        retain(&mut bench, Some(7), END);
        assert_eq!(offsets(&bench)[..2], expected, "{tiering:?}");
    }
}

#[test]
fn an_idle_log_rolls_once_its_closed_segments_are_copied() {
    let mut bench = filled(IDLE, END);
    retain(&mut bench, Some(11), END);
    assert_eq!((bench.log.copy_lag(), bench.log.segment_count()), ((312, 1), 2));
    retain(&mut bench, Some(15), END);
    assert_eq!(next_segment(&mut bench, 16, END).map(|it| it.bytes), Some(156));
    start_retention(&mut bench, Some(17), END);
    assert_eq!(crash_at_every_step(&mut bench), [[0, 16, END], [0, END, END]]);
    assert_complete(Bench::open(bench.close(), config(IDLE), clean()));
}

#[test]
fn the_last_segment_stays_until_a_full_disk_has_taken_its_successor() {
    let mut bench = filled(IDLE, 2);
    bench.disk.failing = Some(("truncate", IoErrorKind::NoSpace));
    retain(&mut bench, None, 2);
    bench.disk.files.remove(&Bench::path("00000000000000000002.log"));
    bench.disk.failing = None;
    bench.run_timer();
    for local_start in [0, 2] {
        start_retention(&mut bench, Some(1), 2);
        assert_eq!(crash_at_every_step(&mut bench).pop(), Some([0, local_start, 2]));
    }
}

#[test]
fn the_log_start_survives_a_restart_unless_tiering_is_known_to_be_off() {
    let disk = offloaded().close();
    for clean_shutdown in [false, true] {
        let found = Checkpoints { clean_shutdown, ..Checkpoints::default() };
        let open = |first, then| {
            let mut bench = Bench::open(disk.clone(), config(first), found);
            bench.log.set_config(config(then));
            bench
        };
        assert_complete(open(Tiering::ReadOnly, COPYING));
        assert_complete(open(Tiering::Unknown, COPYING));
        for first in [Tiering::Off, Tiering::Unknown, COPYING] {
            let bench = open(first, Tiering::Off);
            assert_eq!(offsets(&bench), [8, 8, END]);
            assert_eq!(bench.log.leader_epochs()[0], (LeaderEpoch(1), Offset(8)));
        }
    }
}

#[test]
fn the_log_starts_no_earlier_than_its_epochs_and_does_not_open_without_them() {
    // The epochs, the checkpointed log start, and the log start.
    let table = [
        (Some("0\n1\n0 0\n"), 2, Some(2)),
        (Some("0\n1\n1 6\n"), 2, Some(6)),
        (Some("0\n1\n2 11\n"), 0, Some(8)),
        (Some("0\n0\n"), 0, Some(8)),
        (Some("damaged"), 8, Some(8)),
        (Some("damaged"), 0, None),
        (None, 0, None),
    ];
    for (epochs, checkpointed, expected) in table {
        let mut disk = offloaded().close();
        disk.files.remove(&Bench::path(EPOCHS));
        disk.files.extend(epochs.map(|text| (Bench::path(EPOCHS), text.into())));
        let (recovery_point, log_start_offset) = (Offset(END), Offset(checkpointed));
        let found = Checkpoints { recovery_point, log_start_offset, ..clean() };
        let bench = Bench::open(disk.clone(), config(COPYING), found);
        let start = (bench.log.state() == LogState::Open).then(|| offsets(&bench)[0]);
        assert_eq!(start, expected, "{epochs:?} {checkpointed}");
        assert!(start.is_some() || bench.disk.files == disk.files);
    }
}

#[test]
fn delete_records_moves_through_both_tiers() {
    let mut bench = offloaded();
    for (start, local_start, segments) in [(6, 8, 3), (9, 9, 3), (13, 13, 2)] {
        bench.log.delete_records(bench.now, Offset(start), &mut bench.out).expect("it is in range");
        bench.run();
        assert_eq!(
            (offsets(&bench), bench.log.segment_count()),
            ([start, local_start, END], segments)
        );
        assert_eq!(bench.log.leader_epochs()[0].1, Offset(start));
    }
}

#[test]
fn a_crash_leaves_no_gap_where_uncopied_records_were_deleted() {
    let mut bench = offloaded();
    bench.log.delete_records(bench.now, Offset(16), &mut bench.out).expect("it is in range");
    let mut outcomes = Vec::new();
    bench.at_every_step(|_, disk| {
        outcomes.push(offsets(&Bench::open(disk, config(COPYING), Checkpoints::default())));
    });
    outcomes.dedup();
    assert_eq!(outcomes, [[0, 8, END], [8, 8, END], [12, 12, END], [16, 16, END]]);
}

#[test]
fn a_crash_on_a_full_disk_leaves_no_gap_either() {
    let mut bench = offloaded();
    bench.log.set_needs_space(true);
    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
    bench.log.delete_records(bench.now, Offset(16), &mut bench.out).expect("it is in range");
    let mut outcomes = Vec::new();
    bench.at_every_step(|_, mut disk| {
        disk.failing = None;
        let found = Checkpoints { recovery_point: Offset(16), ..Checkpoints::default() };
        let recovered = Bench::open(disk, config(COPYING), found);
        let [start, ..] = offsets(&recovered);
        assert_eq!(
            recovered.log.leader_epochs()[0],
            (LeaderEpoch(start as i32 / 5), Offset(start))
        );
        outcomes.push(offsets(&recovered));
    });
    outcomes.dedup();
    assert_eq!(outcomes, [[0, 8, END], [8, 8, END], [12, 12, END], [16, 16, END]]);

    // Nothing becomes remote while the file is empty.
    bench.disk.failing = None;
    fill(&mut bench, 21);
    retain(&mut bench, Some(19), 21);
    assert_eq!(offsets(&bench), [16, 16, 21]);
}

#[test]
fn what_an_untiered_log_has_deleted_does_not_pass_for_remote_after_a_crash() {
    let mut bench = Bench::create(LogConfig { may_become_tiered: true, ..config(Tiering::Off) });
    fill(&mut bench, END);
    bench.log.delete_records(bench.now, Offset(8), &mut bench.out).expect("it is in range");
    bench.at_every_step(|_, disk| {
        let [start, local_start, _] =
            offsets(&Bench::open(disk, config(COPYING), Checkpoints::default()));
        assert_eq!(start, local_start);
    });
    assert_eq!(offsets(&bench), [8, 8, END]);
}

#[test]
fn an_untiered_log_frees_a_full_disk_and_keeps_its_epoch_file() {
    let mut bench = Bench::create(LogConfig { may_become_tiered: true, ..config(Tiering::Off) });
    fill(&mut bench, END);
    let before = bench.content(EPOCHS).to_vec();
    bench.log.set_needs_space(true);
    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
    bench.log.delete_records(bench.now, Offset(8), &mut bench.out).expect("it is in range");
    bench.at_every_step(|_, disk| assert_eq!(disk.files[&Bench::path(EPOCHS)], before));
    assert_eq!(bench.log.segment_count(), 3);

    bench.disk.failing = None;
    // The first timer unlinks the segments, and the second repeats the write.
    bench.run_timer();
    bench.run_timer();
    assert_eq!(bench.content(EPOCHS), b"0\n3\n1 8\n2 10\n3 15\n");
}

#[test]
fn emptied_epochs_are_restored_even_if_the_log_is_no_longer_tiered() {
    let Bench { mut disk, log, .. } = filled(COPYING, END);
    disk.files.insert(Bench::path(EPOCHS), Vec::new());
    let found = Checkpoints { recovery_point: Offset(16), ..Checkpoints::default() };
    let bench = Bench::open(disk, config(Tiering::Off), found);
    assert_eq!(bench.log.leader_epochs(), log.leader_epochs());
}

#[test]
fn missing_or_wrong_epochs_are_repaired_before_a_copy() {
    let mut intact = filled(COPYING, END);
    let mut uploads = |bench: &mut Bench, from| {
        let [own, expected] = [bench, &mut intact].map(|bench| {
            let upload = next_segment(bench, from, END).expect("it is closed").upload;
            (upload.description.leader_epochs, content(bench, &upload.leader_epochs))
        });
        assert_eq!(own, expected);
    };
    for epochs in ["0\n0\n", "0\n1\n3 15\n", "0\n2\n0 0\n3 5\n", "0\n3\n1 0\n2 11\n3 15\n"] {
        let mut disk = filled(COPYING, END).close();
        disk.files.insert(Bench::path(EPOCHS), epochs.into());
        let mut bench = Bench::open(disk, config(COPYING), clean());
        assert!(!bench.log.is_first_epoch_certain());
        [0, 4, 8, 12].into_iter().for_each(|from| uploads(&mut bench, from));
        assert_eq!(bench.content(EPOCHS), b"0\n4\n0 0\n1 5\n2 10\n3 15\n", "{epochs:?}");
        assert!(bench.log.is_first_epoch_certain());
    }
}

/// A reopened log with a wrong bit in its first segment.
fn damaged_at(position: usize) -> Bench {
    let mut disk = filled(COPYING, END).close();
    let path = Bench::path("00000000000000000000.log");
    disk.files.get_mut(&path).expect("it exists")[position] ^= 1;
    Bench::open(disk, config(COPYING), clean())
}

#[test]
fn a_damaged_segment_is_copied_with_the_recorded_epochs() {
    // A record; then the offset, the length and the epoch of the second batch.
    for position in [70, 78 + 6, 78 + 9, 78 + 12, 78 + 15] {
        let mut bench = damaged_at(position);
        let segment = next_segment(&mut bench, 0, END).expect("it is closed");
        assert_eq!(segment.upload.description.leader_epochs, [(LeaderEpoch(0), Offset(0))]);
        assert_eq!(bench.log.leader_epochs(), filled(COPYING, END).log.leader_epochs());
        assert!(bench.log.is_first_epoch_certain(), "{position}");
        assert_eq!(next_segment(&mut bench, 4, END).map(|it| it.base), Some(Offset(4)));
    }
}

#[test]
fn a_half_deleted_segment_keeps_the_transactions_that_began_remotely() {
    let mut bench = offloaded();
    start_retention(&mut bench, Some(11), END);
    // The renames become durable in any order.
    bench.out.reverse();
    assert_eq!(crash_at_every_step(&mut bench), [[0, 8, END], [0, 12, END]]);
    assert!(!bench.disk.files.contains_key(&Bench::path("00000000000000000008.snapshot")));
}

#[test]
fn a_truncation_keeps_the_remote_records_unless_it_cuts_into_them() {
    for (offset, expected) in [(13, [0, 8, 13]), (9, [0, 8, 9]), (8, [0, 8, 8]), (7, [0, 0, 0])] {
        let mut bench = Bench::open(offloaded().close(), config(COPYING), clean());
        bench.log.set_highest_remote_offset(Some(Offset(15)));
        bench.log.truncate_to(bench.now, Offset(offset), &mut bench.out, &mut bench.events);
        let ends: Vec<i64> = crash_at_every_step(&mut bench).iter().map(|it| it[2]).collect();
        assert_eq!(ends.iter().min(), Some(&expected[2]), "{ends:?}");
        assert_eq!((offsets(&bench), bench.log.highest_remote_offset()), (expected, None));
        assert_complete(bench);
    }
}

#[test]
fn an_emptied_first_segment_is_another_file() {
    let mut bench = offloaded();
    let upload = next_segment(&mut bench, 8, END).expect("it is closed").upload;
    bench.log.truncate_to(bench.now, Offset(8), &mut bench.out, &mut bench.events);
    bench.run();
    let Part::File(FileSlice { file, .. }) = upload.log else { panic!("it has batches") };
    assert!(file.is_revoked() && !bench.log.has_file(&file));
}

#[test]
fn an_upload_has_the_files_and_epochs_of_a_stable_closed_segment() {
    let mut bench = Bench::open(filled(COPYING, END).close(), config(COPYING), clean());
    assert!(next_segment(&mut bench, 16, END).is_none());
    assert!(next_segment(&mut bench, 9, 11).is_none());
    assert!(
        next_segment(&mut bench, 0, 4).expect("it is stable").upload.transaction_index.is_none()
    );
    let segment = next_segment(&mut bench, 9, 12).expect("it is stable");
    assert_eq!((segment.base, segment.bytes, segment.bytes_after), (Offset(8), 312, 468));
    let (upload, described) = (&segment.upload, &segment.upload.description);
    assert_eq!((described.end_offset, described.max_timestamp_ms), (Offset(11), 111));
    assert_eq!(
        described.leader_epochs,
        [(LeaderEpoch(1), Offset(8)), (LeaderEpoch(2), Offset(10))]
    );
    assert_eq!(content(&bench, &upload.leader_epochs), "0\n3\n0 0\n1 5\n2 10\n");
    let aborted = upload.transaction_index.as_ref().expect("it has a marker");
    assert_eq!(parse_aborted(&content(&bench, aborted), Offset(8)).map(|it| it.len()), Ok(1));
    let files = [
        (&upload.log, "08.log"),
        (&upload.offset_index, "08.index"),
        (&upload.time_index, "08.timeindex"),
        (aborted, "08.txnindex"),
        (&upload.producer_snapshot, "12.snapshot"),
    ];
    for (part, name) in files {
        assert_eq!(content(&bench, part), bench.content(&format!("{:018}{name}", 0)), "{name}");
    }
}

#[test]
fn a_missing_or_damaged_snapshot_is_rebuilt_for_the_upload() {
    let intact = filled(COPYING, END).close();
    let path = |offset: i64| Bench::path(&format!("{offset:020}.snapshot"));
    for (lost, first) in (1..16).flat_map(|lost| [(lost, 1), (lost, 3)]) {
        let mut disk = intact.clone();
        for index in (1..=4).filter(|index| (lost >> (index - 1)) & 1 == 1) {
            disk.files.remove(&path(4 * index));
            disk.files.extend((index == 3).then(|| (path(12), vec![0, 1, 2])));
        }
        let mut bench = Bench::open(disk, config(COPYING), clean());
        for end in (first..=4).map(|index| 4 * index) {
            let upload = next_segment(&mut bench, end - 1, END).expect("it is closed").upload;
            assert_eq!(content(&bench, &upload.producer_snapshot), intact.files[&path(end)]);
        }
    }
}

#[test]
fn a_restart_point_keeps_the_earlier_batches_of_producers() {
    let SnapshotSource::Content(snapshot) = point_at(0, 8).snapshot else { panic!("it is read") };
    let producers = Producers::from_snapshot(Offset(8), &snapshot, 0, 1).expect("it is valid");
    let retry =
        |offset| producers.check(batch_at(offset).header()).map(|it| it.map(|it| it.first_offset));
    assert_eq!([5, 6, 7].map(retry), [5, 6, 7].map(|it| Ok(Some(Offset(it)))));
}

#[test]
fn a_truncation_discards_a_prepared_snapshot() {
    let mut bench = filled(COPYING, 5);
    bench.log.next_segment(bench.now, (Offset(0), Offset(5)), NodeId(1), &mut bench.out);
    bench.run();
    bench.log.truncate_to(bench.now, Offset(0), &mut bench.out, &mut bench.events);
    bench.run();
    for _ in 0..5 {
        bench.append(1, 10, 0).expect("it is open");
        bench.run();
    }
    let upload = next_segment(&mut bench, 0, 5).expect("it is closed").upload;
    assert_eq!(upload.description.end_offset, Offset(3));
    assert_eq!(parse_snapshot(&content(&bench, &upload.producer_snapshot)), Ok(Vec::new()));
}

#[test]
fn a_restart_is_complete_or_absent_after_a_crash() {
    let mut bench = Bench::open(filled(COPYING, 6).close(), config(COPYING), clean());
    bench.log.restart_at(bench.now, point_at(0, 12), &mut bench.out, &mut bench.events);
    assert_eq!(crash_at_every_step(&mut bench), [[0, 0, 6], [0, 0, 4], [0, 0, 0], [0, 12, 12]]);
    assert_eq!(bench.events.last(), Some(&LogEvent::Truncated));
    assert_eq!(bench.log.end_offset(), Offset(12));
    assert_eq!(bench.log.first_unstable_offset(Offset(12)), Some(Offset(10)));
    assert_complete(bench);
}

#[test]
fn a_crash_in_a_full_truncation_makes_no_deleted_record_remote() {
    let mut bench = Bench::open(filled(COPYING, 6).close(), config(COPYING), clean());
    bench.log.truncate_fully_and_start_at(bench.now, Offset(12), &mut bench.out, &mut bench.events);
    let mut states = Vec::new();
    bench.at_every_step(|_, disk| {
        states.push(offsets(&Bench::open(disk, config(COPYING), Checkpoints::default())));
    });
    states.dedup();
    assert_eq!(states, [[0, 0, 6], [0, 0, 4], [0, 0, 0], [12, 12, 12]]);
}

#[test]
fn a_restart_waits_for_space_and_needs_no_checkpoint() {
    for failing in ["write", "truncate"] {
        let mut bench = filled(COPYING, 2);
        bench.disk.failing = Some((failing, IoErrorKind::NoSpace));
        bench.log.restart_at(bench.now, point_at(6, 12), &mut bench.out, &mut bench.events);
        bench.run();
        assert!(bench.log.waits_for_space());
        bench.disk.failing = None;
        bench.run_timer();
        assert_eq!(offsets(&bench), [6, 12, 12]);
        let recovered = Bench::open(bench.disk, config(COPYING), Checkpoints::default());
        assert_eq!(offsets(&recovered), [6, 12, 12]);
    }
}

#[test]
fn a_restart_within_a_segment_keeps_nothing_of_later_records() {
    let mut bench = filled(COPYING, 0);
    bench.log.restart_at(bench.now, point_at(0, 11), &mut bench.out, &mut bench.events);
    bench.run();
    let states =
        producers(&bench.log).into_iter().map(|it| (it.last_offset.0, it.transaction_start));
    assert_eq!(states.collect::<Vec<_>>(), [(3, None), (8, None), (-1, Some(Offset(10)))]);
    assert_eq!(point_at(0, 10).last_epoch(), Some(LeaderEpoch(1)));
}

#[test]
fn an_invalid_restart_point_is_refused() {
    let error = |start, epoch_start, snapshot: &Bytes| {
        let epochs = vec![(LeaderEpoch(0), Offset(epoch_start))];
        RestartPoint::new(Offset(start), Offset(8), epochs, snapshot).err()
    };
    let empty = crate::format_snapshot(Vec::new());
    assert_eq!(error(0, 0, &empty), None);
    assert_eq!(error(8, 0, &empty), Some(BadRestartPoint::EmptyRange));
    assert_eq!(error(-1, 0, &empty), Some(BadRestartPoint::EmptyRange));
    assert_eq!(error(0, 8, &empty), Some(BadRestartPoint::NoEpochs));
    assert!(matches!(error(0, 0, &empty.slice(1..)), Some(BadRestartPoint::Snapshot(_))));
}

#[test]
fn a_future_replica_starts_with_the_state_of_the_remote_records() {
    let mut source = offloaded();
    source.log.rename("source", &mut source.out);
    source.run();
    let (origin, mut out) = (source.log.remote_origin().expect("it is tiered"), Vec::new());
    let log = Log::create_from(harness::params(config(COPYING)), origin, &mut out);
    let mut future = Bench { log, out, ..source };
    assert_eq!(crash_at_every_step(&mut future), [[0, 0, 0], [0, 8, 8]]);
    assert_complete(future);
}

#[test]
fn a_timestamp_in_the_future_does_not_keep_a_copied_segment_on_the_disk() {
    let tiering =
        Tiering::Copying { local_retention_ms: Some(60_000), local_retention_bytes: None };
    let mut bench = Bench::create(config(tiering));
    let ahead = batch(Offset(0), 1, 10, bench.now.wall_ms + 3_000_000);
    bench.log.append(bench.now, &[appended(&ahead)]).expect("it is open");
    fill(&mut bench, END);
    for (passed_ms, local_start) in [(60_000, 0), (1, 8)] {
        bench.now.wall_ms += passed_ms;
        retain(&mut bench, Some(7), END);
        assert_eq!(offsets(&bench), [0, local_start, END]);
    }
}
