//! Requests with nearly as many elements as a request may have.

use admin_client::ClientAdmin;
use bytes::Bytes;
use protocol::*;

use super::{
    Sweep, classic_group, create_group, init_producer, names, start_node, streams, subscribe,
};

/// Just under the limit on a request's elements. An entry with a name counts twice.
const ELEMENTS: usize = 199_000;

/// Like [`super::run`], for requests near the element limit and a member with 100,000 tasks.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run_at_limit(print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let server = start_node(&[])?;
    let sweep = &mut Sweep::new(&server, 100_000, print)?;
    // With longer names, a subscription's record would exceed the batch size limit.
    let (topic, partitions, ids) = (Str::from("topic"), 100, names("g", ELEMENTS / 2));
    measure!(sweep, CreateTopicsRequest 7 { topics[it in [&topic]] {
        name = it.clone(); num_partitions = partitions; replication_factor = 1;
    } });
    create_group(sweep, &topic)?;
    sweep.report("Loading the coordinators")?;
    // Its records exceed the batch size limit.
    sweep.expected_error = Some(ErrorCode::UNKNOWN_SERVER_ERROR);
    measure!(sweep, OffsetCommitRequest 9 { group_id = "g".into(); topics[it in [&topic]] {
        name = it.clone();
        partitions[it in 0..ELEMENTS as i32] { partition_index = it % partitions; }
    } });
    let mut fetch = OffsetFetchRequest { group_id: "g".into(), ..Default::default() };
    let entry = fetch.topics.insert(Vec::new()).push_mut(Default::default());
    (entry.name, entry.partition_indexes) = (topic.clone(), (0..ELEMENTS as i32).collect());
    sweep.measure(7, &fetch)?;
    measure!(sweep, OffsetFetchRequest 8 { groups[it in &ids] { group_id = it.clone(); } });
    let subscription = ConsumerProtocolSubscription { topics: ids.clone(), ..Default::default() };
    let subscription = subscription.to_bytes_after(&[0, 0], 0).map_err(|it| it.to_string())?;
    for (group, protocols, bytes) in [("a", &ids[..1], subscription), ("b", &ids, Bytes::new())] {
        measure!(sweep, JoinGroupRequest 3 {
            group_id = group.into(); protocol_type = "consumer".into();
            session_timeout_ms = 60_000; rebalance_timeout_ms = 60_000;
            protocols[it in protocols] { name = it.clone(); metadata = bytes.clone(); }
        });
    }
    classic_group(sweep, &ids)?;
    subscribe(sweep, &ids)?;
    streams(sweep, &topic, partitions)?;
    unknown_names(sweep, &ids)?;
    many_partitions(sweep, &topic, partitions)?;
    many_offsets(sweep, &topic, partitions)?;
    administration(sweep, &ids)?;
    sweep.summarize();
    Ok(())
}

fn unknown_names(sweep: &mut Sweep<'_>, ids: &[Str]) -> Result<(), String> {
    measure!(sweep, FindCoordinatorRequest 4 { coordinator_keys = ids.to_vec(); });
    measure!(sweep, DescribeGroupsRequest 5 { groups = ids.to_vec(); });
    sweep.expected_error = Some(ErrorCode::GROUP_ID_NOT_FOUND);
    measure!(sweep, DeleteGroupsRequest 2 { groups_names = ids.to_vec(); });
    sweep.expected_error = Some(ErrorCode::UNKNOWN_MEMBER_ID);
    measure!(sweep, LeaveGroupRequest 4 {
        group_id = "a".into(); members[it in ids] { member_id = it.clone(); }
    });
    init_producer(sweep, &ids[0])?;
    sweep.client.await_leaders("__transaction_state", 50)?;
    sweep.skip()?;
    sweep.expected_error = Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
    measure!(sweep, DescribeTransactionsRequest 0 { transactional_ids = ids.to_vec(); });
    let mut request = MetadataRequest { allow_auto_topic_creation: false, ..Default::default() };
    let topics = request.topics.insert(Vec::new());
    ids.iter().for_each(|it| topics.push_mut(Default::default()).name = Some(it.clone()));
    sweep.expected_error = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    sweep.measure(12, &request)?;
    sweep.expected_error = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DescribeConfigsRequest 4 { resources[it in ids] {
        resource_type = 2; resource_name = it.clone(); configuration_keys = None;
    } });
    Ok(())
}

/// `topic` has only `partitions`, so the others are unknown or repeated.
fn many_partitions(sweep: &mut Sweep<'_>, topic: &Str, partitions: i32) -> Result<(), String> {
    let (all, unknown) = (|| 0..ELEMENTS as i32, Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    let batch = Records::Bytes(super::bystander::batch()?);
    sweep.expected_error = unknown;
    measure!(sweep, ProduceRequest 9 { acks = 1; timeout_ms = 30_000; topic_data[it in [topic]] {
        name = it.clone();
        partition_data[it in all()] { index = it; records = Some(batch.clone()); }
    } });
    sweep.expected_error = unknown;
    measure!(sweep, FetchRequest 12 { session_epoch = 0; topics[it in [topic]] {
        topic = it.clone(); partitions[it in all()] { partition = it; partition_max_bytes = 999; }
    } });
    sweep.expected_error = unknown;
    measure!(sweep, ListOffsetsRequest 7 { replica_id = -1; topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; timestamp = 0; }
    } });
    sweep.expected_error = unknown;
    measure!(sweep, OffsetForLeaderEpochRequest 4 { topics[it in [topic]] {
        topic = it.clone(); partitions[it in all()] { partition = it; }
    } });
    sweep.expected_error = unknown;
    measure!(sweep, DeleteRecordsRequest 2 { timeout_ms = 30_000; topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; }
    } });
    sweep.expected_error = unknown;
    measure!(sweep, WriteTxnMarkersRequest 1 { markers[it in [7]] {
        producer_id = it;
        topics[it in [topic]] { name = it.clone(); partition_indexes = all().collect(); }
    } });
    sweep.call(7, &repeated_queries(topic, partitions))?;
    sweep.report("ListOffsets v7 for existing partitions")?;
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
    sweep.expected_error = Some(ErrorCode::UNKNOWN_SERVER_ERROR);
    measure!(sweep, TxnOffsetCommitRequest 5 {
        transactional_id = "id".into(); producer_id = producer; group_id = "g".into();
        topics[it in [topic]] {
            name = it.clone(); partitions[it in all()] { partition_index = it; }
        }
    });
    measure!(sweep, OffsetDeleteRequest 0 { group_id = "g".into(); topics[it in [topic]] {
        name = it.clone(); partitions[it in all()] { partition_index = it; }
    } });
    Ok(())
}

fn administration(sweep: &mut Sweep<'_>, ids: &[Str]) -> Result<(), String> {
    let unknown = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    sweep.expected_error = unknown;
    measure!(sweep, DescribeTopicPartitionsRequest 0 { topics[it in ids] { name = it.clone(); } });
    sweep.expected_error = unknown;
    measure!(sweep, DeleteTopicsRequest 5 { topic_names = ids.to_vec(); });
    sweep.expected_error = unknown;
    measure!(sweep, IncrementalAlterConfigsRequest 1 { resources[it in ids] {
        resource_type = 2; resource_name = it.clone();
    } });
    Ok(())
}
