//! The faults of one broker, each with the bound on a write's wait.

use base::{Duration, NodeId};
use metadata::{Image, Partition};
use sim_driver::{Delay, Direction, DirectoryFault, Link, Route};

use super::watch::{Watch, partitions};
use crate::cluster::burst::Mix;
use crate::cluster::limits::pick;
use crate::cluster::plan::ZONES;
use crate::fault::Fault;
use crate::node::{PEER_PORT, PORT};
use crate::violation::{Violation, ensure};

pub(super) const METADATA_DIRECTORY: &str = "/data/__cluster_metadata-0";
pub(super) const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
/// Longer than any bound.
const FAULT_TIME: Duration = seconds(17);
/// After this time, a broker that is only slow must no longer delay writes.
const GRACE: Duration = seconds(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sickness {
    HostVanishes,
    ZoneVanishes,
    DiskHangs,
    ShardHangs,
    StopWithHungShard,
    MetadataDiskHangs,
    FollowersCutOff,
    LeadersCutOff,
    ConnectionsGoSilent,
    ClientPortBlocked,
    SlowLink,
    LossyLink,
    SlowDisk,
    KeepsPausing,
    PlannedRestarts,
}

impl Sickness {
    /// Any fifteen consecutive seeds cover all kinds.
    pub(super) fn of(seed: u64) -> Self {
        use Sickness::*;
        let all = [
            [HostVanishes, ZoneVanishes, DiskHangs, ShardHangs, StopWithHungShard],
            [MetadataDiskHangs, FollowersCutOff, LeadersCutOff, ConnectionsGoSilent, SlowLink],
            [ClientPortBlocked, LossyLink, SlowDisk, KeepsPausing, PlannedRestarts],
        ];
        all.as_flattened()[seed as usize % all.as_flattened().len()]
    }

    pub(super) fn run(self, watch: &mut Watch<'_>) -> Result<(), Violation> {
        let node = pick(&mut watch.rng, &watch.plan.brokers());
        watch.sick = vec![node];
        let is_voter = watch.plan.members[node].is_controller;
        self.begin(watch, node, FAULT_TIME)?;
        let bound = match self {
            Self::ZoneVanishes => 7,
            Self::HostVanishes if is_voter => 7,
            Self::HostVanishes | Self::LeadersCutOff | Self::ConnectionsGoSilent => 5,
            Self::DiskHangs if is_voter => 12,
            Self::DiskHangs | Self::ShardHangs | Self::FollowersCutOff => 10,
            Self::ClientPortBlocked => 15,
            Self::StopWithHungShard => {
                watch.run.begin_stop(node);
                return watch.until(seconds(5), |run| run.exit(node).is_some());
            }
            Self::MetadataDiskHangs => return prefer_without_metadata(watch, node),
            Self::SlowLink | Self::LossyLink | Self::SlowDisk => return stay_slow(watch, node),
            Self::KeepsPausing => return keep_pausing(watch, node),
            Self::PlannedRestarts => return restart_in_turn(watch),
        };
        watch.pass(FAULT_TIME, seconds(bound))
    }

    /// Injects the fault. Those of links and disks last until they are cleared, and the others for
    /// `time`. Pauses and restarts are left to the caller.
    pub(super) fn begin(
        self,
        watch: &mut Watch<'_>,
        node: usize,
        time: Duration,
    ) -> Result<(), Violation> {
        match self {
            Self::HostVanishes => watch.run.inject(Fault::Isolate(node, time))?,
            Self::ZoneVanishes => {
                watch.sick = (node % ZONES..watch.plan.members.len()).step_by(ZONES).collect();
                for node in watch.sick.clone() {
                    watch.run.inject(Fault::Isolate(node, time))?;
                }
            }
            Self::DiskHangs => delay_syncs(watch, node, watch.plan.last_directory(), time)?,
            Self::MetadataDiskHangs => delay_syncs(watch, node, METADATA_DIRECTORY, time)?,
            Self::ShardHangs => {
                let shards = watch.plan.members[node].data_shards;
                let core = watch.rng.below(shards.into()) as usize;
                watch.world().block_core(node, core, time);
            }
            Self::StopWithHungShard => watch.world().block_core(node, 0, time),
            Self::FollowersCutOff => watch.world().block_port(node, PEER_PORT, time),
            Self::ClientPortBlocked => watch.world().block_port(node, PORT, time),
            Self::LeadersCutOff => {
                for server in watch.plan.brokers() {
                    let direction = Direction::Requests;
                    let route = Route { client: node, server, port: PEER_PORT, direction };
                    watch.run.inject(Fault::DelayRoute(route, time))?;
                }
            }
            Self::ConnectionsGoSilent => watch.world().silence_connections(node, PEER_PORT, time),
            Self::SlowLink | Self::LossyLink | Self::SlowDisk => self.slow_down(watch, node)?,
            Self::KeepsPausing | Self::PlannedRestarts => {}
        }
        Ok(())
    }

    fn slow_down(self, watch: &mut Watch<'_>, node: usize) -> Result<(), Violation> {
        let delay = Duration::from_millis(500 + watch.rng.below(300));
        let link = match self {
            Self::SlowLink => Link { distance: delay / 2, loss_percent: 0 },
            Self::LossyLink => Link { loss_percent: 25, ..watch.world().link(node) },
            _ => return delay_syncs(watch, node, "/", delay),
        };
        watch.world().set_link(node, link);
        Ok(())
    }
}

fn stay_slow(watch: &mut Watch<'_>, node: usize) -> Result<(), Violation> {
    watch.pass(GRACE, seconds(10))?;
    // The simulated disks and cores of the healthy brokers can take a fifth of a second too.
    ensure_unused(watch, node)?;
    watch.pass(seconds(5), seconds(1))?;
    watch.world().set_link(node, Link::default());
    Ok(())
}

fn delay_syncs(
    watch: &mut Watch<'_>,
    node: usize,
    directory: &'static str,
    delay: Duration,
) -> Result<(), Violation> {
    let delay = Delay::us(delay.as_micros() as u64, delay.as_micros() as u64);
    watch.run.inject(Fault::Directory(node, directory, Some(DirectoryFault::SlowSyncs(delay))))
}

/// The partitions that the workers write to.
pub(super) fn written<'a>(
    watch: &Watch<'_>,
    image: &'a Image,
) -> impl Iterator<Item = &'a Partition> + use<'a> {
    let topic = image.topic_by_name(&watch.run.workload.1.state.topics[0].name);
    topic.expect("the topic exists").partitions.values().map(|it| &**it)
}

/// No write depends on the node.
fn ensure_unused(watch: &Watch<'_>, node: usize) -> Result<(), Violation> {
    let (image, id) = (watch.run.env.image(), NodeId(node as i32 + 1));
    let used = written(watch, &image).find(|it| it.isr.contains(&id));
    ensure(used.is_none(), || format!("a write waits for sick broker {id}: {used:?}"))
}

/// The broker is made the preferred leader of its partitions, which it cannot learn.
fn prefer_without_metadata(watch: &mut Watch<'_>, node: usize) -> Result<(), Violation> {
    let (image, second) = (watch.run.env.image(), 2 + watch.rng.below(8));
    for (index, partition) in written(watch, &image).enumerate() {
        let mut replicas = [0, 1, 2].map(|it| partition.replicas[it].0 as usize - 1);
        replicas.sort_by_key(|it| *it != node);
        watch.burst(second, (Mix::MoveLeader(replicas), index), 1);
    }
    watch.pass(FAULT_TIME, seconds(5))
}

/// Only the first pause may delay writes.
fn keep_pausing(watch: &mut Watch<'_>, node: usize) -> Result<(), Violation> {
    for bound in [7, 1, 1] {
        watch.run.inject(Fault::Pause(node, seconds(6)))?;
        watch.pass(seconds(10), seconds(bound))?;
    }
    Ok(())
}

fn restart_in_turn(watch: &mut Watch<'_>) -> Result<(), Violation> {
    let bound = seconds(2);
    watch.sick.clear();
    for _ in 0..3 {
        let node = pick(&mut watch.rng, &watch.plan.brokers());
        watch.run.begin_stop(node);
        watch.until(bound, |run| run.exit(node).is_some())?;
        let downtime = Duration::from_millis(watch.rng.below(3_000));
        watch.pass(downtime, bound)?;
        watch.run.start(node)?;
        watch.until(bound, |run| partitions(&run.env.image()).all(|it| it.isr.len() == 3))?;
        watch.pass(bound + seconds(1), bound)?;
    }
    Ok(())
}
