//! Parses the lines of standard input into records.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use client::Result;
use memchr::memmem::Finder;
use records::{NewRecord, RecordHeader};
use serde_json::Value;

use super::batcher::Batcher;
use super::lines::read_lines;
use crate::error::fatal;
use crate::parse::{self, Pair};
use crate::report::counted;
use crate::terminal;

/// The JSON fields of records and headers, and those that only records have.
const FIELDS: &[&str] = &["key", "key_base64", "value", "value_base64"];
const RECORD_FIELDS: &[&str] = &["topic", "partition", "offset", "timestamp", "headers"];
const UNKNOWN_FIELDS_MAX: usize = 20;

#[derive(Clone, Debug, Default, Args)]
pub(super) struct LineFormat {
    /// Give every record this key.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Split each line into key and value at the first occurrence of this text. \t is a tab.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = parse::separator)]
    key_separator: Option<String>,
    /// Add a header to every record (repeatable).
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    header: Vec<Pair>,
    /// Send a key or value that equals this text as null. A null value is a tombstone.
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
    /// Read each line as a record in the format of `consume --json`.
    #[arg(long, conflicts_with_all = ["key", "key_separator", "null_marker"])]
    from_json: bool,
    /// Write each record to the partition that its JSON names.
    #[arg(long, requires = "from_json", conflicts_with = "partition")]
    keep_partition: bool,
}

/// Appends every line of standard input, up to the first invalid one.
pub(super) fn read(format: &LineFormat, batcher: &mut Batcher) -> Result<()> {
    let (mut parser, mut moved) = (Parser::new(format), 0);
    let result = read_lines(format.from_json, batcher, &mut |batcher, line, now_ms| {
        parser.parse(line, now_ms, &mut |record, origin| {
            let kept =
                format.keep_partition.then(|| kept_partition(batcher, origin)).transpose()?;
            let is_free = kept.is_none() && !batcher.is_fixed();
            moved += usize::from(
                is_free && origin.is_some_and(|it| it != batcher.partition(record.key)),
            );
            batcher.append(record, kept);
            Ok(())
        })
    });
    if moved > 0 {
        terminal::note(&format!(
            "Warning: {} went to another partition than the input names; --keep-partition prevents \
             that.",
            counted(moved, "record")
        ));
    }
    result
}

fn kept_partition(batcher: &Batcher, origin: Option<usize>) -> Result<usize> {
    match origin {
        Some(index) if index < batcher.partition_count() => Ok(index),
        Some(index) => Err(fatal(format!("the topic has no partition {index}"))),
        None => Err(fatal("--keep-partition needs a whole number as \"partition\" in each record")),
    }
}

/// Takes a record, and the partition that the input names.
type Emit<'a> = &'a mut dyn FnMut(&NewRecord<'_>, Option<usize>) -> Result<()>;

struct Parser<'a> {
    key: Option<&'a [u8]>,
    separator: Option<Finder<'a>>,
    null_marker: Option<&'a [u8]>,
    headers: Vec<RecordHeader<'a>>,
    is_json: bool,
    /// The JSON fields that a warning has named.
    unknown_fields: Vec<String>,
}

impl<'a> Parser<'a> {
    fn new(format: &'a LineFormat) -> Self {
        let header = |(key, value): &'a Pair| RecordHeader {
            key: key.as_bytes(),
            value: Some(value.as_bytes()),
        };
        Self {
            key: format.key.as_deref().map(str::as_bytes),
            separator: format.key_separator.as_ref().map(Finder::new),
            null_marker: format.null_marker.as_deref().map(str::as_bytes),
            headers: format.header.iter().map(header).collect(),
            is_json: format.from_json,
            unknown_fields: Vec::new(),
        }
    }

    fn parse(&mut self, line: &[u8], timestamp: i64, emit: Emit<'_>) -> Result<()> {
        if self.is_json {
            return self.parse_json(line, timestamp, emit);
        }
        let line = if let [line @ .., b'\r'] = line { line } else { line };
        let (mut key, mut value) = (self.key, Some(line));
        if let Some(separator) = &self.separator {
            if line.is_empty() {
                return Ok(());
            }
            let at = separator.find(line).ok_or_else(|| fatal("the key separator is missing"))?;
            (key, value) = (Some(&line[..at]), Some(&line[at + separator.needle().len()..]));
        }
        if let Some(marker) = self.null_marker {
            (key, value) = (key.filter(|it| *it != marker), value.filter(|it| *it != marker));
        }
        emit(&NewRecord { timestamp, key, value, headers: &self.headers }, None)
    }

    fn parse_json(&mut self, line: &[u8], now_ms: i64, emit: Emit<'_>) -> Result<()> {
        // Each of several concatenated files can begin with a byte order mark.
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
        if line.is_empty() {
            return Ok(());
        }
        let record: Value = serde_json::from_slice(line).map_err(|error| {
            let cause = text_file::decode(line).err().map(|it| format!(": {it}"));
            fatal(format!("invalid JSON at column {}{}", error.column(), cause.unwrap_or_default()))
        })?;
        // An arbitrary document must not become a tombstone.
        if record.get("value").or(record.get("value_base64")).is_none() {
            return Err(fatal("expected an object with \"value\" or \"value_base64\""));
        }
        self.warn_of_unknown_fields(&record, &[FIELDS, RECORD_FIELDS]);
        for header in record["headers"].as_array().into_iter().flatten() {
            self.warn_of_unknown_fields(header, &[FIELDS]);
        }
        let timestamp = match &record["timestamp"] {
            Value::Null => now_ms,
            // -1 means that the record has no timestamp.
            it => it
                .as_i64()
                .filter(|ms| *ms >= -1)
                .ok_or_else(|| fatal("\"timestamp\" must be milliseconds since 1970"))?,
        };
        let fields = match &record["headers"] {
            Value::Null => Vec::new(),
            Value::Array(headers) => headers.iter().map(key_and_value).collect::<Result<_>>()?,
            _ => return Err(fatal("\"headers\" must be an array")),
        };
        let mut headers = Vec::new();
        for [key, value] in &fields {
            let key = key.as_deref().ok_or_else(|| fatal("a header has no \"key\""))?;
            headers.push(RecordHeader { key, value: value.as_deref() });
        }
        headers.extend(&self.headers);
        let [key, value] = key_and_value(&record)?;
        let (key, value) = (key.as_deref(), value.as_deref());
        let partition = record["partition"].as_u64().and_then(|it| it.try_into().ok());
        emit(&NewRecord { timestamp, key, value, headers: &headers }, partition)
    }

    fn warn_of_unknown_fields(&mut self, object: &Value, known: &[&[&str]]) {
        for name in object.as_object().into_iter().flat_map(|it| it.keys()) {
            if !known.iter().any(|it| it.contains(&name.as_str()))
                && self.unknown_fields.len() < UNKNOWN_FIELDS_MAX
                && !self.unknown_fields.contains(name)
            {
                terminal::note(&format!("Warning: the unknown field \"{name:.100}\" is dropped."));
                self.unknown_fields.push(name.clone());
            }
        }
    }
}

fn key_and_value(object: &Value) -> Result<[Option<Cow<'_, [u8]>>; 2]> {
    let field = |name: &str, encoded: &str| match (&object[name], &object[encoded]) {
        (Value::Null, Value::Null) => Ok(None),
        (Value::String(text), Value::Null) => Ok(Some(Cow::Borrowed(text.as_bytes()))),
        (Value::Null, Value::String(text)) => match BASE64_STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(Cow::Owned(bytes))),
            Err(_) => Err(fatal(format!("{encoded:?} is not valid Base64"))),
        },
        _ => Err(fatal(format!("expected a string or null in either {name:?} or {encoded:?}"))),
    };
    Ok([field("key", "key_base64")?, field("value", "value_base64")?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(format: &LineFormat, line: &str) -> String {
        let show = |it: Option<&[u8]>| it.map_or("null".into(), |it| it.escape_ascii().to_string());
        let mut text = String::new();
        let result = Parser::new(format).parse(line.as_bytes(), 7, &mut |it, _| {
            text = format!(
                "{}|{}|{}|{}",
                show(it.key),
                show(it.value),
                it.headers.len(),
                it.timestamp
            );
            Ok(())
        });
        result.map_or_else(|error| error.to_string(), |()| text)
    }

    #[test]
    fn lines_split_at_the_first_separator() {
        let (key_separator, null_marker) = (Some("::".into()), Some("~".into()));
        let format = LineFormat { key_separator, null_marker, ..Default::default() };
        assert_eq!(parsed(&format, "a::b::c\r"), "a|b::c|0|7");
        assert_eq!(parsed(&format, "::~"), "|null|0|7");
        assert_eq!(parsed(&format, "a:b"), "the key separator is missing");
        assert_eq!(parsed(&format, "\r"), "");
        assert_eq!(parsed(&LineFormat::default(), ""), "null||0|7");
    }

    #[test]
    fn json_records_need_an_explicit_value() {
        let format = LineFormat { from_json: true, ..Default::default() };
        let line = r#"{"key_base64":"/w==","value":null,"timestamp":9,"headers":[{"key":"h"}]}"#;
        assert_eq!(parsed(&format, line), r"\xff|null|1|9");
        assert!(parsed(&format, r#"{"key":"a"}"#).starts_with("expected an object"));
        assert!(parsed(&format, r#"{"value":1}"#).starts_with("expected a string"));
        assert_eq!(parsed(&format, "{x"), "invalid JSON at column 2");
        assert!(parsed(&format, "{\0\"\0").contains("UTF-16 without a byte order mark"));
    }
}
