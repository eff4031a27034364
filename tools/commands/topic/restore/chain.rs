//! Chooses the segments of one history of a partition.
//!
//! A bucket also holds repeated copies, segments that overlap because replicas roll at different
//! offsets, and records that an unclean election has discarded.

use std::cmp::Reverse;
use std::ops::Range;

use base::{CompactSort, LeaderEpoch, Offset};
use io_api::{RemoteSegment, SegmentDescription};

/// A segment with a manifest, or the start of one.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) segment: RemoteSegment,
    pub(super) description: SegmentDescription,
    pub(super) size: u64,
    pub(super) chunk_size: u32,
    pub(super) has_aborts: bool,
}

/// Segments without a gap, whose first and last offsets both ascend.
#[derive(Debug)]
pub(super) struct Chain<'a> {
    /// Each with the offset after its last record in the history.
    pub(super) links: Vec<(&'a Piece, Offset)>,
    /// The first record that was not deleted.
    pub(super) start: Offset,
    /// The missing offsets that separate the chain from earlier segments.
    pub(super) gap: Option<Range<Offset>>,
}

impl Piece {
    /// The offset after the last.
    pub(super) fn end(&self) -> Offset {
        self.description.end_offset.plus(1)
    }

    /// Whether all its records belong to this history, or precede its log start offset.
    pub(super) fn is_explained_by(&self, history: &[(LeaderEpoch, Offset)], end: Offset) -> bool {
        self.end_in(history, end) == Some(self.end())
            || history.first().is_some_and(|(_, start)| self.end() <= *start)
    }

    /// Two logs with the same epoch at an offset are equal up to there (KIP-101).
    fn end_in(&self, history: &[(LeaderEpoch, Offset)], history_end: Offset) -> Option<Offset> {
        let shared = self.epochs().filter_map(|(epoch, own)| {
            let index = history.binary_search_by_key(&epoch, |it| it.0).ok()?;
            let end = own.end.min(history.get(index + 1).map_or(history_end, |next| next.1));
            (end > own.start.max(history[index].1)).then_some(end)
        });
        shared.max()
    }

    /// The epochs that have records in it.
    fn epochs(&self) -> impl Iterator<Item = (LeaderEpoch, Range<Offset>)> {
        let (epochs, base) = (&self.description.leader_epochs, self.segment.start_offset);
        let ends = epochs.iter().skip(1).map(|next| next.1.min(self.end())).chain([self.end()]);
        let ranges = epochs.iter().zip(ends).map(move |(it, end)| (it.0, it.1.max(base)..end));
        ranges.filter(|(_, offsets)| !offsets.is_empty())
    }
}

/// The segment with the last record of the latest epoch.
pub(super) fn head<'a>(pieces: &[&'a Piece]) -> Option<&'a Piece> {
    pieces.iter().copied().max_by_key(|it| {
        (it.epochs().last().map(|(epoch, _)| epoch), it.end(), it.description.event_timestamp_ms)
    })
}

/// The shortest chain that ends with `head`. `history` is the head's epoch checkpoint, which begins
/// at the log start offset. None if that contradicts the head.
pub(super) fn choose<'a>(
    pieces: &'a [Piece],
    head: &'a Piece,
    history: &[(LeaderEpoch, Offset)],
) -> Option<Chain<'a>> {
    head.end_in(history, head.end()).filter(|end| *end == head.end())?;
    let valid = pieces.iter().filter_map(|it| Some((it, it.end_in(history, head.end())?)));
    let mut valid = Vec::from_iter(valid.filter(|(_, end)| *end <= head.end()));
    valid.compact_sort_by_key(|(_, end)| *end);
    let (mut links, mut start) = (Vec::new(), head.end());
    loop {
        let reaching = valid.drain(valid.partition_point(|(_, end)| *end < start)..);
        // Of repeated copies, the earlier ones were given up and may be partly deleted.
        let best = reaching.min_by_key(|(it, end)| {
            (it.segment.start_offset, *end < it.end(), Reverse(it.description.event_timestamp_ms))
        });
        let Some(link) = best.filter(|(it, _)| it.segment.start_offset < start) else { break };
        start = link.0.segment.start_offset;
        links.push(link);
    }
    links.reverse();
    let gap = valid.last().map(|(_, end)| *end..start);
    Some(Chain { links, start: start.max(history.first()?.1), gap })
}
