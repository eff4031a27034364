//! What the brokers report about their traffic, their replicas and the time of requests.

use protocol::Records;
use sim_driver::{Delay, DirectoryFault};
use telemetry::{BrokerState, NodeReport, REPORT_INTERVAL, SlowRequest, Stage};

use super::*;

const DELAY: Duration = Duration::from_millis(300);
const DELAY_US: Delay = Delay::us(300_000, 300_000);
/// More than all stages take without a fault.
const NOISE: Duration = Duration::from_millis(10);

impl Brokers {
    /// A cluster in sync that has had no Produce yet, and its leader.
    fn reporting() -> (Self, usize) {
        let mut world = Self::create(1, FaultPlan::fault_free(), "", Some(REPORT_INTERVAL));
        world.await_full_isr();
        world.pause(Duration::from_secs(1));
        let leader = world.leader().expect("a leader");
        (world, leader)
    }

    /// A report whose collection started after this call.
    fn report(&mut self, node: usize) -> NodeReport {
        self.pause(REPORT_INTERVAL + NOISE);
        NodeReport::new(self.fake.reports(node))
    }
}

/// Checks that the slowest Produce spent about `delay` in one stage and no time in the others, and
/// that the histograms agree.
#[track_caller]
fn assert_slow_in(report: &NodeReport, slow_stage: Stage, delay: Duration) -> SlowRequest {
    let requests = report.slow_requests();
    let request = requests.into_iter().find(|it| it.api == "Produce").expect("one is listed");
    let api = report.apis().into_iter().find(|api| api.name == "Produce").expect("one was sent");
    let stages: Vec<_> = request.stages.iter().map(|(stage, _)| stage.name()).collect();
    assert_eq!(stages, ["queue", "cross_shard", "append", "sync", "replication", "send"]);
    for &(stage, time) in &request.stages {
        let expected = if stage == slow_stage { delay } else { Duration::ZERO };
        let longest = api.stage(stage).expect("it has samples").quantile(1.0);
        assert!(time.abs_diff(expected) < NOISE, "{stage:?} in {request:?}");
        assert!(longest.abs_diff(expected) < NOISE, "{stage:?}: {longest:?}");
    }
    assert_eq!(request.stages.iter().map(|(_, time)| *time).sum::<Duration>(), request.total);
    assert_eq!(request.partition.as_ref().map(ToString::to_string).as_deref(), Some("t-0"));
    request.clone()
}

#[test]
fn a_slow_sync_of_the_leader_is_in_the_sync_stage() {
    let (mut world, leader) = Brokers::reporting();
    set_topic_config(&world.cluster, "flush.messages", "1");
    world.pause(Duration::from_millis(50));
    assert_eq!(world.produce("creates the files"), Some(0));
    world.pause(Duration::from_secs(1));
    world.fake.set_directory_fault(
        leader,
        Path::new(DATA),
        Some(DirectoryFault::SlowSyncs(DELAY_US)),
    );
    assert_eq!(world.produce("slow"), Some(1));
    assert_slow_in(&world.report(leader), Stage::Sync, DELAY);
}

#[test]
fn a_slow_write_is_in_the_append_stage() {
    let (mut world, leader) = Brokers::reporting();
    assert_eq!(world.produce("creates the files"), Some(0));
    world.pause(Duration::from_secs(1));
    let mut faults = FaultPlan::fault_free();
    (faults.disk.write, faults.disk.writes_inline_percent) = (DELAY_US, 0);
    world.fake.set_faults(faults);
    let request = ProduceRequest { acks: 1, ..client::produce("t", 0, crate::batch(&["slow"])) };
    world.round_trip(leader, 9, &request).expect("a response");
    assert_slow_in(&world.report(leader), Stage::Append, DELAY);
}

#[test]
fn a_paused_follower_is_named_in_the_replication_stage() {
    // The shorter pause ends before the first sweep of the parked requests.
    for (distance, delay) in [(1, DELAY), (2, DELAY), (1, DELAY / 10), (2, DELAY / 10)] {
        let (mut world, leader) = Brokers::reporting();
        let follower = (leader + distance) % NODES;
        world.fake.pause(follower, delay);
        assert_eq!(world.produce("slow"), Some(0));
        let request = assert_slow_in(&world.report(leader), Stage::Replication, delay);
        assert_eq!(
            (request.error, request.follower),
            (ErrorCode::NONE, Some(NodeId(id_of(follower))))
        );
    }
}

#[test]
fn a_follower_that_leaves_the_isr_is_named() {
    let (mut world, leader) = Brokers::reporting();
    let (follower, socket) = ((leader + 1) % NODES, world.fake.connect(leader, PORT));
    world.pause(NOISE);
    world.fake.pause(follower, 2 * DELAY);
    let request = client::produce("t", 0, crate::batch(&["slow"]));
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, ..request };
    world.fake.send(socket, encode_request(7, None, 9, &request).unwrap().into_bytes());
    world.pause(DELAY);
    world.crash(follower);
    let report = world.report(leader);
    let request = report.slow_requests().into_iter().find(|it| it.api == "Produce").unwrap();
    assert_eq!((request.error, request.follower), (ErrorCode::NONE, Some(NodeId(id_of(follower)))));
}

#[test]
fn a_produce_that_its_client_abandons_names_its_stage_and_partition() {
    let (stall, stall_us) = (Duration::from_secs(2), Delay::us(2_000_000, 2_000_000));
    for stage in [Stage::Append, Stage::Sync, Stage::Replication] {
        let (mut world, leader) = Brokers::reporting();
        if stage == Stage::Sync {
            set_topic_config(&world.cluster, "flush.messages", "1");
            world.pause(Duration::from_millis(50));
        }
        assert_eq!(world.produce("creates the files"), Some(0));
        let socket = world.fake.connect(leader, PORT);
        world.pause(Duration::from_secs(1));
        match stage {
            Stage::Append => {
                let mut faults = FaultPlan::fault_free();
                (faults.disk.write, faults.disk.writes_inline_percent) = (stall_us, 0);
                world.fake.set_faults(faults);
            }
            Stage::Sync => {
                world.fake.set_directory_fault(
                    leader,
                    Path::new(DATA),
                    Some(DirectoryFault::SlowSyncs(stall_us)),
                );
            }
            _ => world.fake.pause((leader + 1) % NODES, stall),
        }
        let request = client::produce("t", 0, crate::batch(&["abandoned"]));
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, ..request };
        world.fake.send(socket, encode_request(7, None, 9, &request).unwrap().into_bytes());
        world.pause(DELAY);
        world.fake.close(socket, false);
        let follower = (stage == Stage::Replication).then_some(NodeId(id_of((leader + 1) % NODES)));
        assert_eq!(assert_slow_in(&world.report(leader), stage, DELAY).follower, follower);
        world.pause(3 * stall);
        assert_eq!(world.fake.held(leader), [], "{stage:?}");
    }
}

#[test]
fn a_timeout_and_the_retry_after_it_are_in_the_replication_stage() {
    let (mut world, leader) = Brokers::reporting();
    let builder = records::BatchBuilder::new(Offset(0), records::Compression::None);
    let mut builder = builder.producer(base::ProducerId(5), base::ProducerEpoch(0), 0);
    builder.append(&records::NewRecord::default());
    let request = client::produce("t", 0, builder.build().bytes().clone());
    world.fake.pause((leader + 1) % NODES, Duration::from_millis(1_500));
    let request = ProduceRequest { timeout_ms: 300, ..request };
    for _ in 0..2 {
        world.round_trip(leader, 9, &request).expect("a response");
    }
    let report = world.report(leader);
    let slow = report.slow_requests();
    let slow: Vec<_> = slow.into_iter().filter(|it| it.api == "Produce").collect();
    assert_eq!(slow.len(), 2);
    for request in slow {
        let longest = request.stages.iter().max_by_key(|(_, time)| *time).expect("it has stages");
        assert_eq!((longest.0, request.error), (Stage::Replication, ErrorCode::REQUEST_TIMED_OUT));
        assert_eq!(request.follower, Some(NodeId(id_of((leader + 1) % NODES))));
    }
    assert_eq!(report.topics()["t"].messages_in, 1, "a duplicate is not counted");
}

#[test]
fn counters_match_the_traffic() {
    let (mut world, leader) = Brokers::reporting();
    let follower = (leader + 1) % NODES;
    let before = world.report(leader).topics()["t"];
    let batch = crate::batch(&["a", "b", "c"]);
    let bytes = 2 * batch.len() as u64;
    for (node, topic) in [(leader, "t"), (leader, "t"), (follower, "t"), (leader, "unknown")] {
        world.round_trip(node, 9, &client::produce(topic, 0, batch.clone())).unwrap();
    }
    let fetched = world.round_trip(leader, 12, &client::fetch("t", 0, 0, 0)).unwrap();
    let records = &fetched.responses[0].partitions[0].records;
    assert!(matches!(records, Some(Records::Bytes(it)) if it.len() as u64 == bytes));

    let report = world.report(leader);
    let topic = report.topics()["t"];
    assert_eq!((topic.messages_in, topic.bytes_in, topic.bytes_out), (6, bytes, bytes));
    assert_eq!((topic.replication_bytes_in, topic.replication_bytes_out), (0, 2 * bytes));
    assert_eq!((topic.produce_requests, topic.failed_produce_requests), (2, 0));
    assert!(topic.fetch_requests > before.fetch_requests);
    assert!(!report.topics().contains_key("unknown"));
    assert_eq!(report.all_topics().failed_produce_requests, 1);
    let apis = report.apis();
    let produce = apis.iter().find(|api| api.name == "Produce").unwrap();
    assert_eq!(produce.requests, 3);
    assert_eq!(produce.errors, [(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 1)]);
    assert!(apis.iter().any(|api| api.name == "FetchFollower" && api.requests > 0));
    let log = report.partitions().find(|it| &*it.name.topic == "t").unwrap();
    assert_eq!((log.end_offset, log.high_watermark, log.size_bytes), (Offset(6), Offset(6), bytes));
    assert_eq!(report.broker_state(), Some(BrokerState::Running));

    let topic = world.report(follower).topics()["t"];
    assert_eq!((topic.messages_in, topic.replication_bytes_in), (0, bytes));
    assert_eq!((topic.produce_requests, topic.failed_produce_requests), (1, 1));
}

#[test]
fn isr_counts_follow_a_follower_that_leaves_and_returns() {
    let (mut world, leader) = Brokers::reporting();
    let counts = |world: &mut Brokers| {
        let report = world.report(leader);
        let (all, mut partitions) = (report.replicas(), report.partitions());
        let topic = partitions.find(|it| &*it.name.topic == "t").expect("it is hosted");
        assert_eq!((all.partitions, all.leaders, topic.replicas), (2, 2, 3));
        let gauges = [all.under_replicated, all.at_min_isr, all.under_min_isr];
        (topic.in_sync_replicas, gauges, [all.isr_shrinks, all.isr_expands])
    };
    let (in_sync, gauges, [shrinks, expands]) = counts(&mut world);
    assert_eq!((in_sync, gauges), (3, [0, 0, 0]));
    let followers = [(leader + 1) % NODES, (leader + 2) % NODES];
    // `t` needs two replicas in sync, the offsets topic one.
    world.crash(followers[0]);
    assert_eq!(counts(&mut world), (2, [2, 1, 0], [shrinks + 2, expands]));
    world.crash(followers[1]);
    assert_eq!(counts(&mut world), (1, [2, 1, 1], [shrinks + 4, expands]));
    followers.into_iter().for_each(|node| world.start(node));
    world.await_full_isr();
    assert_eq!(counts(&mut world), (3, [0, 0, 0], [shrinks + 4, expands + 4]));
}

#[test]
fn groups_beyond_one_slice_are_reported_with_their_lag() {
    let (mut world, leader) = Brokers::reporting();
    for value in ["a", "b", "c"] {
        world.produce(value).expect("an acknowledgement");
    }
    let coordinator = world.leader_of(OFFSETS).expect("a leader");
    let ids: Vec<String> = (100..200).map(|index| format!("g{index}")).collect();
    for id in &ids {
        let partitions =
            vec![OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
        let topic = OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() };
        let (group_id, topics) = (id.as_str().into(), vec![topic]);
        let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
        world.round_trip(coordinator, 8, &request).expect("a response");
    }
    let report = world.report(coordinator);
    let groups = &report.data[0].groups.listed;
    assert_eq!(groups.iter().map(|group| group.id.to_string()).collect::<Vec<_>>(), ids);
    let lag = report.consumer_lag(NodeId(id_of(leader)));
    assert!(groups.iter().all(|group| lag(&group.offsets[0]) == Some(2)), "{groups:?}");
}

#[test]
fn nothing_is_reported_without_an_interval() {
    let (mut world, leader, _) = Brokers::running("");
    assert!(world.report(leader).data.is_empty());
}
