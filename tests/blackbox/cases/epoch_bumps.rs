//! librdkafka bumps its epoch for all partitions after OUT_OF_ORDER_SEQUENCE_NUMBER on one, and
//! then resends batches that may be stored. A change of leader must not cause that error.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;

use blackbox::connection::open_tcp;
use blackbox::{Cluster, Running, Target, WAIT_TIMEOUT, await_that, python, target, wire};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{ElectLeadersRequest, ErrorCode, ListOffsetsRequest};

#[test]
fn a_batch_that_reaches_a_new_leader_too_early_causes_no_duplicate_elsewhere() {
    check(1);
}

/// librdkafka's threads race when a partition moves, so a batch can overtake a refused one.
#[test]
fn a_batch_behind_one_that_the_old_leader_refused_causes_no_duplicate_elsewhere() {
    check(2);
}

/// Broker `refuser` gets a batch while it does not lead, and broker 1 the next one as the leader.
fn check(refuser: i32) {
    let mut cluster = Cluster::start(1, 2, &[]);
    let (client, port) = (cluster.client(), cluster.node(1).port());
    client.create_assigned_topic("moved", &[&[1, 2]], &[]);
    client.create_assigned_topic("other", &[&[1]], &[]);
    let (sender, requests) = mpsc::channel();
    let producer = Running::start(python("pipelined.py").arg(start_proxy(port, sender)));
    let held = [(); 3].map(|()| requests.recv_timeout(WAIT_TIMEOUT).expect("a batch"));
    drop(requests);
    let forward = |port, value: &[u8]| {
        let (request, _) = held.iter().find(|it| find(&it.0, value).is_some()).expect("its batch");
        exchange(&mut open_tcp(port).expect("a connection"), request).expect("a response")
    };

    move_leader(&mut cluster, [2, 1]);
    move_leader(&mut cluster, [3 - refuser, refuser]);
    let refused = forward(cluster.node(refuser).port(), b"held-refused");
    move_leader(&mut cluster, [1, 2]);
    let behind = forward(port, b"held-behind");
    // The response to the third is lost, as if its leader had stopped.
    forward(port, b"held-stored");
    let mut connection = &held[0].1;
    connection.write_all(&[refused, behind].concat()).expect("sending the responses");
    connection.shutdown(Shutdown::Write).expect("closing the connection");

    let log = producer.finish().ok().prints("ok").stderr;
    let is_kafka = target() == Target::Kafka;
    assert_eq!(log.contains("skipped sequence numbers"), is_kafka, "{log}");
    assert_eq!(client.read_values("moved", 0), ["first", "held-refused", "held-behind"]);
    let copies = if is_kafka { 2 } else { 1 };
    assert_eq!(client.read_values("other", 0)[1..], vec!["held-stored"; copies], "{log}");
}

/// Returns once both replicas have their new roles.
fn move_leader(cluster: &mut Cluster, replicas: [i32; 2]) {
    let (client, mut brokers) =
        (cluster.client(), replicas.map(|id| cluster.node(id).connection()));
    client.reassign("moved", 0, &replicas);
    let partitions = vec![ListOffsetsPartition { timestamp: -2, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "moved".into(), partitions, ..Default::default() }];
    let probe = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    await_that("the leader has moved", || {
        client.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
        let responses = brokers.each_mut().map(|it| it.call_at(5, &probe).expect("a response"));
        responses.map(|it| it.topics[0].partitions[0].error_code)
            == [ErrorCode::NONE, ErrorCode::NOT_LEADER_OR_FOLLOWER]
    });
}

/// A request's frame, and the connection that awaits its response.
type Held = (Vec<u8>, TcpStream);

/// Starts a proxy for `port`, and returns the proxy's address. Requests that contain `held-` go
/// to `held` instead, for as long as that has a receiver.
fn start_proxy(port: u16, held: Sender<Held>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket").to_string();
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let held = held.clone();
            thread::spawn(move || relay(connection, port, &held));
        }
    });
    address
}

fn relay(mut producer: TcpStream, port: u16, held: &Sender<Held>) -> io::Result<()> {
    let endpoint = |port: u16| [&b"127.0.0.1"[..], &i32::from(port).to_be_bytes()].concat();
    let (real, own) = (endpoint(port), endpoint(producer.local_addr()?.port()));
    let mut broker = open_tcp(port)?;
    loop {
        let request = read_frame(&mut producer)?;
        let is_held = find(&request, b"held-").is_some()
            && held.send((request.clone(), producer.try_clone()?)).is_ok();
        if !is_held {
            let mut response = exchange(&mut broker, &request)?;
            if let Some(at) = find(&response, &real) {
                response[at..at + own.len()].copy_from_slice(&own);
            }
            producer.write_all(&response)?;
        }
    }
}

fn exchange(broker: &mut TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
    broker.write_all(request)?;
    read_frame(broker)
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut body = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut body)?;
    Ok(wire::frame(&body))
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}
