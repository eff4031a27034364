//! The flight recorder's entries for the difference between two published images.

use base::{Duration, Instant, PartitionIndex};
use metadata::{Change, Image, Topic, TopicChange};
use recording::{Entry, Event, Partition, Summary};

/// `topics` is the difference in topics. Any number of partitions gives a few entries.
pub(super) fn between(
    now: Instant,
    old: &Image,
    new: &Image,
    topics: &[TopicChange],
) -> Vec<Entry> {
    let mut summary = Summary::default();
    let mut add = |event| summary.add(Entry::new(now, Duration::ZERO, event));
    for it in new.brokers().values() {
        if old.broker(it.id).is_some_and(|old| old.fenced != it.fenced) {
            add(Event::Fencing { broker: it.id.0, is_fenced: it.fenced });
        }
    }
    let is_demoted =
        |image: &Image, id| image.demotions().any(|it| it.broker == id && it.is_enforced());
    for it in new.demotions().filter(|it| it.is_enforced() && !is_demoted(old, it.broker)) {
        let reason = format!("{}: {}", it.cause.name(), it.evidence);
        add(Event::Demotion { broker: it.broker.0, reason: Some(reason.into()) });
    }
    for it in old.demotions().filter(|it| it.is_enforced() && !is_demoted(new, it.broker)) {
        add(Event::Demotion { broker: it.broker.0, reason: None });
    }
    for change in topics {
        let TopicChange::Changed { old, new: topic } = change else { continue };
        for change in topic.partitions.changes_since(&old.partitions) {
            if let Change::Changed { key, old, new } = change {
                compare((topic, *key), old, new, &mut add);
            }
        }
    }
    topics.iter().filter_map(|change| resizing(now, change)).for_each(|it| summary.add(it));
    summary.into_entries()
}

/// The entry for the partitions that a change has created or deleted, if there are any.
fn resizing(now: Instant, change: &TopicChange) -> Option<Entry> {
    let (topic, count, is_created) = match change {
        TopicChange::Added(topic) => (topic, topic.partitions.len(), true),
        TopicChange::Removed(topic) => (topic, topic.partitions.len(), false),
        TopicChange::Changed { old, new } => {
            (new, new.partitions.len().saturating_sub(old.partitions.len()), true)
        }
    };
    let last = PartitionIndex(topic.partitions.len() as i32 - 1);
    let partition = Partition::new(Some(&topic.name), last);
    let event = Event::TopicChange { partition, is_created };
    (count > 0).then(|| Entry { count: count as u32, ..Entry::new(now, Duration::ZERO, event) })
}

fn compare(
    (topic, index): (&Topic, PartitionIndex),
    old: &metadata::Partition,
    new: &metadata::Partition,
    add: &mut impl FnMut(Event),
) {
    let partition = || Partition::new(Some(&topic.name), index);
    if old.leader != new.leader {
        add(Event::LeaderChange { partition: partition(), from: old.leader.0, to: new.leader.0 });
    }
    for (with, without, has_joined) in [(old, new, false), (new, old, true)] {
        for broker in with.isr.iter().filter(|it| !without.isr.contains(it)) {
            add(Event::IsrChange { partition: partition(), broker: broker.0, has_joined });
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::{PartitionRecord, TopicRecord};

    use super::*;
    use crate::testing::image_of;

    #[test]
    fn a_storm_of_changes_is_two_entries_and_a_new_or_deleted_topic_is_one() {
        let image = |isr: &[i32]| {
            let topic_id = Uuid([1; 16]);
            let partitions = (0..10_000).map(|partition_id| {
                let (replicas, leader, isr) = (vec![1, 2], isr[0], isr.into());
                PartitionRecord {
                    topic_id,
                    partition_id,
                    replicas,
                    leader,
                    isr,
                    ..Default::default()
                }
            });
            let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
            image_of([topic.into()].into_iter().chain(partitions.map(Into::into)))
        };
        let events = |old: &Image, new: &Image| {
            let entries = between(Instant::ZERO, old, new, &new.topics_changed_since(old));
            Vec::from_iter(entries.into_iter().map(|it| (it.count, it.event)))
        };
        let (before, partition) = (image(&[1, 2]), || Partition { topic: "t".into(), index: 0 });
        let resized = |is_created| {
            let partition = Partition { index: 9_999, ..partition() };
            [(10_000, Event::TopicChange { partition, is_created })]
        };
        assert_eq!(events(&image_of([]), &before), resized(true));
        assert_eq!(events(&before, &image_of([])), resized(false));
        let expected = [
            (10_000, Event::LeaderChange { partition: partition(), from: 1, to: 2 }),
            (10_000, Event::IsrChange { partition: partition(), broker: 1, has_joined: false }),
        ];
        assert_eq!(events(&before, &image(&[2])), expected);
    }
}
