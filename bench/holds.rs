//! How long large requests hold a shard.
//!
//! A probe repeats ApiVersions while a request runs. The hold is the most CPU time that the shard's
//! thread uses during one probe, so other load on the machine hardly counts.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, thread};

use base::Offset;
use client::{Client, succeeded};
use protocol::*;
use records::{BatchBuilder, Compression, NewRecord};

use crate::cluster::retry;
use crate::servers::{Place, Server, Target};

/// Of each topic.
const PARTITIONS: i32 = 10;
/// How long the probes go on after a response, for the work that a request leaves behind.
const AFTERMATH: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_micros(500);
const SETTINGS: &[(&str, &str)] = &[
    ("corelane.shards", "1"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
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
    /// A listener and the `schedstat` file of its thread: the data shard, then the quorum shard.
    shards: [(SocketAddr, PathBuf); 2],
    print: &'a mut dyn FnMut(&str),
}

/// Runs all requests on one node, each for `size` partitions, groups or users, and passes a
/// Markdown table to `print`, line by line.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run(size: usize, print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let place = Place { folder: std::env::temp_dir(), pinned: false };
    let server = Server::start(Target::Corelane, &place, SETTINGS)?;
    let tasks = fs::read_dir(format!("/proc/{}/task", server.process().pid()));
    let tasks = Vec::from_iter(tasks.into_iter().flatten().flatten().map(|task| task.path()));
    let thread = |name: &str| {
        let has_name =
            |it: &&PathBuf| fs::read_to_string(it.join("comm")).is_ok_and(|it| it == name);
        tasks.iter().find(has_name).map(|it| it.join("schedstat")).ok_or("this needs two cores")
    };
    let shards = [
        (server.address(), thread("core-0\n")?),
        (server.controller_address(), thread("core-1\n")?),
    ];
    print("| Request | Data shard, ms | Quorum shard, ms |\n|---|--:|--:|");
    let sweep = &mut Sweep { client: Client::connect(server.address())?, size, shards, print };
    let topics = &names("topic", size.div_ceil(PARTITIONS as usize));
    // One request may have 10,000 records.
    for part in topics.chunks(900) {
        measure!(sweep, CreateTopicsRequest 7 { topics[topic in part] {
            name = topic.clone(); num_partitions = PARTITIONS; replication_factor = 1;
        } });
    }
    topics.iter().try_for_each(|it| sweep.client.await_leaders(it, PARTITIONS).map(drop))?;
    partitions(sweep, topics, &server.data())?;
    transactions(sweep, topics)?;
    groups(sweep, topics)?;
    streams(sweep, &topics[0])?;
    administration(sweep, topics)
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
    retry(|| {
        Ok(sweep
            .client
            .find_coordinator("g")
            .and(sweep.client.commit_offset("g", &topics[0], 0, 0))?)
    })?;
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
    let (groups, all) = (names("group", sweep.size), || 0..PARTITIONS);
    measure!(sweep, OffsetCommitRequest 9 { group_id = "g".into(); topics[topic in topics] {
        name = topic.clone(); partitions[it in all()] { partition_index = it; }
    } });
    measure!(sweep, OffsetFetchRequest 7 { group_id = "g".into(); topics = None; });
    measure!(sweep, OffsetFetchRequest 8 { groups[it in &groups] { group_id = it.clone(); } });
    measure!(sweep, FindCoordinatorRequest 4 { coordinator_keys = groups.clone(); });
    measure!(sweep, DescribeGroupsRequest 5 { groups = groups; });
    measure!(sweep, ConsumerGroupHeartbeatRequest 1 {
        group_id = "c".into(); member_id = "m".into(); rebalance_timeout_ms = 60_000;
        subscribed_topic_names = Some(topics.to_vec()); topic_partitions = Some(Vec::new());
    });
    measure!(sweep, ShareGroupHeartbeatRequest 1 {
        group_id = "s".into(); member_id = "m".into();
        subscribed_topic_names = Some(topics.to_vec());
    });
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

/// One member gets all tasks, takes them into a new epoch, and leaves.
fn streams(sweep: &mut Sweep<'_>, topic: &Str) -> Result<(), String> {
    let mut beat = StreamsGroupHeartbeatRequest::default();
    (beat.group_id, beat.member_id) = ("streams".into(), "m".into());
    let (mut join, none) = (beat.clone(), || Some(Vec::new()));
    (join.active_tasks, join.standby_tasks, join.warmup_tasks) = (none(), none(), none());
    (join.process_id, join.rebalance_timeout_ms) = (Some("p".into()), 60_000);
    join.user_endpoint.insert(Default::default()).host = "localhost".into();
    let topology = join.topology.insert(Default::default());
    set!(topology, subtopologies[id in names("part", sweep.size.div_ceil(PARTITIONS as usize))] {
        subtopology_id = id; source_topics = vec![topic.clone()];
    });
    beat.member_epoch = sweep.measure(0, &join)?.member_epoch;
    // The first heartbeat after a change starts the assignment, and the second one gets it.
    for rack in ["a", "a", "b", "b"] {
        beat.rack_id = Some(rack.into());
        beat.member_epoch = sweep.measure(0, &beat)?.member_epoch;
    }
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
    let (users, all) = (&names("User:user", sweep.size), || 0..PARTITIONS);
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
    Ok(())
}

impl Sweep<'_> {
    fn measure<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        let (in_flight, frame) = self.client.encode(version, request)?;
        let (is_done, client) = (&AtomicBool::new(false), &mut self.client);
        let (response, [data, quorum]) = thread::scope(|scope| {
            let probes = self.shards.each_ref().map(|it| scope.spawn(move || probe(it, is_done)));
            thread::sleep(AFTERMATH / 10);
            let response = client.send_bytes(&frame).and_then(|()| client.receive(in_flight));
            thread::sleep(AFTERMATH);
            is_done.store(true, Ordering::Relaxed);
            (response, probes.map(|it| it.join().expect("a probe does not panic")))
        });
        // A refused request would be fast for the wrong reason.
        let response = response?;
        let text = format!("{response:?}");
        if let Some(rest) = text.split("error_code: ").skip(1).find(|it| !it.starts_with("NONE")) {
            return Err(format!("{} failed with {rest:.200}", R::API_KEY));
        }
        (self.print)(&format!("| {} v{version} | {:.1} | {:.1} |", R::API_KEY, data?, quorum?));
        Ok(response)
    }
}

/// The longest hold in milliseconds.
fn probe((address, stat): &(SocketAddr, PathBuf), is_done: &AtomicBool) -> Result<f64, String> {
    let cpu_ms = || {
        let text = fs::read_to_string(stat).unwrap_or_default();
        let nanos = text.split(' ').next().and_then(|it| it.parse::<f64>().ok());
        nanos.map(|it| it / 1e6).ok_or_else(|| format!("cannot read {}", stat.display()))
    };
    let (mut client, mut longest) = (Client::connect(*address)?, 0.0_f64);
    while !is_done.load(Ordering::Relaxed) {
        let before = cpu_ms()?;
        client.api_versions()?;
        longest = longest.max(cpu_ms()? - before);
        thread::sleep(PROBE_INTERVAL);
    }
    Ok(longest)
}

/// Distinct names in no particular order.
fn names(prefix: &str, count: usize) -> Vec<Str> {
    (0..count).map(|index| format!("{prefix}-{}", index * 7_919 % count).into()).collect()
}
