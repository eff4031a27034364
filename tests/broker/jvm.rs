//! Options that make short-lived JVMs cheap: the C1 compiler only, and class data sharing.
//!
//! The archive holds the classes and lambdas that a Kafka broker and the common tools load in a
//! training run. It is built on first use, and again when the JDK or the jars change.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use xtask::kafka;

use super::{Broker, CLUSTER_ID};
use crate::process::{Running, await_that};
use crate::wire;

const OPTIONS: &[&str] = &[
    "-Xmx768M",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xlog:disable",
];

/// Tools of the training run, with their arguments.
const TRAINING: &[(&str, &str)] = &[
    ("topics", "--create --topic t"),
    ("topics", "--describe"),
    ("console-producer", "--topic t --request-timeout-ms 60000 --message-send-max-retries 1000"),
    ("console-consumer", "--topic t --group g --from-beginning --max-messages 1"),
    ("consumer-groups", "--describe --group g"),
    ("configs", "--alter --topic t --add-config retention.ms=-1"),
    ("get-offsets", "--topic t"),
    ("metadata-quorum", "describe --status"),
];

/// Options for a JVM whose class path starts with Kafka's jars.
pub(crate) fn options() -> Vec<&'static str> {
    static ARCHIVE: LazyLock<String> = LazyLock::new(archive_option);
    [OPTIONS, &[ARCHIVE.as_str()]].concat()
}

/// The command for one of Kafka's tools, with `extra` JVM options.
pub(crate) fn tool(name: &str, extra: &[&str]) -> Command {
    kafka::tool_with(name, &[&options(), extra].concat()).unwrap_or_else(|error| panic!("{error}"))
}

/// The same for another release, which has no archive.
pub(crate) fn tool_of_release(version: &str, name: &str, extra: &[&str]) -> Command {
    kafka::tool_of_release(version, name, &[OPTIONS, extra].concat())
        .unwrap_or_else(|error| panic!("{error}"))
}

fn archive_option() -> String {
    let class_path = kafka::class_path().unwrap_or_else(|error| panic!("{error}"));
    let lock = fs::File::create(kafka::folder().join("classes.lock")).expect("creating a lock");
    lock.lock().expect("locking the archive");
    let option = format!("-XX:SharedArchiveFile={}", kafka::folder().join("classes.jsa").display());
    let java = |arguments: &[&str]| {
        let mut command = Command::new("java");
        Running::start(command.arg(&option).arg("-cp").arg(&class_path).args(arguments)).finish()
    };
    if !java(&["-Xshare:on", "-version"]).status.success() {
        let list = kafka::folder().join("classes.txt");
        fs::write(&list, train()).expect("writing the class list");
        java(&["-Xshare:dump", &format!("-XX:SharedClassListFile={}", list.display())]).ok();
    }
    option
}

/// Runs a Kafka broker and the tools against it. Returns their merged class list.
fn train() -> String {
    let broker = Broker::prepare(&[]);
    let mut lists = Vec::new();
    let mut recorded = |name: &str| {
        let list = broker.path(&format!("classes-{}", lists.len()));
        let option = format!("-XX:DumpLoadedClassList={}", list.display());
        lists.push(list);
        kafka::tool_with(name, &[OPTIONS, &[&option]].concat())
            .unwrap_or_else(|error| panic!("{error}"))
    };
    let format = ["format", "--cluster-id", CLUSTER_ID, "--config"];
    Running::start(recorded("storage").args(format).arg(broker.settings())).finish().ok();
    let server = Running::start(recorded("server-start").arg(broker.settings()));
    await_that("Kafka listens", || wire::connect(broker.port()).is_ok());
    for (name, arguments) in TRAINING {
        let mut command = recorded(name);
        command.arg("--bootstrap-server").arg(broker.address()).args(arguments.split(' '));
        // A tool that fails only makes the archive smaller.
        Running::start_with_input(&mut command, "record\n").finish();
    }
    server.stop();
    let mut seen = BTreeSet::new();
    lists.iter().flat_map(|list| entries(list)).filter(|entry| seen.insert(entry.clone())).collect()
}

/// The complete lines of a class list, without the ids, which are unique only within one list.
fn entries(list: &Path) -> Vec<String> {
    let text = fs::read_to_string(list).expect("reading a class list");
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.map(|line| format!("{}\n", line.split(" id: ").next().unwrap_or(line))).collect()
}
