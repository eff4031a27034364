//! A cluster, and assertions on the commands that run against it.

use std::process::Command;

use blackbox::{
    CLUSTER_ID, Certificates, Cluster, Finished, Running, Target, TestClient, await_that, corelane,
    line_matches, run_java, target, tool_at,
};
use serde_json::Value;

const SETTINGS: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    // Lets a test write a hanging transaction.
    ("transaction.partition.verification.enable", "false"),
    ("auto.leader.rebalance.enable", "false"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:admin"),
];

const SECURITY: &str = "\
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL
inter.broker.listener.name=SASL_SSL
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
listener.name.sasl_ssl.scram-sha-256.";

pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) client: TestClient,
    /// Also holds the other files of a test.
    pub(super) files: Certificates,
    bootstrap: String,
    config: String,
    pub(super) is_kafka: bool,
}

impl Fixture {
    pub(super) fn plain() -> Self {
        Self::of(Cluster::start_combined(3, SETTINGS), target())
    }

    pub(super) fn of(cluster: Cluster, program: Target) -> Self {
        Self::new(cluster, Certificates::generate(), "", program)
    }

    pub(super) fn secured(program: Target) -> Self {
        Self::secured_with(program, &|_| String::new())
    }

    /// `own` returns further lines of a node's properties.
    pub(super) fn secured_with(program: Target, own: &dyn Fn(i32) -> String) -> Self {
        let (mut cluster, files) =
            (Cluster::prepare_combined(3, SETTINGS), Certificates::generate());
        files.issue("node", "ca");
        let security =
            format!("{SECURITY}{}{}", login("admin", "s3cret"), files.properties("node"));
        for id in cluster.ids() {
            let node = cluster.node(id);
            node.set_program(program);
            node.edit_properties(|before| {
                before.replace("PLAINTEXT", "SASL_SSL") + &security + &own(id)
            });
            let user = "SCRAM-SHA-256=[name=admin,password=s3cret]";
            node.format(&format!("--cluster-id {CLUSTER_ID} --add-scram {user}")).ok();
            node.launch();
        }
        let properties = client_properties(&files, "admin", "s3cret");
        Self::new(cluster, files, &properties, program)
    }

    fn new(mut cluster: Cluster, files: Certificates, properties: &str, program: Target) -> Self {
        let addresses = [1, 2, 3].map(|id| cluster.node(id).address());
        let pairs = Vec::from_iter(properties.lines().filter_map(|line| line.split_once('=')));
        let client = TestClient::new(addresses.to_vec()).with_properties(&pairs);
        let (bootstrap, config) =
            (addresses.join(","), files.write("admin.properties", properties));
        let brokers = cluster.ids().len() - cluster.controllers().len();
        let fixture =
            Self { cluster, client, files, bootstrap, config, is_kafka: program == Target::Kafka };
        fixture.await_rows("cluster status", "brokers", "{state}", &vec!["up"; brokers]);
        fixture
    }

    /// `line` has the arguments, separated by spaces.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = self.with_environment(Command::new(corelane()));
        command.args(line.split(' '));
        command
    }

    /// Runs a shell command on a pseudo-terminal. `$CORELANE` is the binary.
    pub(super) fn on_terminal(&self, line: &str, input: &str) -> Finished {
        let mut script = self.with_environment(Command::new("script"));
        script
            .args(["-qec", line, "/dev/null"])
            .env("CORELANE", corelane())
            .env("SHELL", "/bin/sh");
        Running::start_with_input(&mut script, input).finish()
    }

    pub(super) fn run(&self, line: &str, input: &str) -> Finished {
        Running::start_with_input(&mut self.command(line), input).finish()
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> Finished {
        self.run(line, "").ok()
    }

    /// Asserts status 1 and a single line of output, which contains `cause`.
    #[track_caller]
    pub(super) fn fails(&self, line: &str, cause: &str) {
        let finished = self.run(line, "input\n").says(cause).prints("");
        assert_eq!(
            (finished.status.code(), finished.stderr.lines().count()),
            (Some(1), 1),
            "{finished}"
        );
    }

    /// Fills `template` with each row of a table in the JSON output, or with its top level.
    #[track_caller]
    pub(super) fn rows(&self, line: &str, table: &str, template: &str) -> Vec<String> {
        rows(&self.ok(&format!("{line} --json")), table, template)
    }

    #[track_caller]
    pub(super) fn await_rows(&self, line: &str, table: &str, template: &str, expected: &[&str]) {
        await_that(&format!("`{line}` shows {expected:?}"), || {
            let finished = self.run(&format!("{line} --json"), "");
            !finished.stdout.is_empty() && rows(&finished, table, template) == expected
        });
    }

    /// On Kafka, runs one of its tools.
    #[track_caller]
    pub(super) fn kafka_tool(&self, line: &str, input: &str) -> Option<Finished> {
        let (name, arguments) = line.split_once(' ').filter(|_| self.is_kafka)?;
        let Self { bootstrap, config, .. } = self;
        let connection = format!("--bootstrap-server {bootstrap} --command-config {config}");
        let line = match name {
            "cluster" => format!("{line} {connection}"),
            _ => format!("{name} {connection} {arguments}"),
        };
        Some(run_java(&tool_at(&line, 0), input).ok())
    }

    /// On Kafka, asserts that a tool prints a line for each of [`Self::rows`], ignoring case and
    /// the width of spaces.
    #[track_caller]
    pub(super) fn compare(&self, line: &str, table: &str, tool: &str, template: &str) {
        let Some(theirs) = self.kafka_tool(tool, "") else { return };
        let normal = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();
        let ours = self.rows(line, table, template);
        assert!(!ours.is_empty(), "`{line}` has no {table}");
        for row in ours {
            let is_found = theirs.stdout.lines().any(|it| line_matches(&normal(it), &normal(&row)));
            assert!(is_found, "`{line}` has `{row}`, unlike {theirs}");
        }
    }

    pub(super) fn with_environment(&self, mut command: Command) -> Command {
        command.env("CORELANE_BOOTSTRAP_SERVER", &self.bootstrap);
        command.env("CORELANE_COMMAND_CONFIG", &self.config);
        command
    }
}

pub(super) fn client_properties(files: &Certificates, user: &str, password: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nssl.truststore.type=PEM\n\
         ssl.truststore.location={}\n{}",
        files.path("ca.crt"),
        login(user, password),
    )
}

#[track_caller]
pub(super) fn rows(finished: &Finished, table: &str, template: &str) -> Vec<String> {
    let Ok(json) = finished.stdout.parse::<Value>() else { panic!("no JSON from {finished}") };
    let fill = |row: &Value| {
        let fields = row.as_object().expect("a row is an object").iter();
        fields.fold(template.to_owned(), |it, (key, value)| {
            it.replace(&format!("{{{key}}}"), &text(value))
        })
    };
    match table {
        "" => vec![fill(&json)],
        _ => json[table].as_array().expect("the table exists").iter().map(fill).collect(),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(","),
        other => other.to_string(),
    }
}

fn login(user: &str, password: &str) -> String {
    format!(
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{user}\" password=\"{password}\";\n"
    )
}
