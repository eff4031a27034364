//! Which brokers are demoted, and when they return.

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::{Broker, Cause, DEMOTIONS_MAX, Demotion, Image, Remedy, Retest};

use super::finding::{Finding, severity};
use super::rules::Restraint;
use crate::safe_stop::PermittedStops;

/// The period doubles with each relapse. It has a low limit, because the ISRs are short meanwhile.
const HEALTHY_PERIOD_MIN: Duration = Duration::from_secs(10);
const HEALTHY_PERIOD_MAX: Duration = Duration::from_secs(80);
/// A finding within this time of a broker's return is a relapse.
const RELAPSE_TIME: Duration = Duration::from_secs(600);

/// A third of the brokers, which is one zone of three.
pub(super) fn demotions_max(image: &Image) -> usize {
    image.brokers().len().div_ceil(3).min(DEMOTIONS_MAX)
}

#[derive(Debug)]
struct Verdict {
    demotion: Demotion,
    since: Instant,
    unhealthy_at: Instant,
    /// Why its last finding was not acted on.
    restraint: Option<Restraint>,
}

#[derive(Debug)]
pub(super) struct Verdicts {
    current: SortedMap<NodeId, Verdict>,
    /// The last demotion of each broker, and when it ended.
    ended: SortedMap<NodeId, (Demotion, Instant)>,
}

impl Verdict {
    fn new(now: Instant, demotion: Demotion) -> Self {
        Self { demotion, since: now, unhealthy_at: now, restraint: None }
    }
}

impl Verdicts {
    pub(super) fn new(now: Instant, image: &Image) -> Self {
        let adopt = |it: &Demotion| {
            let healthy_period = it.healthy_period.min(HEALTHY_PERIOD_MAX);
            let remedy = if it.is_enforced() { it.cause.remedy() } else { it.remedy };
            (it.broker, Verdict::new(now, Demotion { healthy_period, remedy, ..it.clone() }))
        };
        Self { current: image.stored_demotions().map(adopt).collect(), ended: SortedMap::new() }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Demotion> {
        self.current.values().map(|it| &it.demotion)
    }

    pub(super) fn demoted_for(&self, now: Instant, broker: NodeId) -> Duration {
        self.current.get(&broker).map_or(Duration::ZERO, |it| now.since(it.since))
    }

    pub(super) fn is_enforced(&self, broker: NodeId) -> bool {
        self.current.get(&broker).is_some_and(|it| it.demotion.is_enforced())
    }

    /// Whether an operator has accepted a fault of this broker that is at least as severe.
    pub(super) fn is_lifted(&self, broker: NodeId, cause: Cause) -> bool {
        self.current.get(&broker).is_some_and(|Verdict { demotion, .. }| {
            demotion.remedy == Remedy::Lifted && severity(cause) <= severity(demotion.cause)
        })
    }

    /// How long the broker's acknowledgements took before it was found slow, if it recently was.
    pub(super) fn usual_time(&self, broker: NodeId) -> Option<Duration> {
        let current = self.current.get(&broker).map(|it| &it.demotion);
        match current.or_else(|| self.ended.get(&broker).map(|(it, _)| it))?.retest {
            Some(Retest::UsualTime(time)) => Some(time),
            _ => None,
        }
    }

    /// The verdict stays as a report for as long as its cause does. Returns whether there is one.
    pub(super) fn lift(&mut self, broker: NodeId) -> bool {
        self.ended.remove(&broker);
        let Some(Verdict { demotion, .. }) = self.current.get_mut(&broker) else { return false };
        (demotion.remedy, demotion.retest) = (Remedy::Lifted, None);
        true
    }

    pub(super) fn clear(&mut self) {
        self.current.clear();
    }

    /// Turns every demotion into a report.
    pub(super) fn stop_enforcing(&mut self) {
        for it in self.current.values_mut().filter(|it| it.demotion.is_enforced()) {
            it.demotion.remedy = Remedy::Report;
        }
    }

    /// Ends the verdicts of brokers that have been healthy for long enough. `is_sick` says whether
    /// a verdict's fault still shows. With `needs_replicas`, a broker that had stopped replicating
    /// returns without that wait, because the ISRs need a replacement for another.
    pub(super) fn release(
        &mut self,
        now: Instant,
        image: &Image,
        needs_replicas: bool,
        is_sick: impl Fn(&Demotion) -> bool,
    ) {
        self.ended.retain(|_, (_, at)| now.since(*at) < RELAPSE_TIME);
        self.current.retain(|id, Verdict { demotion, unhealthy_at, .. }| {
            let Some(broker) = image.broker(*id) else { return false };
            // A new process has shown that it can replicate when it rejoins an ISR, and no more.
            let outlasts_process = demotion.is_enforced() && demotion.cause.replicates();
            if broker.epoch != demotion.epoch && !outlasts_process {
                return false;
            }
            demotion.epoch = broker.epoch;
            let is_sick = broker.fenced || is_sick(demotion);
            if is_sick {
                *unhealthy_at = now;
            }
            // Fencing takes over. Only a broker that keeps failing has to wait when it returns.
            let is_superseded =
                broker.fenced && !outlasts_process && demotion.healthy_period <= HEALTHY_PERIOD_MIN;
            let is_recalled = needs_replicas && !is_sick && !demotion.cause.replicates();
            let has_recovered = now.since(*unhealthy_at) >= demotion.healthy_period;
            let ends = is_superseded || is_recalled || has_recovered;
            if ends && demotion.is_enforced() {
                self.ended.insert(*id, (demotion.clone(), now));
            }
            !ends
        });
    }

    /// Names the broker, and demotes it unless there is a restraint. Returns the restraint if it
    /// is new, and keeps a broker from being demoted.
    pub(super) fn add(
        &mut self,
        now: Instant,
        broker: &Broker,
        finding: Finding,
        restraint: Option<Restraint>,
    ) -> Option<Restraint> {
        let previous = self.ended.get(&broker.id).filter(|(it, _)| it.epoch == broker.epoch);
        let period = previous.map_or(HEALTHY_PERIOD_MIN, |(it, _)| 2 * it.healthy_period);
        let new = Demotion {
            broker: broker.id,
            epoch: broker.epoch,
            remedy: if restraint.is_none() { finding.cause.remedy() } else { Remedy::Report },
            cause: finding.cause,
            directories: finding.directories.clone(),
            healthy_period: period.min(HEALTHY_PERIOD_MAX),
            evidence: finding.evidence.clone(),
            retest: finding.retest.clone(),
        };
        let verdict =
            self.current.entry(broker.id).or_insert_with(|| Verdict::new(now, new.clone()));
        // A demotion rests only on findings that the controller may act on.
        match (verdict.demotion.is_enforced(), restraint) {
            (true, Some(_)) => return None,
            (true, None) => {
                widen(&mut verdict.demotion, broker, finding);
                verdict.demotion.remedy = verdict.demotion.cause.remedy();
            }
            (false, Some(_)) if verdict.demotion.remedy == Remedy::Lifted => {}
            (false, Some(_)) => widen(&mut verdict.demotion, broker, finding),
            (false, None) => (verdict.demotion, verdict.unhealthy_at) = (new, now),
        }
        let Demotion { cause, remedy, .. } = verdict.demotion;
        assert!(
            cause != Cause::Listener || remedy != Remedy::Demote,
            "doubt about a client listener only moves leaders"
        );
        let known = std::mem::replace(&mut verdict.restraint, restraint);
        restraint.filter(|_| restraint != known)
    }

    /// Whether the limit allows a demotion for this cause. Brokers that are down, are stopping or
    /// may stop count against it. One that still replicates does not count against one that does
    /// not, because it can take its place.
    pub(super) fn has_room_for(&self, image: &Image, candidate: NodeId, cause: Cause) -> bool {
        let stops = PermittedStops::of(image);
        let counts =
            |it: &Demotion| it.is_enforced() && (cause.replicates() || !it.cause.replicates());
        let is_away = |it: &Broker| {
            let is_demoted = self.current.get(&it.id).is_some_and(|it| counts(&it.demotion));
            is_demoted || !it.is_active() || stops.has(it.id)
        };
        let others = image.brokers().values().filter(|it| it.id != candidate);
        self.is_enforced(candidate)
            || others.filter(|it| is_away(it)).count() < demotions_max(image)
    }
}

/// A demotion keeps its first evidence, unless the fault has spread or worsened.
fn widen(demotion: &mut Demotion, broker: &Broker, finding: Finding) {
    let mut directories = finding.directories.clone();
    directories.retain(|it| !demotion.directories.contains(it));
    let has_spread = !demotion.directories.is_empty()
        && (finding.directories.is_empty() || !directories.is_empty())
        && finding.cause != Cause::Listener;
    if has_spread || severity(finding.cause) > severity(demotion.cause) {
        directories.extend(&demotion.directories);
        if finding.directories.is_empty() || demotion.directories.is_empty() {
            directories.clear();
        }
        let Finding { cause, directories, evidence, retest, .. } =
            finding.within(broker, directories);
        (demotion.cause, demotion.directories) = (cause, directories);
        // A slow link stays slow if it also falls silent at times.
        let retest = retest.or_else(|| demotion.retest.clone().filter(|_| demotion.was_slow()));
        (demotion.evidence, demotion.retest) = (evidence, retest);
    }
}
