//! Finds unhealthy brokers, and routes around them and around those in maintenance (decision 0088).
//!
//! | File | Job |
//! |---|---|
//! | `evidence.rs` | the latest report of each broker |
//! | `diagnosis.rs` | which brokers are silent, stuck or unreachable |
//! | `slowness.rs` | which brokers have become slower than their peers |
//! | `verdicts.rs` | which brokers are demoted, and until when |
//! | `enforcement.rs` | the changes of leaders and ISRs |

mod diagnosis;
mod enforcement;
mod evidence;
mod finding;
mod slowness;
#[cfg(test)]
mod tests;
mod verdicts;

use std::sync::Arc;

use base::{Duration, Instant, NodeId, SortedMap, millis};
use metadata::{
    Cause, Configs, DEMOTIONS_RESOURCE, Demotion, Image, ResourceType, VersionedRecord,
};
use protocol::health::{DemotionMode, HealthReport, OBSERVER_PAUSE, STALL_TIMEOUT};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use self::diagnosis::{Diagnoser, Threshold};
use self::evidence::Evidence;
use self::finding::{Finding, Findings};
use self::slowness::Slowness;
use self::verdicts::{Verdicts, demotions_max};
use crate::{Params, stored_lists};

const JUDGEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// How often all partitions are visited while a broker is demoted.
const ENFORCEMENT_INTERVAL: Duration = Duration::from_millis(500);
/// After a broker is unfenced, reports can describe the fault that has ended for this long.
const UNFENCING_GRACE: Duration = Duration::from_millis(1_500);
/// An outage is logged if the previous one ended this long ago.
const OUTAGE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The dynamic configs of the cluster and of this node.
type Overrides = [Option<Arc<Configs>>; 2];

/// The active controller's view of the brokers' health.
#[derive(Debug)]
pub struct BrokerHealth {
    /// The quorum epoch of this controller.
    epoch: i32,
    /// `corelane.demotion.mode`, and the dynamic configs that it was read from.
    setting: (DemotionMode, Overrides),
    /// For how long the operator has allowed a broker to be silent.
    silence_allowed: Duration,
    evidence: Evidence,
    slowness: Slowness,
    verdicts: Verdicts,
    /// For the next judgement.
    exited: Findings,
    /// When too many brokers were last suspect at once. Only later waits count.
    outage_at: Option<Instant>,
    /// When too many listeners were last unreachable at once.
    closed_at: Option<Instant>,
    /// When each broker was last seen fenced, within [`UNFENCING_GRACE`].
    fenced_at: SortedMap<NodeId, Instant>,
    judged_at: Instant,
    enforce_at: Instant,
}

impl BrokerHealth {
    /// Takes over the verdicts of the previous controller. Append [`Self::changes`] next.
    pub fn new(now: Instant, params: &Params, image: &Image, epoch: i32) -> Self {
        let simple = &params.config.simple;
        let keeps_session = params.config.is_set("broker.session.timeout.ms")
            || !simple.corelane_fast_fencing_enable;
        Self {
            epoch,
            setting: read_setting(params, image),
            silence_allowed: millis(simple.broker_session_timeout_ms) * u32::from(keeps_session),
            evidence: Evidence::new(now),
            slowness: Slowness::default(),
            verdicts: Verdicts::new(now, image),
            exited: Findings::new(),
            outage_at: None,
            closed_at: None,
            fenced_at: SortedMap::new(),
            judged_at: now,
            enforce_at: now,
        }
    }

    /// Records a broker's report. The response indicates whether it should keep reporting.
    pub fn on_heartbeat(
        &mut self,
        now: Instant,
        image: &Image,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        if response.error_code.is_error() {
            return;
        }
        let (broker, report) =
            (NodeId(request.broker_id), HealthReport::read(&request.unknown_tags));
        if let Some(report) = &report {
            self.slowness.record(now, image, broker, report);
        }
        let is_understood = report.is_some();
        self.evidence.record(now, (broker, request.broker_epoch), report);
        if is_understood {
            self.mode(image).write(&mut response.unknown_tags);
        }
    }

    /// Fast fencing leaves an exited broker in the ISRs that cannot spare it. If a demotion has
    /// shortened those, this lets the demoted replicas take its place at once.
    pub fn on_exited(&mut self, broker: NodeId) {
        if self.verdicts.iter().any(|it| it.is_enforced && it.broker != broker) {
            let finding = Finding::new(Cause::Silent, "its process has exited".to_owned());
            self.exited.insert(broker, finding);
        }
    }

    /// When [`Self::poll`] is due.
    pub fn next_timer(&self, image: &Image) -> Option<Instant> {
        let is_needed = image.brokers().len() > 1 || image.stored_demotions().next().is_some();
        is_needed.then(|| self.enforce_at.min(self.judged_at + JUDGEMENT_INTERVAL))
    }

    /// The records that are due. Apply them before the next call.
    pub fn poll(&mut self, now: Instant, params: &Params, image: &Image) -> Vec<VersionedRecord> {
        if now >= self.judged_at + JUDGEMENT_INTERVAL {
            if self.setting.1 != overrides(params, image) {
                self.setting = read_setting(params, image);
            }
            self.judge(now, params, image);
            let records = self.changes(image);
            if !records.is_empty() {
                self.enforce_at = now;
                return records;
            }
        }
        if now < self.enforce_at {
            return Vec::new();
        }
        let may_remove = |leader, follower| {
            self.evidence.lag_time(leader) <= self.verdicts.demoted_for(now, follower)
        };
        let min_isr = self.evidence.static_min_isr();
        let proposal = enforcement::partition_changes(params, image, min_isr, &may_remove);
        self.enforce_at = if proposal.response { now } else { now + ENFORCEMENT_INTERVAL };
        proposal.records
    }

    /// The records that bring the stored verdicts up to date.
    pub fn changes(&self, image: &Image) -> Vec<VersionedRecord> {
        let list = Demotion::encode_all(self.epoch, self.verdicts.iter());
        stored_lists::changes(image, DEMOTIONS_RESOURCE, &list)
    }

    /// A comparison needs several brokers, and all of them must honour its result.
    fn mode(&self, image: &Image) -> DemotionMode {
        let is_possible = image.brokers().len() > 1 && self.evidence.is_complete();
        if is_possible { self.setting.0 } else { DemotionMode::Off }
    }

    fn judge(&mut self, now: Instant, params: &Params, image: &Image) {
        if now.since(std::mem::replace(&mut self.judged_at, now)) > OBSERVER_PAUSE {
            self.outage_at = Some(now);
        }
        self.evidence.retain_registered(image);
        let (mode, mut exited) = (self.mode(image), std::mem::take(&mut self.exited));
        if mode == DemotionMode::Off {
            self.slowness = Slowness::default();
            return self.verdicts.clear();
        }
        let diagnoser = Diagnoser::new(now, params.node, image, &self.evidence);
        let mut suspects = diagnoser.diagnose(Threshold::Suspicion);
        // A firewall between the brokers can block all probes without affecting clients.
        let closed = suspects.values().filter(|it| it.cause == Cause::Listener).count();
        if closed > demotions_max(image) {
            self.closed_at = Some(now);
            suspects.retain(|_, it| it.cause != Cause::Listener);
        }
        if suspects.values().filter(|it| it.cause != Cause::Listener).count() > demotions_max(image)
        {
            log_outage(now, self.outage_at.replace(now), &suspects);
        }
        let since_outage = self.outage_at.map_or(Duration::MAX, |at| now.since(at));
        let mut proven = diagnoser.diagnose(Threshold::Proof { since_outage });
        // Probes back off, so they notice the end of such a block at different times.
        if self.closed_at.is_some_and(|at| now.since(at) < 3 * STALL_TIMEOUT) {
            proven.retain(|_, it| it.cause != Cause::Listener);
        }
        let is_excused = |id: &NodeId| self.evidence.is_excused(now, *id, self.silence_allowed);
        self.slowness.retain(image, |id| !since_outage.is_zero() && !is_excused(&id));
        let (lagging, slow) = self.slowness.diagnose(now, image);
        let late = slow.len() + lagging.keys().filter(|id| !slow.contains_key(id)).count();
        if late <= demotions_max(image) {
            for (broker, finding) in slow {
                proven.entry(broker).or_insert_with(|| finding);
            }
        }
        let fenced = image.brokers().values().filter(|it| it.fenced);
        self.fenced_at.extend(fenced.map(|it| (it.id, now)));
        self.fenced_at.retain(|_, at| now.since(*at) < UNFENCING_GRACE);
        proven.retain(|id, _| !is_excused(id) && !self.fenced_at.contains_key(id));
        exited.retain(|id, _| image.broker(*id).is_some_and(|it| it.is_active()));
        proven.extend(exited);
        let is_responsive =
            |id| !suspects.contains_key(&id) && self.evidence.fresh(now, id).is_some();
        self.verdicts.recall(now, &proven, |id| mode == DemotionMode::Act && is_responsive(id));
        let is_healthy = |id| is_responsive(id) && !lagging.contains_key(&id);
        self.verdicts.update(now, image, mode, proven, is_healthy);
    }
}

fn log_outage(now: Instant, previous: Option<Instant>, suspects: &Findings) {
    if previous.is_none_or(|at| now.since(at) > OUTAGE_LOG_INTERVAL) {
        let brokers = Vec::from_iter(suspects.iter().map(|(id, it)| (id.0, it.cause.name())));
        tracing::info!(?brokers, "too many brokers are waiting at once to demote any");
    }
}

fn read_setting(params: &Params, image: &Image) -> (DemotionMode, Overrides) {
    let mode = match params.layers(image).current().simple.corelane_demotion_mode.as_deref() {
        Some("off") => DemotionMode::Off,
        Some("report") => DemotionMode::Report,
        _ => DemotionMode::Act,
    };
    (mode, overrides(params, image))
}

fn overrides(params: &Params, image: &Image) -> Overrides {
    ["", &params.node.to_string()].map(|name| image.configs_of(ResourceType::Broker, name).cloned())
}
