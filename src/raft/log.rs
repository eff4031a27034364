//! Raft's in-memory view of its log: offset range, epoch boundaries, synced offset and snapshots.

use std::collections::VecDeque;

use base::{LeaderEpoch, Offset, SortedMap};
use records::BatchHeader;

use crate::control::ControlError;
use crate::snapshot::SnapshotId;

/// Why a batch cannot be appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch leaves a gap, overlaps the log, or spans no offsets.
    #[error("batch {base}..{next} does not start at log end offset {end}")]
    Gap {
        /// The batch's base offset.
        base: Offset,
        /// The offset after the batch's last record.
        next: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The batch's epoch is lower than the log's last epoch.
    #[error("a batch of epoch {epoch} comes after one of epoch {before}")]
    OlderEpoch {
        /// The epoch of the batch.
        epoch: LeaderEpoch,
        /// The log's last epoch.
        before: LeaderEpoch,
    },
    /// The batch has a malformed control record.
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// An offset and an epoch. As a log end, the epoch is that of the last record, and the derived
/// ordering (epoch first) is Raft's "more up to date" comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EpochOffset {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The offset.
    pub offset: Offset,
}

impl From<SnapshotId> for EpochOffset {
    fn from(id: SnapshotId) -> Self {
        Self { epoch: id.epoch, offset: id.end_offset }
    }
}

/// Identifies a batch. Unlike its position, its CRC differs between two histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchMark {
    /// The batch's epoch and base offset.
    pub(crate) start: EpochOffset,
    end: Offset,
    crc: u32,
}

impl BatchMark {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        let start = EpochOffset { epoch: header.leader_epoch, offset: header.base_offset };
        Self { start, end: header.next_offset(), crc: header.crc }
    }
}

/// The result of validating a fetch offset and epoch against this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchValidation {
    /// The fetcher's log is a prefix of this log.
    Valid,
    /// The logs diverge at or before this epoch end offset.
    Diverging(EpochOffset),
    /// The fetcher must load this snapshot first.
    Snapshot(SnapshotId),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LogView {
    /// The log start offset, and the epoch of the snapshot that ends there.
    start: EpochOffset,
    /// The start offset of each epoch that has a record, ascending.
    epochs: Vec<EpochOffset>,
    end: Offset,
    synced: Offset,
    /// The last batch that is known to be committed, unless only a snapshot holds it.
    last_committed: Option<BatchMark>,
    /// The batches after it.
    uncommitted: VecDeque<BatchMark>,
    /// The number of truncations in flight.
    truncations: u32,
    /// The size in bytes of each snapshot that can be served.
    snapshots: SortedMap<SnapshotId, u64>,
}

impl LogView {
    /// The log end offset and the epoch of the last record.
    pub(crate) fn end(&self) -> EpochOffset {
        EpochOffset { epoch: self.epochs.last().unwrap_or(&self.start).epoch, offset: self.end }
    }

    pub(crate) fn start(&self) -> EpochOffset {
        self.start
    }

    /// All records below this offset are durable.
    pub(crate) fn synced(&self) -> Offset {
        self.synced
    }

    /// [`Self::synced`], with the epoch of the last durable record.
    pub(crate) fn synced_end(&self) -> EpochOffset {
        let last = self.epochs.iter().rfind(|entry| entry.offset < self.synced);
        EpochOffset { epoch: last.unwrap_or(&self.start).epoch, offset: self.synced }
    }

    /// All records below this offset are committed.
    pub(crate) fn committed(&self) -> Offset {
        self.last_committed.map_or(self.start.offset, |it| it.end.max(self.start.offset))
    }

    pub(crate) fn last_committed(&self) -> Option<BatchMark> {
        self.last_committed
    }

    pub(crate) fn commit(&mut self, offset: Offset) {
        while let Some(batch) = self.uncommitted.pop_front_if(|it| it.end <= offset) {
            self.last_committed = Some(batch);
        }
    }

    pub(crate) fn is_fully_synced(&self) -> bool {
        self.truncations == 0 && self.synced == self.end
    }

    /// Leaves the view unchanged on error.
    pub(crate) fn append(&mut self, header: &BatchHeader) -> Result<(), BatchError> {
        let end = self.end();
        let (base, next) = (header.base_offset, header.next_offset());
        if base != end.offset || next <= base {
            return Err(BatchError::Gap { base, next, end: end.offset });
        }
        if header.leader_epoch < end.epoch {
            return Err(BatchError::OlderEpoch { epoch: header.leader_epoch, before: end.epoch });
        }
        if header.leader_epoch > end.epoch || self.epochs.is_empty() {
            self.epochs.push(EpochOffset { epoch: header.leader_epoch, offset: end.offset });
        }
        self.uncommitted.push_back(BatchMark::of(header));
        self.end = next;
        Ok(())
    }

    /// Removes the records from `offset` on. Syncs are ignored until [`LogView::on_truncated`].
    pub(crate) fn truncate(&mut self, offset: Offset) {
        assert!(offset >= self.start.offset && offset <= self.end, "{offset} is out of range");
        self.epochs.retain(|epoch| epoch.offset < offset);
        self.uncommitted.retain(|batch| batch.end <= offset);
        self.end = offset;
        self.synced = self.synced.min(offset);
        self.truncations += 1;
    }

    pub(crate) fn on_truncated(&mut self) {
        self.truncations = self.truncations.checked_sub(1).expect("a truncation is in flight");
    }

    /// Planted fault: drops the boundaries of later epochs and keeps their records.
    #[cfg(test)]
    pub(crate) fn forge_epochs(&mut self, epoch: LeaderEpoch) {
        self.epochs.retain(|entry| entry.epoch <= epoch);
    }

    /// A sync that completes during a truncation may refer to the removed records, so it is
    /// ignored.
    pub(crate) fn on_synced(&mut self, offset: Offset) {
        if self.truncations == 0 {
            assert!(offset <= self.end, "{offset} cannot be durable: the log ends at {}", self.end);
            self.synced = self.synced.max(offset);
        }
    }

    pub(crate) fn mark_all_synced(&mut self) {
        self.synced = self.end;
    }

    /// Empties the log, starts it at the snapshot's end, and forgets all snapshots.
    pub(crate) fn reset_to(&mut self, id: SnapshotId) {
        self.start = id.into();
        self.epochs.clear();
        self.last_committed = None;
        self.uncommitted.clear();
        self.snapshots.clear();
        (self.end, self.synced) = (id.end_offset, id.end_offset);
    }

    /// The largest epoch at or below `epoch` and its end offset. Falls back to the start's epoch.
    pub(crate) fn end_of_epoch(&self, epoch: LeaderEpoch) -> EpochOffset {
        let index = self.epochs.partition_point(|entry| entry.epoch <= epoch);
        let found = index.checked_sub(1).map_or(self.start.epoch, |at| self.epochs[at].epoch);
        let offset = self.epochs.get(index).map_or(self.end, |next| next.offset);
        EpochOffset { epoch: found, offset }
    }

    /// Validates a fetcher's log end (`RaftLog.validateOffsetAndEpoch`).
    pub(crate) fn validate_fetch(&self, other: EpochOffset) -> FetchValidation {
        let newest = self.snapshots.last_key_value().map(|(id, _)| *id);
        if other.offset == Offset(0) {
            // An empty replica catches up faster from a snapshot.
            return newest.map_or(FetchValidation::Valid, FetchValidation::Snapshot);
        }
        let start = self.start;
        let is_before = other.offset < start.offset
            || (other.offset == start.offset && other.epoch != start.epoch)
            || other.epoch < start.epoch;
        if start.offset > Offset(0) && is_before {
            let newest = newest.expect("a log that starts above offset 0 has a snapshot");
            return FetchValidation::Snapshot(newest);
        }
        let end = self.end_of_epoch(other.epoch);
        if end.epoch != other.epoch || end.offset < other.offset {
            FetchValidation::Diverging(end)
        } else {
            FetchValidation::Valid
        }
    }

    /// Where to truncate for the leader's diverging epoch (`RaftLog.truncateToEndOffset`).
    pub(crate) fn truncation_offset(&self, diverging: EpochOffset) -> Offset {
        let own = self.end_of_epoch(diverging.epoch);
        if own.epoch == diverging.epoch { own.offset.min(diverging.offset) } else { own.offset }
    }

    /// Ignores the bootstrap snapshot, which is never replicated.
    pub(crate) fn add_snapshot(&mut self, id: SnapshotId, bytes: u64) {
        if id != SnapshotId::BOOTSTRAP {
            self.snapshots.insert(id, bytes);
        }
    }

    /// Also advances the log start offset to the end of the oldest remaining snapshot.
    pub(crate) fn drop_snapshot(&mut self, id: SnapshotId) {
        self.snapshots.remove(&id);
        let Some((&oldest, _)) = self.snapshots.first_key_value() else { return };
        if oldest.end_offset <= self.start.offset || oldest.end_offset > self.end {
            return;
        }
        self.start = oldest.into();
        let last = self.end().epoch;
        let index = self.epochs.partition_point(|entry| entry.offset <= oldest.end_offset);
        self.epochs.drain(..index.saturating_sub(1));
        if let Some(first) = self.epochs.first_mut()
            && first.offset < oldest.end_offset
        {
            first.offset = oldest.end_offset;
        }
        self.epochs.retain(|entry| entry.offset < self.end);
        assert!(self.end().epoch <= last);
    }

    pub(crate) fn snapshot_bytes(&self, id: SnapshotId) -> Option<u64> {
        self.snapshots.get(&id).copied()
    }
}

#[cfg(test)]
mod tests {
    use records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    fn at(epoch: i32, offset: i64) -> EpochOffset {
        EpochOffset { epoch: LeaderEpoch(epoch), offset: Offset(offset) }
    }

    fn snapshot(epoch: i32, offset: i64) -> SnapshotId {
        SnapshotId { epoch: LeaderEpoch(epoch), end_offset: Offset(offset) }
    }

    fn log() -> LogView {
        LogView {
            epochs: vec![at(1, 0), at(3, 10), at(6, 15)],
            end: Offset(20),
            synced: Offset(20),
            ..LogView::default()
        }
    }

    #[test]
    fn fetch_offset_and_epoch_are_validated_like_kafka() {
        let mut from_ten = log();
        from_ten.add_snapshot(snapshot(1, 10), 7);
        from_ten.add_snapshot(snapshot(3, 12), 8);
        from_ten.add_snapshot(snapshot(1, 5), 8);
        from_ten.drop_snapshot(snapshot(1, 5));
        assert_eq!(from_ten.start(), at(1, 10));
        let newest = FetchValidation::Snapshot(snapshot(3, 12));
        let cases = [
            (at(0, 0), FetchValidation::Valid, newest),
            (at(1, 5), FetchValidation::Valid, newest),
            (at(1, 10), FetchValidation::Valid, FetchValidation::Valid),
            (at(3, 10), FetchValidation::Valid, newest),
            (
                at(1, 11),
                FetchValidation::Diverging(at(1, 10)),
                FetchValidation::Diverging(at(1, 10)),
            ),
            (
                at(2, 12),
                FetchValidation::Diverging(at(1, 10)),
                FetchValidation::Diverging(at(1, 10)),
            ),
            (at(3, 15), FetchValidation::Valid, FetchValidation::Valid),
            (
                at(3, 16),
                FetchValidation::Diverging(at(3, 15)),
                FetchValidation::Diverging(at(3, 15)),
            ),
            (
                at(5, 16),
                FetchValidation::Diverging(at(3, 15)),
                FetchValidation::Diverging(at(3, 15)),
            ),
            (at(6, 20), FetchValidation::Valid, FetchValidation::Valid),
            (
                at(6, 21),
                FetchValidation::Diverging(at(6, 20)),
                FetchValidation::Diverging(at(6, 20)),
            ),
            (
                at(7, 18),
                FetchValidation::Diverging(at(6, 20)),
                FetchValidation::Diverging(at(6, 20)),
            ),
            (at(0, 3), FetchValidation::Diverging(at(0, 0)), newest),
        ];
        for (other, whole, late) in cases {
            assert_eq!(log().validate_fetch(other), whole, "{other:?} in the whole log");
            assert_eq!(from_ten.validate_fetch(other), late, "{other:?} in the log from 10 on");
        }
    }

    #[test]
    fn diverging_epoch_determines_the_truncation_offset() {
        for (diverging, offset) in
            [(at(6, 17), 17), (at(6, 30), 20), (at(5, 19), 15), (at(3, 12), 12), (at(0, 0), 0)]
        {
            assert_eq!(log().truncation_offset(diverging), Offset(offset), "{diverging:?}");
        }
    }

    #[test]
    fn sync_completion_during_a_truncation_is_ignored() {
        let mut log = log();
        log.truncate(Offset(12));
        assert_eq!((log.end(), log.synced()), (at(3, 12), Offset(12)));
        let mut builder = BatchBuilder::new(Offset(12), Compression::None);
        builder = builder.leader_epoch(LeaderEpoch(7));
        for _ in 0..3 {
            builder.append(&NewRecord::default());
        }
        log.append(builder.build().header()).expect("contiguous batch");
        log.on_synced(Offset(20));
        assert_eq!((log.end(), log.synced()), (at(7, 15), Offset(12)));
        log.on_truncated();
        assert!(!log.is_fully_synced());
        log.on_synced(Offset(15));
        assert!(log.is_fully_synced());
        log.truncate(Offset(0));
        assert_eq!(log.end(), at(0, 0));
    }
}
