//! A directory that a power loss has left, with acknowledged records that only its journal has.

use std::fs;

use blackbox::{Broker, Target, target};
use faultfs::Unsynced;

use super::{copy, fixture, restore};
use crate::load::{WideTopic, assert_nothing_to_replay, journal_markers};

const PARTITIONS: i32 = 6;
const ROUNDS: i64 = 8;

#[test]
fn format_2_opens_after_a_power_loss() {
    // Kafka does not replay journals.
    if target() == Target::Kafka {
        return;
    }
    let (mut broker, _) = restore("format-2", &[]);
    let mut topic = WideTopic::existing(&broker, PARTITIONS, ROUNDS);
    assert_eq!(topic.incomplete_logs(&broker.data()), PARTITIONS as usize);
    broker.start_and_wait();
    topic.check();
    assert_nothing_to_replay(&broker.data());
    topic.write();
    broker.stop();
    broker.start_and_wait();
    topic.check();
}

/// A copy has the same marker, and these names pass for those of logs.
#[test]
fn copies_of_a_log_do_not_take_its_entries() {
    if target() == Target::Kafka {
        return;
    }
    let (mut broker, _) = restore("format-2", &[]);
    for name in ["copy-0", "wide-0-1"] {
        copy(&broker.data().join("wide-0"), &broker.data().join(name));
    }
    broker.start_and_wait();
    WideTopic::existing(&broker, PARTITIONS, ROUNDS).check();
}

/// Kafka and earlier releases remove the markers, and leave the journal.
#[test]
fn entries_without_a_marker_are_not_replayed() {
    let (mut broker, _) = restore("format-2", &[]);
    for marker in journal_markers(&broker.data()) {
        fs::remove_file(marker).expect("it was listed");
    }
    broker.start_and_wait();
    let ends = broker.client().end_offsets("wide");
    assert!(ends.iter().all(|end| (1..ROUNDS).contains(end)), "{ends:?}");
}

#[test]
#[ignore = "writes tests/blackbox/fixtures/new-journal with the binary under test"]
fn write_journal_fixture() {
    let settings = [("corelane.shards", "1"), ("metadata.max.idle.interval.ms", "0")];
    let mut broker = Broker::on_faultfs(&settings, env!("CARGO_BIN_EXE_faultfs"), 1 << 30);
    let mut topic = WideTopic::create(&broker, PARTITIONS);
    (0..ROUNDS).for_each(|_| topic.write());
    broker.lose_power(Unsynced::Lost);
    assert_eq!(topic.incomplete_logs(&broker.on_disk("data")), PARTITIONS as usize);
    copy(&broker.on_disk("data"), &fixture("new-journal"));
}
