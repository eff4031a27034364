//! The faults of a paired run. They depend only on the seed, so both runs get the same ones.

use base::{Duration, Random};
use sim_driver::Link;

use super::sickness::{Sickness, seconds};
use super::watch::Watch;
use crate::cluster::limits::pick;
use crate::cluster::plan::{Focus, Plan, ZONES};

/// Something that happens to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// It lasts until the last stage ends.
    Sick(Sickness),
    /// Other nodes cannot reach its client port, but clients can.
    ProbesBlocked,
    /// Other nodes cannot reach the client ports in its zone, or in all zones, but clients can.
    ZoneProbesBlocked,
    AllProbesBlocked,
    /// It stops once, for less than a session.
    Pause,
    /// It is killed, and stays down until the last stage ends.
    Killed,
    /// The brokers of both other zones are.
    OtherZonesKilled,
    /// It is restarted gracefully.
    Restart,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Stage {
    pub(super) trouble: Option<(Trouble, usize)>,
    /// Whether the active controller is killed, and restarts at once.
    pub(super) changes_controller: bool,
    /// Whether a preferred election of all partitions is requested.
    pub(super) elects: bool,
    /// The time until the cluster is observed.
    pub(super) time: Duration,
}

/// The stages, and the conditions that hold throughout. Those concern the first stage's broker.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) broker: usize,
    pub(super) distance: Duration,
    pub(super) has_full_directory: bool,
    pub(super) is_throttled: bool,
    pub(super) stages: [Stage; 2],
}

impl Trouble {
    /// Any sixteen consecutive seeds begin with each of these.
    const FIRST: [Self; 16] = [
        Self::ProbesBlocked,
        Self::Pause,
        Self::Sick(Sickness::SlowLink),
        Self::Sick(Sickness::DiskHangs),
        Self::AllProbesBlocked,
        Self::Sick(Sickness::FollowersCutOff),
        Self::Sick(Sickness::ShardHangs),
        Self::Sick(Sickness::ClientPortBlocked),
        Self::Sick(Sickness::MetadataDiskHangs),
        Self::Sick(Sickness::LeadersCutOff),
        Self::Sick(Sickness::HostVanishes),
        Self::Sick(Sickness::KeepsPausing),
        Self::Sick(Sickness::SlowDisk),
        Self::Sick(Sickness::LossyLink),
        Self::Sick(Sickness::ConnectionsGoSilent),
        Self::ZoneProbesBlocked,
    ];

    /// Whether it can keep a running broker from replicating promptly. A demotion then rightly
    /// takes that broker out of the ISRs, and the stop of another one rightly waits for it.
    pub(super) fn impairs_replication(self) -> bool {
        match self {
            Self::Sick(sickness) => sickness != Sickness::ClientPortBlocked,
            Self::Pause => true,
            Self::ProbesBlocked | Self::ZoneProbesBlocked | Self::AllProbesBlocked => false,
            Self::Killed | Self::OtherZonesKilled | Self::Restart => false,
        }
    }
}

impl Schedule {
    pub(super) fn draw(seed: u64) -> (Plan, Self) {
        let (random, first) =
            (Random::new(seed), Trouble::FIRST[seed as usize % Trouble::FIRST.len()]);
        let is_synced = matches!(first, Trouble::Sick(Sickness::DiskHangs | Sickness::SlowDisk));
        let mut plan = Plan::for_demotions(&random, Focus::Paired, is_synced);
        let (rng, brokers) = (&mut random.fork("schedule"), plan.brokers());
        let broker = pick(rng, &brokers);
        let other = (broker + 1 + rng.below(ZONES as u64 - 1) as usize) % brokers.len();
        let has_voters = plan.members[0].is_controller;
        let second = match rng.below(8) {
            0 => None,
            1 => Some((Trouble::Restart, pick(rng, &[broker, other]))),
            2 | 3 if !has_voters && !first.impairs_replication() => {
                Some((Trouble::OtherZonesKilled, broker))
            }
            2..=4 => Some((Trouble::Killed, other)),
            _ => Some((pick(rng, &Trouble::FIRST), other)),
        };
        // The restart of a combined node would be a third fault of the brokers.
        let changes_controller = second.is_none() || (!has_voters && rng.chance(50));
        let mut stage = |trouble, changes_controller, elects| Stage {
            trouble,
            changes_controller,
            elects,
            time: seconds(pick(rng, &[15, 25, 40])),
        };
        let stages =
            [stage(Some((first, broker)), false, false), stage(second, changes_controller, true)];
        let schedule = Self {
            broker,
            distance: Duration::from_millis(pick(rng, &[0, 0, 50])),
            has_full_directory: rng.chance(25),
            is_throttled: rng.chance(25),
            stages,
        };
        if schedule.has_full_directory {
            plan.use_two_directories();
        }
        (plan, schedule)
    }

    /// Gives the first broker its usual distance.
    pub(super) fn set_up(&self, watch: &mut Watch<'_>) {
        watch.world().set_link(self.broker, Link { distance: self.distance, loss_percent: 0 });
    }
}
