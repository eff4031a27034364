//! Error messages that name a remote segment, and the read of an index that uses them.

use std::fmt::Display;

use bytes::Bytes;
use client::{Error, Result};
use io_api::{RemoteError, RemoteErrorKind, RemoteIndex, RemoteSegment};
use remote_store::Store;

use crate::error::fatal;

pub(super) fn read_index(
    store: &Store,
    segment: &RemoteSegment,
    index: RemoteIndex,
) -> Result<Bytes> {
    store.read_index(segment, index).map_err(|error| unreadable(segment, &error))
}

pub(super) fn unreadable(segment: &RemoteSegment, error: &RemoteError) -> Error {
    match error.kind {
        RemoteErrorKind::NotFound | RemoteErrorKind::Corrupt => damaged(segment, error),
        _ => fatal(format!("cannot read {}: {error}", label(segment))),
    }
}

pub(super) fn damaged(segment: &RemoteSegment, cause: impl Display) -> Error {
    let (label, id) = (label(segment), segment.id);
    fatal(format!("{label} is damaged: {cause}; --exclude-segment {id} leaves it out"))
}

pub(super) fn label(segment: &RemoteSegment) -> String {
    let RemoteSegment { topic, partition, start_offset, .. } = segment;
    format!("the segment of {topic}-{partition} at offset {start_offset}")
}
