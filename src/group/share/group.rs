//! The replicated state of one share group.

use std::sync::Arc;

use metadata::Topic;
use protocol::Str;

use super::state::StatePartitions;
use crate::assignor::{Partition, TopicNames};
use crate::counts::{Counts, Topics};
use crate::membership::assignment::Assignment;
use crate::membership::group::{self, Group, GroupType};

pub(crate) type ShareGroup = Group<Share>;
pub(crate) type Change = group::Change<Share>;

/// What a member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) rack_id: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    /// Members with equal subscriptions share one allocation.
    pub(crate) topics: TopicNames,
}

/// The partitions with state, and the indexes of the members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Share {
    partitions: Arc<StatePartitions>,
    partitions_version: u64,
    partition_count: usize,
    subscriptions: Counts<TopicNames>,
    topics: Topics,
}

impl Share {
    pub(crate) fn partitions(&self) -> &Arc<StatePartitions> {
        &self.partitions
    }

    /// Changes whenever [`Self::partitions`] does.
    pub(super) fn partitions_version(&self) -> u64 {
        self.partitions_version
    }

    pub(super) fn subscriptions(&self) -> impl Iterator<Item = &TopicNames> {
        self.subscriptions.keys()
    }
}

impl GroupType for Share {
    const NAME: &'static str = "share";
    const STATES: &'static [&'static str] = &["Empty", "Stable"];
    const HAS_OFFSETS: bool = false;

    type Unit = Partition;
    type Details = Details;
    type EpochDetails = ();
    type Change = Option<Arc<StatePartitions>>;

    fn apply(&mut self, change: &Self::Change) {
        self.partitions = change.clone().unwrap_or_default();
        self.partitions_version += 1;
        let StatePartitions { initializing, initialized, .. } = &*self.partitions;
        let topics = initializing.values().chain(initialized.values());
        self.partition_count = topics.map(|(_, indexes)| indexes.len()).sum();
    }

    fn is_tombstone(change: &Self::Change) -> bool {
        change.is_none()
    }

    fn tombstones(&self) -> Vec<Self::Change> {
        vec![None]
    }

    fn index_member(&mut self, details: &mut Arc<Details>, is_added: bool) {
        if let Some(shared) = self.subscriptions.get(&details.topics)
            && !Arc::ptr_eq(shared, &details.topics)
        {
            Arc::make_mut(details).topics = Arc::clone(shared);
        }
        if self.subscriptions.update(&details.topics, is_added) {
            self.topics.update(&details.topics, is_added);
        }
    }

    fn topics(&self) -> &Topics {
        &self.topics
    }

    fn stored_partitions(&self) -> usize {
        self.partition_count
    }

    fn state(group: &ShareGroup) -> &'static str {
        Self::STATES[usize::from(!group.is_empty())]
    }

    /// No member owns a partition.
    fn owned_since(&self, _: &Assignment<Partition>, _: &Topic, _: i32) -> Option<i32> {
        None
    }

    /// Nothing is revoked, so the timeout never starts.
    fn rebalance_timeout_ms(_: &Details) -> i32 {
        0
    }
}

/// A member's assignment. The records of share groups have no epoch per partition.
pub(super) fn assignment(
    epoch: i32,
    previous_epoch: i32,
    partitions: impl Iterator<Item = Partition>,
) -> Assignment<Partition> {
    let assigned = partitions.map(|partition| (partition, 0)).collect();
    Assignment { epoch, previous_epoch, assigned, ..Default::default() }
}
