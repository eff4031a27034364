//! The one place that knows all group types with server-side assignment.
//!
//! An id belongs to at most one group. It changes its type only to or from a classic group.

use base::SortedSet;
use protocol::{ErrorCode, Str};

use crate::assignor::SLICE_WORK;
use crate::consumer::group::Consumer;
use crate::machine::{GroupCoordinator, GroupTurn, context};
use crate::membership::any::{AnyGroup, AnyGroups};
use crate::membership::assignment::JOIN_EPOCH;
use crate::membership::error::HeartbeatError;
use crate::membership::group::GroupType;
use crate::membership::groups::Context;
use crate::record::group_tombstone;
use crate::share::group::Share;
use crate::streams::group::Streams;

/// How many members are removed in one slice.
const EXPIRATIONS_MAX: usize = 32;

/// The name and the states of each type, in the order of [`GroupCoordinator::typed`].
pub(crate) const TYPES: &[(&str, &[&str])] = &[
    (Consumer::NAME, Consumer::STATES),
    (Share::NAME, Share::STATES),
    (Streams::NAME, Streams::STATES),
];

impl GroupCoordinator {
    pub(crate) fn typed(&self) -> [&dyn AnyGroups; TYPES.len()] {
        [&self.consumers, &self.shares, &self.streams]
    }

    pub(crate) fn typed_mut(&mut self) -> [&mut dyn AnyGroups; TYPES.len()] {
        [&mut self.consumers, &mut self.shares, &mut self.streams]
    }

    /// The group with this id, unless it is a classic one.
    pub(crate) fn find(&self, id: &str) -> Option<&dyn AnyGroup> {
        self.typed().into_iter().find_map(|groups| groups.get(id))
    }

    pub(crate) fn find_committed(&self, id: &str) -> Option<&dyn AnyGroup> {
        self.typed().into_iter().find_map(|groups| groups.get_committed(id))
    }

    /// The groups of the type of a group that is known to exist.
    pub(crate) fn owner(&mut self, id: &str) -> &mut dyn AnyGroups {
        self.typed_mut().into_iter().find(|it| it.get(id).is_some()).expect("the group exists")
    }

    /// Checks that a heartbeat for type `K` may use the id. A join may create the group.
    pub(crate) fn check_type<K: GroupType>(
        &self,
        id: &str,
        epoch: i32,
    ) -> Result<(), HeartbeatError> {
        // A classic group with members can only be upgraded to a consumer group.
        let converts = |is_empty| K::HAS_OFFSETS && is_empty || K::NAME == Consumer::NAME;
        let reason = match (self.find(id), self.groups.get(id)) {
            (Some(group), _) if group.kind() == K::NAME => return Ok(()),
            (Some(group), _) => format!("the id belongs to a {} group", group.kind()),
            _ if epoch != JOIN_EPOCH => format!("no {} group has this id", K::NAME),
            (None, Some(classic)) if !converts(classic.members().is_empty()) => {
                "the id belongs to a classic group".into()
            }
            (None, _) => return Ok(()),
        };
        Err(HeartbeatError(ErrorCode::GROUP_ID_NOT_FOUND, reason))
    }

    /// Writes the changes that a heartbeat has staged. They replace a classic group with this id.
    pub(crate) fn write_group<K: GroupType>(
        &mut self,
        turn: &mut GroupTurn<'_>,
        cx: Context<'_>,
    ) -> Result<(), ErrorCode> {
        let converts = self.groups.contains_key(cx.id);
        self.owner(cx.id).write(turn, cx, [converts.then(|| group_tombstone(cx.id)), None])?;
        if converts {
            tracing::info!(group = ?cx.id, "converted classic group to {} group", K::NAME);
            self.drop_group(turn, cx.id);
        }
        Ok(())
    }

    /// Removes members from a group that is not a classic one.
    pub(crate) fn remove_members(
        &mut self,
        turn: &mut GroupTurn<'_>,
        cx: Context<'_>,
        members: &SortedSet<Str>,
        reason: &str,
    ) -> Result<(), ErrorCode> {
        for member in members {
            tracing::info!(group = ?cx.id, ?member, reason, "removing member");
        }
        if members.is_empty() || self.downgrade_without(turn, cx, members) {
            return Ok(());
        }
        self.owner(cx.id).remove_members(turn, cx, members)
    }

    /// Removes expired members and runs background work, a bounded amount of each.
    pub(crate) fn run_typed_timers(&mut self, turn: &mut GroupTurn<'_>) {
        for index in 0..TYPES.len() {
            if self.typed_mut()[index].begin_slice(turn.now.mono)
                && self.expire_members(turn, index)
            {
                let (now, image) = (turn.now, turn.metadata);
                let has_run = self.typed_mut()[index].run_background(turn, now, image);
                turn.charge(if has_run { SLICE_WORK } else { 0 });
            }
        }
    }

    /// Returns whether the slice has time left.
    fn expire_members(&mut self, turn: &mut GroupTurn<'_>, index: usize) -> bool {
        for _ in 0..EXPIRATIONS_MAX {
            let expired = self.typed_mut()[index].pop_expired(turn.now.mono);
            let Some(((id, member), reason)) = expired else { break };
            let topics = self.find(&id).map(AnyGroup::topics_version);
            let cx = context(turn, &id);
            if self.remove_members(turn, cx, &SortedSet::from([member]), reason).is_err() {
                tracing::warn!(group = ?id, "member tombstones exceed the batch size limit");
            }
            // Hashing the remaining topics has used up the slice.
            if topics != self.find(&id).map(AnyGroup::topics_version) {
                return false;
            }
        }
        true
    }
}
