//! Finds unhealthy brokers, and routes around them and around those in maintenance (decision 0088).
//!
//! | File | Job |
//! |---|---|
//! | `evidence.rs` | the latest report of each broker |
//! | `diagnosis.rs` | which brokers are silent, stuck or unreachable |
//! | `slowness.rs` | which brokers have become slower than their peers |
//! | `rules.rs` | which findings are only reported, and which signs prolong a demotion |
//! | `verdicts.rs` | which brokers are demoted, and until when |
//! | `enforcement.rs` | the changes of leaders and ISRs |

mod diagnosis;
mod enforcement;
mod evidence;
mod finding;
mod rules;
mod slowness;
#[cfg(test)]
mod tests;
mod verdicts;

use std::cmp::Reverse;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, SortedMap, SortedSet, millis};
use metadata::{
    Cause, Configs, DEMOTIONS_RESOURCE, Demotion, Image, OFFSETS_TOPIC, ResourceType,
    VersionedRecord, WeakAcks,
};
use protocol::health::{DecidedOffset, DemotionMode, HealthReport, STALL_TIMEOUT};
use protocol::replica_logs::PartitionId;
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use self::diagnosis::{Diagnoser, Threshold};
use self::evidence::{Evidence, LATENESS_MAX};
use self::finding::{Doubt, Finding, Findings, severity};
use self::rules::Circumstances;
use self::slowness::Slowness;
use self::verdicts::{Verdicts, demotions_max};
use crate::{Params, Proposal, stored_lists};

const JUDGEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// How often all partitions are visited while a broker is demoted.
const ENFORCEMENT_INTERVAL: Duration = Duration::from_millis(500);
/// After a broker is unfenced, reports can describe the fault that has ended for this long.
const UNFENCING_GRACE: Duration = Duration::from_millis(1_500);
/// Probes back off, so they notice the end of a general block at times that differ by this much.
const PROBE_RECOVERY_TIME: Duration = STALL_TIMEOUT.saturating_mul(3);

/// For how long a silent or slow broker keeps its group coordinators. Every move makes kafka-go's
/// consumers read records again, which only a lasting fault justifies.
const COORDINATOR_PATIENCE: Duration = Duration::from_secs(60);

/// The dynamic configs of the cluster and of this node.
type Overrides = [Option<Arc<Configs>>; 2];

/// What one judgement has found.
#[derive(Debug)]
struct Diagnosis {
    /// What is proven about each broker, with the preferred description first.
    findings: SortedMap<NodeId, Vec<Finding>>,
    /// The brokers that others have begun to wait for.
    suspects: Findings,
    /// The brokers whose acknowledgements have been late in the last seconds.
    lagging: Findings,
    /// Whether more brokers are lagging or slow than may be demoted.
    are_many_late: bool,
}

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
    /// The brokers that have exited since the last judgement.
    exited: Findings,
    /// The brokers that have exited since their last heartbeat.
    gone: SortedSet<NodeId>,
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
            gone: SortedSet::new(),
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
            self.slowness.record(now, image, (broker, report), |id| self.verdicts.usual_time(id));
            if !report.drained.is_empty() {
                self.enforce_at = now;
            }
        }
        self.gone.remove(&broker);
        let is_understood = report.is_some();
        self.evidence.record(now, (broker, request.broker_epoch), report);
        let mode = self.mode(image);
        if is_understood && mode != DemotionMode::Off {
            mode.write(&mut response.unknown_tags);
            DecidedOffset(image.provenance().last_offset).write(&mut response.unknown_tags);
        }
    }

    /// Fast fencing leaves an exited broker in the ISRs that cannot spare it. If a demotion has
    /// shortened those, this lets the demoted replicas take its place at once.
    pub fn on_exited(&mut self, broker: NodeId) {
        self.gone.insert(broker);
        if self.verdicts.iter().any(|it| it.is_enforced() && it.broker != broker) {
            let finding = Finding::new(Cause::Silent, "its process has exited".to_owned());
            self.exited.insert(broker, finding);
        }
    }

    /// Ends a broker's demotion at an operator's request. Until the fault has ended or worsened,
    /// it is only reported. The response is whether the broker was found unhealthy.
    pub fn lift(&mut self, image: &Image, broker: NodeId) -> Proposal<bool> {
        let is_lifted = self.verdicts.lift(broker);
        if is_lifted {
            self.slowness.forget(broker);
            tracing::info!(%broker, "an operator has lifted a demotion");
        }
        Proposal::new(self.changes(image), is_lifted)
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
        let may_move = |leader, partition| self.may_move(now, image, leader, partition);
        let min_isr = self.evidence.static_min_isr();
        let proposal =
            enforcement::partition_changes(params, image, min_isr, &may_remove, &may_move);
        self.enforce_at = if proposal.response { now } else { now + ENFORCEMENT_INTERVAL };
        proposal.records
    }

    /// The records that bring the stored verdicts up to date.
    pub fn changes(&self, image: &Image) -> Vec<VersionedRecord> {
        let list = Demotion::encode_all(self.epoch, self.verdicts.iter());
        stored_lists::changes(image, DEMOTIONS_RESOURCE, &list)
    }

    /// Whether a demotion can take a partition from its leader without a harm that Kafka would
    /// avoid (decision 0106).
    fn may_move(&self, now: Instant, image: &Image, leader: NodeId, id: PartitionId) -> bool {
        let is_drained =
            || self.evidence.fresh(now, leader).is_some_and(|it| it.drained.contains(&id));
        let keeps_coordinator = || {
            image.topic_id(OFFSETS_TOPIC) == Some(id.0)
                && image
                    .demotion(leader)
                    .is_some_and(|it| matches!(it.cause, Cause::Silent | Cause::Slow))
                && self.verdicts.demoted_for(now, leader) < COORDINATOR_PATIENCE
        };
        match image.weak_acks(id.0, leader) {
            _ if self.gone.contains(&leader) => true,
            None => !keeps_coordinator(),
            Some(WeakAcks::One) => is_drained(),
            Some(WeakAcks::Zero) => false,
        }
    }

    /// A comparison needs several brokers, and all of them must honour its result.
    fn mode(&self, image: &Image) -> DemotionMode {
        let is_possible = image.brokers().len() > 1 && self.evidence.is_complete();
        if is_possible { self.setting.0 } else { DemotionMode::Off }
    }

    fn judge(&mut self, now: Instant, params: &Params, image: &Image) {
        self.judged_at = now;
        self.evidence.refresh(now, image);
        let (mode, exited) = (self.mode(image), std::mem::take(&mut self.exited));
        match mode {
            DemotionMode::Off => {
                self.slowness = Slowness::default();
                return self.verdicts.clear();
            }
            DemotionMode::Report => self.verdicts.stop_enforcing(),
            DemotionMode::Act => {}
        }
        let mut diagnosis = self.diagnose(now, params, image);
        for (id, finding) in &exited {
            if image.broker(*id).is_some_and(|it| it.is_active()) {
                diagnosis.findings.insert(*id, vec![finding.clone()]);
            }
        }
        self.release(now, image, mode, &diagnosis);
        for (id, findings) in diagnosis.findings {
            let circumstances = |cause| Circumstances {
                only_reports: mode == DemotionMode::Report,
                is_lifted: self.verdicts.is_lifted(id, cause),
                is_silence_allowed: self.is_silence_allowed(now, id) && !exited.contains_key(&id),
                are_probes_blocked: self.closed_at.is_some_and(|at| now < at + PROBE_RECOVERY_TIME),
                are_many_late: diagnosis.are_many_late,
                is_at_limit: !self.verdicts.has_room_for(image, id, cause),
            };
            let judged =
                findings.into_iter().map(|it| (circumstances(it.cause).restraint(&it), it));
            // The worst finding that allows an action, or else the worst of all.
            let (restraint, finding) = judged
                .min_by_key(|(restraint, it)| (restraint.is_some(), Reverse(severity(it.cause))))
                .expect("a listed broker has a finding");
            let broker = image.broker(id).expect("findings are about registered brokers");
            if let Some(restraint) = self.verdicts.add(now, broker, finding, restraint) {
                let reason = restraint.reason();
                tracing::info!(broker = %id, reason, "an unhealthy broker is not demoted");
            }
        }
    }

    fn diagnose(&mut self, now: Instant, params: &Params, image: &Image) -> Diagnosis {
        let limit = demotions_max(image);
        let diagnoser = Diagnoser::new(now, params.node, image, &self.evidence);
        let suspects = diagnoser.diagnose(Threshold::Suspicion);
        if diagnoser.count_unreachable() > limit {
            self.closed_at = Some(now);
        }
        // Replication does not wait for a client listener, nor for a leader that has handed over.
        let delays_others = |id: NodeId, cause: Cause| {
            cause != Cause::Listener
                && !(cause == Cause::Followers && self.verdicts.is_enforced(id))
        };
        let is_outage =
            suspects.iter().filter(|(id, it)| delays_others(**id, it.cause)).count() > limit;
        if is_outage {
            self.outage_at = Some(now);
        }
        let calm = [self.outage_at.map(|at| now.since(at)), self.evidence.since_pause(now)];
        let since_outage = calm.into_iter().flatten().min().unwrap_or(Duration::MAX);
        let proven = diagnoser.diagnose(Threshold::Proof { since_outage });
        let mut reported = diagnoser.diagnose(Threshold::Report);
        for finding in reported.values_mut() {
            finding.doubt.get_or_insert(Doubt::Outage);
        }
        let is_explained =
            |id| is_outage || self.evidence.is_excused(now, id, self.silence_allowed);
        self.slowness.retain(image, is_explained);
        let (lagging, slow) = self.slowness.diagnose(now, image);
        let late = slow.len() + lagging.keys().filter(|id| !slow.contains_key(id)).count();

        let fenced = image.brokers().values().filter(|it| it.fenced);
        self.fenced_at.extend(fenced.map(|it| (it.id, now)));
        self.fenced_at.retain(|_, at| now.since(*at) < UNFENCING_GRACE);
        let mut findings = SortedMap::<NodeId, Vec<Finding>>::new();
        for (id, finding) in [proven, slow, reported].into_iter().flatten() {
            if !self.fenced_at.contains_key(&id) {
                findings.entry(id).or_default().push(finding);
            }
        }
        Diagnosis { findings, suspects, lagging, are_many_late: late > limit }
    }

    fn release(&mut self, now: Instant, image: &Image, mode: DemotionMode, diagnosis: &Diagnosis) {
        let Diagnosis { findings, suspects, lagging, .. } = diagnosis;
        let has_stopped = |it: &Finding| !it.cause.replicates() && it.doubt != Some(Doubt::NoHarm);
        let is_new_loss = |(id, all): (&NodeId, &Vec<Finding>)| {
            !self.verdicts.is_enforced(*id) && all.iter().any(has_stopped)
        };
        let needs_replicas = mode == DemotionMode::Act && findings.iter().any(is_new_loss);
        self.verdicts.release(now, image, needs_replicas, |verdict| {
            let id = &verdict.broker;
            let mut signs = findings
                .get(id)
                .into_iter()
                .flatten()
                .chain(suspects.get(id))
                .chain(lagging.get(id));
            self.evidence.overdue(now, *id) >= LATENESS_MAX
                || signs.any(|sign| rules::prolongs(sign, verdict))
        });
    }

    fn is_silence_allowed(&self, now: Instant, broker: NodeId) -> bool {
        self.evidence.is_excused(now, broker, self.silence_allowed)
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
