//! Pauses write-back on a controller's metadata disk while the quorum elects a leader.
//!
//! An election needs about eight syncs in a row. On a saturated disk each waits for several rounds
//! of write-back, and a vote that outlasts the election timeout starts the election again.

use std::path::Path;

use base::{Duration, Instant};

use crate::setup::Setup;

/// Bounds how long producers wait at the dirty cap if no leader can be elected.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Covers the first commits of the new leader.
const AFTER_ELECTION: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct ElectionPause {
    /// The log directory that holds the metadata log of a controller, if one does.
    pub(crate) directory: Option<u16>,
    is_electing: bool,
    until: Instant,
}

impl ElectionPause {
    pub(super) fn of(setup: &Setup) -> Self {
        let path = Path::new(&setup.config.metadata_log_dir);
        let index = setup.log_directories.iter().position(|it| it.path == path);
        let directory = index.filter(|_| setup.config.roles.controller).map(|it| it as u16);
        Self { directory, ..Self::default() }
    }

    /// Returns the end of the pause, if that has changed.
    pub(crate) fn set_electing(&mut self, now: Instant, is_electing: bool) -> Option<Instant> {
        if std::mem::replace(&mut self.is_electing, is_electing) == is_electing {
            return None;
        }
        self.until = match is_electing {
            // A quorum that keeps losing its leader must not extend one pause forever.
            true if now < self.until + PAUSE_MAX => return None,
            true => now + PAUSE_MAX,
            false => self.until.min(now + AFTER_ELECTION),
        };
        Some(self.until)
    }

    /// The directory that is paused.
    #[inline]
    pub(crate) fn directory_at(&self, now: Instant) -> Option<u16> {
        self.directory.filter(|_| now < self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_after_the_election_and_takes_at_most_half_of_the_time() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let mut pause = ElectionPause { directory: Some(1), ..ElectionPause::default() };
        for (ms, is_electing, until) in [
            (5_000, false, None),
            (5_000, true, Some(6_000)),
            (5_200, true, None),
            (5_300, false, Some(5_400)),
            (6_399, true, None),
            (6_400, false, Some(5_400)),
            (6_400, true, Some(7_400)),
            (9_000, false, Some(7_400)),
        ] {
            assert_eq!(pause.set_electing(at(ms), is_electing), until.map(at), "at {ms} ms");
        }
        assert_eq!([7_399, 7_400].map(|ms| pause.directory_at(at(ms))), [Some(1), None]);
    }
}
