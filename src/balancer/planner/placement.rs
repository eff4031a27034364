//! Finds brokers for the replicas that cannot stay where they are.

use super::Pass;
use super::layout::{Layout, Role, Slot};
use crate::model::Refusal;

/// Applies drains, repairs and replication factors. Large partitions go first, while there is room.
#[derive(Debug)]
pub(super) struct Required;

/// Moves replicas to racks that have at least two fewer of their partition.
#[derive(Debug, Default)]
pub(super) struct Racks {
    next: usize,
}

impl Pass for Required {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let (magnitude, mut queue) = layout.required.pop_last()?;
        let (part, width) = queue.pop()?;
        if !queue.is_empty() {
            layout.required.insert(magnitude, queue);
        }
        layout.focus(layout.parts[part].topic);
        let old = || layout.original(part).iter().map(|it| (it, &layout.disks[it.disk]));
        let needs_repair = old().any(|(_, disk)| disk.is_lost && disk.is_drained);
        let must_change = width != old().count()
            || old().any(|(slot, disk)| {
                layout.nodes[slot.node].role == Role::Drained || disk.is_drained && !disk.is_lost
            });
        // A repair that is impossible does not prevent the other changes.
        let attempts = [needs_repair.then_some(Lost::Replace), must_change.then_some(Lost::Keep)];
        let mut attempts = attempts.into_iter().flatten();
        let admit = |to| layout.admit(part, to);
        let slots = attempts.find_map(|lost| target(layout, part, width, lost, &admit).ok());
        if let Some(slots) = slots.filter(|_| !layout.parts[part].is_offline) {
            layout.assign(part, &slots);
            layout.parts[part].is_fixed = slots.iter().any(|it| layout.is_unusable(*it));
        } else if must_change {
            let refusal = refusal(layout, part, width);
            layout.parts[part].is_fixed = true;
            match layout.goals.is_best_effort {
                true => _ = layout.shortfall.get_or_insert(refusal),
                false => layout.refusal = Some(refusal),
            }
        }
        Some(())
    }
}

impl Pass for Racks {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let is_wanted = layout.goals.balance && layout.open_racks.len() > 1;
        let (part, it) = (self.next, *layout.parts.get(self.next).filter(|_| is_wanted)?);
        let (slots, crowd) = (layout.replicas(part), largest_crowd(layout, layout.replicas(part)));
        let is_sparse = |rack: &usize| layout.in_rack(slots, Some(*rack)) + 1 < crowd;
        if !it.is_fixed && crowd > 1 && layout.open_racks.iter().any(is_sparse) {
            layout.focus(it.topic);
            let slots = layout.replicas(part);
            let from = slots.iter().max_by_key(|it| burden(layout, slots, it.node))?.node;
            let to = best_broker(layout, slots, &|node| layout.admit(part, node));
            if let Some(to) = to.filter(|to| burden(layout, slots, to.node).0 + 1 < crowd) {
                layout.transfer(part, from, to);
                return Some(());
            }
        }
        self.next += 1;
        Some(())
    }
}

/// What a target does with the lost replicas of a broker that is being repaired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lost {
    Keep,
    Replace,
}

type Admit<'a> = &'a dyn Fn(usize) -> Option<Slot>;

/// The least burdened broker to join `slots`. Their topic must be in focus.
pub(super) fn best_broker(layout: &Layout, slots: &[Slot], admit: Admit<'_>) -> Option<Slot> {
    layout.charge(layout.open.len() / 4);
    let mut best = None;
    for &node in &layout.open {
        let burden = burden(layout, slots, node);
        if best.is_none_or(|(least, _)| burden < least) && slots.iter().all(|it| it.node != node) {
            best = admit(node).map(|slot| (burden, slot)).or(best);
        }
    }
    best.map(|(_, slot)| slot)
}

fn burden(layout: &Layout, slots: &[Slot], node: usize) -> (usize, usize, usize, i64) {
    let it = &layout.nodes[node];
    (layout.in_rack(slots, it.rack), layout.topic_counts[node], it.held.len(), it.bytes)
}

/// Why a partition that must change cannot.
fn refusal(layout: &Layout, part: usize, width: usize) -> Refusal {
    if layout.parts[part].is_offline {
        return Refusal::Offline(layout.name(part));
    } else if let Some(id) = layout.rackless {
        return Refusal::MissingRack(id);
    }
    let unlimited = |node| {
        let may_enter = layout.origin(part, node).is_none() || layout.goals.move_directories;
        may_enter.then_some(Slot { node, disk: 0 })
    };
    let refusal = target(layout, part, width, Lost::Keep, &unlimited).err();
    refusal.unwrap_or_else(|| layout.no_space(part))
}

fn target(
    layout: &Layout,
    part: usize,
    width: usize,
    lost: Lost,
    admit: Admit<'_>,
) -> Result<Vec<Slot>, Refusal> {
    let old = layout.original(part);
    let mut new = Vec::from_iter(old.iter().filter_map(|it| match layout.nodes[it.node].role {
        Role::Drained | Role::Closed => None,
        _ if layout.disks[it.disk].is_lost && lost == Lost::Keep => Some(*it),
        _ if layout.disks[it.disk].is_drained => admit(it.node),
        _ => Some(*it),
    }));
    let keeps_leader = new.first().is_some_and(|it| it.node == old[0].node);
    while new.len() > width {
        let surplus = new.iter().copied().max_by_key(|it| {
            let burden = burden(layout, &new, it.node);
            (burden.0, layout.is_unusable(*it), it.node != old[0].node, burden)
        });
        new.retain(|it| Some(*it) != surplus);
    }
    while new.len() < width {
        let Some(slot) = best_broker(layout, &new, admit) else {
            let partition = layout.name(part);
            return Err(Refusal::TooFewBrokers { partition, replicas: width, brokers: new.len() });
        };
        new.insert(if keeps_leader { new.len() } else { 0 }, slot);
    }
    let racks = rack_count(layout, old).min(width);
    // The replacement of a replica whose rack is unknown counts as an addition.
    let known = old.iter().filter(|it| layout.nodes[it.node].rack.is_some()).count();
    let crowd_max = largest_crowd(layout, old) + width.saturating_sub(known);
    let is_weaker = rack_count(layout, &new) < racks || largest_crowd(layout, &new) > crowd_max;
    if is_weaker && !layout.goals.may_merge_racks {
        return Err(Refusal::TooFewRacks { partition: layout.name(part), racks });
    }
    Ok(new)
}

fn rack_count(layout: &Layout, slots: &[Slot]) -> usize {
    let racks = slots.iter().map(|it| layout.nodes[it.node].rack).enumerate();
    racks.filter(|(at, rack)| rack.is_some() && layout.in_rack(&slots[..*at], *rack) == 0).count()
}

/// The most replicas that one rack has.
fn largest_crowd(layout: &Layout, slots: &[Slot]) -> usize {
    let racks = slots.iter().filter_map(|it| layout.nodes[it.node].rack);
    racks.map(|rack| layout.in_rack(slots, Some(rack))).max().unwrap_or(0)
}
