//! Rebalances: the join phase, the sync phase and their timeouts.

use base::{Instant, millis};
use bytes::Bytes;
use coordinator::Turn;
use protocol::{ErrorCode, Str, SyncGroupResponse};

use super::group::{Group, GroupState};
use super::join::joined;
use super::reason::Reason;
use super::record::group_metadata;
use super::{ClassicGroups, Timer};
use crate::message::{GroupReply, sync_error};
use crate::turn::Machine;

/// The minimum join timeout. A static member with a timeout of zero would otherwise make the timer
/// fire continuously.
const JOIN_TIMEOUT_MS_MIN: i32 = 100;

impl ClassicGroups {
    /// Starts a rebalance, or checks whether the current join phase is complete.
    pub(super) fn rebalance_or_complete(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        reason: Reason<'_>,
    ) {
        if self.group_mut(id).state == GroupState::PreparingRebalance {
            self.maybe_complete_join(turn, id);
        } else {
            self.prepare_rebalance(turn, id, reason);
        }
    }

    /// Ends the join phase when everyone joined. The first one always lasts its delay.
    pub(super) fn maybe_complete_join(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) {
        let group = self.group_mut(id);
        let is_preparing = group.state == GroupState::PreparingRebalance;
        if is_preparing && !group.is_initial && group.has_all_joined() {
            self.complete_join(turn, id);
        }
    }

    /// Begins a rebalance.
    pub(super) fn prepare_rebalance(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        reason: Reason<'_>,
    ) {
        if self.group_mut(id).state == GroupState::CompletingRebalance {
            self.fail_sync(turn, id, ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let delay_ms = self.config.initial_rebalance_delay_ms;
        let group = self.group_mut(id);
        tracing::info!(
            group = ?id,
            generation = group.generation,
            reason = reason.cause,
            member = reason.member,
            client_reason = reason.client,
            "rebalance started"
        );
        group.pending_sync.clear();
        let sync_timer = group.sync_timer.take();
        group.is_initial = group.state == GroupState::Empty;
        let is_initial = group.is_initial;
        let timeout_ms = group.rebalance_timeout_ms();
        group.transition(GroupState::PreparingRebalance, turn.date_ms());
        debug_assert!(
            group.members().values().all(|member| member.awaiting_sync.is_none()),
            "no SyncGroup waits during a join phase"
        );
        let is_complete = group.has_all_joined();
        self.cancel(sync_timer);
        if is_initial {
            let remaining_ms = timeout_ms.saturating_sub(delay_ms).max(0);
            self.set_initial_delay(turn.now.mono, id, delay_ms, remaining_ms);
        } else if is_complete {
            self.complete_join(turn, id);
        } else {
            self.set_join_timeout(turn.now.mono, id);
        }
    }

    fn set_initial_delay(&mut self, now: Instant, id: &Str, delay_ms: i32, remaining_ms: i32) {
        let kind = Timer::InitialDelay { group: id.clone(), delay_ms, remaining_ms };
        let timer = self.timers.set(now + millis(delay_ms), kind);
        let former = self.group_mut(id).join_timer.replace(timer);
        self.cancel(former);
    }

    fn set_join_timeout(&mut self, now: Instant, id: &Str) {
        let timeout_ms = self.group_mut(id).rebalance_timeout_ms().max(JOIN_TIMEOUT_MS_MIN);
        let kind = Timer::JoinTimeout { group: id.clone() };
        let timer = self.timers.set(now + millis(timeout_ms), kind);
        let former = self.group_mut(id).join_timer.replace(timer);
        self.cancel(former);
    }

    /// Ends the initial delay, or extends it if a member joined during it.
    pub(super) fn initial_delay_over(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        delay_ms: i32,
        remaining_ms: i32,
    ) {
        let delay_ms_max = self.config.initial_rebalance_delay_ms;
        let group = self.group_mut(id);
        if !group.new_member_added || remaining_ms == 0 {
            return self.complete_join(turn, id);
        }
        group.new_member_added = false;
        let next_ms = delay_ms_max.min(remaining_ms);
        self.set_initial_delay(turn.now.mono, id, next_ms, (remaining_ms - delay_ms).max(0));
    }

    /// Ends the join phase and removes the dynamic members that did not rejoin.
    pub(super) fn complete_join(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) {
        let group = self.group_mut(id);
        let timer = group.join_timer.take();
        let late = group
            .members()
            .iter()
            .filter(|(_, member)| member.awaiting_join.is_none() && member.instance_id.is_none());
        let late: Vec<Str> = late.map(|(id, _)| id.clone()).collect();
        self.cancel(timer);
        for member in late {
            tracing::info!(group = ?id, ?member, "removing member that did not rejoin in time");
            self.remove_member(turn, id, &member, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        let group = self.group_mut(id);
        if !group.elect_joined_leader() && !group.members().is_empty() {
            // No member rejoined. Static members get another join timeout.
            return self.set_join_timeout(turn.now.mono, id);
        }
        group.next_generation(turn.date_ms());
        group.is_initial = false;
        group.new_member_added = false;
        if group.state == GroupState::Empty {
            log_completion(id, group);
            let record = group_metadata(id, group, |_, _| Bytes::new());
            if turn.write(&[record]).is_err() {
                tracing::warn!(group = ?id, "group record exceeds the batch size limit");
            }
            return;
        }
        self.respond_to_joins(turn, id);
        debug_assert_eq!(self.groups[id].joined(), 0, "no JoinGroup waits after a join phase");
        self.set_sync_timeout(turn.now.mono, id);
    }

    fn respond_to_joins(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) {
        let group = self.group_mut(id);
        let members: Vec<Str> = group.members().keys().cloned().collect();
        tracing::debug!(group = ?id, generation = group.generation, members = members.len(),
            "join phase completed");
        for member_id in members {
            let group = self.group_mut(id);
            if let Some((ticket, version)) = group.take_join(&member_id) {
                let response = joined(group, &member_id, version, group.is_leader(&member_id));
                turn.respond_now(ticket, GroupReply::Join(response));
            }
            if let Some(member) = group.member_mut(&member_id) {
                member.is_new = false;
            }
            group.pending_sync.insert(member_id.clone());
            self.renew_session(turn.now.mono, id, &member_id);
        }
    }

    fn set_sync_timeout(&mut self, now: Instant, id: &Str) {
        let group = self.group_mut(id);
        let within = millis(group.rebalance_timeout_ms());
        let kind = Timer::SyncTimeout { group: id.clone(), generation: group.generation };
        let timer = self.timers.set(now + within, kind);
        let former = self.group_mut(id).sync_timer.replace(timer);
        self.cancel(former);
    }

    /// Removes the members that did not send SyncGroup in time.
    pub(super) fn sync_expired(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        generation: i32,
    ) {
        let group = self.group_mut(id);
        let is_due = matches!(group.state, GroupState::CompletingRebalance | GroupState::Stable);
        let late = std::mem::take(&mut group.pending_sync);
        let Some(first) = late.first().filter(|_| group.generation == generation && is_due) else {
            return;
        };
        for member in &late {
            self.remove_member(turn, id, member, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.prepare_rebalance(turn, id, Reason::member("SyncGroup timed out", first, None));
    }

    /// The session of a member or pending member has expired.
    pub(super) fn session_expired(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        member_id: &Str,
    ) {
        let group = self.group_mut(id);
        let is_pending = group.pending.contains_key(member_id);
        if let Some(member) = group.member_mut(member_id) {
            member.session_timer = None;
            if member.is_waiting() {
                return;
            }
            tracing::debug!(group = ?id, member = ?member_id, "member session expired");
        } else if !is_pending {
            return;
        }
        self.remove_member(turn, id, member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        let group = self.group_mut(id);
        match group.state {
            GroupState::Stable | GroupState::CompletingRebalance if !is_pending => {
                let reason = Reason::member("session timed out", member_id, None);
                self.prepare_rebalance(turn, id, reason);
            }
            GroupState::PreparingRebalance if group.has_all_joined() => {
                self.complete_join(turn, id);
            }
            _ => {}
        }
    }

    /// Registers a pending member id.
    pub(super) fn add_pending_member(&mut self, now: Instant, id: &Str, member_id: &Str, ms: i32) {
        let kind = Timer::Session { group: id.clone(), member: member_id.clone() };
        let timer = self.timers.set(now + millis(ms), kind);
        let former = self.group_mut(id).pending.insert(member_id.clone(), timer);
        self.cancel(former);
    }

    /// Fails every pending SyncGroup and clears the assignments.
    pub(super) fn fail_sync(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        error: ErrorCode,
    ) {
        let members: Vec<Str> = self.group_mut(id).members().keys().cloned().collect();
        for member_id in members {
            let member = self.group_mut(id).member_mut(&member_id);
            let Some(member) = member else { continue };
            member.assignment = Bytes::new();
            if let Some(ticket) = member.awaiting_sync.take() {
                turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
                self.renew_session(turn.now.mono, id, &member_id);
            }
        }
    }

    /// Responds to every pending SyncGroup once the assignment is committed.
    pub(super) fn respond_to_syncs(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) {
        let members: Vec<Str> = self.group_mut(id).members().keys().cloned().collect();
        for member_id in members {
            let group = self.group_mut(id);
            let member = group.member_mut(&member_id);
            let Some(ticket) = member.and_then(|member| member.awaiting_sync.take()) else {
                continue;
            };
            let response = self.assignment_of(id, &member_id);
            turn.respond(ticket, GroupReply::Sync(response));
            self.renew_session(turn.now.mono, id, &member_id);
        }
    }

    /// The SyncGroup response for a member of a stable group.
    pub(super) fn assignment_of(&mut self, id: &Str, member_id: &str) -> SyncGroupResponse {
        let group = self.group_mut(id);
        let assignment = group.member(member_id).map(|member| member.assignment.clone());
        SyncGroupResponse {
            protocol_type: group.protocol_type.clone(),
            protocol_name: group.protocol_name.clone(),
            assignment: assignment.unwrap_or_default(),
            ..Default::default()
        }
    }
}

/// A rebalance is complete when the group is stable or empty.
pub(super) fn log_completion(id: &Str, group: &Group) {
    tracing::info!(
        group = ?id,
        generation = group.generation,
        members = group.members().len(),
        protocol = group.protocol_name.as_deref(),
        "rebalance completed"
    );
}
