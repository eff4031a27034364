//! The limits on background work while a node is busy, in bytes per second.

use base::Duration;
use io_api::ColdReads;

/// Each kind of work may be this many times as fast as the appends, so that it catches up.
const CATCH_UP_FACTOR: u64 = 2;
/// Deleted files are freed within this many seconds of the last deletion.
const REMOVAL_SECONDS: u64 = 30;
/// Reading and sending a segment of 1 GiB takes about a minute at this rate.
const UPLOAD_RATE_MIN: u64 = 32 << 20;
/// An older segment belongs to a backlog, which is copied at full speed.
const UPLOAD_AGE_MAX: Duration = Duration::from_secs(60);
/// A turn that is later than this has delayed producers.
const TURN_DELAY_MAX: Duration = Duration::from_millis(3);
/// The rate of cold reads returns to where it caused a delay after about 35 samples.
const DECREASE: f64 = 0.6;
const INCREASE: f64 = 1.015;

pub(super) fn removals(write_rate: u64, backlog_bytes: u64) -> u64 {
    backlog_bytes.div_ceil(REMOVAL_SECONDS).max(write_rate * CATCH_UP_FACTOR)
}

pub(super) fn uploads(write_rate: u64, oldest: Option<Duration>) -> Option<u64> {
    (oldest <= Some(UPLOAD_AGE_MAX)).then_some(UPLOAD_RATE_MIN + write_rate * CATCH_UP_FACTOR)
}

/// Cold reads are harmless until the core misses its turns, so only that starts a limit.
pub(super) fn cold_reads(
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
