//! Closes the connections of clients that other brokers would serve better (decision 0088).

use base::{Duration, Instant, Token};
use io_api::Effects;

use super::Server;
use crate::ApiDescriptor;

/// The client ids of the commands and the console, with which an operator examines the broker.
const TOOL_PREFIX: &str = "corelane";

impl<S: Default> Server<S> {
    /// Closes the connections of all applications.
    pub fn dismiss_clients<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        let is_tool = |id: &str| id.starts_with(TOOL_PREFIX);
        let all =
            self.connections.iter().filter(|it| !it.1.client.id.as_deref().is_none_or(is_tool));
        self.dismiss(now, all.map(|it| it.0).collect(), effects);
    }

    /// Closes the connections whose request of a selected API has waited this long for a shard.
    pub fn dismiss_waiting<M>(
        &mut self,
        now: Instant,
        wait: Duration,
        is_selected: fn(&ApiDescriptor) -> bool,
        effects: &mut Effects<M>,
    ) {
        let stuck = self.pending().filter(|id| self.is_held(*id)).filter_map(|id| {
            let it = self.context(id).filter(|it| now.since(it.received_at) >= wait)?;
            self.by_socket.get(&it.socket).copied().filter(|_| is_selected(it.api))
        });
        self.dismiss(now, stuck.collect(), effects);
    }

    fn dismiss<M>(&mut self, now: Instant, connections: Vec<Token>, effects: &mut Effects<M>) {
        for token in connections {
            if self.connections.get(token).is_some_and(|it| !self.belongs_to_node(it)) {
                self.close_connection(now, token, effects);
            }
        }
    }
}
