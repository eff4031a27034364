//! The scripts of the image, without a container.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::{env, fs};

use blackbox::{Running, TestClient, corelane, free_ports};
use tempfile::TempDir;

use super::{RUNNING, deploy, start_node};

/// The log line that Testcontainers waits for.
const AWAITED: &str = "Transitioning from RECOVERY to RUNNING";

/// A directory with `corelane` and the data of a single node.
struct Image {
    root: TempDir,
    port: u16,
}

impl Image {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        symlink(corelane(), root.path().join("corelane")).unwrap();
        Self { root, port: free_ports(2) }
    }

    fn script(&self, name: &str) -> Command {
        let (root, port) = (self.root.path().display(), self.port);
        let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{}", port + 1);
        let mut command = Command::new(deploy(&format!("container/{name}.sh")));
        command.envs([
            ("PATH", format!("{root}:{}", env::var("PATH").unwrap())),
            ("KAFKA_LOG_DIRS", format!("{root}/data")),
            ("KAFKA_LISTENERS", listeners),
            ("KAFKA_ADVERTISED_LISTENERS", format!("PLAINTEXT://127.0.0.1:{port}")),
        ]);
        command
    }
}

#[test]
fn commands_behave_as_without_it() {
    let image = Image::new();
    for line in [&[][..], &["--version"], &["--check"], &["bash"], &["start", "a *"], &[""]] {
        let outcome = |command: &mut Command| {
            command.args(line).envs([("LC_ALL", "absent.UTF-8"), ("SHELLOPTS", "xtrace")]);
            let finished = Running::start(command).finish();
            (finished.status, finished.stdout, finished.stderr)
        };
        let direct = outcome(&mut Command::new(image.root.path().join("corelane")));
        assert_eq!(outcome(&mut image.script("entrypoint")), direct, "{line:?}");
    }
}

#[test]
fn variables_with_any_name_reach_the_node() {
    let image = Image::new();
    let mut command = image.script("entrypoint");
    command.args(["container", "--check"]).env("KAFKA_num.partitions", "many");
    Running::start(&mut command).finish().fails().says("num.partitions");
}

#[test]
fn the_node_replaces_it() {
    let image = Image::new();
    let mut node = start_node(image.script("entrypoint").arg("container"));
    node.wait_for(RUNNING);
    let program = fs::read_link(format!("/proc/{}/exe", node.pid())).unwrap();
    assert_eq!(program, corelane().canonicalize().unwrap());
    assert!(!node.stop().ok().stdout.contains(AWAITED));
}

#[test]
fn it_runs_a_shell() {
    let image = Image::new();
    Running::start(image.script("entrypoint").args(["sh", "-c", "echo a b"]))
        .finish()
        .ok()
        .prints("a b");
}

#[test]
fn the_start_script_reports_a_running_node_at_any_log_level() {
    for (name, level) in [("CORELANE_LOG", "warn"), ("KAFKA_LOG4J_ROOT_LOGLEVEL", "ERROR")] {
        let image = Image::new();
        let mut node = start_node(image.script("run").env("CORELANE_LOG", "").env(name, level));
        node.wait_for(AWAITED);
        let client = TestClient::new(vec![format!("127.0.0.1:{}", image.port)]);
        client.create_topic_with_values("orders", &["hello"]);
        let log = node.stop().ok().stdout;
        assert!(!log.contains("Formatting"), "{name} has no effect: {log}");
        assert!(image.root.path().join("data/.kafka_cleanshutdown").exists(), "{log}");
    }
}

#[test]
fn the_start_script_reports_a_failure() {
    let image = Image::new();
    let failed = start_node(image.script("run").env("KAFKA_NUM_PARTITIONS", "many")).finish();
    assert!(!failed.fails().says("num.partitions").stdout.contains(AWAITED));
}
