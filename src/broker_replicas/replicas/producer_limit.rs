//! Which principals create a led partition's producer ids: the warning that names the main one,
//! and the refusals at a limit that the operator has set (decision 0095).

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Duration, Instant, SortedMap, TopicPartition};
use records::Batch;
use shard_messages::ProducerOrigin;

use crate::logs::ManagedLog;

/// Without a limit, this number of ids takes its place in warnings and metrics.
const DEFAULT_SCALE: usize = 400_000;
/// The limit divided by this is the number of ids from which new ones are attributed, and the
/// number that a principal must create before it is named.
const ATTRIBUTION_DIVISOR: usize = 40;
/// Likewise, the number of ids from which the main principal is named.
const WARNING_DIVISOR: usize = 10;
/// Likewise, the ids that each principal may create even in a full partition.
const ALLOWANCE_DIVISOR: usize = 10;
/// Likewise, the ids that refused principals still get per `producer.id.expiration.ms`, so that a
/// corrected application can start.
const TRICKLE_DIVISOR: usize = 50;
/// A count is too low by at most all new ids divided by this, and is never too high.
const PRINCIPALS_MAX: usize = 128;
/// How much of a principal or client id is shown.
const TEXT_BYTES_MAX: usize = 256;
/// Thousands of partitions can have the same source.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct ProducerLimit {
    limit: Option<u32>,
    /// Only a partition with many ids has one.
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
    /// A Misra-Gries summary, by the principal's type and name.
    counts: SortedMap<String, usize>,
    halved_at: Instant,
    /// The main source's key in `counts`, and its label.
    main: Option<(String, Arc<str>)>,
    /// When a producer was first refused, or last admitted as an exception.
    trickled_at: Option<Instant>,
    next_warning: Instant,
    next_refusal_warning: Instant,
}

impl ProducerLimit {
    /// Applies `corelane.partition.max.producer.ids`, which is −1 for no limit.
    pub(super) fn set(&mut self, limit: i32) {
        self.limit = u32::try_from(limit).ok();
    }

    /// Admits a batch that is about to be appended, or returns the message for its client. Only a
    /// batch that starts a sequence has an `origin`. Any other continues an existing producer.
    #[inline(always)]
    pub(super) fn check(
        &mut self,
        now: Instant,
        log: &ManagedLog,
        batch: &Batch,
        origin: Option<&ProducerOrigin>,
    ) -> Result<(), String> {
        origin.map_or(Ok(()), |origin| self.check_if_new(now, log, batch, origin))
    }

    /// The share of the limit that `ids` use, and the principal that has created most of them.
    pub(super) fn describe(&self, ids: usize) -> (f64, Option<&Arc<str>>) {
        let ledger = self.ledger.as_ref().filter(|_| ids >= self.scale() / WARNING_DIVISOR);
        let main = ledger.and_then(|it| it.main.as_ref()).map(|(_, label)| label);
        (ids as f64 / self.scale() as f64, main)
    }

    fn scale(&self) -> usize {
        self.limit.map_or(DEFAULT_SCALE, |it| it as usize).max(1)
    }

    #[cold]
    #[inline(never)]
    fn check_if_new(
        &mut self,
        now: Instant,
        log: &ManagedLog,
        batch: &Batch,
        origin: &ProducerOrigin,
    ) -> Result<(), String> {
        if log.has_writer(batch.header().producer_id) {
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
        origin: &ProducerOrigin,
    ) -> Result<(), String> {
        let (scale, Usage { partition, ids, expiration }) = (self.scale(), usage);
        if ids < scale / ATTRIBUTION_DIVISOR {
            self.ledger = None;
            return Ok(());
        }
        let new = || Box::new(Ledger { halved_at: now, ..Ledger::default() });
        let ledger = self.ledger.get_or_insert_with(new);
        let principal = format!("{}:{}", &*origin.principal.kind, &*origin.principal.name);
        ledger.age(now, expiration / 2);
        if let Some(limit) = self.limit.map(|it| it as usize).filter(|limit| ids >= *limit)
            && ledger.count_of(&principal) >= limit.div_ceil(ALLOWANCE_DIVISOR)
            && !ledger.trickles(now, expiration / (limit / TRICKLE_DIVISOR).max(1) as u32)
        {
            let refused = shown(&principal);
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
        ledger.count(&principal, scale / ATTRIBUTION_DIVISOR);
        if let Some((_, main)) = ledger.main.as_ref().filter(|(key, _)| *key == principal)
            && ids >= scale / WARNING_DIVISOR
            && is_due(now, &mut ledger.next_warning)
        {
            let (client_id, host) = (shown(&origin.client_id), origin.host);
            tracing::warn!(
                %partition, ids,
                "many producer ids come from {main}, most recently from client id '{client_id}' \
                 on {host}"
            );
        }
        Ok(())
    }
}

impl Ledger {
    fn count_of(&self, principal: &str) -> usize {
        self.counts.get(principal).copied().unwrap_or(0)
    }

    fn age(&mut self, now: Instant, half_life: Duration) {
        let halvings = now.since(self.halved_at).as_nanos() / half_life.as_nanos().max(1);
        if halvings > 0 {
            self.reduce(|count| count >> halvings.min(31));
            self.halved_at = now;
        }
    }

    /// Whether a producer that would be refused is admitted. One is, per `interval`.
    fn trickles(&mut self, now: Instant, interval: Duration) -> bool {
        let is_due = now.since(*self.trickled_at.get_or_insert(now)) >= interval;
        if is_due {
            self.trickled_at = Some(now);
        }
        is_due
    }

    /// A principal replaces the main one only with twice its count, because an alert starts again
    /// whenever its label changes.
    fn count(&mut self, principal: &str, named_from: usize) {
        if self.counts.len() == PRINCIPALS_MAX && !self.counts.contains_key(principal) {
            return self.reduce(|count| count - 1);
        }
        let count = self.count_of(principal) + 1;
        self.counts.insert(principal.to_owned(), count);
        let main_count = self.main.as_ref().map_or(0, |(key, _)| self.count_of(key));
        if count >= named_from && count > 2 * main_count {
            self.main = Some((principal.to_owned(), shown(principal).into()));
        }
    }

    fn reduce(&mut self, lower: impl Fn(usize) -> usize) {
        self.counts.retain(|_, count| {
            *count = lower(*count);
            *count > 0
        });
    }
}

/// A client's text, shortened and escaped.
fn shown(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].escape_debug().to_string()
}

fn is_due(now: Instant, next: &mut Instant) -> bool {
    let is_due = now >= *next;
    if is_due {
        *next = now + WARNING_INTERVAL;
    }
    is_due
}
