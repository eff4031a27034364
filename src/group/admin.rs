//! ListGroups, DescribeGroups and DeleteGroups for one coordinator's groups.

use std::collections::BTreeSet;

use protocol::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::list_groups_response::ListedGroup;
use protocol::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ErrorCode, ListGroupsRequest, ListGroupsResponse, Str, static_str,
};

use crate::group::{Group, GroupState, Member};
use crate::machine::{GroupCoordinator, GroupTurn, own};
use crate::message::deleted;
use crate::record::group_tombstone;

/// The only supported group type.
const CLASSIC: &str = "classic";
/// The state reported for an unknown group.
const DEAD: &str = "Dead";
/// From this version on, an unknown group is an error.
const VERSION_NOT_FOUND: i16 = 6;

impl GroupCoordinator {
    /// Lists the groups that match the filters. An empty filter matches all.
    pub(crate) fn list(&self, request: &ListGroupsRequest) -> ListGroupsResponse {
        let states = listed_states(request);
        let groups = self.visible.groups(&self.groups);
        let groups = groups.filter(|(_, group)| states.contains(&self.visible.state(group)));
        let groups = groups.map(|(id, group)| ListedGroup {
            group_id: id.clone(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            group_state: static_str(self.visible.state(group).name()),
            group_type: static_str(CLASSIC),
            ..Default::default()
        });
        ListGroupsResponse { groups: groups.collect(), ..Default::default() }
    }

    /// Describes groups, without their authorized operations.
    pub(crate) fn describe(
        &self,
        version: i16,
        request: &DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let groups = request.groups.iter().map(|id| match self.visible.group(&self.groups, id) {
            Some(group) => describe_group(id, group, self.visible.state(group)),
            None => self.describe_missing(id, version),
        });
        DescribeGroupsResponse { groups: groups.collect(), ..Default::default() }
    }

    fn describe_missing(&self, id: &Str, version: i16) -> DescribedGroup {
        let group_state = static_str(DEAD);
        let missing = DescribedGroup { group_id: id.clone(), group_state, ..Default::default() };
        if version < VERSION_NOT_FOUND {
            return missing;
        }
        let why =
            if self.unserved.has(id) { "uses an unsupported protocol" } else { "does not exist" };
        DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND,
            error_message: Some(Str::from(format!("group '{id}' {why}"))),
            ..missing
        }
    }

    /// Deletes empty groups and their offsets. A repeated id gets one result.
    pub(crate) fn delete(
        &mut self,
        turn: &mut GroupTurn<'_>,
        request: &DeleteGroupsRequest,
    ) -> DeleteGroupsResponse {
        let names: BTreeSet<&Str> = request.groups_names.iter().collect();
        let mut results = Vec::new();
        for id in names {
            let outcome = self.delete_one(turn, id);
            results.push(deleted(id, outcome.err().unwrap_or(ErrorCode::NONE)));
        }
        DeleteGroupsResponse { results, ..Default::default() }
    }

    fn delete_one(&mut self, turn: &mut GroupTurn<'_>, id: &Str) -> Result<(), ErrorCode> {
        let group = self.groups.get(id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        if group.state != GroupState::Empty {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        let id = &own(id);
        for topic_partition in self.offsets.partitions(id) {
            self.remove_offset(turn, id, &topic_partition);
        }
        turn.write(&[group_tombstone(id)]).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
        self.drop_group(turn, id);
        Ok(())
    }
}

/// An equivalent request with short filters, which is cheap to copy for every coordinator.
pub fn reduce_list_filters(request: &ListGroupsRequest) -> ListGroupsRequest {
    let names = listed_states(request).into_iter().map(GroupState::name);
    // No listed group is dead. That entry keeps the filter from being empty, which matches all.
    let states_filter = names.chain([DEAD]).map(static_str).collect();
    ListGroupsRequest { states_filter, ..Default::default() }
}

/// The states in which a group passes both filters.
fn listed_states(request: &ListGroupsRequest) -> Vec<GroupState> {
    let (types, states) = (&request.types_filter, &request.states_filter);
    if !types.is_empty() && !types.iter().any(|name| name.eq_ignore_ascii_case(CLASSIC)) {
        return Vec::new();
    }
    let is_named = |state: &GroupState| {
        states.iter().any(|name| name.trim().eq_ignore_ascii_case(state.name()))
    };
    GroupState::ALL.into_iter().filter(|state| states.is_empty() || is_named(state)).collect()
}

/// Member metadata and assignments are included only for a stable group.
fn describe_group(id: &Str, group: &Group, state: GroupState) -> DescribedGroup {
    let is_stable = state == GroupState::Stable;
    let protocol = group.protocol_name.clone().unwrap_or_default();
    let member = |(id, member): (&Str, &Member)| {
        let described = DescribedGroupMember {
            member_id: id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            ..Default::default()
        };
        if !is_stable {
            return described;
        }
        DescribedGroupMember {
            member_metadata: member.metadata(&protocol),
            member_assignment: member.assignment.clone(),
            ..described
        }
    };
    DescribedGroup {
        group_id: id.clone(),
        group_state: static_str(state.name()),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: if is_stable { protocol.clone() } else { Str::new() },
        members: group.members().iter().map(member).collect(),
        ..Default::default()
    }
}
