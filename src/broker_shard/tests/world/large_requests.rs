//! Requests and metadata changes that concern many partitions of one shard take several turns.

use base::Uuid;
use protocol::produce_request::PartitionProduceData;
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{
    ErrorCode, FeatureLevelRecord, OffsetCommitRequest, ProduceRequest,
    ReadShareGroupStateSummaryRequest, ShareFetchRequest, WriteTxnMarkersRequest,
};
use sim_driver::FaultPlan;

use crate::client::{self, World};
use crate::turns::Turn;
use crate::{append, batch, fetched};

const PARTITIONS: i32 = 1_100;
const LAST: i32 = PARTITIONS - 1;

fn world_with_topic(partitions: i32) -> World {
    let mut world = World::new(1, 1, FaultPlan::fault_free());
    world.create_topic("t", partitions);
    assert_eq!(append(&mut world, "t", partitions - 1, &["first"]), 0);
    world.pause();
    world.take_turns();
    world
}

/// No turn since the last call has done the `work` for every one of `partitions`.
#[track_caller]
fn assert_sliced(world: &mut World, partitions: i32, work: fn(&Turn) -> usize) {
    let effects = Vec::from_iter(world.take_turns().iter().map(work));
    let (total, most) = (effects.iter().sum::<usize>(), *effects.iter().max().expect("a turn"));
    assert!(most < partitions as usize && total >= partitions as usize, "{most} of {total}");
}

/// The number of steps from the last request to its response, if a turn lies between any two.
fn stages(world: &mut World) -> usize {
    let turns = world.take_turns();
    let routed = turns.iter().rposition(|turn| turn.has_received).expect("a request");
    let between = turns[routed..].iter().position(|turn| turn.has_sent).expect("a response");
    assert_eq!(between % 2, 0, "{:?}", &turns[routed..]);
    between / 2 + 1
}

fn produce_to_all(value: &str) -> ProduceRequest {
    let mut request = client::produce("t", 0, batch(&[value]));
    let first = request.topic_data[0].partition_data.remove(0);
    let all = (0..PARTITIONS).map(|index| PartitionProduceData { index, ..first.clone() });
    request.topic_data[0].partition_data = all.collect();
    request
}

#[test]
fn appends_markers_and_reads_of_many_partitions_take_several_turns() {
    let mut world = world_with_topic(PARTITIONS);
    let socket = world.connect();
    let large = world.send_on(socket, 9, &produce_to_all("large"));
    world.send_on(socket, 9, &client::produce("t", LAST, batch(&["small"])));
    let response = world.receive::<ProduceRequest>(9, &large);
    let mut rows = response.responses[0].partition_responses.iter();
    assert!(rows.all(|row| row.error_code == ErrorCode::NONE));
    world.pause();
    assert_sliced(&mut world, PARTITIONS, |turn| turn.segment_writes);
    assert_eq!(fetched(&mut world, "t", LAST, 0), ["first", "large", "small"]);

    // The first appends have started to write the leader epochs, whose turns would be counted.
    let is_quiet = (0..1_000).any(|_| {
        world.pause();
        world.take_turns().is_empty()
    });
    assert!(is_quiet, "the shard never becomes idle");
    let from = Vec::from_iter((0..PARTITIONS).map(|index| (index, 0)));
    let response = world.round_trip(12, &client::fetch_all("t", &from, 0));
    assert_eq!(client::values(&response.responses[0].partitions[7]), ["large"]);
    assert_eq!(stages(&mut world), 6, "decoding, routing, reading, session, response, encoding");

    // A coordinator sends the markers of one transaction in many requests at once.
    let sockets = Vec::from_iter((0..PARTITIONS).step_by(100).map(|it| (it, world.connect())));
    let in_flight = sockets.into_iter().map(|(first, socket)| {
        let partition_indexes = (first..first + 100).collect();
        let topic =
            WritableTxnMarkerTopic { name: "t".into(), partition_indexes, ..Default::default() };
        let markers = vec![WritableTxnMarker { topics: vec![topic], ..Default::default() }];
        world.send_on(socket, 1, &WriteTxnMarkersRequest { markers, ..Default::default() })
    });
    for in_flight in Vec::from_iter(in_flight) {
        let response = world.finish::<WriteTxnMarkersRequest>(1, in_flight);
        let mut rows = response.markers[0].topics[0].partitions.iter();
        assert!(rows.all(|row| row.error_code == ErrorCode::NONE));
    }
    assert_sliced(&mut world, PARTITIONS, |turn| turn.segment_writes);
}

#[test]
fn a_large_commit_is_executed_and_encoded_in_separate_turns() {
    let mut world = world_with_topic(1);
    let mut commit = OffsetCommitRequest { group_id: "g".into(), ..Default::default() };
    commit.topics.push_mut(Default::default()).partitions = vec![Default::default(); 1_100];
    assert_eq!(world.round_trip(8, &commit).topics[0].partitions.len(), 1_100);
    assert_eq!(stages(&mut world), 2, "refusing it, and the response");
}

#[test]
fn share_requests_for_many_partitions_take_several_turns() {
    let mut world = world_with_topic(1);
    let mut summary =
        ReadShareGroupStateSummaryRequest { group_id: "g".into(), ..Default::default() };
    let topic = summary.topics.push_mut(Default::default());
    topic.topic_id = Uuid([9; 16]);
    (0..5_000).for_each(|it| topic.partitions.push_mut(Default::default()).partition = it);
    let results = world.round_trip(0, &summary).results;
    assert!(results[0].partitions.iter().map(|it| it.partition).eq(0..5_000));
    assert_eq!(stages(&mut world), 4, "three slices and the response");

    let level =
        FeatureLevelRecord { name: "share.version".into(), feature_level: 1, ..Default::default() };
    world.publish(level);
    world.pause();
    let (group_id, member_id) = (Some("g".into()), Some("m".into()));
    let mut fetch = ShareFetchRequest { group_id, member_id, ..Default::default() };
    let topic = fetch.topics.push_mut(Default::default());
    topic.topic_id = Uuid([9; 16]);
    (0..PARTITIONS)
        .for_each(|it| topic.partitions.push_mut(Default::default()).partition_index = it);
    // A share session ends with its connection.
    let connection = world.connect();
    let round_trip = |world: &mut World, request: &ShareFetchRequest| {
        let in_flight = world.send_on(connection, 1, request);
        world.receive::<ShareFetchRequest>(1, &in_flight)
    };
    assert_eq!(round_trip(&mut world, &fetch).responses[0].partitions.len(), PARTITIONS as usize);
    assert_eq!(stages(&mut world), 3, "routing, building the response and encoding it");

    // The cluster has one partition, and the session has those of the deleted topic.
    let limit = 8_192 + 1 + PARTITIONS as usize;
    for (count, expected) in
        [(limit + 1, ErrorCode::SHARE_SESSION_LIMIT_REACHED), (limit, ErrorCode::NONE)]
    {
        let partitions = &mut fetch.topics[0].partitions;
        partitions.resize(count, partitions[0].clone());
        assert_eq!(round_trip(&mut world, &fetch).error_code, expected, "{count} partitions");
    }
}

#[test]
fn the_topics_of_a_commit_are_authorized_in_slices() {
    let mut world = world_with_topic(1);
    world.create_topic("__consumer_offsets", 1);
    assert_eq!(crate::coordinators::committed(&mut world, 0), None);
    let mut commit = OffsetCommitRequest { group_id: "0".into(), ..Default::default() };
    for name in (0..5_000).map(|it| format!("unknown-{it}")).chain(["t".to_owned()]) {
        let topic = commit.topics.push_mut(Default::default());
        topic.name = name.into();
        topic.partitions.push_mut(Default::default()).committed_offset = 7;
    }
    let topics = world.round_trip(8, &commit).topics;
    assert!(topics.iter().map(|it| &it.name).eq(commit.topics.iter().map(|it| &it.name)));
    let written = topics.iter().filter(|it| it.partitions[0].error_code == ErrorCode::NONE);
    assert_eq!(Vec::from_iter(written.map(|it| &*it.name)), ["t"]);
    assert_eq!(crate::coordinators::committed(&mut world, 0), Some(7));

    commit.topics[5_000].partitions[0].committed_offset = 8;
    let abandoned = world.send(8, &commit);
    world.hang_up(abandoned);
    (0..10).for_each(|_| world.pause());
    assert_eq!(crate::coordinators::committed(&mut world, 0), Some(8), "after a disconnect");
}

#[test]
fn a_large_topic_is_deleted_in_slices_and_its_name_is_reused_only_afterwards() {
    let mut world = world_with_topic(300);
    world.delete_topic("t");
    world.create_topic("t", 300);
    assert_eq!(append(&mut world, "t", 299, &["second"]), 0);
    assert_eq!(fetched(&mut world, "t", 299, 0), ["second"]);
    assert_sliced(&mut world, 300, |turn| turn.file_effects);
}
