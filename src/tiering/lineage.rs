//! A replica's leader epochs, which decide what remote segments belong to its log.

use base::{LeaderEpoch, Offset};

use crate::segment::Segment;

/// The leader epoch history of a log, over both tiers.
#[derive(Clone, Copy, Debug)]
pub struct Lineage<'a> {
    epochs: &'a [(LeaderEpoch, Offset)],
    log_end: Offset,
}

impl<'a> Lineage<'a> {
    /// `epochs` has each epoch with its first offset, ascending.
    pub fn new(epochs: &'a [(LeaderEpoch, Offset)], log_end: Offset) -> Self {
        Self { epochs, log_end }
    }

    /// The last offset up to which `segment` has this log's records, if it has any.
    ///
    /// Two logs that have the same epoch at an offset are equal up to that offset.
    pub fn shared_end(&self, segment: &Segment) -> Option<Offset> {
        let mut end = segment.end_offset.plus(1);
        for (epoch, start) in segment.epochs().rev() {
            if let Some((own_start, own_end)) = self.range_of(epoch)
                && start.max(own_start) < end.min(own_end)
            {
                return Some(end.min(own_end).plus(-1));
            }
            end = start;
        }
        None
    }

    /// Whether all records of `segment` belong to this log.
    pub fn contains(&self, segment: &Segment) -> bool {
        self.shared_end(segment) == Some(segment.end_offset)
    }

    /// The first offset of this log, from `from` on, to which `segment` gives another epoch.
    pub(crate) fn first_difference(&self, segment: &Segment, from: Offset) -> Option<Offset> {
        let offsets = from.max(segment.start_offset)..self.log_end.min(segment.end_offset.plus(1));
        let reached = |offset| self.epochs.partition_point(|it| it.1 <= offset);
        let own = self.epochs[reached(offsets.start)..].iter().take_while(|it| it.1 < offsets.end);
        let starts = segment.epochs().chain(own.copied()).map(|it| it.1.max(offsets.start));
        let differs = |offset: &Offset| {
            let own = self.epochs[..reached(*offset)].last().map(|it| it.0);
            segment.epoch_at(*offset).is_some_and(|epoch| Some(epoch) != own)
        };
        starts.filter(|it| offsets.contains(it)).filter(differs).min()
    }

    /// The oldest epoch and its first offset.
    pub(crate) fn first(&self) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.first().copied()
    }

    fn range_of(&self, epoch: LeaderEpoch) -> Option<(Offset, Offset)> {
        let index = self.epochs.binary_search_by_key(&epoch, |entry| entry.0).ok()?;
        let end = self.epochs.get(index + 1).map_or(self.log_end, |next| next.1);
        Some((self.epochs[index].1, end))
    }
}
