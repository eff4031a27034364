//! Damages one node.

use std::path::Path;

use base::Random;

use super::copies::segments;
use super::incident::{Damage, Incident};
use super::{DamageRun, PARTITIONS};
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::node::{FIRST_DIRECTORY, Node, SECOND_DIRECTORY};

const DAY_MS: i64 = 86_400_000;

impl DamageRun {
    /// Returns the partitions whose logs now look as if a crash had ended them earlier.
    pub(super) fn damage(
        &mut self,
        plan: &Plan,
        incident: &Incident,
        rng: &mut Random,
    ) -> Vec<i32> {
        let (node, world) = (incident.victim, &mut self.env.world);
        match incident.damage {
            Damage::ReplacedDisk => {
                world.disk(node).uninstall(Path::new(SECOND_DIRECTORY));
                // A voter may lose its metadata only while a majority is running.
                if !plan.members[node].is_controller && rng.chance(50) {
                    world.disk(node).uninstall(Path::new(FIRST_DIRECTORY));
                }
                plan.node(node).format(world.disk(node), rng);
            }
            Damage::RemovedDisk => {
                world.disk(node).uninstall(Path::new(SECOND_DIRECTORY));
                self.reconfigure(node, plan.node_with_one_directory(node));
            }
            Damage::RemovedSegments => {
                return PARTITIONS.filter(|it| self.remove_segments(node, *it, rng)).collect();
            }
            Damage::FlippedBit => PARTITIONS.for_each(|it| self.flip_bit(node, it, rng)),
            Damage::WrongClock => world.set_wall_clock(node, pick(rng, &[8, 8, 400, -8]) * DAY_MS),
            Damage::ShortReads => {
                world.disk_faults(node).short_reads_per_million = pick(rng, &[100_000, 1_000_000]);
            }
        }
        Vec::new()
    }

    /// Corrects the clock and the kernel. The brokers must repair the files.
    pub(super) fn end_damage(&mut self, node: usize) {
        self.env.world.set_wall_clock(node, 0);
        self.env.world.disk_faults(node).short_reads_per_million = 0;
    }

    /// Removes the oldest segments, up to all of them, or any single one. Returns whether the log
    /// has lost its end without a trace, but not its start.
    fn remove_segments(&mut self, node: usize, partition: i32, rng: &mut Random) -> bool {
        let world = &mut self.env.world;
        let segments = segments(world.disk(node), partition);
        if segments.is_empty() {
            return false;
        }
        let last = rng.below(segments.len() as u64) as usize;
        let (first, with_indexes) = (pick(rng, &[0, 0, last]), rng.chance(50));
        for segment in &segments[first..=last] {
            world.note(format_args!("step n{node} loses {}", segment.display()), &[]);
            let others = ["index", "timeindex", "snapshot"].into_iter().filter(|_| with_indexes);
            for extension in others.chain(["log"]) {
                world.disk(node).uninstall(&segment.with_extension(extension));
            }
        }
        with_indexes && first > 0 && last + 1 == segments.len()
    }

    fn flip_bit(&mut self, node: usize, partition: i32, rng: &mut Random) {
        let world = &mut self.env.world;
        let disk = world.disk(node);
        let length = |path: &Path| disk.peek(path).map_or(0, <[u8]>::len) as u64;
        let mut segments = segments(disk, partition);
        segments.retain(|it| length(it) > 0);
        if segments.is_empty() {
            return;
        }
        let segment = &segments[rng.below(segments.len() as u64) as usize];
        let position = rng.below(length(segment)) as usize;
        disk.flip_bit(segment, position);
        world.note(format_args!("step n{node} flips {position} of {}", segment.display()), &[]);
    }
}
