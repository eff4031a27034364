//! The follower's side of replication: it appends the leader's batches unchanged, and decides where
//! to truncate a log that has diverged (`ReplicaFetcherThread`).

use base::{LeaderEpoch, Map, Now, Offset, Spares, Token};
use broker_codecs::{FollowerPosition, LeaderData};
use bytes::Bytes;
use commitlog::{AppendBatch, AppendError, LogState};
use records::{Batch, StoredBatch};
use replication_rules::{EpochEnd, OutOfRangeAction};
use shard_messages::DiskSpace;

use super::partition::Partition;
use crate::context::Context;
use crate::logs::{Batches, InvalidBatches, LogSet, LogTable, ManagedLog};

/// What the followed partitions have received and not yet applied.
#[derive(Debug, Default)]
pub(super) struct Followers {
    leader_starts: LogTable<Offset>,
    /// The latest that a leader has reported.
    divergences: LogTable<Option<Divergence>>,
    /// Records to append after a full truncation, with the epoch in which they were fetched.
    first_batches: Map<Token, (LeaderEpoch, Bytes)>,
    spare_batches: Spares<AppendBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Divergence {
    leader_epoch: LeaderEpoch,
    /// The last common epoch, and its end offset on the leader.
    common: (LeaderEpoch, Offset),
    /// Where the log is to be truncated.
    offset: Offset,
    is_truncated: bool,
}

impl Followers {
    /// Applies a fetch response. Returns the truncation that it demands, if any.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partition: &mut Partition,
        token: Token,
        data: &LeaderData,
    ) -> Result<Option<OutOfRangeAction>, InvalidBatches> {
        let log = if data.records.is_empty() { &mut logs[token] } else { logs.for_append(token) };
        let (start, log_end) = (log.log_start_offset(), log.end_offset());
        if let Some(common @ (epoch, end)) = data.diverging {
            let leader = EpochEnd { epoch, end };
            let (epoch, end) = log.end_offset_for_epoch(epoch);
            let offset =
                replication_rules::truncation_offset(leader, EpochEnd { epoch, end }, log_end);
            let this = Divergence {
                leader_epoch: partition.leader_epoch(),
                common,
                offset,
                is_truncated: false,
            };
            let last = self.divergences.get_or_default(token).replace(this);
            if last == Some(Divergence { is_truncated: true, ..this }) && offset < log_end {
                // Everything above the offset was copied from this leader, and would be again.
                partition.skip_epoch_checks();
                let error = "the leader's epochs contradict the batches that it has sent, so this \
                             replica fetches without an epoch until the next election";
                return Err(InvalidBatches::Corrupt(error.to_owned()));
            }
            return Ok(Some(OutOfRangeAction::Truncate(offset)));
        }
        // The leader cannot check an empty log without epochs, whose start offset may come from a
        // history that an unclean election has discarded. As a leader this replica would spread it.
        // It is out of sync, so it loses nothing by restarting where the leader does.
        let is_unchecked = start == log_end
            && log.latest_leader_epoch().is_none()
            && (self.divergences.get(token).copied().flatten())
                .is_none_or(|it| it.leader_epoch != partition.leader_epoch());
        if is_unchecked && (0..start.0).contains(&data.log_start.0) && data.high_watermark > start {
            return Ok(Some(OutOfRangeAction::ResetTo(data.log_start)));
        }
        *self.leader_starts.get_or_default(token) = data.log_start;
        let spares = &mut self.spare_batches;
        match append(cx.now, log, partition.leader_epoch(), &data.records, spares) {
            // After DeleteRecords the leader's log can start within a batch. An empty follower
            // restarts at that batch (`Partition.appendRecordsToFollowerOrFutureReplica`). So does
            // one that has diverged below the leader's start, where the epochs no longer tell.
            Err(error @ InvalidBatches::BelowLogEnd) if log_end <= start.max(data.log_start) => {
                let first = StoredBatch::read(&data.records).ok().flatten().map(|it| it.batch);
                let first = first.filter(|it| it.header().next_offset() > log_end).ok_or(error)?;
                self.first_batches.insert(token, (partition.leader_epoch(), data.records.clone()));
                return Ok(Some(OutOfRangeAction::ResetTo(first.header().base_offset)));
            }
            result => result?,
        }
        partition.count_replicated(data.records.len());
        partition.follow_high_watermark(log, data.high_watermark);
        if log.end_offset() > log_end {
            logs.schedule_flush(token);
            if !partition.is_in_sync() {
                logs.count_catch_up(token, data.records.len());
            }
        }
        if data.log_start > start {
            self.advance_log_start(cx, logs, token);
        }
        Ok(None)
    }

    /// Adopts the leader's log start offset once the log is written that far.
    #[inline(always)]
    pub(super) fn advance_log_start(&self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token) {
        let log = &logs[token];
        if let Some(&start) = self.leader_starts.get(token)
            && log.log_start_offset() < start
            && start <= log.written_end_offset()
        {
            delete_records(cx, logs, token, start);
        }
    }

    pub(super) fn on_truncated(
        &mut self,
        now: Now,
        logs: &mut LogSet,
        partition: &Partition,
        token: Token,
    ) {
        if let Some(Some(divergence)) = self.divergences.get_mut(token) {
            divergence.is_truncated = true;
        }
        let first = self.first_batches.remove(&token);
        if first.is_none() {
            // It may be that of a previous leader, and above the offsets that are now reused.
            self.leader_starts.remove(token);
        }
        if let Some((epoch, records)) = first
            && partition.is_follower()
            && partition.leader_epoch() == epoch
        {
            match append(now, &mut logs[token], epoch, &records, &mut self.spare_batches) {
                Ok(()) => logs.schedule_flush(token),
                Err(error) => tracing::warn!(
                    partition = %logs[token].partition(), %error,
                    "cannot append after truncation, fetching again"
                ),
            }
        }
    }

    pub(super) fn forget(&mut self, token: Token) {
        self.leader_starts.remove(token);
        self.divergences.remove(token);
        self.first_batches.remove(&token);
    }
}

/// The position of the next fetch, or `None` while the log cannot take records. A fetch
/// acknowledges everything below its offset, so it also waits for the flush policy.
#[inline]
pub(super) fn fetch_position(
    logs: &LogSet,
    partition: &Partition,
    token: Token,
) -> Option<FollowerPosition> {
    let is_ready = takes_records(logs, partition, token)
        && !waits_for_disk(logs, partition, token)
        && !(partition.may_stay_behind() && logs[token].is_held_back());
    is_ready.then(|| position_at(logs, partition, token, logs[token].end_offset()))
}

#[inline(always)]
pub(super) fn position_at(
    logs: &LogSet,
    partition: &Partition,
    token: Token,
    offset: Offset,
) -> FollowerPosition {
    let log = &logs[token];
    FollowerPosition {
        leader_epoch: partition.leader_epoch(),
        offset,
        last_epoch: log
            .latest_leader_epoch()
            .filter(|_| !partition.skips_epoch_checks())
            .unwrap_or(LeaderEpoch::NONE),
        log_start: log.log_start_offset(),
        high_watermark: log.high_watermark(),
    }
}

/// Whether a response is applied. An in-sync follower also fetches while its log waits to be
/// created, because only the first records show that producers wait for it.
#[inline(always)]
pub(super) fn takes_records(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    let log = &logs[token];
    (may_fetch(logs, partition, token) || (log.is_unused() && partition.is_in_sync()))
        && partition.is_follower()
        && !log.is_paused()
        && !log.is_truncating()
}

/// On a full disk a follower fetches while it is in sync, so that producers do not wait until it
/// has left the ISR, or if a coordinator needs it. Any other would rejoin, or make the high
/// watermark wait for it.
#[inline(always)]
pub(super) fn may_fetch(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    let log = &logs[token];
    log.is_open()
        && match logs.space(log.directory()) {
            DiskSpace::Available | DiskSpace::Low => true,
            DiskSpace::Full => partition.is_in_sync() || partition.is_needed_in_isr(),
            DiskSpace::Exhausted => false,
        }
}

/// Whether a follower holds records, and does not fetch for lack of space.
pub(super) fn is_suspended(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    let log = &logs[token];
    partition.is_follower()
        && log.is_open()
        && !log.is_loading()
        && !may_fetch(logs, partition, token)
        && log.log_start_offset() < log.end_offset()
}

/// Advances a suspended follower's log start offset, or returns the truncation that does so.
pub(super) fn delete_below(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    leader_start: Offset,
) -> OutOfRangeAction {
    let log = &logs[token];
    if leader_start >= log.end_offset() {
        return OutOfRangeAction::ResetTo(leader_start);
    }
    // The records above the high watermark may diverge from the leader's.
    let start = leader_start.min(log.high_watermark()).min(log.written_end_offset());
    delete_records(cx, logs, token, start);
    OutOfRangeAction::Continue
}

#[cold]
fn delete_records(cx: &mut Context<'_>, logs: &mut LogSet, token: Token, start: Offset) {
    logs.run(cx, token, |log, now, effects, _| log.delete_records(now, start, effects))
        .expect("the offset is within the log");
    let log = &logs[token];
    debug_assert!(log.log_start_offset() <= log.end_offset(), "the log start passes the log end");
    logs.schedule_flush(token);
}

/// Whether a follower is still storing fetched records or truncating, or its disk is behind.
#[inline(always)]
pub(super) fn waits_for_disk(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    is_active(logs, partition, token)
        && (!logs[token].meets_flush_policy() || is_blocked(logs, partition, token))
}

#[inline(always)]
pub(super) fn is_active(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    partition.is_follower() && matches!(logs[token].state(), LogState::Open | LogState::Opening)
}

/// Whether an active follower must not ask for more records.
#[inline(always)]
pub(super) fn is_blocked(logs: &LogSet, partition: &Partition, token: Token) -> bool {
    let log = &logs[token];
    let lags = !is_awaited(log, partition);
    log.is_truncating()
        || log.has_seal_backlog()
        // The checkpoint's sync would write the new records all at once, ahead of other appends.
        || (lags && log.is_checkpointing())
        || logs.write_back().blocks_follower(
            log.directory(),
            if lags { log.dirty_bytes() } else { 0 },
            partition.is_in_sync(),
        )
}

/// Whether the leader waits for this follower. It does so from the Fetch that reaches its high
/// watermark and its epoch, before the ISR has changed.
#[inline(always)]
fn is_awaited(log: &ManagedLog, partition: &Partition) -> bool {
    let has_epoch = || log.latest_leader_epoch() == Some(partition.leader_epoch());
    partition.is_in_sync() || (partition.has_caught_up(log) && has_epoch())
}

#[inline(always)]
fn append(
    now: Now,
    log: &mut ManagedLog,
    fetch_epoch: LeaderEpoch,
    records: &Bytes,
    spares: &mut Spares<AppendBatch>,
) -> Result<(), InvalidBatches> {
    if records.is_empty() {
        return Ok(());
    }
    let end = log.end_offset();
    let has_transaction = if let Ok(Some(batch)) = Batch::read(records)
        && batch.size() == records.len()
    {
        Batches::check(&batch, end, true)?;
        check_epoch(batch.header().leader_epoch, fetch_epoch)?;
        log.append_one_copied(now, &batch).map_err(refused)?;
        batch.header().is_transactional()
    } else {
        append_all(now, log, fetch_epoch, records, spares)?
    };
    if log.end_offset() > end {
        log.count_appended(end, has_transaction);
    }
    Ok(())
}

/// Appends the complete batches among `records`, or none if one is invalid. Returns whether any
/// belongs to a transaction.
#[inline(never)]
fn append_all(
    now: Now,
    log: &mut ManagedLog,
    fetch_epoch: LeaderEpoch,
    records: &Bytes,
    spares: &mut Spares<AppendBatch>,
) -> Result<bool, InvalidBatches> {
    let batches = Batches::parse_into(spares.take(), records, log.end_offset())?.batches;
    let epochs = batches.iter().map(|batch| batch.header().leader_epoch);
    // A leader sends the first batch whole or not at all, so its length must be damaged.
    let incomplete = || InvalidBatches::Corrupt("the first batch is incomplete".to_owned());
    let epoch = epochs.max().ok_or_else(incomplete)?;
    check_epoch(epoch, fetch_epoch)?;
    log.append_copied(now, &batches).map_err(refused)?;
    let has_transaction = batches.iter().any(|batch| batch.header().is_transactional());
    spares.recycle(batches);
    Ok(has_transaction)
}

#[inline(always)]
fn check_epoch(epoch: LeaderEpoch, fetch_epoch: LeaderEpoch) -> Result<(), InvalidBatches> {
    if epoch > fetch_epoch {
        // The leader was deposed and its log changed while it sent the response (KAFKA-18723).
        let error = format!("a batch has leader epoch {epoch}, later than that of the fetch");
        return Err(InvalidBatches::Corrupt(error));
    }
    Ok(())
}

#[cold]
fn refused(error: AppendError) -> InvalidBatches {
    InvalidBatches::Corrupt(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, batch, config, stamped, state};

    #[test]
    fn a_follower_rejects_later_epochs_and_fetches_again_once_records_are_stored() {
        let (mut test, mut partition) = (TestLogs::new(), Partition::default());
        let token = test.open(0, config(&[]));
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        partition.update(cx, &mut logs[token], &state(&[1, 2], 2, 3));
        for (epoch, expected) in [(4, None), (3, Some(None))] {
            let records = stamped(&batch(b"value"), 0, epoch);
            let (high_watermark, log_start) = (Offset(9), Offset(0));
            let data = LeaderData { records, high_watermark, log_start, diverging: None };
            let result = Followers::default().apply(cx, logs, &mut partition, token, &data);
            assert_eq!(result.ok(), expected, "epoch {epoch}");
        }
        assert_eq!(fetch_position(logs, &partition, token), None);
        test.settle();
        let position = fetch_position(test.manager.logs(), &partition, token).unwrap();
        assert_eq!((position.offset, position.high_watermark), (Offset(1), Offset(1)));
    }
}
