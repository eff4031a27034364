//! The topics of a step. Their partitions are numbered consecutively, so the rest of the crate
//! identifies a partition by one integer.

use std::ops::Range;

use base::{SortedMap, Uuid};
use protocol::Str;

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: Str,
    /// Zero from a broker that has no topic ids.
    pub(crate) id: Uuid,
    /// The numbers of its partitions.
    pub(crate) partitions: Range<i32>,
}

#[derive(Debug)]
pub(crate) struct Topics {
    list: Vec<Topic>,
    by_name: SortedMap<Str, usize>,
    by_id: SortedMap<Uuid, usize>,
    /// The partitions that one client uses: those of one topic, or all.
    pub(crate) scopes: Vec<Range<i32>>,
}

impl Topic {
    /// The number of the partition with this index, unless it was added after the step began.
    pub(crate) fn number(&self, index: i32) -> Option<i32> {
        self.partitions.start.checked_add(index).filter(|it| self.partitions.contains(it))
    }
}

impl Topics {
    /// Takes the name, id and partition count of at least one topic.
    pub(crate) fn new(topics: Vec<(Str, Uuid, i32)>, has_scope_per_topic: bool) -> Self {
        let mut count = 0;
        let list = Vec::from_iter(topics.into_iter().map(|(name, id, partitions)| {
            count += partitions;
            Topic { name, id, partitions: count - partitions..count }
        }));
        Self {
            by_name: list.iter().map(|it| it.name.clone()).zip(0..).collect(),
            by_id: list.iter().map(|it| it.id).zip(0..).collect(),
            scopes: match has_scope_per_topic {
                true => list.iter().map(|it| it.partitions.clone()).collect(),
                false => Vec::from_iter(Some(0..count)),
            },
            list,
        }
    }

    pub(crate) fn all(&self) -> &[Topic] {
        &self.list
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.list.last().map_or(0, |it| it.partitions.end as usize)
    }

    pub(crate) fn in_scope(&self, scope: &Range<i32>) -> &[Topic] {
        &self.list[self.position(scope.start)..=self.position(scope.end - 1)]
    }

    /// The topic of a response, which has a name or an id depending on its version.
    pub(crate) fn find(&self, name: &str, id: Uuid) -> Option<&Topic> {
        let position = if name.is_empty() { self.by_id.get(&id) } else { self.by_name.get(name) };
        position.map(|position| &self.list[*position])
    }

    /// `TOPIC-INDEX`.
    pub(crate) fn label(&self, partition: i32) -> String {
        let topic = &self.list[self.position(partition)];
        format!("{}-{}", topic.name, partition - topic.partitions.start)
    }

    /// Nests partitions in their topics, as requests do. They must be in ascending order.
    /// `partition` receives the index within the topic.
    pub(crate) fn nest<I, P, T>(
        &self,
        items: impl IntoIterator<Item = (i32, I)>,
        mut partition: impl FnMut(i32, I) -> P,
        topic: impl Fn(&Topic, Vec<P>) -> T,
    ) -> Vec<T> {
        let (mut items, mut topics) = (items.into_iter().peekable(), Vec::new());
        while let Some((first, _)) = items.peek() {
            let current = &self.list[self.position(*first)];
            let mut partitions = Vec::new();
            while let Some((number, item)) = items.next_if(|it| current.partitions.contains(&it.0))
            {
                partitions.push(partition(number - current.partitions.start, item));
            }
            topics.push(topic(current, partitions));
        }
        topics
    }

    fn position(&self, partition: i32) -> usize {
        self.list.partition_point(|topic| topic.partitions.end <= partition)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Topics `t0`, `t1` and so on, with these partition counts.
    pub(crate) fn topics(counts: &[i32]) -> Topics {
        let topic =
            |(index, count): (i32, &i32)| (format!("t{index}").into(), Uuid::default(), *count);
        Topics::new((0..).zip(counts).map(topic).collect(), false)
    }

    #[test]
    fn partitions_are_numbered_across_topics() {
        let topics = topics(&[2, 1, 3]);
        let nested = topics.nest(
            [0, 1, 4].map(|it| (it, ())),
            |index, ()| index,
            |topic, indexes| format!("{}{indexes:?}", topic.name),
        );
        assert_eq!(nested, ["t0[0, 1]", "t2[1]"]);
        let last = topics.find("t2", Uuid::default()).unwrap();
        assert_eq!([-1, 1, 3].map(|index| last.number(index)), [None, Some(4), None]);
        assert_eq!(topics.label(2), "t1-0");
    }
}
