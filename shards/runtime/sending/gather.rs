//! Sends small file slices and the bytes around them in one call.
//!
//! With `sendfile`, each slice and each header is a TCP segment that wakes the receiver. For a
//! small slice that costs more than a copy. No copy is kept, so a slow client holds no memory.

use std::io;

use uring::Socket;

use super::{Pending, SendBudget, SendQueue};
use crate::scratch::{Gathered, Scratch};

/// Larger parts are not copied.
const PART_BYTES_MAX: usize = 64 << 10;
const SENT_BYTES_MAX: usize = 120 << 10;
const PARTS_MAX: usize = 64;

impl SendQueue {
    /// Whether this budget reaches a slice that is not copied, and another part.
    pub(super) fn has_large_slice(&self, file_bytes: usize) -> bool {
        let is_large =
            |it: &Pending| matches!(it, Pending::File { .. }) && length_of(it) > PART_BYTES_MAX;
        self.parts.len() > 1
            && length_of(&self.parts[0]) < file_bytes
            && self.parts.iter().take(PARTS_MAX).any(is_large)
    }

    /// Returns whether the socket took all that was gathered, or `None` if the front of the queue
    /// has no small cached slice.
    pub(super) fn send_gathered(
        &mut self,
        socket: &Socket,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<Option<bool>> {
        let gathered = self.gather(&mut scratch.gathered, budget);
        if gathered.is_empty() {
            return Ok(None);
        }
        let taken = match socket.send_one(gathered) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            result => result?,
        };
        budget.sent_bytes += taken as u64;
        budget.counters.sent_bytes.add(taken as u64);
        self.consume(taken, budget);
        Ok(Some(taken == gathered.len()))
    }

    /// Copies the first parts, and returns the copy. Stops at a slice that is cold or
    /// unreadable, which the `sendfile` path then handles.
    fn gather<'a>(&self, gathered: &'a mut Gathered, budget: &SendBudget<'_>) -> &'a [u8] {
        if budget.file_bytes == 0 {
            return &[];
        }
        let (mut count, mut total, mut file_bytes) = (0, 0, 0);
        for part in self.parts.iter().take(PARTS_MAX) {
            let length = length_of(part);
            let from_file = if matches!(part, Pending::File { .. }) { length } else { 0 };
            if length > PART_BYTES_MAX.min(SENT_BYTES_MAX - total)
                || file_bytes + from_file > budget.file_bytes
            {
                break;
            }
            (count, total, file_bytes) = (count + 1, total + length, file_bytes + from_file);
        }
        if file_bytes == 0 {
            return &[];
        }
        gathered.restart();
        for part in self.parts.iter().take(count) {
            match part {
                Pending::Bytes(bytes) => gathered.push(bytes),
                Pending::File { file, position, .. } => {
                    let (Ok(Ok(file)), length) = (file.handle(budget.now), length_of(part)) else {
                        break;
                    };
                    if gathered.push_slice(&file, *position, length).ok() != Some(length) {
                        break;
                    }
                }
            }
        }
        gathered.take()
    }

    fn consume(&mut self, mut bytes: usize, budget: &mut SendBudget<'_>) {
        while let Some(part) = self.parts.front().filter(|_| bytes > 0) {
            let count = bytes.min(length_of(part));
            bytes -= count;
            if matches!(part, Pending::File { .. }) {
                budget.file_bytes -= count;
                self.resident_until = 0;
            }
            self.advance(count);
        }
    }
}

fn length_of(part: &Pending) -> usize {
    match part {
        Pending::Bytes(bytes) => bytes.len(),
        Pending::File { left, .. } => usize::try_from(*left).unwrap_or(usize::MAX),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::BytesMut;
    use uring::{OpenCount, OpenFile};

    use super::*;
    use crate::counters::Counters;
    use crate::sending::Source;

    #[test]
    fn a_slice_is_read_again_unless_the_last_send_had_it_in_the_same_place() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["abcd", "efgh"].map(|name| {
            let path = directory.path().join(name);
            let file = OpenFile::open(&path, true, &OpenCount::default()).unwrap();
            file.write(&[name.into()], 0).unwrap();
            Arc::new(file)
        });
        // A file system without `RWF_NOWAIT` leaves every slice to `sendfile`.
        let can_copy = files[0].read_cached(&mut BytesMut::with_capacity(1), 0, 1).is_ok();
        let (mut gathered, counters) = (Gathered::default(), &Counters::default());
        let budget =
            SendBudget { file_bytes: 100, sent_bytes: 0, counters, now: io_api::Instant::ZERO };
        // Capital letters are those of the last send.
        for (header, file, position, left, expected) in [
            ("1", 0, 0, 2, "1ab1"),
            ("2", 0, 0, 2, "2AB2"),
            ("3", 1, 0, 2, "3ef3"),
            ("4", 1, 1, 2, "4fg4"),
            ("5", 1, 1, 3, "5fgh5"),
            ("66", 1, 1, 3, "66fgh66"),
            ("77", 1, 2, 3, "77gh"),
            ("88", 1, 2, 3, "88gh"),
        ] {
            let (mut queue, file) = (
                SendQueue::default(),
                Source::Pinned(Arc::clone(&files[file]), io_api::FileRef::new("")),
            );
            queue.push(Pending::Bytes(header.into()));
            queue.push(Pending::File { file, position, left });
            queue.push(Pending::Bytes(header.into()));
            let expected = if can_copy { expected } else { header };
            assert_eq!(queue.gather(&mut gathered, &budget), expected.as_bytes());
            gathered.make_uppercase();
        }
    }
}
