//! Share consumption across shards, under slow disks, cleaning and changes of leadership.

use base::{Duration, TopicId};
use broker_shard::Setup;
use protocol::initialize_share_group_state_request::{InitializeStateData, PartitionData};
use protocol::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::{
    ConfigRecord, ErrorCode, FeatureLevelRecord, InitializeShareGroupStateRequest,
    ShareFetchRequest, ShareFetchResponse, fetch_response,
};
use sim_driver::{ClientSocket, Delay, FaultPlan};

use crate::client::{self, DIRECTORY, InFlight, World};
use crate::{ATTEMPTS, append, cleaning, quotas, slow};

const STATE_TOPIC: &str = "__share_group_state";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const PARTITIONS: i32 = 3;

/// A node with three shards and the topic `t`, which the group `g` reads from offset 0.
fn node(seed: u64, faults: FaultPlan, settings: &'static str) -> World {
    let mut world =
        World::with(seed, 3, faults, &[DIRECTORY], Setup::PENDING_REQUESTS_MAX, settings);
    let name = "share.version".into();
    world.publish(FeatureLevelRecord { name, feature_level: 1, ..Default::default() });
    world.create_topic("t", PARTITIONS);
    world.create_topic(STATE_TOPIC, 1);
    // The fake quorum creates partitions without a leader epoch.
    world.stop();
    world.start();
    initialize(&mut world, 1, 0);
    world
}

fn topic_id(world: &World) -> TopicId {
    world.image().topic_id("t").expect("the topic exists")
}

fn initialize(world: &mut World, state_epoch: i32, start_offset: i64) {
    initialize_group(world, "g", state_epoch, start_offset);
}

fn initialize_group(world: &mut World, group: &str, state_epoch: i32, start_offset: i64) {
    let partition =
        |partition| PartitionData { partition, state_epoch, start_offset, ..Default::default() };
    let (topic_id, partitions) = (topic_id(world), (0..PARTITIONS).map(partition).collect());
    let topics = vec![InitializeStateData { topic_id, partitions, ..Default::default() }];
    let request =
        InitializeShareGroupStateRequest { group_id: group.into(), topics, ..Default::default() };
    let is_done = (0..ATTEMPTS).any(|_| {
        world.pause();
        world.round_trip(0, &request).results[0]
            .partitions
            .iter()
            .all(|it| !it.error_code.is_error())
    });
    assert!(is_done, "the share coordinator never loads");
}

fn configure(world: &mut World, name: &str, value: &str) {
    let (resource_name, name, value) = ("g".into(), name.into(), Some(value.into()));
    world.publish(ConfigRecord {
        resource_type: 32,
        resource_name,
        name,
        value,
        ..Default::default()
    });
}

struct Member {
    socket: ClientSocket,
    request: ShareFetchRequest,
}

impl Member {
    fn new(world: &mut World, id: &str) -> Self {
        let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
        let (topic_id, partitions) = (topic_id(world), (0..PARTITIONS).map(partition).collect());
        let request = ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some(id.into()),
            max_wait_ms: 5_000,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        Self { socket: world.connect(), request }
    }

    /// Adds an acknowledgement to the next request.
    fn acknowledge(&mut self, partition: i32, (first_offset, last_offset): (i64, i64), kind: i8) {
        let acknowledge_types = vec![kind];
        let batch = AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types,
            ..Default::default()
        };
        self.request.topics[0].partitions[partition as usize].acknowledgement_batches.push(batch);
    }

    fn send(&mut self, world: &mut World) -> InFlight {
        let in_flight = world.send_on(self.socket, 2, &self.request);
        self.request.share_session_epoch += 1;
        let partitions = &mut self.request.topics[0].partitions;
        partitions.iter_mut().for_each(|it| it.acknowledgement_batches.clear());
        in_flight
    }

    fn fetch(&mut self, world: &mut World) -> ShareFetchResponse {
        let in_flight = self.send(world);
        world.receive::<ShareFetchRequest>(2, &in_flight)
    }
}

/// Partition, first offset, last offset and delivery count.
fn acquired(response: &ShareFetchResponse) -> Vec<(i32, i64, i64, i16)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| {
        let ranges = partition.acquired_records.iter();
        ranges.map(|it| {
            (partition.partition_index, it.first_offset, it.last_offset, it.delivery_count)
        })
    });
    ranges.collect()
}

fn values(response: &ShareFetchResponse) -> Vec<String> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let data = |records| fetch_response::PartitionData { records, ..Default::default() };
    partitions.flat_map(|it| client::values(&data(it.records.clone()))).collect()
}

/// The fetch error and the acknowledgement error of partition 0.
fn errors(response: &ShareFetchResponse) -> (ErrorCode, ErrorCode) {
    let partition = &response.responses[0].partitions[0];
    (partition.error_code, partition.acknowledge_error_code)
}

#[test]
fn batches_of_every_size_are_delivered_once_after_a_restart_with_slow_disks() {
    for seed in 0..4 {
        let mut world = node(seed, slow(seed), "log.segment.bytes=1048576\n");
        let mut expected = Vec::new();
        for (index, bytes) in [10, 5_000, 300_000, 70, 120_000].repeat(7).into_iter().enumerate() {
            let pair = ["a", "b"].map(|name| format!("{index}{name}{}", "x".repeat(bytes / 2)));
            append(&mut world, "t", index as i32 % PARTITIONS, &[&pair[0], &pair[1]]);
            expected.extend(pair);
        }
        world.stop();
        world.start();
        let (mut member, mut delivered) = (Member::new(&mut world, "a"), Vec::new());
        member.request.max_records = 5;
        for _ in 0..ATTEMPTS {
            let response = member.fetch(&mut world);
            let ranges = acquired(&response);
            assert!(ranges.iter().map(|it| it.2 - it.1 + 1).sum::<i64>() <= 6, "{ranges:?}");
            ranges.iter().for_each(|it| member.acknowledge(it.0, (it.1, it.2), ACCEPT));
            delivered.extend(values(&response));
        }
        delivered.sort();
        expected.sort();
        assert!(delivered == expected, "seed {seed}: {} of {}", delivered.len(), expected.len());
    }
}

#[test]
fn partitions_beyond_the_limit_on_reads_wait_their_turn() {
    let mut faults = FaultPlan::fault_free();
    faults.disk.read = Delay::us(100_000, 100_000);
    let mut world = node(1, faults, "");
    append(&mut world, "t", 0, &[&"x".repeat(5_000)]);
    let mut members = Vec::new();
    for group in (0..20).map(|index| format!("g{index}")) {
        initialize_group(&mut world, &group, 1, 0);
        let mut member = Member::new(&mut world, "a");
        member.request.group_id = Some(group.into());
        members.push(member);
    }
    let waiting = Vec::from_iter(members.iter_mut().map(|it| it.send(&mut world)));
    (0..8).for_each(|_| world.pause());
    let is_complete = |it: &&InFlight| world.try_response::<ShareFetchRequest>(2, it).is_some();
    assert_eq!(waiting.iter().filter(is_complete).count(), 8);
    for in_flight in &waiting {
        assert_eq!(acquired(&world.receive::<ShareFetchRequest>(2, in_flight)), [(0, 0, 0, 1)]);
    }
}

#[test]
fn waiting_members_get_new_records_in_turn() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    let mut members = ["a", "b", "c", "d"].map(|id| Member::new(&mut world, id));
    let mut waiting = Vec::new();
    for member in &mut members {
        waiting.push(member.send(&mut world));
        world.pause();
    }
    let start = world.now();
    for round in 0..12 {
        let (turn, partition) = (round % 4, round as i32 % PARTITIONS);
        let offset = append(&mut world, "t", partition, &["x"]);
        let response = world.receive::<ShareFetchRequest>(2, &waiting[turn]);
        assert_eq!(acquired(&response), [(partition, offset, offset, 1)]);
        waiting[turn] = members[turn].send(&mut world);
        world.pause();
    }
    assert!(world.now() < start + Duration::from_secs(1));
}

#[test]
fn an_unwritten_acknowledgement_fails_and_keeps_its_lock_until_that_expires() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    append(&mut world, "t", 0, &["a", "b"]);
    let (mut first, mut second) = (Member::new(&mut world, "a"), Member::new(&mut world, "b"));
    assert_eq!(acquired(&first.fetch(&mut world)), [(0, 0, 1, 1)]);
    let locked_at = world.now();
    world.set_leader(STATE_TOPIC, -1);
    first.acknowledge(0, (0, 1), ACCEPT);
    assert_eq!(errors(&first.fetch(&mut world)).1, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    world.set_leader(STATE_TOPIC, 1);
    first.acknowledge(0, (0, 0), ACCEPT);
    first.request.max_wait_ms = 0;
    assert_eq!(errors(&first.fetch(&mut world)).1, ErrorCode::NONE);
    second.request.max_wait_ms = 60_000;
    assert_eq!(acquired(&second.fetch(&mut world)), [(0, 1, 1, 2)]);
    assert_eq!((world.now().since(locked_at).as_millis() + 500) / 1_000, 30);
}

#[test]
fn a_lost_leadership_ends_waits_and_locks_but_not_acknowledgements() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    append(&mut world, "t", 0, &["a", "b"]);
    let mut member = Member::new(&mut world, "a");
    member.fetch(&mut world);
    member.acknowledge(0, (0, 0), ACCEPT);
    let (waiting, start) = (member.send(&mut world), world.now());
    world.pause();
    world.set_leader("t", -1);
    let response = world.receive::<ShareFetchRequest>(2, &waiting);
    assert_eq!(errors(&response), (ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NONE));
    assert!(world.now() < start + Duration::from_secs(1));
    world.set_leader("t", 1);
    assert_eq!(acquired(&member.fetch(&mut world)), [(0, 1, 1, 1)]);
}

#[test]
fn an_offset_reset_is_seen_after_the_last_session_or_by_the_next_write() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    append(&mut world, "t", 0, &["a", "b", "c"]);
    let mut member = Member::new(&mut world, "a");
    member.fetch(&mut world);
    initialize(&mut world, 2, 1);
    member.acknowledge(0, (0, 2), ACCEPT);
    assert_eq!(errors(&member.fetch(&mut world)).1, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    (0..10).for_each(|_| world.pause());
    assert_eq!(acquired(&member.fetch(&mut world)), [(0, 1, 2, 1)]);
    member.acknowledge(0, (1, 2), ACCEPT);
    let waiting = member.send(&mut world);
    world.pause();
    world.abandon(waiting);
    initialize(&mut world, 3, 2);
    assert_eq!(acquired(&Member::new(&mut world, "b").fetch(&mut world)), [(0, 2, 2, 1)]);
}

#[test]
fn a_group_without_a_start_offset_follows_its_reset_policy() {
    let cases =
        [("earliest", 0), ("latest", 2), ("by_duration:P99999D", 0), ("by_duration:PT1S", 2)];
    for (policy, first) in cases {
        let mut world = node(1, FaultPlan::fault_free(), "");
        initialize(&mut world, 2, -1);
        configure(&mut world, "share.auto.offset.reset", policy);
        append(&mut world, "t", 0, &["a", "b"]);
        let waiting = Member::new(&mut world, "a").send(&mut world);
        (0..5).for_each(|_| world.pause());
        append(&mut world, "t", 0, &["c"]);
        let response = world.receive::<ShareFetchRequest>(2, &waiting);
        assert_eq!(acquired(&response)[0].1, first, "{policy}");
    }
}

#[test]
fn released_records_that_were_compacted_away_are_not_delivered_again() {
    let settings = "log.cleanup.policy=compact\nlog.cleaner.min.cleanable.ratio=0.01\n\
        log.cleaner.backoff.ms=100\nlog.roll.ms=50\n";
    let (mut world, value) = (node(1, FaultPlan::fault_free(), settings), "x".repeat(5_000));
    let produce = |world: &mut World, timestamp, key| {
        world.round_trip(9, &client::produce("t", 0, cleaning::keyed(timestamp, key, &value)));
    };
    produce(&mut world, 1_000, "a");
    produce(&mut world, 1_000, "b");
    let mut member = Member::new(&mut world, "a");
    assert_eq!(acquired(&member.fetch(&mut world)), [(0, 0, 1, 1)]);
    produce(&mut world, 2_000, "a");
    produce(&mut world, 3_000, "c");
    (0..100).for_each(|_| world.pause());
    member.acknowledge(0, (0, 1), RELEASE);
    let responses = [(); 3].map(|()| member.fetch(&mut world));
    let mut ranges = Vec::from_iter(responses.iter().flat_map(acquired));
    ranges.retain(|range| range.3 > 1);
    assert_eq!(ranges, [(0, 1, 1, 2)]);
    assert_eq!(responses.iter().flat_map(values).count(), 3);
}

#[test]
fn a_throttled_member_locks_nothing() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    quotas::set_quota(&mut world, "consumer_byte_rate", Some(1_000.0));
    let mut member = Member::new(&mut world, "a");
    append(&mut world, "t", 0, &[&"x".repeat(20_000)]);
    assert_eq!(acquired(&member.fetch(&mut world)), [(0, 0, 0, 1)]);
    append(&mut world, "t", 0, &["y"]);
    let response = member.fetch(&mut world);
    assert!(response.throttle_time_ms > 0 && acquired(&response).is_empty(), "{response:?}");
    quotas::set_quota(&mut world, "consumer_byte_rate", None);
    assert_eq!(acquired(&Member::new(&mut world, "b").fetch(&mut world)), [(0, 1, 1, 1)]);
}

#[test]
fn a_session_that_collects_unknown_partitions_is_closed() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    let mut member = Member::new(&mut world, "a");
    for (first, rows) in [(100, 3_000), (10_000, 6_000)] {
        let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
        member.request.topics[0].partitions = (first..first + 3_000).map(partition).collect();
        let response = member.fetch(&mut world);
        assert_eq!(errors(&response).0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!(response.responses[0].partitions.len(), rows);
    }
    assert_eq!(member.fetch(&mut world).error_code, ErrorCode::SHARE_SESSION_NOT_FOUND);
}

#[test]
fn reports_have_the_records_in_flight_and_the_stored_progress() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    world.start_reporting();
    append(&mut world, "t", 0, &["a", "b", "c", "d"]);
    let mut member = Member::new(&mut world, "a");
    assert_eq!(acquired(&member.fetch(&mut world)), [(0, 0, 3, 1)]);
    let figures = |world: &mut World| {
        let shards = world.report().data;
        let in_flight: u64 = shards.iter().map(|it| it.share_partitions.in_flight_records).sum();
        let stored = shards.iter().flat_map(|it| &it.share_offsets.listed);
        (in_flight, Vec::from_iter(stored.map(|it| it.progress.0)))
    };
    assert_eq!(figures(&mut world), (4, vec![0, 0, 0]));
    member.acknowledge(0, (0, 0), ACCEPT);
    member.acknowledge(0, (2, 2), ACCEPT);
    member.request.max_wait_ms = 0;
    member.fetch(&mut world);
    assert_eq!(figures(&mut world), (3, vec![2, 0, 0]));
    world.set_leader("t", -1);
    assert_eq!(figures(&mut world), (0, vec![2, 0, 0]));
}

#[test]
fn reports_count_requests_per_topic_and_expired_locks_per_partition() {
    let mut world = node(1, FaultPlan::fault_free(), "");
    world.start_reporting();
    append(&mut world, "t", 1, &["a", "b", "c"]);
    let mut member = Member::new(&mut world, "a");
    assert_eq!(acquired(&member.fetch(&mut world)), [(1, 0, 2, 1)]);
    member.acknowledge(1, (0, 0), ACCEPT);
    member.request.max_wait_ms = 60_000;
    assert_eq!(acquired(&member.fetch(&mut world)), [(1, 1, 2, 2)], "the locks have expired");
    // Two partitions fail in each way.
    member.acknowledge(0, (7, 7), ACCEPT);
    member.acknowledge(2, (7, 7), ACCEPT);
    let unknown = |partition_index| FetchPartition { partition_index, ..Default::default() };
    member.request.topics[0].partitions.extend([100, 101].map(unknown));
    member.request.max_wait_ms = 0;
    member.fetch(&mut world);

    let report = world.report();
    let topic = report.topics()["t"];
    assert_eq!((topic.share_fetch_requests, topic.failed_share_fetch_requests), (3, 1));
    let failed = topic.failed_share_acknowledgement_requests;
    assert_eq!((topic.share_acknowledgement_requests, failed), (2, 1));
    let led = report.data.iter().flat_map(|shard| &shard.led_share_partitions);
    let mut led =
        Vec::from_iter(led.map(|it| (it.partition.0, it.in_flight_records, it.expired_locks)));
    led.sort_unstable();
    assert_eq!(led, [(0, 0, 0), (1, 2, 2), (2, 0, 0)]);
    assert_eq!(report.data.iter().map(|shard| shard.share_coordinators.active).sum::<u64>(), 1);
}
