//! Topic administration through `kafka-topics`.

use blackbox::{Broker, Target, target};
use protocol::create_partitions_request::CreatePartitionsTopic;
use protocol::{CreatePartitionsRequest, ErrorCode};

use crate::rejection::Rejection;

#[test]
fn topic_is_created_listed_described_expanded_and_deleted() {
    let broker = Broker::shared();
    broker
        .tool("topics --create --topic topics-life --partitions 2")
        .ok()
        .prints("Created topic topics-life.");
    broker.tool("topics --list --topic topics-life").ok().prints("topics-life");
    broker.tool("topics --describe --topic topics-life").ok().prints(
        "Topic: topics-life\tTopicId: *\tPartitionCount: 2\tReplicationFactor: 1\t\
         Configs: min.insync.replicas=1\n\
         \tTopic: topics-life\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\t\
         Elr: \tLastKnownElr: \n\
         \tTopic: topics-life\tPartition: 1\tLeader: 1\tReplicas: 1\tIsr: 1\t\
         Elr: \tLastKnownElr: ",
    );
    broker.tool("topics --alter --topic topics-life --partitions 4").ok();
    broker.tool("topics --describe --topic topics-life").ok().says("PartitionCount: 4");
    broker.tool("topics --delete --topic topics-life").ok();
    broker
        .tool("topics --describe --topic topics-life")
        .fails()
        .says("Topic 'topics-life' does not exist");
}

#[test]
fn settings_given_at_creation_are_shown() {
    let broker = Broker::shared();
    broker
        .tool(
            "topics --create --topic topics-set --config retention.ms=5000 \
             --config cleanup.policy=compact",
        )
        .ok();
    broker
        .tool("topics --describe --topic topics-set")
        .ok()
        .says("Configs: min.insync.replicas=1,cleanup.policy=compact,retention.ms=5000");
}

#[test]
fn invalid_topic_requests_get_kafkas_error_codes() {
    let broker = Broker::shared();
    broker.client().create_topic("topics-there", 1, &[]);
    let fails = |line: &str| broker.tool(&format!("topics {line}")).fails();
    fails("--create --topic topics-there")
        .rejected(&["TopicExistsException"], "'topics-there' already exists");
    fails("--create --topic a/b")
        .rejected(&["InvalidTopicException"], "'a/b' has a character outside");
    fails("--create --topic topics-two --replication-factor 2")
        .rejected(&["InvalidReplicationFactorException"], "factor 2 exceeds the 1 broker(s)");
    fails("--create --topic topics-odd --config retention.ms=x").says("retention.ms").says("LONG");
    fails("--alter --topic topics-there --partitions 1")
        .rejected(&["InvalidPartitionsException"], "count is already 1");
    // These messages come from the tool.
    fails("--create --topic topics-none --partitions 0").says("greater than 0");
    fails("--create --topic topics-odd --config nonsense=1").says("nonsense");
    fails("--delete --topic topics-nowhere").says("'topics-nowhere' does not exist");
    broker.tool("topics --create --if-not-exists --topic topics-there").ok();
}

/// Topic names may start with a dot, so no file of a log directory may end in `-NUMBER`.
#[test]
fn no_partition_collides_with_a_file_of_the_log_directory() {
    let mut broker = Broker::start(&[("corelane.log.dir.reserve.bytes", "4194304")]);
    broker.client().create_topic(".reserve", 4, &[]);
    broker.client().produce(".reserve", 0, &["a"]);
    let data = broker.data();
    let file_names = || -> Vec<String> {
        let entries = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap());
        let files = entries.filter(|entry| entry.path().is_file());
        files.map(|file| file.file_name().into_string().unwrap()).collect()
    };
    blackbox::await_that("the reserve files exist", || {
        file_names().iter().filter(|name| name.starts_with(".reserve")).count() == 4
    });
    broker.stop();
    for name in file_names() {
        let suffix = name.rsplit_once('-').map_or("", |(_, suffix)| suffix);
        assert!(suffix.parse::<u32>().is_err(), "{name} is also a partition's name");
    }
    broker.start_and_wait();
    assert_eq!(broker.client().read_values(".reserve", 0), ["a"]);
}

#[test]
fn an_internal_topic_gets_no_more_partitions() {
    if target() == Target::Kafka {
        return;
    }
    let client = Broker::shared().client();
    client.on_coordinator("topics-internal", |_| Ok(()));
    let before = client.partitions("__consumer_offsets").len();
    let (name, count) = ("__consumer_offsets".into(), i32::try_from(before + 1).expect("small"));
    let topics =
        vec![CreatePartitionsTopic { name, count, assignments: None, ..Default::default() }];
    let result = &client.call(&CreatePartitionsRequest { topics, ..Default::default() }).results[0];
    assert_eq!(result.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert!(result.error_message.as_ref().is_some_and(|it| it.contains("would lose their state")));
    assert_eq!(client.partitions("__consumer_offsets").len(), before);
}
