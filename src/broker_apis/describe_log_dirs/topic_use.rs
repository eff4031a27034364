//! Who uses a topic, and when it was last used.

use broker_shard::handlers::exchange::Exchange;
use client_stats::{TopicClient, TopicClients, TopicClientsRequest, pattern};
use protocol::node_facts::LastUse;
use protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use shard_messages::LogSize;

/// It asks no other shard. An unknown topic has no clients.
pub(super) fn list_clients(exchange: &mut Exchange<'_>, request: &TopicClientsRequest) {
    let cx = &exchange.cx;
    let id_of = |name| cx.image.and_then(|it| it.topic_id(name)).unwrap_or(base::TopicId::ZERO);
    let (topic, id) = (request.topic.as_deref().map(id_of), request.client_id.as_deref());
    let table = cx.setup.shared.clients.topics();
    let (rows, is_incomplete) = table.clients(cx.now.mono, topic, id.map(pattern).as_deref());
    let named = |(id, it)| Some(TopicClient { topic: cx.topic_name(id)?.to_owned(), ..it });
    let (clients, mut response) =
        (rows.into_iter().filter_map(named).collect(), DescribeLogDirsResponse::default());
    TopicClients { clients, is_incomplete }.write(&mut response.unknown_tags);
    exchange.respond::<DescribeLogDirsRequest>(&response);
}

/// `newest` is the topic's log with the newest record. Its timestamp outlasts a restart, but its
/// producer has chosen it. So the later of that and the last write that the broker has seen counts.
pub(super) fn last_use(exchange: &Exchange<'_>, newest: &LogSize) -> LastUse {
    let (now, table) = (exchange.cx.now, exchange.cx.setup.shared.clients.topics());
    let used_at = table.used_at(newest.key.topic);
    let [written, read] = used_at.map(|at| Some(now.mono.since(at?).as_millis() as u64));
    let stored = newest.last_write_ms.map(|ms| now.wall_ms.saturating_sub(ms).max(0) as u64);
    LastUse {
        since_write_ms: written.into_iter().chain(stored).min(),
        since_read_ms: read,
        watched_ms: table.age(now.mono).as_millis() as u64,
    }
}
