//! ListGroups, DescribeGroups and DeleteGroups for one coordinator's groups.

use base::{SortedSet, Token};
use protocol::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::list_groups_response::ListedGroup;
use protocol::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ErrorCode, ListGroupsRequest, ListGroupsResponse, Str, static_str,
};

use crate::dispatch::TYPES;
use crate::group::{Group, GroupState, Member};
use crate::machine::{GroupCoordinator, GroupTurn, context};
use crate::message::{deleted, own};
use crate::record::group_tombstone;

pub(crate) const CLASSIC: &str = "classic";
/// The state reported for an unknown group.
const DEAD: &str = "Dead";
/// From this version on, an unknown group is an error.
const VERSION_NOT_FOUND: i16 = 6;

impl GroupCoordinator {
    /// Lists the groups that match the filters. An empty filter matches all.
    pub(crate) fn list(&self, request: &ListGroupsRequest) -> ListGroupsResponse {
        let classic = self.visible.groups(&self.groups).map(|(id, group)| {
            let protocol_type = group.protocol_type.clone().unwrap_or_default();
            (id, CLASSIC, self.visible.state(group).name(), protocol_type)
        });
        let typed = self.typed().into_iter().flat_map(|groups| groups.list_committed(None));
        let typed = typed.map(|(id, it)| (id, it.kind(), it.state(), static_str(it.kind())));
        let filters = reduce_list_filters(request);
        let groups = classic
            .chain(typed)
            .filter(|(_, kind, state, _)| has_type(&filters, kind) && has_state(&filters, state));
        let groups = groups.map(|(id, kind, state, protocol_type)| ListedGroup {
            group_id: id.clone(),
            protocol_type,
            group_state: static_str(state),
            group_type: static_str(kind),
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
        let why = match self.find_committed(id) {
            Some(group) => &format!("is a {} group, not a classic one", group.kind()),
            None => "does not exist",
        };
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
        ticket: Token,
    ) -> DeleteGroupsResponse {
        let names: SortedSet<&Str> = request.groups_names.iter().collect();
        let mut results = Vec::new();
        for id in names {
            let outcome = match self.shares.get(id) {
                Some(_) => self.delete_share_group(turn, id, ticket),
                None => self.delete_one(turn, id),
            };
            results.push(deleted(id, outcome.err().unwrap_or(ErrorCode::NONE)));
        }
        DeleteGroupsResponse { results, ..Default::default() }
    }

    pub(crate) fn check_empty(&self, id: &str) -> Result<(), ErrorCode> {
        let is_empty = self.groups.get(id).map(|group| group.state == GroupState::Empty);
        let is_empty = is_empty.or_else(|| Some(self.find(id)?.size() == 0));
        is_empty
            .ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?
            .then_some(())
            .ok_or(ErrorCode::NON_EMPTY_GROUP)
    }

    pub(crate) fn delete_one(
        &mut self,
        turn: &mut GroupTurn<'_>,
        id: &Str,
    ) -> Result<(), ErrorCode> {
        self.check_empty(id)?;
        let id = &own(id);
        while let Some(topic_partition) = self.offsets.any_of(id).cloned() {
            if !self.remove_offset(turn, id, &topic_partition) {
                return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
            }
        }
        if self.find(id).is_some() {
            let cx = context(turn, id);
            return self.owner(id).delete(turn, cx, None);
        }
        turn.write(&[group_tombstone(id)]).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
        self.drop_group(turn, id);
        Ok(())
    }
}

/// An equivalent request with short filters, which is cheap to copy for every coordinator.
pub fn reduce_list_filters(request: &ListGroupsRequest) -> ListGroupsRequest {
    let typed = TYPES.iter().flat_map(|(_, states)| states.iter().copied());
    let states = GroupState::ALL.map(GroupState::name).into_iter().chain(typed);
    let states = SortedSet::from_iter(states).into_iter().filter(|state| has_state(request, state));
    let types =
        TYPES.iter().map(|(name, _)| *name).chain([CLASSIC]).filter(|kind| has_type(request, kind));
    // No listed group is dead. That entry keeps a filter from being empty, which matches all.
    ListGroupsRequest {
        states_filter: states.chain([DEAD]).map(static_str).collect(),
        types_filter: types.chain([DEAD]).map(static_str).collect(),
        ..Default::default()
    }
}

fn has_type(request: &ListGroupsRequest, kind: &str) -> bool {
    let filter = &request.types_filter;
    filter.is_empty() || filter.iter().any(|name| name.eq_ignore_ascii_case(kind))
}

fn has_state(request: &ListGroupsRequest, state: &str) -> bool {
    let filter = &request.states_filter;
    filter.is_empty() || filter.iter().any(|name| name.trim().eq_ignore_ascii_case(state))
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
