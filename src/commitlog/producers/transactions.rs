//! The open and the recently ended transactions of a log, which determine its last stable offset.

use base::wire::{DecodeError, Reader};
use base::{Offset, ProducerId, SortedMap, SortedSet};
use bytes::{BufMut, Bytes};
use records::{BatchHeader, EndTransaction};

use crate::aborted::AbortedTransaction;

#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The first offset and producer of each open transaction.
    open: SortedSet<(Offset, ProducerId)>,
    /// The first offset of each ended transaction, by the offset of its unreplicated marker.
    ended: SortedMap<Offset, Offset>,
}

impl Transactions {
    /// Applies a batch that ends the transaction at `begun`, or opens one at `begins`. Returns the
    /// transaction that it aborts.
    pub(super) fn change(
        &mut self,
        header: &BatchHeader,
        records: &Bytes,
        begun: Option<Offset>,
        begins: Option<Offset>,
    ) -> Option<AbortedTransaction> {
        let (producer_id, last_offset) = (header.producer_id, header.last_offset());
        if let Some(offset) = begins {
            self.open.insert((offset, producer_id));
        }
        let first_offset = begun?;
        let was_open = self.open.remove(&(first_offset, producer_id));
        debug_assert!(was_open, "a transaction holds back the last stable offset until it ends");
        self.ended.insert(last_offset, first_offset);
        let marker = EndTransaction::read(header, records.clone())?;
        let next = self.open.first().map(|(offset, _)| *offset);
        (!marker.is_commit).then(|| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset: next.unwrap_or(last_offset.plus(1)),
        })
    }

    /// Reverts the batch that ends at `last_offset`.
    pub(super) fn roll_back(
        &mut self,
        producer_id: ProducerId,
        last_offset: Offset,
        begun: Option<Offset>,
        begins: Option<Offset>,
    ) {
        if let Some(offset) = begins {
            let was_open = self.open.remove(&(offset, producer_id));
            debug_assert!(was_open, "the first batch of a transaction is reverted last");
        }
        if let Some(offset) = begun {
            self.open.insert((offset, producer_id));
        }
        self.ended.remove(&last_offset);
    }

    pub(super) fn encode_ended(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.ended.len() as u32);
        for (marker, first) in self.ended.iter() {
            bytes.put_i64(marker.0);
            bytes.put_i64(first.0);
        }
    }

    pub(super) fn decode_ended(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut transactions = Self::default();
        for _ in 0..reader.u32()? {
            transactions.ended.insert(Offset(reader.i64()?), Offset(reader.i64()?));
        }
        Ok(transactions)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty()
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    pub(super) fn oldest_open(&self) -> Option<ProducerId> {
        self.open.first().map(|(_, producer_id)| *producer_id)
    }

    /// A snapshot held an open transaction.
    pub(super) fn restore(&mut self, begun: Offset, producer_id: ProducerId) {
        self.open.insert((begun, producer_id));
    }

    /// An open transaction has nothing left in the log.
    pub(super) fn forget(&mut self, begun: Offset, producer_id: ProducerId) {
        self.open.remove(&(begun, producer_id));
    }

    /// The start of the first transaction that is open, or has its marker at or above `up_to`.
    /// Those with earlier markers are forgotten.
    #[inline]
    pub(super) fn first_unstable(&mut self, up_to: Offset) -> Option<Offset> {
        if self.is_empty() { None } else { self.find_unstable(up_to) }
    }

    fn find_unstable(&mut self, up_to: Offset) -> Option<Offset> {
        while self.ended.first_key_value().is_some_and(|(first, _)| *first < up_to) {
            self.ended.pop_first();
        }
        let ended = self.ended.values().min().copied();
        let open = self.open.first().map(|(offset, _)| *offset);
        ended.into_iter().chain(open).min()
    }
}
