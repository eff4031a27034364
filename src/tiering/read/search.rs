//! Finds a record in the remote segments by its timestamp.

use std::cell::Cell;
use std::sync::Arc;

use base::{LeaderEpoch, Map, Offset, Token};
use io_api::{RemoteIndex, Tunable};
use records::{BatchError, BatchHeader, NO_TIMESTAMP, RecordSearch, SearchStep, StoredBatch};

use super::cache::Block;
use super::catalog::{Failure, Span};
use super::indexes::time_floor;
use super::memory::Turn;
use super::stream::{Goal, Stream};
use super::verifier::BATCH_COST_BYTES;

/// How much is verified at a time.
const STEP_BYTES: Tunable = Tunable::new("remote search step", 1, 16 << 10);
/// The bytes that are checksummed in the time of one unit of a record search's work.
const DECODING_COST: usize = 4;

/// What a search looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// The first record with at least this timestamp.
    First(i64),
    /// The first record with the largest timestamp, if that is at least this one (KIP-734).
    Largest(i64),
}

/// The record that a search has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// The result of a search, or `Ok(None)` while it is unfinished.
type Progress = Result<Option<Option<Found>>, Failure>;

#[derive(Debug)]
pub(super) struct Search {
    pub(super) log: Token,
    pub(super) is_queued: bool,
    query: Query,
    /// The spans below this offset have been considered.
    next: Offset,
    /// The timestamp and first offset of the best of them.
    best: Option<(i64, Offset)>,
    /// The largest timestamps of spans whose segments have a larger one in another part.
    measured: Map<Offset, i64>,
    scan: Option<Box<Scan>>,
}

/// Looks for the first record of a span with at least a timestamp.
#[derive(Debug)]
struct Scan {
    span: Span,
    from: Offset,
    /// The timestamp to find. With `None`, the scan only finds the span's largest timestamp.
    wanted: Option<i64>,
    index: Option<Arc<Block>>,
    stream: Option<Stream>,
    /// The timestamp that the time index claims for the first batch.
    indexed: Option<i64>,
    records: Option<RecordSearch>,
    largest: Cell<i64>,
}

impl Search {
    pub(super) fn new(log: Token, query: Query) -> Self {
        let (next, best, measured, scan) = Default::default();
        Self { log, is_queued: false, query, next, best, measured, scan }
    }

    /// The decompression of the batch within which it has paused.
    pub(super) fn records(&self) -> Option<&RecordSearch> {
        self.scan.as_ref()?.records.as_ref()
    }

    /// Frees the state of the decompression. The search continues at the start of the batch.
    pub(super) fn restart_batch(&mut self) {
        self.scan.iter_mut().for_each(|scan| scan.records = None);
    }

    pub(super) fn advance(&mut self, turn: &mut Turn<'_>) -> Progress {
        while turn.budget > 0 {
            if let Some(scan) = &mut self.scan {
                match scan.advance(turn)? {
                    Some(None) => self.on_not_found(),
                    progress => return Ok(progress),
                }
                continue;
            }
            let offsets = turn.remote_offsets();
            let from = self.next.max(offsets.start);
            if from < offsets.end {
                self.consider(turn.span(from)?, from);
            } else if let Some((timestamp, from)) = self.best.take() {
                self.scan = Some(Scan::new(turn.span(from)?, from, Some(timestamp)));
            } else {
                return Ok(Some(None));
            }
        }
        Ok(None)
    }

    fn consider(&mut self, span: Span, from: Offset) {
        let largest = self.measured.get(&from).copied().unwrap_or(span.max_timestamp);
        self.next = span.end;
        match self.query {
            Query::First(wanted) if largest >= wanted => {
                self.scan = Some(Scan::new(span, from, Some(wanted)));
            }
            Query::Largest(least) if self.best.map_or(largest >= least, |it| largest > it.0) => {
                self.best = Some((largest, from));
            }
            _ => {}
        }
    }

    /// The segment's largest timestamp was deleted, or is not in this replica's history.
    fn on_not_found(&mut self) {
        let Scan { span, from, wanted, largest, .. } = *self.scan.take().expect("a scan has ended");
        match (self.query, wanted) {
            (Query::First(_), _) => {}
            (_, Some(_)) if !self.measured.contains_key(&from) => {
                self.scan = Some(Scan::new(span, from, None));
            }
            _ => {
                self.measured.insert(from, wanted.map_or(largest.get(), |_| i64::MIN));
                self.next = Offset(0);
            }
        }
    }
}

impl Scan {
    fn new(span: Span, from: Offset, wanted: Option<i64>) -> Box<Self> {
        let (index, stream, indexed, records) = Default::default();
        let largest = Cell::new(NO_TIMESTAMP);
        Box::new(Self { span, from, wanted, index, stream, indexed, records, largest })
    }

    fn advance(&mut self, turn: &mut Turn<'_>) -> Progress {
        let mut stream = match (self.stream.take(), self.wanted) {
            (Some(stream), _) => stream,
            (None, None) => Stream::new(self.from, 0),
            (None, Some(wanted)) => {
                let index = turn.index(&mut self.index, &self.span, RemoteIndex::Time)?;
                let Some(index) = index else { return Ok(None) };
                let floor =
                    time_floor(&index, self.span.segment.start_offset..self.span.end, wanted);
                let floor = floor.filter(|(_, offset)| *offset > self.from);
                self.indexed = floor.map(|(timestamp, _)| timestamp);
                Stream::new(floor.map_or(self.from, |(_, offset)| offset), 0)
            }
        };
        let progress = self.walk(turn, &mut stream);
        self.stream = Some(stream);
        progress
    }

    fn walk(&mut self, turn: &mut Turn<'_>, stream: &mut Stream) -> Progress {
        let until = self.span.end;
        while turn.budget > 0 {
            if stream.verified().len() == 0 {
                let bytes = STEP_BYTES.count(turn.tuning);
                let result = stream.advance(turn, Goal { until, bytes, needs_aborts: false });
                // The record may precede the damage.
                result.or_else(|failure| stream.verified().first().map(drop).ok_or(failure))?;
            }
            let first = stream.verified().first().filter(|it| it.0.base_offset < until);
            if first.is_none() && stream.end() < until {
                break;
            }
            if self.indexed.take().is_some_and(|it| Some(it) != first.map(|it| it.0.max_timestamp))
            {
                *stream = Stream::new(self.from, 0);
                continue;
            }
            let Some((header, size)) = first else { return Ok(Some(None)) };
            turn.spend(BATCH_COST_BYTES);
            let step = self.search_batch(turn, stream, (&header, size)).map_err(|error| {
                let offset = header.base_offset;
                turn.corrupt(&self.span, format!("the batch at offset {offset}: {error}"))
            })?;
            match step {
                SearchStep::Paused => turn.budget = 0,
                SearchStep::NotFound => {
                    self.records = None;
                    stream.consume(header.next_offset());
                }
                SearchStep::Found { offset, timestamp } => {
                    let leader_epoch = header.leader_epoch;
                    return Ok(Some(Some(Found { offset, timestamp, leader_epoch })));
                }
            }
        }
        Ok(None)
    }

    fn search_batch(
        &mut self,
        turn: &mut Turn<'_>,
        stream: &Stream,
        (header, size): (&BatchHeader, usize),
    ) -> Result<SearchStep, BatchError> {
        let observe = |timestamp: i64| {
            self.largest.set(timestamp.max(self.largest.get()));
            self.wanted.is_some_and(|wanted| timestamp >= wanted)
        };
        if header.base_offset >= self.from && !observe(header.max_timestamp) {
            return Ok(SearchStep::NotFound);
        }
        let records = match &mut self.records {
            Some(records) => records,
            empty => {
                let stored = StoredBatch::read(&stream.verified().rope().copy(size))?;
                empty.insert(RecordSearch::new(&stored.expect("the batch is whole").batch)?)
            }
        };
        let budget = turn.budget / DECODING_COST + 1;
        let step = records.advance(budget, |offset, time| offset >= self.from && observe(time));
        turn.spend(records.take_work() * DECODING_COST);
        step
    }
}
