//! The file with the summaries of all logs in a log directory.

use std::path::Path;

use base::wire::Reader;
use base::{SortedMap, TopicPartition};
use bytes::Bytes;
use io_api::{FileEffect, FileRef};

use super::{fingerprint, put_sized, read_sized};
use crate::names::{DirectoryName, parse_directory_name};
use crate::procedure::Files;

pub(crate) const FILE_NAME: &str = ".log-summaries";
/// Logs that do not fit get no summary.
pub(crate) const BYTES_MAX: u32 = 64 << 20;
const MAGIC: &[u8; 4] = b"CLS1";
/// The position of the CRC, which covers the bytes after it.
const CRC_AT: std::ops::Range<usize> = 4..8;
const LISTINGS_MAX: usize = 64;

/// Lists the closed logs for their fingerprints, and writes the file. `logs` has the results of
/// [`crate::Log::summary`]. It neither syncs nor fails, because a missing or torn file only slows
/// down the next start.
pub(crate) async fn write_file(files: &Files, directory: &Path, logs: &[(TopicPartition, Bytes)]) {
    if logs.is_empty() {
        return;
    }
    let (mut content, mut waiting) = ([*MAGIC, [0; 4]].concat(), 0..logs.len());
    loop {
        files.fill(LISTINGS_MAX, &mut waiting, |index| {
            let (log, _) = &logs[index];
            FileEffect::List { token: (), directory: directory.join(log.to_string()) }
        });
        let Some((index, outcome)) = files.next().await else { break };
        let Ok(entries) = outcome.listed() else { continue };
        let (before, (log, summary)) = (content.len(), &logs[index]);
        put_sized(&mut content, log.to_string().as_bytes());
        put_sized(&mut content, &[&fingerprint(&entries).to_be_bytes(), &summary[..]].concat());
        if content.len() > BYTES_MAX as usize {
            content.truncate(before);
        }
    }
    let crc = records::crc_of(&content[CRC_AT.end..]);
    content[CRC_AT].copy_from_slice(&crc.to_be_bytes());
    _ = files.write(&FileRef::new(directory.join(FILE_NAME)), 0, content.into()).await;
}

/// The stored summaries by log, or `None` if the file is invalid.
pub(crate) fn parse_file(bytes: &Bytes) -> Option<SortedMap<TopicPartition, Bytes>> {
    let (mut reader, mut logs) = (Reader::new(bytes.clone()), SortedMap::new());
    let (magic, crc) = (reader.take(MAGIC.len()).ok()?, reader.u32().ok()?);
    if magic != MAGIC[..] || crc != records::crc_of(&bytes[CRC_AT.end..]) {
        return None;
    }
    while reader.remaining() > 0 {
        let (name, summary) = (read_sized(&mut reader).ok()?, read_sized(&mut reader).ok()?);
        if let DirectoryName::Log(log) = parse_directory_name(str::from_utf8(&name).ok()?) {
            logs.insert(log, summary);
        }
    }
    Some(logs)
}
