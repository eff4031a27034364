//! What a closed log leaves for the next start, so that it need not read its small files
//! (decision 0103).
//!
//! A summary is a cache. It has the last bytes of some files, and is used only while every file of
//! the log keeps its name, size and modification time.

mod file;

use std::path::Path;

use base::TopicId;
use base::wire::{DecodeError, Reader};
use bytes::{BufMut, Bytes};
use io_api::DirectoryEntry;

pub(crate) use file::{BYTES_MAX, FILE_NAME, parse_file, write_file};

/// The next start reads a larger file itself.
pub(crate) const END_BYTES_MAX: usize = 4 << 10;

/// The summary of one log.
#[derive(Debug)]
pub struct LogSummary {
    pub(crate) topic_id: TopicId,
    /// The largest timestamp of the active segment's first batch.
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) ends: Vec<FileEnd>,
}

/// The bytes of a file from a position on.
#[derive(Debug)]
pub(crate) struct FileEnd {
    pub(crate) name: String,
    pub(crate) position: u64,
    pub(crate) content: Bytes,
}

impl LogSummary {
    /// Reads a log's entry of [`crate::FoundDirectory::summaries`]. `None` unless it is valid, and
    /// the log's directory had the same `entries` at the shutdown.
    pub fn parse(stored: &Bytes, entries: &[DirectoryEntry]) -> Option<Self> {
        let mut reader = Reader::new(stored.clone());
        reader.u32().ok().filter(|stored| *stored == fingerprint(entries))?;
        let mut summary = Self::decode(&mut reader).ok()?;
        // Memory can differ from a file that the log had no reason to write again.
        summary.ends.retain(|end| entries.iter().any(|file| end.is_end_of(file)));
        Some(summary)
    }

    /// The stored form, without the fingerprint that precedes it.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = self.topic_id.0.to_vec();
        bytes.put_u8(self.first_timestamp.is_some().into());
        bytes.put_i64(self.first_timestamp.unwrap_or(0));
        for end in self.ends.iter().filter(|end| end.content.len() <= END_BYTES_MAX) {
            put_sized(&mut bytes, end.name.as_bytes());
            bytes.put_u64(end.position);
            put_sized(&mut bytes, &end.content);
        }
        bytes.into()
    }

    /// The result of a read, if the summary has it. A repeated read gets the file itself.
    pub(crate) fn take(&mut self, path: &Path, position: u64, length: u32) -> Option<Bytes> {
        let index = self.ends.iter().position(|end| path.ends_with(&end.name))?;
        let end = self.ends.swap_remove(index);
        (end.position == position && end.content.len() <= length as usize).then_some(end.content)
    }

    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let (topic_id, has_batch, timestamp) = (reader.uuid()?, reader.bool()?, reader.i64()?);
        let mut ends = Vec::new();
        while reader.remaining() > 0 {
            let name = String::from_utf8_lossy(&read_sized(reader)?).into_owned();
            let (position, content) = (reader.i64()?.cast_unsigned(), read_sized(reader)?);
            ends.push(FileEnd { name, position, content });
        }
        Ok(Self { topic_id, first_timestamp: has_batch.then_some(timestamp), ends })
    }
}

impl FileEnd {
    fn is_end_of(&self, file: &DirectoryEntry) -> bool {
        file.name == self.name
            && file.length.checked_sub(self.position) == Some(self.content.len() as u64)
    }
}

/// It does not depend on the order of the entries.
fn fingerprint(entries: &[DirectoryEntry]) -> u32 {
    let crcs = entries.iter().map(|it| {
        let parts = [it.name.as_bytes(), &it.length.to_be_bytes(), &it.modified_ms.to_be_bytes()];
        records::crc_of(&parts.concat())
    });
    crcs.fold(0, u32::wrapping_add)
}

fn put_sized(bytes: &mut Vec<u8>, content: &[u8]) {
    bytes.put_u32(content.len() as u32);
    bytes.put(content);
}

fn read_sized(reader: &mut Reader) -> Result<Bytes, DecodeError> {
    reader.u32().and_then(|length| reader.take(length as usize))
}
