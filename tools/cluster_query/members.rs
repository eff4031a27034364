//! The members and assignments of groups. Each group type has its own API.

use base::{Map, SortedSet};
use bytes::Bytes;
use client::session::metadata_request;
use client::{Client, Result, succeeded};
use cluster_state::{Group, GroupType, Member, PartitionId};
use protocol::streams_group_describe_response::{Subtopology, TaskIds, Topology};
use protocol::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DescribeGroupsRequest, ErrorCode,
    Message, Reader, ShareGroupDescribeRequest, Str, StreamsGroupDescribeRequest,
};

use crate::logs::partition_ids;

const TOPIC_NAME_BYTES_MAX: usize = 249;

type Described = Map<Str, Result<Group>>;

/// Describes groups of one type, without their offsets.
pub(crate) fn describe(client: &mut Client, kind: GroupType, ids: &[Str]) -> Result<Described> {
    match kind {
        GroupType::Classic => classic(client, ids.to_vec()),
        GroupType::Consumer => consumer(client, ids.to_vec()),
        GroupType::Share => share(client, ids.to_vec()),
        GroupType::Streams => streams(client, ids.to_vec()),
    }
}

fn classic(client: &mut Client, groups: Vec<Str>) -> Result<Described> {
    let response = client.call(&DescribeGroupsRequest { groups, ..Default::default() })?;
    let groups = response.groups.iter().map(|group| {
        let members = group.members.iter().map(|it| Member {
            instance_id: it.group_instance_id.as_ref().map(Str::to_string),
            assignment: classic_assignment(&group.protocol_type, &it.member_assignment),
            ..member(&it.member_id, &it.client_id, &it.client_host)
        });
        let described = succeeded("DescribeGroups", group.error_code).map(|()| Group {
            protocol_type: group.protocol_type.to_string(),
            assignor: group.protocol_data.to_string(),
            members: members.collect(),
            ..empty_group(GroupType::Classic, &group.group_id, &group.group_state)
        });
        (group.group_id.clone(), described)
    });
    Ok(groups.collect())
}

fn consumer(client: &mut Client, group_ids: Vec<Str>) -> Result<Described> {
    let response =
        client.call(&ConsumerGroupDescribeRequest { group_ids, ..Default::default() })?;
    let groups = response.groups.iter().map(|group| {
        let members = group.members.iter().map(|it| Member {
            instance_id: it.instance_id.as_ref().map(Str::to_string),
            assignment: partition_ids(
                it.assignment.topic_partitions.iter().map(|it| (&it.topic_name, &it.partitions)),
            ),
            ..member(&it.member_id, &it.client_id, &it.client_host)
        });
        let described = succeeded("ConsumerGroupDescribe", group.error_code).map(|()| Group {
            assignor: group.assignor_name.to_string(),
            members: members.collect(),
            ..empty_group(GroupType::Consumer, &group.group_id, &group.group_state)
        });
        (group.group_id.clone(), described)
    });
    Ok(groups.collect())
}

fn share(client: &mut Client, group_ids: Vec<Str>) -> Result<Described> {
    let response = client.call(&ShareGroupDescribeRequest { group_ids, ..Default::default() })?;
    let groups = response.groups.iter().map(|group| {
        let members = group.members.iter().map(|it| Member {
            assignment: partition_ids(
                it.assignment.topic_partitions.iter().map(|it| (&it.topic_name, &it.partitions)),
            ),
            ..member(&it.member_id, &it.client_id, &it.client_host)
        });
        let described = succeeded("ShareGroupDescribe", group.error_code).map(|()| Group {
            assignor: group.assignor_name.to_string(),
            members: members.collect(),
            ..empty_group(GroupType::Share, &group.group_id, &group.group_state)
        });
        (group.group_id.clone(), described)
    });
    Ok(groups.collect())
}

fn streams(client: &mut Client, group_ids: Vec<Str>) -> Result<Described> {
    let response = client.call(&StreamsGroupDescribeRequest { group_ids, ..Default::default() })?;
    let all = response.groups.iter().flat_map(|it| subtopologies(it.topology.as_ref()));
    let counts = partition_counts(client, all.flat_map(sources).collect())?;
    let groups = response.groups.iter().map(|group| {
        let members = group.members.iter().map(|it| Member {
            instance_id: it.instance_id.as_ref().map(Str::to_string),
            assignment: source_partitions(
                group.topology.as_ref(),
                &it.assignment.active_tasks,
                &counts,
            ),
            ..member(&it.member_id, &it.client_id, &it.client_host)
        });
        let described = succeeded("StreamsGroupDescribe", group.error_code).map(|()| Group {
            assignor: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
            members: members.collect(),
            ..empty_group(GroupType::Streams, &group.group_id, &group.group_state)
        });
        (group.group_id.clone(), described)
    });
    Ok(groups.collect())
}

fn empty_group(kind: GroupType, id: &str, state: &str) -> Group {
    let protocol_type = kind.name().to_owned();
    Group { id: id.to_owned(), kind, protocol_type, state: state.to_owned(), ..Group::default() }
}

fn member(id: &str, client_id: &str, host: &str) -> Member {
    // Brokers format the address as Java does, after a slash.
    let host = host.trim_start_matches('/').to_owned();
    Member { id: id.to_owned(), client_id: client_id.to_owned(), host, ..Member::default() }
}

/// The group's leader wrote these bytes, so they may be malformed. Every version of the consumer
/// protocol starts with the fields of version 0.
fn classic_assignment(protocol_type: &str, bytes: &Bytes) -> Vec<PartitionId> {
    let mut reader = Reader::new(bytes.clone());
    if protocol_type != "consumer" || reader.i16().is_err() {
        return Vec::new();
    }
    let assignment = ConsumerProtocolAssignment::decode(&mut reader, 0).unwrap_or_default();
    let topics =
        assignment.assigned_partitions.iter().filter(|it| it.topic.len() <= TOPIC_NAME_BYTES_MAX);
    partition_ids(topics.map(|it| (&it.topic, &it.partitions)))
}

/// A subtopology has as many tasks as its largest source topic has partitions.
fn source_partitions(
    topology: Option<&Topology>,
    tasks: &[TaskIds],
    counts: &Map<Str, usize>,
) -> Vec<PartitionId> {
    let mut topics = Vec::new();
    for task in tasks {
        let found =
            subtopologies(topology).iter().find(|it| it.subtopology_id == task.subtopology_id);
        for topic in found.into_iter().flat_map(sources) {
            let count = counts.get(topic).copied().unwrap_or(usize::MAX);
            let existing = task.partitions.iter().copied().filter(|it| (*it as usize) < count);
            topics.push((topic, Vec::from_iter(existing)));
        }
    }
    partition_ids(topics.iter().map(|(topic, partitions)| (*topic, partitions)))
}

fn subtopologies(topology: Option<&Topology>) -> &[Subtopology] {
    topology.and_then(|it| it.subtopologies.as_deref()).unwrap_or_default()
}

fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitioned)
}

/// Omits the topics that the broker does not describe.
fn partition_counts(client: &mut Client, names: SortedSet<&Str>) -> Result<Map<Str, usize>> {
    let request = metadata_request(Some(&Vec::from_iter(names.into_iter().cloned())));
    let topics = client.call(&request)?.topics.into_iter();
    let described = topics.filter(|it| it.error_code == ErrorCode::NONE);
    Ok(described.filter_map(|it| Some((it.name?, it.partitions.len()))).collect())
}
