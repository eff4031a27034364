//! The start offset of each leader epoch of a log (`LeaderEpochFileCache`, KIP-101, KIP-279).

use std::ops::Range;

use base::{LeaderEpoch, Offset};
use bytes::Bytes;

use crate::checkpoint_format;

/// The offsets of consecutive batches with the same epoch. Legacy batches have none.
pub(crate) type Runs = Vec<(LeaderEpoch, Range<Offset>)>;

/// Sorted by both epoch and offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    entries: Vec<(LeaderEpoch, Offset)>,
}

impl Epochs {
    /// Loads the entries of a checkpoint, and drops those that later ones contradict.
    pub(crate) fn from_entries(entries: Vec<(LeaderEpoch, Offset)>) -> Self {
        let mut epochs = Self::default();
        for (epoch, start) in entries {
            epochs.assign(epoch, start);
        }
        epochs
    }

    /// The content of `leader-epoch-checkpoint`.
    pub(crate) fn format(&self) -> Bytes {
        checkpoint_format::format_epochs(self.entries()).into_bytes().into_boxed_slice().into()
    }

    pub(crate) fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    pub(crate) fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// The first offset whose epoch is known.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.entries.first().map(|(_, start)| *start)
    }

    /// The epochs that start below `end`.
    pub(crate) fn below(&self, end: Offset) -> Self {
        Self { entries: self.entries.iter().copied().filter(|(_, start)| *start < end).collect() }
    }

    /// Starts `epoch` at `start`, and drops conflicting entries. Returns whether anything changed.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if let Some(&(latest, latest_start)) = self.entries.last()
            && latest == epoch
            && start >= latest_start
        {
            return false;
        }
        while self.entries.pop_if(|(other, at)| *other >= epoch || *at >= start).is_some() {}
        self.entries.push((epoch, start));
        true
    }

    /// Drops the latest epoch if it starts at a batch of an older one. A leader that appended
    /// nothing can later copy such a batch without truncating. Returns whether anything changed.
    #[inline]
    pub(crate) fn drop_unused(&mut self, epoch: LeaderEpoch, base_offset: Offset) -> bool {
        let is_unused = |&mut (latest, start): &mut (LeaderEpoch, Offset)| {
            latest > epoch && start == base_offset && epoch != LeaderEpoch::NONE
        };
        self.entries.pop_if(is_unused).is_some()
    }

    /// Adds the epoch of a batch that [`Self::truncate_from_start`] has dropped. The epochs can be
    /// written before the log start offset is, so a crash can bring such batches back.
    /// Without their epochs a follower could not detect that they diverge from the leader's.
    /// Returns whether anything changed.
    pub(crate) fn restore(&mut self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if epoch <= self.epoch_at(offset).unwrap_or(LeaderEpoch::NONE) {
            return false;
        }
        let index = self.entries.partition_point(|(_, start)| *start <= offset);
        match self.entries.get_mut(index) {
            Some((next, start)) if *next == epoch => *start = offset,
            Some((next, _)) if *next > epoch => self.entries.insert(index, (epoch, offset)),
            _ => return false,
        }
        debug_assert!(self.is_sorted(), "a restored epoch lies between its neighbours");
        true
    }

    /// A copy in which `offsets` have the epochs of their batches. `None` if those contradict each
    /// other or the epochs around them; no checksum covers the epoch of a batch.
    pub(crate) fn repaired(&self, offsets: Range<Offset>, runs: &Runs) -> Option<Self> {
        let Range { start, end } = offsets;
        let runs = || runs.iter().filter(|it| it.1.end > start);
        let is_known = |(epoch, run): &(LeaderEpoch, Range<Offset>)| {
            [run.start.max(start), run.end.plus(-1)].map(|it| self.epoch_at(it))
                == [Some(*epoch); 2]
        };
        if start >= end || (self.epoch_at(start).is_some() && runs().all(is_known)) {
            return Some(self.clone());
        } else if self.latest().is_some_and(|latest| runs().any(|it| it.0 > latest)) {
            return None;
        }
        let mut repaired = self.below(start);
        // Offsets before the first epoch get one that is the same on every replica.
        let leading = repaired.entries.is_empty().then_some((LeaderEpoch(0), start));
        let inside = runs().map(|(epoch, run)| (*epoch, run.start.max(start)));
        let last = runs().next_back().map(|it| it.0);
        let next = self.epoch_at(end).filter(|it| Some(*it) > last).map(|epoch| (epoch, end));
        let later = self.entries.iter().copied().filter(|(_, at)| *at >= end);
        for (epoch, at) in leading.into_iter().chain(inside).chain(next).chain(later) {
            if Some(epoch) < repaired.latest() {
                return None;
            }
            repaired.assign(epoch, at);
        }
        Some(repaired)
    }

    /// Drops the epochs that start at or after `end`. Returns whether anything changed.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|(_, start)| *start < end);
        self.entries.len() != before
    }

    /// Drops the epochs that end before `start`, and moves the start of the next one to it. Returns
    /// whether anything changed.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) -> bool {
        let covered = self.entries.iter().take_while(|(_, at)| *at <= start).count();
        if covered == 0 || (covered == 1 && self.entries[0].1 == start) {
            return false;
        }
        self.entries.drain(..covered - 1);
        self.entries[0].1 = start;
        debug_assert!(self.is_sorted(), "the first epoch starts no later than the second");
        true
    }

    /// The epoch of the record at `offset`, if known.
    pub(crate) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let reached = self.entries.partition_point(|(_, start)| *start <= offset);
        Some(self.entries.get(reached.checked_sub(1)?)?.0)
    }

    /// The largest known epoch up to `epoch` and its end offset; the latest one ends at `log_end`
    /// (`endOffsetFor`).
    #[inline]
    pub(crate) fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if epoch == LeaderEpoch::NONE {
            return None;
        }
        if self.latest() == Some(epoch) {
            return Some((epoch, log_end));
        }
        let above = self.entries.partition_point(|(other, _)| *other <= epoch);
        let (_, end) = self.entries.get(above)?;
        // An epoch before the first known one ends where that starts: its records are deleted.
        let floor = above.checked_sub(1).map_or(epoch, |index| self.entries[index].0);
        Some((floor, *end))
    }

    fn is_sorted(&self) -> bool {
        self.entries.is_sorted_by(|earlier, later| earlier.0 < later.0 && earlier.1 <= later.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Entries = &'static [(i32, i64)];

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let entries = entries.iter().map(|(epoch, at)| (LeaderEpoch(*epoch), Offset(*at)));
        Epochs::from_entries(entries.collect())
    }

    #[test]
    fn batches_before_the_first_entry_get_their_epochs_back() {
        let mut known = epochs(&[(4, 68), (6, 70)]);
        let batches = [(-1, 0), (1, 10), (1, 20), (3, 30), (4, 65), (4, 68), (6, 70)];
        let changed = batches.map(|(epoch, at)| known.restore(LeaderEpoch(epoch), Offset(at)));
        assert_eq!(changed, [false, true, false, true, true, false, false]);
        assert_eq!(known, epochs(&[(1, 10), (3, 30), (4, 65), (6, 70)]));
    }

    #[test]
    fn offsets_from_10_to_19_get_the_epochs_of_their_batches() {
        // The epochs, each run's epoch and first offset, and the result.
        let table: &[(Entries, Entries, Option<Entries>)] = &[
            (&[(1, 0), (2, 12)], &[(1, 10), (2, 15)], Some(&[(1, 0), (2, 15)])),
            (&[(1, 0), (3, 15)], &[(1, 10), (2, 15)], Some(&[(1, 0), (2, 15), (3, 20)])),
            (&[(1, 0), (3, 25)], &[(2, 10)], Some(&[(1, 0), (2, 10), (3, 25)])),
            (&[(2, 25)], &[(1, 5), (2, 15)], Some(&[(1, 10), (2, 15)])),
            (&[(2, 15)], &[(2, 15)], Some(&[(0, 10), (2, 15)])),
            (&[], &[], Some(&[(0, 10)])),
            (&[(1, 0), (2, 12)], &[], Some(&[(1, 0), (2, 12)])),
            (&[(1, 0), (3, 25)], &[(2, 10), (1, 15)], None),
            (&[(2, 0)], &[(1, 10)], None),
            (&[(1, 0)], &[(1, 10), (9, 15)], None),
            (&[(1, 0), (2, 20), (4, 25)], &[(3, 10)], None),
        ];
        for (before, starts, expected) in table {
            let ends = starts.iter().skip(1).map(|it| it.1).chain([20]);
            let runs = starts.iter().zip(ends);
            let runs = runs.map(|(it, end)| (LeaderEpoch(it.0), Offset(it.1)..Offset(end)));
            let repaired = epochs(before).repaired(Offset(10)..Offset(20), &runs.collect());
            assert_eq!(repaired, expected.map(epochs), "{before:?} {starts:?}");
        }
    }

    #[test]
    fn a_new_epoch_drops_conflicting_entries() {
        let table: &[(Entries, (i32, i64), Entries)] = &[
            (&[], (0, 0), &[(0, 0)]),
            (&[(0, 0)], (0, 5), &[(0, 0)]),
            (&[(1, 5)], (1, 3), &[(1, 3)]),
            (&[(0, 0), (1, 5)], (2, 5), &[(0, 0), (2, 5)]),
            (&[(0, 0), (1, 5), (2, 9)], (3, 4), &[(0, 0), (3, 4)]),
            (&[(0, 0), (2, 9)], (1, 12), &[(0, 0), (1, 12)]),
        ];
        for (before, (epoch, start), after) in table {
            let mut all = epochs(before);
            let changed = all.assign(LeaderEpoch(*epoch), Offset(*start));
            assert_eq!(all, epochs(after), "{before:?}");
            assert_eq!(changed, before != after);
        }
    }

    #[test]
    fn truncation_at_both_ends() {
        let mut all = epochs(&[(0, 0), (1, 5), (3, 9)]);
        assert!(!all.truncate_from_end(Offset(10)));
        assert!(all.truncate_from_end(Offset(9)));
        assert_eq!(all, epochs(&[(0, 0), (1, 5)]));
        assert!(!all.truncate_from_start(Offset(0)));
        assert!(all.truncate_from_start(Offset(4)));
        assert_eq!(all, epochs(&[(0, 4), (1, 5)]));
        assert!(all.truncate_from_start(Offset(7)));
        assert_eq!(all, epochs(&[(1, 7)]));
    }

    #[test]
    fn end_offsets_as_kafka_answers() {
        let all = epochs(&[(2, 10), (4, 20), (7, 30)]);
        let table = [
            (-1, None),
            (0, Some((0, 10))),
            (2, Some((2, 20))),
            (3, Some((2, 20))),
            (4, Some((4, 30))),
            (6, Some((4, 30))),
            (7, Some((7, 42))),
            (8, None),
        ];
        for (epoch, expected) in table {
            let expected = expected.map(|(epoch, end)| (LeaderEpoch(epoch), Offset(end)));
            let found = all.end_offset_for(LeaderEpoch(epoch), Offset(42));
            assert_eq!(found, expected, "epoch {epoch}");
        }
        assert_eq!(all.epoch_at(Offset(9)), None);
        assert_eq!(all.epoch_at(Offset(25)), Some(LeaderEpoch(4)));
    }
}
