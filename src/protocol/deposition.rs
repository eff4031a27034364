//! The field of a BrokerHeartbeat response that tells a demoted broker which partitions it has
//! lost, because its metadata log cannot (decision 0088).

use base::wire::UnknownTags;
use base::{Offset, PartitionIndex, SortedSet};

use crate::PrivateEnvelope;
use crate::private_envelope::{DepositionData, RetainedPartition};
use crate::replica_logs::PartitionId;

/// A broker that retains more partitions than this is sent no [`Deposition`].
pub const RETAINED_PARTITIONS_MAX: usize = 2_048;

/// What a demoted broker still leads. That is usually far less than what it has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deposition {
    /// The metadata offset that it describes. An image at or after that offset replaces it.
    pub offset: Offset,
    /// The partitions that the broker leads at that offset.
    pub retained: SortedSet<PartitionId>,
}

impl Deposition {
    /// The field of a heartbeat response. `None` if it is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let data = PrivateEnvelope::find_in(tags)?.deposition?;
        let retained =
            data.retained.iter().map(|it| (it.topic_id, PartitionIndex(it.partition_index)));
        Some(Self { offset: Offset(data.metadata_offset), retained: retained.collect() })
    }

    /// Adds the field to a heartbeat response.
    pub fn write(&self, tags: &mut UnknownTags) {
        let retained = self.retained.iter().map(|&(topic_id, index)| RetainedPartition {
            topic_id,
            partition_index: index.0,
            ..RetainedPartition::default()
        });
        let data = DepositionData {
            metadata_offset: self.offset.0,
            retained: retained.collect(),
            ..DepositionData::default()
        };
        PrivateEnvelope::update(tags, |it| it.deposition = Some(data));
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;

    use super::*;
    use crate::tagged_field::assert_writes;

    fn retaining(count: usize) -> Deposition {
        let retained = (1..).take(count).map(|index| (Uuid([9; 16]), PartitionIndex(index)));
        Deposition { offset: Offset(5), retained: retained.collect() }
    }

    #[test]
    fn a_deposition_matches_its_stored_bytes() {
        let parts: &[&[u8]] = &[
            // The envelope has one field, with the tag 1, 32 bytes and a value that is not null.
            &[1, 1, 32, 1],
            &[0, 0, 0, 0, 0, 0, 0, 5, 2],
            &[9; 16],
            &[0, 0, 0, 1, 0, 0],
        ];
        let stored = assert_writes(10_011, &parts.concat(), |it| retaining(1).write(it));
        assert_eq!(Deposition::read(&stored), Some(retaining(1)));
    }

    #[test]
    fn the_longest_list_can_be_read() {
        let (longest, mut tags) = (retaining(RETAINED_PARTITIONS_MAX), UnknownTags::default());
        longest.write(&mut tags);
        assert_eq!(Deposition::read(&tags), Some(longest));
    }
}
