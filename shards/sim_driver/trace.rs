//! The event trace: a hash that detects nondeterminism, and text for debugging.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};

use base::Instant;
use smart_default::SmartDefault;

/// Limits the text of one event, because a message can carry whole record batches.
const TEXT_BYTES_MAX: usize = 400;

/// How many lines of text are kept at most.
pub const TRACE_LINES_MAX: usize = 100_000;

/// A running hash of all events, and optionally the text of the latest ones.
///
/// The hash covers the time and payload of every event. It covers the text only if lines are kept,
/// because formatting costs more than running the machines.
#[derive(Debug)]
pub struct Trace {
    hash: Hash,
    text: Text,
    lines: VecDeque<String>,
    lines_max: usize,
    count: u64,
}

impl Trace {
    /// Keeps the last `lines_max` lines. Sweeps keep none, and rerun a failing seed with lines.
    pub(crate) fn new(lines_max: usize) -> Self {
        let lines_max = lines_max.min(TRACE_LINES_MAX);
        Self {
            hash: Hash::default(),
            text: Text::default(),
            lines: VecDeque::new(),
            lines_max,
            count: 0,
        }
    }

    pub(crate) fn note(&mut self, at: Instant, description: fmt::Arguments<'_>, payload: &[u8]) {
        self.count += 1;
        self.hash.word(at.as_nanos());
        self.hash.bytes(payload);
        if self.lines_max == 0 {
            return;
        }
        let mut text = std::mem::take(&mut self.text);
        text.bytes.clear();
        // `Text` fails at its limit, which skips formatting the remainder.
        let is_complete = text.write_fmt(description).is_ok();
        self.hash.bytes(text.bytes.as_slice());
        self.keep_line(at, &text, is_complete, payload);
        self.text = text;
    }

    fn keep_line(&mut self, at: Instant, text: &Text, is_complete: bool, payload: &[u8]) {
        if self.lines.len() == self.lines_max {
            self.lines.pop_front();
        }
        let nanos = at.as_nanos();
        let (ms, rest) = (nanos / 1_000_000, nanos % 1_000_000);
        let bytes = if payload.is_empty() { String::new() } else { describe(payload) };
        let more = if is_complete { "" } else { " …" };
        let text = String::from_utf8_lossy(&text.bytes);
        self.lines.push_back(format!("{ms:>6}.{rest:06} {text}{more}{bytes}"));
    }

    /// The hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash.state
    }

    /// The number of events so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The last lines, the oldest first.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }
}

fn describe(payload: &[u8]) -> String {
    let mut hash = Hash::default();
    hash.bytes(payload);
    format!(" [{} bytes, {:08x}]", payload.len(), hash.state >> 32)
}

/// A hash that is the same on every machine and with every version of the compiler.
#[derive(Debug, SmartDefault)]
struct Hash {
    #[default(0x9e37_79b9_7f4a_7c15)]
    state: u64,
}

impl Hash {
    fn word(&mut self, word: u64) {
        let mixed = (self.state ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
        self.state = mixed ^ (mixed >> 29);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        self.word(rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        self.word(bytes.len() as u64);
    }
}

/// A buffer that truncates at [`TEXT_BYTES_MAX`].
#[derive(Debug, Default)]
struct Text {
    bytes: Vec<u8>,
}

impl fmt::Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fits = text.len().min(TEXT_BYTES_MAX - self.bytes.len());
        self.bytes.extend_from_slice(&text.as_bytes()[..fits]);
        if fits < text.len() { Err(fmt::Error) } else { Ok(()) }
    }
}
