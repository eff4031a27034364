//! Compares `corelane metadata-shell` with Kafka's classes on the same files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::{
    Broker, CLUSTER_ID, Finished, Running, Target, await_that, corelane, free_port, quick_java,
    run_java, target,
};
use tempfile::TempDir;

use super::data_interchange::{assert_same, contents};

const METADATA_LOG: &str = "__cluster_metadata-0";
/// Yields a snapshot with more records after it.
const SNAPSHOTS: (&str, &str) = ("metadata.log.max.record.bytes.between.snapshots", "3000");

#[test]
fn kafka_metadata_renders_as_in_kafka() {
    // The shell under test is always Corelane's.
    if target() == Target::Kafka {
        return;
    }
    let sasl_port = free_port();
    let mut first = kafka_node(&[
        SNAPSHOTS,
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("delegation.token.secret.key", "secret"),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "PLAIN"),
        (
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_alice=\"alice-secret\";",
        ),
    ]);
    let sasl = format!("127.0.0.1:{sasl_port}");
    edit_properties(&first, "\nlisteners=", &format!("\nlisteners=SASL_PLAINTEXT://{sasl},"));
    first.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    first.start_and_wait();
    create_metadata(&first, &["topics", "everything", &sasl]);

    let voters = setting(&first, "controller.quorum.voters");
    let mut second = kafka_node(&[
        ("process.roles", "broker"),
        ("node.id", "2"),
        ("controller.quorum.voters", &voters),
        ("broker.rack", "rack-2"),
    ]);
    let own_controller = setting(&second, "listeners");
    let (_, own_controller) = own_controller.split_once(',').expect("two listeners");
    edit_properties(&second, &format!(",{own_controller}"), "");
    second.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    second.start_and_wait();
    create_metadata(&first, &["wait", "2", "replicated"]);
    second.stop();
    create_metadata(&first, &["shrunk", "move"]);

    wait_for_snapshot(&first.data().join(METADATA_LOG));

    // The shell works while the node holds the directory lock.
    let running = shell(&["--directory", &displayed(&first.data()), "tree", "/image"]).ok();
    assert_covers_all_metadata(&running.stdout);
    compare_copy(&first.data().join(METADATA_LOG));
    first.stop();
    let before = contents(&first.data());
    compare_directory_and_files(&first.data().join(METADATA_LOG));
    assert!(contents(&first.data()) == before, "the shell has changed something");
}

fn assert_covers_all_metadata(tree: &str) {
    for part in [
        "rack=Optional.empty, fenced=false, inControlledShutdown=false",
        "rack=Optional[rack-2], fenced=true, inControlledShutdown=true",
        "ControllerRegistration(id=1",
        "BROKER:1:",
        "CLIENT_METRICS:m-metrics:",
        "GROUP:m-group:",
        "TOPIC:m-configured:",
        "clientId(one two)_user(a\\(b\\)\\\\c):",
        "5.0E-4",
        "2.0000001E7",
        "SCRAM-SHA-512:\n    alice:\n",
        "operation=DESCRIBE_TOKENS",
        "permissionType=DENY",
        "patternType=PREFIXED",
        "(renewers=User:bob User:carol",
        "Optional[4.4-IV2]",
        "addingReplicas=[2]",
        "removingReplicas=[1]",
        "isr=[1], removingReplicas=[], addingReplicas=[], elr=[2]",
        "nextProducerId:\n    1",
    ] {
        assert!(tree.contains(part), "no {part} in\n{tree}");
    }
}

#[test]
fn corelane_metadata_renders_as_in_kafka() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[SNAPSHOTS]);
    create_metadata(&broker, &["topics"]);
    wait_for_snapshot(&broker.data().join(METADATA_LOG));
    let data = displayed(&broker.data());
    let running = shell(&["--directory", &data, "cat", "/image/topics/byName/m.many/name"]).ok();
    assert_eq!(running.stdout, "m.many\n");
    compare_copy(&broker.data().join(METADATA_LOG));
    broker.stop();
    compare_directory_and_files(&broker.data().join(METADATA_LOG));
    let input = "cd /image/topics\nls byName\nexit\nls\n";
    let mut command = Command::new(corelane());
    command.args(["metadata-shell", "--directory", &data]);
    let output = Running::start_with_input(&mut command, input).finish().ok();
    assert_eq!(output.stdout, "m-configured\nm.many\n", "{output}");
}

#[test]
fn invalid_paths_and_commands_fail() {
    if target() == Target::Kafka {
        return;
    }
    let dir = TempDir::with_prefix("blackbox-").expect("a directory");
    let path = displayed(dir.path());
    shell(&["--directory", &path, "ls"]).fails().says("holds no metadata: give a data directory");
    shell(&["--snapshot", &path, "ls"]).fails().says("cannot read ");
    shell(&["ls"]).fails().says("--snapshot <FILE>");
    fs::create_dir(dir.path().join(METADATA_LOG)).expect("creating");
    fs::write(dir.path().join(METADATA_LOG).join("00000000000000000000.log"), "").expect("writing");
    shell(&["--directory", &path, "cd", "/"])
        .fails()
        .says("choose from 'cat', 'find', 'ls', 'tree'");
    shell(&["--directory", &path, "cat"]).fails().says("too few arguments");
    assert_eq!(shell(&["-d", &path, "ls", "/"]).ok().stdout, "image\nlocal\n");
}

/// An unformatted Kafka node.
fn kafka_node(settings: &[(&str, &str)]) -> Broker {
    let mut broker = Broker::prepare(settings);
    broker.set_program(Target::Kafka);
    broker
}

fn edit_properties(broker: &Broker, part: &str, other: &str) {
    let text = fs::read_to_string(broker.properties_file()).expect("reading");
    assert_eq!(text.matches(part).count(), 1, "{part} in\n{text}");
    fs::write(broker.properties_file(), text.replace(part, other)).expect("writing settings");
}

fn setting(broker: &Broker, key: &str) -> String {
    let text = fs::read_to_string(broker.properties_file()).expect("reading");
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.expect("the key is set").to_owned()
}

fn create_metadata(broker: &Broker, words: &[&str]) {
    let mut command = quick_java("MetadataMaker");
    run_java(command.arg(broker.address()).args(words), "").ok();
}

fn shell(arguments: &[&str]) -> Finished {
    Running::start(Command::new(corelane()).arg("metadata-shell").args(arguments)).finish()
}

fn displayed(path: &Path) -> String {
    path.display().to_string()
}

/// The snapshots and segments of a log.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("listing");
    let all = entries.map(|entry| entry.expect("a directory entry").path());
    let suffixes = [".log", ".checkpoint"];
    all.filter(|path| suffixes.iter().any(|suffix| displayed(path).ends_with(suffix))).collect()
}

/// Waits for a snapshot besides the bootstrap one. No-op records keep the log growing.
fn wait_for_snapshot(dir: &Path) {
    await_that("a snapshot", || files(dir).len() > 2);
}

#[track_caller]
fn compare_directory_and_files(dir: &Path) {
    let mut all = vec![("directory", dir.to_owned())];
    all.extend(files(dir).into_iter().map(|file| ("file", file)));
    compare_trees(&all);
}

/// A running node changes its files, so both readers get one copy.
fn compare_copy(dir: &Path) {
    let copy = TempDir::with_prefix("blackbox-").expect("a directory");
    let target = copy.path().join(METADATA_LOG);
    fs::create_dir(&target).expect("creating");
    for entry in fs::read_dir(dir).expect("listing") {
        let path = entry.expect("a directory entry").path();
        // A file that the node deletes meanwhile is obsolete.
        drop(fs::copy(&path, target.join(path.file_name().expect("a file name"))));
    }
    compare_trees(&[("directory", target)]);
}

/// Compares the output of `find`, `cat` and `tree` for each file or directory.
#[track_caller]
fn compare_trees(all: &[(&str, PathBuf)]) {
    let mut command = quick_java("MetadataTree");
    command.args(all.iter().flat_map(|(kind, path)| [(*kind).to_owned(), displayed(path)]));
    let kafka = run_java(&command, "").ok().stdout;
    let parts: Vec<&str> = kafka.split("--- ").skip(1).collect();
    assert_eq!(parts.len(), 4 * all.len(), "{kafka}");
    for ((kind, path), parts) in all.iter().zip(parts.chunks(4)) {
        let part = |index: usize, name: &str| {
            parts[index].strip_prefix(name).expect("a section name").trim_start_matches('\n')
        };
        let option = if *kind == "file" { "--snapshot" } else { "--directory" };
        let path = displayed(path);
        let run = |words: &[&str]| shell(&[&[option, &path], words].concat()).ok().stdout;
        assert_same(part(0, "find"), &run(&["find", "/image"]));
        let leaves: Vec<&str> = part(1, "leaves").lines().collect();
        assert_same(part(2, "cat"), &run(&[&["cat"], &*leaves].concat()));
        assert_same(part(3, "tree"), &run(&["tree", "/image"]));
    }
}
