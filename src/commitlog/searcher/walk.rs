//! Reads the batch headers of a segment until one matches.

use std::ops::ControlFlow;

use io_api::Tuning;
use records::BatchHeader;

use super::Next;
use crate::scan::Scanner;
use crate::segments::Segments;

#[derive(Debug)]
pub(super) struct Walk(Box<Scanner>);

pub(super) enum Walked {
    Found { position: u32, bytes: u32 },
    Pending,
    End,
    Corrupt,
}

impl Walk {
    pub(super) fn new(position: u32, end: u32, tuning: Tuning) -> Self {
        Self(Box::new(Scanner::headers(u64::from(position), u64::from(end), tuning)))
    }

    /// `None` at the end of the segment, which has the index `at`.
    pub(super) fn next_read(&self, segments: &Segments, at: usize) -> Option<Next> {
        let (position, length) = self.0.next_read()?;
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
        let mut found = None;
        let result = self.0.feed(bytes, |position, header, _| {
            if !matches(header) {
                return ControlFlow::Continue(());
            }
            let bytes = header.batch_bytes().unwrap_or(0);
            found = u32::try_from(position).ok().zip(u32::try_from(bytes).ok());
            ControlFlow::Break(())
        });
        match (result, found) {
            (Ok(_), Some((position, bytes))) => Walked::Found { position, bytes },
            (Ok(_), None) if self.0.next_read().is_some() => Walked::Pending,
            (Ok(_), None) if self.0.finish().is_ok() => Walked::End,
            _ => Walked::Corrupt,
        }
    }
}
