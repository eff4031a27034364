//! File bytes on their way to a socket. `sendfile` passes pages by reference, so the receiver gets
//! what the file holds at delivery time, not what it held when the send was requested.

use bytes::Bytes;

use crate::disk::Inode;

const PAGE_BYTES: u64 = 4_096;

/// A point in a node's [`Truncations`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mark(usize);

/// The file range behind bytes in a socket buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pages {
    pub(crate) node: usize,
    pub(crate) inode: Inode,
    pub(crate) position: u64,
    /// When the machine requested the send.
    pub(crate) requested: Mark,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entry {
    Truncated { inode: Inode, length: u64 },
    Crashed,
}

/// The history of one node's truncations.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    entries: Vec<Entry>,
    refilled_bytes: u64,
}

impl Truncations {
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.entries.len())
    }

    pub(crate) fn truncated(&mut self, inode: Inode, length: u64) {
        self.entries.push(Entry::Truncated { inode, length });
    }

    /// Bytes in flight at a crash have left the node, and no longer change with its files.
    pub(crate) fn crashed(&mut self) {
        self.entries.push(Entry::Crashed);
    }

    /// Delivered bytes that were written after a truncation that followed their send request.
    pub(crate) fn refilled_bytes(&self) -> u64 {
        self.refilled_bytes
    }

    /// What the receiver gets for `taken`, if the file now holds `current` in the same range.
    /// Past the end of the file, the last page reads as zeros and later pages keep their old bytes.
    pub(crate) fn deliver(&mut self, pages: Pages, taken: Bytes, current: &[u8]) -> Bytes {
        let since = &self.entries[pages.requested.0..];
        let lengths = since.iter().filter_map(|entry| match *entry {
            Entry::Truncated { inode, length } if inode == pages.inode => Some(length),
            _ => None,
        });
        let Some(length) = lengths.min().filter(|_| !since.contains(&Entry::Crashed)) else {
            return taken;
        };
        let index = |at: u64| (at.saturating_sub(pages.position) as usize).min(taken.len());
        let mut bytes = taken.to_vec();
        bytes[index(length)..index(length.next_multiple_of(PAGE_BYTES))].fill(0);
        bytes[..current.len()].copy_from_slice(current);
        self.refilled_bytes += current.len().saturating_sub(index(length)) as u64;
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_reflects_only_later_truncations_of_the_same_file() {
        let mut history = Truncations::default();
        history.truncated(1, 0);
        let pages = Pages { node: 0, inode: 1, position: 4_092, requested: history.mark() };
        let taken = || Bytes::from_static(b"abcdef");
        history.truncated(2, 0);
        assert_eq!(history.deliver(pages, taken(), b"abcdef"), "abcdef");
        history.truncated(1, 4_094);
        assert_eq!(history.deliver(pages, taken(), b"ab"), "ab\0\0ef");
        assert_eq!(history.refilled_bytes(), 0);
        assert_eq!(history.deliver(pages, taken(), b"abXYZ"), "abXYZf");
        assert_eq!(history.refilled_bytes(), 3);
        history.crashed();
        assert_eq!(history.deliver(pages, taken(), b"abXYZ"), "abcdef");
    }
}
