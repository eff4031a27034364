//! Which shard of this node owns a partition, and which log directory a new replica goes to.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use base::{NodeId, PartitionIndex, ShardId, SortedMap, SortedSet, TopicId, Uuid};
use metadata::{Image, Partition, RESERVED_DIRECTORIES, SharedMap, Topic};

use crate::preferred_shards;
use crate::replica_sets::ReplicaSets;
use crate::shard_loads::{Load, ShardLoads};

/// A partition by the id of its topic: what the image, the shards and the newer requests use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    /// The topic.
    pub topic: TopicId,
    /// Which of its partitions.
    pub partition: PartitionIndex,
}

/// One round of hashing instead of two.
impl Hash for PartitionKey {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        let partition = u128::from(self.partition.0.cast_unsigned());
        state.write_u128(u128::from_le_bytes(self.topic.0) ^ partition);
    }
}

/// A change of a partition's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardMove {
    /// The partition.
    pub key: PartitionKey,
    /// Its owner before the move.
    pub source: ShardId,
    /// Its owner after the move.
    pub target: ShardId,
}

/// The table of the node: every partition that has a replica here, with the shard that owns it.
///
/// One writer (the quorum shard) changes it and publishes it with the image; the data shards only
/// read. It is not kept on disk: a restart may choose other owners, since a log belongs to a
/// directory and not to a core.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    topics: SharedMap<TopicId, Arc<[Slot]>>,
    loads: ShardLoads,
    /// The directories chosen for replicas that have none in the metadata yet.
    directories: Arc<SortedMap<PartitionKey, Uuid>>,
    /// The topics whose logs must not be created yet, because deleted logs still have their names.
    held: Arc<SortedSet<TopicId>>,
    /// The number of moves so far, and the latest one.
    last_move: Option<(u64, ShardMove)>,
}

/// One partition. A replica that is reassigned away keeps its owner, which may still be deleting
/// the log when the replica returns, but no longer counts as load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Slot {
    owner: Option<ShardId>,
    load: Load,
}

/// Replicas per log directory, in total and by shard.
#[derive(Default)]
struct DirectoryLoad {
    of_node: SortedMap<Uuid, usize>,
    of_shard: SortedMap<(Uuid, Option<ShardId>), usize>,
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
        Self { loads: ShardLoads::new(data_shards), ..Self::default() }
    }

    /// The shard that owns the partition, if the table has it.
    pub fn owner(&self, key: PartitionKey) -> Option<ShardId> {
        let shards = self.topics.get(&key.topic)?;
        shards.get(usize::try_from(key.partition.0).ok()?)?.owner
    }

    /// The number of replicas on the node.
    pub fn replicas(&self) -> usize {
        self.loads.replicas()
    }

    /// Gives an owner to each replica of `topic` on `node`. Existing owners stay.
    ///
    /// # Panics
    /// If the node has no data shards.
    pub fn place_replicas(&mut self, image: &Image, topic: &Topic, node: NodeId) {
        let loads = topic.partitions.values().map(|partition| Load {
            leaders: usize::from(partition.replicas.first() == Some(&node)),
            replicas: usize::from(partition.has_replica(node)),
        });
        let known = self.topics.get(&topic.id).map_or(&[][..], |slots| slots);
        let known = known.iter().map(|slot| slot.load).chain(std::iter::repeat(Load::default()));
        if loads.clone().zip(known).any(|(new, old)| new != old) {
            let shards = self.loads.shards().into();
            let preferred = preferred_shards::of(topic, &ReplicaSets::of(image), shards);
            self.assign(topic.id, &Vec::from_iter(loads.zip(preferred)));
        }
    }

    /// Assigns owners to a topic whose partitions `0..partitions` have their only replica here.
    ///
    /// # Panics
    /// If the node has no data shards.
    pub fn place(&mut self, topic: TopicId, partitions: usize) {
        self.assign(topic, &vec![(Load { leaders: 1, replicas: 1 }, None); partitions]);
    }

    /// `wanted` has the load and the preferred shard of each partition. A replica gets the nearest
    /// shard that keeps first its topic and then the node even, or without a preference the least
    /// loaded one.
    fn assign(&mut self, topic: TopicId, wanted: &[(Load, Option<ShardId>)]) {
        let mut slots = self.topics.get(&topic).map_or_else(Vec::new, |slots| slots.to_vec());
        slots.resize(wanted.len().max(slots.len()), Slot::default());
        let (shards, none) = (self.loads.shards(), Load::default());
        let (mut of_topic, mut ideal) = (ShardLoads::new(shards), ShardLoads::new(shards));
        let mut new = Vec::new();
        for (slot, &(load, preferred)) in slots.iter_mut().zip(wanted) {
            preferred.into_iter().for_each(|shard| ideal.replace(shard, none, load));
            let old = std::mem::replace(&mut slot.load, load);
            if let Some(owner) = slot.owner {
                self.loads.replace(owner, old, load);
                of_topic.replace(owner, none, load);
            } else if load != none {
                new.push((slot, preferred));
            }
        }
        let (topic_max, node_max) =
            (ideal.highest(), self.loads.limit(new.iter().map(|it| it.0.load)));
        // Those that fit go first, so that a displaced replica displaces no other.
        for may_displace in [false, true] {
            for (slot, preferred) in new.iter_mut().filter(|(slot, _)| slot.owner.is_none()) {
                let load = slot.load;
                let cost = |&shard: &ShardId| match *preferred {
                    Some(preferred) => (
                        of_topic.excess(shard, load, topic_max),
                        self.loads.excess(shard, load, node_max),
                        shard.0.abs_diff(preferred.0),
                    ),
                    None => (none, self.loads.excess(shard, load, none), 0),
                };
                slot.owner = match may_displace {
                    true => (0..shards).map(ShardId).min_by_key(cost),
                    false => preferred.filter(|shard| cost(shard) == (none, none, 0)),
                };
                if let Some(owner) = slot.owner {
                    self.loads.replace(owner, none, load);
                    of_topic.replace(owner, none, load);
                }
            }
        }
        self.topics.insert(topic, slots.into());
    }

    /// Records a completed move. The partition may have been deleted meanwhile.
    pub fn move_partition(&mut self, change: ShardMove) {
        self.last_move = Some((self.last_move.map_or(0, |(count, _)| count) + 1, change));
        let ShardMove { key, source, target } = change;
        let Some(mut slots) = self.topics.get(&key.topic).map(|slots| slots.to_vec()) else {
            return;
        };
        let slot = &mut slots[key.partition.0.cast_unsigned() as usize];
        assert_eq!(slot.owner.replace(target), Some(source), "one partition moves at a time");
        self.loads.replace(source, slot.load, Load::default());
        self.loads.replace(target, Load::default(), slot.load);
        self.topics.insert(key.topic, slots.into());
    }

    /// The number of moves so far, and the latest one.
    pub fn last_move(&self) -> Option<(u64, ShardMove)> {
        self.last_move
    }

    /// The topics whose owners may differ from those in an older table.
    pub fn topics_changed_since(&self, old: &Self) -> Vec<TopicId> {
        self.topics.changes_since(&old.topics).into_iter().map(|change| *change.key()).collect()
    }

    /// The topics whose logs must not be created yet.
    pub fn held(&self) -> &SortedSet<TopicId> {
        &self.held
    }

    /// Holds back the creation of a topic's logs, or allows it.
    pub fn set_held(&mut self, topic: TopicId, is_held: bool) {
        if self.held.contains(&topic) != is_held {
            let held = Arc::make_mut(&mut self.held);
            _ = if is_held { held.insert(topic) } else { held.remove(&topic) };
        }
    }

    /// Forgets a topic that was deleted.
    pub fn remove(&mut self, topic: TopicId) {
        self.set_held(topic, false);
        for slot in self.topics.remove(&topic).unwrap_or_default().iter() {
            if let Some(owner) = slot.owner {
                self.loads.replace(owner, slot.load, Load::default());
            }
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
        let (mut chosen, mut new) = (SortedMap::new(), Vec::new());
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
}

fn is_unassigned(directory: Uuid) -> bool {
    RESERVED_DIRECTORIES.contains(&directory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{PartitionRecord, TopicRecord};

    const A: Uuid = Uuid([10; 16]);
    const B: Uuid = Uuid([11; 16]);
    const NEW: Uuid = metadata::DIRECTORY_UNASSIGNED;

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

    fn topic(id: [u8; 16], partitions: i32, replicas: impl Fn(i32) -> Vec<i32>) -> Arc<Topic> {
        let (mut image, topic_id) = (Image::default(), Uuid(id));
        let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
        image.replay(&topic.into()).expect("is valid");
        for partition_id in 0..partitions {
            let replicas = replicas(partition_id);
            let record = PartitionRecord { topic_id, partition_id, replicas, ..Default::default() };
            image.replay(&record.into()).expect("is valid");
        }
        Arc::clone(image.topic(topic_id).expect("was created"))
    }

    fn owners(placement: &mut Placement, topic: &Topic, node: i32) -> Vec<Option<u16>> {
        placement.place_replicas(&Image::default(), topic, NodeId(node));
        let keys =
            topic.partitions.keys().map(|&partition| PartitionKey { topic: topic.id, partition });
        keys.map(|key| placement.owner(key).map(|shard| shard.0)).collect()
    }

    #[test]
    fn nodes_agree_on_shards_and_each_spreads_its_leaders() {
        let striped = |index| (index..index + 3).map(|node| node % 3).collect();
        for shards in [2, 3, 6, 64] {
            let wide = topic([1; 16], 3 * i32::from(shards), striped);
            let expected = owners(&mut Placement::new(shards), &wide, 0);
            for node in 0..3 {
                let mut placement = Placement::new(shards);
                placement.place(Uuid([2; 16]), node as usize);
                assert_eq!(owners(&mut placement, &wide, node), expected);
                let mut led: Vec<_> = expected.iter().skip(node as usize).step_by(3).collect();
                led.sort();
                led.dedup();
                assert_eq!(led.len(), usize::from(shards));
            }
        }
    }

    #[test]
    fn balance_overrides_the_preferred_shard() {
        let (mut placement, mut counts) = (Placement::new(4), [0; 4]);
        for number in 1..=64 {
            let mut id = [1; 16];
            id[0] = number;
            let owner = owners(&mut placement, &topic(id, 1, |_| vec![1, 2]), 1)[0];
            counts[usize::from(owner.expect("is local"))] += 1;
        }
        assert_eq!(counts.iter().max(), Some(&21));
    }

    #[test]
    fn only_local_replicas_count_and_one_that_returns_keeps_its_owner() {
        let placement = &mut Placement::new(2);
        let spread = topic([1; 16], 4, |index| vec![index % 2]);
        assert_eq!(owners(placement, &spread, 1), [None, Some(0), None, Some(1)]);
        owners(placement, &topic([1; 16], 4, |index| vec![i32::from(index == 1)]), 1);
        assert_eq!(owners(placement, &topic([2; 16], 1, |_| vec![1]), 1), [Some(1)]);
        assert_eq!(owners(placement, &spread, 1), [None, Some(0), None, Some(1)]);
    }

    #[test]
    fn a_moved_partition_counts_as_load_of_its_new_owner() {
        let (mut placement, topic) = (Placement::new(2), Uuid([7; 16]));
        let key = |partition| PartitionKey { topic, partition: PartitionIndex(partition) };
        placement.place(topic, 2);
        let change = ShardMove { key: key(0), source: ShardId(0), target: ShardId(1) };
        placement.move_partition(change);
        placement.place(topic, 4);
        let owners = [0, 1, 2, 3].map(|index| placement.owner(key(index)).map(|it| it.0));
        assert_eq!(owners, [1, 1, 0, 0].map(Some));
        placement.remove(topic);
        placement.move_partition(change);
        assert_eq!((placement.owner(key(0)), placement.last_move()), (None, Some((2, change))));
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
