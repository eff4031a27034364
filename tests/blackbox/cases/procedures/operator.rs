//! The steps that the cases share. Commands and messages must be on the page.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::{Broker, Cluster, Finished, Running, corelane};
use faultfs::Unsynced;

use super::PAGE;

pub(super) const NODES: [i32; 3] = [1, 2, 3];
pub(super) const SYNCED: (&str, &str) = ("flush.messages", "1");
pub(super) const CLUSTER_SETTINGS: [(&str, &str); 4] = [
    ("log.dirs", "{node_dir}/data,{node_dir}/second"),
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "300"),
    ("min.insync.replicas", "2"),
];

/// Asserts that the page has this code span.
#[track_caller]
pub(super) fn quoted(text: &str) -> &str {
    assert!(PAGE.replace('\n', " ").contains(&format!("`{text}`")), "the page lacks `{text}`");
    text
}

/// Runs a command line in the node's directory.
#[track_caller]
pub(super) fn shell(node: &Broker, line: &str) -> Finished {
    let mut command = Command::new("sh");
    command.arg("-euc").arg(format!("corelane() {{ \"$0\" \"$@\"; }}\n{line}")).arg(corelane());
    Running::start(command.current_dir(node.path(""))).finish()
}

/// Runs a client command against the node, and confirms its plan.
#[track_caller]
pub(super) fn confirm(node: &Broker, line: &str) -> Finished {
    shell(node, &format!("{line} -b {} --yes", node.address()))
}

/// A node loses power, and recovers.
pub(super) fn power_cycle(node: &mut Broker) {
    node.lose_power(Unsynced::Lost);
    node.start_and_wait();
}

/// No node outlives another for long enough to react.
pub(super) fn cut_power(cluster: &mut Cluster) {
    cluster.ids().into_iter().for_each(|id| cluster.node(id).signal("STOP"));
    cluster.ids().into_iter().for_each(|id| cluster.node(id).lose_power(Unsynced::Lost));
}

pub(super) fn start_all(cluster: &mut Cluster) {
    cluster.ids().into_iter().for_each(|id| cluster.node(id).launch());
    cluster.ids().into_iter().for_each(|id| cluster.node(id).wait_until_ready());
}

/// The node exits with a message of the page.
#[track_caller]
pub(super) fn assert_start_fails(node: &mut Broker, message: &str) {
    let before = node.log_text().len();
    node.launch();
    node.await_exit();
    assert!(node.log_text()[before..].contains(quoted(message)), "no `{message}`");
}

/// The topic has these values and takes another, and a power loss changes neither.
#[track_caller]
pub(super) fn assert_restored(node: &mut Broker, topic: &str, values: &[&str]) {
    assert_eq!(node.client().read_values(topic, 0), values);
    node.client().produce(topic, 0, &["next"]);
    power_cycle(node);
    assert_eq!(node.client().read_values(topic, 0), [values, &["next"]].concat());
}

/// The entries of a directory that end in `-stray`.
pub(super) fn strays(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).expect("a directory").flatten().map(|it| it.path());
    paths.filter(|path| path.to_string_lossy().ends_with(quoted("-stray"))).collect()
}
