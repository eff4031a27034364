//! Responses that grow with the cluster.

use protocol::metadata_request::MetadataRequestTopic;
use protocol::{ListConfigResourcesRequest, MetadataRequest, MetadataResponse};

use super::*;

const SMALL_TOPICS: u16 = 1_100;
const LARGE_PARTITIONS: i32 = 2_500;

/// Broker 2, which leads every other partition, is not registered.
fn with_many_topics() -> Harness {
    let mut harness = Harness::new();
    for index in 0..SMALL_TOPICS {
        let id = Uuid((u128::from(index) + 1).to_le_bytes());
        harness.fixture.create_topic(&format!("small-{index:04}"), id, &[1, 2]);
    }
    let leaders = Vec::from_iter((0..LARGE_PARTITIONS).map(|index| 1 + index % 2));
    harness.fixture.create_topic("large", Uuid([4; 16]), &leaders);
    harness
}

/// Runs turns until the response is sent, and returns their number.
fn finish(harness: &mut Harness) -> usize {
    let mut turns = 1;
    while harness.fixture.effects.is_empty() {
        assert!(turns < 100, "there is no response");
        harness.fixture.advance(Duration::from_millis(1));
        harness.turn(Handlers::on_time);
        turns += 1;
    }
    turns
}

fn request(names: Option<&[&str]>, version: i16) -> MetadataRequest {
    let named =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let all = (version == 0).then(Vec::new);
    MetadataRequest {
        topics: names.map(|names| names.iter().map(named).collect()).or(all),
        include_topic_authorized_operations: version >= 8,
        include_cluster_authorized_operations: (8..=10).contains(&version),
        ..Default::default()
    }
}

/// Each response is on a connection of its own, because the harness does not confirm sends.
fn call(harness: &mut Harness, names: Option<&[&str]>, version: i16) -> (MetadataResponse, usize) {
    harness.socket = SocketId(Token::from_bits(harness.socket.0.to_bits() + 1));
    harness.handlers.server_mut().opened(
        Instant::ZERO,
        harness.socket,
        0,
        ([127, 0, 0, 1], 1).into(),
        false,
    );
    harness.send(version, &request(names, version));
    let turns = finish(harness);
    (harness.response::<MetadataRequest>(), turns)
}

#[test]
fn a_listing_takes_a_turn_per_slice_and_equals_the_responses_that_take_one() {
    let harness = &mut with_many_topics();
    for version in [0, 1, 7, 8, 9, 10, 11, 12, 13] {
        let (mut all, turns) = call(harness, None, version);
        assert_eq!((all.topics.len(), turns), (usize::from(SMALL_TOPICS) + 4, 6));
        assert!(all.topics.is_sorted_by_key(|topic| topic.name.clone()));
        let (listed, large) = (all.topics.split_off(3), all.topics.split_off(2).remove(0));
        for chunk in listed.chunks(300) {
            let names = Vec::from_iter(chunk.iter().filter_map(|it| it.name.as_deref()));
            let expected = MetadataResponse { topics: chunk.to_vec(), ..all.clone() };
            assert_eq!(call(harness, Some(&names), version), (expected, 1), "version {version}");
        }
        assert_eq!(large.topic_authorized_operations, listed[0].topic_authorized_operations);
        assert_eq!(large.partitions.len(), LARGE_PARTITIONS as usize);
        for (index, partition) in (0..).zip(&large.partitions) {
            let mut expected = listed[0].partitions[index as usize % 2].clone();
            expected.partition_index = index;
            assert_eq!(*partition, expected);
        }
        let (named, turns) = call(harness, Some(&["large", "in valid"]), version);
        assert_eq!((&named.topics[0], turns), (&large, 3));
        assert_eq!(named.topics[1].error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
}

#[test]
fn a_listing_is_charged_in_advance_and_describes_one_image() {
    let harness = &mut with_many_topics();
    harness.send(12, &request(None, 12));
    let charged = harness.handlers.held()[1];
    harness.fixture.delete_topic(Uuid([4; 16]));
    harness.fixture.delete_topic(TOPIC);
    finish(harness);
    let response = harness.response::<MetadataRequest>();
    assert_eq!(response.topics[2].partitions.len(), LARGE_PARTITIONS as usize);
    assert_eq!(response.topics.last().unwrap().name.as_deref(), Some("t"));
    let sent = harness.handlers.held()[1];
    assert!(charged > sent && sent.1 > 100_000, "{charged:?} {sent:?}");
}

#[test]
fn config_resources_are_encoded_in_slices() {
    let harness = &mut with_many_topics();
    let request = ListConfigResourcesRequest { resource_types: vec![2], ..Default::default() };
    harness.send(1, &request);
    assert_eq!(finish(harness), 2);
    let expected = harness.fixture.view.image.list_config_resources(&request, 1);
    assert_eq!(harness.response::<ListConfigResourcesRequest>(), expected);
}
