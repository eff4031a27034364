//! What reads see: the state without the records that are still above the high watermark.
//!
//! Offsets, assignments and the existence of a group are read as committed. Membership and the
//! progress of a rebalance have no records of their own and are read as they are now.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::{Position, Uncommitted};
use protocol::Str;

use crate::group::{Group, GroupState};
use crate::offsets::{Committed, GroupOffsets, Offsets, Place};

/// The difference between the latest state and the committed state.
#[derive(Debug, Default)]
pub(crate) struct Visible {
    committed: Position,
    offsets: Uncommitted<(Str, Place), Committed>,
    groups: Uncommitted<Str, Group>,
    /// Groups with offsets loaded from above the high watermark. The previous leader may have
    /// acknowledged them, so neither they nor the values before them can be served yet.
    in_doubt: BTreeSet<Str>,
    /// The end of the loaded log.
    loaded: Position,
}

/// The committed offsets of one group.
pub(crate) struct VisibleOffsets<'a> {
    latest: Option<&'a GroupOffsets>,
    changed: BTreeMap<&'a Place, Option<&'a Committed>>,
}

impl Visible {
    pub(crate) fn offset_changed(
        &mut self,
        at: Position,
        key: (Str, Place),
        previous: Option<Committed>,
    ) {
        self.offsets.record(at, key, previous);
    }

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
        self.offsets.commit(position);
        self.groups.commit(position);
        if position >= self.loaded {
            self.in_doubt.clear();
        }
    }

    pub(crate) fn is_in_doubt(&self, group: &str) -> bool {
        self.in_doubt.contains(group)
    }

    pub(crate) fn offsets<'a>(&'a self, latest: &'a Offsets, group: &Str) -> VisibleOffsets<'a> {
        let changed = self.offsets.changed_from((group.clone(), (Str::new(), i32::MIN)));
        let changed = changed.take_while(|((id, _), _)| id == group);
        let changed = changed.map(|((_, place), committed)| (place, committed)).collect();
        VisibleOffsets { latest: latest.of(group), changed }
    }

    pub(crate) fn group<'a>(
        &'a self,
        latest: &'a BTreeMap<Str, Group>,
        id: &Str,
    ) -> Option<&'a Group> {
        self.groups.committed(id, latest.get(id))
    }

    pub(crate) fn groups<'a>(
        &'a self,
        latest: &'a BTreeMap<Str, Group>,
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

impl<'a> VisibleOffsets<'a> {
    pub(crate) fn get(&self, place: &Place) -> Option<&'a Committed> {
        self.changed.get(place).copied().unwrap_or_else(|| self.latest?.get(place))
    }

    /// The partitions that have an offset.
    pub(crate) fn places(&self) -> BTreeSet<&'a Place> {
        let latest = self.latest.into_iter().flat_map(BTreeMap::keys);
        let all = latest.chain(self.changed.keys().copied());
        all.filter(|place| self.get(place).is_some()).collect()
    }
}
