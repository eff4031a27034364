//! The busiest and the throttled clients of one shard in about one second.

use std::cmp::Reverse;
use std::sync::Arc;

use base::{CompactSort, Duration, Instant};
use protocol::ApiKey;

use crate::counts::{Counter, Counts};
use crate::name::{ClientName, is_same_host};

/// Any client with a larger share of the requests than one in this many is among the candidates.
pub(crate) const CANDIDATES_MAX: usize = 16;
pub(crate) const HOSTS_MAX: usize = 4;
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
    /// The name of one of its connections, or the id `*` for many light clients of one host.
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
    /// Its longest delay, as far as it has passed.
    pub longest: Duration,
}

/// An interval that has yet to close.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    interval: ClientInterval,
    candidates: Vec<Candidate>,
    /// The evicted candidates by principal and host, which name the source of a flood of ids.
    hosts: Vec<Candidate>,
}

#[derive(Debug)]
struct Candidate {
    name: Arc<ClientName>,
    counts: Counts,
    /// Includes that of the candidate which it has replaced, as in the node's table.
    weight: u64,
    has_several_patterns: bool,
}

impl Draft {
    pub(crate) fn add(&mut self, name: Arc<ClientName>, counts: Counts) {
        self.interval.requests += counts[Counter::Requests];
        self.interval.connections += counts[Counter::Connections];
        if let Some(it) = enter(&mut self.candidates, CANDIDATES_MAX, is_same_client, name, counts)
        {
            enter(&mut self.hosts, HOSTS_MAX, is_same_host, it.name, it.counts);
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
        let hosts = self.hosts.drain(..).filter(|it| it.has_several_patterns);
        self.candidates
            .extend(hosts.map(|it| Candidate { name: it.name.with_any_id().into(), ..it }));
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

/// Returns the candidate that had to make room.
fn enter(
    all: &mut Vec<Candidate>,
    limit: usize,
    is_same: impl Fn(&ClientName, &ClientName) -> bool,
    name: Arc<ClientName>,
    counts: Counts,
) -> Option<Candidate> {
    let mut new = Candidate { name, weight: weight(&counts), counts, has_several_patterns: false };
    if let Some(known) = all.iter_mut().find(|it| is_same(&it.name, &new.name)) {
        known.counts.add(&new.counts);
        known.weight += new.weight;
        known.has_several_patterns |= known.name.pattern != new.name.pattern;
    } else if all.len() < limit {
        all.push(new);
    } else if let Some(lightest) = all.iter_mut().min_by_key(|it| it.weight) {
        new.weight += lightest.weight;
        return Some(std::mem::replace(lightest, new));
    }
    None
}

fn weight(counts: &Counts) -> u64 {
    counts[Counter::Requests] + counts[Counter::Connections]
}

fn is_same_client(one: &ClientName, other: &ClientName) -> bool {
    one.pattern == other.pattern && one.principal == other.principal
}
