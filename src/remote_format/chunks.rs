//! Maps positions in a segment to the chunks of its `.log` object.

use std::ops::Range;

/// The largest `chunk.size`.
pub const CHUNK_BYTES_MAX: u32 = i32::MAX as u32 / 2;
/// What encryption adds to a chunk: a nonce of 12 bytes and a tag of 16.
pub const SEAL_BYTES: u32 = 28;
/// The limit for a compressed log: the largest segment in chunks of 1 KiB.
const CHUNKS_MAX: usize = 1 << 21;
/// The fields of a list of sizes besides the differences.
const LIST_OVERHEAD_BYTES: usize = 13;

/// One piece of a segment that is compressed and encrypted by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Its place in the segment.
    pub original: Range<u64>,
    /// Its place in the object.
    pub stored: Range<u64>,
}

/// The chunks of a segment. All but the last have the same original size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkIndex {
    size: u32,
    chunk_size: u32,
    stored: Stored,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stored {
    /// Each chunk grows by this many bytes.
    Fixed(u32),
    /// The position of each chunk, and the end of the last.
    Variable(Vec<u64>),
}

impl ChunkIndex {
    /// The index of a log that is not compressed. None if a size is out of range.
    pub fn fixed(size: u32, chunk_size: u32, is_encrypted: bool) -> Option<Self> {
        let is_valid = i32::try_from(size).is_ok() && (1..=CHUNK_BYTES_MAX).contains(&chunk_size);
        let stored = Stored::Fixed(if is_encrypted { SEAL_BYTES } else { 0 });
        is_valid.then_some(Self { size, chunk_size, stored })
    }

    /// The index of the same log after compression. None if the sizes cannot be of its chunks.
    pub fn compressed(&self, sizes: &[u32]) -> Option<Self> {
        let possible = 1..=Self::stored_size_max(self.chunk_size.min(self.size));
        let mut bounds = vec![0];
        for size in sizes.iter().map(|size| u64::from(*size)) {
            bounds.push(bounds.last()? + possible.contains(&size).then_some(size)?);
        }
        let is_valid = sizes.len() == self.count() && sizes.len() <= CHUNKS_MAX;
        is_valid.then_some(Self { stored: Stored::Variable(bounds), ..*self })
    }

    /// The most that compression and encryption make of a chunk.
    pub fn stored_size_max(chunk_size: u32) -> u64 {
        zstd::zstd_safe::compress_bound(chunk_size as usize) as u64 + u64::from(SEAL_BYTES)
    }

    /// The size of the segment.
    pub fn size(&self) -> u32 {
        self.size
    }

    /// The original size of a full chunk.
    pub fn chunk_size(&self) -> u32 {
        self.chunk_size
    }

    /// The number of chunks.
    pub fn count(&self) -> usize {
        self.size.div_ceil(self.chunk_size) as usize
    }

    /// Whether each chunk is a zstd frame.
    pub fn is_compressed(&self) -> bool {
        matches!(self.stored, Stored::Variable(_))
    }

    /// The chunk that has the segment's byte at `position`.
    pub fn at(&self, position: u64) -> Option<Chunk> {
        let (size, chunk_size) = (u64::from(self.size), u64::from(self.chunk_size));
        let number = (position < size).then_some(position / chunk_size)?;
        let original = number * chunk_size..size.min((number + 1) * chunk_size);
        let stored = match &self.stored {
            Stored::Fixed(growth) => {
                let growth = u64::from(*growth);
                original.start + number * growth..original.end + (number + 1) * growth
            }
            Stored::Variable(bounds) => {
                *bounds.get(number as usize)?..*bounds.get(number as usize + 1)?
            }
        };
        Some(Chunk { original, stored })
    }

    /// The chunks from the one at `position` on.
    pub fn starting_at(&self, position: u64) -> impl Iterator<Item = Chunk> {
        std::iter::successors(self.at(position), |chunk| self.at(chunk.original.end))
    }

    /// The place of the last chunk in the object.
    pub fn last_stored(&self) -> Range<u64> {
        self.at(self.size.saturating_sub(1).into()).map_or(0..0, |chunk| chunk.stored)
    }

    /// The stored sizes of a full chunk and of the last one, unless the log is compressed.
    pub(crate) fn fixed_sizes(&self) -> Option<(u32, u32)> {
        let Stored::Fixed(growth) = self.stored else { return None };
        let last = self.last_stored();
        Some((self.chunk_size + growth, (last.end - last.start) as u32))
    }

    /// A zstd frame with the count, a base, a width, each size above the base, and the last size.
    pub(crate) fn encode_sizes(&self) -> Vec<u8> {
        let sizes = self.starting_at(0).map(|it| (it.stored.end - it.stored.start) as u32);
        let mut sizes: Vec<u32> = sizes.collect();
        let mut list = (sizes.len() as u32).to_be_bytes().to_vec();
        let last = sizes.pop();
        if let (Some(base), Some(largest)) = (sizes.iter().min(), sizes.iter().max()) {
            let unused = ((largest - base).leading_zeros() as usize / 8).min(3);
            list.extend(base.to_be_bytes());
            list.push(4 - unused as u8);
            for size in &sizes {
                list.extend((size - base).to_be_bytes().iter().skip(unused));
            }
        }
        list.extend(last.into_iter().flat_map(u32::to_be_bytes));
        zstd::bulk::compress(&list, 0).expect("zstd compresses any input")
    }

    /// [`Self::compressed`] with the output of [`Self::encode_sizes`].
    pub(crate) fn with_encoded_sizes(&self, frame: &[u8]) -> Option<Self> {
        let count = Some(self.count()).filter(|count| *count <= CHUNKS_MAX)?;
        let list = zstd::bulk::decompress(frame, 4 * count + LIST_OVERHEAD_BYTES).ok()?;
        let mut rest = list.as_slice();
        let mut take = |width: u32| {
            let bytes = rest.split_off(..width as usize)?;
            Some(bytes.iter().fold(0, |value: u32, byte| value << 8 | u32::from(*byte)))
        };
        take(4).filter(|stated| *stated as usize == count)?;
        let mut sizes = Vec::new();
        if count > 1 {
            let (base, width) = (take(4)?, take(1).filter(|it| (1..=4).contains(it))?);
            for _ in 1..count {
                sizes.push(base.checked_add(take(width)?)?);
            }
        }
        sizes.extend(take(4));
        self.compressed(&sizes)
    }
}
