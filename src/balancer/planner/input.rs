//! Loads a cluster into the layout, and frees it on the way.

use std::cmp::Reverse;
use std::vec::IntoIter;

use base::{Map, NodeId, SortedMap, SortedSet};

use super::Pass;
use super::layout::{Disk, Layout, Node, Part, Role, Slot, bounded, percent};
use crate::model::{Broker, Cluster, Directory, Goals, Load, Partition, Refusal, Topic};

/// Sizes come from other nodes. Capping their sum keeps all arithmetic in range.
const CLUSTER_BYTES_MAX: i64 = 1 << 60;

#[derive(Debug)]
pub(super) struct Input {
    nodes: Map<NodeId, usize>,
    topics: IntoIter<Topic>,
    partitions: IntoIter<Partition>,
    replication_factor: Option<usize>,
    bytes: i64,
}

impl Input {
    pub(super) fn new(cluster: Cluster, layout: &mut Layout) -> Self {
        let (mut nodes, mut racks) = (Map::default(), SortedMap::new());
        let stays = |it: &&Broker| role(it, &layout.goals) != Role::Drained;
        let uses_racks = cluster.brokers.iter().filter(stays).any(|it| rack_name(it).is_some());
        for broker in &cluster.brokers {
            let (name, next) = (rack_name(broker), racks.len());
            let rack = (name.is_some() || !uses_racks).then(|| *racks.entry(name).or_insert(next));
            let mut role = role(broker, &layout.goals);
            if rack.is_none() && role == Role::Open {
                role = Role::Idle;
                layout.rackless.get_or_insert(broker.id);
            }
            nodes.entry(broker.id).or_insert_with(|| add_node(layout, broker, role, rack));
        }
        let open_racks = layout.open.iter().filter_map(|node| layout.nodes[*node].rack);
        layout.open_racks = SortedSet::from_iter(open_racks).into_iter().collect();
        // Growing a large table would take longer than a slice.
        let count: usize = cluster.topics.iter().map(|it| it.partitions.len()).sum();
        layout.topics.reserve(cluster.topics.len());
        layout.parts.reserve(count);
        layout.slots.reserve(count * 4);
        layout.origins.reserve(count * 4);
        let (topics, partitions) = (cluster.topics.into_iter(), IntoIter::default());
        Self { nodes, topics, partitions, replication_factor: None, bytes: 0 }
    }

    fn add_partition(&mut self, layout: &mut Layout, partition: &Partition) {
        let (part, first_slot) = (layout.parts.len(), layout.slots.len());
        let number = u32::try_from(part).expect("the number of partitions fits in 32 bits");
        let wanted = self.replication_factor.unwrap_or(partition.replicas.len()).max(1);
        let capacity = wanted.min(layout.nodes.len()).max(partition.replicas.len());
        let size_max = (CLUSTER_BYTES_MAX - self.bytes) / capacity as i64;
        let size = bounded(partition.size_bytes).min(size_max);
        self.bytes += size * capacity as i64;
        let (mut must_change, mut is_fixed) = (false, partition.is_pinned || partition.is_offline);
        for replica in &partition.replicas {
            let entry = self.nodes.entry(replica.broker);
            let index = *entry.or_insert_with(|| add_unregistered(layout, replica.broker));
            let node = &mut layout.nodes[index];
            if node.held.last() == Some(&number) {
                continue;
            }
            let offset = replica.directory.or((node.disks.len() == 1).then_some(0));
            let disk = offset.and_then(|it| node.disks.clone().nth(it.into()));
            let disk =
                if replica.is_lost { node.lost_disk() } else { disk.unwrap_or(node.disks.end) };
            node.held.push(number);
            node.led.extend((layout.slots.len() == first_slot).then_some(number));
            node.bytes += size;
            layout.disks[disk].bytes += size;
            layout.disks[disk].replicas += 1;
            layout.slots.push(Slot { node: index, disk });
            must_change |= node.role == Role::Drained || layout.disks[disk].is_drained;
            is_fixed |= node.role != Role::Open || replica.is_lost;
        }
        let (width, topic) = (layout.slots.len() - first_slot, layout.topics.len() - 1);
        layout.slots.resize(first_slot + capacity, Slot::default());
        layout.origins.extend_from_slice(&layout.slots[first_slot..]);
        let Partition { index, is_offline, is_confined, .. } = *partition;
        layout.parts.push(Part {
            topic,
            index,
            size,
            first_slot,
            width,
            original_width: width,
            is_fixed,
            is_offline,
            is_confined,
        });
        layout.topics[topic].1.end = part + 1;
        if !partition.is_pinned && (must_change || wanted != width) {
            layout.required.entry(size.max(1).ilog2() / 2).or_default().push((part, wanted));
        }
        if layout.largest.len() < layout.open.len() {
            layout.largest.push(Reverse((size, part)));
        } else if let Some(mut least) = layout.largest.peek_mut().filter(|it| it.0.0 < size) {
            *least = Reverse((size, part));
        }
        layout.charge(3 * capacity);
    }
}

impl Pass for Input {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        if let Some(partition) = self.partitions.find(|it| !it.replicas.is_empty()) {
            self.add_partition(layout, &partition);
        } else if let Some(topic) = self.topics.next() {
            layout.topics.push((topic.name, layout.parts.len()..layout.parts.len()));
            self.partitions = topic.partitions.into_iter();
            self.replication_factor = topic.replication_factor;
        } else {
            layout.nodes.iter_mut().for_each(|node| node.before = node.load(&layout.disks));
            let unknown = layout.goals.drain.iter().find(|id| !self.nodes.contains_key(id));
            layout.shortfall = layout.rackless.map(Refusal::MissingRack);
            // A balanced cluster uses every broker.
            let needs_all = layout.goals.balance && !layout.goals.is_best_effort;
            let missing_rack = layout.shortfall.clone().filter(|_| needs_all);
            layout.refusal = unknown.copied().map(Refusal::UnknownBroker).or(missing_rack);
            return None;
        }
        Some(())
    }
}

fn rack_name(broker: &Broker) -> Option<&str> {
    broker.rack.as_deref().filter(|it| !it.is_empty())
}

fn role(broker: &Broker, goals: &Goals) -> Role {
    let directories = &broker.directories;
    let is_cordoned = !directories.is_empty() && directories.iter().all(|it| it.is_cordoned);
    if goals.drain.contains(&broker.id) || is_cordoned && goals.drain_cordoned {
        Role::Drained
    } else if is_cordoned {
        Role::Closed
    } else if broker.is_down {
        Role::Idle
    } else {
        Role::Open
    }
}

fn add_unregistered(layout: &mut Layout, id: NodeId) -> usize {
    let role = if layout.goals.drain.contains(&id) { Role::Drained } else { Role::Closed };
    add_node(layout, &Broker { id, ..Broker::default() }, role, None)
}

fn add_node(layout: &mut Layout, broker: &Broker, role: Role, rack: Option<usize>) -> usize {
    let (goals, index, first_disk) = (&layout.goals, layout.nodes.len(), layout.disks.len());
    let unknown = [Directory::default()];
    let directories = if broker.directories.is_empty() { &unknown } else { &*broker.directories };
    layout.open.extend((role == Role::Open).then_some(index));
    layout.disks.extend(directories.iter().map(|it| disk(it, role, goals)));
    layout.nodes.push(Node {
        id: broker.id,
        role,
        rack,
        disks: first_disk..layout.disks.len(),
        held: Vec::new(),
        arrived: Vec::new(),
        led: Vec::new(),
        bytes: 0,
        before: Load::default(),
    });
    let is_drained = goals.repair.contains(&broker.id);
    layout.disks.extend([Disk::default(), Disk { is_lost: true, is_drained, ..Disk::default() }]);
    index
}

fn disk(directory: &Directory, role: Role, goals: &Goals) -> Disk {
    let space = directory.space.filter(|it| it.total_bytes > 0);
    let room_below = |limit: u8| {
        space.map_or(CLUSTER_BYTES_MAX, |it| {
            let used = bounded(it.total_bytes.saturating_sub(it.usable_bytes));
            percent(bounded(it.total_bytes), limit) - used
        })
    };
    let relief_percent = goals.relieve_above_percent.map(|it| it.max(goals.disk_percent_max));
    Disk {
        is_open: role == Role::Open && !directory.is_cordoned,
        is_drained: role != Role::Idle && directory.is_cordoned && goals.drain_cordoned,
        needs_relief: role == Role::Open && relief_percent.is_some_and(|it| room_below(it) < 0),
        total_bytes: space.map(|it| bounded(it.total_bytes)),
        room_bytes: room_below(goals.disk_percent_max),
        ..Disk::default()
    }
}
