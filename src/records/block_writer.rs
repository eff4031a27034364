//! Splits a stream into blocks, for the codecs that compress each block by itself.

/// The framing and compression of such a codec.
pub(crate) trait BlockFormat {
    /// The uncompressed size of every block but the last.
    const BLOCK_BYTES: usize;
    /// The bytes after the last block.
    const TRAILER: &'static [u8];

    /// Appends the header of a stream.
    fn start(out: &mut Vec<u8>) -> Self;

    /// Appends a block, which is not empty, with its length.
    fn write_block(&mut self, block: &[u8], out: &mut Vec<u8>);
}

/// Compresses in blocks.
pub(crate) struct BlockWriter<F> {
    format: F,
    out: Vec<u8>,
    block: Vec<u8>,
}

impl<F: BlockFormat> BlockWriter<F> {
    pub(crate) fn new(mut out: Vec<u8>) -> Self {
        let format = F::start(&mut out);
        Self { format, out, block: Vec::new() }
    }

    pub(crate) fn write(&mut self, mut bytes: &[u8]) {
        while self.block.len() + bytes.len() > F::BLOCK_BYTES {
            let (head, rest) = bytes.split_at(F::BLOCK_BYTES - self.block.len());
            self.block.extend_from_slice(head);
            self.format.write_block(&self.block, &mut self.out);
            self.block.clear();
            bytes = rest;
        }
        self.block.extend_from_slice(bytes);
    }

    pub(crate) fn written(&self) -> usize {
        self.out.len()
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        if !self.block.is_empty() {
            self.format.write_block(&self.block, &mut self.out);
        }
        self.out.extend_from_slice(F::TRAILER);
        self.out
    }
}
