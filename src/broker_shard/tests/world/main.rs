//! Client-visible behaviour of the data shards on the simulated driver, with a fake quorum.

mod cleaning;
mod client;
mod coordinators;
mod directories;
mod fake_quorum;
mod large_requests;
mod limits;
mod moves;
mod offloading;
mod quotas;
mod recreated;
mod replicas;
mod sessions;
mod share_fetch;
mod transactions;
mod turns;

use base::Duration;
use bytes::Bytes;
use client::World;
use protocol::{ErrorCode, FetchRequest, MetadataRequest, ProduceRequest};
use records::{BatchBuilder, Compression, NewRecord};
use sim_driver::{Crash, FaultPlan};

/// The retry limit of a test client.
const ATTEMPTS: usize = 100;

fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(base::Offset(0), Compression::None);
    for value in values {
        let value = Some(value.as_bytes());
        builder.append(&NewRecord { timestamp: 1_000, value, ..Default::default() });
    }
    builder.build().bytes().clone()
}

/// A compressed batch of two records, the first of which has `bytes` zeros.
fn compressed_batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(base::Offset(0), Compression::Zstd { level: 1 });
    for (value, timestamp) in [(&vec![0; bytes][..], 1_000), (b"small", 2_000)] {
        builder.append(&NewRecord { timestamp, value: Some(value), ..Default::default() });
    }
    builder.build().bytes().clone()
}

/// Random delays without connection resets, so every request gets a response.
fn slow(seed: u64) -> FaultPlan {
    let mut plan = FaultPlan::randomized(&mut base::Random::new(seed));
    plan.network.resets_per_million = 0;
    plan
}

/// Returns the base offset. Retries, because a shard may not have the topic's metadata yet.
fn append(world: &mut World, topic: &str, partition: i32, values: &[&str]) -> i64 {
    let request = client::produce(topic, partition, batch(values));
    for _ in 0..ATTEMPTS {
        let response = world.round_trip(9, &request);
        let partition = &response.responses[0].partition_responses[0];
        if partition.error_code == ErrorCode::NONE {
            return partition.base_offset;
        }
        assert!(partition.error_code.is_retriable(), "{response:?}");
        world.pause();
    }
    panic!("{topic}-{partition} never accepted a record");
}

fn fetched(world: &mut World, topic: &str, partition: i32, offset: i64) -> Vec<String> {
    let request = client::fetch(topic, partition, offset, 0);
    let response = world.round_trip(12, &request);
    client::values(&response.responses[0].partitions[0])
}

#[test]
fn records_are_fetched_from_every_shard() {
    for seed in 0..30 {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 3);
        for partition in 0..3 {
            assert_eq!(append(&mut world, "orders", partition, &["a", "b"]), 0);
            assert_eq!(append(&mut world, "orders", partition, &["c"]), 2);
        }
        for partition in 0..3 {
            assert_eq!(fetched(&mut world, "orders", partition, 0), ["a", "b", "c"]);
            assert_eq!(fetched(&mut world, "orders", partition, 2), ["c"]);
            let request = client::list_offsets("orders", partition, -1);
            let response = world.round_trip(6, &request);
            assert_eq!(response.topics[0].partitions[0].offset, 3);
        }
    }
}

#[test]
fn a_highly_compressed_batch_is_appended_and_searched() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    world.create_topic("orders", 1);
    let request = client::produce("orders", 0, compressed_batch(32 << 20));
    let response = world.round_trip(9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    for (timestamp, offset) in [(1_000, 0), (1_001, 1), (2_001, -1)] {
        let request = client::list_offsets("orders", 0, timestamp);
        let response = world.round_trip(6, &request);
        let found = &response.topics[0].partitions[0];
        assert_eq!((found.error_code, found.offset), (ErrorCode::NONE, offset));
    }
}

#[test]
fn metadata_auto_creates_a_topic_only_if_allowed() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    let request = MetadataRequest {
        topics: Some(vec![client::named("fresh")]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let response = world.round_trip(12, &request);
    assert_eq!(response.topics[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    world.pause();
    let response = world.round_trip(12, &request);
    assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
    assert_eq!(response.topics[0].partitions.len(), 1);
    assert_eq!(response.brokers.len(), 1);
    let request = MetadataRequest { allow_auto_topic_creation: false, ..request };
    let mut request = request;
    request.topics = Some(vec![client::named("other")]);
    let response = world.round_trip(12, &request);
    assert_eq!(response.topics[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    world.pause();
    assert_eq!(world.image().topic_id("other"), None);
}

#[test]
fn metadata_lists_a_repeated_topic_once() {
    let mut world = World::new(1, 1, FaultPlan::fault_free());
    world.create_topic("orders", 3);
    let mut topics = ["orders", "missing", "in valid", "ignored", "ignored"].map(client::named);
    topics[3].topic_id = world.image().topic_id("orders").expect("was created");
    topics[4].topic_id = base::Uuid([1; 16]);
    let topics = Some(topics.iter().cycle().take(5_000).cloned().collect());
    let response = world.round_trip(12, &MetadataRequest { topics, ..Default::default() });
    let codes: Vec<ErrorCode> = response.topics.iter().map(|topic| topic.error_code).collect();
    let expected = [
        ErrorCode::NONE,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::INVALID_TOPIC_EXCEPTION,
        ErrorCode::UNKNOWN_TOPIC_ID,
    ];
    assert_eq!(codes, expected);
}

#[test]
fn one_metadata_request_creates_topics_in_several_batches() {
    let mut world = World::new(1, 1, FaultPlan::fault_free());
    let topics = Some((0..120).map(|number| client::named(&format!("t{number}"))).collect());
    world.round_trip(12, &MetadataRequest { topics, ..Default::default() });
    world.pause();
    assert_eq!(world.image().topics().len(), 120);
}

#[test]
fn a_delayed_fetch_completes_on_append_or_at_max_wait() {
    let mut world = World::new(2, 2, FaultPlan::fault_free());
    world.create_topic("orders", 2);
    let before = world.now();
    let request = client::fetch("orders", 1, 0, 500);
    let response = world.round_trip(12, &request);
    assert!(client::values(&response.responses[0].partitions[0]).is_empty());
    let waited = world.now().since(before);
    assert!(waited >= Duration::from_millis(500), "{waited:?}");
    assert!(waited < Duration::from_millis(700), "{waited:?}");

    let waiting = world.send::<FetchRequest>(12, &client::fetch("orders", 1, 0, 60_000));
    let before = world.now();
    assert_eq!(append(&mut world, "orders", 1, &["news"]), 0);
    let response = world.finish::<FetchRequest>(12, waiting);
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["news"]);
    let waited = world.now().since(before);
    assert!(waited < Duration::from_secs(1), "{waited:?}");
}

/// A topic whose first two partitions belong to two shards, and a value that fills a batch.
fn two_owners(seed: u64) -> (World, String) {
    let mut world = World::new(seed, 2, FaultPlan::fault_free());
    world.create_topic("orders", 2);
    (world, "x".repeat(1_000))
}

#[test]
fn fetch_max_bytes_is_applied_in_request_order() {
    let (mut world, value) = two_owners(3);
    for partition in [0, 1] {
        for _ in 0..3 {
            append(&mut world, "orders", partition, &[&value]);
        }
    }
    let batch_bytes = batch(&[&value]).len();
    for (first, second) in [(0, 1), (1, 0)] {
        for (bytes_max, complete, expected_bytes) in [
            (6 * batch_bytes, 3, 3 * batch_bytes),
            // The last batch may be truncated, but never a partition's first.
            (5 * batch_bytes + 100, 2, 2 * batch_bytes + 100),
            (4 * batch_bytes, 1, batch_bytes),
            (4 * batch_bytes - 1, 0, 0),
            (3 * batch_bytes, 0, 0),
        ] {
            let request = client::fetch_all("orders", &[(first, 0), (second, 0)], 0);
            let max_bytes = i32::try_from(bytes_max).expect("small");
            let request = FetchRequest { max_bytes, ..request };
            let response = world.round_trip(12, &request);
            let partitions = &response.responses[0].partitions;
            assert_eq!(client::values(&partitions[0]).len(), 3, "{bytes_max}");
            assert_eq!(client::values(&partitions[1]).len(), complete, "{bytes_max}");
            assert_eq!(client::bytes(&partitions[1]), expected_bytes, "{bytes_max}");
        }
        // The first batch of a response is returned even if it exceeds the limit.
        let request = client::fetch_all("orders", &[(first, 0), (second, 0)], 0);
        let response = world.round_trip(12, &FetchRequest { max_bytes: 1, ..request });
        let partitions = &response.responses[0].partitions;
        let values = partitions.iter().map(|partition| client::values(partition).len());
        assert_eq!(values.collect::<Vec<_>>(), [1, 0]);
    }
}

#[test]
fn a_delayed_fetch_gets_one_update_at_min_bytes() {
    let (mut world, value) = two_owners(4);
    let min_bytes = i32::try_from(3 * batch(&[&value]).len()).expect("small");
    // One partition is on the connection's shard, and the other is remote.
    let socket = world.connect();
    for partition in [0, 1] {
        let request = client::fetch("orders", partition, 0, 60_000);
        let waiting = world.send_on(socket, 12, &FetchRequest { min_bytes, ..request });
        for _ in 0..3 {
            append(&mut world, "orders", partition, &[&value]);
        }
        let response = world.receive::<FetchRequest>(12, &waiting);
        assert_eq!(client::values(&response.responses[0].partitions[0]).len(), 3);
    }
    assert_eq!(
        (world.sent("Fetch"), world.sent("PartitionUpdates")),
        (2, 1),
        "one request, its reply and one update"
    );
}

#[test]
fn a_fetch_of_two_owners_waits_for_the_bytes_of_both() {
    for seed in 0..20 {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 2);
        let value = "x".repeat(1_000);
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["y"]);
        }
        let min_bytes = i32::try_from(4 * batch(&[&value]).len()).expect("small");
        let request = client::fetch_all("orders", &[(0, 0), (1, 0)], 60_000);
        let waiting = world.send::<FetchRequest>(12, &FetchRequest { min_bytes, ..request });
        let before = world.now();
        for partition in [0, 1, 1, 0] {
            append(&mut world, "orders", partition, &[&value]);
        }
        let response = world.finish::<FetchRequest>(12, waiting);
        let bytes = response.responses[0].partitions.iter().map(client::bytes).sum::<usize>();
        assert!(bytes >= min_bytes as usize, "seed {seed}: {bytes} of {min_bytes}");
        assert!(world.now().since(before) < Duration::from_secs(30), "seed {seed}");
    }
}

#[test]
fn an_expired_fetch_returns_records_below_min_bytes() {
    let (mut world, _) = two_owners(6);
    let request = client::fetch_all("orders", &[(0, 0), (1, 0)], 500);
    let waiting =
        world.send::<FetchRequest>(12, &FetchRequest { min_bytes: 10_000, ..request.clone() });
    append(&mut world, "orders", 1, &["late"]);
    let response = world.finish::<FetchRequest>(12, waiting);
    assert_eq!(client::values(&response.responses[0].partitions[1]), ["late"]);

    let request = client::fetch("orders", 0, 0, 500);
    let waiting = world.send::<FetchRequest>(12, &FetchRequest { min_bytes: 10_000, ..request });
    append(&mut world, "orders", 0, &["late"]);
    let response = world.finish::<FetchRequest>(12, waiting);
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["late"]);
}

#[test]
fn a_disconnect_cancels_the_delayed_fetch() {
    let (mut world, _) = two_owners(7);
    for partition in [0, 1] {
        let request = client::fetch("orders", partition, 0, 60_000);
        let waiting = world.send::<FetchRequest>(12, &request);
        world.pause();
        world.abandon(waiting);
        append(&mut world, "orders", partition, &["x"]);
    }
    assert_eq!((world.sent("CancelDelayedFetch"), world.sent("PartitionUpdates")), (1, 0));
}

#[test]
fn a_killed_process_loses_nothing_that_it_acknowledged() {
    for seed in 0..30 {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 2);
        for round in 0..5 {
            assert_eq!(append(&mut world, "orders", round % 2, &["x"]), i64::from(round / 2));
        }
        world.restart(Crash::Kill);
        assert_eq!(fetched(&mut world, "orders", 0, 0), ["x", "x", "x"], "seed {seed}");
        assert_eq!(fetched(&mut world, "orders", 1, 0), ["x", "x"], "seed {seed}");
        assert_eq!(append(&mut world, "orders", 0, &["y"]), 3);
    }
}

#[test]
fn clean_shutdown_writes_its_marker() {
    let mut world = World::new(3, 2, FaultPlan::fault_free());
    world.create_topic("orders", 2);
    // A log that is still being created would not be closed cleanly.
    for partition in [0, 1] {
        append(&mut world, "orders", partition, &["x"]);
    }
    world.stop();
    let files = world.files();
    assert!(files.iter().any(|file| file.ends_with(".kafka_cleanshutdown")), "{files:?}");
    world.start();
    assert_eq!(fetched(&mut world, "orders", 0, 0), ["x"]);
    // This shutdown has nothing to flush.
    world.stop();
}

#[test]
fn a_fetch_session_reports_the_diverging_epoch() {
    let mut world = World::new(8, 1, FaultPlan::fault_free());
    world.create_topic("orders", 1);
    // The fake quorum assigns the first leader epoch at a restart.
    world.stop();
    world.start();
    append(&mut world, "orders", 0, &["x", "y"]);
    let mut request = FetchRequest { session_epoch: 0, ..client::fetch("orders", 0, 2, 0) };
    request.session_id = world.round_trip(12, &request).session_id;
    request.session_epoch = 1;
    let found = world.round_trip(6, &client::list_offsets("orders", 0, -1));
    let wanted = &mut request.topics[0].partitions[0];
    wanted.last_fetched_epoch = found.topics[0].partitions[0].leader_epoch;
    wanted.fetch_offset = 3;
    let response = world.round_trip(12, &request);
    let diverging = &response.responses[0].partitions[0].diverging_epoch;
    assert_eq!(diverging.end_offset, 2);
}

#[test]
fn every_shard_serves_during_controlled_shutdown() {
    let mut world = World::new(3, 2, FaultPlan::fault_free());
    world.create_topic("orders", 2);
    world.stop();
    world.start_with_shutdown_delay(Duration::from_secs(10));
    for partition in [0, 1] {
        append(&mut world, "orders", partition, &["x"]);
    }
    let connections = [world.connect(), world.connect()];
    world.request_stop();
    for (partition, connection) in [0, 1].into_iter().zip(connections) {
        let request = client::produce("orders", partition, batch(&["late"]));
        let in_flight = world.send_on(connection, 9, &request);
        let response = world.finish::<ProduceRequest>(9, in_flight);
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (ErrorCode::NONE, 1));
    }
    world.stop();
    let files = world.files();
    assert!(files.iter().any(|file| file.ends_with(".kafka_cleanshutdown")), "{files:?}");
}

#[test]
fn shutdown_during_startup_preserves_the_checkpoints() {
    for seed in 0..10 {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 2);
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["x"; 20]);
            world.delete_records("orders", partition, 15);
        }
        world.stop();
        // The directories are scanned, but one shard has no metadata.
        world.start_publishing_to(1);
        for _ in 0..ATTEMPTS {
            world.pause();
        }
        world.stop();
        let files = world.files();
        assert!(!files.iter().any(|file| file.ends_with(".kafka_cleanshutdown")), "{files:?}");
        world.start();
        for partition in [0, 1] {
            let request = client::list_offsets("orders", partition, -2);
            let response = world.round_trip(6, &request);
            assert_eq!(response.topics[0].partitions[0].offset, 15, "seed {seed}");
        }
    }
}

#[test]
fn reading_an_invalid_batch_returns_corrupt_message() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    world.create_topic("orders", 1);
    append(&mut world, "orders", 0, &["a"]);
    world.round_trip(9, &client::produce("orders", 0, compressed_batch(10)));
    world.stop();
    world.start();
    assert_eq!(fetched(&mut world, "orders", 0, 0).len(), 3);
    // The magic of the second batch.
    world.corrupt("orders-0/00000000000000000000.log", batch(&["a"]).len() + 16);
    let response = world.round_trip(12, &client::fetch("orders", 0, 2, 0));
    let data = &response.responses[0].partitions[0];
    let offsets = (data.high_watermark, data.last_stable_offset, data.log_start_offset);
    assert_eq!((data.error_code, offsets), (ErrorCode::CORRUPT_MESSAGE, (-1, -1, -1)));
    let request = client::list_offsets("orders", 0, 2_000);
    let response = world.round_trip(6, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::CORRUPT_MESSAGE);
    let response = world.round_trip(12, &client::fetch("orders", 0, 4, 0));
    let data = &response.responses[0].partitions[0];
    let offsets = (data.high_watermark, data.last_stable_offset, data.log_start_offset);
    assert_eq!((data.error_code, offsets), (ErrorCode::OFFSET_OUT_OF_RANGE, (-1, -1, -1)));
}

#[test]
fn a_node_without_metadata_changes_no_file() {
    let mut world = World::new(1, 2, FaultPlan::fault_free());
    world.create_topic("orders", 1);
    append(&mut world, "orders", 0, &["x"; 20]);
    world.stop();
    let before = world.contents();
    world.start_publishing_to(0);
    for _ in 0..ATTEMPTS {
        world.pause();
    }
    world.stop();
    assert_eq!(world.contents(), before);
    assert!(before.keys().any(|file| file.ends_with(".kafka_cleanshutdown")), "{before:?}");
}
