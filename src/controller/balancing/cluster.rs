//! Shows the image and the reports to the execution, and turns its actions into records. The
//! controller knows no paths, so it names log directories by their ids.

use balancer::Space;
use balancer::execution::{
    Action, ClusterView, ConfigChange, ConfigResource, PartitionState, ReplicaLog,
};
use base::{NodeId, TopicPartition};
use metadata::{Image, Partition, Resource, ResourceType, Topic, VersionedRecord, ids_of};
use protocol::ErrorCode;
use protocol::alter_partition_reassignments_request::ReassignablePartition;

use super::usage::Usage;
use crate::partition_change::{Election, ElectionRules};
use crate::{ApiError, Params, configs, elections, reassignments};

pub(super) struct Cluster<'a> {
    pub(super) params: &'a Params,
    pub(super) image: &'a Image,
    pub(super) usage: &'a Usage,
    below_min_isr: Option<TopicPartition>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(params: &'a Params, image: &'a Image, usage: &'a Usage) -> Self {
        Self { params, image, usage, below_min_isr: None }
    }

    pub(super) fn paused_by(self, below_min_isr: Option<TopicPartition>) -> Self {
        Self { below_min_isr, ..self }
    }

    pub(super) fn min_isr(&self, topic: &Topic) -> usize {
        self.params.topic_settings(self.image, topic).configured_min_isr()
    }
}

impl ClusterView for Cluster<'_> {
    /// Configs outlive a broker's registration.
    fn brokers(&self) -> Vec<NodeId> {
        let first = Resource::all_brokers();
        let resources = self.image.all_configs().range_from(&first).map(|(resource, _)| resource);
        let brokers = resources.take_while(|it| it.resource_type == ResourceType::Broker);
        brokers.filter_map(|it| it.name.parse().ok().map(NodeId)).collect()
    }

    fn is_alive(&self, broker: NodeId) -> bool {
        self.image.broker(broker).is_some_and(|it| !it.fenced)
    }

    fn partition(&self, name: &TopicPartition) -> Option<PartitionState> {
        let topic = self.image.topic_by_name(&name.topic)?;
        Some(state(topic.partition(name.partition)?, self.min_isr(topic)))
    }

    fn below_min_isr(&self) -> Option<TopicPartition> {
        self.below_min_isr.clone()
    }

    fn log(&self, name: &TopicPartition, broker: NodeId) -> Option<ReplicaLog> {
        let (report, topic) = (self.usage.of(broker)?, self.image.topic_id(&name.topic)?);
        let log = report.log(topic, name.partition)?;
        Some(ReplicaLog {
            directory: report.directories.get(usize::from(log.directory))?.id.to_string().into(),
            bytes: log.bytes,
            future_bytes: report.future(topic, name.partition).map(|it| it.bytes),
        })
    }

    fn spaces(&self, broker: NodeId, directory: Option<&str>) -> Vec<Space> {
        let wanted = directory.and_then(|name| name.parse().ok());
        let all = self.usage.of(broker).into_iter().flat_map(|it| &it.directories);
        let measured = all.filter(|it| it.total_bytes > 0 && wanted.is_none_or(|id| it.id == id));
        measured
            .map(|it| Space { total_bytes: it.total_bytes, usable_bytes: it.usable_bytes })
            .collect()
    }

    fn config(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.image.config(&resource_of(resource), key).map(|value| &**value)
    }

    fn may_have_future_replicas(&self, broker: NodeId) -> bool {
        self.is_alive(broker) && self.usage.of(broker).is_none_or(|it| !it.futures.is_empty())
    }
}

pub(super) fn state(partition: &Partition, min_isr: usize) -> PartitionState {
    PartitionState {
        replicas: partition.replicas.clone(),
        adding: partition.adding_replicas.clone(),
        removing: partition.removing_replicas.clone(),
        isr: partition.isr.clone(),
        leader: partition.leader,
        min_isr,
    }
}

/// Adds the records of an action, by the rules of the corresponding API.
pub(super) fn write(
    params: &Params,
    image: &Image,
    action: &Action,
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    let (name, replicas) = match action {
        Action::Configure(resource, key, change) => {
            let value = match change {
                ConfigChange::Set(value) => Some(value.clone()),
                ConfigChange::Delete => None,
            };
            let altered = vec![((*key).to_owned(), value)];
            records.extend(configs::records_of(params, image, &resource_of(resource), altered)?);
            return Ok(());
        }
        Action::Elect(TopicPartition { topic, partition }) => {
            let id = image.topic_id(topic).map(|id| (id, *partition));
            if id.is_some_and(|id| elections::is_leader_in_better_condition(image, id)) {
                return Ok(());
            }
            return elections::elect(
                params,
                image,
                topic,
                partition.0,
                Election::Preferred,
                records,
            );
        }
        Action::MoveToDirectory(..) => return Ok(()),
        Action::Reassign(name, replicas) => (name, Some(ids_of(replicas))),
        Action::CancelReassignment(name) => (name, None),
    };
    let topic = image.topic_by_name(&name.topic);
    let topic = topic.ok_or(ApiError::silent(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    let partition_index = name.partition.0;
    let requested = ReassignablePartition { partition_index, replicas, ..Default::default() };
    let rules = ElectionRules::of(params, image, topic);
    // The balancer neither resizes a partition nor changes a target, so no policy can object.
    let resizing = (false, &crate::policies::PolicyGuard::default());
    reassignments::alter(params, rules, image, topic, &requested, resizing, records)
}

fn resource_of(resource: &ConfigResource) -> Resource {
    match resource {
        ConfigResource::AllBrokers => Resource::all_brokers(),
        ConfigResource::Broker(id) => Resource::new(ResourceType::Broker, id.to_string()),
        ConfigResource::Topic(name) => Resource::topic(name.clone()),
    }
}
