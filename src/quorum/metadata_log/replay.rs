//! Replays snapshots and log batches into an image, for a running node and for offline tools.

use std::sync::Arc;

use base::Offset;
use base::wire::DecodeError;
use bytes::Bytes;
use metadata::{Batch, Image, Provenance, ReplayError, Timeline, VersionedRecord};
use raft::snapshot::{Snapshot, SnapshotError, SnapshotId};
use records::{BatchError, Batches};

/// Why a snapshot or a batch cannot be applied to an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMetadata {
    /// The snapshot file is corrupt or incomplete.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The batch's records are corrupt.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A record is malformed, or has an unknown type or version.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A record conflicts with the earlier ones.
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

/// Why [`OfflineLog::read`] cannot apply a batch whose CRC is valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfflineReadError {
    /// The batch at the first offset spans the second, which is the end of the applied records.
    #[error("the batch at offset {0} lies across offset {1}")]
    Overlap(Offset, Offset),
    /// The batch or record at this offset is invalid.
    #[error("it cannot be used at offset {0}: {1}")]
    Invalid(Offset, InvalidMetadata),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidBatch {
    pub(crate) offset: Offset,
    pub(crate) error: InvalidMetadata,
}

/// The records of a snapshot.
pub(crate) fn records_of(snapshot: &Snapshot) -> Result<Vec<VersionedRecord>, DecodeError> {
    snapshot.values.iter().map(VersionedRecord::decode).collect()
}

/// Builds the image of snapshot `id` from its records.
pub(crate) fn image_of(
    id: SnapshotId,
    last_contained_ms: i64,
    records: &[VersionedRecord],
) -> Result<Image, ReplayError> {
    let mut image = Image::default();
    for record in records {
        image.replay(&record.record)?;
    }
    image.set_provenance(Provenance {
        last_offset: id.end_offset.plus(-1),
        last_epoch: id.epoch.0,
        last_timestamp_ms: last_contained_ms,
    });
    Ok(image)
}

/// Parses a complete snapshot and builds its image.
pub(crate) fn read_snapshot(
    id: SnapshotId,
    bytes: Bytes,
) -> Result<(Snapshot, Image), InvalidMetadata> {
    let snapshot = Snapshot::of_bytes(bytes)?;
    let records = records_of(&snapshot)?;
    let image = image_of(id, snapshot.last_contained_ms, &records)?;
    Ok((snapshot, image))
}

/// Applies the next validated batch. Control batches only advance the offset.
pub(crate) fn apply(timeline: &mut Timeline, batch: &records::Batch) -> Result<(), InvalidBatch> {
    let header = *batch.header();
    let invalid = |offset, error| InvalidBatch { offset, error };
    let at_batch = |error: BatchError| invalid(header.base_offset, error.into());
    if header.is_control() {
        timeline.skip_to(header.next_offset());
        return Ok(());
    }
    let mut reader = batch.records(usize::MAX).map_err(at_batch)?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_record().map_err(at_batch)? {
        let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
        let decoded = VersionedRecord::decode(&value);
        records.push(decoded.map_err(|error| invalid(record.offset, error.into()))?);
    }
    let batch = Batch {
        base_offset: header.base_offset,
        epoch: header.leader_epoch.0,
        timestamp_ms: header.max_timestamp,
        records: &records,
    };
    timeline.apply(&batch).map_err(|failure| invalid(failure.offset, failure.error.into()))
}

/// Replays the files of a metadata log without running a node.
///
/// Uncommitted records are included, because the files do not mark them. An unfinished metadata
/// transaction (KIP-868) is not.
#[derive(Debug, Default)]
pub struct OfflineLog {
    timeline: Timeline,
}

/// The outcome of [`OfflineLog::read`].
#[derive(Debug)]
pub struct OfflineRead {
    /// The number of bytes consumed.
    pub bytes: usize,
    /// Why the remaining bytes are corrupt. Without it, they are an incomplete batch.
    pub broken: Option<BatchError>,
}

impl OfflineLog {
    /// Starts from a complete snapshot.
    ///
    /// # Errors
    /// If the snapshot is invalid.
    pub fn of_snapshot(id: SnapshotId, bytes: Bytes) -> Result<Self, InvalidMetadata> {
        let (_, image) = read_snapshot(id, bytes)?;
        Ok(Self { timeline: Timeline::at(image, id.end_offset) })
    }

    /// The offset after the last record read.
    pub fn end_offset(&self) -> Offset {
        self.timeline.end_offset()
    }

    /// Applies the complete batches in `bytes`, skipping those already applied.
    ///
    /// # Errors
    /// If an intact batch is inconsistent with the earlier ones.
    pub fn read(&mut self, bytes: Bytes) -> Result<OfflineRead, OfflineReadError> {
        let length = bytes.len();
        let mut batches = Batches::new(bytes);
        let mut consumed = 0;
        while let Some(batch) = batches.next() {
            let checked = batch.and_then(|batch| batch.check_crc().map(|()| batch));
            let batch = match checked {
                Ok(batch) => batch,
                Err(error) => return Ok(OfflineRead { bytes: consumed, broken: Some(error) }),
            };
            consumed = length - batches.rest().len();
            let (begin, end) = (batch.header().base_offset, self.end_offset());
            if batch.header().next_offset() <= end {
                continue;
            }
            if begin < end {
                return Err(OfflineReadError::Overlap(begin, end));
            }
            let applied = apply(&mut self.timeline, &batch);
            applied.map_err(|it| OfflineReadError::Invalid(it.offset, it.error))?;
            self.timeline.commit(batch.header().next_offset());
        }
        Ok(OfflineRead { bytes: consumed, broken: None })
    }

    /// The image of the records read so far.
    pub fn image(&self) -> &Arc<Image> {
        self.timeline.stable()
    }
}
