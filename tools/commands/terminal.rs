//! Standard output, and the notes, progress and questions on standard error.

use std::io::{self, IsTerminal, Write};

use client::Result;
use client::terminal::ERASE_LINE;
pub(crate) use client::terminal::Progress;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;

use crate::error::fatal;
use crate::escape::printable;

/// For a terminal that does not know its size.
const WIDTH_DEFAULT: usize = 120;

/// The columns of the terminal, if standard output is one.
pub(crate) fn width() -> Option<usize> {
    let columns = rustix::termios::tcgetwinsize(io::stdout()).ok()?.ws_col;
    Some(if columns == 0 { WIDTH_DEFAULT } else { columns.into() })
}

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
