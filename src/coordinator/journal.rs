//! What a coordinator writes, and the replies that wait for it.

use std::collections::VecDeque;

use base::{Duration, Instant, Now, Offset, Token};
use bytes::Bytes;
use records::{BatchBuilder, Compression, HEADER_BYTES, NewRecord};

use crate::parked::Parked;
use crate::position::Position;

/// By how much a record may become longer than estimated, since the deltas of its offset and its
/// time are not known yet.
const RECORD_SLACK_BYTES: usize = 16;

/// An estimate of what a machine keeps for an uncommitted record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// How batches are written.
#[derive(Clone, Copy, Debug)]
pub struct WriteRules {
    /// `offsets.topic.compression.codec` and its like.
    pub compression: Compression,
    /// The largest batch that the partition takes (`max.message.bytes` of its topic).
    pub batch_bytes_max: usize,
    /// How long a call may wait for the high watermark (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// While this much is uncommitted, calls that may write are queued.
    pub uncommitted_bytes_max: u64,
    /// The most queued calls, and the most parked replies. Beyond it the oldest times out early.
    pub waiting_max: usize,
}

impl Default for WriteRules {
    /// Kafka's defaults: no compression, batches of 1 MiB with their frame, and 5 s to commit.
    fn default() -> Self {
        Self {
            compression: Compression::None,
            batch_bytes_max: (1 << 20) + 12,
            commit_timeout: Duration::from_secs(5),
            uncommitted_bytes_max: 2 << 20,
            waiting_max: 1 << 16,
        }
    }
}

/// A record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; none is a tombstone.
    pub value: Option<Bytes>,
}

/// Why records were not written: they do not fit into one batch, which must hold them together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records are larger than the largest batch")]
pub struct NotWritten;

/// What the host of a coordinator has to do.
#[derive(Debug)]
pub enum Output<R> {
    /// Append this batch, whose base offset is 0. One is outstanding at a time; the host answers
    /// with [`Coordinator::appended`](crate::Coordinator::appended).
    Append {
        /// The batch.
        batch: Bytes,
    },
    /// Send a reply.
    Reply {
        /// What was given with the call.
        ticket: Token,
        /// The reply.
        reply: R,
    },
    /// An append failed and the state is forgotten: read the log again, from its start.
    Reload,
}

/// Batches on their way into the log.
#[derive(Debug)]
pub(crate) struct Journal<R> {
    rules: WriteRules,
    written: Position,
    committed: Position,
    high_watermark: Offset,
    open: Option<BatchBuilder>,
    /// Full batches that wait for the one in flight, with the position behind them.
    sealed: VecDeque<(Position, Bytes)>,
    in_flight: Option<Position>,
    /// Positions behind appended batches with their last offsets, still above the watermark.
    appended: VecDeque<(Position, Offset)>,
    parked: Parked<R>,
    outputs: Vec<Output<R>>,
}

impl<R> Journal<R> {
    pub(crate) fn new(rules: WriteRules) -> Self {
        Self {
            rules,
            written: Position(0),
            committed: Position(0),
            high_watermark: Offset(0),
            open: None,
            sealed: VecDeque::new(),
            in_flight: None,
            appended: VecDeque::new(),
            parked: Parked::new(),
            outputs: Vec::new(),
        }
    }

    fn write(&mut self, now: Now, records: &[KeyValue]) -> Result<(), NotWritten> {
        if records.is_empty() {
            return Ok(());
        }
        let new = |record: &KeyValue| -> usize {
            record.key.len() + record.value.as_ref().map_or(0, Bytes::len) + 2 * RECORD_SLACK_BYTES
        };
        let bytes: usize = records.iter().map(new).sum();
        let room = self.rules.batch_bytes_max.saturating_sub(HEADER_BYTES);
        if bytes > room {
            return Err(NotWritten);
        }
        if self.open.as_ref().is_some_and(|open| open.plain_bytes() + bytes > room) {
            self.seal();
        }
        let compression = self.rules.compression;
        let open = self.open.get_or_insert_with(|| BatchBuilder::new(Offset(0), compression));
        for record in records {
            open.append(&NewRecord {
                timestamp: now.wall_ms,
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        self.written.0 += (bytes + records.len() * RECORD_OVERHEAD_BYTES) as u64;
        Ok(())
    }

    fn seal(&mut self) {
        if let Some(open) = self.open.take() {
            self.sealed.push_back((self.written, open.build().bytes().clone()));
        }
    }

    fn park(&mut self, deadline: Instant, ticket: Token, reply: R) {
        if self.committed == self.written {
            self.outputs.push(Output::Reply { ticket, reply });
        } else {
            self.parked.push(self.written, deadline, ticket, reply);
        }
    }

    /// Sends the next batch on its way, unless one is.
    pub(crate) fn flush(&mut self) {
        if self.in_flight.is_some() {
            return;
        }
        if self.sealed.is_empty() {
            self.seal();
        }
        if let Some((position, batch)) = self.sealed.pop_front() {
            self.in_flight = Some(position);
            self.outputs.push(Output::Append { batch });
        }
    }

    pub(crate) fn appended(&mut self, last: Offset) {
        // None after an unload that crossed the answer.
        if let Some(position) = self.in_flight.take() {
            self.appended.push_back((position, last));
            self.release();
        }
    }

    pub(crate) fn high_watermark(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.max(end);
        self.release();
    }

    fn release(&mut self) {
        while let Some((position, last)) = self.appended.front() {
            if *last >= self.high_watermark {
                break;
            }
            self.committed = *position;
            self.appended.pop_front();
        }
        while let Some((ticket, reply)) = self.parked.pop_committed(self.committed) {
            self.outputs.push(Output::Reply { ticket, reply });
        }
    }

    /// The log was loaded up to `end`. What lies above the high watermark counts as a write.
    pub(crate) fn loaded(&mut self, end: Offset) {
        if end > self.high_watermark {
            self.written.0 += 1;
            self.appended.push_back((self.written, Offset(end.0 - 1)));
        }
    }

    pub(crate) fn is_committed(&self, offset: Offset) -> bool {
        offset < self.high_watermark
    }

    pub(crate) fn committed(&self) -> Position {
        self.committed
    }

    pub(crate) fn is_full(&self) -> bool {
        self.written.0 - self.committed.0 >= self.rules.uncommitted_bytes_max
    }

    pub(crate) fn rules(&self) -> &WriteRules {
        &self.rules
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.parked.next_deadline()
    }

    /// A reply that may wait no longer. Its records stay on their way and may still be committed.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<(Token, R)> {
        let is_over_limit = self.parked.len() > self.rules.waiting_max;
        self.parked.pop_expired(if is_over_limit { Instant::FAR_FUTURE } else { now })
    }

    /// A turn whose replies time out a full commit timeout from `now`.
    pub(crate) fn turn(&mut self, now: Now) -> Turn<'_, R> {
        Turn { now, deadline: now.mono + self.rules.commit_timeout, journal: self }
    }

    /// Forgets everything on its way, and gives the replies that waited for it.
    pub(crate) fn give_up(&mut self) -> Vec<(Token, R)> {
        self.open = None;
        self.sealed.clear();
        self.outputs.retain(|output| matches!(output, Output::Reply { .. }));
        self.in_flight = None;
        self.appended.clear();
        self.committed = self.written;
        std::iter::from_fn(|| self.parked.pop_committed(self.written)).collect()
    }

    pub(crate) fn push(&mut self, output: Output<R>) {
        self.outputs.push(output);
    }

    pub(crate) fn take_outputs(&mut self, out: &mut Vec<Output<R>>) {
        out.append(&mut self.outputs);
    }

    pub(crate) fn take_replies(&mut self, out: &mut Vec<Output<R>>) {
        out.extend(self.outputs.extract_if(.., |output| matches!(output, Output::Reply { .. })));
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }
}

/// What a machine has in hand while it handles something.
#[derive(Debug)]
pub struct Turn<'a, R> {
    /// The time of this turn.
    pub now: Now,
    pub(crate) deadline: Instant,
    pub(crate) journal: &'a mut Journal<R>,
}

impl<R> Turn<'_, R> {
    /// Writes records that stand or fall together: they go into one batch. The machine changes its
    /// state by them at once; should the append fail, all state is forgotten and loaded anew.
    ///
    /// # Errors
    /// When they are too large for a batch; nothing is written then.
    pub fn write(&mut self, records: &[KeyValue]) -> Result<(), NotWritten> {
        self.journal.write(self.now, records)
    }

    /// The end of what was written so far.
    pub fn position(&self) -> Position {
        self.journal.written
    }

    /// Replies when everything that was written so far is committed: what the reply says was read
    /// from state that rests on it. After the commit timeout it is retracted instead.
    pub fn reply(&mut self, ticket: Token, reply: R) {
        self.journal.park(self.deadline, ticket, reply);
    }

    /// Replies with what rests on no uncommitted record.
    pub fn reply_at_once(&mut self, ticket: Token, reply: R) {
        self.journal.push(Output::Reply { ticket, reply });
    }
}
