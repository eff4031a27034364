//! Logs the administrative changes that a broker carries out itself (decision 0098).
//!
//! A change is logged once it is authorized, because it can take effect without a response.

use broker_shard::handlers::exchange::Exchange;

/// Logs changes with the request's principal and address.
pub(crate) fn log(exchange: &Exchange<'_>, changes: impl IntoIterator<Item = String>) {
    acl::log_changes(&exchange.caller(), exchange.request().api.key, &mut changes.into_iter());
}

/// Logs that a group's offsets in these topics are reset or deleted. Omits unknown topics.
pub(crate) fn log_offsets<'a>(
    exchange: &Exchange<'_>,
    verb: &str,
    group: &str,
    topics: impl Iterator<Item = &'a str>,
) {
    let exists = |name: &&str| exchange.cx.image.is_some_and(|it| it.topic_id(name).is_some());
    let topics = base::SortedSet::from_iter(topics.filter(exists));
    log(exchange, topics.iter().map(|it| format!("{verb} offsets of group {group:.255} in {it}")));
}

/// Whether the client id is the default of Kafka's admin client or of the commands. Nothing else
/// tells their commits, markers and fencing from the constant ones of applications and nodes.
pub(crate) fn is_from_tool(exchange: &Exchange<'_>) -> bool {
    let id = exchange.request().client.id.as_deref();
    id.is_some_and(|id| id.starts_with("adminclient") || id == "corelane")
}
