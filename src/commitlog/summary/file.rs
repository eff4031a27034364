//! The file with the summaries of all logs in a log directory.

use std::path::Path;

use base::wire::Reader;
use base::{SortedMap, TopicPartition};
use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, FileRef};

use super::{fingerprint, put_sized, read_sized};
use crate::names::{DirectoryName, parse_directory_name};

pub(crate) const FILE_NAME: &str = ".log-summaries";
/// Logs that do not fit get no summary.
pub(crate) const BYTES_MAX: u32 = 64 << 20;
const MAGIC: &[u8; 4] = b"CLS1";
/// The position of the CRC, which covers the bytes after it.
const CRC_AT: std::ops::Range<usize> = 4..8;
const LISTINGS_MAX: usize = 64;

/// Routes the outcome of an effect of [`SummaryWriter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SummaryStep {
    /// The listing of the log with this index.
    List(usize),
    Write,
}

/// Lists the closed logs for their fingerprints, and writes the file. It neither syncs nor fails,
/// because a missing or torn file only slows down the next start.
#[derive(Debug)]
pub(crate) struct SummaryWriter {
    logs: Vec<(TopicPartition, Bytes)>,
    /// The logs whose listing has started.
    started: usize,
    in_flight: usize,
    /// `None` once the write has started.
    content: Option<Vec<u8>>,
}

impl SummaryWriter {
    /// Takes the results of [`crate::Log::summary`].
    pub(crate) fn new(logs: Vec<(TopicPartition, Bytes)>) -> Self {
        let content = (!logs.is_empty()).then(|| [*MAGIC, [0; 4]].concat());
        Self { logs, started: 0, in_flight: 0, content }
    }

    /// Issues the next effects. Returns whether the writer has finished.
    pub(crate) fn advance(
        &mut self,
        directory: &Path,
        mut issue: impl FnMut(FileEffect<SummaryStep>),
    ) -> bool {
        while self.in_flight < LISTINGS_MAX
            && let Some((log, _)) = self.logs.get(self.started)
        {
            let token = SummaryStep::List(self.started);
            issue(FileEffect::List { token, directory: directory.join(log.to_string()) });
            (self.started, self.in_flight) = (self.started + 1, self.in_flight + 1);
        }
        if let Some(mut content) = self.content.take_if(|_| self.in_flight == 0) {
            let crc = records::crc_of(&content[CRC_AT.end..]);
            content[CRC_AT].copy_from_slice(&crc.to_be_bytes());
            let (file, parts) = (FileRef::new(directory.join(FILE_NAME)), vec![content.into()]);
            issue(FileEffect::Write { token: SummaryStep::Write, file, position: 0, parts });
            self.in_flight = 1;
        }
        self.in_flight == 0
    }

    /// [`Self::advance`] must follow.
    pub(crate) fn on_file(&mut self, step: SummaryStep, outcome: &FileOutcome) {
        self.in_flight -= 1;
        if let (SummaryStep::List(index), FileOutcome::Listed(Ok(entries))) = (step, outcome)
            && let Some(content) = &mut self.content
        {
            let (before, (log, summary)) = (content.len(), &self.logs[index]);
            put_sized(content, log.to_string().as_bytes());
            put_sized(content, &[&fingerprint(entries).to_be_bytes(), &summary[..]].concat());
            if content.len() > BYTES_MAX as usize {
                content.truncate(before);
            }
        }
    }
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
