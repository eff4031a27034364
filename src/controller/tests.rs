//! Tests of the handlers' responses and records.

pub(crate) mod harness;

use std::sync::Arc;

use base::{Duration, Instant, NodeId, PartitionIndex, Random, Uuid};
use config::{BrokerConfig, Layers};
use metadata::{Image, Partition, Record, VersionedRecord};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::delete_topics_request::DeleteTopicState;
use protocol::elect_leaders_request::TopicPartitions;
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{
    AllocateProducerIdsRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    BrokerHeartbeatRequest, BrokerRegistrationChangeRecord, BrokerRegistrationRequest,
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ElectLeadersRequest,
    ErrorCode, FeatureLevelRecord, IncrementalAlterConfigsRequest, PartitionRecord,
    UpdateFeaturesRequest,
};

use crate::tests::harness::{after, directory, image_with_brokers, params};
use crate::*;

fn one_broker() -> Image {
    image_with_brokers(&[(1, None, false)])
}

pub(crate) fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor,
        ..CreatableTopic::default()
    }
}

pub(crate) fn with_config(
    mut topic: CreatableTopic,
    name: &str,
    value: Option<&str>,
) -> CreatableTopic {
    topic.configs.push(CreatableTopicConfig {
        name: name.into(),
        value: value.map(Into::into),
        ..CreatableTopicConfig::default()
    });
    topic
}

pub(crate) fn assigned(name: &str, assignments: &[(i32, &[i32])]) -> CreatableTopic {
    let mut topic = topic(name, -1, -1);
    topic.assignments = assignments
        .iter()
        .map(|(index, brokers)| CreatableReplicaAssignment {
            partition_index: *index,
            broker_ids: brokers.to_vec(),
            ..CreatableReplicaAssignment::default()
        })
        .collect();
    topic
}

fn create(image: &Image, topics: Vec<CreatableTopic>) -> Proposal<protocol::CreateTopicsResponse> {
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let quota = &mut MutationQuota::default();
    let mut proposal = create_topics(&params(), image, &mut Random::new(1), quota, &request);
    crate::describe_created(&params().layers(image), &mut proposal.response.topics);
    proposal
}

fn with_topics(image: &Image, topics: Vec<CreatableTopic>) -> Image {
    after(image, &create(image, topics).records)
}

fn names(records: &[VersionedRecord]) -> Vec<(&'static str, i16)> {
    let name = |record: &VersionedRecord| match &record.record {
        Record::Topic(_) => "topic",
        Record::Config(_) => "config",
        Record::Partition(_) => "partition",
        Record::PartitionChange(_) => "partition change",
        Record::RegisterBroker(_) => "broker",
        Record::BrokerRegistrationChange(_) => "broker change",
        Record::ClearElr(_) => "clear elr",
        Record::RemoveTopic(_) => "remove topic",
        Record::FeatureLevel(_) => "feature",
        Record::BeginTransaction(_) => "begin",
        Record::EndTransaction(_) => "end",
        Record::AbortTransaction(_) => "abort",
        Record::ProducerIds(_) => "producer ids",
        _ => "other",
    };
    records.iter().map(|record| (name(record), record.version)).collect()
}

#[test]
fn create_topics_writes_topic_config_and_partition_records() {
    let image = one_broker();
    let orders = with_config(topic("orders", 3, 1), "retention.ms", Some("10000"));
    let proposal = create(&image, vec![orders]);
    assert_eq!(
        names(&proposal.records),
        [("topic", 0), ("config", 0), ("partition", 2), ("partition", 2), ("partition", 2)]
    );
    for (record, index) in proposal.records[2..].iter().zip(0..) {
        let Record::Partition(partition) = &record.record else { panic!("{record:?}") };
        assert_eq!(partition.partition_id, index);
        assert_eq!((&partition.replicas[..], &partition.isr[..]), (&[1][..], &[1][..]));
        assert_eq!(
            (partition.leader, partition.leader_epoch, partition.partition_epoch),
            (1, 0, 0)
        );
        assert_eq!(partition.directories, [directory(1)]);
        assert_eq!(partition.eligible_leader_replicas, None);
    }
    let [result] = &proposal.response.topics[..] else { panic!("one topic, one result") };
    assert_eq!((result.num_partitions, result.replication_factor), (3, 1));
    let configs = result.configs.as_deref().unwrap_or_default();
    let retention = configs.iter().find(|config| &*config.name == "retention.ms");
    let retention = retention.expect("every configuration is listed");
    assert_eq!((retention.value.as_deref(), retention.config_source), (Some("10000"), 1));
    let image = after(&image, &proposal.records);
    assert_eq!(image.topic_by_name("orders").map(|topic| topic.id), Some(result.topic_id));
}

#[test]
fn create_topics_is_rejected_with_kafkas_codes() {
    let image = with_topics(&one_broker(), vec![topic("there", 1, 1), topic("a.b", 1, 1)]);
    let cases: Vec<(CreatableTopic, ErrorCode, &str)> = vec![
        (
            topic("there", 1, 1),
            ErrorCode::TOPIC_ALREADY_EXISTS,
            "A topic named 'there' already exists.",
        ),
        (
            topic("a_b", 1, 1),
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            "'a_b' differs from topic 'a.b' only in '.' and '_'.",
        ),
        (
            topic("", 1, 1),
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            "Cannot use this topic name: it is empty",
        ),
        (
            topic("t", 0, 1),
            ErrorCode::INVALID_PARTITIONS,
            "Give a positive partition count, or -1 for the default.",
        ),
        (
            topic("t", 1, 0),
            ErrorCode::INVALID_REPLICATION_FACTOR,
            "Give a positive replication factor, or -1 for the default.",
        ),
        (
            topic("t", 1, 2),
            ErrorCode::INVALID_REPLICATION_FACTOR,
            "Cannot place 2 replica(s): replication factor 2 exceeds the 1 broker(s) with an \
             uncordoned log directory.",
        ),
        (
            with_config(topic("t", 1, 1), "retention.ms", None),
            ErrorCode::INVALID_CONFIG,
            "These configs need a value: retention.ms",
        ),
        (
            with_config(topic("t", 1, 1), "nope", Some("1")),
            ErrorCode::INVALID_CONFIG,
            "'nope' is not a topic config",
        ),
        (
            with_config(topic("t", 1, 1), "retention.ms", Some("x")),
            ErrorCode::INVALID_CONFIG,
            "invalid retention.ms 'x': expected an integer (LONG)",
        ),
    ];
    check_rejected(&image, cases);
}

#[test]
fn assignments_are_rejected_with_kafkas_codes() {
    let cases: Vec<(CreatableTopic, ErrorCode, &str)> = vec![
        (
            assigned("t", &[(0, &[1]), (0, &[1])]),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "Partition 0 is assigned twice.",
        ),
        (
            assigned("t", &[(1, &[1])]),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "Assigned partitions must be numbered from 0 without gaps.",
        ),
        (
            assigned("t", &[(0, &[])]),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "Invalid assignment: a partition has no replicas.",
        ),
        (
            assigned("t", &[(0, &[2])]),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "Invalid assignment: broker 2 is unknown.",
        ),
        (
            assigned("t", &[(0, &[1, 1])]),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "Invalid assignment: broker 1 is listed twice.",
        ),
        (
            topic("t", 10_001, 1),
            ErrorCode::POLICY_VIOLATION,
            "The request creates too many partitions; split it.",
        ),
        (
            topic(METADATA_TOPIC, 1, 1),
            ErrorCode::INVALID_REQUEST,
            "The name __cluster_metadata is reserved.",
        ),
    ];
    check_rejected(&one_broker(), cases);
}

fn check_rejected(image: &Image, cases: Vec<(CreatableTopic, ErrorCode, &str)>) {
    for (requested, code, message) in cases {
        let proposal = create(image, vec![requested.clone()]);
        assert_eq!(proposal.records, [], "{}", requested.name);
        let [result] = &proposal.response.topics[..] else { panic!("one result of {requested:?}") };
        let actual = (result.error_code, result.error_message.as_deref());
        assert_eq!(actual, (code, Some(message)), "{}", requested.name);
    }
}

#[test]
fn one_topic_of_many_fails_alone() {
    let twice = topic("twice", 1, 1);
    let proposal =
        create(&one_broker(), vec![topic("a", 2, -1), topic("b", 0, 1), twice.clone(), twice]);
    let results: Vec<_> = proposal
        .response
        .topics
        .iter()
        .map(|result| (&*result.name, result.error_code, result.error_message.as_deref()))
        .collect();
    assert_eq!(
        results,
        [
            ("a", ErrorCode::NONE, None),
            (
                "b",
                ErrorCode::INVALID_PARTITIONS,
                Some("Give a positive partition count, or -1 for the default.")
            ),
            ("twice", ErrorCode::INVALID_REQUEST, Some("The request lists this topic twice.")),
        ]
    );
    assert_eq!(names(&proposal.records), [("topic", 0), ("partition", 2), ("partition", 2)]);
    let request = CreateTopicsRequest {
        topics: vec![topic("a", 1, 1)],
        validate_only: true,
        ..CreateTopicsRequest::default()
    };
    let proposal = create_topics(
        &params(),
        &one_broker(),
        &mut Random::new(1),
        &mut MutationQuota::default(),
        &request,
    );
    assert_eq!((proposal.records.len(), proposal.response.topics.len()), (0, 1));
}

#[test]
fn create_partitions_validates_counts_and_assignments() {
    let image = with_topics(&one_broker(), vec![topic("t", 3, 1)]);
    let send = |name: &str, count, assignments: Option<&[&[i32]]>| {
        let assignments = assignments.map(|lists| {
            let list = |ids: &&[i32]| CreatePartitionsAssignment {
                broker_ids: ids.to_vec(),
                ..CreatePartitionsAssignment::default()
            };
            lists.iter().map(list).collect()
        });
        let name = name.into();
        let requested =
            CreatePartitionsTopic { name, count, assignments, ..CreatePartitionsTopic::default() };
        let request = CreatePartitionsRequest {
            topics: vec![requested],
            ..CreatePartitionsRequest::default()
        };
        create_partitions(&image, &mut Random::new(1), &mut MutationQuota::default(), &request)
    };
    let rejected = |proposal: Proposal<protocol::CreatePartitionsResponse>| {
        assert_eq!(proposal.records, []);
        let result = &proposal.response.results[0];
        (result.error_code, result.error_message.as_deref().map(str::to_owned))
    };
    let cases = [
        (send("gone", 4, None), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
        (
            send("t", 3, None),
            ErrorCode::INVALID_PARTITIONS,
            Some("The partition count is already 3."),
        ),
        (
            send("t", 2, None),
            ErrorCode::INVALID_PARTITIONS,
            Some("Topic t cannot shrink from 3 to 2 partition(s)."),
        ),
        (
            send("t", 5, Some(&[&[1]])),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            Some("2 new partition(s) need as many assignments, not 1."),
        ),
        (
            send("t", 4, Some(&[&[1, 2]])),
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            Some("Invalid assignment: broker 2 is unknown."),
        ),
        (
            send("t", 20_000, None),
            ErrorCode::POLICY_VIOLATION,
            Some("The request adds too many partitions; split it."),
        ),
    ];
    for (proposal, code, message) in cases {
        assert_eq!(rejected(proposal), (code, message.map(str::to_owned)));
    }
    let image = after(&image, &send("t", 5, Some(&[&[1], &[1]])).records);
    assert_eq!(image.topic_by_name("t").map(|topic| topic.partitions.len()), Some(5));
}

#[test]
fn topics_are_deleted_by_name_or_id() {
    let image = with_topics(&one_broker(), vec![topic("a", 1, 1), topic("b", 1, 1)]);
    let id = |name| image.topic_id(name).expect("exists");
    let state = |name: Option<&str>, topic_id| DeleteTopicState {
        name: name.map(Into::into),
        topic_id,
        ..DeleteTopicState::default()
    };
    let run = |topics: Vec<DeleteTopicState>| {
        let request = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
        let proposal = delete_topics(&params(), &image, &mut MutationQuota::default(), &request, 6);
        let results: Vec<_> = proposal
            .response
            .responses
            .iter()
            .map(|result| {
                let message = result.error_message.as_deref().map(str::to_owned);
                (result.error_code, message)
            })
            .collect();
        (results, proposal.records.len())
    };
    let error = |code, message: &str| vec![(code, Some(message.to_owned()))];
    let unknown = "Unknown topic or partition.";
    let unknown_id = "Unknown topic id.";
    let cases = [
        (vec![state(Some("a"), Uuid::ZERO)], vec![(ErrorCode::NONE, None)], 1),
        (vec![state(None, id("b"))], vec![(ErrorCode::NONE, None)], 1),
        (
            vec![state(Some("x"), Uuid::ZERO)],
            error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, unknown),
            0,
        ),
        (vec![state(None, Uuid([9; 16]))], error(ErrorCode::UNKNOWN_TOPIC_ID, unknown_id), 0),
        (
            vec![state(None, Uuid::ZERO)],
            error(ErrorCode::INVALID_REQUEST, "A topic name or id is required."),
            0,
        ),
        (
            vec![state(Some("a"), id("a"))],
            error(ErrorCode::INVALID_REQUEST, "Give a topic name or an id, not both."),
            0,
        ),
        (
            vec![state(Some("a"), Uuid::ZERO), state(Some("a"), Uuid::ZERO)],
            error(ErrorCode::INVALID_REQUEST, "The request lists this topic twice."),
            0,
        ),
        (
            vec![state(None, id("a")), state(Some("a"), Uuid::ZERO)],
            error(ErrorCode::INVALID_REQUEST, "The request lists this topic by both name and id."),
            0,
        ),
    ];
    for (topics, results, records) in cases {
        assert_eq!(run(topics.clone()), (results, records), "{topics:?}");
    }
}

fn alter(
    image: &Image,
    resource_type: i8,
    resource: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> (ErrorCode, Option<String>, Vec<(&'static str, i16)>) {
    let configs = changes.iter().map(|(name, config_operation, value)| AlterableConfig {
        name: (*name).into(),
        config_operation: *config_operation,
        value: value.map(Into::into),
        ..AlterableConfig::default()
    });
    let requested = AlterConfigsResource {
        resource_type,
        resource_name: resource.into(),
        configs: configs.collect(),
        ..AlterConfigsResource::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![requested],
        ..IncrementalAlterConfigsRequest::default()
    };
    let proposal = incremental_alter_configs(
        &params(),
        image,
        &mut Arc::default(),
        crate::Route::Forwarded,
        &request,
    );
    let result = &proposal.response.responses[0];
    let message = result.error_message.as_deref().map(str::to_owned);
    (result.error_code, message, names(&proposal.records))
}

#[test]
fn min_isr_change_clears_each_elr_with_one_partition_change() {
    let many = RECORDS_PER_REQUEST_MAX as i32;
    let mut image = with_topics(&one_broker(), vec![topic("t", 3, 1), topic("u", 1, 1)]);
    let [t, u] = ["t", "u"].map(|name| image.topic_id(name).expect("the topic exists"));
    for (topic_id, partition_id) in (0..many).map(|index| (u, index)).chain([(t, 0), (t, 1)]) {
        let record = PartitionRecord {
            topic_id,
            partition_id,
            partition_epoch: 0,
            leader_epoch: 0,
            replicas: vec![1],
            eligible_leader_replicas: (partition_id == 0).then(|| vec![1]),
            last_known_elr: (partition_id != 0).then(|| vec![1]),
            ..PartitionRecord::default()
        };
        image.replay(&record.into()).expect("valid record");
    }
    let min_isr = |(resource_type, name): &(i8, &str)| AlterConfigsResource {
        resource_type: *resource_type,
        resource_name: (*name).into(),
        configs: vec![AlterableConfig {
            name: "min.insync.replicas".into(),
            value: Some("2".into()),
            ..AlterableConfig::default()
        }],
        ..AlterConfigsResource::default()
    };
    let cases = [(&[(2, "t")][..], (0, 1)), (&[(4, "")], (1, 0)), (&[(2, "t"), (4, "")], (1, 0))];
    for (resources, expected_of_u) in cases {
        let resources = resources.iter().map(min_isr).collect();
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let levels = &mut Arc::default();
        let records =
            incremental_alter_configs(&params(), &image, levels, Route::Direct, &request).records;
        let clear = records.iter().position(|it| matches!(it.record, Record::ClearElr(_)));
        // Nothing is left for the first ClearElrRecord to change.
        for end in [clear.expect("a ClearElrRecord"), records.len()] {
            let image = after(&image, &records[..end]);
            let states = [(t, 0), (t, 1), (t, 2), (u, many - 1)].map(|(topic, index)| {
                let it = image.partition(topic, PartitionIndex(index)).expect("a partition");
                assert_eq!(it.leader_epoch.0, 0);
                (it.partition_epoch, it.elr.len() + it.last_known_elr.len())
            });
            assert_eq!(states, [(1, 0), (1, 0), (0, 0), expected_of_u]);
        }
    }
}

#[test]
fn config_changes_are_validated() {
    let image = with_topics(&one_broker(), vec![topic("t", 1, 1)]);
    let set = |name, value| (name, 0_i8, Some(value));
    let written = |records: &[(&'static str, i16)]| (ErrorCode::NONE, None, records.to_vec());
    let rejected = |code, message: &str| (code, Some(message.to_owned()), vec![]);
    let invalid = ErrorCode::INVALID_CONFIG;
    let bad_request = ErrorCode::INVALID_REQUEST;
    let cases = [
        (alter(&image, 2, "t", &[set("retention.ms", "5")]), written(&[("config", 0)])),
        (
            alter(&image, 2, "t", &[set("min.insync.replicas", "2")]),
            written(&[("config", 0), ("clear elr", 0)]),
        ),
        (
            alter(&image, 2, "x", &[set("retention.ms", "5")]),
            rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "There is no topic 'x'."),
        ),
        (
            alter(&image, 2, "t", &[("retention.ms", 2, Some("5"))]),
            rejected(invalid, "cannot append: retention.ms is not a list"),
        ),
        (alter(&image, 4, "", &[set("log.retention.ms", "5")]), written(&[("config", 0)])),
        (
            alter(&image, 4, "1", &[set("min.insync.replicas", "2")]),
            rejected(
                invalid,
                "With ELR, set min.insync.replicas for the cluster or a topic, not for one broker.",
            ),
        ),
        (
            alter(&image, 4, "2", &[set("log.retention.ms", "5")]),
            rejected(ErrorCode::BROKER_ID_NOT_REGISTERED, "Node 2 has no registration."),
        ),
        (
            alter(&image, 4, "one", &[set("log.retention.ms", "5")]),
            rejected(bad_request, "'one' is not a node id."),
        ),
        (alter(&image, 99, "t", &[]), rejected(bad_request, "Resource type 99 is undefined.")),
    ];
    for (actual, expected) in cases {
        assert_eq!(actual, expected);
    }
}

#[test]
fn malformed_config_request_fails_before_resource_validation() {
    let image = with_topics(&one_broker(), vec![topic("t", 1, 1)]);
    let set = |name, value| (name, 0_i8, Some(value));
    let rejected = |code, message: &str| (code, Some(message.to_owned()), vec![]);
    let (invalid, bad_request) = (ErrorCode::INVALID_CONFIG, ErrorCode::INVALID_REQUEST);
    let cases = [
        (
            alter(&image, 99, "t", &[set("a", "1"), set("a", "2")]),
            rejected(bad_request, "The request lists a config twice."),
        ),
        (
            alter(&image, 2, "t", &[("a", 0, None), ("b", 1, None), ("c", 2, None)]),
            rejected(bad_request, "These configs need a value: a, c"),
        ),
        (
            alter(&image, 4, "1", &[("log.retention.ms", 9, Some("5"))]),
            rejected(bad_request, "Config operation 9 is undefined."),
        ),
        (
            alter(&image, 2, "t", &[("retention.ms", 9, Some("5"))]),
            (ErrorCode::UNKNOWN_SERVER_ERROR, None, vec![]),
        ),
        (
            alter(&image, 2, "", &[set("retention.ms", "5")]),
            rejected(bad_request, "A topic name is required."),
        ),
        (
            alter(&image, 8, "2", &[set("root", "INFO")]),
            rejected(bad_request, "Node 1 received a request for node 2."),
        ),
        (
            alter(&image, 8, "1", &[set("no.such.logger", "INFO")]),
            rejected(invalid, "There is no logger 'no.such.logger'."),
        ),
        (
            alter(&image, 4, "1", &[set("ssl.cipher.suites", "a, a")]),
            rejected(bad_request, "ssl.cipher.suites has duplicate entries"),
        ),
    ];
    for (actual, expected) in cases {
        assert_eq!(actual, expected);
    }
}

#[test]
fn only_the_broker_validates_against_its_static_config() {
    let image = image_with_brokers(&[(1, None, false), (2, None, false)]);
    let threads = |number| ("num.io.threads", 0_i8, Some(number));
    assert_eq!(alter(&image, 4, "2", &[threads("32")]).0, ErrorCode::NONE);
    assert_eq!(alter(&image, 4, "", &[threads("32")]).0, ErrorCode::NONE);
    assert_eq!(alter(&image, 4, "2", &[threads("many")]).0, ErrorCode::INVALID_REQUEST);

    let file = BrokerConfig::parse(
        b"process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://:9092\nnum.io.threads=20\n\
          controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:9093\n",
    );
    let layers = Layers::new(file.expect("valid properties"));
    let validate = |name, value: &str| {
        let config = AlterableConfig { name, value: Some(value.into()), ..Default::default() };
        alter_broker(Some(&layers), &image, "2", &[config]).map(drop).map_err(|error| error.code)
    };
    assert_eq!(validate("num.io.threads".into(), "32"), Ok(()));
    assert_eq!(validate("num.io.threads".into(), "9"), Err(ErrorCode::INVALID_REQUEST));
    assert_eq!(validate("cordoned.log.dirs".into(), "/gone"), Err(ErrorCode::INVALID_REQUEST));
}

#[test]
fn the_last_update_of_a_repeated_feature_counts() {
    let update = |(name, max_version_level, upgrade_type): (&str, i16, i8)| FeatureUpdateKey {
        feature: name.into(),
        max_version_level,
        upgrade_type,
        ..FeatureUpdateKey::default()
    };
    let requested = [("group.version", 9, 1), ("share.version", 1, 2), ("group.version", 0, 2)];
    let request = UpdateFeaturesRequest {
        feature_updates: requested.map(update).into(),
        ..Default::default()
    };
    let quorum = QuorumVersion { level: 1, raise: &mut |_, _| Ok(()) };
    let proposal = update_features(&params(), &one_broker(), quorum, &request);
    let image = after(&one_broker(), &proposal.records);
    let levels = ["share.version", "group.version"].map(|name| image.feature_level(name));
    assert_eq!((proposal.records.len(), levels), (2, [1, 0]));
}

#[test]
fn feature_updates_are_validated() {
    let image = one_broker();
    let update = |name: &str, max_version_level, upgrade_type| {
        let requested = FeatureUpdateKey {
            feature: name.into(),
            max_version_level,
            upgrade_type,
            ..FeatureUpdateKey::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: vec![requested],
            ..UpdateFeaturesRequest::default()
        };
        let quorum = QuorumVersion { level: 1, raise: &mut |_, _| Ok(()) };
        let proposal = update_features(&params(), &image, quorum, &request);
        let message = proposal.response.error_message.filter(|message| !message.is_empty());
        (message.map(|message| message.to_string()), names(&proposal.records))
    };
    let rejected = |message: &str| {
        let prefix = "No feature was updated. ";
        (Some(format!("{prefix}{message}")), vec![])
    };
    let cases = [
        (update("group.version", 0, 2), (None, vec![("feature", 0)])),
        (
            update("group.version", 0, 1),
            rejected(
                "Cannot set group.version to 0: that is a downgrade, and an upgrade was requested.",
            ),
        ),
        (
            update("group.version", 9, 1),
            rejected("Cannot set group.version to 9: controller 1 supports levels 0 to 1."),
        ),
        (update("nope", 1, 1), rejected("Cannot set nope to 1: controller 1 lacks the feature.")),
        (update("nope", 0, 2), rejected("Cannot set nope to 0: there is no feature nope.")),
        (
            update("metadata.version", 22, 2),
            rejected("Cannot lower metadata.version from 33 to 22: metadata could be lost."),
        ),
        (
            update("kraft.version", 0, 2),
            rejected("Cannot set kraft.version to 0: it can only be upgraded."),
        ),
    ];
    for (actual, expected) in cases {
        assert_eq!(actual, expected);
    }
}

fn registration(incarnation: u8, previous_broker_epoch: i64) -> BrokerRegistrationRequest {
    let supported = metadata::supported_features();
    let features =
        supported.iter().map(|(name, range)| protocol::broker_registration_request::Feature {
            name: (*name).into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Default::default()
        });
    BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: params().cluster_id.into(),
        incarnation_id: Uuid([incarnation; 16]),
        features: features.collect(),
        log_dirs: vec![directory(1)],
        previous_broker_epoch,
        ..BrokerRegistrationRequest::default()
    }
}

fn after_heartbeat(image: &Image, epoch: i64, want_fence: bool, want_shut_down: bool) -> Image {
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: epoch,
        current_metadata_offset: epoch + 1,
        want_fence,
        want_shut_down,
        ..BrokerHeartbeatRequest::default()
    };
    let mut sessions = Sessions::new(Duration::from_secs(9));
    sessions.begin(Instant::ZERO, image);
    sessions.set_shutdown_offset(NodeId(1), -1);
    let proposal = heartbeat(&params(), image, &sessions, &request);
    after(image, &proposal.expect("the broker is registered").records)
}

/// The expected records are those that Apache Kafka 4.4.0 writes.
#[test]
fn only_a_clean_restart_keeps_a_broker_in_the_elr() {
    let image = with_topics(&one_broker(), vec![topic("t", 1, 1)]);
    let state = |image: &Image| {
        let broker = image.broker(NodeId(1)).expect("registered broker");
        let topic = image.topic_by_name("t").expect("exists");
        let partition = topic.partitions.values().next().expect("exists").clone();
        let (isr, elr) = (partition.isr.len(), partition.elr.len());
        let last = partition.last_known_elr.len();
        (broker.fenced, partition.leader.0, isr, elr, last, partition.leader_recovery.code())
    };
    assert_eq!(state(&image), (false, 1, 1, 0, 0, 0));

    let stopping = after_heartbeat(&image, 101, false, true);
    assert_eq!(state(&stopping), (false, -1, 0, 1, 1, 0));
    let stopped = after_heartbeat(&stopping, 101, false, true);
    assert_eq!(state(&stopped), (true, -1, 0, 1, 1, 0));

    let register = |image: &Image, previous| {
        let request = registration(9, previous);
        let proposal =
            register_broker(&params(), image, &request, 500, false).expect("valid registration");
        (after(image, &proposal.records), names(&proposal.records))
    };
    let (restarted, records) = register(&stopped, 101);
    assert_eq!(records, [("broker", 4)]);
    assert_eq!(state(&after_heartbeat(&restarted, 500, false, false)), (false, 1, 1, 0, 0, 0));

    // The shutdown was clean, but the replica's directory is missing.
    let request =
        BrokerRegistrationRequest { log_dirs: vec![directory(7)], ..registration(9, 101) };
    let moved =
        register_broker(&params(), &stopped, &request, 500, false).expect("valid registration");
    assert_eq!(names(&moved.records), [("partition change", 2), ("broker", 4)]);
    assert_eq!(state(&after(&stopped, &moved.records)), (true, -1, 0, 0, 1, 0));

    let (restarted, records) = register(&stopped, -1);
    assert_eq!(records, [("partition change", 2), ("broker", 4)]);
    assert_eq!(state(&restarted), (true, -1, 0, 0, 1, 0));
    assert_eq!(state(&after_heartbeat(&restarted, 500, false, false)), (false, 1, 1, 0, 0, 1));

    let (restarted, records) = register(&image, -1);
    assert_eq!(records, [("partition change", 2), ("broker", 4)]);
    assert_eq!(state(&restarted), (true, -1, 0, 0, 1, 0));
    assert_eq!(state(&after_heartbeat(&restarted, 500, false, false)), (false, 1, 1, 0, 0, 1));
}

#[test]
fn registrations_are_rejected_with_kafkas_codes() {
    let image = image_with_brokers(&[(1, None, false), (2, None, false)]);
    let change = |change: &dyn Fn(&mut BrokerRegistrationRequest)| {
        let mut request = registration(9, -1);
        change(&mut request);
        request
    };
    let cases: Vec<(BrokerRegistrationRequest, bool, ErrorCode, &str)> = vec![
        (
            change(&|request| request.cluster_id = "other".into()),
            false,
            ErrorCode::INCONSISTENT_CLUSTER_ID,
            "This is cluster 4L6g3nShT-eMCtK--X86sw; the broker belongs to other.",
        ),
        (
            change(&|_| ()),
            true,
            ErrorCode::DUPLICATE_BROKER_REGISTRATION,
            "A live session holds this broker id. After a restart it expires within \
             broker.session.timeout.ms.",
        ),
        (
            change(&|request| request.log_dirs.clear()),
            false,
            ErrorCode::INVALID_REGISTRATION,
            "The registration lists no log directory.",
        ),
        (
            change(&|request| request.log_dirs = vec![directory(2)]),
            false,
            ErrorCode::INVALID_REGISTRATION,
            "Log directory NDQ0NDQ0NDQ0NDQ0NDQ0NA belongs to broker 2.",
        ),
        (
            change(&|request| request.features.retain(|one| &*one.name != "group.version")),
            false,
            ErrorCode::UNSUPPORTED_VERSION,
            "The cluster uses group.version 1; the broker supports 0 to 0.",
        ),
    ];
    for (request, has_session, code, message) in cases {
        let rejected = register_broker(&params(), &image, &request, 500, has_session);
        assert_eq!(rejected, Err(ApiError::new(code, message)));
    }
}

#[test]
fn producer_ids_come_in_blocks() {
    let mut image = one_broker();
    let send = |image: &Image, broker_epoch| {
        let request =
            AllocateProducerIdsRequest { broker_id: 1, broker_epoch, ..Default::default() };
        allocate_producer_ids(image, &request)
    };
    for first in [0, 1_000, 2_000] {
        let proposal = send(&image, 101).expect("ids are left");
        let response = &proposal.response;
        assert_eq!((response.producer_id_start, response.producer_id_len), (first, 1_000));
        image = after(&image, &proposal.records);
    }
    let stale = send(&image, 100).expect_err("the epoch is old");
    assert_eq!(stale.code, ErrorCode::STALE_BROKER_EPOCH);
}

#[test]
fn activation_bootstraps_an_empty_log_and_aborts_an_open_transaction() {
    let level = |name: &str, feature_level| {
        let record = FeatureLevelRecord {
            name: name.into(),
            feature_level,
            ..FeatureLevelRecord::default()
        };
        VersionedRecord { record: record.into(), version: 0 }
    };
    let bootstrap = [level("metadata.version", 33), level("eligible.leader.replicas.version", 1)];
    let activation = Activation {
        log_is_empty: true,
        open_transaction: None,
        bootstrap: &bootstrap,
        min_insync_replicas: 1,
    };
    let records = names(&activation_records(&activation));
    assert_eq!(records, [("begin", 0), ("feature", 0), ("feature", 0), ("config", 0), ("end", 0)]);
    let old = [level("metadata.version", 8)];
    let records = activation_records(&Activation { bootstrap: &old, ..activation });
    assert_eq!(names(&records), [("feature", 0)]);
    let later = Activation { log_is_empty: false, ..activation };
    assert_eq!(activation_records(&later), []);
    let open = Activation { open_transaction: Some(base::Offset(3)), ..later };
    assert_eq!(names(&activation_records(&open)), [("abort", 0)]);
}

fn reassign(
    image: &Image,
    name: &str,
    partition_index: i32,
    replicas: Option<&[i32]>,
) -> (ErrorCode, Option<String>, Vec<VersionedRecord>) {
    let partition = ReassignablePartition {
        partition_index,
        replicas: replicas.map(<[i32]>::to_vec),
        ..ReassignablePartition::default()
    };
    let topic = ReassignableTopic {
        name: name.into(),
        partitions: vec![partition],
        ..ReassignableTopic::default()
    };
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        allow_replication_factor_change: false,
        ..AlterPartitionReassignmentsRequest::default()
    };
    let proposal = decide_reassignments(image, &request);
    let result = proposal.response.responses[0].partitions[0].clone();
    let message = result.error_message.map(|message| message.to_string());
    (result.error_code, message, proposal.records)
}

fn on_two_of_three() -> Image {
    let image = image_with_brokers(&[(1, None, false), (2, None, false), (3, None, false)]);
    with_topics(&image, vec![assigned("t", &[(0, &[1, 2])])])
}

#[test]
fn reassignments_are_rejected_with_kafkas_codes() {
    let image = on_two_of_three();
    let send =
        |name: &str, index, replicas: Option<&[i32]>| reassign(&image, name, index, replicas);
    let rejected = |actual: (ErrorCode, Option<String>, Vec<VersionedRecord>)| {
        assert_eq!(actual.2, []);
        (actual.0, actual.1)
    };
    let error = |code, message: &str| (code, Some(message.to_owned()));
    let cases = [
        (send("t", 0, None), (ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, None)),
        (send("t", 0, Some(&[1, 2])), (ErrorCode::NONE, None)),
        (
            send("x", 0, None),
            error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "There is no topic 'x'."),
        ),
        (
            send("t", 9, None),
            error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "There is no partition t-9."),
        ),
        (
            send("t", 0, Some(&[1])),
            error(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                "The request forbids going from 2 to 1 replica(s).",
            ),
        ),
    ];
    for (actual, expected) in cases {
        assert_eq!(rejected(actual), expected);
    }
}

#[test]
fn records_per_request_are_limited() {
    let image = on_two_of_three();
    let leader = only_partition(&image).leader.0;
    let other = only_partition(&image).replicas.iter().map(|it| it.0).find(|it| *it != leader);
    let replicas = vec![other.expect("two replicas"), leader];
    let many = RECORDS_PER_REQUEST_MAX + 1;
    let partition = ReassignablePartition { replicas: Some(replicas), ..Default::default() };
    let topic = ReassignableTopic {
        name: "t".into(),
        partitions: vec![partition; many],
        ..Default::default()
    };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    let proposal = decide_reassignments(&image, &request);
    assert_eq!(proposal.records.len(), RECORDS_PER_REQUEST_MAX);
    let last = proposal.response.responses[0].partitions.last().expect("a result per partition");
    assert_eq!(last.error_code, ErrorCode::UNKNOWN_SERVER_ERROR);

    let image = after(&image, &proposal.records[..1]);
    let topic =
        TopicPartitions { topic: "t".into(), partitions: vec![0; many], ..Default::default() };
    let request = ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() };
    let refusal = elect_leaders(&params(), &image, &Default::default(), &request).err();
    assert_eq!(refusal.map(|it| it.code), Some(ErrorCode::POLICY_VIOLATION));
}

#[test]
fn partitions_move_to_other_replicas() {
    let image = on_two_of_three();
    let (code, _, records) = reassign(&image, "t", 0, Some(&[2, 1]));
    assert_eq!(code, ErrorCode::NONE);
    let image = after(&image, &records);
    let partition = only_partition(&image);
    assert_eq!(partition.replicas, [NodeId(2), NodeId(1)]);
    assert_eq!(partition.directories, [directory(2), directory(1)]);

    // The new replica comes first, the old one stays until the new one is in sync.
    let (code, _, records) = reassign(&image, "t", 0, Some(&[3, 1]));
    assert_eq!(code, ErrorCode::NONE);
    let moving = after(&image, &records);
    let partition = only_partition(&moving);
    assert_eq!(partition.replicas, [3, 1, 2].map(NodeId));
    assert_eq!(partition.directories, [directory(3), directory(1), directory(2)]);
    let (adding, removing) = (&partition.adding_replicas, &partition.removing_replicas);
    assert_eq!((&adding[..], &removing[..]), (&[NodeId(3)][..], &[NodeId(2)][..]));

    let (_, _, records) = reassign(&moving, "t", 0, None);
    let cancelled = only_partition(&after(&moving, &records));
    assert_eq!(
        (&cancelled.replicas, cancelled.is_reassigning()),
        (&vec![NodeId(1), NodeId(2)], false)
    );

    let leader = partition.leader.0;
    let (code, records) = alter_isr(&moving, leader, &[1, 2, 3]);
    let moved = only_partition(&after(&moving, &records));
    assert_eq!((&moved.replicas, moved.is_reassigning()), (&vec![NodeId(3), NodeId(1)], false));
    // The requester is no longer the leader if the reassignment removed it.
    let expected = if leader == 2 { ErrorCode::NEW_LEADER_ELECTED } else { ErrorCode::NONE };
    assert_eq!(code, expected);
}

fn only_partition(image: &Image) -> Partition {
    let topic = image.topic_by_name("t").expect("exists");
    Partition::clone(topic.partition(PartitionIndex(0)).expect("exists"))
}

fn isr_request(image: &Image, broker: i32, isr: &[i32]) -> AlterPartitionRequest {
    let partition = only_partition(image);
    let isr = isr.iter().map(|id| BrokerState {
        broker_id: *id,
        broker_epoch: i64::from(*id) + 100,
        ..BrokerState::default()
    });
    let partition = PartitionData {
        leader_epoch: partition.leader_epoch.0,
        new_isr_with_epochs: isr.collect(),
        partition_epoch: partition.partition_epoch,
        ..PartitionData::default()
    };
    let topic_id = image.topic_id("t").expect("exists");
    let topic = TopicData { topic_id, partitions: vec![partition], ..TopicData::default() };
    AlterPartitionRequest {
        broker_id: broker,
        broker_epoch: i64::from(broker) + 100,
        topics: vec![topic],
        ..AlterPartitionRequest::default()
    }
}

fn alter_isr(image: &Image, broker: i32, isr: &[i32]) -> (ErrorCode, Vec<VersionedRecord>) {
    let request = isr_request(image, broker, isr);
    let proposal = alter_partition(&params(), image, &request).expect("the broker is registered");
    (proposal.response.topics[0].partitions[0].error_code, proposal.records)
}

/// The order and the codes of `validateAlterPartitionData`.
#[test]
fn alter_partition_requires_the_current_leader_and_eligible_replicas() {
    type Change = fn(&mut PartitionData);
    let brokers = [(1, None, false), (2, None, false), (3, None, false), (4, None, true)];
    let image = with_topics(&image_with_brokers(&brokers), vec![assigned("t", &[(0, &[1, 2, 4])])]);
    assert_eq!(only_partition(&image).isr, [NodeId(1), NodeId(2)]);
    let cases: [(i32, &[i32], Change, ErrorCode); 13] = [
        (1, &[1], |_| (), ErrorCode::NONE),
        (1, &[1, 2], |_| (), ErrorCode::NONE),
        (1, &[1], |it| it.leader_epoch += 1, ErrorCode::NOT_CONTROLLER),
        (1, &[1], |it| it.partition_epoch += 1, ErrorCode::NOT_CONTROLLER),
        (1, &[1], |it| it.leader_epoch -= 1, ErrorCode::FENCED_LEADER_EPOCH),
        (2, &[1], |_| (), ErrorCode::INVALID_REQUEST),
        (1, &[1], |it| it.partition_epoch -= 1, ErrorCode::INVALID_UPDATE_VERSION),
        (1, &[1, 3], |_| (), ErrorCode::INVALID_REQUEST),
        (1, &[1, 1], |_| (), ErrorCode::INVALID_REQUEST),
        (1, &[2], |_| (), ErrorCode::INVALID_REQUEST),
        (1, &[1], |it| it.leader_recovery_state = 1, ErrorCode::INVALID_REQUEST),
        (1, &[1, 2, 4], |_| (), ErrorCode::INELIGIBLE_REPLICA),
        (
            1,
            &[1, 2],
            |it| it.new_isr_with_epochs[1].broker_epoch = 7,
            ErrorCode::INELIGIBLE_REPLICA,
        ),
    ];
    for (index, (broker, isr, change, code)) in cases.into_iter().enumerate() {
        let mut request = isr_request(&image, broker, isr);
        change(&mut request.topics[0].partitions[0]);
        let proposal =
            alter_partition(&params(), &image, &request).expect("the broker is registered");
        let actual = &proposal.response.topics[0].partitions[0];
        assert_eq!(actual.error_code, code, "case {index}");
        if code == ErrorCode::NONE {
            assert_eq!(actual.isr, isr, "case {index}");
        } else {
            assert_eq!(proposal.records, [], "case {index}");
        }
    }
    let mut stale = isr_request(&image, 1, &[1]);
    stale.broker_epoch = 1;
    let rejected = alter_partition(&params(), &image, &stale).expect_err("the epoch is old");
    assert_eq!(rejected.code, ErrorCode::STALE_BROKER_EPOCH);
}

#[test]
fn a_replica_resigns_from_the_isr_unless_it_is_the_last() {
    let brokers = [(1, None, false), (2, None, false), (3, None, false)];
    let mut image =
        with_topics(&image_with_brokers(&brokers), vec![assigned("t", &[(0, &[1, 2, 3])])]);
    // The broker, how far its partition epoch is off, and the code, leader, leader epoch and ISR.
    let steps: [(i32, i32, _, _, &[i32]); 6] = [
        (3, 1, ErrorCode::NOT_CONTROLLER, (1, 0), &[1, 2, 3]),
        (3, 0, ErrorCode::NONE, (1, 1), &[1, 2]),
        (3, 0, ErrorCode::INELIGIBLE_REPLICA, (1, 1), &[1, 2]),
        (1, -1, ErrorCode::INVALID_UPDATE_VERSION, (1, 1), &[1, 2]),
        (1, 0, ErrorCode::NONE, (2, 2), &[2]),
        (2, 0, ErrorCode::INELIGIBLE_REPLICA, (2, 2), &[2]),
    ];
    for (index, (broker, skew, code, leader, isr)) in steps.into_iter().enumerate() {
        let mut request = isr_request(&image, broker, &[]);
        let row = &mut request.topics[0].partitions[0];
        row.unknown_tags.0.push((protocol::RESIGNATION_TAG, Default::default()));
        row.partition_epoch += skew;
        let proposal =
            alter_partition(&params(), &image, &request).expect("the broker is registered");
        assert_eq!(proposal.response.topics[0].partitions[0].error_code, code, "step {index}");
        image = after(&image, &proposal.records);
        let partition = only_partition(&image);
        assert_eq!((partition.leader.0, partition.leader_epoch.0), leader, "step {index}");
        assert_eq!(metadata::ids_of(&partition.isr), isr, "step {index}");
    }
}

#[test]
fn an_exited_broker_stays_in_the_isrs_that_cannot_spare_it() {
    let brokers = image_with_brokers(&[(1, None, false), (2, None, false), (3, None, false)]);
    // The second topic's replicas and minimum ISR, its ISR afterwards, and whether 3 is fenced.
    let cases: [(&[i32], &str, &[i32], bool); 5] = [
        (&[3], "1", &[3], false),
        (&[3, 2], "2", &[3, 2], false),
        (&[2, 3], "2", &[2, 3], false),
        (&[3, 2], "1", &[2], true),
        (&[3, 2, 1], "2", &[2, 1], true),
    ];
    for (replicas, min_isr, isr, is_fenced) in cases {
        let small =
            with_config(assigned("b", &[(0, replicas)]), "min.insync.replicas", Some(min_isr));
        let image = with_topics(&brokers, vec![assigned("a", &[(0, &[3, 2, 1])]), small]);
        let mut sessions = Sessions::new(Duration::from_secs(9));
        sessions.begin(Instant::ZERO, &image);
        let records = fence_exited_broker(&params(), &image, &mut sessions, (NodeId(3), 103));
        let image = after(&image, &records);
        for (name, isr) in [("a", &[2, 1][..]), ("b", isr)] {
            let partition =
                image.topic_by_name(name).unwrap().partition(PartitionIndex(0)).unwrap();
            assert_eq!(metadata::ids_of(&partition.isr), isr, "{replicas:?}");
            assert_eq!(partition.leader.0, isr[0], "{replicas:?}");
        }
        assert_eq!(image.broker(NodeId(3)).unwrap().fenced, is_fenced, "{replicas:?}");
        assert!(sessions.has_exited(NodeId(3)), "a restart need not wait for the session");
    }
}

#[test]
fn expired_brokers_are_fenced_one_by_one_and_leave_the_isr_first() {
    let brokers = [(1, None, false), (2, None, false), (3, None, false)];
    let image = with_topics(&image_with_brokers(&brokers), vec![assigned("t", &[(0, &[3, 2, 1])])]);
    let mut sessions = Sessions::new(Duration::from_millis(9_000));
    assert_eq!(sessions.check_interval(), Duration::from_millis(1_125));
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    sessions.begin(at(0), &image);
    sessions.renew(at(5_000), NodeId(1), 101, 1);
    assert_eq!(fence_stale_broker(&params(), &image, &mut sessions, at(9_000)), None);
    assert!(sessions.is_alive(at(9_000), NodeId(2), 102));
    let records = fence_stale_broker(&params(), &image, &mut sessions, at(9_001));
    let records = records.expect("two sessions expired");
    assert_eq!(names(&records), [("partition change", 2), ("broker change", 0)]);
    let image = after(&image, &records);
    assert_eq!(only_partition(&image).isr, [NodeId(3), NodeId(1)]);
    let records = fence_stale_broker(&params(), &image, &mut sessions, at(9_001));
    let image = after(&image, &records.expect("one expired session remains"));
    let partition = only_partition(&image);
    assert_eq!((partition.leader, &partition.isr[..]), (NodeId(1), &[NodeId(1)][..]));
    assert_eq!(fence_stale_broker(&params(), &image, &mut sessions, at(9_001)), None);

    // Rebalancing restores the preferred leader only after it has rejoined the ISR.
    let restarted = BrokerRegistrationChangeRecord {
        broker_id: 3,
        broker_epoch: 103,
        fenced: -1,
        ..BrokerRegistrationChangeRecord::default()
    };
    let image = after(&image, &[VersionedRecord { record: restarted.into(), version: 0 }]);
    assert_eq!(balance_leaders(&params(), &image).records, []);
    let image = after(&image, &alter_isr(&image, 1, &[1, 3]).1);
    let image = after(&image, &balance_leaders(&params(), &image).records);
    assert_eq!(only_partition(&image).leader, NodeId(3));
}

#[test]
fn controlled_shutdown_waits_until_active_brokers_see_the_new_leaders() {
    let image = image_with_brokers(&[(1, None, false), (2, None, false)]);
    let mut image = with_topics(&image, vec![assigned("t", &[(0, &[1, 2])])]);
    let mut sessions = Sessions::new(Duration::from_millis(9_000));
    sessions.begin(Instant::ZERO, &image);
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: 101,
        current_metadata_offset: 200,
        want_shut_down: true,
        ..BrokerHeartbeatRequest::default()
    };
    let may_shut_down = |image: &mut Image, sessions: &Sessions| {
        let proposal =
            heartbeat(&params(), image, sessions, &request).expect("the broker is registered");
        *image = after(image, &proposal.records);
        proposal.response.should_shut_down
    };
    assert!(!may_shut_down(&mut image, &sessions), "broker 1 still leads");
    assert_eq!(only_partition(&image).leader, NodeId(2));
    sessions.set_shutdown_offset(NodeId(1), 200);
    assert!(!may_shut_down(&mut image, &sessions), "broker 2 has reported no offset");
    sessions.renew(Instant::ZERO, NodeId(2), 102, 199);
    assert!(!may_shut_down(&mut image, &sessions), "broker 2 is below the shutdown offset");
    sessions.renew(Instant::ZERO, NodeId(2), 102, 200);
    assert!(may_shut_down(&mut image, &sessions));
    assert!(image.broker(NodeId(1)).expect("the broker is registered").fenced);
}

#[rustfmt::skip] // A table.
#[test]
fn groups_and_client_metrics_are_configured_by_the_rules_of_kafka() {
    let image = one_broker();
    let invalid = ErrorCode::INVALID_CONFIG;
    let bad_request = ErrorCode::INVALID_REQUEST;
    let cases = [
        (32, "g", "consumer.session.timeout.ms", "46000", None),
        (32, "g", "consumer.session.timeout.ms", "1",
            Some((invalid, "invalid consumer.session.timeout.ms '1': expected 45000 to 60000"))),
        (32, "g", "consumer.session.timeout.ms", "x",
            Some((invalid, "invalid consumer.session.timeout.ms 'x': expected an integer (INT)"))),
        (32, "g", "nope", "1", Some((invalid, "'nope' is not a group config"))),
        (32, "", "nope", "1", Some((bad_request, "A group name is required."))),
        (32, "g", "streams.num.standby.replicas", "9",
            Some((invalid, "invalid streams.num.standby.replicas '9': the maximum is 2"))),
        (32, "g", "streams.rack.aware.assignment.tags", "a,a",
            Some((invalid, "streams.rack.aware.assignment.tags has duplicate entries"))),
        (32, "g", "streams.assignor.name", "x",
            Some((invalid, "invalid streams.assignor.name 'x': expected one of sticky"))),
        (32, "g", "errors.deadletterqueue.topic.name", "__x",
            Some((invalid, "errors.deadletterqueue.topic.name cannot begin with '__'"))),
        (32, "g", "streams.task.offset.interval.ms", "1",
            Some((invalid, "streams.task.offset.interval.ms is below the minimum of 15000"))),
        (16, "c", "interval.ms", "1000", None),
        (16, "c", "interval.ms", "99",
            Some((bad_request, "invalid interval.ms '99': expected 100 to 3600000"))),
        (16, "c", "nope", "1", Some((bad_request, "'nope' is not a client metrics config"))),
        (16, "", "interval.ms", "1000", Some((bad_request, "a subscription needs a name"))),
        (16, "c", "match", "client_id=x", None),
        (16, "c", "match", "foo=x",
            Some((invalid, "invalid match 'foo=x': expected SELECTOR=REGEX"))),
        (16, "c", "match", "client_id=[",
            Some((invalid, "invalid match 'client_id=[': expected SELECTOR=REGEX"))),
    ];
    for (code, resource, name, value, rejected) in cases {
        let actual = alter(&image, code, resource, &[(name, 0, Some(value))]);
        let expected = match rejected {
            None => (ErrorCode::NONE, None, vec![("config", 0)]),
            Some((code, message)) => (code, Some(message.to_owned()), vec![]),
        };
        assert_eq!(actual, expected, "{name}={value}");
    }
    let (code, message, _) = alter(&image, 16, "c", &[("metrics", 2, Some("a.b"))]);
    let expected = "cannot append: metrics is not a list";
    assert_eq!((code, message.as_deref()), (invalid, Some(expected)));
}

/// Decides the request whole, and checks that slices of one partition give the same result.
fn decide_reassignments(
    image: &Image,
    request: &protocol::AlterPartitionReassignmentsRequest,
) -> Proposal<protocol::AlterPartitionReassignmentsResponse> {
    let [mut whole, mut sliced] = [(); 2].map(|()| Proposal::no_records(Default::default()));
    assert!(alter_partition_reassignments(&params(), image, request, &mut whole, usize::MAX));
    let mut slices = 1;
    while !alter_partition_reassignments(&params(), image, request, &mut sliced, 1) {
        slices += 1;
    }
    let partitions: usize = request.topics.iter().map(|it| it.partitions.len()).sum();
    assert_eq!((&sliced, slices), (&whole, partitions));
    whole
}
