//! Records that Kafka wrote, and compacted logs.

use super::*;
use crate::share::record::{decode, encode};

/// `__consumer_offsets-0` of Kafka 4.4.0 after `tests/blackbox/golden/share_membership.txt`.
const LOG: &[u8] = include_bytes!("../../testdata/kafka-share-groups.log");

/// The records of share groups in a log.
pub(super) fn pairs(log: &[u8]) -> Vec<KeyValue> {
    let changes = records_in(log).into_iter().filter_map(|(_, _, record)| decode(&record));
    changes.map(|(id, change)| encode(id, &change).unwrap()).collect()
}

fn load(world: &mut World, records: &[KeyValue]) {
    (world.log, world.end) = (batch(0, None, records).to_vec(), records.len() as i64);
    world.restart();
}

/// Kafka's lists come from hash tables, so only those with one entry have a fixed order.
#[test]
fn every_kind_of_record_is_written_as_kafka_wrote_it() {
    let mut kinds = base::SortedSet::new();
    for (kind, _, mut record) in records_in(LOG) {
        let Some((id, change)) = decode(&record) else { continue };
        let KeyValue { key, value } = encode(id, &change).unwrap();
        // Kafka's assignor also lists a topic of which a member has lost every partition.
        if let GroupRecord::ShareGroupTargetAssignmentMember(_, Some(target)) = &mut record {
            target.topic_partitions.retain(|it| !it.partitions.is_empty());
        }
        let (expected_key, expected) = record.encode(0).unwrap();
        assert_eq!(
            (key, value.as_ref().map(Bytes::len)),
            (expected_key, expected.map(|it| it.len()))
        );
        if value.is_some_and(|value| LOG.windows(value.len()).any(|it| it == value)) {
            kinds.insert(kind);
        }
    }
    assert_eq!(Vec::from_iter(kinds), [10, 11, 12, 13, 14, 15]);
}

#[test]
fn kafkas_groups_continue_without_a_rebalance_or_an_initialization() {
    let mut world = world();
    world.delete_topic();
    load(&mut world, &pairs(LOG));
    let groups = world.coordinator.machine().groups.shares().latest();
    assert_eq!(Vec::from_iter(groups.keys()), [&Str::from("kept")]);
    let topic = groups["kept"].own().partitions().topics().pop_first().unwrap();
    add_topic(&mut world, TOPIC, u128::from_be_bytes(topic.0), 4);
    let GroupRequest::Share(ShareRequest::Heartbeat(mut request)) = request("a", 3, &[TOPIC])
    else {
        panic!()
    };
    request.group_id = "kept".into();
    let end = world.end;
    let reply = world.round_trip(1, GroupRequest::Share(ShareRequest::Heartbeat(request)));
    let GroupReply::Share(ShareReply::Heartbeat(response)) = reply else { panic!() };
    assert_eq!(response.assignment.unwrap().topic_partitions[0].partitions, [0, 1, 2, 3]);
    assert_eq!((response.member_epoch, world.end, world.actions.len()), (3, end, 0));
}

#[test]
fn a_compacted_log_gives_the_same_group_in_any_order() {
    let mut world = idle_group();
    for member in ["a", "b", "c"] {
        beat(&mut world, member, 0);
    }
    beat(&mut world, "b", -1);
    beat(&mut world, "a", 0);
    let expected = (described(&mut world), topics(&world));
    let last: SortedMap<_, _> =
        pairs(&world.log).into_iter().map(|it| (it.key.clone(), it)).collect();
    let mut records = Vec::from_iter(last.into_values());
    for round in 0..2 * records.len() {
        if round == records.len() {
            records.reverse();
        }
        records.rotate_left(1);
        load(&mut world, &records);
        assert_eq!((described(&mut world), topics(&world)), expected);
    }
}
