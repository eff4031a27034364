//! The encoding that Corelane's own tagged fields share.

use base::wire::{Reader, UnknownTags, Writer};

/// A reader of the field, which accepts `elements_max` array elements in total.
pub(crate) fn find(tags: &UnknownTags, tag: u32, elements_max: usize) -> Option<Reader> {
    let mut reader = Reader::new(tags.get(tag)?.clone());
    reader.limit_elements(elements_max);
    Some(reader)
}

/// Keeps the tags in ascending order.
pub(crate) fn add(tags: &mut UnknownTags, tag: u32, writer: Writer) {
    let value = writer.into_bytes().expect("the strings and arrays are short");
    tags.0.insert(tags.0.partition_point(|it| it.0 < tag), (tag, value));
}

/// `all` has the variants in the order of their declaration.
pub(crate) fn variant<T: Copy>(reader: &mut Reader, all: [T; 3]) -> Option<T> {
    all.get(reader.unsigned_varint().ok()? as usize).copied()
}

pub(crate) fn array<T>(
    reader: &mut Reader,
    element: impl Fn(&mut Reader) -> Option<T>,
) -> Option<Vec<T>> {
    (0..reader.array(true, "elements").ok()?).map(|_| element(reader)).collect()
}

/// Asserts that `write` adds exactly this field, and returns the field for a test of its decoder.
#[cfg(test)]
#[track_caller]
pub(crate) fn assert_writes(
    tag: u32,
    bytes: &[u8],
    write: impl FnOnce(&mut UnknownTags),
) -> UnknownTags {
    let stored = UnknownTags(vec![(tag, bytes.to_vec().into())]);
    let mut written = UnknownTags::default();
    write(&mut written);
    assert_eq!(written, stored);
    stored
}
