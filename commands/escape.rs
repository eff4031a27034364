//! Keeps names and record contents from controlling a terminal.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes control characters, bidirectional overrides and invalid UTF-8.
pub(crate) fn printable(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(is_unsafe)
    {
        return Cow::Borrowed(text);
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match is_unsafe(character) {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    Cow::Owned(text)
}

/// Escapes the unsafe characters that JSON allows in strings. The decoded value is unchanged.
pub(crate) fn printable_json(json: &[u8]) -> Cow<'_, [u8]> {
    // Each of those characters starts with DEL or one of two lead bytes.
    if memchr::memchr3(0x7f, 0xc2, 0xe2, json).is_none() {
        return Cow::Borrowed(json);
    }
    let mut text = String::with_capacity(json.len());
    for character in String::from_utf8_lossy(json).chars() {
        if character > '~' && is_unsafe(character) {
            let _ = write!(text, "\\u{:04x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
    Cow::Owned(text.into_bytes())
}

fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_and_invalid_bytes_are_escaped() {
        assert_eq!(printable("größe 日本".as_bytes()), "größe 日本");
        assert_eq!(printable(b"\x1b[2J\r\n\xff"), r"\u{1b}[2J\r\n\xff");
        assert_eq!(printable("\u{9b}\u{202e}".as_bytes()), r"\u{9b}\u{202e}");
    }

    #[test]
    fn escaped_json_decodes_to_the_same_value() {
        for character in ('\0'..'\u{3000}').filter(|it| is_unsafe(*it)) {
            let json = serde_json::to_vec(&character).unwrap();
            let escaped = printable_json(&json);
            assert!(escaped.iter().all(u8::is_ascii_graphic), "{character:?}");
            assert_eq!(serde_json::from_slice::<char>(&escaped).unwrap(), character);
        }
    }
}
