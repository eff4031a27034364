//! Which brokers are demoted, and when they return.

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::{Broker, Cause, DEMOTIONS_MAX, Demotion, Image};
use protocol::health::DemotionMode;

use super::finding::{Finding, Findings};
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
}

#[derive(Debug)]
pub(super) struct Verdicts {
    current: SortedMap<NodeId, Verdict>,
    /// The last demotion of each broker, and when it ended.
    ended: SortedMap<NodeId, (Demotion, Instant)>,
}

impl Verdicts {
    pub(super) fn new(now: Instant, image: &Image) -> Self {
        let adopt = |it: &Demotion| {
            let healthy_period = it.healthy_period.min(HEALTHY_PERIOD_MAX);
            let demotion = Demotion { healthy_period, ..it.clone() };
            (it.broker, Verdict { demotion, since: now, unhealthy_at: now })
        };
        Self { current: image.stored_demotions().map(adopt).collect(), ended: SortedMap::new() }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Demotion> {
        self.current.values().map(|it| &it.demotion)
    }

    pub(super) fn demoted_for(&self, now: Instant, broker: NodeId) -> Duration {
        self.current.get(&broker).map_or(Duration::ZERO, |it| now.since(it.since))
    }

    /// Ends the healthy periods early if another broker has stopped replicating, because the ISRs
    /// need a replacement for it.
    pub(super) fn recall(
        &mut self,
        now: Instant,
        findings: &Findings,
        is_responsive: impl Fn(NodeId) -> bool,
    ) {
        let is_known = |id| self.current.get(id).is_some_and(|it| it.demotion.is_enforced);
        if findings.iter().all(|(id, it)| it.cause.replicates() || is_known(id)) {
            return;
        }
        let recovered = self.current.remove_if(|id, it| {
            !it.demotion.cause.replicates() && is_responsive(*id) && !findings.contains_key(id)
        });
        self.ended.extend(recovered.map(|(id, it)| (id, (it.demotion, now))));
    }

    pub(super) fn clear(&mut self) {
        self.current.clear();
    }

    pub(super) fn update(
        &mut self,
        now: Instant,
        image: &Image,
        mode: DemotionMode,
        findings: Findings,
        is_healthy: impl Fn(NodeId) -> bool,
    ) {
        self.release(now, image, |id| is_healthy(id) && !findings.contains_key(&id));
        for (id, finding) in findings {
            let broker = image.broker(id).expect("findings are about registered brokers");
            self.add(now, broker, finding);
            if mode == DemotionMode::Act && self.has_room_for(image, id) {
                self.current.get_mut(&id).expect("it was added").demotion.is_enforced = true;
            }
        }
        for verdict in self.current.values_mut() {
            verdict.demotion.is_enforced &= mode == DemotionMode::Act;
        }
    }

    fn release(&mut self, now: Instant, image: &Image, is_healthy: impl Fn(NodeId) -> bool) {
        self.ended.retain(|_, (_, at)| now.since(*at) < RELAPSE_TIME);
        self.current.retain(|id, Verdict { demotion, unhealthy_at, .. }| {
            let Some(broker) = image.broker(*id).filter(|it| it.epoch == demotion.epoch) else {
                return false;
            };
            if !is_healthy(*id) {
                *unhealthy_at = now;
            }
            // Fencing takes over. Only a broker that keeps failing has to wait when it returns.
            let is_superseded = broker.fenced && demotion.healthy_period <= HEALTHY_PERIOD_MIN;
            let stays = !is_superseded && now.since(*unhealthy_at) < demotion.healthy_period;
            if !stays {
                self.ended.insert(*id, (demotion.clone(), now));
            }
            stays
        });
    }

    fn add(&mut self, now: Instant, broker: &Broker, finding: Finding) {
        if let Some(Verdict { demotion, .. }) = self.current.get_mut(&broker.id) {
            return widen(demotion, broker, finding);
        }
        let previous = self.ended.get(&broker.id).filter(|it| it.0.epoch == broker.epoch);
        let period = previous.map_or(HEALTHY_PERIOD_MIN, |it| 2 * it.0.healthy_period);
        let demotion = Demotion {
            broker: broker.id,
            epoch: broker.epoch,
            is_enforced: false,
            cause: finding.cause,
            directories: finding.directories,
            healthy_period: period.min(HEALTHY_PERIOD_MAX),
            evidence: finding.evidence,
        };
        self.current.insert(broker.id, Verdict { demotion, since: now, unhealthy_at: now });
    }

    /// Brokers that are stopping or may stop count against the limit. One that still replicates
    /// does not count against one that does not, because it can take its place.
    fn has_room_for(&self, image: &Image, candidate: NodeId) -> bool {
        let stops = PermittedStops::of(image);
        let replicates = self.current[&candidate].demotion.cause.replicates();
        let counts = |it: &Demotion| it.is_enforced && (replicates || !it.cause.replicates());
        let is_away = |it: &Broker| {
            let is_demoted = self.current.get(&it.id).is_some_and(|it| counts(&it.demotion));
            stops.has(it.id) || (!it.fenced && (is_demoted || it.in_controlled_shutdown))
        };
        let others = image.brokers().values().filter(|it| it.id != candidate);
        others.filter(|it| is_away(it)).count() < demotions_max(image)
    }
}

/// A demotion keeps its first evidence, unless the fault has spread or worsened.
fn widen(demotion: &mut Demotion, broker: &Broker, finding: Finding) {
    let mut directories = finding.directories.clone();
    directories.retain(|it| !demotion.directories.contains(it));
    let has_spread = !demotion.directories.is_empty()
        && (finding.directories.is_empty() || !directories.is_empty());
    let severity = |cause: Cause| (!cause.replicates(), cause == Cause::Silent);
    if has_spread || severity(finding.cause) > severity(demotion.cause) {
        directories.extend(&demotion.directories);
        if finding.directories.is_empty() || demotion.directories.is_empty() {
            directories.clear();
        }
        let Finding { cause, directories, evidence } = finding.within(broker, directories);
        (demotion.cause, demotion.directories, demotion.evidence) = (cause, directories, evidence);
    }
}
