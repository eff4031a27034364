//! Requests and metadata changes that concern many partitions of one shard take several turns.

use fakeworld::FaultPlan;
use protocol::produce_request::PartitionProduceData;
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{ErrorCode, FetchRequest, ProduceRequest, WriteTxnMarkersRequest};

use crate::client::{self, World};
use crate::turns::Turn;
use crate::{batch, fetched, produced};

const PARTITIONS: i32 = 1_100;
const LAST: i32 = PARTITIONS - 1;

fn world_with_topic(partitions: i32) -> World {
    let mut world = World::new(1, 1, FaultPlan::calm());
    world.create_topic("t", partitions);
    assert_eq!(produced(&mut world, "t", partitions - 1, &["first"]), 0);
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
    let socket = world.connected();
    let large = world.begin_on(socket, 9, &produce_to_all("large"));
    world.begin_on(socket, 9, &client::produce("t", LAST, batch(&["small"])));
    let response = world.receive::<ProduceRequest>(9, &large);
    let mut rows = response.responses[0].partition_responses.iter();
    assert!(rows.all(|row| row.error_code == ErrorCode::NONE));
    world.pause();
    assert_sliced(&mut world, PARTITIONS, |turn| turn.segment_writes);
    assert_eq!(fetched(&mut world, "t", LAST, 0), ["first", "large", "small"]);

    world.take_turns();
    let from = Vec::from_iter((0..PARTITIONS).map(|index| (index, 0)));
    let response = world.call::<FetchRequest>(12, &client::fetch_all("t", &from, 0));
    assert_eq!(client::values(&response.responses[0].partitions[7]), ["large"]);
    let turns = world.take_turns();
    let routed = turns.iter().rposition(|turn| turn.has_received).expect("it has arrived");
    let answered = turns.iter().position(|turn| turn.has_sent).expect("it was answered");
    assert_eq!(answered - routed, 4, "routing, reading and responding leave a turn between them");

    // A coordinator sends the markers of one transaction in many requests at once.
    let sockets = Vec::from_iter((0..PARTITIONS).step_by(100).map(|it| (it, world.connected())));
    let begun = sockets.into_iter().map(|(first, socket)| {
        let partition_indexes = (first..first + 100).collect();
        let topic =
            WritableTxnMarkerTopic { name: "t".into(), partition_indexes, ..Default::default() };
        let markers = vec![WritableTxnMarker { topics: vec![topic], ..Default::default() }];
        world.begin_on(socket, 1, &WriteTxnMarkersRequest { markers, ..Default::default() })
    });
    for begun in Vec::from_iter(begun) {
        let response = world.end::<WriteTxnMarkersRequest>(1, begun);
        let mut rows = response.markers[0].topics[0].partitions.iter();
        assert!(rows.all(|row| row.error_code == ErrorCode::NONE));
    }
    assert_sliced(&mut world, PARTITIONS, |turn| turn.segment_writes);
}

#[test]
fn a_large_topic_is_deleted_in_slices_and_its_name_is_reused_only_afterwards() {
    let mut world = world_with_topic(300);
    world.delete_topic("t");
    world.create_topic("t", 300);
    assert_eq!(produced(&mut world, "t", 299, &["second"]), 0);
    assert_eq!(fetched(&mut world, "t", 299, 0), ["second"]);
    assert_sliced(&mut world, 300, |turn| turn.file_effects);
}
