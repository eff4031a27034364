//! Splits standard input into lines, and sends the open batches when it pauses.

use std::io::{self, BufRead, Read};
use std::time::{Duration, Instant};

use client::Result;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use text_file::UTF8_MARK;

use super::batcher::Batcher;
use crate::error::fatal;
use crate::{parse, terminal};

const READ_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: usize = 64 << 20;
/// A pause in the input of this length sends the open batches.
const LINGER: Timespec = Timespec { tv_sec: 0, tv_nsec: 5_000_000 };
/// So do shorter pauses of this total length, which bounds the delay of a trickling input.
const PAUSES_MAX: Duration = Duration::from_millis(100);

/// Takes a line and the current time.
type OnLine<'a> = &'a mut dyn FnMut(&mut Batcher, &[u8], i64) -> Result<()>;

/// A file or JSON may start with a byte order mark. Other input from a pipe is not decoded.
pub(super) fn read_lines(is_json: bool, batcher: &mut Batcher, on_line: OnLine<'_>) -> Result<()> {
    let (stdin, mut line_end) = (io::stdin(), b'\n');
    let (mut buffer, mut filled, mut number) = (vec![0; READ_BYTES], 0, 0_u64);
    let mut pauses = Duration::ZERO;
    let is_file =
        fstat(&stdin).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::RegularFile);
    let mut may_have_mark = is_json || is_file;
    loop {
        let mut readable = [PollFd::new(&stdin, PollFlags::IN)];
        let started = Instant::now();
        let is_idle = poll(&mut readable, Some(&LINGER)) == Ok(0);
        pauses += started.elapsed();
        if is_idle || pauses > PAUSES_MAX {
            batcher.flush();
            // The parent process may have made the descriptor non-blocking.
            let _ = poll(&mut readable, None);
            pauses = Duration::ZERO;
        }
        let count = rustix::io::retry_on_intr(|| rustix::io::read(&stdin, &mut buffer[filled..]))
            .map_err(unreadable)?;
        let now_ms = parse::now_ms();
        let mut append = |line: &[u8]| {
            number += 1;
            on_line(batcher, line, now_ms).map_err(|error| error.context(format!("line {number}")))
        };
        if count == 0 {
            if !is_json && has_only_carriage_returns(&buffer[..filled]) {
                terminal::note("Warning: the last record has carriage returns, which were kept.");
            }
            return if filled == 0 { Ok(()) } else { append(&buffer[..filled]) };
        }
        let first = if std::mem::take(&mut may_have_mark) { &buffer[..count] } else { &[] };
        if text_file::has_utf16_mark(first) {
            let mut text =
                text_file::decode_stream(first.chain(stdin.lock())).map_err(unreadable)?;
            let line_end = line_end_of(text.fill_buf().map_err(unreadable)?, is_json, &|| false);
            return text.split(line_end).try_for_each(|line| append(&line.map_err(unreadable)?));
        }
        if is_file && !first.is_empty() {
            line_end = line_end_of(first, is_json, &|| has_line_feed(&stdin));
        }
        let mut start = if first.starts_with(UTF8_MARK) { UTF8_MARK.len() } else { 0 };
        for newline in memchr::memchr_iter(line_end, &buffer[filled..filled + count]) {
            append(&buffer[start..filled + newline])?;
            start = filled + newline + 1;
        }
        buffer.copy_within(start..filled + count, 0);
        filled = filled + count - start;
        if filled >= LINE_BYTES_MAX {
            return Err(fatal(format!("line {} exceeds {LINE_BYTES_MAX} bytes", number + 1)));
        } else if filled == buffer.len() {
            buffer.resize(filled * 2, 0);
        }
    }
}

/// The byte that ends the lines of a file with this beginning. A carriage return does only in text
/// without any line feed, because it may also be a part of a binary record or of a JSON document.
fn line_end_of(start: &[u8], is_json: bool, has_line_feed: &dyn Fn() -> bool) -> u8 {
    let is_text = || start.iter().all(|it| !it.is_ascii_control() || b"\r\t".contains(it));
    let ends_objects = || !is_json || memchr::memmem::find(start, b"}\r{").is_some();
    if !has_only_carriage_returns(start) || !is_text() || !ends_objects() || has_line_feed() {
        return b'\n';
    }
    terminal::note("Note: the file has no line feed, so each carriage return ends a record.");
    b'\r'
}

/// Searches a file without moving its position. One that cannot be read may have a line feed.
fn has_line_feed(file: &io::Stdin) -> bool {
    let (mut buffer, mut position) = (vec![0; READ_BYTES], 0);
    loop {
        match rustix::io::pread(file, &mut buffer[..], position) {
            Ok(0) => return false,
            Ok(count) if !buffer[..count].contains(&b'\n') => position += count as u64,
            _ => return true,
        }
    }
}

/// A final one does not count, because a line feed may follow it.
fn has_only_carriage_returns(text: &[u8]) -> bool {
    !text.contains(&b'\n') && text.split_last().is_some_and(|(_, rest)| rest.contains(&b'\r'))
}

fn unreadable(error: impl std::fmt::Display) -> client::Error {
    fatal(format!("cannot read standard input: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carriage_returns_end_lines_only_in_text_without_line_feeds() {
        for (start, is_json, has_line_feed, expected) in [
            ("a\rb", false, false, b'\r'),
            ("a\rb", false, true, b'\n'),
            ("a\r", false, false, b'\n'),
            ("\x08\r\x12a", false, false, b'\n'),
            ("{}\r{}", true, false, b'\r'),
            ("{\r}", true, false, b'\n'),
        ] {
            let found = line_end_of(start.as_bytes(), is_json, &|| has_line_feed);
            assert_eq!(found, expected, "{start:?}");
        }
    }
}
