//! Draws the damage of a seed, and the outages that accompany it.

use base::Random;
use clap::ValueEnum;
use sim_driver::Crash;

use super::BROKERS;
use crate::cluster::limits::pick;

/// What goes wrong on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Damage {
    /// A log directory is lost, and an empty one is formatted in its place.
    ReplacedDisk,
    /// A log directory is lost, and is removed from log.dirs.
    RemovedDisk,
    /// Another program removes segment files.
    RemovedSegments,
    /// One bit of a segment changes.
    FlippedBit,
    /// The wall clock is off by more than the retention time.
    WrongClock,
    /// Reads end before the end of the file.
    ShortReads,
}

impl Damage {
    /// The damage of a seed. Consecutive seeds take the kinds in turn.
    pub fn of(seed: u64) -> Self {
        let kinds = Self::value_variants();
        kinds[(seed % kinds.len() as u64) as usize]
    }
}

#[derive(Debug)]
pub(super) struct Scenario {
    /// Whether the topic has `flush.messages=1`.
    pub(super) is_synced: bool,
    /// The cluster recovers fully after each.
    pub(super) incidents: Vec<Incident>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Incident {
    pub(super) damage: Damage,
    pub(super) victim: usize,
    pub(super) outage: Outage,
    /// Whether DeleteRecords comes first, so that some segments are missing for a good reason.
    pub(super) trims: bool,
    /// A broker that goes down early, and misses records.
    pub(super) stale: Option<usize>,
    /// A broker that goes down with the victim, and returns long after the others.
    pub(super) absent: Option<usize>,
    /// What the operator does about partitions without a leader meanwhile.
    pub(super) election: Option<UncleanElection>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The victim keeps running.
    None,
    /// The victim crashes, or with `None` shuts down.
    Victim(Option<Crash>),
    /// All nodes lose power at once.
    PowerLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UncleanElection {
    /// ElectLeaders.
    Request,
    /// `unclean.leader.election.enable`.
    Config,
}

impl Scenario {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = Random::new(seed).fork("damage");
        let is_synced = rng.chance(65);
        let first = rng.below(3) as usize;
        let victims = (first..first + pick(&mut rng, &[1, 1, 1, 2])).map(|it| it % BROKERS.len());
        let incidents = victims.map(|it| Incident::draw(Damage::of(seed), it, &mut rng)).collect();
        Self { is_synced, incidents }
    }
}

impl Incident {
    fn draw(damage: Damage, victim: usize, rng: &mut Random) -> Self {
        let needs_restart =
            matches!(damage, Damage::ReplacedDisk | Damage::RemovedDisk | Damage::RemovedSegments);
        let outage = match rng.below(10) {
            0..5 => Outage::PowerLoss,
            5..7 if !needs_restart => Outage::None,
            _ => Outage::Victim(pick(rng, &[None, Some(Crash::Kill), Some(Crash::PowerLoss)])),
        };
        let [next, last] = [1, 2].map(|step| (victim + step) % BROKERS.len());
        let (one, other) = pick(rng, &[(next, last), (last, next)]);
        let stale = rng.chance(50).then_some(one);
        let absent = rng.chance(50).then(|| pick(rng, &[other, other, other, one, victim]));
        let election = (absent.is_some() && rng.chance(50))
            .then(|| pick(rng, &[UncleanElection::Request, UncleanElection::Config]));
        Self { damage, victim, outage, trims: rng.chance(20), stale, absent, election }
    }
}
