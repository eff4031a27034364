//! A node in a process of its own: Corelane, or Apache Kafka to validate a test.
//!
//! Methods panic when they fail or time out. A failed test prints the end of each node's log.

mod disks;
pub(crate) mod loop_disk;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::thread;

use admin_client::ClientAdmin;
use client::Client;
use faultfs::Unsynced;
use harness::{Jvm, Layout, Member, Node, Process, Program, Properties, Roles, kafka};

use self::disks::Disk;
use self::loop_disk::LoopDisk;
use crate::process::{Finished, OrPanic, POLL_INTERVAL, Running, WAIT_TIMEOUT, await_that, signal};

/// The id of the first node that is only a controller. Brokers count from 1.
pub(crate) const FIRST_CONTROLLER: i32 = 101;

/// Settings of every node, unless its test overrides them.
const DEFAULT_SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "4"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    // By default a group's first member waits three seconds for others.
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The implementation under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// This project's binary.
    Corelane,
    /// Apache Kafka, to validate the tests.
    Kafka,
}

impl From<Target> for Program {
    fn from(target: Target) -> Self {
        match target {
            Target::Corelane => Self::Corelane(corelane()),
            Target::Kafka => Self::Kafka(kafka::VERSION),
        }
    }
}

/// The value of `CORELANE_TEST_TARGET`: `kafka`, or by default `corelane`.
pub fn target() -> Target {
    match env::var("CORELANE_TEST_TARGET").as_deref() {
        Err(_) | Ok("corelane") => Target::Corelane,
        Ok("kafka") => Target::Kafka,
        Ok(other) => panic!("CORELANE_TEST_TARGET is `corelane` or `kafka`, not `{other}`"),
    }
}

/// The value of `CORELANE_TEST_BACKEND`: the `corelane.io.backend` of every node that sets none.
pub fn backend() -> Option<String> {
    env::var("CORELANE_TEST_BACKEND").ok().filter(|_| target() == Target::Corelane)
}

/// The binary under test: `CORELANE_BIN`, or that of the profile `sim`.
pub fn corelane() -> PathBuf {
    harness::corelane_binary().or_panic()
}

/// A port that is reserved for this process.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive ports that are reserved for this process.
pub fn free_ports(count: u16) -> u16 {
    harness::reserve_ports(count).or_panic()
}

/// A node of any role. Dropping it kills it.
#[derive(Debug)]
pub struct Broker {
    /// It drops before `node`, which removes its mount point.
    loop_disk: Option<LoopDisk>,
    node: Node,
    disk: Option<Disk>,
    controller_port: u16,
    /// Whether it starts as `corelane dev`.
    is_dev: bool,
}

impl Broker {
    /// Formats and starts a combined node with these settings. In their values, `{node_dir}`
    /// expands to the node's directory and `{controller_port}` to [`Broker::controller_port`].
    pub fn start(settings: &[(&str, &str)]) -> Broker {
        Broker::prepare(settings).format_and_start()
    }

    /// Writes the properties of such a node, without formatting or starting it.
    pub fn prepare(settings: &[(&str, &str)]) -> Broker {
        let member = Member::reserve(1, Roles::Combined).or_panic();
        Broker::prepare_in(&Layout::new(vec![member]), member, settings)
    }

    /// Prepares a controller-only node that listens on `port`.
    pub fn prepare_controller(id: usize, port: u16, settings: &[(&str, &str)]) -> Broker {
        let id = id.try_into().expect("a node id");
        let member = Member { id, roles: Roles::Controller, port };
        Broker::prepare_in(&Layout::new(vec![member]), member, settings)
    }

    /// Prepares a broker-only node. Its controller is node 101 at `controller_port`.
    pub fn prepare_broker(id: i32, controller_port: u16, settings: &[(&str, &str)]) -> Broker {
        let voter =
            Member { id: FIRST_CONTROLLER, roles: Roles::Controller, port: controller_port };
        let member = Member::reserve(id, Roles::Broker).or_panic();
        Broker::prepare_in(&Layout::new(vec![voter, member]), member, settings)
    }

    pub(crate) fn prepare_in(layout: &Layout, member: Member, settings: &[(&str, &str)]) -> Broker {
        let node = Node::create(&env::temp_dir(), member, target().into(), Jvm::QuickStart);
        let controller = member.controller_address().or(layout.voters().next().map(|it| it.1));
        let controller_port = controller.map_or(0, |address| address.port());
        let node = node.or_panic();
        let loop_disk = LoopDisk::of(&node);
        let broker = Broker { loop_disk, disk: None, node, controller_port, is_dev: false };
        broker.write_settings(layout, broker.node.directory(), settings);
        broker
    }

    /// Starts a node as `corelane dev`, without a properties file. Corelane only.
    pub fn dev() -> Broker {
        let mut broker = Broker::prepare(&[]);
        fs::remove_file(broker.properties_file()).expect("removing the properties");
        broker.set_program(Target::Corelane);
        broker.is_dev = true;
        broker.start_and_wait();
        broker
    }

    /// Starts a node whose log lines cannot be written, as on a full disk.
    pub fn with_unwritable_stderr() -> Broker {
        let mut broker = Broker::prepare(&[]);
        broker.node.format(&[]).or_panic();
        broker.wrap(&["sh", "-c", "exec \"$@\" 2> /dev/full", "without-log"]);
        broker.start_and_wait();
        broker
    }

    /// A node with default settings that starts on first use and ends with the process. Tests that
    /// share a process share it, so each uses its own topics and groups. Its periodic expiry is
    /// off, because it would hit a test at random.
    pub fn shared() -> &'static Broker {
        const DAY_MS: &str = "86400000";
        static SHARED: LazyLock<Broker> = LazyLock::new(|| {
            Broker::start(&[
                ("log.initial.task.delay.ms", DAY_MS),
                ("log.retention.check.interval.ms", DAY_MS),
                ("offsets.retention.check.interval.ms", DAY_MS),
                ("producer.id.expiration.check.interval.ms", DAY_MS),
            ])
        });
        &SHARED
    }

    /// Starts a second node on the data of `other` and expects it to fail. It has its own ports
    /// unless `settings` override them.
    #[track_caller]
    pub fn fails_to_start(other: &Broker, settings: &[(&str, &str)]) -> Finished {
        let second = Broker::prepare_on_data_of(other, settings);
        let mut command = second.program().start_command(Jvm::QuickStart).or_panic();
        Running::start(command.arg(second.properties_file())).finish().fails()
    }

    /// As [`Broker::fails_to_start`], as an unprivileged user. Corelane only.
    #[track_caller]
    pub fn fails_to_start_unprivileged(other: &Broker) -> Finished {
        let second = Broker::prepare_on_data_of(other, &[]);
        let binary = second.path("corelane");
        // A file that is open for writing cannot be executed, and a process that another test
        // starts briefly inherits this process's descriptors. So another process copies it.
        Running::start(Command::new("cp").arg(corelane()).arg(&binary)).finish().ok();
        for directory in [second.node.directory(), other.node.directory()] {
            fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).expect("chmod");
        }
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]).arg(&binary);
        Running::start(command.arg("start").arg(second.properties_file())).finish().fails()
    }

    /// Rewrites the text of its properties file for later starts. The text must change.
    pub fn edit_properties(&self, change: impl FnOnce(&str) -> String) {
        let before = fs::read_to_string(self.properties_file()).expect("reading the properties");
        let after = change(&before);
        assert_ne!(before, after, "the properties are unchanged");
        self.node.write_properties(after).or_panic();
    }

    /// Selects the program for later starts. The node must be stopped.
    pub fn set_program(&mut self, program: impl Into<Program>) {
        assert!(self.node.process.is_none(), "the node is running");
        self.node.program = program.into();
    }

    /// The program that runs, or that the next start uses.
    pub fn program(&self) -> &Program {
        &self.node.program
    }

    /// Sets an environment variable for later starts.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.wrap(&["env", &format!("{name}={value}")]);
    }

    /// Makes later starts run `command`, with the node's command as further arguments.
    pub fn wrap(&mut self, command: &[&str]) {
        self.node.wrapper.extend(command.iter().map(OsString::from));
    }

    /// Runs `format` with the node's properties and these options.
    pub fn format(&self, options: &str) -> Finished {
        let mut command = self.node.format_command().or_panic();
        Running::start(command.args(options.split_whitespace())).finish()
    }

    /// Starts the node on its existing directory and waits until it responds.
    #[track_caller]
    pub fn start_and_wait(&mut self) {
        self.launch();
        self.wait_until_ready();
    }

    /// Starts the node on its existing directory without waiting.
    #[track_caller]
    pub fn launch(&mut self) {
        // An operator syncs after editing a node's files. `format` must not depend on that.
        self.loop_disk.iter().filter(|_| self.node.log_file().exists()).for_each(LoopDisk::sync);
        match self.is_dev {
            true => self.node.launch_dev(&Properties::default().with(backend_setting().as_slice())),
            false => self.node.launch(),
        }
        .or_panic();
    }

    /// Waits until the launched node responds to ApiVersions.
    #[track_caller]
    pub fn wait_until_ready(&mut self) {
        let address = self.node.member.address();
        self.node.await_ready(WAIT_TIMEOUT, POLL_INTERVAL, || Client::connect(address)).or_panic();
    }

    /// Sends the signal with this name.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        self.node.process = None;
    }

    /// Sends SIGTERM and waits for the exit. A loop disk then loses power, which must do no harm.
    #[track_caller]
    pub fn stop(&mut self) {
        self.node.process.take().map(|process| process.stop(WAIT_TIMEOUT)).transpose().or_panic();
        self.loop_disk.iter().for_each(|disk| disk.lose_power(Unsynced::Lost));
    }

    /// Waits until the process exits by itself.
    #[track_caller]
    pub fn await_exit(&mut self) {
        self.node
            .process
            .take()
            .map(|process| process.await_exit(WAIT_TIMEOUT))
            .transpose()
            .or_panic();
    }

    /// Whether its process has exited without being stopped or killed.
    pub fn has_exited(&mut self) -> bool {
        self.node.has_exited()
    }

    /// The port for clients. For a node that is only a controller, its controller port.
    pub fn port(&self) -> u16 {
        self.node.member.port
    }

    /// [`Broker::port`] with the host.
    pub fn address(&self) -> String {
        self.node.member.address().to_string()
    }

    /// The port of its controller listener. For a node that is only a broker, the first voter's.
    pub fn controller_port(&self) -> u16 {
        self.controller_port
    }

    /// Its properties file.
    pub fn properties_file(&self) -> PathBuf {
        self.node.properties_file()
    }

    /// A path in its directory.
    pub fn path(&self, path: &str) -> PathBuf {
        self.node.directory().join(path)
    }

    /// Its default log directory.
    pub fn data(&self) -> PathBuf {
        self.node.data()
    }

    /// The id of its process.
    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    /// The size of its resident set.
    pub fn rss_bytes(&self) -> u64 {
        self.process().resident_bytes().or_panic()
    }

    /// The largest size of its resident set so far.
    pub fn peak_rss_bytes(&self) -> u64 {
        self.process().peak_resident_bytes().or_panic()
    }

    /// The node's whole log.
    pub fn log_text(&self) -> String {
        self.node.log_text()
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        self.node.log_tail()
    }

    /// Waits until its log contains `text`. Lines are written asynchronously.
    #[track_caller]
    pub fn await_log(&self, text: &str) {
        await_that(&format!("the log contains `{text}`"), || self.log_text().contains(text));
    }

    /// Waits until a file in its directory has a line that starts with `prefix`.
    #[track_caller]
    pub fn await_file_line(&self, file: &str, prefix: &str) {
        let has_line = |text: String| text.lines().any(|line| line.starts_with(prefix));
        await_that(&format!("{file} has a line `{prefix}`"), || {
            fs::read_to_string(self.path(file)).is_ok_and(has_line)
        });
    }

    fn format_and_start(mut self) -> Broker {
        self.node.format(&[]).or_panic();
        self.start_and_wait();
        self
    }

    fn prepare_on_data_of(other: &Broker, settings: &[(&str, &str)]) -> Broker {
        let broker = Broker::prepare(&[]);
        let layout = Layout::new(vec![broker.node.member]);
        broker.write_settings(&layout, other.node.directory(), settings);
        broker
    }

    fn write_settings(&self, layout: &Layout, directory: &Path, settings: &[(&str, &str)]) {
        let properties = layout
            .properties(&self.node.member, &directory.join("data"))
            .with(DEFAULT_SETTINGS)
            .with(backend_setting().as_slice())
            .with(settings)
            .substitute("{node_dir}", directory.display())
            .substitute("{controller_port}", self.controller_port);
        self.node.write_properties(properties).or_panic();
    }

    fn process(&self) -> &Process {
        self.node.process.as_ref().expect("the node is running")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("--- end of the log of node {}\n{}", self.node.member.id, self.log_tail());
        }
    }
}

fn backend_setting() -> Option<(&'static str, String)> {
    backend().map(|name| ("corelane.io.backend", name))
}
