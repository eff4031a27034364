//! Replays record batches into a state machine.

use base::Offset;
use bytes::Bytes;
use records::{Batch, BatchError, Batches, ControlKey, ControlType};

use crate::state_machine::{Marker, ReplayError, Replayed, StateMachine};
use crate::writer::DECOMPRESSED_BYTES_MAX;

/// Why a log cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A batch is corrupt.
    #[error("corrupt batch at or after offset {}: {error}", offset.0)]
    Batch {
        /// The next offset to load.
        offset: Offset,
        /// The cause.
        error: BatchError,
    },
    /// The state machine cannot decode a record.
    #[error("cannot decode the record at offset {}: {reason}", offset.0)]
    Record {
        /// The record's offset.
        offset: Offset,
        /// The cause.
        reason: ReplayError,
    },
}

/// Replays the complete batches from offset `next` on. Returns the offset after the last one.
pub(crate) fn replay_batches(
    machine: &mut impl StateMachine,
    batches: Bytes,
    mut next: Offset,
    high_watermark: Offset,
) -> Result<Offset, LoadError> {
    for batch in Batches::new(batches) {
        let corrupt = |error| LoadError::Batch { offset: next, error };
        let batch = batch.map_err(corrupt)?;
        if batch.header().next_offset() > next {
            batch.check_crc().map_err(corrupt)?;
            replay_batch(machine, &batch, high_watermark)?;
            next = batch.header().next_offset();
        }
    }
    Ok(next)
}

fn replay_batch(
    machine: &mut impl StateMachine,
    batch: &Batch,
    high_watermark: Offset,
) -> Result<(), LoadError> {
    let header = *batch.header();
    let producer_id = header.producer_id;
    let transaction = header.is_transactional().then_some(producer_id);
    let corrupt = |error| LoadError::Batch { offset: header.base_offset, error };
    let mut reader = batch.records(DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
    while let Some(record) = reader.next_record().map_err(corrupt)? {
        let (offset, key, value) = (record.offset, record.key.unwrap_or_default(), record.value);
        let is_committed = offset < high_watermark;
        if header.is_control() {
            let is_commit = match ControlKey::read(key).map(|key| key.control_type) {
                Some(ControlType::Commit) => true,
                Some(ControlType::Abort) => false,
                _ => continue,
            };
            machine.replay_marker(Marker { offset, producer_id, is_commit }, is_committed);
        } else {
            let timestamp_ms = record.timestamp;
            let replayed = Replayed { offset, timestamp_ms, key, value, transaction, is_committed };
            machine.replay(&replayed).map_err(|reason| LoadError::Record { offset, reason })?;
        }
    }
    Ok(())
}
