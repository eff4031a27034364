//! Finds out whether the doubtful gaps of a shard's logs are damage.
//!
//! A gap between two segments can stem from compaction, and one below the first segment from
//! incomplete remote metadata. Only another replica's own records there prove a loss. This does not
//! wait for the shard's repairs, so that the rest of the cluster learns of the damage early.

use base::{Instant, SortedMap};
use shard_messages::PartitionKey;

use super::repair_fetch::{Outcome, RepairFetch};
use super::{Retry, find};
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::LogManager;

#[derive(Debug, Default)]
pub(super) struct GapProber {
    logs: SortedMap<PartitionKey, Retry>,
    fetch: Option<(PartitionKey, RepairFetch)>,
    wake_at: Option<Instant>,
}

impl GapProber {
    pub(super) fn add(&mut self, now: Instant, key: PartitionKey) {
        if !self.logs.contains_key(&key) {
            self.logs.insert(key, Retry::first(now));
            self.wake_at = Some(now);
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.wake_at.filter(|_| self.fetch.is_none())
    }

    /// Returns a response that it has not asked for.
    pub(super) fn on_response(&mut self, completion: Completion) -> Option<Completion> {
        match &mut self.fetch {
            Some((_, fetch)) => fetch.on_response(completion),
            None => Some(completion),
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        storage: &mut LogManager,
    ) {
        if self.next_timer().is_some_and(|at| at <= cx.now.mono) {
            self.fetch = self.next_fetch(cx, storage);
        }
        while let Some((key, mut fetch)) = self.fetch.take() {
            let Some((token, state)) = find(cx, storage, key) else { return };
            let Some(log) = Some(&storage.logs()[token]).filter(|it| it.is_open()) else { return };
            let gap = fetch.wanted.clone();
            match fetch.advance(cx, client, log, state) {
                None => return self.fetch = Some((key, fetch)),
                // The records have been uploaded, so this replica was right to delete them.
                Some(_) if fetch.has_remote_copy && gap.end <= log.local_log_start_offset() => {}
                Some(Outcome::Found { batches, .. }) if !batches.is_empty() => {
                    storage.logs_mut()[token].confirm_gap(gap.start);
                    storage.logs_mut().on_integrity_changed(token);
                    // The log's other gaps follow at once.
                    self.logs.insert(key, Retry::first(cx.now.mono));
                }
                Some(Outcome::Absent(absence)) if absence.until < gap.end => {
                    let rest = absence.until..gap.end;
                    self.fetch = Some((key, RepairFetch::new(cx, rest, state, state.leader)));
                }
                Some(_) => {}
            }
        }
    }

    fn next_fetch(
        &mut self,
        cx: &Context<'_>,
        storage: &LogManager,
    ) -> Option<(PartitionKey, RepairFetch)> {
        let next = Retry::earliest(&self.logs);
        self.wake_at = next.map(|(_, retry)| retry.due_at);
        let (key, retry) = next.filter(|(_, retry)| retry.due_at <= cx.now.mono)?;
        self.logs.remove(&key);
        let (token, state) = find(cx, storage, key)?;
        let gap = storage.logs()[token].doubtful_gap(retry.failures as usize)?;
        self.logs.insert(key, retry.after_failure(cx.now.mono));
        Some((key, RepairFetch::new(cx, gap, state, state.leader)))
    }
}
