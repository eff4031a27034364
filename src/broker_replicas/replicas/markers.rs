//! Commit and abort markers: which ones a leader accepts, and their control batch.

use base::Offset;
use commitlog::ProducerState;
use protocol::ErrorCode;
use records::{Batch, BatchBuilder, Compression, ControlKey, ControlType, NO_SEQUENCE, NewRecord};
use shard_messages::WriteMarker;

/// Fences a marker by producer epoch, then by coordinator epoch (`ProducerAppendInfo`).
pub(super) fn check(marker: &WriteMarker, state: Option<ProducerState>) -> Result<(), ErrorCode> {
    if marker.producer_id.0 < 0 || marker.producer_epoch.0 < 0 {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let Some(state) = state else { return Ok(()) };
    // A bumped epoch that equals the open transaction's belongs to the previous transaction. With
    // none open it is a harmless retry (KAFKA-19999). The highest epoch cannot have been bumped.
    let is_late = marker.has_bumped_epoch()
        && marker.producer_epoch == state.producer_epoch
        && state.transaction_start.is_some()
        && state.producer_epoch.0 < i16::MAX;
    if is_late || marker.producer_epoch < state.producer_epoch {
        return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
    }
    if marker.coordinator_epoch < state.coordinator_epoch {
        return Err(ErrorCode::TRANSACTION_COORDINATOR_FENCED);
    }
    Ok(())
}

pub(super) fn batch(marker: &WriteMarker, timestamp: i64) -> Batch {
    let kind = if marker.is_commit { ControlType::Commit } else { ControlType::Abort };
    let key = ControlKey::new(kind).write();
    let value = records::end_transaction_marker(marker.coordinator_epoch);
    let mut builder = BatchBuilder::new(Offset(0), Compression::None)
        .producer(marker.producer_id, marker.producer_epoch, NO_SEQUENCE)
        .transactional()
        .control();
    let (key, value) = (Some(&key[..]), Some(&value[..]));
    builder.append(&NewRecord { key, value, timestamp, ..NewRecord::default() });
    builder.build()
}
