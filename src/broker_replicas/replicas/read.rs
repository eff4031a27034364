//! Reads for consumers and followers (`ReplicaManager.readFromLog`).

use base::{Instant, LeaderEpoch, NodeId, Offset, Token};
use commitlog::{EndRead, Log, LogState, Read, ReadError, ReadPlan, ReadRequest, SteadyLog};
use io_api::Part;
use protocol::ErrorCode;
use shard_messages::{
    ClientLocation, FetchMode, FetchParams, FetchPartition, FetchSource, Fetched, FetchedDetails,
    Follower, Parts, Readiness,
};
use tiering::read::{FailureKind, Read as RemoteRead};

use super::blocker::Blocker;
use super::lookups::Lookups;
use super::partition::Partition;
use super::partitions::Partitions;
use super::remote::{RemoteReads, error_code};
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::setup::Setup;
use crate::throttle::{Quota, Throttle};

/// What the partitions of a fetch have now.
#[derive(Debug)]
pub(super) struct FetchData {
    pub(super) partitions: Vec<Fetched>,
    /// What counts towards the request's minimum bytes.
    pub(super) readiness: Readiness,
}

/// Why a replica does not serve a partition.
#[derive(Clone, Copy, Debug, derive_more::From)]
enum Refusal {
    #[from]
    Error(ErrorCode),
    /// The consumer is right to ask this replica, but another one has the records that it needs.
    DeadEnd,
}

#[derive(Debug)]
pub(super) struct Reader {
    /// Limits what followers outside the ISR are sent.
    throttle: Throttle,
    pub(super) remote: Box<RemoteReads>,
}

impl Reader {
    pub(super) fn new(setup: &Setup) -> Self {
        Self { throttle: Throttle::default(), remote: Box::new(RemoteReads::new(setup)) }
    }

    pub(super) fn set_quota(&mut self, now: Instant, quota: Quota) {
        self.throttle.set_quota(now, quota);
    }

    /// Reads the partitions in request order, up to the byte limit. If logs must look up offsets
    /// first, it returns the last of them, and must be repeated with the same `lookups`.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &Partitions,
        params: &FetchParams,
        lookups: &mut Lookups,
    ) -> Result<FetchData, (Token, Blocker)> {
        let mode = &params.mode;
        let mut budget = mode.bytes_max;
        let mut results = Vec::with_capacity(params.partitions.len());
        let (mut readiness, mut blocker) = (Readiness::NONE, None);
        for part in &params.partitions {
            let fetched = results.push_mut(Fetched::empty());
            let token = logs.find(part.key);
            if let Err(on) =
                self.read_partition(cx, logs, partitions, mode, part, token, budget, fetched)
            {
                lookups.keep(logs, on);
                (blocker, budget) = (Some(on), budget.saturating_sub(part.bytes_max));
                continue;
            }
            if fetched.error == ErrorCode::NOT_LEADER_OR_FOLLOWER && is_unknown(cx, mode, part) {
                fetched.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            }
            readiness += fetched.readiness;
            budget = budget.saturating_sub(fetched.bytes);
        }
        if let Some(on) = blocker {
            return Err(on);
        }
        lookups.release();
        Ok(FetchData { partitions: results, readiness })
    }

    /// What one partition counts towards `min_bytes`, or [`Readiness::IMMEDIATE`] if only a read of
    /// the whole request can tell.
    #[inline(never)]
    pub(super) fn count(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &Partitions,
        (mode, part): (&FetchMode, &FetchPartition),
        token: Option<Token>,
    ) -> Readiness {
        // A failed download is news only to the first read that meets it.
        if token.is_some_and(|it| logs[it].is_remote(part.offset)) {
            return Readiness::IMMEDIATE;
        }
        let (budget, mut fetched) = (mode.bytes_max, Fetched::empty());
        self.read_partition(cx, logs, partitions, mode, part, token, budget, &mut fetched)
            .map_or(Readiness::IMMEDIATE, |()| fetched.readiness)
    }

    /// Fills `fetched`, which is new and has no error. `budget` is what earlier partitions have
    /// left of the byte limit. `token` is the partition's current log, if it has one.
    #[inline(always)]
    pub(super) fn read_partition(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &Partitions,
        mode: &FetchMode,
        part: &FetchPartition,
        token: Option<Token>,
        budget: u32,
        fetched: &mut Fetched,
    ) -> Result<(), (Token, Blocker)> {
        let Some(token) = token else {
            reject(fetched, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            return Ok(());
        };
        let (log, partition) = (&logs[token], &partitions[token]);
        if let Err(refusal) = validate(cx, (log, partition), (mode, part), fetched) {
            refuse(cx, (log, partition), (mode, part), refusal, fetched);
            return Ok(());
        }
        if fetched.details.is_some() {
            fetched.readiness = Readiness::IMMEDIATE;
            return Ok(());
        }
        if log.state() == LogState::Opening {
            return Ok(());
        }
        let request = |up_to| read_request(mode, part, budget, up_to);
        let Some(follower) = mode.follower else {
            let request = request(log.readable_end(mode.read_committed));
            let result = match mode.source == FetchSource::Repair && is_in_doubt(log, part.offset) {
                true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                false => read_records(cx, logs, token, request, mode.read_committed, fetched)?,
            };
            return match result {
                // Waiting for `fetch.min.bytes` would only let this partition fall behind.
                Ok(()) if fetched.bytes > 0 && fetched.readiness.reaches(request.bytes_max) => {
                    fetched.readiness = Readiness::IMMEDIATE;
                    Ok(())
                }
                Ok(()) => Ok(()),
                Err(error) => {
                    self.read_elsewhere(cx, logs, (token, error), (mode, part), budget, fetched)
                }
            };
        };
        let (now, replica) = (cx.now.mono, (part.key, follower.node));
        let end = log.written_end_offset();
        let leader = partition.followers().expect("the fetch was validated");
        let is_in_sync = leader.is_in_maximal_isr(follower.node);
        let offset = part.next_send_offset.min(end).max(part.offset);
        // Delaying a follower for which the high watermark waits would delay producers. Outside
        // the ISR, nothing is sent ahead of an acknowledgement.
        let is_admitted = is_in_sync
            || (offset == part.offset
                && (self.throttle.admits_read(now, replica, offset)
                    || leader.is_caught_up(now, follower.node, end)));
        // An empty read still reports an offset that is out of range.
        let request = ReadRequest { offset, ..request(if is_admitted { end } else { offset }) };
        if let Err(error) = read_records(cx, logs, token, request, false, fetched)? {
            reject_follower(&logs[token], offset, error, fetched);
        }
        if !is_in_sync && offset == part.offset {
            self.throttle.record_read(now, replica, offset, fetched.bytes);
        }
        if is_high_watermark_due(follower, part, fetched.high_watermark) {
            fetched.readiness = Readiness::IMMEDIATE;
        }
        Ok(())
    }

    /// Serves a consumer for which the local log has returned `error`, if its offset is remote, or
    /// is the earliest one of a log that has lost its first records.
    #[cold]
    fn read_elsewhere(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        (token, error): (Token, ErrorCode),
        (mode, part): (&FetchMode, &FetchPartition),
        budget: u32,
        fetched: &mut Fetched,
    ) -> Result<(), (Token, Blocker)> {
        let (log, committed) = (&logs[token], mode.read_committed);
        let request = read_request(mode, part, budget, log.readable_end(committed));
        if mode.source != FetchSource::Repair
            && let Some(offset) = log.first_intact_for(part.offset)
        {
            return read_later(cx, logs, token, ReadRequest { offset, ..request }, mode, fetched);
        }
        if error != ErrorCode::OFFSET_OUT_OF_RANGE || !log.is_remote(part.offset) {
            *fetched = failed_read(mode, error);
            if mode.source == FetchSource::Repair
                && error == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && let Some(end) = log.missing_until(part.offset)
            {
                // Replicas that lack the same records must not wait for each other.
                (fetched.error, fetched.log_start_offset) = (ErrorCode::REPLICA_NOT_AVAILABLE, end);
            } else if mode.source == FetchSource::Repair {
                fetched.log_start_offset = log.log_start_offset();
            }
            return Ok(());
        }
        match self.remote.read(cx, (token, log), request, committed) {
            RemoteRead::Records(records) => {
                // The cache may have no room for more.
                fetched.readiness = Readiness::IMMEDIATE;
                fetched.parts = Vec::from_iter(records.parts.into_iter().map(Part::Bytes)).into();
                (fetched.bytes, fetched.first_batch_bytes) = (records.bytes, records.first_bytes);
                fetched.exceeds_limit = records.bytes > request.bytes_max;
                fetched.set_aborted(records.aborted.iter().map(|it| (it.producer, it.first)));
                if mode.source == FetchSource::Repair {
                    // The other replica must be able to tell that these records are not local.
                    fetched.log_start_offset = log.local_log_start_offset();
                }
            }
            RemoteRead::Limited | RemoteRead::Pending | RemoteRead::Throttled => {}
            RemoteRead::Failed { kind, is_new } => {
                // Some consumers fetch again without a pause, so only news ends their wait.
                let readiness = if is_new { Readiness::IMMEDIATE } else { Readiness::NONE };
                let error = match kind {
                    FailureKind::Deleted => ErrorCode::OFFSET_OUT_OF_RANGE,
                    kind => error_code(kind),
                };
                *fetched = Fetched { readiness, ..Fetched::rejected(error) };
            }
            RemoteRead::Local => {
                let request = ReadRequest { offset: log.local_log_start_offset(), ..request };
                return read_later(cx, logs, token, request, mode, fetched);
            }
        }
        fetched.is_remote = true;
        Ok(())
    }
}

/// Answers a consumer with the local records after offsets that have none.
fn read_later(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    request: ReadRequest,
    mode: &FetchMode,
    fetched: &mut Fetched,
) -> Result<(), (Token, Blocker)> {
    if let Err(error) = read_records(cx, logs, token, request, mode.read_committed, fetched)? {
        *fetched = failed_read(mode, error);
    }
    Ok(())
}

/// Records that await a repair leave a consumer nowhere else to go until the metadata changes.
fn failed_read(mode: &FetchMode, error: ErrorCode) -> Fetched {
    match error == ErrorCode::NOT_LEADER_OR_FOLLOWER && mode.is_consumer() {
        true => lasting_refusal(),
        false => Fetched::rejected(error),
    }
}

/// A refusal that the consumer's next fetch may get again. Java and franz-go send that without a
/// pause, so it does not end the request's wait.
fn lasting_refusal() -> Fetched {
    Fetched { readiness: Readiness::NONE, ..Fetched::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
}

#[cold]
fn refuse(
    cx: &Context<'_>,
    (log, partition): (&ManagedLog, &Partition),
    (mode, part): (&FetchMode, &FetchPartition),
    refusal: Refusal,
    fetched: &mut Fetched,
) {
    match refusal {
        Refusal::Error(code) => reject(fetched, code),
        Refusal::DeadEnd if partition.is_leader() => *fetched = refusal_at_end(log),
        Refusal::DeadEnd => *fetched = send_away(cx, mode, part),
    }
}

/// A leader's result at a dead end. With its offsets, the home shard can send an empty one instead.
#[cold]
fn refusal_at_end(log: &ManagedLog) -> Fetched {
    Fetched {
        high_watermark: log.high_watermark(),
        last_stable_offset: log.last_stable_offset(),
        log_start_offset: log.log_start_offset(),
        ..lasting_refusal()
    }
}

/// A follower's result at a dead end (decision 0108). After an error, franz-go and older Java
/// consumers stay, but all of them obey a preferred replica. That waits too, because the leader
/// sends the consumer back while the metadata of the two differs.
#[cold]
fn send_away(cx: &Context<'_>, mode: &FetchMode, part: &FetchPartition) -> Fetched {
    let state = cx.image.and_then(|it| it.partition(part.key.topic, part.key.partition));
    let leader = state.map(|it| it.leader).filter(|it| ![NodeId::NONE, cx.setup.node].contains(it));
    let is_rack_aware = matches!(mode.source, FetchSource::Nearest(_));
    leader.filter(|_| is_rack_aware).map_or_else(lasting_refusal, Fetched::redirected)
}

/// Whether a follower is sent a high watermark at once, even without records.
#[inline(always)]
pub(super) fn is_high_watermark_due(
    follower: Follower,
    part: &FetchPartition,
    high_watermark: Offset,
) -> bool {
    follower.awaits_high_watermark && part.high_watermark < high_watermark.min(part.offset)
}

#[inline(always)]
fn read_request(
    mode: &FetchMode,
    part: &FetchPartition,
    budget: u32,
    up_to: Offset,
) -> ReadRequest {
    // The first batch of a response is returned however large it is.
    let at_least_one = budget == mode.bytes_max;
    ReadRequest { offset: part.offset, up_to, bytes_max: part.bytes_max.min(budget), at_least_one }
}

/// Consumers may skip such a gap, but another replica's repair must not take it for evidence.
#[cold]
fn is_in_doubt(log: &Log, offset: Offset) -> bool {
    log.is_doubtful(offset) && log.missing_until(offset).is_some()
}

/// Whether a consumer reads a topic that this shard's metadata lacks. It can be deleted while the
/// fetch waits, or on its way from the home shard. A topic that this shard has yet to learn of gets
/// the same error, as on a Kafka broker whose metadata lags, and clients retry it.
#[cold]
fn is_unknown(cx: &Context<'_>, mode: &FetchMode, part: &FetchPartition) -> bool {
    mode.is_consumer() && cx.image.is_some_and(|image| image.topic(part.key.topic).is_none())
}

#[inline]
fn reject(fetched: &mut Fetched, error: ErrorCode) {
    (fetched.error, fetched.readiness) = (error, Readiness::IMMEDIATE);
}

#[cold]
fn reject_follower(log: &Log, offset: Offset, error: ErrorCode, fetched: &mut Fetched) {
    if error == ErrorCode::OFFSET_OUT_OF_RANGE && log.is_remote(offset) {
        // The offsets stay: Kafka's followers take the log start offset from this response.
        reject(fetched, ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
    } else {
        *fetched = Fetched::rejected(error);
    }
}

/// If the fetcher's log has diverged from this one: the last common epoch and its end offset.
#[inline(always)]
pub(super) fn diverging_epoch(
    log: &SteadyLog,
    part: &FetchPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    if part.last_epoch == LeaderEpoch::NONE {
        return Ok(None);
    }
    let (epoch, end) = log.end_offset_for_epoch(part.last_epoch);
    if epoch == LeaderEpoch::NONE {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok((epoch < part.last_epoch || end < part.offset).then_some((epoch, end)))
}

/// Whether the fetch starts at the beginning of a log that is being created. Its empty result is
/// known, so it need not delay the other partitions of its request.
#[cold]
pub(super) fn needs_no_files(log: &ManagedLog, part: &FetchPartition) -> bool {
    log.is_being_created() && part.offset == Offset(0) && part.last_epoch == LeaderEpoch::NONE
}

/// Checks that this replica may serve the partition, and if so fills in all but the records.
#[inline(always)]
fn validate(
    cx: &Context<'_>,
    (log, partition): (&ManagedLog, &Partition),
    (mode, part): (&FetchMode, &FetchPartition),
    fetched: &mut Fetched,
) -> Result<(), Refusal> {
    let offset = part.offset;
    match mode.source {
        FetchSource::Leader => partition.check_leader(log)?,
        FetchSource::AnyReplica | FetchSource::Repair | FetchSource::Nearest(_) => {
            partition.check_replica(log)?
        }
    }
    partition.count_work(0);
    partition.check_leader_epoch(part.leader_epoch)?;
    if log.is_truncating() || (log.state() == LogState::Opening && !needs_no_files(log, part)) {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
    }
    if let Some(follower) = mode.follower
        && !partition.followers().is_some_and(|leader| leader.has_follower(follower.node))
    {
        // The follower's metadata may be newer.
        return Err(ErrorCode::UNKNOWN_LEADER_EPOCH.into());
    }
    if is_dead_end(cx.now.mono, (log, partition), mode, offset) {
        return Err(Refusal::DeadEnd);
    }
    if !partition.is_leader() && offset > log.written_end_offset() {
        // An offset that is known to exist must not reset the consumer's position (KIP-392).
        if offset <= log.end_offset() || Some(offset) <= partition.leader_high_watermark() {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE.into());
        }
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE.into());
    }
    if log.has_damaged_segments() && must_read_from_leader(cx, partition, mode, part) {
        return Err(Refusal::DeadEnd);
    }
    let log_start_offset = log.log_start_offset();
    let diverging = diverging_epoch(log, part)?;
    let preferred_replica =
        preferred_replica(cx, partition, mode, part).filter(|_| offset >= log_start_offset);
    if diverging.is_some() || preferred_replica.is_some() {
        let aborted = Vec::new();
        fetched.details = Some(Box::new(FetchedDetails { aborted, diverging, preferred_replica }));
    }
    fetched.high_watermark = log.high_watermark();
    fetched.last_stable_offset = log.last_stable_offset();
    fetched.log_start_offset = log_start_offset;
    Ok(())
}

/// The follower to which this leader sends a rack-aware consumer, if any.
#[inline(always)]
pub(super) fn preferred_replica(
    cx: &Context<'_>,
    partition: &Partition,
    mode: &FetchMode,
    part: &FetchPartition,
) -> Option<NodeId> {
    let FetchSource::Nearest(client) = &mode.source else { return None };
    let (ClientLocation { rack, listener }, leader) = (&**client, partition.followers()?);
    let id = (part.key.topic, part.key.partition);
    replication_rules::preferred_read_replica(cx.image?, leader, rack, listener, id, part.offset)
}

/// Whether a consumer has read all that this replica has, and may get no more: a leader has
/// probably been replaced, or a follower is out of sync. Clients would stay for minutes.
#[inline]
fn is_dead_end(
    now: Instant,
    (log, partition): (&ManagedLog, &Partition),
    mode: &FetchMode,
    offset: Offset,
) -> bool {
    let is_abandoned = partition.watch.abandoned_until.is_some_and(|it| now < it);
    let is_stale = match partition.is_leader() {
        true => is_abandoned && mode.is_consumer(),
        false => {
            (is_abandoned || !partition.is_in_sync())
                && matches!(mode.source, FetchSource::Nearest(_))
        }
    };
    is_stale && offset >= log.readable_end(mode.read_committed)
}

/// Whether this follower sends a consumer back to the leader. Both judge by the metadata, so that
/// the leader does not send it here again.
#[cold]
fn must_read_from_leader(
    cx: &Context<'_>,
    partition: &Partition,
    mode: &FetchMode,
    part: &FetchPartition,
) -> bool {
    let id = (part.key.topic, part.key.partition);
    !partition.is_leader()
        && mode.source != FetchSource::Repair
        && cx.image.is_some_and(|image| image.has_damage_from(cx.setup.node, id, part.offset))
}

/// Adds the local records to `fetched`, or leaves it unchanged and returns the error code.
#[inline(always)]
fn read_records(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    request: ReadRequest,
    read_committed: bool,
    fetched: &mut Fetched,
) -> Result<Result<(), ErrorCode>, (Token, Blocker)> {
    if read_cached(&mut logs[token], &request, read_committed, fetched) {
        return Ok(Ok(()));
    }
    plan_read(cx, logs, token, request, read_committed, fetched)
}

/// Adds all requested records to `fetched` if they are in memory and within the limit. Otherwise it
/// returns false.
#[inline(always)]
pub(super) fn read_cached(
    log: &mut ManagedLog,
    request: &ReadRequest,
    read_committed: bool,
    fetched: &mut Fetched,
) -> bool {
    let parts;
    (fetched.bytes, fetched.first_batch_bytes, parts) =
        match log.read_at_end(request, read_committed) {
            EndRead::NeedsPlan => return false,
            EndRead::Nothing => return true,
            EndRead::Batch(it) => (it.len() as u32, it.len() as u32, Parts::One(Part::Bytes(it))),
            EndRead::Batches(parts, bytes) => (bytes, parts[0].len() as u32, Parts::Many(parts)),
        };
    debug_assert!(matches!(fetched.parts, Parts::None), "a result has the records of one read");
    // Dropping nothing would cost a call.
    std::mem::forget(std::mem::replace(&mut fetched.parts, parts));
    (fetched.readiness, fetched.next_offset) = (Readiness::bytes(fetched.bytes), request.up_to);
    true
}

/// [`read_records`] for any request.
#[inline(never)]
fn plan_read(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    request: ReadRequest,
    read_committed: bool,
    fetched: &mut Fetched,
) -> Result<Result<(), ErrorCode>, (Token, Blocker)> {
    let read = if read_committed { Log::read_committed } else { Log::read };
    match logs.run(cx, token, |log, _, effects, _| read(log, request, effects)) {
        Ok(Read::Plan(plan)) => {
            fetched.readiness = readiness(&plan, request.bytes_max);
            fetched.parts = plan.parts.into();
            fetched.bytes = plan.bytes;
            fetched.first_batch_bytes = plan.first_bytes;
            if plan.is_below_exact {
                fetched.next_offset = plan.below;
            }
            fetched.exceeds_limit = plan.bytes > request.bytes_max;
            if read_committed {
                let aborted = logs[token].aborted_transactions(request.offset, plan.below);
                fetched.set_aborted(aborted.map(|it| (it.producer_id, it.first_offset)));
            }
        }
        Ok(Read::Locating(ticket)) => return Err((token, Blocker::Lookup(ticket))),
        Ok(Read::Busy) => return Err((token, Blocker::Busy)),
        Err(error) => {
            logs.on_integrity_changed_if_needed(token);
            return Ok(Err(match error {
                // Every client retries this code, with the metadata that shows a handover.
                ReadError::AwaitsRepair => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                ReadError::NotOpen => ErrorCode::KAFKA_STORAGE_ERROR,
                ReadError::Corrupt => ErrorCode::CORRUPT_MESSAGE,
                ReadError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            }));
        }
    }
    Ok(Ok(()))
}

/// What a read counts towards the minimum bytes of its request (`DelayedFetch`).
fn readiness(plan: &ReadPlan, bytes_max: u32) -> Readiness {
    if plan.has_later_segment {
        // Waiting cannot make this read any larger.
        Readiness::IMMEDIATE
    } else if plan.is_limited {
        Readiness::bytes(plan.bytes.max(bytes_max))
    } else {
        Readiness::bytes(plan.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config, fetch_params, state};

    #[test]
    fn only_the_first_batch_of_a_response_may_exceed_the_limit() {
        let (mut test, mut partitions) = (TestLogs::new(), Partitions::default());
        for index in 0..2 {
            let token = test.open(index, config(&[]));
            // A log that is read caches the batch, whose size would otherwise need a lookup.
            let (offset, up_to) = (Offset(0), Offset(0));
            let request = ReadRequest { offset, up_to, bytes_max: 0, at_least_one: false };
            test.manager.logs_mut()[token].read(request, &mut Vec::new()).unwrap();
            test.commit(token);
            let log = &mut test.manager.logs_mut()[token];
            partitions.add(token).update(&test.shard.cx(), log, &state(&[1], 1, 0));
        }
        let mut params = fetch_params(3);
        params.mode.bytes_max = 1;
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        let lookups = &mut Lookups::default();
        let data = Reader::new(cx.setup).read(cx, logs, &partitions, &params, lookups).unwrap();
        let found: Vec<_> = data.partitions.iter().map(|it| (it.error, it.bytes > 0)).collect();
        let unknown = (ErrorCode::NOT_LEADER_OR_FOLLOWER, false);
        assert_eq!(found, [(ErrorCode::NONE, true), (ErrorCode::NONE, false), unknown]);
    }
}
