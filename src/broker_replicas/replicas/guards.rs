//! Verification guards (KIP-890). A transaction may start in a log only if its coordinator knows
//! the partition, or no marker would ever end it. The marker can overtake the coordinator's
//! confirmation, so a writer takes a guard before it verifies, and a marker revokes the guard.

use std::ops::RangeInclusive;

use base::{Duration, Instant, ProducerEpoch, ProducerId, SortedMap, Token};
use protocol::ErrorCode;
use records::BatchHeader;
use shard_messages::WriteMarker;
use smart_default::SmartDefault;

use crate::logs::ManagedLog;

/// Guards per shard. Beyond the limit, a transaction's first write gets a retriable error.
const GUARDS_MAX: usize = 1 << 18;
/// How long an unused guard is kept: longer than a producer retries by default.
const GUARD_RETENTION: Duration = Duration::from_secs(300);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Valid until a marker for its producer is written to the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(pub u64);

/// One epoch of a producer on one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    pub(super) log: Token,
    pub(super) producer_id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}

impl Writer {
    pub(super) fn of(log: Token, header: &BatchHeader) -> Self {
        Self { log, producer_id: header.producer_id, epoch: header.producer_epoch }
    }

    pub(super) fn all_of(log: Token) -> RangeInclusive<Self> {
        let at = |id, epoch| Self { log, producer_id: ProducerId(id), epoch: ProducerEpoch(epoch) };
        at(i64::MIN, i16::MIN)..=at(i64::MAX, i16::MAX)
    }

    /// Whether its transaction is open in the log. Fails if a later epoch has written.
    fn is_in_transaction(self, log: &ManagedLog) -> Result<bool, ErrorCode> {
        match log.producer(self.producer_id).filter(|_| !log.is_truncating()) {
            Some(it) if self.epoch < it.producer_epoch => Err(ErrorCode::INVALID_PRODUCER_EPOCH),
            Some(it) => Ok(it.producer_epoch == self.epoch && it.transaction_start.is_some()),
            None => Ok(false),
        }
    }
}

/// The guards of a shard's partitions.
#[derive(Debug, SmartDefault)]
pub(super) struct Guards {
    entries: SortedMap<Writer, Entry>,
    #[default(GUARDS_MAX)]
    limit: usize,
    issued: u64,
    next_expiry: Instant,
    /// `transaction.partition.verification.enable`. Version 2 adds partitions regardless.
    #[default(true)]
    is_enabled: bool,
}

/// The guards of a partition between two shards.
#[derive(Debug)]
pub(super) struct MovedGuards(Vec<(Writer, Entry)>);

#[derive(Clone, Copy, Debug)]
struct Entry {
    guard: VerificationGuard,
    /// The sequence at which a producer without state must start. Otherwise a later batch could
    /// overtake one whose verification has failed and is retried.
    first_sequence: i32,
    used_at: Instant,
}

impl Guards {
    pub(super) fn set_enabled(&mut self, is_enabled: bool) {
        self.is_enabled = is_enabled;
    }

    /// Returns a guard if the coordinator must be consulted before `writer` appends.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        log: &ManagedLog,
        writer: Writer,
        sequence: i32,
        is_v2: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        if writer.is_in_transaction(log)? || !(self.is_enabled || is_v2) {
            return Ok(None);
        }
        if self.next_expiry <= now {
            self.next_expiry = now + EXPIRY_INTERVAL;
            self.entries.retain(|_, entry| now < entry.used_at + GUARD_RETENTION);
        }
        if self.entries.len() >= self.limit && !self.entries.contains_key(&writer) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        self.issued += 1;
        // Every transaction of version 2 has a new epoch, so it starts at sequence 0.
        let first_sequence = if is_v2 { 0 } else { sequence };
        let new = Entry { guard: VerificationGuard(self.issued), first_sequence, used_at: now };
        let entry = self.entries.entry(writer).or_insert(new);
        entry.first_sequence = entry.first_sequence.min(first_sequence);
        entry.used_at = now;
        Ok(Some(entry.guard))
    }

    pub(super) fn current(&self, writer: Writer) -> Option<VerificationGuard> {
        self.entries.get(&writer).map(|entry| entry.guard)
    }

    /// Checks, right before the append, that `writer` may still write to its transaction.
    pub(super) fn check(
        &self,
        log: &ManagedLog,
        writer: Writer,
        sequence: i32,
        guard: Option<VerificationGuard>,
    ) -> Result<(), ErrorCode> {
        if writer.is_in_transaction(log)? || (guard.is_none() && !self.is_enabled) {
            return Ok(());
        }
        let entry = self.entries.get(&writer).filter(|entry| Some(entry.guard) == guard);
        let entry = entry.ok_or(ErrorCode::INVALID_TXN_STATE)?;
        if sequence > entry.first_sequence && log.producer(writer.producer_id).is_none() {
            return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        Ok(())
    }

    /// Drops a guard once the transaction is open in the log, or the coordinator has rejected it.
    pub(super) fn release(&mut self, writer: Writer) {
        self.entries.remove(&writer);
    }

    /// Revokes the guards of the transaction that a marker ends. A marker of version 2 carries the
    /// epoch of the next transaction, whose first write may already be waiting.
    pub(super) fn on_marker(&mut self, log: Token, marker: &WriteMarker) {
        let last = marker.producer_epoch.0.saturating_sub(marker.has_bumped_epoch().into());
        let [first, last] = [i16::MIN, last].map(|it| Writer {
            log,
            producer_id: marker.producer_id,
            epoch: ProducerEpoch(it),
        });
        self.revoke(first..=last);
    }

    /// Revokes all guards of a partition, because another leader writes its markers now.
    pub(super) fn on_resigned(&mut self, log: Token) {
        self.revoke(Writer::all_of(log));
    }

    /// Removes the guards of a partition that moves to another shard. No batch may hold one.
    pub(super) fn split_off(&mut self, log: Token) -> MovedGuards {
        let own = self.entries.range(Writer::all_of(log));
        let own = MovedGuards(own.map(|(writer, entry)| (*writer, *entry)).collect());
        self.on_resigned(log);
        own
    }

    /// Adds the guards of a partition that has arrived, with identities of this shard.
    pub(super) fn merge(&mut self, log: Token, guards: MovedGuards) {
        for (writer, entry) in guards.0 {
            self.issued += 1;
            let guard = VerificationGuard(self.issued);
            self.entries.insert(Writer { log, ..writer }, Entry { guard, ..entry });
        }
    }

    fn revoke(&mut self, writers: RangeInclusive<Writer>) {
        while let Some((&writer, _)) = self.entries.range(writers.clone()).next() {
            self.entries.remove(&writer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config};

    #[test]
    fn guards_are_bounded_and_unused_ones_expire() {
        let mut test = TestLogs::new();
        let log = test.open(0, config(&[]));
        let mut guards = Guards { limit: 1, ..Guards::default() };
        let mut begin = |now, id| {
            let writer = Writer { log, producer_id: ProducerId(id), epoch: ProducerEpoch(0) };
            guards.begin(now, &test.manager.logs()[log], writer, 0, false)
        };
        let first = begin(Instant::ZERO, 1).unwrap();
        assert_eq!(begin(Instant::ZERO, 2), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        assert_eq!(begin(Instant::ZERO, 1), Ok(first));
        assert!(begin(Instant::ZERO + GUARD_RETENTION, 2).unwrap().is_some());
    }
}
