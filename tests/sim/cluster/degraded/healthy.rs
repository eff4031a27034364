//! Conditions that must not cause a demotion: uneven distances, overload, a hot partition,
//! reassignments, brief pauses, and faults of all brokers at once.

use base::Duration;
use sim_driver::{Delay, DirectoryFault, Link};

use super::watch::Watch;
use crate::cluster::burst::Mix;
use crate::cluster::limits::pick;
use crate::cluster::plan::ZONES;
use crate::fault::Fault;
use crate::violation::Violation;

/// Longer than the window in which a broker is found slow.
const STAGE_SECONDS: u64 = 18;

/// One broker or zone is distant, and one broker has a slower disk, from the start.
pub(super) fn set_up(watch: &mut Watch<'_>) {
    let distance = Duration::from_millis(pick(&mut watch.rng, &[0, 5, 40, 100]));
    let (first, step) = (watch.rng.below(3) as usize, pick(&mut watch.rng, &[ZONES, usize::MAX]));
    for node in (first..watch.plan.members.len()).step_by(step) {
        watch.world().set_link(node, Link { distance, loss_percent: 0 });
    }
    if watch.rng.chance(30) {
        let node = pick(&mut watch.rng, &watch.plan.brokers());
        watch.world().disk_faults(node).sync = Delay::us(40_000, 80_000);
    }
}

pub(super) fn run(watch: &mut Watch<'_>) -> Result<(), Violation> {
    let (brokers, partitions) = (watch.plan.brokers(), watch.plan.topics[0].partitions);
    let first = watch.rng.below(6);
    for stage in [first, (first + 1 + watch.rng.below(5)) % 6] {
        let hot = watch.rng.below(partitions as u64) as usize;
        // A broker is rightly named while its disk hangs, or while its load makes it slow.
        watch.allows_reports |= matches!(stage, 0 | 1 | 5);
        match stage {
            0 => (0..partitions).for_each(|it| watch.burst(0, (Mix::Data, it), 200 / partitions)),
            1 => (0..STAGE_SECONDS).for_each(|at| watch.burst(at, (Mix::Produce(-1), hot), 8)),
            2 => {
                for partition in 0..partitions {
                    let first = pick(&mut watch.rng, &brokers);
                    let replicas = [0, 1, 2].map(|it| (first + it) % brokers.len());
                    watch.burst(partition as u64, (Mix::MoveLeader(replicas), partition), 1);
                }
            }
            3 => {
                let node = pick(&mut watch.rng, &brokers);
                watch.run.inject(Fault::Pause(node, Duration::from_secs(1)))?;
            }
            4 => {
                for node in 0..watch.plan.members.len() {
                    let delay = Duration::from_millis(watch.rng.below(300));
                    watch.run.schedule(delay, Fault::Pause(node, Duration::from_secs(6)));
                }
            }
            _ => {
                let us = pick(&mut watch.rng, &[300_000, 7_000_000]);
                let fault = DirectoryFault::SlowSyncs(Delay::us(us, us + 300_000));
                for &node in &brokers {
                    watch.run.inject(Fault::Directory(node, "/", Some(fault)))?;
                    let repair = Fault::Directory(node, "/", None);
                    watch
                        .run
                        .schedule(Duration::from_secs(if us > 1_000_000 { 1 } else { 16 }), repair);
                }
            }
        }
        let outcome = watch.pass(Duration::from_secs(STAGE_SECONDS), Duration::MAX);
        outcome.map_err(|it| Violation(format!("{it}; in stage {stage} after {first}")))?;
    }
    Ok(())
}
