//! A stored segment whose manifest is known: decodes its objects. Recent ones are cached.

use std::ops::Range;
use std::sync::Arc;

use base::Map;
use bytes::{Bytes, BytesMut};
use io_api::{RemoteIndex, RemoteResult, RemoteSegment};
use remote_format::{Chunk, Manifest};

use crate::backend::corrupt;
use crate::encryption::DataKey;

/// Half of the cache: about 1,000 segments of 1 GiB in chunks of 4 MiB.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// An estimate for the key, the cipher and the fixed fields.
const ENTRY_BYTES: usize = 2048;

/// Reads exactly this range of an object.
pub(crate) type Download<'a> = &'a dyn Fn(Range<u64>) -> RemoteResult<Bytes>;

pub(crate) struct Opened {
    pub(crate) manifest: Manifest,
    pub(crate) key: Option<DataKey>,
}

impl Opened {
    pub(crate) fn read_log(
        &self,
        range: Range<u64>,
        download: Download<'_>,
    ) -> RemoteResult<Bytes> {
        let index = &self.manifest.chunks;
        let (start, end) = (range.start, range.end.min(index.size().into()));
        let last = end.checked_sub(1).filter(|last| *last >= start).and_then(|it| index.at(it));
        let (Some(first), Some(last)) = (index.at(start), last) else { return Ok(Bytes::new()) };
        if self.manifest.is_plain() {
            return download(start..end);
        }
        let mut stored = BytesMut::from(download(first.stored.start..last.stored.end)?);
        if first.original == (start..end) {
            return self.decode(&first, stored);
        }
        // A slice of a chunk would keep more memory than the caller accounts for.
        let mut bytes = Vec::with_capacity((end - start) as usize);
        for chunk in index.starting_at(start).take_while(|it| it.original.start < end) {
            let decoded = self.decode(&chunk, stored.split_to(length(&chunk.stored)))?;
            let from = start.saturating_sub(chunk.original.start) as usize;
            let to = decoded.len().min((end - chunk.original.start) as usize);
            bytes.extend_from_slice(&decoded[from..to]);
        }
        Ok(bytes.into())
    }

    pub(crate) fn read_index(
        &self,
        index: RemoteIndex,
        download: Download<'_>,
    ) -> RemoteResult<Bytes> {
        match self.manifest.index(index).filter(|range| !range.is_empty()) {
            Some(range) => self.decrypt(download(range)?.into()),
            None => Ok(Bytes::new()),
        }
    }

    fn decode(&self, chunk: &Chunk, stored: BytesMut) -> RemoteResult<Bytes> {
        let (mut bytes, expected) = (self.decrypt(stored)?, length(&chunk.original));
        let invalid = || corrupt(format!("the chunk at byte {} is damaged", chunk.stored.start));
        if self.manifest.chunks.is_compressed() {
            bytes = zstd::bulk::decompress(&bytes, expected).map_err(|_| invalid())?.into();
        }
        if bytes.len() == expected { Ok(bytes) } else { Err(invalid()) }
    }

    fn decrypt(&self, stored: BytesMut) -> RemoteResult<Bytes> {
        match &self.key {
            Some(key) => key.open(stored).map(BytesMut::freeze),
            None => Ok(stored.freeze()),
        }
    }

    fn memory_bytes(&self) -> usize {
        let Manifest { chunks, encryption, description, .. } = &self.manifest;
        ENTRY_BYTES
            + if chunks.is_compressed() { 8 * chunks.count() } else { 0 }
            + encryption.as_ref().map_or(0, |it| 2 * it.aad.len())
            + description.as_ref().map_or(0, |it| size_of_val(&it.leader_epochs[..]))
    }
}

fn length(range: &Range<u64>) -> usize {
    (range.end - range.start) as usize
}

/// Keeps the segments that were used in this generation or the previous one.
#[derive(Default)]
pub(crate) struct OpenedCache {
    current: Map<RemoteSegment, Arc<Opened>>,
    current_bytes: usize,
    previous: Map<RemoteSegment, Arc<Opened>>,
}

impl OpenedCache {
    pub(crate) fn get(&mut self, segment: &RemoteSegment) -> Option<Arc<Opened>> {
        if let Some(opened) = self.previous.remove(segment) {
            self.insert(segment, opened);
        }
        self.current.get(segment).cloned()
    }

    pub(crate) fn insert(&mut self, segment: &RemoteSegment, opened: Arc<Opened>) {
        if self.current_bytes >= GENERATION_BYTES_MAX {
            self.previous = std::mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current_bytes += opened.memory_bytes();
        self.current.insert(segment.clone(), opened);
    }

    pub(crate) fn remove(&mut self, segment: &RemoteSegment) {
        self.current.remove(segment);
        self.previous.remove(segment);
    }
}
