//! The storage of a shard's logs. Every access passes here, and counts as a [visit](Visits).

use base::{Slab, Token};

use super::managed_log::ManagedLog;
use super::visits::Visits;

#[derive(Debug)]
pub(super) struct LogSlab {
    /// Boxed, or growing the slab would copy megabytes in one turn.
    logs: Slab<Box<ManagedLog>>,
    pub(super) visits: Visits,
}

impl LogSlab {
    pub(super) fn new(limit: usize) -> Self {
        Self { logs: Slab::new(limit), visits: Visits::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.logs.len()
    }

    pub(super) fn slot_count(&self) -> usize {
        self.logs.slot_count()
    }

    pub(super) fn insert(&mut self, log: Box<ManagedLog>) -> Token {
        self.logs.must_insert(log, "logs are bounded")
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Box<ManagedLog>> {
        self.logs.remove(token)
    }

    #[inline(always)]
    pub(super) fn get(&self, token: Token) -> Option<&ManagedLog> {
        self.visits.note(token);
        self.logs.get(token).map(Box::as_ref)
    }

    #[inline(always)]
    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut ManagedLog> {
        self.visits.note(token);
        self.logs.get_mut(token).map(Box::as_mut)
    }

    pub(super) fn at(&self, slot: usize) -> Option<(Token, &ManagedLog)> {
        let (token, log) = self.logs.at(slot)?;
        self.visits.note(token);
        Some((token, log))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Token, &ManagedLog)> {
        let logs = self.logs.iter().map(|(token, log)| (token, &**log));
        logs.inspect(|(token, _)| self.visits.note(*token))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Token, &mut ManagedLog)> {
        let logs = self.logs.iter_mut().map(|(token, log)| (token, &mut **log));
        logs.inspect(|(token, _)| self.visits.note(*token))
    }
}
