//! Finds the transactions that are open at the start of a missing segment.
//!
//! A replica that has compacted an aborted transaction's records keeps its marker for a while, but
//! no longer lists it as aborted. The log under repair may still have those records.

use std::ops::ControlFlow;

use base::{Map, Offset, ProducerId};
use io_api::{FileRef, FileSlice};
use records::{Batch, EndTransaction};

use super::CleanerContext;
use crate::scan::Scanner;

#[derive(Debug, Default)]
pub(super) struct EarlierTransactions {
    /// The segments that remain to be read, last first.
    unread: Vec<(FileRef, Scanner)>,
    first_offsets: Map<ProducerId, Offset>,
}

impl EarlierTransactions {
    /// For the segment at `index`. It reads nothing before other damage, which can hide a commit.
    pub(super) fn before(cx: &CleanerContext<'_>, index: usize) -> Self {
        let segments = &*cx.segments;
        let intact = segments[..index].iter().rev();
        let intact = intact.take_while(|it| !cx.integrity.damaged.contains_key(&it.base));
        let unread = intact.filter(|it| it.bytes > 0).map(|it| {
            (segments.log_of(it), Scanner::headers(0, it.bytes.into(), segments.tuning()))
        });
        Self { unread: unread.collect(), first_offsets: Map::default() }
    }

    pub(super) fn next_read(&self) -> Option<FileSlice> {
        let (file, scanner) = self.unread.last()?;
        let (position, length) = scanner.next_read()?;
        Some(FileSlice { file: file.clone(), position, length })
    }

    /// `bytes` is empty if the read has failed.
    pub(super) fn on_read(&mut self, bytes: &[u8]) {
        let Some((_, scanner)) = self.unread.last_mut() else { return };
        let walked = scanner.feed(bytes, |_, header, _| {
            if header.is_control() {
                self.first_offsets.remove(&header.producer_id);
            } else if header.is_transactional() {
                self.first_offsets.entry(header.producer_id).or_insert(header.base_offset);
            }
            ControlFlow::Continue(())
        });
        if walked.is_err() || bytes.is_empty() {
            self.first_offsets.clear();
        } else if scanner.next_read().is_some() {
            return;
        }
        self.unread.pop();
    }

    /// Ends the transaction of a marker. Returns its first offset if the marker aborts it.
    pub(super) fn end(&mut self, marker: &Batch) -> Option<Offset> {
        let first = self.first_offsets.remove(&marker.header().producer_id)?;
        let end = EndTransaction::read(marker.header(), marker.record_bytes())?;
        (!end.is_commit).then_some(first)
    }
}
