//! Which partitions of a share group have state in the share coordinator.

use base::{SortedMap, SortedSet, TopicId};
use metadata::{Image, Topic};
use protocol::Str;

use crate::assignor::Partition;

/// A topic's name and some of its partitions.
pub(crate) type TopicPartitions = (Str, SortedSet<i32>);
pub(crate) type ByTopic = SortedMap<TopicId, TopicPartitions>;

/// The value of ShareGroupStatePartitionMetadata. It is committed before a request to the share
/// coordinator is sent, so no state exists that the group does not know of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatePartitions {
    /// While its offset is altered, a partition is both here and in `initialized`.
    pub(crate) initializing: ByTopic,
    pub(crate) initialized: ByTopic,
    pub(crate) deleting: SortedMap<TopicId, Str>,
}

impl StatePartitions {
    /// The partitions of these topics that are not initialized.
    pub(crate) fn missing<'a>(
        &self,
        image: &Image,
        names: impl Iterator<Item = &'a Str>,
    ) -> Vec<Partition> {
        let topics = names.filter_map(|name| image.topic_by_name(name));
        let is_complete = |topic: &Topic| {
            self.initialized.get(&topic.id).is_some_and(|it| it.1.len() >= topic.partitions.len())
        };
        let missing = topics.filter(|topic| !is_complete(topic)).flat_map(|topic| {
            let known = self.initialized.get(&topic.id);
            partitions_of(topic)
                .filter(move |it| known.is_none_or(|known| !known.1.contains(&it.1)))
        });
        missing.collect()
    }

    /// The initialized partitions of a topic. The image may be older than the record.
    pub(crate) fn assignable(&self, topic: &Topic) -> impl Iterator<Item = Partition> {
        let indexes = self.initialized.get(&topic.id).into_iter().flat_map(|it| &it.1);
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        indexes.filter(move |index| (0..count).contains(*index)).map(|index| (topic.id, *index))
    }

    pub(crate) fn contains(&self, id: TopicId) -> bool {
        self.initializing.contains_key(&id)
            || self.initialized.contains_key(&id)
            || self.deleting.contains_key(&id)
    }

    pub(crate) fn topics(&self) -> SortedSet<TopicId> {
        let ids = self.initializing.keys().chain(self.initialized.keys());
        ids.chain(self.deleting.keys()).copied().collect()
    }

    /// Returns whether an earlier attempt for the partition is unfinished.
    pub(crate) fn begin_initializing(&mut self, image: &Image, (id, index): Partition) -> bool {
        self.deleting.remove(&id);
        let name = || image.topic_name(id).map(|name| Str::from(&**name)).unwrap_or_default();
        !self.initializing.entry(id).or_insert_with(|| (name(), SortedSet::new())).1.insert(index)
    }

    /// Ignores a partition whose topic was deleted in the meantime.
    pub(crate) fn finish_initializing(&mut self, (id, index): Partition) {
        let Some((name, indexes)) = self.initializing.get_mut(&id) else { return };
        if indexes.remove(&index) {
            self.initialized
                .entry(id)
                .or_insert_with(|| (name.clone(), SortedSet::new()))
                .1
                .insert(index);
        }
        if indexes.is_empty() {
            self.initializing.remove(&id);
        }
    }

    pub(crate) fn begin_deleting(&mut self, id: TopicId) {
        let removed = [self.initializing.remove(&id), self.initialized.remove(&id)];
        self.deleting.extend(removed.into_iter().flatten().map(|(name, _)| (id, name)));
    }

    pub(crate) fn forget(&mut self, id: TopicId) {
        self.begin_deleting(id);
        self.deleting.remove(&id);
    }
}

pub(crate) fn partitions_of(topic: &Topic) -> impl Iterator<Item = Partition> {
    (0..).take(topic.partitions.len()).map(|index| (topic.id, index))
}
