//! The committed image, and one image per uncommitted batch.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Offset;

use crate::{Image, Provenance, Record, ReplayError, VersionedRecord};

/// One batch of the metadata log.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The epoch of the leader that wrote it.
    pub epoch: i32,
    /// The batch's Unix timestamp.
    pub timestamp_ms: i64,
    /// At least one record.
    pub records: &'a [VersionedRecord],
}

/// A replay error with its offset.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata record at offset {offset} cannot be applied: {error}")]
pub struct ReplayFailure {
    /// The offset of the record.
    pub offset: Offset,
    /// The cause.
    pub error: ReplayError,
}

/// The image and the open transaction after one batch.
#[derive(Clone, Debug)]
struct Version {
    end_offset: Offset,
    /// The end of the last batch that had more than no-op records.
    change_end: Offset,
    image: Image,
    transaction: Option<Transaction>,
}

#[derive(Clone, Debug)]
struct Transaction {
    start: Offset,
    /// The image that an abort restores.
    before: Image,
}

/// A batch that is being replayed and has no offset yet. Dropping it has no effect.
#[derive(Debug)]
pub struct Draft {
    image: Image,
    transaction: Option<Transaction>,
    /// The record that began the transaction, if it is in this batch.
    transaction_index: Option<i64>,
    records: i64,
    has_change: bool,
}

impl Draft {
    /// The image with the records so far.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Adds a record.
    ///
    /// # Errors
    /// If it cannot be replayed.
    pub fn replay(&mut self, record: &Record) -> Result<(), ReplayError> {
        match record {
            Record::BeginTransaction(_) => {
                let before = self.image.clone();
                self.transaction = Some(Transaction { start: Offset(-1), before });
                self.transaction_index = Some(self.records);
            }
            Record::EndTransaction(_) => self.transaction = None,
            Record::AbortTransaction(_) => {
                if let Some(Transaction { mut before, .. }) = self.transaction.take() {
                    before.set_provenance(self.image.provenance);
                    self.image = before;
                }
            }
            other => self.image.replay(other)?,
        }
        self.records += 1;
        self.has_change |= !matches!(record, Record::NoOp(_));
        Ok(())
    }
}

/// The images from the high watermark to the last applied batch.
///
/// The active controller applies records before they commit, so that the next request sees them.
/// Each uncommitted batch keeps its own copy-on-write image, and a rollback drops those. This
/// replaces Kafka's `SnapshotRegistry`.
#[derive(Clone, Debug)]
pub struct Timeline {
    committed: Version,
    /// In offset order.
    uncommitted: VecDeque<Version>,
    stable: Arc<Image>,
}

impl Default for Timeline {
    fn default() -> Self {
        Self::at(Image::default(), Offset(0))
    }
}

impl Timeline {
    /// Starts from a snapshot's image, which covers the offsets below `end_offset`.
    pub fn at(image: Image, end_offset: Offset) -> Self {
        let stable = Arc::new(image.clone());
        let committed = Version { end_offset, change_end: end_offset, image, transaction: None };
        Self { committed, uncommitted: VecDeque::new(), stable }
    }

    /// The latest image, with uncommitted records and any open transaction. Handlers read this one.
    pub fn applied(&self) -> &Image {
        &self.latest().image
    }

    /// The image to publish: committed, and never inside a metadata transaction (KIP-868).
    pub fn stable(&self) -> &Arc<Image> {
        &self.stable
    }

    /// The offset after the last applied record.
    pub fn end_offset(&self) -> Offset {
        self.latest().end_offset
    }

    /// The image of the batches below `offset`, or the committed one if that is later.
    pub fn image_at(&self, offset: Offset) -> &Image {
        let version = self.uncommitted.iter().rfind(|version| version.end_offset <= offset);
        &version.unwrap_or(&self.committed).image
    }

    /// The end of the last committed batch that had more than no-op records.
    pub fn committed_change_end(&self) -> Offset {
        self.committed.change_end
    }

    /// Where the open transaction began, if one is open.
    pub fn transaction_start(&self) -> Option<Offset> {
        self.latest().transaction.as_ref().map(|transaction| transaction.start)
    }

    /// Applies one batch.
    ///
    /// # Errors
    /// If a record cannot be replayed; nothing is applied then.
    ///
    /// # Panics
    /// If the batch starts below [`Self::end_offset`].
    pub fn apply(&mut self, batch: &Batch<'_>) -> Result<(), ReplayFailure> {
        let mut draft = self.draft();
        for record in batch.records {
            let offset = batch.base_offset.plus(draft.records);
            draft.replay(&record.record).map_err(|error| ReplayFailure { offset, error })?;
        }
        self.apply_draft(draft, batch.base_offset, batch.epoch, batch.timestamp_ms);
        Ok(())
    }

    /// Starts the next batch.
    pub fn draft(&self) -> Draft {
        let Version { image, transaction, .. } = self.latest().clone();
        Draft { image, transaction, transaction_index: None, records: 0, has_change: false }
    }

    /// Applies the batch whose records were replayed on `draft`.
    ///
    /// # Panics
    /// If another batch was applied since the draft began, or if it does not follow the last.
    pub fn apply_draft(
        &mut self,
        draft: Draft,
        base_offset: Offset,
        epoch: i32,
        timestamp_ms: i64,
    ) {
        let Draft { mut image, mut transaction, transaction_index, records, has_change } = draft;
        let end = self.end_offset();
        assert!(base_offset >= end, "batch {base_offset} after {end}");
        assert_eq!(image.provenance, self.applied().provenance, "the draft is of another image");
        if let (Some(transaction), Some(index)) = (&mut transaction, transaction_index) {
            transaction.start = base_offset.plus(index);
        }
        let end_offset = base_offset.plus(records);
        image.set_provenance(Provenance {
            last_offset: end_offset.plus(-1),
            last_epoch: epoch,
            last_timestamp_ms: timestamp_ms,
        });
        let change_end = if has_change { end_offset } else { self.latest().change_end };
        self.uncommitted.push_back(Version { end_offset, change_end, image, transaction });
    }

    /// Advances past Raft control records, which do not change the image.
    pub fn skip_to(&mut self, end_offset: Offset) {
        let mut version = self.latest().clone();
        assert!(end_offset >= version.end_offset, "cannot skip back to {end_offset}");
        (version.end_offset, version.change_end) = (end_offset, end_offset);
        self.uncommitted.push_back(version);
    }

    /// Commits the batches below `high_watermark`. Returns whether the stable image changed.
    pub fn commit(&mut self, high_watermark: Offset) -> bool {
        let mut moved = false;
        while self.uncommitted.front().is_some_and(|next| next.end_offset <= high_watermark) {
            self.committed = self.uncommitted.pop_front().expect("the queue is not empty");
            moved = true;
        }
        let moved = moved
            && self.committed.transaction.is_none()
            && self.committed.image.provenance != self.stable.provenance;
        if moved {
            self.stable = Arc::new(self.committed.image.clone());
        }
        moved
    }

    /// Rolls back every batch that has a record at or above `offset`.
    ///
    /// # Panics
    /// If such a batch is committed.
    pub fn truncate(&mut self, offset: Offset) {
        assert!(offset >= self.committed.end_offset, "cannot roll back committed offset {offset}");
        self.uncommitted.retain(|version| version.end_offset <= offset);
    }

    fn latest(&self) -> &Version {
        self.uncommitted.back().unwrap_or(&self.committed)
    }
}
