//! The records of `__remote_log_metadata`.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Random, Uuid};
use io_api::SegmentDescription;
use tiering::{Change, Lineage, PartitionId, Record, Segment, SegmentIndex, SegmentState};

use crate::mutate;

/// Whatever is accepted must round-trip, and lookups must stay within the log.
pub(crate) fn fuzz_remote_metadata(random: &mut Random) -> bool {
    let epochs = [(LeaderEpoch(1), Offset(0)), (LeaderEpoch(3), Offset(5))];
    let description = SegmentDescription {
        end_offset: Offset(9),
        max_timestamp_ms: 1,
        broker_id: NodeId(1),
        event_timestamp_ms: 2,
        leader_epochs: epochs.into(),
    };
    let id = Uuid::random(random);
    let partition = PartitionId { topic: "t".into(), topic_id: id, partition: PartitionIndex(0) };
    let changes = [
        Change::Add(Segment::new(id, Offset(0), &description, 100, true)),
        Change::Update { id, state: SegmentState::CopyFinished, custom_metadata: Some("a".into()) },
    ];
    let encode = |change| Record { partition: partition.clone(), change }.encode(NodeId(1), 0);
    let mut values = changes.map(|change| encode(change).to_vec());
    let damaged = usize::from(random.chance(30));
    mutate(random, &mut values[damaged]);
    let mut index = SegmentIndex::new(partition);
    for value in values {
        let Ok(Some(record)) = Record::decode(value.into()) else { return false };
        if record.change != Change::Clear {
            assert_eq!(Record::decode(record.encode(NodeId(1), 0)), Ok(Some(record.clone())));
        }
        index.apply(record.change);
    }
    let mut found = index.chain(Lineage::new(&epochs, Offset(8)), Offset(0));
    assert!(found.all(|it| it.last_offset <= it.segment.end_offset.min(Offset(7))));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_records_are_rejected_or_round_trip() {
        let accepted =
            (0..3000).filter(|seed| fuzz_remote_metadata(&mut Random::new(*seed))).count();
        assert!((100..2900).contains(&accepted), "{accepted} were accepted");
    }
}
