//! Creates topics and changes configs. These requests go to the first unfenced broker.

use std::sync::Arc;

use base::PartitionIndex;
use metadata::Partition;
use protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{CreateTopicsRequest, ErrorCode, IncrementalAlterConfigsRequest};

use super::{Cluster, Configs};
use crate::cluster::requests;

/// Ample time for the brokers to apply a committed metadata record.
const PROPAGATION_MS: u64 = 50;

/// The owner of dynamic configs.
#[derive(Clone, Copy, Debug)]
pub enum Entity<'a> {
    /// A topic.
    Topic(&'a str),
    /// The broker on this node.
    Broker(usize),
    /// The default of all brokers.
    AllBrokers,
    /// A group.
    Group(&'a str),
}

impl Cluster {
    /// Creates a topic with one partition on the nodes `replicas`, of which the first leads.
    #[track_caller]
    pub fn create_topic(&mut self, name: &str, replicas: &[usize], configs: Configs<'_>) {
        self.create_partitions(name, &[replicas], configs);
    }

    /// Creates a topic with a partition for each list of nodes.
    #[track_caller]
    pub fn create_partitions(&mut self, name: &str, replicas: &[&[usize]], configs: Configs<'_>) {
        let assignments = (0..).zip(replicas).map(|(partition_index, nodes)| {
            let broker_ids = nodes.iter().map(|node| *node as i32 + 1).collect();
            CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
        });
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        });
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.call(self.any_broker(), &request);
        assert_eq!(response.topics[0].error_code, ErrorCode::NONE, "{response:?}");
        self.run_ms(PROPAGATION_MS);
    }

    /// Sets dynamic configs.
    #[track_caller]
    pub fn alter(&mut self, entity: Entity<'_>, configs: Configs<'_>) {
        assert_eq!(self.try_alter(entity, configs), ErrorCode::NONE, "{entity:?}: {configs:?}");
    }

    /// Requests dynamic configs, and returns the error code.
    #[track_caller]
    pub fn try_alter(&mut self, entity: Entity<'_>, configs: Configs<'_>) -> ErrorCode {
        let node = if let Entity::Broker(node) = entity { node } else { self.any_broker() };
        self.try_alter_through(node, entity, configs)
    }

    /// Like [`Self::try_alter`], with a connection to `node`.
    #[track_caller]
    pub fn try_alter_through(
        &mut self,
        node: usize,
        entity: Entity<'_>,
        configs: Configs<'_>,
    ) -> ErrorCode {
        let (resource_type, name) = match entity {
            Entity::Topic(name) => (2, name.to_owned()),
            Entity::Broker(node) => (4, (node + 1).to_string()),
            Entity::AllBrokers => (4, String::new()),
            Entity::Group(name) => (32, name.to_owned()),
        };
        let configs = configs.iter().map(|(name, value)| AlterableConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        });
        let resources = vec![AlterConfigsResource {
            resource_type,
            resource_name: name.as_str().into(),
            configs: configs.collect(),
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let response = self.call(node, &request);
        self.run_ms(PROPAGATION_MS);
        response.responses[0].error_code
    }

    /// Reorders the replicas of partition 0, and elects the first.
    #[track_caller]
    pub fn move_leader(&mut self, topic: &str, replicas: &[usize]) {
        self.call(self.any_broker(), &requests::reassign(topic, 0, replicas));
        self.call(self.any_broker(), &requests::elect_preferred(topic, 0));
        self.run_ms(PROPAGATION_MS);
        assert_eq!(self.leader(topic, 0), replicas[0]);
    }

    /// Sends a reassignment of partition 0 to its new first replica, and does not wait.
    pub fn begin_reassignment(&mut self, topic: &str, replicas: &[usize]) {
        let connection = self.connect(replicas[0]);
        self.send(connection, 0, &requests::reassign(topic, 0, replicas));
    }

    /// Sends a preferred election of partition 0 to its preferred replica, and does not wait.
    pub fn begin_election(&mut self, topic: &str) {
        let connection = self.connect(self.partition(topic, 0).replicas[0].0 as usize - 1);
        self.send(connection, 0, &requests::elect_preferred(topic, 0));
    }

    /// The committed state of a partition.
    #[track_caller]
    pub fn partition(&self, topic: &str, index: i32) -> Arc<Partition> {
        let image = self.image();
        let id = image.topic_id(topic).expect("the topic exists");
        Arc::clone(image.partition(id, PartitionIndex(index)).expect("the partition exists"))
    }

    /// The node that leads a partition.
    #[track_caller]
    pub fn leader(&self, topic: &str, index: i32) -> usize {
        usize::try_from(self.partition(topic, index).leader.0 - 1).expect("it has a leader")
    }

    pub(crate) fn any_broker(&self) -> usize {
        let image = self.image();
        let nodes = image.alive_brokers().map(|broker| broker.id.0 as usize - 1);
        let running = nodes.filter(|node| self.runner.env.world.is_running(*node));
        running.min().expect("a broker is running")
    }
}
