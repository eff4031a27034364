//! Removes the offsets that DeleteGroups or OffsetDelete names, in slices of bounded work.
//!
//! Other requests that may write queue meanwhile, so no member joins a group that has lost some of
//! its offsets. The request's own handler runs last, and finds little left to do.

use protocol::{DeleteGroupsRequest, OffsetDeleteRequest};

use crate::machine::{Deletion, GroupCoordinator, GroupTurn};
use crate::message::{GroupRequest, own};
use crate::sweeper::{GROUP_WORK, has_room};

impl GroupCoordinator {
    /// Runs one slice. The last one responds.
    pub(crate) fn run_deletion(&mut self, turn: &mut GroupTurn<'_>, mut deletion: Deletion) {
        let is_done = match &deletion.call.request {
            GroupRequest::Delete(request) => self.empty_groups(turn, request, &mut deletion.next.0),
            GroupRequest::DeleteOffsets(request) => {
                self.remove_named(turn, request, &mut deletion.next)
            }
            other => base::unexpected(&other),
        };
        if is_done {
            self.execute(turn, deletion.call, deletion.ticket);
        } else {
            self.deletion = Some(Deletion { continue_at: turn.now.mono, ..deletion });
        }
    }

    /// Returns whether it has reached the end.
    fn empty_groups(
        &mut self,
        turn: &mut GroupTurn<'_>,
        request: &DeleteGroupsRequest,
        next: &mut usize,
    ) -> bool {
        while let Some(id) = request.groups_names.get(*next) {
            turn.charge(GROUP_WORK);
            if self.check_empty(id).is_ok() {
                let id = &own(id);
                while let Some(partition) = self.offsets.any_of(id).cloned()
                    && self.remove_offset(turn, id, &partition)
                {
                    if !has_room(turn) {
                        return false;
                    }
                }
            }
            *next += 1;
        }
        true
    }

    /// Returns whether it has reached the end.
    fn remove_named(
        &mut self,
        turn: &mut GroupTurn<'_>,
        request: &OffsetDeleteRequest,
        next: &mut (usize, usize),
    ) -> bool {
        if self.may_delete_offsets(&request.group_id).is_err() {
            return true;
        }
        let id = &own(&request.group_id);
        while let Some(topic) = request.topics.get(next.0) {
            let check = self.check_deletion(turn.metadata, id, &topic.name);
            while let Some(partition) = topic.partitions.get(next.1) {
                if !has_room(turn) {
                    return false;
                }
                turn.charge(1);
                if !check(partition.partition_index).is_error() {
                    self.delete_offset(turn, id, &(topic.name.clone(), partition.partition_index));
                }
                next.1 += 1;
            }
            *next = (next.0 + 1, 0);
        }
        true
    }
}
