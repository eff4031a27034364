//! Authorization by ACLs.

mod codec;
pub(crate) mod fixture;
mod matrix;

use admin_client::requests::{self, LATEST, new_topic};
use blackbox::responses::{await_ok, call_ok, errors};
use blackbox::wire::Batch;
use blackbox::{
    Broker, CLUSTER_ID, Cluster, NodeClient, Target, await_that, connection, free_port, target,
};
use client::ConfigResource;
use fixture::{AUTHORIZER, Client, PASSWORD, Secured, login};
use protocol::delete_acls_request::DeleteAclsFilter;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::{
    DeleteAclsRequest, ErrorCode, FetchRequest, FindCoordinatorRequest, MetadataRequest,
    OffsetFetchRequest,
};
use serde_json::json;

const DENIED: [ErrorCode; 1] = [ErrorCode::TOPIC_AUTHORIZATION_FAILED];
/// The wildcard of an ACL filter.
const ANY: i8 = 1;
const ALLOW: i8 = 3;

fn creating_metadata(topic: &str) -> MetadataRequest {
    MetadataRequest { allow_auto_topic_creation: true, ..requests::metadata(topic) }
}

#[test]
fn kafka_acls_grants_and_revokes_access_of_running_clients() {
    let mut cluster = Secured::start(&["alice"], true);
    let options = "--allow-principal User:alice --allow-host 127.0.0.0/8 --producer --consumer \
        --topic t --group g --resource-pattern-type prefixed";
    cluster.nodes[0].kafka(&format!("acls --add {options}")).ok();
    cluster.nodes[0].kill();
    cluster.nodes[0].start_and_wait();
    let (broker, alice) = (&cluster.nodes[0], &mut login(cluster.broker_port, "alice"));
    let listed = broker.kafka("acls --list --topic trades --resource-pattern-type match").ok();
    listed.says("principal=User:alice, host=127.0.0.0/8, operation=WRITE, permissionType=ALLOW");

    // Alice's permission creates the topic; the broker's creates the offsets topic.
    let metadata = creating_metadata("t");
    await_ok(alice, 12, &metadata);
    await_ok(alice, 1, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
    assert_eq!(errors(alice, 7, &requests::create_topic(new_topic("other", 1, 1, &[]))), DENIED);
    let allowing = DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ALLOW,
        ..Default::default()
    };
    let delete = DeleteAclsRequest { filters: vec![allowing], ..Default::default() };
    assert_eq!(errors(alice, 3, &delete), [ErrorCode::CLUSTER_AUTHORIZATION_FAILED]);
    let produce = requests::produce("t", 0, -1, Batch::default().encode());
    await_ok(alice, 9, &produce);
    let open = FetchRequest { session_epoch: 0, ..requests::fetch("t", 0, 1, 1000) };
    let session_id = call_ok(alice, 12, &open).session_id;
    let next = |session_epoch| FetchRequest { session_id, session_epoch, ..Default::default() };
    call_ok(alice, 12, &next(1));

    broker.kafka(&format!("acls --remove --force {options}")).ok();
    await_that("the ACLs are gone", || errors(alice, 12, &metadata) == DENIED);
    assert_eq!(errors(alice, 9, &produce), DENIED);
    assert_eq!(errors(alice, 12, &next(2)), DENIED);
}

#[test]
fn denied_parts_of_a_request_change_nothing_and_are_audited() {
    let mut cluster = Secured::start(&["alice"], false);
    cluster.admin.create_acls(&[
        json!({"Principal": "User:*", "Operation": 2}),
        json!({"Principal": "User:*", "Operation": 2, "ResourceType": 3}),
        json!({"Principal": "User:alice", "Operation": 2, "ResourceName": "u",
            "ResourcePatternType": 4, "Host": "127.0.0.1", "PermissionType": 2}),
    ]);
    let admin = &mut cluster.nodes[0].connection();
    let alice = &mut login(cluster.broker_port, "alice");
    let mut create = requests::create_topic(new_topic("u", 1, 1, &[]));
    create.topics.push(new_topic("t", 1, 1, &[]));
    assert_eq!(errors(alice, 7, &create), DENIED);
    assert_eq!(errors(admin, 7, &create), [ErrorCode::TOPIC_ALREADY_EXISTS]);
    let latest = |topic| requests::list_offsets(topic, &[0], LATEST);
    let committed = |topic: &str| {
        let (name, partition_indexes) = (topic.into(), vec![0]);
        let topics =
            Some(vec![OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }]);
        let group = OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
        OffsetFetchRequest { groups: vec![group], ..Default::default() }
    };
    await_ok(admin, 1, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
    await_ok(admin, 8, &committed("t"));
    await_ok(admin, 6, &latest("t"));
    let [mut produce, other] =
        ["u", "t"].map(|it| requests::produce(it, 0, -1, Batch::default().encode()));
    produce.topic_data.extend(other.topic_data);
    assert_eq!(errors(alice, 8, &produce), DENIED);
    let [mut commit, other] = ["u", "t"].map(|it| requests::offset_commit("g", it, 0, 5));
    commit.topics.extend(other.topics);
    assert_eq!(errors(alice, 8, &commit), DENIED);
    for (topic, end, offset) in [("t", 1, 5), ("u", 0, -1)] {
        assert_eq!(await_ok(admin, 6, &latest(topic)).topics[0].partitions[0].offset, end);
        let response = admin.call_at(8, &committed(topic)).expect("a response");
        assert_eq!(response.groups[0].topics[0].partitions[0].committed_offset, offset);
    }
    assert_eq!(errors(alice, 12, &creating_metadata("u\nINFO forged")), DENIED);
    if target() == Target::Corelane {
        cluster.nodes[0].await_log(r#"name="u\nINFO forged" api=Metadata rule=DenyAcl"#);
        cluster.nodes[1]
            .await_log(r#"denied principal="User:alice" host=127.0.0.1 operation=Create"#);
        cluster.nodes[1].await_log(
            r#""User:alice" host=127.0.0.1 api=CreateTopics changes=["create topic t"]"#,
        );
    }
}

#[test]
fn secrets_are_not_described_or_logged() {
    let mut cluster = Secured::start(&["alice"], true);
    let changes = ["listener.name.b.ssl.key.password", "plugin.key"].map(|it| (it, Some(PASSWORD)));
    let alter = requests::alter_configs(ConfigResource::Broker(1), &changes);
    call_ok(&mut cluster.nodes[0].connection(), 1, &alter);
    let mut describe = requests::describe_configs(ConfigResource::Broker(1), None);
    describe.include_synonyms = true;
    for port in [cluster.nodes[0].port(), cluster.nodes[0].controller_port()] {
        let (mut client, mut text) = (connection::open(port).expect("connecting"), String::new());
        await_that("the change arrives", || {
            text = format!("{:?}", call_ok(&mut client, 4, &describe));
            text.contains("plugin.key")
        });
        assert!(text.contains("b.plain.sasl.jaas.config") && !text.contains(PASSWORD), "{text}");
    }
    cluster.nodes[0].stop();
    assert!(!cluster.nodes[0].log_text().contains(PASSWORD));
}

// Tests configs (broker): early.start.listeners
#[test]
fn a_listener_that_does_not_start_early_waits_for_the_acls() {
    let protocols = "CONTROLLER:PLAINTEXT,LATE:PLAINTEXT";
    let settings = [
        AUTHORIZER,
        ("super.users", "User:ANONYMOUS"),
        ("controller.listener.names", "CONTROLLER,LATE"),
        ("listener.security.protocol.map", protocols),
        ("early.start.listeners", "CONTROLLER"),
    ];
    let (mut cluster, ports) = (Cluster::prepare(2, 0, &settings), [free_port(), free_port()]);
    for (id, port) in [101, 102].into_iter().zip(ports) {
        if target() == Target::Corelane {
            assert!(connection::open(ports[0]).is_err(), "there is no quorum yet");
        }
        let node = cluster.node(id);
        node.edit_properties(|it| {
            it.replace("CONTROLLER://", &format!("LATE://127.0.0.1:{port},CONTROLLER://"))
        });
        node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        node.start_and_wait();
    }
    for port in ports {
        await_that("the listener opens", || connection::open(port).is_ok());
        assert_eq!(Client::connect(port).acl_count(), 0);
    }
}

#[test]
fn nothing_is_allowed_by_default_before_the_acls_are_loaded() {
    let settings = [AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")];
    let mut cluster = Cluster::prepare(2, 0, &settings);
    let node: &mut Broker = cluster.node(101);
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    node.start_and_wait();
    let response = Client::connect(node.port()).try_call("DescribeAcls", 3, &json!({}));
    assert!(response.is_none_or(|it| !it.errors().is_empty()));
    if target() == Target::Corelane {
        node.await_log("is not in super.users");
    }
}

#[test]
fn every_read_in_a_fetch_session_is_audited() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::prepare(&[AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.set_env("CORELANE_LOG", "info,audit=debug");
    broker.start_and_wait();
    let mut client = NodeClient::new(broker.port());
    assert_eq!(client.create_topic("audited", 1, &[]), Some(ErrorCode::NONE));
    client.retry("lead", |it| it.offset_range("audited", 0));
    let mut session_id = 0;
    for session_epoch in 0..10 {
        let fetch = requests::fetch("audited", 0, 0, 1_000);
        let request = FetchRequest { session_id, session_epoch, max_wait_ms: 0, ..fetch };
        session_id = client.call(11, &request).unwrap().session_id;
        assert_ne!(session_id, 0);
    }
    broker.stop();
    let is_read =
        |line: &&str| ["access allowed", "audited", "Fetch"].iter().all(|it| line.contains(it));
    let reads = broker.log_text().lines().filter(is_read).count();
    assert!(reads >= 10, "{reads} of 10 reads are in the log");
}
