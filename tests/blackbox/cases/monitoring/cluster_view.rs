//! The cluster-wide resources with hung, secured and Kafka nodes.

use admin_client::ClientAdmin;
use blackbox::{CLUSTER_ID, Certificates, Cluster, Target, await_that};
use protocol::{ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest};
use serde_json::{Value, json};

use super::blocked::BlockedGroup;
use super::{HOSTILE, Monitored, TOPIC, add_admin_listener, await_ready, get, get_with, is_kafka};
use crate::upgrade::streams_join;

/// `admin:admin-s3cret`. A listener without a password ignores it.
const CREDENTIALS: &str = "Authorization: Basic YWRtaW46YWRtaW4tczNjcmV0\r\n";

#[test]
fn every_node_shows_all_group_types_and_names_a_hung_broker() {
    if is_kafka() {
        return;
    }
    let mut nodes = Monitored::start(&[
        ("broker.session.timeout.ms", "600000"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
    ]);
    nodes.produce(100);
    nodes.commit("consumer", 10);
    nodes.reset_share_group("share", 20);
    join_and_await_assignments(&mut nodes);
    for port in nodes.admin_ports {
        for (kind, lag) in [("consumer", 90), ("share", 80), ("streams", 100)] {
            let found =
                await_view(port, &format!("group?id={kind}"), |it| it["group"]["lag"] == lag);
            assert_eq!(found["group"]["type"], kind);
            let assignment = &found["members"]["items"][0]["assignment"];
            assert_eq!(*assignment, json!([{ "topic": TOPIC, "partitions": [0] }]), "{kind}");
        }
    }
    let (leader, port) = (nodes.leader, nodes.admin_port(nodes.leader % 3 + 1));
    let mut client = nodes.cluster.node(1).connection();
    client.create_topic_on(leader, "wider", 3).expect("creating a topic");
    let uneven = streams_join("uneven", "m", "p", &[TOPIC, "wider"]);
    nodes.on_some_node("assign the tasks", |client| {
        client.call(0, &uneven)?.active_tasks?.pop().map(drop)
    });
    await_view(port, "group?id=uneven", |it| {
        it["group"]["partitions"] == 4 && it["group"]["lag"] == 100
    });
    assert_eq!(get(port, "/api/v1/cluster/records?id=orders").map(|it| it.0), Some(403));
    await_view(port, "topic?id=orders", |it| {
        nodes.produce(1);
        let rates = ["messages_in_per_second", "bytes_in_per_second"];
        rates.iter().all(|rate| it["topic"][rate].as_f64() > Some(0.0))
    });

    nodes.cluster.node(leader).signal("STOP");
    let partial = await_view(port, "topic?id=orders", |it| {
        (1..=3).all(|id| broker(it, id)["responded"] == (id != leader))
            && it["topic"]["unreported_partitions"] == 1
    });
    assert!(has_error(&partial, leader, "timed out"), "{partial}");
    assert_eq!(partial["snapshot"]["unreachable"], json!([leader]));
    assert_eq!(partial["topic"]["records"], Value::Null);
    nodes.cluster.node(leader).signal("CONT");
    await_view(port, "topic?id=orders", |it| it["topic"]["records"].as_u64() > Some(100));
}

#[test]
fn a_controller_diagnoses_a_group_across_corelane_and_kafka_brokers() {
    if is_kafka() {
        return;
    }
    let settings =
        [("corelane.admin.records.enable", "true"), ("transaction.state.log.num.partitions", "1")];
    let mut cluster = Cluster::prepare(1, 2, &settings);
    cluster.node(2).set_program(Target::Kafka);
    let port = add_admin_listener(cluster.node(101));
    cluster.start_all();
    BlockedGroup::create(&[1, 2].map(|id| cluster.node(id).port()), [&[2], &[1]]);

    let found = await_view(port, "group?id=billing", |it| {
        it["group"]["lag"] == 600 && [1, 2].iter().all(|id| broker(it, *id)["error"].is_null())
    });
    let finding = &found["group"]["findings"][0];
    assert_eq!(json!([finding["transaction"], finding["records"]]), json!([HOSTILE, 600]));
    let records = await_view(port, "records?id=payments", Value::is_object);
    assert_eq!(records["items"][0]["value"]["text"], HOSTILE);
    await_that("only Kafka's clients are missing", || {
        let clients = super::json(port, "/api/v1/clients").unwrap_or_default();
        let reason = clients["brokers"][1]["error"].as_str().unwrap_or_default();
        clients["items"][0]["brokers"] == json!([1]) && reason.contains("does not count clients")
    });
    // The brokers can know a topic before this node's last report does.
    await_view(port, "configs?id=__consumer_offsets", Value::is_object);
    for (resource, status) in [
        ("records?id=__consumer_offsets", 403),
        ("records?id=payments&partition=2", 404),
        ("records?id=payments&offset=-1", 400),
        ("records?id=payments&offset=9223372036854775807", 200),
        ("configs?id=unknown", 404),
        ("group?id=unknown", 404),
        ("groups?skip=x", 400),
    ] {
        let response = get(port, &format!("/api/v1/cluster/{resource}")).expect("a response");
        assert_eq!(response.0, status, "{resource}: {}", response.1);
    }
}

#[test]
fn a_secured_broker_queries_with_its_own_credentials_and_permissions() {
    if is_kafka() {
        return;
    }
    let (files, mut cluster) = (Certificates::generate(), Cluster::prepare(1, 2, &[]));
    files.issue("node", "ca");
    let ports = [(101, "node"), (1, "node"), (2, "limited")].map(|(id, user)| {
        let (node, stores) = (cluster.node(id), files.properties("node"));
        node.edit_properties(|file| {
            format!(
                "{}{stores}\
                 listener.security.protocol.map=INNER:SASL_SSL,CONTROLLER:PLAINTEXT\n\
                 inter.broker.listener.name=INNER\n\
                 listener.name.inner.ssl.client.auth=required\n\
                 sasl.enabled.mechanisms=PLAIN\n\
                 sasl.mechanism.inter.broker.protocol=PLAIN\n\
                 listener.name.inner.plain.sasl.jaas.config=\
                 org.apache.kafka.common.security.plain.PlainLoginModule required \
                 username={user} password=secret user_node=secret user_limited=secret;\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:node;User:ANONYMOUS\n\
                 corelane.admin.password=admin-s3cret\n",
                file.replace("PLAINTEXT://", "INNER://")
            )
        });
        let port = add_admin_listener(node);
        node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        node.launch();
        port
    });
    ports.into_iter().for_each(await_ready);
    let [controller, super_user, limited] = ports;
    let complete = json!([1, 2].map(|id| json!({ "id": id, "responded": true, "error": null })));
    await_view(super_user, "groups", |it| it["snapshot"]["brokers"] == complete);
    await_view(limited, "groups", |it| has_error(it, 1, "CLUSTER_AUTHORIZATION_FAILED"));
    let view = await_view(controller, "groups", |it| has_error(it, 1, "open a broker's console"));
    assert_eq!(view["snapshot"]["unreachable"], json!([]));
    await_view(super_user, "health", |it| it["health"] == "healthy");
    for port in [limited, controller] {
        await_view(port, "health", |it| {
            it["health"] == "unknown" && it["unchecked"][0].is_string()
        });
    }
    assert_eq!(get(super_user, "/api/v1/cluster/groups").map(|it| it.0), Some(401));
}

/// Adds a member to the groups `consumer`, `share` and `streams`.
fn join_and_await_assignments(nodes: &mut Monitored) {
    let consumer = ConsumerGroupHeartbeatRequest {
        group_id: "consumer".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let share = ShareGroupHeartbeatRequest {
        group_id: "share".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    };
    let streams = streams_join("streams", "m", "p", &[TOPIC]);
    nodes.on_some_node("assign to the consumer", |client| {
        client.call(1, &consumer)?.assignment?.topic_partitions.pop().map(drop)
    });
    nodes.on_some_node("assign to the share consumer", |client| {
        client.call(1, &share)?.assignment?.topic_partitions.pop().map(drop)
    });
    nodes.on_some_node("assign a task", |client| {
        client.call(0, &streams)?.active_tasks?.pop().map(drop)
    });
}

fn await_view(port: u16, resource: &str, mut is_expected: impl FnMut(&Value) -> bool) -> Value {
    let (path, mut view) = (format!("/api/v1/cluster/{resource}"), Value::Null);
    await_that(&format!("{path} has the expected content"), || {
        let body = get_with(port, &path, CREDENTIALS).unwrap_or_default().1;
        view = serde_json::from_str(&body).unwrap_or_default();
        is_expected(&view)
    });
    view
}

fn broker(view: &Value, id: i32) -> &Value {
    &view["snapshot"]["brokers"][id as usize - 1]
}

fn has_error(view: &Value, id: i32, text: &str) -> bool {
    broker(view, id)["error"].as_str().is_some_and(|error| error.contains(text))
}
