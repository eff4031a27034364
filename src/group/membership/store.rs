//! Groups whose whole state is in records, both at the end of the log and at the high watermark.

use std::collections::VecDeque;
use std::fmt::Debug;

use base::{SortedMap, SortedSet};
use coordinator::Position;
use protocol::Str;

/// A group that changes only through records.
pub(crate) trait Replicated: Clone + Default {
    /// A decoded record. Large values are reference-counted, so both copies of a group share them.
    type Change: Debug;

    /// A tombstone does not create a group.
    fn is_tombstone(change: &Self::Change) -> bool;

    /// Applies a change. Returns false if it deletes the group.
    fn apply(&mut self, change: &Self::Change) -> bool;
}

/// An operation stages changes to one group, sees their effect at once, and ends with
/// [`Self::mark_written`] or [`Self::discard`].
#[derive(Debug)]
pub(crate) struct Store<G: Replicated> {
    latest: SortedMap<Str, G>,
    committed: SortedMap<Str, G>,
    /// Bounded by the runtime's limit on uncommitted bytes.
    uncommitted: VecDeque<(Position, Str, Vec<G::Change>)>,
    staged: Vec<G::Change>,
}

impl<G: Replicated> Default for Store<G> {
    fn default() -> Self {
        let (latest, committed, uncommitted, staged) = Default::default();
        Self { latest, committed, uncommitted, staged }
    }
}

impl<G: Replicated> Store<G> {
    pub(crate) fn latest(&self) -> &SortedMap<Str, G> {
        &self.latest
    }

    pub(crate) fn committed(&self) -> &SortedMap<Str, G> {
        &self.committed
    }

    pub(crate) fn replay(&mut self, id: &Str, change: &G::Change) {
        apply(&mut self.latest, id, change);
    }

    pub(crate) fn finish_loading(&mut self) {
        self.committed = self.latest.clone();
    }

    pub(crate) fn stage(&mut self, id: &Str, change: G::Change) {
        apply(&mut self.latest, id, &change);
        self.staged.push(change);
    }

    pub(crate) fn staged(&self) -> &[G::Change] {
        &self.staged
    }

    pub(crate) fn mark_written(&mut self, id: &Str, at: Position) {
        debug_assert!(
            self.uncommitted.back().is_none_or(|last| last.0 < at),
            "changes commit in the order of their writes"
        );
        self.uncommitted.push_back((at, id.clone(), std::mem::take(&mut self.staged)));
    }

    pub(crate) fn discard(&mut self, id: &Str) {
        self.staged = Vec::new();
        self.rebuild(&SortedSet::from([id.clone()]));
    }

    pub(crate) fn commit(&mut self, position: Position) {
        debug_assert!(self.staged.is_empty(), "an operation writes or discards what it stages");
        while let Some((_, id, changes)) = self.uncommitted.pop_front_if(|it| it.0 <= position) {
            changes.iter().for_each(|change| apply(&mut self.committed, &id, change));
        }
    }

    /// Undoes the writes after `position`. Returns the groups that they had changed.
    pub(crate) fn rollback(&mut self, position: Position) -> SortedSet<Str> {
        let kept = self.uncommitted.partition_point(|it| it.0 <= position);
        let ids = self.uncommitted.drain(kept..).map(|(_, id, _)| id).collect();
        self.rebuild(&ids);
        ids
    }

    fn rebuild(&mut self, ids: &SortedSet<Str>) {
        for id in ids {
            self.latest.remove(id);
            self.latest.extend(self.committed.get(id).map(|group| (id.clone(), group.clone())));
        }
        for (_, id, changes) in self.uncommitted.iter().filter(|it| ids.contains(&it.1)) {
            changes.iter().for_each(|change| apply(&mut self.latest, id, change));
        }
    }
}

fn apply<G: Replicated>(groups: &mut SortedMap<Str, G>, id: &Str, change: &G::Change) {
    let group = match groups.get_mut(id) {
        Some(group) => group,
        None if G::is_tombstone(change) => return,
        None => groups.entry(id.clone()).or_default(),
    };
    if !group.apply(change) {
        groups.remove(id);
    }
}
