//! Closes the connections of clients that other brokers would serve better, and notes on which
//! listeners clients arrive (decision 0088).

use std::sync::Arc;

use base::{Duration, Instant, Token};
use io_api::{Effects, SocketId};

use super::Server;
use crate::RequestContext;

/// The client ids of the commands and the console, with which an operator examines the broker.
const TOOL_PREFIX: &str = "corelane";

/// One bit for each listener on which an application has sent a request. Listeners with high
/// numbers share the last one.
#[derive(Debug, Default)]
pub(super) struct UsedListeners(u64);

impl UsedListeners {
    /// The console runs on the brokers, so a tool's request does not show that clients get through.
    #[inline]
    pub(super) fn add(&mut self, listener: u16, client_id: Option<&str>) {
        if !self.contains(listener) && !client_id.is_some_and(|it| it.starts_with(TOOL_PREFIX)) {
            self.0 |= Self::bit(listener);
        }
    }

    fn contains(&self, listener: u16) -> bool {
        self.0 & Self::bit(listener) != 0
    }

    fn bit(listener: u16) -> u64 {
        1 << listener.min(63)
    }
}

impl<S: Default> Server<S> {
    /// The listeners on which applications have sent requests since the previous call.
    pub fn take_used_listeners(&mut self) -> Vec<Arc<str>> {
        let used = std::mem::take(&mut self.used_listeners);
        let all = (0..).zip(self.settings.listeners.iter());
        all.filter(|(number, _)| used.contains(*number)).map(|(_, name)| Arc::clone(name)).collect()
    }

    /// The age of a request's connection, and for how long it has had no Produce or Fetch request.
    /// One with `acks=0` is never idle. `None` unless it belongs to an application.
    pub fn connection_times(&self, now: Instant, request: Token) -> Option<(Duration, Duration)> {
        let it = self.connections.get(self.requests.get(request)?.connection)?;
        let is_tool = it.client.id.as_deref().is_some_and(|id| id.starts_with(TOOL_PREFIX));
        let used_at = if it.skips_responses { now } else { it.used_at.max(it.resumed_at) };
        let times = (now.since(it.opened_at), now.since(used_at));
        (!is_tool && !self.belongs_to_node(it)).then_some(times)
    }

    /// Closes a connection unless it has had a Produce or Fetch request within `time`.
    pub fn dismiss_unused<M>(
        &mut self,
        now: Instant,
        socket: SocketId,
        time: Duration,
        effects: &mut Effects<M>,
    ) {
        let is_unused =
            |token: &Token| self.connections.get(*token).is_some_and(|it| it.used_at + time <= now);
        let token = self.by_socket.get(&socket).copied().filter(is_unused);
        self.dismiss(now, Vec::from_iter(token), effects);
    }

    /// Closes the connections on which a selected request has waited this long for a shard.
    pub fn dismiss_waiting<M>(
        &mut self,
        now: Instant,
        wait: Duration,
        is_selected: impl Fn(&RequestContext) -> bool,
        effects: &mut Effects<M>,
    ) {
        let stuck = self.pending().filter(|id| self.is_held(*id)).filter_map(|id| {
            let it = self.context(id).filter(|it| now.since(it.received_at) >= wait)?;
            self.by_socket.get(&it.socket).copied().filter(|_| is_selected(it))
        });
        self.dismiss(now, stuck.collect(), effects);
    }

    /// A producer with `acks=0` would lose the records that are on their way. It stays until one of
    /// its batches is refused, which closes its connection.
    fn dismiss<M>(&mut self, now: Instant, connections: Vec<Token>, effects: &mut Effects<M>) {
        for token in connections {
            if self
                .connections
                .get(token)
                .is_some_and(|it| !self.belongs_to_node(it) && !it.skips_responses)
            {
                self.close_connection(now, token, effects);
            }
        }
    }
}
