//! Collects the broker's health reports, and detects when it is isolated (decision 0088).
//!
//! This shard writes to no log directory but that of the metadata log, and never waits for a data
//! shard's reply. A report is therefore sent even while either is stuck.

mod probes;
#[cfg(test)]
mod tests;
mod weak_writes;

use std::sync::Arc;

use base::{Duration, Instant, NodeId, ShardId, SortedMap, Token, millis};
use io_api::{Effects, SocketEffect};
use metadata::{Image, WeakAcks, WeakWrites};
use protocol::deposition::Deposition;
use protocol::health::{
    DemotionMode, DirectoryProgress, HealthReport, Observer, PEER_TIMEOUT, REPORT_INTERVAL,
    STALL_TIMEOUT,
};
use shard_messages::{Confirmation, DirectoryWaits, HealthCheck, Message, Request, ShardHealth};

pub(crate) use self::probes::ListenerProbes;
use self::weak_writes::WeakWriteList;
use crate::params::QuorumParams;

/// How long a report waits for the data shards. A later reply goes into the next one.
const COLLECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// A follower's acknowledgement is reported up to this long after the follower has sent it.
const ACKNOWLEDGEMENT_AGE_MAX: Duration = REPORT_INTERVAL.saturating_mul(2);

/// The inputs from the other components.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation<'a> {
    pub(crate) image: &'a Image,
    pub(crate) mode: DemotionMode,
    /// When a controller last accepted a heartbeat.
    pub(crate) heard_at: Instant,
    /// What its response has confirmed.
    pub(crate) confirmation: Confirmation,
    /// Since when the metadata log has waited for its disk.
    pub(crate) waiting_since: Option<Instant>,
    /// Whether the metadata or the controller says that this broker is demoted.
    pub(crate) is_demoted: bool,
    /// What the broker still leads, if its metadata cannot show that.
    pub(crate) deposition: Option<&'a Arc<Deposition>>,
}

/// The partitions that have received records from one leader since the last report.
#[derive(Clone, Copy, Debug, Default)]
struct Followed {
    all: u32,
    on_saturated_shards: u32,
}

#[derive(Debug)]
pub(crate) struct HealthMonitor {
    /// The parts of a report that never change.
    template: HealthReport,
    /// For how long the controller may be silent.
    controller_timeout: Duration,
    /// `broker.session.timeout.ms`.
    session_timeout: Duration,
    /// Whether the last check has let the data shards act.
    may_act: bool,
    weak_writes: WeakWriteList,
    probes: ListenerProbes,
    /// When each data shard got the check to which it has not replied.
    awaited: Vec<Option<Instant>>,
    collected: ShardHealth,
    followed: SortedMap<NodeId, Followed>,
    /// When each listener last had a request from an application.
    used_at: SortedMap<Arc<str>, Instant>,
    checked_at: Instant,
    reported_at: Instant,
    is_collecting: bool,
    observer: Observer,
    /// When a controller's host last refused a connection.
    refused_at: Instant,
    /// When a follower last acknowledged records. It would not if this broker had been fenced.
    followed_at: Instant,
    /// When it last heard from neither controllers nor followers.
    isolated_at: Instant,
    silent_peers: Vec<NodeId>,
    /// Whether other brokers have probably taken over.
    has_abandoned: bool,
}

/// The report of a broker that has measured nothing.
pub(crate) fn empty_report(params: &QuorumParams) -> HealthReport {
    let config = &params.config;
    let min_isr = config.settings().get("min.insync.replicas").and_then(config::Value::to_text);
    let directories = params.log_directories.iter().map(|(path, id)| DirectoryProgress {
        id: *id,
        path: path.display().to_string(),
        stall: Duration::ZERO,
        read_stall: Duration::ZERO,
    });
    HealthReport {
        lag_time: millis(config.simple.replica_lag_time_max_ms)
            * u32::from(config.is_set("replica.lag.time.max.ms")),
        min_isr: min_isr.and_then(|it| it.parse().ok()).unwrap_or(1),
        directories: directories.collect(),
        ..HealthReport::default()
    }
}

impl HealthMonitor {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        let (config, simple) = (&params.config, &params.config.simple);
        let keys = ["broker.session.timeout.ms", "broker.heartbeat.interval.ms"];
        Self {
            template: empty_report(params),
            controller_timeout: match keys.iter().any(|key| config.is_set(key)) {
                true => STALL_TIMEOUT
                    .max(millis(simple.broker_session_timeout_ms))
                    .max(2 * millis(simple.broker_heartbeat_interval_ms)),
                false => STALL_TIMEOUT,
            },
            session_timeout: millis(simple.broker_session_timeout_ms),
            may_act: false,
            weak_writes: WeakWriteList::new(params),
            probes: ListenerProbes::new(config),
            awaited: vec![None; params.data_shards.into()],
            collected: ShardHealth::default(),
            followed: SortedMap::new(),
            used_at: SortedMap::new(),
            checked_at: Instant::ZERO,
            reported_at: Instant::ZERO,
            is_collecting: false,
            observer: Observer::default(),
            refused_at: Instant::ZERO,
            followed_at: Instant::ZERO,
            isolated_at: Instant::ZERO,
            silent_peers: Vec::new(),
            has_abandoned: false,
        }
    }

    pub(crate) fn probes(&mut self) -> &mut ListenerProbes {
        &mut self.probes
    }

    /// A refusal shows that the controller is down, and that this node's network is not.
    pub(crate) fn on_controller_refused(&mut self, now: Instant) {
        self.refused_at = now;
    }

    pub(crate) fn on_reply(&mut self, shard: ShardId, health: ShardHealth) {
        self.awaited[usize::from(shard.0)] = None;
        for (leader, partitions) in health.followed {
            let followed = self.followed.entry(leader).or_default();
            followed.all += partitions;
            followed.on_saturated_shards += if health.is_saturated { partitions } else { 0 };
        }
        self.used_at.extend(health.used_listeners.into_iter().map(|it| (it, self.checked_at)));
        if let Some(list) = health.weak_writes {
            self.weak_writes.set(shard, list);
        }
        let all = &mut self.collected;
        all.drained.extend(health.drained);
        all.has_abandoned |= health.has_abandoned;
        all.traffic_bytes += health.traffic_bytes;
        all.leaders.extend(health.leaders);
        all.followers.extend(health.followers);
        all.directories.resize(self.template.directories.len(), DirectoryWaits::default());
        all.directories.iter_mut().zip(health.directories).for_each(|(all, one)| all.merge(one));
    }

    /// No reports are wanted any more. A last check lets the data shards release what they hold.
    pub(crate) fn stop_acting(&mut self, effects: &mut Effects<Message>) {
        if std::mem::take(&mut self.may_act) {
            for shard in (0..).take(self.awaited.len()) {
                let body = Request::Health(Box::default());
                effects.request(ShardId(shard), Message::Request { id: Token::NONE, body });
            }
        }
    }

    /// When [`Self::poll`] is due.
    pub(crate) fn next_timer(&self) -> Instant {
        self.checked_at + if self.is_collecting { COLLECTION_TIMEOUT } else { REPORT_INTERVAL }
    }

    /// Checks the data shards, and returns each report once. Call it while reports are wanted.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        situation: Situation<'_>,
        effects: &mut Effects<Message>,
    ) -> Option<HealthReport> {
        let is_complete = self.is_collecting && self.awaited.iter().all(Option::is_none);
        if now < self.next_timer() && !is_complete {
            return None;
        }
        self.observer.run(now);
        if std::mem::take(&mut self.is_collecting) {
            return Some(self.report(now, situation));
        }
        (self.checked_at, self.is_collecting) = (now, true);
        self.probes.advance(now, situation.image, effects);
        let mut check = self.next_check(now, situation);
        if check.may_act && situation.is_demoted {
            check.has_blocked_shard = self.disconnect_blocked_shards(now, situation.image, effects);
        }
        for (shard, since) in (0..).zip(&mut self.awaited).filter(|it| it.1.is_none()) {
            *since = Some(now);
            let body = Request::Health(Box::new(check.clone()));
            effects.request(ShardId(shard), Message::Request { id: Token::NONE, body });
        }
        None
    }

    fn next_check(&mut self, now: Instant, situation: Situation<'_>) -> HealthCheck {
        let may_act = situation.mode == DemotionMode::Act;
        let contact = situation.heard_at.max(self.refused_at);
        if self.observed(now, Some(contact)) >= self.controller_timeout
            && now.since(self.followed_at) >= PEER_TIMEOUT
        {
            self.isolated_at = now;
        }
        // If the network returns before a controller does, the elections in between stay unknown.
        let is_isolated =
            self.isolated_at == now || self.has_abandoned && self.isolated_at > situation.heard_at;
        let is_stalled = self.observed(now, situation.waiting_since) >= STALL_TIMEOUT;
        let deposition = situation.deposition.filter(|_| may_act).cloned();
        let misses_elections = may_act && (is_isolated || is_stalled || deposition.is_some());
        let dismisses_clients = misses_elections && self.has_abandoned;
        let isolated_from = misses_elections.then(|| self.silent_peers.clone());
        let blind_for =
            self.observed(now, Some(contact)).max(self.observed(now, situation.waiting_since));
        self.may_act = may_act;
        HealthCheck {
            may_act,
            isolated_from,
            dismisses_clients,
            has_blocked_shard: false,
            is_stalled: is_stalled || deposition.is_some(),
            deposition,
            may_be_fenced: blind_for >= self.session_timeout,
            lacks_controller: self.observed(now, Some(situation.heard_at)) >= PEER_TIMEOUT,
            confirmation: self.confirmation(situation),
        }
    }

    /// While no controller responds, a follower that fetches shows that this broker has not been
    /// fenced, and a refused connection shows that it is not the one that is cut off.
    fn confirmation(&self, situation: Situation<'_>) -> Confirmation {
        let (sign, silent_from) = (self.followed_at.max(self.refused_at), situation.heard_at);
        match sign.since(silent_from) {
            silence if silence < PEER_TIMEOUT => situation.confirmation,
            silence => {
                Confirmation { at: silent_from + (silence - ACKNOWLEDGEMENT_AGE_MAX), offset: None }
            }
        }
    }

    /// A blocked shard cannot send its clients away itself. Returns whether there is one.
    fn disconnect_blocked_shards(
        &self,
        now: Instant,
        image: &Image,
        effects: &mut Effects<Message>,
    ) -> bool {
        // Records with `acks=0` are lost with the connection in which they wait.
        let timeout = match self.weak_writes.stored(image).and_then(WeakWrites::lowest) {
            Some(WeakAcks::Zero) => self.session_timeout.max(STALL_TIMEOUT),
            Some(WeakAcks::One) | None => STALL_TIMEOUT,
        };
        let mut has_blocked_shard = false;
        for (shard, since) in (0..).map(ShardId).zip(&self.awaited) {
            has_blocked_shard |= self.observed(now, *since) >= STALL_TIMEOUT;
            if self.observed(now, *since) >= timeout {
                effects.socket(SocketEffect::DisconnectShard { shard });
            }
        }
        has_blocked_shard
    }

    fn report(&mut self, now: Instant, situation: Situation<'_>) -> HealthReport {
        let mut all = std::mem::take(&mut self.collected);
        if all.followers.iter().any(|it| !it.is_pending) {
            self.followed_at = now;
        }
        all.keep_medians();
        self.silent_peers =
            all.leaders.iter().filter(|it| it.1 >= PEER_TIMEOUT).map(|it| it.0).collect();
        self.update_abandoned(now, all.has_abandoned);
        let elapsed = now.since(std::mem::replace(&mut self.reported_at, now)).max(REPORT_INTERVAL);
        let mut report = HealthReport {
            saturated_leaders: self.take_saturated_leaders(),
            idle_listeners: self.idle_listeners(now, situation.image),
            traffic: (all.traffic_bytes as f32 / 1024.0 / elapsed.as_secs_f32()) as u32,
            shard_stall: self.observed(now, self.awaited.iter().flatten().min().copied()),
            metadata_stall: self.observed(now, situation.waiting_since),
            weak_writes: self.weak_writes.unstored(now, situation.image),
            drained: all.drained.into_iter().collect(),
            leaders: all.leaders,
            followers: all.followers,
            listeners: self.probes.results(|since| self.observed(now, since)),
            ..self.template.clone()
        };
        for (directory, waits) in report.directories.iter_mut().zip(all.directories) {
            // One shard's records can wait for another's sync, so only the whole node can tell.
            directory.stall = waits.records.min(waits.disk.writes);
            directory.read_stall = waits.disk.reads;
        }
        report
    }

    /// A leader reports the time of its median partition, which saturated shards explain only if
    /// they have half of the partitions.
    fn take_saturated_leaders(&mut self) -> Vec<NodeId> {
        let all = std::mem::take(&mut self.followed).into_iter();
        all.filter(|(_, it)| 2 * it.on_saturated_shards >= it.all).map(|(id, _)| id).collect()
    }

    fn idle_listeners(&mut self, now: Instant, image: &Image) -> Vec<(String, Duration)> {
        let names = self.probes.own_client_listeners(image);
        self.used_at.retain(|name, _| names.contains(name));
        let idle =
            |name: &Arc<str>| self.used_at.get(name).map_or(Duration::MAX, |at| now.since(*at));
        names.iter().map(|name| (name.to_string(), idle(name))).collect()
    }

    fn update_abandoned(&mut self, now: Instant, is_reported: bool) {
        // A late shard has not withdrawn its last reply. That reply expires if the shard is stuck.
        let is_incomplete = self.awaited.iter().flatten().any(|at| now.since(*at) < STALL_TIMEOUT);
        if is_reported && !self.has_abandoned {
            self.has_abandoned = true;
            tracing::error!(
                "the broker gets no metadata and has lost its followers; sending clients away"
            );
        } else if self.has_abandoned && !is_reported && !is_incomplete {
            self.has_abandoned = false;
            tracing::info!("the broker no longer sends clients away");
        }
    }

    /// The length of a wait, without the part that precedes a pause of this shard.
    fn observed(&self, now: Instant, since: Option<Instant>) -> Duration {
        now.since(since.unwrap_or(now)).min(self.observer.awake_for(now))
    }
}
