//! Reads and searches below the local log start offset (KIP-405).

use std::ops::{Range, RangeInclusive};

use base::{Duration, Instant, Map, Offset, Token, TopicId, Uuid};
use commitlog::{FoundTimestamp, ReadRequest, Ticket};
use io_api::RemoteEvent;
use protocol::ErrorCode;
use shard_messages::{PartitionKey, Request};
use telemetry::{RemoteCounters, TieringReport};
use tiering::read::{self, Abort, Catalog, Failure, FailureKind, Found, Query, Read};
use tiering::read::{ReadEvent, RemoteReader, Span};
use tiering::{Lineage, Segment, SegmentIndex};

use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::setup::Setup;

/// A failure is logged once per interval, and only so many different ones.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const WARNINGS_MAX: usize = 16;

/// The remote segments of a partition, once its metadata is loaded, and a time up to which they
/// are complete.
pub(super) type SegmentIndexes<'a> =
    &'a dyn Fn(PartitionKey) -> Option<(&'a SegmentIndex, Instant)>;

pub(super) type SearchResult = Result<Option<FoundTimestamp>, ErrorCode>;

#[derive(Debug)]
pub(super) enum RemoteUpdate {
    /// Reads of this log at these offsets may now have another result.
    Changed(Token, OffsetRanges),
    /// The store lacks an object of this partition.
    Missing(PartitionKey),
    /// The result of a search in both tiers.
    Searched((Token, Ticket), SearchResult),
}

/// Disjoint ranges, in ascending order.
#[derive(Debug)]
pub(super) struct OffsetRanges(Vec<RangeInclusive<Offset>>);

impl OffsetRanges {
    fn new(mut ranges: Vec<RangeInclusive<Offset>>) -> Self {
        ranges.sort_unstable_by_key(|it| *it.start());
        ranges.dedup_by(|next, kept| {
            let overlaps = next.start() <= kept.end();
            if overlaps {
                *kept = *kept.start()..=*kept.end().max(next.end());
            }
            overlaps
        });
        Self(ranges)
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        let index = self.0.partition_point(|it| *it.end() < offset);
        self.0.get(index).is_some_and(|it| it.contains(&offset))
    }
}

/// Connects the shard's [`RemoteReader`] to its logs.
#[derive(Debug)]
pub struct RemoteReads {
    reader: RemoteReader,
    /// The local search that each remote one continues, and what that has found.
    searches: Map<Token, ((Token, Ticket), Option<FoundTimestamp>)>,
    counters: Map<TopicId, RemoteCounters>,
    /// The failures that were logged lately.
    warnings: Vec<(Instant, Token, String)>,
}

/// For the host of tiered storage.
impl RemoteReads {
    pub(super) fn new(setup: &Setup) -> Self {
        let (searches, counters, warnings) = Default::default();
        Self {
            reader: RemoteReader::new(&setup.shared.remote_reads).with_tuning(setup.tuning),
            searches,
            counters,
            warnings,
        }
    }

    pub fn on_remote(&mut self, now: Instant, event: RemoteEvent) {
        self.reader.on_remote(now, event);
    }

    /// Applies `remote.log.manager.fetch.max.bytes.per.second`.
    pub fn set_quota(&mut self, now: Instant, bytes_per_second: i64) {
        let rate = (bytes_per_second < i64::MAX).then_some(bytes_per_second.unsigned_abs());
        self.reader.set_quota(now, rate);
    }

    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        self.reader.next_timer(now)
    }

    pub fn report(&self, report: &mut TieringReport) {
        report.reads = self.reader.report();
        report.times.downloads = self.reader.download_times();
        report.times.fetch_throttle = self.reader.throttle_times();
        report.topics.extend(self.counters.iter().map(|(topic, counters)| (*topic, *counters)));
    }
}

/// For the replica manager.
impl RemoteReads {
    /// The records come with the aborted transactions of both tiers.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        (token, log): (Token, &ManagedLog),
        ReadRequest { offset, up_to, bytes_max, at_least_one }: ReadRequest,
        read_committed: bool,
    ) -> Read {
        self.request_visit(cx);
        let local_start = log.local_log_start_offset();
        let request = read::ReadRequest {
            offset,
            up_to,
            local_start,
            bytes_max,
            at_least_one,
            read_committed,
        };
        let mut read = self.reader.read(cx.now.mono, token, request);
        let Read::Records(records) = &mut read else { return read };
        if read_committed {
            let local = log.aborted_transactions(records.local_from, records.end);
            records.aborted.extend(local.map(|it| Abort {
                producer: it.producer_id,
                first: it.first_offset,
                marker: it.last_offset,
                stable: it.last_stable_offset,
            }));
        }
        if !records.is_reread {
            let counters = self.counters.entry(log.key().topic).or_default();
            counters.fetch_requests += 1;
            counters.fetch_bytes += u64::from(records.bytes);
        }
        read
    }

    /// Continues a finished local search for `timestamp`, or for the largest one. In this order, a
    /// segment that leaves the disk meanwhile is not missed.
    pub(super) fn search(
        &mut self,
        cx: &mut Context<'_>,
        search: (Token, Ticket),
        timestamp: Option<i64>,
        local: Option<FoundTimestamp>,
    ) {
        self.request_visit(cx);
        let largest = Query::Largest(local.map_or(0, |found| found.timestamp));
        let id = self.reader.search(search.0, timestamp.map_or(largest, Query::First));
        self.searches.insert(id, (search, local));
    }

    /// Cancels the searches that nobody waits for.
    pub(super) fn retain_searches(
        &mut self,
        cx: &mut Context<'_>,
        is_awaited: impl Fn((Token, Ticket)) -> bool,
    ) {
        if self.searches.extract_if(|_, (search, _)| !is_awaited(*search)).count() > 0 {
            self.request_visit(cx);
            self.reader.retain_searches(|id| self.searches.contains_key(&id));
        }
    }

    /// The log is gone, or its epoch history may have changed.
    pub(super) fn forget(&mut self, cx: &mut Context<'_>, token: Token, topic: TopicId) {
        if self.reader.has_cursors(token) {
            self.request_visit(cx);
            self.reader.forget(token);
        }
        self.retain_searches(cx, |(log, _)| log != token);
        if cx.topic_name(topic).is_none()
            && let Some(counters) = self.counters.remove(&topic)
        {
            *self.counters.entry(TopicId::ZERO).or_default() += counters;
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        indexes: SegmentIndexes<'_>,
    ) -> Vec<RemoteUpdate> {
        let (now, mut updates) = (cx.now.mono, Vec::new());
        let events = self.reader.advance(now, &Tiers { logs, indexes }, &mut |it| {
            cx.effects.remote(it.token, it.segment, it.operation);
        });
        let mut changed: Map<Token, Vec<_>> = Map::default();
        for event in events {
            match event {
                ReadEvent::Changed(log, offsets) => changed.entry(log).or_default().push(offsets),
                ReadEvent::Failed(log, failure) => self.on_failed(now, (log, &logs[log]), failure),
                ReadEvent::Missing(log) => updates.push(RemoteUpdate::Missing(logs[log].key())),
                ReadEvent::Searched(id, result) => {
                    let (search, local) = self.searches.remove(&id).expect("it was not cancelled");
                    let result = result.map(|found| found.map(found_timestamp).or(local));
                    updates.push(RemoteUpdate::Searched(search, result.map_err(error_code)));
                }
            }
        }
        for (log, ranges) in changed {
            updates.push(RemoteUpdate::Changed(log, OffsetRanges::new(ranges)));
        }
        updates
    }

    /// A turn with only fetches skips the background work, unless it has another message. Checking
    /// for remote reads in every turn would cost all other fetches.
    fn request_visit(&self, cx: &mut Context<'_>) {
        if self.reader.next_timer(cx.now.mono).is_none_or(|at| at > cx.now.mono) {
            cx.request(cx.setup.shard, Token::NONE, Request::RemoteRead);
        }
    }

    fn on_failed(&mut self, now: Instant, (token, log): (Token, &ManagedLog), failure: Failure) {
        let (Failure { kind, message: error, .. }, partition) = (failure, log.partition());
        if matches!(kind, FailureKind::NotReady | FailureKind::Deleted) {
            return tracing::debug!(%partition, error, "cannot read remote storage");
        }
        let counters = self.counters.entry(log.key().topic).or_default();
        counters.fetch_requests += 1;
        counters.fetch_errors += 1;
        self.warnings.retain(|(until, ..)| now < *until);
        let is_repeated = self.warnings.iter().any(|it| it.1 == token && it.2 == error);
        if !is_repeated && self.warnings.len() < WARNINGS_MAX {
            tracing::warn!(%partition, error, "cannot read remote storage");
            self.warnings.push((now + WARNING_INTERVAL, token, error));
        }
    }
}

/// What a client is told. Consumers keep their position, and retry unless the data is corrupt.
/// A search or a share partition continues after deleted records once the log start has risen.
pub fn error_code(kind: FailureKind) -> ErrorCode {
    match kind {
        FailureKind::NotReady | FailureKind::Deleted => ErrorCode::REPLICA_NOT_AVAILABLE,
        FailureKind::Unavailable => ErrorCode::KAFKA_STORAGE_ERROR,
        FailureKind::Corrupt => ErrorCode::CORRUPT_MESSAGE,
    }
}

fn found_timestamp(Found { offset, timestamp, leader_epoch }: Found) -> FoundTimestamp {
    FoundTimestamp { offset, timestamp, leader_epoch }
}

struct Tiers<'a, 'b> {
    logs: &'a LogSet,
    indexes: SegmentIndexes<'b>,
}

impl Catalog for Tiers<'_, '_> {
    fn remote_offsets(&self, log: Token) -> Range<Offset> {
        self.logs[log].log_start_offset()..self.logs[log].local_log_start_offset()
    }

    fn span(&self, log: Token, offset: Offset) -> Result<Span, Failure> {
        let log = &self.logs[log];
        let lineage = Lineage::new(log.leader_epochs(), log.written_end_offset());
        let span = Span::find((self.indexes)(log.key()).map(|it| it.0), lineage, offset);
        span.map(|it| it.with_message_bytes_max(log.config().batch_bytes_max)).map_err(
            |mut failure| {
                // The epochs go with the log start, before the metadata shows the deletion.
                if offset < log.log_start_offset() {
                    failure.kind = FailureKind::Deleted;
                }
                failure
            },
        )
    }

    fn confirms(&self, log: Token, segment: Uuid, since: Instant) -> bool {
        let index = (self.indexes)(self.logs[log].key()).filter(|(_, at)| *at >= since);
        index.and_then(|(index, _)| index.get(segment)).is_some_and(Segment::is_finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_in_any_order_contain_exactly_their_offsets() {
        let ranges = [(7, 7), (1, 5), (2, 3), (9, 10), (10, 11)];
        let ranges = OffsetRanges::new(ranges.map(|(from, to)| Offset(from)..=Offset(to)).into());
        let contained = (0..14).filter(|it| ranges.contains(Offset(*it)));
        assert_eq!(Vec::from_iter(contained), [1, 2, 3, 4, 5, 7, 9, 10, 11]);
    }
}
