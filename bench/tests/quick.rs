//! Tests of the load generator against the minimal server.
#![allow(clippy::disallowed_methods, reason = "a test listens, and runs a server on a thread")]

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use admin_client::{ClientAdmin, SessionAdmin};
use bench::{
    BatchShape, Client, Fetch, FetchFrom, FetchShape, Load, OffsetUnit, Pace, Plan, Produce, bare,
};
use client::requests::produce;
use client::{ClientSettings, Session};
use records::{BatchBuilder, Codec, NewRecord, offsets};

const SMALL: BatchShape = BatchShape { batch_bytes: 0, record_bytes: 100, keyed: false, acks: 1 };

/// Runs the minimal server on a thread until the process exits.
fn bare_program() -> (SocketAddr, tempfile::TempDir) {
    let directory = tempfile::TempDir::with_prefix("bench-").expect("a directory");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("a local address");
    let path = directory.path().to_path_buf();
    thread::spawn(move || bare::serve_on(&listener, &path, &[]));
    (address, directory)
}

fn plan(connections: usize, depth: usize, pace: Pace, milliseconds: u64) -> Plan {
    let duration = Duration::from_millis(milliseconds);
    Plan { connections, depth, pace, duration, requests_max: u64::MAX }
}

fn batch_of(value: &[u8], codec: Codec) -> Vec<u8> {
    let mut batch = BatchBuilder::new(base::Offset(0), codec.into());
    batch.append(&NewRecord { value: Some(value), ..Default::default() });
    batch.build().bytes().to_vec()
}

/// Sends the batches back to back, and returns whether all were acknowledged.
fn accepts(address: SocketAddr, batches: &[(i32, &[u8])]) -> bool {
    let mut client = Client::connect(address).expect("connects");
    let requests = batches.iter().map(|(index, batch)| produce("", *index, -1, batch.to_vec()));
    let in_flight = Vec::from_iter(requests.map(|it| client.send(13, &it).expect("sends")));
    in_flight.into_iter().all(|it| client.receive(it).is_ok())
}

/// For a run that ends by its count.
const LONG_MS: u64 = 600_000;

#[test]
fn a_response_waits_until_every_replica_has_the_records() {
    let listeners = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
    let addresses = listeners.each_ref().map(|it| it.local_addr().unwrap());
    let mut starts = listeners.into_iter().zip(addresses).map(|(listener, own)| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let peers = Vec::from_iter(addresses.iter().filter(|it| **it != own).map(|it| it.port()));
        thread::spawn(move || bare::serve_on(&listener, &path, &peers));
        directory
    });
    let mut directories = Vec::from_iter(starts.by_ref().take(2));

    // In all, more than the socket to the absent follower holds.
    let batch = batch_of(&vec![7; 1 << 20], Codec::None);
    let request = produce("", 0, -1, batch.clone());
    let mut client =
        Client::open_transport(&addresses[0].to_string(), &Default::default()).unwrap();
    let in_flight = [(); 16].map(|()| client.send(13, &request).unwrap());
    client.socket().set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    assert!(client.socket().peek(&mut [0]).is_err(), "a response came before the third replica");

    directories.extend(starts);
    client.socket().set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    in_flight.into_iter().for_each(|it| drop(client.receive(it).unwrap()));
    for directory in &directories {
        let log = std::fs::read(directory.path().join("produced-0.log")).unwrap();
        assert!(log.starts_with(&batch.repeat(16)), "a replica lacks a batch");
    }
    let metadata = client.metadata("any").unwrap();
    assert_eq!(metadata.topics[0].partitions[0].isr_nodes, [1, 2, 3]);
}

#[test]
fn each_partition_has_its_own_file_until_a_topic_is_deleted() {
    let (address, directory) = bare_program();
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("two", 2, &[]).unwrap();
    let read = |index| std::fs::read(directory.path().join(format!("produced-{index}.log")));
    let [first, second, third] = [b"1", b"2", b"3"].map(|value| batch_of(value, Codec::None));
    assert!(accepts(address, &[(1, &first), (0, &second), (1, &third)]));
    assert!(read(0).unwrap().starts_with(&[&second[..], &[0; 100]].concat()));
    assert!(read(1).unwrap().starts_with(&[&first[..], &third, &[0; 100]].concat()));
    assert!(!accepts(address, &[(2, &first)]));

    let mut session = Session::new(vec![address.to_string()], ClientSettings::default());
    session.delete_topic(&topic.name).unwrap();
    assert!(accepts(address, &[(1, &second)]));
    assert!(read(0).unwrap().is_empty());
    assert!(read(1).unwrap().starts_with(&[&second[..], &[0; 100]].concat()));
}

#[test]
fn a_leader_decompresses_each_batch() {
    let (address, _directory) = bare_program();
    for codec in [Codec::Lz4, Codec::Zstd] {
        let mut batch = batch_of(&[7; 1_000], codec);
        assert!(accepts(address, &[(0, &batch), (0, &batch)]), "{codec}");
        // The CRC is right, so only the decoder can notice the damage.
        batch[records::HEADER_BYTES] ^= 1;
        let (header, checked) = batch.split_at_mut(offsets::ATTRIBUTES);
        *header.last_chunk_mut().unwrap() = records::crc_of(checked).to_be_bytes();
        assert!(!accepts(address, &[(0, &batch)]), "{codec}");
    }
}

#[test]
fn a_paced_load_follows_its_schedule_and_times_every_response() {
    let (address, _directory) = bare_program();
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("paced", 3, &[]).unwrap();
    let shape = BatchShape { batch_bytes: 16 << 10, record_bytes: 1_000, ..SMALL };
    let work = Produce::new(&client, &topic, &shape, 3).expect("frames");
    let payload = work.payload_bytes() as u64;
    let mut load = Load::connect(address, 3, work).expect("connects");
    for _ in 0..2 {
        let outcome = load.run(plan(3, 5, Pace::Rate(500.0), 400)).unwrap();
        assert_eq!((outcome.requests, outcome.unsent), (200, 0));
        assert_eq!(outcome.bytes, 200 * payload);
        assert_eq!(outcome.records, 200 * 16);
        assert_eq!(outcome.latencies.count(), 200);
        assert!(outcome.elapsed >= Duration::from_millis(398), "{:?}", outcome.elapsed);
    }
}

#[test]
fn a_saturating_load_keeps_to_its_limits() {
    let (address, _directory) = bare_program();
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("saturated", 6, &[]).unwrap();
    let shape = BatchShape { keyed: true, ..SMALL };
    let work = Produce::new(&client, &topic, &shape, 50).expect("frames");
    let mut load = Load::connect(address, 50, work).expect("connects");
    let outcome = load.run(plan(50, 1, Pace::Saturate, 300)).unwrap();
    // At least one request per connection.
    assert!(outcome.requests >= 50, "{outcome:?}");
    assert_eq!(outcome.records, outcome.requests * 6);
    let mut limited = plan(50, 4, Pace::Saturate, LONG_MS);
    limited.requests_max = 1_234;
    assert_eq!(load.run(limited).unwrap().requests, 1_234);
}

#[test]
fn acks_0_awaits_no_response() {
    let (address, _directory) = bare_program();
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("unanswered", 1, &[]).unwrap();
    let shape = BatchShape { acks: 0, ..SMALL };
    let work = Produce::new(&client, &topic, &shape, 2).expect("frames");
    let mut load = Load::connect(address, 2, work).expect("connects");
    let mut limited = plan(2, 5, Pace::Saturate, LONG_MS);
    limited.requests_max = 1_000;
    let outcome = load.run(limited).unwrap();
    assert_eq!(outcome.requests, 1_000);
    assert_eq!(outcome.latencies.count(), 0);
    assert_eq!(load.run(plan(2, 5, Pace::Rate(1_000.0), 100)).unwrap().requests, 100);
}

#[test]
fn a_looping_fetch_wraps_at_the_log_end() {
    let (address, _directory) = bare_program();
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("fetched", 1, &[]).unwrap();
    let shape = FetchShape {
        bytes_max: 1 << 20,
        wait_max: Duration::from_millis(500),
        from: FetchFrom::StartLooping,
        unit: OffsetUnit::Bytes,
    };
    let work = Fetch::new(&mut client, &topic, shape, 2).expect("offsets");
    let mut load = Load::connect(address, 2, work).expect("connects");
    let mut limited = plan(2, 1, Pace::Saturate, LONG_MS);
    limited.requests_max = 600;
    let outcome = load.run(limited).unwrap();
    assert_eq!((outcome.requests, outcome.bytes), (600, 600 << 20));
}

#[test]
fn latency_includes_queueing_behind_a_slow_server() {
    use std::io::{Read, Write};
    // The proxy delays each response by 20 ms, so it serves 50 of the 100 requests per second.
    let (address, _directory) = bare_program();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let slow = listener.local_addr().expect("a local address");
    thread::spawn(move || {
        let (mut client, _) = listener.accept().expect("the load connects");
        let mut server = std::net::TcpStream::connect(address).expect("connects");
        let mut length = [0; 4];
        while client.read_exact(&mut length).is_ok() {
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            client.read_exact(&mut frame).expect("a whole frame");
            server.write_all(&[&length[..], &frame].concat()).expect("passes on");
            server.read_exact(&mut length).expect("a response");
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            server.read_exact(&mut frame).expect("a response");
            thread::sleep(Duration::from_millis(20));
            client.write_all(&[&length[..], &frame].concat()).expect("passes back");
        }
    });
    let mut client = Client::connect(address).expect("connects");
    let topic = client.create_topic("slow", 1, &[]).unwrap();
    let work = Produce::new(&client, &topic, &SMALL, 1).expect("frames");
    let mut load = Load::connect(slow, 1, work).expect("connects");
    let outcome = load.run(plan(1, 1, Pace::Rate(100.0), 500)).unwrap();
    assert_eq!(outcome.requests, 50);
    // The last request was scheduled at 490 ms and completed after at least a second.
    assert!(outcome.latencies.percentile_ms(100.0) > 500.0);
    assert!(outcome.latencies.percentile_ms(50.0) > 200.0);
}
