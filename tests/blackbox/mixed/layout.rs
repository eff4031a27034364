//! The shape of a mixed cluster, and the properties files that both implementations read.

use harness::Quorum;

use crate::cluster::{combined_roles, separate_roles};
use crate::{CLUSTER_ID, Certificates, Cluster, Program};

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

/// How roles are spread over processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    /// Nodes 1 to 3 have both.
    Combined,
    /// Controllers 101 to 103, and brokers 1 to 3.
    Separate,
}

/// The configuration of a mixed cluster.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Combined or separate roles.
    pub roles: Roles,
    /// A static or dynamic quorum.
    pub quorum: Quorum,
    /// SASL_SSL on every link, and ACLs.
    pub is_secured: bool,
    /// Added to every properties file. They override the harness's settings.
    pub settings: &'static [(&'static str, &'static str)],
    /// Added to every `format` command.
    pub format_options: &'static str,
    /// The group members that run beside the idempotent and transactional producers: any of
    /// `classic`, `consumer` and `share`, separated by commas.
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
    certificates: Option<Certificates>,
}

impl Nodes {
    pub(super) fn start(layout: &Layout, program: impl Fn(i32) -> Program) -> Self {
        let mut nodes = match layout.roles {
            Roles::Combined => combined_roles(3),
            Roles::Separate => separate_roles(3, 3),
        };
        nodes.quorum = layout.quorum;
        if layout.is_secured {
            nodes.listener_name = "SASL_SSL";
        }
        let (controllers, brokers) = (nodes.voters().map(|(id, _)| id).collect(), vec![1, 2, 3]);
        let cluster = Cluster::prepare_layout(nodes, &settings(layout));
        let certificates = layout.is_secured.then(Certificates::generate);
        certificates.iter().for_each(|certificates| certificates.issue("node", "ca"));
        let mut this = Self { cluster, controllers, brokers, layout: *layout, certificates };
        let ids = this.cluster.ids();
        ids.iter().for_each(|id| this.secure(*id));
        ids.iter().for_each(|id| this.format(*id, program(*id), true));
        ids.iter().for_each(|id| this.cluster.node(*id).launch());
        this
    }

    pub(super) fn add_broker(&mut self, id: i32, program: &Program) {
        self.cluster.add_broker(id, &settings(&self.layout));
        self.brokers.push(id);
        self.secure(id);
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

    /// Adds the security settings to a node's properties file.
    fn secure(&mut self, id: i32) {
        let Some(certificates) = &self.certificates else { return };
        let (stores, login) = (certificates.properties("node"), login("node"));
        self.cluster.node(id).edit_properties(|file| {
            format!("{file}{SECURITY}{stores}listener.name.sasl_ssl.scram-sha-256.{login}")
        });
    }

    /// `is_initial` is false for a node that joins the running cluster.
    pub(super) fn format(&mut self, id: i32, program: Program, is_initial: bool) {
        let quorum = self.cluster.layout.format_options(id, is_initial).join(" ");
        let extra = self.layout.format_options;
        let mut options = format!("--cluster-id {CLUSTER_ID} {extra} {quorum}");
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
    [SETTINGS, layout.settings].concat()
}

fn login(user: &str) -> String {
    format!(
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{user}\" password=\"{user}-s3cret\";\n"
    )
}
