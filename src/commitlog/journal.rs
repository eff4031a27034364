//! The journal, which makes small appends to many logs durable with one sync (decision 0076).
//!
//! An entry states that a segment has certain bytes at a certain position. It names the segment by
//! the random id of a *marker*, an empty file beside it. The written bytes of a segment never
//! change while it has a marker, so entries can be replayed in any order and any number of times.
//!
//! A log syncs the segment and removes the marker before it seals or truncates the segment. Kafka
//! and earlier releases remove the marker when they open the log. That invalidates every entry.

mod format;
mod link;
mod replay;
mod targets;
mod writer;

pub use format::{JournalEntry, MarkerId, is_journal_name, journal_entries, parse_marker_name};
pub(crate) use link::{JournalLink, LinkProgress};
pub(crate) use replay::replay_journals;
pub use writer::{Journal, JournalBlock, JournalStep};
