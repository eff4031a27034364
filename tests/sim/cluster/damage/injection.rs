//! Damages one node.

use std::path::Path;

use base::Random;
use sim_driver::{Disk, Exit};

use super::copies::segments;
use super::incident::{Damage, Incident};
use super::{DamageRun, PARTITIONS};
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::node::{FIRST_DIRECTORY, Node, SECOND_DIRECTORY};
use crate::violation::Violation;

impl DamageRun {
    /// `copy` is the disk that a backup or a snapshot restores.
    pub(super) fn damage(
        &mut self,
        plan: &Plan,
        incident: &Incident,
        copy: Option<Disk>,
        rng: &mut Random,
    ) {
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
                PARTITIONS.for_each(|it| self.remove_segments(node, it, rng))
            }
            Damage::FlippedBit => PARTITIONS.for_each(|it| self.flip_bit(node, it, rng)),
            Damage::WrongClock => self.set_wrong_clocks(plan, node, rng),
            Damage::Sleep => self.sleep(rng),
            Damage::Backup | Damage::Snapshot => *world.disk(node) = copy.expect("it was copied"),
            Damage::LostTail => {}
            Damage::ShortReads => {
                world.disk_faults(node).short_reads_per_million = pick(rng, &[100_000, 1_000_000]);
            }
        }
    }

    /// Corrects the clocks and the kernel. The brokers must repair the files.
    pub(super) fn end_damage(&mut self, node: usize, rng: &mut Random) -> Result<(), Violation> {
        self.env.world.disk_faults(node).short_reads_per_million = 0;
        self.correct_clocks(rng)
    }

    /// Removes the oldest segments, up to all of them, or any single one.
    fn remove_segments(&mut self, node: usize, partition: i32, rng: &mut Random) {
        let has_stopped = self.exit(node) == Some(&Exit::Stopped);
        let world = &mut self.env.world;
        let segments = segments(world.disk(node), partition);
        if segments.is_empty() {
            return;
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
        // After a crash, that file can be the only evidence of the first segments.
        if first == 0 && has_stopped && rng.chance(60) {
            world.note(format_args!("step n{node} loses the epochs of {partition}"), &[]);
            world.disk(node).uninstall(&segments[0].with_file_name("leader-epoch-checkpoint"));
        }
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
