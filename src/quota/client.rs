//! Produce, fetch and request quotas of a node (KIP-13, KIP-124).
//!
//! The shards share one meter for each quota and entity, so it does not matter where connections
//! are. While a client is within its quota, a shard adds up small requests before it counts them.

pub(crate) mod survey;
#[cfg(test)]
mod tests;

use std::hash::BuildHasher;
use std::sync::Arc;

use base::{Duration, Instant, Locked, Set, SortedMap};
use protocol::Str;

use crate::core_time::{CoreTime, Sample};
use crate::meter::{Meter, Meters, Window};
use crate::rules::{Entity, QuotaTable, Rules};

/// How long a shard assumes that a client is still within its quota.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A shard holds back less usage than this many seconds of a quota, for at most this many entities.
const UNCOUNTED_SECONDS_MAX: f64 = 0.001;
const UNCOUNTED_ENTITIES_MAX: usize = 256;
/// The meters are split into tables with a lock each, so that clients rarely meet at one.
const TABLES: usize = 16;
const METERS_PER_TABLE_MAX: usize = 1 << 11;

/// The key of the quota on created and deleted partitions per second (KIP-599).
pub const MUTATION_RATE: &str = "controller_mutation_rate";

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Bytes of Produce requests.
    Produce,
    /// Bytes of consumers' Fetch responses.
    Fetch,
    /// Seconds of core time.
    Request,
}

impl Kind {
    /// Its key in AlterClientQuotas.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
        }
    }
}

type Key = (Kind, Entity);

/// What the clients of a node have used, on all of its shards. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct NodeUsage {
    tables: Arc<[Locked<Meters<Key, METERS_PER_TABLE_MAX>>; TABLES]>,
    time: Arc<Locked<Sample>>,
}

impl NodeUsage {
    fn with_meter<R>(&self, now: Instant, key: Key, change: impl FnOnce(&mut Meter) -> R) -> R {
        let hash = Set::<Key>::default().hasher().hash_one(&key);
        self.tables[hash as usize % TABLES].with(|table| change(table.get(now, key)))
    }
}

/// One shard's access to the node's client quotas.
#[derive(Debug)]
pub struct ClientQuotas {
    window: Window,
    /// By [`Kind`].
    rules: [Rules; 3],
    /// The controller enforces these, but a broker mutes the clients whose requests it forwards.
    mutations: Rules,
    node: NodeUsage,
    time: CoreTime,
    /// The entities that were within their quota at the last check, and their usage since.
    uncounted: SortedMap<Key, f64>,
    check_at: Instant,
}

impl ClientQuotas {
    /// No client has a quota yet.
    pub fn new(window: Window, node: NodeUsage) -> Self {
        Self {
            window,
            rules: [Kind::Produce, Kind::Fetch, Kind::Request].map(Kind::name).map(Rules::new),
            mutations: Rules::new(MUTATION_RATE),
            time: CoreTime::new(Arc::clone(&node.time)),
            node,
            uncounted: SortedMap::new(),
            check_at: Instant::ZERO,
        }
    }

    /// Whether it has the quotas of this image.
    pub fn is_current(&self, quotas: &QuotaTable) -> bool {
        self.mutations.is_current(quotas)
    }

    /// Takes the quotas of an image.
    pub fn update(&mut self, quotas: &QuotaTable) {
        let had_quotas = !self.is_empty();
        Rules::update_all(&mut self.rules, quotas);
        self.mutations.update(quotas);
        self.check_at = Instant::ZERO;
        if had_quotas && self.is_empty() {
            self.uncounted = SortedMap::new();
            self.node.tables.iter().for_each(|table| drop(table.with(std::mem::take)));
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

    /// Who shares a client's quota, and its value. Without a kind, it is [`MUTATION_RATE`].
    pub fn limit(&self, kind: Option<Kind>, client: (&Str, &Str)) -> Option<(Entity, f64)> {
        kind.map_or(&self.mutations, |it| &self.rules[it as usize]).find(client.0, client.1)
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
        if now >= self.check_at || self.uncounted.len() >= UNCOUNTED_ENTITIES_MAX {
            self.check_at = now + CHECK_INTERVAL;
            self.count_held_back(now);
            self.time.report();
        }
        let Some((entity, rate)) = self.find(kind, client) else { return Duration::ZERO };
        let key = (kind, entity);
        if let Some(uncounted) = self.uncounted.get_mut(&key)
            && *uncounted + amount < rate * UNCOUNTED_SECONDS_MAX
        {
            *uncounted += amount;
            return Duration::ZERO;
        }
        let (window, amount) = (self.window, amount + self.uncounted.remove(&key).unwrap_or(0.0));
        let delay = self.node.with_meter(now, key.clone(), |meter| {
            meter.record(now, window, rate, amount);
            let delay = meter.delay(now);
            let delay = if kind == Kind::Request { delay.min(window.sample) } else { delay };
            meter.recent.add(now, amount, delay);
            delay
        });
        if delay.is_zero() {
            self.uncounted.insert(key, 0.0);
        }
        delay
    }

    fn count_held_back(&mut self, now: Instant) {
        for (key, amount) in std::mem::take(&mut self.uncounted) {
            if amount > 0.0 {
                self.node.with_meter(now, key, |meter| meter.add(now, amount));
            }
        }
    }

    fn find(&self, kind: Kind, (user, client_id): (&Str, &Str)) -> Option<(Entity, f64)> {
        let (entity, value) = self.rules[kind as usize].find(user, client_id)?;
        // An infinite rate would turn the meter's arithmetic into NaN.
        let value = value.min(i64::MAX as f64);
        Some((entity, if kind == Kind::Request { value / 100.0 } else { value }))
    }
}
