//! Runs Java programs that need a jar besides those of Kafka's tools.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use blackbox::Running;
use xtask::kafka;

/// Runs a source file of `tests/java` with an `org.apache.kafka` artifact, which replaces the
/// tools' jar of the same name.
pub(super) fn java_with(artifact: &str, version: &str, class: &str) -> Command {
    let tools = fs::read_dir(kafka::jar_folder().expect("Kafka's jars"))
        .expect("listing jars")
        .map(|jar| jar.expect("a jar").path());
    let replaced = format!("{artifact}-{}.jar", kafka::VERSION);
    let jars = tools.filter(|jar| !jar.ends_with(&replaced)).chain([fetch(artifact, version)]);
    let logging = kafka::folder().join("log4j2.properties");
    let mut command = Command::new("java");
    command.args(["-Xmx512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
    command.arg("-cp").arg(env::join_paths(jars).expect("a class path"));
    command.arg(xtask::workspace_root().join(format!("tests/java/{class}.java")));
    command
}

fn fetch(artifact: &str, version: &str) -> PathBuf {
    let name = format!("{artifact}-{version}.jar");
    let jar = kafka::folder().join(&name);
    if !jar.is_file() {
        let partial = tempfile::TempDir::new_in(kafka::folder()).expect("a temporary directory");
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "dependency:copy", "-DoutputDirectory=."]);
        maven.arg(format!("-Dartifact=org.apache.kafka:{artifact}:{version}"));
        Running::start(maven.current_dir(partial.path())).finish().ok();
        fs::rename(partial.path().join(name), &jar).expect("moving the jar");
    }
    jar
}
