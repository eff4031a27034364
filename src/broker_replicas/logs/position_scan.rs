//! Collects the positions for a checkpoint over several turns.

use base::{Instant, Offset, Token};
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
    running: Option<Scan>,
}

/// The positions that a scan has collected.
#[derive(Debug)]
pub struct Scan {
    /// [`shard_messages::CheckpointReport::settled`] as of the start.
    pub settled: Offset,
    /// Who waits for the checkpoint, or [`Token::NONE`].
    pub waiter: Token,
    pub positions: Vec<LogPosition>,
    next_slot: usize,
}

impl Scan {
    fn new(settled: Offset, waiter: Token) -> Self {
        Self { settled, waiter, positions: Vec::new(), next_slot: 0 }
    }
}

impl PositionScan {
    /// Starts a scan. Without a `waiter`, a running one serves instead. Returns false if the shard
    /// must report at once.
    pub fn start(&mut self, settled: Offset, waiter: Token) -> bool {
        if self.has_reported && (waiter != Token::NONE || self.running.is_none()) {
            self.running = Some(Scan::new(settled, waiter));
        }
        self.has_reported
    }

    /// The positions of all logs at once. A running scan has older ones, so it ends. If it has a
    /// waiter, it starts again.
    pub fn collect_all(&mut self, logs: &LogManager) -> Vec<LogPosition> {
        let awaited = self.running.take().filter(|scan| scan.waiter != Token::NONE);
        self.running = awaited.map(|scan| Scan::new(scan.settled, scan.waiter));
        self.has_reported = true;
        logs.positions()
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.is_running().then_some(Instant::ZERO)
    }

    /// Visits the next logs. After the last, it returns the scan.
    pub fn advance(&mut self, logs: &LogManager, tuning: Tuning) -> Option<Scan> {
        self.running.take_if(|scan| {
            let slots = scan.next_slot..scan.next_slot + POSITIONS_PER_TURN.count(tuning);
            scan.next_slot = slots.end;
            logs.add_positions(slots, &mut scan.positions);
            scan.next_slot >= logs.logs().slot_count()
        })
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
            scan.advance(&test.manager, Tuning::DEFAULT)
                .map(|it| (it.settled.0, it.positions.len()))
        };
        assert!(!scan.start(Offset(0), Token::NONE));
        assert_eq!(scan.collect_all(&test.manager).len(), count);
        for (settled, result) in [(1, None), (2, Some((1, count))), (3, None)] {
            assert!(scan.start(Offset(settled), Token::NONE));
            assert_eq!(advance(&mut scan), result);
        }
        scan.collect_all(&test.manager);
        assert_eq!((scan.next_timer(), advance(&mut scan)), (None, None));

        let waiter = shard_messages::ReplyReceiver::DeletionCheckpoint.id(0);
        assert!(scan.start(Offset(4), Token::NONE) && scan.start(Offset(5), waiter));
        assert_eq!(advance(&mut scan), None);
        scan.collect_all(&test.manager);
        assert_eq!([advance(&mut scan), advance(&mut scan)], [None, Some((5, count))]);
    }
}
