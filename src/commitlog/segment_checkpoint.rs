//! Segment checkpoints: recovery points inside a segment, with the state that a scan up to there
//! would rebuild (decision 0089).
//!
//! A checkpoint is true for as long as its file exists. Whatever changes the bytes or index entries
//! before it removes the file first. Kafka and earlier releases do so because of its name.

mod format;
mod writer;

pub use format::{BadCheckpoint, CheckpointName, SegmentCheckpoint};
pub(crate) use writer::{CheckpointWriter, Draft, StoredEntries};
