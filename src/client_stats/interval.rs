//! The busiest and the throttled clients of one shard in about one second.

use std::cmp::Reverse;
use std::sync::Arc;

use base::{CompactSort, Duration, Instant};
use protocol::ApiKey;

use crate::counts::{Counter, Counts};
use crate::name::ClientName;

/// Any client with a larger share of the requests than one in this many is among the candidates.
pub(crate) const CANDIDATES_MAX: usize = 16;
pub(crate) const LISTED_MAX: usize = 3;

/// What the clients of a shard have done. They are distinguished by principal and pattern.
#[derive(Clone, Debug, Default)]
pub struct ClientInterval {
    /// The first activity after the previous interval.
    pub start: Instant,
    /// When it was closed.
    pub end: Instant,
    /// The requests of all clients.
    pub requests: u64,
    /// Their new connections.
    pub connections: u64,
    /// Up to three, with the most requests and new connections first.
    pub busiest: Vec<BusyClient>,
    /// Up to three, with the longest delay first.
    pub throttled: Vec<ThrottledClient>,
}

/// Its figures are lower bounds if the shard has many clients.
#[derive(Clone, Debug)]
pub struct BusyClient {
    /// The name of one of its connections.
    pub name: Arc<ClientName>,
    /// Its most frequent API, or ApiVersions if it has only connected.
    pub api: ApiKey,
    /// Its requests.
    pub requests: u64,
    /// Their bytes, and those of the responses.
    pub bytes: u64,
    /// Its new connections.
    pub connections: u64,
}

/// A client that a quota has delayed.
#[derive(Clone, Debug)]
pub struct ThrottledClient {
    /// The name of the connection.
    pub name: Arc<ClientName>,
    /// As in `producer_byte_rate`.
    pub quota: &'static str,
    /// When the delay began.
    pub at: Instant,
    /// Its longest delay.
    pub longest: Duration,
}

/// An interval that has yet to close.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    interval: ClientInterval,
    candidates: Vec<Candidate>,
}

#[derive(Debug)]
struct Candidate {
    name: Arc<ClientName>,
    counts: Counts,
    /// Includes that of the candidate which it has replaced, as in the node's table.
    weight: u64,
}

impl Draft {
    pub(crate) fn add(&mut self, name: Arc<ClientName>, counts: Counts) {
        self.interval.requests += counts[Counter::Requests];
        self.interval.connections += counts[Counter::Connections];
        let (weight, all) = (weight(&counts), &mut self.candidates);
        if let Some(known) = all.iter_mut().find(|it| is_same_client(&it.name, &name)) {
            known.counts.add(&counts);
            known.weight += weight;
        } else if all.len() < CANDIDATES_MAX {
            all.push(Candidate { name, counts, weight });
        } else if let Some(lightest) = all.iter_mut().min_by_key(|it| it.weight) {
            *lightest = Candidate { name, counts, weight: lightest.weight + weight };
        }
    }

    pub(crate) fn add_throttled(&mut self, client: ThrottledClient) {
        let all = &mut self.interval.throttled;
        if let Some(index) = all.iter().position(|it| is_same_client(&it.name, &client.name)) {
            if all[index].longest >= client.longest {
                return;
            }
            all.remove(index);
        }
        all.insert(all.partition_point(|it| it.longest >= client.longest), client);
        all.truncate(LISTED_MAX);
    }

    pub(crate) fn close(&mut self, start: Instant, end: Instant) -> ClientInterval {
        self.candidates.retain(|it| weight(&it.counts) > 0);
        self.candidates.compact_sort_by_key(|it| Reverse(weight(&it.counts)));
        let busiest = self.candidates.drain(..).take(LISTED_MAX).map(|it| {
            let api = it.counts.apis.iter().next().and_then(|(code, _)| ApiKey::from_code(code));
            BusyClient {
                name: it.name,
                api: api.unwrap_or(ApiKey::ApiVersions),
                requests: it.counts[Counter::Requests],
                bytes: it.counts[Counter::BytesIn] + it.counts[Counter::BytesOut],
                connections: it.counts[Counter::Connections],
            }
        });
        let busiest = busiest.collect();
        ClientInterval { start, end, busiest, ..std::mem::take(&mut self.interval) }
    }
}

fn weight(counts: &Counts) -> u64 {
    counts[Counter::Requests] + counts[Counter::Connections]
}

fn is_same_client(one: &ClientName, other: &ClientName) -> bool {
    one.pattern == other.pattern && one.principal == other.principal
}
