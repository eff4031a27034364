//! Turns the bytes of a file into text. Only a byte order mark selects another encoding than the
//! format's own. Nothing is guessed from the content.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Why bytes are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// They are invalid in the encoding with this name.
    #[error("it is not valid {0}; save it as UTF-8")]
    Invalid(&'static str),
    /// UTF-32 has these too. No text that people write does.
    #[error("it has NUL characters, as UTF-16 without a byte order mark does; save it as UTF-8")]
    Nul,
}

/// UTF-8, or the encoding that a byte order mark names. The mark is removed.
pub fn from_unicode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let text = without_nul(text)?;
    if has_errors { Err(TextError::Invalid(encoding.name())) } else { Ok(text) }
}

/// ISO-8859-1 as in Java's properties files, or the encoding that a byte order mark names. Java
/// reads a mark as part of the first key, which silently disables that setting.
pub fn from_latin1(bytes: &[u8]) -> Result<String, TextError> {
    match Encoding::for_bom(bytes) {
        Some(_) => from_unicode(bytes),
        None => without_nul(encoding_rs::mem::decode_latin1(bytes)),
    }
}

/// The text that an editor shows, if `value` is UTF-8 that was read as ISO-8859-1 and so differs.
pub fn misread_utf8(value: &str) -> Option<String> {
    let bytes = value.chars().map(|it| u8::try_from(it).ok()).collect::<Option<Vec<u8>>>()?;
    String::from_utf8(bytes).ok().filter(|it| it != value)
}

fn without_nul(text: Cow<'_, str>) -> Result<String, TextError> {
    if text.contains('\0') { Err(TextError::Nul) } else { Ok(text.into_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_byte_order_mark_selects_an_encoding() {
        let (nul, invalid) = (Err(TextError::Nul), |name| Err(TextError::Invalid(name)));
        // The bytes, and their text where the default is UTF-8 and where it is ISO-8859-1.
        for (bytes, unicode, latin1) in [
            (&b"p\xc3\xa4"[..], Ok("pä"), Ok("pÃ¤")),
            (b"p\xe4\x80", invalid("UTF-8"), Ok("pä\u{80}")),
            (b"\xef\xbb\xbfp\xc3\xa4", Ok("pä"), Ok("pä")),
            (b"\xff\xfep\0\xe4\0", Ok("pä"), Ok("pä")),
            (b"\xfe\xff\0p\0\xe4", Ok("pä"), Ok("pä")),
            (b"\xef\xbb\xbfp\xe4", invalid("UTF-8"), invalid("UTF-8")),
            (b"\xff\xfep\0a", invalid("UTF-16LE"), invalid("UTF-16LE")),
            (b"\xff\xfep\0\0\xd8", invalid("UTF-16LE"), invalid("UTF-16LE")),
            (b"p\0\xe4\0", nul, nul),
            (b"\xff\xfe\0\0p\0\0\0", nul, nul),
        ] {
            assert_eq!(from_unicode(bytes), unicode.map(str::to_owned), "{bytes:?}");
            assert_eq!(from_latin1(bytes), latin1.map(str::to_owned), "{bytes:?}");
        }
    }
}
