//! Passes over all groups and offsets of a coordinator, in slices of bounded work.
//!
//! One pass removes what belongs to deleted topics, and a periodic one what has expired. A slice
//! waits until the previous one is committed, so a pass leaves room for the writes of clients.

use coordinator::{RECORD_WORK, Turn};
use protocol::Str;

use super::OffsetManager;
use super::store::{OffsetAndMetadata, OffsetKey, TopicPartition, behind};
use super::sweeper::{Cursor, Stage};
use crate::manager::GroupManager;
use crate::membership::any::AnyGroups;
use crate::turn::{GROUP_WORK, Machine, SLICE, has_room};

impl OffsetManager {
    /// Runs one slice if it is due. Deleted topics go first.
    pub(super) fn sweep(&mut self, turn: &mut Turn<'_, impl Machine>, groups: &mut GroupManager) {
        if self.sweeper.next_timer().is_none_or(|at| at > turn.now.mono) {
            return;
        }
        self.sweeper.removal.take_if(|(stage, _)| matches!(stage, Stage::Committing));
        if self.sweeper.removal.is_none() && !self.sweeper.deleted.ids.is_empty() {
            let topics = std::mem::take(&mut self.sweeper.deleted);
            self.sweeper.removal = Some((Stage::Pending(None), topics));
        }
        // Each pass makes a step, even if other timers have used up the slice.
        while self.remove_deleted(turn, groups) && has_room(turn) {}
        while self.remove_expired(turn, groups) && has_room(turn) {}
        (self.sweeper.written, self.sweeper.continue_at) = (turn.position(), turn.now.mono);
    }

    /// Removes an offset, pending or not, if it belongs to a deleted topic.
    pub(super) fn remove_if_stale(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        group: &Str,
        partition: &TopicPartition,
    ) {
        if self.sweeper.unswept().next().is_none() {
            return;
        }
        let key = OffsetKey(group.clone(), partition.clone());
        if self.offsets.values(&key).any(|it| self.sweeper.is_stale(&partition.0, it)) {
            self.remove_offset(turn, group, partition);
        }
    }

    /// Makes one step of the removal. Returns false if there is none.
    fn remove_deleted(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
    ) -> bool {
        let Some((stage, _)) = &mut self.sweeper.removal else { return false };
        turn.charge(GROUP_WORK);
        let next = match std::mem::replace(stage, Stage::Committing) {
            Stage::Pending(last) => match self.offsets.pending_after(last.as_ref()).cloned() {
                Some(key) => {
                    self.remove_if_stale(turn, &key.0, &key.1);
                    Stage::Pending(Some(key))
                }
                None => Stage::Offsets(None),
            },
            Stage::Offsets(cursor) => {
                match resume(cursor, |it| self.offsets.group_after(it).cloned()) {
                    Some((id, after)) => {
                        let offsets = self.offsets.of_after(&id, after.as_ref());
                        let (stale, last) =
                            select(turn, offsets, |it, value| self.sweeper.is_stale(&it.0, value));
                        for partition in &stale {
                            self.remove_offset(turn, &id, partition);
                        }
                        Stage::Offsets(Some((id, last)))
                    }
                    None => Stage::ShareGroups(None),
                }
            }
            Stage::ShareGroups(last) => {
                let next = groups.shares().list(last.as_ref()).next().map(|(id, _)| id.clone());
                let Some(id) = next else { return false };
                groups
                    .forget_deleted_share_topics(turn, &id, |topic| self.sweeper.is_deleted(topic));
                Stage::ShareGroups(Some(id))
            }
            Stage::Committing => return false,
        };
        self.sweeper.removal.as_mut().expect("a removal is running").0 = next;
        true
    }

    /// Makes one step of the expiry. Returns false if there is none.
    fn remove_expired(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
    ) -> bool {
        let cursor = self.sweeper.expiry.take();
        let next = cursor.and_then(|cursor| resume(cursor, |it| expirable_after(groups, it)));
        let Some((id, after)) = next else { return false };
        let last = self.expire(turn, groups, &id, after.as_ref());
        self.sweeper.expiry = Some(Some((id, last)));
        true
    }
}

/// Visits offsets until the slice is used up, counting the removal of those that match. Returns
/// these, and the last partition visited unless it has reached the end.
pub(super) fn select<'a>(
    turn: &mut Turn<'_, impl Machine>,
    offsets: impl Iterator<Item = (&'a TopicPartition, &'a OffsetAndMetadata)>,
    matches: impl Fn(&TopicPartition, &OffsetAndMetadata) -> bool,
) -> (Vec<TopicPartition>, Option<TopicPartition>) {
    let mut selected = Vec::new();
    for (partition, value) in offsets {
        turn.charge(1);
        if matches(partition, value) {
            selected.push(partition.clone());
        }
        if turn.work() + selected.len() * RECORD_WORK >= turn.size(SLICE) {
            return (selected, Some(partition.clone()));
        }
    }
    (selected, None)
}

/// The unfinished group of a cursor, or else the start of the one that `next` finds after it.
fn resume(cursor: Cursor, next: impl FnOnce(Option<&Str>) -> Option<Str>) -> Cursor {
    match cursor {
        Some((_, Some(_))) => cursor,
        done => Some((next(done.as_ref().map(|(id, _)| id))?, None)),
    }
}

/// The next group whose offsets can expire.
fn expirable_after(groups: &GroupManager, id: Option<&Str>) -> Option<Str> {
    let typed = groups.typed().into_iter().filter_map(|it| it.list(id).next());
    let typed = typed.filter(|(_, group)| group.has_offsets()).map(|(id, _)| id);
    let classic = groups.classic().latest().range::<Str, _>(behind(id)).next().map(|(id, _)| id);
    typed.chain(classic).min().cloned()
}
