//! Client quotas on a node with several shards, with clients that ignore their throttle time.

use base::Duration;
use protocol::client_quota_record::EntityData;
use protocol::{
    ApiVersionsRequest, ClientQuotaRecord, FetchRequest, MetadataRequest, ProduceRequest,
};
use sim_driver::{ClientSocket, FaultPlan};

use crate::client::{self, World};
use crate::{append, batch};

const SHARDS: u16 = 4;
const BYTE_RATE: f64 = 20_000.0;
const VALUE_BYTES: usize = 4_000;
const RUN: Duration = Duration::from_secs(60);
/// The number of connections, and the step between them among connections that go round the shards.
const SPREADS: [(usize, usize); 3] = [(1, 1), (4, SHARDS as usize), (7, 1)];

fn node() -> World {
    let mut world = World::new(1, SHARDS, FaultPlan::fault_free());
    world.create_topic("orders", 1);
    append(&mut world, "orders", 0, &[&"x".repeat(VALUE_BYTES)]);
    world
}

pub(crate) fn set_quota(world: &mut World, key: &str, value: Option<f64>) {
    let user = EntityData { entity_type: "user".into(), entity_name: None, ..Default::default() };
    let (entity, remove, value) = (vec![user], value.is_none(), value.unwrap_or_default());
    world.publish(ClientQuotaRecord {
        entity,
        key: key.into(),
        value,
        remove,
        ..Default::default()
    });
}

fn connect(world: &mut World, (count, step): (usize, usize)) -> Vec<ClientSocket> {
    let mut all = Vec::new();
    for _ in 0..count * step {
        world.pause();
        all.push(world.connect());
    }
    all.into_iter().step_by(step).collect()
}

/// `counts` has the records that each connection transferred.
#[track_caller]
fn assert_rate_and_fairness(counts: &[usize]) {
    let total: usize = counts.iter().sum();
    let ratio = (total * VALUE_BYTES) as f64 / RUN.as_secs_f64() / BYTE_RATE;
    assert!((0.9..=1.1).contains(&ratio), "{ratio} of the quota: {counts:?}");
    assert!(counts.iter().all(|count| count * counts.len() * 2 > total), "unfair: {counts:?}");
}

#[test]
fn producers_share_their_quota_across_shards() {
    for spread in SPREADS {
        let mut world = node();
        set_quota(&mut world, "producer_byte_rate", Some(BYTE_RATE));
        let request = client::produce("orders", 0, batch(&[&"x".repeat(VALUE_BYTES)]));
        let sockets = connect(&mut world, spread);
        let responses = world.saturate(&sockets, 9, &request, RUN);
        assert_rate_and_fairness(&responses.iter().map(Vec::len).collect::<Vec<_>>());
        assert_eq!(responses[0][0].throttle_time_ms, 0);
        assert!(
            world.round_trip(3, &request).throttle_time_ms > 0,
            "a new connection is throttled too"
        );
        set_quota(&mut world, "producer_byte_rate", None);
        assert_eq!(world.round_trip(9, &request).throttle_time_ms, 0);
    }
}

#[test]
fn consumers_share_their_quota_across_shards_and_followers_have_none() {
    for spread in SPREADS {
        let mut world = node();
        set_quota(&mut world, "consumer_byte_rate", Some(BYTE_RATE));
        let (request, sockets) = (client::fetch("orders", 0, 0, 0), connect(&mut world, spread));
        let responses = world.saturate(&sockets, 12, &request, RUN);
        for response in responses.iter().flatten() {
            assert_eq!(response.responses.is_empty(), response.throttle_time_ms > 0);
        }
        let counts = responses.iter().map(|all| all.iter().map(|it| it.responses.len()).sum());
        assert_rate_and_fairness(&counts.collect::<Vec<_>>());
        world.round_trip(12, &request);
        let response = world.round_trip(12, &FetchRequest { replica_id: 2, ..request });
        assert_eq!((response.throttle_time_ms, response.responses.len()), (0, 1));
    }
}

#[test]
fn the_request_quota_throttles_any_api_for_at_most_one_sample() {
    let mut world = node();
    set_quota(&mut world, "request_percentage", Some(1e-6));
    assert_eq!(world.round_trip(3, &ApiVersionsRequest::default()).throttle_time_ms, 1_000);
    let sockets = connect(&mut world, (1, 1));
    let duration = Duration::from_millis(2_500);
    let responses = world.saturate(&sockets, 12, &MetadataRequest::default(), duration);
    assert_eq!(responses[0].iter().map(|it| it.throttle_time_ms).collect::<Vec<_>>(), [1_000; 3]);
    let fetch = client::fetch("orders", 0, 0, 0);
    assert_eq!(world.round_trip(12, &fetch).throttle_time_ms, 1_000);
    assert_eq!(world.round_trip(12, &FetchRequest { replica_id: 2, ..fetch }).throttle_time_ms, 0);
}

#[test]
fn raising_or_removing_a_quota_frees_its_muted_connections() {
    const KEY: &str = "producer_byte_rate";
    let request = client::produce("orders", 0, batch(&[&"x".repeat(VALUE_BYTES)]));
    for (key, value, is_freed) in [
        (KEY, None, true),
        (KEY, Some(1e6), true),
        (KEY, Some(50.0), false),
        ("consumer_byte_rate", Some(1e6), false),
    ] {
        let mut world = node();
        set_quota(&mut world, KEY, Some(100.0));
        let first = world.send(9, &request);
        assert!(world.receive::<ProduceRequest>(9, &first).throttle_time_ms > 30_000);
        let (second, sent_at) = (world.send_on(first.0, 9, &request), world.now());
        world.pause();
        set_quota(&mut world, key, value);
        let throttle_ms = world.finish::<ProduceRequest>(9, second).throttle_time_ms;
        let waited = world.now().since(sent_at);
        assert_eq!(waited < Duration::from_secs(1), is_freed, "{key} {value:?}: {waited:?}");
        assert_eq!(throttle_ms == 0, is_freed);
    }
}

#[test]
fn a_client_that_is_muted_for_minutes_is_told_the_whole_time() {
    let mut world = node();
    set_quota(&mut world, "producer_byte_rate", Some(20.0));
    let request = client::produce("orders", 0, batch(&[&"x".repeat(VALUE_BYTES)]));
    let sockets = connect(&mut world, (1, 1));
    let responses = world.saturate(&sockets, 9, &request, Duration::from_secs(180));
    let [response] = &responses[0][..] else { panic!("it was not muted: {responses:?}") };
    assert!(response.throttle_time_ms > 180_000, "{response:?}");
}
