//! What differs when the broker and the controller are separate processes with their own settings.

use std::io::Write;

use blackbox::{Broker, Cluster, await_that, wire};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// The error code and partition count in a Metadata v0 response, which may create the topic.
fn metadata(broker: &Broker, topic: &str) -> (i16, i32) {
    let mut body = wire::Bytes::default();
    body.i32(1).string(topic);
    let mut stream = broker.connect();
    stream.write_all(&wire::request(wire::METADATA, 0, 1, &body.0)).expect("the broker reads");
    let response = wire::answer(&mut stream, 1).expect("the broker responds");
    let mut reader = wire::Rest(&response);
    for _ in 0..reader.i32() {
        let (_id, _host, _port) = (reader.i32(), reader.string(), reader.i32());
    }
    assert_eq!(reader.i32(), 1);
    let error = reader.i16();
    assert_eq!(reader.string().as_deref(), Some(topic));
    (error, reader.i32())
}

#[test]
fn auto_creation_runs_in_the_background_with_the_defaults_of_the_broker() {
    let mut cluster = Cluster::prepare(1, 2, &[]);
    cluster.node(101).change_settings(|file| format!("{file}num.partitions=2\n"));
    cluster.node(1).change_settings(|file| format!("{file}num.partitions=5\n"));
    cluster.start_all();
    for (broker, topic, partitions) in [(1, "explicit", 5), (2, "inherited", 2)] {
        let broker = cluster.node(broker);
        assert_eq!(metadata(broker, topic), (UNKNOWN_TOPIC_OR_PARTITION, 0));
        await_that("the topic is created", || metadata(broker, topic).0 == 0);
        assert_eq!(metadata(broker, topic), (0, partitions));
    }

    cluster.node(101).kill();
    assert_eq!(metadata(cluster.node(1), "later"), (UNKNOWN_TOPIC_OR_PARTITION, 0));
    cluster.node(101).start_again();
    await_that("the topic is created", || metadata(cluster.node(1), "later") == (0, 5));
}

#[test]
fn an_observer_of_a_static_quorum_has_a_directory_id() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let status = cluster.node(1).kafka("metadata-quorum describe --status").ok();
    status.says(r#"[{"id": 101, "endpoints""#).says(r#"[{"id": 1, "directoryId": ""#);
}

#[test]
fn directories_are_cordoned_through_the_broker_only() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let cordon = "configs --alter --broker 1 --add-config cordoned.log.dirs=*";
    let direct = cluster.node(1).kafka(&format!("{cordon} --bootstrap-controller {{controller}}"));
    direct.fails().says("InvalidConfigurationException");
    cluster.node(1).kafka(cordon).ok();
}
