//! Limits on pending requests, repeated partitions and the wait for a listener's address.

use protocol::describe_producers_request::TopicRequest;
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::{
    DescribeProducersRequest, DescribeTransactionsRequest, ErrorCode, JoinGroupRequest,
};

use base::{Duration, Instant};
use sim_driver::{Crash, Delay, FaultPlan};

use crate::client::World;
use crate::{append, fetched};

/// Joins a new group, so the response waits for the initial rebalance delay.
fn join() -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
    JoinGroupRequest {
        group_id: "readers".into(),
        session_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

#[test]
fn abandoned_joins_do_not_block_producers() {
    const PENDING_MAX: usize = 4;
    for shards in [1, 2] {
        let mut world = World::with_pending_limit(1, shards, PENDING_MAX);
        world.create_topic("__consumer_offsets", 1);
        world.create_topic("orders", 2);
        append(&mut world, "orders", 0, &["before"]);
        for _ in 0..20 * PENDING_MAX {
            let in_flight = world.send::<JoinGroupRequest>(0, &join());
            world.pause();
            world.abandon(in_flight);
        }
        let joined = world.round_trip::<JoinGroupRequest>(0, &join());
        assert_eq!(joined.error_code, ErrorCode::NOT_COORDINATOR, "a retriable error");
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["after"]);
        }
    }
}

#[test]
fn joins_borrow_from_the_node_until_they_are_answered() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    world.create_topic("__consumer_offsets", 1);
    let memory = world.shared.as_ref().unwrap().rebalances.clone();
    memory.set_limit(100_000);
    let mut large = join();
    large.protocols[0].metadata = vec![0; 20_000].into();
    for _ in 0..2 {
        let in_flight = world.send::<JoinGroupRequest>(0, &large);
        world.pause();
        world.abandon(in_flight);
    }
    assert_eq!(world.round_trip(0, &large).error_code, ErrorCode::NOT_COORDINATOR);
    assert!((40_000..50_000).contains(&memory.used()), "{memory:?}");
    assert_eq!(world.round_trip(0, &join()).error_code, ErrorCode::NONE);
    assert_eq!(memory.used(), 0);
}

#[test]
fn a_repeated_partition_has_its_producers_described_once() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    world.create_topic("orders", 2);
    let partition_indexes = vec![1, 0, 1, 0];
    let topic = TopicRequest { name: "orders".into(), partition_indexes, ..Default::default() };
    let request = DescribeProducersRequest { topics: vec![topic; 3], ..Default::default() };
    let response = world.round_trip(0, &request);
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(partitions.map(|it| it.partition_index).collect::<Vec<_>>(), [1, 0]);
}

#[test]
fn many_transactions_are_described_in_slices_and_in_order() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    let ids = Vec::from_iter((0..600).map(|it| protocol::Str::from(format!("id-{it}"))));
    let request = DescribeTransactionsRequest { transactional_ids: ids, ..Default::default() };
    let states = world.round_trip(0, &request).transaction_states;
    assert!(states.iter().map(|it| &it.transactional_id).eq(&request.transactional_ids));
}

/// Restarts a crashed node whose address stays in use for `linger`.
fn restarted(linger: Delay) -> World {
    let mut plan = FaultPlan::fault_free();
    plan.network.linger = linger;
    let mut world = World::new(1, 2, plan);
    world.create_topic("orders", 1);
    append(&mut world, "orders", 0, &["before"]);
    world.restart(Crash::Kill);
    world
}

#[test]
fn bind_is_retried_while_the_address_is_in_use() {
    let mut world = restarted(Delay::us(1_000_000, 1_500_000));
    for _ in 0..100 {
        world.pause();
    }
    assert_eq!(fetched(&mut world, "orders", 0, 0), ["before"]);
}

#[test]
fn startup_fails_if_the_address_stays_in_use() {
    let mut world = restarted(Delay::us(60_000_000, 60_000_000));
    let started: Instant = world.now();
    let message = world.await_fatal_error();
    assert!(message.contains("cannot listen on"), "{message}");
    assert!(world.now().since(started) < Duration::from_secs(5), "{:?}", world.now());
}
