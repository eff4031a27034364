//! The limits on background work while a node is busy, in bytes per second.

use base::Duration;
use io_api::ColdReads;

/// Each kind of work may be this many times as fast as the appends, so that it catches up.
const CATCH_UP_FACTOR: u64 = 2;
/// A turn that is later than this has delayed producers.
const TURN_DELAY_MAX: Duration = Duration::from_millis(3);
/// The rate of cold reads returns to where it caused a delay after about 35 samples.
const DECREASE: f64 = 0.6;
const INCREASE: f64 = 1.015;
/// A slow disk leaves its readers this fraction of `corelane.cold.read.min.rate`. The whole
/// default would be half of a small cloud volume.
const DISK_FLOOR_DIVISOR: u64 = 10;

/// What the readers of a directory get together, however slow its disk is. It outruns producers.
pub(super) fn disk_read_floor(write_rate: u64, floor: u64) -> u64 {
    (floor / DISK_FLOOR_DIVISOR).max(write_rate + write_rate / 4)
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
