//! The table of a shard's partitions.

use std::ops::{Index, IndexMut, Range};

use base::Token;
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::guards::Guards;
use super::partition::Partition;
use crate::logs::{LogSet, LogTable, Visits};

/// One [`Partition`] for each current log, and the verification guards of them all.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    table: LogTable<Partition>,
    guards: Guards,
    pub(super) visits: Visits,
}

impl Partitions {
    pub(super) fn add(&mut self, token: Token) -> &mut Partition {
        self.table.get_or_default(token)
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Partition> {
        self.table.remove(token)
    }

    pub(super) fn get(&self, token: Token) -> Option<&Partition> {
        self.visits.note(token);
        self.table.get(token)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Token, &Partition)> {
        self.table.iter().inspect(|(token, _)| self.visits.note(*token))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.slice_mut(0..self.slots()).map(|(_, partition)| partition)
    }

    pub(super) fn slots(&self) -> usize {
        self.table.slots()
    }

    pub(super) fn slice(&self, slots: Range<usize>) -> impl Iterator<Item = (Token, &Partition)> {
        self.table.slice(slots).inspect(|(token, _)| self.visits.note(*token))
    }

    pub(super) fn slice_mut(
        &mut self,
        slots: Range<usize>,
    ) -> impl Iterator<Item = (Token, &mut Partition)> {
        self.table.slice_mut(slots).inspect(|(token, _)| self.visits.note(*token))
    }

    pub(super) fn guards(&self) -> &Guards {
        &self.guards
    }

    pub(super) fn guards_mut(&mut self) -> &mut Guards {
        &mut self.guards
    }

    /// Finds a partition that this broker leads.
    #[inline(always)]
    pub(super) fn leader(&self, logs: &LogSet, key: PartitionKey) -> Result<Token, ErrorCode> {
        let token = logs.find(key).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        self[token].check_leader(&logs[token]).map(|()| token)
    }

    /// Finds a partition that this broker leads or follows.
    #[inline(always)]
    pub(super) fn replica(&self, logs: &LogSet, key: PartitionKey) -> Result<Token, ErrorCode> {
        let token = logs.find(key).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        self[token].check_replica(&logs[token]).map(|()| token)
    }
}

impl Index<Token> for Partitions {
    type Output = Partition;

    #[inline]
    fn index(&self, token: Token) -> &Partition {
        self.get(token).expect("a current log has a partition")
    }
}

impl IndexMut<Token> for Partitions {
    #[inline]
    fn index_mut(&mut self, token: Token) -> &mut Partition {
        self.visits.note(token);
        self.table.get_mut(token).expect("a current log has a partition")
    }
}
