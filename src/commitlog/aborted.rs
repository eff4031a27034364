//! The aborted transactions of a log, and the format of `.txnindex` files (`TransactionIndex`,
//! `AbortedTxn`, KIP-98). An entry belongs to the segment that holds its marker.
//!
//! All entries are in memory until their segment is deleted. A million take 32 MB, or twice that
//! while the vector grows, and correspond to at least 146 MB of batches and markers.

use base::{Offset, ProducerId};
use bytes::{BufMut, Bytes, BytesMut};

/// The size of an entry of the file.
pub(crate) const ENTRY_BYTES: usize = 34;
/// The version of an entry, in its first two bytes.
const VERSION: i16 = 0;

/// One transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
    /// The last stable offset after the marker. Transactions that start at or above it have later
    /// entries.
    pub last_stable_offset: Offset,
}

const _: () =
    assert!(size_of::<AbortedTransaction>() == 32, "the module comment relies on this size");

/// Why a `.txnindex` is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadIndex {
    /// The file ends within an entry.
    #[error("the last entry is truncated")]
    Torn,
    /// An entry of another version.
    #[error("unsupported version {0}")]
    Version(i16),
    /// A marker that is below the segment or out of order.
    #[error("the marker at {0} is out of order")]
    OutOfOrder(Offset),
}

/// The aborted transactions of one log, in the order of their markers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Aborted {
    entries: Vec<AbortedTransaction>,
}

impl Aborted {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an entry, or replaces the one with the same marker.
    pub(crate) fn insert(&mut self, entry: AbortedTransaction) {
        let position = self.entries.partition_point(|other| other.last_offset < entry.last_offset);
        match self.entries.get_mut(position) {
            Some(other) if other.last_offset == entry.last_offset => *other = entry,
            _ => self.entries.insert(position, entry),
        }
    }

    /// The entries whose markers are in `from..to`.
    pub(crate) fn between(&self, from: Offset, to: Offset) -> &[AbortedTransaction] {
        let position = |at| self.entries.partition_point(|entry| entry.last_offset < at);
        self.entries.get(position(from)..position(to)).unwrap_or_default()
    }

    /// The entries that have records in `from..to`.
    pub(crate) fn overlapping(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = AbortedTransaction> {
        let entries = self.covering(from, to).iter();
        entries.filter(move |entry| entry.first_offset < to).copied()
    }

    /// The entries with markers from `from` on, up to the last that can start at or below `offset`.
    pub(crate) fn decided(&self, from: Offset, offset: Offset) -> &[AbortedTransaction] {
        self.covering(from, offset.plus(1))
    }

    fn covering(&self, from: Offset, to: Offset) -> &[AbortedTransaction] {
        let entries = self.between(from, Offset(i64::MAX));
        // Every transaction below an entry's last stable offset has an earlier entry.
        let covers = entries.iter().position(|entry| entry.last_stable_offset >= to);
        &entries[..covers.map_or(entries.len(), |position| position + 1)]
    }

    /// Replaces the entries whose markers are in `from..to`.
    pub(crate) fn replace(&mut self, from: Offset, to: Offset, entries: &[AbortedTransaction]) {
        let position = |at| self.entries.partition_point(|entry| entry.last_offset < at);
        self.entries.splice(position(from)..position(to), entries.iter().copied());
    }

    /// Removes the entries whose markers are at or above `end`.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        while self.entries.pop_if(|entry| entry.last_offset >= end).is_some() {}
    }

    /// Removes the entries whose markers are below `start`.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        let below = self.entries.partition_point(|entry| entry.last_offset < start);
        self.entries.drain(..below);
    }
}

/// The content of a `.txnindex`.
pub fn format(entries: &[AbortedTransaction]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        bytes.put_i16(VERSION);
        bytes.put_i64(entry.producer_id.0);
        bytes.put_i64(entry.first_offset.0);
        bytes.put_i64(entry.last_offset.0);
        bytes.put_i64(entry.last_stable_offset.0);
    }
    bytes.freeze()
}

/// The entries of a file of the segment that begins at `base`.
///
/// # Errors
/// See [`BadIndex`].
pub fn parse(bytes: &[u8], base: Offset) -> Result<Vec<AbortedTransaction>, BadIndex> {
    let (entries, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() {
        return Err(BadIndex::Torn);
    }
    let mut parsed = Vec::with_capacity(entries.len());
    let mut above = base;
    for entry in entries {
        let (version, numbers) = entry.split_at(size_of::<i16>());
        let version = i16::from_be_bytes(*version.first_chunk().expect("an entry is longer"));
        if version != VERSION {
            return Err(BadIndex::Version(version));
        }
        let (numbers, _) = numbers.as_chunks();
        let number = |index: usize| i64::from_be_bytes(numbers[index]);
        let last_offset = Offset(number(2));
        if last_offset < above || last_offset.0 == i64::MAX {
            return Err(BadIndex::OutOfOrder(last_offset));
        }
        above = last_offset.plus(1);
        parsed.push(AbortedTransaction {
            producer_id: ProducerId(number(0)),
            first_offset: Offset(number(1)),
            last_offset,
            last_stable_offset: Offset(number(3)),
        });
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(first: i64, last: i64, stable: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: ProducerId(5),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(stable),
        }
    }

    #[test]
    fn overlapping_returns_the_transactions_in_a_range() {
        let mut aborted = Aborted::default();
        // The second one was open when the first one ended, and so on.
        for it in [entry(10, 20, 15), entry(15, 30, 25), entry(25, 40, 41), entry(50, 60, 61)] {
            aborted.insert(it);
        }
        let check = |from: i64, to: i64, expected: &[i64]| {
            let found = aborted.overlapping(Offset(from), Offset(to));
            let firsts: Vec<i64> = found.map(|entry| entry.first_offset.0).collect();
            assert_eq!(firsts, expected, "{from} to {to}");
        };
        check(0, 10, &[]);
        check(0, 11, &[10]);
        check(0, 16, &[10, 15]);
        check(21, 26, &[15, 25]);
        check(31, 50, &[25]);
        check(41, 100, &[50]);
        check(61, 100, &[]);
    }

    #[test]
    fn files_round_trip_and_corruption_is_detected() {
        let entries = [entry(10, 20, 15), entry(15, 30, 31)];
        let bytes = format(&entries);
        assert_eq!(bytes.len(), 2 * ENTRY_BYTES);
        assert_eq!(parse(&bytes, Offset(20)).as_deref(), Ok(&entries[..]));
        assert_eq!(parse(&bytes, Offset(21)), Err(BadIndex::OutOfOrder(Offset(20))));
        assert_eq!(parse(&bytes[..67], Offset(0)), Err(BadIndex::Torn));
        let twice = [&bytes[..], &bytes[..]].concat();
        assert_eq!(parse(&twice, Offset(0)), Err(BadIndex::OutOfOrder(Offset(20))));
        let mut newer = bytes.to_vec();
        newer[1] = 1;
        assert_eq!(parse(&newer, Offset(0)), Err(BadIndex::Version(1)));
        assert_eq!(parse(&[], Offset(0)), Ok(vec![]));
    }
}
