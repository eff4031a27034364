//! Nodes with an authorizer, and a client for any API.

use admin_client::ClientAdmin;
use blackbox::responses::call_ok;
use blackbox::{Broker, CLUSTER_ID, await_that, connection, free_port};
use client::ErrorKind;
use protocol::{ApiKey, ErrorCode, SaslAuthenticateRequest, SaslHandshakeRequest};
use serde_json::{Value, json};

use super::codec::{Codec, schema};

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
                Broker::prepare_broker(1, quorum_port, &settings),
                Broker::prepare_controller(101, quorum_port, &settings),
            ]
        };
        for node in nodes.iter_mut().rev() {
            node.edit_properties(|text| {
                text.replace("PLAINTEXT://", &format!("B://127.0.0.1:{broker_port},PLAINTEXT://"))
                    .replace(
                        "CONTROLLER://",
                        &format!("C://127.0.0.1:{controller_port},CONTROLLER://"),
                    )
            });
            node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
            node.start_and_wait();
        }
        let admin = Client::connect(nodes[0].port());
        Self { nodes, broker_port, controller_port, admin }
    }
}

/// Connects and authenticates with PLAIN.
pub(super) fn login(port: u16, user: &str) -> client::Client {
    let mut client = connection::open(port).expect("the listener is open");
    let auth_bytes = format!("\0{user}\0{PASSWORD}").into();
    call_ok(
        &mut client,
        1,
        &SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() },
    );
    call_ok(&mut client, 1, &SaslAuthenticateRequest { auth_bytes, ..Default::default() });
    client
}

/// Sends requests whose fields are given by name, for tests that are tables.
pub(crate) struct Client(client::Client);

/// The scalars of a response.
#[derive(Debug)]
pub(crate) struct Response(pub(crate) Vec<(&'static str, Value)>);

impl Client {
    pub(crate) fn connect(port: u16) -> Self {
        Self(connection::open(port).expect("the listener is open"))
    }

    pub(super) fn login(port: u16, user: &str) -> Self {
        Self(login(port, user))
    }

    /// `None` if the node closes the connection.
    pub(super) fn try_call(&mut self, api: &str, version: i16, fields: &Value) -> Option<Response> {
        let (key, body) = body(api, version, fields);
        let body = match self.0.call_body(key, version, &body) {
            Ok(body) => body,
            Err(error) if matches!(error.kind(), ErrorKind::Closed | ErrorKind::Io(_)) => {
                return None;
            }
            Err(error) => panic!("{error}"),
        };
        let codec = Codec { schema: schema(&format!("{api}Response")), version };
        Some(Response(codec.decode(&body)))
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

/// The body of a request. Unless `fields` say otherwise, it concerns partition 0 of the topic
/// `t`, the group `g` and the transactional id `x`.
fn body(api: &str, version: i16, fields: &Value) -> (ApiKey, Vec<u8>) {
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
    let key = codec.schema.key.and_then(ApiKey::from_code).expect("a request");
    (key, codec.encode(&[&defaults, fields]))
}

impl Response {
    /// The values of all fields whose name ends with `suffix`.
    pub(crate) fn all(&self, suffix: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |(name, _)| name.ends_with(suffix)).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, suffix: &str) -> Value {
        self.all(suffix).next().unwrap_or_else(|| panic!("no {suffix} in {self:?}")).clone()
    }

    /// The names of its error codes other than NONE.
    pub(crate) fn errors(&self) -> Vec<&'static str> {
        let name = |code: &Value| ErrorCode(code.as_i64().expect("a number") as i16).name();
        self.all("ErrorCode").filter(|code| **code != 0).map(name).collect()
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        assert!(self.errors().is_empty(), "{self:?}");
        self
    }
}
