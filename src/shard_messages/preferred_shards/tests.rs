use base::{SortedSet, TopicId, Uuid};
use metadata::Image;
use protocol::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;
use crate::{PartitionKey, Placement};

struct Cluster {
    image: Image,
    racks: Vec<Vec<i32>>,
    placements: Vec<Placement>,
    is_shuffled: bool,
    random: Random,
}

impl Cluster {
    /// One broker for each number of `shards`.
    fn new(shards: &[u16], racks: usize) -> Self {
        let (mut image, mut members) = (Image::default(), vec![Vec::new(); racks]);
        for node in 0..shards.len() {
            let (broker_id, rack) = (node as i32, node * racks / shards.len());
            members[rack].push(broker_id);
            let rack = Some(rack.to_string().into());
            let record = RegisterBrokerRecord { broker_id, rack, ..Default::default() };
            image.replay(&record.into()).expect("is valid");
        }
        let placements = shards.iter().copied().map(Placement::new).collect();
        Self { image, racks: members, placements, is_shuffled: true, random: Random::new(1) }
    }

    fn create(&mut self, partitions: usize) -> TopicId {
        let mut topic_id = Uuid::ZERO;
        self.random.fill(&mut topic_id.0);
        let name = self.image.topics().len().to_string().into();
        let record = TopicRecord { name, topic_id, ..Default::default() };
        self.image.replay(&record.into()).expect("is valid");
        self.grow(topic_id, 0..partitions);
        topic_id
    }

    /// Stripes three replicas as a controller does.
    fn grow(&mut self, topic_id: TopicId, indexes: std::ops::Range<usize>) {
        for index in indexes {
            if self.is_shuffled && index % self.racks.concat().len() == 0 {
                for rack in &mut self.racks {
                    rack.sort_by_cached_key(|_| self.random.next_u64());
                }
            }
            let replicas = (index..index + 3).map(|step| {
                let rack = &self.racks[step % self.racks.len()];
                rack[step / self.racks.len() % rack.len()]
            });
            let (partition_id, replicas) = (index as i32, replicas.collect());
            let record = PartitionRecord { topic_id, partition_id, replicas, ..Default::default() };
            self.image.replay(&record.into()).expect("is valid");
        }
        let topic = self.image.topic(topic_id).expect("was created");
        for (node, placement) in (0..).zip(&mut self.placements) {
            placement.place_replicas(&self.image, topic, NodeId(node));
        }
    }

    /// The broker and shard of each replica of each partition.
    fn owners(&self, topic: TopicId) -> Vec<Vec<(usize, usize)>> {
        let partitions = self.image.topic(topic).expect("was created").partitions.iter();
        let owners = partitions.map(|(&partition, state)| {
            let owner =
                |node: usize| self.placements[node].owner(PartitionKey { topic, partition });
            let nodes = state.replicas.iter().map(|node| node.0 as usize);
            nodes.map(|node| (node, owner(node).expect("is placed").0.into())).collect()
        });
        owners.collect()
    }

    /// For each replication connection, the leader's shard of each of its partitions.
    fn streams(&self) -> Vec<Vec<usize>> {
        let mut streams: SortedMap<_, Vec<usize>> = SortedMap::new();
        for owners in self.image.topics().values().flat_map(|topic| self.owners(topic.id)) {
            for follower in &owners[1..] {
                streams.entry((*follower, owners[0].0)).or_default().push(owners[0].1);
            }
        }
        streams.into_values().collect()
    }

    /// The percentage of followers whose stream is best served by their partition's owner.
    fn local_percent(&self) -> usize {
        let streams = self.streams();
        let most =
            |all: &Vec<usize>| all.iter().map(|a| all.iter().filter(|b| a == *b).count()).max();
        100 * streams.iter().filter_map(most).sum::<usize>() / streams.concat().len()
    }

    /// The most leaders and the most replicas of a topic on any shard.
    fn fullest(&self, topic: TopicId) -> Load {
        let mut loads: SortedMap<_, Load> = SortedMap::new();
        for owners in self.owners(topic) {
            loads.entry(owners[0]).or_default().leaders += 1;
            owners.iter().for_each(|owner| loads.entry(*owner).or_default().replicas += 1);
        }
        loads.into_values().fold(Load::default(), Load::max_each)
    }
}

#[test]
fn a_shard_follows_at_most_three_brokers_on_average() {
    for (brokers, racks, shards, topics, partitions) in [
        (6, 1, 32, 80, 12),
        (12, 1, 32, 80, 12),
        (6, 3, 32, 40, 50),
        (12, 3, 32, 200, 12),
        (12, 3, 63, 20, 100),
    ] {
        let mut cluster = Cluster::new(&vec![shards; brokers], racks);
        (0..topics).for_each(|_| _ = cluster.create(partitions));
        let each = cluster.streams().len() as f32 / brokers as f32 / f32::from(shards);
        let local = cluster.local_percent();
        assert!(each <= 3.0 && local >= 85, "{brokers} in {racks} racks: {each}, {local}%");
    }
}

#[test]
fn one_topic_is_even_and_has_the_same_shards_on_all_brokers() {
    for (brokers, racks) in [(3, 3), (4, 1), (6, 1), (6, 3), (12, 3)] {
        for shards in [2, 7, 32, 63] {
            for partitions in [1, 16, 64, 96, 200] {
                let mut cluster = Cluster::new(&vec![shards as u16; brokers], racks);
                let topic = cluster.create(partitions);
                let case = format!("{brokers} in {racks} racks, {partitions} on {shards} shards");
                let Load { leaders, replicas } = cluster.fullest(topic);
                assert_eq!(leaders, partitions.div_ceil(brokers * shards), "{case}");
                assert!(replicas <= partitions.div_ceil(shards), "{case}: {replicas}");
                let leading = SortedSet::from_iter(cluster.owners(topic).iter().map(|it| it[0]));
                assert_eq!(leading.len(), partitions.min(brokers * shards), "{case}");
                assert_eq!(cluster.local_percent(), 100, "{case}");
            }
        }
    }
}

#[test]
fn a_topic_stays_even_when_it_grows_or_meets_full_shards() {
    let mut cluster = Cluster::new(&[16; 6], 1);
    for _ in 0..30 {
        let topic = cluster.create(12);
        assert_eq!(cluster.fullest(topic), Load { leaders: 1, replicas: 1 });
    }
    let topic = cluster.create(42);
    cluster.grow(topic, 42..96);
    assert_eq!(cluster.fullest(topic).leaders, 1);
}

#[test]
fn a_stream_between_hosts_of_different_sizes_touches_few_shards() {
    let mut cluster = Cluster::new(&[31, 47, 63], 3);
    (0..8).for_each(|_| _ = cluster.create(200));
    let widths = cluster.streams().into_iter().map(|it| SortedSet::from_iter(it).len());
    assert_eq!(widths.max(), Some(3));
}

#[test]
fn skewed_replica_sets_do_not_crowd_into_their_bands() {
    for (is_shuffled, brokers) in [(false, 6), (true, 3)] {
        let mut cluster = Cluster { is_shuffled, ..Cluster::new(&[32; 6], 1) };
        cluster.racks[0].truncate(brokers);
        let mut counts = [0; 32];
        for _ in 0..100 {
            let topic = cluster.create(6);
            let topic = cluster.image.topic(topic).expect("was created");
            let preferred = of(topic, &ReplicaSets::of(&cluster.image), 32);
            preferred.iter().flatten().for_each(|shard| counts[usize::from(shard.0)] += 1);
        }
        assert!(counts.iter().all(|count| (5..40).contains(count)), "{brokers}: {counts:?}");
    }
}

#[test]
fn the_replica_sets_of_a_leader_divide_its_shards() {
    for (racks, width) in [(1, 2), (3, 5)] {
        let mut cluster = Cluster::new(&[20; 6], racks);
        let topic = cluster.create(600);
        let sets = ReplicaSets::of(&cluster.image);
        let partitions = cluster.image.topic(topic).expect("was created").partitions.values();
        let bands =
            partitions.filter(|it| it.replicas[0] == NodeId(4)).map(|it| sets.shards(it, 20));
        let bands = SortedSet::from_iter(bands.map(|it| (it.start, it.len())));
        assert!(bands.into_iter().eq((0..20).step_by(width).map(|start| (start, width))));
    }
}
