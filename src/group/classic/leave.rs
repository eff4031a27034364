//! LeaveGroup.

use coordinator::Turn;
use protocol::leave_group_request::MemberIdentity;
use protocol::{ErrorCode, Str};

use super::ClassicGroups;
use super::group::GroupState;
use super::reason::Reason;
use crate::turn::Machine;

impl ClassicGroups {
    /// Removes members from a group that exists. Returns one result for each.
    pub(crate) fn leave(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        leaving: &[MemberIdentity],
    ) -> Vec<Result<(), ErrorCode>> {
        let results = Vec::from_iter(leaving.iter().map(|it| self.remove_one(turn, id, it)));
        if let Some((first, _)) = leaving.iter().zip(&results).find(|(_, it)| it.is_ok()) {
            match self.group_mut(id).state {
                GroupState::Empty => {}
                GroupState::PreparingRebalance => self.maybe_complete_join(turn, id),
                GroupState::Stable | GroupState::CompletingRebalance => {
                    let member = first.group_instance_id.as_ref().unwrap_or(&first.member_id);
                    let reason = Reason::member("member left", member, first.reason.as_deref());
                    self.prepare_rebalance(turn, id, reason);
                }
            }
        }
        results
    }

    fn remove_one(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        leaving: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        let group = self.group_mut(id);
        let instance_id = leaving.group_instance_id.as_ref();
        let member_id = if leaving.member_id.is_empty() {
            let current = instance_id.and_then(|instance_id| group.static_member(instance_id));
            current.cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?
        } else {
            if !group.pending.contains_key(&leaving.member_id) {
                group.check_member(&leaving.member_id, instance_id)?;
            }
            leaving.member_id.clone()
        };
        self.remove_member(turn, id, &member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        Ok(())
    }
}
