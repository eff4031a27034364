//! How long costly requests hold a shard, and how long a bystander waits meanwhile.

mod bystander;
mod sweep;

use std::path::Path;
use std::thread;
use std::time::Duration;

use admin_client::ClientAdmin;
use base::{Offset, Uuid};
use bytes::Bytes;
use client::succeeded;
use protocol::*;
use records::{BatchBuilder, Compression, NewRecord};

pub use self::at_limit::run_at_limit;
pub use self::batches::run_batches;
use self::sweep::Sweep;
use crate::cluster::retry;
use crate::servers::{LaunchOptions, Server};

/// Per topic.
const PARTITIONS: i32 = 10;
/// Its automaton has nearly as many states as the broker allows.
const REGEX: &str = "(.*[a-z0-9]){1000}(.*-){1000}";
const SETTINGS: &[(&str, &str)] = &[
    ("corelane.shards", "1"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// Sets fields with `field = value;`, and fills arrays with `field[item in items] { fields }`.
macro_rules! set {
    ($it:ident,) => {};
    ($it:ident, $field:ident = $value:expr; $($rest:tt)*) => {
        $it.$field = $value;
        set!($it, $($rest)*);
    };
    ($it:ident, $field:ident[$item:pat in $items:expr] { $($inner:tt)* } $($rest:tt)*) => {
        for $item in $items {
            let element = $it.$field.push_mut(Default::default());
            set!(element, $($inner)*);
        }
        set!($it, $($rest)*);
    };
}

/// Sends a request with the fields of `set!`. After `=>` comes the error that it must get.
macro_rules! measure {
    ($sweep:ident, $request:ident $version:literal { $($fields:tt)* } => $error:ident) => {{
        $sweep.expected_error = Some(ErrorCode::$error);
        measure!($sweep, $request $version { $($fields)* });
    }};
    ($sweep:ident, $request:ident $version:literal { $($fields:tt)* }) => {{
        let request = &mut $request::default();
        set!(request, $($fields)*);
        $sweep.measure($version, request)?;
    }};
}

mod at_limit;
mod batches;
#[cfg(test)]
mod coverage;
mod nodes;
mod tokens;
mod turns;

/// Runs all requests on one node, each for `size` partitions, groups or users, and passes a
/// Markdown table to `print`, line by line.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run(size: usize, print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let (server, sasl_address) = tokens::start_node()?;
    let sweep = &mut Sweep::new(&server, size, print)?;
    let topics = &names("topic-", size.div_ceil(PARTITIONS as usize));
    // One request may have 10,000 records.
    for part in topics.chunks(900) {
        measure!(sweep, CreateTopicsRequest 7 { topics[topic in part] {
            name = topic.clone(); num_partitions = PARTITIONS; replication_factor = 1;
        } });
    }
    for topic in topics {
        // On a slow disk, opening 10,000 logs outlasts one timeout.
        let mut wait = || sweep.client.await_leaders(topic, PARTITIONS);
        wait().or_else(|_| wait())?;
    }
    sweep.report("Opening the logs")?;
    partitions(sweep, topics, &server.data())?;
    transactions(sweep, topics)?;
    groups(sweep, topics)?;
    share_groups(sweep, topics)?;
    streams(sweep, &topics[0], PARTITIONS)?;
    users(sweep)?;
    tokens::measure(sweep, sasl_address)?;
    nodes::measure(sweep, server.controller_address())?;
    administration(sweep, topics)?;
    sweep.summarize();
    Ok(())
}

fn start_node(settings: &[(&str, &str)]) -> Result<Server, String> {
    Server::start(&launch_options(), &[SETTINGS, settings].concat())
}

fn launch_options() -> LaunchOptions {
    LaunchOptions { directory: std::env::temp_dir(), pinned: false, binary: None }
}

/// Commits an offset for the group `g`.
fn create_group(sweep: &mut Sweep<'_>, topic: &str) -> Result<(), String> {
    let client = &mut sweep.client;
    retry(|| Ok(client.find_coordinator("g").and(client.commit_offset("g", topic, 0, 0))?))?;
    Ok(client.await_leaders("__consumer_offsets", 50).map(drop)?)
}

/// Returns the producer id of a transactional id.
fn init_producer(sweep: &mut Sweep<'_>, id: &Str) -> Result<i64, String> {
    let find = FindCoordinatorRequest { key: id.clone(), key_type: 1, ..Default::default() };
    sweep.client.call_at(3, &find)?;
    let mut init = InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() };
    init.transactional_id = Some(id.clone());
    retry(|| {
        let response = sweep.client.call_at(4, &init)?;
        Ok(succeeded("InitProducerId", response.error_code).map(|()| response.producer_id)?)
    })
}

fn partitions(sweep: &mut Sweep<'_>, topics: &[Str], directory: &Path) -> Result<(), String> {
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    // After an old timestamp, each transaction marker would roll its log.
    let timestamp = bystander::now_ms()?;
    batch.append(&NewRecord { timestamp, value: Some(&[0; 100]), ..Default::default() });
    let (batch, all) = (Records::Bytes(batch.build().bytes().clone()), || 0..PARTITIONS);
    measure!(sweep, ProduceRequest 9 { acks = -1; topic_data[topic in topics] {
        name = topic.clone();
        partition_data[it in all()] { index = it; records = Some(batch.clone()); }
    } });
    measure!(sweep, FetchRequest 12 { session_epoch = 0; topics[name in topics] {
        topic = name.clone(); partitions[it in all()] { partition = it; partition_max_bytes = 999; }
    } });
    measure!(sweep, ListOffsetsRequest 7 { replica_id = -1; topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; timestamp = 0; }
    } });
    measure!(sweep, OffsetForLeaderEpochRequest 4 { topics[name in topics] {
        topic = name.clone(); partitions[it in all()] { partition = it; }
    } });
    measure!(sweep, DescribeProducersRequest 0 { topics[it in topics] {
        name = it.clone(); partition_indexes = all().collect();
    } });
    measure!(sweep, MetadataRequest 12 { topics = None; });
    measure!(sweep, DescribeTopicPartitionsRequest 0 { response_partition_limit = i32::MAX; });
    measure!(sweep, DescribeLogDirsRequest 4 { topics = None; });
    measure!(sweep, AlterReplicaLogDirsRequest 2 { dirs[it in directory.to_str().iter()] {
        path = (*it).into();
        topics[it in topics] { name = it.clone(); partitions = all().collect(); }
    } });
    Ok(())
}

fn transactions(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let (id, all) = (Str::from("id"), || 0..PARTITIONS);
    let producer = init_producer(sweep, &id)?;
    measure!(sweep, AddPartitionsToTxnRequest 3 {
        v3_and_below_transactional_id = id.clone(); v3_and_below_producer_id = producer;
        v3_and_below_topics[it in topics] { name = it.clone(); partitions = all().collect(); }
    });
    create_group(sweep, &topics[0])?;
    let (transactional_id, producer_id, group_id) = (id.clone(), producer, "g".into());
    let add =
        AddOffsetsToTxnRequest { transactional_id, producer_id, group_id, ..Default::default() };
    sweep.client.call_at(3, &add)?;
    measure!(sweep, TxnOffsetCommitRequest 3 {
        transactional_id = id.clone(); producer_id = producer; group_id = "g".into();
        topics[topic in topics] {
            name = topic.clone(); partitions[it in all()] { partition_index = it; }
        }
    });
    measure!(sweep, DescribeTransactionsRequest 0 { transactional_ids = vec![id.clone()]; });
    measure!(sweep, ListTransactionsRequest 2 { transactional_id_pattern = Some(REGEX.into()); });
    measure!(sweep, EndTxnRequest 3 {
        transactional_id = id; producer_id = producer; committed = true;
    });
    measure!(sweep, WriteTxnMarkersRequest 1 { markers[it in [producer + 1]] {
        producer_id = it;
        topics[it in topics] { name = it.clone(); partition_indexes = all().collect(); }
    } });
    Ok(())
}

fn groups(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let (groups, all) = (names("group-", sweep.size), || 0..PARTITIONS);
    measure!(sweep, OffsetCommitRequest 9 { group_id = "g".into(); topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; }
    } });
    measure!(sweep, OffsetFetchRequest 7 { group_id = "g".into(); topics = None; });
    measure!(sweep, OffsetFetchRequest 8 { groups[it in &groups] { group_id = it.clone(); } });
    measure!(sweep, FindCoordinatorRequest 4 { coordinator_keys = groups.clone(); });
    measure!(sweep, DescribeGroupsRequest 5 { groups = groups.clone(); });
    subscribe(sweep, topics, None)?;
    measure!(sweep, ConsumerGroupDescribeRequest 1 { group_ids = vec!["c".into()]; });
    measure!(sweep, ConsumerGroupHeartbeatRequest 1 {
        group_id = "r".into(); member_id = "m".into(); rebalance_timeout_ms = 60_000;
        subscribed_topic_regex = Some(REGEX.into()); topic_partitions = Some(Vec::new());
    });
    measure!(sweep, OffsetDeleteRequest 0 { group_id = "g".into(); topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; }
    } });
    for group in &groups {
        sweep.client.commit_offset(group, &topics[0], 0, 0)?;
    }
    sweep.report("Creating the groups")?;
    classic_group(sweep, &groups)?;
    measure!(sweep, ListGroupsRequest 5 {});
    measure!(sweep, DeleteGroupsRequest 2 { groups_names = groups; });
    Ok(())
}

/// A leader sends an assignment for each of `members`.
fn classic_group(sweep: &mut Sweep<'_>, members: &[Str]) -> Result<(), String> {
    let (join, assignment) = (&mut JoinGroupRequest::default(), Bytes::from_static(&[0; 8]));
    set!(join, group_id = "classic".into(); protocol_type = "other".into();
        session_timeout_ms = 60_000; rebalance_timeout_ms = 60_000;
        protocols[it in ["range"]] { name = it.into(); });
    let joined = sweep.call(3, &*join)?;
    measure!(sweep, SyncGroupRequest 5 {
        group_id = "classic".into(); generation_id = joined.generation_id;
        member_id = joined.member_id;
        protocol_type = Some("other".into()); protocol_name = Some("range".into());
        assignments[it in members] { member_id = it.clone(); assignment = assignment.clone(); }
    });
    Ok(())
}

/// The APIs of the share coordinator, which only brokers use.
fn share_state(
    sweep: &mut Sweep<'_>,
    topics: &[Uuid],
    all: &[i32],
    error: Option<ErrorCode>,
) -> Result<(), String> {
    macro_rules! measure_state {
        ($($request:ident),*) => {$(
            sweep.expected_error = error;
            measure!(sweep, $request 0 { group_id = "state".into(); topics[id in topics] {
                topic_id = *id; partitions[it in all] { partition = *it; }
            } });
        )*};
    }
    measure_state!(
        InitializeShareGroupStateRequest,
        WriteShareGroupStateRequest,
        ReadShareGroupStateRequest,
        ReadShareGroupStateSummaryRequest,
        DeleteShareGroupStateRequest
    );
    Ok(())
}

fn share_groups(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let all = || 0..PARTITIONS;
    // A partition can be fetched only once its state is initialized, which precedes its assignment.
    let beat = &mut ShareGroupHeartbeatRequest::default();
    set!(beat, group_id = "s".into(); member_id = "m".into(););
    beat.subscribed_topic_names = Some(topics.to_vec());
    retry(|| {
        let assigned = sweep.client.call_at(1, &*beat)?.assignment.unwrap_or_default();
        let is_complete = assigned.topic_partitions.len() == topics.len();
        is_complete.then_some(()).ok_or("the share member lacks partitions".to_owned())
    })?;
    sweep.report("Share assignment")?;
    let known = sweep.client.call(&MetadataRequest { topics: None, ..Default::default() })?.topics;
    let known = known.iter().filter(|it| it.name.as_ref().is_some_and(|it| topics.contains(it)));
    let ids = &Vec::from_iter(known.map(|it| it.topic_id));
    measure!(sweep, ShareFetchRequest 2 {
        group_id = Some("s".into()); member_id = Some("m".into());
        max_wait_ms = 1_000; max_records = 1;
        topics[id in ids] { topic_id = *id; partitions[it in all()] { partition_index = it; } }
    });
    measure!(sweep, ShareGroupDescribeRequest 1 { group_ids = vec!["s".into()]; });
    measure!(sweep, DescribeShareGroupOffsetsRequest 1 { groups[it in ["s"]] {
        group_id = it.into(); topics = None;
    } });
    measure!(sweep, ShareAcknowledgeRequest 2 {
        group_id = Some("s".into()); member_id = Some("m".into()); share_session_epoch = -1;
        topics[id in ids] { topic_id = *id; partitions[it in all()] { partition_index = it; } }
    });
    sweep.client.call_at(1, &ShareGroupHeartbeatRequest { member_epoch: -1, ..beat.clone() })?;
    measure!(sweep, AlterShareGroupOffsetsRequest 0 { group_id = "s".into(); topics[it in topics] {
        topic_name = it.clone(); partitions[it in all()] { partition_index = it; }
    } });
    measure!(sweep, DeleteShareGroupOffsetsRequest 0 {
        group_id = "s".into(); topics[it in topics] { topic_name = it.clone(); }
    });
    share_state(sweep, ids, &Vec::from_iter(all()), None)
}

fn subscribe(
    sweep: &mut Sweep<'_>,
    topics: &[Str],
    error: Option<ErrorCode>,
) -> Result<(), String> {
    sweep.expected_error = error;
    measure!(sweep, ConsumerGroupHeartbeatRequest 1 {
        group_id = "c".into(); member_id = "m".into(); rebalance_timeout_ms = 60_000;
        subscribed_topic_names = Some(topics.to_vec()); topic_partitions = Some(Vec::new());
    });
    sweep.expected_error = error;
    measure!(sweep, ShareGroupHeartbeatRequest 1 {
        group_id = "s".into(); member_id = "m".into();
        subscribed_topic_names = Some(topics.to_vec());
    });
    Ok(())
}

/// One member gets all tasks, takes them into a new epoch, and leaves.
fn streams(sweep: &mut Sweep<'_>, topic: &Str, partitions: i32) -> Result<(), String> {
    let mut beat = StreamsGroupHeartbeatRequest::default();
    (beat.group_id, beat.member_id) = ("streams".into(), "m".into());
    let (mut join, none) = (beat.clone(), || Some(Vec::new()));
    (join.active_tasks, join.standby_tasks, join.warmup_tasks) = (none(), none(), none());
    let mut report = join.clone();
    (join.process_id, join.rebalance_timeout_ms) = (Some("p".into()), 60_000);
    join.user_endpoint.insert(Default::default()).host = "localhost".into();
    let topology = join.topology.insert(Default::default());
    set!(topology, subtopologies[id in names("part-", sweep.size.div_ceil(partitions as usize))] {
        subtopology_id = id; source_topics = vec![topic.clone()];
    });
    beat.member_epoch = sweep.measure(0, &join)?.member_epoch;
    for rack in ["a", "b"] {
        beat.rack_id = Some(rack.into());
        // The status is empty once the assignment is complete.
        retry(|| {
            let response = sweep.client.call_at(0, &beat)?;
            succeeded("StreamsGroupHeartbeat", response.error_code)?;
            beat.member_epoch = response.member_epoch;
            if let Some(tasks) = response.active_tasks {
                report.active_tasks = none();
                for task in tasks {
                    let entry =
                        report.active_tasks.get_or_insert_default().push_mut(Default::default());
                    (entry.subtopology_id, entry.partitions) =
                        (task.subtopology_id, task.partitions);
                }
            }
            let is_assigned = response.status.is_none_or(|it| it.is_empty());
            is_assigned.then_some(()).ok_or("the assignment is delayed".to_owned())
        })?;
        sweep.report("Streams assignment")?;
    }
    report.member_epoch = beat.member_epoch;
    sweep.measure(0, &report)?;
    let group_ids = vec![beat.group_id.clone()];
    let described =
        sweep.measure(0, &StreamsGroupDescribeRequest { group_ids, ..Default::default() })?;
    let tasks = described.groups.iter().flat_map(|it| &it.members);
    let tasks = tasks.flat_map(|it| &it.assignment.active_tasks).map(|it| it.partitions.len());
    if tasks.sum::<usize>() < sweep.size {
        return Err("the streams member did not get its tasks".to_owned());
    }
    sweep.measure(0, &StreamsGroupHeartbeatRequest { member_epoch: -1, ..beat }).map(drop)
}

fn users(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let users = &names("User:user-", sweep.size);
    measure!(sweep, AlterClientQuotasRequest 1 { entries[user in users] {
        entity[it in ["user"]] { entity_type = it.into(); entity_name = Some(user.clone()); }
        ops[it in ["producer_byte_rate"]] { key = it.into(); value = 1e6; }
    } });
    measure!(sweep, DescribeClientQuotasRequest 1 { strict = false; });
    measure!(sweep, CreateAclsRequest 3 { creations[user in users] {
        resource_type = 2; resource_name = user.clone(); resource_pattern_type = 3;
        principal = user.clone(); host = "*".into(); operation = 3; permission_type = 3;
    } });
    measure!(sweep, DescribeAclsRequest 3 {
        resource_type_filter = 1; pattern_type_filter = 1; operation = 1; permission_type = 1;
        resource_name_filter = None; principal_filter = None; host_filter = None;
    });
    measure!(sweep, DeleteAclsRequest 3 { filters[user in users] {
        resource_type_filter = 1; pattern_type_filter = 1; operation = 1; permission_type = 1;
        resource_name_filter = None; principal_filter = Some(user.clone()); host_filter = None;
    } });
    measure!(sweep, AlterUserScramCredentialsRequest 0 { upsertions[user in users] {
        name = user.clone(); mechanism = 1; iterations = 4_096;
        salt = Bytes::from_static(&[1; 32]); salted_password = Bytes::from_static(&[2; 32]);
    } });
    measure!(sweep, DescribeUserScramCredentialsRequest 0 { users = None; });
    Ok(())
}

fn administration(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let all = || 0..PARTITIONS;
    measure!(sweep, DescribeConfigsRequest 4 { resources[topic in topics] {
        resource_type = 2; resource_name = topic.clone(); configuration_keys = None;
    } });
    measure!(sweep, IncrementalAlterConfigsRequest 1 { resources[topic in topics] {
        resource_type = 2; resource_name = topic.clone();
        configs[it in ["retention.ms"]] { name = it.into(); value = Some("-1".into()); }
    } });
    measure!(sweep, AlterPartitionReassignmentsRequest 0 { topics[topic in topics] {
        name = topic.clone();
        partitions[it in all()] { partition_index = it; replicas = Some(vec![1]); }
    } });
    measure!(sweep, ListPartitionReassignmentsRequest 0 {});
    measure!(sweep, ElectLeadersRequest 2 { topic_partitions = None; });
    measure!(sweep, ListConfigResourcesRequest 1 {});
    measure!(sweep, AlterConfigsRequest 2 { resources[topic in topics] {
        resource_type = 2; resource_name = topic.clone();
        configs[it in ["segment.jitter.ms"]] { name = it.into(); value = Some("1".into()); }
    } });
    measure!(sweep, CreatePartitionsRequest 3 { topics[topic in topics] {
        name = topic.clone(); count = PARTITIONS + 1; assignments = None;
    } });
    // It keeps the disk busy for long, so no write with a timeout follows.
    measure!(sweep, DeleteRecordsRequest 2 { timeout_ms = 30_000; topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; offset = 1; }
    } });
    measure!(sweep, DeleteTopicsRequest 5 { topic_names = topics.to_vec(); });
    thread::sleep(Duration::from_secs(1));
    sweep.report("Deleting the logs")
}

/// Distinct names in no particular order.
fn names(prefix: &str, count: usize) -> Vec<Str> {
    (0..count).map(|index| format!("{prefix}{}", index * 7_919 % count).into()).collect()
}
