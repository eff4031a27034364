//! Decides which segments breach `retention.ms` or `retention.bytes`, or their local variants.

use base::{ExpiryGuard, Now};

use crate::config::{LogConfig, Tiering};
use crate::segments::{Segments, total_bytes};

/// The limits of the local segments. `None` is unlimited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) ms: Option<i64>,
    bytes: Option<u64>,
    /// Whether they delete only the local copies of remote segments.
    is_local: bool,
}

impl Limits {
    /// Local retention applies even with an empty `cleanup.policy`, since it loses no record.
    pub(crate) fn of(config: &LogConfig) -> Option<Self> {
        match config.tiering {
            Tiering::Copying { local_retention_ms: ms, local_retention_bytes: bytes } => {
                Some(Self { ms, bytes, is_local: true })
            }
            _ if config.delete_by_retention => Some(Self {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
                is_local: false,
            }),
            _ => None,
        }
    }
}

/// How many of the oldest segments have expired. The count may include the active segment.
pub(crate) fn expired_count(
    now: Now,
    guard: ExpiryGuard,
    segments: &Segments,
    limits: Limits,
) -> usize {
    let by_age =
        limits.ms.map_or(0, |limit| expired_by_age(now, guard, segments, limit, limits.is_local));
    by_age.max(limits.bytes.map_or(0, |limit| expired_by_size(segments, limit)))
}

fn expired_by_age(
    now: Now,
    guard: ExpiryGuard,
    segments: &Segments,
    retention_ms: i64,
    is_local: bool,
) -> usize {
    let is_expired = |&index: &usize| {
        let largest = match segments.is_active(index) {
            true => segments.active_index().largest().map(|entry| entry.timestamp),
            false => segments[index].largest_timestamp.get().filter(|largest| *largest >= 0),
        };
        let modified_ms = segments[index].modified_ms;
        // A timestamp in the future must not keep a segment and all later ones on the disk. The
        // modification time of the active segment does not follow its writes.
        let written_by_ms = if segments.is_active(index) { now.wall_ms } else { modified_ms };
        let largest = largest.filter(|largest| !is_local || *largest <= written_by_ms);
        guard.earliest_ms(now).saturating_sub(largest.unwrap_or(modified_ms)) > retention_ms
    };
    (0..segments.len()).take_while(is_expired).count()
}

fn expired_by_size(segments: &Segments, retention_bytes: u64) -> usize {
    let mut excess = total_bytes(segments).saturating_sub(retention_bytes);
    let sizes = segments.iter().map(|segment| u64::from(segment.bytes));
    let expired = sizes.take_while(|&bytes| {
        let is_expired = excess > 0 && bytes <= excess;
        excess = excess.saturating_sub(bytes);
        is_expired
    });
    expired.count()
}
