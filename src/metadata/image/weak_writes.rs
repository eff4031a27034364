//! The topics that have recently had *weak writes*, which are those with `acks=0` or `acks=1`
//! (decision 0106).
//!
//! Each broker's list is stored as a client metrics subscription, which the image parses once.

use std::sync::Arc;

use base::{Duration, NodeId, SortedMap, TopicId};

use super::Image;
use super::demoted::VALUE_KEY;
use crate::{Configs, Resource, ResourceType};

/// The name of a list's subscription is this prefix and the broker's id.
pub const WEAK_WRITES_RESOURCE_PREFIX: &str = "__corelane_acks_";
/// For how long a broker lists a topic after its last weak write.
pub const WEAK_WRITES_MEMORY: Duration = Duration::from_secs(15 * 60);
/// Keeps a list below the size limit of a config value.
const TOPICS_MAX: usize = 1_024;
const OTHERS: &str = "others";

/// The `acks` of a weak write. The lower one is harder to protect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WeakAcks {
    /// The producer does not learn of a refusal, so every change of leader loses records.
    Zero,
    /// A change of leader loses the acknowledged records that the successor lacks.
    One,
}

/// The lowest `acks` of each topic that one broker has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WeakWrites {
    topics: SortedMap<TopicId, WeakAcks>,
    /// That of the topics that have not fit. It applies to all partitions that the broker leads.
    others: Option<WeakAcks>,
}

impl WeakWrites {
    /// Adds a topic, or lowers its value.
    pub fn add(&mut self, topic: TopicId, acks: WeakAcks) {
        let lowest = match self.topics.len() < TOPICS_MAX || self.topics.contains_key(&topic) {
            true => self.topics.entry(topic).or_insert(acks),
            false => self.others.get_or_insert(acks),
        };
        *lowest = acks.min(*lowest);
    }

    /// Adds all entries of another list.
    pub fn merge(&mut self, other: &Self) {
        other.topics.iter().for_each(|(topic, acks)| self.add(*topic, *acks));
        self.others = self.others.into_iter().chain(other.others).min();
    }

    /// The lowest value of all entries.
    pub fn lowest(&self) -> Option<WeakAcks> {
        self.topics.values().copied().chain(self.others).min()
    }

    /// The stored list, which is empty without entries.
    pub fn encode(&self) -> String {
        let topics = self.topics.iter().map(|(topic, acks)| format!("{topic}:{}", *acks as u8));
        let others = self.others.map(|acks| format!("{OTHERS}:{}", acks as u8));
        Vec::from_iter(topics.chain(others)).join(",")
    }

    /// Ignores unknown entries.
    pub fn parse(list: &str) -> Self {
        let mut all = Self::default();
        for (name, value) in list.split(',').filter_map(|it| it.split_once(':')) {
            let acks = match value {
                "0" => WeakAcks::Zero,
                "1" => WeakAcks::One,
                _ => continue,
            };
            if name == OTHERS {
                all.others = all.others.into_iter().chain([acks]).min();
            } else if let Ok(topic) = name.parse() {
                all.add(topic, acks);
            }
        }
        all
    }
}

impl Image {
    /// The stored list of a broker. It outlasts the process that has reported it.
    pub fn weak_writes(&self, broker: NodeId) -> Option<&WeakWrites> {
        self.weak_writes.get(&broker).map(|it| &**it)
    }

    /// The lowest `acks` for which a partition of `topic` keeps its `leader`. Every broker's list
    /// counts, because a producer follows its partitions.
    pub fn weak_acks(&self, topic: TopicId, leader: NodeId) -> Option<WeakAcks> {
        let listed = self.weak_writes.values().filter_map(|it| it.topics.get(&topic).copied());
        listed.chain(self.weak_writes(leader).and_then(|it| it.others)).min()
    }

    /// Takes the new configs of any resource.
    pub(crate) fn update_weak_writes(&mut self, resource: &Resource, configs: &Configs) {
        if resource.resource_type == ResourceType::ClientMetrics
            && let Some(id) = resource.name.strip_prefix(WEAK_WRITES_RESOURCE_PREFIX)
            && let Some(broker) = id.parse().ok().map(NodeId).filter(|it| it.to_string() == id)
        {
            let all = Arc::make_mut(&mut self.weak_writes);
            match configs.get(VALUE_KEY) {
                Some(list) => all.insert(broker, Arc::new(WeakWrites::parse(list))),
                None => all.remove(&broker),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;

    use super::WeakAcks::{One, Zero};
    use super::*;

    fn topic(number: usize) -> TopicId {
        Uuid((number as u128).to_be_bytes())
    }

    #[test]
    fn a_list_matches_its_stored_text() {
        let mut list = WeakWrites::default();
        for (number, acks) in [(2, One), (1, One), (1, Zero), (1, One)] {
            list.add(topic(number), acks);
        }
        let text = "AAAAAAAAAAAAAAAAAAAAAQ:0,AAAAAAAAAAAAAAAAAAAAAg:1";
        assert_eq!(list.encode(), text);
        assert_eq!(WeakWrites::parse(&format!("{text},new,new:1,others:2")), list);
    }

    #[test]
    fn the_topics_beyond_the_limit_concern_only_the_partitions_of_that_broker() {
        let mut list = WeakWrites::default();
        (1..=2 * TOPICS_MAX).for_each(|number| list.add(topic(number), One));
        let text = list.encode();
        assert!(text.len() < 30_000 && text.ends_with(",others:1"));
        let weak_writes = Arc::new([(NodeId(1), Arc::new(WeakWrites::parse(&text)))].into());
        let image = Image { weak_writes, ..Image::default() };
        let found = [(1, 2), (2 * TOPICS_MAX, 1), (2 * TOPICS_MAX, 2)]
            .map(|(number, leader)| image.weak_acks(topic(number), NodeId(leader)));
        assert_eq!(found, [Some(One), Some(One), None]);
    }
}
