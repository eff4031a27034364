//! Draws the damage of a seed, and the outages that accompany it.

use base::Random;
use clap::ValueEnum;
use sim_driver::Crash;

use super::BROKERS;
use crate::cluster::limits::pick;

/// What goes wrong.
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
    /// The wall clocks of some nodes are wrong by hours or days.
    WrongClock,
    /// Reads end before the end of the file.
    ShortReads,
    /// A broker returns from a copy that was taken while it was stopped.
    Backup,
    /// A broker returns from a snapshot that was taken while it was running.
    Snapshot,
    /// A power loss takes unsynced records, and the next startup is interrupted.
    LostTail,
    /// A machine with all nodes and producers resumes after hours.
    Sleep,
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
    /// Whether the topic has `message.timestamp.type=LogAppendTime`.
    pub(super) has_append_times: bool,
    /// The dedicated controllers. Without any, the brokers are the voters.
    pub(super) controllers: usize,
    /// Whether the victim's disk has no room for a copy of its largest segment.
    pub(super) is_nearly_full: bool,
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
    pub(super) interruption: Option<Interruption>,
}

/// The victim goes down once more after the damage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interruption {
    pub(super) node: usize,
    pub(super) moment: Moment,
    /// `None` is a graceful stop.
    pub(super) crash: Option<Crash>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    /// Often before the broker has registered.
    Startup,
    /// While it writes the replacement of a segment.
    Repair,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The victim keeps running.
    None,
    /// The victim crashes, or with `None` shuts down.
    Victim(Option<Crash>),
    /// The victim loses power, and all other nodes crash in this way at the same moment.
    All(Crash),
    /// The brokers go down one after the other, so that `last` is the last leader.
    InTurn { first: usize, victim: Option<Crash>, last: usize },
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
        let (mut rng, damage) = (Random::new(seed).fork("damage"), Damage::of(seed));
        let rng = &mut rng;
        let controllers = match damage {
            // A voter must not return from a copy, because it would forget its votes.
            Damage::Backup | Damage::Snapshot => 1,
            Damage::WrongClock => pick(rng, &[0, 1, 3, 3]),
            _ => pick(rng, &[0, 1]),
        };
        let is_nearly_full =
            matches!(damage, Damage::FlippedBit | Damage::RemovedSegments) && rng.chance(30);
        let count = if is_nearly_full { 1 } else { pick(rng, &[1, 1, 1, 2]) };
        let first = rng.below(3) as usize;
        let victims = (first..first + count).map(|it| it % BROKERS.len());
        Self {
            incidents: victims.map(|it| Incident::draw(damage, it, controllers, rng)).collect(),
            is_synced: damage != Damage::LostTail && rng.chance(65),
            has_append_times: rng.chance(if damage == Damage::WrongClock { 50 } else { 20 }),
            controllers,
            is_nearly_full,
        }
    }
}

impl Incident {
    pub(super) fn has_lost_power(&self, node: usize) -> bool {
        match self.outage {
            Outage::All(others) => node == self.victim || others == Crash::PowerLoss,
            Outage::Victim(crash) | Outage::InTurn { victim: crash, .. } => {
                node == self.victim && crash == Some(Crash::PowerLoss)
            }
            Outage::None => false,
        }
    }

    fn draw(damage: Damage, victim: usize, controllers: usize, rng: &mut Random) -> Self {
        let [next, previous] = [1, 2].map(|step| (victim + step) % BROKERS.len());
        let (first, last) = pick(rng, &[(next, previous), (previous, next)]);
        let crash = match damage {
            Damage::LostTail => Some(Crash::PowerLoss),
            _ => pick(rng, &[None, Some(Crash::Kill), Some(Crash::PowerLoss)]),
        };
        let in_turn = Outage::InTurn { first, victim: crash, last };
        let outage = Outage::draw(damage, crash, (controllers > 0).then_some(in_turn), rng);
        let absent = match outage {
            Outage::InTurn { last, .. } => Some(last),
            _ => rng.chance(50).then(|| pick(rng, &[last, last, last, first, victim])),
        };
        let election = (absent.is_some() && rng.chance(35))
            .then(|| pick(rng, &[UncleanElection::Request, UncleanElection::Config]));
        let moment = match damage {
            Damage::LostTail => Some(Moment::Startup),
            Damage::FlippedBit | Damage::RemovedSegments if rng.chance(40) => Some(Moment::Repair),
            _ => rng.chance(25).then_some(Moment::Startup),
        };
        // An unclean election has an excuse only for what the victim lacked before its return.
        let worst = if election.is_some() { Crash::Kill } else { Crash::PowerLoss };
        let crash = pick(rng, &[None, None, None, Some(Crash::Kill), Some(worst)]);
        let interruption = moment.map(|moment| Interruption { node: victim, moment, crash });
        let (trims, stale) = (rng.chance(20), rng.chance(60).then_some(first));
        Self { damage, victim, outage, trims, stale, absent, election, interruption }
    }
}

impl Outage {
    /// `in_turn` is `None` if the brokers are the voters, which would lose their quorum.
    fn draw(damage: Damage, crash: Option<Crash>, in_turn: Option<Self>, rng: &mut Random) -> Self {
        let (blackout, kill) = (Self::All(Crash::PowerLoss), Self::All(Crash::Kill));
        let (victim, in_turn) = (Self::Victim(crash), in_turn.unwrap_or(blackout));
        let (typical, percent) = match damage {
            Damage::Backup | Damage::Snapshot => (in_turn, 50),
            Damage::LostTail => (kill, 50),
            Damage::WrongClock | Damage::Sleep => (Self::None, 40),
            Damage::FlippedBit | Damage::ShortReads => (Self::None, 20),
            Damage::RemovedSegments => (Self::Victim(None), 20),
            Damage::ReplacedDisk | Damage::RemovedDisk => (blackout, 20),
        };
        let any = [blackout, blackout, blackout, victim, victim, victim, kill, in_turn];
        if rng.chance(percent) { typical } else { pick(rng, &any) }
    }
}
