//! The follower's side of a stream: a fetch session in which the leader responds without waiting
//! for the next request, and requests are sent without waiting for a response (decision 0068).

use base::{Bookmark, Duration, Instant, Loan, Offset, RecentMap, SortedSet, Spares, Token};
use broker_codecs::{FollowerPosition, LeaderData};
use network::STREAM_REQUESTS_MAX;
use shard_messages::PartitionKey;

use super::fetch_session::FetchSession;
use super::stale::StaleKeys;
use crate::context::Context;
use crate::fetch_memory::{Allowance, FetchMemory};
use crate::inter_broker::RequestId;
use crate::replicas::StreamedLogs;

/// Each request restarts the leader's wait. After this time without a response, one must not wait,
/// or frequent changes of idle partitions would make a healthy leader look silent.
const UNANSWERED_TIME_MAX: Duration = Duration::from_millis(500);

/// The new log end offset, `None` if it is not known, or why the records are invalid.
pub(super) type Applied = Result<Option<Offset>, String>;

#[derive(Debug, Default)]
pub(super) struct Stream {
    /// Set by the first request.
    pub(super) id: Option<RequestId>,
    /// The number of the next request.
    requests: u32,
    /// Counts the responses, and wraps.
    responses: u32,
    /// When the first request after the last response was sent.
    unanswered_since: Option<Instant>,
    /// The partitions whose results are applied. Any other needs a restart.
    cursors: RecentMap<PartitionKey, Cursor>,
    /// The latest request that has started a partition.
    started_in: u32,
    /// Partitions that are to be acknowledged once they have stored the records below an offset.
    storing: Vec<Storing>,
    /// Partitions with a cursor that have done so, each once. They need no sorting.
    stored: Vec<Bookmark<PartitionKey>>,
    /// The responses since the last request. The next one waits for the partitions of the first.
    unconfirmed: u32,
    awaited: usize,
    deadline: Instant,
    /// Whether a position may have changed.
    has_changes: bool,
    window: Window,
    spare_positions: Spares<(PartitionKey, Option<FollowerPosition>)>,
}

#[derive(Debug)]
struct Storing {
    /// The partition among the cursors, and its [`Cursor::log`].
    mark: Bookmark<PartitionKey>,
    log: Token,
    end: Offset,
    /// Whether its records were appended in this turn, so that they cannot be written yet.
    is_new: bool,
}

#[derive(Debug)]
struct Cursor {
    /// See [`crate::replicas::StreamedLog`].
    log: Token,
    /// The request that has started the partition. Responses to earlier ones are stale.
    since: u32,
    /// The leader epoch, the offset at which the next records continue, and the log start offset in
    /// the session.
    expected: FollowerPosition,
    /// Whether the leader has chosen that offset. It may be wrong after a limited read.
    is_continued: bool,
    /// The fetch offset in the session.
    acknowledged: Offset,
    /// Whether it is in `storing`, and in `stored`.
    is_listed: bool,
    is_stored: bool,
    /// The request that waits for it.
    awaited_by: Option<u32>,
}

/// The bytes that may be in flight. They are borrowed anew once per round trip.
#[derive(Debug, Default)]
struct Window {
    bytes: usize,
    loan: Option<Loan>,
    /// The loan for a larger window, which responses in flight may still use.
    previous: Option<Loan>,
    /// The request whose response ends the round trip, and the bytes that have arrived in it.
    round: Option<(u32, usize)>,
    /// The bytes of the last round trip, or half of the previous value if that is more.
    recent_bytes: usize,
}

/// Responses.
impl Stream {
    pub(super) fn new(recent_bytes: usize) -> Self {
        let window = Window { recent_bytes, ..Window::default() };
        Self { has_changes: true, window, ..Self::default() }
    }

    /// Counts a response to request `sequence`. The next request waits at most `wait` for it.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        sequence: u32,
        bytes: usize,
        wait: Duration,
    ) {
        self.responses = self.responses.wrapping_add(1);
        self.unanswered_since = None;
        self.unconfirmed += 1;
        if self.unconfirmed == 1 {
            self.deadline = now + wait;
        }
        let window = &mut self.window;
        if let Some((last, total)) = &mut window.round {
            *total += bytes;
            if sequence >= *last {
                window.recent_bytes = (*total).max(window.recent_bytes / 2);
                (window.round, window.previous) = (None, None);
            }
        }
    }

    /// Whether a result was read before the leader learned of the partition's restart.
    #[inline]
    pub(super) fn is_stale(&self, key: PartitionKey, sequence: u32) -> bool {
        sequence < self.started_in && self.cursors.get(&key).is_none_or(|it| sequence < it.since)
    }

    /// The position at which the partition's next records continue.
    #[inline(always)]
    pub(super) fn expected(&self, key: PartitionKey) -> Option<FollowerPosition> {
        self.cursors.get(&key).map(|cursor| cursor.expected)
    }

    /// See [`super::fetch_lane::FetchLane::apply`]. If the log does not take a result, the later
    /// ones are ignored too.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut impl StreamedLogs,
        key: PartitionKey,
        data: &LeaderData,
    ) -> Option<Applied> {
        let mut mark = self.cursors.bookmark(key);
        let cursor = self.cursors.marked_mut(&mut mark)?;
        // A gap is valid only where the leader has read from this replica's own fetch offset. A
        // batch starts with its base offset.
        let is_adjacent = !cursor.is_continued
            || data.records.is_empty()
            || data.records.starts_with(&cursor.expected.offset.0.to_be_bytes());
        let end = match is_adjacent {
            true => logs.on_streamed(cx, (key, cursor.log), cursor.expected, data),
            false => Ok(None),
        };
        match end {
            Ok(Some(offset)) if offset < data.high_watermark => self.stop(key),
            // A high watermark needs no acknowledgement, because the leader knows what it has sent.
            Ok(Some(_)) if data.records.is_empty() => {
                if data.log_start > cursor.expected.log_start {
                    self.await_storing(key);
                }
                return None;
            }
            Ok(Some(offset)) if offset > cursor.expected.offset => {
                (cursor.expected.offset, cursor.is_continued) = (offset, true);
                self.add_storing(mark, true);
                return None;
            }
            _ => self.stop(key),
        }
        Some(end)
    }

    /// Ignores the partition's results until a request has started it again.
    pub(super) fn stop(&mut self, key: PartitionKey) {
        self.cursors.remove(&key);
        self.has_changes = true;
    }

    pub(super) fn on_change(&mut self) {
        self.has_changes = true;
    }

    /// The partition is acknowledged once it has stored what it has received.
    #[cold]
    pub(super) fn await_storing(&mut self, key: PartitionKey) {
        self.add_storing(self.cursors.bookmark(key), false);
    }

    #[inline(always)]
    fn add_storing(&mut self, mut mark: Bookmark<PartitionKey>, is_new: bool) {
        let Some(cursor) = self.cursors.marked_mut(&mut mark) else {
            let (log, end) = (Token::NONE, Offset(i64::MAX));
            return self.storing.push(Storing { mark, log, end, is_new: false });
        };
        if !std::mem::replace(&mut cursor.is_listed, true) {
            self.storing.push(Storing {
                mark,
                log: cursor.log,
                end: cursor.expected.offset,
                is_new,
            });
        }
        if self.unconfirmed == 1 && cursor.awaited_by.replace(self.requests) != Some(self.requests)
        {
            self.awaited += 1;
        }
    }
}

/// Requests.
impl Stream {
    /// The partitions with records that cannot be acknowledged yet.
    pub(super) fn storing(&self) -> impl ExactSizeIterator<Item = PartitionKey> {
        self.storing.iter().map(|it| it.mark.key)
    }

    /// Notes the partitions that have stored records, and adds those without a cursor to `stale`.
    /// Returns whether there are any. It must be called in every turn that applies a result.
    #[inline]
    pub(super) fn poll(&mut self, logs: &impl StreamedLogs, stale: &mut StaleKeys) -> bool {
        let (mut kept, mut has_progress) = (0, false);
        for index in 0..self.storing.len() {
            let Storing { mark, log, end, is_new } = &mut self.storing[index];
            let log = (mark.key, *log);
            if !std::mem::take(is_new) && !logs.is_storing(log, *end) {
                has_progress = true;
                let Some(cursor) = self.cursors.marked_mut(mark) else {
                    stale.insert(mark.key);
                    continue;
                };
                if !std::mem::replace(&mut cursor.is_stored, true) {
                    self.stored.push(*mark);
                }
                self.awaited -= usize::from(cursor.awaited_by.take() == Some(self.requests));
                let stored = std::mem::replace(end, cursor.expected.offset);
                cursor.is_listed = *end > stored && logs.is_storing(log, *end);
                if !cursor.is_listed {
                    continue;
                }
            }
            if kept < index {
                self.storing.swap(kept, index);
            }
            kept += 1;
        }
        self.storing.truncate(kept);
        self.has_changes |= has_progress;
        has_progress
    }

    /// When the next request is due, if a partition's backoff ends at `retry_at`.
    #[inline]
    pub(super) fn next_request_at(&self, retry_at: Option<Instant>) -> Option<Instant> {
        match self.awaited {
            0 if self.unconfirmed > 0 || self.has_changes => Some(Instant::ZERO),
            0 => retry_at,
            _ => Some(self.deadline),
        }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.requests >= STREAM_REQUESTS_MAX
    }

    /// Puts the positions of the `stale` partitions into the session, and keeps those that wait for
    /// their logs. Returns whether a request is needed, or `None` if the session has ended.
    pub(super) fn update(
        &mut self,
        session: &mut FetchSession,
        stale: &mut StaleKeys,
        is_wanted: impl Fn(PartitionKey) -> bool,
        logs: &impl StreamedLogs,
    ) -> Option<bool> {
        // A blocked partition makes no progress that would list it, but it must leave the session.
        stale.extend(self.storing().filter(|key| logs.is_blocked(*key)));
        let mut positions = self.spare_positions.take_for(self.stored.len());
        self.acknowledge_stored(stale, logs, &mut positions);
        let acknowledged = positions.len();
        for &key in stale.sorted() {
            positions
                .push((key, is_wanted(key).then(|| self.position(key, session, logs)).flatten()));
        }
        stale.clear();
        let mut listed: Option<SortedSet<PartitionKey>> = None;
        for &(key, _) in
            positions[acknowledged..].iter().filter(|(key, it)| it.is_none() && is_wanted(*key))
        {
            stale.extend(logs.is_open(key).then_some(key));
            if logs.is_busy(key)
                && listed.get_or_insert_with(|| self.storing().collect()).insert(key)
            {
                self.await_storing(key);
            }
        }
        let update = session.update(positions.drain(..))?;
        self.spare_positions.recycle(positions);
        self.has_changes = false;
        Some(self.unconfirmed > 0 || !update.changed.is_empty() || !update.forgotten.is_empty())
    }

    /// Adds the new positions of the `stored` partitions that are not stale. One that needs more
    /// than an acknowledgement becomes stale.
    fn acknowledge_stored(
        &mut self,
        stale: &mut StaleKeys,
        logs: &impl StreamedLogs,
        positions: &mut Vec<(PartitionKey, Option<FollowerPosition>)>,
    ) {
        let (others, mut unacknowledged) = (stale.sorted(), Vec::new());
        for mark in &mut self.stored {
            let key = mark.key;
            let Some(cursor) = self.cursors.marked_mut(mark) else {
                unacknowledged.push(key);
                continue;
            };
            cursor.is_stored = false;
            if others.binary_search(&key).is_err() {
                match cursor.acknowledge(key, logs) {
                    None => unacknowledged.push(key),
                    position => positions.push((key, position)),
                }
            }
        }
        self.stored.clear();
        stale.extend(unacknowledged);
    }

    /// Acknowledges a partition's records, or starts it at its log end.
    fn position(
        &mut self,
        key: PartitionKey,
        session: &mut FetchSession,
        logs: &impl StreamedLogs,
    ) -> Option<FollowerPosition> {
        if let Some(cursor) = self.cursors.get_mut(&key) {
            if let Some(position) = cursor.acknowledge(key, logs) {
                return Some(position);
            }
            self.cursors.remove(&key);
        }
        let (expected, since) = (logs.position(key)?, self.requests);
        let cursor = Cursor {
            log: logs.find(key),
            since,
            expected,
            is_continued: false,
            acknowledged: expected.offset,
            is_listed: false,
            is_stored: false,
            awaited_by: None,
        };
        self.cursors.insert(key, cursor);
        self.started_in = since;
        session.restart(key);
        Some(expected)
    }

    /// Whether the request that is being sent may wait at the leader.
    #[inline]
    pub(super) fn may_wait(&mut self, now: Instant) -> bool {
        now < *self.unanswered_since.get_or_insert(now) + UNANSWERED_TIME_MAX
    }

    /// Numbers a request. Returns its byte limit, and the count of responses that it confirms.
    pub(super) fn next_request(&mut self, memory: &FetchMemory) -> (usize, u32) {
        let window = &mut self.window;
        if window.round.is_none() {
            let shrinks = memory.wanted(window.recent_bytes) < window.bytes;
            window.previous = window.loan.take().filter(|_| shrinks);
            Allowance { bytes: window.bytes, loan: window.loan } =
                memory.for_in_sync(window.recent_bytes);
            window.round = Some((self.requests, 0));
        }
        self.requests += 1;
        (self.unconfirmed, self.awaited) = (0, 0);
        (window.bytes, self.responses)
    }
}

impl Cursor {
    /// The position for the next request, unless the partition has to be started again.
    #[inline(always)]
    fn acknowledge(
        &mut self,
        key: PartitionKey,
        logs: &impl StreamedLogs,
    ) -> Option<FollowerPosition> {
        let position = logs.acknowledgement((key, self.log), self.expected)?;
        // A sync that `flush.messages` makes due does not revoke an acknowledgement.
        self.acknowledged = self.acknowledged.max(position.offset);
        self.expected.log_start = position.log_start;
        Some(FollowerPosition { offset: self.acknowledged, ..position })
    }
}
