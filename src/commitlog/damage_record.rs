//! Stores what a log knows of its damage, as one empty marker file for each finding.
//!
//! The evidence of missing records does not outlast a start, and corruption would stay unknown
//! until the next scrub. The names end in `.deleted`, so Kafka and earlier releases, which could
//! make them false, remove them. An outdated marker only causes a needless check or repair.

use std::path::{Path, PathBuf};

use base::{Offset, SortedSet};
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use crate::names;

/// One finding, which is also the name of its marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// The records from this offset up to the next segment are missing.
    Missing(Offset),
    /// The segment with this offset is invalid from there on.
    Corrupt(Offset),
    /// Recovery has skipped bytes of the segment with this base offset, and nothing has read them.
    Unverified(Offset),
}

#[derive(Debug, Default)]
pub(crate) struct DamageRecord {
    stored: SortedSet<Finding>,
    in_flight: Option<Change>,
    /// Whether a marker was created after the last sync of the directory.
    needs_sync: bool,
    /// Whether a full disk has refused the last change.
    is_refused: bool,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Create(Finding),
    Sync,
    Remove(Finding),
}

impl Finding {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (offset, extension) = names::parse_segment_file(name)?;
        let kinds = [Self::Missing(offset), Self::Corrupt(offset), Self::Unverified(offset)];
        kinds.into_iter().find(|it| it.name().1 == extension)
    }

    fn name(self) -> (Offset, &'static str) {
        match self {
            Self::Missing(offset) => (offset, ".missing.deleted"),
            Self::Corrupt(offset) => (offset, ".corrupt.deleted"),
            Self::Unverified(offset) => (offset, ".unverified.deleted"),
        }
    }

    fn path(self, directory: &Path) -> PathBuf {
        let (offset, extension) = self.name();
        names::segment_file(directory, offset, extension)
    }
}

impl DamageRecord {
    /// Takes a marker from the listing of the log's directory.
    pub(crate) fn on_listed(&mut self, finding: Finding) {
        self.stored.insert(finding);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(crate) fn is_creating(&self) -> bool {
        matches!(self.in_flight, Some(Change::Create(_)))
    }

    /// Issues the next change that makes the markers equal to `findings`, if there is one. New
    /// markers are durable before any is removed, because one can replace another.
    pub(crate) fn update<T>(
        &mut self,
        findings: &SortedSet<Finding>,
        directory: &Path,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) {
        if self.is_in_flight() || self.is_refused {
            return;
        }
        let new = findings.iter().find(|it| !self.stored.contains(it));
        let outdated = self.stored.iter().find(|it| !findings.contains(it));
        let change = match (new, outdated) {
            (Some(finding), _) => Change::Create(*finding),
            _ if self.needs_sync => Change::Sync,
            (None, Some(finding)) => Change::Remove(*finding),
            (None, None) => return,
        };
        self.in_flight = Some(change);
        out.push(match change {
            Change::Create(it) => {
                FileEffect::Truncate { token, file: FileRef::new(it.path(directory)), length: 0 }
            }
            Change::Sync => FileEffect::SyncDirectory { token, directory: directory.into() },
            Change::Remove(it) => {
                FileEffect::Remove { token, path: it.path(directory), files: Vec::new() }
            }
        });
    }

    /// Takes the outcome of the change in flight. After a refusal by a full disk, nothing is
    /// changed until [`Self::allow_retry`], so that the log can still open and close.
    pub(crate) fn on_done(&mut self, result: IoResult<()>) -> IoResult<()> {
        let Some(change) = self.in_flight.take() else { return Ok(()) };
        match result {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => self.is_refused = true,
            // If the whole directory is gone, the next start notices that without a marker.
            Err(cause) if cause.kind != IoErrorKind::NotFound => return Err(cause),
            _ => match change {
                Change::Create(finding) => {
                    self.stored.insert(finding);
                    self.needs_sync = true;
                }
                Change::Sync => self.needs_sync = false,
                Change::Remove(finding) => _ = self.stored.remove(&finding),
            },
        }
        Ok(())
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub(crate) fn allow_retry(&mut self) {
        self.is_refused = false;
    }
}
