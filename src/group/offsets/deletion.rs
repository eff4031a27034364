//! Removes the offsets that DeleteGroups or OffsetDelete names, in slices of bounded work.
//!
//! Other requests that may write queue meanwhile, so no member joins a group that has lost some of
//! its offsets.

use std::collections::VecDeque;

use base::{PartitionIndex, SortedSet, Token};
use coordinator::Turn;
use protocol::offset_delete_request::OffsetDeleteRequestTopic;
use protocol::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::{DeleteGroupsRequest, DeleteGroupsResponse, ErrorCode, OffsetDeleteResponse, Str};

use super::OffsetManager;
use crate::classic::group::GroupState;
use crate::manager::GroupManager;
use crate::message::{deleted, own};
use crate::turn::{GROUP_WORK, Machine, has_room};

/// The progress of an OffsetDelete. Each slice frees the topics that it has finished.
#[derive(Debug, Default)]
pub(super) struct OffsetsToDelete {
    topics: VecDeque<OffsetDeleteRequestTopic>,
    /// The results of the first of `topics` so far.
    partitions: Vec<OffsetDeleteResponsePartition>,
    results: Vec<OffsetDeleteResponseTopic>,
}

impl OffsetsToDelete {
    pub(super) fn new(topics: Vec<OffsetDeleteRequestTopic>) -> Self {
        let results = Vec::with_capacity(topics.len());
        Self { topics: topics.into(), partitions: Vec::new(), results }
    }
}

impl OffsetManager {
    /// Runs one slice from the group at index `next`. Returns whether it has reached the end, after
    /// which [`Self::delete_groups`] finds little left to do.
    pub(super) fn empty_groups(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &GroupManager,
        request: &DeleteGroupsRequest,
        next: &mut usize,
    ) -> bool {
        while let Some(id) = request.groups_names.get(*next) {
            turn.charge(GROUP_WORK);
            if groups.check_empty(id).is_ok() {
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

    /// Deletes empty groups and their offsets. A repeated id gets one result.
    pub(super) fn delete_groups(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        request: &DeleteGroupsRequest,
        ticket: Token,
    ) -> DeleteGroupsResponse {
        let names: SortedSet<&Str> = request.groups_names.iter().collect();
        let mut results = Vec::new();
        for id in names {
            let outcome = match groups.shares().get(id) {
                Some(_) => groups.delete_share_group(turn, id, ticket),
                None => groups.check_empty(id).and_then(|()| {
                    self.remove_all(turn, &own(id))?;
                    groups.delete(turn, id)
                }),
            };
            results.push(deleted(id, outcome.err().unwrap_or(ErrorCode::NONE)));
        }
        DeleteGroupsResponse { results, ..Default::default() }
    }

    fn remove_all(&mut self, turn: &mut Turn<'_, impl Machine>, id: &Str) -> Result<(), ErrorCode> {
        while let Some(partition) = self.offsets.any_of(id).cloned() {
            if !self.remove_offset(turn, id, &partition) {
                return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
            }
        }
        Ok(())
    }

    /// Runs one slice of OffsetDelete. The last one returns the response.
    pub(super) fn delete_offsets(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &GroupManager,
        group_id: &Str,
        OffsetsToDelete { topics, partitions, results }: &mut OffsetsToDelete,
    ) -> Option<OffsetDeleteResponse> {
        if let Err(error_code) = may_delete_offsets(groups, group_id) {
            return Some(OffsetDeleteResponse { error_code, ..Default::default() });
        }
        let id = &own(group_id);
        while let Some(requested) = topics.front() {
            if !has_room(turn) {
                return None;
            }
            turn.charge(1);
            let name = &requested.name;
            let topic = turn.metadata.topic_by_name(name);
            let is_subscribed = topic.is_some() && groups.is_subscribed(id, name);
            partitions.reserve_exact(requested.partitions.len() - partitions.len());
            for partition in &requested.partitions[partitions.len()..] {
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
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code,
                    ..Default::default()
                });
            }
            let (name, partitions) = (name.clone(), std::mem::take(partitions));
            results.push(OffsetDeleteResponseTopic { name, partitions, ..Default::default() });
            topics.pop_front();
        }
        Some(OffsetDeleteResponse { topics: std::mem::take(results), ..Default::default() })
    }
}

fn may_delete_offsets(groups: &GroupManager, group_id: &str) -> Result<(), ErrorCode> {
    if let Some(group) = groups.find(group_id) {
        return group.has_offsets().then_some(()).ok_or(ErrorCode::GROUP_ID_NOT_FOUND);
    }
    let group = groups.classic().get(group_id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
    if group.state != GroupState::Empty && !group.uses_consumer_protocol() {
        return Err(ErrorCode::NON_EMPTY_GROUP);
    }
    Ok(())
}
