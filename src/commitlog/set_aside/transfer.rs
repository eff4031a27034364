//! Puts the truncated batches of one segment into a file of their own, durably.
//!
//! A whole segment is renamed, which takes neither space nor time. The end of a segment is copied,
//! and so is a segment that cannot be renamed. Without room for the batches, an empty file records
//! their loss. A transfer never waits for space, and gives way to live traffic.

use std::ops::Range;
use std::path::Path;

use base::{Now, Offset, TopicPartition};
use io_api::{FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult, Tunable, Tuning};

use super::{Reservation, SetAsideFiles};
use crate::step::{LogEffects, LogStep};

/// The size of a copy's reads, unless many transfers run.
const CHUNK_BYTES: Tunable = Tunable::new("set-aside chunk", 500, 1 << 20);
/// The memory that the node's transfers divide among them, and the smallest share of it.
const BUFFER_BYTES: usize = 32 << 20;
const SHARE_BYTES_MIN: usize = 16 << 10;
const NOT_KEPT: &str = "cannot set truncated records aside";

/// The batches that a truncation removes from one segment.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) base: Offset,
    pub(crate) log: FileRef,
    pub(crate) range: Range<u32>,
    /// Whether the segment leaves the log, so that its file can be taken.
    pub(crate) is_movable: bool,
}

/// The log that a piece comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) partition: &'a TopicPartition,
    pub(crate) tuning: Tuning,
    pub(crate) token: LogStep,
}

/// It has one effect in flight.
#[derive(Debug)]
pub(crate) struct Transfer {
    piece: Piece,
    token: LogStep,
    reservation: Reservation,
    target: FileRef,
    chunk_bytes: u32,
    copied: u32,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    SyncingSegment,
    Renaming,
    /// Frees the segment's preallocated space.
    Trimming,
    Reading,
    /// With the length of the chunk.
    Writing(u32),
    WritingBack(u32),
    Emptying,
    SyncingFile,
    SyncingDirectory,
}

impl Transfer {
    /// `None` if the log directory has too many such files, or unconfirmed records do not fit.
    pub(crate) fn start(
        now: Now,
        files: &SetAsideFiles,
        Origin { directory, partition, tuning, token }: Origin<'_>,
        piece: Piece,
        out: &mut LogEffects,
    ) -> Option<Self> {
        let directory = directory.parent()?;
        let bytes = piece.range.len() as u64;
        let reserved = files.reserve(directory, partition, &piece, now);
        let Some(reservation) = reserved else {
            match files.is_unconfirmed() {
                true => tracing::warn!(%partition, bytes, "no room for unconfirmed records"),
                false => {
                    tracing::error!(%partition, bytes, "{NOT_KEPT}: too many files are set aside");
                }
            }
            return None;
        };
        let stage = if reservation.file.bytes == 0 {
            tracing::error!(
                %partition, bytes,
                "{NOT_KEPT}: they exceed corelane.set.aside.bytes or the free space"
            );
            Stage::Emptying
        } else if piece.is_movable {
            Stage::SyncingSegment
        } else {
            Stage::Reading
        };
        let target = FileRef::new(directory.join(&*reservation.file.name));
        let chunk_bytes = CHUNK_BYTES.get(tuning);
        let mut transfer =
            Self { piece, token, reservation, target, chunk_bytes, copied: 0, stage };
        transfer.enter(stage, out);
        Some(transfer)
    }

    /// Returns whether the transfer has ended. After an error, nothing more may be truncated.
    pub(crate) fn on_file(&mut self, outcome: FileOutcome, out: &mut LogEffects) -> IoResult<bool> {
        let result = match outcome {
            FileOutcome::Read(Ok(bytes)) if bytes.is_empty() => {
                return Err(IoError::short_read(&self.piece.log, self.read_position().into()));
            }
            FileOutcome::Read(Ok(bytes)) => {
                self.stage = Stage::Writing(bytes.len() as u32);
                let (token, file) = (self.token, self.target.clone());
                let (position, parts) = (self.copied.into(), vec![bytes]);
                out.push(FileEffect::Write { token, file, position, parts });
                return Ok(false);
            }
            FileOutcome::Read(result) => result.map(drop),
            outcome => outcome.done(),
        };
        let next = match result {
            Ok(()) => self.next_stage(),
            Err(cause) => self.stage_after_error(cause)?,
        };
        next.into_iter().for_each(|stage| self.enter(stage, out));
        Ok(next.is_none())
    }

    fn next_stage(&mut self) -> Option<Stage> {
        Some(match self.stage {
            Stage::SyncingSegment => Stage::Renaming,
            Stage::Renaming => Stage::Trimming,
            Stage::Reading => unreachable!("a read returns bytes"),
            Stage::Writing(length) => Stage::WritingBack(length),
            Stage::WritingBack(length) => {
                self.copied += length;
                let is_complete = self.read_position() == self.piece.range.end;
                if is_complete {
                    Stage::SyncingFile
                } else if self.reservation.must_be_abandoned() {
                    self.give_up("the disk is nearly full")
                } else {
                    Stage::Reading
                }
            }
            Stage::Trimming | Stage::Emptying | Stage::SyncingFile => Stage::SyncingDirectory,
            Stage::SyncingDirectory => return None,
        })
    }

    fn stage_after_error(&mut self, cause: IoError) -> IoResult<Option<Stage>> {
        Ok(match (self.stage, cause.kind) {
            // The log's directory may be a link to another file system.
            (Stage::Renaming, _) => Some(match self.reservation.reserve_space() {
                true => Stage::Reading,
                false => self.give_up(cause),
            }),
            (Stage::Trimming, IoErrorKind::NoSpace) => Some(Stage::SyncingDirectory),
            (Stage::Emptying | Stage::SyncingDirectory, IoErrorKind::NoSpace) => None,
            (_, IoErrorKind::NoSpace | IoErrorKind::NotFound) if self.stage != Stage::Emptying => {
                Some(self.give_up(cause))
            }
            _ => return Err(cause),
        })
    }

    fn give_up(&self, cause: impl std::fmt::Display) -> Stage {
        let (file, bytes) = (self.target.path(), self.piece.range.len());
        tracing::error!(file = %file.display(), bytes, "{NOT_KEPT}: {cause}");
        Stage::Emptying
    }

    fn enter(&mut self, stage: Stage, out: &mut LogEffects) {
        self.stage = stage;
        let (token, log, file) = (self.token, self.piece.log.clone(), self.target.clone());
        out.push(match stage {
            Stage::SyncingSegment => FileEffect::Sync { token, file: log },
            Stage::Renaming => {
                let (from, to) = (log.path().to_path_buf(), file.path().to_path_buf());
                FileEffect::Rename { token, from, to, files: vec![log] }
            }
            Stage::Trimming => {
                FileEffect::Truncate { token, file: log, length: self.piece.range.end.into() }
            }
            Stage::Reading => {
                let share = SHARE_BYTES_MIN.max(BUFFER_BYTES / self.reservation.concurrency());
                let position = self.read_position();
                let length =
                    self.chunk_bytes.min(share as u32).min(self.piece.range.end - position);
                FileEffect::Read { token, file: log, position: position.into(), length }
            }
            Stage::Writing(_) => unreachable!("a write starts with the outcome of its read"),
            Stage::WritingBack(length) => {
                FileEffect::WriteBack { token, file, position: self.copied.into(), length }
            }
            Stage::Emptying => FileEffect::Truncate { token, file, length: 0 },
            Stage::SyncingFile => FileEffect::Sync { token, file },
            Stage::SyncingDirectory => {
                FileEffect::SyncDirectory { token, directory: self.reservation.directory.clone() }
            }
        });
    }

    fn read_position(&self) -> u32 {
        self.piece.range.start + self.copied
    }
}
