//! The expiry check of a log's producers, in slices (decision 0095).
//!
//! It first moves the producers that have stopped writing to the idle ones. Only those are then
//! trimmed or removed, so an open transaction is never affected.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use base::{Offset, ProducerId};

use super::Producers;
use super::entry::Entry;
use super::idle::IdleEntry;

/// How long after its last write a producer may still retry, in milliseconds. It is three times
/// librdkafka's default for `delivery.timeout.ms`, and more than seven times the Java client's.
pub const RETRY_WINDOW_MS: i64 = 900_000;
/// A producer that has not written for this long becomes idle.
const IDLE_AFTER_MS: i64 = 60_000;
/// How many producers outlast an expiry check although their last timestamp has expired. A new
/// replica or a replay makes all producers of a log look active, and they must not fill it.
pub(super) const BACKDATED_MAX: usize = 1_000;
/// The most producers that one step makes idle.
const DEMOTED_MAX: usize = 2_048;
const LOWEST_ID: ProducerId = ProducerId(i64::MIN);

/// The order of the backdated producers.
type Rank = (Offset, ProducerId);

/// Which producers an expiry check removes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    pub(crate) now_ms: i64,
    pub(crate) expiration_ms: i64,
    /// While memory is short, those that last wrote before this time expire too, unless they may
    /// still retry.
    pub(crate) early_before_ms: Option<i64>,
}

/// The result of one slice of an expiry check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryProgress {
    /// How many producers the slice has removed before their time.
    pub expired_early: usize,
    /// Set once the check is complete. No idle producer that remains last wrote before this time.
    pub oldest_ms: Option<i64>,
}

/// A check that is in progress.
#[derive(Debug, Default)]
pub(super) enum Check {
    #[default]
    Demoting,
    /// It finds the latest backdated producers.
    Ranking { from: ProducerId, latest: BinaryHeap<Reverse<Rank>> },
    /// Backdated producers below `kept_from` are removed too.
    Removing { from: ProducerId, kept_from: Option<Rank>, oldest_ms: i64 },
}

impl Producers {
    /// Runs a whole check.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        let (expiry, mut budget) =
            (Expiry { now_ms, expiration_ms, early_before_ms: None }, usize::MAX);
        self.expiry_check = Check::Demoting;
        self.expire_slice(expiry, &mut budget);
    }

    /// Starts or continues a check, and subtracts the entries that it visits from `budget`. It
    /// takes at least one step.
    pub(crate) fn expire_slice(&mut self, expiry: Expiry, budget: &mut usize) -> ExpiryProgress {
        let mut progress = ExpiryProgress { expired_early: 0, oldest_ms: None };
        loop {
            let (next, cost) = match std::mem::take(&mut self.expiry_check) {
                Check::Demoting => self.demote_step(expiry),
                Check::Ranking { from, latest } => self.rank_step(expiry, from, latest),
                Check::Removing { from, kept_from, oldest_ms } => {
                    self.remove_step(expiry, (from, kept_from, oldest_ms), &mut progress)
                }
            };
            (self.expiry_check, *budget) = (next, budget.saturating_sub(cost));
            if progress.oldest_ms.is_some() || *budget == 0 {
                return progress;
            }
        }
    }

    fn demote_step(&mut self, expiry: Expiry) -> (Check, usize) {
        self.inherited.expire(expiry.now_ms);
        let (visited, has_many) = (self.active.len(), self.count() > BACKDATED_MAX);
        let demoted = self.demote(DEMOTED_MAX, |entry: &Entry| {
            expiry.age_ms(entry.written_ms) >= IDLE_AFTER_MS.min(expiry.expiration_ms)
                || (has_many && expiry.has_passed(entry.last_timestamp()))
        });
        if demoted == DEMOTED_MAX {
            return (Check::Demoting, visited + demoted);
        }
        self.active.shrink_to(self.active.len() * 2);
        let next = match has_many {
            true => Check::Ranking { from: LOWEST_ID, latest: BinaryHeap::new() },
            false => Check::removing(None),
        };
        (next, visited + demoted)
    }

    fn rank_step(
        &self,
        expiry: Expiry,
        from: ProducerId,
        mut latest: BinaryHeap<Reverse<Rank>>,
    ) -> (Check, usize) {
        let (mut next, mut cost) = (None, 1);
        if let Some((index, chunk)) = self.idle.chunk_from(from) {
            next = self.idle.start_after(index);
            if expiry.has_passed(chunk.summary.last_timestamp) {
                cost += chunk.entries.len();
                let is_backdated = |it: &&IdleEntry| {
                    expiry.has_passed(it.last_timestamp) && !expiry.has_passed(it.written_ms)
                };
                for entry in chunk.entries.iter().filter(is_backdated) {
                    latest.push(Reverse((entry.last_offset, entry.id)));
                    if latest.len() > BACKDATED_MAX {
                        latest.pop();
                    }
                }
            }
        }
        let lowest = latest.peek().filter(|_| latest.len() == BACKDATED_MAX).map(|it| it.0);
        (next.map_or(Check::removing(lowest), |from| Check::Ranking { from, latest }), cost)
    }

    fn remove_step(
        &mut self,
        expiry: Expiry,
        (from, kept_from, mut oldest_ms): (ProducerId, Option<Rank>, i64),
        progress: &mut ExpiryProgress,
    ) -> (Check, usize) {
        let (mut next, mut cost) = (None, 1);
        if let Some((index, chunk)) = self.idle.chunk_from(from) {
            next = self.idle.start_after(index);
            let trims = expiry.early_before_ms.is_some();
            let mut summary = chunk.summary;
            if expiry.has_passed(summary.written_ms)
                || expiry.is_early(summary.written_ms)
                || (kept_from.is_some() && expiry.has_passed(summary.last_timestamp))
                || (trims && summary.untrimmed > 0 && !expiry.may_retry(summary.written_ms))
            {
                cost += chunk.entries.len();
                // The rollback of an unwritten batch needs the batches before it.
                let unwritten = self.unwritten.front().map_or(Offset(i64::MAX), |it| it.next);
                summary = self.idle.retain(index, |entry| {
                    let is_expired = expiry.has_passed(entry.written_ms)
                        || (expiry.has_passed(entry.last_timestamp)
                            && Some((entry.last_offset, entry.id)) < kept_from);
                    let is_written = entry.last_offset.0 < unwritten.0 - 1;
                    if trims && is_written && !expiry.may_retry(entry.written_ms) {
                        entry.trim();
                    }
                    let is_removed = is_expired || expiry.is_early(entry.written_ms);
                    progress.expired_early += usize::from(is_removed && !is_expired);
                    self.writers -= usize::from(is_removed && entry.is_writer);
                    !is_removed
                });
            }
            oldest_ms = oldest_ms.min(summary.written_ms);
        }
        progress.oldest_ms = next.is_none().then_some(oldest_ms);
        (next.map_or(Check::Demoting, |from| Check::Removing { from, kept_from, oldest_ms }), cost)
    }
}

impl Check {
    fn removing(kept_from: Option<Rank>) -> Self {
        Self::Removing { from: LOWEST_ID, kept_from, oldest_ms: i64::MAX }
    }
}

impl Expiry {
    fn age_ms(self, time_ms: i64) -> i64 {
        self.now_ms.saturating_sub(time_ms)
    }

    /// Whether `producer.id.expiration.ms` has passed since this time.
    fn has_passed(self, time_ms: i64) -> bool {
        self.age_ms(time_ms) >= self.expiration_ms
    }

    fn may_retry(self, written_ms: i64) -> bool {
        self.age_ms(written_ms) < RETRY_WINDOW_MS
    }

    fn is_early(self, written_ms: i64) -> bool {
        Some(written_ms) < self.early_before_ms && !self.may_retry(written_ms)
    }
}
