//! Recovery and truncation from a segment checkpoint, compared with a scan of the whole log.

use std::path::Path;

use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Random};
use bytes::Bytes;
use io_api::{FileEffect, IoErrorKind, Tuning};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use super::harness::{Bench, Disk, appended, as_read_by_kafka, clean, kafka_log};
use crate::{Case, CheckpointName, Checkpoints, LogConfig, LogEvent, LogState, SegmentCheckpoint};

const SEGMENT: &str = "00000000000000000000.log";

fn name_of(path: &Path) -> Option<CheckpointName> {
    CheckpointName::parse(path.file_name()?.to_str()?)
}

fn offsets(disk: &Disk) -> Vec<i64> {
    disk.files.keys().filter_map(|path| Some(name_of(path)?.offset.0)).collect()
}

fn without_checkpoints(mut disk: Disk) -> Disk {
    disk.files.retain(|path, _| name_of(path).is_none());
    disk
}

fn checkpoint(bench: &mut Bench, high_watermark: i64) {
    bench.log.write_checkpoint(Offset(high_watermark), &mut bench.out);
    bench.run();
}

/// Appends batches of one record and 5 KB, from one producer.
fn fill(bench: &mut Bench, end: i64, epoch: i32) {
    for offset in bench.log.end_offset().0..end {
        let mut builder = BatchBuilder::new(Offset(offset), Compression::None)
            .leader_epoch(LeaderEpoch(epoch))
            .producer(ProducerId(1), ProducerEpoch(0), offset as i32);
        let (timestamp, value) = (bench.now.wall_ms + offset, Some(&[7; 5_000][..]));
        builder.append(&NewRecord { timestamp, value, ..NewRecord::default() });
        bench.log.append(bench.now, &[appended(&builder.build())]).unwrap();
        bench.run();
    }
}

/// A log of 1.5 MB that ends at offset 306, with checkpoints at 300 and 304.
fn checkpointed(config: LogConfig) -> Bench {
    let mut bench = Bench::create(config);
    for end in [100, 300, 304] {
        fill(&mut bench, end, 1);
        checkpoint(&mut bench, end);
    }
    fill(&mut bench, 306, 1);
    assert_eq!(offsets(&bench.disk), [300, 304]);
    bench
}

fn recover(disk: Disk) -> Bench {
    Bench::open(Disk { bytes_read: 0, ..disk }, LogConfig::default(), Checkpoints::default())
}

fn truncate(bench: &mut Bench, offset: i64) {
    bench.log.truncate_to(bench.now, Offset(offset), &mut bench.out, &mut bench.events);
}

/// Recovers the log with and without its checkpoints, and compares the state and the files.
fn assert_equals_full_scan(disk: &Disk, config: &LogConfig, batches: &[Batch]) {
    let [resumed, scanned] = [disk.clone(), without_checkpoints(disk.clone())].map(|disk| {
        let mut bench = Bench::open(disk, config.clone(), Checkpoints::default());
        let LogEvent::Opened(cases) = bench.events[0] else { panic!() };
        let end_offset = bench.log.end_offset();
        assert!(!cases.contains(Case::CheckpointMismatch));
        // The batches from before a restart are remembered only for some minutes, and a scan
        // cannot know when the restarts were.
        for _ in 0..2 {
            bench.log.expire_producers(bench.now, None, &mut 1_000_000);
            bench.now.wall_ms += 300_000;
        }
        let retries =
            Vec::from_iter(batches.iter().map(|it| bench.log.check_producer(it.header())));
        let stable = Vec::from_iter(
            (bench.log.recovery_point().0..=end_offset.0)
                .map(|it| bench.log.first_unstable_offset(Offset(it))),
        );
        (end_offset, retries, stable, as_read_by_kafka(without_checkpoints(bench.close())).files)
    });
    assert_eq!((resumed.0, &resumed.1, &resumed.2), (scanned.0, &scanned.1, &scanned.2));
    for (path, content) in &scanned.3 {
        assert!(resumed.3.get(path) == Some(content), "{path:?}");
    }
}

#[test]
fn a_kill_after_any_effect_leaves_what_a_full_scan_finds() {
    let batches = kafka_log("producers-0").batches();
    for seed in 0..6 {
        let mut random = Random::new(seed);
        let config = LogConfig {
            index_interval_bytes: [0, 300][seed as usize % 2],
            segment_index_bytes: [1 << 20, 1 << 20, 200][seed as usize % 3],
            tuning: Tuning::random(&mut random),
            ..LogConfig::default()
        };
        let mut bench = Bench::create(config.clone());
        let mut written = 0;
        for (index, batch) in batches.iter().enumerate() {
            bench.log.append_copied(bench.now, &[crate::AppendBatch::copied(batch)]).unwrap();
            if random.chance(15) {
                bench.log.write_checkpoint(bench.log.written_end_offset(), &mut bench.out);
                bench.at_every_step(|_, it| assert_equals_full_scan(&it, &config, &batches));
                written += usize::from(bench.log.unverified_bytes() == 0);
            } else if index % 2 == 0 {
                bench.run();
            }
        }
        assert!(written > 2, "seed {seed}");
    }
}

#[test]
fn recovery_reads_only_the_end_also_after_a_clean_restart_or_a_roll() {
    let steps: [fn(Bench) -> Bench; 4] = [
        |it| it,
        |it| recover(it.disk),
        |it| Bench::open(it.close(), LogConfig::default(), clean()),
        |mut it| {
            it.log.set_config(LogConfig { segment_bytes: 10_000, ..LogConfig::default() });
            fill(&mut it, 307, 1);
            it
        },
    ];
    for (index, step) in steps.into_iter().enumerate() {
        let bench = step(checkpointed(LogConfig::default()));
        assert!(bench.log.unverified_bytes() < 11_000, "{index}");
        assert_equals_full_scan(&bench.disk, &LogConfig::default(), &bench.disk.clone().batches());
        let read = recover(bench.disk).disk.bytes_read;
        assert!(read < 25_000, "{index}: {read}");
    }
}

#[test]
fn a_truncation_removes_later_checkpoints_first_and_resumes_from_an_earlier_one() {
    for (offset, kept) in
        [(305, &[300, 304][..]), (304, &[300, 304]), (303, &[300]), (9, &[]), (0, &[])]
    {
        let mut bench = checkpointed(LogConfig::default());
        let mut scanned = recover(without_checkpoints(bench.disk.clone()));
        let whole = bench.content(SEGMENT).to_vec();
        bench.disk.performed.clear();
        truncate(&mut bench, offset);
        bench.at_every_step(|_, disk| {
            if disk.files.get(&Bench::path(SEGMENT)) != Some(&whole) {
                assert_eq!(offsets(&disk), kept);
                assert!(kept.len() == 2 || disk.count("sync directory") > 0);
            }
        });
        assert!(bench.disk.bytes_read < 50_000, "{offset}: {}", bench.disk.bytes_read);
        truncate(&mut scanned, offset);
        scanned.run();
        let [resumed, scanned] = [bench, scanned].map(|it| {
            let mut files = it.close().files;
            files.retain(|path, _| path.extension() != Some("deleted".as_ref()));
            files
        });
        assert!(resumed == scanned, "{offset}");
    }
}

#[test]
fn a_truncation_waits_until_a_full_disk_removes_the_checkpoint() {
    let mut bench = checkpointed(LogConfig::default());
    bench.disk.failing = Some(("names", IoErrorKind::NoSpace));
    truncate(&mut bench, 302);
    bench.run();
    assert_eq!(bench.disk.clone().batches().len(), 306);
    bench.disk.failing = None;
    bench.run_timer();
    assert_eq!((bench.log.end_offset(), offsets(&bench.disk)), (Offset(302), vec![300]));
}

#[test]
fn the_segment_is_written_back_before_its_sync() {
    let mut bench = checkpointed(LogConfig::default());
    bench.log.write_checkpoint(Offset(306), &mut bench.out);
    assert!(bench.log.is_writing_back());
    assert!(!bench.out.iter().any(|it| matches!(it, FileEffect::Sync { .. })));
    bench.run();
    assert_eq!(offsets(&bench.disk), [304, 306]);
}

#[test]
fn a_committed_checkpoint_stays_until_a_later_one_is_committed() {
    let mut bench = checkpointed(LogConfig::default());
    for (end, high_watermark, expected) in [(307, 303, [300, 307]), (308, 307, [307, 308])] {
        fill(&mut bench, end, 1);
        checkpoint(&mut bench, high_watermark);
        assert_eq!(offsets(&bench.disk), expected);
    }
}

#[test]
fn a_checkpoint_beside_other_files_is_removed_unused() {
    let changes: [fn(&mut Disk); 5] = [
        |it| it.files.get_mut(&Bench::path(SEGMENT)).unwrap().truncate(1_000_000),
        |it| _ = it.files.remove(&Bench::path("00000000000000000000.index")),
        |it| it.files.get_mut(&Bench::path("00000000000000000000.timeindex")).unwrap().clear(),
        |it| _ = it.files.remove(&Bench::path("leader-epoch-checkpoint")),
        // Batches of the same sizes and offsets, from another leader.
        |it| {
            let mut other = Bench::create(LogConfig::default());
            fill(&mut other, 306, 2);
            it.files.insert(Bench::path(SEGMENT), other.content(SEGMENT).to_vec());
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut disk = checkpointed(LogConfig::default()).disk;
        change(&mut disk);
        let scanned = recover(without_checkpoints(disk.clone())).close();
        assert!(recover(disk).close().files == scanned.files, "{index}");
    }
}

#[test]
fn a_clean_start_without_the_time_index_removes_the_checkpoints() {
    let mut disk = checkpointed(LogConfig::default()).close();
    disk.files.remove(&Bench::path("00000000000000000000.timeindex"));
    assert!(offsets(&Bench::open(disk, LogConfig::default(), clean()).disk).is_empty());
}

#[test]
fn no_checkpoint_follows_a_failed_sync_or_a_refused_write() {
    for (failing, state) in [
        (("sync", IoErrorKind::Other), LogState::Failed),
        (("write", IoErrorKind::NoSpace), LogState::Open),
    ] {
        let mut bench = checkpointed(LogConfig::default());
        bench.append(1, 10, 0).unwrap();
        bench.disk.failing = Some(failing);
        checkpoint(&mut bench, 306);
        assert_eq!((bench.log.state(), offsets(&bench.disk)), (state, vec![304]));
        assert!(!bench.log.is_checkpointing());
    }
}

#[test]
fn a_segment_is_compacted_only_after_its_checkpoints_are_gone() {
    let config = LogConfig { segment_bytes: 1_560_000, ..LogConfig::default() };
    let mut bench = checkpointed(config.clone());
    fill(&mut bench, 310, 1);
    bench.now.wall_ms += 1_000;
    bench.log.set_config(LogConfig { compact: true, ..config });
    assert!(bench.log.cleanable(bench.now, Offset(310), &mut bench.out).is_none());
    bench.run();
    assert!(offsets(&bench.disk).is_empty());
    assert!(bench.log.cleanable(bench.now, Offset(310), &mut bench.out).is_some());
}

#[test]
fn every_changed_bit_and_every_prefix_of_a_file_is_rejected() {
    let disk = checkpointed(LogConfig::default()).disk;
    let (_, content) = disk.files.iter().find(|(path, _)| name_of(path).is_some()).unwrap();
    assert!(SegmentCheckpoint::parse(&content.clone().into()).is_ok());
    for at in 0..content.len() {
        let mut changed = content.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(SegmentCheckpoint::parse(&changed.into()).is_err());
        assert!(SegmentCheckpoint::parse(&Bytes::copy_from_slice(&content[..at])).is_err());
    }
}
