//! Tracks the open transactions while the cleaner scans a log (`CleanedTransactionMetadata`,
//! KIP-98, KIP-534).
//!
//! | Batch | Fate |
//! |---|---|
//! | records of an aborted transaction | [`Fate::Aborted`]: removed, and supersede nothing |
//! | other records | [`Fate::Records`]: retained or removed by key |
//! | a marker whose transaction has a batch | [`Fate::Marker`]: retained |
//! | any other marker | [`Fate::ObsoleteMarker`]: removed at its delete horizon |
//!
//! An empty batch counts too: while one remains, a reader needs the marker, and an abort marker
//! needs its index entry.

use base::{Map, Offset, ProducerId, Set, SortedMap};
use records::{Batch, EndTransaction};

use super::Corruption;
use crate::aborted::{Aborted, AbortedTransaction};

/// The effect of transactions on a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Records,
    Aborted,
    /// With the `.txnindex` entry to retain, for an abort marker.
    Marker(Option<AbortedTransaction>),
    ObsoleteMarker,
}

/// The transactions that span the scan position. Memory is proportional to those that were open at
/// once, plus those that were aborted meanwhile.
#[derive(Debug)]
pub(crate) struct OpenTransactions {
    /// The index entries that are not loaded yet have their markers at or after this offset.
    from: Offset,
    /// Every entry that starts below this offset is loaded.
    taken_to: Offset,
    /// Loaded entries that start after the scan position, by first and last offset.
    ahead: SortedMap<(Offset, Offset), AbortedTransaction>,
    /// Aborted transactions, and whether the scan has met one of their batches.
    aborted: Map<ProducerId, (AbortedTransaction, bool)>,
    /// Producers with a batch of a transaction that was not aborted.
    committed: Set<ProducerId>,
    /// Producers with a batch below the log start offset and no index entry. Recovery does not
    /// index those, so their outcome is unknown.
    deleted: Set<ProducerId>,
}

impl OpenTransactions {
    /// For a scan that starts at the base offset `segment`.
    pub(crate) fn new(segment: Offset) -> Self {
        Self {
            from: segment,
            taken_to: segment,
            ahead: SortedMap::new(),
            aborted: Map::default(),
            committed: Set::default(),
            deleted: Set::default(),
        }
    }

    /// Classifies the next batch, whose transaction must be decided. Fails if a marker contradicts
    /// `index`, since aborted records could then supersede committed ones.
    pub(crate) fn pass(
        &mut self,
        batch: &Batch,
        index: &Aborted,
        log_start: Offset,
    ) -> Result<Fate, Corruption> {
        let header = batch.header();
        let (producer_id, last_offset) = (header.producer_id, header.last_offset());
        if header.is_control() {
            self.advance(last_offset, index);
            return self.pass_marker(batch);
        }
        if !header.is_transactional() {
            return Ok(Fate::Records);
        }
        self.advance(last_offset, index);
        match self.aborted.get_mut(&producer_id) {
            // An entry with an earlier marker that the scan has not met does not cover this batch.
            Some((entry, has_batch)) if entry.last_offset > last_offset => {
                *has_batch = true;
                Ok(Fate::Aborted)
            }
            _ if last_offset < log_start => {
                self.deleted.insert(producer_id);
                Ok(Fate::Records)
            }
            _ => {
                self.committed.insert(producer_id);
                Ok(Fate::Records)
            }
        }
    }

    fn pass_marker(&mut self, batch: &Batch) -> Result<Fate, Corruption> {
        let header = batch.header();
        let (producer_id, offset) = (header.producer_id, header.last_offset());
        if header.record_count == 0 {
            return Ok(Fate::ObsoleteMarker);
        }
        let Some(marker) = EndTransaction::read(header, batch.record_bytes()) else {
            return Ok(Fate::Marker(None));
        };
        let was_committed = self.committed.remove(&producer_id);
        let aborted = self.aborted.remove(&producer_id).filter(|(_, has_batch)| *has_batch);
        let has_deleted = self.deleted.remove(&producer_id);
        match (was_committed, aborted) {
            (false, None) if has_deleted => Ok(Fate::Marker(None)),
            (false, None) => Ok(Fate::ObsoleteMarker),
            (true, None) if marker.is_commit => Ok(Fate::Marker(None)),
            (false, Some((entry, _))) if !marker.is_commit && entry.last_offset == offset => {
                Ok(Fate::Marker(Some(entry)))
            }
            _ => Err(Corruption::Marker { producer_id, offset }),
        }
    }

    /// Loads the index entries that start at or below `offset`.
    fn advance(&mut self, offset: Offset, index: &Aborted) {
        if self.taken_to <= offset {
            for entry in index.decided(self.from, offset) {
                self.from = entry.last_offset.plus(1);
                self.taken_to = entry.last_stable_offset;
                self.ahead.insert((entry.first_offset, entry.last_offset), *entry);
            }
        }
        while let Some(first) = self.ahead.first_entry().filter(|it| it.key().0 <= offset) {
            let entry = first.remove();
            self.aborted.insert(entry.producer_id, (entry, false));
        }
    }
}
