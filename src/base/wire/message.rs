use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{DecodeError, Decoder, EncodeError, Reader, Writer};

/// A message, or a structure within one, that is generated from a schema.
pub trait Structure: Default {
    /// Reads the fields of `version` into a default value.
    fn read_fields(&mut self, decoder: &mut Decoder<'_>, version: i16);

    /// Writes the fields of `version`.
    fn write_fields(&self, writer: &mut Writer, version: i16);

    /// Reads the `count` elements of an array into an empty vector.
    fn read_elements(place: &mut Vec<Self>, decoder: &mut Decoder<'_>, count: usize, version: i16) {
        place.reserve_exact(decoder.capacity(count, size_of::<Self>()));
        while place.len() < count && !decoder.has_failed() {
            place.push_mut(Self::default()).read_fields(decoder, version);
        }
    }

    /// Writes the elements of an array.
    fn write_elements(elements: &[Self], writer: &mut Writer, version: i16) {
        for element in writer.admit(elements) {
            element.write_fields(writer, version);
        }
    }
}

/// A message that is generated from a schema.
pub trait Message: Structure + Send + 'static {
    /// The name in the schema.
    const NAME: &'static str;
    /// The versions that exist.
    const VERSIONS: RangeInclusive<i16>;

    /// Decodes the message, leaving trailing bytes. Fields that `version` lacks get their defaults.
    fn decode(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(DecodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        let (mut message, mut decoder) = (Self::default(), Decoder::new(reader));
        message.read_fields(&mut decoder, version);
        decoder.finish()?;
        Ok(message)
    }

    /// Encodes the message. The writer records any error.
    fn encode(&self, writer: &mut Writer, version: i16) {
        if !Self::VERSIONS.contains(&version) {
            return writer.fail(EncodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        self.write_fields(writer, version);
    }

    /// The encoded size, computed without writing.
    fn encoded_size(&self, version: i16) -> Result<usize, EncodeError> {
        let mut counter = Writer::counting();
        self.encode(&mut counter, version);
        counter.error().map_or(Ok(counter.len()), Err)
    }

    /// The message in `version` as one slice, after `prefix`.
    fn to_bytes_after(&self, prefix: &[u8], version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::default();
        writer.put(prefix);
        self.encode(&mut writer, version);
        writer.into_bytes()
    }

    /// The message in `version` as one slice.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        self.to_bytes_after(&[], version)
    }
}
