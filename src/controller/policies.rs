//! Applies the topic policies to the controller's requests (decision 0098).

#[cfg(test)]
mod tests;

use base::{NodeId, PartitionIndex, SortedSet};
use config::policy::{Action, Policies, TopicState, Violation};
use config::{BrokerConfig, Layers, Pairs, TopicValues, key};
use metadata::{Image, Partition, Record, ResourceType, Topic, VersionedRecord};
use protocol::ErrorCode;

use crate::{ApiError, Params, static_defaults};

/// What topics inherit from a broker: its static configs, and the cluster's and its dynamic ones.
type BrokerLayers = (Option<Pairs>, [Pairs; 2]);

/// Checks the changes that do not depend on configs.
#[derive(Default)]
pub(crate) struct PolicyGuard(Policies);

/// Checks the new topics or the config changes of one request.
pub(crate) struct ConfigGuard {
    policies: Policies,
    /// With the changes that the request has made so far, which could be harmful only together.
    image: Image,
    /// The distinct defaults among the brokers. A replica can move to any of them.
    defaults: Vec<TopicValues>,
}

impl PolicyGuard {
    pub(crate) fn of(image: &Image) -> Self {
        Self(policies_of(image))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn check_deletion(&self, topic: &Topic) -> Result<(), ApiError> {
        refuse(self.0.denials(&topic.name, Action::Delete))
    }

    /// New partitions have as many replicas as the first, including those that it is losing.
    pub(crate) fn check_growth(&self, topic: &Topic, added: usize) -> Result<(), ApiError> {
        let state = |added, replicas| TopicState {
            partitions: Some(topic.partitions.len() + added),
            replicas,
            configs: None,
        };
        let old = state(0, topic.partition(PartitionIndex(0)).map(|it| target_replicas(it)));
        refuse(self.0.violations(&topic.name, old, state(added, Some(topic.replication_factor()))))
    }

    /// A running reassignment can be cancelled, so both its origin and its target count as old.
    pub(crate) fn check_reassignment(
        &self,
        topic: &Topic,
        partition: &Partition,
        replicas: usize,
    ) -> Result<(), ApiError> {
        let state = |count| TopicState { replicas: Some(count), ..TopicState::default() };
        let from = |old| refuse(self.0.violations(&topic.name, state(old), state(replicas)));
        let original = partition.replicas.len().saturating_sub(partition.adding_replicas.len());
        from(target_replicas(partition)).or_else(|_| from(original))
    }
}

impl ConfigGuard {
    pub(crate) fn new(params: &Params, image: &Image) -> Self {
        let policies = policies_of(image);
        let brokers = image.brokers().keys().take_while(|_| !policies.is_empty());
        let distinct = SortedSet::from_iter(brokers.map(|id| broker_layers(image, *id)));
        let defaults = distinct.into_iter().map(|it| topic_defaults(params, it)).collect();
        Self { policies, image: image.clone(), defaults }
    }

    /// The cluster's own topics are exempt by name, because Kafka's brokers create them as clients.
    pub(crate) fn check_creation(
        &self,
        name: &str,
        configs: &Pairs,
        partitions: &[Partition],
    ) -> Result<(), ApiError> {
        if metadata::is_system_topic(name) {
            return Ok(());
        }
        refuse(self.policies.denials(name, Action::Create))?;
        self.defaults.iter().try_for_each(|defaults| {
            let new = TopicState {
                partitions: Some(partitions.len()),
                replicas: partitions.first().map(|it| it.replicas.len()),
                configs: Some(&|key| {
                    configs.get(key).cloned().or_else(|| defaults.get(key)?.to_text())
                }),
            };
            refuse(self.policies.violations(name, TopicState::default(), new))
        })
    }

    /// Checks the records of one resource, and remembers them if they pass.
    pub(crate) fn admit(
        &mut self,
        params: &Params,
        code: i8,
        name: &str,
        records: &[VersionedRecord],
    ) -> Result<(), ApiError> {
        match ResourceType::of_code(code) {
            Some(ResourceType::Topic) if !self.policies.is_empty() => {
                let new = self.image_after(records);
                for defaults in &self.defaults {
                    compare(&self.policies, name, [(&self.image, defaults), (&new, defaults)])?;
                }
                self.image = new;
            }
            Some(ResourceType::Broker) => {
                let new = Self::new(params, &self.image_after(records));
                new.check_inherited(params, &self.image)?;
                *self = new;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks every topic against the defaults that have changed since `old`.
    fn check_inherited(&self, params: &Params, old: &Image) -> Result<(), ApiError> {
        let brokers = old.brokers().keys().take_while(|_| !self.policies.is_empty());
        let changes = brokers.map(|id| [old, &self.image].map(|it| broker_layers(it, *id)));
        let mut topics = None;
        for change in SortedSet::from_iter(changes.filter(|[old, new]| old != new)) {
            let [before, after] = change.map(|it| topic_defaults(params, it));
            for name in &*topics.get_or_insert_with(|| distinct_topics(&self.policies, old)) {
                compare(&self.policies, name, [(old, &before), (old, &after)])?;
            }
        }
        Ok(())
    }

    fn image_after(&self, records: &[VersionedRecord]) -> Image {
        let mut image = self.image.clone();
        for it in records.iter().filter(|it| matches!(it.record, Record::Config(_))) {
            image.replay(&it.record).expect("the record was built for this image");
        }
        image
    }
}

fn policies_of(image: &Image) -> Policies {
    Policies::read(image.configs_of(ResourceType::Broker, "").into_iter().flat_map(|it| it.iter()))
}

/// One covered topic for each combination of policies and own configs, which decides the verdict.
/// Most topics share theirs, so a scan's cost does not grow with the number of bounds.
fn distinct_topics<'a>(policies: &Policies, image: &'a Image) -> Vec<&'a str> {
    let (mut seen, mut topics) = (SortedSet::new(), Vec::<&str>::new());
    for name in image.topic_ids().keys() {
        let covering = policies.names_for(name);
        let own = || image.configs_of(ResourceType::Topic, name);
        if !covering.is_empty() && seen.insert((covering, own())) {
            topics.push(name);
        }
    }
    topics
}

/// Compares a topic's effective configs before and after a change.
fn compare(
    policies: &Policies,
    topic: &str,
    sides: [(&Image, &TopicValues); 2],
) -> Result<(), ApiError> {
    let lookups = sides.map(|(image, defaults)| {
        let own = image.configs_of(ResourceType::Topic, topic);
        move |key: &str| match own.and_then(|it| it.get(key)) {
            Some(value) => Some(value.to_string()),
            None => defaults.get(key)?.to_text(),
        }
    });
    let [old, new] =
        lookups.each_ref().map(|it| TopicState { configs: Some(it), ..TopicState::default() });
    refuse(policies.violations(topic, old, new))
}

fn broker_layers(image: &Image, broker: NodeId) -> BrokerLayers {
    let dynamic = ["", &broker.to_string()].map(|name| {
        let Some(set) = image.configs_of(ResourceType::Broker, name) else { return Pairs::new() };
        let inherited = key::TOPIC.keys().iter().flat_map(|it| it.synonyms);
        inherited
            .filter_map(|&(key, _)| Some((key.to_owned(), set.get(key)?.to_string())))
            .collect()
    });
    (static_defaults::read(image, broker), dynamic)
}

/// The controller assumes its own properties file for a broker that has reported none.
fn topic_defaults(params: &Params, (file, [cluster, broker]): BrokerLayers) -> TopicValues {
    let mut layers = Layers::new(BrokerConfig::clone(&params.config));
    layers.alter(cluster, broker);
    let reported = file.and_then(|file| layers.topic_defaults_with(file));
    reported.unwrap_or_else(|| layers.current().topic_defaults().clone())
}

fn target_replicas(partition: &Partition) -> usize {
    partition.replicas.len().saturating_sub(partition.removing_replicas.len())
}

fn refuse(mut violations: impl Iterator<Item = Violation>) -> Result<(), ApiError> {
    let error = |it: Violation| ApiError::new(ErrorCode::POLICY_VIOLATION, it.to_string());
    violations.next().map(error).map_or(Ok(()), Err)
}
