//! Overload is backpressure: no deadlock, no dropped record, no false error, bounded memory.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use blackbox::wire::{self, Batch, Bytes, NONE, Rest};
use blackbox::{Broker, Cluster, Target, await_that, target};

use crate::load::Client;

const TOPIC: &str = "flow";
const DESCRIBE_CONFIGS: i16 = 32;
const DESCRIBE_QUORUM: i16 = 55;
const RSS_BYTES_MAX: u64 = 512_000_000;
/// The records of these tests have an old timestamp.
const KEEP: (&str, &str) = ("retention.ms", "-1");

/// The follower's fetch, which completes the parked requests, must not queue behind them.
#[test]
fn parked_acks_all_requests_do_not_block_replication() {
    const CONNECTIONS: usize = 1_500;
    const DEPTH: i32 = 5;
    // The paused follower stays in the ISR, however slow the machine is.
    let mut cluster = Cluster::start(1, 3, &[two_shards(), ("broker.session.timeout.ms", "60000")]);
    let partitions = create_led_by(cluster.node(1), 1, 3);
    let mut streams = connect_many(cluster.node(1), CONNECTIONS);
    cluster.node(3).signal("STOP");
    let batch = Batch::default().encode();
    for (index, stream) in streams.iter_mut().enumerate() {
        // Connections alternate between shards: each shard gets requests for each partition.
        let partition = partitions[index / 2 % partitions.len()];
        let request = |number| wire::produce_request(number, (TOPIC, partition), -1, &batch);
        send(stream, &(0..DEPTH).flat_map(request).collect::<Vec<u8>>());
    }
    await_idle(cluster.node(1));
    cluster.node(3).signal("CONT");
    for stream in &mut streams {
        let offsets: Vec<i64> = (0..DEPTH).map(|number| acknowledged(stream, number)).collect();
        assert!(offsets.is_sorted(), "{offsets:?}");
    }
    let stored = partitions.iter().map(|index| cluster.assert_identical_replicas(TOPIC, *index));
    assert_eq!(stored.sum::<usize>(), CONNECTIONS * DEPTH as usize * batch.len());
}

#[test]
fn produce_continues_while_admin_requests_wait_for_a_lost_quorum() {
    let mut cluster = Cluster::start_combined(3, &[("corelane.cores", "1")]);
    let mut survivor = 0;
    await_that("the quorum has a leader", || {
        survivor = survivor % 3 + 1;
        leads_quorum(cluster.node(survivor))
    });
    let partition = create_led_by(cluster.node(survivor), survivor, 1)[0];
    let mut admins = connect_many(cluster.node(survivor), 1_500);
    (1..=3).filter(|node| *node != survivor).for_each(|node| cluster.node(node).kill());
    let broker = cluster.node(survivor);
    await_that("the survivor resigns", || !leads_quorum(broker));
    for (index, stream) in admins.iter_mut().enumerate() {
        let mut body = Bytes::default();
        body.i32(1).string(&format!("new-{index}")).i32(1).i16(1).i32(0).i32(0).i32(300_000).i8(0);
        send(stream, &wire::request(wire::CREATE_TOPICS, 4, 0, &body.0));
    }
    await_idle(broker);
    let produce =
        || Client::new(broker.port()).produce(TOPIC, partition, &Batch::default().encode());
    assert_eq!(produce(), Some((NONE, 0)));
    admins[0].set_nonblocking(true).expect("a socket option");
    let pending = admins[0].peek(&mut [0]).map_err(|error| error.kind());
    assert_eq!(pending, Err(ErrorKind::WouldBlock), "Produce waited for admin requests to end");
    drop(admins);
    assert_eq!(produce(), Some((NONE, 1)));
}

#[test]
fn a_burst_is_stored_at_acks_0() {
    burst(0);
}

#[test]
fn a_burst_is_stored_at_acks_1() {
    burst(1);
}

/// 100 producers send three batches of 1 MB each to one partition, all at once.
fn burst(acks: i16) {
    let (broker, request) = (single_broker(), megabyte_request(acks));
    let requests = request.repeat(3);
    in_parallel(connect_many(&broker, 100), |stream| {
        send(stream, &requests);
        for _ in 0..if acks == 0 { 0 } else { 3 } {
            acknowledged(stream, 0);
        }
        // Once this is acknowledged, the requests before it have been handled.
        send(stream, &wire::produce_request(1, (TOPIC, 0), -1, &Batch::default().encode()));
        acknowledged(stream, 1);
    });
    assert_healthy(&broker, 100 * 4);
}

/// Together the requests are larger than the memory for requests, and each takes ten seconds.
#[test]
fn slow_senders_of_large_requests_stay_connected() {
    let (broker, request) = (single_broker(), megabyte_request(1));
    in_parallel(connect_many(&broker, 400), |stream| {
        for piece in request.chunks(20_000) {
            send(stream, piece);
            thread::sleep(Duration::from_millis(200));
        }
        acknowledged(stream, 0);
    });
    assert_healthy(&broker, 400);
}

/// An 80 KB request for every broker setting, 10,000 times over. The broker may refuse it.
#[test]
fn a_huge_response_takes_bounded_memory() {
    // The bound is Corelane's own.
    if target() == Target::Kafka {
        return;
    }
    let broker = single_broker();
    let mut body = Bytes::default();
    body.i32(10_000);
    for _ in 0..10_000 {
        body.i8(4).string("1").i32(-1);
    }
    let mut stream = broker.connect();
    send(&mut stream, &wire::request(DESCRIBE_CONFIGS, 1, 0, &body.i8(0).0));
    assert_healthy(&broker, 0);
    let mut size = [0; 4];
    match stream.read_exact(&mut size).map_err(|error| error.kind()) {
        Ok(()) => {
            let size = u64::from(u32::from_be_bytes(size));
            assert_eq!(io::copy(&mut stream.take(size), &mut io::sink()).ok(), Some(size));
        }
        Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {}
        Err(other) => panic!("neither a response nor a refusal: {other}"),
    }
    assert_healthy(&broker, 1);
}

/// 300 clients each request 11 MB of metadata and read none of it.
#[test]
fn unread_responses_take_bounded_memory() {
    let broker = single_broker();
    let mut client = Client::new(broker.port());
    for index in 0..100 {
        assert_eq!(client.create_topic(&format!("{index:0>240}"), 1, &[]), Some(NONE));
    }
    let requests = wire::request(wire::METADATA, 1, 0, &Bytes::default().i32(-1).0).repeat(400);
    let mut streams = connect_many(&broker, 300);
    streams.iter_mut().for_each(|stream| send(stream, &requests));
    await_idle(&broker);
    assert_healthy(&broker, 0);
    drop(streams);
    // A client that does read gets every response.
    let mut stream = broker.connect();
    send(&mut stream, &requests);
    for _ in 0..400 {
        assert!(wire::answer(&mut stream, 0).expect("a response").len() > 100 * 240);
    }
    assert_healthy(&broker, 1);
}

#[test]
fn a_request_sees_earlier_writes_of_its_connection() {
    let broker = single_broker();
    let (batch, mut end) = (Batch::default().encode(), 0);
    let mut latest = Bytes::default();
    latest.i32(-1).i32(1).string(TOPIC).i32(1).i32(0).i64(-1);
    let latest = wire::request(wire::LIST_OFFSETS, 1, 1, &latest.0);
    // Some connections are on the partition's shard, and some are not.
    for stream in &mut connect_many(&broker, 4) {
        for acks in [-1, 1, 0] {
            let produce = wire::produce_request(0, (TOPIC, 0), acks, &batch);
            send(stream, &[&produce[..], &latest].concat().repeat(5));
            for _ in 0..5 {
                if acks != 0 {
                    assert_eq!(acknowledged(stream, 0), end);
                }
                end += 1;
                let response = wire::answer(stream, 1).expect("a response");
                let mut rest = Rest(&response[4 + 2 + TOPIC.len() + 4 + 4..]);
                let (error, _timestamp, offset) = (rest.i16(), rest.i64(), rest.i64());
                assert_eq!((error, offset), (NONE, end), "acks={acks}");
            }
        }
    }
}

/// The loads are sized for two shards, whatever the machine has.
fn two_shards() -> (&'static str, &'static str) {
    let has_two = thread::available_parallelism().is_ok_and(|cores| cores.get() > 1);
    ("corelane.cores", if has_two { "2" } else { "1" })
}

fn single_broker() -> Broker {
    let broker = Broker::start(&[two_shards()]);
    let mut client = Client::new(broker.port());
    assert_eq!(client.create_topic(TOPIC, 1, &[KEEP]), Some(NONE));
    client.insist("lead the partition", |client| client.bounds(TOPIC, 0));
    broker
}

/// Creates the topic on three brokers. Returns the partitions that `broker`, node `id`, leads.
fn create_led_by(broker: &Broker, id: i32, replication_factor: i16) -> Vec<i32> {
    let mut client = Client::new(broker.port());
    assert_eq!(client.create_replicated_topic(TOPIC, 6, replication_factor, &[KEEP]), Some(NONE));
    let led = (0..).zip(client.partitions(TOPIC)).filter(|(_, partition)| partition.leader == id);
    let led: Vec<i32> = led.map(|(index, _)| index).collect();
    for index in &led {
        client.insist("lead the partition", |client| client.bounds(TOPIC, *index));
    }
    led
}

/// Each connection is served once before the next opens, so the listen backlog never overflows.
fn connect_many(broker: &Broker, count: usize) -> Vec<TcpStream> {
    blackbox::allow_open_files(2 * count);
    let connect = |_| {
        let mut stream = broker.connect();
        wire::api_versions(&mut stream).expect("a response");
        stream
    };
    (0..count).map(connect).collect()
}

fn in_parallel(mut streams: Vec<TcpStream>, client: impl Fn(&mut TcpStream) + Sync) {
    thread::scope(|scope| {
        for stream in &mut streams {
            scope.spawn(|| client(stream));
        }
    });
}

fn megabyte_request(acks: i16) -> Vec<u8> {
    let batch = Batch { values: vec![vec![7; 1_000_000]], ..Batch::default() };
    wire::produce_request(0, (TOPIC, 0), acks, &batch.encode())
}

#[track_caller]
fn send(stream: &mut TcpStream, bytes: &[u8]) {
    stream.write_all(bytes).expect("the connection stays open");
}

/// Reads a successful Produce response and returns its offset.
#[track_caller]
fn acknowledged(stream: &mut TcpStream, correlation: i32) -> i64 {
    let response = wire::answer(stream, correlation).expect("a Produce response");
    let (error, offset) = wire::produce_result(&response, TOPIC);
    assert_eq!(error, NONE, "the error code of Produce");
    offset
}

/// A new client appends at `end_offset`, and the broker has stayed within its memory.
#[track_caller]
fn assert_healthy(broker: &Broker, end_offset: i64) {
    let produced = Client::new(broker.port()).produce(TOPIC, 0, &Batch::default().encode());
    assert_eq!(produced, Some((NONE, end_offset)));
    let peak = broker.memory_bytes_most();
    assert!(peak < RSS_BYTES_MAX || target() == Target::Kafka, "peak RSS of {peak} bytes");
}

/// Waits until the broker has done all it can with what was sent: it uses next to no CPU time.
#[track_caller]
fn await_idle(broker: &Broker) {
    let ticks = || -> u64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", broker.pid())).expect("it runs");
        let fields = stat.rsplit_once(") ").expect("the program's name").1.split(' ');
        // utime and stime, in hundredths of a second.
        fields.skip(11).take(2).map(|field| field.parse::<u64>().expect("a number")).sum()
    };
    await_that("the broker is idle", || {
        let before = ticks();
        thread::sleep(Duration::from_millis(400));
        ticks() - before <= 1
    });
}

/// Only the leader answers DescribeQuorum on its controller listener without an error.
fn leads_quorum(node: &Broker) -> bool {
    const LOG: &[u8] = b"__cluster_metadata";
    let mut body = Bytes::default();
    body.i8(2).i8(LOG.len() as i8 + 1).raw(LOG).i8(2).i32(0).raw(&[0; 3]);
    let mut stream = wire::connect(node.controller_port()).expect("a controller listener");
    send(&mut stream, &wire::flexible_request(DESCRIBE_QUORUM, 0, 0, &body.0));
    let response = wire::answer(&mut stream, 0).expect("a response");
    let mut rest = Rest(&response[1..]);
    if rest.i16() != NONE {
        return false;
    }
    rest.take(1 + 1 + LOG.len() + 1 + 4);
    rest.i16() == NONE
}
