//! A follower's truncation rules (`AbstractFetcherThread`, KIP-101, KIP-279, KIP-595).

use base::{LeaderEpoch, Offset};

/// A log's largest epoch at or below a requested one, and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// [`LeaderEpoch::NONE`] if the log has no such epoch.
    pub epoch: LeaderEpoch,
    /// The offset after the epoch's last record.
    pub end: Offset,
}

/// The offset to truncate to after a Fetch response with the diverging epoch `leader`. `local` is
/// the result of looking up that epoch in the follower's log.
///
/// The follower's high watermark is irrelevant: records above it may be committed, and after an
/// unclean election the leader may lack records below it. If the follower does not have the epoch,
/// older epochs may diverge too, which the next Fetch detects.
pub fn truncation_offset(leader: EpochEnd, local: EpochEnd, log_end: Offset) -> Offset {
    let end = match local.epoch {
        LeaderEpoch::NONE => leader.end,
        epoch if epoch == leader.epoch => local.end.min(leader.end),
        _ => local.end,
    };
    end.min(log_end)
}

/// A follower's reaction to `OFFSET_OUT_OF_RANGE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfRangeAction {
    /// The follower is ahead of the leader: truncate to this offset.
    Truncate(Offset),
    /// The follower is below the leader's log start offset: delete the log and start at this
    /// offset.
    ResetTo(Offset),
    /// The fetch offset is back in range.
    Continue,
}

/// Compares the follower's `log_end` with the leader's range (`fetchOffsetAndTruncate`).
pub fn out_of_range_action(start: Offset, end: Offset, log_end: Offset) -> OutOfRangeAction {
    if end < log_end {
        OutOfRangeAction::Truncate(end)
    } else if start > log_end {
        OutOfRangeAction::ResetTo(start)
    } else {
        OutOfRangeAction::Continue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_truncated_where_the_epochs_diverge() {
        // Diverging epoch, local epoch end, local log end offset, truncation offset.
        let table = [
            ((3, 70), (3, 90), 100, 70),
            ((3, 90), (3, 70), 100, 70),
            ((3, 70), (2, 50), 100, 50),
            ((3, 70), (-1, -1), 100, 70),
            ((3, 120), (-1, -1), 100, 100),
            ((3, 120), (3, 100), 100, 100),
        ];
        let end = |(epoch, end)| EpochEnd { epoch: LeaderEpoch(epoch), end: Offset(end) };
        for (leader, local, log_end, expected) in table {
            let found = truncation_offset(end(leader), end(local), Offset(log_end));
            assert_eq!(found, Offset(expected), "{leader:?} {local:?}");
        }
    }

    #[test]
    fn out_of_range_log_is_truncated_reset_or_kept() {
        let table = [
            ((0, 50), 60, OutOfRangeAction::Truncate(Offset(50))),
            ((70, 90), 60, OutOfRangeAction::ResetTo(Offset(70))),
            ((60, 60), 60, OutOfRangeAction::Continue),
            ((10, 90), 60, OutOfRangeAction::Continue),
        ];
        for ((start, end), log_end, expected) in table {
            let found = out_of_range_action(Offset(start), Offset(end), Offset(log_end));
            assert_eq!(found, expected, "{start} to {end}");
        }
    }
}
