//! The latest health report of each broker.

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::Image;
use protocol::health::{HealthReport, Observer, REPORT_INTERVAL, STALL_TIMEOUT};

/// A report is evidence until the next one is this late.
pub(super) const LATENESS_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Heartbeat {
    epoch: i64,
    at: Instant,
    /// When it last ended a silence.
    returned_at: Option<Instant>,
    /// `None` from Kafka and earlier releases.
    report: Option<HealthReport>,
}

#[derive(Debug)]
pub(super) struct Evidence {
    activated_at: Instant,
    observer: Observer,
    latest: SortedMap<NodeId, Heartbeat>,
}

impl Evidence {
    pub(super) fn new(now: Instant) -> Self {
        Self { activated_at: now, observer: Observer::new(now), latest: SortedMap::new() }
    }

    pub(super) fn record(
        &mut self,
        at: Instant,
        (broker, epoch): (NodeId, i64),
        report: Option<HealthReport>,
    ) {
        let returned_at = match self.lateness(at, broker) >= LATENESS_MAX {
            true => Some(at),
            false => self.latest.get(&broker).and_then(|it| it.returned_at),
        };
        self.latest.insert(broker, Heartbeat { epoch, at, returned_at, report });
    }

    /// Forgets replaced processes, and fenced brokers that do not report. Call it before each
    /// judgement.
    pub(super) fn refresh(&mut self, now: Instant, image: &Image) {
        self.observer.run(now);
        self.latest.retain(|id, it| {
            let broker = image.broker(*id).filter(|broker| broker.epoch == it.epoch);
            broker.is_some_and(|broker| !broker.fenced || it.report.is_some())
        });
    }

    /// For how long this controller has been active.
    pub(super) fn tenure(&self, now: Instant) -> Duration {
        now.since(self.activated_at)
    }

    /// The time since this controller's last pause, or `None` if it has had none.
    pub(super) fn since_pause(&self, now: Instant) -> Option<Duration> {
        Some(self.observer.awake_for(now)).filter(|it| *it < self.tenure(now))
    }

    /// Whether every broker that sends heartbeats also reports.
    pub(super) fn is_complete(&self) -> bool {
        self.latest.values().all(|it| it.report.is_some())
    }

    pub(super) fn fresh(&self, now: Instant, broker: NodeId) -> Option<&HealthReport> {
        self.report(broker).filter(|_| self.lateness(now, broker) < LATENESS_MAX)
    }

    /// Whether a silence of less than `allowed` explains what the others report of the broker.
    /// Their reports outlast it.
    pub(super) fn is_excused(&self, now: Instant, broker: NodeId, allowed: Duration) -> bool {
        let returned_at = self.latest.get(&broker).and_then(|it| it.returned_at);
        let grace = STALL_TIMEOUT + self.report(broker).map_or(Duration::ZERO, |it| it.interval);
        let has_returned = returned_at.is_some_and(|at| now.since(at) < grace);
        (has_returned || self.fresh(now, broker).is_none()) && self.silence(now, broker) < allowed
    }

    /// The time since the broker's last heartbeat, or since this controller became active.
    fn silence(&self, now: Instant, broker: NodeId) -> Duration {
        now.since(self.latest.get(&broker).map_or(self.activated_at, |it| it.at))
    }

    /// The part of a heartbeat's lateness that no pause of this controller explains.
    pub(super) fn overdue(&self, now: Instant, broker: NodeId) -> Duration {
        self.lateness(now, broker).min(self.observer.awake_for(now))
    }

    /// By how much the broker's next heartbeat is late.
    fn lateness(&self, now: Instant, broker: NodeId) -> Duration {
        let interval = self.report(broker).map_or(REPORT_INTERVAL, |it| it.interval);
        self.silence(now, broker).saturating_sub(interval)
    }

    /// For how long the operator has allowed the followers of this leader to lag.
    pub(super) fn lag_time(&self, leader: NodeId) -> Duration {
        self.report(leader).map_or(Duration::MAX, |it| it.lag_time)
    }

    /// The highest `min.insync.replicas` in any broker's file.
    pub(super) fn static_min_isr(&self) -> u32 {
        self.latest.values().filter_map(|it| Some(it.report.as_ref()?.min_isr)).max().unwrap_or(0)
    }

    fn report(&self, broker: NodeId) -> Option<&HealthReport> {
        self.latest.get(&broker)?.report.as_ref()
    }
}
