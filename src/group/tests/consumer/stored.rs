//! Records that Kafka wrote.

use super::*;
use crate::consumer::record::{decode, encode};

/// `__consumer_offsets-0` of Kafka 4.4.0 on rack `r1` after
/// `tests/blackbox/golden/consumer_groups.txt`.
const LOG: &[u8] = include_bytes!("../../testdata/kafka-consumer-groups.log");
const KAFKAS_TOPIC_ID: u128 = 0x7115_8f7d_30ba_464d_8984_f98d_8192_32d3;

#[test]
fn every_record_is_written_as_kafka_wrote_it() {
    let mut kinds = base::SortedSet::new();
    for (kind, _, record) in records_in(LOG) {
        let Some((id, change)) = decode(&record) else { continue };
        let KeyValue { key, value } = encode(id, &change).unwrap();
        assert_eq!(GroupRecord::decode(&key, value.as_ref()).unwrap(), record);
        assert!(value.is_none_or(|value| LOG.windows(value.len()).any(|it| it == value)));
        kinds.insert(kind);
    }
    assert_eq!(Vec::from_iter(kinds), [3, 5, 6, 7, 8, 16]);
}

#[test]
fn kafkas_groups_continue_without_a_rebalance() {
    let mut world = configured(|_| ());
    world.delete_topic();
    let broker = protocol::RegisterBrokerRecord {
        broker_id: 1,
        rack: Some("r1".into()),
        ..Default::default()
    };
    publish(&mut world, [broker]);
    add_topic(&mut world, TOPIC, KAFKAS_TOPIC_ID, 4);
    (world.log, world.end) = (LOG.to_vec(), records_in(LOG).len() as i64);
    world.restart();
    assert_eq!(list(&mut world, &[], &["consumer"]), ["f", "idle", "old", "r", "s"]);
    assert_eq!(list(&mut world, &[], &["classic"]), ["d", "e", "m", "u"]);
    let response = send(&mut world, Request { group_id: "f".into(), ..request("a", 2, &[]) });
    assert_eq!((response.member_epoch, assigned(&response)), (2, Some(vec![0, 1, 2, 3])));
}

#[test]
fn the_id_of_a_share_group_cannot_be_used() {
    let key = ShareGroupMetadataKey { group_id: "g".into(), ..Default::default() };
    let record = GroupRecord::ShareGroupMetadata(key, Some(ShareGroupMetadataValue::default()));
    let (key, value) = record.encode(0).unwrap();
    let mut world = world();
    (world.log, world.end) = (batch(0, None, &[KeyValue { key, value }]).to_vec(), 1);
    world.restart();
    assert_eq!(send(&mut world, request("a", 0, &[])).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(world.end, 1);
}
