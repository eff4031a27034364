//! Authorization by ACLs.

pub(crate) mod codec;
pub(crate) mod fixture;
mod matrix;

use blackbox::wire::{self, Batch};
use blackbox::{Broker, CLUSTER_ID, Cluster, Target, await_that, free_port, target};
use codec::hex;
use fixture::{AUTHORIZER, Client, PASSWORD, Secured};
use serde_json::json;

const DENIED: [&str; 1] = ["TOPIC_AUTHORIZATION_FAILED"];

#[test]
fn kafka_acls_grants_and_revokes_access_of_running_clients() {
    let mut cluster = Secured::start(&["alice"], true);
    let options = "--allow-principal User:alice --allow-host 127.0.0.0/8 --producer --consumer \
        --topic t --group g --resource-pattern-type prefixed";
    cluster.nodes[0].kafka(&format!("acls --add {options}")).ok();
    cluster.nodes[0].kill();
    cluster.nodes[0].start_again();
    let (broker, mut alice) = (&cluster.nodes[0], Client::login(cluster.broker_port, "alice"));
    let listed = broker.kafka("acls --list --topic trades --resource-pattern-type match").ok();
    listed.says("principal=User:alice, host=127.0.0.0/8, operation=WRITE, permissionType=ALLOW");

    // Her own permission creates the topic; the broker's creates the offsets topic.
    alice.await_ok("Metadata", 12, json!({}));
    alice.await_ok("FindCoordinator", 1, json!({"Key": "g"}));
    assert_eq!(alice.call("CreateTopics", 7, json!({"Name": "other"})).errors(), DENIED);
    assert_eq!(alice.call("DeleteAcls", 3, json!({})).errors(), ["CLUSTER_AUTHORIZATION_FAILED"]);
    let produce = json!({"TransactionalId": null, "Records": hex(&Batch::default().encode())});
    alice.await_ok("Produce", 9, produce.clone());
    let session = alice.call("Fetch", 12, json!({"SessionEpoch": 0, "FetchOffset": 1})).ok();
    let next =
        |epoch| json!({"SessionId": session.get("SessionId"), "SessionEpoch": epoch, "Topics": []});
    alice.call("Fetch", 12, next(1)).ok();

    broker.kafka(&format!("acls --remove --force {options}")).ok();
    await_that("the ACLs are gone", || alice.call("Metadata", 12, json!({})).errors() == DENIED);
    assert_eq!(alice.call("Produce", 9, produce).errors(), DENIED);
    assert_eq!(alice.call("Fetch", 12, next(2)).errors(), DENIED);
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
    let (admin, mut alice) = (&mut cluster.admin, Client::login(cluster.broker_port, "alice"));
    let topics = json!([{"Name": "u"}, {"Name": "t"}]);
    let both = json!({"Topics": topics, "TopicData": topics, "CommittedOffset": 5,
        "TransactionalId": null, "Records": hex(&Batch::default().encode())});
    assert_eq!(alice.call("CreateTopics", 7, both.clone()).errors(), DENIED);
    assert_eq!(admin.call("CreateTopics", 7, both.clone()).errors(), ["TOPIC_ALREADY_EXISTS"]);
    admin.await_ok("FindCoordinator", 1, json!({"Key": "g"}));
    admin.await_ok("OffsetFetch", 8, json!({}));
    admin.await_ok("ListOffsets", 6, json!({"ReplicaId": -1, "Timestamp": -1}));
    for api in ["Produce", "OffsetCommit"] {
        assert_eq!(alice.call(api, 8, both.clone()).errors(), DENIED);
    }
    for (topic, end, committed) in [("t", 1, 5), ("u", 0, -1)] {
        let fields = json!({"Name": topic, "ReplicaId": -1, "Timestamp": -1});
        assert_eq!(admin.await_ok("ListOffsets", 6, fields.clone()).get("Offset"), end);
        assert_eq!(admin.call("OffsetFetch", 8, fields).get("CommittedOffset"), committed);
    }
    assert_eq!(alice.call("Metadata", 12, json!({"Name": "u\nINFO forged"})).errors(), DENIED);
    if target() == Target::Corelane {
        cluster.nodes[0].logs(r#"name="u\nINFO forged" api=Metadata rule=DenyAcl"#);
        cluster.nodes[1].logs(r#"denied principal="User:alice" host=127.0.0.1 operation=Create"#);
    }
}

#[test]
fn secrets_are_not_described_or_logged() {
    let mut cluster = Secured::start(&["alice"], true);
    let configs = json!([{"Name": "listener.name.b.ssl.key.password"}, {"Name": "plugin.key"}]);
    let fields = json!({"ResourceType": 4, "ResourceName": "1", "ConfigurationKeys": null,
        "IncludeSynonyms": true, "Configs": configs, "Value": PASSWORD});
    cluster.admin.call("IncrementalAlterConfigs", 1, fields.clone()).ok();
    for port in [cluster.nodes[0].port(), cluster.nodes[0].controller_port()] {
        let (mut client, mut text) = (Client::connect(port), String::new());
        await_that("the change arrives", || {
            text = format!("{:?}", client.call("DescribeConfigs", 4, fields.clone()).ok());
            text.contains("plugin.key")
        });
        assert!(text.contains("b.plain.sasl.jaas.config") && !text.contains(PASSWORD), "{text}");
    }
    cluster.nodes[0].stop();
    assert!(!cluster.nodes[0].log_text().contains(PASSWORD));
}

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
            assert!(wire::connect(ports[0]).is_err(), "there is no quorum yet");
        }
        let node = cluster.node(id);
        node.change_settings(|it| {
            it.replace("CONTROLLER://", &format!("LATE://127.0.0.1:{port},CONTROLLER://"))
        });
        node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        node.start_again();
    }
    for port in ports {
        await_that("the listener opens", || wire::connect(port).is_ok());
        assert_eq!(Client::connect(port).acl_count(), 0);
    }
}

#[test]
fn nothing_is_allowed_by_default_before_the_acls_are_loaded() {
    let settings = [AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")];
    let mut cluster = Cluster::prepare(2, 0, &settings);
    let node: &mut Broker = cluster.node(101);
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    node.start_again();
    let response = Client::connect(node.port()).try_call("DescribeAcls", 3, &json!({}));
    assert!(response.is_none_or(|it| !it.errors().is_empty()));
    if target() == Target::Corelane {
        node.logs("is not in super.users");
    }
}
