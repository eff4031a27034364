//! The shard's counters by topic (`BrokerTopicStats`).

use std::sync::Arc;

use base::{Map, TopicId};
use metadata::{Image, SharedMap, TopicChange};
use smart_default::SmartDefault;
use telemetry::{TopicCounters, TopicReport};

/// With this many entries, only a topic that has traffic gets one.
const IDLE_TOPICS_MAX: usize = 10_000;

/// Only topics of the metadata get an entry, so requests for other names cannot grow it.
///
/// A shard counts every topic that its connections use, so all shards can have all topics. A report
/// therefore shares the counters of idle topics with the previous one.
#[derive(Debug, SmartDefault)]
pub(crate) struct TopicTraffic {
    topics: SharedMap<TopicId, TopicReport>,
    #[default(IDLE_TOPICS_MAX)]
    idle_topics_max: usize,
    /// The traffic since the last report, which is in neither `topics` nor `total` yet.
    recent: Map<TopicId, TopicCounters>,
    /// Includes unknown and deleted topics, so it never falls.
    total: TopicCounters,
}

impl TopicTraffic {
    /// Adds to a topic's counters. An unknown topic counts only in the total.
    pub(crate) fn add(&mut self, image: Option<&Image>, topic: TopicId, counters: TopicCounters) {
        let has_traffic = counters != TopicCounters::default();
        if let Some(recent) = self.recent.get_mut(&topic) {
            *recent += counters;
        } else if self.try_list(image, topic, has_traffic) && has_traffic {
            self.recent.insert(topic, counters);
        } else {
            self.total += counters;
        }
    }

    /// Forgets deleted topics.
    pub(crate) fn on_metadata(&mut self, old: &Image, new: &Image) {
        for change in new.topics_changed_since(old) {
            if let TopicChange::Removed(topic) = change {
                self.topics.remove(&topic.id);
            }
        }
    }

    /// The topics, and the total.
    pub(crate) fn report(
        &mut self,
        now_ms: i64,
    ) -> (SharedMap<TopicId, TopicReport>, TopicCounters) {
        for (id, counters) in self.recent.drain() {
            self.total += counters;
            if let Some(topic) = self.topics.get_mut(&id) {
                topic.counters += counters;
                topic.used_ms = now_ms;
            }
        }
        (self.topics.clone(), self.total)
    }

    /// Gives a topic an entry if possible, and returns whether it has one.
    fn try_list(&mut self, image: Option<&Image>, topic: TopicId, has_traffic: bool) -> bool {
        if self.topics.contains_key(&topic) {
            return true;
        }
        let image = image.filter(|_| has_traffic || self.topics.len() < self.idle_topics_max);
        let Some(name) = image.and_then(|image| image.topic_name(topic)) else { return false };
        let (name, counters) = (Arc::clone(name), TopicCounters::default());
        self.topics.insert(topic, TopicReport { name, counters, used_ms: 0 });
        true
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
    fn unknown_and_deleted_topics_stay_in_the_sum() {
        let (old, mut traffic) = (image(&[1, 2]), TopicTraffic::default());
        for (id, bytes_in) in [(9, 1), (1, 10), (2, 100), (1, 1000)] {
            traffic.add(
                Some(&old),
                Uuid([id; 16]),
                TopicCounters { bytes_in, ..Default::default() },
            );
        }
        let (topics, total) = traffic.report(1);
        let topics: Vec<_> = topics.values().map(|it| (&*it.name, it.counters.bytes_in)).collect();
        assert_eq!((topics, total.bytes_in), (vec![("t1", 1010), ("t2", 100)], 1111));
        traffic.on_metadata(&old, &Image::default());
        let (topics, total) = traffic.report(1);
        assert_eq!((topics.len(), total.bytes_in), (0, 1111));
    }

    #[test]
    fn only_topics_without_traffic_are_omitted() {
        let (image, mut traffic) = (image(&[1, 2, 3, 4]), TopicTraffic::default());
        traffic.idle_topics_max = 1;
        for (id, bytes_in) in [(1, 0), (2, 0), (3, 1), (4, 1)] {
            let counters = TopicCounters { bytes_in, ..Default::default() };
            traffic.add(Some(&image), Uuid([id; 16]), counters);
        }
        assert_eq!(
            Vec::from_iter(traffic.report(7).0.values().map(|it| (&*it.name, it.used_ms))),
            [("t1", 0), ("t3", 7), ("t4", 7)]
        );
    }

    #[test]
    fn a_report_copies_only_the_chunks_of_topics_with_traffic() {
        let (image, mut traffic) = (image(&Vec::from_iter(1..=255)), TopicTraffic::default());
        let mut report = |busy_topics| {
            for id in 1..=255 {
                let counters =
                    TopicCounters { bytes_in: u64::from(id <= busy_topics), ..Default::default() };
                traffic.add(Some(&image), Uuid([id; 16]), counters);
            }
            traffic.report(1).0
        };
        let first = report(255);
        let copied = [0, 1].map(|busy_topics| {
            let next = report(busy_topics);
            first.values().zip(next.values()).filter(|(old, new)| !std::ptr::eq(*old, *new)).count()
        });
        assert_eq!((first.len(), copied), (255, [0, 64]));
    }
}
