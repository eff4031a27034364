//! Group coordinators whose partition loses and regains its leader.

mod transactional_offsets;

use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ErrorCode, OffsetCommitRequest, OffsetFetchRequest};
use sim_driver::{Crash, Delay, FaultPlan};

use crate::ATTEMPTS;
use crate::client::World;

const OFFSETS: &str = "__consumer_offsets";
const SLOW: Delay = Delay::us(100_000, 100_000);
/// Enough large commits that loading them takes several reads.
const GROUPS: i64 = 6;

fn world(faults: FaultPlan) -> World {
    let mut world = World::new(1, 1, faults);
    world.create_topic("t", 1);
    world.create_topic(OFFSETS, 1);
    assert_eq!(committed(&mut world, 0), None);
    world
}

/// A commit of 400 KB.
fn commit(group: i64, committed_offset: i64) -> OffsetCommitRequest {
    let committed_metadata = Some("m".repeat(4_000).into());
    let partition =
        OffsetCommitRequestPartition { committed_offset, committed_metadata, ..Default::default() };
    let partitions = vec![partition; 100];
    let topic = OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() };
    let group_id = group.to_string().into();
    OffsetCommitRequest { group_id, topics: vec![topic], ..Default::default() }
}

/// The offset of a group, once its coordinator has loaded.
pub(crate) fn committed(world: &mut World, group: i64) -> Option<i64> {
    let group_id = group.to_string().into();
    let request = OffsetFetchRequest { group_id, topics: None, ..Default::default() };
    for _ in 0..10 * ATTEMPTS {
        let response = world.round_trip(7, &request);
        if response.error_code == ErrorCode::NONE {
            return response.topics.first().map(|topic| topic.partitions[0].committed_offset);
        }
        world.pause();
    }
    panic!("the coordinator never loads");
}

fn lose_and_regain_leadership(world: &mut World) {
    world.set_leader(OFFSETS, -1);
    world.set_leader(OFFSETS, 1);
}

#[test]
fn a_load_ignores_the_reads_of_the_load_before_it() {
    let mut faults = FaultPlan::fault_free();
    faults.disk.read = SLOW;
    let mut world = world(faults);
    for group in 0..GROUPS {
        world.round_trip(8, &commit(group, group));
    }
    for pauses in (0..20).step_by(3) {
        lose_and_regain_leadership(&mut world);
        (0..pauses).for_each(|_| world.pause());
        lose_and_regain_leadership(&mut world);
        for group in 0..GROUPS {
            assert_eq!(committed(&mut world, group), Some(group), "after {pauses} pauses");
        }
    }
}

#[test]
fn a_load_includes_the_write_that_the_previous_coordinator_left_in_flight() {
    let mut faults = FaultPlan::fault_free();
    (faults.disk.write, faults.disk.writes_inline_percent) = (SLOW, 0);
    let mut world = world(faults);
    let in_flight = world.send(8, &commit(0, 7));
    world.pause();
    lose_and_regain_leadership(&mut world);
    let response = world.finish::<OffsetCommitRequest>(8, in_flight);
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NOT_COORDINATOR);
    assert_eq!(committed(&mut world, 0), Some(7));
    world.restart(Crash::Kill);
    assert_eq!(committed(&mut world, 0), Some(7));
}

#[test]
fn commits_beyond_the_uncommitted_limit_wait_and_succeed() {
    let mut faults = FaultPlan::fault_free();
    (faults.disk.write, faults.disk.writes_inline_percent) = (SLOW, 0);
    let mut world = world(faults);
    let in_flight: Vec<_> = (0..12).map(|group| world.send(8, &commit(group, 1))).collect();
    for in_flight in in_flight {
        let response = world.finish::<OffsetCommitRequest>(8, in_flight);
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NONE);
    }
}

#[test]
fn counters_outlive_their_coordinator() {
    let mut world = world(FaultPlan::fault_free());
    world.start_reporting();
    for expected in [100, 200] {
        committed(&mut world, 0);
        world.round_trip(8, &commit(0, 1));
        world.set_leader(OFFSETS, -1);
        let report = &world.report().data[0];
        assert_eq!((report.group_counters.offset_commits, report.groups.offsets), (expected, 0));
        world.set_leader(OFFSETS, 1);
    }
}
