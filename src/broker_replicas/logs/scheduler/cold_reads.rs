//! Limits each connection that reads from the disk, while that takes a busy core from producers.

use base::Duration;
use io_api::ColdReads;

/// A reader may be this many times as fast as the appends, so that it catches up.
const CATCH_UP_FACTOR: u64 = 2;
/// A turn that is later than this has delayed producers.
const TURN_DELAY_MAX: Duration = Duration::from_millis(3);
/// The rate of cold reads returns to where it caused a delay after about 35 samples.
const DECREASE: f64 = 0.6;
const INCREASE: f64 = 1.015;

/// Returns the limit in bytes per second, which is at least `floor`.
///
/// Cold reads are harmless until the core misses its turns, so only that starts a limit.
pub(super) fn next_limit(
    write_rate: u64,
    limit: Option<u64>,
    (reads, elapsed): (ColdReads, Duration),
    floor: u64,
) -> Option<u64> {
    let next = if reads.turn_delay > TURN_DELAY_MAX {
        let reached = reads.bytes as f64 / elapsed.as_secs_f64();
        reached.min(limit.unwrap_or(u64::MAX) as f64) * DECREASE
    } else {
        limit? as f64 * INCREASE
    };
    Some((next.ceil() as u64).max(floor).max(write_rate * CATCH_UP_FACTOR))
}
