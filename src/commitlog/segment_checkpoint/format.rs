//! The name and the content of a segment checkpoint's file.

use std::path::{Path, PathBuf};

use base::wire::{DecodeError, Reader};
use base::{LeaderEpoch, Offset};
use bytes::{BufMut, Bytes};

use crate::aborted::{self, AbortedTransaction};
use crate::index::{self, SegmentIndex};
use crate::names;
use crate::producers::Producers;
use crate::segments::Segments;

const MAGIC: &[u8; 4] = b"CLC3";
/// The position of the CRC, which covers the bytes after it.
const CRC_AT: std::ops::Range<usize> = 4..8;
const NAME_PREFIX: &str = ".checkpoint-";

/// Where a checkpoint is. It belongs to the last segment that begins below its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointName {
    /// The offset after the last batch that it covers.
    pub offset: Offset,
    /// The position after that batch in the `.log`.
    pub position: u32,
}

/// The content of a checkpoint.
#[derive(Debug)]
pub struct SegmentCheckpoint {
    pub(crate) name: CheckpointName,
    pub(crate) segment: Offset,
    /// The leader epoch of the last batch that it covers.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) first_timestamp: i64,
    pub(crate) index: SegmentIndex,
    /// The entries of the `.txnindex` that precede `aborted`.
    pub(crate) stored_aborted: u32,
    pub(crate) aborted: Vec<AbortedTransaction>,
    pub(crate) producers: Producers,
}

/// Why a checkpoint is unreadable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadCheckpoint {
    /// It is torn or damaged, or has another format.
    #[error("wrong magic or CRC")]
    Crc,
    /// The bytes end too early.
    #[error("truncated: {0}")]
    Short(#[from] DecodeError),
    /// Its values contradict each other.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

impl CheckpointName {
    /// `None` if the file is not a checkpoint.
    pub fn parse(file_name: &str) -> Option<Self> {
        let (offset, extension) = names::parse_segment_file(file_name)?;
        let digits = extension.strip_prefix(NAME_PREFIX)?.strip_suffix(names::DELETED)?;
        let position = digits.parse().ok().filter(|_| !digits.starts_with(['0', '+']))?;
        Some(Self { offset, position })
    }

    pub(crate) fn path(self, directory: &Path) -> PathBuf {
        let extension = format!("{NAME_PREFIX}{}{}", self.position, names::DELETED);
        names::segment_file(directory, self.offset, &extension)
    }
}

impl SegmentCheckpoint {
    /// The file for the end of the active segment, whose `.txnindex` has `stored` of `aborted`.
    pub(crate) fn format(
        segments: &Segments,
        epoch: LeaderEpoch,
        (aborted, stored): (&[AbortedTransaction], usize),
        producers: &Producers,
    ) -> Bytes {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(0);
        bytes.put_i64(segments.active().base.0);
        bytes.put_i64(segments.end_offset().0);
        bytes.put_u32(segments.active().bytes);
        bytes.put_i32(epoch.0);
        bytes.put_i64(segments.first_timestamp().unwrap_or(records::NO_TIMESTAMP));
        segments.active_index().encode(&mut bytes);
        bytes.put_u32(stored as u32);
        bytes.put_u32((aborted.len() - stored) as u32);
        bytes.put(aborted::format(&aborted[stored..]));
        producers.encode(&mut bytes);
        let crc = records::crc_of(&bytes[CRC_AT.end..]);
        bytes[CRC_AT].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }

    /// Reads a file.
    ///
    /// # Errors
    /// See [`BadCheckpoint`].
    pub fn parse(bytes: &Bytes) -> Result<Self, BadCheckpoint> {
        let mut reader = Reader::new(bytes.clone());
        let (magic, crc) = (reader.take(MAGIC.len())?, reader.u32()?);
        if magic != MAGIC[..] || crc != records::crc_of(&bytes[CRC_AT.end..]) {
            return Err(BadCheckpoint::Crc);
        }
        let (segment, offset) = (Offset(reader.i64()?), Offset(reader.i64()?));
        let name = CheckpointName { offset, position: reader.u32()? };
        if segment.0 < 0 || offset <= segment || !index::fits(segment, offset.plus(-1)) {
            return Err(BadCheckpoint::Invalid("offsets"));
        }
        let (epoch, first_timestamp) = (LeaderEpoch(reader.i32()?), reader.i64()?);
        let index = SegmentIndex::decode(&mut reader)?
            .filter(|it| it.offsets().iter().all(|entry| entry.position < name.position))
            .ok_or(BadCheckpoint::Invalid("index entries"))?;
        let (stored_aborted, count) = (reader.u32()?, reader.u32()? as usize);
        let aborted = aborted::parse(&reader.take(count * aborted::ENTRY_BYTES)?, segment)
            .map_err(|_| BadCheckpoint::Invalid("aborted transactions"))?;
        let producers = Producers::decode(&mut reader, segment)?;
        Ok(Self {
            name,
            segment,
            epoch,
            first_timestamp,
            index,
            stored_aborted,
            aborted,
            producers,
        })
    }
}
