//! The high watermark decreases only through a power loss of an unsynced log, and the log start
//! offset only through a restart.

use crate::history::PartitionHistory;
use crate::ids::{Incarnation, PowerCycle, ProcessEpoch};
use crate::violation::{Violation, ensure};

/// A partition's known offsets when a request was sent: lower bounds for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    cycle: PowerCycle,
    process_epoch: ProcessEpoch,
    incarnation: Incarnation,
    start: i64,
    end: i64,
}

impl Floor {
    pub(crate) fn of(partition: &PartitionHistory) -> Self {
        Self {
            cycle: partition.cycle,
            process_epoch: partition.process_epoch,
            incarnation: partition.incarnation,
            start: partition.start,
            end: partition.high_watermark,
        }
    }

    /// Whether the topic may have been deleted since, so that a response may describe its
    /// successor.
    pub(crate) fn may_be_recreated(self, partition: &PartitionHistory) -> bool {
        self.incarnation != partition.incarnation || partition.is_deleting
    }

    /// The lowest valid high watermark, unless a power loss may have lowered it.
    pub(crate) fn end(self, partition: &PartitionHistory) -> Option<i64> {
        self.applies(partition).then_some(self.end)
    }

    /// Checks and records a response's log start offset. Returns whether it has advanced.
    pub(crate) fn check_start(
        self,
        partition: &mut PartitionHistory,
        start: i64,
    ) -> Result<bool, Violation> {
        let start_max = partition.start_max;
        ensure(start <= start_max || partition.may_have_lost_prefix(), || {
            format!("the log begins at {start}, and nothing was deleted from {start_max} on")
        })?;
        if self.process_epoch != partition.process_epoch {
            return Ok(false);
        }
        ensure(start >= self.start, || {
            format!("the log start offset fell from {} to {start}", self.start)
        })?;
        let moved = start > partition.start;
        partition.start = partition.start.max(start);
        Ok(moved)
    }

    /// Checks and records a response's high watermark.
    pub(crate) fn check(self, partition: &mut PartitionHistory, end: i64) -> Result<(), Violation> {
        let applies = self.applies(partition);
        ensure(!applies || end >= self.end, || {
            format!("the high watermark fell from {} to {end}", self.end)
        })?;
        if applies {
            partition.high_watermark = partition.high_watermark.max(end);
        }
        Ok(())
    }

    /// Checks that OFFSET_OUT_OF_RANGE is a valid response for `offset`.
    pub(crate) fn check_out_of_range(
        self,
        partition: &PartitionHistory,
        offset: i64,
    ) -> Result<(), Violation> {
        // A deletion or a power loss may have removed the start of the log.
        let is_gone = offset < partition.start_max || partition.may_have_lost_prefix();
        ensure(is_gone || !self.applies(partition) || offset > self.end, || {
            format!("offset {offset} is out of range, but the high watermark was {}", self.end)
        })
    }

    /// A new batch must not be below the known high watermark.
    pub(crate) fn check_new(
        self,
        partition: &PartitionHistory,
        base_offset: i64,
    ) -> Result<(), Violation> {
        ensure(!self.applies(partition) || base_offset >= self.end, || {
            format!("a new batch is at {base_offset}, but the high watermark was {}", self.end)
        })
    }

    fn applies(self, partition: &PartitionHistory) -> bool {
        partition.is_synced || self.cycle == partition.cycle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_start_offset_is_bounded_and_monotonic_until_a_restart() {
        let mut log = PartitionHistory { start_max: 5, ..PartitionHistory::default() };
        let floor = Floor::of(&log);
        floor.check_start(&mut log, 6).expect_err("beyond the requested deletion");
        assert_eq!(floor.check_start(&mut log, 5), Ok(true));
        floor.check_out_of_range(&log, 4).expect("it was deleted");
        assert_eq!(floor.check_start(&mut log, 4), Ok(false), "the request is older");
        let floor = Floor::of(&log);
        floor.check_start(&mut log, 4).expect_err("went back");
        (log.process_epoch, log.start) = (1, 0);
        floor.check_start(&mut log, 4).expect("the response is from an earlier process");
        assert_eq!(log.start, 0);
    }

    #[test]
    fn only_a_power_loss_of_an_unsynced_log_lowers_the_high_watermark() {
        let mut unsynced = PartitionHistory { high_watermark: 5, ..PartitionHistory::default() };
        let floor = Floor::of(&unsynced);
        floor.check(&mut unsynced, 4).expect_err("went back");
        floor.check_out_of_range(&unsynced, 5).expect_err("5 is the end");
        floor.check_out_of_range(&unsynced, 6).expect("6 is beyond the end");
        unsynced.cycle = 1;
        floor.check(&mut unsynced, 4).expect("the power was lost");
        let mut synced = PartitionHistory { is_synced: true, ..unsynced };
        floor.check(&mut synced, 4).expect_err("it was synced");
    }
}
