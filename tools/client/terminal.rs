//! The progress line on a terminal, and the escaping that keeps other text from controlling it.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::{Duration, Instant};

/// Removes a progress line.
pub const ERASE_LINE: &str = "\r\x1b[K";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Fits a standard terminal, because a wrapped line cannot be erased.
const PROGRESS_CHARACTERS_MAX: usize = 79;

/// A status line that appears on a terminal once work takes long, and disappears with it.
#[derive(Debug)]
pub struct Progress {
    /// `None` if disabled.
    next_update: Option<Instant>,
    is_shown: bool,
}

impl Progress {
    /// Shows nothing unless it is enabled and standard error is a terminal.
    pub fn new(is_enabled: bool) -> Self {
        let is_enabled = is_enabled && io::stderr().is_terminal();
        Self {
            next_update: is_enabled.then(|| Instant::now() + PROGRESS_INTERVAL),
            is_shown: false,
        }
    }

    /// Replaces the line, at most twice a second.
    pub fn update(&mut self, status: std::fmt::Arguments<'_>) {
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

/// Escapes control characters, bidirectional overrides and invalid UTF-8.
pub fn printable(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(is_unsafe)
    {
        return Cow::Borrowed(text);
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match is_unsafe(character) {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    Cow::Owned(text)
}

/// Whether a character can control a terminal or reorder its text.
pub fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_and_invalid_bytes_are_escaped() {
        assert_eq!(printable("größe 日本".as_bytes()), "größe 日本");
        assert_eq!(printable(b"\x1b[2J\r\n\xff"), r"\u{1b}[2J\r\n\xff");
        assert_eq!(printable("\u{9b}\u{202e}".as_bytes()), r"\u{9b}\u{202e}");
    }
}
