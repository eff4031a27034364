//! Splits standard input into lines, and sends the open batches when it pauses.

use std::fs::File;
use std::io::ErrorKind::{Interrupted, WouldBlock};
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use client::Result;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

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
    let stdin = io::stdin();
    let (mut buffer, mut filled, mut number) = (vec![0; READ_BYTES], 0, 0_u64);
    // The parser of JSON names a wrong encoding itself.
    let (mut pauses, mut may_warn) = (Duration::ZERO, !is_json);
    // The buffer of `Stdin` would hide input from `poll`.
    let unbuffered = File::from(stdin.as_fd().try_clone_to_owned().map_err(unreadable)?);
    let is_file = unbuffered.metadata().is_ok_and(|it| it.is_file());
    let mut mark = [0; 2];
    let is_utf16 =
        unbuffered.read_exact_at(&mut mark, 0).is_ok() && text_file::has_byte_order_mark(&mark);
    let mut input: Box<dyn Read> = match is_json || is_file {
        true => Box::new(text_file::decode_stream(unbuffered)),
        false => Box::new(unbuffered),
    };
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
        let count = match input.read(&mut buffer[filled..]) {
            Err(error) if matches!(error.kind(), Interrupted | WouldBlock) => continue,
            count => count.map_err(unreadable)?,
        };
        if count == 0 {
            check_last_line(&buffer[..filled], is_file && number == 0)?;
        }
        let now_ms = parse::now_ms();
        let mut append = |line: &[u8]| {
            number += 1;
            if may_warn && let Some(warning) = encoding_warning(line, number, is_utf16) {
                terminal::note(&warning);
                may_warn = false;
            }
            on_line(batcher, line, now_ms).map_err(|error| error.context(format!("line {number}")))
        };
        if count == 0 {
            return if filled == 0 { Ok(()) } else { append(&buffer[..filled]) };
        }
        let mut start = 0;
        for newline in memchr::memchr_iter(b'\n', &buffer[filled..filled + count]) {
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

/// Such a line may be text in another encoding, but also a binary record. `is_utf16` is set for a
/// file with that byte order mark.
fn encoding_warning(line: &[u8], number: u64, is_utf16: bool) -> Option<String> {
    let cause = if text_file::has_byte_order_mark(line) {
        "begins with a byte order mark, which is kept"
    } else if number == 1 && line.contains(&0) {
        "has NUL characters, as UTF-16 without a byte order mark does"
    } else if is_utf16 && memchr::memmem::find(line, "\u{fffd}".as_bytes()).is_some() {
        "has U+FFFD, which replaces invalid UTF-16; pass binary input through a pipe"
    } else {
        return None;
    };
    Some(format!("Warning: line {number} {cause}. Save text as UTF-8 without a mark."))
}

/// Takes what follows the last line feed. A text file with only carriage returns would become one
/// record, but these may also be a part of a binary record.
fn check_last_line(line: &[u8], is_whole_file: bool) -> Result<()> {
    if !line.trim_ascii_end().contains(&b'\r') {
        return Ok(());
    }
    if is_whole_file && line.iter().all(|it| !it.is_ascii_control() || b"\r\t".contains(it)) {
        return Err(fatal(
            "the file has carriage returns but no line feed; convert it with `tr '\\r' '\\n'`",
        ));
    }
    terminal::note("Warning: the last record has carriage returns, which were kept.");
    Ok(())
}

fn unreadable(error: impl std::fmt::Display) -> client::Error {
    fatal(format!("cannot read standard input: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_file_without_line_feeds_is_refused_for_its_carriage_returns() {
        for (line, is_whole_file, is_accepted) in [
            ("a\rb", true, false),
            ("{}\r{}\r", true, false),
            ("a\rb", false, true),
            ("a\r", true, true),
            ("\x08\r\x12a", true, true),
        ] {
            let result = check_last_line(line.as_bytes(), is_whole_file);
            assert_eq!(result.is_ok(), is_accepted, "{line:?}");
        }
    }
}
