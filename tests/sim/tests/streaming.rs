//! Replication between distant brokers. The client is as far from a broker as the brokers are from
//! each other, so each latency includes one round trip of its own.

use base::{Duration, NodeId, Offset};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    ErrorCode, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest,
    ProduceRequest, ProduceResponse, Records, Request,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Connection, Pending, batches};
use sim_driver::{Delay, DirectoryFault, FaultPlan};
use telemetry::{FollowerConnection, NodeReport};

/// The last version of Produce and of Fetch that names topics.
const VERSION: i16 = 12;
const STREAMING: &str = "corelane.replica.streaming.enable";
/// The batches of these tests have no sequences.
const PIPELINING: (&str, &str) = ("corelane.nonidempotent.max.in.flight", "64");
/// Only nodes with an odd number publish reports.
const LEADER: usize = 1;
const REPLICAS: &[usize] = &[LEADER, 0, 2];
const PARTITIONS: usize = 8;

/// Three brokers and a controller. `settings` gives those of each node.
fn brokers(
    data_shards: u16,
    round_trip_ms: u64,
    settings: impl Fn(usize) -> Vec<(&'static str, &'static str)>,
) -> Cluster {
    let broker = NodeSpec { data_shards, cores: data_shards.into(), ..NodeSpec::new(true, false) };
    let specs = [broker, broker, broker, NodeSpec::new(false, true)];
    let mut cluster = Cluster::of((0..4).map(|index| {
        let settings = settings(index).into_iter().chain([PIPELINING]);
        let settings = settings.map(|(key, value)| (key, value.to_owned()));
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], settings)
    }));
    let mut faults = FaultPlan::fault_free();
    faults.network.latency = Delay::us(round_trip_ms * 500, round_trip_ms * 500);
    faults.network.window_bytes = 64 << 20;
    cluster.world().set_faults(faults);
    cluster.start_all(3);
    cluster
}

/// Three brokers with the topic `t`, after their first round trips.
fn cluster(
    data_shards: u16,
    round_trip_ms: u64,
    settings: impl Fn(usize) -> Vec<(&'static str, &'static str)>,
) -> Cluster {
    let mut cluster = brokers(data_shards, round_trip_ms, settings);
    cluster.create_partitions("t", &[REPLICAS; PARTITIONS], &[]);
    cluster.run_ms(3_000);
    cluster
}

fn produce(topic: &str, index: usize, bytes: usize) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    let value = vec![0; bytes];
    builder.append(&NewRecord { timestamp: 0, key: None, value: Some(&value), headers: &[] });
    let (index, records) = (index as i32, Some(Records::Bytes(builder.build().bytes().clone())));
    let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
    let data = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![data], ..Default::default() }
}

fn is_stored(response: &ProduceResponse) -> bool {
    response.responses[0].partition_responses[0].error_code == ErrorCode::NONE
}

/// Sends 300 requests, `interval_ms` apart. Returns the p50 and the p99 of their latencies in round
/// trips, without the client's own.
fn latencies<R: Request>(
    cluster: &mut Cluster,
    (round_trip_ms, interval_ms): (u64, u64),
    mut send: impl FnMut(&mut Cluster, usize) -> Pending<R>,
    is_success: impl Fn(&R::Response) -> bool,
) -> (f64, f64) {
    const COUNT: usize = 300;
    let (mut pending, mut times) = (Vec::new(), Vec::new());
    for ms in 0..COUNT as u64 * interval_ms + 10 * round_trip_ms {
        let number = (ms / interval_ms) as usize;
        if ms % interval_ms == 0 && number < COUNT {
            pending.push((ms, send(cluster, number)));
        }
        let done: Vec<_> = pending.extract_if(.., |(_, it)| cluster.has_response(it)).collect();
        for (sent_ms, request) in done {
            assert!(is_success(&cluster.receive(request).expect("it has a response")));
            times.push(ms - sent_ms - round_trip_ms);
        }
        cluster.run_ms(1);
    }
    assert_eq!(times.len(), COUNT);
    times.sort_unstable();
    let percentile = |percent| times[COUNT * percent / 100] as f64 / round_trip_ms as f64;
    (percentile(50), percentile(99))
}

fn produce_latencies(cluster: &mut Cluster, times: (u64, u64)) -> (f64, f64) {
    let connection = cluster.connect(LEADER);
    cluster.run_ms(5 * times.0);
    let send = |cluster: &mut Cluster, number| {
        cluster.send(connection, VERSION, &produce("t", number % PARTITIONS, 100))
    };
    latencies(cluster, times, send, is_stored)
}

#[track_caller]
fn assert_one_round_trip((p50, p99): (f64, f64)) {
    assert!((1.0..=1.15).contains(&p50) && p99 <= 1.35, "p50 {p50}, p99 {p99}");
}

fn connections_of(cluster: &mut Cluster, follower: usize) -> Vec<FollowerConnection> {
    let node = NodeReport::new(cluster.world().reports(LEADER));
    let all = node.data.iter().flat_map(|shard| &shard.followers);
    all.filter(|it| it.node == NodeId(follower as i32 + 1)).copied().collect()
}

fn stored_bytes(cluster: &mut Cluster, node: usize) -> usize {
    cluster.files(node, "t-0", ".log").iter().map(|(_, bytes)| bytes).sum()
}

#[test]
fn a_record_is_replicated_in_one_round_trip() {
    // In the last case, the records are further apart than `replica.fetch.wait.max.ms`.
    for (shards, times) in [(1, (40, 2)), (4, (40, 2)), (4, (100, 2)), (1, (40, 53))] {
        let mut cluster = cluster(shards, times.0, |_| vec![("replica.fetch.wait.max.ms", "50")]);
        assert_one_round_trip(produce_latencies(&mut cluster, times));
        let round_trips = connections_of(&mut cluster, 0).into_iter().filter(|it| it.is_streaming);
        let round_trips: Vec<_> =
            round_trips.map(|it| it.round_trip.unwrap().as_millis()).collect();
        assert_eq!(round_trips, vec![u128::from(times.0); shards.into()]);
    }
}

// Tests configs (broker): corelane.replica.streaming.enable
#[test]
fn either_node_can_turn_streaming_off() {
    for (plain, streams) in [(LEADER, [false, false]), (0, [false, true])] {
        let settings = |node| Vec::from_iter((node == plain).then_some((STREAMING, "false")));
        let mut cluster = cluster(1, 40, settings);
        let (p50, p99) = produce_latencies(&mut cluster, (40, 4));
        assert!(p50 > 1.35 && p99 > 1.8, "p50 {p50}, p99 {p99}");
        let found =
            [0, 2].map(|node| connections_of(&mut cluster, node).iter().any(|it| it.is_streaming));
        assert_eq!(found, streams);
    }
}

#[test]
fn a_close_follower_gets_one_response_at_a_time() {
    let mut cluster = Cluster::with_brokers(3, &[]);
    cluster.create_topic("t", REPLICAS, &[]);
    cluster.run_ms(3_000);
    let connections = connections_of(&mut cluster, 0);
    assert!(matches!(
        connections[..],
        [FollowerConnection { round_trip: Some(_), is_streaming: false, .. }]
    ));
}

#[test]
fn one_partition_replicates_several_megabytes_per_round_trip() {
    const BATCH_BYTES: usize = 128 << 10;
    for shards in [1, 16] {
        let mut cluster = cluster(shards, 40, |_| Vec::new());
        let (connection, request) = (cluster.connect(LEADER), produce("t", 0, BATCH_BYTES));
        let mut pipeline = std::collections::VecDeque::new();
        let mut run = |cluster: &mut Cluster, count| {
            let start = cluster.now();
            for _ in 0..count {
                pipeline.push_back(cluster.send(connection, VERSION, &request));
                if pipeline.len() == 120 {
                    assert!(is_stored(&cluster.receive(pipeline.pop_front().unwrap()).unwrap()));
                }
            }
            count * BATCH_BYTES * 40 / cluster.ms_since(start) as usize
        };
        run(&mut cluster, 200);
        let bytes = run(&mut cluster, 200);
        assert!(bytes >= 3_000_000, "{bytes} bytes with {shards} shards");
    }
}

#[test]
fn a_stream_under_constant_load_stays_in_sync() {
    let settings =
        |_| vec![("replica.lag.time.max.ms", "400"), ("replica.fetch.wait.max.ms", "100")];
    let mut cluster = cluster(1, 40, settings);
    let epoch = cluster.partition("t", 0).partition_epoch;
    let connection = cluster.connect(LEADER);
    let send = |it: &mut Cluster, _| it.send(connection, VERSION, &produce("t", 0, 100));
    latencies(&mut cluster, (40, 5), send, is_stored);
    assert_eq!(cluster.partition("t", 0).partition_epoch, epoch);
}

#[test]
fn a_stalled_follower_holds_one_window_and_delays_no_other() {
    const WINDOW_BYTES: u64 = 200_000;
    // The stalled follower must stay in the ISR.
    let settings =
        |_| vec![("replica.fetch.response.max.bytes", "200000"), ("corelane.demotion.mode", "off")];
    let mut cluster = cluster(1, 40, settings);
    let connection = cluster.connect(LEADER);
    cluster.world().pause(2, Duration::from_secs(4));
    let first = cluster.send(connection, VERSION, &produce("t", 0, 10));
    cluster.run_ms(200);
    let other = cluster.connect(LEADER);
    for _ in 0..100 {
        cluster.send(other, VERSION, &ProduceRequest { acks: 1, ..produce("t", 0, 10_000) });
        cluster.run_ms(10);
    }
    cluster.run_ms(45);
    assert!(stored_bytes(&mut cluster, 0) > 1_000_000);
    cluster.run_ms(1_500);
    assert!(!cluster.has_response(&first), "what was sent does not count as replicated");
    let bytes: u64 = connections_of(&mut cluster, 2).iter().map(|it| it.bytes_in_flight).sum();
    assert!((WINDOW_BYTES - 20_000..=WINDOW_BYTES).contains(&bytes), "{bytes}");
    assert!(is_stored(&cluster.receive(first).unwrap()));
    cluster.wait_until("it catches up", |it| stored_bytes(it, 2) == stored_bytes(it, LEADER));
}

#[test]
fn a_follower_that_has_been_silent_for_two_waits_is_sent_nothing_more() {
    let mut cluster = cluster(1, 40, |_| Vec::new());
    cluster.world().pause(2, Duration::from_secs(4));
    cluster.run_ms(1_100);
    let connection = cluster.connect(LEADER);
    let request = cluster.send(connection, VERSION, &produce("t", 0, 10));
    cluster.run_ms(2_000);
    assert_eq!(connections_of(&mut cluster, 2)[0].bytes_in_flight, 0);
    assert!(is_stored(&cluster.receive(request).unwrap()));
    assert_one_round_trip(produce_latencies(&mut cluster, (40, 2)));
}

#[test]
fn a_slow_sync_delays_only_its_partition_and_ends_its_membership_of_the_isr() {
    let mut cluster = cluster(1, 40, |_| vec![("replica.lag.time.max.ms", "3000")]);
    cluster.create_topic("synced", REPLICAS, &[("flush.messages", "1")]);
    cluster.run_ms(2_000);
    slow_down_syncs(&mut cluster, 60_000);
    let connection = cluster.connect(LEADER);
    let first = cluster.send(connection, VERSION, &produce("synced", 0, 10));
    assert_one_round_trip(produce_latencies(&mut cluster, (40, 2)));
    assert!(!cluster.has_response(&first));
    // The follower goes on fetching, and every further record wakes its subscription.
    let other = cluster.connect(LEADER);
    let has_left = cluster.time_until(6_000, 100, |it| {
        it.send(other, VERSION, &ProduceRequest { acks: 1, ..produce("synced", 0, 10) });
        it.partition("synced", 0).isr.len() == 2
    });
    assert!(has_left.is_some() && is_stored(&cluster.receive(first).unwrap()));
    assert_eq!(cluster.partition("t", 0).isr.len(), 3);
}

#[test]
fn a_follower_learns_the_high_watermark_in_half_a_round_trip() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let mut cluster = cluster(2, 40, |_| vec![("replica.selector.class", selector)]);
    let [producer, consumer] = [LEADER, 0].map(|node| cluster.connect(node));
    // The followers' connections move to the shards of their partitions.
    produce_latencies(&mut cluster, (40, 2));
    let end = cluster.list_offset("t", -1);
    for fetch_offset in end..end + 20 {
        let partition =
            FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let topics = vec![FetchTopic {
            topic: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        }];
        let fetch =
            FetchRequest { max_wait_ms: 10_000, min_bytes: 1, topics, ..Default::default() };
        let poll = cluster.send(consumer, VERSION, &fetch);
        cluster.send(producer, VERSION, &produce("t", 0, 10));
        let start = cluster.now();
        // Other records are in flight when the high watermark moves.
        for index in 1..PARTITIONS {
            cluster.run_ms(5 + fetch_offset as u64 % 3);
            cluster.send(producer, VERSION, &produce("t", index, 10));
        }
        let response = cluster.receive(poll).unwrap();
        assert_eq!(batches(&response.responses[0].partitions[0]).len(), 1);
        // The two clients add half a round trip each.
        assert!(cluster.ms_since(start) <= 104, "{} ms", cluster.ms_since(start));
    }
}

/// The [`latencies`] of numbered requests to the coordinator of `topic`, which has one partition.
fn coordinator_latencies<R: Request>(
    (topic, key_type, version): (&str, i8, i16),
    request: impl Fn(usize) -> R,
    is_success: impl Fn(&R::Response) -> bool,
) -> (f64, f64) {
    let mut cluster = cluster(2, 40, |_| {
        vec![("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")]
    });
    let coordinator_keys = vec!["g".into()];
    let find = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    cluster.wait_until("the coordinator exists", |it| {
        it.call(LEADER, &find).coordinators[0].error_code == ErrorCode::NONE
    });
    let coordinator = cluster.leader(topic, 0);
    let connections: Vec<Connection> = (0..30).map(|_| cluster.connect(coordinator)).collect();
    cluster.run_ms(3_000);
    let send = |it: &mut Cluster, n: usize| it.send(connections[n % 30], version, &request(n));
    cluster.wait_until("the coordinator is ready", |it| {
        is_success(&it.call_version(coordinator, version, &request(0)))
    });
    // In the first run, the connections move to the coordinator's shard.
    [(); 2].map(|()| latencies(&mut cluster, (40, 3), send, &is_success))[1]
}

#[test]
fn an_offset_commit_takes_one_round_trip() {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics =
        vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    let commit = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
    assert_one_round_trip(coordinator_latencies(
        ("__consumer_offsets", 0, 9),
        |_| commit.clone(),
        |response| response.topics[0].partitions[0].error_code == ErrorCode::NONE,
    ));
}

#[test]
fn a_change_of_a_transactions_state_takes_one_round_trip() {
    let init = |number: usize| InitProducerIdRequest {
        transactional_id: Some(number.to_string().into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    assert_one_round_trip(coordinator_latencies(("__transaction_state", 1, 4), init, |response| {
        response.error_code == ErrorCode::NONE
    }));
}

fn slow_down_syncs(cluster: &mut Cluster, ms: u64) {
    let fault = DirectoryFault::SlowSyncs(Delay::us(ms * 1_000, ms * 1_000));
    cluster.world().set_directory_fault(2, FIRST_DIRECTORY.as_ref(), Some(fault));
}

/// Sends records of this size to partition 0 with `acks=1`, 20 ms apart.
fn load(cluster: &mut Cluster, topic: &str, count: usize, bytes: usize) {
    let connection = cluster.connect(LEADER);
    let request = ProduceRequest { acks: 1, ..produce(topic, 0, bytes) };
    for _ in 0..count {
        cluster.send(connection, VERSION, &request);
        cluster.run_ms(20);
    }
}

#[test]
fn a_partition_whose_disk_is_behind_stops_receiving_records() {
    let [plain, streamed] = ["false", "true"].map(|streams| {
        // The idle partitions keep the stream going.
        let mut cluster =
            cluster(1, 10, |_| vec![(STREAMING, streams), ("log.segment.bytes", "1048576")]);
        slow_down_syncs(&mut cluster, 60_000);
        load(&mut cluster, "t", 160, 250_000);
        stored_bytes(&mut cluster, 2)
    });
    assert!(streamed <= plain + (10 << 20), "{streamed} bytes, and {plain} without streaming");
}

#[test]
fn a_stream_starts_while_its_only_partition_syncs() {
    let mut cluster = brokers(1, 40, |_| Vec::new());
    cluster.create_topic("synced", REPLICAS, &[("flush.messages", "1")]);
    cluster.kill(2);
    slow_down_syncs(&mut cluster, 5);
    cluster.start(2);
    load(&mut cluster, "synced", 1_000, 100);
    assert_eq!(cluster.partition("synced", 0).isr.len(), 3);
    assert!(connections_of(&mut cluster, 2).iter().any(|it| it.is_streaming));
}
