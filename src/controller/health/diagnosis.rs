//! Finds the brokers that are silent, stuck or unreachable, from the latest reports alone.
//!
//! | Cause | Evidence |
//! |---|---|
//! | Disk, shard, metadata | its own report |
//! | Silent | Its heartbeats are overdue, and the brokers that wait for it agree. |
//! | Leaders | It gets no response from leaders that other brokers reach. |
//! | Followers | Two or more of its followers get no response. |
//! | Listener | Two or more brokers can no longer connect, and it sees no client either. |

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::{Broker, Cause, Image, Retest};
use protocol::health::{HealthReport, PEER_TIMEOUT, STALL_TIMEOUT};

use super::evidence::{Evidence, LATENESS_MAX};
use super::finding::{Doubt, Finding, Findings, Tally};

/// An observer that has waited for less counts as a success, and a longer wait is suspicious.
const SUSPICIOUS_WAIT: Duration = Duration::from_secs(1);
/// A request that is handled this soon after probes began to fail may have arrived before that.
const ARRIVAL_SLACK: Duration = Duration::from_secs(2);

/// How strong the evidence must be.
#[derive(Clone, Copy, Debug)]
pub(super) enum Threshold {
    /// Enough to see that many brokers are affected, or that one has not recovered.
    Suspicion,
    /// Enough to name it.
    Report,
    /// Enough to demote. No wait counts for more than `since_outage`.
    Proof { since_outage: Duration },
}

/// Each observer, and for how long it has waited.
type Waits = Vec<(NodeId, Duration)>;

/// The other brokers' observations of one broker.
#[derive(Debug, Default)]
struct Observations<'a> {
    of_followers: Waits,
    of_leaders: Waits,
    by_listener: SortedMap<&'a str, Waits>,
}

#[derive(Debug)]
pub(super) struct Diagnoser<'a> {
    now: Instant,
    controller: NodeId,
    image: &'a Image,
    evidence: &'a Evidence,
    /// For each unfenced broker.
    observations: SortedMap<NodeId, Observations<'a>>,
}

impl Threshold {
    fn is_met(self, wait: Duration, timeout: Duration) -> bool {
        match self {
            Self::Suspicion => wait >= SUSPICIOUS_WAIT,
            Self::Report => wait >= timeout,
            Self::Proof { since_outage } => wait.min(since_outage) >= timeout,
        }
    }

    fn tally(self, waits: &[(NodeId, Duration)], timeout: Duration) -> Tally {
        let mut tally = Tally::default();
        for &(observer, wait) in waits {
            tally.successes += usize::from(wait < SUSPICIOUS_WAIT);
            if self.is_met(wait, timeout) {
                tally.add_complaint(observer, wait);
            }
        }
        tally
    }
}

impl<'a> Diagnoser<'a> {
    pub(super) fn new(
        now: Instant,
        controller: NodeId,
        image: &'a Image,
        evidence: &'a Evidence,
    ) -> Self {
        let brokers = || image.alive_brokers().map(|it| it.id);
        let mut observations =
            SortedMap::from_iter(brokers().map(|id| (id, Observations::default())));
        for (observer, report) in brokers().filter_map(|id| Some((id, evidence.fresh(now, id)?))) {
            for (leader, wait) in &report.leaders {
                let Some(it) = observations.get_mut(leader) else { continue };
                it.of_followers.push((observer, *wait));
            }
            for ack in &report.followers {
                let Some(it) = observations.get_mut(&ack.node) else { continue };
                it.of_leaders
                    .push((observer, if ack.is_pending { ack.time } else { Duration::ZERO }));
            }
            for probe in &report.listeners {
                let Some(it) = observations.get_mut(&probe.node) else { continue };
                it.by_listener.entry(&probe.name).or_default().push((observer, probe.failure));
            }
        }
        Self { now, controller, image, evidence, observations }
    }

    pub(super) fn diagnose(&self, threshold: Threshold) -> Findings {
        // An outage of all disks also ends a controller's epoch, so its successor has not seen it.
        let for_disks = match threshold {
            Threshold::Proof { since_outage } => {
                Threshold::Proof { since_outage: since_outage.min(self.evidence.tenure(self.now)) }
            }
            Threshold::Suspicion | Threshold::Report => threshold,
        };
        let examine = |broker: &Broker| match self.evidence.fresh(self.now, broker.id) {
            None => self.silence(broker.id, threshold),
            // A stalled shard explains what the others see, and may be waiting for a healthy disk.
            Some(report) if report.shard_stall >= SUSPICIOUS_WAIT => {
                own_trouble(broker, report, for_disks)
            }
            Some(report) => own_trouble(broker, report, for_disks)
                .or_else(|| self.lost_leaders(broker.id, report, threshold))
                .or_else(|| self.lost_followers(broker.id, report, threshold))
                .or_else(|| self.closed_listener(broker.id, report, threshold))
                .or_else(|| stalled_reads(broker, report, threshold)),
        };
        let active = self.image.alive_brokers().filter(|it| it.is_active());
        active.filter_map(|it| Some((it.id, examine(it)?))).collect()
    }

    /// The brokers that probes fail to reach, whether or not their clients do.
    pub(super) fn count_unreachable(&self) -> usize {
        let fails =
            |waits: &Waits| Threshold::Suspicion.tally(waits, STALL_TIMEOUT).is_conclusive(2);
        self.observations.values().filter(|it| it.by_listener.values().any(fails)).count()
    }

    /// A finding needs two observers, but one is enough to see that a fault has not ended.
    fn observers_min(&self, broker: NodeId, cause: Cause, threshold: Threshold) -> usize {
        let is_known = self.image.demotion(broker).is_some_and(|it| it.cause == cause);
        if is_known && matches!(threshold, Threshold::Suspicion) { 1 } else { 2 }
    }

    fn silence(&self, broker: NodeId, threshold: Threshold) -> Option<Finding> {
        let Observations { of_followers, of_leaders, .. } = &self.observations[&broker];
        let waits = [&of_followers[..], of_leaders].concat();
        let tally = threshold.tally(&waits, PEER_TIMEOUT);
        let is_late = threshold.is_met(self.evidence.overdue(self.now, broker), PEER_TIMEOUT);
        // The controller is a second observer, except to its own broker while there may be another.
        let is_alone = tally.complaints == [self.controller]
            && waits.iter().any(|(observer, _)| *observer != self.controller);
        let is_silent = match threshold {
            Threshold::Suspicion => is_late && tally.successes == 0,
            Threshold::Report | Threshold::Proof { .. } => {
                tally.is_conclusive(if is_late && !is_alone { 1 } else { 2 })
            }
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
        threshold: Threshold,
    ) -> Option<Finding> {
        let is_reached_by_others = |leader| {
            let mut waits =
                self.observations.get(&leader).into_iter().flat_map(|it| &it.of_followers);
            // A short wait may only have begun, so the controller must hear from the leader too.
            self.evidence.fresh(self.now, leader).is_some()
                && waits.any(|(observer, wait)| *observer != broker && *wait < SUSPICIOUS_WAIT)
        };
        // A leader that was cut off can keep partitions, whose followers reconnect one by one.
        let was_cut_off = |leader| {
            let cause = self.image.demotion(leader).map(|it| it.cause);
            matches!(cause, Some(Cause::Silent | Cause::Followers))
        };
        let leaders = report.leaders.iter().copied().filter(|it| !was_cut_off(it.0));
        let waits = leaders.clone().filter(|it| is_reached_by_others(it.0));
        let tally = threshold.tally(&Vec::from_iter(waits), PEER_TIMEOUT);
        // Its only leader is a second observer if that waits too.
        let own = &self.observations[&broker];
        let is_confirmed =
            leaders.count() == 1 && threshold.tally(&own.of_leaders, PEER_TIMEOUT).is_conclusive(1);
        tally.is_conclusive(if is_confirmed { 1 } else { 2 }).then(|| {
            let evidence = format!("it could not fetch from {tally} for {}", seconds(tally.wait));
            Finding::new(Cause::Leaders, evidence)
        })
    }

    fn lost_followers(
        &self,
        broker: NodeId,
        report: &HealthReport,
        threshold: Threshold,
    ) -> Option<Finding> {
        // Until its next heartbeat is overdue, it may just as well be silent.
        let timeout = PEER_TIMEOUT.max(report.interval + LATENESS_MAX);
        let tally = threshold.tally(&self.observations[&broker].of_followers, timeout);
        tally.is_conclusive(self.observers_min(broker, Cause::Followers, threshold)).then(|| {
            let evidence = format!("{tally} could not fetch from it for {}", seconds(tally.wait));
            Finding::new(Cause::Followers, evidence)
        })
    }

    fn closed_listener(
        &self,
        broker: NodeId,
        report: &HealthReport,
        threshold: Threshold,
    ) -> Option<Finding> {
        let observers_min = self.observers_min(broker, Cause::Listener, threshold);
        self.observations[&broker].by_listener.iter().find_map(|(name, waits)| {
            let tally = threshold.tally(waits, STALL_TIMEOUT);
            let (_, idle) = report.idle_listeners.iter().find(|(it, _)| it == name)?;
            // If a client has got through since the probes began to fail, only they are blocked.
            let has_clients = *idle + ARRIVAL_SLACK < tally.wait;
            if !tally.is_conclusive(observers_min) || has_clients {
                return None;
            }
            let wait = seconds(tally.wait);
            let evidence = format!("{tally} could not connect to its listener {name} for {wait}");
            Some(Finding {
                retest: Some(Retest::Listener((*name).to_owned())),
                ..Finding::new(Cause::Listener, evidence)
            })
        })
    }
}

fn own_trouble(broker: &Broker, report: &HealthReport, threshold: Threshold) -> Option<Finding> {
    // A broker that is stopping is about to lose its partitions anyway.
    let timeout = if report.is_stopping { SUSPICIOUS_WAIT } else { STALL_TIMEOUT };
    let stalled = report.directories.iter().filter(|it| threshold.is_met(it.stall, timeout));
    if threshold.is_met(report.metadata_stall, timeout) {
        let wait = seconds(report.metadata_stall);
        Some(Finding::new(Cause::Metadata, format!("its metadata log waited {wait} for the disk")))
    } else if threshold.is_met(report.shard_stall, timeout) {
        let wait = seconds(report.shard_stall);
        let evidence = format!("a shard was blocked for {wait}; check its disks");
        Some(Finding::new(Cause::Shard, evidence))
    } else {
        let (wait, path) = stalled.clone().next().map(|it| (seconds(it.stall), &it.path))?;
        let finding = Finding::new(Cause::Disk, format!("writes waited {wait} for {path}"));
        Some(finding.within(broker, stalled.map(|it| it.id).collect()))
    }
}

/// Writes and most consumers need no reads from the disk, so this is only reported.
fn stalled_reads(broker: &Broker, report: &HealthReport, threshold: Threshold) -> Option<Finding> {
    if !matches!(threshold, Threshold::Report) {
        return None;
    }
    let stalled = report.directories.iter().filter(|it| it.read_stall >= STALL_TIMEOUT);
    let (wait, path) = stalled.clone().next().map(|it| (seconds(it.read_stall), &it.path))?;
    let finding = Finding::new(Cause::Disk, format!("reads waited {wait} for {path}"));
    let finding = Finding { doubt: Some(Doubt::NoHarm), ..finding };
    Some(finding.within(broker, stalled.map(|it| it.id).collect()))
}

fn seconds(wait: Duration) -> String {
    format!("{:.1} s", wait.as_secs_f32())
}
