//! Who uses a topic, and when it was last used.

use base::{SortedMap, TopicId};
use broker_shard::handlers::exchange::Exchange;
use client_stats::{TopicClient, TopicClients, TopicClientsRequest, pattern};
use protocol::describe_log_dirs_response::DescribeLogDirsTopic;
use protocol::node_facts::LastUse;
use protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use shard_messages::LogSize;

/// It asks no other shard. An unknown topic has no clients.
pub(super) fn list_clients(exchange: &mut Exchange<'_>, request: &TopicClientsRequest) {
    let cx = &exchange.cx;
    let id_of = |name| cx.image.and_then(|it| it.topic_id(name)).unwrap_or(TopicId::ZERO);
    let (topic, id) = (request.topic.as_deref().map(id_of), request.client_id.as_deref());
    let table = cx.setup.shared.clients.topics();
    let (rows, is_incomplete) = table.clients(cx.now.mono, topic, id.map(pattern).as_deref());
    let named = |(id, it)| Some(TopicClient { topic: cx.topic_name(id)?.to_owned(), ..it });
    let (clients, mut response) =
        (rows.into_iter().filter_map(named).collect(), DescribeLogDirsResponse::default());
    TopicClients { clients, is_incomplete }.write(&mut response.unknown_tags);
    exchange.respond::<DescribeLogDirsRequest>(response);
}

/// Adds the field to the topics of one directory. A client may also have used a topic whose
/// replicas have left, or have committed its offsets here, so the first directory lists those too.
pub(super) fn add_last_use(
    exchange: &Exchange<'_>,
    logs: &[LogSize],
    directory: usize,
    topics: &mut Vec<DescribeLogDirsTopic>,
) {
    let (now, table) = (exchange.cx.now, exchange.cx.setup.shared.clients.topics());
    let since = |at| now.mono.since(at).as_millis() as u64;
    let seen = if directory == 0 { table.topics() } else { Vec::new() };
    let mut uses = SortedMap::from_iter(seen.into_iter().map(|id| (id, LastUse::default())));
    for log in logs.iter().filter(|it| usize::from(it.directory) == directory && !it.is_future) {
        let used = uses.entry(log.key.topic).or_default();
        // A timestamp outlasts a restart, but its producer has chosen it.
        let age = log.last_change_ms.map(|ms| now.wall_ms.saturating_sub(ms).max(0) as u64);
        lower(if log.size_bytes > 0 { &mut used.since_write_ms } else { &mut used.empty_ms }, age);
        lower(&mut used.watched_ms, Some(since(log.opened_at)));
    }
    let listed = topics.len();
    for (id, mut used) in uses {
        let Some(name) = exchange.cx.topic_name(id) else { continue };
        let [written, read] = table.used_at(id).map(|at| at.map(since));
        lower(&mut used.since_write_ms, written);
        used.since_read_ms = read;
        let index =
            topics[..listed].binary_search_by(|it| (*it.name).cmp(name)).unwrap_or_else(|_| {
                topics.push(DescribeLogDirsTopic { name: name.into(), ..Default::default() });
                topics.len() - 1
            });
        used.write(&mut topics[index].unknown_tags);
    }
}

fn lower(known: &mut Option<u64>, other: Option<u64>) {
    *known = known.iter().copied().chain(other).min();
}
