//! Assigns partitions to data shards and log directories.
//!
//! A log's directory is named after its topic. The logs of a topic that reuses a deleted topic's
//! name are held back until the old directories are renamed, because another shard may own those,
//! and file operations of different shards are unordered.

use std::sync::Arc;

use base::{NodeId, Offset, ShardId, SortedMap, Uuid};
use metadata::{Image, Topic, TopicChange};
use shard_messages::{PartitionKey, Placement, ShardMove};

#[derive(Debug)]
pub(super) struct ShardPlacer {
    node: NodeId,
    placement: Placement,
    /// Per data shard, the metadata offset up to which deleted topics have been renamed.
    settled: Vec<Offset>,
    /// Deleted topics whose directories may still exist, with the offset of the deletion.
    deleting: SortedMap<Arc<str>, Offset>,
    /// The move between shards that is running.
    moving: Option<ShardMove>,
}

impl ShardPlacer {
    /// A node without data shards is not a broker, and ignores topics.
    pub(super) fn new(node: NodeId, data_shards: u16) -> Self {
        Self {
            node,
            placement: Placement::new(data_shards),
            settled: vec![Offset(-1); usize::from(data_shards)],
            deleting: SortedMap::new(),
            moving: None,
        }
    }

    pub(super) fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The image at `offset` no longer has `topic`.
    pub(super) fn remove(&mut self, topic: &Topic, offset: Offset) {
        if self.settled.is_empty() {
            return;
        }
        // A topic that is still held back has no directories.
        if !self.placement.held().contains(&topic.id) {
            self.deleting.insert(Arc::clone(&topic.name), offset);
        }
        self.placement.remove(topic.id);
    }

    /// Places the local replicas of a topic.
    pub(super) fn place(&mut self, image: &Image, topic: &Topic) {
        if self.settled.is_empty() {
            return;
        }
        self.placement.place_replicas(image, topic, self.node);
        self.placement.set_held(topic.id, self.deleting.contains_key(&topic.name));
    }

    /// Chooses among the `usable` log directories for the new local replicas.
    pub(super) fn choose_directories(
        &mut self,
        image: &Image,
        changes: &[TopicChange],
        usable: &[Uuid],
    ) {
        let needs_directories = |change: &TopicChange| match change {
            TopicChange::Added(topic) | TopicChange::Changed { new: topic, .. } => {
                self.placement.needs_directories(self.node, topic.partitions.values())
            }
            TopicChange::Removed(_) => false,
        };
        if usable.len() > 1 && changes.iter().any(needs_directories) {
            self.placement.choose_directories(image, self.node, usable);
        }
    }

    /// Starts a move, unless one is running or the partition has no other owner than `target`.
    pub(super) fn start_move(&mut self, key: PartitionKey, target: ShardId) -> Option<ShardMove> {
        let source =
            self.placement.owner(key).filter(|it| *it != target && self.moving.is_none())?;
        Some(*self.moving.insert(ShardMove { key, source, target }))
    }

    /// The target of the running move owns the partition.
    pub(super) fn on_adopted(&mut self) -> ShardMove {
        let change = self.moving.expect("a move is running");
        self.placement.move_partition(change);
        change
    }

    pub(super) fn end_move(&mut self) {
        self.moving = None;
    }

    /// `shard` has renamed all topics deleted up to `offset`. Returns whether that has freed the
    /// name of any topic that was held back.
    pub(super) fn settled(&mut self, shard: ShardId, offset: Offset, image: &Image) -> bool {
        self.settled[usize::from(shard.0)] = offset;
        let all = self.settled.iter().min().copied().unwrap_or(Offset(-1));
        self.deleting.retain(|_, removed| *removed > all);
        let is_free =
            |id: &_| image.topic(*id).is_some_and(|it| !self.deleting.contains_key(&it.name));
        let free = Vec::from_iter(self.placement.held().iter().copied().filter(is_free));
        free.iter().for_each(|id| self.placement.set_held(*id, false));
        !free.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{PartitionIndex, TopicId};
    use protocol::{PartitionRecord, RemoveTopicRecord, TopicRecord};

    fn id(number: u8) -> TopicId {
        Uuid([number; 16])
    }

    fn created(image: &mut Image, number: u8) -> Arc<Topic> {
        let topic_id = id(number);
        let record = TopicRecord { name: "orders".into(), topic_id, ..Default::default() };
        image.replay(&record.into()).expect("valid record");
        let record = PartitionRecord { topic_id, replicas: vec![1], ..Default::default() };
        image.replay(&record.into()).expect("valid record");
        Arc::clone(image.topic(topic_id).expect("just created"))
    }

    fn removed(image: &mut Image, number: u8) {
        let record = RemoveTopicRecord { topic_id: id(number), ..Default::default() };
        image.replay(&record.into()).expect("valid record");
    }

    #[test]
    fn a_name_is_free_when_every_shard_has_renamed_its_directories() {
        let (mut image, mut placer) = (Image::default(), ShardPlacer::new(NodeId(1), 2));
        let owner = |placer: &ShardPlacer, number| {
            let key = PartitionKey { topic: id(number), partition: PartitionIndex(0) };
            placer.placement().owner(key)
        };
        let first = created(&mut image, 1);
        placer.place(&image, &first);
        assert_eq!(owner(&placer, 1), Some(ShardId(0)));
        removed(&mut image, 1);
        placer.remove(&first, Offset(10));
        let second = created(&mut image, 2);
        placer.place(&image, &second);
        assert!(owner(&placer, 2).is_some(), "its requests wait at their owner");
        assert!(!placer.settled(ShardId(0), Offset(10), &image));
        assert!(!placer.settled(ShardId(1), Offset(9), &image));
        assert!(placer.placement().held().contains(&id(2)));
        assert!(placer.settled(ShardId(1), Offset(10), &image));
        assert!(placer.placement().held().is_empty());
    }

    #[test]
    fn deleting_a_held_topic_does_not_block_its_name() {
        let (mut image, mut placer) = (Image::default(), ShardPlacer::new(NodeId(1), 1));
        let first = created(&mut image, 1);
        placer.place(&image, &first);
        removed(&mut image, 1);
        placer.remove(&first, Offset(10));
        let second = created(&mut image, 2);
        placer.place(&image, &second);
        removed(&mut image, 2);
        placer.remove(&second, Offset(12));
        let third = created(&mut image, 3);
        placer.place(&image, &third);
        assert!(placer.settled(ShardId(0), Offset(10), &image), "offset 12 needs no rename");
    }
}
