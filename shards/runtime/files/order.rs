//! Keeps the effects on one file in order while some of them run on other threads.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use io_api::{FileEffect, IoResult, Token};

/// A file with operations in flight.
#[derive(Default)]
pub(super) struct BusyFile {
    /// The reads on disk threads.
    pub(super) reads: Vec<Range<u64>>,
    /// The file is being opened, written or resized, so every later effect waits.
    pub(super) is_blocked: bool,
    /// The first effect that has to wait, and all later ones.
    waiting: VecDeque<FileEffect<Token>>,
    write_backs: u32,
    /// Those of them that have left the queue of the disk threads.
    running_write_backs: Option<Arc<AtomicU32>>,
    /// Syncs that succeeded during a write-back. The kernel reports a write error to only one of
    /// the two, so these await the write-back's result.
    synced: Vec<Token>,
}

impl BusyFile {
    /// Returns the effect if it may be performed now.
    pub(super) fn admit(&mut self, effect: FileEffect<Token>) -> Option<FileEffect<Token>> {
        if self.waiting.is_empty() && !self.must_wait(&effect) {
            return Some(effect);
        }
        self.waiting.push_back(effect);
        None
    }

    /// The oldest waiting effect, if it may be performed now.
    pub(super) fn next_ready(&mut self) -> Option<FileEffect<Token>> {
        let effect = self.waiting.front()?;
        if self.must_wait(effect) { None } else { self.waiting.pop_front() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.reads.is_empty() && !self.is_blocked && self.write_backs == 0
    }

    pub(super) fn on_read(&mut self, range: &Range<u64>) {
        let index = self.reads.iter().position(|read| read == range);
        self.reads.swap_remove(index.expect("the read was started"));
    }

    /// Returns what the disk thread must call first. A sync does not wait for a write-back that is
    /// still queued, because that cannot have taken its error.
    pub(super) fn on_write_back_queued(&mut self) -> impl FnOnce() + Send + use<> {
        self.write_backs += 1;
        let running = Arc::clone(self.running_write_backs.get_or_insert_default());
        move || _ = running.fetch_add(1, Ordering::SeqCst)
    }

    fn is_writing_back(&self) -> bool {
        self.running_write_backs.as_ref().is_some_and(|it| it.load(Ordering::SeqCst) > 0)
    }

    /// Returns the syncs that end with this result.
    pub(super) fn on_written_back(&mut self, result: &IoResult<()>) -> Vec<Token> {
        self.write_backs -= 1;
        self.running_write_backs.iter().for_each(|it| _ = it.fetch_sub(1, Ordering::SeqCst));
        let is_known = result.is_err() || !self.is_writing_back();
        if is_known { std::mem::take(&mut self.synced) } else { Vec::new() }
    }

    /// Returns whether a successful sync must wait for [`Self::on_written_back`].
    pub(super) fn defers_sync(&mut self, token: Token) -> bool {
        let defers = self.is_writing_back();
        self.synced.extend(defers.then_some(token));
        defers
    }

    /// Whether the effect would overtake a change, or change what a read in flight returns.
    fn must_wait(&self, effect: &FileEffect<Token>) -> bool {
        if self.is_blocked {
            return true;
        }
        let changed = match effect {
            _ if self.reads.is_empty() => return false,
            FileEffect::Write { position, parts, .. } => {
                let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
                *position..*position + bytes
            }
            FileEffect::Truncate { length, .. } => *length..u64::MAX,
            _ => return false,
        };
        self.reads.iter().any(|read| read.start < changed.end && changed.start < read.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_beside_write_backs_ends_with_their_first_error_or_the_last_of_them() {
        let sync = Token::from_bits(1);
        let failure = Err(uring::io_error("write back", "f", &std::io::Error::other("EIO")));
        for (first, expected) in [(Ok(()), [vec![], vec![sync]]), (failure, [vec![sync], vec![]])] {
            let mut busy = BusyFile::default();
            assert!(!busy.defers_sync(sync));
            (0..2).for_each(|_| busy.on_write_back_queued()());
            assert!(busy.defers_sync(sync) && !busy.is_idle());
            assert_eq!([first, Ok(())].map(|result| busy.on_written_back(&result)), expected);
            assert!(busy.is_idle());
        }
    }

    #[test]
    fn a_sync_does_not_wait_for_a_queued_write_back() {
        let mut file = BusyFile::default();
        let begin = file.on_write_back_queued();
        assert!(!file.defers_sync(Token::NONE));
        begin();
        assert!(file.defers_sync(Token::NONE));
        assert_eq!(file.on_written_back(&Ok(())).len(), 1);
    }
}
