//! Lookups in downloaded indexes.
//!
//! Indexes have no checksum. An entry of an offset or time index is therefore checked against the
//! batch that it names, and a transaction index is checked for consistency.
#![deny(clippy::indexing_slicing)]

use std::ops::Range;

use base::{Offset, ProducerId};
use bytes::Buf;

pub(super) const OFFSET_ENTRY_BYTES: usize = 8;
pub(super) const TIME_ENTRY_BYTES: usize = 12;
pub(super) const ABORT_ENTRY_BYTES: usize = 34;

/// An entry of a transaction index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abort {
    /// The transaction's producer.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its marker.
    pub marker: Offset,
    /// No transaction of a later entry starts below this offset.
    pub stable: Offset,
}

impl Abort {
    fn read(entry: &[u8; ABORT_ENTRY_BYTES]) -> Self {
        let [_, _, fields @ ..] = entry;
        let mut fields = fields.as_slice();
        let producer = ProducerId(fields.get_i64());
        let [first, marker, stable] = [(); 3].map(|()| Offset(fields.get_i64()));
        Self { producer, first, marker, stable }
    }
}

/// The offset and position of the last entry below `offset`.
pub(super) fn position_below(
    index: &[u8],
    base: Offset,
    offset: Offset,
) -> Option<(Offset, usize)> {
    last_where::<OFFSET_ENTRY_BYTES, _>(index, |mut entry| {
        let (at, position) = (absolute(base, entry.get_u32()), entry.get_u32() as usize);
        // Position 0 is padding.
        (at < offset && position > 0).then_some((at, position))
    })
}

/// The last entry with an offset in `offsets`, which start at the base, and at most `timestamp`.
pub(super) fn time_floor(
    index: &[u8],
    offsets: Range<Offset>,
    timestamp: i64,
) -> Option<(i64, Offset)> {
    last_where::<TIME_ENTRY_BYTES, _>(index, |mut entry| {
        let (largest, at) = (entry.get_i64(), absolute(offsets.start, entry.get_u32()));
        (largest <= timestamp && at < offsets.end).then_some((largest, at))
    })
}

/// The entries of a checked transaction index whose markers are at or above `offset`.
pub(super) fn aborts_from(index: &[u8], offset: Offset) -> impl Iterator<Item = Abort> {
    let entries = index.as_chunks().0;
    let below = entries.partition_point(|entry| Abort::read(entry).marker < offset);
    entries.iter().skip(below).map(Abort::read)
}

/// Checks the next entries of a transaction index. `markers` are the offsets that they may have.
pub(super) fn check_aborts(entries: &[u8], markers: &mut Range<Offset>) -> bool {
    entries.as_chunks().0.iter().all(|entry| {
        let Abort { producer, first, marker, stable } = Abort::read(entry);
        if !entry.starts_with(&[0, 0]) || !markers.contains(&marker) {
            return false;
        }
        markers.start = marker.plus(1);
        producer.0 >= 0 && (0..=marker.0).contains(&first.0) && stable <= markers.start
    })
}

fn absolute(base: Offset, relative: u32) -> Offset {
    Offset(base.0.saturating_add(relative.into()))
}

fn last_where<const N: usize, T>(index: &[u8], accept: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
    let entries = index.as_chunks::<N>().0;
    let count = entries.partition_point(|entry| accept(entry).is_some());
    accept(entries.get(count.checked_sub(1)?)?)
}
