//! The creation, placement and deletion of topics.

use protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::create_topics_request::CreatableTopic;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::{
    AlterClientQuotasRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, MetadataRequest,
};
use sim::scripted::{Cluster, Configs};

use super::{BROKER, CONTROLLER, running};

/// Creates topics with a number of partitions and of replicas, where -1 selects the default.
fn create(cluster: &mut Cluster, names: &[String], shape: (i32, i16)) -> Vec<ErrorCode> {
    let topics = names.iter().map(|name| CreatableTopic {
        name: name.as_str().into(),
        num_partitions: shape.0,
        replication_factor: shape.1,
        ..Default::default()
    });
    let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
    cluster.call(0, &request).topics.iter().map(|topic| topic.error_code).collect()
}

fn request_metadata(cluster: &mut Cluster, topic: &str, allow_auto_topic_creation: bool) {
    let topics = vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }];
    let request =
        MetadataRequest { topics: Some(topics), allow_auto_topic_creation, ..Default::default() };
    cluster.call(0, &request);
    cluster.run_ms(500);
}

/// The numbers of partitions and of replicas.
fn shape(cluster: &Cluster, topic: &str) -> Option<(usize, usize)> {
    let partitions = cluster.image().topic_by_name(topic)?.partitions.len();
    Some((partitions, cluster.partition(topic, 0).replicas.len()))
}

// Tests configs (broker): auto.create.topics.enable
#[test]
fn a_metadata_request_creates_a_topic_if_both_sides_allow_it() {
    for (is_enabled, is_allowed) in [(true, true), (true, false), (false, true)] {
        let value = is_enabled.to_string();
        let mut cluster = Cluster::single(&[("auto.create.topics.enable", &value)]);
        request_metadata(&mut cluster, "t", is_allowed);
        assert_eq!(shape(&cluster, "t").is_some(), is_enabled && is_allowed);
    }
}

// Tests configs (broker): num.partitions default.replication.factor
#[test]
fn the_controllers_defaults_apply_unless_the_broker_that_creates_a_topic_sets_its_own() {
    let three_by_two = [("num.partitions", "3"), ("default.replication.factor", "2")];
    let five_by_one = [("num.partitions", "5"), ("default.replication.factor", "1")];
    // The configs of the broker and of the controller, and the requested and the automatic topic.
    let table: [(Configs<'_>, Configs<'_>, _); 4] = [
        (&[], &[], [(1, 1), (1, 1)]),
        (&[], &three_by_two, [(3, 2), (3, 2)]),
        (&three_by_two, &[], [(1, 1), (3, 2)]),
        (&five_by_one, &three_by_two, [(3, 2), (5, 1)]),
    ];
    for (broker, controller, expected) in table {
        let broker = [broker, &[("auto.create.topics.enable", "true")]].concat();
        let mut cluster = running(&[(BROKER, &broker), (BROKER, &[]), (CONTROLLER, controller)]);
        create(&mut cluster, &["requested".to_owned()], (-1, -1));
        request_metadata(&mut cluster, "automatic", true);
        let shapes = ["requested", "automatic"].map(|topic| shape(&cluster, topic));
        assert_eq!(shapes, expected.map(Some), "{broker:?}, {controller:?}");
    }
}

// Tests configs (broker): broker.rack
#[test]
fn replicas_are_spread_over_racks() {
    let (east, west) = ([("broker.rack", "east")], [("broker.rack", "west")]);
    let mut cluster = running(&[
        (BROKER, &east),
        (BROKER, &east),
        (BROKER, &east),
        (BROKER, &west),
        (CONTROLLER, &[]),
    ]);
    create(&mut cluster, &["t".to_owned()], (12, 2));
    for index in 0..12 {
        let replicas = &cluster.partition("t", index).replicas;
        assert!(replicas.iter().any(|id| id.0 == 4), "{replicas:?}");
    }
    for broker in cluster.call(0, &MetadataRequest::default()).brokers {
        assert_eq!(broker.rack.as_deref(), Some(if broker.node_id == 4 { "west" } else { "east" }));
    }
}

// Tests configs (broker): delete.topic.enable
#[test]
fn topic_deletion_can_be_disabled() {
    let table = [
        ("true", 5, ErrorCode::NONE),
        ("false", 5, ErrorCode::TOPIC_DELETION_DISABLED),
        ("false", 2, ErrorCode::INVALID_REQUEST),
    ];
    for (value, version, expected) in table {
        let mut cluster = Cluster::single(&[("delete.topic.enable", value)]);
        cluster.create_topic("t", &[0], &[]);
        let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
        let response = cluster.call_version(0, version, &request);
        assert_eq!(response.responses[0].error_code, expected);
        cluster.run_ms(100);
        assert_eq!(shape(&cluster, "t").is_some(), expected.is_error());
    }
}

// Tests configs (broker): controller.quota.window.num controller.quota.window.size.seconds
#[test]
fn the_burst_of_the_mutation_quota_is_its_rate_over_all_windows() {
    let (num, size) = ("controller.quota.window.num", "controller.quota.window.size.seconds");
    let table: [(Configs<'_>, usize); 3] =
        [(&[], 11), (&[(num, "4")], 4), (&[(num, "4"), (size, "5")], 20)];
    for (configs, burst) in table {
        let mut cluster = Cluster::single(configs);
        let entity =
            EntityData { entity_type: "user".into(), entity_name: None, ..Default::default() };
        let rate =
            OpData { key: "controller_mutation_rate".into(), value: 1.0, ..Default::default() };
        let entry = EntryData { entity: vec![entity], ops: vec![rate], ..Default::default() };
        cluster.call(0, &AlterClientQuotasRequest { entries: vec![entry], ..Default::default() });
        let names: Vec<_> = (0..30).map(|index| format!("t{index}")).collect();
        let codes = create(&mut cluster, &names, (1, 1));
        let count = |code| codes.iter().filter(|it| **it == code).count();
        // The last one overdraws the bucket.
        let counts = [ErrorCode::NONE, ErrorCode::THROTTLING_QUOTA_EXCEEDED].map(count);
        assert_eq!(counts, [burst + 1, 29 - burst], "{configs:?}");
    }
}
