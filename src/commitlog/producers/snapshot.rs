//! The format of a `.snapshot` file.

use base::wire::{DecodeError, Reader};
use base::{Offset, ProducerEpoch, ProducerId};
use bytes::{BufMut, Bytes};
use records::Crc;

use super::entry::ProducerState;

/// The bytes before the entries: the version, the CRC and the number of entries.
pub const SNAPSHOT_HEADER_BYTES: usize = 10;
pub(super) const ENTRY_BYTES: usize = 46;
/// The entries that are read or written at a time.
pub(super) const SLICE_ENTRIES: usize = 8_192;
/// The version that is written and read, in the first two bytes.
const VERSION: i16 = 1;
/// The position of the CRC, which covers the bytes after it.
pub(super) const CRC_AT: std::ops::Range<usize> = 2..6;

/// Why a producer snapshot is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSnapshot {
    /// Another version, or none.
    #[error("unsupported version {0}")]
    Version(i16),
    /// The CRC does not fit the bytes.
    #[error("CRC mismatch: stored {found:#010x}, computed {computed:#010x}")]
    Crc {
        /// The stored CRC.
        found: u32,
        /// The CRC of the content.
        computed: u32,
    },
    /// The bytes end too early.
    #[error("truncated: {0}")]
    Short(#[from] DecodeError),
}

/// One entry of a snapshot.
#[derive(Debug)]
pub(crate) enum SnapshotEntry {
    Producer(ProducerState),
    /// A batch before its producer's last. These follow the counted entries, so Kafka ignores them.
    EarlierBatch(ProducerState),
}

/// Parses a snapshot in slices. The entries have no limit, unlike the array of a message.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReader {
    position: u64,
    entries_left: usize,
    stored_crc: u32,
    crc: Crc,
}

impl SnapshotReader {
    /// The position and length of the next slice.
    pub(crate) fn next_read(&self) -> (u64, u32) {
        let header_bytes = if self.position == 0 { SNAPSHOT_HEADER_BYTES } else { 0 };
        (self.position, (header_bytes + SLICE_ENTRIES * ENTRY_BYTES) as u32)
    }

    /// The size of the unread entries, if the header is correct.
    pub(crate) fn bytes_left(&self) -> usize {
        self.entries_left * ENTRY_BYTES
    }

    /// Takes the result of [`Self::next_read`], and returns whether the file has ended. Only then
    /// are the producers that `each` has received known to be valid.
    pub(crate) fn feed(
        &mut self,
        bytes: &Bytes,
        each: impl FnMut(SnapshotEntry),
    ) -> Result<bool, BadSnapshot> {
        let is_last = bytes.len() < self.next_read().1 as usize;
        self.parse(bytes, is_last, each).map(|()| is_last)
    }

    fn parse(
        &mut self,
        bytes: &Bytes,
        is_last: bool,
        mut each: impl FnMut(SnapshotEntry),
    ) -> Result<(), BadSnapshot> {
        let (mut reader, mut covered_from) = (Reader::new(bytes.clone()), 0);
        if self.position == 0 {
            (self.stored_crc, self.entries_left) = read_header(&mut reader)?;
            covered_from = CRC_AT.end;
        }
        self.crc.update(&bytes[covered_from..]);
        self.position += bytes.len() as u64;
        while self.entries_left > 0 && (is_last || reader.remaining() > 0) {
            each(SnapshotEntry::Producer(read_entry(&mut reader)?));
            self.entries_left -= 1;
        }
        while reader.remaining() >= ENTRY_BYTES {
            each(SnapshotEntry::EarlierBatch(read_entry(&mut reader)?));
        }
        let (found, computed) = (self.stored_crc, self.crc.value());
        if is_last && found != computed {
            return Err(BadSnapshot::Crc { found, computed });
        }
        Ok(())
    }
}

/// The bytes of a snapshot.
pub fn format_snapshot(states: Vec<ProducerState>) -> Bytes {
    format_with_batches(states, &[])
}

pub(crate) fn format_with_batches(
    mut states: Vec<ProducerState>,
    earlier: &[ProducerState],
) -> Bytes {
    let buckets = buckets_of(states.len());
    states.sort_unstable_by_key(|state| (bucket_of(state.producer_id, buckets), state.producer_id));
    let mut bytes = header(states.len());
    bytes.reserve_exact((states.len() + earlier.len()) * ENTRY_BYTES);
    states.iter().chain(earlier).for_each(|state| put_entry(&mut bytes, state));
    let crc = records::crc_of(&bytes[CRC_AT.end..]);
    bytes[CRC_AT].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(bytes)
}

/// The producers of a snapshot, in its order.
///
/// # Errors
/// See [`BadSnapshot`].
pub fn parse_snapshot(bytes: &Bytes) -> Result<Vec<ProducerState>, BadSnapshot> {
    Ok(parse_with_batches(bytes)?.0)
}

/// The producers of a snapshot, and the earlier batches that follow them.
pub(crate) fn parse_with_batches(
    bytes: &Bytes,
) -> Result<(Vec<ProducerState>, Vec<ProducerState>), BadSnapshot> {
    let (mut states, mut earlier) = (Vec::with_capacity(bytes.len() / ENTRY_BYTES), Vec::new());
    SnapshotReader::default().parse(bytes, true, |entry| match entry {
        SnapshotEntry::Producer(state) => states.push(state),
        SnapshotEntry::EarlierBatch(batch) => earlier.push(batch),
    })?;
    Ok((states, earlier))
}

/// The number of producers in a snapshot that starts with `header`. The CRC is not checked.
///
/// # Errors
/// See [`BadSnapshot`].
pub fn count_snapshot(header: Bytes) -> Result<usize, BadSnapshot> {
    Ok(read_header(&mut Reader::new(header))?.1)
}

/// Its CRC is still zero.
pub(super) fn header(count: usize) -> Vec<u8> {
    let mut bytes = VERSION.to_be_bytes().to_vec();
    bytes.put_u32(0);
    bytes.put_u32(count as u32);
    bytes
}

/// Returns the CRC and the number of entries.
fn read_header(reader: &mut Reader) -> Result<(u32, usize), BadSnapshot> {
    match reader.i16()? {
        VERSION => Ok((reader.u32()?, reader.u32()? as usize)),
        version => Err(BadSnapshot::Version(version)),
    }
}

pub(super) fn put_entry(bytes: &mut Vec<u8>, state: &ProducerState) {
    bytes.put_i64(state.producer_id.0);
    bytes.put_i16(state.producer_epoch.0);
    bytes.put_i32(state.last_sequence);
    bytes.put_i64(state.last_offset.0);
    bytes.put_i32(state.offset_delta);
    bytes.put_i64(state.last_timestamp);
    bytes.put_i32(state.coordinator_epoch);
    bytes.put_i64(state.transaction_start.map_or(-1, |offset| offset.0));
}

pub(super) fn read_entry(reader: &mut Reader) -> Result<ProducerState, DecodeError> {
    Ok(ProducerState {
        producer_id: ProducerId(reader.i64()?),
        producer_epoch: ProducerEpoch(reader.i16()?),
        last_sequence: reader.i32()?,
        last_offset: Offset(reader.i64()?),
        offset_delta: reader.i32()?,
        last_timestamp: reader.i64()?,
        coordinator_epoch: reader.i32()?,
        transaction_start: Some(Offset(reader.i64()?)).filter(|start| start.0 >= 0),
    })
}

/// How many buckets a Java hash map has that grew to `count` entries.
fn buckets_of(count: usize) -> usize {
    let mut buckets = 16;
    while count > buckets / 4 * 3 {
        buckets *= 2;
    }
    buckets
}

/// A producer's bucket in such a map. Readers ignore the order, but Kafka writes in this one, and
/// equal states should give identical files.
fn bucket_of(producer_id: ProducerId, buckets: usize) -> usize {
    let id = producer_id.0 as u64;
    let hash = (id ^ (id >> 32)) as u32;
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}
