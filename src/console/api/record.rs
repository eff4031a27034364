//! A record in the responses of `cluster/records` and `cluster/search`.

use base::hex;
use cluster_state::{Excerpt, RecordPreview};
use serde_json::{Value, json};

pub(super) fn record(record: &RecordPreview) -> Value {
    let headers = record
        .headers
        .iter()
        .map(|(key, value)| json!({ "key": payload(key), "value": value.as_ref().map(payload) }));
    let unreadable = record.unreadable.as_ref();
    json!({
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": record.key.as_ref().map(content),
        "value": record.value.as_ref().map(content),
        "headers": { "total": record.header_count, "items": Value::from_iter(headers) },
        "aborted": record.is_aborted,
        "open_producer_id": record.open_producer_id,
        "unreadable": unreadable.map(|it| json!({ "last_offset": it.0, "reason": it.1 })),
    })
}

/// A key or a value.
fn content(excerpt: &Excerpt) -> Value {
    let mut value = payload(excerpt);
    if let Some(id) = schema_id(excerpt) {
        value["schema_id"] = id.into();
    }
    value
}

/// The serializers of schema registries write a zero byte and the id in four bytes before the data.
/// A 64-bit number starts with zeros too, so eight bytes count only with a small id.
fn schema_id(Excerpt { prefix, size_bytes }: &Excerpt) -> Option<u32> {
    let id = u32::from_be_bytes(*prefix.strip_prefix(&[0])?.first_chunk()?);
    (1..if *size_bytes == 8 { 1 << 16 } else { 1 << 24 }).contains(&id).then_some(id)
}

/// Printable UTF-8 as text, and anything else in hexadecimal.
fn payload(Excerpt { prefix, size_bytes }: &Excerpt) -> Value {
    let truncated = prefix.len() < *size_bytes;
    let text = match str::from_utf8(prefix) {
        // The truncation has split a character.
        Err(error) if truncated && error.error_len().is_none() => {
            str::from_utf8(&prefix[..error.valid_up_to()])
        }
        text => text,
    };
    let is_binary = |it: char| it.is_control() && !it.is_ascii_whitespace();
    let (encoding, text) = match text {
        Ok(text) if !text.contains(is_binary) => ("utf8", text.to_owned()),
        _ => ("hex", hex(prefix)),
    };
    json!({ "encoding": encoding, "text": text, "size_bytes": size_bytes, "truncated": truncated })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_id_follows_a_zero_byte_and_is_no_part_of_a_number() {
        for (bytes, expected) in [
            (&[0, 0, 0, 0, 42][..], Some(42)),
            (&[0, 0, 1, 0x86, 0xa1, 2, 3, 4, 5], Some(100_001)),
            (&[0, 0, 0, 0, 42, 1, 2, 3], Some(42)),
            (&42_i64.to_be_bytes(), None),
            (&1_798_761_600_000_i64.to_be_bytes(), None),
            (&42_i32.to_be_bytes(), None),
            (b"\0text", None),
            (&[1, 0, 0, 0, 42], None),
        ] {
            let excerpt = Excerpt { prefix: bytes.to_vec(), size_bytes: bytes.len() };
            assert_eq!(content(&excerpt)["schema_id"].as_u64(), expected, "{bytes:?}");
        }
    }
}
