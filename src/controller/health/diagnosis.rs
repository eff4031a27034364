//! Finds the brokers that are silent, stuck or unreachable, from the latest reports alone.
//!
//! | Cause | Evidence |
//! |---|---|
//! | Disk, shard, metadata | its own report |
//! | Silent | Its heartbeats are overdue, and the brokers that wait for it agree. |
//! | Leaders | It gets no response from leaders that other brokers reach. |
//! | Followers | Two or more of its followers get no response. |
//! | Listener | Two or more brokers can no longer connect. |

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::{Broker, Cause, Image};
use protocol::health::{HealthReport, PEER_TIMEOUT, STALL_TIMEOUT};

use super::evidence::{Evidence, LATENESS_MAX};
use super::finding::{Finding, Findings, Tally};

/// A witness that has waited for less speaks for the broker, and a longer wait is suspicious.
const SUSPICIOUS_WAIT: Duration = Duration::from_secs(1);

/// How strong the evidence must be.
#[derive(Clone, Copy, Debug)]
pub(super) enum Standard {
    /// Enough to see that many brokers suffer alike, or that one has not recovered.
    Suspicion,
    /// Enough to demote. No wait counts for more than `calm`, the time since many have suffered.
    Proof { calm: Duration },
}

/// Each witness, and for how long it has waited.
type Waits = Vec<(NodeId, Duration)>;

/// What the others say about one broker.
#[derive(Debug, Default)]
struct Testimony<'a> {
    of_followers: Waits,
    of_leaders: Waits,
    by_listener: SortedMap<&'a str, Waits>,
}

#[derive(Debug)]
pub(super) struct Examination<'a> {
    now: Instant,
    controller: NodeId,
    image: &'a Image,
    evidence: &'a Evidence,
    /// For each unfenced broker.
    testimony: SortedMap<NodeId, Testimony<'a>>,
}

impl Standard {
    fn is_met(self, wait: Duration, timeout: Duration) -> bool {
        match self {
            Self::Suspicion => wait >= SUSPICIOUS_WAIT,
            Self::Proof { calm } => wait.min(calm) >= timeout,
        }
    }

    fn tally(self, waits: &[(NodeId, Duration)], timeout: Duration) -> Tally {
        let mut tally = Tally::default();
        for &(witness, wait) in waits {
            tally.defenders += usize::from(wait < SUSPICIOUS_WAIT);
            if self.is_met(wait, timeout) {
                tally.accuse(witness, wait);
            }
        }
        tally
    }
}

impl<'a> Examination<'a> {
    pub(super) fn new(
        now: Instant,
        controller: NodeId,
        image: &'a Image,
        evidence: &'a Evidence,
    ) -> Self {
        let brokers = || image.alive_brokers().map(|it| it.id);
        let mut testimony = SortedMap::from_iter(brokers().map(|id| (id, Testimony::default())));
        for (witness, report) in brokers().filter_map(|id| Some((id, evidence.fresh(now, id)?))) {
            for (leader, wait) in &report.leaders {
                let Some(it) = testimony.get_mut(leader) else { continue };
                it.of_followers.push((witness, *wait));
            }
            for ack in &report.followers {
                let Some(it) = testimony.get_mut(&ack.node) else { continue };
                it.of_leaders.push((witness, ack.time * u32::from(ack.is_pending)));
            }
            for probe in &report.listeners {
                let Some(it) = testimony.get_mut(&probe.node) else { continue };
                it.by_listener.entry(&probe.name).or_default().push((witness, probe.failure));
            }
        }
        Self { now, controller, image, evidence, testimony }
    }

    pub(super) fn diagnose(&self, standard: Standard) -> Findings {
        // An outage of all disks also ends a controller's epoch, so its successor has not seen it.
        let for_disks = match standard {
            Standard::Proof { calm } => {
                Standard::Proof { calm: calm.min(self.evidence.tenure(self.now)) }
            }
            Standard::Suspicion => standard,
        };
        let examine = |broker: &Broker| match self.evidence.fresh(self.now, broker.id) {
            None => self.silence(broker.id, standard),
            // A stalled shard explains what the others see, and may be waiting for a healthy disk.
            Some(report) if report.shard_stall >= SUSPICIOUS_WAIT => {
                own_trouble(broker, report, for_disks)
            }
            Some(report) => own_trouble(broker, report, for_disks)
                .or_else(|| self.lost_leaders(broker.id, report, standard))
                .or_else(|| self.lost_followers(broker.id, report, standard))
                .or_else(|| self.closed_listener(broker.id, standard)),
        };
        let active = self.image.alive_brokers().filter(|it| it.is_active());
        active.filter_map(|it| Some((it.id, examine(it)?))).collect()
    }

    fn silence(&self, broker: NodeId, standard: Standard) -> Option<Finding> {
        let Testimony { of_followers, of_leaders, .. } = &self.testimony[&broker];
        let waits = [&of_followers[..], of_leaders].concat();
        let tally = standard.tally(&waits, PEER_TIMEOUT);
        let is_late = standard.is_met(self.evidence.lateness(self.now, broker), PEER_TIMEOUT);
        // The controller is a second witness, except to its own broker while there may be another.
        let is_alone = tally.accusers == [self.controller]
            && waits.iter().any(|(witness, _)| *witness != self.controller);
        let is_silent = match standard {
            Standard::Suspicion => is_late && tally.defenders == 0,
            Standard::Proof { .. } => tally.convicts(if is_late && !is_alone { 1 } else { 2 }),
        };
        is_silent.then(|| {
            let wait = seconds(tally.wait);
            let evidence = format!("the controller and {tally} did not hear from it for {wait}");
            Finding::new(Cause::Silent, evidence)
        })
    }

    fn lost_leaders(
        &self,
        broker: NodeId,
        report: &HealthReport,
        standard: Standard,
    ) -> Option<Finding> {
        let is_reached_by_others = |leader| {
            let mut waits = self.testimony.get(&leader).into_iter().flat_map(|it| &it.of_followers);
            waits.any(|(witness, wait)| *witness != broker && *wait < SUSPICIOUS_WAIT)
        };
        let waits = report.leaders.iter().copied().filter(|it| is_reached_by_others(it.0));
        let tally = standard.tally(&Vec::from_iter(waits), PEER_TIMEOUT);
        // Its only leader is a second witness if that waits too.
        let own = &self.testimony[&broker];
        let is_confirmed =
            report.leaders.len() == 1 && standard.tally(&own.of_leaders, PEER_TIMEOUT).convicts(1);
        tally.convicts(if is_confirmed { 1 } else { 2 }).then(|| {
            let evidence = format!("it could not fetch from {tally} for {}", seconds(tally.wait));
            Finding::new(Cause::Leaders, evidence)
        })
    }

    fn lost_followers(
        &self,
        broker: NodeId,
        report: &HealthReport,
        standard: Standard,
    ) -> Option<Finding> {
        // Until its next heartbeat is overdue, it may just as well be silent.
        let timeout = PEER_TIMEOUT.max(report.interval + LATENESS_MAX);
        let tally = standard.tally(&self.testimony[&broker].of_followers, timeout);
        tally.convicts(2).then(|| {
            let evidence = format!("{tally} could not fetch from it for {}", seconds(tally.wait));
            Finding::new(Cause::Followers, evidence)
        })
    }

    fn closed_listener(&self, broker: NodeId, standard: Standard) -> Option<Finding> {
        self.testimony[&broker].by_listener.iter().find_map(|(name, waits)| {
            let tally = Some(standard.tally(waits, STALL_TIMEOUT)).filter(|it| it.convicts(2))?;
            let wait = seconds(tally.wait);
            let evidence = format!("{tally} could not connect to its listener {name} for {wait}");
            Some(Finding::new(Cause::Listener, evidence))
        })
    }
}

fn own_trouble(broker: &Broker, report: &HealthReport, standard: Standard) -> Option<Finding> {
    // A broker that is stopping is about to lose its partitions anyway.
    let timeout = if report.is_stopping { SUSPICIOUS_WAIT } else { STALL_TIMEOUT };
    let stalled = report.directories.iter().filter(|it| standard.is_met(it.stall, timeout));
    if standard.is_met(report.metadata_stall, timeout) {
        let wait = seconds(report.metadata_stall);
        Some(Finding::new(Cause::Metadata, format!("its metadata log waited {wait} for the disk")))
    } else if standard.is_met(report.shard_stall, timeout) {
        let wait = seconds(report.shard_stall);
        let evidence = format!("a shard was blocked for {wait}; check its disks");
        Some(Finding::new(Cause::Shard, evidence))
    } else {
        let (wait, path) = stalled.clone().next().map(|it| (seconds(it.stall), &it.path))?;
        let finding = Finding::new(Cause::Disk, format!("writes waited {wait} for {path}"));
        Some(finding.within(broker, stalled.map(|it| it.id).collect()))
    }
}

fn seconds(wait: Duration) -> String {
    format!("{:.1} s", wait.as_secs_f32())
}
