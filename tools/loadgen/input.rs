//! Splits a stream into responses without copying them.

use std::io::{self, ErrorKind, Read};
use std::mem;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use client::Error;
use client::frame::response_length;

/// Holds several Produce responses. The buffer grows to the largest response.
const BUFFER_BYTES_MIN: usize = 2 << 10;
const PREFIX_BYTES: usize = 4;

#[derive(Default)]
pub(crate) struct Input {
    /// Reused if the frames in it have been dropped, and otherwise copied.
    buffer: Bytes,
    unread: Range<usize>,
}

impl Input {
    /// The next frame without its length, or `None` once `stream` would block.
    pub(crate) fn next_frame(&mut self, stream: &mut impl Read) -> Result<Option<Bytes>, Error> {
        loop {
            let prefix = self.buffer[self.unread.clone()].first_chunk();
            let length = PREFIX_BYTES + prefix.map_or(Ok(0), |it| response_length(*it))?;
            if self.unread.len() >= length {
                let start = self.unread.start;
                self.unread.start += length;
                return Ok(Some(self.buffer.slice(start + PREFIX_BYTES..start + length)));
            }
            match self.read(stream, length) {
                Ok(0) => return Err(io::Error::from(ErrorKind::UnexpectedEof).into()),
                Ok(count) => self.unread.end += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn read(&mut self, stream: &mut impl Read, frame_bytes: usize) -> io::Result<usize> {
        let mut buffer = BytesMut::from(mem::take(&mut self.buffer));
        if self.unread.start > 0 {
            buffer.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }
        buffer.resize(buffer.len().max(frame_bytes).max(BUFFER_BYTES_MIN), 0);
        let result = stream.read(&mut buffer[self.unread.end..]);
        self.buffer = buffer.freeze();
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Delivers `step` bytes at most, and would block before each delivery.
    struct Trickle<'a> {
        rest: &'a [u8],
        step: usize,
        is_ready: bool,
    }

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.is_ready = !self.is_ready;
            if !self.is_ready {
                return Err(ErrorKind::WouldBlock.into());
            }
            let count = self.step.min(buffer.len());
            self.rest.read(&mut buffer[..count])
        }
    }

    fn framed(body: &[u8]) -> Vec<u8> {
        [&(body.len() as u32).to_be_bytes(), body].concat()
    }

    #[test]
    fn frames_arrive_whole_however_the_stream_is_split() {
        let body = |length: usize| Vec::from_iter((0..length).map(|it| (it + length) as u8));
        let bodies = [8, 2_040, 9, 70_000, 4, 2_044, 5_000].map(body);
        let stream = Vec::from_iter(bodies.iter().flat_map(|it| framed(it)));
        for step in [1, 3, 1_000, usize::MAX] {
            let mut stream = Trickle { rest: &stream, step, is_ready: false };
            let (mut input, mut frames) = (Input::default(), Vec::new());
            // The frames are kept, so later reads must not overwrite them.
            while let Ok(frame) = input.next_frame(&mut stream) {
                frames.extend(frame);
            }
            assert_eq!(frames, bodies, "{step}");
        }
    }

    #[test]
    fn the_buffer_is_reused_once_its_frame_is_dropped() {
        let (mut input, frame) = (Input::default(), framed(&[7; 10_000]));
        let mut address = || input.next_frame(&mut &frame[..]).unwrap().unwrap().as_ptr();
        assert_eq!(address(), address());
    }
}
