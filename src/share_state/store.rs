//! The share partitions of one coordinator, with what is needed to undo uncommitted changes.

use std::collections::VecDeque;
use std::ops::Bound;

use base::{Offset, SortedMap};
use coordinator::{BatchTooLarge, Position, StateMachine, Turn};

use crate::entry::{Change, Entry};
use crate::message::ShareKey;
use crate::record;

/// Holds the latest state. Every response waits for the commit, so nothing reads an older one.
#[derive(Debug, Default)]
pub(crate) struct Store {
    entries: SortedMap<ShareKey, Entry>,
    /// The entry that each uncommitted record replaced, oldest first.
    undo: VecDeque<(Position, ShareKey, Option<Entry>)>,
}

impl Store {
    pub(crate) fn get(&self, key: &ShareKey) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The entries in order of their keys.
    pub(crate) fn after(
        &self,
        key: Option<&ShareKey>,
    ) -> impl Iterator<Item = (&ShareKey, &Entry)> + use<'_> {
        self.entries.range((key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    pub(crate) fn replay(&mut self, key: ShareKey, change: Change, offset: Offset) {
        let next = change.apply(self.entries.get(&key), offset);
        self.replace(key, next);
    }

    /// Writes the record of a change and applies it.
    pub(crate) fn write<M: StateMachine>(
        &mut self,
        turn: &mut Turn<'_, M>,
        key: &ShareKey,
        change: Change,
    ) -> Result<(), BatchTooLarge> {
        turn.write(&[record::encode(key, &change)])?;
        let (key, previous) = match self.entries.get_key_value(key) {
            Some((stored, entry)) => (stored.clone(), Some(entry)),
            // The request's group id would keep its receive buffer alive.
            None => (ShareKey { group: (*key.group).into(), ..*key }, None),
        };
        let mut next = change.apply(previous, turn.high_watermark());
        if let Some(updated) = next.as_mut().filter(|it| it.updates_since_snapshot > 0) {
            updated.used_ms = turn.now.wall_ms;
        }
        if let (Some(previous), Some(next)) = (previous, &next) {
            previous.debug_assert_successor(next);
        }
        let previous = self.replace(key.clone(), next);
        self.undo.push_back((turn.position(), key, previous));
        Ok(())
    }

    pub(crate) fn commit(&mut self, position: Position) {
        while self.undo.pop_front_if(|(at, ..)| *at <= position).is_some() {}
    }

    pub(crate) fn rollback(&mut self, position: Position) {
        while let Some((_, key, previous)) = self.undo.pop_back_if(|(at, ..)| *at > position) {
            self.replace(key, previous);
        }
    }

    fn replace(&mut self, key: ShareKey, next: Option<Entry>) -> Option<Entry> {
        match next {
            Some(next) => self.entries.insert(key, next),
            None => self.entries.remove(&key),
        }
    }
}
