//! Several nodes: controllers that elect a leader, come and go; brokers that are fenced and return.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use blackbox::{
    Broker, CLUSTER_ID, Cluster, Running, Target, TestClient, await_that, corelane, free_port,
    target,
};
use serde_json::{Value, json};

/// The folder of the metadata log.
const LOG: &str = "data/__cluster_metadata-0";

/// One node, one topic, and what the log of the metadata holds then.
#[test]
fn a_cluster_is_remembered_in_an_ordinary_log() {
    let mut node = Broker::prepare(&[
        ("controller.quorum.bootstrap.servers", "127.0.0.1:{controller_port}"),
        ("controller.quorum.voters", ""),
    ]);
    node.format(&format!("--cluster-id {CLUSTER_ID} --standalone")).ok();
    node.start_again();
    let status = node.tool("metadata-quorum describe --status").ok().stdout;
    let fields = status.lines().filter_map(|line| line.split_once(':'));
    let fields: BTreeMap<&str, &str> = fields.map(|(name, value)| (name, value.trim())).collect();
    let voters: Value = serde_json::from_str(fields["CurrentVoters"]).expect("it is JSON");
    let directory = voters[0]["directoryId"].as_str().expect("it has one").to_owned();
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

    let folder = node.path(LOG);
    let files = fs::read_dir(&folder).expect("it is there").map(|file| file.expect("a file"));
    let mut files: Vec<_> = files.map(|file| file.file_name()).collect();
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
        fs::read_to_string(folder.join("quorum-state")).expect("it remembers the election"),
        "{\"leaderId\":1,\"leaderEpoch\":1,\"votedId\":-1,\
         \"votedDirectoryId\":\"AAAAAAAAAAAAAAAAAAAAAA\",\"data_version\":1}"
    );
    holds_the_topic(&node, &directory);
    node.stop();
    if target() == Target::Corelane {
        is_shown_as_a_tree(&node, &directory);
    }
}

/// The records of the log: control records first, one batch for the topic, and idle ones behind.
fn holds_the_topic(node: &Broker, directory: &str) {
    node.client().await_metadata_records(3);
    let mut batches = Vec::new();
    let is_idle = |record: &Record| record.kind == "NO_OP_RECORD";
    await_that("records that say nothing", || {
        batches = dumped(node);
        batches.iter().rev().take_while(|batch| batch.iter().all(is_idle)).count() >= 3
    });
    let kinds = |batch: &[Record]| -> Vec<String> {
        batch.iter().map(|record| record.kind.clone()).collect()
    };
    assert_eq!(kinds(&batches[0]), ["LeaderChange", "KRaftVersion", "KRaftVoters"]);
    let voter = json!({"voterId": 1});
    let leads = json!({"version": 0, "leaderId": 1, "voters": [voter], "grantingVoters": [voter]});
    assert_eq!(batches[0][0].data, leads);
    assert_eq!(batches[0][1].data, json!({"version": 0, "kRaftVersion": 1}));
    assert_eq!(batches[0][2].data["voters"][0]["voterDirectoryId"], directory);

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let records = batches[1..].iter().flatten().filter(|record| !is_idle(record));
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
    let topic = batches.iter().find(has_topic).expect("it was created");
    let id = &topic[0].data["topicId"];
    assert_eq!(topic[0].data, json!({"name": "orders", "topicId": id}));
    assert_eq!(topic.len(), 4, "one batch has all of it");
    for (index, partition) in topic[1..].iter().enumerate() {
        let expected = json!({
            "partitionId": index, "topicId": id, "replicas": [1], "isr": [1],
            "removingReplicas": [], "addingReplicas": [], "leader": 1, "leaderEpoch": 0,
            "partitionEpoch": 0, "directories": [directory],
        });
        assert_eq!((&*partition.kind, &partition.data), ("PARTITION_RECORD", &expected));
    }

    // `metadata.max.idle.interval.ms` is 500. One that was late is followed sooner.
    let idle: Vec<i64> =
        batches.iter().flatten().filter(|it| is_idle(it)).map(|it| it.time_ms).collect();
    let span = idle[idle.len() - 1] - idle[0];
    assert!(span / (idle.len() as i64 - 1) >= 400, "{idle:?}");
}

/// What a shell makes of the log. The node has left its partitions before it stopped.
fn is_shown_as_a_tree(node: &Broker, directory: &str) {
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
fn dumped(node: &Broker) -> Vec<Vec<Record>> {
    let log = node.path(LOG).join("00000000000000000000.log");
    let dump = format!("dump-log --cluster-metadata-decoder --files {}", log.display());
    let said = node.tool(&dump).ok().stdout;
    let mut batches: Vec<Vec<Record>> = Vec::new();
    for line in said.lines() {
        if line.starts_with("baseOffset: ") {
            batches.push(Vec::new());
        }
        let Some(line) = line.strip_prefix("| ") else { continue };
        let (place, json) = line.split_at(line.find('{').expect("a record is JSON"));
        let mut json: Value = serde_json::from_str(json).expect("a record is JSON");
        let words: Vec<&str> = place.split_whitespace().collect();
        let time = words.iter().position(|word| *word == "CreateTime:").expect("it has a time");
        let time_ms = words[time + 1].parse().expect("it is a number");
        let (kind, data) = match json["type"].as_str() {
            Some(kind) => (kind.to_owned(), json["data"].take()),
            // A control record's name stands before it.
            None => (words[words.len() - 1].trim_end_matches(':').to_owned(), json),
        };
        batches.last_mut().expect("a batch").push(Record { kind, data, time_ms });
    }
    batches
}

/// Three controllers and a broker; whoever leads is killed.
#[test]
fn controllers_elect_another_leader_and_go_on() {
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
    // On a machine with much to do it may have been followed by another one.
    await_that("whoever leads remembers the election", || {
        let (next, next_epoch) = leader_and_epoch(&cluster);
        assert_ne!(next, leader);
        assert!(next_epoch > epoch, "epoch {next_epoch} after {epoch}");
        let state = cluster.node(next).path("data/__cluster_metadata-0/quorum-state");
        let state = std::fs::read_to_string(state).expect("it remembers the election");
        state.contains(&format!("\"leaderId\":{next},\"leaderEpoch\":{next_epoch}"))
    });

    // Who was killed comes back as a follower, and has what was decided meanwhile.
    cluster.node(leader).start_again();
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

/// Others are told the name of the machine, since nobody can connect to every address.
#[test]
fn controllers_that_listen_at_every_address_are_found() {
    let mut cluster = Cluster::prepare(3, 1, &[]);
    for id in cluster.controllers() {
        cluster.node(id).change_settings(|settings| {
            settings.replace("listeners=CONTROLLER://127.0.0.1:", "listeners=CONTROLLER://:")
        });
    }
    cluster.start_all();
    cluster.node(1).client().create_topic("orders", 1, &[]);
    let (leader, _) = leader_and_epoch(&cluster);
    cluster.node(leader).kill();
    cluster.node(1).client().create_topic("payments", 1, &[]);
}

/// The controller knows that it let the broker go, and does not wait for the end of its session.
#[test]
fn a_broker_that_was_stopped_in_order_is_back_at_once() {
    // Apache Kafka lets it wait for that.
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "3600000")]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    cluster.node(1).stop();
    cluster.node(1).start_again();
    cluster
        .client()
        .await_partitions("orders", |it| it.leader == 1 && it.replicas == [1] && it.isr == [1]);
}

/// Three controllers and a broker. Whoever leads stands still, so that no connection breaks, and
/// the broker's session with the next one begins in time.
#[test]
fn a_leader_that_stands_still_costs_no_broker_its_session() {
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
    // Each is a batch of its own, two a second: they last longer than two sessions.
    let addresses = others.iter().map(|id| cluster.node(*id).address());
    TestClient::new(addresses.collect()).await_metadata_records(27);
    let mut since = Vec::new();
    await_that("idle records of the next leader", || {
        let records = metadata(&mut cluster, other);
        let Some(leads) = records.rfind("LeaderChange") else { return false };
        since = records[leads..].lines().map(str::to_owned).collect();
        let epoch = records.matches("LeaderChange").count();
        epoch > 1 && since.iter().filter(|line| line.contains("NO_OP_RECORD")).count() > 26
    });
    let fenced: Vec<_> = since.iter().filter(|line| line.contains("\"fenced\":1}")).collect();
    assert!(fenced.is_empty(), "{fenced:?}");
    cluster.node(leader).signal("CONT");
}

/// One controller and three brokers; a broker stops answering, and comes back.
#[test]
fn a_frozen_broker_is_fenced_and_returns() {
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
    let frozen = Instant::now();
    cluster.node(3).signal("STOP");
    client.await_brokers(2);
    let fenced_after = frozen.elapsed();
    // The tool may ask either broker.
    await_isr(&client, &[1, 2]);
    await_isr(&cluster.node(2).client(), &[1, 2]);
    let described = cluster.node(1).tool("topics --describe --topic orders").ok();
    described.says("Leader: 1\tReplicas: 1,2,3\tIsr: 1,2\t");
    assert!(fenced_after > Duration::from_secs(5), "its session lasts longer: {fenced_after:?}");
    cluster.node(3).signal("CONT");
    await_isr(&client, &[1, 2, 3]);

    let dump = metadata(&mut cluster, 101);
    let place = |text: &str| dump.find(text).unwrap_or_else(|| panic!("no {text} in {dump}"));
    let leaves = place("\"isr\":[1,2]}");
    let fenced = place("\"fenced\":1}");
    assert!(leaves < fenced, "it leaves its partitions before it is fenced");
    let rest = &dump[fenced..];
    let unfenced = rest.find("\"fenced\":-1}").expect("it is unfenced");
    let returns = rest.find("\"isr\":[1,2,3]}").expect("it is in sync again");
    assert!(unfenced < returns, "it is unfenced before it is in sync");
}

/// What a tool says once it can: whoever it asks may be about to change.
fn said(node: &Broker, line: &str) -> String {
    let mut said = String::new();
    await_that(line, || {
        let finished = node.tool(line);
        said.clone_from(&finished.stdout);
        finished.status.success()
    });
    said
}

/// The records of a controller's metadata log.
fn metadata(cluster: &mut Cluster, controller: i32) -> String {
    let controller = cluster.node(controller);
    let logs = blackbox::segments(&controller.path("data/__cluster_metadata-0"));
    let logs: Vec<String> = logs.iter().map(|log| log.display().to_string()).collect();
    let dump = format!("dump-log --cluster-metadata-decoder --files {}", logs.join(","));
    said(controller, &dump)
}

#[test]
fn controllers_come_and_go() {
    let ports = [free_port(), free_port()];
    let servers = format!("127.0.0.1:{}", ports[0]);
    let settings =
        [("controller.quorum.bootstrap.servers", &*servers), ("controller.quorum.voters", "")];
    let mut first = Broker::prepare_controller(1, ports[0], &settings);
    let mut second = Broker::prepare_controller(2, ports[1], &settings);
    first.format(&format!("--cluster-id {CLUSTER_ID} --standalone")).ok();
    second.format(&format!("--cluster-id {CLUSTER_ID} --no-initial-controllers")).ok();
    first.start_again();
    second.start_again();
    let row = |status: &str| {
        let tool = "metadata-quorum --bootstrap-controller {controller} describe --replication";
        let said = first.tool(tool).stdout;
        let mut rows = said.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row.first() == Some(&"2") && row.last() == Some(&status));
        row.map(|row| row[1].to_owned())
    };
    let client = TestClient::of_controllers([&first]);
    await_that("the second node fetches", || !client.describe_quorum().observers.is_empty());
    assert!(row("Observer").is_some(), "it begins as an observer");
    let config = second.settings().display().to_string();
    let tool = "metadata-quorum --bootstrap-controller {controller}";
    first.tool(&format!("{tool} --command-config {config} add-controller")).ok().says("Added");
    await_that("it votes", || client.describe_quorum().current_voters.len() == 2);
    let directory = row("Follower").expect("it votes");
    let remove =
        format!("remove-controller --controller-id 2 --controller-directory-id {directory}");
    first.tool(&format!("{tool} {remove}")).ok().says("Removed KRaft controller 2");
    await_that("it fetches again", || !client.describe_quorum().observers.is_empty());
    assert!(row("Observer").is_some(), "it goes on as an observer");
}

/// Two controllers that were formatted for no quorum of their own make themselves voters, one of
/// them a second time when its directory was lost.
#[test]
fn controllers_join_by_themselves() {
    let ports = [free_port(), free_port(), free_port()];
    let servers = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let settings = [
        ("controller.quorum.bootstrap.servers", &*servers),
        ("controller.quorum.voters", ""),
        ("controller.quorum.auto.join.enable", "true"),
    ];
    let prepare = |(id, port)| Broker::prepare_controller(id, port, &settings);
    let mut nodes: Vec<Broker> = (1..).zip(ports).map(prepare).collect();
    for (node, quorum) in nodes.iter_mut().zip(["--standalone", NO_QUORUM, NO_QUORUM]) {
        node.format(&format!("--cluster-id {CLUSTER_ID} {quorum}")).ok();
        node.start_again();
    }
    let client = TestClient::of_controllers(&nodes);
    let voters = || {
        let voters = client.describe_quorum().current_voters;
        Vec::from_iter(voters.iter().map(|voter| (voter.replica_id, voter.replica_directory_id)))
    };
    await_that("all of them vote", || voters().len() == 3);
    let before = voters();

    let mut last = nodes.pop().expect("there are three");
    last.kill();
    std::fs::remove_dir_all(last.data()).expect("its disk is lost");
    last.format(&format!("--cluster-id {CLUSTER_ID} {NO_QUORUM}")).ok();
    last.start_again();
    await_that("the third votes with its new directory", || {
        let after = voters();
        after.len() == 3 && after.iter().filter(|voter| !before.contains(voter)).count() == 1
    });
}

/// Lets a node fetch the log of a quorum that it is no part of yet.
const NO_QUORUM: &str = "--no-initial-controllers";

/// The voters, each with its number and directory, as a controller says.
fn voters(controller: &Broker) -> Vec<Vec<String>> {
    let tool = "metadata-quorum --bootstrap-controller {controller} describe --replication";
    let said = said(controller, tool);
    let votes = |line: &&str| line.contains("Leader") || line.contains("Follower");
    let key = |line: &str| line.split_whitespace().take(2).map(str::to_owned).collect();
    said.lines().filter(votes).map(key).collect()
}

/// Three controllers that were formatted as the voters of one quorum.
#[test]
fn a_quorum_is_formatted_as_a_whole() {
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

    // Two of them are a majority.
    nodes.remove(0).kill();
    assert_eq!(voters(&nodes[0]).len(), 3);
}

/// A controller was away while the others forgot the beginning of the log.
#[test]
fn a_controller_that_was_away_for_long_gets_a_snapshot() {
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
    let away = cluster.controllers().into_iter().find(|id| *id != leader).expect("two follow");
    cluster.node(away).kill();
    cluster.node(1).client().create_topic("meanwhile", 20, &[]);
    let last = last_log(cluster.node(away));
    await_that("the log begins later", || first_log(cluster.node(leader)) > last);

    cluster.node(away).start_again();
    await_that("its log does, too", || first_log(cluster.node(away)) > last);
    let snapshots = |node: &Broker| metadata_files(node, ".checkpoint");
    assert!(!snapshots(cluster.node(away)).is_empty());
    // It can lead with what the snapshot said.
    cluster.node(leader).kill();
    cluster.node(1).client().create_topic("afterwards", 1, &[]);
    cluster.node(away).stop();
    cluster.node(away).start_again();
    cluster.node(1).tool("topics --list").ok().prints_in_any_order(&["meanwhile", "afterwards"]);
}

/// Where the metadata log of a node begins, as the name of its first segment says.
fn first_log(node: &Broker) -> String {
    metadata_files(node, ".log").first().cloned().unwrap_or_default()
}

fn last_log(node: &Broker) -> String {
    metadata_files(node, ".log").last().cloned().unwrap_or_default()
}

/// The files of the metadata log with this ending, in order.
fn metadata_files(node: &Broker, ending: &str) -> Vec<String> {
    let folder = std::fs::read_dir(node.path("data/__cluster_metadata-0")).expect("it has one");
    let names = folder.map(|entry| entry.expect("it is there").file_name().into_string());
    let mut names: Vec<String> = names.map(|name| name.expect("it is plain")).collect();
    names.retain(|name| name.ends_with(ending));
    names.sort();
    names
}

/// Nobody can let a broker go whose controllers have stopped before it.
#[test]
fn a_broker_stops_though_no_controller_is_left() {
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "3000")]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    cluster.node(101).stop();
    let asked = Instant::now();
    cluster.node(1).stop();
    assert!(asked.elapsed() < Duration::from_secs(20), "{:?}", asked.elapsed());
}
