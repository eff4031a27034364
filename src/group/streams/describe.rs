//! StreamsGroupDescribe.

use base::CompactSort;
use metadata::Image;
use protocol::streams_group_describe_response::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, Subtopology, TaskIds,
};
use protocol::streams_group_topology_value::TopicInfo;
use protocol::{ErrorCode, Str, static_str};

use super::group::Streams;
use super::layout::partition_count;
use super::manager::StreamsGroups;
use super::progress::Progress;
use super::task::{Task, TaskOffset, by_role};
use super::topology::Topology;
use crate::membership::group::Member;
use crate::membership::groups::Context;

/// The only assignor.
const ASSIGNOR: &str = "sticky";

/// Describes the committed state of a group, without its authorized operations.
pub(crate) fn describe(groups: &StreamsGroups, cx: Context<'_>) -> DescribedGroup {
    let described = DescribedGroup { group_id: cx.id.clone(), ..Default::default() };
    let Some(group) = groups.committed().get(cx.id) else {
        return DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND,
            error_message: Some(static_str("no streams group has this id")),
            ..described
        };
    };
    let members = group.members().iter().map(|(id, it)| {
        let progress = groups.cache(cx).map(|cache| cache.progress.get(id));
        member(id, it, group.roster().target(id), &progress.unwrap_or_default())
    });
    let validated = group.epoch_details().map(|it| it.validated_topology_epoch);
    let topology = group.own().topology();
    DescribedGroup {
        group_state: static_str(group.state()),
        group_epoch: group.epoch(),
        assignment_epoch: group.target_epoch(),
        topology: topology.map(|it| describe_topology(it, cx.image, validated == Some(it.epoch))),
        members: members.collect(),
        assignor_name: Some(static_str(ASSIGNOR)),
        ..described
    }
}

fn member(
    id: &Str,
    member: &Member<Streams>,
    target: &[Task],
    progress: &Progress,
) -> wire::Member {
    let details = (*member.details).clone();
    let endpoint = |(host, port)| Endpoint { host, port, ..Default::default() };
    wire::Member {
        member_id: id.clone(),
        member_epoch: member.assignment.epoch,
        instance_id: member.instance_id.clone(),
        rack_id: details.rack_id,
        client_id: details.client_id,
        client_host: details.client_host,
        topology_epoch: details.topology_epoch,
        process_id: details.process_id,
        user_endpoint: details.endpoint.map(endpoint),
        client_tags: details.tags.into_iter().map(key_value).collect(),
        task_offsets: progress.offsets.iter().map(task_offset).collect(),
        task_end_offsets: progress.end_offsets.iter().map(task_offset).collect(),
        assignment: assignment(member.assignment.assigned.iter().map(|(task, _)| task)),
        target_assignment: assignment(target),
        ..Default::default()
    }
}

/// Once the topology is validated, its internal topics show their actual partition counts.
fn describe_topology(topology: &Topology, image: &Image, is_validated: bool) -> wire::Topology {
    let names = |names: &[Str]| {
        let mut names = names.to_vec();
        names.compact_sort();
        names
    };
    let topic = |topic: &TopicInfo| {
        let configs = topic.topic_configs.iter().map(|it| (it.key.clone(), it.value.clone()));
        let actual = partition_count(image, &topic.name).filter(|_| is_validated);
        wire::TopicInfo {
            name: topic.name.clone(),
            partitions: actual.unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: configs.map(key_value).collect(),
            ..Default::default()
        }
    };
    let topics = |topics: &[TopicInfo]| {
        let mut topics: Vec<_> = topics.iter().map(topic).collect();
        topics.compact_sort_by(|left, right| left.name.cmp(&right.name));
        topics
    };
    let subtopologies = topology.subtopologies.values().map(|it| Subtopology {
        subtopology_id: it.subtopology_id.clone(),
        source_topics: names(&it.source_topics),
        repartition_sink_topics: names(&it.repartition_sink_topics),
        state_changelog_topics: topics(&it.state_changelog_topics),
        repartition_source_topics: topics(&it.repartition_source_topics),
        ..Default::default()
    });
    let subtopologies = Some(subtopologies.collect());
    wire::Topology { epoch: topology.epoch, subtopologies, ..Default::default() }
}

fn assignment<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Assignment {
    let entry =
        |subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] = by_role(tasks, entry);
    Assignment { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}

fn task_offset(offset: &TaskOffset) -> wire::TaskOffset {
    let TaskOffset { subtopology: subtopology_id, partition, offset } = offset.clone();
    wire::TaskOffset { subtopology_id, partition, offset, ..Default::default() }
}

fn key_value((key, value): (Str, Str)) -> KeyValue {
    KeyValue { key, value, ..Default::default() }
}
