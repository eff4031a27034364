//! The performance goals, and the rule that judges them (decision 0080).

use self::Bound::{AtLeast, AtMost};
use super::rows::Row;

/// The most important goal comes first.
pub(super) const GOALS: &[Goal] = &[
    // Everyday traffic on many partitions, shards and zones.
    goal("normal", AtMost(0.5)),
    goal("normal-p99", AtMost(0.2)),
    goal("zones-p99", AtMost(0.2)),
    goal("shards-wide", AtMost(3.0)),
    // Writes that reach the disks.
    goal("sustained-peak", AtLeast(3.0)),
    goal("sustained-latency", AtMost(0.1)),
    goal("wide-tail", AtMost(10.0)),
    goal("volume-steady", AtMost(0.1)),
    // Failures, and the work that follows them.
    goal("leader-killed", AtMost(0.1)),
    goal("election", AtMost(1_000.0)),
    goal("restart", AtMost(2_000.0)),
    goal("catch-up", AtMost(10.0)),
    goal("rebalance", AtMost(10.0)),
    goal("tiered-p99", AtMost(10.0)),
    goal("cold-replay", AtMost(2.0)),
    goal("handshakes", AtMost(10.0)),
    // The cost of the most frequent requests.
    goal("leader-instructions", AtMost(28_000.0)),
    goal("bare-bulk", AtMost(1.3)),
    goal("commits", AtLeast(5.0)),
    goal("txn-rf3-100", AtLeast(5.0)),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    /// The name of its row.
    pub(super) row: &'static str,
    pub(super) bound: Bound,
}

/// A limit on a row's ratio, or on its value if it has no baseline.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Met,
    Missed,
    Inconclusive,
}

impl Bound {
    /// Judges the lowest and the highest result of several passes.
    pub(super) fn judge(self, range: [f64; 2]) -> Verdict {
        let meets = |value: f64| match self {
            AtMost(limit) => value <= limit,
            AtLeast(limit) => value >= limit,
        };
        match range.map(meets) {
            [true, true] => Verdict::Met,
            [false, false] => Verdict::Missed,
            _ => Verdict::Inconclusive,
        }
    }
}

pub(super) fn has_goal(row: &Row) -> bool {
    GOALS.iter().any(|goal| goal.row == row.name)
}

const fn goal(row: &'static str, bound: Bound) -> Goal {
    Goal { row, bound }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_needs_the_whole_range_on_one_side_of_the_bound() {
        for (bound, range, expected) in [
            (AtMost(3.0), [1.0, 3.0], Verdict::Met),
            (AtMost(3.0), [1.0, 3.1], Verdict::Inconclusive),
            (AtMost(3.0), [3.0, 9.0], Verdict::Inconclusive),
            (AtMost(3.0), [3.1, 9.0], Verdict::Missed),
            (AtLeast(3.0), [3.0, 9.0], Verdict::Met),
            (AtLeast(3.0), [2.9, 9.0], Verdict::Inconclusive),
            (AtLeast(3.0), [1.0, 2.9], Verdict::Missed),
        ] {
            assert_eq!(bound.judge(range), expected, "{bound:?} {range:?}");
        }
    }
}
