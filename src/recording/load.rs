//! Combines the loads of the shards, and decides in which seconds they are recorded.

use std::cmp::Reverse;

use base::{CompactSort, Duration, Instant, ShardId, SortedMap};

use crate::model::{BusyClient, Entry, Event, Load, Partition};

/// A shard whose [busy time](ShardBusy::percent) reaches this delays its requests. The causes of
/// latency spikes and the brokers' health reports both use it.
pub const SATURATED_PERCENT: u8 = 80;
const PERIOD: Duration = Duration::from_secs(1);
/// A shard's periods are slightly longer than a second. An idle one has none.
const AGE_MAX: Duration = Duration::from_millis(1_250);
const BUSY_PERCENT_MIN: u8 = 50;
/// Monitoring and heartbeats alone must not cause writes.
const REQUESTS_MIN: u32 = 20;
const BASELINE_INTERVAL: Duration = Duration::from_secs(10);
const CLIENTS_MAX: usize = 3;

/// A data shard's busy time in one second.
#[derive(Clone, Debug, Default)]
pub struct ShardBusy {
    /// The end of that second.
    pub end: Instant,
    /// The percentage of that second in which the core was busy.
    pub percent: u8,
    /// As in [`Load::hottest`].
    pub hottest: Option<(Partition, u8)>,
}

/// The requests of a shard's clients in one second.
#[derive(Clone, Debug, Default)]
pub struct ClientLoad {
    /// The end of that second.
    pub end: Instant,
    /// Of all clients.
    pub requests: u32,
    /// New connections.
    pub connections: u32,
    /// A few clients, each with the pattern that ids share if they differ only by numbers.
    pub busiest: Vec<(Box<str>, BusyClient)>,
}

/// The latest loads of each shard.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    pub(crate) busy: SortedMap<ShardId, ShardBusy>,
    pub(crate) clients: SortedMap<ShardId, ClientLoad>,
}

#[derive(Debug, Default)]
pub(crate) struct LoadSampler {
    loads: Loads,
    /// The time and the request rate of the last entry.
    recorded: (Instant, u32),
}

impl LoadSampler {
    pub(crate) fn update(&mut self, now: Instant, new: Loads) {
        self.loads.busy.retain(|_, it| now.since(it.end) <= AGE_MAX);
        self.loads.clients.retain(|_, it| now.since(it.end) <= AGE_MAX);
        self.loads.busy.extend(new.busy);
        self.loads.clients.extend(new.clients);
    }

    /// Whether no shard has clients or work.
    pub(crate) fn is_idle(&self) -> bool {
        self.loads.clients.is_empty() && self.loads.busy.values().all(|it| it.percent <= 1)
    }

    /// The entry for this second, if it deserves one.
    pub(crate) fn sample(&mut self, now: Instant, shards: u16, is_slow: bool) -> Option<Entry> {
        let Loads { busy, clients } = &self.loads;
        let busiest = busy.iter().max_by_key(|(_, it)| it.percent);
        let end = busiest.map(|it| it.1.end).or(clients.values().map(|it| it.end).max())?;
        let sum =
            |of: fn(&ClientLoad) -> u32| clients.values().map(of).fold(0, u32::saturating_add);
        let (requests, percent) = (sum(|it| it.requests), busiest.map_or(0, |it| it.1.percent));
        let is_new = now >= self.recorded.0 + BASELINE_INTERVAL || requests / 2 >= self.recorded.1;
        if !(is_slow || percent >= BUSY_PERCENT_MIN || (is_new && requests >= REQUESTS_MIN)) {
            return None;
        }
        self.recorded = (now, requests);
        let others =
            busy.values().map(|it| u32::from(it.percent)).sum::<u32>() - u32::from(percent);
        let load = Load {
            shard: busiest.map_or(0, |(shard, _)| shard.0),
            busy_percent: percent,
            others_busy_percent: (others / u32::from(shards.max(2) - 1)) as u8,
            hottest: busiest.and_then(|it| it.1.hottest.clone()),
            requests_per_second: requests,
            connections_per_second: sum(|it| it.connections),
            clients: self.busiest_clients(),
        };
        Some(Entry::new(end, PERIOD, Event::Load(Box::new(load))))
    }

    fn busiest_clients(&self) -> Vec<BusyClient> {
        let mut sums = SortedMap::<_, BusyClient>::new();
        for (pattern, it) in self.loads.clients.values().flat_map(|it| &it.busiest) {
            let sum = sums.entry((pattern, &it.client.principal));
            let sum = sum.or_insert_with(|| BusyClient { requests_per_second: 0, ..it.clone() });
            sum.requests_per_second =
                sum.requests_per_second.saturating_add(it.requests_per_second);
        }
        let mut clients = Vec::from_iter(sums.into_values());
        clients.compact_sort_by_key(|it| Reverse(it.requests_per_second));
        clients.truncate(CLIENTS_MAX);
        clients
    }
}
