//! Logs the administrative changes that a broker carries out itself (decision 0098).
//!
//! A change is logged once it is authorized, because it can take effect without a response.

use std::hash::Hash;
use std::sync::Arc;

use acl::{Caller, PossibleChanges};
use base::Instant;
use metadata::Image;
use network::Client;
use protocol::ApiKey;

use super::exchange::Exchange;

/// What the audit log says about an API. Every entry of the API table must choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    /// Nothing, because it only reads, or changes only what belongs to the sender.
    Exempt,
    /// Its handler logs its changes with this module. A black-box test requires a line of each.
    Logged,
    /// The controller logs its changes, as for all forwarded APIs.
    ByController,
}

/// Logs changes with the request's principal and address.
pub fn log(exchange: &Exchange<'_>, changes: impl IntoIterator<Item = String>) {
    ChangeLog::new(exchange).log(changes);
}

/// Logs the changes of a request on any thread.
pub struct ChangeLog {
    caller: Caller,
    api: ApiKey,
}

impl ChangeLog {
    pub fn new(exchange: &Exchange<'_>) -> Self {
        Self { caller: exchange.caller(), api: exchange.request().api.key }
    }

    pub fn log(&self, changes: impl IntoIterator<Item = String>) {
        acl::log_changes(&self.caller, self.api, &mut changes.into_iter());
    }

    /// Logs that a group's offsets in these topics are reset or deleted. Omits unknown topics.
    pub fn log_offsets<'a>(
        &self,
        image: &Image,
        (verb, group): (&str, &str),
        topics: impl Iterator<Item = &'a str>,
    ) {
        let topics = base::SortedSet::from_iter(topics.filter(|it| image.topic_id(it).is_some()));
        self.log(topics.iter().map(|it| format!("{verb} offsets of group {group:.255} in {it}")));
    }
}

/// Logs that a policy has refused a change.
pub fn log_refusal(exchange: &Exchange<'_>, reason: &str) {
    let (now, api) = (exchange.cx.now.mono, exchange.request().api.key);
    exchange.caches.audit.log_refusal(now, &exchange.caller(), api, reason);
}

/// Whether to [log](log_possible) a request that applications or Kafka's brokers also send, because
/// the connection has not yet repeated it for this subject.
pub fn is_notable(exchange: &mut Exchange<'_>, subject: impl Hash) -> bool {
    let request = exchange.request();
    let subject = (request.client.address, request.socket, subject);
    is_from_tool(exchange) || exchange.caches.possible_changes.admit(exchange.cx.now.mono, subject)
}

/// Logs the [notable](is_notable) changes of a request that need not be an administrator's.
pub fn log_possible(exchange: &Exchange<'_>, changes: impl IntoIterator<Item = String>) {
    if is_from_tool(exchange) {
        return log(exchange, changes);
    }
    let (request, now) = (exchange.request(), exchange.cx.now.mono);
    let (id, log) =
        (request.client.id.as_deref().unwrap_or_default(), &exchange.caches.possible_changes);
    log.log(now, &exchange.caller(), id, request.api.key, &mut changes.into_iter());
}

/// Logs the changes of a LeaveGroup request, on any thread.
pub struct LeaveLog {
    departures: PossibleChanges,
    client: Arc<Client>,
    now: Instant,
}

impl LeaveLog {
    pub fn new(exchange: &Exchange<'_>) -> Self {
        let limit = exchange.cx.setup.shared.log_limits.departures.clone();
        let (client, now) = (Arc::clone(&exchange.request().client), exchange.cx.now.mono);
        Self { departures: PossibleChanges::new(limit), client, now }
    }

    pub fn client_id(&self) -> &str {
        self.client.id.as_deref().unwrap_or_default()
    }

    /// Members that have probably left of their own accord are logged within a rate limit.
    pub fn log(&self, are_departures: bool, changes: &mut dyn Iterator<Item = String>) {
        let (caller, api) = (&self.client.caller(), ApiKey::LeaveGroup);
        match are_departures {
            true => self.departures.log(self.now, caller, self.client_id(), api, changes),
            false => acl::log_changes(caller, api, changes),
        }
    }
}

/// Whether the client id is the default of Kafka's admin client or of the commands. It only lifts
/// the limits, so no client can hide behind its id.
pub fn is_from_tool(exchange: &Exchange<'_>) -> bool {
    let id = exchange.request().client.id.as_deref();
    id.is_some_and(|id| id.starts_with("adminclient") || id == "corelane")
}
