//! Partition-level APIs other than Produce and Fetch. A new one is an arm of
//! [`Operations::execute`].

use std::collections::VecDeque;
use std::iter::Enumerate;
use std::vec::IntoIter;

use base::{LeaderEpoch, Map, Offset, Set, Token};
use commitlog::{FoundTimestamp, ProducerState, Ticket};
use io_api::{Tunable, Tuning};
use protocol::ErrorCode;
use shard_messages::{
    ActiveProducer, EpochEnd, FoundOffset, ListOffset, Operation, OperationOutput, PartitionKey,
};

use super::acks::Slot;
use super::operation_purgatory::OperationPurgatory;
use super::partition::Partition;
use super::partitions::Partitions;
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::mail::Requester;

// The special timestamps of ListOffsets (KIP-734, KIP-405, KIP-1005, KIP-1023).
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The weight of the operations that run when a request arrives. The rest of all requests share as
/// much per turn.
pub(super) const OPERATIONS_PER_SLICE: Tunable = Tunable::new("operations", 1, 256);
/// Once the arrivals of a turn have run this many slices, further requests start in the backlog.
const ARRIVING_SLICES_PER_TURN: usize = 2;

/// The operations to [`Operations::run`] now.
pub(super) type Slice = Vec<(Slot, PartitionKey, Operation)>;

/// The operations of a request that have not started, with their positions in it.
type Remaining = Enumerate<IntoIter<(PartitionKey, Operation)>>;

/// Executes operations and tracks those that finish later.
#[derive(Debug, Default)]
pub(super) struct Operations {
    purgatory: OperationPurgatory,
    /// Parked requests that take turns.
    backlog: VecDeque<(Token, Remaining)>,
    /// The weight of what has run on arrival in this turn.
    arrivals: usize,
    /// Running timestamp searches.
    searches: Map<(Token, Ticket), (Slot, ListOffset)>,
    /// Those that wait until one of their log's has ended. The request memory limits them.
    queued_searches: Map<Token, VecDeque<(Slot, ListOffset)>>,
    /// Deletions that wait until the low watermark reaches an offset.
    deletions: Map<Token, Vec<(Slot, Offset)>>,
}

impl Operations {
    /// Parks a request, and returns its first slice unless the turn has had enough.
    pub(super) fn add(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        operations: Vec<(PartitionKey, Operation)>,
    ) -> Slice {
        let mut slice = Slice::new();
        cx.mail.charge_work(requester.shard, operations.len());
        if let Some(request) = self.purgatory.park(cx, requester, operations.len()) {
            let weight = OPERATIONS_PER_SLICE.count(cx.setup.tuning);
            let limit = if self.arrivals < ARRIVING_SLICES_PER_TURN * weight { weight } else { 0 };
            self.arrivals +=
                self.take((request, operations.into_iter().enumerate()), limit, &mut slice);
        }
        slice
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// The backlog's slice of this turn.
    pub(super) fn next_slice(&mut self, tuning: Tuning) -> Slice {
        let weight = OPERATIONS_PER_SLICE.count(tuning);
        let (mut slice, mut taken) = (Slice::new(), 0);
        while taken < weight
            && let Some(request) = self.backlog.pop_front()
        {
            taken += self.take(request, weight - taken, &mut slice);
        }
        slice
    }

    pub(super) fn end_of_turn(&mut self) {
        self.arrivals = 0;
    }

    /// Moves operations to `slice` until their weight reaches `limit`, and returns that weight. The
    /// rest of the request goes last.
    fn take(
        &mut self,
        (request, mut rest): (Token, Remaining),
        limit: usize,
        slice: &mut Slice,
    ) -> usize {
        let mut taken = 0;
        slice.reserve(rest.len().min(limit));
        while taken < limit
            && let Some((index, (key, operation))) = rest.next()
        {
            taken += weight(&operation);
            slice.push((Slot { request, index }, key, operation));
        }
        if rest.len() > 0 {
            self.backlog.push_back((request, rest));
        }
        taken
    }

    pub(super) fn run(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        (slot, key, operation): (Slot, PartitionKey, Operation),
    ) {
        // The request has waited for loading logs, but one may have begun to load since.
        let result = match must_wait(logs, key, &operation) {
            true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            false => self.execute(cx, logs, partitions, slot, (key, operation)),
        };
        if let Some(result) = result.transpose() {
            self.purgatory.complete(cx, slot, result);
        }
    }

    /// An operation has ended later, or on another shard.
    pub(super) fn complete(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: Result<OperationOutput, ErrorCode>,
    ) {
        self.purgatory.complete(cx, slot, result);
    }

    /// Whether a search or a deletion waits for the log.
    pub(super) fn waits_for(&self, log: Token) -> bool {
        self.deletions.contains_key(&log)
            || self.queued_searches.contains_key(&log)
            || self.searches.keys().any(|(it, _)| *it == log)
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.purgatory.contains(slot)
    }

    pub(super) fn parked(&self) -> usize {
        self.purgatory.len()
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, expired: &Set<Requester>) {
        self.purgatory.expire(cx, expired);
        self.backlog
            .retain(|(request, _)| self.purgatory.contains(Slot { request: *request, index: 0 }));
        self.searches.retain(|_, (slot, _)| self.purgatory.contains(*slot));
        self.queued_searches.retain(|_, queue| {
            queue.retain(|(slot, _)| self.purgatory.contains(*slot));
            !queue.is_empty()
        });
        self.deletions.retain(|_, waiting| {
            waiting.retain(|(slot, _)| self.purgatory.contains(*slot));
            !waiting.is_empty()
        });
    }

    /// Returns `None` if the operation completes its slot itself.
    fn execute(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        slot: Slot,
        (key, operation): (PartitionKey, Operation),
    ) -> Result<Option<OperationOutput>, ErrorCode> {
        Ok(match operation {
            Operation::ListOffset(query) => {
                let token = partitions.leader(logs, key)?;
                let found = self.list_offset(cx, logs, &partitions[token], token, slot, query)?;
                found.map(OperationOutput::ListOffset)
            }
            Operation::FindEpochEnd(query) => {
                let token = partitions.leader(logs, key)?;
                partitions[token].check_leader_epoch(query.current_epoch)?;
                let (epoch, end_offset) = logs[token].end_offset_for_epoch(query.epoch);
                Some(OperationOutput::FindEpochEnd(EpochEnd { epoch, end_offset }))
            }
            Operation::DescribeProducers(_) => {
                let producers = logs[partitions.replica(logs, key)?].producers();
                // No response can list more. The open transactions come first.
                let producers = producers.take(base::wire::ARRAY_ELEMENTS_MAX);
                Some(OperationOutput::DescribeProducers(producers.map(describe).collect()))
            }
            Operation::VerifyLog(check) => {
                let token = partitions.replica(logs, key)?;
                match check.offset {
                    Some(offset) => logs[token].suspect(offset),
                    None => logs[token].request_checks(),
                }
                logs.on_integrity_changed(token);
                Some(OperationOutput::VerifyLog(()))
            }
            Operation::DeleteRecords(deletion) => {
                let token = partitions.leader(logs, key)?;
                let start = delete_records(cx, logs, token, deletion.before)?;
                self.deletions.entry(token).or_default().push((slot, start));
                self.complete_deletions(cx, &logs[token], &partitions[token], token);
                None
            }
            Operation::WriteMarker(marker) => {
                let token = partitions.leader(logs, key)?;
                partitions[token].append_marker(cx.now, &mut logs[token], &marker, slot)?;
                partitions.guards_mut().on_marker(token, &marker);
                logs.schedule_flush(token);
                None
            }
        })
    }
}

/// Whether an operation needs a log that is loading. Both ends of a log that is being created are
/// known, and consumers and monitors ask for those of every new partition.
pub(super) fn must_wait(logs: &LogSet, key: PartitionKey, operation: &Operation) -> bool {
    let is_known = |log: &ManagedLog| {
        matches!(operation, Operation::ListOffset(it) if [EARLIEST, LATEST].contains(&it.timestamp))
            && log.is_being_created()
    };
    logs.is_any_loading()
        && logs.find(key).is_some_and(|it| logs[it].is_loading() && !is_known(&logs[it]))
}

/// ListOffsets.
impl Operations {
    /// Completes a timestamp search.
    pub(super) fn on_searched(
        &mut self,
        cx: &mut Context<'_>,
        log: &ManagedLog,
        partition: &Partition,
        search: (Token, Ticket),
        result: Result<Option<FoundTimestamp>, ErrorCode>,
    ) {
        // The log also searches for its own retention.
        let Some((slot, query)) = self.searches.remove(&search) else { return };
        let result = result.and_then(|found| search_result(log, partition, query, found));
        self.purgatory.complete(cx, slot, result.map(OperationOutput::ListOffset));
    }

    /// The timestamp that a running search looks for; `Some(None)` for the largest.
    pub(super) fn sought(&self, search: (Token, Ticket)) -> Option<Option<i64>> {
        let (_, query) = self.searches.get(&search)?;
        Some((query.timestamp != MAX_TIMESTAMP).then_some(query.timestamp))
    }

    pub(super) fn fail_searches(&mut self, cx: &mut Context<'_>, token: Token, error: ErrorCode) {
        for (_, (slot, _)) in self.searches.extract_if(|(log, _), _| *log == token) {
            self.purgatory.complete(cx, slot, Err(error));
        }
        for (slot, _) in self.queued_searches.remove(&token).unwrap_or_default() {
            self.purgatory.complete(cx, slot, Err(error));
        }
    }

    /// Starts as many of the log's queued searches as it takes. Call it whenever one has ended.
    pub(super) fn start_queued_searches(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        token: Token,
    ) {
        let Some(mut queue) = self.queued_searches.remove(&token) else { return };
        while !logs[token].has_too_many_searches()
            && let Some((slot, query)) = queue.pop_front()
        {
            let ticket = logs.run(cx, token, |log, _, effects, _| match query.timestamp {
                MAX_TIMESTAMP => log.find_max_timestamp(effects),
                timestamp => log.find_timestamp(timestamp, effects),
            });
            match ticket {
                Some(ticket) => _ = self.searches.insert((token, ticket), (slot, query)),
                // The log lacks segments or is closing, so another replica must answer.
                None => self.purgatory.complete(cx, slot, Err(ErrorCode::LEADER_NOT_AVAILABLE)),
            }
        }
        if !queue.is_empty() {
            self.queued_searches.insert(token, queue);
        }
    }

    fn list_offset(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partition: &Partition,
        token: Token,
        slot: Slot,
        query: ListOffset,
    ) -> Result<Option<FoundOffset>, ErrorCode> {
        partition.check_leader_epoch(query.leader_epoch)?;
        let log = &logs[token];
        let with_epoch = |offset: Option<Offset>| {
            let epoch = offset.and_then(|offset| log.leader_epoch_at(offset));
            (offset.unwrap_or(Offset(-1)), epoch.unwrap_or(LeaderEpoch::NONE))
        };
        let (offset, leader_epoch) = match query.timestamp {
            LATEST if query.is_follower => (log.written_end_offset(), partition.leader_epoch()),
            LATEST if partition.is_high_watermark_stale(log) => {
                return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
            }
            LATEST => (log.readable_end(query.read_committed), partition.leader_epoch()),
            EARLIEST => with_epoch(Some(log.log_start_offset())),
            EARLIEST_LOCAL => with_epoch(Some(log.local_log_start_offset())),
            LATEST_TIERED => with_epoch(log.latest_tiered_offset()),
            EARLIEST_PENDING_UPLOAD => with_epoch(earliest_pending_upload(log)),
            0.. if !log.is_remote(log.log_start_offset())
                && let Some(found) = log.known_timestamp(query.timestamp) =>
            {
                return search_result(log, partition, query, found).map(Some);
            }
            MAX_TIMESTAMP | 0.. => {
                self.queued_searches.entry(token).or_default().push_back((slot, query));
                self.start_queued_searches(cx, logs, token);
                return Ok(None);
            }
            _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
        };
        Ok(Some(FoundOffset { offset, timestamp: -1, leader_epoch }))
    }
}

/// Records that the client may not read yet do not count.
fn search_result(
    log: &ManagedLog,
    partition: &Partition,
    query: ListOffset,
    found: Option<FoundTimestamp>,
) -> Result<FoundOffset, ErrorCode> {
    match found.filter(|found| found.offset < log.readable_end(query.read_committed)) {
        Some(FoundTimestamp { offset, timestamp, leader_epoch }) => {
            Ok(FoundOffset { offset, timestamp, leader_epoch })
        }
        None if !query.is_follower && partition.is_high_watermark_stale(log) => {
            Err(ErrorCode::OFFSET_NOT_AVAILABLE)
        }
        None => Ok(FoundOffset::NONE),
    }
}

/// DeleteRecords.
impl Operations {
    /// Completes the deletions that every live replica has applied.
    pub(super) fn complete_deletions(
        &mut self,
        cx: &mut Context<'_>,
        log: &ManagedLog,
        partition: &Partition,
        token: Token,
    ) {
        let Some(waiting) = self.deletions.get_mut(&token) else { return };
        let start = log.log_start_offset();
        let is_alive = |node| cx.image.and_then(|it| it.broker(node)).is_some_and(|it| !it.fenced);
        let low = partition
            .followers()
            .map_or(start, |it| it.low_watermark(cx.now.mono, start, is_alive));
        for (slot, _) in waiting.extract_if(.., |(_, offset)| *offset <= low) {
            self.purgatory.complete(cx, slot, Ok(OperationOutput::DeleteRecords(low)));
        }
        if waiting.is_empty() {
            self.deletions.remove(&token);
        }
    }

    /// The logs with deletions that wait for followers.
    pub(super) fn deleting(&self) -> Vec<Token> {
        self.deletions.keys().copied().collect()
    }

    pub(super) fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// This broker no longer leads the partition.
    pub(super) fn fail_deletions(&mut self, cx: &mut Context<'_>, token: Token) {
        for (slot, _) in self.deletions.remove(&token).unwrap_or_default() {
            self.purgatory.complete(cx, slot, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
    }
}

/// Advances the log start offset, and returns the offset that the request stands for.
pub(super) fn delete_records(
    cx: &mut Context<'_>,
    logs: &mut LogSet,
    token: Token,
    before: Offset,
) -> Result<Offset, ErrorCode> {
    let config = &logs[token].config().log;
    if config.compact && !config.delete_by_retention {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let high_watermark = logs[token].high_watermark();
    let before = if before == Offset(-1) { high_watermark } else { before };
    if before.0 < 0 || before > high_watermark {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    logs.run(cx, token, |log, now, effects, _| log.delete_records(now, before, effects))
        .map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE)?;
    debug_assert!(
        logs[token].state() != commitlog::LogState::Open
            || logs[token].log_start_offset() >= before,
        "deleted records are still readable"
    );
    Ok(before)
}

/// The first offset that is not in remote storage. `None` for an empty or untiered log, and while a
/// new leader does not know it.
fn earliest_pending_upload(log: &ManagedLog) -> Option<Offset> {
    let start = log.log_start_offset();
    let is_all_local = log.is_tiered() && !log.is_remote(start) && start < log.written_end_offset();
    let after_remote = log.highest_remote_offset().map(|highest| highest.plus(1).max(start));
    after_remote.or(is_all_local.then_some(start))
}

/// An operation that reads, writes or creates files counts as several.
fn weight(operation: &Operation) -> usize {
    match operation {
        Operation::DeleteRecords(_) => 8,
        Operation::ListOffset(ListOffset { timestamp: MAX_TIMESTAMP | 0.., .. }) => 4,
        Operation::WriteMarker(_) => 3,
        _ => 1,
    }
}

fn describe(state: ProducerState) -> ActiveProducer {
    ActiveProducer {
        producer_id: state.producer_id,
        producer_epoch: state.producer_epoch,
        last_sequence: state.last_sequence,
        last_timestamp: state.last_timestamp,
        coordinator_epoch: state.coordinator_epoch,
        transaction_start: state.transaction_start,
    }
}
