//! The planned location of every replica, and the rules that every move obeys.
//!
//! Brokers, racks, disks, topics and partitions are indexes into flat tables.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use base::{NodeId, PartitionIndex, Random, SortedMap, TopicPartition};
use smart_default::SmartDefault;

use crate::model::{Goals, Load, Refusal};

/// The replicas of one broker that a step sorts.
const WINDOW_REPLICAS_MAX: usize = 4_096;

#[derive(Debug, SmartDefault)]
pub(super) struct Layout {
    pub(super) goals: Goals,
    pub(super) nodes: Vec<Node>,
    /// The brokers that may receive replicas, and their racks.
    pub(super) open: Vec<usize>,
    pub(super) open_racks: Vec<usize>,
    /// A broker that would be open if it had a rack.
    pub(super) rackless: Option<NodeId>,
    pub(super) disks: Vec<Disk>,
    pub(super) topics: Vec<(Arc<str>, Range<usize>)>,
    pub(super) parts: Vec<Part>,
    pub(super) slots: Vec<Slot>,
    /// `slots` as they were in the input.
    pub(super) origins: Vec<Slot>,
    /// The partitions that must change, with their replication factors, by order of magnitude.
    pub(super) required: SortedMap<u32, Vec<(usize, usize)>>,
    /// The largest partitions with their sizes, as many as there are open brokers.
    pub(super) largest: BinaryHeap<Reverse<(i64, usize)>>,
    /// Each broker's replicas of the topic in [focus](Self::focus).
    pub(super) topic_counts: Vec<usize>,
    focused: Option<usize>,
    pub(super) has_shrunk: bool,
    pub(super) changes: usize,
    pub(super) work: Cell<usize>,
    #[default(Random::new(0))]
    pub(super) random: Random,
    pub(super) refusal: Option<Refusal>,
    pub(super) shortfall: Option<Refusal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Open,
    /// Receives nothing, because it is down or its rack is unknown.
    Idle,
    /// Keeps its replicas, but no target may list it.
    Closed,
    Drained,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) role: Role,
    /// `None` if it is unknown.
    pub(super) rack: Option<usize>,
    /// The disk at `disks.end` holds the replicas whose directory is unknown, and the next one
    /// those that are lost.
    pub(super) disks: Range<usize>,
    /// Its partitions in order, and thus grouped by topic. Every move shifts half of the list.
    pub(super) held: Vec<u32>,
    /// Those of them that the plan adds.
    pub(super) arrived: Vec<u32>,
    /// Those of them that prefer it as their leader.
    pub(super) led: Vec<u32>,
    pub(super) bytes: i64,
    pub(super) before: Load,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Disk {
    pub(super) is_open: bool,
    pub(super) is_drained: bool,
    pub(super) is_lost: bool,
    pub(super) needs_relief: bool,
    pub(super) total_bytes: Option<i64>,
    /// What may still arrive. Departures add nothing, because they may happen last.
    pub(super) room_bytes: i64,
    pub(super) departed_bytes: i64,
    pub(super) bytes: i64,
    pub(super) replicas: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) topic: usize,
    pub(super) index: PartitionIndex,
    pub(super) size: i64,
    pub(super) first_slot: usize,
    pub(super) width: usize,
    pub(super) original_width: usize,
    pub(super) is_fixed: bool,
    pub(super) is_offline: bool,
    pub(super) is_confined: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) node: usize,
    pub(super) disk: usize,
}

impl Node {
    pub(super) fn lost_disk(&self) -> usize {
        self.disks.end + 1
    }

    pub(super) fn load(&self, disks: &[Disk]) -> Load {
        let lost = &disks[self.lost_disk()];
        let (replicas, bytes) = (self.held.len() - lost.replicas, self.bytes - lost.bytes);
        Load { leaders: self.led.len(), replicas, bytes: bytes as u64 }
    }
}

impl Layout {
    pub(super) fn new(goals: Goals) -> Self {
        Self { goals, ..Self::default() }
    }

    pub(super) fn charge(&self, work: usize) {
        self.work.set(self.work.get() + work);
    }

    pub(super) fn name(&self, part: usize) -> TopicPartition {
        let Part { topic, index, .. } = self.parts[part];
        TopicPartition { topic: self.topics[topic].0.clone(), partition: index }
    }

    /// Why no disk admits a replica.
    pub(super) fn no_space(&self, part: usize) -> Refusal {
        if self.parts[part].is_confined {
            return Refusal::Confined(self.name(part));
        }
        Refusal::NoSpace {
            partition: self.name(part),
            size_bytes: self.parts[part].size as u64,
            disk_percent_max: self.goals.disk_percent_max,
        }
    }

    /// The preferred leader is first.
    pub(super) fn replicas(&self, part: usize) -> &[Slot] {
        &self.slots[self.parts[part].first_slot..][..self.parts[part].width]
    }

    pub(super) fn original(&self, part: usize) -> &[Slot] {
        &self.origins[self.parts[part].first_slot..][..self.parts[part].original_width]
    }

    pub(super) fn leader(&self, part: usize) -> usize {
        self.slots[self.parts[part].first_slot].node
    }

    pub(super) fn slot(&self, part: usize, node: usize) -> Option<Slot> {
        self.replicas(part).iter().copied().find(|it| it.node == node)
    }

    pub(super) fn origin(&self, part: usize, node: usize) -> Option<Slot> {
        self.original(part).iter().copied().find(|it| it.node == node)
    }

    pub(super) fn in_rack(&self, slots: &[Slot], rack: Option<usize>) -> usize {
        slots.iter().filter(|it| self.nodes[it.node].rack == rack).count()
    }

    /// The partitions of a topic in a sorted list.
    pub(super) fn of_topic<'a>(&self, parts: &'a [u32], topic: usize) -> &'a [u32] {
        let range = &self.topics[topic].1;
        let rest = &parts[parts.partition_point(|it| *it < range.start as u32)..];
        self.charge(2);
        &rest[..rest[..range.len().min(rest.len())].partition_point(|it| *it < range.end as u32)]
    }

    /// Whether moving the partition leaves its topic at least as even.
    pub(super) fn is_spare(&self, part: usize, from: usize, to: usize) -> bool {
        let topic = self.parts[part].topic;
        let count = |node: usize| self.of_topic(&self.nodes[node].held, topic).len();
        self.topics[topic].1.len() == 1 || count(from) > count(to)
    }

    /// The partitions of a topic that prefer this broker as their leader.
    pub(super) fn topic_leaders(&self, topic: usize, node: usize) -> usize {
        self.of_topic(&self.nodes[node].led, topic).len()
    }

    /// Whether a replica is on an idle broker or is lost, which fixes its partition.
    pub(super) fn is_unusable(&self, slot: Slot) -> bool {
        self.nodes[slot.node].role == Role::Idle || self.disks[slot.disk].is_lost
    }

    /// Makes `topic_counts` follow this topic.
    pub(super) fn focus(&mut self, topic: usize) {
        if self.focused.replace(topic) == Some(topic) {
            return;
        }
        let (mut counts, parts) = (vec![0; self.nodes.len()], self.topics[topic].1.clone());
        if parts.len() < 8 * counts.len() {
            self.charge(parts.len() + counts.len() / 64);
            parts.flat_map(|part| self.replicas(part)).for_each(|it| counts[it.node] += 1);
        } else {
            counts = self.nodes.iter().map(|it| self.of_topic(&it.held, topic).len()).collect();
        }
        self.topic_counts = counts;
    }

    /// The mean of a measure over the brokers that may receive replicas.
    pub(super) fn mean(&self, measure: fn(&Node) -> i64) -> i64 {
        let sum: i64 = self.open.iter().map(|node| measure(&self.nodes[*node])).sum();
        sum / self.open.len().max(1) as i64
    }

    /// How far bytes may be from their fair share.
    pub(super) fn tolerance(&self, share: i64) -> i64 {
        percent(share, self.goals.tolerance_percent).max(bounded(self.goals.tolerance_bytes))
    }

    /// The number of steps that cover a broker's partitions.
    pub(super) fn windows(&self, node: usize) -> usize {
        self.nodes[node].held.len().div_ceil(WINDOW_REPLICAS_MAX).max(1)
    }

    pub(super) fn window(&self, node: usize, index: usize, count: usize) -> &[u32] {
        let held = &self.nodes[node].held;
        &held[held.len() * index / count..held.len() * (index + 1) / count]
    }

    /// Loads these partitions into the cache. The misses overlap here, but not between the
    /// branches of the rules.
    pub(super) fn prefetch(&self, parts: impl Iterator<Item = usize>) {
        let ends = parts.map(|part| &self.parts[part]).map(|it| {
            let (first, last) = (it.first_slot, it.first_slot + it.original_width - 1);
            let ends = |slots: &[Slot]| slots[first].node ^ slots[last].node;
            ends(&self.slots) ^ ends(&self.origins) ^ it.topic ^ usize::from(it.is_fixed)
        });
        std::hint::black_box(ends.fold(0, |all, it| all ^ it));
    }

    /// Whether the goals let this replica move for the sake of evenness.
    pub(super) fn is_movable(&self, part: usize, node: usize) -> bool {
        let it = &self.parts[part];
        self.charge(1);
        !it.is_fixed
            && !it.is_confined
            && (self.goals.balance
                || self.origin(part, node).is_none()
                || it.width < it.original_width && self.leader(part) != node)
    }

    pub(super) fn keeps_spread(&self, part: usize, from: usize, to: usize) -> bool {
        let (from, to, slots) = (self.nodes[from].rack, self.nodes[to].rack, self.replicas(part));
        from == to || self.in_rack(slots, to) < self.in_rack(slots, from)
    }

    /// The copies that a move adds to the plan: -1, 0 or 1.
    pub(super) fn copies(&self, part: usize, from: usize, to: usize) -> i64 {
        i64::from(self.origin(part, to).is_none()) - i64::from(self.origin(part, from).is_none())
    }

    /// Where a movable replica would land on another broker, if it may.
    pub(super) fn landing(&self, part: usize, from: usize, to: usize) -> Option<Slot> {
        let is_allowed = self.slot(part, to).is_none()
            && self.keeps_spread(part, from, to)
            && (self.goals.balance || self.copies(part, from, to) <= 0);
        is_allowed.then(|| self.admit(part, to)).flatten()
    }

    /// The replica's original disk on this broker, or else the emptiest with room.
    pub(super) fn admit(&self, part: usize, node: usize) -> Option<Slot> {
        if let Some(origin) = self.origin(part, node) {
            let disk = &self.disks[origin.disk];
            // A broker does not recreate a replica of a failed directory in another one.
            if disk.is_lost {
                return None;
            } else if !disk.is_drained && !disk.needs_relief {
                return Some(origin);
            } else if !self.goals.move_directories {
                return None;
            }
        } else if self.parts[part].is_confined {
            return None;
        }
        let disks = self.nodes[node].disks.clone().filter(|disk| self.fits(part, *disk));
        let fill = |disk: usize| {
            let it = &self.disks[disk];
            (it.bytes as f64 / it.total_bytes.unwrap_or(1) as f64, it.replicas)
        };
        let disk = disks.reduce(|best, disk| if fill(disk) < fill(best) { disk } else { best })?;
        Some(Slot { node, disk })
    }

    pub(super) fn fits(&self, part: usize, disk: usize) -> bool {
        self.disks[disk].is_open && self.disks[disk].room_bytes >= self.parts[part].size
    }

    /// Moves a replica. It keeps its position, so a preferred leader stays one.
    pub(super) fn transfer(&mut self, part: usize, from: usize, to: Slot) {
        let replaced = self.replicas(part).iter().map(|it| if it.node == from { to } else { *it });
        self.assign(part, &Vec::from_iter(replaced));
    }

    /// Replaces a partition's replicas.
    pub(super) fn assign(&mut self, part: usize, new: &[Slot]) {
        let old = self.replicas(part).to_vec();
        old.iter().filter(|it| !new.contains(it)).for_each(|it| self.account(part, *it, -1));
        new.iter().filter(|it| !old.contains(it)).for_each(|it| self.account(part, *it, 1));
        if old[0].node != new[0].node {
            for node in [old[0].node, new[0].node] {
                self.charge(2 + self.nodes[node].led.len() / 256);
                toggle(&mut self.nodes[node].led, part);
            }
        }
        self.slots[self.parts[part].first_slot..][..new.len()].copy_from_slice(new);
        self.parts[part].width = new.len();
        self.has_shrunk |= new.len() < old.len();
        self.changes += 1;
    }

    fn account(&mut self, part: usize, slot: Slot, sign: isize) {
        self.charge(8 + self.nodes[slot.node].held.len() / 256);
        let (origin, bytes) = (self.origin(part, slot.node), self.parts[part].size * sign as i64);
        let (node, disk) = (&mut self.nodes[slot.node], &mut self.disks[slot.disk]);
        toggle(&mut node.held, part);
        if origin.is_none() {
            toggle(&mut node.arrived, part);
        }
        node.bytes += bytes;
        disk.bytes += bytes;
        disk.replicas = disk.replicas.strict_add_signed(sign);
        match origin == Some(slot) {
            true => disk.departed_bytes -= bytes,
            false => disk.room_bytes -= bytes,
        }
        if self.focused == Some(self.parts[part].topic) {
            self.topic_counts[slot.node] = self.topic_counts[slot.node].strict_add_signed(sign);
        }
    }
}

/// Adds a partition to a sorted list, or removes it.
fn toggle(parts: &mut Vec<u32>, part: usize) {
    match parts.binary_search(&(part as u32)) {
        Ok(position) => _ = parts.remove(position),
        Err(position) => parts.insert(position, part as u32),
    }
}

/// Elastic file systems report sizes near the largest integer, which sums would overflow.
pub(super) fn bounded(bytes: u64) -> i64 {
    bytes.min(1 << 56) as i64
}

pub(super) fn percent(bytes: i64, percent: u8) -> i64 {
    (i128::from(bytes) * i128::from(percent.min(100)) / 100) as i64
}

/// All partitions from some position on, so that samples do not favour the first topics.
pub(super) fn rotated(parts: &[u32], seed: u64) -> impl Iterator<Item = usize> {
    let (head, tail) = parts.split_at(seed as usize % parts.len().max(1));
    indexes(tail).chain(indexes(head))
}

pub(super) fn indexes(parts: &[u32]) -> impl Iterator<Item = usize> + Clone {
    parts.iter().map(|it| *it as usize)
}
