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
