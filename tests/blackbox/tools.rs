//! Commands for Kafka's tools, kcat, and Java and Python clients. A missing program panics.

use std::path::PathBuf;
use std::process::Command;

use harness::{jvm, kafka, workspace_root};

use crate::process::{OrPanic, Running};
use crate::{Broker, Finished};

impl Broker {
    /// Runs one of Kafka's tools in its own JVM. `line` has the arguments of `cargo xtask kafka`.
    /// `{}` expands to the broker's address and `{controller}` to its controller's. Without either,
    /// `--bootstrap-server` is added, except for `dump-log` and `storage`.
    #[track_caller]
    pub fn kafka(&self, line: &str) -> Finished {
        Running::start(&mut self.kafka_command(line)).finish()
    }

    /// The command that [`Broker::kafka`] runs.
    pub fn kafka_command(&self, line: &str) -> Command {
        let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
        let mut command = jvm::tool(kafka::VERSION, name).or_panic();
        let has_address = line.contains("{}") || line.contains("{controller}");
        if !has_address && !["dump-log", "storage"].contains(&name) {
            command.arg("--bootstrap-server").arg(self.address());
        }
        let controller = format!("127.0.0.1:{}", self.controller_port());
        let address = self.address();
        let expand = |word: &str| word.replace("{}", &address).replace("{controller}", &controller);
        command.args(arguments.split_whitespace().map(expand));
        if name == "console-producer" {
            // By default the producer gives up within seconds, and still exits successfully.
            command.args([
                "--request-timeout-ms",
                "60000",
                "--message-send-max-retries",
                "1000000",
            ]);
        }
        command
    }
}

/// The command of one of Kafka's tools, with the address of this local port in place of `{}`.
pub fn tool_at(line: &str, port: u16) -> Command {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let mut command = jvm::tool(kafka::VERSION, name).or_panic();
    command.args(arguments.replace("{}", &format!("127.0.0.1:{port}")).split_whitespace());
    command
}

/// The command for a class of `tests/blackbox/java`.
pub fn quick_java(class: &str) -> Command {
    jvm::java(&[&java_classes(class)], class).or_panic()
}

/// The directory with the compiled classes of `tests/blackbox/java`, which must include this one.
pub fn java_classes(class: &str) -> PathBuf {
    let source = workspace_root().join("tests/blackbox/java").join(format!("{class}.java"));
    kafka::compile_java(&source).or_panic()
}

/// The command of librdkafka's kcat, with the broker's address.
pub fn kcat(broker: &Broker, line: &str) -> Command {
    let mut command = Command::new("kcat");
    command.arg("-b").arg(broker.address()).args(["-m", "60"]).args(line.split_whitespace());
    command
}

/// The command for a script of `tests/blackbox/python`, in the environment `target/python`.
pub fn python(script: &str) -> Command {
    let root = workspace_root();
    let python = root.join("target/python/bin/python");
    assert!(python.is_file(), "make target/python first: cargo xtask test --only python");
    let mut command = Command::new(python);
    command.arg(root.join("tests/blackbox/python").join(script));
    command
}
