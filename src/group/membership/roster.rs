//! The members of a group, with their current and target assignments.

use std::hash::Hash;
use std::sync::Arc;

use base::SortedMap;
use protocol::{ErrorCode, Str};

use super::assignment::Assignment;

/// A member, with the details `D` that its group type adds.
#[derive(Debug)]
pub(crate) struct Member<D, P> {
    pub(crate) instance_id: Option<Str>,
    pub(crate) details: Arc<D>,
    pub(crate) assignment: Arc<Assignment<P>>,
}

impl<D, P> Clone for Member<D, P> {
    fn clone(&self) -> Self {
        let (details, assignment) = (Arc::clone(&self.details), Arc::clone(&self.assignment));
        Self { instance_id: self.instance_id.clone(), details, assignment }
    }
}

/// Accepts changes in any order, because compaction keeps only the last record of each key.
#[derive(Clone, Debug)]
pub(crate) struct Roster<D, P> {
    members: SortedMap<Str, Member<D, P>>,
    static_members: SortedMap<Str, Str>,
    targets: SortedMap<Str, Arc<[P]>>,
    /// The sum of the lengths of `targets`.
    target_units: usize,
    /// The number of owners, if it is indexed. It exceeds one part-way through a compacted log.
    owners: Option<base::Map<P, u32>>,
}

impl<D, P: Clone + Ord + Hash> Roster<D, P> {
    pub(crate) fn new(indexes_owners: bool) -> Self {
        let (members, static_members, targets, target_units) = Default::default();
        let owners = indexes_owners.then(base::Map::default);
        Self { members, static_members, targets, target_units, owners }
    }

    pub(crate) fn members(&self) -> &SortedMap<Str, Member<D, P>> {
        &self.members
    }

    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Str> {
        self.static_members.get(instance_id)
    }

    /// The member that a request identifies.
    pub(crate) fn identify(
        &self,
        id: &str,
        instance_id: Option<&Str>,
    ) -> Result<&Member<D, P>, ErrorCode> {
        match instance_id.map(|it| self.static_member(it)) {
            Some(None) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            Some(Some(current)) if current != id => Err(ErrorCode::FENCED_INSTANCE_ID),
            _ => self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    /// Whether this member can be in the group without making it grow beyond `size_max`.
    pub(crate) fn has_room(&self, id: &str, instance_id: Option<&Str>, size_max: usize) -> bool {
        self.members.len() < size_max
            || self.members.contains_key(id)
            || instance_id.is_some_and(|it| self.static_members.contains_key(it))
    }

    pub(crate) fn targets(&self) -> &SortedMap<Str, Arc<[P]>> {
        &self.targets
    }

    pub(crate) fn target_units(&self) -> usize {
        self.target_units
    }

    pub(crate) fn target(&self, id: &str) -> &[P] {
        self.targets.get(id).map_or(&[], |target| target)
    }

    pub(crate) fn has_owner(&self, partition: &P) -> bool {
        self.owners.as_ref().expect("the group type indexes owners").contains_key(partition)
    }

    /// Whether `next` gives the member only partitions that it owns already or that have no owner.
    pub(crate) fn may_own(&self, id: &Str, next: &Assignment<P>) -> bool {
        let current = &self.members[id].assignment;
        next.owned().all(|it| !self.has_owner(&it) || current.owned_since(&it).is_some())
    }

    /// Adds or updates a member. Returns its previous details.
    pub(crate) fn put(
        &mut self,
        id: &Str,
        instance_id: Option<Str>,
        details: Arc<D>,
    ) -> Option<Arc<D>> {
        let previous = self.take(id);
        let assignment = previous.as_ref().map(|it| Arc::clone(&it.assignment)).unwrap_or_default();
        self.static_members.extend(instance_id.clone().map(|it| (it, id.clone())));
        self.members.insert(id.clone(), Member { instance_id, details, assignment });
        previous.map(|it| it.details)
    }

    /// Removes a member and releases its partitions. Returns its details.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<D>> {
        self.set_assignment(id, Arc::default());
        self.take(id).map(|it| it.details)
    }

    pub(crate) fn set_target(&mut self, id: &Str, target: Option<Arc<[P]>>) {
        self.target_units += target.as_ref().map_or(0, |it| it.len());
        let previous = match target {
            Some(target) => self.targets.insert(id.clone(), target),
            None => self.targets.remove(id),
        };
        self.target_units -= previous.map_or(0, |it| it.len());
    }

    pub(crate) fn set_assignment(&mut self, id: &str, assignment: Arc<Assignment<P>>) {
        let Some(member) = self.members.get_mut(id) else { return };
        let previous = std::mem::replace(&mut member.assignment, assignment);
        let Some(owners) = &mut self.owners else { return };
        owners.reserve(member.assignment.assigned.len().saturating_sub(owners.len()));
        previous.changes_to(&member.assignment, |partition, is_added| {
            if is_added {
                *owners.entry(partition.clone()).or_default() += 1;
            } else if let Some((partition, count @ 2..)) = owners.remove_entry(partition) {
                owners.insert(partition, count - 1);
            }
        });
        if owners.is_empty() {
            owners.shrink_to_fit();
        }
    }

    fn take(&mut self, id: &str) -> Option<Member<D, P>> {
        let member = self.members.remove(id)?;
        if let Some(instance_id) = &member.instance_id
            && self.static_member(instance_id).is_some_and(|current| current == id)
        {
            self.static_members.remove(instance_id);
        }
        Some(member)
    }
}
