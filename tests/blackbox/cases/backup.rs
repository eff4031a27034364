//! The procedures of `docs/backup.md`. The shell commands are read from that page.

use std::fs;
use std::path::Path;
use std::process::Command;

use admin_client::SessionAdmin;
use blackbox::{
    Broker, CLUSTER_ID, Cluster, Finished, Running, TestClient, await_that, corelane, kcat,
    shell_block,
};
use client::{ConfigResource, Record};
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::{DescribeConfigsRequest, DescribeTransactionsRequest};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../docs/backup.md");
/// Words that identify a code block of the page.
const BACK_UP: &str = "tar --create";
const RESTORE: &str = "tar --extract";
const VERIFY: &str = "corelane check --bootstrap-server";

const NODES: [i32; 3] = [1, 2, 3];
const SETTINGS: [(&str, &str); 6] = [
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "300"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "1"),
    ("min.insync.replicas", "2"),
];
/// `DYNAMIC_TOPIC_CONFIG` in a DescribeConfigs response.
const TOPIC_CONFIG_SOURCE: i8 = 1;

/// What clients can see of the data that `populate` writes.
#[derive(Debug, PartialEq)]
struct State {
    /// The replicas and records of each partition of `orders`.
    orders: Vec<(Vec<i32>, Vec<Record>)>,
    configs: Vec<String>,
    committed_offsets: [Option<i64>; 3],
    /// The output of a `read_committed` consumer of `payments`.
    payments: String,
    transaction: String,
}

#[test]
fn restore_returns_the_cluster_to_the_backup() {
    let (mut cluster, archives) = (populate(), TempDir::new().unwrap());
    let expected = state(&mut cluster);
    // The commands refuse a running node, and a directory that is not empty.
    run(BACK_UP, cluster.node(1), &archives.path().join("live.tar")).fails();
    back_up(&mut cluster, archives.path());
    run(RESTORE, cluster.node(1), &archives.path().join("1.tar")).fails();

    start(&mut cluster);
    let client = cluster.client();
    client.produce("orders", 0, &["after the backup"]);
    client.commit_offset("billing", "orders", 0, 3);
    client.alter_configs(ConfigResource::Topic("orders"), &[("retention.ms", None)]);
    client.create_replicated_topic("later", 1, 3, &[]);
    client.delete_topic("payments");
    for id in NODES {
        cluster.node(id).kill();
        fs::remove_dir_all(cluster.node(id).data()).unwrap();
    }

    restore(&mut cluster, archives.path());
    assert_eq!(state(&mut cluster), expected);
    assert!(client.retry("look up a topic", |it| it.layout("later")).partitions.is_empty());
    assert_eq!(client.produce("orders", 0, &["after the restore"]), 3);
    cluster.await_identical_logs("orders-0", &NODES);
}

#[test]
fn static_quorum_is_restored_at_other_addresses_and_paths() {
    let (mut original, archives) = (populate(), TempDir::new().unwrap());
    let expected = state(&mut original);
    back_up(&mut original, archives.path());

    let mut copy = Cluster::prepare_combined(3, &SETTINGS);
    restore(&mut copy, archives.path());
    assert_eq!(state(&mut copy), expected);
    assert_eq!(copy.client().produce("orders", 0, &["after the restore"]), 3);
}

#[test]
fn emptied_node_is_rebuilt_from_its_replicas() {
    let mut cluster = populate();
    let expected = state(&mut cluster);
    let node = cluster.node(1);
    node.kill();
    fs::remove_dir_all(node.data()).unwrap();
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    // Otherwise `verify` could pass on the ISRs from before the kill.
    let client = cluster.client();
    client.await_partitions("orders", |partition| !partition.isr.contains(&1));
    cluster.node(1).start_and_wait();
    verify(&mut cluster);

    assert_eq!(state(&mut cluster), expected);
    for partition in 0..3 {
        assert!(cluster.assert_identical_replicas("orders", partition) > 0);
    }
}

/// Starts a cluster with records, topic configs, committed offsets and a committed transaction.
fn populate() -> Cluster {
    let mut cluster = Cluster::start_combined(3, &SETTINGS);
    let client = cluster.client();
    client.create_replicated_topic("orders", 3, 3, &[("retention.ms", "123456789")]);
    client.create_replicated_topic("payments", 1, 3, &[]);
    for partition in 0..3 {
        client.produce("orders", partition, &["a", "b", "c"].map(|it| format!("{it}{partition}")));
    }
    client.commit_offset("billing", "orders", 0, 1);
    client.commit_offset("billing", "orders", 2, 2);
    let mut producer = kcat(cluster.node(1), "-P -t payments -p 0 -X transactional.id=payer");
    Running::start_with_input(&mut producer, "paid\n").finish().ok();
    await_that("the commit completes", || transaction(&client).starts_with("CompleteCommit"));

    let written = state(&mut cluster);
    assert!(written.orders.iter().all(|(_, records)| records.len() == 3), "{written:?}");
    assert_eq!(written.configs, ["retention.ms=123456789"]);
    assert_eq!(written.committed_offsets, [Some(1), None, Some(2)]);
    assert_eq!(written.payments, "paid\n");
    cluster
}

fn state(cluster: &mut Cluster) -> State {
    let client = cluster.client();
    let orders = (0..).zip(client.partitions("orders"));
    let orders = orders.map(|(index, it)| (it.replicas, client.read("orders", index))).collect();
    let consume = "-C -t payments -e -q -X isolation.level=read_committed -X fetch.wait.max.ms=10";
    State {
        orders,
        configs: topic_configs(&client, "orders"),
        committed_offsets: [0, 1, 2].map(|it| client.committed_offset("billing", "orders", it)),
        payments: Running::start(&mut kcat(cluster.node(1), consume)).finish().ok().stdout,
        transaction: transaction(&client),
    }
}

fn topic_configs(client: &TestClient, topic: &str) -> Vec<String> {
    let (resource_type, resource_name) = ConfigResource::Topic(topic).type_and_name();
    let resources = vec![DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
        ..Default::default()
    }];
    let response = client.call(&DescribeConfigsRequest { resources, ..Default::default() });
    let configs = response.results[0].configs.iter();
    let overrides = configs.filter(|config| config.config_source == TOPIC_CONFIG_SOURCE);
    overrides.map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or_default())).collect()
}

/// The state, producer id and epoch of the transactional id `payer`.
fn transaction(client: &TestClient) -> String {
    let transactional_ids = vec!["payer".into()];
    let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
    client.on_leader("__transaction_state", 0, |coordinator| {
        let found = coordinator.call(&request)?.transaction_states.remove(0);
        client::succeeded("DescribeTransactions", found.error_code)?;
        Ok(format!("{} {} {}", found.transaction_state, found.producer_id, found.producer_epoch))
    })
}

fn back_up(cluster: &mut Cluster, archives: &Path) {
    verify(cluster);
    NODES.into_iter().for_each(|id| cluster.node(id).signal("TERM"));
    NODES.into_iter().for_each(|id| cluster.node(id).await_exit());
    for id in NODES {
        run(BACK_UP, cluster.node(id), &archives.join(format!("{id}.tar"))).ok();
    }
}

fn restore(cluster: &mut Cluster, archives: &Path) {
    for id in NODES {
        run(RESTORE, cluster.node(id), &archives.join(format!("{id}.tar"))).ok();
    }
    start(cluster);
}

fn start(cluster: &mut Cluster) {
    NODES.into_iter().for_each(|id| cluster.node(id).launch());
    NODES.into_iter().for_each(|id| cluster.node(id).wait_until_ready());
    verify(cluster);
}

fn verify(cluster: &mut Cluster) {
    let brokers = NODES.map(|id| cluster.node(id).address()).join(",");
    Running::start(code_block(VERIFY).env("brokers", brokers)).finish().ok();
}

/// Runs a code block with the page's variables for one node.
fn run(words: &str, node: &Broker, archive: &Path) -> Finished {
    let mut command = code_block(words);
    command.env("config", node.properties_file()).env("data", node.data()).env("archive", archive);
    Running::start(&mut command).finish()
}

/// A shell for the page's code block that has these words.
fn code_block(words: &str) -> Command {
    let block = shell_block(PAGE, words);
    let mut command = Command::new("sh");
    command.arg("-uc").arg(format!("corelane() {{ \"$0\" \"$@\"; }}\n{block}")).arg(corelane());
    command
}
