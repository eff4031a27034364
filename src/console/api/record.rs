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
        "key": record.key.as_ref().map(payload),
        "value": record.value.as_ref().map(payload),
        "headers": { "total": record.header_count, "items": Value::from_iter(headers) },
        "aborted": record.is_aborted,
        "open_producer_id": record.open_producer_id,
        "unreadable": unreadable.map(|it| json!({ "last_offset": it.0, "reason": it.1 })),
    })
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
