//! `cargo xtask config-keys`: regenerates `src/config/keys` from Kafka's classes, and records
//! Kafka's results for the cases in `src/config/testdata`. Validation cases run against Kafka's
//! classes, and DescribeConfigs cases against a temporary Kafka node.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use harness::{Child, Jvm, Member, Node, Program, Roles, kafka};

/// The node of `describe_server.properties`. The recorded output contains its ports.
const SERVER: Member = Member { id: 1, roles: Roles::Combined, port: 19292 };
/// `log.dirs` in `describe_server.properties`.
const DATA: &str = "/tmp/corelane-config-fixture";
const TIMEOUT: Duration = Duration::from_secs(300);
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Writes the tables and results under `root`. Needs Java and Kafka's jars.
pub fn run(root: &Path) -> Result<(), String> {
    let keys = root.join("src/config/keys");
    let cases = root.join("src/config/testdata");
    java(root, "ConfigKeys", &[&keys])?;
    java(root, "PropertiesCases", &[&cases.join("properties_cases.txt")])?;
    for kind in ["server", "topic", "broker", "default"] {
        let file = cases.join(format!("{kind}_cases.txt"));
        java(root, "ConfigCases", &[Path::new(kind), &file])?;
        strip_messages(&file, &keys)?;
    }
    describe(root, &cases)?;
    strip_messages(&cases.join("describe_commands.txt"), &keys)
}

/// Reduces each `> CODE message` line of `file` to the code and the config keys in the message.
fn strip_messages(file: &Path, keys: &Path) -> Result<(), String> {
    let read = |path: &Path| {
        fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let mut tables = String::new();
    for table in ["broker.txt", "broker-dynamic.txt", "topic.txt"] {
        tables += &read(&keys.join(table))?;
    }
    let is_key = |word: &&str| tables.contains(&format!("\n{word}\t"));
    let strip = |line: &str| {
        let Some((code, message)) = line.strip_prefix("> ").and_then(|rest| rest.split_once(' '))
        else {
            return format!("{line}\n");
        };
        let words = message.split(|c: char| !c.is_alphanumeric() && c != '.');
        let named: BTreeSet<&str> =
            words.map(|word| word.trim_end_matches('.')).filter(is_key).collect();
        named.iter().fold(format!("> {code}"), |line, key| line + " " + key) + "\n"
    };
    let text: String = read(file)?.lines().map(strip).collect();
    fs::write(file, text).map_err(|error| format!("{}: {error}", file.display()))
}

fn java(root: &Path, class: &str, arguments: &[&Path]) -> Result<(), String> {
    let classes = kafka::compile_java(&root.join(format!("xtask/java/{class}.java")))?;
    let mut command = kafka::java(&[], Some(&classes), class)?;
    Child::run(command.args(arguments), TIMEOUT).map(drop)
}

/// Runs the commands against a new Kafka node.
fn describe(root: &Path, cases: &Path) -> Result<(), String> {
    let properties = fs::read_to_string(cases.join("describe_server.properties"));
    let properties = properties.map_err(|error| format!("reading the properties: {error}"))?;
    let program = Program::Kafka(kafka::VERSION);
    let mut node = Node::create(&env::temp_dir(), SERVER, program, Jvm::Standard)?;
    node.write_properties(properties)?;
    let _ = fs::remove_dir_all(DATA);
    node.format(&[])?;
    node.launch()?;
    node.await_ready(TIMEOUT, CONNECT_INTERVAL, || TcpStream::connect(SERVER.address()))?;
    let (address, commands) = (SERVER.address().to_string(), cases.join("describe_commands.txt"));
    let outcome = java(root, "ConfigDescribe", &[Path::new(&address), &commands, cases]);
    drop(node);
    let _ = fs::remove_dir_all(DATA);
    outcome
}
