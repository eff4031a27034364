//! The voter set at each log offset (`KRaftControlRecordStateMachine`, `VoterSetHistory`).
//!
//! A voter set takes effect when its record is appended, not when it commits. Truncating the record
//! restores the previous set.

use base::Offset;

use crate::control::ControlRecord;
use crate::voters::VoterSet;

/// The state after one control record.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    /// The record's offset, or the last offset that the snapshot covers.
    offset: Offset,
    kraft_version: i16,
    /// The latest VotersRecord and its offset; `None` in a static quorum.
    voters: Option<(Offset, VoterSet)>,
}

#[derive(Clone, Debug)]
pub(crate) struct VoterHistory {
    /// `controller.quorum.voters`, used while there is no VotersRecord.
    configured: VoterSet,
    /// Sorted by offset; never empty.
    entries: Vec<Entry>,
}

impl VoterHistory {
    pub(crate) fn new(configured: &VoterSet) -> Self {
        let first = Entry { offset: Offset(-1), kraft_version: 0, voters: None };
        Self { configured: configured.without_directories(), entries: vec![first] }
    }

    /// Replaces the history with the state of a snapshot that ends at `end`.
    pub(crate) fn reset(&mut self, end: Offset, kraft_version: i16, voters: Option<VoterSet>) {
        let offset = end.plus(-1);
        let voters = voters.map(|voters| (offset, voters));
        self.entries = vec![Entry { offset, kraft_version, voters }];
    }

    pub(crate) fn append(&mut self, offset: Offset, record: &ControlRecord) {
        let Entry { mut kraft_version, mut voters, .. } = self.last().clone();
        match record {
            ControlRecord::KraftVersion(version) => kraft_version = *version,
            ControlRecord::Voters(set) => {
                let nodes = set.iter().map(|voter| voter.key.id.0).collect::<Vec<_>>();
                tracing::info!(%offset, ?nodes, "voter set changed");
                voters = Some((offset, set.clone()));
            }
            _ => return,
        }
        self.entries.push(Entry { offset, kraft_version, voters });
    }

    /// Removes the entries at and above `offset`, except the first entry.
    pub(crate) fn truncate(&mut self, offset: Offset) {
        let kept = self.entries.partition_point(|entry| entry.offset < offset);
        self.entries.truncate(kept.max(1));
    }

    /// Keeps only the latest entry below `offset`, which must be committed.
    pub(crate) fn trim_prefix(&mut self, offset: Offset) {
        let old = self.entries.partition_point(|entry| entry.offset < offset);
        self.entries.drain(..old.saturating_sub(1));
    }

    /// The `kraft.version` and voter set that result from the records below `offset`.
    pub(crate) fn before(&self, offset: Offset) -> (i16, Option<&VoterSet>) {
        let index = self.entries.partition_point(|entry| entry.offset < offset);
        let entry = &self.entries[index.saturating_sub(1)];
        (entry.kraft_version, entry.voters.as_ref().map(|(_, voters)| voters))
    }

    pub(crate) fn kraft_version(&self) -> i16 {
        self.last().kraft_version
    }

    pub(crate) fn voters(&self) -> &VoterSet {
        self.last().voters.as_ref().map_or(&self.configured, |(_, voters)| voters)
    }

    /// The latest VotersRecord's offset: -1 for the bootstrap snapshot, `None` in a static quorum.
    pub(crate) fn voters_offset(&self) -> Option<Offset> {
        self.last().voters.as_ref().map(|(offset, _)| *offset)
    }

    fn last(&self) -> &Entry {
        self.entries.last().expect("the voter history is never empty")
    }
}

#[cfg(test)]
mod tests {
    use base::{NodeId, Uuid};

    use super::*;
    use crate::{ReplicaKey, Voter};

    fn voters(ids: &[i32]) -> VoterSet {
        let voter = |id: &i32| Voter {
            key: ReplicaKey { id: NodeId(*id), directory: Uuid([7; 16]) },
            endpoints: Vec::new(),
            kraft_versions: (0, 1),
        };
        VoterSet::new(ids.iter().map(voter).collect())
    }

    #[test]
    fn truncation_restores_the_previous_voter_set() {
        let mut history = VoterHistory::new(&voters(&[1]));
        assert_eq!((history.kraft_version(), history.voters_offset()), (0, None));
        assert!(history.voters().contains(ReplicaKey { id: NodeId(1), directory: Uuid([9; 16]) }));
        history.append(Offset(5), &ControlRecord::KraftVersion(1));
        history.append(Offset(6), &ControlRecord::Voters(voters(&[1, 2])));
        history.append(Offset(9), &ControlRecord::Voters(voters(&[1, 2, 3])));
        assert_eq!((history.voters().len(), history.voters_offset()), (3, Some(Offset(9))));
        history.truncate(Offset(9));
        assert_eq!((history.voters().len(), history.voters_offset()), (2, Some(Offset(6))));
        assert_eq!(history.before(Offset(6)), (1, None));
        assert_eq!(history.before(Offset(7)), (1, Some(&voters(&[1, 2]))));
        history.trim_prefix(Offset(8));
        history.truncate(Offset(8));
        assert_eq!((history.kraft_version(), history.voters().len()), (1, 2));
        history.reset(Offset(0), 1, Some(voters(&[4])));
        assert_eq!(history.voters_offset(), Some(Offset(-1)));
    }
}
