//! The primitive types of Kafka's wire format.
//!
//! The generated code in `protocol` and `records` uses [`Decoder`] and [`Writer`]. Decoded strings
//! and bytes are reference-counted slices of the frame. An encoded message is a list of parts, so
//! large record data is not copied and file data can use sendfile.
//!
//! The limits are those that Apache Kafka 4.4's generated readers enforce.
#![deny(clippy::indexing_slicing)]

mod decoder;
mod error;
mod message;
mod reader;
mod writer;

pub use decoder::{Decoder, Tag};
pub use error::{DecodeError, EncodeError};
pub use message::{Message, Structure};
pub use reader::{NAME_BYTES_MAX, Reader, STRING_BYTES_PER_ELEMENT};
pub use writer::{Encoded, Part, Writer};

use bytes::Bytes;

/// A reference-counted UTF-8 string, compared and hashed as `str`.
///
/// A decoded string pins its whole frame, so copy any that outlives the request:
/// `Str::from(&*name)`.
pub type Str = bytestring::ByteString;

/// A [`Str`] of a constant.
#[must_use]
pub const fn static_str(text: &'static str) -> Str {
    Str::from_static(text)
}

/// The maximum length of an array.
pub const ARRAY_ELEMENTS_MAX: usize = 1_000_000;
/// The maximum number of tagged fields in one structure.
pub const TAGGED_FIELDS_MAX: u32 = 10_000;
/// The exclusive upper bound of tags, which Kafka treats as signed.
pub const UNKNOWN_TAGS_END: u32 = i32::MAX as u32;
/// The longest string, in bytes of UTF-8, in every version of every message.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// Record data of at least this many bytes becomes a part of its own instead of being copied.
pub const ZERO_COPY_BYTES_MIN: usize = 4_096;

/// The records of one partition in a request or response.
#[derive(Clone, Debug, PartialEq)]
pub enum Records {
    /// In memory. A decoded message always has this one, sharing the frame's memory.
    Bytes(Bytes),
    /// Held by the caller, usually in a file. Encoding leaves a gap for them.
    External {
        /// The size of the gap in bytes.
        length: u32,
        /// Identifies the gap to the caller. It is not sent.
        slot: u32,
    },
}

impl Default for Records {
    fn default() -> Self {
        Records::Bytes(Bytes::new())
    }
}

impl Records {
    /// The size in bytes, without the length prefix.
    pub fn len(&self) -> usize {
        match self {
            Records::Bytes(bytes) => bytes.len(),
            Records::External { length, .. } => *length as usize,
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Unknown tagged fields (KIP-482) in their original order. Encoding preserves them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UnknownTags(pub Vec<(u32, Bytes)>);

impl UnknownTags {
    /// The value of the first field with this tag.
    pub fn get(&self, tag: u32) -> Option<&Bytes> {
        self.0.iter().find(|it| it.0 == tag).map(|it| &it.1)
    }
}

#[cfg(test)]
mod tests;
