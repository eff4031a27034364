//! The heartbeats of the three group types, behind one request and one response.

use base::TopicId;
use bytes::Bytes;
use metadata::Image;
use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use protocol::{
    ConsumerGroupHeartbeatRequest, ErrorCode, ShareGroupHeartbeatRequest, Str,
    StreamsGroupHeartbeatRequest,
};

use super::{ORDERS, PAYMENTS, REPARTITION, coordinator, group_id, known_topic};
use crate::cluster::actors::{Pipeline, Target};
use crate::cluster::checkers::ownership::{Assignment, GroupType, Role};
use crate::operations::decode_response;
use crate::violation::Violation;

const VERSION: i16 = 1;
pub(super) const JOIN_EPOCH: i32 = 0;
pub(super) const LEAVE_EPOCH: i32 = -1;
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member's identity and subscription.
#[derive(Clone, Debug)]
pub(super) struct Profile {
    pub(super) group: GroupType,
    pub(super) member_id: Str,
    /// Only in consumer groups, like `uses_regex` and `assignor`.
    pub(super) instance_id: Option<Str>,
    /// Only in streams groups.
    pub(super) process_id: Str,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) topics: &'static [&'static str],
    pub(super) uses_regex: bool,
    pub(super) assignor: Option<&'static str>,
}

/// The varying part of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) epoch: i32,
    /// Whether it repeats the profile.
    pub(super) is_full: bool,
    /// `None` if the coordinator has already seen it.
    pub(super) owned: Option<&'a Assignment>,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) error: ErrorCode,
    pub(super) epoch: i32,
    pub(super) interval_ms: i32,
    /// `None` if it has not changed.
    pub(super) assignment: Option<Assignment>,
}

impl Profile {
    pub(super) fn heartbeat(&self, image: &Image, request: Request<'_>) -> Pipeline {
        let target = Target::Leader(coordinator(self.group));
        match self.group {
            GroupType::Consumer => Pipeline::new(target, VERSION, &self.consumer(image, request)),
            GroupType::Streams => Pipeline::new(target, VERSION, &self.streams(request)),
            GroupType::Share => Pipeline::new(target, VERSION, &self.share(request)),
        }
    }

    pub(super) fn decode(&self, image: &Image, bytes: &Bytes) -> Result<Response, Violation> {
        let name = |id: TopicId| image.topic_name(id).map_or("", |name| &**name);
        let (error, epoch, interval_ms, lists): (_, _, _, Option<Vec<_>>) = match self.group {
            GroupType::Consumer => {
                let it = decode_response::<ConsumerGroupHeartbeatRequest>(bytes, VERSION)?;
                let lists = it.assignment.map(|all| {
                    let topics = all.topic_partitions.into_iter();
                    topics
                        .map(|it| (Role::Active, name(it.topic_id).into(), it.partitions))
                        .collect()
                });
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, lists)
            }
            GroupType::Share => {
                let it = decode_response::<ShareGroupHeartbeatRequest>(bytes, VERSION)?;
                let lists = it.assignment.map(|all| {
                    let topics = all.topic_partitions.into_iter();
                    topics
                        .map(|it| (Role::Active, name(it.topic_id).into(), it.partitions))
                        .collect()
                });
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, lists)
            }
            GroupType::Streams => {
                let it = decode_response::<StreamsGroupHeartbeatRequest>(bytes, VERSION)?;
                let has_tasks = it.active_tasks.is_some();
                let roles = [
                    (Role::Active, it.active_tasks),
                    (Role::Standby, it.standby_tasks),
                    (Role::Warmup, it.warmup_tasks),
                ];
                let lists = roles.into_iter().flat_map(|(role, tasks)| {
                    tasks
                        .into_iter()
                        .flatten()
                        .map(move |it| (role, it.subtopology_id, it.partitions))
                });
                let lists = has_tasks.then(|| lists.collect());
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, lists)
            }
        };
        Ok(Response { error, epoch, interval_ms, assignment: lists.map(assignment).transpose()? })
    }

    fn consumer(&self, image: &Image, request: Request<'_>) -> ConsumerGroupHeartbeatRequest {
        let (names, regex) = match self.uses_regex {
            true => (Vec::new(), self.topics.join("|")),
            false => (self.topic_names(), String::new()),
        };
        let owned = |owned: &Assignment| {
            let topics = by_topic(owned, Role::Active).map(|(name, partitions)| {
                let topic_id = image.topic_id(name).expect("topics are never deleted");
                TopicPartitions { topic_id, partitions, ..Default::default() }
            });
            topics.collect()
        };
        ConsumerGroupHeartbeatRequest {
            group_id: group_id(self.group).into(),
            member_id: self.member_id.clone(),
            member_epoch: request.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: if request.is_full { self.rebalance_timeout_ms } else { -1 },
            subscribed_topic_names: request.is_full.then_some(names),
            subscribed_topic_regex: request.is_full.then(|| regex.into()),
            server_assignor: self.assignor.filter(|_| request.is_full).map(Str::from),
            topic_partitions: request.owned.map(owned),
            ..Default::default()
        }
    }

    fn streams(&self, request: Request<'_>) -> StreamsGroupHeartbeatRequest {
        let joins = request.epoch == JOIN_EPOCH;
        let tasks = |role| {
            let task = |(name, partitions): (&str, _)| TaskIds {
                subtopology_id: name.into(),
                partitions,
                ..Default::default()
            };
            request.owned.map(|owned| by_topic(owned, role).map(task).collect())
        };
        StreamsGroupHeartbeatRequest {
            group_id: group_id(self.group).into(),
            member_id: self.member_id.clone(),
            member_epoch: request.epoch,
            rebalance_timeout_ms: if joins { self.rebalance_timeout_ms } else { -1 },
            topology: joins.then(topology),
            process_id: joins.then(|| self.process_id.clone()),
            client_tags: joins.then(Vec::new),
            active_tasks: tasks(Role::Active),
            standby_tasks: tasks(Role::Standby),
            warmup_tasks: tasks(Role::Warmup),
            ..Default::default()
        }
    }

    fn share(&self, request: Request<'_>) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: group_id(self.group).into(),
            member_id: self.member_id.clone(),
            member_epoch: request.epoch,
            subscribed_topic_names: request.is_full.then(|| self.topic_names()),
            ..Default::default()
        }
    }

    fn topic_names(&self) -> Vec<Str> {
        self.topics.iter().map(|name| Str::from(*name)).collect()
    }
}

/// A stateless and a stateful subtopology, each named after its input topic.
fn topology() -> Topology {
    let internal =
        |name: &str| TopicInfo { name: name.into(), replication_factor: 3, ..Default::default() };
    let subtopologies = vec![
        Subtopology {
            subtopology_id: PAYMENTS.into(),
            source_topics: vec![PAYMENTS.into()],
            repartition_sink_topics: vec![REPARTITION.into()],
            ..Default::default()
        },
        Subtopology {
            subtopology_id: REPARTITION.into(),
            repartition_source_topics: vec![internal(REPARTITION)],
            state_changelog_topics: vec![internal("streams-totals-changelog")],
            ..Default::default()
        },
    ];
    Topology { subtopologies, ..Default::default() }
}

fn assignment(lists: Vec<(Role, Str, Vec<i32>)>) -> Result<Assignment, Violation> {
    let mut assignment = Assignment::new();
    for (role, name, partitions) in lists {
        let topic = known_topic(&name)?;
        assignment.extend(partitions.into_iter().map(|index| (role, (topic, index))));
    }
    Ok(assignment)
}

fn by_topic(owned: &Assignment, role: Role) -> impl Iterator<Item = (&'static str, Vec<i32>)> {
    [ORDERS, PAYMENTS, REPARTITION].into_iter().filter_map(move |topic| {
        let own = owned.range((role, (topic, 0))..=(role, (topic, i32::MAX)));
        let partitions: Vec<_> = own.map(|(_, (_, index))| *index).collect();
        (!partitions.is_empty()).then_some((topic, partitions))
    })
}
