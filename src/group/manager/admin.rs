//! ListGroups, DescribeGroups, and the removal of an empty group of any type.

use base::SortedSet;
use coordinator::Turn;
use protocol::describe_groups_response::DescribedGroup;
use protocol::list_groups_response::ListedGroup;
use protocol::{
    DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode, ListGroupsRequest,
    ListGroupsResponse, Str, static_str,
};

use super::{GroupManager, TYPES};
use crate::classic::CLASSIC;
use crate::classic::group::GroupState;
use crate::classic::record::group_tombstone;
use crate::message::own;
use crate::turn::{Machine, context};

/// The state reported for an unknown group.
const DEAD: &str = "Dead";
/// From this version on, an unknown group is an error.
const VERSION_NOT_FOUND: i16 = 6;

impl GroupManager {
    /// Lists the groups that match the filters. An empty filter matches all.
    pub(crate) fn list(&self, request: &ListGroupsRequest) -> ListGroupsResponse {
        let classic = self.classic.list_committed().map(|(id, group)| {
            let protocol_type = group.protocol_type.clone().unwrap_or_default();
            (id, CLASSIC, self.classic.committed_state(group).name(), protocol_type)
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
        let groups = request.groups.iter().map(|id| {
            self.classic.describe(id).unwrap_or_else(|| self.describe_missing(id, version))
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

    pub(crate) fn check_empty(&self, id: &str) -> Result<(), ErrorCode> {
        let is_empty = self.classic.get(id).map(|group| group.state == GroupState::Empty);
        let is_empty = is_empty.or_else(|| Some(self.find(id)?.size() == 0));
        is_empty
            .ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?
            .then_some(())
            .ok_or(ErrorCode::NON_EMPTY_GROUP)
    }

    /// Deletes an empty group. The caller has removed its offsets.
    pub(crate) fn delete(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
    ) -> Result<(), ErrorCode> {
        self.check_empty(id)?;
        let id = &own(id);
        if self.find(id).is_some() {
            let cx = context(turn, id);
            return self.owner(id).delete(turn, cx, None);
        }
        turn.write(&[group_tombstone(id)]).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
        self.classic.remove(turn, id);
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
