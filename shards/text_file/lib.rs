//! Reads text as editors save it: in UTF-8, or in UTF-16 with a byte order mark, and with the line
//! ends of any system.
//!
//! Depends on: `config`, which decodes the bytes. Deliberately absent: any guess of an encoding.
//! Properties files default to ISO-8859-1, as in Java, so they are not read here.
#![allow(clippy::disallowed_methods, reason = "this never runs on a core")]

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

const BYTES_MAX: u64 = 256 << 20;

/// The text of a file or a pipe, as [`decode`] returns it.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// The text of a file with a secret, without the line ends that follow it.
pub fn read_secret(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(read(path)?.trim_end_matches('\n').to_owned())
}

/// The bytes of a file or a pipe of at most 256 MiB.
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_bounded(File::open(path)?, BYTES_MAX)
}

/// The text without its byte order mark, and with LF as the line end.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = config::text::from_unicode(bytes).map_err(|error| invalid(&error.to_string()))?;
    Ok(with_line_feeds(&text))
}

/// Like [`decode`], for formats such as PEM, in which only comments can have other characters than
/// ASCII. Replaces invalid bytes.
pub fn decode_lossy(bytes: &[u8]) -> String {
    with_line_feeds(&encoding_rs::UTF_8.decode(bytes).0)
}

/// Removes the byte order mark of a stream, and converts UTF-16 to UTF-8. A stream without a mark
/// passes unchanged.
pub fn decode_stream(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Whether the bytes begin with the byte order mark of UTF-8 or UTF-16.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::for_bom(bytes).is_some()
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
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

    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            marked.into_bytes(),
            text.into(),
        ]
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for line_end in ["\n", "\r\n", "\r"] {
            for file in encodings(&TEXT.replace('\n', line_end)) {
                assert_eq!(decode(&file).unwrap(), TEXT, "{file:?}");
                assert_eq!(decode_lossy(&file), TEXT, "{file:?}");
            }
        }
        for file in encodings(TEXT) {
            assert_eq!(io::read_to_string(decode_stream(&file[..])).unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        for file in [&b"p\xe4ss"[..], b"p\0w\0", b"\xff\xfep\0a", b"\xff\xfe\0\0p\0\0\0"] {
            assert!(decode(file).unwrap_err().to_string().contains("save it as UTF-8"));
        }
        let mut binary = Vec::new();
        decode_stream(&b"\xff\0\r\xe4"[..]).read_to_end(&mut binary).unwrap();
        assert_eq!(binary, b"\xff\0\r\xe4");
        assert_eq!(decode_lossy(b"# \xe4\nKEY"), "# \u{fffd}\nKEY");
    }

    #[test]
    fn an_endless_input_is_refused() {
        assert!(read_bounded(io::repeat(b'a'), 9).is_err());
        assert_eq!(read_bounded(&[0; 9][..], 9).unwrap().len(), 9);
    }
}
