//! Decides from the files of a log which of its bytes a replay may write.
//!
//! | A segment with a marker | Why | Replayed |
//! |---|---|---|
//! | has a producer snapshot or a checkpoint beyond it | Both follow its seal. | nothing |
//! | has a checkpoint within its length | The segment was synced first. | the bytes after it |
//! | has neither | It is active, or its seal has not finished. | everything |
//!
//! Only names count. A checkpoint's file is created after that sync and durably removed before a
//! truncation, so its name is true even if its content is torn or recovery cannot use it.

use base::{Offset, SortedMap};
use io_api::DirectoryEntry;

use super::format::{MarkerId, parse_marker_name};
use crate::names;
use crate::segment_checkpoint::CheckpointName;

/// A segment that has a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MarkedSegment {
    pub(super) marker: MarkerId,
    pub(super) base: Offset,
    pub(super) durable: Durable,
}

/// What a segment holds without the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durable {
    /// The bytes below this position.
    Below(u32),
    /// Its marker comes from an earlier copy of the log, and it may have been compacted since.
    Sealed,
}

/// The marked segments among the `entries` of a log's directory.
pub(super) fn marked_segments(entries: &[DirectoryEntry]) -> Vec<MarkedSegment> {
    let (mut lengths, mut checkpoints) = (SortedMap::new(), Vec::new());
    let mut newest_snapshot = None;
    for entry in entries {
        checkpoints.extend(CheckpointName::parse(&entry.name));
        match names::parse_segment_file(&entry.name) {
            Some((base, names::LOG)) => _ = lengths.insert(base, entry.length),
            Some((end, names::SNAPSHOT)) => newest_snapshot = newest_snapshot.max(Some(end)),
            _ => {}
        }
    }
    let durable = |base: Offset| {
        let next = lengths.keys().copied().find(|it| *it > base);
        let is_sealed = next.is_some_and(|next| {
            newest_snapshot >= Some(next) || checkpoints.iter().any(|it| it.offset > next)
        });
        if is_sealed {
            return Durable::Sealed;
        }
        // A shorter segment was restored or edited, and is not the one that was synced.
        let length = lengths.get(&base).copied().unwrap_or(0);
        let own = checkpoints.iter().filter(|it| it.offset > base).map(|it| it.position);
        let newest = own.max().filter(|position| u64::from(*position) <= length);
        Durable::Below(newest.unwrap_or(0))
    };
    let markers = entries.iter().filter_map(|entry| parse_marker_name(&entry.name));
    markers.map(|(base, marker)| MarkedSegment { marker, base, durable: durable(base) }).collect()
}

#[cfg(test)]
mod tests {
    use super::Durable::{Below, Sealed};
    use super::*;

    #[test]
    fn only_a_seal_or_a_checkpoint_of_the_segment_limits_its_replay() {
        // The files beside the marker of segment 10. Each has 500 bytes.
        for (files, expected) in [
            ("10.log", Below(0)),
            ("10.log 12.checkpoint-200.deleted 15.checkpoint-500.deleted", Below(500)),
            ("10.log 12.checkpoint-200.deleted 15.checkpoint-501.deleted", Below(0)),
            ("12.checkpoint-200.deleted", Below(0)),
            ("0.log 10.checkpoint-300.deleted 10.snapshot 10.log", Below(0)),
            // An earlier clean shutdown has left a snapshot within the segment.
            ("10.log 15.snapshot", Below(0)),
            ("10.log 15.snapshot 20.log 20.snapshot.tmp", Below(0)),
            ("10.log 20.checkpoint-400.deleted 20.log 30.log", Below(400)),
            ("10.log 20.log 20.snapshot", Sealed),
            ("10.log 20.log 30.log 30.snapshot", Sealed),
            ("10.log 20.log 21.checkpoint-100.deleted", Sealed),
            ("20.log 20.snapshot", Sealed),
        ] {
            let entries = files.split(' ').chain(["10.journaled-7.deleted"]).map(|file| {
                let (offset, extension) = file.split_once('.').expect("it has an extension");
                let name = format!("{offset:0>20}.{extension}");
                DirectoryEntry { name, is_directory: false, length: 500, modified_ms: 0 }
            });
            let segment =
                MarkedSegment { marker: MarkerId(7), base: Offset(10), durable: expected };
            assert_eq!(marked_segments(&Vec::from_iter(entries)), [segment], "{files}");
        }
    }
}
