//! A data directory that a released version wrote opens with nothing lost.
//! `tests/blackbox/fixtures/README.md` describes the fixtures. Each module writes and checks one
//! part.

mod checkpoints;
mod groups;
mod journal;
mod security;
mod tiered;
mod topics;
mod transactions;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Running, free_port, segments};

pub(crate) use self::groups::streams_join;
use crate::acls::fixture::AUTHORIZER;

/// Producer state expires by the timestamps of its records, so these are from the year 2200.
const FUTURE_MS: i64 = 7_258_118_400_000;
/// The first timestamp of the fixtures' other records.
pub(crate) const PAST_MS: i64 = 1_700_000_000_000;
const INT_MAX: &str = "2147483647";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";

/// Nothing in a fixture may expire, however old it is. The transaction coordinator's limits end at
/// 24 days, so its checks are postponed instead.
const NO_EXPIRY: [(&str, &str); 9] = [
    ("offsets.retention.minutes", INT_MAX),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", INT_MAX),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", INT_MAX),
    ("group.consumer.session.timeout.ms", INT_MAX),
    ("group.consumer.max.session.timeout.ms", INT_MAX),
    ("group.share.session.timeout.ms", INT_MAX),
    ("group.share.max.session.timeout.ms", INT_MAX),
    ("group.streams.session.timeout.ms", INT_MAX),
    ("group.streams.max.session.timeout.ms", INT_MAX),
];

const SETTINGS: [(&str, &str); 9] = [
    AUTHORIZER,
    ("super.users", "User:ANONYMOUS"),
    ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,U:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
    ("listener.name.u.scram-sha-256.sasl.jaas.config", security::JAAS),
    ("listener.name.u.scram-sha-512.sasl.jaas.config", security::JAAS),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
];

#[test]
fn format_1_opens_after_a_clean_shutdown() {
    let (mut broker, _) = restore("format-1", &[]);
    broker.start_and_wait();
    topics::check(&mut broker);
}

/// Without the marker and the recovery points, every segment goes through recovery.
#[test]
fn format_1_opens_after_a_crash() {
    let (mut broker, _) = restore("format-1", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]);
    broker.start_and_wait();
    topics::check(&mut broker);
}

#[test]
fn release_486841b_opens_after_a_clean_shutdown() {
    check_all(restore("format-1-486841b", &[]));
}

#[test]
fn release_486841b_opens_after_a_crash() {
    check_all(restore("format-1-486841b", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]));
}

/// That release kept the active segment's transaction index in memory. A kill lost it, even if the
/// recovery point and a producer snapshot were already beyond its entries.
#[test]
fn release_486841b_opens_without_the_active_transaction_index() {
    let (broker, sasl_port) = restore("format-1-486841b", &[CLEAN_SHUTDOWN]);
    let active = segments(&broker.data().join("payments-0")).pop().expect("a segment");
    fs::remove_file(active.with_extension("txnindex")).expect("the fixture has it");
    check_all((broker, sasl_port));
}

#[test]
fn release_80138bd9_opens_after_a_clean_shutdown() {
    check_all(restore("format-1-80138bd9", &[]));
}

#[test]
fn release_80138bd9_opens_after_a_crash() {
    check_all(restore("format-1-80138bd9", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]));
}

#[test]
fn release_0_3_0_opens_after_a_clean_shutdown() {
    check_all(restore("format-2-0.3.0", &[]));
}

#[test]
fn release_0_3_0_opens_after_a_crash() {
    check_all(restore("format-2-0.3.0", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]));
}

#[test]
fn release_0_4_0_opens_after_a_clean_shutdown() {
    check_all(restore("format-3-0.4.0", &[]));
}

#[test]
fn release_0_4_0_opens_after_a_crash() {
    check_all(restore("format-3-0.4.0", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]));
}

#[test]
fn release_0_5_0_opens_after_a_clean_shutdown() {
    check_all(restore("format-4-0.5.0", &[]));
}

#[test]
fn release_0_5_0_opens_after_a_crash() {
    check_all(restore("format-4-0.5.0", &[CLEAN_SHUTDOWN, RECOVERY_POINTS]));
}

#[test]
#[ignore = "writes tests/blackbox/fixtures/new with the binary under test"]
fn write_fixture() {
    let (mut broker, _) = prepare(&[
        // One shard gives out consecutive producer ids.
        ("corelane.shards", "1"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        ("log.cleaner.backoff.ms", "100"),
        ("log.segment.delete.delay.ms", "0"),
        ("metadata.log.max.record.bytes.between.snapshots", "2000"),
        ("metadata.max.idle.interval.ms", "0"),
    ]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    security::write_before_snapshots(&broker);
    topics::write(&broker);
    groups::write(&broker);
    transactions::write(&broker);
    security::write_after_snapshots(&broker);
    broker.stop();
    copy(&broker.data(), &fixture("new"));
}

fn check_all((mut broker, sasl_port): (Broker, u16)) {
    broker.start_and_wait();
    security::check(&broker, sasl_port);
    groups::check(&broker);
    transactions::check_open(&broker);
    transactions::complete(&broker);
    transactions::check_completed(&broker);
    topics::check(&mut broker);
    // The broker has restarted on old and new records together.
    transactions::check_completed(&broker);
}

/// A broker on a copy of a fixture without these files, and the port of its SASL listener.
fn restore(name: &str, without: &[&str]) -> (Broker, u16) {
    let (broker, sasl_port) = prepare(&[]);
    copy(&fixture(name), &broker.data());
    for file in without {
        fs::remove_file(broker.data().join(file)).expect("the fixture has it");
    }
    (broker, sasl_port)
}

fn prepare(settings: &[(&str, &str)]) -> (Broker, u16) {
    let broker = Broker::prepare(&[&NO_EXPIRY, &SETTINGS, settings].concat());
    let port = free_port();
    let listeners = format!("U://127.0.0.1:{port},CONTROLLER://");
    broker.edit_properties(|text| text.replace("CONTROLLER://", &listeners));
    (broker, port)
}

pub(crate) fn fixture(name: &str) -> PathBuf {
    xtask::workspace_root().join("tests/blackbox/fixtures").join(name)
}

pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(!to.exists(), "{} already exists", to.display());
    Running::start(Command::new("cp").arg("-R").arg(from).arg(to)).finish().ok();
}
