//! Recovery from segment checkpoints, on real file systems and after other programs have run.

use std::fs;
use std::process::Command;

use blackbox::{Broker, Program, Target, await_that, has_loop_disks, target};
use faultfs::Unsynced;

use crate::load::checkpointed::{
    RECORD_BYTES, check_records, checkpoints, write, write_checkpointed,
};
use crate::monitoring::{add_admin_listener, get};
use crate::procedures::passes_on;

const SETTINGS: [(&str, &str); 2] =
    [("corelane.segment.checkpoint.interval.ms", "50"), ("broker.session.timeout.ms", "4000")];
const SEGMENT: &str = "t-0/00000000000000000000.log";

/// The bytes that the device of the node's directory has read.
fn bytes_read(broker: &Broker) -> usize {
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("the mounts");
    let mut mounts = mounts.lines().map(|line| Vec::from_iter(line.split(' ')));
    let mount = mounts.rfind(|it| broker.data().starts_with(it[4])).expect("the loop disk");
    let counts = fs::read_to_string(format!("/sys/dev/block/{}/stat", mount[2])).expect("a device");
    512 * counts.split_whitespace().nth(2).and_then(|it| it.parse::<usize>().ok()).expect("sectors")
}

#[test]
fn on_xfs_and_ext4() {
    for file_system in ["xfs", "ext4"].into_iter().filter(|_| target() == Target::Corelane) {
        assert!(passes_on(file_system, "segment_checkpoints::a_restart_reads_only_recent_writes"));
    }
}

#[test]
#[ignore = "on_xfs_and_ext4 runs it"]
fn a_restart_reads_only_recent_writes() {
    assert!(has_loop_disks());
    // The device also counts the background check of the bytes that recovery has skipped.
    let slow_check = ("corelane.cold.read.min.rate", "10000");
    let mut broker = Broker::start(&[SETTINGS[0], SETTINGS[1], slow_check]);
    broker.client().create_topic("t", 1, &[]);
    broker.client().create_topic("synced", 1, &[("flush.messages", "1")]);
    // The second checkpoint shows that the first is durable.
    write_checkpointed(&broker, 0..600);
    write_checkpointed(&broker, 600..610);
    write(&broker, "synced", 0..3);
    write(&broker, "t", 610..612);
    broker.lose_power(Unsynced::Lost);
    let before = bytes_read(&broker);
    broker.start_and_wait();
    let end = broker.client().end_offset("t", 0);
    let read = bytes_read(&broker) - before;
    assert!(end >= 609 && (1..60 * RECORD_BYTES).contains(&read), "end {end}, {read} bytes read");
    write(&broker, "t", end..end + 1);
    assert_eq!(["t", "synced"].map(|it| check_records(&broker, it)), [end + 1, 3]);
}

#[test]
fn without_new_checkpoints_the_metric_counts_what_follows_the_last_one() {
    if target() != Target::Corelane {
        return;
    }
    let mut broker = Broker::start(&SETTINGS);
    broker.client().create_topic("t", 1, &[]);
    write_checkpointed(&broker, 0..20);
    broker.stop();
    let (port, before) = (add_admin_listener(&broker), checkpoints(&broker));
    broker.edit_properties(|it| format!("{it}\n{}=0\n", SETTINGS[0].0));
    broker.start_and_wait();
    write(&broker, "t", 20..100);
    let bytes = fs::metadata(broker.data().join(SEGMENT)).unwrap().len() as i64;
    let unverified = bytes / 100 * (100 - before.iter().max().unwrap());
    let metric =
        format!("corelane_log_dir_unverified_bytes{{path={:?}}} {unverified}\n", broker.data());
    await_that("the metric counts the new records", || {
        get(port, "/metrics").is_some_and(|(_, text)| text.contains(&metric))
    });
    assert_eq!(checkpoints(&broker), before);
}

/// The introduction to the procedures in `docs/recovery.md`.
#[test]
fn a_start_without_the_checkpoints_validates_the_whole_segment() {
    if target() != Target::Corelane {
        return;
    }
    let mut broker = Broker::start(&SETTINGS);
    broker.client().create_topic("t", 1, &[]);
    write_checkpointed(&broker, 0..20);
    broker.stop();
    let mut segment = fs::read(broker.data().join(SEGMENT)).unwrap();
    segment[RECORD_BYTES * 5 / 2] ^= 1;
    fs::write(broker.data().join(SEGMENT), segment).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", "rm .kafka_cleanshutdown */*.checkpoint-*"]).current_dir(broker.data());
    assert!(shell.status().unwrap().success());
    broker.start_and_wait();
    assert_eq!(check_records(&broker, "t"), 2);
}

#[test]
fn kafka_continues_a_killed_node_and_leaves_no_checkpoint() {
    if target() != Target::Corelane {
        return;
    }
    let mut broker = Broker::start(&SETTINGS);
    broker.client().create_topic("t", 1, &[]);
    write_checkpointed(&broker, 0..300);
    write(&broker, "t", 300..301);
    broker.edit_properties(|it| it.replace(SETTINGS[0].0, "#"));
    for (program, end) in [(Target::Kafka, 301), (Target::Corelane, 302)] {
        broker.kill();
        assert_eq!(checkpoints(&broker).is_empty(), end == 302);
        broker.set_program(Program::from(program));
        broker.start_and_wait();
        write(&broker, "t", end..end + 1);
        assert_eq!(check_records(&broker, "t"), end + 1);
    }
}
