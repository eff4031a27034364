//! Requests with nearly as many elements as a request may have.

use admin_client::ClientAdmin;
use base::Uuid;
use bytes::Bytes;
use protocol::*;

use super::{
    Sweep, classic_group, create_group, init_producer, names, share_state, start_node, streams,
    subscribe,
};

/// Just under the limit on a request's elements. An entry with a name counts twice.
const ELEMENTS: usize = 999_000;
/// Short names that fit into one record of a coordinator.
const STORED_NAMES: usize = 99_500;

/// Like [`super::run`], for requests near the element limit and a member with 100,000 tasks.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run_at_limit(print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let server = start_node(&[])?;
    let sweep = &mut Sweep::new(&server, 100_000, print)?;
    // A request of this many elements needs four bytes for each, so the names cannot be shorter.
    let (topic, partitions, ids) = (Str::from("topic"), 100, names("name-", ELEMENTS / 2));
    measure!(sweep, CreateTopicsRequest 7 { topics[it in [&topic]] {
        name = it.clone(); num_partitions = partitions; replication_factor = 1;
    } });
    create_group(sweep, &topic)?;
    sweep.report("Loading the coordinators")?;
    // Its records exceed the batch size limit.
    measure!(sweep, OffsetCommitRequest 9 { group_id = "g".into(); topics[it in [&topic]] {
        name = it.clone();
        partitions[it in 0..ELEMENTS as i32] { partition_index = it % partitions; }
    } } => UNKNOWN_SERVER_ERROR);
    let mut fetch = OffsetFetchRequest { group_id: "g".into(), ..Default::default() };
    let entry = fetch.topics.insert(Vec::new()).push_mut(Default::default());
    (entry.name, entry.partition_indexes) = (topic.clone(), (0..ELEMENTS as i32).collect());
    sweep.measure(7, &fetch)?;
    measure!(sweep, OffsetFetchRequest 8 { groups[it in &ids] { group_id = it.clone(); } });
    let stored = names("g", STORED_NAMES);
    join(sweep, ["a", "b"], &stored)?;
    subscribe(sweep, &stored, None)?;
    join(sweep, ["large-a", "large-b"], &ids)?;
    subscribe(sweep, &ids, Some(ErrorCode::UNKNOWN_SERVER_ERROR))?;
    classic_group(sweep, &ids)?;
    streams(sweep, &topic, partitions)?;
    unknown_names(sweep, &ids)?;
    many_partitions(sweep, &topic, partitions)?;
    many_offsets(sweep, &topic, partitions)?;
    let topics = names("a-long-name-", ELEMENTS / 3);
    many_topics(sweep, &topics)?;
    offsets_of_many_topics(sweep, &topics)?;
    sessions(sweep, &topic)?;
    administration(sweep, &ids)?;
    sweep.summarize();
    Ok(())
}

/// One group gets a member with these topics, and the other a member with these protocols.
fn join(sweep: &mut Sweep<'_>, [one, other]: [&str; 2], ids: &[Str]) -> Result<(), String> {
    let subscription = ConsumerProtocolSubscription { topics: ids.to_vec(), ..Default::default() };
    let subscription = subscription.to_bytes_after(&[0, 0], 0).map_err(|it| it.to_string())?;
    for (group, protocols, bytes) in [(one, &ids[..1], subscription), (other, ids, Bytes::new())] {
        measure!(sweep, JoinGroupRequest 3 {
            group_id = group.into(); protocol_type = "consumer".into();
            session_timeout_ms = 60_000; rebalance_timeout_ms = 60_000;
            protocols[it in protocols] { name = it.clone(); metadata = bytes.clone(); }
        });
    }
    Ok(())
}

fn unknown_names(sweep: &mut Sweep<'_>, ids: &[Str]) -> Result<(), String> {
    measure!(sweep, FindCoordinatorRequest 4 { coordinator_keys = ids.to_vec(); });
    measure!(sweep, DescribeGroupsRequest 5 { groups = ids.to_vec(); });
    measure!(sweep, ConsumerGroupDescribeRequest 1 {
        group_ids = ids.to_vec();
    } => GROUP_ID_NOT_FOUND);
    measure!(sweep, ShareGroupDescribeRequest 1 {
        group_ids = ids.to_vec();
    } => GROUP_ID_NOT_FOUND);
    measure!(sweep, StreamsGroupDescribeRequest 0 {
        group_ids = ids.to_vec();
    } => GROUP_ID_NOT_FOUND);
    measure!(sweep, DescribeShareGroupOffsetsRequest 1 { groups[it in ids] {
        group_id = it.clone(); topics = None;
    } });
    measure!(sweep, DeleteGroupsRequest 2 { groups_names = ids.to_vec(); } => GROUP_ID_NOT_FOUND);
    measure!(sweep, LeaveGroupRequest 4 {
        group_id = "a".into(); members[it in ids] { member_id = it.clone(); }
    } => UNKNOWN_MEMBER_ID);
    init_producer(sweep, &ids[0])?;
    sweep.client.await_leaders("__transaction_state", 50)?;
    sweep.skip()?;
    measure!(sweep, DescribeTransactionsRequest 0 {
        transactional_ids = ids.to_vec();
    } => TRANSACTIONAL_ID_NOT_FOUND);
    let mut request = MetadataRequest { allow_auto_topic_creation: false, ..Default::default() };
    let topics = request.topics.insert(Vec::new());
    ids.iter().for_each(|it| topics.push_mut(Default::default()).name = Some(it.clone()));
    sweep.expected_error = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    sweep.measure(12, &request)?;
    measure!(sweep, DescribeConfigsRequest 4 { resources[it in ids] {
        resource_type = 2; resource_name = it.clone(); configuration_keys = None;
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    Ok(())
}

/// `topic` has only `partitions`, so the others are unknown or repeated.
fn many_partitions(sweep: &mut Sweep<'_>, topic: &Str, partitions: i32) -> Result<(), String> {
    let all = || 0..ELEMENTS as i32;
    let (id, batch) = (id_of(sweep, topic)?, Records::Bytes(super::bystander::batch()?));
    measure!(sweep, ProduceRequest 9 { acks = 1; timeout_ms = 30_000; topic_data[it in [topic]] {
        name = it.clone();
        partition_data[it in all()] { index = it; records = Some(batch.clone()); }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, FetchRequest 12 { session_epoch = 0; topics[it in [topic]] {
        topic = it.clone(); partitions[it in all()] { partition = it; partition_max_bytes = 999; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, ListOffsetsRequest 7 { replica_id = -1; topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; timestamp = 0; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, OffsetForLeaderEpochRequest 4 { topics[it in [topic]] {
        topic = it.clone(); partitions[it in all()] { partition = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DeleteRecordsRequest 2 { timeout_ms = 30_000; topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, WriteTxnMarkersRequest 1 { markers[it in [7]] {
        producer_id = it;
        topics[it in [topic]] { name = it.clone(); partition_indexes = all().collect(); }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    sweep.call(7, &repeated_queries(topic, partitions))?;
    sweep.report("ListOffsets v7 for existing partitions")?;
    measure!(sweep, FetchRequest 13 { session_epoch = -1; topics[it in [id]] {
        topic_id = it; partitions[it in all()] { partition = it % partitions; }
    } });
    let mut describe = DescribeLogDirsRequest::default();
    let entry = describe.topics.insert(Vec::new()).push_mut(Default::default());
    (entry.topic, entry.partitions) = (topic.clone(), all().collect());
    sweep.measure(4, &describe)?;
    measure!(sweep, DescribeProducersRequest 0 { topics[it in [topic]] {
        name = it.clone(); partition_indexes = all().map(|it| it % partitions).collect();
    } });
    Ok(())
}

/// Unlike an unknown partition, each of these goes to its owner.
fn repeated_queries(topic: &Str, partitions: i32) -> ListOffsetsRequest {
    let mut request = ListOffsetsRequest::default();
    set!(request, replica_id = -1; topics[it in [topic]] {
        name = it.clone();
        partitions[it in 0..ELEMENTS as i32] { partition_index = it % partitions; timestamp = -1; }
    });
    request
}

fn many_offsets(sweep: &mut Sweep<'_>, topic: &Str, partitions: i32) -> Result<(), String> {
    let all = || (0..ELEMENTS as i32).map(|it| it % partitions);
    let producer = init_producer(sweep, &"id".into())?;
    measure!(sweep, AddPartitionsToTxnRequest 3 {
        v3_and_below_transactional_id = "id".into(); v3_and_below_producer_id = producer;
        v3_and_below_topics[it in [topic]] { name = it.clone(); partitions = all().collect(); }
    });
    measure!(sweep, TxnOffsetCommitRequest 5 {
        transactional_id = "id".into(); producer_id = producer; group_id = "g".into();
        topics[it in [topic]] {
            name = it.clone(); partitions[it in all()] { partition_index = it; }
        }
    } => UNKNOWN_SERVER_ERROR);
    measure!(sweep, OffsetDeleteRequest 0 { group_id = "g".into(); topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; }
    } });
    Ok(())
}

/// Each topic has one partition, and none exists.
fn many_topics(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let batch = Records::Bytes(super::bystander::batch()?);
    measure!(sweep, ProduceRequest 9 { acks = 1; timeout_ms = 30_000; topic_data[it in topics] {
        name = it.clone(); partition_data[_ in [0]] { records = Some(batch.clone()); }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, FetchRequest 12 { session_epoch = 0; topics[it in topics] {
        topic = it.clone(); partitions[_ in [0]] { partition_max_bytes = 999; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, FetchRequest 10 { session_epoch = -1; topics[it in topics] {
        topic = it.clone(); partitions[_ in [0]] { partition_max_bytes = 999; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, ListOffsetsRequest 7 { replica_id = -1; topics[it in topics] {
        name = it.clone(); partitions[it in [0]] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, OffsetForLeaderEpochRequest 4 { topics[it in topics] {
        topic = it.clone(); partitions[it in [0]] { partition = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DeleteRecordsRequest 2 { timeout_ms = 30_000; topics[it in topics] {
        name = it.clone(); partitions[it in [0]] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DescribeProducersRequest 0 { topics[it in topics] {
        name = it.clone(); partition_indexes = vec![0];
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, WriteTxnMarkersRequest 1 { markers[it in [7]] {
        producer_id = it; topics[it in topics] { name = it.clone(); partition_indexes = vec![0]; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, AlterReplicaLogDirsRequest 2 { dirs[it in ["/unknown"]] {
        path = it.into(); topics[it in topics] { name = it.clone(); partitions = vec![0]; }
    } } => LOG_DIR_NOT_FOUND);
    Ok(())
}

/// Like [`many_topics`], for the APIs of groups.
fn offsets_of_many_topics(sweep: &mut Sweep<'_>, names: &[Str]) -> Result<(), String> {
    measure!(sweep, OffsetCommitRequest 9 { group_id = "g".into(); topics[it in names] {
        name = it.clone(); partitions[it in [0]] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, TxnOffsetCommitRequest 5 {
        transactional_id = "id".into(); group_id = "g".into();
        topics[it in names] { name = it.clone(); partitions[it in [0]] { partition_index = it; } }
    } => UNKNOWN_TOPIC_OR_PARTITION);
    let mut fetch = OffsetFetchRequest { group_id: "g".into(), ..Default::default() };
    for name in names {
        let topic = fetch.topics.get_or_insert_default().push_mut(Default::default());
        (topic.name, topic.partition_indexes) = (name.clone(), vec![0]);
    }
    sweep.measure(7, &fetch)?;
    measure!(sweep, OffsetDeleteRequest 0 { group_id = "g".into(); topics[it in names] {
        name = it.clone(); partitions[it in [0]] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, AlterShareGroupOffsetsRequest 0 { group_id = "s".into(); topics[it in names] {
        topic_name = it.clone(); partitions[it in [0]] { partition_index = it; }
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DeleteShareGroupOffsetsRequest 0 {
        group_id = "s".into(); topics[it in names] { topic_name = it.clone(); }
    } => UNKNOWN_TOPIC_OR_PARTITION);
    let mut describe = DescribeShareGroupOffsetsRequest::default();
    let group = describe.groups.push_mut(Default::default());
    group.group_id = "s".into();
    for name in names {
        let topic = group.topics.get_or_insert_default().push_mut(Default::default());
        (topic.topic_name, topic.partitions) = (name.clone(), vec![0]);
    }
    sweep.measure(1, &describe).map(drop)
}

/// Requests with more partitions than a session can have, and those of the share coordinator.
fn sessions(sweep: &mut Sweep<'_>, topic: &Str) -> Result<(), String> {
    let (all, id, first) =
        (|| 0..ELEMENTS as i32, id_of(sweep, topic)?, &mut FetchRequest::default());
    set!(first, session_epoch = 0; topics[it in [topic]] {
        topic = it.clone(); partitions[it in [0]] { partition = it; }
    });
    let session = sweep.call(12, &*first)?.session_id;
    measure!(sweep, FetchRequest 12 {
        session_id = session; session_epoch = 1;
        topics[it in [topic]] { topic = it.clone(); partitions[it in all()] { partition = it; } }
    } => FETCH_SESSION_ID_NOT_FOUND);
    let session = sweep.call(12, &*first)?.session_id;
    measure!(sweep, FetchRequest 12 {
        session_id = session; session_epoch = 1;
        forgotten_topics_data[it in [topic]] { topic = it.clone(); partitions = all().collect(); }
    } => FETCH_SESSION_ID_NOT_FOUND);
    measure!(sweep, ShareFetchRequest 2 {
        group_id = Some("s".into()); member_id = Some("m".into()); max_records = 1;
        topics[it in [id]] { topic_id = it; partitions[it in all()] { partition_index = it; } }
    } => SHARE_SESSION_LIMIT_REACHED);
    measure!(sweep, ShareAcknowledgeRequest 2 {
        group_id = Some("s".into()); member_id = Some("m".into()); share_session_epoch = -1;
        topics[it in [id]] { topic_id = it; partitions[it in all()] { partition_index = it; } }
    } => SHARE_SESSION_LIMIT_REACHED);
    share_state(sweep, &[id], &Vec::from_iter(all()), Some(ErrorCode::NOT_COORDINATOR))
}

fn id_of(sweep: &mut Sweep<'_>, topic: &Str) -> Result<Uuid, String> {
    let known = sweep.client.call(&MetadataRequest { topics: None, ..Default::default() })?.topics;
    let found = known.iter().find(|it| it.name.as_ref() == Some(topic));
    found.map(|it| it.topic_id).ok_or_else(|| format!("{topic} does not exist"))
}

fn administration(sweep: &mut Sweep<'_>, ids: &[Str]) -> Result<(), String> {
    measure!(sweep, DescribeTopicPartitionsRequest 0 {
        topics[it in ids] { name = it.clone(); }
    } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DeleteTopicsRequest 5 {
        topic_names = ids.to_vec();
    } => UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, IncrementalAlterConfigsRequest 1 { resources[it in ids] {
        resource_type = 2; resource_name = it.clone();
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    // The broker separates its loggers from what it forwards.
    let resources = ids.iter().map(|it| (2, it.clone())).chain([(8, "1".into())]);
    measure!(sweep, IncrementalAlterConfigsRequest 1 { resources[(kind, name) in resources] {
        resource_type = kind; resource_name = name;
    } } => UNKNOWN_TOPIC_OR_PARTITION);
    Ok(())
}
