//! Which replica serves a client, and when a Fetch completes.

use base::{ProducerEpoch, ProducerId};
use protocol::describe_producers_request::TopicRequest;
use protocol::{DescribeProducersRequest, fetch_response};
use records::{BatchBuilder, Compression, NewRecord};

use super::*;

const BY_RACK: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";

/// A long poll of a consumer in the rack of `node`.
fn fetch_near(node: usize, offset: i64) -> FetchRequest {
    let rack_id = format!("rack-{}", id_of(node)).into();
    FetchRequest { rack_id, ..client::fetch("t", 0, offset, 60_000) }
}

impl Brokers {
    fn fetch_from(
        &mut self,
        node: usize,
        version: i16,
        request: &FetchRequest,
    ) -> fetch_response::PartitionData {
        let mut response = self.round_trip(node, version, request).expect("a response");
        response.responses.remove(0).partitions.remove(0)
    }
}

#[test]
fn errors_about_leadership_name_the_leader_and_its_endpoint() {
    let (mut world, follower, [leader, _]) = Brokers::running("");
    change(&world.cluster, TOPIC, |record| record.leader = id_of(leader));
    world.pause(Duration::from_millis(50));
    let epoch = partition(&world.cluster, TOPIC).leader_epoch.0;
    let host = Fake::<Message>::address(leader, PORT).ip().to_string();
    let rack = format!("rack-{}", id_of(leader));
    let expected = |has_hint| match has_hint {
        true => ((id_of(leader), epoch), vec![(id_of(leader), &*host, 9092, Some(&*rack))]),
        false => ((-1, -1), vec![]),
    };
    let mut request = client::produce("t", 0, crate::batch(&["a"]));
    request.topic_data[0].topic_id = TOPIC;
    for version in [9, 10, 13] {
        let response = world.round_trip(follower, version, &request).expect("a response");
        let hint = &response.responses[0].partition_responses[0].current_leader;
        let nodes = response.node_endpoints.iter();
        let nodes = nodes.map(|it| (it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
        assert_eq!(((hint.leader_id, hint.leader_epoch), nodes), expected(version >= 10));
    }
    let mut request = client::fetch("t", 0, 0, 0);
    request.topics[0].topic_id = TOPIC;
    request.topics[0].partitions[0].current_leader_epoch = epoch - 1;
    for version in [15, 16] {
        let response = world.round_trip(follower, version, &request).expect("a response");
        let hint = &response.responses[0].partitions[0].current_leader;
        let nodes = response.node_endpoints.iter();
        let nodes = nodes.map(|it| (it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
        assert_eq!(((hint.leader_id, hint.leader_epoch), nodes), expected(version >= 16));
    }
}

#[test]
fn a_new_leader_does_not_wait_for_the_long_polls_of_its_followers() {
    let (mut world, _, [leader, _]) = Brokers::running("");
    change(&world.cluster, OFFSETS, |record| record.leader = id_of(leader));
    for (offset, idle_ms) in (1..).zip([2_000, 2_150, 2_300]) {
        world.pause(Duration::from_millis(idle_ms));
        change(&world.cluster, TOPIC, |record| record.leader = id_of(leader));
        world.pause(2 * METADATA_DELAY);
        let before = world.fake.now();
        assert_eq!(world.produce("next"), Some(offset));
        assert!(world.fake.now().since(before) < Duration::from_millis(50));
        change(&world.cluster, TOPIC, |record| record.leader = id_of((leader + 1) % NODES));
    }
}

#[test]
fn min_bytes_is_compared_with_the_backlog_of_all_owners() {
    // Small batches are read from memory, large ones from the file.
    for value_bytes in [1_000, 10_000] {
        let (mut world, _) = crate::two_owners(1);
        let value = "x".repeat(value_bytes as usize);
        for index in 0..20 {
            crate::append(&mut world, "orders", index % 2, &[&value]);
        }
        let limit = value_bytes * 5 / 2;
        for (offset, min_bytes, max_bytes, partition_max_bytes, waits) in [
            (0, limit, limit, i32::MAX, false),
            (0, i32::MAX, limit, i32::MAX, false),
            (0, 2 * limit, i32::MAX, limit, false),
            // Waiting cannot add to a partition that has filled its limit.
            (0, 2 * limit + 1, i32::MAX, limit, false),
            (8, 4 * value_bytes, i32::MAX, limit, false),
            (8, 2 * limit, i32::MAX, limit, true),
        ] {
            let mut request = client::fetch_all("orders", &[(0, offset), (1, offset)], 1_000);
            (request.min_bytes, request.max_bytes) = (min_bytes, max_bytes);
            for part in &mut request.topics[0].partitions {
                part.partition_max_bytes = partition_max_bytes;
            }
            let before = world.now();
            world.round_trip(12, &request);
            assert_eq!(world.now().since(before) >= Duration::from_secs(1), waits, "{request:?}");
        }
    }
}

#[test]
fn a_fetch_does_not_wait_at_the_end_of_an_older_segment() {
    let (mut world, leader, _) = Brokers::running("log.segment.bytes=1048576\n");
    for offset in 1..3 {
        assert_eq!(world.produce(&"x".repeat(600_000)), Some(offset));
    }
    let request = FetchRequest { min_bytes: 1 << 20, ..client::fetch("t", 0, 1, 60_000) };
    assert_eq!(client::offsets(&world.fetch_from(leader, 12, &request)), Some((1, 2)));
}

#[test]
fn the_leader_redirects_a_consumer_to_an_in_sync_follower_in_its_rack() {
    let (mut world, leader, [follower, lagging]) = Brokers::running(BY_RACK);
    world.crash_unfenced(lagging);
    assert_eq!(world.produce("second"), None);
    world.pause(Duration::from_secs(3));
    for (target, near, preferred, records) in [
        (leader, follower, id_of(follower), 0),
        (leader, leader, -1, 2),
        (leader, lagging, -1, 2),
        (leader, NODES, -1, 2),
        (follower, leader, -1, 2),
    ] {
        let data = world.fetch_from(target, 11, &fetch_near(near, 0));
        let found = (data.preferred_read_replica, client::values(&data).len(), data.high_watermark);
        assert_eq!(found, (preferred, records, 2), "broker {target}, rack of {near}");
    }
    let beyond = world.fetch_from(leader, 11, &fetch_near(follower, 3));
    assert_eq!(beyond.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);

    let mut request = FetchRequest { session_epoch: 0, ..fetch_near(follower, 0) };
    request.session_id = world.round_trip(leader, 11, &request).expect("a response").session_id;
    request.session_epoch = 1;
    assert_eq!(world.fetch_from(leader, 11, &request).preferred_read_replica, id_of(follower));
}

#[test]
fn a_removed_replica_redirects_a_rack_aware_consumer_that_knows_the_leader_epoch() {
    let (mut world, leader, [follower, removed]) = Brokers::running(BY_RACK);
    change(&world.cluster, TOPIC, |record| {
        record.replicas = Some(vec![id_of(leader), id_of(follower)]);
        record.isr.clone_from(&record.replicas);
        record.leader = id_of(leader);
    });
    world.pause(Duration::from_secs(5));
    let epoch = partition(&world.cluster, TOPIC).leader_epoch.0;
    let refused = (ErrorCode::NOT_LEADER_OR_FOLLOWER, -1);
    for (mut request, known_epoch, expected) in [
        (fetch_near(follower, 0), epoch, (ErrorCode::NONE, id_of(leader))),
        (fetch_near(follower, 0), epoch - 1, refused),
        (fetch_near(follower, 0), -1, refused),
        (client::fetch("t", 0, 0, 0), epoch, refused),
    ] {
        request.topics[0].partitions[0].current_leader_epoch = known_epoch;
        let data = world.fetch_from(removed, 12, &request);
        assert_eq!((data.error_code, data.preferred_read_replica), expected, "{request:?}");
    }
}

#[test]
fn an_unknown_selector_warns_and_does_not_redirect() {
    let warning = |settings| setup(0, NodeId(1), settings).config.replica_selector_warning();
    let unknown = "replica.selector.class=com.example.Selector\n";
    assert!(warning(unknown).is_some_and(|text| text.contains("com.example.Selector")));
    assert_eq!((warning(""), warning(BY_RACK)), (None, None));
    for settings in ["", unknown] {
        let (mut world, leader, [follower, _]) = Brokers::running(settings);
        let data = world.fetch_from(leader, 11, &fetch_near(follower, 0));
        assert_eq!(client::values(&data), ["first"]);
    }
}

#[test]
fn a_follower_serves_records_as_soon_as_they_are_committed_and_no_sooner() {
    let (mut world, _, [follower, slow]) = Brokers::running(BY_RACK);
    let committed_at = world.fake.now() + Duration::from_millis(1_200);
    world.fake.isolate(slow, Duration::from_millis(1_200));
    assert_eq!(world.produce("second"), None);
    let data = world.fetch_from(follower, 12, &fetch_near(follower, 1));
    assert_eq!(client::values(&data), ["second"]);
    assert!((committed_at..committed_at + Duration::from_millis(50)).contains(&world.fake.now()));
}

#[test]
fn a_follower_serves_neither_old_consumers_nor_other_followers() {
    let (mut world, _, [follower, other]) = Brokers::running(BY_RACK);
    for (version, replica_id, expected) in [
        (10, -1, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (12, id_of(other), ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (10, -2, ErrorCode::NONE),
    ] {
        let request = FetchRequest { replica_id, ..fetch_near(follower, 0) };
        assert_eq!(world.fetch_from(follower, version, &request).error_code, expected);
    }
}

#[test]
fn a_follower_with_a_slow_disk_holds_one_response_and_knows_which_offsets_it_lacks() {
    let settings = "replica.fetch.response.max.bytes=35000\nlog.flush.interval.messages=1\n";
    let (mut world, _, [follower, _]) = Brokers::running(settings);
    world.pause(Duration::from_millis(50));
    world.fake.isolate(follower, Duration::from_secs(2));
    fence(&world.cluster, NodeId(id_of(follower)));
    world.pause(Duration::from_secs(1));
    for offset in 1..20 {
        assert_eq!(world.produce(&"x".repeat(10_000)), Some(offset));
    }
    world.slow_down_syncs(follower);
    world.pause(Duration::from_secs(2));
    assert_eq!(world.log_of(follower).len() / 10_000, 3);
    for (offset, expected) in [
        (4, ErrorCode::NONE),
        (5, ErrorCode::OFFSET_NOT_AVAILABLE),
        (20, ErrorCode::OFFSET_NOT_AVAILABLE),
        (21, ErrorCode::OFFSET_OUT_OF_RANGE),
    ] {
        let data = world.fetch_from(follower, 12, &client::fetch("t", 0, offset, 0));
        assert_eq!(data.error_code, expected, "offset {offset}");
    }
}

#[test]
fn every_replica_describes_its_producers() {
    let (mut world, leader, _) = Brokers::running("");
    let builder = BatchBuilder::new(Offset(0), Compression::None);
    let mut builder = builder.producer(ProducerId(5), ProducerEpoch(2), 0);
    builder.append(&NewRecord { timestamp: 1_000, ..Default::default() });
    let request = client::produce("t", 0, builder.build().bytes().clone());
    world.round_trip(leader, 9, &request).expect("a response");
    let topic = TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
    for node in 0..NODES {
        let response = world.round_trip(node, 0, &request).expect("a response");
        let producers = response.topics[0].partitions[0].active_producers.iter();
        let found: Vec<_> = producers.map(|it| (it.producer_id, it.producer_epoch)).collect();
        assert_eq!(found, [(5, 2)], "broker {node}");
    }
}
