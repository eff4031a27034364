//! The committed view of classic groups, for ListGroups and DescribeGroups.

use protocol::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::{Str, static_str};

use super::ClassicGroups;
use super::group::{Group, GroupState, Member};

impl ClassicGroups {
    pub(crate) fn describe(&self, id: &Str) -> Option<DescribedGroup> {
        let group = self.undo.committed(id, self.groups.get(id))?;
        Some(describe_group(id, group, self.committed_state(group)))
    }

    pub(crate) fn list_committed(&self) -> impl Iterator<Item = (&Str, &Group)> {
        let present = self.groups.iter().map(|(id, it)| (id, self.undo.committed(id, Some(it))));
        let changed = self.undo.changed_from(Str::new());
        let deleted = changed.filter(|(id, _)| !self.groups.contains_key(*id));
        present.chain(deleted).filter_map(|(id, group)| Some((id, group?)))
    }

    /// A group is not stable before its assignment is committed.
    pub(crate) fn committed_state(&self, group: &Group) -> GroupState {
        match group.state {
            GroupState::Stable if group.assigned_at > self.committed => {
                GroupState::CompletingRebalance
            }
            state => state,
        }
    }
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
