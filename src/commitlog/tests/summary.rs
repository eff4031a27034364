//! The summaries that a clean shutdown leaves.

use std::path::Path;

use io_api::Tuning;

use super::*;
use crate::{Directory, DirectoryEvent, DirectoryStep, FoundDirectory};

const FILE: &str = "data/.log-summaries";

fn run(
    directory: &mut Directory,
    disk: &mut Disk,
    mut out: Vec<FileEffect<DirectoryStep>>,
) -> Vec<DirectoryEvent> {
    let mut events = Vec::new();
    while !out.is_empty() {
        let (step, outcome) = disk.perform(out.remove(0)).expect("it has an outcome");
        directory.on_file(step, outcome, &mut out, &mut events);
    }
    events
}

fn open_directory(disk: &mut Disk) -> (Directory, FoundDirectory) {
    let mut out = Vec::new();
    let mut directory = Directory::open("data".into(), Tuning::DEFAULT, &mut out);
    let Some(DirectoryEvent::Opened(found)) = run(&mut directory, disk, out).pop() else {
        panic!("the directory has failed")
    };
    let mut out = Vec::new();
    directory.prepare(Vec::new(), &mut out);
    run(&mut directory, disk, out);
    (directory, *found)
}

fn stop(mut bench: Bench) -> Disk {
    bench.log.close(bench.now, &mut bench.out, &mut bench.events);
    bench.run();
    let logs = vec![(bench.log.partition().clone(), bench.log.summary().expect("it is closed"))];
    let (mut directory, mut out) = (open_directory(&mut bench.disk).0, Vec::new());
    directory.close(1, logs, &mut out);
    let events = run(&mut directory, &mut bench.disk, out);
    assert!(matches!(events[..], [DirectoryEvent::Closed]) && directory.is_idle());
    bench.disk
}

/// Returns the open log, and how many reads it has taken.
fn start(mut disk: Disk) -> (Bench, usize) {
    let (found, mut out) = (open_directory(&mut disk).1, Vec::new());
    assert!(!disk.files.contains_key(Path::new(FILE)));
    let (name, topic_id) = &found.logs[0];
    assert_eq!(*topic_id, Some(Uuid([7; 16])));
    let checkpoints = Checkpoints { topic_id: *topic_id, ..clean() };
    let mut log = Log::open(harness::params(LogConfig::default()), checkpoints, &mut out);
    found.summaries.get(name).into_iter().for_each(|it| log.use_summary(it.clone()));
    disk.performed.clear();
    let bench = Bench::run_new(disk, log, out);
    let reads = bench.disk.count("read");
    (bench, reads)
}

fn without_summaries(mut disk: Disk) -> Disk {
    disk.files.remove(Path::new(FILE)).expect("it was written");
    disk
}

fn state(bench: &Bench) -> String {
    format!("{:#?}", (&bench.log, &bench.disk.files))
}

fn written(batches: i64) -> Bench {
    let mut bench = Bench::create(LogConfig::default());
    for index in 0..batches {
        bench.log.assign_leader_epoch(bench.now, LeaderEpoch(index as i32 / 4), &mut bench.out);
        bench.append(2, 1_500, 100 * index).unwrap();
        bench.run();
    }
    bench
}

#[test]
fn a_log_with_a_summary_reads_only_its_last_batches_and_opens_as_without_one() {
    let kafka = |name| Bench::open(harness::kafka_log(name), LogConfig::default(), clean());
    let logs = [written(0), written(1), written(9), kafka("small-0"), kafka("producers-0")];
    for (index, mut bench) in logs.into_iter().enumerate() {
        // The first round has appended, the second has not, and the third has an unused epoch.
        for round in 0..3 {
            if round == 2 {
                bench.log.assign_leader_epoch(bench.now, LeaderEpoch(99), &mut bench.out);
            }
            let disk = stop(bench);
            let (expected, all_reads) = start(without_summaries(disk.clone()));
            let reads;
            (bench, reads) = start(disk);
            assert_eq!(state(&bench), state(&expected), "log {index}, round {round}");
            let aborted =
                bench.disk.files.keys().filter(|it| it.extension() == Some("txnindex".as_ref()));
            assert!(reads <= 1 + aborted.count() && reads < all_reads, "{index} {round}: {reads}");
        }
    }
}

#[test]
fn any_change_of_a_logs_files_or_of_the_summary_file_voids_the_summary() {
    let changes: [fn(&mut Disk); 6] = [
        |disk| disk.newest = Some("leader-epoch-checkpoint"),
        |disk| _ = disk.files.remove(&Bench::path("00000000000000000018.snapshot")).unwrap(),
        |disk| _ = disk.files.insert(Bench::path("notes"), Vec::new()),
        |disk| disk.files.get_mut(&Bench::path("00000000000000000000.index")).unwrap().truncate(8),
        |disk| *disk.files.get_mut(Path::new(FILE)).unwrap().last_mut().unwrap() ^= 1,
        |disk| _ = disk.files.remove(Path::new("data/.kafka_cleanshutdown")).unwrap(),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut disk = stop(written(9));
        change(&mut disk);
        assert_eq!(start(disk.clone()).1, start(without_summaries(disk)).1, "change {index}");
    }
}

#[test]
fn a_summary_does_not_hide_a_damaged_end() {
    let mut disk = stop(written(9));
    let log = disk.files.get_mut(&Bench::path("00000000000000000000.log")).unwrap();
    let last_batch = log.len() / 9 * 8;
    log[last_batch..].fill(0);
    assert_eq!(start(disk).0.log.end_offset(), Offset(16));
}
