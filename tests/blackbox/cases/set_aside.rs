//! The procedure of `docs/recovery.md` for committed records that a replica has truncated.

use std::fs;
use std::path::PathBuf;

use blackbox::{Cluster, await_that};

use crate::monitoring::{add_admin_listener, get};

#[test]
fn truncated_committed_records_are_reported_and_can_be_read() {
    let mut cluster = Cluster::start(1, 2, &[]);
    let client = cluster.client();
    client.create_assigned_topic(
        "orders",
        &[&[1, 2]],
        &[("unclean.leader.election.enable", "true")],
    );
    client.produce("orders", 0, &["kept"]);
    cluster.node(2).stop();
    client.produce("orders", 0, &["lost", "too"]);
    cluster.node(1).stop();
    cluster.node(2).start_and_wait();
    assert_eq!(client.produce("orders", 0, &["new"]), 1);
    let port = add_admin_listener(cluster.node(1));
    cluster.node(1).start_and_wait();
    cluster.await_identical_logs("orders-0", &[1, 2]);
    let node = cluster.node(1);
    node.await_log("truncating committed records");

    let entries = fs::read_dir(node.data()).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.filter(|path| path.extension() == Some("set-aside".as_ref()));
    let [file]: [PathBuf; 1] = Vec::from_iter(files).try_into().unwrap();
    let offset = file.to_str().unwrap().rsplit('.').nth(2).unwrap();
    let copy = node.path(&format!("{offset}.log"));
    fs::copy(&file, &copy).unwrap();
    // In the power campaign, the disk loses power when the node stops.
    fs::File::open(&copy).unwrap().sync_all().unwrap();
    let dump = node.tool(&format!("dump-log --print-data-log --files {}", copy.display()));
    dump.ok().says("payload: lost").says("payload: too");

    client.create_assigned_topic("rescued", &[&[1]], &[("retention.ms", "-1")]);
    assert_eq!(client.end_offset("rescued", 0), 0);
    node.stop();
    let log = node.data().join("rescued-0");
    for entry in fs::read_dir(&log).unwrap().map(Result::unwrap) {
        if entry.file_name() != "partition.metadata" {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    fs::rename(&copy, log.join(copy.file_name().unwrap())).unwrap();
    node.start_and_wait();
    assert_eq!(client.read_values("rescued", 0), ["lost", "too"]);

    let metric = format!("corelane_log_dir_set_aside_files{{path={:?}}} 1\n", node.data());
    await_that("the metric has survived the restart", || {
        get(port, "/metrics").is_some_and(|(_, text)| text.contains(&metric))
    });
}
