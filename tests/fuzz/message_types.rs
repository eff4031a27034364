use std::fmt::Debug;

use base::wire::{DecodeError, EncodeError, Message, Reader};
use bytes::Bytes;

/// A generated message type, erased so that all types fit in one table.
#[derive(Clone, Copy, Debug)]
pub struct MessageType {
    /// The name in the schema.
    pub name: &'static str,
    /// The first version.
    pub first: i16,
    /// The last version.
    pub last: i16,
    /// Decodes in the first given version and encodes in the second.
    pub reencode: fn(Bytes, i16, i16) -> Result<Reencoded, DecodeError>,
}

/// The result of decoding a message and encoding it again.
#[derive(Clone, Debug)]
pub struct Reencoded {
    /// The encoded message, or why the target version cannot represent it.
    pub written: Result<Bytes, EncodeError>,
    /// The number of input bytes after the message.
    pub trailing_bytes: usize,
}

impl MessageType {
    const fn of<M: Message + Debug>() -> MessageType {
        let (first, last) = (*M::VERSIONS.start(), *M::VERSIONS.end());
        MessageType { name: M::NAME, first, last, reencode: reencode::<M> }
    }

    /// All message types of `protocol` and `records`.
    pub fn all() -> impl Iterator<Item = &'static MessageType> {
        WIRE_TYPES.iter().chain(FILE_TYPES)
    }

    /// The message with this name.
    pub fn named(name: &str) -> Option<&'static MessageType> {
        MessageType::all().find(|kind| kind.name == name)
    }
}

fn reencode<M: Message>(bytes: Bytes, from: i16, to: i16) -> Result<Reencoded, DecodeError> {
    let mut reader = Reader::new(bytes);
    let message = M::decode(&mut reader, from)?;
    let written = message.to_bytes(to);
    if let Ok(written) = &written {
        assert_eq!(message.encoded_size(to), Ok(written.len()), "size of {}", M::NAME);
    }
    Ok(Reencoded { written, trailing_bytes: reader.remaining() })
}

macro_rules! wire_types {
    ($($message:path,)*) => {
        const WIRE_TYPES: &[MessageType] = &[$(MessageType::of::<$message>()),*];
    };
}

macro_rules! file_types {
    ($($message:path,)*) => {
        const FILE_TYPES: &[MessageType] = &[$(MessageType::of::<$message>()),*];
    };
}

protocol::every_message!(wire_types);
records::every_file_message!(file_types);
