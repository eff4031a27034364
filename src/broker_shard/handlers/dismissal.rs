//! Makes the clients of a leader that has probably been replaced ask other brokers for metadata
//! (decision 0108). Java, librdkafka and kafka-go keep asking a broker for as long as they are
//! connected to it.

use std::hash::BuildHasher;

use base::{Duration, PartitionIndex, Set, SortedSet, TopicId};
use broker_replicas::refused_clients::{ClientKey, WITHHOLDING};
use protocol::{ErrorCode, FetchResponse};
use shard_messages::PartitionKey;

use super::exchange::Exchange;
use super::fetch_sessions::NO_SESSION;

/// A connection that has had a Produce or Fetch within this time is still of use to its client.
pub(super) const IDLE_TIME_MIN: Duration = Duration::from_secs(1);
/// The default of librdkafka's `reconnect.backoff.max.ms`. It doubles its delay with each
/// connection, and counts that delay from the start of the previous one.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(10);
/// librdkafka replaces its only connection at once, and tries another broker only during a delay.
/// For this long, a refused client therefore also loses new connections that ask for metadata.
const INSISTENCE: Duration = Duration::from_secs(4);

/// The partitions that a Metadata response shows without a leader. `None` if the connection is to
/// be closed instead.
pub fn withheld_leaders(exchange: &Exchange<'_>) -> Option<SortedSet<PartitionKey>> {
    let (now, table) = (exchange.cx.now.mono, &exchange.cx.setup.shared.refused_clients);
    let Some(since) = exchange.caches.dismisses_since else { return Some(SortedSet::new()) };
    let Some(withheld) = table.withheld_from(now, client_key(exchange)) else {
        return Some(SortedSet::new());
    };
    let was_never_used = exchange.connection_times().is_some_and(|(age, idle)| idle >= age);
    let insists = now < since + INSISTENCE && was_never_used;
    (!insists && !is_dispensable(exchange)).then_some(withheld)
}

/// This broker cannot know of a new coordinator, so the client's next lookup should go elsewhere.
/// The next health check closes the connection. librdkafka would repeat an interrupted lookup here.
pub fn on_find_coordinator(exchange: &mut Exchange<'_>) {
    if is_dispensable(exchange) {
        let socket = exchange.request().socket;
        exchange.caches.dismissed.insert(socket);
    }
}

/// Whether this broker sends clients away, and can close the request's connection without harm.
fn is_dispensable(exchange: &Exchange<'_>) -> bool {
    may_close(exchange) && exchange.connection_times().is_some_and(|it| it.1 >= IDLE_TIME_MIN)
}

/// Notes that a response has NOT_LEADER_OR_FOLLOWER for a partition, which it names by `name` or
/// `id`. `None` unless this broker has given the partition up, although its metadata says that it
/// is the leader. Otherwise it returns whether the client has been refused recently.
pub(super) fn on_refusal(
    exchange: &Exchange<'_>,
    (name, id): (&str, TopicId),
    index: i32,
) -> Option<bool> {
    let cx = &exchange.cx;
    let image = exchange.caches.dismisses_since.and(cx.image)?;
    let (topic, partition) = (image.topic_id(name).unwrap_or(id), PartitionIndex(index));
    let state = image.partition(topic, partition)?;
    let (table, key) = (&cx.setup.shared.refused_clients, PartitionKey { topic, partition });
    (state.leader == cx.setup.node && state.replicas.len() > 1).then(|| {
        let is_application = exchange.connection_times().is_some();
        is_application && table.record(cx.now.mono, client_key(exchange), key)
    })
}

/// Decides what a consumer is told at the end of a partition that this broker has given up. Only
/// that refusal has offsets, so it can become an empty result. Returns whether the connection is
/// to be closed instead. `refused` has the positions of the topics and partitions to review.
pub(super) fn review_fetch(
    exchange: &Exchange<'_>,
    response: &mut FetchResponse,
    refused: &[(usize, usize)],
    has_records: bool,
) -> bool {
    // After an error, Java keeps fetching from its previous leader, and its Metadata request waits
    // on the same connection. It turns to another broker only if no such request has failed.
    let needs_disconnect = response.session_id != NO_SESSION && !has_records;
    let polls_often = exchange.cx.now.mono.since(exchange.request().received_at) < WITHHOLDING / 2;
    let mut is_at_end = false;
    for &(topic, row) in refused {
        let topic = &mut response.responses[topic];
        let row = &mut topic.partitions[row];
        if row.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER && row.high_watermark >= 0 {
            let name = (&*topic.topic, topic.topic_id);
            let is_repeated = on_refusal(exchange, name, row.partition_index) == Some(true);
            is_at_end = true;
            // Only an empty result tells librdkafka that it has reached the end.
            if needs_disconnect || (polls_often && !is_repeated) {
                row.error_code = ErrorCode::NONE;
            }
        }
    }
    needs_disconnect && is_at_end && may_close(exchange)
}

/// The connections of one client last longer than its delays, which it therefore never notices.
fn may_close(exchange: &Exchange<'_>) -> bool {
    exchange.caches.dismisses_since.is_some_and(|since| {
        let half = exchange.cx.now.mono.since(since) / 2;
        let age_min = half.clamp(IDLE_TIME_MIN, RECONNECT_DELAY_MAX);
        exchange.connection_times().is_some_and(|(age, _)| age >= age_min)
    })
}

fn client_key(exchange: &Exchange<'_>) -> ClientKey {
    let client = &exchange.request().client;
    Set::<()>::default().hasher().hash_one((client.address.ip(), client.id.as_deref()))
}
