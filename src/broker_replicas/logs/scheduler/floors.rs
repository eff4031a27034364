//! The rate that each class of background work gets however slow its disk is (decision 0113).

use base::{Duration, millis};
use config::BrokerConfig;
use io_api::{OPERATION_BYTES_MIN, WorkClass};

use crate::shared_state::repair_rate;

/// A slow disk leaves a class this fraction of the rate that its setting names. The whole default
/// would be half of a small cloud volume.
const SETTING_DIVISOR: u64 = 10;
/// Nothing waits for the scrub or for the checks after a crash, but an overload must not stop them.
const CHECK_RATE_MIN: u64 = 1 << 20;
/// Uploads outrun the producers by this much, so that a backlog shrinks.
const UPLOAD_MARGIN: u64 = 4 << 20;
/// Deleted files are freed within this many seconds of the last deletion.
const REMOVAL_SECONDS: u64 = 30;
/// A saturated disk gives removals and checkpoints this many times as long.
const SATURATED_SLOWDOWN: u64 = 4;
/// A checkpoint takes about eight operations of the disk.
pub(crate) const CHECKPOINT_BYTES: usize = 8 * OPERATION_BYTES_MIN;
/// Checkpoints then take one operation for each MiB that is written.
const WRITTEN_BYTES_PER_CHECKPOINT: u64 = 8 << 20;
/// The checkpoints of a directory per interval, however little it writes.
const CHECKPOINTS_MIN: u64 = 20;

/// What the floors of one log directory depend on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// The bytes per second that all shards append.
    pub(super) write_rate: u64,
    /// That rate without the copies for replicas outside the ISR, which no reader has to outrun.
    pub(super) live_rate: u64,
    /// The most bytes that have awaited removal since there were none.
    pub(super) removal_backlog: u64,
    pub(super) is_busy: bool,
    pub(super) is_saturated: bool,
    pub(super) has_space: bool,
}

/// The floor in bytes per second, or `None` if the class runs without a limit.
pub(super) fn floor(class: WorkClass, it: Conditions, config: &BrokerConfig) -> Option<u64> {
    let part_of = |setting: i64| setting.unsigned_abs().div_ceil(SETTING_DIVISOR);
    let cold_rate = part_of(config.simple.corelane_cold_read_min_rate);
    let slowdown = if it.is_saturated { SATURATED_SLOWDOWN } else { 1 };
    Some(match class {
        // The checkpoints of an interval are spread evenly over it, on an idle disk too.
        WorkClass::Checkpoints => {
            let bytes = checkpoints_per_interval(it.write_rate, config) * CHECKPOINT_BYTES as u64;
            let time = checkpoint_interval(config).as_secs_f64() * slowdown as f64;
            (bytes as f64 / time).ceil() as u64
        }
        // There are no producers to protect.
        _ if !it.is_busy => return None,
        // These free space. A tiered segment can be deleted only after its upload.
        WorkClass::Compaction | WorkClass::Uploads | WorkClass::Removals if !it.has_space => {
            return None;
        }
        // A consumer that lags outruns the producers.
        WorkClass::Readahead => cold_rate.max(it.live_rate + it.live_rate / 4),
        // A compaction reads each new byte twice, and may write it again. It has no setting for a
        // minimum rate, so it uses that of cold reads.
        WorkClass::Compaction => cold_rate.max(3 * it.write_rate),
        WorkClass::Repairs => part_of(repair_rate(config)),
        WorkClass::Checks => CHECK_RATE_MIN,
        WorkClass::Uploads => it.write_rate + UPLOAD_MARGIN,
        // Retention deletes as much as is written, so twice that catches up.
        WorkClass::Removals => {
            it.removal_backlog.div_ceil(REMOVAL_SECONDS * slowdown).max(2 * it.write_rate)
        }
    })
}

/// How many logs of a directory may write a segment checkpoint in each interval.
pub(crate) fn checkpoints_per_interval(write_rate: u64, config: &BrokerConfig) -> u64 {
    let written_bytes = (write_rate as f64 * checkpoint_interval(config).as_secs_f64()) as u64;
    CHECKPOINTS_MIN.max(written_bytes / WRITTEN_BYTES_PER_CHECKPOINT)
}

/// An interval of zero turns checkpoints off, so any floor will do for it.
fn checkpoint_interval(config: &BrokerConfig) -> Duration {
    millis(config.simple.corelane_segment_checkpoint_interval_ms.max(1))
}
