//! Partitions that move between the shards of a node, under load.

use base::{Duration, Offset, PartitionIndex, ShardId};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    ErrorCode, FetchRequest, FindCoordinatorRequest, HeartbeatRequest, ProduceRequest,
    ProduceResponse, Records,
};
use records::{BatchBuilder, Compression, NewRecord};
use shard_messages::{PartitionKey, Placement};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Entity, batches, produce_request};
use sim_driver::{Delay, FaultPlan, StoreFaults};
use telemetry::NodeReport;

/// The last version of Produce and of Fetch that names topics.
const VERSION: i16 = 12;
const OFFSETS: &str = "__consumer_offsets";

/// One record without a producer id, so that nothing but the broker keeps the order.
fn produce(index: i32) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { timestamp: 0, key: None, value: Some(b"v"), headers: &[] });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
    let data = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![data], ..Default::default() }
}

/// The setting that lets a connection have many such requests in progress.
fn pipelining() -> (&'static str, String) {
    ("corelane.nonidempotent.max.in.flight", "64".to_owned())
}

fn offset_of(response: Option<ProduceResponse>) -> i64 {
    let response = response.expect("the connection stays open");
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, ErrorCode::NONE);
    partition.base_offset
}

/// A long poll of partition 0.
fn fetch(fetch_offset: i64, (session_id, session_epoch): (i32, i32)) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    FetchRequest {
        max_wait_ms: 10_000,
        min_bytes: 1,
        session_id,
        session_epoch,
        topics,
        ..Default::default()
    }
}

fn moves(placement: &Placement) -> u64 {
    placement.last_move().map_or(0, |(count, _)| count)
}

fn create_offsets_topic(cluster: &mut Cluster, node: usize) {
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    cluster.call(node, &find);
    cluster.wait_until("the offsets topic exists", |it| it.image().topic_id(OFFSETS).is_some());
    cluster.run_ms(500);
}

fn owner(cluster: &Cluster, placement: &Placement, topic: &str, index: i32) -> ShardId {
    let topic = cluster.image().topic_id(topic).expect("the topic exists");
    placement.owner(PartitionKey { topic, partition: PartitionIndex(index) }).expect("it is placed")
}

#[test]
fn a_move_delays_a_partition_by_at_most_50_ms_and_keeps_the_order_of_its_records() {
    let mut specs = vec![NodeSpec { data_shards: 3, cores: 4, ..NodeSpec::new(true, false) }; 3];
    specs.push(NodeSpec::new(false, true));
    let settings = [("offsets.topic.num.partitions", "9".to_owned()), pipelining()];
    let nodes = (0..4).map(|index| {
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], settings.clone())
            .with_shard_moves(Some(Duration::from_millis(600)))
    });
    let nodes: Vec<_> = nodes.collect();
    let placements: Vec<_> = nodes[..3].iter().map(RealNode::watch_placement).collect();
    let mut cluster = Cluster::of(nodes);
    cluster.start_all(3);
    // These idle partitions cannot move, and keep a long poll in flight on the followers' shards.
    create_offsets_topic(&mut cluster, 0);
    cluster.create_topic("t", &[0, 1, 2], &[("min.insync.replicas", "3")]);
    // Messages between shards overtake each other, and the brokers are in three zones.
    let mut faults = FaultPlan { mesh_delay: Delay::us(1, 1_000), ..FaultPlan::fault_free() };
    faults.network.latency = Delay::us(400, 600);
    cluster.world().set_faults(faults);
    let [producer, plain, incremental] = [(); 3].map(|()| cluster.connect(0));
    let mut consumers = [(plain, (0, -1), 0), (incremental, (0, 0), 0)];
    let (start, mut end) = (cluster.now(), 0);
    let before = Vec::from_iter(placements.iter().map(|it| moves(&it())));
    let counts = || Vec::from_iter(placements.iter().zip(&before).map(|(it, n)| moves(&it()) - n));
    while counts().iter().any(|count| *count < 5) {
        assert!(cluster.ms_since(start) < 30_000, "{:?}", counts());
        let sent_at = cluster.now();
        let polls = consumers
            .map(|(it, session, offset)| cluster.send(it, VERSION, &fetch(offset, session)));
        let pipeline = [(); 5].map(|()| {
            cluster.run_ms(1);
            cluster.send(producer, VERSION, &produce(0))
        });
        for pending in pipeline {
            assert_eq!(offset_of(cluster.receive(pending)), end);
            end += 1;
        }
        for (poll, (_, session, offset)) in polls.into_iter().zip(&mut consumers) {
            let response = cluster.receive(poll).unwrap();
            assert_eq!(response.error_code, ErrorCode::NONE);
            *session = (response.session_id, session.1 + i32::from(response.session_id != 0));
            for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
                assert_eq!(partition.error_code, ErrorCode::NONE);
                for batch in batches(partition) {
                    assert_eq!(batch.header().base_offset, Offset(*offset));
                    *offset += 1;
                }
            }
            assert!(end - *offset <= 15, "a consumer is at {offset} of {end}");
        }
        assert!(cluster.ms_since(sent_at) <= 50, "{} ms", cluster.ms_since(sent_at));
    }
}

#[test]
fn streams_follow_a_busy_partition_and_keep_their_sessions() {
    let broker = |data_shards| NodeSpec { data_shards, ..NodeSpec::new(true, false) };
    let specs = [broker(1), broker(5), broker(2), NodeSpec::new(false, true)];
    let nodes = [0, 1, 2, 3].map(|index| {
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], [pipelining()])
            .with_shard_moves((index == 1).then_some(Duration::from_secs(5)))
    });
    let placement = nodes[1].watch_placement();
    let mut cluster = Cluster::of(nodes);
    let mut faults = FaultPlan::fault_free();
    faults.network.latency = Delay::us(10_000, 10_000);
    cluster.world().set_faults(faults);
    cluster.start_all(3);
    cluster.create_partitions("t", &[&[1, 0, 2][..]; 2], &[]);
    cluster.run_ms(1_000);
    let (producer, start, mut end) = (cluster.connect(1), cluster.now(), 0);
    let mut checked = Vec::new();
    while checked.len() < 3 {
        assert!(cluster.ms_since(start) < 120_000, "{checked:?}");
        let (shard, since) = (owner(&cluster, &placement(), "t", 0), cluster.now());
        while owner(&cluster, &placement(), "t", 0) == shard && cluster.ms_since(since) < 4_500 {
            // Records are in flight whenever an acknowledgement arrives.
            let pipeline = [(); 10].map(|()| {
                cluster.run_ms(8);
                cluster.send(producer, VERSION, &produce(0))
            });
            for pending in pipeline {
                assert_eq!(offset_of(cluster.receive(pending)), end);
                end += 1;
            }
        }
        let node = NodeReport::new(cluster.world().reports(1));
        let mut errors = node.data.iter().flat_map(|it| &it.server.apis).flat_map(|it| &it.errors);
        assert!(errors.all(|(code, _)| *code != ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        if cluster.ms_since(since) >= 4_500 && checked.last() != Some(&shard) {
            let followers = &node.data.iter().find(|it| it.shard == shard).unwrap().followers;
            let streams = followers.iter().filter(|it| it.is_streaming).map(|it| it.node);
            assert_eq!(base::SortedSet::from_iter(streams).len(), 2, "{shard} after {checked:?}");
            checked.push(shard);
        }
    }
}

#[test]
fn a_move_does_not_return_a_paused_follower_to_the_isr() {
    let broker = |data_shards| NodeSpec { data_shards, ..NodeSpec::new(true, false) };
    let specs = [broker(1), broker(2), NodeSpec::new(false, true)];
    let nodes = [0, 1, 2].map(|index| {
        // The follower's last request stays open until long after it has left the ISR.
        let ms = if index == 1 { "300" } else { "5000" };
        let settings = [
            ("replica.lag.time.max.ms", ms.to_owned()),
            ("replica.fetch.wait.max.ms", ms.to_owned()),
            ("corelane.demotion.mode", "off".to_owned()),
            ("metadata.max.idle.interval.ms", "100".to_owned()),
        ];
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], settings)
            .with_shard_moves((index == 1).then_some(Duration::from_millis(100)))
    });
    let mut cluster = Cluster::of(nodes);
    let mut faults = FaultPlan::fault_free();
    faults.network.latency = Delay::us(10_000, 10_000);
    cluster.world().set_faults(faults);
    cluster.start_all(2);
    cluster.create_partitions("t", &[&[1, 0][..]; 6], &[("min.insync.replicas", "2")]);
    let producer = cluster.connect(1);
    let write_and_count = |cluster: &mut Cluster, ms| {
        let pending = cluster.send(producer, VERSION, &ProduceRequest { acks: 1, ..produce(0) });
        offset_of(cluster.receive(pending));
        cluster.run_ms(ms);
        let node = NodeReport::new(cluster.world().reports(1));
        let counts = node.data.iter().map(|it| (it.replicas.isr_shrinks, it.replicas.isr_expands));
        counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    };
    let [.., (shrinks, expansions)] = [(); 5].map(|()| write_and_count(&mut cluster, 1_000));
    cluster.world().pause(0, Duration::from_secs(60));
    assert_eq!(write_and_count(&mut cluster, 4_000), (shrinks + 1, expansions));
}

#[test]
fn a_direct_append_does_not_overtake_one_that_the_earlier_owner_forwards() {
    let spec = NodeSpec { data_shards: 4, cores: 5, ..NodeSpec::new(true, true) };
    // A proposal needs a step of the quorum shard.
    let settings = [("metadata.max.idle.interval.ms", "10".to_owned()), pipelining()];
    let node = RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], settings);
    let node = node.with_shard_moves(Some(Duration::from_millis(1)));
    let placement = node.watch_placement();
    let mut cluster = Cluster::of([node]);
    cluster.start_all(1);
    cluster.create_topic("t", &[0], &[]);
    // A connection that has fetched does not follow the partition.
    let producer = cluster.connect(0);
    let pending = cluster.send(producer, VERSION, &FetchRequest::default());
    cluster.receive(pending);
    let faults = FaultPlan { mesh_delay: Delay::us(1, 3_000), ..FaultPlan::fault_free() };
    cluster.world().set_faults(faults);
    let before = moves(&placement());
    let pipeline = [(); 1_500].map(|()| {
        cluster.runner.run_for(Duration::from_micros(400)).unwrap();
        cluster.send(producer, VERSION, &produce(0))
    });
    for (offset, pending) in (0..).zip(pipeline) {
        assert_eq!(offset_of(cluster.receive(pending)), offset);
    }
    assert!(moves(&placement()) >= before + 15, "{}", moves(&placement()) - before);
}

// Tests configs (broker): corelane.shard.balancing.enable
#[test]
fn busy_partitions_leave_a_shard_that_they_share_and_then_stay() {
    for (is_enabled, duration_ms, shards_used) in [("true", 30_000, 3), ("false", 15_000, 1)] {
        let spec = NodeSpec { data_shards: 8, cores: 9, ..NodeSpec::new(true, true) };
        let settings = [("corelane.shard.balancing.enable", is_enabled.to_owned())];
        let node = RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], settings);
        let placement = node.watch_placement();
        let mut cluster = Cluster::of([node]);
        cluster.start_all(1);
        cluster.create_partitions("t", &[&[0][..]; 24], &[]);
        let topic = cluster.image().topic_id("t").unwrap();
        let owners = || {
            [0, 8, 16]
                .map(|it| placement().owner(PartitionKey { topic, partition: PartitionIndex(it) }))
        };
        assert_eq!(owners(), [owners()[0]; 3]);
        cluster
            .world()
            .set_faults(FaultPlan { turn: Delay::us(5_000, 5_000), ..FaultPlan::fault_free() });
        let producers = [0, 8, 16].map(|index| (cluster.connect(0), index));
        let (start, mut end) = (cluster.now(), 0);
        while cluster.ms_since(start) < duration_ms {
            for (connection, index) in producers {
                let pending = cluster.send(connection, VERSION, &produce(index));
                assert_eq!(offset_of(cluster.receive(pending)), end);
            }
            end += 1;
        }
        assert_eq!(base::SortedSet::from_iter(owners()).len(), shards_used, "{:?}", owners());
        assert_eq!(moves(&placement()), shards_used as u64 - 1);
    }
}

#[test]
fn a_partition_leaves_a_busy_coordinator_and_the_reports_show_why() {
    // Only nodes with an odd number publish reports.
    let broker = NodeSpec { data_shards: 8, cores: 9, ..NodeSpec::new(true, false) };
    let specs = [NodeSpec::new(false, true), broker];
    let settings = ["offsets.topic.num.partitions", "offsets.topic.replication.factor"];
    let settings = settings.map(|name| (name, "1".to_owned()));
    let nodes = [0, 1].map(|it| RealNode::new(&specs, it, &[FIRST_DIRECTORY], settings.clone()));
    let placement = nodes[1].watch_placement();
    let mut cluster = Cluster::of(nodes);
    cluster.start_all(1);
    cluster.create_partitions("t", &[&[1][..]; 8], &[]);
    create_offsets_topic(&mut cluster, 1);
    let shard = owner(&cluster, &placement(), OFFSETS, 0);
    let index = (0..8).find(|it| owner(&cluster, &placement(), "t", *it) == shard).unwrap();

    let faults = FaultPlan { turn: Delay::us(2_000, 2_000), ..FaultPlan::fault_free() };
    cluster.world().set_faults(faults);
    // These requests write nothing to the coordinator's log.
    let heartbeat =
        HeartbeatRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let [member, producer] = [(); 2].map(|()| cluster.connect(1));
    let (start, mut end) = (cluster.now(), 0);
    while cluster.ms_since(start) < 15_000 {
        for _ in 0..4 {
            let pending = cluster.send(member, 4, &heartbeat);
            assert_eq!(cluster.receive(pending).unwrap().error_code, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        let pending = cluster.send(producer, VERSION, &produce(index));
        assert_eq!(offset_of(cluster.receive(pending)), end);
        end += 1;
        cluster.run_ms(40);
    }
    let target = owner(&cluster, &placement(), "t", index);
    assert!(target != shard && owner(&cluster, &placement(), OFFSETS, 0) == shard);

    let node = NodeReport::new(cluster.world().reports(1));
    let load = |shard| &node.data.iter().find(|it| it.shard == shard).unwrap().load;
    let hottest = |shard| Vec::from_iter(load(shard).hottest.iter().map(|it| it.name.to_string()));
    assert_eq!(hottest(shard), [format!("{OFFSETS}-0")]);
    assert_eq!(hottest(target), [format!("t-{index}")]);
    assert!((0.1..0.5).contains(&load(shard).hottest[0].busy), "{:?}", load(shard));
    assert_eq!([shard, target].map(|it| load(it).partition_moves), [0, 1]);
}

// Tests configs (broker): corelane.shard.balancing.enable
#[test]
fn other_shards_validate_the_batches_of_one_producer_in_order_despite_stalls_and_moves() {
    let requests = [60_000, 300_000, 10, 150_000, 60_000].map(|bytes| {
        let mut builder = BatchBuilder::new(Offset(0), Compression::Snappy);
        builder.append(&NewRecord { value: Some(&vec![7; bytes]), ..NewRecord::default() });
        produce_request("t", -1, &builder.build())
    });
    for is_enabled in [true, false] {
        // Only nodes with an odd number publish reports.
        let broker = NodeSpec { data_shards: 8, cores: 9, ..NodeSpec::new(true, false) };
        let specs = [NodeSpec::new(false, true), broker];
        // A proposal needs a step of the quorum shard.
        let settings = [
            ("corelane.shard.balancing.enable", is_enabled.to_string()),
            ("metadata.max.idle.interval.ms", "100".to_owned()),
            pipelining(),
        ];
        let nodes = [0, 1].map(|it| {
            RealNode::new(&specs, it, &[FIRST_DIRECTORY], settings.clone())
                .with_shard_moves(Some(Duration::from_millis(600)))
        });
        let placement = nodes[1].watch_placement();
        let mut cluster = Cluster::of(nodes);
        cluster.start_all(1);
        cluster.create_topic("t", &[1], &[]);
        cluster.world().set_faults(FaultPlan {
            turn: Delay::us(500, 3_000),
            mesh_delay: Delay::us(1, 1_000),
            core_stall: Delay::us(20_000, 40_000),
            core_stalls_per_million: 20_000,
            ..FaultPlan::fault_free()
        });
        let producer = cluster.connect(1);
        for round in 0.. {
            let pipeline = requests.each_ref().map(|it| cluster.send(producer, VERSION, it));
            for (offset, pending) in (round * 5..).zip(pipeline) {
                assert_eq!(offset_of(cluster.receive(pending)), offset);
            }
            let node = NodeReport::new(cluster.world().reports(1));
            let counts = Vec::from_iter(node.data.iter().map(|it| it.load.delegations));
            let owners = counts.iter().filter(|it| it.completed > 0).count();
            let completed: u64 = counts.iter().map(|it| it.completed).sum();
            let has_timeouts = counts.iter().any(|it| it.timed_out > 0);
            assert!(is_enabled || completed == 0, "{counts:?}");
            if round >= 300 && (!is_enabled || (completed > 200 && owners > 1 && has_timeouts)) {
                break;
            }
            assert!(round < 5_000, "{counts:?} after {} moves", moves(&placement()));
        }
    }
}

/// A node that moves its partitions often, with a slow store and the tiered topic `t`.
fn tiered_node() -> (Cluster, impl Fn() -> Placement) {
    let spec = NodeSpec { data_shards: 3, cores: 4, ..NodeSpec::new(true, true) };
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
        ("metadata.max.idle.interval.ms", "50"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ];
    let settings = settings.map(|(name, value)| (name, value.to_owned()));
    let node = RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], settings);
    let node = node.with_shard_moves(Some(Duration::from_millis(100)));
    let placement = node.watch_placement();
    let mut cluster = Cluster::of([node]);
    cluster.start_all(1);
    let latency = Delay::us(10_000, 30_000);
    cluster.world().set_store_faults(StoreFaults { latency, ..StoreFaults::NONE });
    let configs = [
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
        ("internal.segment.bytes", "1500"),
    ];
    cluster.create_topic("t", &[0], &configs);
    (cluster, placement)
}

#[test]
fn a_tiered_partition_moves_among_its_copies_remote_reads_and_deletions() {
    const SEGMENTS: i64 = 60;
    const EARLIEST_LOCAL: i64 = -4;
    let (mut cluster, placement) = tiered_node();
    let mut owners = Vec::new();
    let mut has_moved_often = |cluster: &Cluster| {
        owners.push(owner(cluster, &placement(), "t", 0));
        owners.dedup();
        owners.len() > 5 && !std::mem::take(&mut owners).is_empty()
    };

    // Each record fills a segment, and each segment is copied exactly once.
    let mut has_moved = false;
    for offset in 0..=SEGMENTS {
        assert_eq!(cluster.write("t", ("key", Some(&[7; 1_000]))), offset);
        cluster.run_ms(100);
        has_moved |= has_moved_often(&cluster);
    }
    cluster.wait_until("the segments are remote", |it| {
        it.list_offset("t", EARLIEST_LOCAL) == SEGMENTS
    });
    let store = cluster.world().object_store();
    assert_eq!([store.counts().copies, store.segments().count() as u64], [SEGMENTS as u64; 2]);
    assert!(std::mem::take(&mut has_moved));

    let (consumer, mut offset) = (cluster.connect(0), 0);
    while !has_moved || offset > 0 {
        let pending = cluster.send(consumer, VERSION, &fetch(offset, (0, -1)));
        let partition = &cluster.receive(pending).unwrap().responses[0].partitions[0];
        assert_eq!(partition.error_code, ErrorCode::NONE);
        for batch in batches(partition) {
            assert_eq!(batch.header().base_offset, Offset(offset));
            offset += 1;
        }
        offset = if offset >= SEGMENTS { 0 } else { offset };
        has_moved |= has_moved_often(&cluster);
        cluster.run_ms(10);
        assert!(cluster.ms_since(base::Instant::ZERO) < 120_000, "the consumer is at {offset}");
    }

    cluster.alter(Entity::Topic("t"), &[("retention.bytes", "1")]);
    cluster
        .wait_until("the store is empty", |it| it.world().object_store().segments().count() == 0);
    assert_eq!(cluster.list_offset("t", -2), SEGMENTS);
}
