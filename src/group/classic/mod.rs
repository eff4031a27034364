//! Classic groups, whose leader computes the assignment: JoinGroup, SyncGroup, Heartbeat and
//! LeaveGroup.
//!
//! Reads see assignments and the existence of a group as committed. Membership and the progress of
//! a rebalance have no records of their own, so reads see their latest state.

mod describe;
pub(crate) mod group;
pub(crate) mod join;
mod leave;
mod reason;
mod rebalance;
pub(crate) mod record;
mod sync;

use std::ops::RangeInclusive;

use base::{Instant, SortedMap, SortedSet, TimerId, Timers, millis};
use coordinator::{Position, Turn, Uncommitted};
use protocol::{ErrorCode, GroupMetadataValue, Str};

use self::group::{Group, GroupState};
use self::reason::Reason;
use crate::message::{GroupReply, join_error, sync_error};
use crate::turn::{GROUP_WORK, Machine, SLICE, has_room};

/// The name of the group type.
pub(crate) const CLASSIC: &str = "classic";

#[derive(Debug)]
pub(crate) struct ClassicConfig {
    pub(crate) session_timeouts_ms: RangeInclusive<i32>,
    pub(crate) initial_rebalance_delay_ms: i32,
    pub(crate) group_size_max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Timer {
    /// The session of a member or pending member has expired.
    Session { group: Str, member: Str },
    /// The initial rebalance delay has passed. It is extended if members joined during it.
    InitialDelay { group: Str, delay_ms: i32, remaining_ms: i32 },
    /// The deadline for members to rejoin.
    JoinTimeout { group: Str },
    /// The deadline for members to send SyncGroup.
    SyncTimeout { group: Str, generation: i32 },
}

/// The classic groups of one coordinator.
#[derive(Debug)]
pub(crate) struct ClassicGroups {
    config: ClassicConfig,
    groups: SortedMap<Str, Group>,
    /// The creations and deletions above the high watermark.
    undo: Uncommitted<Str, Group>,
    committed: Position,
    timers: Timers<Timer>,
    rebalances: u64,
}

impl ClassicGroups {
    pub(crate) fn new(config: ClassicConfig) -> Self {
        let (groups, undo, committed, timers) = Default::default();
        Self { config, groups, undo, committed, timers, rebalances: 0 }
    }

    pub(crate) fn config(&self) -> &ClassicConfig {
        &self.config
    }

    pub(crate) fn latest(&self) -> &SortedMap<Str, Group> {
        &self.groups
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Group> {
        self.groups.get(id)
    }

    pub(crate) fn rebalances(&self) -> u64 {
        self.rebalances
    }

    #[cfg(test)]
    pub(crate) fn timer_count(&self) -> usize {
        self.timers.len()
    }

    /// Adds a group whose record, or first offset, has been written.
    pub(crate) fn insert(&mut self, turn: &Turn<'_, impl Machine>, id: &Str, group: Group) {
        self.groups.insert(id.clone(), group);
        self.undo.record(turn.position(), id.clone(), None);
        self.renew_sessions(turn.now.mono, id);
    }

    pub(crate) fn rebalance(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        cause: &'static str,
    ) {
        self.prepare_rebalance(turn, id, Reason::new(cause));
    }

    /// Removes a group whose tombstone has been written.
    pub(crate) fn remove(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) {
        if let Some(group) = self.evict(turn, id, ErrorCode::REBALANCE_IN_PROGRESS) {
            self.undo.record(turn.position(), id.clone(), Some(group));
        }
    }

    /// Restarts a member's session timer with its session timeout.
    pub(crate) fn renew_session(&mut self, now: Instant, group_id: &str, id: &str) {
        if let Some((group_id, group)) = self.groups.get_key_value(group_id)
            && let Some((id, member)) = group.members().get_key_value(id)
        {
            self.set_session_timer(now, &group_id.clone(), &id.clone(), member.session_timeout_ms);
        }
    }

    pub(crate) fn replay(&mut self, id: Str, value: Option<GroupMetadataValue>) {
        match value {
            Some(value) => self.groups.insert(id, record::read_group(value)),
            None => self.groups.remove(&id),
        };
    }

    /// A consumer that commits without joining leaves offsets but no group record.
    pub(crate) fn replay_offset(&mut self, id: &Str) {
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(None));
    }

    pub(crate) fn on_loaded(&mut self, turn: &mut Turn<'_, impl Machine>) {
        let ids: Vec<Str> = self.groups.keys().cloned().collect();
        for id in ids {
            self.renew_sessions(turn.now.mono, &id);
            if self.group_mut(&id).members().len() > self.config.group_size_max {
                self.rebalance(turn, &id, "group exceeds group.max.size");
            }
        }
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        self.committed = position;
        self.undo.commit(position);
    }

    /// Membership is not rolled back, because members have seen it. A group that lost its
    /// assignment rebalances, which writes a new record.
    pub(crate) fn rollback(&mut self, turn: &mut Turn<'_, impl Machine>, position: Position) {
        let mut restored = SortedSet::new();
        while let Some((id, previous)) = self.undo.undo_after(position) {
            self.evict(turn, &id, ErrorCode::NOT_COORDINATOR);
            self.groups.extend(previous.map(|group| (id.clone(), group)));
            restored.insert(id);
        }
        for id in restored {
            let Some(state) = self.groups.get(&id).map(|group| group.state) else { continue };
            self.renew_sessions(turn.now.mono, &id);
            if !matches!(state, GroupState::Empty | GroupState::Stable) {
                self.rebalance(turn, &id, "conversion could not be written");
            }
        }
        let unassigned = self.groups.iter().filter(|(_, group)| group.assigned_at > position);
        for id in unassigned.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let group = self.group_mut(&id);
            group.assigned_at = position;
            if group.state == GroupState::Stable {
                self.rebalance(turn, &id, "assignment could not be written");
            }
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    /// The largest group among those of the next slice of timers.
    pub(crate) fn timer_size(&self, now: Instant) -> usize {
        let due = self.timers.due(now).take(SLICE.default_count() / GROUP_WORK);
        let groups = due.filter_map(|timer| match timer {
            Timer::Session { group, .. }
            | Timer::InitialDelay { group, .. }
            | Timer::JoinTimeout { group }
            | Timer::SyncTimeout { group, .. } => self.get(group),
        });
        groups.map(Group::elements).max().unwrap_or(0)
    }

    pub(crate) fn on_timer(&mut self, turn: &mut Turn<'_, impl Machine>) {
        while has_room(turn)
            && let Some(kind) = self.timers.expired(turn.now.mono)
        {
            turn.charge(GROUP_WORK);
            self.on_timeout(turn, kind);
        }
    }

    pub(crate) fn on_unload(&mut self, turn: &mut Turn<'_, impl Machine>) {
        while let Some(id) = self.groups.keys().next().cloned() {
            self.evict(turn, &id, ErrorCode::NOT_COORDINATOR);
            tracing::debug!(group = ?id, "unloaded group");
        }
    }

    fn on_timeout(&mut self, turn: &mut Turn<'_, impl Machine>, kind: Timer) {
        match kind {
            Timer::Session { group, member } => self.session_expired(turn, &group, &member),
            Timer::InitialDelay { group, delay_ms, remaining_ms } => {
                self.group_mut(&group).join_timer = None;
                self.initial_delay_over(turn, &group, delay_ms, remaining_ms);
            }
            Timer::JoinTimeout { group } => {
                self.group_mut(&group).join_timer = None;
                self.complete_join(turn, &group);
            }
            Timer::SyncTimeout { group, generation } => {
                self.group_mut(&group).sync_timer = None;
                self.sync_expired(turn, &group, generation);
            }
        }
    }

    /// A group that is known to exist.
    fn group_mut(&mut self, id: &str) -> &mut Group {
        self.groups.get_mut(id).expect("the group exists")
    }

    /// Restarts a member's session timer with the given timeout.
    fn set_session_timer(&mut self, now: Instant, group_id: &Str, id: &Str, timeout_ms: i32) {
        let kind = Timer::Session { group: group_id.clone(), member: id.clone() };
        let timer = self.timers.set(now + millis(timeout_ms), kind);
        let group = self.groups.get_mut(group_id);
        let member = group.and_then(|group| group.member_mut(id));
        let former = match member {
            Some(member) => member.session_timer.replace(timer),
            None => Some(timer),
        };
        self.cancel(former);
    }

    /// Restarts the session timers of all members.
    fn renew_sessions(&mut self, now: Instant, id: &Str) {
        let members: Vec<Str> = self.group_mut(id).members().keys().cloned().collect();
        members.iter().for_each(|member| self.renew_session(now, id, member));
    }

    fn cancel(&mut self, timer: Option<TimerId>) {
        if let Some(timer) = timer {
            self.timers.cancel(timer);
        }
    }

    /// Removes a member or pending member and fails its pending requests.
    fn remove_member(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        group_id: &str,
        id: &str,
        error: ErrorCode,
    ) {
        let group = self.group_mut(group_id);
        let pending = group.pending.remove(id);
        let joining = group.take_join(id);
        let member = group.remove(id);
        self.cancel(pending);
        if let Some((ticket, _)) = joining {
            turn.respond_now(ticket, GroupReply::Join(join_error(Str::new(), error)));
        }
        if let Some(member) = member {
            self.cancel(member.session_timer);
            if let Some(ticket) = member.awaiting_sync {
                turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
            }
        }
    }

    /// Takes a group out of memory, cancels its timers and fails its members' pending requests.
    fn evict(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &str,
        error: ErrorCode,
    ) -> Option<Group> {
        let mut group = self.groups.remove(id)?;
        for member_id in group.members().keys().cloned().collect::<Vec<_>>() {
            if let Some((ticket, _)) = group.take_join(&member_id) {
                turn.respond_now(ticket, GroupReply::Join(join_error(member_id.clone(), error)));
            }
            let Some(member) = group.member_mut(&member_id) else { continue };
            if let Some(ticket) = member.awaiting_sync.take() {
                turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
            }
            self.cancel(member.session_timer.take());
        }
        for timer in std::mem::take(&mut group.pending).into_values() {
            self.timers.cancel(timer);
        }
        self.cancel(group.join_timer.take());
        self.cancel(group.sync_timer.take());
        Some(group)
    }
}
