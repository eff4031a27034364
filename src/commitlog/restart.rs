//! The state from which a log continues when its earlier records are only in remote storage.

use base::{LeaderEpoch, Offset};
use bytes::Bytes;
use io_api::FileRef;
use records::NO_SEQUENCE;

use crate::epochs::Epochs;
use crate::producers::{BadSnapshot, ProducerState, format_with_batches, parse_with_batches};

/// The leader epochs and the producer state of the records below an offset.
#[derive(Clone, Debug)]
pub struct RestartPoint {
    pub(crate) log_start: Offset,
    pub(crate) offset: Offset,
    pub(crate) epochs: Epochs,
    pub(crate) snapshot: SnapshotSource,
}

#[derive(Clone, Debug)]
pub(crate) enum SnapshotSource {
    Content(Bytes),
    /// A file of another log. If it is missing or invalid, there are no producers.
    File(FileRef),
}

/// Why a log cannot restart from the given state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRestartPoint {
    /// The log start offset is negative, or not below the offset.
    #[error("no offset lies between the log start and the restart")]
    EmptyRange,
    /// No leader epoch starts below the offset.
    #[error("the leader epochs are missing")]
    NoEpochs,
    /// The producer snapshot is invalid.
    #[error("invalid producer snapshot: {0}")]
    Snapshot(#[from] BadSnapshot),
}

impl RestartPoint {
    /// What `epochs` and `snapshot` say about records from `offset` on is dropped. The log starts
    /// no earlier than its first epoch, because remote records are found by epoch.
    ///
    /// # Errors
    /// See [`BadRestartPoint`].
    pub fn new(
        log_start: Offset,
        offset: Offset,
        epochs: Vec<(LeaderEpoch, Offset)>,
        snapshot: &Bytes,
    ) -> Result<Self, BadRestartPoint> {
        if !(0..offset.0).contains(&log_start.0) {
            return Err(BadRestartPoint::EmptyRange);
        }
        let mut epochs = Epochs::from_entries(epochs);
        epochs.truncate_from_end(offset);
        epochs.truncate_from_start(log_start);
        let log_start = epochs.start().ok_or(BadRestartPoint::NoEpochs)?;
        let (states, mut earlier) = parse_with_batches(snapshot)?;
        let states = states.into_iter().filter_map(|it| state_below(it, offset));
        earlier.retain(|batch| batch.last_offset < offset);
        let snapshot = SnapshotSource::Content(format_with_batches(states.collect(), &earlier));
        Ok(Self { log_start, offset, epochs, snapshot })
    }

    /// The log start offset.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The local log start offset, which is also the log end offset.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// The epoch of the last remote record.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }
}

/// A producer whose last batch is not below `offset` has an unknown sequence there. It is kept only
/// for its open transaction.
fn state_below(state: ProducerState, offset: Offset) -> Option<ProducerState> {
    let transaction_start = state.transaction_start.filter(|start| *start < offset);
    if state.last_offset < offset {
        return Some(ProducerState { transaction_start, ..state });
    }
    let (last_sequence, last_offset) = (NO_SEQUENCE, Offset(-1));
    transaction_start.map(|_| ProducerState {
        last_sequence,
        last_offset,
        offset_delta: 0,
        ..state
    })
}
