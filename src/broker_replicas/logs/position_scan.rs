//! Collects the positions for a periodic checkpoint over several turns.

use base::{Instant, Offset};
use io_api::{Tunable, Tuning};
use shard_messages::LogPosition;

use super::manager::LogManager;

/// The logs whose positions a shard collects in one turn, or the primary shard records.
pub const POSITIONS_PER_TURN: Tunable = Tunable::new("checkpointed positions", 1, 256);

/// A scan can miss a log that is added meanwhile. That log keeps its previous entry, so only the
/// first report of a shard must be collected at once.
#[derive(Debug, Default)]
pub struct PositionScan {
    has_reported: bool,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    /// [`shard_messages::CheckpointReport::settled`] as of the start.
    settled: Offset,
    next_slot: usize,
    positions: Vec<LogPosition>,
}

impl PositionScan {
    /// Starts a scan, unless one is running. Returns false if the shard must report at once.
    pub fn start(&mut self, settled: Offset) -> bool {
        if self.has_reported {
            self.running.get_or_insert(Running { settled, next_slot: 0, positions: Vec::new() });
        }
        self.has_reported
    }

    /// The positions of all logs at once. They replace those of a running scan.
    pub fn collect_all(&mut self, logs: &LogManager) -> Vec<LogPosition> {
        (self.has_reported, self.running) = (true, None);
        logs.positions()
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.is_running().then_some(Instant::ZERO)
    }

    /// Visits the next logs. After the last, it returns the offset of the start and all positions.
    pub fn advance(
        &mut self,
        logs: &LogManager,
        tuning: Tuning,
    ) -> Option<(Offset, Vec<LogPosition>)> {
        let finished = self.running.take_if(|scan| {
            let slots = scan.next_slot..scan.next_slot + POSITIONS_PER_TURN.count(tuning);
            scan.next_slot = slots.end;
            logs.add_positions(slots, &mut scan.positions);
            scan.next_slot >= logs.logs().slot_count()
        });
        finished.map(|scan| (scan.settled, scan.positions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config};

    #[test]
    fn a_scan_spans_turns_and_yields_to_a_complete_report() {
        let (mut test, mut scan) = (TestLogs::new(), PositionScan::default());
        let (count, config) = (POSITIONS_PER_TURN.default_count() + 1, config(&[]));
        (0..count).for_each(|index| _ = test.open(index as i32, config.clone()));
        let advance = |scan: &mut PositionScan| {
            scan.advance(&test.manager, Tuning::DEFAULT).map(|(at, all)| (at.0, all.len()))
        };
        assert!(!scan.start(Offset(0)));
        assert_eq!(scan.collect_all(&test.manager).len(), count);
        for (settled, result) in [(1, None), (2, Some((1, count))), (3, None)] {
            assert!(scan.start(Offset(settled)));
            assert_eq!(advance(&mut scan), result);
        }
        scan.collect_all(&test.manager);
        assert_eq!((scan.next_timer(), advance(&mut scan)), (None, None));
    }
}
