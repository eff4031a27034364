//! Reads the fields of a generated structure in place.

use bytes::Bytes;

use super::{DecodeError, Reader, Records, Str, UnknownTags};
use crate::Uuid;

/// Keeps the first error, as a [`super::Writer`] does, so that generated code is one call for each
/// field (decision 0039). After an error every read fails and changes nothing.
#[derive(Debug)]
pub struct Decoder<'a> {
    reader: &'a mut Reader,
    error: Option<DecodeError>,
}

/// The header of a tagged field.
#[derive(Clone, Copy, Debug)]
pub struct Tag {
    /// The tag.
    pub number: u32,
    start: usize,
    end: usize,
}

macro_rules! fixed_size {
    ($($name:ident: $type:ty),*) => {$(
        #[doc = concat!("See [`Reader::", stringify!($name), "`].")]
        #[inline(never)]
        pub fn $name(&mut self, place: &mut $type) {
            self.set(place, Reader::$name);
        }
    )*};
}

macro_rules! elements {
    ($($name:ident: $type:ty),*) => {$(
        #[doc = concat!("See [`Reader::", stringify!($name), "`].")]
        pub fn $name(&mut self, place: &mut Vec<$type>, count: usize) {
            self.set(place, |reader| reader.$name(count));
        }
    )*};
}

impl<'a> Decoder<'a> {
    /// Continues at the position of `reader`.
    pub fn new(reader: &'a mut Reader) -> Self {
        Self { reader, error: None }
    }

    /// The first error, if there was one.
    pub fn finish(self) -> Result<(), DecodeError> {
        self.error.map_or(Ok(()), Err)
    }

    /// Records an error and discards the rest of the frame.
    #[cold]
    pub fn fail(&mut self, error: DecodeError) {
        self.error.get_or_insert(error);
        self.reader.rest();
    }

    fixed_size!(bool: bool, i8: i8, i16: i16, i32: i32, i64: i64);
    fixed_size!(u16: u16, u32: u32, f64: f64, uuid: Uuid);
    elements!(i8_elements: i8, i16_elements: i16, i32_elements: i32, i64_elements: i64);
    elements!(uuid_elements: Uuid);

    /// See [`Reader::string`].
    pub fn string(&mut self, place: &mut Str, flexible: bool, field: &'static str) {
        self.set(place, |reader| reader.string(flexible, field));
    }

    /// See [`Reader::nullable_string`].
    pub fn nullable_string(
        &mut self,
        place: &mut Option<Str>,
        flexible: bool,
        field: &'static str,
    ) {
        self.set(place, |reader| reader.nullable_string(flexible, field));
    }

    /// See [`Reader::string_elements`].
    pub fn string_elements(
        &mut self,
        place: &mut Vec<Str>,
        count: usize,
        flexible: bool,
        field: &'static str,
    ) {
        self.set(place, |reader| reader.string_elements(count, flexible, field));
    }

    /// See [`Reader::bytes`].
    pub fn bytes(&mut self, place: &mut Bytes, flexible: bool, field: &'static str) {
        self.set(place, |reader| reader.bytes(flexible, field));
    }

    /// See [`Reader::nullable_bytes`].
    pub fn nullable_bytes(&mut self, place: &mut Option<Bytes>, flexible: bool) {
        self.set(place, |reader| reader.nullable_bytes(flexible));
    }

    /// Records that must not be null.
    pub fn records(&mut self, place: &mut Records, flexible: bool, field: &'static str) {
        self.set(place, |reader| reader.bytes(flexible, field).map(Records::Bytes));
    }

    /// Records or null.
    pub fn nullable_records(&mut self, place: &mut Option<Records>, flexible: bool) {
        self.set(place, |reader| Ok(reader.nullable_bytes(flexible)?.map(Records::Bytes)));
    }

    /// See [`Reader::array`].
    pub fn array(&mut self, flexible: bool, field: &'static str) -> usize {
        self.read(|reader| reader.array(flexible, field)).unwrap_or(0)
    }

    /// See [`Reader::nullable_array`].
    pub fn nullable_array(&mut self, flexible: bool, field: &'static str) -> Option<usize> {
        self.read(|reader| reader.nullable_array(flexible, field)).flatten()
    }

    /// See [`Reader::capacity`].
    pub(super) fn capacity(&self, count: usize, element_bytes: usize) -> usize {
        self.reader.capacity(count, element_bytes)
    }

    #[inline]
    pub(super) fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// Reads the marker before a nullable structure. A tagged field has another form of it.
    pub fn is_null_structure(&mut self, is_tagged: bool) -> bool {
        let is_null = self.read(|reader| {
            Ok(if is_tagged { reader.unsigned_varint()? == 0 } else { reader.i8()? < 0 })
        });
        is_null.unwrap_or(true)
    }

    /// See [`Reader::tag_count`].
    pub fn tag_count(&mut self) -> u32 {
        self.read(Reader::tag_count).unwrap_or(0)
    }

    /// The header of the next tagged field; none after an error.
    pub fn tag(&mut self) -> Option<Tag> {
        let (number, end) = self.read(Reader::tag)?;
        Some(Tag { number, start: self.reader.position(), end })
    }

    /// Checks that a tagged field was read to its end.
    pub fn tag_end(&mut self, Tag { number, start, end }: Tag) {
        if self.reader.position() != end {
            let (size, used) = (end - start, self.reader.position() - start);
            self.fail(DecodeError::TagSize { tag: number, size, used });
        }
    }

    /// Keeps a tagged field that the schema does not know.
    pub fn unknown_tag(&mut self, unknown: &mut UnknownTags, Tag { number, start, end }: Tag) {
        if let Some(bytes) = self.read(|reader| reader.take(end - start)) {
            unknown.0.push((number, bytes));
        }
    }

    /// The tagged fields of a structure whose schema knows none.
    pub fn unknown_tags(&mut self, unknown: &mut UnknownTags) {
        if !self.reader.skip_zero() {
            self.unknown_tags_present(unknown);
        }
    }

    #[cold]
    fn unknown_tags_present(&mut self, unknown: &mut UnknownTags) {
        for _ in 0..self.tag_count() {
            let Some(tag) = self.tag() else { return };
            self.unknown_tag(unknown, tag);
        }
    }

    #[inline]
    fn read<T>(&mut self, read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>) -> Option<T> {
        read(self.reader).map_err(|error| self.fail(error)).ok()
    }

    #[inline]
    fn set<T>(&mut self, place: &mut T, read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>) {
        if let Some(value) = self.read(read) {
            *place = value;
        }
    }
}
