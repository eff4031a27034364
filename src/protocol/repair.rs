//! The tagged fields by which damaged replicas are found and replaced as leaders (decision 0083).

use base::wire::UnknownTags;
use base::{NodeId, Offset};

use crate::extensions::{DAMAGE_TAG, HANDOVER_TAG, VERIFY_TAG};

/// In AlterPartition, the in-sync replica that is to lead instead of the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor(pub NodeId);

/// In DescribeProducers, a check of the segment with this offset, or else of all segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogCheck(pub Option<Offset>);

/// In DescribeLogDirs, the state of a replica that is not known to be intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCondition {
    /// Segments wait for a check.
    Checking,
    /// Records are corrupt or missing.
    Damaged,
}

impl Successor {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        Some(Self(NodeId(i32::from_be_bytes(*tags.get(HANDOVER_TAG)?.first_chunk()?))))
    }

    /// The tagged fields of the partition.
    pub fn tags(self) -> UnknownTags {
        UnknownTags(vec![(HANDOVER_TAG, self.0.0.to_be_bytes().to_vec().into())])
    }
}

impl LogCheck {
    /// `None` if the field is absent.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        Some(Self(tags.get(VERIFY_TAG)?.first_chunk().map(|it| Offset(i64::from_be_bytes(*it)))))
    }

    /// The tagged fields of the topic. A response has those of a check of all segments.
    pub fn tags(self) -> UnknownTags {
        UnknownTags(vec![(VERIFY_TAG, self.0.iter().flat_map(|it| it.0.to_be_bytes()).collect())])
    }
}

impl LogCondition {
    /// `None` if the field is absent.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        Some(if tags.get(DAMAGE_TAG)?.starts_with(&[1]) { Self::Damaged } else { Self::Checking })
    }

    /// Adds the field, which has the highest tag of a partition.
    pub fn write(self, tags: &mut UnknownTags) {
        tags.0.push((DAMAGE_TAG, vec![u8::from(self == Self::Damaged)].into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged_field::assert_writes;

    #[test]
    fn a_successor_matches_its_stored_bytes() {
        let successor = Successor(NodeId(0x0102));
        let stored = assert_writes(10_007, &[0, 0, 1, 2], |it| *it = successor.tags());
        assert_eq!(Successor::read(&stored), Some(successor));
        assert_eq!(Successor::read(&UnknownTags::default()), None);
    }

    #[test]
    fn a_check_matches_its_stored_bytes() {
        for (offset, bytes) in [(Some(Offset(0x0102)), &[0, 0, 0, 0, 0, 0, 1, 2][..]), (None, &[])]
        {
            let stored = assert_writes(10_008, bytes, |it| *it = LogCheck(offset).tags());
            assert_eq!(LogCheck::read(&stored), Some(LogCheck(offset)));
        }
        assert_eq!(LogCheck::read(&UnknownTags::default()), None);
    }

    #[test]
    fn a_condition_matches_its_stored_bytes() {
        for (condition, code) in [(LogCondition::Checking, 0), (LogCondition::Damaged, 1)] {
            let stored = assert_writes(10_408, &[code], |it| condition.write(it));
            assert_eq!(LogCondition::read(&stored), Some(condition));
        }
    }
}
