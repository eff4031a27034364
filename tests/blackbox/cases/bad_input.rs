//! Malformed requests and misbehaving clients get Kafka's responses and do not affect others.

use std::io::{ErrorKind, Write};
use std::net::Shutdown;
use std::time::Duration;

use admin_client::requests;
use base::Uuid;
use blackbox::connection::{assert_closed, ping, produce_result};
use blackbox::wire::{Batch, Bytes, frame, request};
use blackbox::{Broker, Target, target};
use client::Client;
use flate2::Compression;
use flate2::write::GzEncoder;
use protocol::{ApiKey, ApiVersionsRequest, ErrorCode, FetchRequest, Message, MetadataRequest};

const PRODUCE: i16 = ApiKey::Produce.code();
const FETCH: i16 = ApiKey::Fetch.code();
const METADATA: i16 = ApiKey::Metadata.code();
const API_VERSIONS: i16 = ApiKey::ApiVersions.code();

/// Sends bytes on a new connection. If the broker closes it early, the next read shows that.
fn send(broker: &Broker, bytes: &[u8]) -> Client {
    let mut client = broker.connection();
    drop(client.send_bytes(bytes));
    client
}

fn assert_serves(broker: &Broker) {
    ping(&mut broker.connection()).expect("the broker still serves others");
}

#[test]
fn malformed_frames_close_the_connection() {
    let broker = Broker::shared();
    let produce = requests::produce("x", 0, 1, Vec::new()).to_bytes(8).expect("encoding");
    let check = |name: &str, bytes: &[u8]| {
        let mut client = send(broker, bytes);
        println!("{name}");
        assert_closed(&mut client);
        assert_serves(broker);
    };
    check("a length of -1", &(-1_i32).to_be_bytes());
    check("a length of 2 GB", &i32::MAX.to_be_bytes());
    check("one more than socket.request.max.bytes", &104_857_601_i32.to_be_bytes());
    check("an empty frame", &frame(&[]));
    check("a truncated header", &frame(&[0, 18, 0]));
    check("an unknown API", &request(999, 0, 1, &[]));
    check("a negative API", &request(-1, 0, 1, &[]));
    check("an unknown version", &request(METADATA, 99, 1, &[0, 0, 0, 0]));
    check("a negative version", &request(METADATA, -1, 1, &[0, 0, 0, 0]));
    check("an old version of Produce", &request(PRODUCE, 2, 1, &produce));
    check("an old version of Fetch", &request(FETCH, 3, 1, &[0; 40]));
    check("a truncated body", &request(METADATA, 1, 1, &[0, 0]));
    check("an array longer than the frame", &request(METADATA, 1, 1, &[0x7f, 0xff, 0xff, 0xff]));
    check("a string longer than the frame", &request(METADATA, 1, 1, &[0, 0, 0, 1, 0x7f, 0xff]));
    check("a client id longer than the frame", &frame(&[0, 18, 0, 0, 0, 0, 0, 1, 0x7f, 0xff]));
    check("an HTTP request", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    check("a TLS ClientHello", &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03]);
    ping(&mut send(broker, &[])).expect("an empty write is harmless");
    send(broker, &request(API_VERSIONS, 0, 1, &[])).read_frame().expect("a valid frame is served");
}

#[test]
fn unsupported_api_versions_request_gets_a_version_0_response() {
    let broker = Broker::shared();
    for version in [6, 99, i16::MAX] {
        let mut client = send(broker, &request(API_VERSIONS, version, 5, &[0]));
        let response = client.read_frame().expect("a response in version 0");
        // The correlation id, UNSUPPORTED_VERSION, and only ApiVersions itself with its range.
        let mut expected = Bytes::default();
        expected.i32(5).i16(35).i32(1).i16(API_VERSIONS).i16(0).i16(5);
        assert_eq!(response, expected.0);
        ping(&mut client).expect("the connection stays open");
    }
}

#[test]
fn partial_frame_does_not_block_other_connections() {
    let broker = Broker::shared();
    let connect = || {
        let mut client = broker.connection();
        let (sent, frame) = client.encode(0, &ApiVersionsRequest::default()).expect("encoding");
        (client, sent, frame)
    };
    let (mut client, sent, whole) = connect();
    let (half, rest) = whole.split_at(whole.len() / 2);
    client.send_bytes(half).expect("the connection is open");
    assert_serves(broker);
    client.send_bytes(rest).expect("the connection is still open");
    client.receive(sent).expect("the whole frame has a response");

    let mut client = send(broker, half);
    client.socket().shutdown(Shutdown::Write).expect("the connection is still open");
    assert_closed(&mut client);

    let (mut client, sent, whole) = connect();
    for byte in whole {
        client.send_bytes(&[byte]).expect("the connection is still open");
    }
    client.receive(sent).expect("a frame that arrives byte by byte has a response");
}

#[test]
fn size_prefix_alone_allocates_no_memory() {
    // Kafka allocates the declared size, and would run out of memory.
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[]);
    assert_serves(&broker);
    let before = broker.rss_bytes();
    // The default `socket.request.max.bytes`.
    let clients: Vec<Client> =
        (0..50).map(|_| send(&broker, &104_857_600_i32.to_be_bytes())).collect();
    assert_serves(&broker);
    let rss_growth = broker.rss_bytes().saturating_sub(before);
    assert!(rss_growth < 10 << 20, "{rss_growth} bytes for {} lengths", clients.len());
}

#[test]
fn concurrent_large_requests_use_bounded_memory() {
    const CLIENTS: usize = 30;
    const REQUEST_BYTES: usize = 20 << 20;
    // Kafka buffers all requests at once, and may run out of memory.
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[("corelane.cores", "1")]);
    assert_serves(&broker);
    let before = broker.peak_rss_bytes();
    // The API key is unknown, so the broker disconnects once it has read the frame.
    let bytes = request(999, 0, 1, &vec![0; REQUEST_BYTES]);
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| assert_closed(&mut send(&broker, &bytes)));
        }
    });
    let rss_growth = broker.peak_rss_bytes().saturating_sub(before);
    assert!(rss_growth < 250 << 20, "{rss_growth} bytes");
    assert_serves(&broker);
}

#[test]
fn incomplete_requests_are_disconnected_under_memory_pressure() {
    const CLIENTS: usize = 10;
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[("corelane.cores", "1")]);
    let before = broker.peak_rss_bytes();
    let whole = frame(&vec![0; 90 << 20]);
    let part = &whole[..60 << 20];
    let clients: Vec<Client> = std::thread::scope(|scope| {
        let sends: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| send(&broker, part))).collect();
        sends.into_iter().map(|sent| sent.join().expect("no panic")).collect()
    });
    // The sends can only have finished because the broker closed some connections.
    assert_serves(&broker);
    let rss_growth = broker.peak_rss_bytes().saturating_sub(before);
    assert!(rss_growth < 300 << 20, "{rss_growth} bytes for {} clients", clients.len());
    broker.await_log("does not send the rest");
}

#[test]
fn pipelined_responses_keep_request_order() {
    let broker = Broker::shared();
    let mut client = broker.connection();
    let metadata = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let encode = |index| match index % 3 {
        0 => client.encode(1, &metadata).map(|(sent, frame)| (sent.correlation_id(), frame)),
        _ => client
            .encode(0, &ApiVersionsRequest::default())
            .map(|(sent, frame)| (sent.correlation_id(), frame)),
    };
    let (ids, frames): (Vec<_>, Vec<_>) = (0..200).map(encode).map(Result::unwrap).unzip();
    client.send_bytes(&frames.concat()).expect("the connection is open");
    for id in ids {
        assert_eq!(client.read_frame().expect("a response")[..4], id.to_be_bytes());
    }
}

fn produce(client: &mut Client, topic: &str, acks: i16, records: &[u8]) -> (ErrorCode, i64) {
    let request = requests::produce(topic, 0, acks, records.to_vec());
    produce_result(&client.call_at(8, &request).expect("a response"))
}

/// A consumer's fetch of partition 0 that waits 100 ms for one byte.
fn fetch_request(topic: &str, offset: i64, max_bytes: i32) -> FetchRequest {
    FetchRequest { max_wait_ms: 100, min_bytes: 1, ..requests::fetch(topic, 0, offset, max_bytes) }
}

#[test]
fn invalid_batches_are_rejected_and_not_appended() {
    let broker = Broker::shared();
    broker.client().create_topic("bad-batches", 1, &[]);
    let mut client = broker.connection();
    let good = Batch::default();
    assert_eq!(produce(&mut client, "bad-batches", 1, &good.encode()), (ErrorCode::NONE, 0));
    let three = vec![b"a".to_vec(), b"b".to_vec(), b"c".to_vec()];
    let truncated = |batch: &Batch, bytes: usize| {
        let mut encoded = batch.encode();
        encoded.truncate(encoded.len() - bytes);
        encoded
    };
    let twice = [good.encode(), good.encode()].concat();
    const CORRUPT: &[ErrorCode] = &[ErrorCode::CORRUPT_MESSAGE];
    const INVALID: &[ErrorCode] = &[ErrorCode::INVALID_RECORD];
    // Kafka returns UNKNOWN_SERVER_ERROR for these, from an uncaught exception.
    const UNCAUGHT: &[ErrorCode] = &[ErrorCode::UNKNOWN_SERVER_ERROR, ErrorCode::INVALID_RECORD];
    let records_of = |attributes, bytes: &[u8]| {
        Batch { attributes, records: Some(bytes.to_vec()), ..good.clone() }.encode()
    };
    let with_count = |count| Batch { count: Some(count), ..good.clone() }.encode();
    let with_length = |length| Batch { length: Some(length), ..good.clone() }.encode();
    let too_low = Batch { values: three, count: Some(2), ..good.clone() };
    let too_far = Batch { last_offset_delta: Some(5), ..good.clone() };
    let too_large = Batch { values: vec![vec![0; 1_100_000]], ..good.clone() };
    let cases: Vec<(&str, Vec<u8>, &[ErrorCode])> = vec![
        ("a corrupt checksum", Batch { checksum_flip: 1, ..good.clone() }.encode(), CORRUPT),
        ("a count too high", with_count(5), INVALID),
        ("a count of 2 G", with_count(i32::MAX), INVALID),
        ("a negative count", with_count(-1), INVALID),
        ("a count of 0", with_count(0), INVALID),
        ("a count too low", too_low.encode(), INVALID),
        ("a last offset too far", too_far.encode(), INVALID),
        ("a length too long", with_length(1_000), INVALID),
        ("a length too short", with_length(20), CORRUPT),
        ("a negative length", with_length(-1), CORRUPT),
        ("a truncated batch", truncated(&good, 3), INVALID),
        ("magic 3", Batch { magic: 3, ..good.clone() }.encode(), CORRUPT),
        ("no batch", Vec::new(), INVALID),
        ("two batches", twice, INVALID),
        ("an unknown codec", Batch { attributes: 7, ..good.clone() }.encode(), UNCAUGHT),
        ("gzip that is garbage", records_of(1, &[7; 50]), UNCAUGHT),
        ("snappy that is garbage", records_of(2, &[7; 50]), UNCAUGHT),
        ("lz4 that is garbage", records_of(3, &[7; 50]), UNCAUGHT),
        ("zstd that is garbage", records_of(4, &[7; 50]), UNCAUGHT),
        ("records that are garbage", records_of(0, &[0xff; 50]), UNCAUGHT),
        ("a control batch", Batch { attributes: 1 << 5, ..good.clone() }.encode(), INVALID),
        ("too large", too_large.encode(), &[ErrorCode::MESSAGE_TOO_LARGE]),
    ];
    let mut differences = Vec::new();
    for (name, records, expected) in cases {
        client = broker.connection();
        let (code, offset) = produce(&mut client, "bad-batches", 1, &records);
        if !expected.contains(&code) || offset != -1 {
            differences.push(format!("{name}: {code} at {offset} instead of {expected:?} at -1"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    client = broker.connection();
    assert_eq!(produce(&mut client, "bad-batches", 1, &good.encode()), (ErrorCode::NONE, 1));
}

#[test]
fn produce_to_an_internal_topic_is_rejected() {
    let broker = Broker::shared();
    // A commit creates the offsets topic.
    broker.client().create_topic("internal-source", 1, &[]);
    broker.client().commit_offset("internal", "internal-source", 0, 0);
    let (mut client, records) = (broker.connection(), Batch::default().encode());
    for acks in [1, -1] {
        let result = produce(&mut client, "__consumer_offsets", acks, &records);
        assert_eq!(result, (ErrorCode::INVALID_TOPIC_EXCEPTION, -1));
    }
    assert_serves(broker);
}

#[test]
fn invalid_acks_are_rejected_and_errors_at_acks_0_disconnect() {
    let broker = Broker::shared();
    broker.client().create_topic("bad-acks", 1, &[]);
    let good = Batch::default().encode();
    let mut client = broker.connection();
    assert_eq!(produce(&mut client, "bad-acks", 5, &good), (ErrorCode::INVALID_REQUIRED_ACKS, -1));
    assert_eq!(produce(&mut client, "bad-acks", -1, &good), (ErrorCode::NONE, 0));
    // With `acks=0` there is no response to carry an error.
    let corrupt = Batch { checksum_flip: 1, ..Batch::default() }.encode();
    let without_acks = |records| {
        let mut client = broker.connection();
        client.send(8, &requests::produce("bad-acks", 0, 0, records)).expect("sending");
        client
    };
    assert_closed(&mut without_acks(corrupt));
    ping(&mut without_acks(good)).expect("a good batch without acks has no response");
}

#[test]
fn fetching_beyond_the_end_is_out_of_range() {
    let broker = Broker::shared();
    broker.client().create_topic("bad-offsets", 1, &[]);
    produce(&mut broker.connection(), "bad-offsets", 1, &Batch::default().encode());
    let fetch = |offset: i64| {
        let response =
            broker.connection().call_at(5, &fetch_request("bad-offsets", offset, 1 << 20));
        let data = response.expect("a response").responses.remove(0).partitions.remove(0);
        (data.error_code, data.high_watermark, data.last_stable_offset, data.log_start_offset)
    };
    assert_eq!(fetch(0), (ErrorCode::NONE, 1, 1, 0));
    assert_eq!(fetch(1), (ErrorCode::NONE, 1, 1, 0));
    for offset in [2, -5, i64::MAX] {
        assert_eq!(fetch(offset), (ErrorCode::OFFSET_OUT_OF_RANGE, -1, -1, -1), "{offset}");
    }
}

#[test]
fn unknown_topics_and_partitions_get_error_codes() {
    let broker = Broker::shared();
    broker.client().create_topic("bad-names", 1, &[]);
    let good = Batch::default().encode();
    let mut client = broker.connection();
    assert_eq!(
        produce(&mut client, "bad-nowhere", 1, &good),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1)
    );
    assert_eq!(
        produce(&mut client, "not/valid", 1, &good),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1)
    );
    let response = client.call_at(8, &requests::produce("bad-names", 99, 1, good));
    assert_eq!(
        produce_result(&response.expect("a response")),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1)
    );

    // Fetch version 13 identifies topics by id.
    let mut request = fetch_request("", 0, 1 << 20);
    request.topics[0].topic_id = Uuid([0x5a; 16]);
    let response = client.call_at(13, &request).expect("a response");
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn decompression_bomb_uses_bounded_memory() {
    /// Zeros, which compress about 1000:1.
    const VALUE_BYTES: usize = 800 << 20;
    let broker = Broker::start(&[]);
    broker.client().create_topic("bomb", 1, &[]);
    let before = broker.peak_rss_bytes();
    let mut records = GzEncoder::new(Vec::new(), Compression::best());
    let mut head = Bytes::default();
    let value_bytes = i32::try_from(VALUE_BYTES).expect("less than 2 GB");
    head.i8(0).varint(0).varint(0).varint(-1).varint(value_bytes);
    let mut length = Bytes::default();
    let all = head.0.len() + VALUE_BYTES + 1;
    length.varint(i32::try_from(all).expect("less than 2 GB")).raw(&head.0);
    records.write_all(&length.0).expect("compressing");
    let zeros = vec![0; 1 << 20];
    for _ in 0..VALUE_BYTES / zeros.len() {
        records.write_all(&zeros).expect("compressing");
    }
    let records = records.write_all(&[0]).and_then(|()| records.finish()).expect("compressing");
    let bomb = Batch { attributes: 1, records: Some(records), ..Batch::default() }.encode();
    let (code, _) = produce(&mut broker.connection(), "bomb", 1, &bomb);
    let allowed = [ErrorCode::NONE, ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::INVALID_RECORD];
    assert!(allowed.contains(&code), "{code}");
    if target() == Target::Corelane {
        // A timestamp lookup decompresses the batch too. Kafka runs out of memory here.
        let time = Batch::default().timestamp;
        let response = broker.connection().call_at(1, &requests::list_offsets("bomb", &[0], time));
        let found = response.expect("a response").topics.remove(0).partitions.remove(0);
        assert_eq!((found.error_code, found.timestamp, found.offset), (ErrorCode::NONE, time, 0));
        let rss_growth = broker.peak_rss_bytes().saturating_sub(before);
        assert!(rss_growth < 64 << 20, "{rss_growth} bytes for {} bytes", bomb.len());
    }
    assert_serves(&broker);
}

#[test]
fn client_that_never_reads_gets_backpressure() {
    /// More than the socket buffers and the broker's per-connection limit together.
    const BYTES_MAX: usize = 256 << 20;
    let broker = Broker::shared();
    broker.client().create_topic("never-read", 1, &[]);
    let value = vec![b'x'; 900_000];
    let batch = Batch { values: vec![value], ..Batch::default() };
    assert_eq!(
        produce(&mut broker.connection(), "never-read", 1, &batch.encode()).0,
        ErrorCode::NONE
    );
    let mut client = broker.connection();
    let (_, fetch) = client.encode(4, &fetch_request("never-read", 0, 10 << 20)).expect("encoding");
    // Large requests, which the broker would have to keep while it does not respond.
    let (_, metadata) = client.encode(1, &metadata_of_many(2_000)).expect("encoding");
    let filled = [fetch, metadata].concat();
    let before = broker.rss_bytes();
    client.socket().set_write_timeout(Some(Duration::from_secs(3))).expect("a valid timeout");
    let mut sent = 0;
    let blocked = loop {
        match client.stream().write(&filled) {
            Ok(count) => sent += count,
            Err(error) => break error.kind(),
        }
        assert!(sent < BYTES_MAX, "{sent} bytes were sent without backpressure");
    };
    let held = [ErrorKind::WouldBlock, ErrorKind::TimedOut];
    let closed = [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    assert!(held.contains(&blocked) || closed.contains(&blocked), "{blocked}");
    let rss_growth = broker.rss_bytes().saturating_sub(before);
    assert!(rss_growth < 256 << 20, "{rss_growth} bytes for a client that doesn't read");
    assert_serves(broker);
}

/// The topic names are invalid, so that no topic is created.
fn metadata_of_many(count: i32) -> MetadataRequest {
    let topics = (0..count).filter_map(|index| requests::metadata(&format!("no/{index}")).topics);
    MetadataRequest { topics: Some(topics.flatten().collect()), ..Default::default() }
}

#[test]
fn ten_thousand_idle_connections_cost_little() {
    const CONNECTIONS: usize = 10_000;
    const BYTES_PER_CONNECTION_MAX: u64 = 8 * 1024;
    blackbox::allow_open_files(CONNECTIONS + 1_000);
    let broker = Broker::start(&[]);
    assert_serves(&broker);
    let before = broker.rss_bytes();
    let mut clients = Vec::new();
    for index in 0..CONNECTIONS {
        let mut client = broker.connection();
        // The response proves that the broker has accepted the connection.
        ping(&mut client).unwrap_or_else(|error| panic!("connection {index}: {error}"));
        clients.push(client);
    }
    let rss_growth = broker.rss_bytes().saturating_sub(before);
    let limit = CONNECTIONS as u64 * BYTES_PER_CONNECTION_MAX;
    if target() == Target::Corelane {
        assert!(rss_growth <= limit, "{rss_growth} bytes instead of {limit}");
    }
    broker.client().create_topic("beside-idle", 1, &[]);
    for client in clients.iter_mut().step_by(97) {
        ping(client).expect("an idle connection is still served");
    }
    ping(&mut broker.connection()).expect("a new connection is served");
}
