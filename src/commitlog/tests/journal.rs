//! A log with a journal, and the replay by its log directory.

use std::path::{Path, PathBuf};

use base::Offset;
use io_api::{IoErrorKind, Tuning};

use super::harness::{Bench, Disk};
use crate::{Checkpoints, Directory, DirectoryEvent, Journal, LogConfig, MarkerId, SyncNeed};

const SEGMENT: &str = "00000000000000000000.log";
const JOURNAL: &str = "data/.journal.0";

/// A log whose first batch is synced in its segment, and whose other two are in the journal.
fn journaled() -> (Bench, Journal) {
    let mut bench = Bench::create(LogConfig { segment_bytes: 100_000, ..LogConfig::default() });
    let mut journal = Journal::new(Path::new("data"), 1 << 20);
    assert_eq!(write(&mut bench, 10), Some(SyncNeed::Segment));
    bench.log.sync_segment(&mut bench.out);
    bench.log.join_journal(MarkerId(9), &mut bench.out);
    bench.run();
    for _ in 0..2 {
        assert_eq!(write(&mut bench, 10), Some(SyncNeed::Entry));
        commit(&mut bench, &mut journal);
    }
    (bench, journal)
}

fn write(bench: &mut Bench, bytes: usize) -> Option<SyncNeed> {
    bench.append(1, bytes, 0).unwrap();
    bench.log.request_group_commit(&mut bench.out);
    bench.run();
    bench.log.sync_need()
}

fn commit(bench: &mut Bench, journal: &mut Journal) {
    let mut block = journal.new_block();
    let entry = bench.log.add_to_journal(&mut block).unwrap();
    assert!(journal.add(block));
    let mut next = journal.write();
    while let Some((step, outcome)) = next.and_then(|effect| bench.disk.perform(effect)) {
        next = journal.on_done(step, outcome.done()).unwrap();
    }
    assert!(bench.log.flushed_end_offset() < bench.log.end_offset());
    bench.log.on_journaled(entry, &mut bench.out, &mut bench.events);
    assert_eq!(bench.log.flushed_end_offset(), bench.log.end_offset());
}

/// Like [`load`], without the event of the opening.
fn replay(disk: Disk) -> (Disk, Vec<DirectoryEvent>) {
    let (disk, mut events) = load(disk);
    (disk, events.split_off(1))
}

/// Loads the log directory. A failure that is set on the disk ends when it has been reported.
fn load(mut disk: Disk) -> (Disk, Vec<DirectoryEvent>) {
    let (mut out, mut events) = (Vec::new(), Vec::new());
    let mut directory = Directory::open(PathBuf::from("data"), Tuning::DEFAULT, &mut out);
    for pass in 0..3 {
        while let Some((step, outcome)) = out.pop().and_then(|effect| disk.perform(effect)) {
            directory.on_file(step, outcome, &mut out, &mut events);
        }
        if pass == 0 {
            directory.prepare(Vec::new(), &mut out);
        } else {
            disk.failing = None;
            directory.retry_preparation(&mut out);
        }
    }
    assert!(directory.is_idle());
    (disk, events)
}

/// The disk after a power loss that has kept only the first batch.
fn after_power_loss(bench: &Bench) -> Disk {
    let mut disk = bench.disk.clone();
    disk.files.get_mut(&Bench::path(SEGMENT)).unwrap().truncate(bench.content(SEGMENT).len() / 3);
    disk
}

#[test]
fn a_replay_restores_a_short_torn_or_missing_segment() {
    let (bench, _) = journaled();
    let (path, whole) = (Bench::path(SEGMENT), bench.content(SEGMENT));
    let [short, mut torn, mut missing] = [(); 3].map(|()| after_power_loss(&bench));
    torn.files.get_mut(&path).unwrap().resize(whole.len(), 0xff);
    missing.files.remove(&path);
    for (disk, from) in [(short, 0), (torn, 0), (missing, whole.len() / 3)] {
        let (disk, events) = replay(disk);
        assert_eq!(disk.files[&path][from..], whole[from..]);
        assert!(events.is_empty() && !disk.files.contains_key(Path::new(JOURNAL)));
    }
}

#[test]
fn a_replay_writes_only_the_bytes_after_a_checkpoint_even_if_that_is_torn() {
    let (mut bench, mut journal) = journaled();
    bench.log.write_checkpoint(Offset(3), &mut bench.out);
    bench.run();
    let (path, durable_to) = (Bench::path(SEGMENT), bench.content(SEGMENT).len());
    let (disk, _) = replay(bench.disk.clone());
    assert_eq!(disk.count("write"), bench.disk.count("write"));
    assert_eq!(write(&mut bench, 10), Some(SyncNeed::Entry));
    commit(&mut bench, &mut journal);
    let mut disk = bench.disk.clone();
    disk.files.get_mut(&Bench::path(&checkpoint_name(3, durable_to))).unwrap().clear();
    // A rewrite of these bytes would change them.
    disk.files.insert(path.clone(), vec![0xff; durable_to]);
    let expected = [&vec![0xff; durable_to], &bench.content(SEGMENT)[durable_to..]].concat();
    assert_eq!(replay(disk).0.files[&path], expected);
}

fn checkpoint_name(offset: i64, position: usize) -> String {
    format!("{offset:020}.checkpoint-{position}.deleted")
}

#[test]
fn the_entries_that_follow_a_truncation_below_a_checkpoint_are_replayed() {
    let (mut bench, mut journal) = journaled();
    bench.log.write_checkpoint(Offset(3), &mut bench.out);
    bench.run();
    bench.log.truncate_to(bench.now, Offset(0), &mut bench.out, &mut bench.events);
    bench.run();
    write(&mut bench, 10);
    bench.log.sync_segment(&mut bench.out);
    bench.log.join_journal(MarkerId(10), &mut bench.out);
    bench.run();
    let synced = bench.content(SEGMENT).len();
    assert_eq!(write(&mut bench, 1_000), Some(SyncNeed::Entry));
    commit(&mut bench, &mut journal);
    let mut disk = bench.disk.clone();
    disk.files.get_mut(&Bench::path(SEGMENT)).unwrap()[synced..].fill(0);
    assert_eq!(replay(disk).0.files[&Bench::path(SEGMENT)], bench.content(SEGMENT));
}

#[test]
fn the_marker_of_an_earlier_copy_does_not_open_a_sealed_segment_to_the_replay() {
    let (mut bench, _) = journaled();
    let mut disk = bench.disk.clone();
    write(&mut bench, 99_800);
    disk.files.extend(bench.disk.files.clone());
    disk.files.insert(Bench::path(SEGMENT), b"compacted".into());
    assert_eq!(replay(disk).0.files[&Bench::path(SEGMENT)], b"compacted");
}

#[test]
fn of_a_journal_and_a_clean_shutdown_marker_the_newer_one_counts() {
    for (newest, is_clean) in
        [(None, true), (Some(".kafka_cleanshutdown"), true), (Some(".journal.0"), false)]
    {
        let mut disk = Disk { newest, ..after_power_loss(&journaled().0) };
        disk.files.insert("data/.kafka_cleanshutdown".into(), Vec::new());
        let (disk, events) = load(disk);
        let [DirectoryEvent::Opened(found)] = &events[..] else { panic!("{events:?}") };
        assert_eq!(found.clean_shutdown, is_clean, "{newest:?}");
        assert!(!disk.files.contains_key(Path::new(JOURNAL)));
        assert_eq!(disk.batches().len(), if is_clean { 1 } else { 3 }, "{newest:?}");
    }
}

#[test]
fn the_journals_of_all_shards_of_an_earlier_release_are_replayed() {
    let mut disk = after_power_loss(&journaled().0);
    let second = disk.files.get_mut(Path::new(JOURNAL)).unwrap().split_off(4096);
    disk.files.insert("data/.journal.62".into(), second);
    assert_eq!(replay(disk).0.batches().len(), 3);
}

#[test]
fn an_entry_counts_only_if_the_one_before_it_is_durable() {
    for (lost, durable_end, need) in [(0, 5, None), (1, 3, Some(SyncNeed::Segment))] {
        let (mut bench, journal) = journaled();
        let entries = [(); 2].map(|()| {
            assert_eq!(write(&mut bench, 10), Some(SyncNeed::Entry));
            bench.log.add_to_journal(&mut journal.new_block()).unwrap()
        });
        assert_eq!(bench.log.sync_need(), None);
        for entry in &entries[lost..] {
            bench.log.on_journaled(*entry, &mut bench.out, &mut bench.events);
        }
        assert_eq!((bench.log.flushed_end_offset().0, bench.log.sync_need()), (durable_end, need));
    }
}

#[test]
fn copies_of_a_log_do_not_take_its_entries() {
    let mut disk = after_power_loss(&journaled().0);
    for (path, content) in disk.files.clone() {
        for copy in ["a-1", "t-0-20261231"] {
            disk.files.insert(path.to_str().unwrap().replace("t-0", copy).into(), content.clone());
        }
    }
    assert_eq!(replay(disk).0.batches().len(), 3 * 3);
}

#[test]
fn a_replay_waits_for_space_and_keeps_the_journal_after_a_failed_sync() {
    let disk = after_power_loss(&journaled().0);
    let failing = |kind| Disk { failing: Some((kind, IoErrorKind::NoSpace)), ..disk.clone() };
    let (restored, events) = replay(failing("write"));
    assert!(matches!(events[..], [DirectoryEvent::PreparationRefused]));
    assert_eq!(restored.count("write") - disk.count("write"), 2);
    assert_eq!(restored.batches().len(), 3);
    let (failed, events) = replay(failing("sync"));
    assert!(matches!(events[..], [DirectoryEvent::Failed { .. }]));
    assert!(failed.files.contains_key(Path::new(JOURNAL)));
}

#[test]
fn no_entry_applies_after_the_log_was_truncated_sealed_or_opened_without_a_replay() {
    let cases: [fn(&mut Bench); 5] = [
        |it| it.log.truncate_to(it.now, Offset(1), &mut it.out, &mut it.events),
        |it| it.log.truncate_to(it.now, Offset(0), &mut it.out, &mut it.events),
        |it| _ = write(it, 99_800),
        |it| it.log.close(it.now, &mut it.out, &mut it.events),
        |it| *it = Bench::open(after_power_loss(it), LogConfig::default(), Checkpoints::default()),
    ];
    for (index, change) in cases.into_iter().enumerate() {
        let (mut bench, _) = journaled();
        change(&mut bench);
        bench.run();
        assert_eq!(bench.log.oldest_journal_entry(), None, "case {index}");
        assert_eq!(
            bench.disk.count("write"),
            replay(bench.disk.clone()).0.count("write"),
            "{index}"
        );
    }
}

#[test]
fn a_truncation_waits_until_a_full_disk_removes_the_marker() {
    let (mut bench, _) = journaled();
    bench.disk.failing = Some(("names", IoErrorKind::NoSpace));
    bench.log.truncate_to(bench.now, Offset(1), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!(bench.disk.clone().batches().len(), 3);
    bench.disk.failing = None;
    bench.run_timer();
    assert_eq!(replay(bench.disk).0.batches().len(), 1);
}

#[test]
fn an_entry_is_needed_until_a_sync_that_began_after_its_write() {
    let (mut bench, mut journal) = journaled();
    let mut sync = Vec::new();
    bench.log.sync_segment(&mut sync);
    write(&mut bench, 10);
    let position = journal.head();
    commit(&mut bench, &mut journal);
    assert_eq!(bench.log.oldest_journal_entry(), Some(0));
    bench.out = sync;
    bench.run();
    assert_eq!(bench.log.oldest_journal_entry(), Some(position));
    assert!(!bench.log.is_quiescent());
    bench.log.leave_journal(&mut bench.out);
    bench.run();
    assert!(bench.log.is_quiescent());
}

#[test]
fn a_large_an_unsynced_or_a_refused_write_is_followed_by_a_sync_of_the_segment() {
    let cases: [fn(&mut Bench); 3] = [
        |it| _ = write(it, 70_000),
        |it| _ = it.append(1, 10, 0).unwrap(),
        |it| {
            it.disk.failing = Some(("write", IoErrorKind::NoSpace));
            assert_eq!(write(it, 10), None);
            it.disk.failing = None;
        },
    ];
    for first_write in cases {
        let (mut bench, _) = journaled();
        first_write(&mut bench);
        bench.run();
        assert_eq!(write(&mut bench, 10), Some(SyncNeed::Segment));
        bench.log.sync_segment(&mut bench.out);
        bench.run();
        assert_eq!(write(&mut bench, 10), Some(SyncNeed::Entry));
    }
}
