//! Sends small file slices and the bytes around them in one call.
//!
//! With `sendfile`, each slice and each header is a TCP segment that wakes the receiver. For a
//! small slice that costs more than a copy. No copy is kept, so a slow client holds no memory.

use std::io;

use bytes::BytesMut;
use uring::Socket;

use super::{Budget, Pending, SendQueue};

/// Larger parts are not copied.
const PART_BYTES_MAX: usize = 64 << 10;
const GATHERED_BYTES_MAX: usize = 120 << 10;
const PARTS_MAX: usize = 64;

impl SendQueue {
    /// Whether a small slice follows the first part.
    pub(super) fn has_small_slice(&self) -> bool {
        let slice = self.parts.get(1).filter(|part| matches!(part, Pending::File { .. }));
        slice.is_some_and(|slice| length_of(slice) <= PART_BYTES_MAX)
    }

    /// Returns whether the socket took all that was gathered, or `None` if the front of the queue
    /// has no small cached slice.
    pub(super) fn send_gathered(
        &mut self,
        socket: &Socket,
        buffer: &mut BytesMut,
        budget: &mut Budget<'_>,
    ) -> io::Result<Option<bool>> {
        let gathered = self.gather(buffer, budget);
        if gathered == 0 {
            return Ok(None);
        }
        let taken = match socket.send_one(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            result => result?,
        };
        budget.sent_bytes += taken as u64;
        budget.counters.sent_bytes.add(taken as u64);
        self.consume(taken, budget);
        Ok(Some(taken == gathered))
    }

    /// Copies into `gathered`, and returns the length. Stops at a slice that is cold or
    /// unreadable, which the `sendfile` path then handles.
    fn gather(&self, gathered: &mut BytesMut, budget: &Budget<'_>) -> usize {
        if budget.file_bytes == 0 {
            return 0;
        }
        let (mut count, mut total, mut file_bytes) = (0, 0, 0);
        for part in self.parts.iter().take(PARTS_MAX) {
            let length = length_of(part);
            let from_file = if matches!(part, Pending::File { .. }) { length } else { 0 };
            if length > PART_BYTES_MAX.min(GATHERED_BYTES_MAX - total)
                || file_bytes + from_file > budget.file_bytes
            {
                break;
            }
            (count, total, file_bytes) = (count + 1, total + length, file_bytes + from_file);
        }
        if file_bytes == 0 {
            return 0;
        }
        gathered.clear();
        gathered.reserve(GATHERED_BYTES_MAX);
        for part in self.parts.iter().take(count) {
            match part {
                Pending::Bytes(bytes) => gathered.extend_from_slice(bytes),
                Pending::File { file, position, .. } => {
                    let Ok(Ok(file)) = file.handle(budget.now) else { break };
                    let read = file.read_cached(gathered, *position, length_of(part));
                    if read.ok() != Some(length_of(part)) {
                        break;
                    }
                }
            }
        }
        gathered.len()
    }

    fn consume(&mut self, mut bytes: usize, budget: &mut Budget<'_>) {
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
