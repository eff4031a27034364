//! The replicated state of one group with server-side assignment.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use base::SortedMap;
use metadata::Topic;
use protocol::{ErrorCode, Str};

use super::assignment::{Assignment, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use super::error::HeartbeatError;
use super::roster::{self, Roster};
use super::store::Replicated;
use crate::counts::Topics;

/// The epoch of a new group and of its empty target assignment.
const INITIAL_EPOCH: i32 = 1;
/// The values of [`Group::rebalance_state`].
pub(crate) const STATES: [&str; 4] = ["Empty", "Assigning", "Reconciling", "Stable"];

pub(crate) type Member<K> = roster::Member<<K as GroupType>::Details, <K as GroupType>::Unit>;

/// A group type. A value is the replicated state that only groups of this type have.
pub(crate) trait GroupType: Clone + Debug + Default + 'static {
    /// The group type, the protocol type and the prefix of the group's configs.
    const NAME: &'static str;
    /// The values of [`Self::state`].
    const STATES: &'static [&'static str] = &STATES;
    /// Whether the group commits offsets. If so, it expires with them, and while it is empty it
    /// converts from and to a classic group.
    const HAS_OFFSETS: bool = true;
    /// Whether the type uses [`Roster::has_owner`], which costs a map entry for each owned unit.
    const INDEXES_OWNERS: bool = false;

    /// The unit of assignment: a partition or a task.
    type Unit: Clone + Debug + Ord + Hash;
    /// What a member has declared about itself.
    type Details: Clone + Debug + Default + PartialEq;
    /// Further fields of the record with the group epoch.
    type EpochDetails: Clone + Debug + Default + PartialEq;
    /// The records that only this type has.
    type Change: Debug + PartialEq;

    fn apply(&mut self, change: &Self::Change);

    fn is_tombstone(change: &Self::Change) -> bool;

    /// What deletes the type's own records.
    fn tombstones(&self) -> Vec<Self::Change>;

    /// A member's details are added or removed. Parts of them may be replaced with shared values.
    fn index_member(&mut self, details: &mut Arc<Self::Details>, is_added: bool);

    /// Whether [`Self::index_assignment`] distinguishes these details.
    fn changes_index(_old: &Self::Details, _new: &Self::Details) -> bool {
        false
    }

    /// A member's assignment is added or removed. Its state and epoch must not matter.
    fn index_assignment(&mut self, _: &Self::Details, _: &Assignment<Self::Unit>, _: bool) {}

    /// The input of the metadata hash.
    fn topics(&self) -> &Topics;

    /// The partitions for which the group has state, even without members.
    fn stored_partitions(&self) -> usize {
        0
    }

    /// Whether the group's offsets of `topic` are in use.
    fn consumes(&self, topic: &str) -> bool {
        self.topics().contains(topic)
    }

    fn state(group: &Group<Self>) -> &'static str {
        group.rebalance_state()
    }

    /// The epoch since which a member with `assignment` has consumed a partition.
    fn owned_since(
        &self,
        assignment: &Assignment<Self::Unit>,
        topic: &Topic,
        index: i32,
    ) -> Option<i32>;

    fn rebalance_timeout_ms(details: &Self::Details) -> i32;

    /// The session timeout of a member that uses the classic protocol.
    fn classic_session_timeout_ms(_: &Self::Details) -> Option<i32> {
        None
    }
}

/// One record of a group. `None` is a tombstone.
#[derive(Debug, PartialEq)]
pub(crate) enum Change<K: GroupType> {
    /// The group epoch and the metadata hash. The tombstone deletes the group.
    Epoch(Option<(i32, i64, K::EpochDetails)>),
    /// The epoch and the timestamp of the target assignment.
    TargetEpoch(Option<(i32, i64)>),
    /// A member's instance id and details.
    Member(Str, Option<(Option<Str>, Arc<K::Details>)>),
    Target(Str, Option<Arc<[K::Unit]>>),
    Assignment(Str, Option<Arc<Assignment<K::Unit>>>),
    Own(K::Change),
}

/// The records of a group, with indexes that keep a heartbeat independent of the group's size.
#[derive(Clone, Debug)]
pub(crate) struct Group<K: GroupType> {
    epoch: Option<(i32, i64, K::EpochDetails)>,
    target_epoch: Option<(i32, i64)>,
    roster: Roster<K::Details, K::Unit>,
    own: K,
}

impl<K: GroupType> Default for Group<K> {
    fn default() -> Self {
        let roster = Roster::new(K::INDEXES_OWNERS);
        Self { epoch: None, target_epoch: None, roster, own: K::default() }
    }
}

impl<K: GroupType> Group<K> {
    pub(crate) fn own(&self) -> &K {
        &self.own
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(INITIAL_EPOCH, |it| it.0)
    }

    /// `None` until the group has an epoch record.
    pub(crate) fn metadata_hash(&self) -> Option<i64> {
        self.epoch.as_ref().map(|it| it.1)
    }

    pub(crate) fn epoch_details(&self) -> Option<&K::EpochDetails> {
        self.epoch.as_ref().map(|it| &it.2)
    }

    pub(crate) fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(INITIAL_EPOCH, |(epoch, _)| epoch)
    }

    /// When the target assignment was computed; zero if no assignor has run.
    pub(crate) fn target_timestamp_ms(&self) -> i64 {
        self.target_epoch.map_or(0, |(_, timestamp_ms)| timestamp_ms)
    }

    pub(crate) fn roster(&self) -> &Roster<K::Details, K::Unit> {
        &self.roster
    }

    pub(crate) fn members(&self) -> &SortedMap<Str, Member<K>> {
        self.roster.members()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    /// The members, topics and partitions that a change of the whole group visits.
    pub(crate) fn elements(&self) -> usize {
        let units = self.roster.target_units().max(self.own.stored_partitions());
        self.members().len() + self.own.topics().names().len() + units
    }

    pub(crate) fn is_stable(&self) -> bool {
        self.members().values().all(|member| member.assignment.is_reconciled(self.epoch()))
    }

    pub(crate) fn state(&self) -> &'static str {
        K::state(self)
    }

    pub(crate) fn rebalance_state(&self) -> &'static str {
        let [empty, assigning, reconciling, stable] = STATES;
        match self {
            _ if self.is_empty() => empty,
            _ if self.epoch() > self.target_epoch() => assigning,
            _ if self.is_stable() => stable,
            _ => reconciling,
        }
    }

    /// Checks a member's identity and epoch. Returns the static member that it replaces, if any.
    pub(crate) fn admit(
        &self,
        id: &Str,
        instance_id: Option<&Str>,
        epoch: i32,
        reported: Option<&[K::Unit]>,
        size_max: usize,
    ) -> Result<Option<Str>, HeartbeatError> {
        let roster = &self.roster;
        if !roster.has_room(id, instance_id, size_max) {
            return Err(ErrorCode::GROUP_MAX_SIZE_REACHED.into());
        }
        if epoch != JOIN_EPOCH {
            let current = &roster.identify(id, instance_id)?.assignment;
            if current.accepts_epoch(epoch, reported) {
                return Ok(None);
            }
            let message = format!("the member is at epoch {}, not {epoch}", current.epoch);
            return Err(HeartbeatError(ErrorCode::FENCED_MEMBER_EPOCH, message));
        }
        // The holder itself may join again, for example after a lost response.
        let holder = instance_id.and_then(|it| roster.static_member(it)).filter(|it| *it != id);
        let Some(holder) = holder else { return Ok(None) };
        let member = &roster.members()[holder];
        let is_classic = K::classic_session_timeout_ms(&member.details).is_some();
        if member.assignment.epoch != STATIC_LEAVE_EPOCH && !is_classic {
            return Err(ErrorCode::UNRELEASED_INSTANCE_ID.into());
        }
        if roster.members().contains_key(id) {
            return Err(ErrorCode::FENCED_INSTANCE_ID.into());
        }
        Ok(Some(holder.clone()))
    }

    /// The records that delete the group, in the order that Kafka requires at a load.
    pub(crate) fn tombstones(&self) -> Vec<Change<K>> {
        let members = || self.members().keys().cloned();
        let mut changes: Vec<_> = members().map(|id| Change::Assignment(id, None)).collect();
        changes.extend(self.roster.targets().keys().map(|id| Change::Target(id.clone(), None)));
        changes.push(Change::TargetEpoch(None));
        changes.extend(members().map(|id| Change::Member(id, None)));
        changes.extend(self.own.tombstones().into_iter().map(Change::Own));
        changes.push(Change::Epoch(None));
        changes
    }

    fn put_member(&mut self, id: &Str, instance_id: Option<Str>, mut details: Arc<K::Details>) {
        self.own.index_member(&mut details, true);
        let reindexes =
            self.members().get(id).is_none_or(|it| K::changes_index(&it.details, &details));
        if reindexes {
            self.index_assignment(id, false);
        }
        if let Some(mut previous) = self.roster.put(id, instance_id, details) {
            self.own.index_member(&mut previous, false);
        }
        if reindexes {
            self.index_assignment(id, true);
        }
    }

    fn set_assignment(&mut self, id: &str, next: Arc<Assignment<K::Unit>>) {
        let current = self.members().get(id).map(|it| &it.assignment);
        if current.is_some_and(|it| it.assigned == next.assigned && it.revoking == next.revoking) {
            return self.roster.set_assignment(id, next);
        }
        self.index_assignment(id, false);
        self.roster.set_assignment(id, next);
        self.index_assignment(id, true);
    }

    fn index_assignment(&mut self, id: &str, is_added: bool) {
        if let Some(member) = self.roster.members().get(id) {
            self.own.index_assignment(&member.details, &member.assignment, is_added);
        }
    }
}

impl<K: GroupType> Replicated for Group<K> {
    type Change = Change<K>;

    fn is_tombstone(change: &Change<K>) -> bool {
        match change {
            Change::Epoch(value) => value.is_none(),
            Change::TargetEpoch(value) => value.is_none(),
            Change::Member(_, value) => value.is_none(),
            Change::Target(_, value) => value.is_none(),
            Change::Assignment(_, value) => value.is_none(),
            Change::Own(change) => K::is_tombstone(change),
        }
    }

    fn apply(&mut self, change: &Change<K>) -> bool {
        match change {
            Change::Epoch(None) => return false,
            Change::Epoch(epoch) => self.epoch.clone_from(epoch),
            Change::TargetEpoch(epoch) => self.target_epoch = *epoch,
            Change::Member(id, Some((instance_id, details))) => {
                self.put_member(id, instance_id.clone(), Arc::clone(details));
            }
            Change::Member(id, None) => {
                self.index_assignment(id, false);
                if let Some(mut details) = self.roster.remove(id) {
                    self.own.index_member(&mut details, false);
                }
            }
            Change::Target(id, target) => self.roster.set_target(id, target.clone()),
            Change::Assignment(id, assignment) => {
                // In a compacted log the member's own record may come later.
                if assignment.is_some() && !self.members().contains_key(id) {
                    self.put_member(id, None, Arc::default());
                }
                self.set_assignment(id, assignment.clone().unwrap_or_default());
            }
            Change::Own(change) => self.own.apply(change),
        }
        true
    }
}
