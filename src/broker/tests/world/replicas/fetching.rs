//! Which replica serves a client, and when a Fetch completes.

use protocol::fetch_response;

use super::*;

impl Brokers {
    fn fetch_from(
        &mut self,
        node: usize,
        version: i16,
        request: &FetchRequest,
    ) -> fetch_response::PartitionData {
        let mut response = self.call(node, version, request).expect("a response");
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
        let response = world.call(follower, version, &request).expect("a response");
        let hint = &response.responses[0].partition_responses[0].current_leader;
        let nodes = response.node_endpoints.iter();
        let nodes = nodes.map(|it| (it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
        assert_eq!(((hint.leader_id, hint.leader_epoch), nodes), expected(version >= 10));
    }
    let mut request = client::fetch("t", 0, 0, 0);
    request.topics[0].topic_id = TOPIC;
    request.topics[0].partitions[0].current_leader_epoch = epoch - 1;
    for version in [15, 16] {
        let response = world.call(follower, version, &request).expect("a response");
        let hint = &response.responses[0].partitions[0].current_leader;
        let nodes = response.node_endpoints.iter();
        let nodes = nodes.map(|it| (it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
        assert_eq!(((hint.leader_id, hint.leader_epoch), nodes), expected(version >= 16));
    }
}

#[test]
fn min_bytes_is_compared_with_the_backlog_of_all_owners() {
    // Small batches are read from memory, large ones from the file.
    for value_bytes in [1_000, 10_000] {
        let (mut world, _) = crate::two_owners(1);
        let value = "x".repeat(value_bytes as usize);
        for index in 0..20 {
            crate::produced(&mut world, "orders", index % 2, &[&value]);
        }
        let limit = value_bytes * 5 / 2;
        for (offset, min_bytes, max_bytes, partition_max_bytes, waits) in [
            (0, limit, limit, i32::MAX, false),
            (0, i32::MAX, limit, i32::MAX, false),
            (0, 2 * limit, i32::MAX, limit, false),
            (0, 2 * limit + 1, i32::MAX, limit, true),
            (8, 2 * limit, i32::MAX, limit, true),
        ] {
            let mut request = client::fetch_all("orders", &[(0, 0), (1, offset)], 1_000);
            (request.min_bytes, request.max_bytes) = (min_bytes, max_bytes);
            for part in &mut request.topics[0].partitions {
                part.partition_max_bytes = partition_max_bytes;
            }
            let before = world.now();
            world.call(12, &request);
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
