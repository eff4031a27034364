//! Indents JSON without decoding it, so that numbers, escapes and the order of keys are unchanged.

use serde::de::IgnoredAny;

/// Deeper levels get no further indentation, which bounds the growth of the text.
const LEVELS_MAX: usize = 32;

/// Whether the bytes are a JSON object or array.
pub(super) fn is_document(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['))
        && str::from_utf8(bytes).is_ok_and(|it| serde_json::from_str::<IgnoredAny>(it).is_ok())
}

/// `json` must be valid.
pub(super) fn indent(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(2 * json.len());
    let (mut level, mut is_in_string, mut is_escaped, mut previous) = (0_usize, false, false, 0);
    for &byte in json {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            let (was_opened, closes) =
                (matches!(previous, b'{' | b'['), matches!(byte, b'}' | b']'));
            level = (level + usize::from(was_opened)).saturating_sub(usize::from(closes));
            if previous == b',' || was_opened != closes {
                text.push(b'\n');
                text.resize(text.len() + 2 * level.min(LEVELS_MAX), b' ');
            } else if previous == b':' {
                text.push(b' ');
            }
            (is_in_string, previous) = (byte == b'"', byte);
        }
        text.push(byte);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_white_space_between_tokens_changes() {
        let json = br#" {"z" :[ ],"a":[1.10,{ }, 12345678901234567890123],"z":"\\\" ,{\\"} "#;
        let lines = [
            "{",
            r#"  "z": [],"#,
            r#"  "a": ["#,
            "    1.10,",
            "    {},",
            "    12345678901234567890123",
            "  ],",
            r#"  "z": "\\\" ,{\\""#,
            "}",
        ];
        assert!(is_document(json));
        assert_eq!(String::from_utf8(indent(json)).unwrap(), lines.join("\n"));
        for other in [&b"1"[..], b"\"text\"", b"{", b"{} {}", b"[\"\xff\"]", b""] {
            assert!(!is_document(other), "{other:?}");
        }
        let deep = ["[".repeat(10_000), "]".repeat(10_000)].concat();
        assert!(indent(deep.as_bytes()).len() < deep.len() * (2 * LEVELS_MAX + 2));
    }
}
