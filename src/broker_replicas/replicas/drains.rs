//! The batches that a successor holds during a planned change of leader (decision 0101).

use base::{Map, Token};

use super::append::ClientBatch;

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct Drains {
    held: Map<Token, Vec<ClientBatch>>,
}

impl Drains {
    pub(super) fn hold(&mut self, token: Token, batch: ClientBatch) {
        self.held.entry(token).or_default().push(batch.unpinned());
    }

    pub(super) fn take_held(&mut self, token: Token) -> Vec<ClientBatch> {
        self.held.remove(&token).unwrap_or_default()
    }
}
