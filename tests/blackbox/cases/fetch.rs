//! The `max_bytes`, `min_bytes` and `max_wait_ms` of Fetch requests.

use std::time::{Duration, Instant};

use blackbox::Broker;
use blackbox::wire::Batch;
use client::{Client, InFlight, requests};
use protocol::{FetchRequest, Records};

/// Long enough to distinguish completion from expiry.
const WAIT_MS: i32 = 20_000;

fn produce(client: &mut Client, topic: &str, partition: i32, batch: &[u8]) {
    let request = requests::produce(topic, partition, 1, batch.to_vec());
    client.call_at(8, &request).expect("a response");
}

/// A request for two partitions from their start.
struct Fetch<'a> {
    topic: &'a str,
    partitions: [i32; 2],
    wait_ms: i32,
    bytes_min: usize,
    bytes_max: usize,
}

impl Fetch<'_> {
    fn send(&self, client: &mut Client) -> InFlight<FetchRequest> {
        let size = |bytes: usize| i32::try_from(bytes).expect("a small size");
        let [mut request, mut second] =
            self.partitions.map(|it| requests::fetch(self.topic, it, 0, 1 << 20));
        request.topics[0].partitions.append(&mut second.topics[0].partitions);
        request.max_wait_ms = self.wait_ms;
        (request.min_bytes, request.max_bytes) = (size(self.bytes_min), size(self.bytes_max));
        client.send(4, &request).expect("the connection is open")
    }

    /// The size of each partition's records in the response.
    fn receive(&self, client: &mut Client, sent: InFlight<FetchRequest>) -> [usize; 2] {
        let response = client.receive(sent).expect("a response");
        [0, 1].map(|position| {
            let partition = &response.responses[0].partitions[position];
            assert_eq!(partition.partition_index, self.partitions[position]);
            partition.records.as_ref().map_or(0, Records::len)
        })
    }

    fn call(&self, client: &mut Client) -> [usize; 2] {
        let sent = self.send(client);
        self.receive(client, sent)
    }
}

#[test]
fn a_follower_accepts_a_response_as_large_as_its_settings_allow() {
    let limits = ["fetch.max.bytes", "replica.fetch.max.bytes", "replica.fetch.response.max.bytes"];
    let mut cluster = blackbox::Cluster::start(1, 2, &limits.map(|key| (key, "200000000")));
    let client = cluster.client();
    client.await_brokers(2);
    client.create_assigned_topic("t", &[&[1, 2]], &[]);
    cluster.node(2).stop();
    let value = vec![b'x'; 1_000_000];
    (0..140).for_each(|_| _ = client.produce("t", 0, &[&value]));
    cluster.node(2).start_and_wait();
    client.await_partitions("t", |partition| partition.isr.len() == 2);
}

#[test]
fn max_bytes_is_allocated_in_request_order() {
    let broker = Broker::shared();
    let mut client = broker.connection();
    // The small batches are served from memory, and the large ones from the segment file.
    for (kind, value_bytes) in [1_000, 20_000].into_iter().enumerate() {
        let topic = format!("fetch-bytes-{kind}");
        broker.client().create_topic(&topic, 2, &[]);
        let batch = Batch { values: vec![vec![7; value_bytes]], ..Batch::default() }.encode();
        for partition in [0, 1] {
            for _ in 0..3 {
                produce(&mut client, &topic, partition, &batch);
            }
        }
        let size = batch.len();
        for partitions in [[0, 1], [1, 0]] {
            for (bytes_max, first, second) in [
                (6 * size, 3, 3),
                (5 * size + 100, 3, 2),
                (4 * size, 3, 1),
                (4 * size - 1, 3, 0),
                (3 * size, 3, 0),
                (2 * size, 2, 0),
                (1, 1, 0),
            ] {
                let topic = topic.as_str();
                let fetch = Fetch { topic, partitions, wait_ms: 0, bytes_min: 0, bytes_max };
                let found = fetch.call(&mut client);
                let batches = found.map(|bytes| bytes / size);
                assert_eq!(batches, [first, second], "{bytes_max} of {size}: {found:?}");
                assert!(found.iter().sum::<usize>() <= bytes_max.max(size), "{found:?}");
            }
        }
    }
}

#[test]
fn min_bytes_counts_all_partitions() {
    let broker = Broker::shared();
    let topic = "fetch-waits";
    broker.client().create_topic(topic, 2, &[]);
    let batch = Batch { values: vec![vec![7; 1_000]], ..Batch::default() }.encode();
    let (mut consumer, mut producer) = (broker.connection(), broker.connection());
    let bytes_min = 4 * batch.len();
    let fetch =
        Fetch { topic, partitions: [0, 1], wait_ms: WAIT_MS, bytes_min, bytes_max: 1 << 20 };
    let started = Instant::now();
    let sent = fetch.send(&mut consumer);
    for partition in [0, 1, 1, 0] {
        produce(&mut producer, topic, partition, &batch);
    }
    let found = fetch.receive(&mut consumer, sent);
    assert_eq!(found, [2 * batch.len(); 2]);
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
}

#[test]
fn expired_fetch_returns_records_appended_while_it_waited() {
    let broker = Broker::shared();
    let topic = "fetch-ends";
    broker.client().create_topic(topic, 2, &[]);
    let batch = Batch::default().encode();
    let (mut consumer, mut producer) = (broker.connection(), broker.connection());
    let bytes_max = 1 << 20;
    let fetch =
        Fetch { topic, partitions: [0, 1], wait_ms: 10_000, bytes_min: bytes_max, bytes_max };
    let sent = fetch.send(&mut consumer);
    produce(&mut producer, topic, 1, &batch);
    assert_eq!(fetch.receive(&mut consumer, sent), [0, batch.len()]);
}
