//! What differs when the broker and the controller are separate processes with their own settings.

use admin_client::requests;
use blackbox::{Broker, Cluster, Target, await_that};
use protocol::{ErrorCode, MetadataRequest};

const UNKNOWN_TOPIC_OR_PARTITION: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;

/// The error code and partition count in a Metadata v0 response, which may create the topic.
fn metadata(broker: &Broker, topic: &str) -> (ErrorCode, usize) {
    let request = MetadataRequest { allow_auto_topic_creation: true, ..requests::metadata(topic) };
    let topics = broker.client().on_any(|client| client.call_at(0, &request)).topics;
    let [found] = &topics[..] else { panic!("{topics:?}") };
    assert_eq!(found.name.as_deref(), Some(topic));
    (found.error_code, found.partitions.len())
}

#[test]
fn auto_creation_runs_in_the_background_with_the_defaults_of_the_broker() {
    let mut cluster = Cluster::prepare(1, 2, &[]);
    cluster.node(101).edit_properties(|file| format!("{file}num.partitions=2\n"));
    cluster.node(1).edit_properties(|file| format!("{file}num.partitions=5\n"));
    cluster.start_all();
    for (broker, topic, partitions) in [(1, "explicit", 5), (2, "inherited", 2)] {
        let broker = cluster.node(broker);
        assert_eq!(metadata(broker, topic), (UNKNOWN_TOPIC_OR_PARTITION, 0));
        await_that("the topic is created", || metadata(broker, topic).0 == ErrorCode::NONE);
        assert_eq!(metadata(broker, topic), (ErrorCode::NONE, partitions));
    }

    cluster.node(101).kill();
    assert_eq!(metadata(cluster.node(1), "later"), (UNKNOWN_TOPIC_OR_PARTITION, 0));
    cluster.node(101).start_and_wait();
    await_that("the topic is created", || {
        metadata(cluster.node(1), "later") == (ErrorCode::NONE, 5)
    });
}

#[test]
fn an_observer_of_a_static_quorum_has_a_directory_id() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let status = cluster.node(1).tool("metadata-quorum describe --status").ok();
    status.says(r#"[{"id": 101, "endpoints""#).says(r#"[{"id": 1, "directoryId": ""#);
}

#[test]
fn directories_are_cordoned_through_the_broker_only() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let cordon = "configs --alter --broker 1 --add-config cordoned.log.dirs=*";
    let direct = cluster.node(1).tool(&format!("{cordon} --bootstrap-controller {{controller}}"));
    direct.fails().says("InvalidConfigurationException");
    cluster.node(1).tool(cordon).ok();
}

#[test]
fn a_broker_creates_internal_topics_under_a_kafka_controller_with_acls() {
    let settings = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
    ];
    let mut cluster = Cluster::prepare(1, 1, &settings);
    cluster.node(101).set_program(Target::Kafka);
    cluster.start_all();
    let client = cluster.client();
    client.create_topic("t", 1, &[]);
    client.commit_offset("group", "t", 0, 7);
    assert_eq!(client.committed_offset("group", "t", 0), Some(7));
}
