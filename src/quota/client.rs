//! Produce, fetch and request quotas of a node (KIP-13, KIP-124).
//!
//! Every shard meters the usage of the whole node: its own at once, and that of the others from
//! their reports. So a quota is never divided, and it does not matter where connections are.

#[cfg(test)]
mod tests;

use base::{Duration, Instant, SortedMap};
use protocol::Str;

use crate::core_time::{CoreTime, Sample};
use crate::meter::{Meters, Window};
use crate::rules::{Entity, QuotaTable, Rules};

/// How long usage stays unreported at most.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// Usage of this many seconds of a quota is reported at the end of the turn.
const UNREPORTED_SECONDS_MAX: f64 = 0.1;
/// So is the usage of this many entities.
const UNREPORTED_ENTITIES_MAX: usize = 1 << 10;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Bytes of Produce requests.
    Produce,
    /// Bytes of consumers' Fetch responses.
    Fetch,
    /// Seconds of core time.
    Request,
}

/// What one shard has counted since its last report.
#[derive(Debug)]
pub struct UsageReport {
    usage: SortedMap<(Kind, Entity), Usage>,
    time: Sample,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    rate: f64,
    amount: f64,
}

/// One shard's copy of the node's client quotas.
#[derive(Debug)]
pub struct ClientQuotas {
    window: Window,
    /// By [`Kind`].
    rules: [Rules; 3],
    meters: Meters<(Kind, Entity)>,
    time: CoreTime,
    unreported: SortedMap<(Kind, Entity), Usage>,
    report_at: Option<Instant>,
}

impl ClientQuotas {
    /// No client has a quota yet.
    pub fn new(window: Window) -> Self {
        Self {
            window,
            rules: ["producer_byte_rate", "consumer_byte_rate", "request_percentage"]
                .map(Rules::new),
            meters: Meters::default(),
            time: CoreTime::default(),
            unreported: SortedMap::new(),
            report_at: None,
        }
    }

    /// Takes the quotas of an image.
    pub fn update(&mut self, quotas: &QuotaTable) {
        Rules::update_all(&mut self.rules, quotas);
        if self.is_empty() {
            self.meters = Meters::default();
        }
    }

    /// Whether no client has a quota.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rules.iter().all(Rules::is_empty)
    }

    /// Whether anybody has a request quota.
    pub fn measures_time(&self) -> bool {
        !self.rules[Kind::Request as usize].is_empty()
    }

    /// The measurement of core time, if a quota needs it.
    pub fn time(&mut self) -> Option<&mut CoreTime> {
        self.measures_time().then_some(&mut self.time)
    }

    /// One sample's worth of a client's quota.
    pub fn per_sample(&self, kind: Kind, client: (&Str, &Str)) -> Option<f64> {
        self.find(kind, client).map(|(_, rate)| rate * self.window.sample.as_secs_f64())
    }

    /// Counts usage of a user and client id, and returns their throttle time. As in Kafka, that of
    /// a request quota is at most one sample.
    pub fn record(
        &mut self,
        now: Instant,
        kind: Kind,
        client: (&Str, &Str),
        amount: f64,
    ) -> Duration {
        let Some((entity, rate)) = self.find(kind, client) else { return Duration::ZERO };
        if amount > 0.0 {
            let usage = self.unreported.entry((kind, entity.clone())).or_default();
            *usage = Usage { rate, amount: usage.amount + amount };
            if usage.amount >= rate * UNREPORTED_SECONDS_MAX
                || self.unreported.len() >= UNREPORTED_ENTITIES_MAX
            {
                self.report_at = Some(now);
            }
        }
        self.meter(now, kind, entity, Usage { rate, amount })
    }

    /// The report for all other shards, if one is due. Call it at the end of every turn.
    #[inline]
    pub fn take_report(&mut self, now: Instant) -> Option<UsageReport> {
        if self.unreported.is_empty() && !self.time.has_unreported() {
            return None;
        }
        self.take_due_report(now)
    }

    fn take_due_report(&mut self, now: Instant) -> Option<UsageReport> {
        self.report_at.get_or_insert(now + REPORT_INTERVAL);
        self.report_at.take_if(|at| *at <= now || self.time.is_report_urgent())?;
        Some(UsageReport { usage: std::mem::take(&mut self.unreported), time: self.time.report() })
    }

    /// When [`ClientQuotas::take_report`] has a report.
    pub fn next_timer(&self) -> Option<Instant> {
        self.report_at
    }

    /// Counts the usage on another shard.
    pub fn merge(&mut self, now: Instant, report: &UsageReport) {
        self.time.merge(report.time);
        for ((kind, entity), usage) in &report.usage {
            self.meter(now, *kind, entity.clone(), *usage);
        }
    }

    fn find(&self, kind: Kind, (user, client_id): (&Str, &Str)) -> Option<(Entity, f64)> {
        let (entity, value) = self.rules[kind as usize].find(user, client_id)?;
        // An infinite rate would turn the meter's arithmetic into NaN.
        let value = value.min(i64::MAX as f64);
        Some((entity, if kind == Kind::Request { value / 100.0 } else { value }))
    }

    fn meter(&mut self, now: Instant, kind: Kind, entity: Entity, usage: Usage) -> Duration {
        let meter = self.meters.get(now, (kind, entity));
        meter.record(now, self.window, usage.rate, usage.amount);
        if kind != Kind::Request {
            return meter.delay(now);
        }
        meter.cap_excess(self.window);
        meter.delay(now).min(self.window.sample)
    }
}
