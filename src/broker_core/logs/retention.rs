//! Periodic expiry of segments, preallocated space and producer state.
//! A scan covers a few logs per turn.

use base::Duration;

use super::log_set::LogSet;
use crate::context::Context;

const LOGS_PER_TURN: usize = 128;
/// How long a log keeps its preallocated space without a write, unless its directory is full.
const PREALLOCATION_IDLE_MAX: Duration = Duration::from_secs(10);

/// The positions of the running scans.
#[derive(Debug, Default)]
pub(super) struct Retention {
    segments: Option<usize>,
    producers: Option<usize>,
}

impl Retention {
    /// Starts a scan for expired segments, unless one is running.
    pub(super) fn expire_segments(&mut self) {
        self.segments.get_or_insert(0);
    }

    /// Starts a scan for expired producers, unless one is running.
    pub(super) fn expire_producers(&mut self) {
        self.producers.get_or_insert(0);
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.segments.is_some() || self.producers.is_some()
    }

    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        if let Some(from) = self.segments {
            self.segments = logs.scan(from, LOGS_PER_TURN, |logs, token| {
                let up_to = logs[token].high_watermark();
                let is_full = logs.space(logs[token].directory()).is_full();
                let idle_for = if is_full { Duration::ZERO } else { PREALLOCATION_IDLE_MAX };
                logs.run(cx, token, |log, now, effects, events| {
                    log.release_preallocated(now, idle_for, effects);
                    log.apply_retention(now, up_to, effects, events);
                });
                logs.schedule_flush(token);
            });
        }
        if let Some(from) = self.producers {
            self.producers =
                logs.scan(from, LOGS_PER_TURN, |logs, token| logs[token].expire_producers(cx.now));
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Offset;

    use super::*;
    use crate::logs::testing::{TestLogs, config};

    #[test]
    fn a_scan_is_spread_over_turns_and_reaches_every_log() {
        const LOGS: usize = 2 * LOGS_PER_TURN + 1;
        let (mut test, config) = (TestLogs::new(), config(&[("retention.bytes", "0")]));
        for index in 0..LOGS {
            let token = test.open(index as i32, config.clone());
            test.commit(token);
        }
        let mut retention = Retention::default();
        // The first scan rolls the active segment, the second deletes it.
        for scan in 1..=2 {
            retention.expire_segments();
            let mut turns = 0;
            while retention.is_scanning() {
                turns += 1;
                retention.expire_segments();
                retention.advance(&mut test.shard.cx(), test.manager.logs_mut());
                test.settle();
            }
            assert_eq!(turns, 3, "scan {scan}");
        }
        let starts = test.manager.logs().iter().map(|(_, log)| log.log_start_offset());
        assert_eq!(starts.collect::<Vec<_>>(), [Offset(1); LOGS]);
    }
}
