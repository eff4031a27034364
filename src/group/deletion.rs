//! Removes the offsets that DeleteGroups or OffsetDelete names, in slices of bounded work.
//!
//! Other requests that may write queue meanwhile, so no member joins a group that has lost some of
//! its offsets.

use base::PartitionIndex;
use protocol::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::{DeleteGroupsRequest, ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse};

use crate::group::GroupState;
use crate::machine::{GroupCoordinator, GroupTurn};
use crate::message::own;
use crate::sweeper::{GROUP_WORK, has_room};

impl GroupCoordinator {
    /// Runs one slice from the group at index `next`. Returns whether it has reached the end, after
    /// which the handler of DeleteGroups finds little left to do.
    pub(crate) fn empty_groups(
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

    /// Runs one slice of OffsetDelete and adds to its `results`. The last one returns the response.
    pub(crate) fn delete_offsets(
        &mut self,
        turn: &mut GroupTurn<'_>,
        request: &OffsetDeleteRequest,
        results: &mut Vec<OffsetDeleteResponseTopic>,
    ) -> Option<OffsetDeleteResponse> {
        if let Err(error_code) = self.may_delete_offsets(&request.group_id) {
            return Some(OffsetDeleteResponse { error_code, ..Default::default() });
        }
        let id = &own(&request.group_id);
        let first = results.len().saturating_sub(1);
        for (index, requested) in request.topics.iter().enumerate().skip(first) {
            let name = &requested.name;
            if index == results.len() {
                results
                    .push(OffsetDeleteResponseTopic { name: name.clone(), ..Default::default() });
            }
            let topic = turn.metadata.topic_by_name(name);
            let is_subscribed = topic.is_some() && self.is_subscribed(id, name);
            let results = &mut results[index].partitions;
            for partition in &requested.partitions[results.len()..] {
                if !has_room(turn) {
                    return None;
                }
                turn.charge(1);
                let partition_index = partition.partition_index;
                let error_code =
                    match topic.and_then(|it| it.partition(PartitionIndex(partition_index))) {
                        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                        Some(_) if is_subscribed => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
                        Some(_) => {
                            let is_removed =
                                self.remove_offset(turn, id, &(name.clone(), partition_index));
                            self.counters.offset_deletions += u64::from(is_removed);
                            ErrorCode::NONE
                        }
                    };
                results.push(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code,
                    ..Default::default()
                });
            }
        }
        Some(OffsetDeleteResponse { topics: std::mem::take(results), ..Default::default() })
    }

    fn may_delete_offsets(&self, group_id: &str) -> Result<(), ErrorCode> {
        if let Some(group) = self.find(group_id) {
            return group.has_offsets().then_some(()).ok_or(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        let group = self.groups.get(group_id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        if group.state != GroupState::Empty && !group.uses_consumer_protocol() {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        Ok(())
    }
}
