//! Writes fetched records to standard output, raw or as JSON lines.

use std::io::{self, IsTerminal};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, ValueEnum};
use client::{AbortFilter, Result};
use records::{Batch, Record};

use super::fetcher::{Fetched, corrupt};
use super::indent::{indent, is_document};
use super::search::Search;
use crate::escape::{printable, printable_json};
use crate::parse;
use crate::terminal::{self, Progress};

const BUFFER_BYTES: usize = 64 << 10;
/// The largest accepted record after decompression.
const RECORD_BYTES_MAX: usize = 256 << 20;
const INTO_MEMORY: &str = "writing to memory succeeds";

#[derive(Debug, Args)]
pub(super) struct Fields {
    /// The fields of each line, separated by commas.
    #[arg(short, long, default_value = "value", value_delimiter = ',', conflicts_with = "json")]
    fields: Vec<Field>,
    /// The text between fields.
    #[arg(long, default_value = "\\t", value_name = "TEXT", value_parser = parse::separator)]
    separator: String,
    /// The text for a null key or value [default: empty].
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    null_marker: String,
    /// Indent keys and values that are JSON. With --json, indent each record.
    #[arg(long)]
    pretty: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Field {
    Partition,
    Offset,
    Timestamp,
    Headers,
    Key,
    Value,
}

pub(super) struct Printer<'a> {
    topic: String,
    fields: &'a Fields,
    is_json: bool,
    /// Pipes and files get the exact bytes.
    is_terminal: bool,
    is_open: bool,
    buffer: Vec<u8>,
    count: u64,
    count_max: u64,
    progress: Progress,
}

impl<'a> Printer<'a> {
    pub(super) fn new(topic: &str, fields: &'a Fields, is_json: bool, limit: Option<u64>) -> Self {
        Self {
            topic: topic.to_owned(),
            fields,
            is_json,
            is_terminal: io::stdout().is_terminal(),
            is_open: true,
            buffer: Vec::with_capacity(2 * BUFFER_BYTES),
            count: 0,
            count_max: limit.unwrap_or(u64::MAX),
            progress: Progress::new(io::stdout().is_terminal() || terminal::is_output_a_file()),
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// On a terminal, the printed records show the progress unless there is a filter.
    pub(super) fn show_progress(&mut self, search: &Search) {
        let (count, megabytes) = (self.count, search.read_bytes() / 1_000_000);
        if search.has_filter() {
            self.progress.update(format_args!("Found {count} records in {megabytes} MB"));
        } else if !self.is_terminal {
            self.progress.update(format_args!("Consumed {count} records"));
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.count == self.count_max || terminal::is_output_closed()
    }

    /// Returns the offset of the first record that it did not write. Checks `is_interrupted` after
    /// each full buffer.
    pub(super) fn write(
        &mut self,
        fetched: &Fetched,
        search: &mut Search,
        is_interrupted: &dyn Fn() -> bool,
    ) -> Result<i64> {
        let (partition, topic) = (fetched.partition, self.topic.clone());
        for batch in visible_batches(fetched) {
            let corrupt = |error| corrupt(&topic, partition, batch.header().base_offset.0, &error);
            batch.check_crc().map_err(corrupt)?;
            if search.skips(partition, batch.header()) {
                continue;
            }
            let mut reader = batch.records(RECORD_BYTES_MAX).map_err(corrupt)?;
            while let Some(record) = reader.next_record().map_err(corrupt)? {
                let offset = record.offset.0;
                if offset < fetched.offsets.start || offset >= fetched.offsets.end {
                    continue;
                }
                if self.count == self.count_max
                    || self.buffer.len() >= BUFFER_BYTES && (!self.flush()? || is_interrupted())
                {
                    return Ok(offset);
                }
                if !search.matches(partition, &record) {
                    continue;
                }
                match self.is_json {
                    true => self.json_line(partition, &record),
                    false => self.raw_line(partition, &record),
                }
                self.count += 1;
            }
        }
        Ok(fetched.offsets.end)
    }

    /// Returns false once the reader has closed the pipe.
    pub(super) fn flush(&mut self) -> Result<bool> {
        if self.is_terminal && !self.buffer.is_empty() {
            // Dropping the old one erases its line.
            self.progress = Progress::new(true);
        }
        self.is_open &= match self.is_json {
            true => terminal::print(&printable_json(&self.buffer))?,
            false => terminal::print(&self.buffer)?,
        };
        self.buffer.clear();
        Ok(self.is_open)
    }

    fn raw_line(&mut self, partition: i32, record: &Record<'_>) {
        for (index, field) in self.fields.fields.iter().enumerate() {
            if index > 0 {
                self.text(&self.fields.separator);
            }
            match field {
                Field::Partition => self.number("", partition.into()),
                Field::Offset => self.number("", record.offset.0),
                Field::Timestamp => self.number("", record.timestamp),
                Field::Key => self.content(record.key),
                Field::Value => self.content(record.value),
                Field::Headers => {
                    for (index, header) in record.headers.enumerate() {
                        self.text(if index > 0 { "," } else { "" });
                        self.raw_bytes(Some(header.key));
                        self.text("=");
                        self.raw_bytes(header.value);
                    }
                }
            }
        }
        self.buffer.push(b'\n');
    }

    fn content(&mut self, bytes: Option<&[u8]>) {
        match self.document(bytes).map(indent) {
            Some(json) if self.is_terminal => self.buffer.extend(&*printable_json(&json)),
            Some(json) => self.buffer.extend(json),
            None => self.raw_bytes(bytes),
        }
    }

    /// The bytes, if they are to be formatted as JSON.
    fn document<'b>(&self, bytes: Option<&'b [u8]>) -> Option<&'b [u8]> {
        bytes.filter(|it| self.fields.pretty && is_document(it))
    }

    fn raw_bytes(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            None => self.text(&self.fields.null_marker),
            Some(bytes) if self.is_terminal => self.text(&printable(bytes)),
            Some(bytes) => self.buffer.extend_from_slice(bytes),
        }
    }

    fn json_line(&mut self, partition: i32, record: &Record<'_>) {
        let start = self.buffer.len();
        self.text("{\"topic\":");
        serde_json::to_writer(&mut self.buffer, &self.topic).expect(INTO_MEMORY);
        self.number(",\"partition\":", partition.into());
        self.number(",\"offset\":", record.offset.0);
        self.number(",\"timestamp\":", record.timestamp);
        self.json_bytes(",\"key", record.key);
        self.json_bytes(",\"value", record.value);
        self.text(",\"headers\":[");
        for (index, header) in record.headers.enumerate() {
            self.json_bytes(if index > 0 { ",{\"key" } else { "{\"key" }, Some(header.key));
            self.json_bytes(",\"value", header.value);
            self.text("}");
        }
        self.text("]}");
        if self.fields.pretty {
            let line = self.buffer.split_off(start);
            self.buffer.extend(indent(&line));
        }
        self.text("\n");
    }

    /// `name` lacks its closing quote, because it gains `_base64` if the bytes are not UTF-8, and
    /// `_json` if they are embedded.
    fn json_bytes(&mut self, name: &str, bytes: Option<&[u8]>) {
        self.text(name);
        if let Some(json) = self.document(bytes) {
            self.text("_json\":");
            self.buffer.extend_from_slice(json);
        } else if let Ok(text) = bytes.map(str::from_utf8).transpose() {
            self.text("\":");
            serde_json::to_writer(&mut self.buffer, &text).expect(INTO_MEMORY);
        } else {
            self.text("_base64\":\"");
            self.text(&BASE64_STANDARD.encode(bytes.unwrap_or_default()));
            self.text("\"");
        }
    }

    fn number(&mut self, prefix: &str, number: i64) {
        self.text(prefix);
        serde_json::to_writer(&mut self.buffer, &number).expect(INTO_MEMORY);
    }

    fn text(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
    }
}

/// Omits control batches, and the batches of the aborted transactions that the response lists.
fn visible_batches(fetched: &Fetched) -> impl Iterator<Item = &Batch> {
    let mut filter = AbortFilter::new(&fetched.aborted);
    fetched.batches.iter().filter(move |it| !filter.is_aborted(it) && !it.header().is_control())
}

#[cfg(test)]
mod tests {
    use base::{Offset, ProducerEpoch, ProducerId};
    use protocol::fetch_response::AbortedTransaction;
    use records::ControlType::{self, Abort, Commit};
    use records::{BatchBuilder, Compression, ControlKey, NewRecord, end_transaction_marker};

    use super::*;

    fn batch((offset, (producer, marker)): (i64, (i64, Option<ControlType>))) -> Batch {
        let builder = BatchBuilder::new(Offset(offset), Compression::None).transactional();
        let builder = builder.producer(ProducerId(producer), ProducerEpoch(0), 0);
        let mut builder = if marker.is_some() { builder.control() } else { builder };
        let (key, value) =
            (ControlKey::new(marker.unwrap_or(Abort)).write(), end_transaction_marker(0));
        builder.append(&NewRecord { key: Some(&key), value: Some(&value), ..Default::default() });
        builder.build()
    }

    #[test]
    fn only_aborted_transactions_of_interleaved_producers_are_hidden() {
        let log = [(1, None), (2, None), (1, Some(Abort)), (1, None), (1, Some(Commit)), (1, None)];
        let aborted = |first_offset| AbortedTransaction {
            producer_id: 1,
            first_offset,
            ..Default::default()
        };
        let batches = (0..).zip(log).map(batch).collect();
        let fetched =
            Fetched { partition: 0, offsets: 0..6, batches, aborted: vec![aborted(0), aborted(5)] };
        let offsets = visible_batches(&fetched).map(|batch| batch.header().base_offset.0);
        assert_eq!(Vec::from_iter(offsets), [1, 3]);
    }
}
