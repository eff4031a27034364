//! Estimates how many names, members or partitions a request visits in one step (decision 0116).
//!
//! An estimate that is too low holds the shard. One that is too high delays the coordinator's other
//! groups by a trip to a helper thread, so ordinary commits and heartbeats must count as small.

use base::ProducerId;
use metadata::Image;
use protocol::{OffsetCommitRequest, Str, StreamsGroupHeartbeatRequest};

use crate::classic::group::protocol_elements;
use crate::manager::GroupManager;
use crate::membership::assignment::JOIN_EPOCH;
use crate::message::{GroupRequest, SIZE_MAX, ShareRequest, total};
use crate::offsets::OffsetManager;
use crate::streams::endpoints::endpoint_epoch;

/// Validating, writing and storing an offset takes as long as this many elements of other steps.
const ELEMENTS_PER_OFFSET: usize = 3;
/// A commit that must be compressed to fit into a batch of the default size is then large.
const RECORD_BYTES_PER_ELEMENT: usize = 64;
/// Of a longer list, only this many entries are looked up.
const LOOKUPS_MAX: usize = 4_096;

pub(crate) fn of_request(
    groups: &GroupManager,
    offsets: &OffsetManager,
    image: &Image,
    request: &GroupRequest,
) -> usize {
    match request {
        GroupRequest::Heartbeat(_) => 0,
        // It runs in slices, but a refusal frees all of it at once.
        GroupRequest::DeleteOffsets(it) => it.topics.len(),
        GroupRequest::Commit(it) | GroupRequest::TxnCommit(it, _) => of_commit(&it.request),
        GroupRequest::Fetch { group, .. } => match &group.topics {
            Some(topics) => total(topics.iter().map(|it| 1 + it.partition_indexes.len())),
            None => offsets.store().of(&group.group_id).map_or(0, |it| it.len()),
        },
        GroupRequest::Join(it) => {
            let own = total(it.protocols.iter().map(|it| protocol_elements(&it.metadata)));
            own + of_classic_join(groups, &it.group_id, &it.member_id)
        }
        // Only the leader's request writes the group.
        GroupRequest::Sync(it) if it.assignments.is_empty() => 0,
        GroupRequest::Sync(it) => it.assignments.len() + groups.group_size(&it.group_id),
        GroupRequest::Leave(it) => it.members.len() + groups.group_size(&it.group_id),
        GroupRequest::List(_) => groups.count(),
        GroupRequest::Describe(it) => of_names(&it.groups, |id| groups.group_size(id)),
        GroupRequest::Delete(it) => of_names(&it.groups_names, |id| groups.group_size(id)),
        GroupRequest::StreamsDescribe(id)
        | GroupRequest::ConsumerDescribe(id)
        | GroupRequest::Share(ShareRequest::Describe(id) | ShareRequest::Partitions(id)) => {
            groups.group_size(id)
        }
        GroupRequest::ConsumerHeartbeat(heartbeat) => {
            let it = &heartbeat.0;
            let owned = it.topic_partitions.iter().flatten().map(|it| 1 + it.partitions.len());
            let keeps = it.member_epoch > JOIN_EPOCH
                && it.subscribed_topic_names.is_none()
                && it.subscribed_topic_regex.is_none();
            let (id, epoch) = (&it.group_id, it.member_epoch);
            // A join can convert a classic group, and a leave can convert to one.
            let state = match keeps {
                true => groups.consumers().heartbeat_size(id, &it.member_id, epoch, true),
                false => groups.group_size(id),
            };
            let topics = it.subscribed_topic_names.as_deref().unwrap_or_default();
            state + total(owned) + of_topics(image, topics)
        }
        GroupRequest::Share(ShareRequest::Heartbeat(it)) => {
            let keeps = it.member_epoch > JOIN_EPOCH && it.subscribed_topic_names.is_none();
            groups.shares().heartbeat_size(&it.group_id, &it.member_id, it.member_epoch, keeps)
                + of_topics(image, it.subscribed_topic_names.as_deref().unwrap_or_default())
        }
        GroupRequest::Share(ShareRequest::AlterOffsets(it)) => {
            let partitions = it.topics.iter().map(|it| 1 + it.partitions.len());
            total(partitions) + groups.group_size(&it.group_id)
        }
        GroupRequest::Share(ShareRequest::DeleteOffsets(it)) => {
            it.topics.len() + groups.group_size(&it.group_id)
        }
        GroupRequest::StreamsHeartbeat(it) => of_streams_heartbeat(groups, image, it),
    }
}

pub(crate) fn of_marker(offsets: &OffsetManager, producer: ProducerId) -> usize {
    offsets.store().pending_for(producer).take(LOOKUPS_MAX).count() * ELEMENTS_PER_OFFSET
}

fn of_commit(request: &OffsetCommitRequest) -> usize {
    let topics = request.topics.iter().map(|topic| {
        let metadata =
            topic.partitions.iter().take(SIZE_MAX).filter_map(|it| it.committed_metadata.as_ref());
        let keys = topic.partitions.len() * (request.group_id.len() + topic.name.len());
        let bytes = keys + metadata.map(|it| it.len()).sum::<usize>();
        1 + topic.partitions.len() * ELEMENTS_PER_OFFSET + bytes / RECORD_BYTES_PER_ELEMENT
    });
    total(topics)
}

/// Only the last member that joins a classic group starts a generation.
fn of_classic_join(groups: &GroupManager, id: &str, member: &str) -> usize {
    match groups.classic().get(id) {
        Some(group) if (1..group.members().len().saturating_sub(1)).contains(&group.joined()) => {
            group.member(member).map_or(0, |it| it.elements())
        }
        _ => groups.group_size(id),
    }
}

fn of_streams_heartbeat(
    groups: &GroupManager,
    image: &Image,
    request: &StreamsGroupHeartbeatRequest,
) -> usize {
    let StreamsGroupHeartbeatRequest { group_id: id, member_epoch: epoch, .. } = request;
    let knows_endpoints = groups
        .streams()
        .get(id)
        .is_some_and(|it| endpoint_epoch(it) == request.endpoint_information_epoch);
    let keeps = *epoch > JOIN_EPOCH && knows_endpoints;
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let tasks = tasks.into_iter().flatten().flatten().map(|it| 1 + it.partitions.len());
    let offsets = [&request.task_offsets, &request.task_end_offsets].into_iter().flatten();
    let subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies).map(|it| {
        let internal = it.state_changelog_topics.len() + it.repartition_source_topics.len();
        1 + internal + of_topics(image, &it.source_topics)
    });
    groups.streams().heartbeat_size(id, &request.member_id, *epoch, keeps)
        + tasks.chain(offsets.map(Vec::len)).chain(subtopologies.take(LOOKUPS_MAX)).sum::<usize>()
}

fn of_topics(image: &Image, names: &[Str]) -> usize {
    of_names(names, |name| image.topic_by_name(name).map_or(0, |it| it.partitions.len()))
}

fn of_names(names: &[Str], size: impl Fn(&Str) -> usize) -> usize {
    names.len() + names.iter().take(LOOKUPS_MAX).map(size).sum::<usize>()
}
