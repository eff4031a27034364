//! Java commands for tests, tuned for the CPU cost of short-lived JVMs. Not for measurements.
//!
//! A class data archive holds the classes and lambdas that a Kafka node and the common tools load
//! in a training run. It is built on first use, and again when the JDK or the jars change.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs};

use tempfile::TempDir;

use crate::child::Child;
use crate::layout::{CLUSTER_ID, Layout, Member, Roles};
use crate::process::Process;
use crate::retry::retry;
use crate::{cache, kafka};

const COMMON_OPTIONS: &[&str] = &[
    "-Xmx768M",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xlog:disable",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

const SERVER_OPTIONS: &[&str] = &["-Xms256M", "-Dcorelane.log.level=info"];

/// Most of a client's code runs too briefly to repay compiling it. Log4j's simple logger prints
/// warnings to standard error without loading Log4j Core, which a node needs for its logger API.
const CLIENT_OPTIONS: &[&str] = &[
    "-XX:CompileThresholdScaling=10",
    "-Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory",
    "-Dorg.apache.logging.log4j.simplelog.level=WARN",
];

/// The tools of the training run, with their arguments.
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
const TRAINING_SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];
/// The timeout of each step that builds the archive.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The command for a tool of a Kafka release. Only [`kafka::VERSION`] has an archive.
///
/// # Errors
/// The tool is unknown, or the jars or the archive cannot be built.
pub fn tool(version: &str, name: &str) -> Result<Command, String> {
    let archive = (version == kafka::VERSION).then(archive).transpose()?;
    kafka::tool_with(version, name, &options(name, archive))
}

/// The command for a client class, with `class_path` after Kafka's jars.
///
/// # Errors
/// The jars or the archive cannot be built.
pub fn java(class_path: &[&Path], class: &str) -> Result<Command, String> {
    kafka::java_with(&options(class, Some(archive()?)), class_path, class)
}

/// The command of `connect-mirror-maker.sh`.
///
/// # Errors
/// The jars cannot be fetched.
pub fn mirror_maker() -> Result<Command, String> {
    kafka::mirror_maker_with(&[COMMON_OPTIONS, CLIENT_OPTIONS].concat())
}

/// Builds the archive if necessary. Returns the JVM option that selects it.
pub(crate) fn archive() -> Result<&'static str, String> {
    static OPTION: LazyLock<Result<String, String>> = LazyLock::new(|| {
        let path = kafka::cache_dir().join("classes.jsa");
        cache::build_once(&path, &archive_key()?, dump)?;
        Ok(format!("-XX:SharedArchiveFile={}", path.display()))
    });
    OPTION.as_deref().map_err(String::clone)
}

fn options<'a>(name: &str, extra: Option<&'a str>) -> Vec<&'a str> {
    let specific = if name == kafka::SERVER { SERVER_OPTIONS } else { CLIENT_OPTIONS };
    [COMMON_OPTIONS, specific, extra.as_slice()].concat()
}

/// The archive's cache key. A JVM silently ignores an archive that does not match.
fn archive_key() -> Result<String, String> {
    let mut files = cache::files(&kafka::jar_dir()?, "jar")?;
    files.push(java_binary()?);
    let recipe = [COMMON_OPTIONS, SERVER_OPTIONS, CLIENT_OPTIONS];
    Ok(format!("{recipe:?}\n{TRAINING:?}\n{}", cache::fingerprint(&files)?))
}

fn java_binary() -> Result<PathBuf, String> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).find_map(|it| it.join("java").canonicalize().ok());
    found.ok_or_else(|| "`java` is not on the PATH; install JDK 17".to_owned())
}

fn dump(archive: &Path) -> Result<(), String> {
    let fail = |error| format!("building the class data archive: {error}");
    let directory = TempDir::with_prefix("corelane-training-").map_err(fail)?;
    train(directory.path())?;
    let (mut seen, mut merged) = (BTreeSet::new(), String::new());
    for list in cache::files(directory.path(), "classes")? {
        let text = fs::read_to_string(list).map_err(fail)?;
        merged.extend(entries(&text).filter(|entry| seen.insert(entry.clone())));
    }
    let list = directory.path().join("merged");
    fs::write(&list, merged).map_err(fail)?;
    let mut command = Command::new("java");
    command.args(["-Xshare:dump", &format!("-XX:SharedClassListFile={}", list.display())]);
    command.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
    Child::run(command.arg("-cp").arg(kafka::jar_dir()?.join("*")), TIMEOUT).map(drop)
}

/// Runs a Kafka node and the tools against it. Each JVM writes a class list into `directory`.
fn train(directory: &Path) -> Result<(), String> {
    let mut count = 0;
    let mut recorded = |name: &str| {
        count += 1;
        let option = format!("-XX:DumpLoadedClassList={}/{count}.classes", directory.display());
        kafka::tool_with(kafka::VERSION, name, &options(name, Some(&option)))
    };
    let (member, file) = (Member::reserve(1, Roles::Combined)?, directory.join("properties"));
    let properties = Layout::new(vec![member]).properties(&member, &directory.join("data"));
    let written = fs::write(&file, properties.with(TRAINING_SETTINGS).to_string());
    written.map_err(|error| format!("writing {}: {error}", file.display()))?;
    let format = ["format", "--cluster-id", CLUSTER_ID, "--config"];
    Child::run(recorded("storage")?.args(format).arg(&file), TIMEOUT)?;
    let mut command = recorded(kafka::SERVER)?;
    command.arg(&file);
    let server = Process::spawn(command, &directory.join("log"), directory)?;
    retry(TIMEOUT, Duration::from_millis(100), || {
        TcpStream::connect(member.address())
            .map_err(|error| format!("connecting to Kafka: {error}"))
    })?;
    for (name, arguments) in TRAINING {
        let mut command = recorded(name)?;
        command.args(["--bootstrap-server", &member.address().to_string()]);
        // A tool that fails only makes the archive smaller.
        Child::spawn(command.args(arguments.split(' ')), "record\n")?.finish(TIMEOUT)?;
    }
    server.stop(TIMEOUT).map(drop)
}

/// The complete lines of a class list, without the ids, which are unique only within one list.
fn entries(list: &str) -> impl Iterator<Item = String> {
    let lines = list.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.map(|line| format!("{}\n", line.split(" id: ").next().unwrap_or(line)))
}
