//! Builds and runs the clients of the campaigns `ecosystem` and `comparison`. Those of
//! `tests/blackbox/ecosystem` are built in `target/ecosystem`, with their libraries.
//!
//! Each client is a program that runs until SIGTERM:
//!
//! | Arguments | Work | Lines of output |
//! |---|---|---|
//! | `produce BROKERS TOPIC` | sends up to 100 numbers per second | `acked N`, `failed N ERROR` |
//! | `consume BROKERS TOPIC` | reads as the group `TOPIC` | `read N PARTITION OFFSET` |
//!
//! The numbers count from 0, and their keys are their last two digits.
//!
//! The clients in Go, Java and on librdkafka keep their library's defaults, except for settings of
//! the form `NAME=VALUE` before those arguments. They also print `sent N`, and `error ERROR` if a
//! consumer gets one. In each line, the time in milliseconds since 1970 follows the numbers.
//! With the environment variable `BURST`, they send that many numbers at once, at the same moments.

pub(crate) mod checker;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use blackbox::{Running, python, quick_java};
use harness::workspace_root;

/// The first build downloads several hundred megabytes.
const BUILD_TIMEOUT: Duration = Duration::from_secs(1_800);

/// A program with a producer and a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Library {
    /// The Go program, with the name of one of its libraries and any settings.
    Go(&'static str),
    Java,
    Librdkafka,
    Aiokafka,
    KafkaJs,
}

/// A program that copies a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Flink,
    Spark,
}

impl Library {
    pub(crate) fn build(self) {
        match self {
            Library::Go(_) => {
                run(tool("go vet", source("go")).arg("."));
                run(tool("go build -o", source("go")).arg(output("go")));
            }
            Library::Java | Library::Librdkafka => {}
            Library::Aiokafka => {
                run(tool("python3 -m venv", source("aiokafka")).arg(output("aiokafka")));
                let mut pip = Command::new(output("aiokafka/bin/pip"));
                run(pip.args(["install", "-r"]).arg(source("aiokafka/requirements.txt")));
            }
            Library::KafkaJs => {
                // Node.js looks for packages beside the script.
                fs::create_dir_all(output("kafkajs")).expect("creating a directory");
                for name in ["client.js", "package.json", "package-lock.json"] {
                    let path = format!("kafkajs/{name}");
                    fs::copy(source(&path), output(&path)).expect("copying");
                }
                run(&mut tool("npm ci --ignore-scripts --no-audit --no-fund", output("kafkajs")));
            }
        }
    }

    pub(crate) fn command(self) -> Command {
        let with = |program: PathBuf, arguments: &[PathBuf]| {
            let mut command = Command::new(program);
            command.args(arguments);
            command
        };
        let mut command = match self {
            Library::Go(line) => {
                with(output("go"), &Vec::from_iter(line.split(' ').map(Into::into)))
            }
            Library::Java => quick_java("Plain"),
            Library::Librdkafka => python("plain.py"),
            Library::Aiokafka => {
                with(output("aiokafka/bin/python"), &[source("aiokafka/client.py")])
            }
            Library::KafkaJs => with("node".into(), &[output("kafkajs/client.js")]),
        };
        command.env("PYTHONUNBUFFERED", "1");
        command
    }
}

impl Job {
    pub(crate) fn build(self) {
        let (sources, directory) = (source(self.name()), output(self.name()));
        // The jars of other versions must not stay on the class path.
        drop(fs::remove_dir_all(&directory));
        let fetch = "mvn --quiet --batch-mode dependency:copy-dependencies -DincludeScope=runtime";
        run(tool(fetch, sources.clone()).arg(format!("-DoutputDirectory={}", directory.display())));
        run(tool("javac -proc:none -cp * -d .", directory).arg(sources.join("Copy.java")));
    }

    /// Its temporary files, which a kill leaves behind, go into the working directory.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new("java");
        command.args(["-Xmx1G", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
        command.args(["-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
        for package in ["java.lang", "java.nio", "java.util", "sun.nio.ch"] {
            command.arg(format!("--add-opens=java.base/{package}=ALL-UNNAMED"));
        }
        let class_path = format!("{0}:{0}/*", output(self.name()).display());
        command.args(["-cp", &class_path, "Copy"]).env("SPARK_LOCAL_IP", "127.0.0.1");
        command
    }

    fn name(self) -> &'static str {
        match self {
            Job::Flink => "flink",
            Job::Spark => "spark",
        }
    }
}

/// The leading numbers of each complete line of a client's log that starts with `word`.
pub(crate) fn lines(log: &Path, word: &str) -> Vec<Vec<u64>> {
    let text = fs::read_to_string(log).expect("a log");
    let lines = text.split_inclusive('\n').filter_map(|it| it.strip_suffix('\n'));
    let lines = lines.filter_map(|it| it.strip_prefix(word)?.strip_prefix(' '));
    lines.map(|it| it.split(' ').map_while(|it| it.parse().ok()).collect()).collect()
}

/// A path in `target/ecosystem`.
pub(crate) fn output(path: &str) -> PathBuf {
    workspace_root().join("target/ecosystem").join(path)
}

fn source(path: &str) -> PathBuf {
    workspace_root().join("tests/blackbox/ecosystem").join(path)
}

fn tool(line: &str, directory: PathBuf) -> Command {
    let (program, arguments) = line.split_once(' ').expect("a program and its arguments");
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(directory);
    command
}

fn run(command: &mut Command) {
    Running::start(command).finish_within(BUILD_TIMEOUT).ok();
}
