//! The voter set (`VoterSet`).

use std::sync::Arc;

use base::{CompactSort, NodeId, Uuid};
use records::files::VotersRecord;
use records::files::voters_record::{Endpoint, KRaftVersionFeature, Voter as VoterEntry};

use crate::ReplicaKey;

/// A voter's address on one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The name of the listener.
    pub listener: Arc<str>,
    /// The host.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
}

/// One voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The directory id is zero with `kraft.version` 0.
    pub key: ReplicaKey,
    /// One endpoint per controller listener.
    pub endpoints: Vec<VoterEndpoint>,
    /// The supported `kraft.version` range, inclusive.
    pub kraft_versions: (i16, i16),
}

impl Voter {
    pub(crate) fn matches(&self, replica: ReplicaKey) -> bool {
        let own = self.key;
        own.id == replica.id && (own.directory.is_zero() || own.directory == replica.directory)
    }

    pub(crate) fn supports(&self, kraft_version: i16) -> bool {
        (self.kraft_versions.0..=self.kraft_versions.1).contains(&kraft_version)
    }
}

/// The voters of a quorum, sorted by node id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(Vec<Voter>);

impl VoterSet {
    /// A set of voters.
    pub fn new(mut voters: Vec<Voter>) -> Self {
        voters.compact_sort_by_key(|voter| voter.key);
        Self(voters)
    }

    /// The voters.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> + Clone {
        self.0.iter()
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `replica` is a voter. A voter with a zero directory id matches any directory.
    pub fn contains(&self, replica: ReplicaKey) -> bool {
        self.0.iter().any(|voter| voter.matches(replica))
    }

    /// The voters' node ids.
    pub fn ids(&self) -> Vec<NodeId> {
        self.0.iter().map(|voter| voter.key.id).collect()
    }

    /// Looks up a voter by node id.
    pub fn get(&self, id: NodeId) -> Option<&Voter> {
        self.0.iter().find(|voter| voter.key.id == id)
    }

    #[must_use]
    pub(crate) fn with(&self, voter: Voter) -> Self {
        assert!(self.get(voter.key.id).is_none(), "{:?} is already a voter", voter.key);
        Self::new(self.0.iter().cloned().chain([voter]).collect())
    }

    /// `None` if `replica` is not a voter, or is the last one.
    pub(crate) fn without(&self, replica: ReplicaKey) -> Option<Self> {
        let remaining: Vec<_> =
            self.0.iter().filter(|voter| voter.key != replica).cloned().collect();
        (remaining.len() + 1 == self.0.len() && !remaining.is_empty()).then(|| Self::new(remaining))
    }

    /// Replaces the voter with the same node id, including its directory id. `None` if absent.
    pub(crate) fn updated(&self, voter: &Voter) -> Option<Self> {
        let mut voters = self.0.clone();
        let own = voters.iter_mut().find(|own| own.key.id == voter.key.id)?;
        own.clone_from(voter);
        Some(Self::new(voters))
    }

    /// Converts from a VotersRecord.
    pub fn of_record(record: &VotersRecord) -> Self {
        let voters = record.voters.iter().map(|voter| Voter {
            key: ReplicaKey { id: NodeId(voter.voter_id), directory: voter.voter_directory_id },
            endpoints: voter
                .endpoints
                .iter()
                .map(|endpoint| VoterEndpoint {
                    listener: Arc::from(&*endpoint.name),
                    host: Arc::from(&*endpoint.host),
                    port: endpoint.port,
                })
                .collect(),
            kraft_versions: (
                voter.k_raft_version_feature.min_supported_version,
                voter.k_raft_version_feature.max_supported_version,
            ),
        });
        Self::new(voters.collect())
    }

    /// Converts to a VotersRecord.
    pub fn to_record(&self) -> VotersRecord {
        let voters = self.0.iter().map(|voter| VoterEntry {
            voter_id: voter.key.id.0,
            voter_directory_id: voter.key.directory,
            endpoints: voter
                .endpoints
                .iter()
                .map(|endpoint| Endpoint {
                    name: (&*endpoint.listener).into(),
                    host: (&*endpoint.host).into(),
                    port: endpoint.port,
                    ..Endpoint::default()
                })
                .collect(),
            k_raft_version_feature: KRaftVersionFeature {
                min_supported_version: voter.kraft_versions.0,
                max_supported_version: voter.kraft_versions.1,
                ..KRaftVersionFeature::default()
            },
            ..VoterEntry::default()
        });
        VotersRecord { voters: voters.collect(), ..VotersRecord::default() }
    }

    /// Clears the directory ids, as `kraft.version` 0 requires.
    #[must_use]
    pub fn without_directories(&self) -> Self {
        let mut voters = self.0.clone();
        for voter in &mut voters {
            voter.key.directory = Uuid::ZERO;
        }
        Self::new(voters)
    }
}
