//! The time of a deletion, and the removal of deleted files that no log owns any more.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use base::{Duration, ExpiryGuard, Now, Uuid};
use io_api::{FileEffect, IoErrorKind, IoResult};

/// Distinguishes an id with a time from a random one.
const MAGIC: u128 = 0xde1e_7ed0;
/// The widths of the fields that follow the magic number in an id.
const TIME_BITS: u32 = 44;
const DELAY_BITS: u32 = 28;
const RANDOM_BITS: u32 = 24;

/// When something was deleted, and for how long its files stay. Their new name records both,
/// because the configuration of a deleted topic is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionTime {
    /// Milliseconds since 1970.
    pub at_ms: i64,
    /// `file.delete.delay.ms`.
    pub delay: Duration,
}

impl DeletionTime {
    /// The time of a deletion that happens `now`.
    pub fn new(now: Now, guard: ExpiryGuard, delay: Duration) -> Self {
        Self { at_ms: guard.date_ms(now), delay }
    }

    /// The id for a `-delete` name. It has the delay in whole seconds, rounded up.
    pub fn id(self, random: Uuid) -> Uuid {
        let at_ms = u128::try_from(self.at_ms).unwrap_or(0).min(mask(TIME_BITS));
        let delay_s = self.delay.as_millis().div_ceil(1000).min(mask(DELAY_BITS));
        let random = u128::from_be_bytes(random.0) & mask(RANDOM_BITS);
        let head = (((MAGIC << TIME_BITS) | at_ms) << DELAY_BITS) | delay_s;
        Uuid(((head << RANDOM_BITS) | random).to_be_bytes())
    }

    /// `None` for the random ids of Kafka and of earlier releases.
    pub(crate) fn of_id(id: u128) -> Option<Self> {
        let (head, delay_s) =
            (id >> (RANDOM_BITS + DELAY_BITS), (id >> RANDOM_BITS) & mask(DELAY_BITS));
        (head >> TIME_BITS == MAGIC).then(|| Self {
            at_ms: (head & mask(TIME_BITS)) as i64,
            delay: Duration::from_secs(delay_s as u64),
        })
    }

    /// Whether the delay is over. `known_for` is how long this process has known of the deletion,
    /// which limits the wait if the wall clock was ahead then, or is doubtful now.
    pub fn has_expired(self, now: Now, guard: ExpiryGuard, known_for: Duration) -> bool {
        let age_ms = u64::try_from(guard.earliest_ms(now).saturating_sub(self.at_ms));
        known_for.max(Duration::from_millis(age_ms.unwrap_or(0))) >= self.delay
    }
}

fn mask(bits: u32) -> u128 {
    (1 << bits) - 1
}

/// Removes expired entries of a log directory, one at a time.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    paths: VecDeque<PathBuf>,
    stage: Stage,
    /// Whether the disk needs the space at once.
    is_urgent: bool,
    has_warned: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// After a kill their renames may not be durable, and a partly removed log must not get its
    /// name back.
    Syncing,
    /// The first of the paths.
    Removing,
}

impl Removals {
    pub(crate) fn set_urgent(&mut self, is_urgent: bool) {
        self.is_urgent = is_urgent;
    }

    /// Adds `paths`, and resumes the removals that a full disk has refused.
    pub(crate) fn start(
        &mut self,
        directory: &Path,
        paths: impl IntoIterator<Item = PathBuf>,
    ) -> Option<FileEffect<()>> {
        self.paths.extend(paths);
        (self.stage == Stage::Idle && !self.paths.is_empty()).then(|| {
            self.stage = Stage::Syncing;
            FileEffect::SyncDirectory { token: (), directory: directory.into() }
        })
    }

    /// Returns the next effect.
    pub(crate) fn on_done(&mut self, result: IoResult<()>) -> IoResult<Option<FileEffect<()>>> {
        let stage = std::mem::take(&mut self.stage);
        match result {
            Ok(()) if stage == Stage::Removing => _ = self.paths.pop_front(),
            Ok(()) => {}
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(%cause, "cannot remove deleted files; retrying");
                }
                // Another one may make room.
                self.paths.rotate_left(1);
                return Ok(None);
            }
            Err(cause) => return Err(cause),
        }
        let Some(path) = self.paths.front().cloned() else { return Ok(None) };
        tracing::info!(path = %path.display(), "removing deleted files");
        self.stage = Stage::Removing;
        Ok(Some(match self.is_urgent {
            true => FileEffect::Remove { token: (), path, files: Vec::new() },
            false => FileEffect::Discard { token: (), path, files: Vec::new() },
        }))
    }
}

#[cfg(test)]
mod tests {
    use base::Instant;

    use super::*;

    const AT_MS: i64 = 1_800_000_000_123;

    #[test]
    fn an_id_has_the_time_and_never_a_shorter_delay() {
        for (delay_ms, delay_s) in [(0, 0), (1, 1), (60_000, 60), (u64::MAX, (1 << 28) - 1)] {
            let time = DeletionTime { at_ms: AT_MS, delay: Duration::from_millis(delay_ms) };
            let parsed = DeletionTime::of_id(u128::from_be_bytes(time.id(Uuid([0xff; 16])).0));
            assert_eq!(parsed, Some(DeletionTime { delay: Duration::from_secs(delay_s), ..time }));
        }
        assert_eq!(DeletionTime::of_id(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef), None);
    }

    #[test]
    fn either_clock_ends_the_delay() {
        let time = DeletionTime { at_ms: AT_MS, delay: Duration::from_secs(60) };
        for (age_ms, guard, known_s, expected) in [
            (59_999, ExpiryGuard::Off, 59, false),
            (60_000, ExpiryGuard::Off, 0, true),
            (60_000, ExpiryGuard::Paused, 59, false),
            (60_000, ExpiryGuard::Paused, 60, true),
            (-1_000_000, ExpiryGuard::Off, 60, true),
        ] {
            let now = Now { mono: Instant::ZERO, wall_ms: AT_MS + age_ms };
            let has_expired = time.has_expired(now, guard, Duration::from_secs(known_s));
            assert_eq!(has_expired, expected, "{age_ms} {guard:?} {known_s}");
        }
    }
}
