//! A leader's limit on the producer ids of a partition (decision 0095).
//!
//! Below the limit, every producer is admitted. Above it is a reserve, which is closed to the
//! applications that have created many ids. The fuller the reserve, the wider the groups of clients
//! that count as one application.

mod application;
mod heavy_hitters;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Duration, Instant, TopicPartition};
use commitlog::PRODUCERS_MAX;
use records::Batch;
use shard_messages::ProducerOrigin;

use self::application::{Application, GROUPINGS, across_hosts};
use self::heavy_hitters::HeavyHitters;
use crate::logs::ManagedLog;

/// The limit divided by this is the size of the reserve.
const RESERVE_DIVISOR: usize = 4;
/// Likewise, the number of ids from which new ones are attributed.
const ATTRIBUTION_DIVISOR: usize = 40;
/// Likewise, the number from which the main application is named.
const WARNING_DIVISOR: usize = 10;
/// Likewise, the ids that any application may create. A new leader grants them again.
const ALLOWANCE_DIVISOR: usize = 400;
const ALLOWANCE_MIN: usize = 5;
/// Likewise, the ids that offenders still get per `producer.id.expiration.ms`, so that a corrected
/// application can start.
const TRICKLE_DIVISOR: usize = 50;
/// An application is no offender if another has created this many times more ids.
const OFFENDER_RATIO: usize = 16;
/// Thousands of partitions can have the same offender.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct ProducerLimit {
    limit: usize,
    /// Only a partition with many ids has one. It takes about 100 KB at most.
    ledger: Option<Box<Ledger>>,
}

/// The producer ids of a log, without those that only have a marker, as after a refused batch.
#[derive(Clone, Copy)]
struct Usage<'a> {
    partition: &'a TopicPartition,
    ids: usize,
    expiration: Duration,
}

/// Who has created the recent ids. Its counts halve twice per expiration time.
#[derive(Debug, Default)]
struct Ledger {
    /// By grouping.
    counts: [HeavyHitters; GROUPINGS.len()],
    total: usize,
    halved_at: Instant,
    /// The application that has created the most.
    suspect: Option<Arc<str>>,
    /// When an offender was first refused, or last admitted after that.
    trickled_at: Option<Instant>,
    next_warning: Instant,
    next_refusal_warning: Instant,
}

impl ProducerLimit {
    /// Applies `corelane.partition.max.producer.ids`.
    pub(super) fn set(&mut self, limit: i32) {
        self.limit = limit.unsigned_abs() as usize;
        debug_assert!(self.limit + self.limit / RESERVE_DIVISOR <= PRODUCERS_MAX);
    }

    /// Admits a batch that is about to be appended, or returns the message for its client.
    #[inline(always)]
    pub(super) fn check(
        &mut self,
        now: Instant,
        log: &ManagedLog,
        batch: &Batch,
        origin: Option<&ProducerOrigin>,
    ) -> Result<(), String> {
        if origin.is_none() && log.writer_count() < self.limit {
            return Ok(());
        }
        self.check_if_new(now, log, batch, origin)
    }

    /// The share of the limit that `ids` use, and the application that has created most of them.
    pub(super) fn describe(&self, ids: usize) -> (f64, Option<&Arc<str>>) {
        let ledger = self.ledger.as_ref().filter(|_| ids >= self.limit / WARNING_DIVISOR);
        (ids as f64 / self.limit.max(1) as f64, ledger.and_then(|it| it.suspect.as_ref()))
    }

    #[cold]
    #[inline(never)]
    fn check_if_new(
        &mut self,
        now: Instant,
        log: &ManagedLog,
        batch: &Batch,
        origin: Option<&ProducerOrigin>,
    ) -> Result<(), String> {
        let header = batch.header();
        if !header.has_producer_id() || log.has_writer(header.producer_id) {
            return Ok(());
        }
        let expiration = base::millis(log.config().log.producer_id_expiration_ms);
        let usage = Usage { partition: log.partition(), ids: log.writer_count(), expiration };
        self.admit(now, usage, origin)
    }

    fn admit(
        &mut self,
        now: Instant,
        usage: Usage<'_>,
        origin: Option<&ProducerOrigin>,
    ) -> Result<(), String> {
        let (limit, Usage { partition, ids, expiration }) = (self.limit, usage);
        if ids < limit / ATTRIBUTION_DIVISOR {
            self.ledger = None;
            return Ok(());
        }
        let new = || Box::new(Ledger { halved_at: now, ..Ledger::default() });
        let (ledger, application) = (self.ledger.get_or_insert_with(new), Application::of(origin));
        ledger.age(now, expiration / 2);
        if let Some(refused) = ledger.refusal(now, limit, usage, &application) {
            if is_due(now, &mut ledger.next_refusal_warning) {
                tracing::warn!(
                    %partition, ids, limit,
                    "too many producer ids; refusing new producers of {refused}"
                );
            }
            return Err(format!(
                "the partition has reached its limit of {limit} unexpired producer ids, and \
                 refuses new producers of {refused}"
            ));
        }
        ledger.count(limit, &application);
        if let Some(suspect) = ledger.suspect.as_ref().filter(|_| ids >= limit / WARNING_DIVISOR)
            && is_due(now, &mut ledger.next_warning)
        {
            tracing::warn!(
                %partition, ids, limit,
                "many producer ids come from {suspect}; that application should reuse its producers"
            );
        }
        Ok(())
    }
}

impl Ledger {
    fn age(&mut self, now: Instant, half_life: Duration) {
        let halvings = now.since(self.halved_at).as_nanos() / half_life.as_nanos().max(1);
        if halvings > 0 {
            let halvings = halvings.min(31) as u32;
            self.counts.iter_mut().for_each(|counts| counts.reduce(|count| count >> halvings));
            (self.total, self.halved_at) = (self.total >> halvings, now);
        }
    }

    /// Describes who is refused, if that includes `application`.
    fn refusal(
        &mut self,
        now: Instant,
        limit: usize,
        usage: Usage<'_>,
        application: &Application<'_>,
    ) -> Option<String> {
        let widest = usage.ids.checked_sub(limit)? * GROUPINGS.len() / (limit / RESERVE_DIVISOR);
        if widest >= GROUPINGS.len() {
            return Some("all applications".to_owned());
        }
        let is_large = |index: usize| {
            let counts = &self.counts[index];
            // The ids that are too scattered for this grouping may all be one application's.
            let largest = counts.highest().max(self.total.saturating_sub(counts.sum()));
            let threshold = allowance(limit).max(largest / OFFENDER_RATIO);
            counts.get(application.key(GROUPINGS[index])) >= threshold
        };
        // An offender on many hosts may be no larger on each than a small application is.
        let index = (0..=widest).find(|it| is_large(*it) && is_large(across_hosts(*it)))?;
        let interval = usage.expiration / (limit / TRICKLE_DIVISOR) as u32;
        if now.since(*self.trickled_at.get_or_insert(now)) >= interval {
            self.trickled_at = Some(now);
            return None;
        }
        Some(application.describe(GROUPINGS[index]))
    }

    /// The suspect is the narrowest group with a third of the ids. The counts have no names, so it
    /// is named when it creates an id.
    fn count(&mut self, limit: usize, application: &Application<'_>) {
        self.total += 1;
        for (grouping, counts) in GROUPINGS.into_iter().zip(&mut self.counts) {
            counts.add(application.key(grouping));
        }
        let threshold = allowance(limit).max(self.total / 3);
        match GROUPINGS.into_iter().zip(&self.counts).find(|it| it.1.highest() >= threshold) {
            Some((grouping, it)) if it.get(application.key(grouping)) == it.highest() => {
                self.suspect = Some(application.describe(grouping).into());
            }
            Some(_) => {}
            None => self.suspect = None,
        }
    }
}

fn allowance(limit: usize) -> usize {
    ALLOWANCE_MIN.max(limit / ALLOWANCE_DIVISOR)
}

fn is_due(now: Instant, next: &mut Instant) -> bool {
    let is_due = now >= *next;
    if is_due {
        *next = now + WARNING_INTERVAL;
    }
    is_due
}
