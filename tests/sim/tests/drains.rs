//! A planned change of leader stores exactly the acknowledged batches (decision 0101).

use base::{Duration, Offset};
use protocol::{ErrorCode, ProduceRequest};
use records::{BatchBuilder, Compression, NewRecord};
use sim::fault::Fault;
use sim::node::PORT;
use sim::scripted::{Cluster, Configs, Pending, batches, produce_request};
use sim_driver::{Direction, Link, Route};

const OLD: usize = 0;
const NEW: usize = 1;
const THIRD: usize = 2;
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
/// A drain then has many writes to complete.
const PIPELINING: (&str, &str) = ("corelane.nonidempotent.max.in.flight", "64");
const CHANGES: [(&str, Change); 3] = [
    ("election", |it| it.begin_election("t")),
    ("shutdown", |it| it.runner.begin_stop(OLD)),
    ("reassignment", |it| it.begin_reassignment("t", &[NEW, THIRD])),
];

type Change = fn(&mut Cluster);

/// The old leader's successor is the preferred replica.
fn cluster(configs: Configs<'_>) -> Cluster {
    let mut cluster = Cluster::with_brokers(3, configs);
    cluster.create_topic("t", &[OLD, NEW, THIRD], &[("min.insync.replicas", "2")]);
    cluster.begin_reassignment("t", &[NEW, OLD, THIRD]);
    cluster.run_ms(2_000);
    cluster
}

/// A batch with one record, whose timestamp is `number`.
fn request(number: i64, acks: i16) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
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
fn write_during(cluster: &mut Cluster, acks: i16, change: Change) -> Vec<i64> {
    let connections = [OLD, NEW].map(|node| cluster.connect(node));
    let (mut target, mut waiting, mut acknowledged) = (OLD, Vec::new(), Vec::new());
    for number in 0..550 {
        if number == 50 {
            change(cluster);
        }
        if number < 300 {
            waiting.push((number, cluster.send(connections[target], 12, &request(number, acks))));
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
    for (name, change) in CHANGES {
        for (distant, acks) in [(OLD, -1), (NEW, -1), (THIRD, -1), (OLD, 1), (NEW, 1)] {
            let cluster = &mut cluster(&[PIPELINING]);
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
fn a_drain_that_times_out_leaves_one_request_of_a_connection_in_doubt() {
    for (name, change) in CHANGES {
        let cluster = &mut cluster(&[]);
        let pause = Fault::Pause(THIRD, Duration::from_millis(1_000));
        cluster.runner.inject(pause).expect("it pauses");
        let connection = cluster.connect(OLD);
        let writes = [1, 2, 3].map(|number| cluster.send(connection, 12, &request(number, -1)));
        cluster.run_ms(5);
        change(cluster);
        cluster.run_ms(250);
        assert!(writes.iter().all(|it| cluster.has_response(it)), "{name}");
        assert_eq!(writes.map(|it| outcome(cluster, it)), [NOT_LEADER; 3], "{name}");
        assert_eq!(stored(cluster), [1], "{name}");
    }
}

#[test]
fn a_batch_that_the_successor_lacks_is_refused() {
    let cluster = &mut cluster(&[]);
    block(cluster, (NEW, OLD), Direction::Responses, 1_000);
    let write = send(cluster, OLD, &request(1, -1));
    cluster.run_ms(5);
    cluster.begin_election("t");
    cluster.run_ms(50);
    let held = send(cluster, NEW, &request(2, -1));
    cluster.run_ms(200);
    assert!(cluster.has_response(&write) && cluster.has_response(&held));
    assert_eq!([write, held].map(|it| outcome(cluster, it)), [NOT_LEADER, ErrorCode::NONE]);
    assert_eq!(stored(cluster), [2]);
}

#[test]
fn a_paused_leader_delays_its_successor_only_briefly() {
    let cluster = &mut cluster(&[]);
    // A topic's first write with `acks=1` would wait for the paused replica.
    let first = cluster.begin_write("t", 1, ("key", None));
    cluster.finish_write(first);
    cluster.run_ms(1_000);
    cluster.runner.inject(Fault::Pause(OLD, Duration::from_secs(1))).expect("it pauses");
    cluster.begin_election("t");
    cluster.run_ms(50);
    let write = send(cluster, NEW, &request(1, 1));
    cluster.run_ms(100);
    assert!(cluster.has_response(&write));
    assert_eq!(outcome(cluster, write), ErrorCode::NONE);
}
