//! ShareGroupDescribe, and the partitions that DescribeShareGroupOffsets reports by default.

use metadata::Image;
use protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as Topic;
use protocol::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use protocol::{ErrorCode, Str, static_str};

use super::assignor;
use super::manager::ShareGroups;
use crate::assignor::Partition;
use crate::partitions::by_topic;

/// Describes the committed state of a group, without its authorized operations.
pub(crate) fn describe(groups: &ShareGroups, image: &Image, id: &Str) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.clone(), ..Default::default() };
    let Some(group) = groups.committed().get(id) else {
        return DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND,
            error_message: Some(static_str("no share group has this id")),
            ..described
        };
    };
    let members = group.members().iter().map(|(id, member)| Member {
        member_id: id.clone(),
        rack_id: member.details.rack_id.clone(),
        member_epoch: member.assignment.epoch,
        client_id: member.details.client_id.clone(),
        client_host: member.details.client_host.clone(),
        subscribed_topic_names: member.details.topics.to_vec(),
        assignment: assignment(image, member.assignment.partitions()),
        ..Default::default()
    });
    DescribedGroup {
        group_state: static_str(group.state()),
        group_epoch: group.epoch(),
        assignment_epoch: group.target_epoch(),
        assignor_name: static_str(assignor::NAME),
        members: members.collect(),
        ..described
    }
}

/// The initialized partitions of the topics that exist. An unknown group has none.
pub(crate) fn initialized(groups: &ShareGroups, image: &Image, id: &Str) -> Vec<Topic> {
    let topics =
        groups.committed().get(id).into_iter().flat_map(|it| &it.own().partitions().initialized);
    let topics = topics.filter(|(id, _)| image.topic(**id).is_some());
    let topics = topics.map(|(_, (name, indexes))| Topic {
        topic_name: name.clone(),
        partitions: indexes.iter().copied().collect(),
        ..Default::default()
    });
    topics.collect()
}

/// Omits deleted topics.
fn assignment(image: &Image, partitions: impl Iterator<Item = Partition>) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic_name = Str::from(&**image.topic_name(topic_id)?);
        Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}
