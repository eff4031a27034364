//! A planned change of leader gives every batch its true outcome (decision 0101).

use base::{Duration, Offset, ProducerEpoch, ProducerId};
use protocol::{ErrorCode, ProduceRequest};
use records::{BatchBuilder, Compression, NewRecord};
use sim::fault::Fault;
use sim::node::PORT;
use sim::scripted::{Cluster, Pending, batches, produce_request};
use sim_driver::{Direction, Link, Route};

const OLD: usize = 0;
const NEW: usize = 1;
const THIRD: usize = 2;
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
/// A drain then has many writes to complete.
const PIPELINING: (&str, &str) = ("corelane.nonidempotent.max.in.flight", "64");

/// The old leader's successor is the preferred replica.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_brokers(3, &[PIPELINING]);
    cluster.create_topic("t", &[OLD, NEW, THIRD], &[("min.insync.replicas", "2")]);
    cluster.begin_reassignment("t", &[NEW, OLD, THIRD]);
    cluster.run_ms(2_000);
    cluster
}

/// A batch with one record, whose timestamp is `number`.
fn request(number: i64, acks: i16, is_idempotent: bool) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    if is_idempotent {
        builder = builder.producer(ProducerId(7), ProducerEpoch(0), 0);
    }
    builder.append(&NewRecord { timestamp: number, key: None, value: None, headers: &[] });
    produce_request("t", acks, &builder.build())
}

fn send(cluster: &mut Cluster, node: usize, request: &ProduceRequest) -> Pending<ProduceRequest> {
    let connection = cluster.connect(node);
    cluster.send(connection, 12, request)
}

fn outcome(cluster: &mut Cluster, write: Pending<ProduceRequest>) -> ErrorCode {
    let response = cluster.receive(write).expect("the connection stays open");
    response.responses[0].partition_responses[0].error_code
}

fn stored(cluster: &mut Cluster) -> Vec<i64> {
    cluster.run_ms(1_000);
    batches(&cluster.fetch("t", 0)).iter().map(|it| it.header().max_timestamp).collect()
}

fn block(cluster: &mut Cluster, (client, server): (usize, usize), direction: Direction, ms: u64) {
    let route = Route { client, server, port: PORT, direction };
    cluster.world().delay_route(route, Duration::from_millis(ms));
}

/// Sends a batch per millisecond during `change`, to the old leader until that refuses one. Returns
/// the acknowledged batches.
fn write_during(cluster: &mut Cluster, acks: i16, change: fn(&mut Cluster)) -> Vec<i64> {
    let connections = [OLD, NEW].map(|node| cluster.connect(node));
    let (mut target, mut waiting, mut acknowledged) = (OLD, Vec::new(), Vec::new());
    for number in 0..550 {
        if number == 50 {
            change(cluster);
        }
        if number < 300 {
            waiting.push((
                number,
                cluster.send(connections[target], 12, &request(number, acks, false)),
            ));
        }
        cluster.run_ms(1);
        let done = Vec::from_iter(waiting.extract_if(.., |(_, it)| cluster.has_response(it)));
        for (sent, write) in done {
            assert!(number - sent < 100, "batch {sent} has waited {} ms", number - sent);
            match outcome(cluster, write) {
                ErrorCode::NONE => acknowledged.push(sent),
                NOT_LEADER => target = NEW,
                error => panic!("batch {sent} fails with {error}"),
            }
        }
    }
    assert!(waiting.is_empty() && acknowledged.contains(&299), "{acknowledged:?}");
    acknowledged
}

#[test]
fn exactly_the_acknowledged_batches_are_stored_in_every_planned_change() {
    let changes: [(_, fn(&mut Cluster)); 3] = [
        ("election", |it| it.begin_election("t")),
        ("shutdown", |it| it.runner.begin_stop(OLD)),
        ("reassignment", |it| it.begin_reassignment("t", &[NEW, THIRD])),
    ];
    for (name, change) in changes {
        for (distant, acks) in [(OLD, -1), (NEW, -1), (THIRD, -1), (OLD, 1), (NEW, 1)] {
            let cluster = &mut cluster();
            let link = Link { distance: Duration::from_millis(5), loss_percent: 0 };
            cluster.world().set_link(distant, link);
            let mut acknowledged = write_during(cluster, acks, change);
            acknowledged.sort_unstable();
            assert_eq!(stored(cluster), acknowledged, "{name}, node {distant}, acks={acks}");
        }
    }
}

#[test]
fn a_removed_leader_serves_followers_without_a_session() {
    let configs = [("max.incremental.fetch.session.cache.slots", "0"), PIPELINING];
    let cluster = &mut Cluster::with_brokers(3, &configs);
    cluster.create_topic("t", &[OLD, NEW, THIRD], &[]);
    cluster.run_ms(2_000);
    cluster.world().set_link(THIRD, Link { distance: Duration::from_millis(5), loss_percent: 0 });
    let mut acknowledged =
        write_during(cluster, -1, |it| it.begin_reassignment("t", &[NEW, THIRD]));
    acknowledged.sort_unstable();
    assert_eq!(stored(cluster), acknowledged);
}

#[test]
fn a_batch_that_the_successor_has_is_acknowledged_once_that_commits_it() {
    let cluster = &mut cluster();
    cluster.runner.inject(Fault::Pause(THIRD, Duration::from_millis(2_500))).expect("it pauses");
    let [plain, idempotent] = [1, 2].map(|number| {
        cluster.run_ms(5);
        send(cluster, OLD, &request(number, -1, number == 2))
    });
    cluster.run_ms(5);
    cluster.begin_election("t");
    cluster.run_ms(250);
    assert!(cluster.has_response(&idempotent), "its retry is harmless, so it does not wait");
    assert!(!cluster.has_response(&plain), "an in-sync replica lacks it");
    assert_eq!([plain, idempotent].map(|it| outcome(cluster, it)), [ErrorCode::NONE, NOT_LEADER]);
    assert_eq!(stored(cluster), [1, 2]);
}

#[test]
fn the_outcome_of_a_batch_does_not_wait_for_a_long_poll() {
    for pause_ms in [200, 450] {
        let cluster = &mut cluster();
        let pause = Fault::Pause(THIRD, Duration::from_millis(pause_ms));
        cluster.runner.inject(pause).expect("it pauses");
        let write = send(cluster, OLD, &request(1, -1, false));
        cluster.run_ms(5);
        cluster.begin_election("t");
        cluster.run_ms(pause_ms + 150);
        assert!(cluster.has_response(&write), "after a pause of {pause_ms} ms");
        assert_eq!(outcome(cluster, write), ErrorCode::NONE);
    }
}

#[test]
fn a_batch_that_the_successor_lacks_is_refused() {
    let cluster = &mut cluster();
    block(cluster, (NEW, OLD), Direction::Responses, 1_000);
    let write = send(cluster, OLD, &request(1, -1, false));
    cluster.run_ms(5);
    cluster.begin_election("t");
    cluster.run_ms(50);
    let held = send(cluster, NEW, &request(2, -1, false));
    cluster.run_ms(200);
    assert!(cluster.has_response(&write) && cluster.has_response(&held));
    assert_eq!([write, held].map(|it| outcome(cluster, it)), [NOT_LEADER, ErrorCode::NONE]);
    assert_eq!(stored(cluster), [2]);
}

#[test]
fn a_paused_leader_delays_its_successor_only_briefly() {
    let cluster = &mut cluster();
    cluster.runner.inject(Fault::Pause(OLD, Duration::from_secs(1))).expect("it pauses");
    cluster.begin_election("t");
    cluster.run_ms(50);
    let write = send(cluster, NEW, &request(1, 1, false));
    cluster.run_ms(100);
    assert!(cluster.has_response(&write));
    assert_eq!(outcome(cluster, write), ErrorCode::NONE);
}

#[test]
fn an_old_leader_that_cannot_reach_its_successor_gives_up() {
    let cluster = &mut cluster();
    block(cluster, (THIRD, OLD), Direction::Requests, 1_000);
    block(cluster, (OLD, NEW), Direction::Requests, 10_000);
    let write = send(cluster, OLD, &request(1, -1, false));
    cluster.run_ms(5);
    cluster.begin_election("t");
    let waited_ms = cluster.time_until(2_500, 50, |it| it.has_response(&write));
    assert!(waited_ms >= Some(2_000), "{waited_ms:?}");
    assert_eq!(outcome(cluster, write), NOT_LEADER);
}
