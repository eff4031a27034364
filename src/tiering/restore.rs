//! What `corelane topic restore` and the leaders of its topic agree on (decision 0056).

use std::ops::Range;

use base::{LeaderEpoch, Offset, Uuid};

use crate::{Lineage, SegmentIndex};

/// The `max.message.bytes` of a topic that is being restored. No batch is that small.
pub const MESSAGE_BYTES_MAX: i32 = 13;
/// The leader epoch of restored records. No leader of the new topic has a lower one.
pub const EPOCH: LeaderEpoch = LeaderEpoch(0);

const LAST_PREFIX: &[u8] = b"restored";

/// The id of a restored segment, which shows whether it is the last of its partition.
pub fn segment_id(mut unique: [u8; 16], is_last: bool) -> Uuid {
    if is_last {
        unique[..LAST_PREFIX.len()].copy_from_slice(LAST_PREFIX);
    }
    Uuid(unique)
}

/// The offsets of a partition's restored segments, once all of them are recorded.
pub fn restored_offsets(index: &SegmentIndex) -> Option<Range<Offset>> {
    let finished = || index.segments().filter(|it| it.is_finished());
    let last = finished().next_back().filter(|it| it.id.0.starts_with(LAST_PREFIX))?;
    let offsets = finished().next()?.start_offset..last.end_offset.plus(1);
    let epochs = [(EPOCH, offsets.start)];
    let reached = index.chain(Lineage::new(&epochs, offsets.end), offsets.start).last()?;
    (reached.last_offset == last.end_offset).then_some(offsets)
}

#[cfg(test)]
mod tests {
    use base::{NodeId, PartitionIndex};
    use io_api::SegmentDescription;

    use super::*;
    use crate::{Change, PartitionId, Segment, SegmentState};

    #[test]
    fn a_restore_is_complete_with_its_last_segment_and_no_gap() {
        for (finished, expected) in [
            (&[1, 2, 3][..], Some(Offset(10)..Offset(40))),
            (&[1, 2], None),
            (&[1, 3], None),
            (&[], None),
        ] {
            let (topic_id, partition) = (Uuid([1; 16]), PartitionIndex(0));
            let mut index =
                SegmentIndex::new(PartitionId { topic: "t".into(), topic_id, partition });
            for number in 1..=3 {
                let (id, start) =
                    (segment_id([number; 16], number == 3), Offset(i64::from(number) * 10));
                let description = SegmentDescription {
                    end_offset: start.plus(9),
                    max_timestamp_ms: 0,
                    broker_id: NodeId::NONE,
                    event_timestamp_ms: 0,
                    leader_epochs: vec![(EPOCH, start)],
                };
                index.apply(Change::Add(Segment::new(id, start, &description, 1, true)));
                if finished.contains(&number) {
                    let state = SegmentState::CopyFinished;
                    index.apply(Change::Update { id, state, custom_metadata: None });
                }
            }
            assert_eq!(restored_offsets(&index), expected, "{finished:?}");
        }
    }
}
