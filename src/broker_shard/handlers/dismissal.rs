//! Makes the clients of a leader that has probably been replaced ask other brokers for metadata
//! (decision 0108). Only a client that this broker has refused is affected.

use std::hash::BuildHasher;

use base::{Duration, PartitionIndex, Set, SortedSet, TopicId};
use broker_replicas::refused_clients::ClientKey;
use shard_messages::PartitionKey;

use super::exchange::Exchange;

/// A connection that has carried records within this time is still of use to its client.
const IDLE_TIME_MIN: Duration = Duration::from_secs(1);
/// The default of librdkafka's `reconnect.backoff.max.ms`. It doubles its delay with each
/// connection, and counts that delay from the start of the previous one.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(10);

/// How a Metadata request is treated.
#[derive(Debug)]
pub enum MetadataVerdict {
    /// The response shows no leader for these partitions.
    Withhold(SortedSet<PartitionKey>),
    /// Java, librdkafka and kafka-go keep asking a broker for as long as they are connected to it.
    Disconnect,
}

/// Judges a Metadata request.
pub fn judge_metadata(exchange: &Exchange<'_>) -> MetadataVerdict {
    let (now, table) = (exchange.cx.now.mono, &exchange.cx.setup.shared.refused_clients);
    let Some(since) = exchange.caches.dismisses_since else {
        return MetadataVerdict::Withhold(SortedSet::new());
    };
    let Some(withheld) = table.withheld_from(now, client_key(exchange)) else {
        return MetadataVerdict::Withhold(SortedSet::new());
    };
    // The connections of one client thus last longer than its delays, which it never notices.
    let age_min = (now.since(since) / 2).min(RECONNECT_DELAY_MAX);
    match exchange.connection_times() {
        Some((age, idle)) if age >= age_min && idle >= IDLE_TIME_MIN => MetadataVerdict::Disconnect,
        _ => MetadataVerdict::Withhold(withheld),
    }
}

/// Notes that a response has NOT_LEADER_OR_FOLLOWER for a partition, which it names by `name` or
/// `id`. Returns whether this broker has given the partition up, although its metadata says that
/// it is the leader.
pub(super) fn on_refusal(exchange: &Exchange<'_>, (name, id): (&str, TopicId), index: i32) -> bool {
    let cx = &exchange.cx;
    let Some(image) = cx.image.filter(|_| exchange.caches.dismisses_since.is_some()) else {
        return false;
    };
    let (topic, partition) = (image.topic_id(name).unwrap_or(id), PartitionIndex(index));
    let state = image.partition(topic, partition);
    let is_given_up = state.is_some_and(|it| it.leader == cx.setup.node && it.replicas.len() > 1);
    if is_given_up && exchange.connection_times().is_some() {
        let key = PartitionKey { topic, partition };
        cx.setup.shared.refused_clients.record(cx.now.mono, client_key(exchange), key);
    }
    is_given_up
}

fn client_key(exchange: &Exchange<'_>) -> ClientKey {
    let client = &exchange.request().client;
    Set::<()>::default().hasher().hash_one((client.address.ip(), client.id.as_deref()))
}
