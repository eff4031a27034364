//! ConsumerGroupDescribe.

use metadata::Image;
use protocol::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use protocol::{ErrorCode, Str, static_str};

use super::manager::ConsumerGroups;
use crate::assignor::Partition;
use crate::partitions::{by_topic, sorted};

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// Describes the committed state of a group, without its authorized operations.
pub(crate) fn describe(groups: &ConsumerGroups, image: &Image, id: &Str) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.clone(), ..Default::default() };
    let Some(group) = groups.committed().get(id) else {
        return DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND,
            error_message: Some(static_str("no consumer group has this id")),
            ..described
        };
    };
    let members = group.members().iter().map(|(id, member)| Member {
        member_id: id.clone(),
        instance_id: member.instance_id.clone(),
        rack_id: member.details.rack_id.clone(),
        member_epoch: member.assignment.epoch,
        client_id: member.details.client_id.clone(),
        client_host: member.details.client_host.clone(),
        subscribed_topic_names: member.details.subscription.names.to_vec(),
        subscribed_topic_regex: Some(member.details.subscription.regex.clone()),
        assignment: assignment(image, sorted(member.assignment.owned()).into_iter()),
        target_assignment: assignment(image, group.roster().target(id).iter().copied()),
        member_type: member.details.classic.as_ref().map_or(CONSUMER_MEMBER, |_| CLASSIC_MEMBER),
        ..Default::default()
    });
    DescribedGroup {
        group_state: static_str(group.state()),
        group_epoch: group.epoch(),
        assignment_epoch: group.target_epoch(),
        assignor_name: static_str(group.assignor(&groups.config().assignors).name()),
        members: members.collect(),
        ..described
    }
}

/// Omits deleted topics.
fn assignment(image: &Image, partitions: impl Iterator<Item = Partition>) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic_name = Str::from(&**image.topic_name(topic_id)?);
        Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}
