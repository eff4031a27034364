//! How long large requests hold a shard.

mod probe;

use std::fmt::Debug;
use std::path::Path;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use base::Offset;
use bytes::Bytes;
use client::{Client, ClientSettings, succeeded};
use protocol::*;
use records::{BatchBuilder, Compression, NewRecord};

use self::probe::Probe;
use crate::cluster::retry;
use crate::servers::{LaunchOptions, Server};

/// Per topic.
const PARTITIONS: i32 = 10;
/// Just under the limit on a request's elements. An entry with a name counts twice.
const ELEMENTS: usize = 199_000;
/// The work that a request leaves behind counts for its row, until the shards have had no long hold
/// for this time. Later work counts for the next row.
const QUIET_TIME: Duration = Duration::from_millis(150);
const LONG_HOLD: Duration = Duration::from_millis(2);
const QUIET_ATTEMPTS_MAX: usize = 20;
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

macro_rules! measure {
    ($sweep:ident, $request:ident $version:literal { $($fields:tt)* }) => {{
        let request = &mut $request::default();
        set!(request, $($fields)*);
        $sweep.measure($version, request)?;
    }};
}

struct Sweep<'a> {
    client: Client,
    /// The number of partitions, groups, tasks and users.
    size: usize,
    /// The data shard's and the quorum shard's.
    probes: [Probe; 2],
    /// The error that the next request must get, if any.
    expected_error: Option<ErrorCode>,
    print: &'a mut dyn FnMut(&str),
}

/// Runs all requests on one node, each for `size` partitions, groups or users, and passes a
/// Markdown table to `print`, line by line.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run(size: usize, print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let server = start_node()?;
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
    streams(sweep, &topics[0], PARTITIONS)?;
    administration(sweep, topics)
}

/// Like [`run`], for group requests near the element limit and a streams member with 100,000 tasks.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run_at_limit(print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let server = start_node()?;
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
    subscribe(sweep, &ids)?;
    streams(sweep, &topic, partitions)
}

fn start_node() -> Result<Server, String> {
    let launch = LaunchOptions { directory: std::env::temp_dir(), pinned: false, binary: None };
    Server::start(&launch, SETTINGS)
}

/// Commits an offset for the group `g`.
fn create_group(sweep: &mut Sweep<'_>, topic: &str) -> Result<(), String> {
    let client = &mut sweep.client;
    retry(|| Ok(client.find_coordinator("g").and(client.commit_offset("g", topic, 0, 0))?))?;
    Ok(client.await_leaders("__consumer_offsets", 50).map(drop)?)
}

fn partitions(sweep: &mut Sweep<'_>, topics: &[Str], directory: &Path) -> Result<(), String> {
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    // After an old timestamp, each transaction marker would roll its log.
    let timestamp = UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?.as_millis() as i64;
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
    measure!(sweep, MetadataRequest 12 { topics = None; });
    measure!(sweep, DescribeLogDirsRequest 4 { topics = None; });
    measure!(sweep, AlterReplicaLogDirsRequest 2 { dirs[it in directory.to_str().iter()] {
        path = (*it).into();
        topics[it in topics] { name = it.clone(); partitions = all().collect(); }
    } });
    Ok(())
}

fn transactions(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let (id, all) = (Str::from("id"), || 0..PARTITIONS);
    let find = FindCoordinatorRequest { key: id.clone(), key_type: 1, ..Default::default() };
    sweep.client.call_at(3, &find)?;
    let mut init = InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() };
    init.transactional_id = Some(id.clone());
    let producer = retry(|| {
        let response = sweep.client.call_at(4, &init)?;
        Ok(succeeded("InitProducerId", response.error_code).map(|()| response.producer_id)?)
    })?;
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
    measure!(sweep, EndTxnRequest 3 {
        transactional_id = id; producer_id = producer; committed = true;
    });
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
    measure!(sweep, DescribeGroupsRequest 5 { groups = groups; });
    subscribe(sweep, topics)?;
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
    measure!(sweep, ShareFetchRequest 2 {
        group_id = Some("s".into()); member_id = Some("m".into());
        max_wait_ms = 1_000; max_records = 1;
        topics[topic in known.iter().filter(|it| !it.is_internal)] {
            topic_id = topic.topic_id; partitions[it in all()] { partition_index = it; }
        }
    });
    Ok(())
}

fn subscribe(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    measure!(sweep, ConsumerGroupHeartbeatRequest 1 {
        group_id = "c".into(); member_id = "m".into(); rebalance_timeout_ms = 60_000;
        subscribed_topic_names = Some(topics.to_vec()); topic_partitions = Some(Vec::new());
    });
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

fn administration(sweep: &mut Sweep<'_>, topics: &[Str]) -> Result<(), String> {
    let (users, all) = (&names("User:user-", sweep.size), || 0..PARTITIONS);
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
    // It keeps the disk busy for long, so no write with a timeout follows.
    measure!(sweep, DeleteRecordsRequest 2 { timeout_ms = 30_000; topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; offset = 1; }
    } });
    measure!(sweep, DeleteTopicsRequest 5 { topic_names = topics.to_vec(); });
    thread::sleep(Duration::from_secs(1));
    sweep.report("Deleting the logs")
}

impl<'a> Sweep<'a> {
    fn new(server: &Server, size: usize, print: &'a mut dyn FnMut(&str)) -> Result<Self, String> {
        let pid = &server.process().pid().to_string();
        probe::lower_priority(pid)?;
        let probes = [
            Probe::start(pid, "core-0", server.address())?,
            Probe::start(pid, "core-1", server.controller_address())?,
        ];
        // Opening 10,000 logs can outlast the default timeout.
        let settings = ClientSettings::default().with_timeout(Duration::from_secs(120));
        print("| Request | Data shard, ms | Quorum shard, ms |\n|---|--:|--:|");
        Ok(Self {
            client: Client::open(&server.address().to_string(), &settings)?,
            size,
            probes,
            expected_error: None,
            print,
        })
    }

    fn measure<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        let response = self.client.call_at(version, request)?;
        // A refused request would be fast for the wrong reason.
        let expected = format!("{:?}", self.expected_error.take().unwrap_or(ErrorCode::NONE));
        let text = format!("{response:?}");
        let mut codes = text.split("error_code: ").skip(1);
        if let Some(rest) = codes.find(|it| !it.starts_with(&expected)) {
            return Err(format!("{} failed with {rest:.200}", R::API_KEY));
        }
        self.report(&format!("{} v{version}", R::API_KEY))?;
        Ok(response)
    }

    /// Prints the longest holds since the previous row.
    fn report(&mut self, label: &str) -> Result<(), String> {
        let mut longest = [Duration::ZERO; 2];
        for _ in 0..QUIET_ATTEMPTS_MAX {
            thread::sleep(QUIET_TIME);
            let holds = [self.probes[0].take_longest()?, self.probes[1].take_longest()?];
            longest = [0, 1].map(|shard| longest[shard].max(holds[shard]));
            if holds.iter().all(|it| *it < LONG_HOLD) {
                break;
            }
        }
        let [data, quorum] = longest.map(|it| it.as_secs_f64() * 1e3);
        (self.print)(&format!("| {label} | {data:.1} | {quorum:.1} |"));
        Ok(())
    }
}

/// Distinct names in no particular order.
fn names(prefix: &str, count: usize) -> Vec<Str> {
    (0..count).map(|index| format!("{prefix}{}", index * 7_919 % count).into()).collect()
}
