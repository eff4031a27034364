//! Decides what the answers of the other replicas prove about a range of offsets.
//!
//! | First rule that applies | Verdict |
//! |---|---|
//! | A copy has no gap. | It is taken. |
//! | The ISR has a copy, and all its members have shown what they have. | The fullest is taken. |
//! | There is a copy, and all replicas have shown what they have. | The fullest is taken. |
//! | The log is compacted, and a copy has batches. | The fullest is taken. |
//! | Every replica lacks the first records. | They are given up. |
//! | Otherwise | The repair waits. |

use base::Offset;

/// What one replica has shown of the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It has a batch for every offset that it has returned.
    Contiguous,
    /// Its batches skip offsets. That is compaction, or a loss that it has not noticed.
    WithGaps,
    /// Its log covers the offsets below this one, and has no batch there.
    EmptyUntil(Offset),
    /// Its log does not cover the offsets below this one.
    AbsentUntil(Offset),
    /// Its first batch is corrupt or from another history.
    Unusable,
    /// It is down, or cannot answer yet.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    TakeFullest,
    /// Compaction has left no batch below this offset.
    EmptyUntil(Offset),
    /// No replica has the records below this offset.
    AbsentUntil(Offset),
    /// Every replica has answered, but what may exist is unusable.
    NoIntactCopy,
    /// A replica that has not answered may have the records.
    Undecided,
}

/// One other replica of the partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Witness {
    pub(super) is_in_sync: bool,
    pub(super) answer: Answer,
}

impl Verdict {
    /// Whether a replica's copy decides, so that no further one has to be asked.
    pub(super) fn is_copy(self) -> bool {
        matches!(self, Self::TakeFullest | Self::EmptyUntil(_))
    }
}

impl Answer {
    fn has_batches(self) -> bool {
        matches!(self, Self::Contiguous | Self::WithGaps)
    }

    fn is_copy(self) -> bool {
        self.has_batches() || matches!(self, Self::EmptyUntil(_))
    }

    fn hides_records(self) -> bool {
        matches!(self, Self::Unusable | Self::Unknown)
    }
}

/// `end` is the end of the range. Every offset in an answer lies above its start.
pub(super) fn decide(witnesses: &[Witness], end: Offset, is_compacted: bool) -> Verdict {
    let answers = || witnesses.iter().map(|it| it.answer);
    let in_sync = || witnesses.iter().filter(|it| it.is_in_sync).map(|it| it.answer);
    // An intact in-sync log is complete. Whatever else a stale replica has was superseded.
    let is_vouched_for = in_sync().any(Answer::is_copy) && !in_sync().any(Answer::hides_records);
    let is_settled = is_vouched_for || !answers().any(Answer::hides_records);
    let ends = answers().filter_map(|it| match it {
        Answer::EmptyUntil(offset) | Answer::AbsentUntil(offset) => Some(offset),
        _ => None,
    });
    let nothing_until = ends.fold(end, Offset::min);
    if answers().any(|it| it == Answer::Contiguous)
        || (answers().any(Answer::has_batches) && (is_settled || is_compacted))
    {
        Verdict::TakeFullest
    } else if is_settled && answers().any(Answer::is_copy) {
        Verdict::EmptyUntil(nothing_until)
    } else if is_settled {
        Verdict::AbsentUntil(nothing_until)
    } else if answers().any(|it| it == Answer::Unknown) {
        Verdict::Undecided
    } else {
        Verdict::NoIntactCopy
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Contiguous, Unknown, Unusable, WithGaps};
    use super::Verdict::{NoIntactCopy, TakeFullest, Undecided};
    use super::*;

    #[test]
    fn records_are_skipped_only_if_no_replica_that_counts_can_have_them() {
        let (empty, absent) = (Answer::EmptyUntil(Offset(9)), Answer::AbsentUntil(Offset(5)));
        let empty_until = |offset| Verdict::EmptyUntil(Offset(offset));
        // The in-sync replicas, the others, and the verdicts without and with compaction.
        let table: [(&[Answer], &[Answer], [Verdict; 2]); 13] = [
            (&[Unknown], &[Contiguous], [TakeFullest; 2]),
            (&[WithGaps], &[Unknown], [TakeFullest; 2]),
            (&[WithGaps, Unknown], &[], [Undecided, TakeFullest]),
            (&[], &[WithGaps, absent], [TakeFullest; 2]),
            (&[empty], &[Unknown], [empty_until(9); 2]),
            (&[empty, absent], &[], [empty_until(5); 2]),
            (&[empty, Unknown], &[], [Undecided; 2]),
            (&[empty, Unusable], &[], [NoIntactCopy; 2]),
            (&[], &[empty, Unknown], [Undecided; 2]),
            (&[absent], &[Unknown], [Undecided; 2]),
            (&[absent], &[Unusable], [NoIntactCopy; 2]),
            (&[absent], &[absent], [Verdict::AbsentUntil(Offset(5)); 2]),
            (&[], &[], [Verdict::AbsentUntil(Offset(9)); 2]),
        ];
        for (in_sync, others, expected) in table {
            let answers = in_sync.iter().map(|it| (true, it));
            let answers = answers.chain(others.iter().map(|it| (false, it)));
            let witnesses =
                Vec::from_iter(answers.map(|(is_in_sync, &answer)| Witness { is_in_sync, answer }));
            let verdicts = [false, true].map(|compact| decide(&witnesses, Offset(9), compact));
            assert_eq!(verdicts, expected, "{in_sync:?} and {others:?}");
        }
    }
}
