//! Standard output, and the notes, progress and questions on standard error.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use client::Result;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;

use crate::error::fatal;
use crate::escape::printable;

const ERASE_LINE: &str = "\r\x1b[K";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Fits a standard terminal, because a wrapped line cannot be erased.
const PROGRESS_CHARACTERS_MAX: usize = 79;

/// Writes to standard output. Returns false if the reader has closed the pipe.
pub(crate) fn print(mut bytes: &[u8]) -> Result<bool> {
    let stdout = io::stdout();
    while !bytes.is_empty() {
        match rustix::io::write(&stdout, bytes) {
            Ok(count) => bytes = &bytes[count..],
            Err(Errno::AGAIN | Errno::INTR) => {
                _ = poll(&mut [PollFd::new(&stdout, PollFlags::OUT)], None)
            }
            Err(Errno::PIPE) => return Ok(false),
            Err(error) => return Err(fatal(format!("cannot write to standard output: {error}"))),
        }
    }
    Ok(true)
}

/// Detects a closed pipe without writing to it.
pub(crate) fn is_output_closed() -> bool {
    poll(&mut [PollFd::new(&io::stdout(), PollFlags::empty())], Some(&Timespec::default())) == Ok(1)
}

/// Whether standard output cannot mix with a progress line, as that of a pipeline can.
pub(crate) fn is_output_a_file() -> bool {
    fstat(io::stdout()).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::RegularFile)
}

/// Writes one line to standard error, in place of any progress line.
pub(crate) fn note(text: &str) {
    let erase = if io::stderr().is_terminal() { ERASE_LINE } else { "" };
    let _ = writeln!(io::stderr(), "{erase}{}", printable(text.as_bytes()));
}

/// Whether a user can see and answer a question.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Shows `details`, which must be printable, and asks a question whose default is no.
pub(crate) fn confirm(details: &str, question: &str) -> bool {
    let _ = write!(io::stderr(), "{details}\n{} [y/N] ", printable(question.as_bytes()));
    let mut reply = String::new();
    io::stdin().read_line(&mut reply).is_ok()
        && matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// A status line that appears on a terminal once work takes long, and disappears with it.
pub(crate) struct Progress {
    /// `None` if disabled.
    next_update: Option<Instant>,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn new(is_enabled: bool) -> Self {
        let is_enabled = is_enabled && io::stderr().is_terminal();
        Self {
            next_update: is_enabled.then(|| Instant::now() + PROGRESS_INTERVAL),
            is_shown: false,
        }
    }

    pub(crate) fn update(&mut self, status: std::fmt::Arguments<'_>) {
        if self.next_update.is_some_and(|due| Instant::now() >= due) {
            let status = status.to_string();
            let status = printable(status.as_bytes());
            let _ = write!(io::stderr(), "{ERASE_LINE}{status:.PROGRESS_CHARACTERS_MAX$}");
            self.next_update = Some(Instant::now() + PROGRESS_INTERVAL);
            self.is_shown = true;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
    }
}
