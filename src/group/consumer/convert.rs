//! Conversions between classic and consumer groups, and of the payloads of classic consumers.

use std::sync::Arc;

use base::{PartitionIndex, SortedSet};
use bytes::Bytes;
use metadata::Image;
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, Reader, Str, static_str,
};

use super::group::{Change, ClassicDetails, ConsumerGroup, Details, Subscription};
use crate::assignor::Partition;
use crate::classic::group::{CONSUMER_PROTOCOL, Group, GroupState, Member};
use crate::membership::assignment::Assignment;
use crate::membership::metadata_hash::metadata_hash;
use crate::partitions::{by_topic, sorted, topic_names};

/// Later versions of a subscription or assignment only append fields.
const PAYLOAD_VERSION_MAX: i16 = 3;

/// The records of a consumer group that continues a classic one, and whether it needs a new target
/// assignment even if no subscription changes. The error says why there is no such group.
pub(crate) fn upgrade(group: &Group, image: &Image) -> Result<(Vec<Change>, bool), &'static str> {
    if !group.uses_consumer_protocol() {
        return Err("its members are not consumers");
    }
    // Before its first rebalance ends the generation is zero, which as an epoch means a join.
    let epoch = group.generation.max(1);
    let (mut members, mut topics, mut taken) = (Vec::new(), SortedSet::new(), SortedSet::new());
    for (id, member) in group.members() {
        let (details, reported) =
            read_member(member, image).ok_or("a subscription is malformed")?;
        let mut target = read_assignment(&member.assignment, image)?;
        target.retain(|partition| taken.insert(*partition));
        topics.extend(details.subscription.names.iter().cloned());
        members.push((id, (member.instance_id.clone(), Arc::new(details)), target, reported));
    }
    let existing = topics.iter().filter_map(|name| image.topic_by_name(name));
    let is_complete = taken.len() == existing.map(|topic| topic.partitions.len()).sum::<usize>();
    let is_settled = is_complete && group.state == GroupState::Stable;
    let mut changes = vec![
        Change::Epoch(Some((epoch, metadata_hash(image, topics.iter()), ()))),
        Change::TargetEpoch(Some((epoch, 0))),
    ];
    for (id, member, target, mut reported) in members {
        // During a cooperative rebalance a member also owns what it has yet to revoke.
        reported.retain(|partition| !is_settled && taken.insert(*partition));
        let assigned = sorted(target.iter().chain(&reported).map(|partition| (*partition, epoch)));
        let assignment =
            Assignment { epoch, previous_epoch: epoch, assigned, ..Default::default() };
        changes.extend([
            Change::Member(id.clone(), Some(member)),
            Change::Target(id.clone(), Some(target.into())),
            Change::Assignment(id.clone(), Some(Arc::new(assignment))),
        ]);
    }
    Ok((changes, !is_settled))
}

/// The stable classic group that continues `group`, if all its members share a classic protocol.
pub(crate) fn downgrade(group: &ConsumerGroup, image: &Image, now_ms: i64) -> Option<Group> {
    let mut converted = Group::new(None);
    for (id, member) in group.members() {
        let details = &member.details;
        let classic = details.classic.as_ref()?;
        let member = Member {
            instance_id: member.instance_id.clone(),
            client_id: details.client_id.clone(),
            client_host: details.client_host.clone(),
            rebalance_timeout_ms: details.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.protocols.clone(),
            assignment: write_assignment(classic, sorted(member.assignment.owned()), image),
            is_new: false,
            awaiting_join: None,
            awaiting_sync: None,
            session_timer: None,
        };
        converted.add(id.clone(), &static_str(CONSUMER_PROTOCOL), member);
    }
    converted.generation = group.epoch();
    converted.protocol_name = Some(converted.select_protocol()?);
    converted.subscribed = converted.read_subscriptions();
    converted.transition(GroupState::Stable, now_ms);
    Some(converted)
}

/// The details of a classic member and the partitions that it reports to own.
pub(super) fn read_member(member: &Member, image: &Image) -> Option<(Details, Vec<Partition>)> {
    let subscription: ConsumerProtocolSubscription = read_payload(&member.protocols.first()?.1)?;
    let owned = subscription.owned_partitions.iter().map(|it| (&it.topic, &it.partitions));
    let names = topic_names(&subscription.topics);
    let details = Details {
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        subscription: Arc::new(Subscription { names, regex: Str::new() }),
        classic: Some(ClassicDetails {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    };
    Some((details, existing_partitions(owned, image)))
}

/// Encodes sorted partitions in the version of the member's subscription.
pub(super) fn write_assignment(
    member: &ClassicDetails,
    partitions: impl IntoIterator<Item = Partition>,
    image: &Image,
) -> Bytes {
    let version = member.protocols.first().and_then(|it| Reader::new(it.1.clone()).i16().ok());
    let version = version.unwrap_or(0).clamp(0, PAYLOAD_VERSION_MAX);
    let topics = by_topic(partitions.into_iter()).filter_map(|(id, partitions)| {
        let topic = Str::from(&**image.topic_name(id)?);
        Some(TopicPartition { topic, partitions, ..Default::default() })
    });
    ConsumerProtocolAssignment { assigned_partitions: topics.collect(), ..Default::default() }
        .to_bytes_after(&version.to_be_bytes(), version)
        .expect("topic names are short")
}

fn read_assignment(bytes: &Bytes, image: &Image) -> Result<Vec<Partition>, &'static str> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment: ConsumerProtocolAssignment =
        read_payload(bytes).ok_or("an assignment is malformed")?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err("its assignor passes user data to the members");
    }
    let topics = assignment.assigned_partitions.iter().map(|it| (&it.topic, &it.partitions));
    Ok(existing_partitions(topics, image))
}

fn read_payload<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16().ok().filter(|version| *version >= 0)?;
    M::decode(&mut reader, version.min(PAYLOAD_VERSION_MAX)).ok()
}

fn existing_partitions<'a>(
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
    image: &Image,
) -> Vec<Partition> {
    let topics = topics.filter_map(|(name, indexes)| Some((image.topic_by_name(name)?, indexes)));
    sorted(topics.flat_map(|(topic, indexes)| {
        let existing = indexes.iter().filter(|it| topic.partition(PartitionIndex(**it)).is_some());
        existing.map(|index| (topic.id, *index))
    }))
}
