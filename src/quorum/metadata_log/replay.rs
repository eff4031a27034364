//! Replays snapshots and log batches into an image, for a running node and for offline tools.

use std::sync::Arc;

use base::Offset;
use base::wire::DecodeError;
use bytes::Bytes;
use metadata::{Batch, Image, Provenance, ReplayError, Timeline, VersionedRecord};
use raft::snapshot::{Snapshot, SnapshotId};
use records::Batches;

/// Why a batch of the log cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidBatch {
    pub(crate) offset: Offset,
    pub(crate) error: String,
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
///
/// # Errors
/// An error message if the snapshot is invalid.
pub(crate) fn read_snapshot(id: SnapshotId, bytes: Bytes) -> Result<(Snapshot, Image), String> {
    let snapshot = Snapshot::of_bytes(bytes).map_err(|error| error.to_string())?;
    let records = records_of(&snapshot).map_err(|error| error.to_string())?;
    let image = image_of(id, snapshot.last_contained_ms, &records);
    Ok((snapshot, image.map_err(|error| error.to_string())?))
}

/// Applies the next validated batch. Control batches only advance the offset.
pub(crate) fn apply(timeline: &mut Timeline, batch: &records::Batch) -> Result<(), InvalidBatch> {
    let header = *batch.header();
    let invalid = |offset: Offset, error: &dyn std::fmt::Display| InvalidBatch {
        offset,
        error: error.to_string(),
    };
    let at_batch = |error: &dyn std::fmt::Display| invalid(header.base_offset, error);
    if header.is_control() {
        timeline.skip_to(header.next_offset());
        return Ok(());
    }
    let mut reader = batch.records(usize::MAX).map_err(|error| at_batch(&error))?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_record().map_err(|error| at_batch(&error))? {
        let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
        let decoded = VersionedRecord::decode(&value);
        records.push(decoded.map_err(|error| invalid(record.offset, &error))?);
    }
    let batch = Batch {
        base_offset: header.base_offset,
        epoch: header.leader_epoch.0,
        timestamp_ms: header.max_timestamp,
        records: &records,
    };
    timeline.apply(&batch).map_err(|failure| invalid(failure.offset, &failure.error))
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
    pub broken: Option<String>,
}

impl OfflineLog {
    /// Starts from a complete snapshot.
    ///
    /// # Errors
    /// An error message if the snapshot is invalid.
    pub fn of_snapshot(id: SnapshotId, bytes: Bytes) -> Result<Self, String> {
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
    pub fn read(&mut self, bytes: Bytes) -> Result<OfflineRead, String> {
        let length = bytes.len();
        let mut batches = Batches::new(bytes);
        let mut consumed = 0;
        while let Some(batch) = batches.next() {
            let checked = batch.and_then(|batch| batch.check_crc().map(|()| batch));
            let batch = match checked {
                Ok(batch) => batch,
                Err(error) => {
                    return Ok(OfflineRead { bytes: consumed, broken: Some(error.to_string()) });
                }
            };
            consumed = length - batches.rest().len();
            let (begin, end) = (batch.header().base_offset, self.end_offset());
            if batch.header().next_offset() <= end {
                continue;
            }
            if begin < end {
                return Err(format!("the batch at offset {begin} lies across offset {end}"));
            }
            let applied = apply(&mut self.timeline, &batch);
            applied.map_err(|InvalidBatch { offset, error }| {
                format!("it cannot be used at offset {offset}: {error}")
            })?;
            self.timeline.commit(batch.header().next_offset());
        }
        Ok(OfflineRead { bytes: consumed, broken: None })
    }

    /// The image of the records read so far.
    pub fn image(&self) -> &Arc<Image> {
        self.timeline.stable()
    }
}
