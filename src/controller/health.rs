//! Finds unhealthy brokers, and routes around them and around those in maintenance (decision 0088).
//!
//! | File | Job |
//! |---|---|
//! | `evidence.rs` | the latest report of each broker |
//! | `diagnosis.rs` | who is silent, stuck or unreachable |
//! | `slowness.rs` | who has become slower than its peers |
//! | `verdicts.rs` | who is demoted, and when it returns |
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

use base::{Duration, Instant, NodeId, millis};
use metadata::{Configs, DEMOTIONS_RESOURCE, Demotion, Image, ResourceType, VersionedRecord};
use protocol::health::{DemotionMode, HealthReport, OBSERVER_PAUSE};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use self::diagnosis::{Examination, Standard};
use self::evidence::Evidence;
use self::finding::Findings;
use self::slowness::Slowness;
use self::verdicts::{Verdicts, demotions_max};
use crate::{Params, stored_lists};

const JUDGEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// How often all partitions are visited while a broker is demoted.
const ENFORCEMENT_INTERVAL: Duration = Duration::from_secs(1);

/// The active controller's view of the brokers' health.
#[derive(Debug)]
pub struct BrokerHealth {
    /// The quorum epoch of this controller.
    epoch: i32,
    /// `corelane.demotion.mode`, and the dynamic configs that it was read from.
    setting: (DemotionMode, Option<Arc<Configs>>),
    /// For how long the operator has allowed a broker to be silent.
    silence_allowed: Duration,
    evidence: Evidence,
    slowness: Slowness,
    verdicts: Verdicts,
    /// When too many brokers were last in trouble at once. Only later waits count.
    outage_at: Option<Instant>,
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
            outage_at: None,
            judged_at: now,
            enforce_at: now,
        }
    }

    /// Takes a broker's report, and tells it whether more are wanted.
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

    /// When [`Self::poll`] is due.
    pub fn next_timer(&self, image: &Image) -> Option<Instant> {
        let is_needed = image.brokers().len() > 1 || image.stored_demotions().next().is_some();
        is_needed.then(|| self.enforce_at.min(self.judged_at + JUDGEMENT_INTERVAL))
    }

    /// The records that are due. Apply them before the next call.
    pub fn poll(&mut self, now: Instant, params: &Params, image: &Image) -> Vec<VersionedRecord> {
        if now >= self.judged_at + JUDGEMENT_INTERVAL {
            if self.setting.1.as_ref() != image.configs_of(ResourceType::Broker, "") {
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
        let mode = self.mode(image);
        if mode == DemotionMode::Off {
            self.slowness = Slowness::default();
            return self.verdicts.clear();
        }
        let examination = Examination::new(now, params.node, image, &self.evidence);
        let mut suspects = examination.diagnose(Standard::Suspicion);
        if suspects.len() > demotions_max(image) {
            self.outage_at = Some(now);
        }
        let calm = self.outage_at.map_or(Duration::MAX, |at| now.since(at));
        let mut proven = examination.diagnose(Standard::Proof { calm });
        let is_excused = |id: &NodeId| self.evidence.is_excused(now, *id, self.silence_allowed);
        self.slowness.retain(image, |id| !calm.is_zero() && !is_excused(&id));
        let (lagging, slow) = self.slowness.diagnose(now, image);
        let late = slow.len() + lagging.keys().filter(|id| !slow.contains_key(id)).count();
        if late <= demotions_max(image) {
            merge(&mut proven, slow);
        }
        merge(&mut suspects, lagging);
        proven.retain(|id, _| !is_excused(id));
        let is_healthy = |id| !suspects.contains_key(&id) && self.evidence.fresh(now, id).is_some();
        self.verdicts.update(now, image, mode, proven, is_healthy);
    }
}

/// A broker keeps its first finding.
fn merge(findings: &mut Findings, further: Findings) {
    for (broker, finding) in further {
        findings.entry(broker).or_insert_with(|| finding);
    }
}

fn read_setting(params: &Params, image: &Image) -> (DemotionMode, Option<Arc<Configs>>) {
    let mode = match params.layers(image).current().simple.corelane_demotion_mode.as_deref() {
        Some("off") => DemotionMode::Off,
        Some("report") => DemotionMode::Report,
        _ => DemotionMode::Act,
    };
    (mode, image.configs_of(ResourceType::Broker, "").cloned())
}
