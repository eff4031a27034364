//! Rolls from older Kafka releases and from the previous release to this build and back.

use std::fs;
use std::process::Command;

use blackbox::{Broker, Layout, MixedCluster, Program, Quorum};
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{AlterPartitionReassignmentsRequest, ErrorCode, UpdateFeaturesRequest};

use super::perf_load::PerfLoad;
use super::{corelane, kafka};
use crate::campaign::log_progress;

const KAFKA_3_9: Program = Program::Kafka("3.9.2");
const KAFKA_4_0: Program = Program::Kafka("4.0.2");
const KAFKA_4_1: Program = Program::Kafka("4.1.2");
const KAFKA_4_2: Program = Program::Kafka("4.2.2");
const KAFKA_4_3: Program = Program::Kafka("4.3.2");
pub(crate) const PREVIOUS_RELEASE: &str = "0545ff1d";
const FREQUENT_SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=4096\n";

#[test]
#[ignore = "a campaign"]
fn from_kafka_3_9_static() {
    let layout = Layout { clients: "classic", ..Layout::default() };
    let mut cluster = MixedCluster::start(&layout, |_| KAFKA_3_9);
    let follower = cluster.quorum_leader() % 3 + 1;
    cluster.replace(follower, &corelane());
    assert_ne!(cluster.quorum_leader(), follower, "Kafka is still the active controller");
    forwards_newer_requests(cluster.node(follower));
    roll_and_return(cluster, &KAFKA_3_9);
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_3_9_dynamic() {
    let layout = Layout { quorum: Quorum::Dynamic, clients: "classic", ..Layout::default() };
    roll_and_return(MixedCluster::start(&layout, |_| KAFKA_3_9), &KAFKA_3_9);
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_4_0() {
    let layout = Layout { is_secured: true, ..Layout::default() };
    roll_and_return(MixedCluster::start(&layout, |_| KAFKA_4_0), &KAFKA_4_0);
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_4_1() {
    let layout = Layout { quorum: Quorum::Dynamic, ..Layout::default() };
    roll_and_return(MixedCluster::start(&layout, |_| KAFKA_4_1), &KAFKA_4_1);
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_4_2() {
    let layout = Layout::default();
    roll_and_return(MixedCluster::start(&layout, |_| KAFKA_4_2), &KAFKA_4_2);
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_4_3() {
    let layout = Layout { quorum: Quorum::Dynamic, is_secured: true, ..Layout::default() };
    roll_and_return(MixedCluster::start(&layout, |_| KAFKA_4_3), &KAFKA_4_3);
}

#[test]
#[ignore = "a campaign"]
fn from_previous_release() {
    roll_under_perf_test(&released(PREVIOUS_RELEASE));
}

#[test]
#[ignore = "a campaign"]
fn from_kafka_4_4() {
    roll_under_perf_test(&kafka());
}

fn roll_under_perf_test(old: &Program) {
    let mut cluster = MixedCluster::start(&Layout::default(), |_| old.clone());
    // Only this build then syncs the coordinators' logs and the transactions.
    let client = cluster.node(1).client();
    client.create_replicated_topic("synced", 1, 3, &[("flush.messages", "1")]);
    client.produce("synced", 0, &["value"]);
    let load = PerfLoad::start(&mut cluster);
    roll_both_ways(&mut cluster, old);
    let records = load.finish(&mut cluster);
    log_progress(&format!("kafka-producer-perf-test: {records} records, each once and in order"));
    log_progress(&cluster.finish());
}

fn roll_and_return(mut cluster: MixedCluster, old: &Program) {
    roll_both_ways(&mut cluster, old);
    log_progress(&cluster.finish());
}

/// The old release has written no snapshot yet. On the way back it loads those of this build.
fn roll_both_ways(cluster: &mut MixedCluster, old: &Program) {
    for id in cluster.ids() {
        cluster.node(id).edit_properties(|file| format!("{file}{FREQUENT_SNAPSHOTS}"));
    }
    cluster.request("pauses");
    cluster.roll(&corelane());
    log_progress(&format!("longest pauses from {old:?}: {}", cluster.request("pauses")));
    for id in cluster.ids() {
        assert!(has_snapshot(cluster.node(id)), "node {id} has no snapshot to roll back from");
    }
    cluster.roll(old);
    log_progress(&format!("longest pauses on the way back: {}", cluster.request("pauses")));
}

fn has_snapshot(node: &Broker) -> bool {
    let files = fs::read_dir(node.data().join("__cluster_metadata-0")).expect("a metadata log");
    let mut names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    names.any(|name| name.ends_with(".checkpoint") && !name.starts_with("00000000000000000000"))
}

/// Sends versions that the active controller, Kafka 3.9, lacks.
fn forwards_newer_requests(broker: &Broker) {
    let timeout_ms = 30_000;
    for (allow_replication_factor_change, expected) in
        [(true, ErrorCode::NONE), (false, ErrorCode::UNSUPPORTED_VERSION)]
    {
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms,
            allow_replication_factor_change,
            ..Default::default()
        };
        let response = broker.connection().call_at(1, &request).expect("a response");
        assert_eq!(response.error_code, expected, "{response:?}");
    }
    // Kafka 3.9 does not know this feature.
    let feature = "group.version".into();
    let feature_updates =
        vec![FeatureUpdateKey { feature, max_version_level: 1, ..Default::default() }];
    let request = UpdateFeaturesRequest {
        timeout_ms,
        feature_updates,
        validate_only: true,
        ..Default::default()
    };
    let response = broker.connection().call_at(2, &request).expect("a response");
    assert_eq!(response.error_code, ErrorCode::INVALID_UPDATE_VERSION, "{response:?}");
}

/// A debug build of a release, made from this repository's history on first use.
pub(crate) fn released(commit: &str) -> Program {
    let root = xtask::workspace_root();
    let source = root.join("target/releases").join(commit);
    let binary = source.join("target/debug/corelane");
    if !binary.exists() {
        fs::create_dir_all(&source).expect("creating a directory");
        let script = "git archive $0 | tar -x -C \"$1\" && cd \"$1\" && cargo build --bin corelane";
        let mut build = Command::new("sh");
        build.args(["-c", script, commit]).arg(&source).current_dir(root);
        let status = build.env_remove("CARGO_TARGET_DIR").status().expect("starting sh");
        assert!(status.success(), "building {commit} failed");
    }
    Program::Corelane(binary)
}
