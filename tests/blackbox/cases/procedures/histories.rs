//! Two histories of the metadata log. Each case does what a node's message says.

use blackbox::{Broker, CLUSTER_ID, Cluster, Target, await_that, target};

use super::operator::{CLUSTER_SETTINGS, NODES, SYNCED, assert_start_fails, quoted, shell};

const PROBLEM: &str = "The metadata has two histories";
const EMPTIED: [i32; 2] = [1, 2];
const SURVIVOR: i32 = 3;

#[test]
fn static_quorum_returns_to_the_earlier_history() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start_combined(3, &CLUSTER_SETTINGS);
    stop_second_history(&mut cluster, "");
    return_to_the_survivor(&mut cluster, quoted("--ignore-formatted"));
}

#[test]
fn dynamic_quorum_returns_to_the_earlier_history() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::prepare_dynamic(3, &CLUSTER_SETTINGS);
    cluster.start_all();
    let new_ids = ["Zmlyc3QtZGlyZWN0b3J5MA", "b3RoZXItZGlyZWN0b3J5MQ", "dGhpcmQtZGlyZWN0b3J5Mg"];
    let voter = |(id, new)| format!("{id}@127.0.0.1:{}:{new}", cluster.node(id).controller_port());
    let voters = Vec::from_iter(NODES.into_iter().zip(new_ids).map(voter)).join(",");
    stop_second_history(&mut cluster, &format!("--initial-controllers {voters}"));
    let prefix = "--ignore-formatted --initial-controllers ";
    cluster.node(SURVIVOR).await_log(prefix);
    let log = cluster.node(SURVIVOR).log_text();
    let voters = log.rsplit(prefix).next().and_then(|it| it.split_whitespace().next());
    let voters = voters.expect("the voters").trim_end_matches('.');
    return_to_the_survivor(&mut cluster, &format!("{prefix}{voters}"));
}

#[test]
fn quorum_keeps_the_later_history() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start_combined(3, &CLUSTER_SETTINGS);
    stop_second_history(&mut cluster, "");
    cluster.node(SURVIVOR).kill();
    format_again(cluster.node(SURVIVOR), "--ignore-formatted");
    for id in EMPTIED {
        let file = quoted("__cluster_metadata-0/history-conflict");
        assert!(cluster.node(id).log_text().contains(&format!("remove {file} from")));
        shell(cluster.node(id), &format!("rm data/{file}")).ok();
    }
    start(&mut cluster, &NODES);
    assert_eq!(cluster.node(SURVIVOR).client().read_values("later", 0), ["b"]);
}

#[test]
fn broker_gives_up_its_history() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start(1, 1, &CLUSTER_SETTINGS[..3]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    let controller = cluster.controllers()[0];
    cluster.node(controller).kill();
    format_again(cluster.node(controller), "--ignore-formatted");
    cluster.node(controller).start_and_wait();
    let broker = cluster.node(1);
    broker.await_exit();
    assert!(broker.log_text().contains("Otherwise remove __cluster_metadata-0 from"));
    assert_start_fails(broker, PROBLEM);
    shell(broker, "rm -r data/__cluster_metadata-0").ok();
    broker.start_and_wait();
    await_that("the log is set aside", || {
        shell(broker, "ls data second").ok().stdout.contains(quoted("-stray"))
    });
}

/// Two nodes lose their disks, are formatted with `options`, and serve until the third returns.
fn stop_second_history(cluster: &mut Cluster, options: &str) {
    let client = cluster.client();
    client.await_brokers(3);
    client.create_assigned_topic("orders", &[&NODES], &[SYNCED]);
    client.produce("orders", 0, &["a"]);
    NODES.into_iter().for_each(|id| cluster.node(id).signal("STOP"));
    NODES.into_iter().for_each(|id| cluster.node(id).kill());
    for id in EMPTIED {
        shell(cluster.node(id), "rm -r data second").ok();
        cluster.node(id).format(&format!("-t {CLUSTER_ID} {options}")).ok();
    }
    start(cluster, &EMPTIED);
    let client = cluster.node(1).client();
    client.await_brokers(2);
    client.create_assigned_topic("later", &[&EMPTIED], &[SYNCED]);
    client.produce("later", 0, &["b"]);
    cluster.node(SURVIVOR).launch();
    for id in EMPTIED {
        cluster.node(id).await_exit();
        assert_start_fails(cluster.node(id), PROBLEM);
    }
    let node = cluster.node(EMPTIED[0]);
    shell(node, &format!("corelane check {}", node.properties_file().display()))
        .fails()
        .says(PROBLEM);
}

fn return_to_the_survivor(cluster: &mut Cluster, options: &str) {
    cluster.node(SURVIVOR).kill();
    EMPTIED.into_iter().for_each(|id| format_again(cluster.node(id), options));
    start(cluster, &[SURVIVOR, 1, 2]);
    let client = cluster.client();
    client.await_partitions("orders", |it| it.isr.len() == 3);
    client.produce("orders", 0, &["c"]);
    assert_eq!(client.read_values("orders", 0), ["a", "c"]);
}

fn format_again(node: &mut Broker, options: &str) {
    shell(node, "rm -r data/meta.properties data/__cluster_metadata-0").ok();
    node.format(&format!("-t {CLUSTER_ID} {options}")).ok();
}

fn start(cluster: &mut Cluster, ids: &[i32]) {
    ids.iter().for_each(|id| cluster.node(*id).launch());
    ids.iter().for_each(|id| cluster.node(*id).wait_until_ready());
}
