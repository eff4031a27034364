//! Splits the byte stream of a connection into frames: a length of four bytes, then that many
//! bytes.
#![deny(clippy::indexing_slicing)]

use bytes::{Buf, Bytes, BytesMut};

/// The bytes of the length in front of every frame.
const LENGTH_BYTES: usize = 4;

/// An invalid length prefix. Kafka closes the connection for each of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A length below zero.
    #[error("negative frame length {0}")]
    Negative(i32),
    /// A length above `socket.request.max.bytes`.
    #[error("a frame of {length} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The length that was claimed.
        length: i32,
        /// The limit.
        limit: i32,
    },
}

/// The unparsed input of one connection.
///
/// A frame that lies within one receive buffer is a slice of it and is never copied. Only
/// an unfinished rest is copied, into a buffer that grows with the bytes that came unless the
/// memory budget covers the length that was claimed.
/// An idle connection holds nothing.
#[derive(Default, derive_more::Debug)]
// Omits the bytes, which may be passwords.
#[debug("Frames {{ held_bytes: {:?}, .. }}", self.held_bytes())]
pub struct Frames {
    /// The unfinished frame, with its length in front.
    rest: BytesMut,
    /// The input that follows `rest`, still in the receive buffer.
    fresh: Bytes,
}

impl Frames {
    /// Adds received bytes.
    #[inline]
    pub fn push(&mut self, bytes: Bytes) {
        self.settle();
        self.fresh = bytes;
    }

    /// The next whole frame without its length, if there is one; `limit` bytes are allowed.
    #[inline]
    pub fn next(&mut self, limit: i32) -> Result<Option<Bytes>, FrameError> {
        if self.rest.is_empty() {
            let Some(length) = claimed_length(&self.fresh, limit)? else {
                self.settle();
                return Ok(None);
            };
            if self.fresh.len() < LENGTH_BYTES + length {
                self.copy_unread();
                return Ok(None);
            }
            self.fresh.advance(LENGTH_BYTES);
            let is_last = self.fresh.len() == length;
            let fresh = &mut self.fresh;
            return Ok(Some(if is_last { std::mem::take(fresh) } else { fresh.split_to(length) }));
        }
        self.next_of_rest(limit)
    }

    fn next_of_rest(&mut self, limit: i32) -> Result<Option<Bytes>, FrameError> {
        self.top_up(LENGTH_BYTES);
        let Some(length) = claimed_length(&self.rest, limit)? else { return Ok(None) };
        self.top_up(LENGTH_BYTES + length);
        if self.rest.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        let mut frame = self.rest.split_to(LENGTH_BYTES + length).freeze();
        if self.rest.is_empty() {
            // The frame takes the buffer along; an idle connection holds none.
            self.rest = BytesMut::new();
        }
        frame.advance(LENGTH_BYTES);
        Ok(Some(frame))
    }

    /// The length of the next frame and its first `wanted` bytes, once they have arrived.
    #[inline]
    pub(crate) fn peek(
        &mut self,
        limit: i32,
        wanted: usize,
    ) -> Result<Option<(usize, &[u8])>, FrameError> {
        if !self.rest.is_empty() {
            self.top_up(LENGTH_BYTES);
            let length = claimed_length(&self.rest, limit)?.unwrap_or(0);
            self.top_up(LENGTH_BYTES + length.min(wanted));
        }
        let bytes: &[u8] = if self.rest.is_empty() { &self.fresh } else { &self.rest };
        let Some(length) = claimed_length(bytes, limit)? else { return Ok(None) };
        let prefix = bytes.get(LENGTH_BYTES..LENGTH_BYTES + length.min(wanted));
        Ok(prefix.map(|prefix| (length, prefix)))
    }

    /// How many bytes of the next frame, which has this length, have not arrived yet.
    pub(crate) fn missing_bytes(&self, length: usize) -> usize {
        (LENGTH_BYTES + length).saturating_sub(self.held_bytes())
    }

    /// Allocates for a frame of this length at once, which saves growing the buffer step by step.
    pub(crate) fn reserve(&mut self, length: usize) {
        self.rest.reserve((LENGTH_BYTES + length).saturating_sub(self.rest.len()));
    }

    /// [`Frames::reserve`] for the unfinished frame, unless it is longer than `limit`.
    #[inline]
    pub(crate) fn reserve_unfinished(&mut self, limit: i32) {
        if let Ok(Some(length)) = claimed_length(&self.rest, limit) {
            self.reserve(length);
        }
    }

    /// Undoes [`Frames::reserve`].
    pub(crate) fn shrink(&mut self) {
        self.rest = BytesMut::from(&self.rest[..]);
    }

    /// Copies the unread input, which releases the core's receive buffer. Called at the end of a
    /// turn, so that a connection that has to wait does not keep a whole chunk.
    #[inline]
    pub fn settle(&mut self) {
        if !self.fresh.is_empty() {
            self.copy_unread();
        }
    }

    /// How many bytes are held.
    pub fn held_bytes(&self) -> usize {
        self.rest.len() + self.fresh.len()
    }

    /// How much memory is taken for them between turns.
    pub fn pinned_bytes(&self) -> usize {
        self.rest.capacity() + self.fresh.len()
    }

    #[inline(never)]
    fn copy_unread(&mut self) {
        self.rest.extend_from_slice(&self.fresh);
        self.fresh = Bytes::new();
    }

    fn top_up(&mut self, wanted: usize) {
        let missing = wanted.saturating_sub(self.rest.len()).min(self.fresh.len());
        self.rest.extend_from_slice(&self.fresh.split_to(missing));
    }
}

fn claimed_length(bytes: &[u8], limit: i32) -> Result<Option<usize>, FrameError> {
    let Some(length) = bytes.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = i32::from_be_bytes(*length);
    if length > limit {
        return Err(FrameError::TooLarge { length, limit });
    }
    usize::try_from(length).map(Some).map_err(|_| FrameError::Negative(length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Random;

    fn framed(payloads: &[Vec<u8>]) -> Vec<u8> {
        let mut stream = Vec::new();
        for payload in payloads {
            let length = i32::try_from(payload.len()).expect("small");
            stream.extend_from_slice(&length.to_be_bytes());
            stream.extend_from_slice(payload);
        }
        stream
    }

    #[test]
    fn any_chopping_of_the_stream_gives_the_same_frames() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let payloads: Vec<Vec<u8>> = (0..20_u8)
                .map(|fill| vec![fill; usize::try_from(random.below(40)).expect("small")])
                .collect();
            let stream = Bytes::from(framed(&payloads));
            let (mut frames, mut got, mut position) = (Frames::default(), Vec::new(), 0);
            while position < stream.len() {
                let length = usize::try_from(1 + random.below(60)).expect("small");
                let end = (position + length).min(stream.len());
                frames.push(stream.slice(position..end));
                position = end;
                // Sometimes the connection has to wait with whole frames unread.
                if random.chance(30) {
                    frames.settle();
                    continue;
                }
                while let Some(frame) = frames.next(100).expect("valid") {
                    got.push(frame.to_vec());
                }
            }
            while let Some(frame) = frames.next(100).expect("valid") {
                got.push(frame.to_vec());
            }
            assert_eq!(got, payloads, "seed {seed}");
            assert_eq!(frames.held_bytes(), 0, "seed {seed}");
        }
    }

    #[test]
    fn an_unfinished_frame_within_the_limit_gets_its_buffer_at_once() {
        for (limit, is_reserved) in [(9_999, false), (10_000, true)] {
            let mut frames = Frames::default();
            frames.push(Bytes::from(framed(&[vec![1; 10_000]])).slice(..100));
            assert_eq!(frames.next(i32::MAX), Ok(None));
            frames.reserve_unfinished(limit);
            assert_eq!(frames.pinned_bytes() > 10_000, is_reserved);
        }
    }

    #[test]
    fn a_whole_frame_is_not_copied() {
        let stream = Bytes::from(framed(&[vec![1; 100]]));
        let mut frames = Frames::default();
        frames.push(stream.clone());
        let frame = frames.next(100).expect("valid").expect("whole");
        assert_eq!(frame.as_ptr(), stream[4..].as_ptr());
    }

    #[test]
    fn lengths_that_kafka_refuses_are_refused() {
        let error = |length: i32| {
            let mut frames = Frames::default();
            frames.push(Bytes::copy_from_slice(&length.to_be_bytes()));
            frames.next(100)
        };
        assert_eq!(error(-1), Err(FrameError::Negative(-1)));
        assert_eq!(error(101), Err(FrameError::TooLarge { length: 101, limit: 100 }));
        assert_eq!(error(100), Ok(None));
    }
}
