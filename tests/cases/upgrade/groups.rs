//! A stable group of each type, named after it, with one member and its progress in `orders`.

use blackbox::wire::{Batch, Bytes, NONE};
use blackbox::{Broker, await_that};
use serde_json::{Value, json};

use crate::acls::codec::hex;
use crate::acls::fixture::{Client, Response};
use crate::load;

const TOPIC: &str = "orders";
const MEMBER: &str = "member";
/// Each group's committed offsets for the two partitions.
const OFFSETS: [(&str, [i64; 2]); 3] =
    [("classic", [1, 2]), ("consumer", [3, 4]), ("streams", [5, 6])];
/// The share group's acknowledgements of offsets 0 to 9: 1 accepts, 2 releases, 3 rejects.
const ACKNOWLEDGEMENTS: [i8; 10] = [1, 1, 1, 2, 3, 1, 1, 2, 2, 1];

pub(super) fn write(broker: &Broker) {
    let mut producer = load::Client::new(broker.port());
    assert_eq!(producer.create_topic(TOPIC, 2, &[("retention.ms", "-1")]), Some(NONE));
    let batch = Batch { values: vec![b"order".to_vec(); 10], ..Batch::default() }.encode();
    for partition in [0, 1] {
        producer.insist("lead the partition", |client| client.bounds(TOPIC, partition));
        assert_eq!(producer.produce(TOPIC, partition, &batch), Some((NONE, 0)));
    }
    let client = &mut Client::connect(broker.port());
    let members = [join_classic(client), join_consumer(client), join_streams(client)];
    for ((group, offsets), (member, epoch)) in OFFSETS.into_iter().zip(members) {
        let partitions =
            [0, 1].map(|it| json!({"PartitionIndex": it, "CommittedOffset": offsets[it]}));
        let commit = json!({
            "GroupId": group, "MemberId": member, "GenerationIdOrMemberEpoch": epoch,
            "Name": TOPIC, "Partitions": partitions, "CommittedMetadata": format!("of-{group}"),
        });
        client.call("OffsetCommit", 9, commit).ok();
    }
    write_share_group(broker, client);
}

pub(super) fn check(broker: &Broker) {
    let client = &mut Client::connect(broker.port());
    for (group, [first, second]) in OFFSETS {
        let fetch = json!({"GroupId": group, "Topics": null});
        let offsets = client.await_ok("OffsetFetch", 9, fetch);
        assert_eq!(
            offsets.text("Name PartitionIndex CommittedOffset Metadata"),
            format!("{TOPIC} 0 {first} of-{group} 1 {second} of-{group}")
        );
    }
    check_classic(client);
    // The state, group and assignment epochs, member, and its current and target assignment.
    let common = "GroupState GroupEpoch AssignmentEpoch MemberId MemberEpoch Partitions";
    for (group, api, fields, expected) in [
        ("consumer", "Consumer", "TopicName", "Stable 2 2 member 2 orders 0 1 orders 0 1"),
        ("share", "Share", "TopicName", "Stable 3 3 member 3 orders 0 1"),
        ("streams", "Streams", "SourceTopics", "Stable 2 2 orders member 2 0 1 0 1"),
    ] {
        let describe = (format!("{api}GroupDescribe"), json!({"GroupIds": [group]}));
        let described = client.await_ok(&describe.0, 1, describe.1);
        assert_eq!(described.text(&format!("{common} {fields}")), expected, "{group}");
        // The member continues in its epoch.
        let epoch = described.get("MemberEpoch");
        let heartbeat = json!({"GroupId": group, "MemberId": MEMBER, "MemberEpoch": epoch});
        let response = client.call(&format!("{api}GroupHeartbeat"), 1, heartbeat).ok();
        assert_eq!(response.get("MemberEpoch"), epoch, "{group}");
    }
    check_share_state(client);
}

/// Returns the member id and the generation.
fn join_classic(client: &mut Client) -> (Value, Value) {
    let join = json!({
        "GroupId": "classic", "SessionTimeoutMs": 1_800_000, "RebalanceTimeoutMs": 60_000,
        "ProtocolType": "consumer", "Name": "range", "Metadata": classic_subscription(),
    });
    let joined = client.await_ok("JoinGroup", 3, join);
    let (member, generation) = (joined.get("MemberId"), joined.get("GenerationId"));
    let sync = json!({
        "GroupId": "classic", "MemberId": member, "GenerationId": generation,
        "Assignments": [{"Assignment": classic_assignment()}],
    });
    client.call("SyncGroup", 3, sync).ok();
    (member, generation)
}

fn check_classic(client: &mut Client) {
    let group = client.await_ok("DescribeGroups", 5, json!({"Groups": ["classic"]}));
    assert_eq!(
        group.text("GroupState ProtocolType ProtocolData MemberMetadata MemberAssignment"),
        format!("Stable consumer range {} {}", classic_subscription(), classic_assignment())
    );
    let member = group.get("MemberId");
    let heartbeat = json!({"GroupId": "classic", "MemberId": member, "GenerationId": 1});
    client.call("Heartbeat", 4, heartbeat).ok();
}

/// Version 0 of the consumer protocol, without user data.
fn classic_subscription() -> String {
    hex(&Bytes::default().i16(0).i32(1).string(TOPIC).i32(-1).0)
}

fn classic_assignment() -> String {
    hex(&Bytes::default().i16(0).i32(1).string(TOPIC).i32(2).i32(0).i32(1).i32(-1).0)
}

fn join_consumer(client: &mut Client) -> (Value, Value) {
    let join = json!({
        "SubscribedTopicNames": [TOPIC], "RebalanceTimeoutMs": 60_000, "TopicPartitions": [],
    });
    join_until_assigned(client, "ConsumerGroupHeartbeat", "consumer", join)
}

fn join_streams(client: &mut Client) -> (Value, Value) {
    let subtopology = json!({
        "SubtopologyId": "0", "SourceTopics": [TOPIC], "SourceTopicRegex": [],
        "StateChangelogTopics": [], "RepartitionSinkTopics": [], "RepartitionSourceTopics": [],
        "CopartitionGroups": [],
    });
    let join = json!({
        "ProcessId": "process", "RebalanceTimeoutMs": 60_000, "ActiveTasks": [],
        "StandbyTasks": [], "WarmupTasks": [], "Topology": {"Subtopologies": [subtopology]},
    });
    join_until_assigned(client, "StreamsGroupHeartbeat", "streams", join)
}

/// Sends heartbeats until the member has both partitions. Returns its id and epoch.
fn join_until_assigned(
    client: &mut Client,
    api: &str,
    group: &str,
    mut fields: Value,
) -> (Value, Value) {
    (fields["GroupId"], fields["MemberId"]) = (json!(group), json!(MEMBER));
    await_that("the member has its partitions", || {
        let response = client.await_ok(api, 1, fields.clone());
        let epoch = response.get("MemberEpoch");
        fields = json!({"GroupId": group, "MemberId": MEMBER, "MemberEpoch": epoch});
        response.text("Partitions") == "0 1"
    });
    (json!(MEMBER), fields["MemberEpoch"].take())
}

fn write_share_group(broker: &Broker, client: &mut Client) {
    let reset = "share.auto.offset.reset=earliest";
    broker.kafka(&format!("configs --alter --group share --add-config {reset}")).ok();
    let join = json!({"SubscribedTopicNames": [TOPIC]});
    join_until_assigned(client, "ShareGroupHeartbeat", "share", join);
    let fetched = share_fetch(client, 0);
    assert_eq!(acquired(&fetched), "0 9 1");
    let acknowledge = json!({
        "GroupId": "share", "MemberId": MEMBER, "ShareSessionEpoch": 1,
        "TopicId": fetched.get("TopicId"), "FirstOffset": 0, "LastOffset": 9,
        "AcknowledgeTypes": ACKNOWLEDGEMENTS,
    });
    client.call("ShareAcknowledge", 2, acknowledge).ok();
}

fn check_share_state(client: &mut Client) {
    let describe = json!({"GroupId": "share", "TopicName": TOPIC});
    let offsets = client.await_ok("DescribeShareGroupOffsets", 1, describe);
    assert_eq!(offsets.text("StartOffset Lag"), "0 3");
    // Only the released records are delivered again.
    assert_eq!(acquired(&share_fetch(client, 0)), "3 3 2 7 8 2");
    // The group's config makes an unread partition start at its earliest offset.
    assert_eq!(acquired(&share_fetch(client, 1)), "0 9 1");
}

/// Opens a share session, and acquires records of one partition.
fn share_fetch(client: &mut Client, partition: i32) -> Response {
    let topic = client.call("Metadata", 12, json!({"Name": TOPIC})).ok().get("TopicId");
    let fetch = json!({
        "GroupId": "share", "MemberId": MEMBER, "TopicId": topic, "PartitionIndex": partition,
        "MaxWaitMs": 60_000, "MinBytes": 1, "MaxRecords": 100, "BatchSize": 100,
        "AcknowledgementBatches": [],
    });
    client.await_ok("ShareFetch", 2, fetch)
}

/// The first offset, last offset and delivery count of each acquired range.
fn acquired(response: &Response) -> String {
    response.text("FirstOffset LastOffset DeliveryCount")
}
