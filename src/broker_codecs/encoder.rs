//! Writes one frame at a time, in one pass.

use base::{Uuid, varint};
use bytes::Bytes;
use io_api::Part;

/// Copying records of this size costs less than sending them as a separate part.
const COPIED_PART_BYTES_MAX: usize = 2 << 10;
/// No records are copied into a frame that has reached this size.
const COPYING_FRAME_BYTES_MAX: usize = 256 << 10;
/// A frame that is expected to exceed this size is written into its own allocation.
const COPIED_FRAME_BYTES_MAX: usize = 2 << 10;
/// A larger buffer leaves with its frame.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// The number of reused allocations for larger frames, of up to [`KEPT_BYTES_MAX`].
const LENT_MAX: usize = 4;

/// Appends several big-endian integers with one check of the buffer's capacity.
macro_rules! put {
    ($encoder:expr, $($value:expr),+) => {{
        let (mut bytes, mut length) = ([0; 40], 0);
        $(
            let field = $value.to_be_bytes();
            bytes.split_at_mut(length).1.split_at_mut(field.len()).0.copy_from_slice(&field);
            length += field.len();
        )+
        $encoder.raw(bytes.split_at(length).0);
    }};
}
pub(crate) use put;

/// A reused buffer. Each frame is copied out of it into an allocation of exactly its size, so a
/// response that its client does not read does not keep the buffer.
#[derive(Debug, Default)]
pub struct Encoder {
    buffer: Vec<u8>,
    /// The reused buffer, while a frame has its own.
    set_aside: Option<Vec<u8>>,
    /// Earlier frames, whose allocations are reused once they are sent, because these are still in
    /// the processor's cache. Only these frames can hold more memory than their size.
    lent: [Option<Bytes>; LENT_MAX],
    /// Where in `lent` the current frame belongs.
    lent_index: Option<usize>,
    /// Records that are not copied, each with its position in the buffer.
    apart: Vec<(usize, Part)>,
    apart_bytes: usize,
    pub(crate) is_flexible: bool,
}

impl Encoder {
    /// Call before starting a frame with about this many bytes of fields, and of records that
    /// [`Self::copies`] accepts.
    #[inline(always)]
    pub(crate) fn expect(&mut self, field_bytes: usize, record_bytes: usize) {
        let bytes = field_bytes + record_bytes.min(COPYING_FRAME_BYTES_MAX + COPIED_PART_BYTES_MAX);
        if bytes > COPIED_FRAME_BYTES_MAX {
            self.use_own_buffer(bytes);
        }
    }

    fn use_own_buffer(&mut self, bytes: usize) {
        let is_free = |frame: &Option<Bytes>| frame.as_ref().is_none_or(Bytes::is_unique);
        self.lent_index = self.lent.iter().position(is_free).filter(|_| bytes <= KEPT_BYTES_MAX);
        let sent = self.lent_index.and_then(|index| self.lent.get_mut(index)?.take());
        let buffer = sent.map(Vec::from).filter(|it| it.capacity() >= bytes);
        let buffer = buffer.unwrap_or_else(|| Vec::with_capacity(bytes));
        self.set_aside = Some(std::mem::replace(&mut self.buffer, buffer));
    }

    /// Whether these records are small enough to be copied into a frame.
    #[inline(always)]
    pub(crate) fn copies(part: &Part) -> bool {
        matches!(part, Part::Bytes(bytes) if bytes.len() <= COPIED_PART_BYTES_MAX)
    }

    /// Starts a frame. Its first field must be a placeholder for its length.
    #[inline(always)]
    pub(crate) fn start(&mut self, is_flexible: bool) {
        self.buffer.clear();
        (self.is_flexible, self.apart_bytes) = (is_flexible, 0);
    }

    #[inline(always)]
    pub(crate) fn start_response(&mut self, correlation_id: i32, is_flexible: bool) {
        self.start(is_flexible);
        put!(self, 0_i32, correlation_id);
        self.no_tags();
    }

    #[inline(always)]
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    #[inline(always)]
    pub(crate) fn uuid(&mut self, id: Uuid) {
        self.raw(&id.0);
    }

    /// A string that was decoded from a request, and so is not too long.
    #[inline]
    pub(crate) fn string(&mut self, text: &str) {
        if self.is_flexible {
            self.length(text.len())
        } else {
            put!(self, text.len() as i16)
        }
        self.raw(text.as_bytes());
    }

    #[inline(always)]
    pub(crate) fn null_string(&mut self) {
        if self.is_flexible { self.buffer.push(0) } else { put!(self, -1_i16) }
    }

    /// The length of an array or of records.
    #[inline(always)]
    pub(crate) fn length(&mut self, length: usize) {
        match length {
            _ if !self.is_flexible => put!(self, length as i32),
            ..0x7f => self.buffer.push(length as u8 + 1),
            0x7f..0x3fff => self.raw(&[(length + 1) as u8 | 0x80, ((length + 1) >> 7) as u8]),
            _ => varint::write_unsigned_varint(length as u32 + 1, &mut self.buffer),
        }
    }

    #[inline(always)]
    pub(crate) fn null_array(&mut self) {
        if self.is_flexible { self.buffer.push(0) } else { put!(self, -1_i32) }
    }

    #[inline(always)]
    pub(crate) fn no_tags(&mut self) {
        if self.is_flexible {
            self.buffer.push(0);
        }
    }

    #[inline(always)]
    pub(crate) fn records(&mut self, part: &Part) {
        let may_copy = self.buffer.len() < COPYING_FRAME_BYTES_MAX;
        match part {
            Part::Bytes(bytes) if may_copy && Self::copies(part) => self.raw(bytes),
            _ => {
                self.apart_bytes += part.len();
                self.apart.push((self.buffer.len(), part.clone()));
            }
        }
    }

    /// The buffered bytes of the frame, unless it is too long for its length prefix.
    #[inline(always)]
    pub(crate) fn finish(&mut self) -> Option<Bytes> {
        let length = i32::try_from(self.buffer.len() - size_of::<i32>() + self.apart_bytes);
        let Ok(length) = length else {
            *self = Self::default();
            return None;
        };
        *self.buffer.first_chunk_mut()? = length.to_be_bytes();
        if let Some(reused) = self.set_aside.take() {
            let index = self.lent_index.filter(|_| self.buffer.capacity() <= KEPT_BYTES_MAX);
            let frame = Bytes::from(std::mem::replace(&mut self.buffer, reused));
            if let Some(lent) = index.and_then(|index| self.lent.get_mut(index)) {
                *lent = Some(frame.clone());
            }
            return Some(frame);
        }
        Some(Bytes::from(match self.buffer.capacity() {
            ..=KEPT_BYTES_MAX => Box::from(self.buffer.as_slice()),
            _ => std::mem::take(&mut self.buffer).into_boxed_slice(),
        }))
    }

    /// Appends the whole frame to `parts`. Returns false if it is too long.
    #[inline]
    pub(crate) fn finish_into(&mut self, parts: &mut Vec<Part>) -> bool {
        let Some(mut rest) = self.finish() else { return false };
        if !self.apart.is_empty() {
            self.interleave(&mut rest, parts);
        }
        if !rest.is_empty() {
            parts.push(Part::Bytes(rest));
        }
        true
    }

    fn interleave(&mut self, rest: &mut Bytes, parts: &mut Vec<Part>) {
        let mut taken = 0;
        parts.reserve(2 * self.apart.len() + 1);
        for (position, part) in self.apart.drain(..) {
            if position > taken {
                parts.push(Part::Bytes(rest.split_to(position - taken)));
            }
            parts.push(part);
            taken = position;
        }
        base::reset(&mut self.apart);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(encoder: &mut Encoder, byte: u8, length: usize) -> Bytes {
        encoder.expect(length, 0);
        encoder.start(true);
        encoder.raw(&vec![byte; length]);
        encoder.finish().unwrap()
    }

    #[test]
    fn a_frame_reuses_only_the_memory_of_one_that_is_sent() {
        let mut encoder = Encoder::default();
        let held = Vec::from_iter((0..=LENT_MAX as u8).map(|it| frame(&mut encoder, it, 9_000)));
        for (byte, frame) in (0..).zip(&held) {
            assert!(frame.ends_with(&[byte; 8_996]));
            assert_eq!(frame.is_unique(), usize::from(byte) == LENT_MAX);
        }
        drop(held);
        let next = frame(&mut encoder, 7, 3_000);
        drop(encoder);
        assert_eq!((next.len(), Vec::from(next).capacity()), (3_000, 9_000));
    }
}
