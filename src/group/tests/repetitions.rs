//! Requests that name the same thing thousands of times.

use protocol::offset_fetch_request::OffsetFetchRequestTopic;

use super::*;

fn entry(group: &str, topics: Option<&[&[i32]]>) -> OffsetFetchRequestGroup {
    let topic = |partitions: &&[i32]| OffsetFetchRequestTopics {
        name: TOPIC.into(),
        partition_indexes: partitions.to_vec(),
        ..Default::default()
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() }
}

fn split_and_reduce(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    let mut groups = split_offset_fetch(request, version);
    groups.iter_mut().for_each(crate::remove_repeated_partitions);
    groups
}

#[test]
fn offset_fetch_reads_a_repeated_group_or_partition_once() {
    let entries = [
        entry("b", None),
        entry("a", Some(&[&[1, 0, 1]])),
        entry("b", Some(&[&[0]])),
        entry("a", Some(&[&[0, 2]])),
    ];
    let groups = entries.iter().cycle().take(4_000).cloned().collect();
    let split = split_and_reduce(OffsetFetchRequest { groups, ..Default::default() }, 8);
    assert!(
        split == [entry("b", None), entry("a", Some(&[&[1, 0], &[2]])), entry("b", Some(&[&[0]]))]
    );

    let (name, partition_indexes) = (TOPIC.into(), vec![3; 100]);
    let topic = OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() };
    let topics = Some(vec![topic; 100]);
    let request = OffsetFetchRequest { group_id: "a".into(), topics, ..Default::default() };
    assert!(split_and_reduce(request, 7) == [entry("a", Some(&[&[3]]))]);
}

#[test]
fn a_repeated_group_reaches_its_coordinator_once() {
    let groups: Vec<Str> = ["b", "a"].into_iter().cycle().take(4_000).map(Str::from).collect();
    assert!(by_partition(&groups, 1)[&0] == groups[..2]);
}

#[test]
fn list_filters_are_reduced_before_they_are_copied() {
    let (states_filter, types_filter) = (vec![" stable".into(); 999], vec!["Classic".into(); 999]);
    let request = ListGroupsRequest { states_filter, types_filter, ..Default::default() };
    let reduced = reduce_list_filters(&request);
    assert_eq!((reduced.states_filter.len(), reduced.types_filter.len()), (2, 2));
}

#[test]
fn a_commit_whose_keys_exceed_a_batch_fails_as_a_whole() {
    let mut world = world();
    let response = world.round_trip(9, commit(&"g".repeat(30_000), "", -1, &[(TOPIC, 0, 1); 100]));
    assert_eq!(commit_codes(response), [ErrorCode::UNKNOWN_SERVER_ERROR; 100]);
    assert_eq!(world.end, 0);
}

#[test]
fn the_last_offset_of_a_repeated_partition_is_committed() {
    let mut world = world();
    let offsets = Vec::from_iter((0..100).map(|offset| (TOPIC, 1 - offset % 2, i64::from(offset))));
    world.round_trip(9, commit("g", "", -1, &offsets));
    assert_eq!(fetch(&mut world, 8, "g", None), [(0, 99, NONE), (1, 98, NONE)]);
}
