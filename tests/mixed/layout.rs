//! The shape of a mixed cluster, and the properties files that both implementations read.

use crate::{Broker, CLUSTER_ID, Certificates, Cluster, Program, free_port};

/// Three replicas of everything, in few partitions.
const SETTINGS: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("auto.create.topics.enable", "false"),
    ("corelane.shards", "2"),
    // Replicas are compared byte by byte, so none may be compacted or trimmed.
    ("log.cleaner.min.compaction.lag.ms", "86400000"),
    ("share.coordinator.state.topic.prune.interval.ms", "86400000"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    // A Kafka controller accepts a restarted broker only when its old session has expired.
    ("broker.session.timeout.ms", "6000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("initial.broker.registration.timeout.ms", "300000"),
];

const SECURITY: &str = "\
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL
inter.broker.listener.name=SASL_SSL
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
sasl.mechanism.controller.protocol=PLAIN
listener.name.controller.sasl.enabled.mechanisms=PLAIN
listener.name.controller.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required \
username=\"node\" password=\"node-s3cret\" user_node=\"node-s3cret\";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
";

/// The directory ids of the initial voters of a dynamic quorum.
const DIRECTORY_IDS: [&str; 3] =
    ["bWl4ZWQtZGlyZWN0b3J5MQ", "bWl4ZWQtZGlyZWN0b3J5Mg", "bWl4ZWQtZGlyZWN0b3J5Mw"];

/// How roles are spread over processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    /// Nodes 1 to 3 have both.
    Combined,
    /// Controllers 101 to 103, and brokers 1 to 3.
    Separate,
}

/// Where the voter set is defined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// In `controller.quorum.voters`.
    Static,
    /// In the metadata log (KIP-853).
    Dynamic,
}

/// What a mixed cluster consists of.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Which nodes there are.
    pub roles: Roles,
    /// How they find the voters.
    pub quorum: Quorum,
    /// SASL_SSL on every link, and ACLs.
    pub is_secured: bool,
    /// Added to every properties file. They override the harness's settings.
    pub settings: &'static [(&'static str, &'static str)],
    /// Added to every `format` command.
    pub format_options: &'static str,
    /// The group members that run beside the idempotent and transactional producers: any of
    /// `classic`, `consumer` and `share`, separated by commas. `no-transactions` omits the
    /// transactional producer.
    pub clients: &'static str,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            roles: Roles::Combined,
            quorum: Quorum::Static,
            is_secured: false,
            settings: &[],
            format_options: "",
            clients: "classic,consumer",
        }
    }
}

/// The processes of a layout.
#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) cluster: Cluster,
    pub(super) controllers: Vec<i32>,
    pub(super) brokers: Vec<i32>,
    layout: Layout,
    /// The controllers' addresses, in the order of their ids.
    endpoints: Vec<String>,
    certificates: Option<Certificates>,
}

impl Nodes {
    pub(super) fn start(layout: &Layout, program: impl Fn(i32) -> Program) -> Self {
        let (settings, brokers) = (settings(layout), vec![1, 2, 3]);
        let (mut cluster, controllers) = match layout.roles {
            Roles::Combined => (Cluster::prepare_combined(3, &settings), brokers.clone()),
            Roles::Separate => (Cluster::prepare(3, 3, &settings), vec![101, 102, 103]),
        };
        let endpoint = |id: &i32| format!("127.0.0.1:{}", cluster.node(*id).controller_port());
        let endpoints = controllers.iter().map(endpoint).collect();
        let certificates = layout.is_secured.then(Certificates::generate);
        certificates.iter().for_each(|certificates| certificates.issue("node", "ca"));
        let mut this =
            Self { cluster, controllers, brokers, layout: *layout, endpoints, certificates };
        let ids = this.cluster.ids();
        ids.iter().for_each(|id| this.configure(*id));
        ids.iter().for_each(|id| this.format(*id, program(*id), true));
        ids.iter().for_each(|id| this.cluster.node(*id).launch());
        this
    }

    pub(super) fn add_broker(&mut self, id: i32, program: &Program) {
        let (port, number, voters) = (free_port(), id.to_string(), self.voters().join(","));
        let own = [
            ("process.roles", "broker"),
            ("node.id", &number),
            ("listeners", &format!("PLAINTEXT://127.0.0.1:{port}")),
            ("controller.quorum.voters", &voters),
        ];
        let node = Broker::prepare_at((port, port), &[&own[..], &settings(&self.layout)].concat());
        self.cluster.insert(id, node);
        self.brokers.push(id);
        self.configure(id);
        self.format(id, program.clone(), false);
        self.cluster.node(id).launch();
    }

    pub(super) fn remove_broker(&mut self, id: i32) {
        self.brokers.retain(|broker| *broker != id);
        self.cluster.remove(id);
    }

    pub(super) fn addresses(&self) -> String {
        self.brokers.iter().map(|id| self.cluster.get(*id).address()).collect::<Vec<_>>().join(",")
    }

    /// The client properties of the super user and of the application's user.
    pub(super) fn credentials(&self) -> [String; 2] {
        ["node", "app"].map(|user| {
            let Some(certificates) = &self.certificates else { return String::new() };
            let (stores, login) = (certificates.properties("node"), login(user));
            format!("{stores}security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n{login}")
        })
    }

    fn voters(&self) -> Vec<String> {
        let voters = self.controllers.iter().zip(&self.endpoints);
        voters.map(|(id, endpoint)| format!("{id}@{endpoint}")).collect()
    }

    /// Adds the quorum and security settings to a node's properties file.
    fn configure(&mut self, id: i32) {
        let voters = format!("controller.quorum.voters={}", self.voters().join(","));
        let node = self.cluster.node(id);
        if self.layout.quorum == Quorum::Dynamic {
            let servers =
                format!("controller.quorum.bootstrap.servers={}", self.endpoints.join(","));
            node.change_settings(|file| file.replace(&voters, &servers));
        }
        if let Some(certificates) = &self.certificates {
            let (stores, login) = (certificates.properties("node"), login("node"));
            node.change_settings(|file| {
                let file = file.replace("PLAINTEXT", "SASL_SSL");
                format!("{file}{SECURITY}{stores}listener.name.sasl_ssl.scram-sha-256.{login}")
            });
        }
    }

    /// `is_initial` is false for a node that joins the running cluster.
    pub(super) fn format(&mut self, id: i32, program: Program, is_initial: bool) {
        let mut options = format!("--cluster-id {CLUSTER_ID} {}", self.layout.format_options);
        let is_dynamic = self.layout.quorum == Quorum::Dynamic && self.controllers.contains(&id);
        if is_dynamic && is_initial {
            let voters = self.voters().into_iter().zip(DIRECTORY_IDS);
            let voters: Vec<_> = voters.map(|(voter, id)| format!("{voter}:{id}")).collect();
            options += &format!(" --initial-controllers {}", voters.join(","));
        } else if is_dynamic {
            options += " --no-initial-controllers";
        }
        if self.layout.is_secured {
            options += " --add-scram SCRAM-SHA-256=[name=node,password=node-s3cret] \
                        --add-scram SCRAM-SHA-256=[name=app,password=app-s3cret]";
        }
        let node = self.cluster.node(id);
        node.set_program(program);
        node.format(&options).ok();
    }
}

fn settings(layout: &Layout) -> Vec<(&'static str, &'static str)> {
    let is_kept = |(key, _): &&(&str, &str)| layout.settings.iter().all(|(own, _)| own != key);
    SETTINGS.iter().filter(is_kept).chain(layout.settings).copied().collect()
}

fn login(user: &str) -> String {
    format!(
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{user}\" password=\"{user}-s3cret\";\n"
    )
}
