//! The KRaft quorum: elections, voter changes, snapshots and broker fencing.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use blackbox::{
    Broker, CLUSTER_ID, Cluster, Running, Target, TestClient, await_that, corelane, free_port,
    target,
};
use serde_json::{Value, json};

const METADATA_LOG: &str = "data/__cluster_metadata-0";

#[test]
fn standalone_node_writes_kafkas_metadata_log() {
    let mut node = Broker::prepare(&[
        ("controller.quorum.bootstrap.servers", "127.0.0.1:{controller_port}"),
        ("controller.quorum.voters", ""),
    ]);
    node.format(&format!("--cluster-id {CLUSTER_ID} --standalone")).ok();
    node.start_and_wait();
    let status = node.tool("metadata-quorum describe --status").ok().stdout;
    let fields = status.lines().filter_map(|line| line.split_once(':'));
    let fields: BTreeMap<&str, &str> = fields.map(|(name, value)| (name, value.trim())).collect();
    let voters: Value = serde_json::from_str(fields["CurrentVoters"]).expect("JSON");
    let directory = voters[0]["directoryId"].as_str().expect("a directory id").to_owned();
    let endpoint = format!("CONTROLLER://127.0.0.1:{}", node.controller_port());
    assert_eq!(
        voters,
        json!([{"id": 1, "directoryId": directory, "endpoints": [endpoint]}]),
        "{status}"
    );
    for (name, value) in [
        ("ClusterId", CLUSTER_ID),
        ("LeaderId", "1"),
        ("LeaderEpoch", "1"),
        ("MaxFollowerLag", "0"),
        ("MaxFollowerLagTimeMs", "0"),
        ("CurrentObservers", "[]"),
    ] {
        assert_eq!(fields[name], value, "{name}");
    }
    node.tool("topics --create --topic orders --partitions 3").ok().prints("Created topic orders.");

    let dir = node.path(METADATA_LOG);
    let files = fs::read_dir(&dir).expect("listing").map(|file| file.expect("a file"));
    let mut files: Vec<_> = files.map(|file| file.file_name()).collect();
    // Only Corelane has this file, and it may be replacing it.
    files.retain(|name| !name.to_string_lossy().starts_with("committed-offset-checkpoint"));
    files.sort();
    assert_eq!(
        files,
        [
            "00000000000000000000-0000000000.checkpoint",
            "00000000000000000000.index",
            "00000000000000000000.log",
            "00000000000000000000.timeindex",
            "leader-epoch-checkpoint",
            "partition.metadata",
            "quorum-state",
        ]
    );
    assert_eq!(
        fs::read_to_string(dir.join("quorum-state")).expect("reading"),
        "{\"leaderId\":1,\"leaderEpoch\":1,\"votedId\":-1,\
         \"votedDirectoryId\":\"AAAAAAAAAAAAAAAAAAAAAA\",\"data_version\":1}"
    );
    check_metadata_records(&node, &directory);
    node.stop();
    if target() == Target::Corelane {
        check_metadata_shell(&node, &directory);
    }
}

/// Expects control records first, one batch for the topic, and no-op records at the end.
fn check_metadata_records(node: &Broker, directory: &str) {
    node.client().await_metadata_records(3);
    let mut batches = Vec::new();
    let is_no_op = |record: &Record| record.kind == "NO_OP_RECORD";
    await_that("the log ends with no-op records", || {
        batches = dump_batches(node);
        batches.iter().rev().take_while(|batch| batch.iter().all(is_no_op)).count() >= 3
    });
    let kinds = |batch: &[Record]| -> Vec<String> {
        batch.iter().map(|record| record.kind.clone()).collect()
    };
    assert_eq!(kinds(&batches[0]), ["LeaderChange", "KRaftVersion", "KRaftVoters"]);
    let voter = json!({"voterId": 1});
    let leader_change =
        json!({"version": 0, "leaderId": 1, "voters": [voter], "grantingVoters": [voter]});
    assert_eq!(batches[0][0].data, leader_change);
    assert_eq!(batches[0][1].data, json!({"version": 0, "kRaftVersion": 1}));
    assert_eq!(batches[0][2].data["voters"][0]["voterDirectoryId"], directory);

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let records = batches[1..].iter().flatten().filter(|record| !is_no_op(record));
    records.for_each(|record| *counts.entry(&record.kind).or_default() += 1);
    let expected = [
        ("BEGIN_TRANSACTION_RECORD", 1),
        ("BROKER_REGISTRATION_CHANGE_RECORD", 2),
        ("CONFIG_RECORD", 1),
        ("END_TRANSACTION_RECORD", 1),
        ("FEATURE_LEVEL_RECORD", 6),
        ("PARTITION_RECORD", 3),
        ("REGISTER_BROKER_RECORD", 1),
        ("REGISTER_CONTROLLER_RECORD", 1),
        ("TOPIC_RECORD", 1),
    ];
    assert_eq!(counts, BTreeMap::from(expected));

    let has_topic = |batch: &&Vec<Record>| batch[0].kind == "TOPIC_RECORD";
    let topic = batches.iter().find(has_topic).expect("a topic record");
    let id = &topic[0].data["topicId"];
    assert_eq!(topic[0].data, json!({"name": "orders", "topicId": id}));
    assert_eq!(topic.len(), 4, "the topic and its partitions share a batch");
    for (index, partition) in topic[1..].iter().enumerate() {
        let expected = json!({
            "partitionId": index, "topicId": id, "replicas": [1], "isr": [1],
            "removingReplicas": [], "addingReplicas": [], "leader": 1, "leaderEpoch": 0,
            "partitionEpoch": 0, "directories": [directory],
        });
        assert_eq!((&*partition.kind, &partition.data), ("PARTITION_RECORD", &expected));
    }

    // `metadata.max.idle.interval.ms` is 500. Single intervals vary, so check the average.
    let no_op_times: Vec<i64> =
        batches.iter().flatten().filter(|it| is_no_op(it)).map(|it| it.time_ms).collect();
    let span = no_op_times[no_op_times.len() - 1] - no_op_times[0];
    assert!(span / (no_op_times.len() as i64 - 1) >= 400, "{no_op_times:?}");
}

/// The partitions have no leader, because the node has completed a controlled shutdown.
fn check_metadata_shell(node: &Broker, directory: &str) {
    let shell = |command: &str, path: &str| {
        let mut shell = Command::new(corelane());
        shell.arg("metadata-shell").arg("--directory").arg(node.data()).args([command, path]);
        Running::start(&mut shell).finish().ok()
    };
    let all = [
        "acls",
        "clientQuotas",
        "cluster",
        "configs",
        "delegationToken",
        "features",
        "producerIds",
        "provenance",
        "scram",
        "topics",
    ];
    shell("ls", "/image").prints(&all.join("\n"));
    shell("ls", "/image/topics/byName/orders").prints("0\n1\n2\nid\nname");
    shell("cat", "/image/topics/byName/orders/0").prints(&format!(
        "PartitionRegistration(replicas=[1], directories=[{directory}], isr=[], \
         removingReplicas=[], addingReplicas=[], elr=[1], lastKnownElr=[1], leader=-1, \
         leaderRecoveryState=RECOVERED, leaderEpoch=1, partitionEpoch=1)"
    ));
    shell("cat", "/image/provenance").says(", epoch 1, time ");
}

/// A record of the metadata log, as `kafka-dump-log` prints it.
struct Record {
    kind: String,
    data: Value,
    time_ms: i64,
}

/// The records of the metadata log by their batches.
fn dump_batches(node: &Broker) -> Vec<Vec<Record>> {
    let log = node.path(METADATA_LOG).join("00000000000000000000.log");
    let dump = format!("dump-log --cluster-metadata-decoder --files {}", log.display());
    let output = node.tool(&dump).ok().stdout;
    let mut batches: Vec<Vec<Record>> = Vec::new();
    for line in output.lines() {
        if line.starts_with("baseOffset: ") {
            batches.push(Vec::new());
        }
        let Some(line) = line.strip_prefix("| ") else { continue };
        let (header, json) = line.split_at(line.find('{').expect("a record is JSON"));
        let mut json: Value = serde_json::from_str(json).expect("a record is JSON");
        let words: Vec<&str> = header.split_whitespace().collect();
        let time = words.iter().position(|word| *word == "CreateTime:").expect("a timestamp");
        let time_ms = words[time + 1].parse().expect("a number");
        let (kind, data) = match json["type"].as_str() {
            Some(kind) => (kind.to_owned(), json["data"].take()),
            // A control record's type precedes its JSON.
            None => (words[words.len() - 1].trim_end_matches(':').to_owned(), json),
        };
        batches.last_mut().expect("a batch").push(Record { kind, data, time_ms });
    }
    batches
}

#[test]
fn killed_leader_is_replaced_and_rejoins_as_a_follower() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let (leader, epoch) = leader_and_epoch(&cluster);
    let status = cluster.node(1).tool("metadata-quorum describe --status").ok();
    for controller in cluster.controllers() {
        let voter = format!("{{\"id\": {controller}, ");
        assert!(status.stdout.contains(&voter), "{controller} votes: {status}");
    }
    cluster.node(1).client().create_topic("orders", 1, &[]);
    await_that("the broker fetches", || !cluster.client().describe_quorum().observers.is_empty());
    let replication = cluster.node(1).tool("metadata-quorum describe --replication").ok();
    let has = |status: &str| replication.stdout.lines().filter(|it| it.contains(status)).count();
    assert_eq!((has("Leader"), has("Follower"), has("Observer")), (1, 2, 1), "{replication}");

    cluster.node(leader).kill();
    cluster.node(1).client().create_topic("payments", 1, &[]);
    cluster.node(1).tool("topics --list").ok().prints_in_any_order(&["orders", "payments"]);
    // A busy machine can cause further elections.
    await_that("the new leader has persisted its election", || {
        let (next, next_epoch) = leader_and_epoch(&cluster);
        assert_ne!(next, leader);
        assert!(next_epoch > epoch, "epoch {next_epoch} after {epoch}");
        let state = cluster.node(next).path("data/__cluster_metadata-0/quorum-state");
        let state = std::fs::read_to_string(state).expect("reading");
        state.contains(&format!("\"leaderId\":{next},\"leaderEpoch\":{next_epoch}"))
    });

    cluster.node(leader).start_and_wait();
    await_that("the old leader follows", || {
        let quorum = cluster.client().describe_quorum();
        let end_offset = |id: i32| {
            quorum
                .current_voters
                .iter()
                .find(|it| it.replica_id == id)
                .expect("a voter")
                .log_end_offset
        };
        quorum.leader_id != leader && end_offset(quorum.leader_id) - end_offset(leader) < 5
    });
    let replication = cluster.node(1).tool("metadata-quorum describe --replication").ok();
    let line = replication.stdout.lines().find(|it| it.starts_with(&leader.to_string()));
    let words: Vec<&str> = line.unwrap_or_default().split_whitespace().collect();
    let lag = words.get(3).and_then(|lag| lag.parse::<u64>().ok());
    assert!(words.last() == Some(&"Follower") && lag.is_some_and(|lag| lag < 5), "{replication}");
}

/// The active controller, as a broker reports it.
fn leader_and_epoch(cluster: &Cluster) -> (i32, i32) {
    let quorum = cluster.client().describe_quorum();
    (quorum.leader_id, quorum.leader_epoch)
}

/// A wildcard listener is advertised under the machine's host name.
#[test]
fn controllers_with_wildcard_listeners_are_reachable() {
    let mut cluster = Cluster::prepare(3, 1, &[]);
    for id in cluster.controllers() {
        cluster.node(id).edit_properties(|settings| {
            settings.replace("listeners=CONTROLLER://127.0.0.1:", "listeners=CONTROLLER://:")
        });
    }
    cluster.start_all();
    cluster.node(1).client().create_topic("orders", 1, &[]);
    let (leader, _) = leader_and_epoch(&cluster);
    cluster.node(leader).kill();
    cluster.node(1).client().create_topic("payments", 1, &[]);
}

#[test]
fn broker_reregisters_immediately_after_a_controlled_shutdown() {
    // Kafka waits for the old session to expire.
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "3600000")]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    cluster.node(1).stop();
    cluster.node(1).start_and_wait();
    cluster
        .client()
        .await_partitions("orders", |it| it.leader == 1 && it.replicas == [1] && it.isr == [1]);
}

/// SIGSTOP leaves connections open, so the broker must find the new leader without a disconnect.
#[test]
fn paused_leader_does_not_get_a_broker_fenced() {
    let settings = [
        ("broker.session.timeout.ms", "6000"),
        ("broker.heartbeat.interval.ms", "500"),
        ("controller.quorum.fetch.timeout.ms", "1000"),
        ("controller.quorum.election.timeout.ms", "500"),
    ];
    let mut cluster = Cluster::start(3, 1, &settings);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    let (leader, _) = leader_and_epoch(&cluster);
    cluster.node(leader).signal("STOP");
    let mut others = cluster.controllers();
    others.retain(|id| *id != leader);
    let other = others[0];
    // At two no-op records per second, this spans more than two session timeouts.
    let addresses = others.iter().map(|id| cluster.node(*id).address());
    TestClient::new(addresses.collect()).await_metadata_records(27);
    let mut since = Vec::new();
    await_that("the new leader writes no-op records", || {
        let records = dump_metadata_log(&mut cluster, other);
        let Some(leader_change) = records.rfind("LeaderChange") else { return false };
        since = records[leader_change..].lines().map(str::to_owned).collect();
        let epoch = records.matches("LeaderChange").count();
        epoch > 1 && since.iter().filter(|line| line.contains("NO_OP_RECORD")).count() > 26
    });
    let fenced: Vec<_> = since.iter().filter(|line| line.contains("\"fenced\":1}")).collect();
    assert!(fenced.is_empty(), "{fenced:?}");
    cluster.node(leader).signal("CONT");
}

#[test]
fn paused_broker_is_fenced_and_rejoins_the_isr() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let client = cluster.node(1).client();
    let await_isr = |client: &TestClient, isr: &[i32]| {
        client.await_partitions("orders", |it| {
            it.leader == 1 && it.replicas == [1, 2, 3] && it.isr == isr
        });
    };
    client.await_brokers(3);
    client.create_assigned_topic("orders", &[&[1, 2, 3]], &[]);
    await_isr(&client, &[1, 2, 3]);
    let paused_at = Instant::now();
    cluster.node(3).signal("STOP");
    client.await_brokers(2);
    let fenced_after = paused_at.elapsed();
    // The tool may connect to either broker.
    await_isr(&client, &[1, 2]);
    await_isr(&cluster.node(2).client(), &[1, 2]);
    let described = cluster.node(1).tool("topics --describe --topic orders").ok();
    described.says("Leader: 1\tReplicas: 1,2,3\tIsr: 1,2\t");
    assert!(fenced_after > Duration::from_secs(5), "fenced too early: {fenced_after:?}");
    cluster.node(3).signal("CONT");
    await_isr(&client, &[1, 2, 3]);

    let dump = dump_metadata_log(&mut cluster, 101);
    let position = |text: &str| dump.find(text).unwrap_or_else(|| panic!("no {text} in {dump}"));
    let isr_shrink = position("\"isr\":[1,2]}");
    let fenced = position("\"fenced\":1}");
    assert!(isr_shrink < fenced, "the ISR shrinks before the fencing");
    let rest = &dump[fenced..];
    let unfenced = rest.find("\"fenced\":-1}").expect("an unfencing record");
    let isr_expansion = rest.find("\"isr\":[1,2,3]}").expect("an ISR expansion");
    assert!(unfenced < isr_expansion, "unfencing precedes the ISR expansion");
}

/// Retries a tool across leader changes, and returns its output.
fn retry_tool(node: &Broker, line: &str) -> String {
    let mut output = String::new();
    await_that(line, || {
        let finished = node.tool(line);
        output.clone_from(&finished.stdout);
        finished.status.success()
    });
    output
}

/// The records of a controller's metadata log.
fn dump_metadata_log(cluster: &mut Cluster, controller: i32) -> String {
    let controller = cluster.node(controller);
    let logs = blackbox::segments(&controller.path("data/__cluster_metadata-0"));
    let logs: Vec<String> = logs.iter().map(|log| log.display().to_string()).collect();
    let dump = format!("dump-log --cluster-metadata-decoder --files {}", logs.join(","));
    retry_tool(controller, &dump)
}

#[test]
fn voter_is_added_and_removed() {
    let ports = [free_port(), free_port()];
    let servers = format!("127.0.0.1:{}", ports[0]);
    let settings =
        [("controller.quorum.bootstrap.servers", &*servers), ("controller.quorum.voters", "")];
    let mut first = Broker::prepare_controller(1, ports[0], &settings);
    let mut second = Broker::prepare_controller(2, ports[1], &settings);
    first.format(&format!("--cluster-id {CLUSTER_ID} --standalone")).ok();
    second.format(&format!("--cluster-id {CLUSTER_ID} --no-initial-controllers")).ok();
    first.start_and_wait();
    second.start_and_wait();
    let row = |status: &str| {
        let tool = "metadata-quorum --bootstrap-controller {controller} describe --replication";
        let output = first.tool(tool).stdout;
        let mut rows = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row.first() == Some(&"2") && row.last() == Some(&status));
        row.map(|row| row[1].to_owned())
    };
    let client = TestClient::of_controllers([&first]);
    await_that("the second node fetches", || !client.describe_quorum().observers.is_empty());
    assert!(row("Observer").is_some(), "node 2 starts as an observer");
    let config = second.properties_file().display().to_string();
    let tool = "metadata-quorum --bootstrap-controller {controller}";
    first.tool(&format!("{tool} --command-config {config} add-controller")).ok().says("Added");
    await_that("node 2 is a voter", || client.describe_quorum().current_voters.len() == 2);
    let directory = row("Follower").expect("node 2 is a voter");
    let remove =
        format!("remove-controller --controller-id 2 --controller-directory-id {directory}");
    first.tool(&format!("{tool} {remove}")).ok().says("Removed KRaft controller 2");
    await_that("node 2 fetches again", || !client.describe_quorum().observers.is_empty());
    assert!(row("Observer").is_some(), "node 2 continues as an observer");
}

// Tests configs (broker): controller.quorum.auto.join.enable
#[test]
fn auto_join_adds_voters_and_replaces_a_lost_directory() {
    let ports = [free_port(), free_port(), free_port()];
    let servers = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let settings = [
        ("controller.quorum.bootstrap.servers", &*servers),
        ("controller.quorum.voters", ""),
        ("controller.quorum.auto.join.enable", "true"),
    ];
    let prepare = |(id, port)| Broker::prepare_controller(id, port, &settings);
    let mut nodes: Vec<Broker> = (1..).zip(ports).map(prepare).collect();
    for (node, quorum) in nodes.iter_mut().zip(["--standalone", OBSERVER, OBSERVER]) {
        node.format(&format!("--cluster-id {CLUSTER_ID} {quorum}")).ok();
        node.start_and_wait();
    }
    let client = TestClient::of_controllers(&nodes);
    let voters = || {
        let voters = client.describe_quorum().current_voters;
        Vec::from_iter(voters.iter().map(|voter| (voter.replica_id, voter.replica_directory_id)))
    };
    await_that("there are three voters", || voters().len() == 3);
    let before = voters();

    let mut last = nodes.pop().expect("three nodes");
    last.kill();
    std::fs::remove_dir_all(last.data()).expect("removing");
    last.format(&format!("--cluster-id {CLUSTER_ID} {OBSERVER}")).ok();
    last.start_and_wait();
    await_that("the third votes with its new directory", || {
        let after = voters();
        after.len() == 3 && after.iter().filter(|voter| !before.contains(voter)).count() == 1
    });
}

/// The `format` option of a controller that starts as an observer.
const OBSERVER: &str = "--no-initial-controllers";

/// The node id and directory id of each voter.
fn voters(controller: &Broker) -> Vec<Vec<String>> {
    let tool = "metadata-quorum --bootstrap-controller {controller} describe --replication";
    let output = retry_tool(controller, tool);
    let is_voter = |line: &&str| line.contains("Leader") || line.contains("Follower");
    let key = |line: &str| line.split_whitespace().take(2).map(str::to_owned).collect();
    output.lines().filter(is_voter).map(key).collect()
}

#[test]
fn initial_controllers_form_a_quorum() {
    const DIRECTORIES: [&str; 3] =
        ["Zmlyc3QtZGlyZWN0b3J5MA", "b3RoZXItZGlyZWN0b3J5MQ", "dGhpcmQtZGlyZWN0b3J5Mg"];
    let ports = [free_port(), free_port(), free_port()];
    let servers = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let voter = |(id, (port, directory))| format!("{id}@127.0.0.1:{port}:{directory}");
    let all: Vec<String> = (1..).zip(ports.iter().zip(DIRECTORIES)).map(voter).collect();
    let settings =
        [("controller.quorum.bootstrap.servers", &*servers), ("controller.quorum.voters", "")];
    let mut nodes: Vec<Broker> = Vec::new();
    for (id, port) in (1..).zip(ports) {
        let node = Broker::prepare_controller(id, port, &settings);
        let quorum = format!("--initial-controllers {}", all.join(","));
        node.format(&format!("--cluster-id {CLUSTER_ID} {quorum}")).ok();
        nodes.push(node);
    }
    nodes.iter_mut().for_each(Broker::launch);
    nodes.iter_mut().for_each(Broker::wait_until_ready);
    let mut keys = voters(&nodes[0]);
    keys.sort();
    let expected = (1..).zip(DIRECTORIES).map(|(id, name)| vec![format!("{id}"), name.to_owned()]);
    assert_eq!(keys, expected.collect::<Vec<_>>());

    // The other two are a majority.
    nodes.remove(0).kill();
    assert_eq!(voters(&nodes[0]).len(), 3);
}

#[test]
fn voter_behind_the_log_start_fetches_a_snapshot() {
    let mut cluster = Cluster::start(
        3,
        1,
        &[
            ("metadata.log.max.record.bytes.between.snapshots", "4000"),
            ("metadata.max.retention.bytes", "12000"),
            ("internal.metadata.log.segment.bytes", "4000"),
            ("metadata.max.idle.interval.ms", "20"),
        ],
    );
    let (leader, _) = leader_and_epoch(&cluster);
    let lagging = cluster.controllers().into_iter().find(|id| *id != leader).expect("a follower");
    cluster.node(lagging).kill();
    cluster.node(1).client().create_topic("meanwhile", 20, &[]);
    let last = last_segment(cluster.node(lagging));
    await_that("the leader trims its log", || first_segment(cluster.node(leader)) > last);

    cluster.node(lagging).start_and_wait();
    await_that("the follower resets its log", || first_segment(cluster.node(lagging)) > last);
    let snapshots = |node: &Broker| metadata_files(node, ".checkpoint");
    assert!(!snapshots(cluster.node(lagging)).is_empty());
    // The remaining majority includes the voter that loaded the snapshot.
    cluster.node(leader).kill();
    cluster.node(1).client().create_topic("afterwards", 1, &[]);
    cluster.node(lagging).stop();
    cluster.node(lagging).start_and_wait();
    cluster.node(1).tool("topics --list").ok().prints_in_any_order(&["meanwhile", "afterwards"]);
}

fn first_segment(node: &Broker) -> String {
    metadata_files(node, ".log").first().cloned().unwrap_or_default()
}

fn last_segment(node: &Broker) -> String {
    metadata_files(node, ".log").last().cloned().unwrap_or_default()
}

/// The sorted names of the metadata log's files with this suffix.
fn metadata_files(node: &Broker, suffix: &str) -> Vec<String> {
    let dir = std::fs::read_dir(node.path("data/__cluster_metadata-0")).expect("listing");
    let names = dir.map(|entry| entry.expect("an entry").file_name().into_string());
    let mut names: Vec<String> = names.map(|name| name.expect("UTF-8")).collect();
    names.retain(|name| name.ends_with(suffix));
    names.sort();
    names
}

/// A controlled shutdown cannot complete without a controller, so it must time out.
#[test]
fn broker_stops_without_a_controller() {
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "3000")]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    cluster.node(101).stop();
    let started = Instant::now();
    cluster.node(1).stop();
    assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
}
