//! Nodes with an authorizer, and a client for any API.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;

use blackbox::{Broker, CLUSTER_ID, await_that, free_port, wire};
use serde_json::{Value, json};

use super::codec::{Codec, hex, schema};

pub(crate) const AUTHORIZER: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
pub(super) const PASSWORD: &str = "password-of-all-users";

/// A broker and a controller. Each has a SASL listener for the users besides its plaintext
/// listener, whose clients are super users.
pub(super) struct Secured {
    /// The broker first.
    pub(super) nodes: Vec<Broker>,
    pub(super) broker_port: u16,
    pub(super) controller_port: u16,
    pub(super) admin: Client,
}

impl Secured {
    pub(super) fn start(users: &[&str], is_combined: bool) -> Self {
        let (broker_port, controller_port, quorum_port) = (free_port(), free_port(), free_port());
        let users: String = users.iter().map(|it| format!(" user_{it}=\"{PASSWORD}\"")).collect();
        let jaas =
            format!("org.apache.kafka.common.security.plain.PlainLoginModule required{users};");
        let voters = format!("101@127.0.0.1:{quorum_port}");
        let protocols =
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT";
        let settings = [
            AUTHORIZER,
            ("super.users", "User:ANONYMOUS"),
            ("controller.listener.names", "CONTROLLER,C"),
            ("listener.security.protocol.map", protocols),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.b.plain.sasl.jaas.config", &jaas),
            ("listener.name.c.plain.sasl.jaas.config", &jaas),
            ("connection.failed.authentication.delay.ms", "0"),
            ("delegation.token.secret.key", PASSWORD),
            ("offsets.topic.num.partitions", "1"),
            ("log.retention.ms", "-1"),
            ("transaction.state.log.num.partitions", "1"),
            ("share.coordinator.state.topic.num.partitions", "1"),
            ("share.coordinator.state.topic.replication.factor", "1"),
        ];
        let mut nodes = if is_combined {
            vec![Broker::prepare(&settings)]
        } else {
            let settings = [&settings[..], &[("controller.quorum.voters", &voters)]].concat();
            vec![
                Broker::prepare_member(1, quorum_port, &settings),
                Broker::prepare_controller(101, quorum_port, &settings),
            ]
        };
        for node in nodes.iter_mut().rev() {
            node.change_settings(|text| {
                text.replace("PLAINTEXT://", &format!("B://127.0.0.1:{broker_port},PLAINTEXT://"))
                    .replace(
                        "CONTROLLER://",
                        &format!("C://127.0.0.1:{controller_port},CONTROLLER://"),
                    )
            });
            node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
            node.start_again();
        }
        let admin = Client::connect(nodes[0].port());
        Self { nodes, broker_port, controller_port, admin }
    }
}

pub(crate) struct Client(TcpStream);

/// The scalars of a response.
#[derive(Debug)]
pub(crate) struct Response(pub(crate) Vec<(&'static str, Value)>);

impl Client {
    pub(crate) fn connect(port: u16) -> Self {
        Self(wire::connect(port).expect("the listener is open"))
    }

    pub(super) fn login(port: u16, user: &str) -> Self {
        let mut client = Self::connect(port);
        let token = hex(format!("\0{user}\0{PASSWORD}").as_bytes());
        client.call("SaslHandshake", 1, json!({"Mechanism": "PLAIN"})).ok();
        client.call("SaslAuthenticate", 1, json!({"AuthBytes": token})).ok();
        client
    }

    /// `None` if the node closes the connection.
    pub(super) fn try_call(&mut self, api: &str, version: i16, fields: &Value) -> Option<Response> {
        let sent = self.0.write_all(&request(api, version, fields));
        let body = match sent.and_then(|()| wire::answer(&mut self.0, 1)) {
            Ok(body) => body,
            Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("{api} timed out"),
            Err(_) => return None,
        };
        let codec = Codec { schema: schema(&format!("{api}Response")), version };
        let header_tags = usize::from(codec.is_flexible() && api != "ApiVersions");
        Some(Response(codec.decode(&body[header_tags..])))
    }

    pub(crate) fn call(&mut self, api: &str, version: i16, fields: Value) -> Response {
        self.try_call(api, version, &fields).unwrap_or_else(|| panic!("{api}: disconnected"))
    }

    /// Repeats a request until its topic or coordinator is ready.
    pub(crate) fn await_ok(&mut self, api: &str, version: i16, fields: Value) -> Response {
        let mut last = None;
        await_that(api, || {
            last.insert(self.call(api, version, fields.clone())).errors().is_empty()
        });
        last.expect("there was a response")
    }

    /// Creates ACLs, by default to allow on all topics, and waits until this broker has them.
    pub(super) fn create_acls(&mut self, creations: &[Value]) {
        let expected = self.acl_count() + creations.len();
        self.call("CreateAcls", 3, json!({"Creations": creations, "ResourceName": "*"})).ok();
        await_that("the ACLs arrive", || self.acl_count() == expected);
    }

    pub(super) fn acl_count(&mut self) -> usize {
        self.call("DescribeAcls", 3, json!({"PermissionType": 1})).ok().all("Principal").count()
    }
}

/// A length-prefixed request. Unless `fields` say otherwise, it concerns partition 0 of the topic
/// `t`, the group `g` and the transactional id `x`.
pub(super) fn request(api: &str, version: i16, fields: &Value) -> Vec<u8> {
    let defaults = json!({
        "Name": "t", "Topic": "t", "GroupId": "g", "TransactionalId": "x", "TimeoutMs": 30_000,
        "V3AndBelowTransactionalId": "x", "TransactionTimeoutMs": 600_000, "Acks": -1,
        "NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
        "ForgottenTopicsData": [], "PartitionMaxBytes": 1000,
        "ResourceType": 2, "ResourceName": "t", "Host": "*", "Operation": 1, "PermissionType": 3,
        "ResourceTypeFilter": 1, "PatternTypeFilter": 1, "ResourceNameFilter": null,
        "PrincipalFilter": null, "HostFilter": null,
    });
    let codec = Codec { schema: schema(&format!("{api}Request")), version };
    let frame = if codec.is_flexible() { wire::flexible_request } else { wire::request };
    frame(codec.schema.key.expect("a request"), version, 1, &codec.encode(&[&defaults, fields]))
}

impl Response {
    /// The values of all fields whose name ends with `suffix`.
    pub(crate) fn all(&self, suffix: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |(name, _)| name.ends_with(suffix)).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, suffix: &str) -> Value {
        self.all(suffix).next().unwrap_or_else(|| panic!("no {suffix} in {self:?}")).clone()
    }

    /// The values of the fields with these space-separated names, in wire order.
    pub(crate) fn text(&self, names: &str) -> String {
        let fields = self.0.iter().filter(|(name, _)| names.split(' ').any(|it| it == *name));
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Vec::from_iter(fields.map(|(_, value)| text(value))).join(" ")
    }

    /// The names of its error codes other than NONE.
    pub(crate) fn errors(&self) -> Vec<&'static str> {
        let name = |code: &Value| {
            let mut lines = include_str!("../../../src/protocol/errors.txt").lines();
            let prefix = format!("{code}|");
            lines.find_map(|it| it.strip_prefix(&prefix)?.split('|').next()).expect("a known code")
        };
        self.all("ErrorCode").filter(|code| **code != 0).map(name).collect()
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        assert!(self.errors().is_empty(), "{self:?}");
        self
    }
}
