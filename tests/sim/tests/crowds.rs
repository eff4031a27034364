//! Many consumers at once, and fetches that wait.

use protocol::delete_topics_request::DeleteTopicState;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::{DeleteTopicsRequest, ErrorCode, FetchRequest, MetadataRequest};
use sim::cluster::{Focus, run_with};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::runner::Options;
use sim::scripted::{Cluster, Pending, batches};

#[test]
fn every_request_of_a_crowd_is_served() {
    for seed in 0..20 {
        if let Err(violation) =
            run_with(Focus::Crowds, Options { seed, ..Options::default() }).outcome
        {
            panic!("{violation}\nreplay it with: cargo xtask sim --crowds --seed {seed}");
        }
    }
}

/// A Fetch without a session that waits up to 8 s.
fn long_poll(partitions: i32, fetch_offset: i64, min_bytes: i32) -> FetchRequest {
    let partition = |partition| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 10_000,
        ..Default::default()
    };
    let partitions = (0..partitions).map(partition).collect();
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    FetchRequest { topics, max_wait_ms: 8_000, min_bytes, ..Default::default() }
}

fn begin(cluster: &mut Cluster, request: &FetchRequest) -> Pending<FetchRequest> {
    let connection = cluster.connect(0);
    cluster.send(connection, 12, request)
}

fn finish(cluster: &mut Cluster, pending: Pending<FetchRequest>) -> PartitionData {
    cluster.receive(pending).expect("it responds").responses.remove(0).partitions.remove(0)
}

fn with_memory(bytes: usize) -> Cluster {
    let spec = NodeSpec::new(true, true);
    let node = RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], []);
    let mut cluster = Cluster::of([node.with_memory_bytes(bytes)]);
    cluster.start_all(1);
    cluster
}

#[test]
fn a_fetch_waits_for_its_minimum_only_until_a_partition_has_filled_its_limit() {
    for (records, is_prompt) in [(2, false), (5, true)] {
        let mut cluster = Cluster::single(&[]);
        cluster.create_partitions("t", &[&[0], &[0]], &[]);
        let (start, pending) = (cluster.now(), begin(&mut cluster, &long_poll(2, 0, 1 << 20)));
        (0..records).for_each(|_| _ = cluster.write("t", ("key", Some(&[7; 3_000]))));
        assert_eq!(batches(&finish(&mut cluster, pending)).len(), records.min(3));
        assert_eq!(cluster.ms_since(start) < 8_000, is_prompt);
    }
}

#[test]
fn a_fetch_that_times_out_has_the_current_log_start() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    cluster.write("t", ("old", None));
    let pending = begin(&mut cluster, &long_poll(1, 1, 1));
    cluster.run_ms(100);
    let partitions = vec![protocol::delete_records_request::DeleteRecordsPartition {
        offset: 1,
        ..Default::default()
    }];
    let topics = vec![protocol::delete_records_request::DeleteRecordsTopic {
        name: "t".into(),
        partitions,
        ..Default::default()
    }];
    cluster.call(
        0,
        &protocol::DeleteRecordsRequest { topics, timeout_ms: 1_000, ..Default::default() },
    );
    assert_eq!(finish(&mut cluster, pending).log_start_offset, 1);
}

#[test]
fn a_waiting_fetch_learns_that_its_topic_was_deleted() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    let pending = begin(&mut cluster, &long_poll(1, 0, 1));
    cluster.run_ms(100);
    let topics = vec![DeleteTopicState { name: Some("t".into()), ..Default::default() }];
    cluster.call(0, &DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() });
    assert_eq!(finish(&mut cluster, pending).error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn idle_consumers_keep_their_polls_while_the_machine_has_memory_for_them() {
    // A poll takes 30 KB. The request budget has room for 130, and the machine for 140 more.
    for (consumers, ends_early) in [(200, false), (600, true)] {
        let mut cluster = with_memory(8 << 20);
        cluster.create_partitions("t", &[&[0][..]; 100], &[]);
        cluster.run_ms(2_000);
        let polls =
            Vec::from_iter((0..consumers).map(|_| begin(&mut cluster, &long_poll(100, 0, 1))));
        cluster.run_ms(3_000);
        let ended = polls.iter().filter(|it| cluster.has_response(it)).count();
        assert_eq!(ended > 0, ends_early, "{ended} of {consumers}");
        polls
            .into_iter()
            .for_each(|it| assert_eq!(finish(&mut cluster, it).error_code, ErrorCode::NONE));
    }
}

#[test]
fn a_small_query_overtakes_the_listings_that_wait_for_memory() {
    let mut cluster = with_memory(1 << 20);
    cluster.create_partitions("t", &[&[0][..]; 2_000], &[]);
    cluster.run_ms(2_000);
    let connections = Vec::from_iter((0..=100).map(|_| cluster.connect(0)));
    cluster.run_ms(100);
    let all = MetadataRequest { topics: None, ..Default::default() };
    let listings = Vec::from_iter(connections[1..].iter().map(|it| cluster.send(*it, 9, &all)));
    let none = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let small = cluster.send(connections[0], 9, &none);
    assert!(cluster.receive(small).is_some());
    let served = listings.iter().filter(|it| cluster.has_response(it)).count();
    assert!(served < 25, "it has waited for {served} listings");
}
