//! The tagged field of DescribeLogDirs in which a broker lists its clients.
#![deny(clippy::indexing_slicing)]

use base::Duration;
use base::wire::{Reader, UnknownTags, Writer};
use protocol::extensions::CLIENTS_TAG;

use crate::counts::{ByCode, Counts};
use crate::windows::Window;

/// The array elements and the rows that a reader accepts in one page.
const ELEMENTS_MAX: usize = 1 << 16;
const ROWS_MAX: usize = 1 << 10;

/// A request for one page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The time to cover.
    pub window: Window,
    /// Zero, or [`Page::next`].
    pub cursor: u32,
}

/// A part of a broker's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The time that the counts cover.
    pub span: Duration,
    /// The cursor of the next page, or zero after the last.
    pub next: u32,
    /// Rows with the same names add up.
    pub rows: Vec<Row>,
}

/// One client, or the sum of several that the table had no room for. A sum lacks the pattern, or
/// all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// As in `User:alice`.
    pub principal: Option<String>,
    /// The client id with `*` in place of each number.
    pub pattern: Option<String>,
    /// The IP address.
    pub host: Option<String>,
    /// The client id of one of its busiest connections.
    pub example_id: Option<String>,
    /// Whether it has had any other id.
    pub has_several_ids: bool,
    /// The latest names and versions of its software.
    pub software: Vec<String>,
    /// Its activity.
    pub counts: Counts,
}

impl PageRequest {
    /// The tagged fields of the request.
    pub fn tags(self) -> UnknownTags {
        let mut writer = Writer::default();
        writer.unsigned_varint(self.window as u32);
        writer.unsigned_varint(self.cursor);
        field(writer)
    }

    /// None if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let mut reader = Reader::new(tags.get(CLIENTS_TAG)?.clone());
        let window = Window::NAMED.get(reader.unsigned_varint().ok()? as usize)?.1;
        Some(Self { window, cursor: reader.unsigned_varint().ok()? })
    }
}

impl Page {
    /// The tagged fields of the response.
    pub fn tags(&self) -> UnknownTags {
        let mut writer = Writer::default();
        write_count(&mut writer, self.span.as_millis() as u64);
        writer.unsigned_varint(self.next);
        writer.array(self.rows.len(), true, "rows");
        self.rows.iter().for_each(|row| row.write(&mut writer));
        field(writer)
    }

    /// None if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let reader = &mut Reader::new(tags.get(CLIENTS_TAG)?.clone());
        reader.limit_elements(ELEMENTS_MAX);
        let span = Duration::from_millis(read_count(reader)?);
        let next = reader.unsigned_varint().ok()?;
        let rows = reader.array(true, "rows").ok().filter(|it| *it <= ROWS_MAX)?;
        Some(Self {
            span,
            next,
            rows: (0..rows).map(|_| Row::read(reader)).collect::<Option<_>>()?,
        })
    }
}

impl Row {
    fn write(&self, writer: &mut Writer) {
        for name in [&self.principal, &self.pattern, &self.host, &self.example_id] {
            match name {
                Some(name) => writer.string(name, true, "name"),
                None => writer.null_string(true),
            }
        }
        writer.bool(self.has_several_ids);
        writer.array(self.software.len(), true, "software");
        self.software.iter().for_each(|it| writer.string(it, true, "software"));
        writer.array(self.counts.totals.len(), true, "totals");
        self.counts.totals.iter().for_each(|it| write_count(writer, *it));
        write_codes(writer, &self.counts.apis);
        write_codes(writer, &self.counts.errors);
    }

    fn read(reader: &mut Reader) -> Option<Self> {
        let mut row = Self::default();
        for name in [&mut row.principal, &mut row.pattern, &mut row.host, &mut row.example_id] {
            *name = reader.nullable_string(true, "name").ok()?.map(|it| it.to_string());
        }
        row.has_several_ids = reader.bool().ok()?;
        for _ in 0..reader.array(true, "software").ok()? {
            row.software.push(reader.string(true, "software").ok()?.to_string());
        }
        for index in 0..reader.array(true, "totals").ok()? {
            let count = read_count(reader)?;
            if let Some(total) = row.counts.totals.get_mut(index) {
                *total = count;
            }
        }
        (row.counts.apis, row.counts.errors) = (read_codes(reader)?, read_codes(reader)?);
        Some(row)
    }
}

fn field(writer: Writer) -> UnknownTags {
    UnknownTags(vec![(CLIENTS_TAG, writer.into_bytes().expect("the strings and arrays are short"))])
}

fn write_count(writer: &mut Writer, count: u64) {
    writer.i64(i64::try_from(count).unwrap_or(i64::MAX));
}

fn read_count(reader: &mut Reader) -> Option<u64> {
    u64::try_from(reader.i64().ok()?).ok()
}

fn write_codes<const N: usize>(writer: &mut Writer, codes: &ByCode<N>) {
    writer.array(codes.iter().count(), true, "codes");
    for (code, count) in codes.iter() {
        writer.i16(code);
        write_count(writer, count);
    }
}

fn read_codes<const N: usize>(reader: &mut Reader) -> Option<ByCode<N>> {
    let mut codes = ByCode::default();
    for _ in 0..reader.array(true, "codes").ok()? {
        codes.add(reader.i16().ok()?, read_count(reader)?);
    }
    Some(codes)
}
