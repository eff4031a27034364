//! The stored state of one share partition, and the changes that records make to it.

use base::{LeaderEpoch, Offset};

use crate::batches::{StateBatch, combine};
use crate::message::State;

/// The content of a ShareSnapshot record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) epoch: i32,
    pub(crate) state: State,
    /// When a request last caused a snapshot.
    pub(crate) created_ms: i64,
    /// Differs from `created_ms` if the snapshot was rewritten only to allow pruning.
    pub(crate) written_ms: i64,
}

/// The content of a ShareUpdate record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) snapshot_epoch: i32,
    /// -1 keeps the stored epoch.
    pub(crate) leader_epoch: LeaderEpoch,
    /// -1 keeps the stored offset.
    pub(crate) start_offset: Offset,
    pub(crate) delivery_complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
}

/// What one record does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Snapshot(Snapshot),
    Update(Update),
    Tombstone,
}

/// A share partition in memory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The last snapshot with the later updates applied.
    pub(crate) current: Snapshot,
    /// The highest leader epoch seen. Unlike the stored one, it survives an initialization.
    pub(crate) leader_epoch_max: LeaderEpoch,
    pub(crate) updates_since_snapshot: u32,
    /// No record below this offset is needed to load the entry.
    pub(crate) needed_from: Offset,
    /// When a request last changed it. An update has no time, so a load finds that of its snapshot.
    pub(crate) used_ms: i64,
}

impl Change {
    /// The entry after this change. `offset` is at most that of the record.
    pub(crate) fn apply(self, previous: Option<&Entry>, offset: Offset) -> Option<Entry> {
        let (current, updates_since_snapshot, needed_from) = match (self, previous) {
            (Self::Tombstone, _) => return None,
            (Self::Snapshot(snapshot), _) => (snapshot, 0, offset),
            (Self::Update(update), Some(entry)) => {
                let updates = entry.updates_since_snapshot.saturating_add(1);
                (entry.current.updated(update), updates, entry.needed_from)
            }
            // Its snapshot was pruned. A newer snapshot or a tombstone follows.
            (Self::Update(update), None) => (Snapshot::default().updated(update), 1, offset),
        };
        let seen = previous.map_or(LeaderEpoch::NONE, |entry| entry.leader_epoch_max);
        let leader_epoch_max = seen.max(current.state.leader_epoch);
        let used_ms = previous.map_or(0, |entry| entry.used_ms).max(current.created_ms);
        Some(Entry { current, leader_epoch_max, updates_since_snapshot, needed_from, used_ms })
    }
}

impl Snapshot {
    pub(crate) fn updated(&self, update: Update) -> Self {
        let Update { leader_epoch, start_offset, delivery_complete_count, batches, .. } = update;
        let old = &self.state;
        let start_offset = if start_offset == Offset(-1) { old.start_offset } else { start_offset };
        let state = State {
            state_epoch: old.state_epoch,
            leader_epoch: match leader_epoch {
                LeaderEpoch::NONE => old.leader_epoch,
                epoch => epoch,
            },
            start_offset,
            delivery_complete_count,
            batches: combine([&old.batches[..], &batches].concat(), start_offset),
        };
        debug_assert!(
            state.batches.first().is_none_or(|first| first.first_offset >= start_offset)
                && state.batches.is_sorted_by(|a, b| a.last_offset < b.first_offset),
            "state batches ascend from the start offset and do not overlap"
        );
        Self { state, ..*self }
    }
}

impl Entry {
    /// Whether nothing has happened since its snapshot was rewritten.
    pub(crate) fn is_idle(&self) -> bool {
        self.updates_since_snapshot == 0 && self.current.created_ms != self.current.written_ms
    }

    /// Checks the entry after a write of this coordinator. Replayed records are not checked.
    pub(crate) fn debug_assert_successor(&self, next: &Self) {
        let (old, new) = (&self.current.state, &next.current.state);
        debug_assert!(new.state_epoch >= old.state_epoch, "the state epoch never decreases");
        if next.updates_since_snapshot > 0 {
            debug_assert!(
                new.leader_epoch >= old.leader_epoch,
                "no update lowers the leader epoch"
            );
            debug_assert!(
                new.start_offset >= old.start_offset,
                "no update lowers the start offset"
            );
        }
    }
}
