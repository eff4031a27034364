//! Keeps names and record contents from controlling a terminal.

use std::borrow::Cow;
use std::fmt::Write;

use client::terminal::is_unsafe;
pub(crate) use client::terminal::printable;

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

#[cfg(test)]
mod tests {
    use super::*;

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
