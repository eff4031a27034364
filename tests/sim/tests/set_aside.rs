//! A replica keeps the committed records that an unclean election makes it truncate.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::Duration;
use bytes::Bytes;
use io_api::FileEffect;
use records::Batches;
use sim::fault::Fault;
use sim::node::FIRST_DIRECTORY;
use sim::scripted::{Cluster, Configs, Entity};
use sim_driver::{Crash, DirectoryFault, Disk};
use telemetry::NodeReport;

use crate::deletions::{delete_topic, deleted};

/// The first leader. Only odd nodes publish reports.
const OLD: usize = 1;
const NEW: usize = 0;
const LOST: [i64; 3] = [1, 2, 3];

/// The old leader is stopped. Only it has the end of its first segment, and the second one.
fn diverged(configs: Configs<'_>) -> Cluster {
    diverged_after(configs, |it| it.stop(OLD))
}

fn diverged_after(configs: Configs<'_>, end: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::with_brokers(2, configs);
    let topic = [("unclean.leader.election.enable", "true"), ("internal.segment.bytes", "200")];
    cluster.create_topic("t", &[OLD, NEW], &topic);
    cluster.write("t", ("replicated", None));
    cluster.stop(NEW);
    assert_eq!(LOST.map(|_| cluster.write("t", ("lost", None))), LOST);
    end(&mut cluster);
    cluster.start(NEW);
    cluster.wait_until("it leads", |it| it.partition("t", 0).leader.0 == NEW as i32 + 1);
    cluster.run_ms(100);
    cluster.write("t", ("new", None));
    cluster
}

fn rejoin(cluster: &mut Cluster) {
    cluster.start(OLD);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
}

fn is_set_aside(path: &Path) -> bool {
    path.extension() == Some("set-aside".as_ref())
}

fn files(cluster: &mut Cluster) -> Vec<PathBuf> {
    cluster.world().disk(OLD).files().into_iter().filter(|it| is_set_aside(it)).collect()
}

fn durable_offsets(disk: &Disk) -> Vec<i64> {
    offsets_in(disk, "set-aside")
}

fn offsets_in(disk: &Disk, extension: &str) -> Vec<i64> {
    let files =
        disk.durable_files().into_iter().filter(|it| it.0.extension() == Some(extension.as_ref()));
    let batches =
        files.flat_map(|(_, it)| Batches::new(Bytes::copy_from_slice(it)).map_while(Result::ok));
    let intact = batches.filter(|batch| batch.check_crc().is_ok());
    BTreeSet::from_iter(intact.map(|it| it.header().base_offset.0)).into_iter().collect()
}

/// The reported files and bytes.
fn metrics(cluster: &mut Cluster) -> (u64, u64) {
    cluster.run_ms(1_100);
    let node = NodeReport::new(cluster.world().reports(OLD));
    let (_, work) = node.log_dirs().next().expect("it has a log directory");
    (work.set_aside_files, work.set_aside_bytes)
}

#[test]
fn a_power_loss_at_any_step_of_the_truncation_loses_no_committed_record() {
    for step in 0.. {
        let (mut cluster, mut changes) = (diverged(&[]), 0);
        cluster.runner.restart_after_crash = Some(Duration::from_millis(10));
        let (crashes, has_crashed) = std::sync::mpsc::channel();
        cluster.world().observe_changes(OLD, move |disk, effect| {
            let counts = match effect {
                FileEffect::Write { file, .. }
                    if file.path().ends_with("00000000000000000001.log") =>
                {
                    let path = Path::new(FIRST_DIRECTORY).join("replication-offset-checkpoint");
                    let checkpoint = String::from_utf8_lossy(disk.peek(&path)?);
                    assert!(changes > step || checkpoint.contains("t 0 1\n"), "{checkpoint}");
                    false
                }
                FileEffect::Rename { to, .. } => is_set_aside(to),
                FileEffect::Write { file, .. } => is_set_aside(&file.path()),
                FileEffect::Truncate { length, .. } => *length > 0,
                effect => matches!(effect, FileEffect::SyncDirectory { .. }),
            };
            changes += u32::from(counts);
            (counts && changes == step + 1 && crashes.send(()).is_ok()).then_some(Crash::PowerLoss)
        });
        rejoin(&mut cluster);
        assert_eq!(durable_offsets(cluster.world().disk(OLD)), LOST, "step {step}");
        if has_crashed.try_recv().is_err() {
            break;
        }
    }
}

#[test]
fn records_above_the_checkpoint_of_a_crashed_replica_are_kept_without_an_alert() {
    for (limit, expected) in [("1000", &LOST[..]), ("100", &[])] {
        let configs = [
            ("replica.high.watermark.checkpoint.interval.ms", "600000"),
            ("corelane.set.aside.bytes", limit),
        ];
        let mut cluster = diverged_after(&configs, |it| it.runner.crash(OLD, Crash::Kill).unwrap());
        rejoin(&mut cluster);
        assert_eq!(offsets_in(cluster.world().disk(OLD), "unconfirmed"), expected);
        let (files, bytes) = metrics(&mut cluster);
        assert_eq!((files, bytes == 0), (0, expected.is_empty()));
    }
}

#[test]
fn a_shutdown_during_the_truncation_is_clean() {
    for delay_ms in 0..8 {
        let mut cluster = diverged(&[]);
        cluster.start(OLD);
        cluster.time_until(60_000, 1, |it| !files(it).is_empty()).expect("it truncates");
        cluster.run_ms(delay_ms);
        cluster.stop(OLD);
        let disk = cluster.world().disk(OLD);
        assert!(disk.peek(&Path::new(FIRST_DIRECTORY).join(".kafka_cleanshutdown")).is_some());
        assert_eq!(durable_offsets(disk), LOST);
    }
}

// Tests configs (broker): corelane.set.aside.bytes
#[test]
fn the_files_are_reported_through_a_restart_until_they_are_removed() {
    for (limit, kept) in [("1000", &LOST[..]), ("150", &LOST[1..]), ("0", &[])] {
        let mut cluster = diverged(&[("corelane.set.aside.bytes", limit)]);
        for _ in 0..2 {
            rejoin(&mut cluster);
            assert_eq!(durable_offsets(cluster.world().disk(OLD)), kept);
            assert_eq!(metrics(&mut cluster), (2, 72 * kept.len() as u64));
            cluster.stop(OLD);
        }
        rejoin(&mut cluster);
        files(&mut cluster).iter().for_each(|file| cluster.world().disk(OLD).uninstall(file));
        cluster.wait_until("the alert ends", |it| metrics(it) == (0, 0));
    }
}

// Tests configs (broker): corelane.set.aside.retention.ms
#[test]
fn the_files_expire_on_time_whatever_the_wall_clock_says() {
    let mut cluster = diverged(&[("corelane.set.aside.retention.ms", "30000")]);
    rejoin(&mut cluster);
    cluster.world().set_wall_clock(OLD, 86_400_000);
    let elapsed_ms = cluster.wait_until("they expire", |it| files(it).is_empty());
    assert!((29_000..45_000).contains(&elapsed_ms), "{elapsed_ms}");
}

#[test]
fn a_restart_does_not_reset_the_age_of_the_files() {
    let mut cluster = diverged(&[("corelane.set.aside.retention.ms", "40000")]);
    rejoin(&mut cluster);
    let truncated_at = cluster.now();
    cluster.run_ms(25_000);
    cluster.stop(OLD);
    rejoin(&mut cluster);
    cluster.wait_until("they expire", |it| files(it).is_empty());
    let elapsed_ms = cluster.ms_since(truncated_at);
    assert!((38_000..55_000).contains(&elapsed_ms), "{elapsed_ms}");
}

#[test]
fn the_files_go_with_their_topic_even_if_its_name_is_used_again() {
    for (restarts_before, restarts_after) in [(false, false), (false, true), (true, false)] {
        let mut cluster = diverged(&[]);
        cluster.alter(Entity::Topic("t"), &[("file.delete.delay.ms", "20000")]);
        rejoin(&mut cluster);
        if restarts_before {
            cluster.stop(OLD);
            rejoin(&mut cluster);
        }
        let count = files(&mut cluster).len();
        delete_topic(&mut cluster, NEW, "t");
        let deleted_at = cluster.now();
        cluster.create_topic("t", &[OLD, NEW], &[]);
        if restarts_after {
            cluster.stop(OLD);
            rejoin(&mut cluster);
        }
        cluster.run_ms(19_000 - cluster.ms_since(deleted_at));
        assert_eq!((files(&mut cluster).len(), deleted(&mut cluster, OLD)), (0, count + 1));
        cluster.run_ms(3_000);
        assert_eq!((deleted(&mut cluster, OLD), metrics(&mut cluster)), (0, (0, 0)));
    }
}

#[test]
fn a_full_directory_gives_up_the_records_that_its_reserve_does_not_shelter() {
    for (reserve, kept_bytes) in [("1000", 0), ("2000", 72), ("4000", 216)] {
        let mut cluster = diverged(&[("corelane.log.dir.reserve.bytes", reserve)]);
        rejoin(&mut cluster);
        let full = Fault::Directory(OLD, FIRST_DIRECTORY, Some(DirectoryFault::Full));
        cluster.runner.inject(full).expect("no node fails");
        cluster.run_ms(2_000);
        assert_eq!(set_aside_bytes(&mut cluster), kept_bytes, "{reserve}");
    }
}

fn set_aside_bytes(cluster: &mut Cluster) -> usize {
    let files = files(cluster);
    let disk = cluster.world().disk(OLD);
    files.iter().filter_map(|file| disk.peek(file)).map(<[u8]>::len).sum()
}

/// Leaves this percentage of the disk free. A disk this small has a margin of 12.5%.
fn leave_free(cluster: &mut Cluster, percent: u64) {
    let disk = cluster.world().disk(OLD);
    // Beside this file, the growth of the metadata log is negligible.
    disk.install(Path::new("/filler"), &vec![0; 1 << 20]);
    disk.set_capacity_bytes(disk.used_bytes() * 100 / (100 - percent));
    cluster.run_ms(2_000);
}

#[test]
fn a_possible_last_copy_stays_until_half_of_the_margin_is_used() {
    let mut cluster = diverged(&[("corelane.log.dir.reserve.bytes", "0")]);
    rejoin(&mut cluster);
    leave_free(&mut cluster, 9);
    assert_eq!(durable_offsets(cluster.world().disk(OLD)), LOST);
    leave_free(&mut cluster, 5);
    assert!(set_aside_bytes(&mut cluster) < 216);
    assert_eq!(metrics(&mut cluster).0, 2, "the alert stays");
}

#[test]
fn records_that_a_replica_has_fetched_again_are_given_up_first() {
    for (replicas, is_kept) in [(&[OLD][..], true), (&[OLD, NEW], false)] {
        let mut cluster = Cluster::with_brokers(2, &[("corelane.log.dir.reserve.bytes", "0")]);
        cluster.create_topic("t", replicas, &[]);
        (0..7).for_each(|_| _ = cluster.write("t", ("lost", None)));
        cluster.stop(OLD);
        let active = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
        cluster.world().disk(OLD).flip_bit(&active, 72 + 68);
        cluster.world().disk(OLD).uninstall(&active.with_extension("index"));
        cluster.start(OLD);
        cluster.wait_until("it is set aside", |it| set_aside_bytes(it) == 6 * 72);
        cluster
            .wait_until("all are in sync", |it| it.partition("t", 0).isr.len() == replicas.len());
        leave_free(&mut cluster, 15);
        assert_eq!(set_aside_bytes(&mut cluster), 6 * 72);
        leave_free(&mut cluster, 10);
        assert_eq!(set_aside_bytes(&mut cluster) > 0, is_kept, "{replicas:?}");
    }
}

#[test]
fn recovery_keeps_the_records_that_follow_a_corrupt_batch() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[OLD], &[("internal.segment.bytes", "250")]);
    (0..7).for_each(|_| _ = cluster.write("t", ("lost", None)));
    cluster.stop(OLD);
    let first = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
    cluster.world().disk(OLD).flip_bit(&first, 72 + 68);
    cluster.world().disk(OLD).uninstall(&first.with_extension("index"));
    cluster.start(OLD);
    cluster.wait_until("it reports the files", |it| metrics(it) == (1, 2 * 72));
    assert_eq!(durable_offsets(cluster.world().disk(OLD)), [2]);
    // As in Kafka, the later segments stay in the log.
    cluster.wait_until("it leads", |it| it.fetch("t", 0).error_code == protocol::ErrorCode::NONE);
    for offset in [0, 3, 6] {
        let first = &sim::scripted::batches(&cluster.fetch("t", offset))[0];
        assert_eq!(first.header().base_offset.0, offset);
    }
}

#[test]
fn a_power_loss_cannot_bring_back_what_recovery_has_truncated() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[OLD], &[("flush.messages", "1")]);
    (0..3).for_each(|_| _ = cluster.write("t", ("lost", None)));
    cluster.kill(OLD);
    let segment = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
    cluster.world().disk(OLD).flip_bit(&segment, 68);
    cluster.start(OLD);
    cluster.wait_until("it is truncated", |it| it.files(OLD, "t-0", ".log")[0].1 == 0);
    cluster.run_ms(1_000);
    let durable = cluster.world().disk(OLD).durable_files();
    assert_eq!(durable.iter().find(|(path, _)| *path == segment).map(|it| it.1.len()), Some(0));
}
