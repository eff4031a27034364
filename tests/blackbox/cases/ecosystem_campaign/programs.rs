//! Builds the programs of `tests/blackbox/ecosystem` in `target/ecosystem`, with their libraries.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use blackbox::Running;
use harness::workspace_root;

/// The first build downloads several hundred megabytes.
const BUILD_TIMEOUT: Duration = Duration::from_secs(1_800);

/// A program with a producer and a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    /// The Go program, with the name of one of its clients.
    Go(&'static str),
    Aiokafka,
    KafkaJs,
}

/// A program that copies a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Flink,
    Spark,
}

impl Library {
    pub(super) fn build(self) {
        match self {
            Library::Go(_) => {
                run(tool("go vet", source("go")).arg("."));
                run(tool("go build -o", source("go")).arg(output("go")));
            }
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

    pub(super) fn command(self) -> Command {
        let (program, argument) = match self {
            Library::Go(name) => (output("go"), name.into()),
            Library::Aiokafka => (output("aiokafka/bin/python"), source("aiokafka/client.py")),
            Library::KafkaJs => ("node".into(), output("kafkajs/client.js")),
        };
        let mut command = Command::new(program);
        command.arg(argument).env("PYTHONUNBUFFERED", "1");
        command
    }
}

impl Job {
    pub(super) fn build(self) {
        let (sources, directory) = (source(self.name()), output(self.name()));
        // The jars of other versions must not stay on the class path.
        drop(fs::remove_dir_all(&directory));
        let fetch = "mvn --quiet --batch-mode dependency:copy-dependencies -DincludeScope=runtime";
        run(tool(fetch, sources.clone()).arg(format!("-DoutputDirectory={}", directory.display())));
        run(tool("javac -proc:none -cp * -d .", directory).arg(sources.join("Copy.java")));
    }

    /// Its temporary files, which a kill leaves behind, go into the working directory.
    pub(super) fn command(self) -> Command {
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

/// A path in `target/ecosystem`.
pub(super) fn output(path: &str) -> PathBuf {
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
