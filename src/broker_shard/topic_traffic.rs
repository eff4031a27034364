//! The shard's counters by topic (`BrokerTopicStats`).

use std::sync::Arc;

use base::{Map, TopicId};
use metadata::{Image, TopicChange};
use telemetry::{TopicCounters, TopicReport};

/// Topics with counters of their own.
const TOPICS_MAX: usize = 10_000;

/// Only topics of the metadata get an entry, so requests for other names cannot grow it.
#[derive(Debug)]
pub(crate) struct TopicTraffic {
    topics: Map<TopicId, TopicReport>,
    topics_max: usize,
    other: TopicCounters,
}

impl Default for TopicTraffic {
    fn default() -> Self {
        Self { topics: Map::default(), topics_max: TOPICS_MAX, other: TopicCounters::default() }
    }
}

impl TopicTraffic {
    /// Adds to a topic's counters, or to the shared ones of unknown and excess topics.
    pub(crate) fn add(&mut self, image: Option<&Image>, topic: TopicId, counters: TopicCounters) {
        if let Some(known) = self.topics.get_mut(&topic) {
            known.counters += counters;
        } else if self.topics.len() < self.topics_max
            && let Some(name) = image.and_then(|image| image.topic_name(topic))
        {
            self.topics.insert(topic, TopicReport { name: Arc::clone(name), counters });
        } else {
            self.other += counters;
        }
    }

    /// Moves the counts of deleted topics to the shared counters, so that their sum never falls.
    pub(crate) fn on_metadata(&mut self, old: &Image, new: &Image) {
        for change in new.topics_changed_since(old) {
            if let TopicChange::Removed(topic) = change
                && let Some(removed) = self.topics.remove(&topic.id)
            {
                self.other += removed.counters;
            }
        }
    }

    /// The topics, and the shared counters.
    pub(crate) fn report(&self) -> (Vec<TopicReport>, TopicCounters) {
        (self.topics.values().cloned().collect(), self.other)
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::TopicRecord;

    use super::*;

    fn image(ids: &[u8]) -> Image {
        let mut image = Image::default();
        for id in ids {
            let (name, topic_id) = (format!("t{id}").into(), Uuid([*id; 16]));
            let record = TopicRecord { name, topic_id, ..Default::default() };
            image.replay(&record.into()).unwrap();
        }
        image
    }

    #[test]
    fn unknown_excess_and_deleted_topics_stay_in_the_sum() {
        let (old, mut traffic) = (image(&[1, 2]), TopicTraffic::default());
        traffic.topics_max = 1;
        for (id, bytes_in) in [(9, 1), (1, 10), (2, 100), (1, 1000)] {
            traffic.add(
                Some(&old),
                Uuid([id; 16]),
                TopicCounters { bytes_in, ..Default::default() },
            );
        }
        let (topics, other) = traffic.report();
        let topics: Vec<_> = topics.iter().map(|it| (&*it.name, it.counters.bytes_in)).collect();
        assert_eq!((topics, other.bytes_in), (vec![("t1", 1010)], 101));
        traffic.on_metadata(&old, &Image::default());
        let (topics, other) = traffic.report();
        assert_eq!((topics.len(), other.bytes_in), (0, 1111));
    }
}
