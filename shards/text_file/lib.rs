//! Reads text as editors save it: in UTF-8 or UTF-16, with or without a byte order mark, and with
//! the line ends of any system.
//!
//! Depends on: `config`, which detects UTF-16. Deliberately absent: legacy encodings, which cannot
//! be detected. Properties files default to ISO-8859-1, as in Java, so `config` decodes those.
#![allow(clippy::disallowed_methods, reason = "this never runs on a core")]

use std::fs::File;
use std::io::{self, BufRead, Cursor, Read};
use std::path::Path;

const BYTES_MAX: u64 = 256 << 20;
/// The byte order mark of UTF-8.
pub const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();

/// The text of a file or a pipe, as [`decode`] returns it.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// The same without the line ends that follow a secret.
pub fn read_secret(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(read(path)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// The bytes of a file or a pipe of at most 256 MiB.
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_bounded(File::open(path)?, BYTES_MAX)
}

/// The text without its byte order mark, and with LF as the line end.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = match is_utf16(bytes) {
        true => config::properties::decode(bytes).ok(),
        false => String::from_utf8(bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes).into()).ok(),
    };
    let text = text.ok_or_else(|| invalid("it is neither UTF-8 nor UTF-16; save it as UTF-8"))?;
    Ok(text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n"))
}

/// Like [`decode`], for formats such as PEM, in which only comments can have other characters than
/// ASCII. Replaces invalid bytes.
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned())
}

/// Whether the first bytes of a text are a byte order mark of UTF-16.
pub fn has_utf16_mark(start: &[u8]) -> bool {
    matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// A stream as UTF-8 without a byte order mark. Only UTF-16 is read to its end at once.
pub fn decode_stream<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let start = input.fill_buf()?;
    if is_utf16(start) {
        return Ok(Box::new(Cursor::new(decode(&read_bounded(input, BYTES_MAX)?)?)));
    }
    if start.starts_with(UTF8_MARK) {
        input.consume(UTF8_MARK.len());
    }
    Ok(Box::new(input))
}

fn is_utf16(start: &[u8]) -> bool {
    has_utf16_mark(start)
        || matches!(start, [1..=0x7f, 0, 1..=0x7f, 0, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..])
}

fn read_bounded(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match input.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        true => Err(invalid(&format!("it exceeds {bytes_max} bytes"))),
        false => Ok(bytes),
    }
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In UTF-16, the third character contains the byte of a line feed.
    const TEXT: &str = "pw\u{4e0a}ä𝄞\nsecond\n";

    fn encodings(text: &str) -> [Vec<u8>; 6] {
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            marked.into_bytes(),
            text.into(),
        ]
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for line_end in ["\n", "\r\n", "\r"] {
            for file in encodings(&TEXT.replace('\n', line_end)) {
                assert_eq!(decode(&file).unwrap(), TEXT, "{file:?}");
            }
        }
        for file in encodings(TEXT) {
            assert_eq!(io::read_to_string(decode_stream(&file[..]).unwrap()).unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        for file in [&b"p\xe4ss"[..], b"\xff\xfep\0a", b"\xff\xfe\0\0p\0\0\0"] {
            assert!(decode(file).unwrap_err().to_string().contains("save it as UTF-8"));
        }
        assert_eq!(decode_lossy(b"# \xe4\nKEY"), "# \u{fffd}\nKEY");
    }

    #[test]
    fn an_endless_input_is_refused() {
        assert!(read_bounded(io::repeat(b'a'), 9).is_err());
        assert_eq!(read_bounded(&[0; 9][..], 9).unwrap().len(), 9);
    }
}
