//! The requests for share groups, and their continuation once the share coordinator has responded.

use base::{Duration, Offset, PartitionIndex, SortedMap, SortedSet, Token, TopicId};

use coordinator::Turn;
use protocol::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, ErrorCode, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str, static_str,
};
use share_state::Failure;

use super::GroupManager;
use crate::membership::assignment::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::membership::error::HeartbeatError;
use crate::membership::groups::Context;
use crate::membership::sessions::RebalanceTimer;
use crate::message::{GroupEnvelope, GroupReply, ShareReply, ShareRequest, StateResponses, own};
use crate::record::STRING_BYTES_MAX;
use crate::share::group::Share;
use crate::share::jobs::{Outcome, Purpose};
use crate::share::{describe, heartbeat};
use crate::turn::{Machine, context};

/// The minimum time between a failed initialization and the heartbeat that repeats it.
const INITIALIZE_BACKOFF: Duration = Duration::from_secs(1);

impl GroupManager {
    /// The response may be incomplete until the jobs for `ticket` have ended.
    pub(crate) fn handle_share(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &ShareRequest,
        ticket: Token,
    ) -> ShareReply {
        let reply =
            match request {
                ShareRequest::Heartbeat(request) => {
                    let response = self.share_heartbeat(turn, envelope, request);
                    Ok(ShareReply::Heartbeat(response.unwrap_or_else(
                        |HeartbeatError(error_code, it)| {
                            let error_message = Some(it.into());
                            ShareGroupHeartbeatResponse {
                                error_code,
                                error_message,
                                ..Default::default()
                            }
                        },
                    )))
                }
                ShareRequest::Describe(id) => Ok(ShareReply::Describe(Box::new(
                    describe::describe(&self.shares, turn.metadata, id),
                ))),
                ShareRequest::Partitions(id) => Ok(ShareReply::Partitions(Ok(
                    describe::initialized(&self.shares, turn.metadata, id),
                ))),
                ShareRequest::AlterOffsets(request) => {
                    self.alter_share_offsets(turn, request, ticket).map(ShareReply::AlterOffsets)
                }
                ShareRequest::DeleteOffsets(request) => {
                    self.delete_share_offsets(turn, request, ticket).map(ShareReply::DeleteOffsets)
                }
            };
        reply.unwrap_or_else(|error| request.error_reply(error))
    }

    /// Deletes a share group, after its state if it has any.
    pub(crate) fn delete_share_group(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        ticket: Token,
    ) -> Result<(), ErrorCode> {
        let id = &own(id);
        let cx = context(turn, id);
        self.check_idle(id)?;
        let topics = Vec::from_iter(self.shares.group(cx).own().partitions().topics());
        let operations = self.shares.begin_deleting(cx, &topics);
        self.shares.write(turn, cx, [None, None])?;
        if operations.is_empty() {
            return self.delete(turn, id);
        }
        self.share_jobs.start(turn, id, Purpose::DeleteGroup(ticket), operations);
        Ok(())
    }

    /// Records what the share coordinator has done, and completes the response that waits for it.
    pub(crate) fn on_state_responses(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        event: StateResponses,
    ) {
        let id = &event.group.clone();
        let Some(mut outcome) = self.share_jobs.advance(turn, event) else { return };
        let cx = context(turn, id);
        if !matches!(outcome.purpose, Purpose::AlterOffsets(_)) {
            outcome.failed.retain(|(topic, _), _| cx.image.topic(*topic).is_some());
        }
        let failed_topics: SortedMap<TopicId, &Failure> = outcome
            .failed
            .iter()
            .map(|((topic, _), failure)| (*topic, failure))
            .collect::<SortedMap<_, _>>();
        if let Some(Failure { code, message }) = failed_topics.values().next() {
            tracing::warn!(group = ?id, purpose = ?outcome.purpose, ?code, error = ?message,
                partitions = outcome.failed.len(), "failed to update share partition state");
        }
        self.stage_outcome(cx, &outcome, &failed_topics);
        let mut result = self.shares.write(turn, cx, [None, None]);
        if let Purpose::DeleteGroup(_) = outcome.purpose {
            let failure = failed_topics.values().next().map_or(Ok(()), |it| Err(it.code));
            result = result.and(failure).and_then(|()| self.delete(turn, id));
        }
        let Some(ticket) = outcome.purpose.ticket() else { return };
        self.share_jobs.complete(turn, ticket, |reply| match reply {
            GroupReply::Delete(response) => {
                let results = response.results.iter_mut().filter(|it| it.group_id == *id);
                results.for_each(|it| it.error_code = result.err().unwrap_or(ErrorCode::NONE));
            }
            GroupReply::Share(ShareReply::AlterOffsets(response)) => {
                response.error_code = result.err().unwrap_or(ErrorCode::NONE);
                for AlteredTopic { topic_id, partitions, .. } in &mut response.responses {
                    for it in partitions {
                        if let Some(failure) = outcome.failed.get(&(*topic_id, it.partition_index))
                        {
                            (it.error_code, it.error_message) = error_fields(failure);
                        }
                    }
                }
            }
            GroupReply::Share(ShareReply::DeleteOffsets(response)) => {
                response.error_code = result.err().unwrap_or(ErrorCode::NONE);
                for it in &mut response.responses {
                    if let Some(failure) = failed_topics.get(&it.topic_id) {
                        (it.error_code, it.error_message) = error_fields(failure);
                    }
                }
            }
            other => base::unexpected(&other),
        });
    }

    /// Removes the topics that were deleted from a group's record.
    pub(crate) fn forget_deleted_share_topics(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        is_deleted: impl Fn(TopicId) -> bool,
    ) {
        let cx = context(turn, id);
        let mut topics = self.shares.group(cx).own().partitions().topics();
        turn.charge(topics.len());
        topics.retain(|topic| is_deleted(*topic));
        if topics.is_empty() {
            return;
        }
        self.shares.update_partitions(cx, |state| topics.iter().for_each(|it| state.forget(*it)));
        if self.shares.write(turn, cx, [None, None]).is_err() {
            tracing::warn!(group = ?id, "share partition list exceeds the batch size limit");
        }
    }

    /// An error changes nothing.
    fn share_heartbeat(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, HeartbeatError> {
        heartbeat::validate(request)?;
        let (id, member) = (&own(&request.group_id), own(&request.member_id));
        let (cx, member_epoch) = (context(turn, id), request.member_epoch);
        self.check_type::<Share>(id, member_epoch)?;
        if member_epoch == LEAVE_EPOCH {
            self.shares.group(cx).roster().identify(&member, None)?;
            self.remove_members(turn, cx, &SortedSet::from([member.clone()]), "member left")?;
            let member_id = Some(member);
            return Ok(ShareGroupHeartbeatResponse {
                member_id,
                member_epoch,
                ..Default::default()
            });
        }
        let (response, operations) = heartbeat::heartbeat(
            &mut self.shares,
            cx,
            envelope,
            request,
            &member,
            &self.share_jobs,
        )?;
        self.shares.write(turn, cx, [None, None])?;
        self.shares.renew_session(cx, &member, RebalanceTimer::Stop);
        self.share_jobs.start(turn, id, Purpose::Initialize, operations);
        Ok(response)
    }

    /// Creates the group if it does not exist.
    fn alter_share_offsets(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        request: &AlterShareGroupOffsetsRequest,
        ticket: Token,
    ) -> Result<AlterShareGroupOffsetsResponse, ErrorCode> {
        let id = &checked_id(&request.group_id)?;
        let cx = context(turn, id);
        self.check_type::<Share>(id, JOIN_EPOCH).map_err(|error| error.0)?;
        self.check_idle(id)?;
        let (mut responses, mut starts) = (Vec::new(), SortedMap::new());
        for requested in &request.topics {
            let topic = cx.image.topic_by_name(&requested.topic_name);
            let partitions = requested.partitions.iter().map(|it| {
                let (partition_index, start) = (it.partition_index, Offset(it.start_offset));
                let altered = AlteredPartition { partition_index, ..Default::default() };
                let Some(topic) =
                    topic.filter(|it| it.partition(PartitionIndex(partition_index)).is_some())
                else {
                    let (error_code, error_message) = unknown("no such topic or partition");
                    return AlteredPartition { error_code, error_message, ..altered };
                };
                starts.insert((topic.id, partition_index), start);
                altered
            });
            responses.push(AlteredTopic {
                topic_name: requested.topic_name.clone(),
                topic_id: topic.map_or(TopicId::ZERO, |it| it.id),
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        let operations = self.shares.begin_initializing(cx, starts.into_iter().collect());
        self.shares.write(turn, cx, [None, None])?;
        self.share_jobs.start(turn, id, Purpose::AlterOffsets(ticket), operations);
        Ok(AlterShareGroupOffsetsResponse { responses, ..Default::default() })
    }

    fn delete_share_offsets(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        request: &DeleteShareGroupOffsetsRequest,
        ticket: Token,
    ) -> Result<DeleteShareGroupOffsetsResponse, ErrorCode> {
        let id = &checked_id(&request.group_id)?;
        let cx = context(turn, id);
        let state = self.shares.get(id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?.own().partitions();
        self.check_idle(id)?;
        let mut topics = SortedSet::new();
        let responses = request.topics.iter().map(|requested| {
            let deleted = DeleteShareGroupOffsetsResponseTopic {
                topic_name: requested.topic_name.clone(),
                ..Default::default()
            };
            let found = cx.image.topic_id(&requested.topic_name);
            let Some(topic_id) = found.filter(|it| state.contains(*it)) else {
                let (error_code, error_message) = unknown("the group has no offsets of this topic");
                return DeleteShareGroupOffsetsResponseTopic {
                    error_code,
                    error_message,
                    ..deleted
                };
            };
            topics.insert(topic_id);
            DeleteShareGroupOffsetsResponseTopic { topic_id, ..deleted }
        });
        let responses = responses.collect();
        let operations = self.shares.begin_deleting(cx, &Vec::from_iter(topics));
        self.shares.write(turn, cx, [None, None])?;
        self.share_jobs.start(turn, id, Purpose::DeleteOffsets(ticket), operations);
        Ok(DeleteShareGroupOffsetsResponse { responses, ..Default::default() })
    }

    /// Whether an administrator may change the group's state now. Clients retry the second error.
    fn check_idle(&self, id: &str) -> Result<(), ErrorCode> {
        if self.shares.get(id).is_some_and(|group| !group.is_empty()) {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        self.share_jobs
            .busy_since(id)
            .map_or(Ok(()), |_| Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS))
    }

    fn stage_outcome(
        &mut self,
        cx: Context<'_>,
        Outcome { purpose, succeeded, .. }: &Outcome,
        failed_topics: &SortedMap<TopicId, &Failure>,
    ) {
        let complete = succeeded.iter().filter(|it| !failed_topics.contains_key(&it.0));
        self.shares.update_partitions(cx, |state| match purpose {
            // Otherwise the retry would take the rest of a new topic for added partitions.
            Purpose::Initialize => complete.for_each(|it| state.finish_initializing(*it)),
            Purpose::AlterOffsets(_) => {
                succeeded.iter().for_each(|it| state.finish_initializing(*it))
            }
            Purpose::DeleteOffsets(_) | Purpose::DeleteGroup(_) => {
                complete.for_each(|it| state.forget(it.0))
            }
        });
        let has_members = self.shares.get(cx.id).is_some_and(|group| !group.is_empty());
        if has_members && !failed_topics.is_empty() {
            self.shares.cache_mut(cx).retry_at = Some(cx.now.mono + INITIALIZE_BACKOFF);
        }
    }
}

fn checked_id(id: &Str) -> Result<Str, ErrorCode> {
    let is_valid = (1..=STRING_BYTES_MAX).contains(&id.len());
    is_valid.then(|| own(id)).ok_or(ErrorCode::INVALID_GROUP_ID)
}

fn error_fields(failure: &Failure) -> (ErrorCode, Option<Str>) {
    (failure.code, Some(failure.message.clone()))
}

fn unknown(message: &'static str) -> (ErrorCode, Option<Str>) {
    (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(static_str(message)))
}
