//! Builds segment indexes from one partition of the metadata topic: from the local snapshot, and
//! then from the records after it.
//!
//! It reads in *rounds*. A round asks for the high watermark and fetches up to it, so it sees every
//! write that was acknowledged before it began.
//!
//! A fetch names the epoch of the last record, and the leader refuses it if its log was truncated.
//! After a restore of older cluster metadata, it also refuses epochs that its own batches have. So
//! the last batch is read again before anything is discarded.

use std::sync::Arc;

use base::{LeaderEpoch, Offset, Set, SortedMap};
use bytes::Bytes;
use records::{Batch, BatchError, Batches};

use crate::host::{Query, QueryResult, ReaderId, TieringHost};
use crate::index::SegmentIndex;
use crate::record::Record;
use crate::segment::{Key, PartitionId};
use crate::snapshot::{DELETED_KEY, Digest, Position, TRAILER_KEY, read_deleted_end, read_trailer};

/// The limit on a decompressed record, and on a batch of a snapshot.
const BYTES_MAX: usize = 16 << 20;
/// A snapshot is rewritten after this many records, or after one for every eighth segment.
const SNAPSHOT_RECORDS_MIN: usize = 8;

pub(crate) type Indexes = SortedMap<Key, Arc<SegmentIndex>>;

#[derive(Debug)]
pub(crate) struct Replay {
    reader: ReaderId,
    indexes: Indexes,
    /// The partitions whose indexes were dropped. Any other that is absent has no records.
    skipped: Set<Key>,
    position: Position,
    stage: Stage,
    /// Whether a round has completed since the indexes were last empty.
    is_loaded: bool,
    /// The records that were read after the snapshot; `usize::MAX` if that was rejected.
    tail_records: usize,
    /// Whether this round has already begun again after a truncation.
    is_truncated: bool,
}

#[derive(Debug)]
enum Stage {
    Snapshot { read: u64, rest: Bytes, digest: Digest },
    FindingEnd,
    Fetching { end: Offset },
    FindingStart { end: Offset },
    Comparing { end: Offset },
}

/// The next query, or `None` at the end of the round.
type Next = Result<Option<Query>, String>;

impl Replay {
    pub(crate) fn new(reader: ReaderId) -> Self {
        let ReaderId { topic, partition } = reader;
        Self {
            reader,
            indexes: SortedMap::new(),
            skipped: Set::default(),
            position: Position {
                topic,
                partition,
                offset: Offset(0),
                last_epoch: LeaderEpoch::NONE,
            },
            stage: Stage::Snapshot { read: 0, rest: Bytes::new(), digest: Digest::default() },
            is_loaded: false,
            tail_records: 0,
            is_truncated: false,
        }
    }

    pub(crate) fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    /// `None` until a round has completed, and for a partition that it skips.
    pub(crate) fn index(&mut self, partition: &PartitionId) -> Option<Arc<SegmentIndex>> {
        if self.is_loaded { self.entry(partition).cloned() } else { None }
    }

    pub(crate) fn skips(&self, key: Key) -> bool {
        self.skipped.contains(&key)
    }

    /// Drops the indexes that are not kept, and skips their records from now on.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Key) -> bool) {
        self.indexes.retain(|key, _| is_kept(*key) || !self.skipped.insert(*key));
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(crate) fn needs_snapshot(&self) -> bool {
        let segments: usize = self.indexes.values().map(|index| index.segments().len()).sum();
        self.tail_records >= SNAPSHOT_RECORDS_MIN.max(segments / 8)
    }

    pub(crate) fn begin_round(&mut self, host: &mut dyn TieringHost) {
        self.is_truncated = false;
        let query = match self.stage {
            Stage::Snapshot { read, .. } => Query::Snapshot(read),
            _ => self.find_end(),
        };
        host.read_metadata(self.reader, query);
    }

    /// Returns the result of the round if it has ended.
    pub(crate) fn on_result(
        &mut self,
        host: &mut dyn TieringHost,
        result: QueryResult,
    ) -> Option<Result<(), String>> {
        match self.advance(result) {
            Ok(Some(query)) => {
                host.read_metadata(self.reader, query);
                None
            }
            Ok(None) => {
                self.is_loaded = true;
                Some(Ok(()))
            }
            Err(error) => Some(Err(error)),
        }
    }

    fn advance(&mut self, result: QueryResult) -> Next {
        let offset = self.position.offset;
        Ok(Some(match (std::mem::replace(&mut self.stage, Stage::FindingEnd), result) {
            (Stage::Snapshot { read: 0, .. }, QueryResult::Bytes(bytes)) if bytes.is_empty() => {
                self.find_end()
            }
            (Stage::Snapshot { read, rest, digest }, QueryResult::Bytes(bytes))
                if !bytes.is_empty() =>
            {
                let read = read + bytes.len() as u64;
                let next = self.load(read, [rest, bytes].concat().into(), digest);
                next.unwrap_or_else(|| self.restart("the snapshot is damaged or obsolete"))
            }
            (Stage::Snapshot { .. }, _) => self.restart("the snapshot cannot be read"),
            (_, QueryResult::Failed(error)) => return Err(error),
            // Even without new records, the fetch shows whether the old ones are still there.
            (Stage::FindingEnd, QueryResult::Offset(end)) => self.fetch(end),
            (Stage::Fetching { end }, QueryResult::Bytes(bytes)) => {
                return self.on_fetched(bytes, end);
            }
            (Stage::Fetching { end }, QueryResult::OutOfRange) => {
                self.stage = Stage::FindingStart { end };
                Query::Earliest
            }
            (Stage::FindingStart { end }, QueryResult::Offset(start)) if start >= offset => {
                // The topic's own retention has deleted records, or the epoch before them.
                if (start, LeaderEpoch::NONE) == (offset, self.position.last_epoch) {
                    return Err("its first offset is out of range".to_owned());
                }
                (self.position.offset, self.position.last_epoch) = (start, LeaderEpoch::NONE);
                self.fetch(end)
            }
            (Stage::FindingStart { end }, QueryResult::Offset(_))
            | (Stage::Fetching { end }, QueryResult::Diverged)
                if Offset(0) < offset && offset <= end =>
            {
                self.stage = Stage::Comparing { end };
                Query::Fetch(offset.plus(-1), LeaderEpoch::NONE)
            }
            (Stage::Comparing { end }, QueryResult::Bytes(bytes)) => {
                return self.compare(bytes, end);
            }
            (Stage::FindingStart { .. }, QueryResult::Offset(_))
            | (Stage::Comparing { .. }, QueryResult::OutOfRange)
            | (_, QueryResult::Diverged) => return self.on_truncated(),
            other => base::unexpected(&other),
        }))
    }

    /// Continues without an epoch if the leader still has the last batch that was read.
    fn compare(&mut self, bytes: Bytes, end: Offset) -> Next {
        let batch = Batches::new(bytes).next().and_then(Result::ok);
        let batch = batch.ok_or("the leader returned no records")?;
        let Position { offset, last_epoch, .. } = self.position;
        if (batch.header().next_offset(), batch.header().leader_epoch) != (offset, last_epoch) {
            return self.on_truncated();
        }
        self.stage = Stage::Fetching { end };
        Ok((offset < end).then_some(Query::Fetch(offset, LeaderEpoch::NONE)))
    }

    fn on_truncated(&mut self) -> Next {
        let query = self.restart("the log was truncated");
        match std::mem::replace(&mut self.is_truncated, true) {
            true => Err("the log was truncated while it was read again".to_owned()),
            false => Ok(Some(query)),
        }
    }

    fn find_end(&mut self) -> Query {
        self.stage = Stage::FindingEnd;
        Query::Latest
    }

    fn fetch(&mut self, end: Offset) -> Query {
        self.stage = Stage::Fetching { end };
        Query::Fetch(self.position.offset, self.position.last_epoch)
    }

    fn restart(&mut self, reason: &str) -> Query {
        let partition = self.reader.partition;
        tracing::warn!(%partition, reason, "reading the remote log metadata from its beginning");
        self.indexes.clear();
        (self.position.offset, self.position.last_epoch) = (Offset(0), LeaderEpoch::NONE);
        (self.is_loaded, self.tail_records) = (false, usize::MAX);
        self.find_end()
    }

    /// Applies the complete batches of a snapshot. `None` rejects it.
    fn load(&mut self, read: u64, bytes: Bytes, mut digest: Digest) -> Option<Query> {
        let mut batches = Batches::new(bytes);
        for batch in batches.by_ref() {
            let batch = batch.ok()?;
            let mut records = batch.check_crc().and_then(|()| batch.records(BYTES_MAX)).ok()?;
            while let Some(record) = records.next_record().ok()? {
                if record.key == Some(DELETED_KEY) {
                    let (partition, end) = read_deleted_end(record.value?)?;
                    if let Some(index) = self.entry(&partition) {
                        Arc::make_mut(index).set_deleted_end(end);
                    }
                    continue;
                } else if record.key != Some(TRAILER_KEY) {
                    self.apply(record.value?).ok()?;
                    continue;
                }
                let (position, expected) = read_trailer(record.value?)?;
                let ReaderId { topic, partition } = self.reader;
                if (position.topic, position.partition, expected) != (topic, partition, digest) {
                    return None;
                }
                self.position = position;
                return Some(self.find_end());
            }
            digest.add(batch.header().crc);
        }
        self.stage = Stage::Snapshot { read, rest: batches.rest().clone(), digest };
        (batches.rest().len() <= BYTES_MAX).then_some(Query::Snapshot(read))
    }

    fn on_fetched(&mut self, bytes: Bytes, end: Offset) -> Next {
        let before = self.position.offset;
        for batch in Batches::new(bytes) {
            let result = batch.and_then(|batch| self.apply_batch(&batch));
            result.map_err(|error| format!("at offset {}: {error}", self.position.offset))?;
        }
        match self.position.offset {
            offset if offset >= end => Ok(None),
            offset if offset == before => Err("the leader returned no records".to_owned()),
            _ => Ok(Some(self.fetch(end))),
        }
    }

    fn apply_batch(&mut self, batch: &Batch) -> Result<(), BatchError> {
        batch.check_crc()?;
        let (header, mut records, mut invalid) = (batch.header(), batch.records(BYTES_MAX)?, None);
        while !header.is_control()
            && let Some(record) = records.next_record()?
        {
            if record.offset >= self.position.offset {
                self.tail_records = self.tail_records.saturating_add(1);
                invalid = invalid.or(self.apply(record.value.unwrap_or_default()).err());
            }
        }
        if let Some(error) = invalid {
            let (partition, offset) = (self.reader.partition, header.base_offset);
            tracing::error!(%partition, %offset, error, "skipping invalid remote log metadata");
        }
        if header.next_offset() > self.position.offset {
            self.position.offset = header.next_offset();
            self.position.last_epoch = header.leader_epoch;
        }
        Ok(())
    }

    fn apply(&mut self, value: &[u8]) -> Result<(), String> {
        let record = Record::decode(Bytes::copy_from_slice(value))?;
        let Some(Record { partition, change }) = record else { return Ok(()) };
        if let Some(index) = self.entry(&partition) {
            Arc::make_mut(index).apply(change);
        }
        Ok(())
    }

    fn entry(&mut self, partition: &PartitionId) -> Option<&mut Arc<SegmentIndex>> {
        let (key, new) = (partition.key(), || Arc::new(SegmentIndex::new(partition.clone())));
        if self.skips(key) { None } else { Some(self.indexes.entry(key).or_insert_with(new)) }
    }
}
