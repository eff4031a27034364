//! SyncGroup and Heartbeat.

use base::{Instant, SortedMap, Token};
use bytes::Bytes;
use coordinator::Turn;
use protocol::{ErrorCode, HeartbeatRequest, Str, SyncGroupRequest};

use super::ClassicGroups;
use super::group::{Group, GroupState};
use super::reason::Reason;
use super::rebalance::log_completion;
use super::record::group_metadata;
use crate::message::{GroupReply, own, sync_error};
use crate::turn::Machine;

impl ClassicGroups {
    /// Handles SyncGroup. The response waits for the leader's assignment.
    pub(crate) fn sync(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        request: &SyncGroupRequest,
        ticket: Token,
    ) {
        let checked = self.groups.get(&request.group_id).map(|group| check_sync(group, request));
        let state = match checked.unwrap_or(Err(ErrorCode::UNKNOWN_MEMBER_ID)) {
            Ok(state) => state,
            Err(error) => {
                return turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
            }
        };
        let (id, member_id) = (own(&request.group_id), own(&request.member_id));
        let group = self.group_mut(&id);
        group.pending_sync.remove(&member_id);
        let timer = if group.pending_sync.is_empty() { group.sync_timer.take() } else { None };
        self.cancel(timer);
        if state == GroupState::Stable {
            let response = self.assignment_of(&id, &member_id);
            return turn.respond(ticket, GroupReply::Sync(response));
        }
        let group = self.group_mut(&id);
        let is_leader = group.is_leader(&member_id);
        let member = group.member_mut(&member_id).expect("the member was checked");
        if let Some(superseded) = member.awaiting_sync.replace(ticket) {
            let response = sync_error(ErrorCode::REBALANCE_IN_PROGRESS);
            turn.respond_now(superseded, GroupReply::Sync(response));
        }
        if is_leader {
            self.assign(turn, &id, request);
        }
    }

    /// Stores the leader's assignment.
    fn assign(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str, request: &SyncGroupRequest) {
        let group = self.group_mut(id);
        let given = request.assignments.iter().filter(|it| group.member(&it.member_id).is_some());
        let given: SortedMap<&str, &Bytes> =
            given.map(|part| (&*part.member_id, &part.assignment)).collect::<SortedMap<_, _>>();
        let assignment = |member: &str| -> Bytes {
            given.get(member).map(|part| Bytes::copy_from_slice(part)).unwrap_or_default()
        };
        assert_eq!(
            group.state,
            GroupState::CompletingRebalance,
            "a generation is assigned once, after its join phase"
        );
        let record = group_metadata(id, group, |member, _| assignment(member));
        if turn.write(&[record]).is_err() {
            tracing::warn!(group = ?id, "assignment exceeds the batch size limit");
            self.fail_sync(turn, id, ErrorCode::UNKNOWN_SERVER_ERROR);
            return self.prepare_rebalance(turn, id, Reason::new("assignment too large"));
        }
        let members: Vec<Str> = group.members().keys().cloned().collect();
        for member_id in members {
            let assignment = assignment(&member_id);
            if let Some(member) = group.member_mut(&member_id) {
                member.assignment = assignment;
            }
        }
        group.assigned_at = turn.position();
        group.transition(GroupState::Stable, turn.date_ms());
        log_completion(id, group);
        self.rebalances += 1;
        self.respond_to_syncs(turn, id);
    }

    /// Renews a member's session.
    pub(crate) fn heartbeat(
        &mut self,
        now: Instant,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let group = self.groups.get(&request.group_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        group.check_member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id != group.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        let state = group.state;
        self.renew_session(now, &request.group_id, &request.member_id);
        match state {
            GroupState::Empty => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            GroupState::PreparingRebalance => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }
}

/// The state of the group, if the member may sync in it.
fn check_sync(group: &Group, request: &SyncGroupRequest) -> Result<GroupState, ErrorCode> {
    if group.state == GroupState::Empty {
        return Err(ErrorCode::UNKNOWN_MEMBER_ID);
    }
    group.check_member(&request.member_id, request.group_instance_id.as_ref())?;
    if request.generation_id != group.generation {
        return Err(ErrorCode::ILLEGAL_GENERATION);
    }
    let differs =
        |given: &Option<Str>, own: &Option<Str>| given.is_some() && own.is_some() && given != own;
    if differs(&request.protocol_type, &group.protocol_type)
        || differs(&request.protocol_name, &group.protocol_name)
    {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    if group.state == GroupState::PreparingRebalance {
        return Err(ErrorCode::REBALANCE_IN_PROGRESS);
    }
    Ok(group.state)
}
