//! Validates and reads a StreamsGroupHeartbeat request, without regard to the group.

use std::sync::Arc;

use base::{CompactSort, SortedMap};
use protocol::streams_group_heartbeat_request as wire;
use protocol::{ErrorCode, Str, StreamsGroupHeartbeatRequest as Request};

use super::group::Details;
use super::task::{Task, TaskOffset, from_roles};
use super::topology::Topology;
use crate::membership::assignment::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::membership::error::HeartbeatError;
use crate::message::{GroupEnvelope, own};
use crate::record::STRING_BYTES_MAX;

/// A rebalance timeout that has not changed.
const UNCHANGED: i32 = -1;
/// Every owned task is indexed by its process's id, which Kafka Streams sets to a UUID.
const PROCESS_ID_BYTES_MAX: usize = 255;
/// Task offsets are kept in memory only, so no record size limits them.
const OFFSETS_BYTES_MAX: usize = 1 << 20;
/// The size of a task offset in a request, besides its subtopology's id.
const OFFSET_BYTES: usize = 14;

/// A valid request. `None` means that a field has not changed.
#[derive(Debug)]
pub(crate) struct Heartbeat<'a> {
    pub(super) envelope: &'a GroupEnvelope,
    pub(super) request: &'a Request,
    pub(crate) member_id: Str,
    pub(super) topology: Option<Arc<Topology>>,
    /// The tasks that the member runs, sorted.
    pub(super) reported: Option<Vec<Task>>,
    pub(super) offsets: Option<Arc<[TaskOffset]>>,
    pub(super) end_offsets: Option<Arc<[TaskOffset]>>,
}

impl<'a> Heartbeat<'a> {
    pub(crate) fn read(
        envelope: &'a GroupEnvelope,
        request: &'a Request,
    ) -> Result<Self, HeartbeatError> {
        validate(request).map_err(invalid)?;
        let topology = request.topology.as_ref().map(Topology::from_request).transpose();
        let topology = topology.map_err(invalid_topology)?.map(Arc::new);
        let lists = task_lists(request).map(|list| list.unwrap_or_default());
        let reported = || from_roles(lists, |it| (&it.subtopology_id, &it.partitions));
        Ok(Self {
            envelope,
            request,
            member_id: own(&request.member_id),
            topology,
            reported: request.active_tasks.is_some().then(reported),
            offsets: request.task_offsets.as_deref().map(read_offsets).transpose()?,
            end_offsets: request.task_end_offsets.as_deref().map(read_offsets).transpose()?,
        })
    }

    pub(super) fn is_join(&self) -> bool {
        self.request.member_epoch == JOIN_EPOCH
    }

    /// Applies the fields that the request sets.
    pub(super) fn merge(&self, mut details: Details) -> Details {
        let Self { envelope, request, .. } = self;
        if request.rebalance_timeout_ms != UNCHANGED {
            details.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if details.client_id != envelope.client_id || details.client_host != envelope.client_host {
            details.client_id = own(&envelope.client_id);
            details.client_host = own(&envelope.client_host);
        }
        if self.is_join() || request.user_endpoint.is_some() {
            details.endpoint = request.user_endpoint.as_ref().map(|it| (own(&it.host), it.port));
        }
        if let Some(tags) = &request.client_tags {
            details.tags =
                tags.iter().map(|it| (own(&it.key), own(&it.value))).collect::<SortedMap<_, _>>();
        }
        Details {
            rack_id: request.rack_id.as_ref().map(own).or(details.rack_id),
            topology_epoch: self.topology.as_ref().map_or(details.topology_epoch, |it| it.epoch),
            process_id: request.process_id.as_ref().map_or(details.process_id, own),
            ..details
        }
    }
}

pub(super) fn invalid(message: impl Into<String>) -> HeartbeatError {
    HeartbeatError(ErrorCode::INVALID_REQUEST, message.into())
}

pub(super) fn invalid_topology(message: String) -> HeartbeatError {
    HeartbeatError(ErrorCode::STREAMS_INVALID_TOPOLOGY, message)
}

fn task_lists(request: &Request) -> [Option<&[wire::TaskIds]>; 3] {
    [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(Option::as_deref)
}

fn validate(request: &Request) -> Result<(), &'static str> {
    let Request { group_id, member_id, instance_id, rack_id, member_epoch: epoch, .. } = request;
    let is_invalid = |id: &Str| id.bytes().all(|it| it <= b' ') || id.len() > STRING_BYTES_MAX;
    let (joins, lists) = (*epoch == JOIN_EPOCH, task_lists(request));
    let owns_nothing = lists.iter().all(|list| list.is_some_and(<[_]>::is_empty));
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let process_id = request.process_id.as_deref().unwrap_or_default();
    let rules = [
        (
            subtopologies.any(|it| !it.source_topic_regex.is_empty()),
            "a streams group cannot read topics by regular expression",
        ),
        (is_invalid(member_id), "the member id is blank or too long"),
        (is_invalid(group_id), "the group id is blank or too long"),
        (instance_id.as_ref().is_some_and(is_invalid), "the instance id is blank or too long"),
        (rack_id.as_ref().is_some_and(is_invalid), "the rack id is blank or too long"),
        (process_id.len() > PROCESS_ID_BYTES_MAX, "the process id is too long"),
        (joins && request.rebalance_timeout_ms == UNCHANGED, "a join needs a rebalance timeout"),
        (joins && !owns_nothing, "a join needs empty lists of owned tasks"),
        (joins != request.topology.is_some(), "a join needs a topology, and only a join has one"),
        (*epoch == STATIC_LEAVE_EPOCH && instance_id.is_none(), "epoch -2 needs an instance id"),
        (*epoch < STATIC_LEAVE_EPOCH, "the member epoch is below -2"),
        (
            lists.iter().any(|list| list.is_some() != lists[0].is_some()),
            "active, standby and warm-up tasks are reported together",
        ),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, message)| Err(message))
}

fn read_offsets(reported: &[wire::TaskOffset]) -> Result<Arc<[TaskOffset]>, HeartbeatError> {
    let bytes: usize = reported.iter().map(|it| OFFSET_BYTES + it.subtopology_id.len()).sum();
    if bytes > OFFSETS_BYTES_MAX {
        return Err(invalid(format!("the task offsets exceed {OFFSETS_BYTES_MAX} bytes")));
    }
    let mut reported: Vec<_> = reported.iter().collect();
    reported.compact_sort_by_key(|it| (&it.subtopology_id, it.partition));
    let mut offsets: Vec<TaskOffset> = Vec::with_capacity(reported.len());
    for entry in reported {
        let subtopology = match offsets.last().filter(|it| it.subtopology == entry.subtopology_id) {
            Some(last) if last.partition == entry.partition => {
                return Err(invalid("a task has two offsets"));
            }
            Some(last) => last.subtopology.clone(),
            None => own(&entry.subtopology_id),
        };
        offsets.push(TaskOffset { subtopology, partition: entry.partition, offset: entry.offset });
    }
    Ok(offsets.into())
}
