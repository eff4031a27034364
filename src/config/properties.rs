//! The `.properties` format, as `java.util.Properties.load(InputStream)` reads it.

use base::SortedMap;

use crate::text::{self, TextError};

/// Keys and values, sorted by key.
pub type Pairs = SortedMap<String, String>;

/// A malformed properties file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    /// `\u` without four hexadecimal digits after it.
    #[error("\\u must be followed by four hexadecimal digits")]
    UnicodeEscape,
    /// The file is not text.
    #[error(transparent)]
    Encoding(#[from] TextError),
}

/// Parses a file. The last value of a repeated key wins.
pub fn parse(file: &[u8]) -> Result<Pairs, PropertiesError> {
    Ok(entries(&text::from_latin1(file)?)?.into_iter().collect())
}

/// Writes a key or a value in ASCII, which every reader of properties decodes alike.
pub fn escape(text: &str, is_key: bool) -> String {
    let special = if is_key { "\\ =:#!" } else { "\\" };
    let escape = |(index, unit): (usize, u16)| match u8::try_from(unit).map(char::from) {
        Ok(it) if special.contains(it) || (index, it) == (0, ' ') => format!("\\{it}"),
        Ok(it @ ' '..='~') => it.to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().enumerate().map(escape).collect()
}

/// The keys and values of a text in their order, repeated keys included. `\uXXXX` is a UTF-16
/// unit. Half of a surrogate pair, which Java keeps, becomes U+FFFD.
pub fn entries(text: &str) -> Result<Vec<(String, String)>, PropertiesError> {
    let mut entries = Vec::new();
    let mut lines = NaturalLines::new(text);
    while let Some(line) = lines.next_logical() {
        let (key, value) = split(&line);
        entries.push((unescape(key)?, unescape(value)?));
    }
    Ok(entries)
}

/// The number of the line, from 1, on which the last entry of `key` begins.
pub fn line_of(text: &str, key: &str) -> Option<usize> {
    let (mut lines, mut found) = (NaturalLines::new(text), None);
    while let Some(line) = lines.next_logical() {
        if unescape(split(&line).0).is_ok_and(|name| name == key) {
            found = Some(lines.logical_start);
        }
    }
    found
}

/// Resolves the escapes and continuations of a single value. Other line breaks are kept.
pub fn value(text: &str) -> Result<String, PropertiesError> {
    let mut lines = NaturalLines::new(text);
    let mut joined = Vec::new();
    while let Some(line) = lines.next_natural() {
        joined.extend_from_slice(line);
        if ends_in_odd_backslashes(line) {
            joined.pop();
        } else if !lines.rest.is_empty() {
            joined.push(b'\n');
        }
    }
    unescape(&joined)
}

/// Joins natural lines into logical ones, skipping comments and blank lines. Escapes remain.
struct NaturalLines<'a> {
    rest: &'a [u8],
    /// How many natural lines were read.
    count: usize,
    /// The number of the natural line on which the latest logical one begins.
    logical_start: usize,
}

impl<'a> NaturalLines<'a> {
    fn new(text: &'a str) -> Self {
        Self { rest: text.as_bytes(), count: 0, logical_start: 0 }
    }

    fn next_logical(&mut self) -> Option<Vec<u8>> {
        let mut line = Vec::new();
        let mut is_continued = false;
        loop {
            let Some(natural) = self.next_natural() else {
                // A trailing backslash at the end of the file still yields a line.
                return is_continued.then_some(line);
            };
            // Blank lines and comments count only at the start of a line, and never continue.
            let is_skipped = natural.first().is_none_or(|byte| matches!(byte, b'#' | b'!'));
            if line.is_empty() && is_skipped {
                is_continued = false;
                continue;
            }
            if !is_continued {
                self.logical_start = self.count;
            }
            line.extend_from_slice(natural);
            is_continued = ends_in_odd_backslashes(natural);
            if !is_continued {
                return Some(line);
            }
            line.pop();
        }
    }

    /// The next line, without the white space before it and the line end after it.
    fn next_natural(&mut self) -> Option<&'a [u8]> {
        if self.rest.is_empty() {
            return None;
        }
        let bytes = self.rest;
        let end = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        let (line, rest) = match end {
            None => (bytes, &bytes[bytes.len()..]),
            Some(end) => {
                let is_crlf = bytes[end..].starts_with(b"\r\n");
                (&bytes[..end], &bytes[end + if is_crlf { 2 } else { 1 }..])
            }
        };
        (self.rest, self.count) = (rest, self.count + 1);
        let start = line.iter().position(|&byte| !is_blank(byte)).unwrap_or(line.len());
        Some(&line[start..])
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | 0x0c)
}

fn ends_in_odd_backslashes(line: &[u8]) -> bool {
    line.iter().rev().take_while(|&&byte| byte == b'\\').count() % 2 == 1
}

/// Splits a logical line at the first unescaped `=`, `:` or white space.
fn split(line: &[u8]) -> (&[u8], &[u8]) {
    let mut escaped = false;
    let key_end = line
        .iter()
        .position(|&byte| {
            let ends = !escaped && (matches!(byte, b'=' | b':') || is_blank(byte));
            escaped = !escaped && byte == b'\\';
            ends
        })
        .unwrap_or(line.len());
    let (key, mut value) = line.split_at(key_end);
    let skip_blanks = |bytes: &mut &[u8]| {
        while bytes.first().is_some_and(|&byte| is_blank(byte)) {
            *bytes = &bytes[1..];
        }
    };
    skip_blanks(&mut value);
    if value.first().is_some_and(|byte| matches!(byte, b'=' | b':')) {
        value = &value[1..];
        skip_blanks(&mut value);
    }
    (key, value)
}

/// `bytes` are UTF-8: lines are only ever split at ASCII characters.
fn unescape(bytes: &[u8]) -> Result<String, PropertiesError> {
    let text = String::from_utf8_lossy(bytes);
    let mut units: Vec<u16> = Vec::with_capacity(bytes.len());
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        let character = match character {
            '\\' => match rest.next() {
                None => break,
                Some('t') => '\t',
                Some('n') => '\n',
                Some('f') => '\x0c',
                Some('r') => '\r',
                Some('u') => {
                    units.push(unicode_escape(&mut rest)?);
                    continue;
                }
                Some(other) => other,
            },
            other => other,
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

fn unicode_escape(rest: &mut impl Iterator<Item = char>) -> Result<u16, PropertiesError> {
    let mut unit = 0;
    for _ in 0..4 {
        let digit = rest.next().and_then(|character| character.to_digit(16));
        unit = unit * 16 + digit.ok_or(PropertiesError::UnicodeEscape)? as u16;
    }
    Ok(unit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digit = |byte: u8| char::from(byte).to_digit(16).expect("hexadecimal") as u8;
        hex.as_bytes().chunks(2).map(|pair| digit(pair[0]) * 16 + digit(pair[1])).collect()
    }

    fn text(hex: &str) -> String {
        let units: Vec<u16> =
            bytes(hex).chunks(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect();
        String::from_utf16_lossy(&units)
    }

    #[test]
    fn files_are_read_as_java_reads_them() {
        for line in include_str!("testdata/properties_cases.txt").lines() {
            let (file, outcome) = line.split_once(' ').unwrap_or((line, ""));
            let file = bytes(file);
            let expected = match outcome {
                "error" => None,
                _ => Some(
                    outcome
                        .split(' ')
                        .filter_map(|pair| pair.split_once('='))
                        .map(|(key, value)| (text(key), text(value)))
                        .collect(),
                ),
            };
            let ours = match parse(&file) {
                // Java accepts NUL, which is a sign of UTF-16 without a byte order mark.
                Err(PropertiesError::Encoding(TextError::Nul)) if file.contains(&0) => continue,
                ours => ours.ok(),
            };
            assert_eq!(ours, expected, "{:?}", String::from_utf8_lossy(&file));
        }
    }

    /// With a byte order mark, in UTF-16 and in UTF-8.
    fn encodings(text: &str) -> [Vec<u8>; 3] {
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into_bytes()]
    }

    #[test]
    fn unicode_files_keep_their_first_key_and_their_characters() {
        let expected = Pairs::from([("key".to_owned(), "pä€ €𝄞".to_owned())]);
        for file in encodings("key=pä€ \\€\\\r\n  𝄞\r\n") {
            assert_eq!(parse(&file), Ok(expected.clone()), "{file:?}");
        }
    }

    #[test]
    fn a_single_value_keeps_line_breaks_that_are_not_escaped() {
        for (text, expected) in [
            ("#a=b", "#a=b"),
            ("required \\\n  user=\"a\";\n", "required user=\"a\";"),
            ("BEGIN\nkey\\nEND", "BEGIN\nkey\nEND"),
            (r"a\\b", r"a\b"),
        ] {
            assert_eq!(value(text).as_deref(), Ok(expected));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(file in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&file);
        }

        #[test]
        fn escaped_pairs_round_trip(key in "(?s)[ =:#!\\\\]?.{0,9}", value in "(?s) ?.{0,9} ?") {
            let file = format!("{}={}\n", escape(&key, true), escape(&value, false));
            prop_assert!(file.is_ascii());
            prop_assert_eq!(parse(file.as_bytes()), Ok(Pairs::from([(key, value)])));
        }

        #[test]
        fn plain_pairs_round_trip(
            pairs in prop::collection::vec(("[a-z.]{1,9}", "[a-z0-9]{0,9}"), 0..9)
                .prop_map(SortedMap::from_iter),
        ) {
            let lines = pairs.iter().map(|(key, value)| format!("{key}={value}\n"));
            let file: String = lines.collect();
            for encoded in encodings(&file) {
                prop_assert_eq!(parse(&encoded), Ok(pairs.clone()));
            }
            prop_assert_eq!(parse(file.as_bytes()), Ok(pairs));
        }
    }
}
