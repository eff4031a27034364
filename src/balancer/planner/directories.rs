//! Relieves nearly full log directories, and evens out those of each broker.

use std::cmp::Reverse;

use super::Pass;
use super::layout::{Layout, Slot, indexes};
use super::placement::best_broker;

/// Moves replicas off nearly full volumes: within the broker if it can, and otherwise to another.
#[derive(Debug, Default)]
pub(super) struct Relief {
    next_disk: usize,
    source: Slot,
    /// The sizes and partitions on the source that have not been tried, in order.
    untried: Vec<(i64, usize)>,
    /// The last of them that had nowhere to go.
    stuck: Option<usize>,
}

/// Gives each directory of a broker a share of its bytes in proportion to the volume's size.
#[derive(Debug, Default)]
pub(super) struct Directories {
    next: usize,
    window: usize,
}

impl Pass for Relief {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let (disk, from) = (layout.disks.get(self.source.disk)?, self.source.node);
        let excess = -disk.room_bytes - disk.departed_bytes;
        if excess <= 0 || self.untried.is_empty() {
            let stuck = self.stuck.take().filter(|_| excess > 0);
            layout.shortfall = layout.shortfall.take().or(stuck.map(|it| layout.no_space(it)));
            return self.next_source(layout);
        }
        // The smallest replica that suffices, unless smaller ones copy much less.
        let enough = self.untried.partition_point(|it| it.0 < excess);
        let is_close = self.untried.get(enough).is_some_and(|it| it.0 <= excess + excess / 5);
        let smaller: i64 = self.untried[..enough].iter().rev().take(64).map(|it| it.0).sum();
        let position = if is_close || smaller < excess { enough } else { enough - 1 };
        let (_, part) = self.untried.remove(position.min(self.untried.len() - 1));
        layout.focus(layout.parts[part].topic);
        let others =
            Vec::from_iter(layout.replicas(part).iter().copied().filter(|it| it.node != from));
        let admit = |to| layout.admit(part, to).filter(|_| layout.keeps_spread(part, from, to));
        match layout.admit(part, from).or_else(|| best_broker(layout, &others, &admit)) {
            Some(slot) => layout.transfer(part, from, slot),
            None => self.stuck = Some(part),
        }
        Some(())
    }
}

impl Relief {
    fn next_source(&mut self, layout: &Layout) -> Option<()> {
        let disk =
            (self.next_disk..layout.disks.len()).find(|it| layout.disks[*it].needs_relief)?;
        let node = layout.nodes.partition_point(|it| it.disks.end < disk);
        (self.source, self.next_disk) = (Slot { node, disk }, disk + 1);
        let held = &layout.nodes[node].held;
        let movable = indexes(held).filter(|part| {
            !layout.parts[*part].is_fixed && layout.replicas(*part).contains(&self.source)
        });
        let sized = movable.map(|part| (layout.parts[part].size, part));
        self.untried = sized.filter(|it| it.0 > 0).collect();
        self.untried.sort_unstable();
        layout.charge(2 * held.len());
        Some(())
    }
}

impl Pass for Directories {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        let node = *layout.open.get(self.next).filter(|_| layout.goals.balance_bytes)?;
        let (shares, windows) = (shares(layout, node), layout.windows(node));
        if shares.iter().any(|it| it.is_uneven(layout)) {
            let may_relocate = layout.goals.balance && layout.goals.move_directories;
            let parts = layout.window(node, self.window, windows);
            layout.charge(parts.len() * (2 + shares.len()));
            // Replicas that are copied anyway go first, and then large ones.
            let mut order = Vec::from_iter(indexes(parts).filter_map(|part| {
                let stays = layout.origin(part, node) == layout.slot(part, node);
                let it = &layout.parts[part];
                (!it.is_fixed && (may_relocate || !stays)).then_some((
                    stays,
                    Reverse(it.size),
                    part,
                ))
            }));
            order.sort_unstable();
            for (_, _, part) in order {
                if let Some(disk) = better_disk(layout, &shares, part, node) {
                    layout.transfer(part, node, Slot { node, disk });
                }
            }
        }
        self.window = (self.window + 1) % windows;
        self.next += usize::from(self.window == 0);
        Some(())
    }
}

/// The bytes that a directory should hold.
struct Share {
    disk: usize,
    bytes: i64,
}

impl Share {
    fn excess(&self, layout: &Layout) -> i64 {
        layout.disks[self.disk].bytes - self.bytes
    }

    fn is_uneven(&self, layout: &Layout) -> bool {
        self.excess(layout).abs() > layout.tolerance(self.bytes)
    }
}

fn shares(layout: &Layout, node: usize) -> Vec<Share> {
    let open = || layout.nodes[node].disks.clone().filter(|disk| layout.disks[*disk].is_open);
    let are_sized = open().all(|disk| layout.disks[disk].total_bytes.is_some());
    let weight =
        |disk: usize| layout.disks[disk].total_bytes.filter(|_| are_sized).map_or(1, i128::from);
    let bytes: i128 = open().map(|disk| i128::from(layout.disks[disk].bytes)).sum();
    let weights: i128 = open().map(weight).sum();
    open().map(|disk| Share { disk, bytes: (bytes * weight(disk) / weights) as i64 }).collect()
}

fn better_disk(layout: &Layout, shares: &[Share], part: usize, node: usize) -> Option<usize> {
    let (slot, size) = (layout.slot(part, node)?, layout.parts[part].size);
    let from = shares.iter().find(|it| it.disk == slot.disk)?;
    let roomy = shares.iter().filter(|it| layout.fits(part, it.disk));
    let to = roomy.min_by_key(|it| it.excess(layout))?;
    let gap = from.excess(layout) - to.excess(layout);
    let is_needed = from.excess(layout) > 0
        && to.excess(layout) < 0
        && (from.is_uneven(layout) || to.is_uneven(layout));
    // A replica nearly as large as the gap would only reverse it.
    (is_needed && size > 0 && size < gap - gap / 4).then_some(to.disk)
}
