//! Members of consumer, share and streams groups, behind one interface.

use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use protocol::{
    ConsumerGroupHeartbeatRequest, ErrorCode, ListGroupsRequest, ShareGroupHeartbeatRequest, Str,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use sim::scripted::Cluster;

use super::{OFFSETS_TOPIC, TOPIC};

const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const SUBTOPOLOGY: &str = "0";

/// A type of group with server-side assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Consumer,
    Share,
    Streams,
}

/// A member that subscribes to [`TOPIC`], and accepts every assignment at once.
#[derive(Debug)]
pub(super) struct Member {
    kind: Kind,
    group: Str,
    pub(super) id: Str,
    pub(super) epoch: i32,
    /// Its partitions or active tasks.
    pub(super) assigned: Vec<i32>,
    pub(super) standbys: Vec<i32>,
    pub(super) heartbeat_interval_ms: i32,
    /// The last response of a streams group.
    pub(super) response: StreamsGroupHeartbeatResponse,
}

impl Member {
    /// Its first heartbeat joins the group.
    pub(super) fn new(kind: Kind, group: &str, id: &str) -> Self {
        let (epoch, assigned, standbys, heartbeat_interval_ms, response) = Default::default();
        let (group, id) = (group.into(), id.into());
        Self { kind, group, id, epoch, assigned, standbys, heartbeat_interval_ms, response }
    }

    /// The only member of a group, once it has its assignment.
    pub(super) fn assigned(cluster: &mut Cluster, kind: Kind, group: &str) -> Self {
        let mut member = Self::new(kind, group, "first");
        let is_assigned = |it: &mut Cluster| !member.beat(it).assigned.is_empty();
        cluster.time_until(30_000, 100, is_assigned).expect("the member gets an assignment");
        member.beat(cluster);
        member
    }

    #[track_caller]
    pub(super) fn beat(&mut self, cluster: &mut Cluster) -> &Self {
        assert_eq!(self.try_beat(cluster), ErrorCode::NONE, "{self:?}");
        self
    }

    pub(super) fn try_beat(&mut self, cluster: &mut Cluster) -> ErrorCode {
        let node = cluster.leader(OFFSETS_TOPIC, 0);
        let (error, epoch, interval_ms, assigned) = match self.kind {
            Kind::Consumer => {
                let it = cluster.call(node, &self.consumer_request(cluster));
                let topics = it.assignment.map(|it| it.topic_partitions.into_iter());
                let assigned = topics.map(|it| it.flat_map(|it| it.partitions).collect());
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, assigned)
            }
            Kind::Share => {
                let it = cluster.call(node, &self.share_request());
                let topics = it.assignment.map(|it| it.topic_partitions.into_iter());
                let assigned = topics.map(|it| it.flat_map(|it| it.partitions).collect());
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, assigned)
            }
            Kind::Streams => {
                self.response = cluster.call(node, &self.streams_request());
                let it = self.response.clone();
                let [assigned, standbys] = [it.active_tasks, it.standby_tasks]
                    .map(|tasks| Some(tasks?.into_iter().flat_map(|it| it.partitions).collect()));
                self.standbys = standbys.unwrap_or(std::mem::take(&mut self.standbys));
                (it.error_code, it.member_epoch, it.heartbeat_interval_ms, assigned)
            }
        };
        if error == ErrorCode::NONE {
            (self.epoch, self.heartbeat_interval_ms) = (epoch, interval_ms);
            self.assigned = assigned.unwrap_or(std::mem::take(&mut self.assigned));
        }
        error
    }

    #[track_caller]
    pub(super) fn leave(mut self, cluster: &mut Cluster) {
        self.epoch = -1;
        self.beat(cluster);
    }

    fn consumer_request(&self, cluster: &Cluster) -> ConsumerGroupHeartbeatRequest {
        let topic_id = cluster.image().topic_id(TOPIC).expect("the topic exists");
        let partitions = self.assigned.clone();
        let owned = TopicPartitions { topic_id, partitions, ..Default::default() };
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::from_iter((!self.assigned.is_empty()).then_some(owned))),
            ..Default::default()
        }
    }

    fn share_request(&self) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            ..Default::default()
        }
    }

    /// Each member is a process of its own.
    fn streams_request(&self) -> StreamsGroupHeartbeatRequest {
        let joins = self.epoch == 0;
        let tasks = |partitions: &[i32]| {
            let (subtopology_id, partitions) = (SUBTOPOLOGY.into(), partitions.to_vec());
            let tasks = TaskIds { subtopology_id, partitions, ..Default::default() };
            Some(Vec::from_iter((!tasks.partitions.is_empty()).then_some(tasks)))
        };
        StreamsGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
            topology: joins.then(stateful_topology),
            process_id: joins.then(|| self.id.clone()),
            client_tags: joins.then(Vec::new),
            active_tasks: tasks(&self.assigned),
            standby_tasks: tasks(&self.standbys),
            warmup_tasks: tasks(&[]),
            ..Default::default()
        }
    }
}

/// The type and the state of a group, according to ListGroups.
pub(super) fn listed(cluster: &mut Cluster, group: &str) -> Option<(Str, Str)> {
    let response = cluster.call(cluster.leader(OFFSETS_TOPIC, 0), &ListGroupsRequest::default());
    assert_eq!(response.error_code, ErrorCode::NONE);
    let found = response.groups.into_iter().find(|it| it.group_id == group);
    found.map(|it| (it.group_type, it.group_state))
}

pub(super) fn is_empty(cluster: &mut Cluster, group: &str) -> bool {
    listed(cluster, group).is_none_or(|(_, state)| state == "Empty")
}

fn stateful_topology() -> Topology {
    let subtopology = Subtopology {
        subtopology_id: SUBTOPOLOGY.into(),
        source_topics: vec![TOPIC.into()],
        state_changelog_topics: vec![TopicInfo { name: "changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    Topology { subtopologies: vec![subtopology], ..Default::default() }
}
