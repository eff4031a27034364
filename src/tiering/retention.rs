//! What a replica concludes from its remote segments: how far its log is copied, where the log
//! starts, and which objects are no longer needed.
//!
//! Retention only raises the log start. Objects are deleted once the whole ISR has adopted it, so a
//! leader that was deposed without knowing cannot delete what its successor serves.
//!
//! A segment that the index lacks may still exist, if the metadata topic has lost records. The log
//! start passes such a *gap* only as far as segments are known to be deleted or due for deletion.

use std::ops::Range;

use base::{Offset, Uuid};
use telemetry::RemoteSizes;

use crate::host::Replica;
use crate::index::SegmentIndex;
use crate::segment::{Segment, SegmentState};

/// The end of the copies that cover the local log from its start without a gap.
pub(crate) fn highest_remote_offset(
    index: &SegmentIndex,
    replica: &Replica<'_>,
    ignored: &[Uuid],
) -> Option<Offset> {
    let end = ends(index, replica, replica.local_start, ignored).last()?.plus(-1);
    index.find(replica.lineage, end).map(|_| end)
}

/// The end of the copies that lie wholly below the log start, or that were deleted there.
pub(crate) fn last_expired_offset(index: &SegmentIndex, log_start: Offset) -> Option<Offset> {
    let below = index.segments().take_while(|it| it.start_offset < log_start);
    let ends = below.filter(|it| it.is_finished()).map(|it| it.end_offset);
    let deleted = index.deleted_end().min(log_start).plus(-1);
    ends.filter(|end| *end < log_start).chain([deleted]).max().filter(|end| end.0 >= 0)
}

/// The log start that the retention limits ask for. `local_bytes` is the size of the segments above
/// `highest`.
pub(crate) fn log_start(
    index: &SegmentIndex,
    replica: &Replica<'_>,
    (highest, local_bytes): (Option<Offset>, u64),
    now_ms: i64,
) -> Offset {
    // An earlier leader may have deleted segments, or a crash may have lowered the log start.
    let first = index.segments().find(|it| it.is_finished() && it.end_offset >= replica.log_start);
    let first = first.map_or(replica.local_start, |it| it.start_offset.min(replica.local_start));
    let mut start = replica.log_start.max(first.min(index.deleted_end()));

    let copied_end = highest.map_or(replica.local_start, |highest| highest.plus(1));
    let copied = || extents(index, replica).take_while(|it| it.segment.start_offset < copied_end);
    let size = || copied().map(|it| it.bytes).sum::<u64>() + local_bytes;
    let mut excess = replica.policy.retention_bytes.map_or(0, |max| size().saturating_sub(max));
    for Extent { segment, end, bytes } in copied() {
        let Segment { max_timestamp_ms, started_ms, .. } = *segment;
        // Timestamps say nothing about a gap, but its records preceded this copy.
        let newest_ms = match max_timestamp_ms < 0 || segment.start_offset > start {
            true => max_timestamp_ms.max(started_ms),
            false => max_timestamp_ms,
        };
        if !replica.policy.is_expired(newest_ms, now_ms) && bytes.max(1) > excess {
            break;
        }
        excess = excess.saturating_sub(bytes);
        start = start.max(end);
    }
    start
}

/// The offsets that are in the log, but neither on the disk nor in a finished segment.
pub(crate) fn gaps<'a>(
    index: &'a SegmentIndex,
    replica: &'a Replica<'_>,
) -> impl Iterator<Item = Range<Offset>> {
    let (mut next, local_start) = (replica.log_start, replica.local_start);
    let remote = extents(index, replica).map(|it| (it.segment.start_offset, it.end));
    let gaps = remote
        .chain([(local_start, local_start)])
        .map(move |(start, end)| std::mem::replace(&mut next, end)..start.min(local_start));
    gaps.filter(|gap| !gap.is_empty())
}

/// The start of the gap that ends at the local log start, if there is one.
pub(crate) fn uncopied_from(index: &SegmentIndex, replica: &Replica<'_>) -> Option<Offset> {
    let last = replica.local_start.plus(-1);
    if last < replica.log_start.max(index.deleted_end())
        || index.find(replica.lineage, last).is_some()
    {
        return None;
    }
    let gap = gaps(index, replica).find(|gap| gap.contains(&last))?;
    Some(gap.start.max(index.deleted_end()))
}

/// The segments that a leader may delete, oldest first. A copy that began before `abandoned_ms` is
/// no longer expected to finish.
pub(crate) fn deletable<'a>(
    index: &'a SegmentIndex,
    replica: &Replica<'_>,
    (abandoned_ms, now_ms): (i64, i64),
) -> impl Iterator<Item = &'a Segment> {
    let is_start_replicated = replica.replicated_log_start >= replica.log_start;
    // The epochs before the first have no offset from the log start on, if the lineage is right.
    let is_trusted = replica.is_first_epoch_certain && gaps(index, replica).next().is_none();
    let first = replica.lineage.first().filter(|it| it.1 <= replica.log_start);
    let first = first.filter(|_| is_start_replicated && is_trusted);
    index.segments().filter(move |it| match it.state {
        SegmentState::DeleteStarted => true,
        _ if Some(it.last_epoch()) > replica.leader_epoch => false,
        _ if it.end_offset < replica.replicated_log_start => true,
        // The log lacks these records. That is no reason to delete what may be their only copy.
        _ if first.is_some_and(|(epoch, _)| it.last_epoch() < epoch) => {
            let newest_ms =
                if it.max_timestamp_ms < 0 { it.started_ms } else { it.max_timestamp_ms };
            replica.policy.is_expired(newest_ms, now_ms)
        }
        // It could still finish and be relied on, so its records must be in other segments too.
        SegmentState::CopyStarted if it.started_ms < abandoned_ms => {
            let from = it.start_offset.max(replica.replicated_log_start);
            let is_replaced = |end: Offset| end > it.end_offset;
            replica.lineage.contains(it) && ends(index, replica, from, &[]).any(is_replaced)
        }
        _ => false,
    })
}

/// The sizes of the remote log and of what awaits deletion.
pub(crate) fn sizes<'a>(
    segments: impl Iterator<Item = &'a Segment>,
    replica: &Replica<'_>,
) -> RemoteSizes {
    let mut sizes = RemoteSizes::default();
    for segment in segments {
        if segment.state == SegmentState::DeleteStarted || segment.end_offset < replica.log_start {
            sizes.delete_lag_bytes += u64::from(segment.size_bytes);
            sizes.delete_lag_segments += 1;
        } else if segment.is_finished() && replica.lineage.shared_end(segment).is_some() {
            sizes.remote_bytes += u64::from(segment.size_bytes);
            sizes.remote_segments += 1;
        }
    }
    sizes
}

/// Returns `from` and the exclusive ends of consecutive finished segments.
///
/// A segment whose end an unclean election has truncated only links its neighbours. This broker
/// copies its records again, because a follower cannot restart at its end, but Kafka does not.
fn ends(
    index: &SegmentIndex,
    replica: &Replica<'_>,
    from: Offset,
    ignored: &[Uuid],
) -> impl Iterator<Item = Offset> {
    let steps = std::iter::successors(Some((true, from)), move |&(_, offset)| {
        let step = |it: &Segment| {
            let last = replica.lineage.shared_end(it).filter(|last| *last >= offset)?;
            Some((last == it.end_offset, last.plus(1)))
        };
        index.covering(offset).filter(|it| !ignored.contains(&it.id)).filter_map(step).max()
    });
    steps.filter_map(|(is_whole, end)| is_whole.then_some(end))
}

/// The offsets and bytes that a segment adds to the log.
struct Extent<'a> {
    segment: &'a Segment,
    /// The offset after its last record in this log.
    end: Offset,
    /// Its size, less an estimate of the overlap, which would make retention delete too much.
    bytes: u64,
}

fn extents<'a>(index: &'a SegmentIndex, replica: &Replica<'_>) -> impl Iterator<Item = Extent<'a>> {
    let mut next = Offset(0);
    index.segments().filter(|it| it.is_finished()).filter_map(move |segment| {
        let end = replica.lineage.shared_end(segment)?.plus(1);
        let start = next.max(segment.start_offset);
        if end <= start.max(replica.log_start) {
            return None;
        }
        next = end;
        let offsets = segment.end_offset.0 - segment.start_offset.0 + 1;
        let bytes = f64::from(segment.size_bytes) * ((end.0 - start.0) as f64 / offsets as f64);
        Some(Extent { segment, end, bytes: bytes as u64 })
    })
}
