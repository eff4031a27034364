//! The clients of topics as a broker reports them, and their sum over brokers.

use std::cmp::Reverse;

use base::wire::UnknownTags;
use base::{CompactSort, SortedMap};
use protocol::private_envelope::{TopicClientData, TopicClientsData};
use protocol::{PrivateEnvelope, Str};

use crate::name::pattern;

/// One client's use of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicClient {
    /// The topic's name.
    pub topic: String,
    /// As in `User:alice`.
    pub principal: String,
    /// Its only id. With several, a broker reports an example, and a sum has their pattern.
    pub client_id: String,
    /// Whether its connections have ids that differ in their numbers.
    pub has_several_ids: bool,
    /// The IP address.
    pub host: String,
    /// None if it has not produced to the topic.
    pub write: Option<Flow>,
    /// None if it has not fetched from the topic.
    pub read: Option<Flow>,
}

/// The writes or the reads of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The time since the latest one.
    pub since_ms: u64,
    /// The bytes of the record batches, over the last one to two minutes.
    pub bytes_per_second: u64,
}

/// A request for the clients of a topic, or for the topics of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicClientsRequest {
    /// The default is all topics.
    pub topic: Option<Str>,
    /// Also selects the ids that differ from it in their numbers. The default is all clients.
    pub client_id: Option<Str>,
}

/// The response of one broker, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicClients {
    /// In a sum, the busiest clients come first, and then the most recent ones.
    pub clients: Vec<TopicClient>,
    /// Whether a broker had no room for some clients.
    pub is_incomplete: bool,
}

impl TopicClientsRequest {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let TopicClientsData { topic, client_id, .. } =
            PrivateEnvelope::find_in(tags)?.topic_clients?;
        Some(Self { topic, client_id })
    }

    /// Adds the field to a message.
    pub fn write(self, tags: &mut UnknownTags) {
        let Self { topic, client_id } = self;
        let data = TopicClientsData { topic, client_id, ..Default::default() };
        PrivateEnvelope::update(tags, |it| it.topic_clients = Some(data));
    }
}

impl TopicClients {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let data = PrivateEnvelope::find_in(tags)?.topic_clients?;
        let flow = |since_ms: i64, rate: i64| {
            Some(Flow { since_ms: since_ms.try_into().ok()?, bytes_per_second: rate.max(0) as u64 })
        };
        let clients = data.clients.iter().map(|it| TopicClient {
            topic: it.topic.to_string(),
            principal: it.principal.to_string(),
            client_id: it.client_id.to_string(),
            has_several_ids: it.has_several_ids,
            host: it.host.to_string(),
            write: flow(it.since_write_ms, it.in_bytes_per_second),
            read: flow(it.since_read_ms, it.out_bytes_per_second),
        });
        Some(Self { clients: clients.collect(), is_incomplete: data.is_incomplete })
    }

    /// Adds the field to a message.
    pub fn write(self, tags: &mut UnknownTags) {
        let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        let clients = self.clients.into_iter().map(|it| TopicClientData {
            topic: it.topic.into(),
            principal: it.principal.into(),
            client_id: it.client_id.into(),
            has_several_ids: it.has_several_ids,
            host: it.host.into(),
            since_write_ms: it.write.map_or(-1, |it| signed(it.since_ms)),
            since_read_ms: it.read.map_or(-1, |it| signed(it.since_ms)),
            in_bytes_per_second: it.write.map_or(0, |it| signed(it.bytes_per_second)),
            out_bytes_per_second: it.read.map_or(0, |it| signed(it.bytes_per_second)),
            ..Default::default()
        });
        let (clients, is_incomplete) = (clients.collect(), self.is_incomplete);
        let data = TopicClientsData { clients, is_incomplete, ..Default::default() };
        PrivateEnvelope::update(tags, |it| it.topic_clients = Some(data));
    }

    /// Sums the rows that agree in their topic, principal, host and the pattern of their id.
    pub fn sum(brokers: Vec<Self>) -> Self {
        let is_incomplete = brokers.iter().any(|it| it.is_incomplete);
        let mut sums = SortedMap::new();
        for row in brokers.into_iter().flat_map(|it| it.clients) {
            let names = [&row.topic, &pattern(&row.client_id), &row.principal, &row.host];
            let empty = || TopicClient { write: None, read: None, ..row.clone() };
            let sum = sums.entry(names.map(String::clone)).or_insert_with(empty);
            sum.has_several_ids |= row.has_several_ids || sum.client_id != row.client_id;
            (sum.write, sum.read) = (add(sum.write, row.write), add(sum.read, row.read));
        }
        let mut clients = Vec::from_iter(sums.into_iter().map(|([_, pattern, ..], it)| {
            TopicClient { client_id: if it.has_several_ids { pattern } else { it.client_id }, ..it }
        }));
        clients.compact_sort_by_key(|it| {
            add(it.write, it.read).map(|it| (Reverse(it.bytes_per_second), it.since_ms))
        });
        Self { clients, is_incomplete }
    }
}

fn add(one: Option<Flow>, other: Option<Flow>) -> Option<Flow> {
    one.into_iter().chain(other).reduce(|one, other| Flow {
        since_ms: one.since_ms.min(other.since_ms),
        bytes_per_second: one.bytes_per_second.saturating_add(other.bytes_per_second),
    })
}
