//! `format`, and its output as Kafka's tools read it.

use std::fs;

use blackbox::{Broker, CLUSTER_ID, free_port};

const OTHER_CLUSTER_ID: &str = "b3RoZXItY2x1c3Rlci1pZA";

#[test]
fn formatted_directory_is_read_by_kafkas_tools() {
    let broker = Broker::prepare(&[]);
    let data = broker.data().display().to_string();
    broker
        .format(&format!("--cluster-id {CLUSTER_ID}"))
        .ok()
        .says(&format!("Formatting metadata directory {data} with metadata.version 4.4-IV2."));
    broker
        .tool(&format!("storage info --config {}", broker.properties_file().display()))
        .ok()
        .prints(&format!(
            "Found log directory:\n  {data}\n\nFound metadata: {{cluster.id={CLUSTER_ID}, \
             directory.id=*, node.id=1, version=1}}"
        ));
    let checkpoint = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    let dumped = broker
        .tool(&format!("dump-log --cluster-metadata-decoder --files {data}/{checkpoint}"))
        .ok();
    let payloads: Vec<&str> = dumped
        .stdout
        .lines()
        .filter_map(|line| line.split_once("payload: ").map(|(_, payload)| payload))
        .collect();
    let expected = include_str!("../golden/bootstrap_records.txt");
    assert_eq!(payloads.join("\n"), expected.trim_end(), "{dumped}");
}

#[test]
fn formatted_directory_is_never_reformatted() {
    let broker = Broker::prepare(&[]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    let meta = broker.data().join("meta.properties");
    let before = fs::read(&meta).expect("reading");
    broker
        .format(&format!("--cluster-id {CLUSTER_ID}"))
        .fails()
        .says(&format!("{} is already formatted.", broker.data().display()));
    broker.format(&format!("--cluster-id {CLUSTER_ID} --ignore-formatted")).ok();
    broker
        .format(&format!("--cluster-id {OTHER_CLUSTER_ID} --ignore-formatted"))
        .fails()
        .says(OTHER_CLUSTER_ID)
        .says(CLUSTER_ID)
        .says(&meta.display().to_string());
    assert_eq!(fs::read(&meta).expect("reading"), before);
}

#[test]
fn log_dirs_of_different_clusters_prevent_startup() {
    let first = Broker::prepare(&[]);
    first.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    let second = Broker::prepare(&[]);
    second.format(&format!("--cluster-id {OTHER_CLUSTER_ID}")).ok();
    let both = format!("{},{}", first.data().display(), second.data().display());
    Broker::fails_to_start(&first, &[("log.dirs", &both)])
        .says("cluster.id")
        .says(OTHER_CLUSTER_ID);
}

#[test]
fn add_scram_writes_the_same_records_as_kafka() {
    let broker = Broker::prepare(&[]);
    let salt = "salt=\"MWx2NHBkbnc0ZndxN25vdGN4bTB5eTFrN3E=\"";
    let alice = format!("SCRAM-SHA-256=[name=alice,password=alice-secret,{salt},iterations=8192]");
    let bob = format!("SCRAM-SHA-512=[name=bob,{salt},saltedpassword=YCE=]");
    broker.format(&format!("--cluster-id {CLUSTER_ID} --add-scram {alice} -S {bob}")).ok();
    let file = "data/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    let file = broker.path(file);
    let dump = format!("dump-log --cluster-metadata-decoder --files {}", file.display());
    let dumped = broker.tool(&dump).ok();
    for user in include_str!("../golden/scram_records.txt").lines() {
        assert!(dumped.stdout.contains(user), "no {user} in {dumped}");
    }
}

#[test]
fn no_initial_controllers_keeps_a_static_quorum() {
    let mut broker = Broker::prepare(&[]);
    broker.format(&format!("--cluster-id {CLUSTER_ID} --no-initial-controllers")).ok();
    broker.launch();
    broker.wait_until_ready();
    assert_eq!(broker.client().describe_quorum().leader_id, 1);
}

#[test]
fn invalid_initial_voters_format_nothing() {
    let broker = Broker::prepare_broker(1, free_port(), &[]);
    broker.edit_properties(|file| {
        let lines = file.lines().filter(|line| !line.starts_with("controller.quorum."));
        let kept: String = lines.map(|line| format!("{line}\n")).collect();
        format!("{kept}controller.quorum.bootstrap.servers=127.0.0.1:{}\n", free_port())
    });
    let twice = format!("1@localhost:1:{CLUSTER_ID},1@localhost:2:{OTHER_CLUSTER_ID}");
    for (option, message) in [
        ("--standalone".to_owned(), "process.roles lacks controller"),
        (format!("--initial-controllers {twice}"), "lists node 1 twice"),
    ] {
        broker.format(&format!("--cluster-id {CLUSTER_ID} {option}")).fails().says(message);
        assert!(!broker.data().join("meta.properties").exists());
    }
}

#[test]
fn an_invalid_value_is_reported_with_its_key_and_line() {
    let broker = Broker::prepare(&[]);
    broker.edit_properties(|file| {
        let others: String = file
            .lines()
            .filter(|it| !it.starts_with("node.id"))
            .map(|it| format!("{it}\n"))
            .collect();
        format!("# comment\nnode.id=1\nmy.key=a\\\n  b\n\nnode.id=\"1\"\n{others}")
    });
    let failed = broker.format(&format!("--cluster-id {CLUSTER_ID}")).fails();
    failed.says(&format!("{}:6: invalid node.id '\"1\"'", broker.properties_file().display()));
}
