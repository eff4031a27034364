//! Compares the clocks of the processes that share a load, by way of the active controller's.

use std::thread;
use std::time::Duration;

use client::session::Route;
use client::{Session, requests};
use serde::{Deserialize, Serialize};

use crate::leaders::METADATA_TIMEOUT;

const SAMPLES: usize = 5;
/// A reported time that does not advance then gives contradictory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// The controller reports whole milliseconds.
const RESOLUTION_MS: f64 = 1.0;

/// Bounds on how far a clock is ahead of a controller's. Those of several processes are
/// intersected, so they cross if the clocks disagree.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockOffset {
    /// The node id.
    pub controller: i32,
    /// The lower bound.
    pub low_ms: f64,
    /// The upper bound.
    pub high_ms: f64,
}

impl ClockOffset {
    /// `own_ms` reads the clock. `None` if the cluster does not tell its time, which DescribeQuorum
    /// has as the time at which the leader last caught up.
    pub(crate) fn measure(session: &Session, own_ms: impl Fn() -> f64) -> Option<Self> {
        let mut session =
            session.fork_with_timeout(METADATA_TIMEOUT).with_retry_timeout(Duration::ZERO);
        let sample = |_| {
            thread::sleep(SAMPLE_INTERVAL);
            let before = own_ms();
            let response = session.query(Route::Any, &requests::describe_quorum(), &Ok).ok()?;
            let after = own_ms();
            let quorum = response.topics.first()?.partitions.first()?;
            let leader =
                quorum.current_voters.iter().find(|it| it.replica_id == quorum.leader_id)?;
            let time = Some(leader.last_caught_up_timestamp).filter(|it| *it > 0)? as f64;
            let (low_ms, high_ms) = (before - time - RESOLUTION_MS, after - time);
            Some(Self { controller: quorum.leader_id, low_ms, high_ms })
        };
        let mut samples: Vec<Self> = (0..SAMPLES).map(sample).collect::<Option<_>>()?;
        // A busy controller can report a time from before the request, which raises a lower bound.
        samples.sort_by(|a, b| a.low_ms.total_cmp(&b.low_ms));
        let median = samples[SAMPLES / 2];
        let high_ms = samples.iter().fold(median, Self::intersect).high_ms;
        (median.low_ms <= high_ms).then_some(Self { high_ms, ..median })
    }

    /// Ignores bounds that refer to another controller.
    pub(crate) fn intersect(mut self, other: &Self) -> Self {
        if self.controller == other.controller {
            self.low_ms = self.low_ms.max(other.low_ms);
            self.high_ms = self.high_ms.min(other.high_ms);
        }
        self
    }
}
