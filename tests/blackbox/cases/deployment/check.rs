//! Properties files through `check`, `format` and `start`.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use blackbox::{CLUSTER_ID, Finished, Running, WAIT_TIMEOUT, corelane, free_ports};
use harness::{Bucket, S3Server};
use tempfile::TempDir;

use super::{RUNNING, confined, start_node};

/// A working directory with a properties file named `file`.
struct WorkDir {
    directory: TempDir,
    port: u16,
}

impl WorkDir {
    fn new(more: &str) -> WorkDir {
        let work_dir = WorkDir { directory: TempDir::new().unwrap(), port: free_ports(2) };
        work_dir.write(work_dir.text(more).as_bytes());
        work_dir
    }

    fn text(&self, more: &str) -> String {
        let (client, controller) = (self.port, self.port + 1);
        format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\n\
             listeners=PLAINTEXT://127.0.0.1:{client},C://127.0.0.1:{controller}\n\
             controller.quorum.voters=1@127.0.0.1:{controller}\nlog.dirs=data\n{more}\n"
        )
    }

    fn write(&self, bytes: &[u8]) {
        fs::write(self.directory.path().join("file"), bytes).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(corelane());
        command.args(line.split(' ')).current_dir(self.directory.path());
        command
    }

    fn run(&self, line: &str) -> Finished {
        Running::start(&mut self.command(line)).finish()
    }

    fn format(&self) -> Finished {
        self.run(&format!("format -t {CLUSTER_ID} -c file"))
    }

    /// Every file and directory, with its size and modification time.
    fn listing(&self) -> String {
        let mut find = Command::new("find");
        find.arg(self.directory.path()).args(["-printf", r"%p %s %T@\n"]);
        Running::start(&mut find).finish().ok().stdout
    }
}

#[test]
fn check_changes_nothing_before_and_after_formatting() {
    let work_dir = WorkDir::new("");
    let before = work_dir.listing();
    work_dir.run("check file").ok().says("not formatted yet").says(" latency: ");
    assert_eq!(work_dir.listing(), before);
    work_dir.format().ok();
    let before = work_dir.listing();
    work_dir.run("check file").ok().says(&format!("formatted for cluster {CLUSTER_ID}"));
    assert_eq!(work_dir.listing(), before);
}

#[test]
fn check_and_start_reject_the_same_configs() {
    let work_dir = WorkDir::new("");
    work_dir.format().ok();
    let tiered = "remote.log.storage.system.enable=true";
    for (more, message) in [
        ("log.flush.interval.ms=-1", "invalid flush.ms '-1'"),
        ("authorizer.class.name=com.example.Own", "cannot load the Java class"),
        (tiered, "rsm.config.storage.root: must be a directory"),
        (&format!("{tiered}\nremote.log.storage.manager.class.name=a.B"), "a.B is a Java plugin"),
        ("corelane.cores=9999", "corelane.cores=9999"),
        ("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL", "listener C:"),
        ("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SASL_PLAINTEXT", "listener C:"),
        ("log.dirs=${env:DATA}", "no config provider has resolved"),
        ("process.roles=\nprocess.role=broker", "did you mean process.roles?"),
        ("corelane.admin.listener=9404", "corelane.admin.listener"),
        ("log.dirs=data,more", "more has no meta.properties"),
        ("node.id=2\ncontroller.quorum.voters=2@127.0.0.1:1", "node.id is 2, but node 1"),
    ] {
        work_dir.write(work_dir.text(more).as_bytes());
        work_dir.run("check file").fails().says(message);
        work_dir.run("start file").fails().says(message);
    }
}

#[test]
fn check_tries_the_object_store_and_shows_no_secret() {
    let bucket = Bucket::create(&std::env::temp_dir()).unwrap();
    let server = S3Server::start(&bucket).unwrap();
    let work_dir = WorkDir::new(&server.settings().to_string());
    work_dir.run("check file").ok().says("ok       tiered storage: s3://tiered/");
    for (setting, message) in [
        ("aws.secret.access.key=hunter2", "SignatureDoesNotMatch"),
        ("s3.bucket.name=other", "NoSuchBucket"),
    ] {
        let check = work_dir.run(&format!("check file --override rsm.config.storage.{setting}"));
        let output = format!("{}{}", check.stdout, check.stderr);
        assert!(!output.contains("hunter2") && !output.contains(S3Server::SECRET_KEY));
        check.fails().says(message);
    }
}

#[test]
fn conflicting_compaction_lags_are_refused_as_in_kafka() {
    let work_dir =
        WorkDir::new("log.cleaner.min.compaction.lag.ms=9\nlog.cleaner.max.compaction.lag.ms=8");
    let error = "min.compaction.lag.ms (9) exceeds max.compaction.lag.ms (8)";
    work_dir.run("check file").fails().says(error);
    work_dir.run("start file").fails().says(error);
}

#[test]
fn check_distinguishes_a_port_conflict_from_the_running_node() {
    let work_dir = WorkDir::new("");
    work_dir.format().ok();
    let mut node = start_node(&work_dir.command("start file"));
    node.wait_for(RUNNING);
    work_dir.run("check file").ok().says("in use by another process");
    node.stop().ok();
    let _taken = TcpListener::bind(("127.0.0.1", work_dir.port)).unwrap();
    work_dir.run("check file").fails().says("cannot bind PLAINTEXT");
}

#[test]
fn check_names_the_directories_that_the_unit_of_its_file_cannot_write() {
    let work_dir = WorkDir::new(
        "metadata.log.dir=metadata\nremote.log.storage.system.enable=true\n\
         rsm.config.storage.root=tiered",
    );
    let path = work_dir.directory.path().canonicalize().unwrap();
    for directory in ["tiered", "corelane.service.d"] {
        fs::create_dir(path.join(directory)).unwrap();
    }
    let packaged = xtask::workspace_root().join("deploy/systemd/corelane.service");
    fs::copy(packaged, path.join("corelane.service")).unwrap();
    let check = |drop_in: &str| {
        let text = format!("[Service]\nPrivateTmp=no\nProtectHome=read-only\n{drop_in}");
        fs::write(path.join("corelane.service.d/override.conf"), text).unwrap();
        Running::start(work_dir.command("check file").env("SYSTEMD_UNIT_PATH", &path)).finish()
    };
    assert!(!check("").ok().stdout.contains("corelane.service"), "it starts another file");

    let root = path.display();
    // ProtectSystem does not cover a temporary directory in /dev/shm.
    let mut drop_in = format!(
        "ExecStart=\nExecStart=/usr/bin/corelane start {root}/file\nWorkingDirectory={root}\n\
         ReadOnlyPaths=/dev/shm\n"
    );
    for directory in ["data", "metadata", "tiered"] {
        let remedy = format!("ReadWritePaths={root}/{directory}");
        check(&drop_in).fails().says(&format!("Add {remedy} (`systemctl edit corelane.service`"));
        drop_in = format!("{drop_in}{remedy}\n");
    }
    check(&drop_in).ok().says(&format!("corelane.service leaves {root}/data writable"));
}

#[test]
fn denied_io_uring_is_an_error_only_if_it_is_required() {
    let work_dir = WorkDir::new("");
    let check = |more: &[&str]| {
        let mut command = confined(corelane(), Some("io_uring"));
        command.args(["check", "file"]).args(more).current_dir(work_dir.directory.path());
        Running::start(&mut command).finish()
    };
    check(&[]).ok().says("warning  kernel: io_uring is not permitted").says("with epoll");
    check(&["--override", "corelane.io.backend=io_uring"]).fails().says("error    kernel");
}

#[test]
fn a_utf16_file_starts_a_node_that_logs_json_and_names_a_near_miss() {
    let work_dir = WorkDir::new("");
    let text = work_dir.text("log.dirs=dätä\nauthorizer.class.name=\nlog.retention.hour=1");
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    work_dir.write(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    let hint = "did you mean log.retention.hours?";
    work_dir.format().ok().says(hint);
    assert!(work_dir.directory.path().join("dätä/meta.properties").exists());

    let mut start = work_dir.command("start file");
    start.env("CORELANE_LOG_FORMAT", "json");
    let mut node = start_node(&start);
    node.wait_for(RUNNING);
    let second = start_node(&start).finish().fails();
    let log = node.stop().ok().stdout + &second.stdout;
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    let lines: Vec<serde_json::Value> = log.lines().map(parse).collect();
    let find = |part: &str| {
        let has_part = |line: &&serde_json::Value| line["fields"].to_string().contains(part);
        lines.iter().find(has_part).unwrap_or_else(|| panic!("no `{part}` in {log}"))
    };
    assert_eq!(find(hint)["level"], "WARN");
    assert!(find(RUNNING)["fields"]["broker_epoch"].is_number());
    assert_eq!(find("another process holds its .lock")["level"], "ERROR");
}

#[test]
fn systemd_is_notified_only_once_a_node_is_ready() {
    let (controller, broker) = (WorkDir::new(""), WorkDir::new(""));
    let address = format!("127.0.0.1:{}", controller.port + 1);
    let start = |work_dir: &WorkDir, more: String| {
        work_dir.write(work_dir.text(&more).as_bytes());
        work_dir.format().ok();
        let path = work_dir.directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        (start_node(work_dir.command("start file").env("NOTIFY_SOCKET", path)), socket)
    };
    let is_notified = |socket: &UnixDatagram, within: Duration| {
        socket.set_read_timeout(Some(within)).unwrap();
        let mut message = [0; 64];
        socket.recv(&mut message).is_ok() && message.starts_with(b"READY=1\n")
    };
    let (mut node, of_broker) = start(
        &broker,
        format!(
            "node.id=2\nprocess.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{}\n\
             controller.quorum.voters=1@{address}",
            broker.port
        ),
    );
    node.wait_for("starting");
    // Longer than the interval of the shards' reports.
    assert!(!is_notified(&of_broker, Duration::from_millis(1500)), "no controller runs");
    let (_controller, of_controller) =
        start(&controller, format!("process.roles=controller\nlisteners=C://{address}"));
    assert!(is_notified(&of_controller, WAIT_TIMEOUT) && is_notified(&of_broker, WAIT_TIMEOUT));
    node.stop().ok().says(RUNNING);
}
