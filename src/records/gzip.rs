//! Decodes consecutive gzip members. flate2's `MultiGzDecoder` does too, but cannot be reset.

use std::io::{self, Read};

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::GzDecoder;

pub(crate) struct Decoder(Box<GzDecoder<Reader<Bytes>>>);

impl Decoder {
    pub(crate) fn new(input: Bytes, idle: Option<Self>) -> Self {
        let Some(mut decoder) = idle else { return Self(Box::new(GzDecoder::new(input.reader()))) };
        decoder.0.reset(input.reader());
        decoder
    }

    /// Returns the number of bytes written, which is 0 at the end of the stream.
    pub(crate) fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.0.read(output)?;
            if count > 0 || self.0.get_ref().get_ref().is_empty() {
                return Ok(count);
            }
            let next_member = self.take_input();
            self.0.reset(next_member.reader());
        }
    }

    /// Releases the input, which would pin a receive buffer.
    pub(crate) fn into_idle(mut self) -> Self {
        self.take_input();
        self
    }

    fn take_input(&mut self) -> Bytes {
        std::mem::take(self.0.get_mut().get_mut())
    }
}
