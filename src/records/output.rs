//! The destination of a decoder.

/// How much a streaming codec decompresses at once, in bytes.
pub(crate) const CHUNK_BYTES: usize = 16 * 1024;

/// The free part of a buffer, from `start` on.
pub(crate) struct Output<'a> {
    pub(crate) buffer: &'a mut Vec<u8>,
    pub(crate) start: usize,
}

impl Output<'_> {
    /// Exactly `count` bytes to overwrite, so that no result depends on the buffer's earlier size.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the buffer is grown to `end`")]
    pub(crate) fn space(&mut self, count: usize) -> &mut [u8] {
        let end = self.start + count;
        if self.buffer.len() < end {
            self.buffer.resize(end, 0);
        }
        &mut self.buffer[self.start..end]
    }
}
