//! Rolls from older releases to this build and back.

use std::fs;
use std::io::Write;
use std::process::Command;

use blackbox::{Broker, Layout, MixedCluster, Program, Quorum, wire};

use super::corelane;
use crate::campaign::say;

const KAFKA_3_9: Program = Program::Kafka("3.9.2");
const KAFKA_4_0: Program = Program::Kafka("4.0.2");
/// The commit of Corelane's first release.
const RELEASED: &str = "ced499e";
const FREQUENT_SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=4096\n";

const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;
const UPDATE_FEATURES: i16 = 57;
const UNSUPPORTED_VERSION: i16 = 35;
const INVALID_UPDATE_VERSION: i16 = 95;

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
fn from_first_release() {
    let released = released();
    let layout = Layout { clients: "classic,no-transactions", ..Layout::default() };
    roll_and_return(MixedCluster::start(&layout, |_| released.clone()), &released);
}

/// The old release has written no snapshot yet. On the way back it loads those of this build.
fn roll_and_return(mut cluster: MixedCluster, old: &Program) {
    for id in cluster.ids() {
        cluster.node(id).change_settings(|file| format!("{file}{FREQUENT_SNAPSHOTS}"));
    }
    cluster.request("pauses");
    cluster.roll(&corelane());
    say(&format!("longest pauses from {old:?}: {}", cluster.request("pauses")));
    for id in cluster.ids() {
        assert!(has_snapshot(cluster.node(id)), "node {id} has no snapshot to roll back from");
    }
    cluster.roll(old);
    say(&format!("longest pauses on the way back: {}", cluster.request("pauses")));
    say(&cluster.finish());
}

fn has_snapshot(node: &Broker) -> bool {
    let files = fs::read_dir(node.data().join("__cluster_metadata-0")).expect("a metadata log");
    let mut names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    names.any(|name| name.ends_with(".checkpoint") && !name.starts_with("00000000000000000000"))
}

/// Sends versions that the active controller, Kafka 3.9, lacks.
fn forwards_newer_requests(broker: &Broker) {
    let respond = |api, version, fields: &[u8]| {
        let (mut stream, mut body) = (broker.connect(), wire::Bytes::default());
        body.i32(30_000).raw(fields);
        stream.write_all(&wire::flexible_request(api, version, 7, &body.0)).expect("sending");
        // The header's tags and the throttle time come first.
        wire::answer(&mut stream, 7).expect("a response")[5..].to_vec()
    };
    // Whether the replication factor may change, no topics, no tags.
    for (may_change, expected) in [(1, wire::NONE), (0, UNSUPPORTED_VERSION)] {
        let response = respond(ALTER_PARTITION_REASSIGNMENTS, 1, &[may_change, 1, 0]);
        assert_eq!(response[1..3], expected.to_be_bytes(), "{response:?}");
    }
    // One upgrade to level 1 of a feature that Kafka 3.9 does not know; only validated.
    let update = [&[2, 14][..], b"group.version", &[0, 1, 1, 0, 1, 0]].concat();
    let response = respond(UPDATE_FEATURES, 2, &update);
    assert_eq!(response[..2], INVALID_UPDATE_VERSION.to_be_bytes(), "{response:?}");
}

/// A debug build of the first release, made from this repository's history on first use.
fn released() -> Program {
    let root = xtask::workspace_root();
    let source = root.join("target/releases").join(RELEASED);
    let binary = source.join("target/debug/corelane");
    if !binary.exists() {
        fs::create_dir_all(&source).expect("creating a directory");
        let script = "git archive $0 | tar -x -C \"$1\" && cd \"$1\" && cargo build --bin corelane";
        let mut build = Command::new("sh");
        build.args(["-c", script, RELEASED]).arg(&source).current_dir(root);
        let status = build.env_remove("CARGO_TARGET_DIR").status().expect("starting sh");
        assert!(status.success(), "building {RELEASED} failed");
    }
    Program::Corelane(binary)
}
