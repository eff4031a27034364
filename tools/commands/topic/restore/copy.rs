//! The segments of the new topic.

use base::{NodeId, Offset, TopicId};
use bytes::Bytes;
use client::{Error, Result};
use commitlog::AbortedTransaction;
use io_api::{
    Part, RemoteError, RemoteErrorKind, RemoteIndex, RemoteSegment, SegmentDescription,
    SegmentUpload,
};
use records::{BatchBuilder, Compression, ControlKey, ControlType, NO_SEQUENCE, NewRecord};
use remote_store::Store;
use tiering::restore::{EPOCH, segment_id};

use super::batches::Batches;
use super::chain::Piece;
use super::segment::{damaged, label, read_index, unreadable};
use super::source::{Source, SourcePartition};
use crate::error::fatal;
use crate::parse;

/// The size of an index's entries, and the position of the relative offset in each.
const OFFSET_ENTRY: (usize, usize) = (8, 0);
const TIME_ENTRY: (usize, usize) = (12, 8);

/// One segment to upload.
pub(super) struct SegmentCopy<'a> {
    pub(super) segment: RemoteSegment,
    pub(super) description: SegmentDescription,
    pub(super) size: u64,
    pub(super) has_aborts: bool,
    log_start: Offset,
    content: Content<'a>,
}

enum Content<'a> {
    Piece(&'a Piece),
    /// The batches that abort the open transactions, and their index.
    Markers(Bytes, Vec<AbortedTransaction>),
}

impl<'a> SegmentCopy<'a> {
    /// By partition and offset. Their ids are the same in every run.
    pub(super) fn plan(source: &'a Source, topic: &str, topic_id: TopicId) -> Vec<Self> {
        let mut copies = Vec::new();
        for partition in source.partitions.values() {
            let mut add = |origin: &Piece, start_offset, end: Offset, content| {
                let (size, has_aborts) = match &content {
                    Content::Piece(piece) => (piece.size, piece.has_aborts),
                    Content::Markers(batches, _) => (batches.len() as u64, true),
                };
                let segment = RemoteSegment {
                    topic: topic.into(),
                    topic_id,
                    partition: origin.segment.partition,
                    start_offset,
                    id: segment_id(unique(topic_id, origin), end == partition.end()),
                    custom_metadata: None,
                };
                let description = SegmentDescription {
                    end_offset: end.plus(-1),
                    max_timestamp_ms: origin.description.max_timestamp_ms,
                    broker_id: NodeId::NONE,
                    event_timestamp_ms: parse::now_ms(),
                    leader_epochs: vec![(EPOCH, start_offset)],
                };
                let log_start = partition.start;
                copies.push(Self { segment, description, size, has_aborts, log_start, content });
            };
            for piece in &partition.pieces {
                add(piece, piece.segment.start_offset, piece.end(), Content::Piece(piece));
            }
            if !partition.open.is_empty() {
                add(partition.last(), partition.last().end(), partition.end(), markers(partition));
            }
        }
        copies
    }

    /// Whether the store has the whole copy, whose manifest is written last, and its key.
    pub(super) fn exists_in(&self, store: &Store) -> Result<bool> {
        match store.describe(&self.segment) {
            Err(error) if error.kind == RemoteErrorKind::Unavailable => Err(self.failed(&error)),
            result => Ok(result.is_ok()),
        }
    }

    pub(super) fn run(&self, from: &Store, to: &Store) -> Result<()> {
        let failed = |error| self.failed(&error);
        // An earlier run may have left all or a part of it.
        if self.exists_in(to)? {
            return Ok(());
        }
        to.delete(&self.segment).map_err(failed)?;
        let result = match &self.content {
            Content::Markers(batches, aborted) => {
                let upload = self.upload(Bytes::new(), Bytes::new(), aborted);
                to.upload_from(&self.segment, &upload, self.size, &mut &batches[..]).map_err(failed)
            }
            Content::Piece(piece) => {
                let (upload, mut batches) = (self.indexes(from, piece)?, Batches::new(from, piece));
                let result = to.upload_from(&self.segment, &upload, self.size, &mut batches);
                match batches.failure {
                    Some(error) => Err(unreadable(&piece.segment, &error)),
                    None => result.map_err(failed),
                }
            }
        };
        result.map(drop)
    }

    fn failed(&self, error: &RemoteError) -> Error {
        fatal(format!("cannot upload {}: {error}", label(&self.segment)))
    }

    /// The source's indexes, up to the end of the piece. Every batch keeps its position.
    fn indexes(&self, from: &Store, piece: &Piece) -> Result<SegmentUpload> {
        let (segment, base) = (&piece.segment, piece.segment.start_offset);
        let sparse = |index, (entry_bytes, offset_at): (usize, usize)| -> Result<Bytes> {
            let bytes = read_index(from, segment, index)?;
            let offsets =
                bytes.chunks_exact(entry_bytes).filter_map(|it| it[offset_at..].first_chunk());
            let kept = offsets
                .take_while(|it| i64::from(u32::from_be_bytes(**it)) < piece.end().0 - base.0);
            Ok(bytes.slice(..kept.count() * entry_bytes))
        };
        let aborted = read_index(from, segment, RemoteIndex::Transaction)?;
        let mut aborted = commitlog::parse_aborted(&aborted, base)
            .map_err(|it| damaged(segment, format_args!("its transaction index: {it}")))?;
        aborted.retain(|it| it.last_offset < piece.end());
        let offsets = sparse(RemoteIndex::Offset, OFFSET_ENTRY)?;
        Ok(self.upload(offsets, sparse(RemoteIndex::Time, TIME_ENTRY)?, &aborted))
    }

    /// The new cluster assigns the old producer ids again, so their state must not survive.
    fn upload(
        &self,
        offsets: Bytes,
        times: Bytes,
        aborted: &[AbortedTransaction],
    ) -> SegmentUpload {
        SegmentUpload {
            check: None,
            description: self.description.clone(),
            log: Part::Bytes(Bytes::new()),
            offset_index: Part::Bytes(offsets),
            time_index: Part::Bytes(times),
            producer_snapshot: Part::Bytes(commitlog::format_snapshot(Vec::new())),
            leader_epochs: Part::Bytes(commitlog::format_epochs(&[(EPOCH, self.log_start)]).into()),
            transaction_index: self
                .has_aborts
                .then(|| Part::Bytes(commitlog::format_aborted(aborted))),
        }
    }
}

/// Kafka caches indexes by segment id, so two restores of one source need different ids.
fn unique(topic: TopicId, origin: &Piece) -> [u8; 16] {
    let input = [&topic.0[..], &origin.segment.id.0, &origin.end().0.to_be_bytes()].concat();
    let hash = ring::digest::digest(&ring::digest::SHA256, &input);
    *hash.as_ref().first_chunk().expect("the hash has 32 bytes")
}

/// They have the last segment's timestamp, so that retention deletes them with it.
fn markers(partition: &SourcePartition) -> Content<'static> {
    let (mut batches, mut aborted) = (Vec::new(), Vec::new());
    let timestamp = partition.last().description.max_timestamp_ms;
    for (index, (first_offset, producer)) in partition.open.iter().enumerate() {
        let offset = partition.last().end().plus(index as i64);
        let mut batch = BatchBuilder::new(offset, Compression::None)
            .leader_epoch(EPOCH)
            .producer(producer.producer_id, producer.producer_epoch, NO_SEQUENCE)
            .transactional()
            .control();
        let key = ControlKey::new(ControlType::Abort).write();
        let value = records::end_transaction_marker(producer.coordinator_epoch.max(0));
        let (key, value) = (Some(&key[..]), Some(&value[..]));
        batch.append(&NewRecord { key, value, timestamp, ..NewRecord::default() });
        batches.extend_from_slice(batch.build().bytes());
        aborted.push(AbortedTransaction {
            producer_id: producer.producer_id,
            first_offset: *first_offset,
            last_offset: offset,
            last_stable_offset: partition.open.get(index + 1).map_or(offset.plus(1), |it| it.0),
        });
    }
    Content::Markers(batches.into(), aborted)
}
