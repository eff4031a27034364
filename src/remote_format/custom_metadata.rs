//! What `custom.metadata.fields.include` adds to a segment's record: a section of tagged fields.

use base::varint::{read_unsigned_varint, read_varlong, write_unsigned_varint, write_varlong};
use bytes::Bytes;

/// The plugin's fields in a segment's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CustomMetadata {
    /// The size of all three objects.
    pub remote_size: Option<i64>,
    /// `key.prefix` at the time of the copy.
    pub prefix: Option<String>,
    /// See [`crate::names::stem`].
    pub stem: Option<String>,
}

impl CustomMetadata {
    /// None if no field is set.
    pub fn encode(&self) -> Option<Bytes> {
        let size = self.remote_size.map(|size| {
            let mut field = Vec::new();
            write_varlong(size, &mut field);
            field
        });
        let fields = [size, self.prefix.as_deref().map(compact), self.stem.as_deref().map(compact)];
        let count = fields.iter().flatten().count();
        let mut out = vec![count as u8];
        for (tag, field) in (0..).zip(fields) {
            let Some(field) = field else { continue };
            write_unsigned_varint(tag, &mut out);
            write_unsigned_varint(field.len() as u32, &mut out);
            out.extend(field);
        }
        (count > 0).then(|| out.into())
    }

    /// None if `bytes` are malformed. Unknown tags are skipped.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut metadata = Self::default();
        let count = if bytes.is_empty() { 0 } else { take_varint(&mut bytes)? };
        for _ in 0..count {
            let (tag, length) = (take_varint(&mut bytes)?, take_varint(&mut bytes)?);
            let field = bytes.split_off(..length)?;
            match tag {
                0 => metadata.remote_size = Some(read_varlong(field).ok()?.0),
                1 => metadata.prefix = Some(parse_compact(field)?),
                2 => metadata.stem = Some(parse_compact(field)?),
                _ => {}
            }
        }
        Some(metadata)
    }
}

fn compact(text: &str) -> Vec<u8> {
    let mut field = Vec::new();
    write_unsigned_varint(text.len() as u32 + 1, &mut field);
    field.extend(text.as_bytes());
    field
}

fn parse_compact(mut field: &[u8]) -> Option<String> {
    let length = take_varint(&mut field)?.checked_sub(1)?;
    String::from_utf8(field.to_vec()).ok().filter(|text| text.len() == length)
}

fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let (value, length) = read_unsigned_varint(bytes).ok()?;
    bytes.split_off(..length).map(|_| value as usize)
}
