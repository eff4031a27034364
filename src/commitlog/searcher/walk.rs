//! Reads the batch headers of a segment until one matches.

use std::ops::ControlFlow;

use io_api::Tuning;
use records::BatchHeader;

use super::Next;
use crate::scan::Scanner;
use crate::segments::Segments;

/// A walk usually starts within `index.interval.bytes` of its batch, so its first read is short.
const FIRST_READ_BYTES_MAX: u32 = 12 << 10;

#[derive(Debug)]
pub(super) struct Walk {
    scanner: Box<Scanner>,
    read_bytes_max: u32,
}

pub(super) enum Walked {
    Found { position: u32, bytes: u32 },
    Pending,
    End,
    Corrupt,
}

impl Walk {
    pub(super) fn new(position: u32, end: u32, tuning: Tuning) -> Self {
        let scanner = Box::new(Scanner::headers(u64::from(position), u64::from(end), tuning));
        Self { scanner, read_bytes_max: FIRST_READ_BYTES_MAX }
    }

    /// Where [`Self::next_read`] starts.
    pub(super) fn read_position(&self) -> u64 {
        self.scanner.next_read().map_or(u64::MAX, |(position, _)| position)
    }

    /// `None` at the end of the segment, which has the index `at`.
    pub(super) fn next_read(&self, segments: &Segments, at: usize) -> Option<Next> {
        let (position, length) = self.scanner.next_read()?;
        let length = length.min(self.read_bytes_max);
        Some(Next::Read { file: segments.log_of(&segments[at]), position, length })
    }

    pub(super) fn on_read(
        &mut self,
        bytes: &[u8],
        matches: impl Fn(&BatchHeader) -> bool,
    ) -> Walked {
        if bytes.is_empty() {
            return Walked::Corrupt;
        }
        self.read_bytes_max = u32::MAX;
        let mut found = None;
        let result = self.scanner.feed(bytes, |position, header, _| {
            if !matches(header) {
                return ControlFlow::Continue(());
            }
            let bytes = header.batch_bytes().unwrap_or(0);
            found = u32::try_from(position).ok().zip(u32::try_from(bytes).ok());
            ControlFlow::Break(())
        });
        match (result, found) {
            (Ok(_), Some((position, bytes))) => Walked::Found { position, bytes },
            (Ok(_), None) if self.scanner.next_read().is_some() => Walked::Pending,
            (Ok(_), None) if self.scanner.finish().is_ok() => Walked::End,
            _ => Walked::Corrupt,
        }
    }
}
