use bytes::{BufMut, Bytes, BytesMut};

use super::{
    EncodeError, Records, STRING_BYTES_MAX, UNKNOWN_TAGS_END, UnknownTags, ZERO_COPY_BYTES_MIN,
};
use crate::{Uuid, varint};

/// Holds the usual produce, fetch and heartbeat frames for a few partitions.
const ONE_PASS_BYTES_MAX: usize = 256;
/// Holds the usual key or value of a record.
const INITIAL_BYTES: usize = 64;

/// One piece of an encoded message.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// Bytes to send.
    Bytes(Bytes),
    /// A placeholder for [`Records::External`].
    Gap {
        /// The size in bytes.
        length: u32,
        /// The slot of the [`Records::External`].
        slot: u32,
    },
}

/// An encoded message: its parts in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Encoded {
    /// The parts, none of them empty.
    pub parts: Vec<Part>,
    /// The bytes of all parts together, gaps included.
    pub length: usize,
}

impl Encoded {
    /// The message as one buffer, copied only if there are several parts.
    ///
    /// # Panics
    /// If there is a gap.
    pub fn into_bytes(mut self) -> Bytes {
        if self.parts.len() == 1
            && let Some(Part::Bytes(bytes)) = self.parts.pop_if(|part| !part.is_gap())
        {
            return bytes;
        }
        let mut all = BytesMut::with_capacity(self.length);
        for part in self.parts {
            match part {
                Part::Bytes(bytes) => all.put(bytes),
                Part::Gap { slot, .. } => panic!("the gap {slot} was not filled"),
            }
        }
        all.freeze()
    }
}

impl Part {
    /// Whether the part is a placeholder.
    pub fn is_gap(&self) -> bool {
        matches!(self, Part::Gap { .. })
    }
}

/// Encodes the fields of a message.
///
/// [`Writer::finish`] returns the first error and then discards the output.
#[derive(Debug)]
pub struct Writer {
    buffer: Vec<u8>,
    /// Record data that stays out of the buffer, with the position at which it belongs.
    uncopied: Vec<(usize, Part)>,
    /// Once `buffered_bytes` exceeds this, the writer only measures.
    buffered_bytes_max: usize,
    buffered_bytes: usize,
    uncopied_bytes: usize,
    /// Array elements that may still be written.
    elements_left: usize,
    error: Option<EncodeError>,
}

impl Default for Writer {
    fn default() -> Self {
        Self::with_capacity(INITIAL_BYTES)
    }
}

macro_rules! fixed_size {
    ($($type:ident),*) => {$(
        #[doc = concat!("Writes a big-endian `", stringify!($type), "`.")]
        #[inline(never)]
        pub fn $type(&mut self, value: $type) {
            self.put(&value.to_be_bytes());
        }
    )*};
}

macro_rules! array_of {
    ($name:ident, $type:ty, $element:ident) => {
        #[doc = concat!("Writes the elements of an array of `", stringify!($type), "`.")]
        pub fn $name(&mut self, elements: &[$type]) {
            for element in self.admit(elements) {
                self.$element(*element);
            }
        }
    };
}

impl Writer {
    /// A writer with an initial capacity of `bytes`.
    pub fn with_capacity(bytes: usize) -> Self {
        Self::continuing(Vec::with_capacity(bytes))
    }

    /// A writer that keeps nothing and only measures.
    pub fn counting() -> Self {
        Self { buffered_bytes_max: 0, ..Self::continuing(Vec::new()) }
    }

    fn continuing(buffer: Vec<u8>) -> Self {
        Self {
            buffered_bytes: buffer.len(),
            buffer,
            uncopied: Vec::new(),
            buffered_bytes_max: usize::MAX,
            uncopied_bytes: 0,
            elements_left: usize::MAX,
            error: None,
        }
    }

    /// Appends the output of `write` to `buffer`, or nothing if it fails. [`Self::len`] includes
    /// the bytes that `buffer` already has.
    ///
    /// # Panics
    /// If the output has records that are not copied.
    pub fn append_to<T>(
        buffer: &mut Vec<u8>,
        write: impl FnOnce(&mut Writer) -> T,
    ) -> Result<T, EncodeError> {
        let start = buffer.len();
        let mut writer = Self::continuing(std::mem::take(buffer));
        let result = write(&mut writer);
        assert!(writer.uncopied.is_empty(), "the output must be contiguous");
        *buffer = writer.buffer;
        writer.error.inspect(|_| buffer.truncate(start)).map_or(Ok(result), Err)
    }

    /// The output of `write` with an int32 length prefix.
    pub fn frame(write: &dyn Fn(&mut Writer)) -> Result<Encoded, EncodeError> {
        let mut parts = Vec::new();
        let length = Self::emit_frame(&mut Vec::new(), write, &mut |part| parts.push(part))?;
        Ok(Encoded { parts, length })
    }

    /// Passes the parts of a [`Self::frame`] to `emit`, unless it fails, and returns its length.
    ///
    /// A small frame is written to `scratch` in one pass and copied from there. For a larger one,
    /// that pass measures it and a second one fills a buffer of exactly its size.
    pub fn emit_frame(
        scratch: &mut Vec<u8>,
        write: &dyn Fn(&mut Writer),
        emit: &mut dyn FnMut(Part),
    ) -> Result<usize, EncodeError> {
        scratch.clear();
        scratch.reserve(ONE_PASS_BYTES_MAX);
        let mut writer = Self::continuing(std::mem::take(scratch));
        writer.buffered_bytes_max = ONE_PASS_BYTES_MAX;
        writer.i32(0);
        write(&mut writer);
        if let Some(error) = writer.error {
            return Err(error);
        }
        let (measured, is_small) = (writer.len(), !writer.is_measuring());
        let bytes = measured - size_of::<i32>();
        let length =
            i32::try_from(bytes).map_err(|_| EncodeError::TooLong { field: "a frame", bytes })?;
        if !is_small {
            *scratch = writer.buffer;
            writer = Self::with_capacity(writer.buffered_bytes);
            writer.i32(0);
            write(&mut writer);
            assert_eq!(writer.len(), measured, "both passes must write the same size");
        }
        *writer.buffer.first_chunk_mut().expect("the length prefix") = length.to_be_bytes();
        if is_small && writer.uncopied.is_empty() {
            emit(Part::Bytes(Bytes::copy_from_slice(&writer.buffer)));
            *scratch = writer.buffer;
        } else {
            writer.finish()?.parts.into_iter().for_each(emit);
        }
        Ok(measured)
    }

    /// How many bytes were written, gaps included.
    pub fn len(&self) -> usize {
        self.buffered_bytes + self.uncopied_bytes
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn is_measuring(&self) -> bool {
        self.buffered_bytes > self.buffered_bytes_max
    }

    /// Limits the array elements that are written from here on. An array that exceeds the limit is
    /// skipped, so the work until [`EncodeError::TooManyElements`] is bounded too.
    pub fn limit_elements(&mut self, elements_max: usize) {
        self.elements_left = elements_max;
    }

    /// Counts the elements of an array, and returns those to write.
    #[inline]
    pub(super) fn admit<'a, T>(&mut self, elements: &'a [T]) -> &'a [T] {
        let Some(left) = self.elements_left.checked_sub(elements.len()) else {
            self.skip_elements(elements.len());
            return &[];
        };
        self.elements_left = left;
        elements
    }

    #[cold]
    fn skip_elements(&mut self, count: usize) {
        let earlier = if let Some(EncodeError::TooManyElements(it)) = self.error { it } else { 0 };
        (self.error, self.elements_left) = (Some(EncodeError::TooManyElements(earlier + count)), 0);
    }

    /// Records an error, unless there already is one.
    #[cold]
    pub fn fail(&mut self, error: EncodeError) {
        self.error.get_or_insert(error);
    }

    /// Records that a field is set which `version` does not have.
    #[cold]
    pub fn fail_absent(&mut self, field: &'static str, version: i16) {
        self.fail(EncodeError::FieldNotInVersion { field, version });
    }

    /// The first error, if any.
    pub fn error(&self) -> Option<EncodeError> {
        self.error
    }

    /// The encoded message, or the first error.
    pub fn finish(self) -> Result<Encoded, EncodeError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let length = self.len();
        let mut parts = Vec::with_capacity(2 * self.uncopied.len() + 1);
        let (mut rest, mut taken) = (Bytes::from(self.buffer), 0);
        for (position, part) in self.uncopied {
            // Never empty: the length of the records precedes them.
            parts.push(Part::Bytes(rest.split_to(position - taken)));
            parts.push(part);
            taken = position;
        }
        if !rest.is_empty() {
            parts.push(Part::Bytes(rest));
        }
        Ok(Encoded { parts, length })
    }

    /// The encoded message as one buffer, or the first error.
    ///
    /// # Panics
    /// If there is a gap.
    pub fn into_bytes(mut self) -> Result<Bytes, EncodeError> {
        if self.uncopied.is_empty() && self.error.is_none() {
            // `Bytes` would need another allocation to remember spare capacity.
            if self.buffer.len() <= ONE_PASS_BYTES_MAX {
                // This is cheaper than a reallocation.
                return Ok(Bytes::copy_from_slice(&self.buffer));
            }
            self.buffer.shrink_to_fit();
            return Ok(self.buffer.into());
        }
        self.finish().map(Encoded::into_bytes)
    }

    /// Raw bytes, without a length prefix.
    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        self.buffered_bytes += bytes.len();
        if !self.is_measuring() {
            self.buffer.extend_from_slice(bytes);
        }
    }

    fixed_size!(i8, i16, i32, i64, u16, u32, f64);

    /// bool: one byte, 0 or 1.
    pub fn bool(&mut self, value: bool) {
        self.i8(i8::from(value));
    }

    /// uuid.
    pub fn uuid(&mut self, value: Uuid) {
        self.put(&value.0);
    }

    /// An unsigned variable-length integer.
    #[inline(never)]
    pub fn unsigned_varint(&mut self, value: u32) {
        match u8::try_from(value) {
            Ok(byte @ ..0x80) => self.put(&[byte]),
            _ => self.long_varint(value),
        }
    }

    #[inline(never)]
    fn long_varint(&mut self, value: u32) {
        self.buffered_bytes += varint::unsigned_varint_bytes(value);
        if !self.is_measuring() {
            varint::write_unsigned_varint(value, &mut self.buffer);
        }
    }

    /// A string. `flexible` says how its length is written. An error message that is too long is
    /// truncated, because it may quote a string of the request.
    pub fn string(&mut self, mut value: &str, flexible: bool, field: &'static str) {
        if value.len() > STRING_BYTES_MAX {
            if !field.ends_with("ErrorMessage") && field != "StatusDetail" {
                return self.fail(EncodeError::TooLong { field, bytes: value.len() });
            }
            value = value.split_at(value.floor_char_boundary(STRING_BYTES_MAX)).0;
        }
        if flexible {
            self.unsigned_varint(value.len() as u32 + 1);
        } else {
            self.i16(value.len() as i16);
        }
        self.put(value.as_bytes());
    }

    /// A null string.
    pub fn null_string(&mut self, flexible: bool) {
        if flexible {
            self.unsigned_varint(0);
        } else {
            self.i16(-1);
        }
    }

    /// Bytes, after their length.
    pub fn bytes(&mut self, value: &Bytes, flexible: bool, field: &'static str) {
        self.long_length(value.len(), flexible, field);
        self.put(value);
    }

    /// The length of an array.
    pub fn array(&mut self, elements: usize, flexible: bool, field: &'static str) {
        self.long_length(elements, flexible, field);
    }

    /// Null bytes, null records or a null array.
    pub fn null(&mut self, flexible: bool) {
        if flexible {
            self.unsigned_varint(0);
        } else {
            self.i32(-1);
        }
    }

    /// Records, after their length. Large ones become a part of their own.
    pub fn records(&mut self, value: &Records, flexible: bool, field: &'static str) {
        self.long_length(value.len(), flexible, field);
        let part = match value {
            Records::Bytes(bytes) if bytes.len() < ZERO_COPY_BYTES_MIN => {
                return self.put(bytes);
            }
            Records::Bytes(bytes) => Part::Bytes(bytes.clone()),
            Records::External { length: 0, .. } => return,
            Records::External { length, slot } => Part::Gap { length: *length, slot: *slot },
        };
        self.uncopied_bytes += value.len();
        if !self.is_measuring() {
            self.uncopied.push((self.buffer.len(), part));
        }
    }

    array_of!(i8_elements, i8, i8);
    array_of!(i16_elements, i16, i16);
    array_of!(i32_elements, i32, i32);
    array_of!(i64_elements, i64, i64);
    array_of!(uuid_elements, Uuid, uuid);

    /// The elements of an array of strings.
    pub fn string_elements(
        &mut self,
        elements: &[super::Str],
        flexible: bool,
        field: &'static str,
    ) {
        for element in self.admit(elements) {
            self.string(element, flexible, field);
        }
    }

    /// The head of a tagged field: its tag and its size in bytes.
    pub fn tag(&mut self, tag: u32, size: usize) {
        self.unsigned_varint(tag);
        match u32::try_from(size) {
            Ok(size) => self.unsigned_varint(size),
            Err(_) => self.fail(EncodeError::TooLong { field: "a tagged field", bytes: size }),
        }
    }

    /// How many tagged fields follow: the known ones that are written, and the unknown ones.
    pub fn tag_count(&mut self, known: u32, unknown: &UnknownTags) {
        self.unsigned_varint(known + unknown.0.len() as u32);
    }

    /// The tagged fields of a structure whose schema knows none.
    pub fn only_unknown_tags(&mut self, unknown: &UnknownTags) {
        if unknown.0.is_empty() {
            return self.unsigned_varint(0);
        }
        self.tag_count(0, unknown);
        self.unknown_tags(unknown, 0, UNKNOWN_TAGS_END);
    }

    /// Writes the unknown tagged fields in `from..to`. Calls between the known fields keep tags
    /// sorted.
    pub fn unknown_tags(&mut self, unknown: &UnknownTags, from: u32, to: u32) {
        let mut previous = None;
        for (tag, bytes) in &unknown.0 {
            if *tag >= UNKNOWN_TAGS_END || previous.is_some_and(|previous| *tag <= previous) {
                return self.fail(EncodeError::TagOutOfOrder(*tag));
            }
            previous = Some(*tag);
            if (from..to).contains(tag) {
                self.tag(*tag, bytes.len());
                self.put(bytes);
            }
        }
    }

    /// Checks that no unknown tagged field has the tag of a known one.
    pub fn known_tag(&mut self, unknown: &UnknownTags, tag: u32) {
        if unknown.0.iter().any(|(other, _)| *other == tag) {
            self.fail(EncodeError::TagOutOfOrder(tag));
        }
    }

    /// Checks, for a version without tagged fields, that there are none.
    pub fn no_tags(&mut self, unknown: &UnknownTags, version: i16) {
        if !unknown.0.is_empty() {
            self.fail(EncodeError::TagsNotInVersion { version });
        }
    }

    fn long_length(&mut self, length: usize, flexible: bool, field: &'static str) {
        // Compact lengths are written plus one, and Kafka reads both kinds as a signed number.
        match i32::try_from(length) {
            Ok(length) if length < i32::MAX => {
                if flexible {
                    self.unsigned_varint(length as u32 + 1);
                } else {
                    self.i32(length);
                }
            }
            _ => self.fail(EncodeError::TooLong { field, bytes: length }),
        }
    }
}
