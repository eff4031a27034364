//! The built binary from format to restart. The suite runs this on glommio too.

use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Cluster, NodeClient, Running, await_that, corelane};
use protocol::ErrorCode;

const TOPIC: &str = "smoke";

#[test]
fn three_nodes_replicate_a_record_and_serve_it_after_the_leader_stops() {
    let mut cluster = Cluster::start_combined(3, &[("min.insync.replicas", "2")]);
    let mut admin = NodeClient::new(cluster.node(1).port());
    await_that("the topic is created", || {
        admin.create_replicated_topic(TOPIC, 1, 3, &[]) == Some(ErrorCode::NONE)
    });
    let first_leader = admin.partitions(TOPIC)[0].leader;
    let mut producer = NodeClient::new(cluster.node(first_leader).port());
    producer.retry("lead", |client| client.offset_range(TOPIC, 0));
    let batch = Batch { values: vec![b"hello".to_vec()], ..Batch::default() }.encode();
    assert_eq!(producer.produce(TOPIC, 0, &batch), Some((ErrorCode::NONE, 0)));

    cluster.node(first_leader).stop();
    let mut admin = NodeClient::new(cluster.node(first_leader % 3 + 1).port());
    let leader = admin.retry("elect a leader", |client| {
        Some(client.partitions(TOPIC)[0].leader).filter(|id| ![-1, first_leader].contains(id))
    });
    let mut consumer = NodeClient::new(cluster.node(leader).port());
    await_that("the record is readable", || consumer.offset_range(TOPIC, 0) == Some((0, 1)));
    assert_eq!(consumer.read_all(TOPIC, 0)[0].value, b"hello");

    cluster.node(first_leader).start_and_wait();
    await_that("the ISR is complete", || admin.partitions(TOPIC)[0].isr.len() == 3);
    assert_eq!(cluster.assert_identical_replicas(TOPIC, 0), batch.len());
}

/// The version, the commit and the features that `corelane --version` prints.
pub(crate) fn build_info() -> [String; 3] {
    let line = Running::start(Command::new(corelane()).arg("--version")).finish().ok().stdout;
    let parse = || {
        let (version, rest) = line.strip_prefix("corelane ")?.split_once(" (commit ")?;
        let (commit, features) = rest.strip_suffix(")\n")?.split_once(", features ")?;
        Some([version, commit, features].map(str::to_owned))
    };
    parse().unwrap_or_else(|| panic!("unexpected version {line:?}"))
}

#[test]
fn the_version_names_the_commit_and_the_libraries_that_are_linked() {
    let [version, commit, features] = build_info();
    assert_eq!(version, env!("CARGO_PKG_VERSION"));
    if xtask::workspace_root().join(".git").exists() {
        let mut git = xtask::in_workspace(Command::new("git"));
        Running::start(git.args(["cat-file", "-t", &commit])).finish().ok().prints("commit");
    }

    let features: Vec<_> = features.split(',').collect();
    assert!(features.contains(&"azure") && features.contains(&"gcs"), "{features:?}");
    let mut readelf = Command::new("readelf");
    let linked = Running::start(readelf.arg("--dynamic").arg(corelane())).finish().ok().stdout;
    assert_eq!(linked.contains("[libcrypto."), !features.contains(&"bundled-openssl"), "{linked}");
    assert_eq!(linked.contains("[libzstd."), features.contains(&"system-zstd"), "{linked}");
}
