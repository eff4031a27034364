//! Large offset commits and the ends of their transactions take several turns, and stay atomic.

use std::sync::Arc;

use coordinator::RECORD_WORK;

use super::consumer::add_partitions;
use super::transactions::{end, in_transaction};
use super::*;
use crate::offsets::backlog::{OFFSET_WORK, OFFSETS_PER_SLICE};

const COUNT: usize = 3 * OFFSETS_PER_SLICE.default_count() + 7;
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

/// Runs a turn, which validates one slice, applies one, or does both.
fn turn(world: &mut World) {
    let (end, before) = (world.end, stored(world));
    world.coordinator.take_work();
    world.coordinator.on_timer(world.now());
    let work = world.coordinator.take_work();
    world.pump();
    let was_rejected = world.append_error.is_some() && !world.responses.is_empty();
    let written = if was_rejected { COUNT } else { (world.end - end) as usize };
    assert!(
        work <= written * RECORD_WORK + 2 * OFFSETS_PER_SLICE.default_count() * OFFSET_WORK,
        "{work}"
    );
    assert!(stored(world) <= before + OFFSETS_PER_SLICE.default_count() + 1);
}

/// Sends a commit and runs the turns up to its write.
fn write(world: &mut World, version: i16, request: GroupRequest) -> u64 {
    let (end, ticket) = (world.end, world.send(version, request));
    for _ in 0..3 {
        assert_eq!(world.end, end, "nothing is written before all offsets are validated");
        turn(world);
    }
    ticket
}

fn send_fetch(world: &mut World) -> u64 {
    let group = protocol::offset_fetch_request::OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: None,
        ..Default::default()
    };
    world.send(8, GroupRequest::Fetch { group, require_stable: false })
}

/// Runs turns until the response to `ticket` is there, and returns its offsets.
fn fetched(world: &mut World, ticket: u64) -> Vec<i64> {
    for _ in 0..10 {
        turn(world);
    }
    let GroupReply::Fetch(group) = world.response(ticket) else { panic!() };
    group.topics.iter().flat_map(|it| &it.partitions).map(|it| it.committed_offset).collect()
}

#[test]
fn a_commit_is_one_batch_and_later_requests_see_all_of_it() {
    let mut world = wide();
    let ticket = write(&mut world, 9, GroupRequest::Commit(request(5).into()));
    assert_eq!(records::Batches::new(world.log.clone().into()).count(), 1);
    assert_eq!(commit_codes(world.response(ticket)), [NONE; COUNT]);
    assert_eq!(stored(&world), OFFSETS_PER_SLICE.default_count());
    let later = world.send(9, commit("g", "", -1, &[(TOPIC, LAST, 6)]));
    let read = send_fetch(&mut world);
    assert_eq!(fetched(&mut world, read), [5; COUNT]);
    assert_eq!(commit_codes(world.response(later)), [NONE]);
    assert_eq!(fetch(&mut world, 8, "g", Some(&[(TOPIC, LAST)])), [(LAST, 6, NONE)]);
}

#[test]
fn a_commit_is_invisible_until_it_is_replicated_and_leaves_nothing_if_it_fails() {
    let mut world = wide();
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    let ticket = write(&mut world, 9, GroupRequest::Commit(request(5).into()));
    assert!(commit_codes(world.response(ticket)).iter().all(|it| it.is_error()));
    world.advance_ms(0);
    assert_eq!(stored(&world), 0);

    (world.append_error, world.is_replication_paused) = (None, true);
    write(&mut world, 9, GroupRequest::Commit(request(6).into()));
    let read = send_fetch(&mut world);
    assert_eq!(fetched(&mut world, read), []);
    world.commit_all();
    let read = send_fetch(&mut world);
    assert_eq!(fetched(&mut world, read), [6; COUNT]);
}

#[test]
fn a_transaction_ends_in_slices_even_if_its_marker_overtakes_them() {
    for (is_commit, expected) in [(true, vec![5; COUNT]), (false, Vec::new())] {
        let mut world = wide();
        write(&mut world, 5, in_transaction(7, request(5)));
        end(&mut world, 7, is_commit);
        assert_eq!(stored(&world), 0);
        let read = send_fetch(&mut world);
        assert_eq!(fetched(&mut world, read), expected);
        assert!(world.coordinator.machine().offsets.store().pending_after(None).is_none());
        assert_eq!(world.reloaded().machine().offsets.store().count() as usize, expected.len());
    }
}

#[test]
fn a_topic_that_is_deleted_during_a_commit_keeps_no_offsets() {
    let mut world = wide();
    let ticket = world.send(9, GroupRequest::Commit(request(5).into()));
    let record = protocol::RemoveTopicRecord { topic_id: TOPIC_ID, ..Default::default() };
    world.image.replay(&record.into()).unwrap();
    world.coordinator.update_metadata(world.now(), Arc::new(world.image.clone()));
    world.advance_ms(0);
    let codes = commit_codes(world.response(ticket));
    assert_eq!((codes[0], codes[COUNT - 1]), (NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!((stored(&world), world.reloaded().machine().offsets.store().count()), (0, 0));
}

#[test]
fn waiting_requests_fail_when_the_coordinator_unloads() {
    let mut world = wide();
    let ticket = world.send(9, GroupRequest::Commit(request(5).into()));
    world.restart();
    assert_eq!(commit_codes(world.response(ticket)), [ErrorCode::NOT_COORDINATOR; COUNT]);
    write(&mut world, 9, GroupRequest::Commit(request(5).into()));
    let read = send_fetch(&mut world);
    world.restart();
    let GroupReply::Fetch(group) = world.response(read) else { panic!() };
    assert_eq!((group.error_code, stored(&world)), (ErrorCode::NOT_COORDINATOR, COUNT));
}

#[test]
fn a_limit_that_rises_between_slices_admits_no_part_of_a_commit() {
    let mut world = wide();
    world.coordinator.set_batch_bytes_max(1_000);
    let ticket = world.send(9, GroupRequest::Commit(request(5).into()));
    world.coordinator.set_batch_bytes_max(1 << 20);
    world.advance_ms(0);
    assert_eq!(commit_codes(world.response(ticket)), [ErrorCode::UNKNOWN_SERVER_ERROR; COUNT]);
    assert_eq!(stored(&world), 0);
}

#[test]
fn a_stream_of_fetches_does_not_keep_a_write_waiting() {
    let mut world = wide();
    write(&mut world, 9, GroupRequest::Commit(request(5).into()));
    let later = world.send(9, commit("g", "", -1, &[(TOPIC, LAST, 6)]));
    for _ in 0..20 {
        (0..3).for_each(|_| _ = send_fetch(&mut world));
        world.coordinator.on_timer(world.now());
        world.pump();
    }
    assert_eq!(commit_codes(world.response(later)), [NONE]);
}

#[test]
fn a_commit_that_fits_only_when_compressed_takes_several_turns() {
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
        let (ticket, mut turns) = (world.send(9, GroupRequest::Commit(request.into())), 0);
        while world.responses.is_empty() {
            assert_eq!((world.end, stored(&world)), (0, 0));
            world.coordinator.on_timer(world.now());
            world.pump();
            turns += 1;
        }
        assert!(turns > 1, "{turns}");
        assert_eq!(commit_codes(world.response(ticket)), [code; 60]);
        assert_eq!(stored(&world), usize::from(code == NONE));
    }
}

#[test]
fn long_metadata_shortens_the_slices() {
    let mut world = wide();
    let offsets = Vec::from_iter((0..200).map(|it| (TOPIC, it, 1)));
    let mut commit = commit_request("g", "", -1, &offsets);
    let partitions = commit.topics.iter_mut().flat_map(|it| &mut it.partitions);
    partitions.for_each(|it| it.committed_metadata = Some("m".repeat(4_096).into()));
    write(&mut world, 9, GroupRequest::Commit(commit.into()));
    assert_eq!(stored(&world), offsets.len());
}
