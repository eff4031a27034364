//! Records that Kafka wrote.

use super::*;
use crate::streams::record::{decode, encode};

/// `__consumer_offsets-0` of Kafka 4.4.0 after `tests/blackbox/golden/streams_groups.txt`.
const LOG: &[u8] = include_bytes!("../../testdata/kafka-streams-groups.log");

#[test]
fn every_record_is_written_as_kafka_wrote_it() {
    let mut kinds = base::SortedSet::new();
    for (kind, _, mut record) in records_in(LOG) {
        let Some((id, change)) = decode(&record) else { continue };
        let KeyValue { key, value } = encode(id, &change).unwrap();
        // Kafka keeps the order of the request, and the Java client sorts by id.
        if let GroupRecord::StreamsGroupTopology(_, Some(topology)) = &mut record {
            topology.subtopologies.sort_by_key(|it| it.subtopology_id.clone());
        }
        assert_eq!(GroupRecord::decode(&key, value.as_ref()).unwrap(), record);
        kinds.insert(kind);
    }
    assert_eq!(Vec::from_iter(kinds), [17, 19, 20, 21, 22, 23]);
}

#[test]
fn kafkas_groups_are_loaded() {
    let mut world = configured(|_| ());
    (world.log, world.end) = (LOG.to_vec(), records_in(LOG).len() as i64);
    world.restart();
    let not_ready = ["declared", "existing", "joined", "refused"];
    assert_eq!(list(&mut world, &["NotReady"], &["streams"]), not_ready);
    assert_eq!(list(&mut world, &["Empty"], &["streams"]), ["s"]);
    assert_eq!(list(&mut world, &[], &["classic"]), ["old"]);
    assert_eq!(described(&mut world, "g").error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    let group = described(&mut world, "k");
    let [member] = &group.members[..] else { panic!("{group:?}") };
    assert_eq!((&*group.group_state, member.user_endpoint.as_ref().unwrap().port), ("Stable", 1));
    assert_eq!(member.assignment.active_tasks[0].partitions, [0, 1]);
}
