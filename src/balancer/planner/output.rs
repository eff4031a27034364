//! Turns the difference between the layout and the input into a plan.

use base::{NodeId, TopicPartition};

use super::layout::{Layout, Slot};
use crate::model::{Move, Plan};

#[derive(Debug, Default)]
pub(super) struct Output {
    next: usize,
    moves: Vec<Move>,
    lost: Vec<(TopicPartition, NodeId)>,
}

impl Output {
    /// Compares one partition. Returns the plan after the last.
    pub(super) fn step(&mut self, layout: &Layout) -> Option<Plan> {
        if self.next == layout.parts.len() {
            let loads = layout.nodes.iter().map(|it| (it.id, it.before, it.load(&layout.disks)));
            return Some(Plan {
                moves: std::mem::take(&mut self.moves),
                loads: loads.collect(),
                lost: std::mem::take(&mut self.lost),
                shortfall: layout.shortfall.clone(),
            });
        } else if self.next == 0 {
            self.moves.reserve(layout.changes.min(layout.parts.len()));
        }
        self.moves.extend(difference(layout, self.next));
        let lost = layout.replicas(self.next).iter().filter(|it| layout.disks[it.disk].is_lost);
        self.lost.extend(lost.map(|it| (layout.name(self.next), layout.nodes[it.node].id)));
        self.next += 1;
        None
    }
}

fn difference(layout: &Layout, part: usize) -> Option<Move> {
    let (old, new) = (layout.original(part), layout.replicas(part));
    // The order of the followers is not worth a reassignment.
    let keeps_brokers = (old.len(), old[0].node) == (new.len(), new[0].node)
        && new.iter().all(|it| layout.origin(part, it.node).is_some());
    let placed = || new.iter().filter(|it| !old.contains(it));
    if keeps_brokers && placed().next().is_none() {
        return None;
    }
    layout.charge(8);
    let ids = |slots: &[Slot]| slots.iter().map(|it| layout.nodes[it.node].id).collect();
    let directories = placed().filter_map(|slot| {
        let node = &layout.nodes[slot.node];
        (node.disks.len() > 1).then(|| (node.id, (slot.disk - node.disks.start) as u16))
    });
    Some(Move {
        partition: layout.name(part),
        from: ids(old),
        to: ids(if keeps_brokers { old } else { new }),
        directories: directories.collect(),
        size_bytes: layout.parts[part].size as u64,
    })
}
