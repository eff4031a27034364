//! A command's result, rendered as aligned text or as one JSON object.
//!
//! A JSON key also determines the text form: its heading, and its unit if it ends in `_bytes`,
//! `_ms` or `_time_ms`.

mod layout;

use std::fmt::Write;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use client::{Error, Result};
use serde_json::Value;

use self::layout::{align, hide_columns};
use crate::escape::{printable, printable_json};
use crate::terminal;

/// The start of the year 10000, which RFC 3339 cannot express.
const TIME_MS_END: u64 = 253_402_300_800_000;

/// The cells of a table row.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$(serde_json::Value::from($cell)),*] };
}
pub(crate) use row;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Fitted to the terminal, if standard output is one.
    Text,
    /// With all columns, as in a pipe.
    Wide,
    Json,
}

#[derive(Default)]
pub(crate) struct Report {
    fields: Vec<(&'static str, Value)>,
    tables: Vec<Table>,
    /// Printed after the result, which it makes incomplete.
    error: Option<Error>,
    pub(crate) exit_status: u8,
    /// Omits the text form.
    pub(crate) is_json_only: bool,
}

pub(crate) struct Table {
    name: &'static str,
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
}

impl Report {
    pub(crate) fn field(&mut self, key: &'static str, value: impl Into<Value>) {
        debug_assert!(!key.ends_with('?'), "only a table has optional columns");
        self.fields.push((key, value.into()));
    }

    pub(crate) fn with(mut self, table: Table) -> Self {
        self.tables.push(table);
        self
    }

    /// Adds a table unless it is empty.
    pub(crate) fn with_details(self, table: Table) -> Self {
        if table.is_empty() { self } else { self.with(table) }
    }

    /// Makes the command fail after printing. The first error is kept.
    pub(crate) fn fail(&mut self, error: Error) {
        self.error.get_or_insert(error);
    }

    /// The value of a part of the result. A missing part makes the command fail after printing.
    pub(crate) fn partial<T>(&mut self, part: Result<T>) -> Option<T> {
        part.map_err(|error| self.fail(error.context("the result is incomplete"))).ok()
    }

    /// Whether every part succeeded.
    pub(crate) fn into_result(self) -> Result<()> {
        self.error.map_or(Ok(()), Err)
    }

    pub(crate) fn print(self, format: Format) -> Result<ExitCode> {
        match format {
            _ if self.fields.is_empty() && self.tables.is_empty() => {}
            Format::Text | Format::Wide if self.is_json_only => {}
            Format::Text | Format::Wide => {
                let (text, hidden) =
                    self.text(terminal::width().filter(|_| format == Format::Text));
                terminal::print(text.as_bytes())?;
                if !hidden.is_empty() {
                    terminal::note(&format!("--wide adds {}.", hidden.join(", ")));
                }
            }
            Format::Json => _ = terminal::print(&printable_json(self.json().as_bytes()))?,
        }
        self.error.map_or(Ok(ExitCode::from(self.exit_status)), Err)
    }

    /// Also returns the headings of the columns that do not fit.
    fn text(&self, width: Option<usize>) -> (String, Vec<String>) {
        let fields = self.fields.iter().filter(|(_, value)| !value.is_null());
        let fields =
            Vec::from_iter(fields.map(|(key, value)| vec![heading(key), cell(key, value)]));
        let mut sections = Vec::from_iter((!fields.is_empty()).then(|| align(&fields, width)));
        // An empty listing keeps its headings. An empty part of a description is omitted.
        let tables = self.tables.iter().filter(|it| fields.is_empty() || !it.is_empty());
        let mut hidden = Vec::new();
        sections.extend(tables.map(|it| it.fitted(width, &mut hidden)));
        (sections.join("\n"), hidden)
    }

    pub(crate) fn json(&self) -> String {
        let fields = self.fields.iter().map(|(key, value)| format!("\"{key}\":{value}"));
        let members = Vec::from_iter(fields.chain(self.tables.iter().map(Table::json)));
        format!("{{{}}}\n", members.join(","))
    }
}

impl From<Table> for Report {
    fn from(table: Table) -> Self {
        Self::default().with(table)
    }
}

impl Table {
    /// `columns` has the JSON keys, separated by spaces. Those after a `|` have no text form.
    /// Those that end in `?` are left out if the terminal is too narrow.
    pub(crate) fn new(name: &'static str, columns: &'static str) -> Self {
        Self { name, columns: columns.split_whitespace().collect(), rows: Vec::new() }
    }

    pub(crate) fn push(&mut self, row: Vec<Value>) {
        debug_assert_eq!(row.len(), self.keys().count(), "the row width of {}", self.name);
        self.rows.push(row);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Appends columns, with the cells for each row index.
    pub(crate) fn extend(&mut self, columns: &'static str, cells: &dyn Fn(usize) -> Vec<Value>) {
        self.columns.extend(columns.split_whitespace());
        self.rows.iter_mut().enumerate().for_each(|(index, row)| row.extend(cells(index)));
    }

    /// With all columns.
    pub(crate) fn text(&self) -> String {
        self.fitted(None, &mut Vec::new())
    }

    /// Keeps a column on every terminal.
    pub(crate) fn require(&mut self, key: &'static str) {
        self.columns
            .iter_mut()
            .filter(|it| it.strip_suffix('?') == Some(key))
            .for_each(|it| *it = key);
    }

    fn fitted(&self, width: Option<usize>, hidden: &mut Vec<String>) -> String {
        let shown = self.columns.iter().take_while(|key| **key != "|");
        let is_optional = Vec::from_iter(shown.map(|key| key.ends_with('?')));
        let keys = || self.keys().take(is_optional.len());
        let mut lines = vec![Vec::from_iter(keys().map(heading))];
        for row in &self.rows {
            lines.push(keys().zip(row).map(|(key, value)| cell(key, value)).collect());
        }
        hidden.extend(width.into_iter().flat_map(|it| hide_columns(&mut lines, &is_optional, it)));
        align(&lines, width)
    }

    fn json(&self) -> String {
        let mut json = format!("\"{}\":[", self.name);
        for (index, row) in self.rows.iter().enumerate() {
            let mut separator = if index == 0 { "{" } else { ",{" };
            for (key, value) in self.keys().zip(row) {
                let _ = write!(json, "{separator}\"{key}\":{value}");
                separator = ",";
            }
            json.push('}');
        }
        json + "]"
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &'static str> {
        self.columns.iter().map(|key| key.trim_end_matches('?')).filter(|key| *key != "|")
    }
}

/// A count with its noun, such as "2 topics".
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A size in binary units, as one word so that `awk` can split a row.
pub(crate) fn size(bytes: u64) -> String {
    match bytes.max(1).ilog2() / 10 {
        0 => format!("{bytes}B"),
        power => {
            let prefix = char::from(b" KMGTPE"[power as usize]);
            format!("{:.1}{prefix}iB", bytes as f64 / (1_u64 << (10 * power)) as f64)
        }
    }
}

/// A duration as one word, in whole seconds from one second on.
pub(crate) fn duration(ms: u64) -> String {
    let rounded = Duration::from_millis(if ms < 1_000 { ms } else { ms - ms % 1_000 });
    humantime::format_duration(rounded).to_string().replace(' ', "")
}

/// Milliseconds since 1970 in RFC 3339, if that can express them.
pub(crate) fn time(ms: u64) -> Option<String> {
    let time = (ms < TIME_MS_END).then(|| UNIX_EPOCH + Duration::from_millis(ms))?;
    Some(humantime::format_rfc3339_seconds(time).to_string())
}

fn heading(key: &str) -> String {
    let key = key.trim_end_matches("_bytes_per_second");
    let key = key.replace("_per_second", "/s").replace("_per_batch", "/batch");
    key.trim_end_matches("_bytes").trim_end_matches("_ms").to_ascii_uppercase().replace('_', "-")
}

fn cell(key: &str, value: &Value) -> String {
    let text = match (value, value.as_u64()) {
        (_, Some(bytes)) if key.ends_with("_bytes") => size(bytes),
        (_, Some(bytes)) if key.ends_with("_bytes_per_second") => size(bytes) + "/s",
        (_, Some(ms)) if key.ends_with("_time_ms") => time(ms).unwrap_or_else(|| duration(ms)),
        (_, Some(ms)) if key.ends_with("_ms") => duration(ms),
        (Value::Null, _) => String::new(),
        (Value::String(text), _) => printable(text.as_bytes()).into_owned(),
        (Value::Array(items), _) => Vec::from_iter(items.iter().map(|it| cell("", it))).join(","),
        _ => value.to_string(),
    };
    if text.is_empty() { "-".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_aligned_with_units_and_json_has_exact_values() {
        let mut table = Table::new("rows", "name size_bytes? isr | id");
        table.push(row!["日本", 1_536, vec![1, 2], 7]);
        table.push(row!["a\nb!", None::<i64>, Vec::<i32>::new(), 8]);
        let mut report = Report::from(table).with(Table::new("empty", "name"));
        report.field("start_time_ms", 86_400_000);
        report.field("age_ms", 61_500);
        let text = "START-TIME  1970-01-02T00:00:00Z\nAGE         1m1s\n\n\
                    NAME   SIZE    ISR\n日本   1.5KiB  1,2\na\\nb!  -       -\n";
        assert_eq!(report.text(None).0, text);
        let json = serde_json::json!({
            "start_time_ms": 86_400_000, "age_ms": 61_500, "empty": [],
            "rows": [
                {"name": "日本", "size_bytes": 1_536, "isr": [1, 2], "id": 7},
                {"name": "a\nb!", "size_bytes": null, "isr": [], "id": 8},
            ],
        });
        assert_eq!(report.json().parse::<Value>().unwrap(), json);
    }
}
