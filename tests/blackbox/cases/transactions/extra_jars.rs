//! Runs Java programs that need a jar besides those of Kafka's tools.

use std::process::Command;
use std::{env, fs};

use blackbox::java_classes;
use harness::{jvm, kafka, workspace_root};

/// Runs a class of `tests/blackbox/java` with Kafka Streams.
pub(super) fn java_with_streams(class: &str) -> Command {
    let streams = kafka::streams_jar().expect("Kafka Streams");
    jvm::java(&[&java_classes(class), &streams], class).expect("Kafka's jars")
}

/// Compiles and runs a source file of `tests/blackbox/java` with the client of an old release.
pub(super) fn java_with_old_client(class: &str) -> Command {
    let tools = fs::read_dir(kafka::jar_dir().expect("Kafka's jars"))
        .expect("listing jars")
        .map(|jar| jar.expect("a jar").path());
    let current = format!("kafka-clients-{}.jar", kafka::VERSION);
    let old = kafka::artifact("kafka-clients", kafka::OLD_CLIENT_VERSION).expect("the old client");
    let jars = tools.filter(|jar| !jar.ends_with(&current)).chain([old]);
    let logging = kafka::cache_dir().join("log4j2.properties");
    let mut command = Command::new("java");
    command.args(["-Xmx512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
    command.arg("-cp").arg(env::join_paths(jars).expect("a class path"));
    command.arg(workspace_root().join(format!("tests/blackbox/java/{class}.java")));
    command
}
