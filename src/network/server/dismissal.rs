//! Closes the connections of clients that other brokers would serve better (decision 0088).

use base::{Duration, Instant, Token};
use io_api::Effects;
use protocol::ApiKey;

use super::Server;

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

    /// Closes the connections whose Produce or Fetch has waited this long for a partition.
    pub fn dismiss_waiting<M>(&mut self, now: Instant, wait: Duration, effects: &mut Effects<M>) {
        let stuck = self.pending().filter(|id| self.is_held(*id)).filter_map(|id| {
            let it = self.context(id).filter(|it| now.since(it.received_at) >= wait)?;
            let is_data = matches!(it.api.key, ApiKey::Produce | ApiKey::Fetch);
            self.by_socket.get(&it.socket).copied().filter(|_| is_data)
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
