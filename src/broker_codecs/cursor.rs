//! Reads fields from a borrowed frame. `None` means that the generated decoder must decide.

use base::wire::{ARRAY_ELEMENTS_MAX, NAME_BYTES_MAX, Reader, STRING_BYTES_PER_ELEMENT};
use base::{Uuid, varint};
use bytes::Bytes;

/// Counts elements as [`Reader`] does. Its methods are inlined, so that it stays in registers.
pub(crate) struct Cursor<'a> {
    reader: &'a Reader,
    rest: &'a [u8],
    is_flexible: bool,
    elements: usize,
}

macro_rules! fixed_size {
    ($($type:ident),*) => {$(
        #[inline(always)]
        pub(crate) fn $type(&mut self) -> Option<$type> {
            self.chunk().map($type::from_be_bytes)
        }
    )*};
}

impl<'a> Cursor<'a> {
    #[inline(always)]
    pub(crate) fn new(reader: &'a Reader, is_flexible: bool) -> Option<Self> {
        let rest = reader.frame().get(reader.position()..)?;
        Some(Self { reader, rest, is_flexible, elements: 0 })
    }

    /// The number of elements so far, if it is within the reader's limit.
    #[inline(always)]
    pub(crate) fn elements(&self) -> Option<usize> {
        (self.elements <= self.reader.elements_left()).then_some(self.elements)
    }

    fixed_size!(i8, i16, i32, i64);

    #[inline(always)]
    pub(crate) fn uuid(&mut self) -> Option<Uuid> {
        self.chunk().map(Uuid)
    }

    #[inline(always)]
    pub(crate) fn nullable_string(&mut self) -> Option<Option<&'a str>> {
        let length = if self.is_flexible { self.compact_length()? } else { self.i16()?.into() };
        match usize::try_from(length) {
            Err(_) => Some(None),
            Ok(0) => Some(Some("")),
            Ok(length @ ..=NAME_BYTES_MAX) => {
                self.elements += length.div_ceil(STRING_BYTES_PER_ELEMENT);
                str::from_utf8(self.rest.split_off(..length)?).ok().map(Some)
            }
            Ok(_) => None,
        }
    }

    /// A slice of the frame.
    #[inline(always)]
    pub(crate) fn records(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.length()?).ok()?;
        let start = self.reader.frame().len() - self.rest.len();
        self.rest.split_off(..length)?;
        Some(self.reader.frame().slice(start..start + length))
    }

    #[inline(always)]
    pub(crate) fn array(&mut self) -> Option<usize> {
        let count = match self.rest {
            [byte @ 1..0x80, rest @ ..] if self.is_flexible => {
                self.rest = rest;
                usize::from(byte - 1)
            }
            _ => usize::try_from(self.length()?).ok().filter(|it| *it <= ARRAY_ELEMENTS_MAX)?,
        };
        self.elements += count;
        self.elements().map(|_| count)
    }

    /// The most elements of `bytes_min` each that the rest of the frame can hold.
    #[inline(always)]
    pub(crate) fn room_for(&self, count: usize, bytes_min: usize) -> usize {
        count.min(self.rest.len() / bytes_min)
    }

    /// Checks once that this many bytes follow, which spares the checks of the next fields.
    #[inline(always)]
    pub(crate) fn has(&self, bytes: usize) -> Option<()> {
        (self.rest.len() >= bytes).then_some(())
    }

    /// Skips an array that is null or empty.
    #[inline(always)]
    pub(crate) fn no_elements(&mut self) -> Option<()> {
        (self.length()? <= 0).then_some(())
    }

    /// Skips the end of a structure that has no tagged fields.
    #[inline(always)]
    pub(crate) fn no_tags(&mut self) -> Option<()> {
        (!self.is_flexible || self.i8()? == 0).then_some(())
    }

    /// Whether a structure ends with this one tagged field, whose value follows, or with none.
    #[inline(always)]
    pub(crate) fn only_tag(&mut self, tag_and_size: [u8; 2]) -> Option<bool> {
        match if self.is_flexible { self.i8()? } else { 0 } {
            0 => Some(false),
            1 => self.tag(tag_and_size).map(|()| true),
            _ => None,
        }
    }

    /// Skips the start of this tagged field.
    #[inline(always)]
    pub(crate) fn tag<const N: usize>(&mut self, tag_and_size: [u8; N]) -> Option<()> {
        self.elements += 1;
        (self.chunk()? == tag_and_size).then_some(())
    }

    #[inline(always)]
    fn length(&mut self) -> Option<i64> {
        if self.is_flexible { self.compact_length() } else { self.i32().map(i64::from) }
    }

    #[inline(always)]
    fn compact_length(&mut self) -> Option<i64> {
        let (value, bytes) = match *self.rest {
            [byte @ 0..0x80, ..] => (u32::from(byte), 1),
            [low, high @ 1..0x80, ..] => (u32::from(low & 0x7f) | (u32::from(high) << 7), 2),
            _ => long_varint(self.rest)?,
        };
        self.rest = self.rest.get(bytes..)?;
        Some(i64::from(value) - 1)
    }

    #[inline(always)]
    fn chunk<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (chunk, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*chunk)
    }
}

#[inline(never)]
fn long_varint(bytes: &[u8]) -> Option<(u32, usize)> {
    varint::read_unsigned_varint(bytes).ok()
}
