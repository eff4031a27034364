//! The groups as reads see them, without the records that are still above the high watermark.
//!
//! Assignments and the existence of a group are read as committed. Membership and the
//! progress of a rebalance have no records of their own and are read as they are now.

use base::{SortedMap, SortedSet};
use coordinator::{Position, Uncommitted};
use protocol::Str;

use crate::group::{Group, GroupState};

/// The difference between the latest state and the committed state.
#[derive(Debug, Default)]
pub(crate) struct Visible {
    committed: Position,
    groups: Uncommitted<Str, Group>,
    /// Groups with offsets loaded from above the high watermark. The previous leader may have
    /// acknowledged them, so neither they nor the values before them can be served yet.
    in_doubt: SortedSet<Str>,
    /// The end of the loaded log.
    loaded: Position,
}

impl Visible {
    pub(crate) fn group_created(&mut self, at: Position, id: Str) {
        self.groups.record(at, id, None);
    }

    pub(crate) fn group_deleted(&mut self, at: Position, id: Str, group: Group) {
        self.groups.record(at, id, Some(group));
    }

    pub(crate) fn uncommitted_offset_loaded(&mut self, group: Str) {
        self.in_doubt.insert(group);
    }

    pub(crate) fn loaded(&mut self, end: Position) {
        self.loaded = end;
    }

    pub(crate) fn commit(&mut self, position: Position) {
        self.committed = position;
        self.groups.commit(position);
        if position >= self.loaded {
            self.in_doubt.clear();
        }
    }

    pub(crate) fn is_in_doubt(&self, group: &str) -> bool {
        self.in_doubt.contains(group)
    }

    /// Undoes the newest creation or deletion after `position`. Returns the group to restore.
    pub(crate) fn undo_after(&mut self, position: Position) -> Option<(Str, Option<Group>)> {
        self.groups.undo_after(position)
    }

    pub(crate) fn group<'a>(
        &'a self,
        latest: &'a SortedMap<Str, Group>,
        id: &Str,
    ) -> Option<&'a Group> {
        self.groups.committed(id, latest.get(id))
    }

    pub(crate) fn groups<'a>(
        &'a self,
        latest: &'a SortedMap<Str, Group>,
    ) -> impl Iterator<Item = (&'a Str, &'a Group)> {
        let present = latest.iter().map(|(id, group)| (id, self.groups.committed(id, Some(group))));
        let changed = self.groups.changed_from(Str::new());
        let deleted = changed.filter(|(id, _)| !latest.contains_key(*id));
        present.chain(deleted).filter_map(|(id, group)| Some((id, group?)))
    }

    /// A group is not stable before its assignment is committed.
    pub(crate) fn state(&self, group: &Group) -> GroupState {
        match group.state {
            GroupState::Stable if group.assigned_at > self.committed => {
                GroupState::CompletingRebalance
            }
            state => state,
        }
    }
}
