//! Large offset commits and the ends of their transactions run on a helper thread.

use super::consumer::add_partitions;
use super::transactions::{end, in_transaction};
use super::*;

const COUNT: usize = 3_000;
const LAST: i32 = COUNT as i32 - 1;

fn wide() -> World {
    let mut world = world();
    add_partitions(&mut world, TOPIC_ID, 2..LAST + 1);
    world
}

/// The first half of the partitions is one entry of the request, and each other has its own.
fn request(offset: i64) -> protocol::OffsetCommitRequest {
    let offsets = Vec::from_iter((0..=LAST).map(|it| (TOPIC, it, offset)));
    let mut request = commit_request("g", "", -1, &offsets);
    let first = Vec::from_iter(request.topics.drain(1..COUNT / 2).flat_map(|it| it.partitions));
    request.topics[0].partitions.extend(first);
    request
}

fn stored(world: &World) -> usize {
    world.coordinator.machine().offsets.store().count() as usize
}

fn offsets(world: &mut World) -> Vec<i64> {
    fetch(world, 8, "g", None).into_iter().map(|(_, offset, _)| offset).collect()
}

/// Hands a request to the coordinator without running anything that it postpones.
fn hand_in(world: &mut World, ticket: u64, request: GroupRequest) {
    let (client_id, client_host) = Default::default();
    let envelope = GroupEnvelope { client_id, client_host, version: 9, frame_bytes: 0, request };
    world.coordinator.handle(world.now(), envelope, base::Token::from_bits(ticket));
}

#[test]
fn a_commit_is_one_batch_and_a_later_one_does_not_overtake_it() {
    let mut world = wide();
    hand_in(&mut world, 101, GroupRequest::Commit(request(5).into()));
    hand_in(&mut world, 102, commit("g", "", -1, &[(TOPIC, LAST, 6)]));
    assert_eq!(stored(&world), 0);
    world.pump();
    assert_eq!(records::Batches::new(world.log.clone().into()).count(), 1);
    assert_eq!(commit_codes(world.response(101)), [NONE; COUNT]);
    assert_eq!(commit_codes(world.response(102)), [NONE]);
    assert_eq!(offsets(&mut world), [vec![5; COUNT - 1], vec![6]].concat());
}

#[test]
fn a_commit_is_invisible_until_it_is_replicated_and_leaves_nothing_if_it_fails() {
    let mut world = wide();
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    let reply = world.round_trip(9, GroupRequest::Commit(request(5).into()));
    assert!(commit_codes(reply).iter().all(|it| it.is_error()));
    assert_eq!(stored(&world), 0);

    (world.append_error, world.is_replication_paused) = (None, true);
    world.send(9, GroupRequest::Commit(request(6).into()));
    assert_eq!(offsets(&mut world), []);
    world.commit_all();
    assert_eq!(offsets(&mut world), [6; COUNT]);
}

#[test]
fn a_large_transaction_ends_on_a_helper_thread() {
    for (is_commit, expected) in [(true, vec![5; COUNT]), (false, Vec::new())] {
        let mut world = wide();
        world.round_trip(5, in_transaction(7, request(5)));
        world.large_steps = 0;
        end(&mut world, 7, is_commit);
        assert_eq!((offsets(&mut world), world.large_steps), (expected.clone(), 1));
        assert!(world.coordinator.machine().offsets.store().pending_after(None).is_none());
        assert_eq!(world.reloaded().machine().offsets.store().count() as usize, expected.len());
    }
}

#[test]
fn a_fetch_waits_behind_the_marker_of_a_large_transaction() {
    let mut world = wide();
    world.round_trip(5, in_transaction(7, request(5)));
    let (offset, producer_id) = (Offset(world.end), ProducerId(7));
    let marker = coordinator::Marker { offset, producer_id, is_commit: true };
    world.coordinator.on_marker(world.now(), marker);
    world.coordinator.on_high_watermark(world.now(), offset.plus(1));
    assert_eq!(offsets(&mut world), [5; COUNT]);
}

#[test]
fn a_waiting_commit_fails_when_the_coordinator_unloads() {
    let mut world = wide();
    hand_in(&mut world, 101, GroupRequest::Commit(request(5).into()));
    world.restart();
    assert_eq!(commit_codes(world.response(101)), [ErrorCode::NOT_COORDINATOR; COUNT]);
    assert_eq!(stored(&world), 0);
}

#[test]
fn a_commit_beyond_the_batch_size_limit_stores_nothing() {
    let mut world = wide();
    world.coordinator.set_batch_bytes_max(1_000);
    let reply = world.round_trip(9, GroupRequest::Commit(request(5).into()));
    assert_eq!(commit_codes(reply), [ErrorCode::UNKNOWN_SERVER_ERROR; COUNT]);
    assert_eq!(stored(&world), 0);
}

#[test]
fn a_commit_that_fits_only_when_compressed_is_compressed_before_it_takes_effect() {
    for (noise_words, code) in [(4, NONE), (100, ErrorCode::UNKNOWN_SERVER_ERROR)] {
        let compression = records::Codec::Gzip.into();
        let write = WriteConfig { compression, batch_bytes_max: 20_000, ..WriteConfig::default() };
        let mut world = World::new(GroupConfig { write, ..GroupConfig::default() });
        let mut request = commit_request("g", "", -1, &[(TOPIC, 0, 5); 60]);
        let random = &mut base::Random::new(1);
        for partition in request.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            let noise = (0..noise_words).map(|_| format!("{:016x}", random.next_u64()));
            partition.committed_metadata =
                Some(format!("{:x<4000}", String::from_iter(noise)).into());
        }
        let ticket = world.send(9, GroupRequest::Commit(request.into()));
        assert_eq!(commit_codes(world.response(ticket)), [code; 60]);
        assert_eq!(stored(&world), usize::from(code == NONE));
    }
}

#[test]
fn long_metadata_makes_a_commit_large() {
    let mut world = wide();
    let offsets = Vec::from_iter((0..200).map(|it| (TOPIC, it, 1)));
    let mut commit = commit_request("g", "", -1, &offsets);
    let partitions = commit.topics.iter_mut().flat_map(|it| &mut it.partitions);
    partitions.for_each(|it| it.committed_metadata = Some("m".repeat(4_096).into()));
    world.round_trip(9, GroupRequest::Commit(commit.into()));
    assert_eq!((stored(&world), world.large_steps), (offsets.len(), 2));
}
