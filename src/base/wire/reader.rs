use bytes::Bytes;

use super::{ARRAY_ELEMENTS_MAX, DecodeError, STRING_BYTES_MAX, Str, TAGGED_FIELDS_MAX};
use crate::Uuid;
use crate::varint::{self, BadVarint};

/// Strings count against the element limit too: handlers copy them and responses echo them.
pub const STRING_BYTES_PER_ELEMENT: usize = 64;
/// A name is looked up, or echoed in an error message, once for each element of the array after it.
/// After a name that is longer than any topic name, elements therefore count several times.
pub const NAME_BYTES_MAX: usize = 255;
const NAME_BYTES_PER_ELEMENT: usize = 16;

/// A cursor over a frame.
///
/// After an error the position is unspecified.
#[derive(Clone, Debug)]
pub struct Reader {
    frame: Bytes,
    position: usize,
    /// Array elements and tagged fields that may still be read.
    elements_left: usize,
    /// How many elements each element of the next array counts as.
    element_weight: usize,
}

macro_rules! fixed_size {
    ($($type:ident),*) => {$(
        #[doc = concat!("Reads a big-endian `", stringify!($type), "`.")]
        #[inline]
        pub fn $type(&mut self) -> Result<$type, DecodeError> {
            Ok(<$type>::from_be_bytes(self.array_of_bytes()?))
        }
    )*};
}

macro_rules! array_of {
    ($name:ident, $type:ty, $element:ident) => {
        #[doc = concat!("Reads the elements of an array of `", stringify!($type), "`.")]
        pub fn $name(&mut self, count: usize) -> Result<Vec<$type>, DecodeError> {
            let mut elements = Vec::with_capacity(self.capacity(count, size_of::<$type>()));
            for _ in 0..count {
                elements.push(self.$element()?);
            }
            Ok(elements)
        }
    };
}

impl Reader {
    /// Reads from the start of `frame`.
    pub fn new(frame: Bytes) -> Self {
        Self { frame, position: 0, elements_left: usize::MAX, element_weight: 1 }
    }

    /// Limits the array elements, tagged fields and strings that are read from here on.
    pub fn limit_elements(&mut self, elements_max: usize) {
        (self.elements_left, self.element_weight) = (elements_max, 1);
    }

    /// The remainder of the element limit.
    pub fn elements_left(&self) -> usize {
        self.elements_left
    }

    /// The number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.frame.len() - self.position
    }

    /// How many bytes were read.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The whole frame, whatever the position.
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }

    /// Returns to the start of the frame.
    pub fn rewind(&mut self) {
        self.position = 0;
    }

    /// Consumes all unread bytes, without copying.
    pub fn rest(&mut self) -> Bytes {
        let rest = self.frame.slice(self.position..);
        self.position = self.frame.len();
        rest
    }

    /// The next `length` bytes, sharing the frame's memory.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.remaining() {
            return Err(self.truncated(length));
        }
        let end = self.position + length;
        let taken = self.frame.slice(self.position..end);
        self.position = end;
        Ok(taken)
    }

    fixed_size!(i8, i16, i32, i64, u16, u32, f64);

    /// bool: any byte but zero is true.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? != 0)
    }

    /// uuid.
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        Ok(Uuid(self.array_of_bytes::<16>()?))
    }

    /// An unsigned variable-length integer of 32 bits.
    #[inline]
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let left = self.frame.get(self.position..).unwrap_or_default();
        match varint::read_unsigned_varint(left) {
            Ok((value, length)) => {
                self.position += length;
                Ok(value)
            }
            Err(BadVarint::Truncated) => Err(self.truncated(self.remaining() + 1)),
            Err(BadVarint::TooLong) => Err(DecodeError::VarintTooLong),
        }
    }

    /// A non-null string, compact if `flexible`. Invalid UTF-8 becomes U+FFFD, as in Kafka.
    pub fn string(&mut self, flexible: bool, field: &'static str) -> Result<Str, DecodeError> {
        self.nullable_string(flexible, field)?.ok_or(DecodeError::Null { field })
    }

    /// A string or null.
    pub fn nullable_string(
        &mut self,
        flexible: bool,
        field: &'static str,
    ) -> Result<Option<Str>, DecodeError> {
        let length = if flexible { self.compact_length()? } else { i64::from(self.i16()?) };
        let Ok(length) = usize::try_from(length) else {
            return Ok(None);
        };
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::StringTooLong { field, bytes: length });
        }
        self.count_elements(length.div_ceil(STRING_BYTES_PER_ELEMENT))?;
        self.element_weight =
            if length > NAME_BYTES_MAX { length / NAME_BYTES_PER_ELEMENT } else { 1 };
        if length == 0 {
            return Ok(Some(Str::new()));
        }
        let text = Str::try_from(self.take(length)?).unwrap_or_else(|_| {
            let bytes = self.frame.get(self.position - length..self.position).unwrap_or_default();
            String::from_utf8_lossy(bytes).into_owned().into()
        });
        // A replacement character takes three bytes. Whatever is decoded must encode again.
        if text.len() > STRING_BYTES_MAX {
            return Err(DecodeError::StringTooLong { field, bytes: text.len() });
        }
        Ok(Some(text))
    }

    /// Bytes that must not be null.
    pub fn bytes(&mut self, flexible: bool, field: &'static str) -> Result<Bytes, DecodeError> {
        self.nullable_bytes(flexible)?.ok_or(DecodeError::Null { field })
    }

    /// Bytes or null.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, DecodeError> {
        match usize::try_from(self.long_length(flexible)?) {
            Ok(length) => Ok(Some(self.take(length)?)),
            Err(_) => Ok(None),
        }
    }

    /// The length of a non-null array. It never exceeds the remaining bytes.
    pub fn array(&mut self, flexible: bool, field: &'static str) -> Result<usize, DecodeError> {
        self.nullable_array(flexible, field)?.ok_or(DecodeError::Null { field })
    }

    /// The length of an array, or `None` for null.
    pub fn nullable_array(
        &mut self,
        flexible: bool,
        field: &'static str,
    ) -> Result<Option<usize>, DecodeError> {
        let Ok(elements) = usize::try_from(self.long_length(flexible)?) else {
            return Ok(None);
        };
        if elements > self.remaining() || elements > ARRAY_ELEMENTS_MAX {
            return Err(DecodeError::ArrayTooLong { field, elements });
        }
        self.count_elements(elements * self.element_weight)?;
        Ok(Some(elements))
    }

    /// The capacity to reserve for `count` elements, bounded by the size of the remaining input.
    pub fn capacity(&self, count: usize, element_bytes: usize) -> usize {
        count.min(self.remaining() / element_bytes.max(1) + 1)
    }

    array_of!(i8_elements, i8, i8);
    array_of!(i16_elements, i16, i16);
    array_of!(i32_elements, i32, i32);
    array_of!(i64_elements, i64, i64);
    array_of!(uuid_elements, Uuid, uuid);

    /// The elements of an array of strings.
    pub fn string_elements(
        &mut self,
        count: usize,
        flexible: bool,
        field: &'static str,
    ) -> Result<Vec<Str>, DecodeError> {
        let mut elements = Vec::with_capacity(self.capacity(count, size_of::<Str>()));
        for _ in 0..count {
            elements.push(self.string(flexible, field)?);
        }
        Ok(elements)
    }

    /// How many tagged fields follow.
    pub fn tag_count(&mut self) -> Result<u32, DecodeError> {
        let count = self.unsigned_varint()?;
        if count > TAGGED_FIELDS_MAX || count as usize > self.remaining() {
            return Err(DecodeError::TooManyTags(count));
        }
        self.count_elements(count as usize)?;
        Ok(count)
    }

    /// The tag and end position of the next tagged field.
    pub fn tag(&mut self) -> Result<(u32, usize), DecodeError> {
        let tag = self.unsigned_varint()?;
        let size = self.unsigned_varint()? as usize;
        if size > self.remaining() {
            return Err(self.truncated(size));
        }
        Ok((tag, self.position + size))
    }

    /// Skips the next string, in a version without compact lengths, if it is this one. It counts as
    /// no element.
    #[inline]
    pub fn skip_string(&mut self, text: &str) -> bool {
        let left = self.frame.get(self.position..).and_then(<[u8]>::split_first_chunk);
        let is_equal = left.is_some_and(|(length, rest)| {
            usize::try_from(i16::from_be_bytes(*length)) == Ok(text.len())
                && rest.starts_with(text.as_bytes())
        });
        if is_equal {
            self.position += size_of::<i16>() + text.len();
        }
        is_equal
    }

    /// Skips the next byte if it is zero, and returns whether it was.
    #[inline]
    pub fn skip_zero(&mut self) -> bool {
        let is_zero = self.frame.get(self.position) == Some(&0);
        self.position += usize::from(is_zero);
        is_zero
    }

    #[inline]
    fn count_elements(&mut self, count: usize) -> Result<(), DecodeError> {
        let left = self.elements_left.checked_sub(count);
        self.elements_left = left.ok_or(DecodeError::TooManyElements)?;
        Ok(())
    }

    fn long_length(&mut self, flexible: bool) -> Result<i64, DecodeError> {
        if flexible { self.compact_length() } else { Ok(i64::from(self.i32()?)) }
    }

    /// A compact length is stored plus one, and zero means null.
    fn compact_length(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from(self.unsigned_varint()?) - 1)
    }

    #[inline]
    fn array_of_bytes<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let left = self.frame.get(self.position..).unwrap_or_default();
        match left.first_chunk::<N>() {
            Some(bytes) => {
                self.position += N;
                Ok(*bytes)
            }
            None => Err(self.truncated(N)),
        }
    }

    #[cold]
    fn truncated(&self, wanted: usize) -> DecodeError {
        DecodeError::Truncated { wanted, left: self.remaining() }
    }
}
