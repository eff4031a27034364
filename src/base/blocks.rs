//! Small copies that share allocations.

use bytes::{Bytes, BytesMut};

/// The most memory that a small copy keeps allocated.
const BLOCK_BYTES: usize = 1 << 10;

/// Copies short-lived bytes into a block, which is reused once all of its copies are dropped.
#[derive(Debug, Default)]
pub struct Blocks {
    /// The unused rest of the current block.
    rest: BytesMut,
}

impl Blocks {
    /// A larger copy has its own allocation.
    pub const SHARED_BYTES_MAX: usize = BLOCK_BYTES / 2;

    /// A copy of `bytes`.
    pub fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > Self::SHARED_BYTES_MAX {
            return Bytes::copy_from_slice(bytes);
        }
        if !self.rest.try_reclaim(bytes.len()) {
            self.rest = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.rest.extend_from_slice(bytes);
        self.rest.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY_BYTES: usize = Blocks::SHARED_BYTES_MAX;

    #[test]
    fn a_block_is_reused_only_after_its_copies_are_dropped() {
        let mut blocks = Blocks::default();
        let start = blocks.copy(&[1; COPY_BYTES]).as_ptr();
        assert_eq!(blocks.copy(&[2; COPY_BYTES]).as_ptr(), start.wrapping_add(COPY_BYTES));
        let kept = blocks.copy(&[3; COPY_BYTES]);
        assert_eq!(kept.as_ptr(), start);
        for byte in 4..10 {
            assert_eq!(blocks.copy(&[byte; COPY_BYTES])[..], [byte; COPY_BYTES]);
        }
        assert_eq!(kept[..], [3; COPY_BYTES]);
    }

    #[test]
    fn a_large_copy_shares_no_block() {
        let mut blocks = Blocks::default();
        assert!(!blocks.copy(&[1; COPY_BYTES]).is_unique());
        assert!(blocks.copy(&[1; COPY_BYTES + 1]).is_unique());
    }
}
