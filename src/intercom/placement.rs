//! Which shard of this node owns a partition, and which log directory a new replica goes to.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, PartitionIndex, ShardId, TopicId, Uuid};
use metadata::{DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, Image, Partition};

/// A partition by the id of its topic: what the image, the shards and the newer requests use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic.
    pub topic: TopicId,
    /// Which of its partitions.
    pub partition: PartitionIndex,
}

/// The table of the node: every partition that has a replica here, with the shard that owns it.
///
/// One writer (the quorum shard) changes it and publishes it with the image; the data shards only
/// read. It is not kept on disk: a restart may place partitions anew, since a log belongs to a
/// directory and not to a core.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    topics: Arc<BTreeMap<TopicId, Arc<[ShardId]>>>,
    partitions_per_shard: Vec<u32>,
    /// The directories chosen for replicas that have none in the metadata yet.
    directories: Arc<BTreeMap<PartitionKey, Uuid>>,
}

/// Replicas per log directory, in total and by shard.
#[derive(Default)]
struct DirectoryLoad {
    of_node: BTreeMap<Uuid, usize>,
    of_shard: BTreeMap<(Uuid, Option<ShardId>), usize>,
}

impl DirectoryLoad {
    fn add(&mut self, directory: Uuid, shard: Option<ShardId>) {
        *self.of_node.entry(directory).or_default() += 1;
        *self.of_shard.entry((directory, shard)).or_default() += 1;
    }

    /// The shard's own count breaks ties, so that no disk is served by a single core.
    fn least_loaded(&self, directories: &[Uuid], shard: Option<ShardId>) -> Option<Uuid> {
        let load = |id: &Uuid| (self.of_node.get(id), self.of_shard.get(&(*id, shard)));
        directories.iter().copied().min_by_key(load)
    }
}

impl Placement {
    /// An empty table for a node whose data shards are `0..data_shards`.
    pub fn new(data_shards: u16) -> Self {
        let partitions_per_shard = vec![0; usize::from(data_shards)];
        Self { topics: Arc::default(), partitions_per_shard, directories: Arc::default() }
    }

    /// The shard that owns the partition, if the table has it.
    pub fn owner(&self, key: PartitionKey) -> Option<ShardId> {
        let shards = self.topics.get(&key.topic)?;
        shards.get(usize::try_from(key.partition.0).ok()?).copied()
    }

    /// Sees to it that partitions `0..partitions` of `topic` have an owner. Those that have one
    /// keep it; the others go, one by one, to the shard that owns the fewest.
    ///
    /// # Panics
    /// If the node has no data shards.
    pub fn place(&mut self, topic: TopicId, partitions: usize) {
        let known = self.topics.get(&topic).map_or(0, |shards| shards.len());
        if known >= partitions {
            return;
        }
        let mut shards = self.topics.get(&topic).map_or_else(Vec::new, |shards| shards.to_vec());
        while shards.len() < partitions {
            let least = self.least_loaded();
            self.partitions_per_shard[least] += 1;
            shards.push(ShardId(u16::try_from(least).expect("shards are counted by a u16")));
        }
        Arc::make_mut(&mut self.topics).insert(topic, shards.into());
    }

    /// Forgets a topic that was deleted.
    pub fn remove(&mut self, topic: TopicId) {
        let Some(shards) = Arc::make_mut(&mut self.topics).remove(&topic) else { return };
        for shard in shards.iter() {
            self.partitions_per_shard[usize::from(shard.0)] -= 1;
        }
    }

    /// The log directory chosen for a replica that has none in the metadata yet.
    pub fn directory(&self, key: PartitionKey) -> Option<Uuid> {
        self.directories.get(&key).copied()
    }

    /// Whether [`Self::choose_directories`] has work to do after these partitions changed.
    pub fn needs_directories<'a>(
        &self,
        node: NodeId,
        mut changed: impl Iterator<Item = &'a Arc<Partition>>,
    ) -> bool {
        !self.directories.is_empty()
            || changed.any(|partition| partition.directory_of(node).is_some_and(is_unassigned))
    }

    /// Gives each unassigned replica of `node` the `usable` directory with the fewest replicas.
    /// A choice stands, and counts as load, until the metadata name a directory for the replica.
    /// Takes time proportional to the number of partitions in the cluster.
    pub fn choose_directories(&mut self, image: &Image, node: NodeId, usable: &[Uuid]) {
        let mut load = DirectoryLoad::default();
        let (mut chosen, mut new) = (BTreeMap::new(), Vec::new());
        for topic in image.topics().values() {
            for (index, partition) in topic.partitions.iter() {
                let Some(assigned) = partition.directory_of(node) else { continue };
                let key = PartitionKey { topic: topic.id, partition: *index };
                if !is_unassigned(assigned) {
                    load.add(assigned, self.owner(key));
                } else if let Some(directory) = self.directory(key) {
                    load.add(directory, self.owner(key));
                    chosen.insert(key, directory);
                } else {
                    new.push(key);
                }
            }
        }
        for key in new {
            let Some(directory) = load.least_loaded(usable, self.owner(key)) else { break };
            load.add(directory, self.owner(key));
            chosen.insert(key, directory);
        }
        self.directories = Arc::new(chosen);
    }

    fn least_loaded(&self) -> usize {
        let counts = self.partitions_per_shard.iter().enumerate();
        counts.min_by_key(|(_, count)| **count).map_or(0, |(shard, _)| shard)
    }
}

fn is_unassigned(directory: Uuid) -> bool {
    matches!(directory, DIRECTORY_UNASSIGNED | DIRECTORY_MIGRATING)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{PartitionRecord, TopicRecord};

    const A: Uuid = Uuid([10; 16]);
    const B: Uuid = Uuid([11; 16]);
    const NEW: Uuid = DIRECTORY_UNASSIGNED;

    /// Adds a topic whose replicas on node 1 are in `assigned`, and returns the choices for them.
    fn add_topic(
        placement: &mut Placement,
        image: &mut Image,
        id: u8,
        assigned: &[Uuid],
    ) -> Vec<Uuid> {
        let topic_id = Uuid([id; 16]);
        let topic = TopicRecord { name: id.to_string().into(), topic_id, ..Default::default() };
        image.replay(&topic.into()).expect("is valid");
        let mut keys = Vec::new();
        for (partition_id, directory) in (0..).zip(assigned) {
            let (replicas, directories) = (vec![1], vec![*directory]);
            let record = PartitionRecord {
                topic_id,
                partition_id,
                replicas,
                directories,
                ..Default::default()
            };
            image.replay(&record.into()).expect("is valid");
            keys.push(PartitionKey { topic: topic_id, partition: PartitionIndex(partition_id) });
        }
        placement.place(topic_id, assigned.len());
        placement.choose_directories(image, NodeId(1), &[A, B]);
        keys.into_iter().filter_map(|key| placement.directory(key)).collect()
    }

    #[test]
    fn directories_are_balanced_per_node_and_then_per_shard() {
        let (mut placement, mut image) = (Placement::new(2), Image::default());
        assert_eq!(add_topic(&mut placement, &mut image, 1, &[NEW; 4]), [A, B, B, A]);
    }

    #[test]
    fn assigned_replicas_and_earlier_choices_count_as_load() {
        let (mut placement, mut image) = (Placement::new(16), Image::default());
        assert_eq!(add_topic(&mut placement, &mut image, 9, &[A, A]), []);
        assert_eq!(add_topic(&mut placement, &mut image, 8, &[NEW; 2]), [B, B]);
        assert_eq!(add_topic(&mut placement, &mut image, 7, &[NEW]), [A]);
        assert_eq!(add_topic(&mut placement, &mut image, 6, &[NEW]), [B]);
    }

    #[test]
    fn partitions_spread_evenly_and_stay_where_they_are() {
        let (mut placement, topic) = (Placement::new(2), Uuid([7; 16]));
        let owner = |placement: &Placement, partition| {
            placement.owner(PartitionKey { topic, partition: PartitionIndex(partition) })
        };
        placement.place(topic, 3);
        let before: Vec<_> = (0..3).map(|index| owner(&placement, index)).collect();
        assert_eq!(before, [Some(ShardId(0)), Some(ShardId(1)), Some(ShardId(0))]);
        let published = placement.clone();
        placement.place(topic, 4);
        assert_eq!(owner(&placement, 3), Some(ShardId(1)));
        assert_eq!(owner(&published, 3), None);
        assert_eq!(owner(&placement, 2), before[2]);
        placement.remove(topic);
        assert_eq!(owner(&placement, 0), None);
        assert_eq!(owner(&placement, -1), None);
    }
}
