//! Overload is backpressure: no deadlock, no dropped record, no false error, bounded memory.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::thread;
use std::time::Duration;

use blackbox::connection::{self, ping, pipeline, produce_result};
use blackbox::wire::Batch;
use blackbox::{Broker, Cluster, NodeClient, Target, await_that, target};
use client::requests::{self, LATEST, new_topic};
use client::{Client, ConfigResource, InFlight};
use protocol::fetch_request::FetchPartition;
use protocol::{ErrorCode, Message, MetadataRequest, ProduceRequest};

const TOPIC: &str = "flow";
const STAYS_OPEN: &str = "the connection stays open";
const RSS_BYTES_MAX: u64 = 512_000_000;

/// The follower's fetch, which completes the parked requests, must not queue behind them.
#[test]
fn parked_acks_all_requests_do_not_block_replication() {
    const CONNECTIONS: usize = 1_500;
    const DEPTH: i32 = 5;
    // The paused follower stays in the ISR, however slow the machine is.
    let session = ("broker.session.timeout.ms", "60000");
    let pipelining = ("corelane.nonidempotent.max.in.flight", "5");
    let mut cluster = Cluster::start(1, 3, &[two_shards(), session, pipelining]);
    let partitions = create_led_by(cluster.node(1), 1, 3);
    let mut clients = connect_many(cluster.node(1), CONNECTIONS);
    cluster.node(3).signal("STOP");
    let batch = Batch::default().encode();
    let mut in_flight = Vec::new();
    for (index, client) in clients.iter_mut().enumerate() {
        // Connections alternate between shards: each shard gets requests for each partition.
        let partition = partitions[index / 2 % partitions.len()];
        let request = |_| requests::produce(TOPIC, partition, -1, batch.clone());
        in_flight.push(pipeline(client, 8, (0..DEPTH).map(request)).expect(STAYS_OPEN));
    }
    await_idle(cluster.node(1));
    cluster.node(3).signal("CONT");
    for (client, sent) in clients.iter_mut().zip(in_flight) {
        let offsets: Vec<i64> = sent.into_iter().map(|sent| acknowledged(client, sent)).collect();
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
    for (index, client) in admins.iter_mut().enumerate() {
        let mut request = requests::create_topic(new_topic(&format!("new-{index}"), 1, 1, &[]));
        request.timeout_ms = 300_000;
        client.send(4, &request).expect(STAYS_OPEN);
    }
    await_idle(broker);
    let produce =
        || NodeClient::new(broker.port()).produce(TOPIC, partition, &Batch::default().encode());
    assert_eq!(produce(), Some((ErrorCode::NONE, 0)));
    admins[0].socket().set_nonblocking(true).expect("a socket option");
    let pending = admins[0].socket().peek(&mut [0]).map_err(|error| error.kind());
    assert_eq!(pending, Err(ErrorKind::WouldBlock), "Produce waited for admin requests to end");
    drop(admins);
    assert_eq!(produce(), Some((ErrorCode::NONE, 1)));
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
    in_parallel(connect_many(&broker, 100), |client| {
        for sent in pipeline(client, 8, vec![request.clone(); 3]).expect(STAYS_OPEN) {
            if acks != 0 {
                acknowledged(client, sent);
            }
        }
        // Once this is acknowledged, the requests before it have been handled.
        let last = requests::produce(TOPIC, 0, -1, Batch::default().encode());
        let sent = client.send(8, &last).expect(STAYS_OPEN);
        acknowledged(client, sent);
    });
    assert_healthy(&broker, 100 * 4);
}

/// Together the requests are larger than the memory for requests, and each takes ten seconds.
#[test]
fn slow_senders_of_large_requests_stay_connected() {
    let (broker, request) = (single_broker(), megabyte_request(1));
    in_parallel(connect_many(&broker, 400), |client| {
        let (sent, frame) = client.encode(8, &request).expect("a valid request");
        for piece in frame.chunks(20_000) {
            client.send_bytes(piece).expect(STAYS_OPEN);
            thread::sleep(Duration::from_millis(200));
        }
        acknowledged(client, sent);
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
    let mut request = requests::describe_configs(ConfigResource::Broker(1), None);
    request.resources = vec![request.resources.remove(0); 10_000];
    let mut client = broker.connection();
    client.send(1, &request).expect(STAYS_OPEN);
    assert_healthy(&broker, 0);
    // The response may exceed the client's limit.
    let stream = client.stream();
    let mut size = [0; 4];
    match stream.read_exact(&mut size).map_err(|error| error.kind()) {
        Ok(()) => {
            let size = u64::from(u32::from_be_bytes(size));
            assert_eq!(io::copy(&mut stream.take(size), &mut io::sink()).ok(), Some(size));
        }
        Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {}
        Err(other) => panic!("neither a response nor a disconnect: {other}"),
    }
    assert_healthy(&broker, 1);
}

/// 300 clients each request 11 MB of metadata and read none of it.
#[test]
fn unread_responses_take_bounded_memory() {
    let broker = single_broker();
    let mut client = NodeClient::new(broker.port());
    for index in 0..100 {
        assert_eq!(client.create_topic(&format!("{index:0>240}"), 1, &[]), Some(ErrorCode::NONE));
    }
    let requests = vec![MetadataRequest { topics: None, ..Default::default() }; 400];
    let mut clients = connect_many(&broker, 300);
    for client in &mut clients {
        pipeline(client, 1, requests.clone()).expect(STAYS_OPEN);
    }
    await_idle(&broker);
    assert_healthy(&broker, 0);
    drop(clients);
    // A client that does read gets every response.
    let mut client = broker.connection();
    for sent in pipeline(&mut client, 1, requests).expect(STAYS_OPEN) {
        let response = client.receive(sent).expect("a response");
        assert!(response.encoded_size(1).is_ok_and(|bytes| bytes > 100 * 240));
    }
    assert_healthy(&broker, 1);
}

/// Together, their responses from the logs' caches would take twice the memory budget.
#[test]
fn paused_consumers_of_small_batches_are_not_closed_for_others() {
    const PARTITIONS: i32 = 200;
    let broker = single_broker();
    let mut client = NodeClient::new(broker.port());
    assert_eq!(client.create_topic("wide", PARTITIONS, &[]), Some(ErrorCode::NONE));
    let mut request = requests::fetch("wide", 0, 0, i32::MAX);
    let first = request.topics[0].partitions[0].clone();
    let partition = |partition| FetchPartition { partition, ..first.clone() };
    request.topics[0].partitions = (0..PARTITIONS).map(partition).collect();
    let batch = Batch { values: vec![vec![0; 3_500]], ..Batch::default() }.encode();
    for index in (0..8 * PARTITIONS).map(|it| it % PARTITIONS) {
        client
            .retry("a write", |it| it.produce("wide", index, &batch).filter(|it| !it.0.is_error()));
    }
    let mut consumers = connect_many(&broker, 100);
    let sent =
        Vec::from_iter(consumers.iter_mut().map(|it| it.send(4, &request).expect(STAYS_OPEN)));
    await_idle(&broker);
    broker.connection().call_at(4, &request).expect("another consumer is served");
    for (consumer, sent) in consumers.iter_mut().zip(sent) {
        let response = consumer.receive(sent).expect(STAYS_OPEN);
        assert!(
            response.responses[0].partitions[0].records.as_ref().is_some_and(|it| !it.is_empty())
        );
    }
}

#[test]
fn a_request_sees_earlier_writes_of_its_connection() {
    let broker = single_broker();
    let (batch, mut end) = (Batch::default().encode(), 0);
    let latest = requests::list_offsets(TOPIC, &[0], LATEST);
    // Some connections are on the partition's shard, and some are not.
    for client in &mut connect_many(&broker, 4) {
        for acks in [-1, 1, 0] {
            let produce = requests::produce(TOPIC, 0, acks, batch.clone());
            let (mut in_flight, mut frames) = (Vec::new(), Vec::new());
            for _ in 0..5 {
                let (write, first) = client.encode(8, &produce).expect("a valid request");
                let (read, second) = client.encode(1, &latest).expect("a valid request");
                in_flight.push((write, read));
                frames.extend([first, second]);
            }
            client.send_bytes(&frames.concat()).expect(STAYS_OPEN);
            for (write, read) in in_flight {
                if acks != 0 {
                    assert_eq!(acknowledged(client, write), end);
                }
                end += 1;
                let response = client.receive(read).expect("a response");
                let listed = &response.topics[0].partitions[0];
                assert_eq!(
                    (listed.error_code, listed.offset),
                    (ErrorCode::NONE, end),
                    "acks={acks}"
                );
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
    broker.client().create_topic(TOPIC, 1, &[]);
    broker
}

/// Creates the topic on three brokers. Returns the partitions that `broker`, node `id`, leads.
fn create_led_by(broker: &Broker, id: i32, replication_factor: i16) -> Vec<i32> {
    broker.client().create_replicated_topic(TOPIC, 6, replication_factor, &[]);
    let led = (0..).zip(broker.client().partitions(TOPIC)).filter(|(_, it)| it.leader == id);
    led.map(|(index, _)| index).collect()
}

/// Each connection is served once before the next opens, so the listen backlog never overflows.
fn connect_many(broker: &Broker, count: usize) -> Vec<Client> {
    blackbox::allow_open_files(2 * count);
    let connect = |_| {
        let mut client = broker.connection();
        ping(&mut client).expect("a response");
        client
    };
    (0..count).map(connect).collect()
}

fn in_parallel(mut clients: Vec<Client>, run: impl Fn(&mut Client) + Sync) {
    thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| run(client));
        }
    });
}

fn megabyte_request(acks: i16) -> ProduceRequest {
    let batch = Batch { values: vec![vec![7; 1_000_000]], ..Batch::default() };
    requests::produce(TOPIC, 0, acks, batch.encode())
}

/// Reads a successful Produce response and returns its offset.
#[track_caller]
fn acknowledged(client: &mut Client, sent: InFlight<ProduceRequest>) -> i64 {
    let (error, offset) = produce_result(&client.receive(sent).expect("a Produce response"));
    assert_eq!(error, ErrorCode::NONE, "the error code of Produce");
    offset
}

/// A new client appends at `end_offset`, and the broker has stayed within its memory.
#[track_caller]
fn assert_healthy(broker: &Broker, end_offset: i64) {
    let produced = NodeClient::new(broker.port()).produce(TOPIC, 0, &Batch::default().encode());
    assert_eq!(produced, Some((ErrorCode::NONE, end_offset)));
    let peak = broker.peak_rss_bytes();
    assert!(peak < RSS_BYTES_MAX || target() == Target::Kafka, "peak RSS of {peak} bytes");
}

/// Waits until the broker uses almost no CPU time, and so has processed all the requests it can.
#[track_caller]
fn await_idle(broker: &Broker) {
    let ticks = || -> u64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", broker.pid())).expect("reading");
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

/// Only the leader's controller listener responds to DescribeQuorum without an error.
fn leads_quorum(node: &Broker) -> bool {
    let mut client = connection::open(node.controller_port()).expect("a controller listener");
    let response = client.call_at(0, &requests::describe_quorum()).expect("a response");
    response.error_code == ErrorCode::NONE
        && response.topics[0].partitions[0].error_code == ErrorCode::NONE
}
