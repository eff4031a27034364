//! Puts the truncated batches of one segment into a file of their own, durably.
//!
//! A whole segment is renamed, which takes neither space nor time. The end of a segment is copied,
//! and so is a segment that cannot be renamed. Without room for the batches, an empty file records
//! their loss. A transfer never waits for space, and gives way to live traffic.

use std::ops::Range;
use std::path::Path;

use base::{Now, Offset, TopicPartition};
use io_api::{FileEffect, FileRef, IoError, IoErrorKind, IoResult, Tunable, Tuning};

use super::{Reservation, SetAsideFiles};
use crate::procedure::Files;
use crate::step::ignore_full_disk;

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
}

#[derive(Debug)]
pub(crate) struct Transfer {
    piece: Piece,
    reservation: Reservation,
    target: FileRef,
    chunk_bytes: u32,
}

impl Transfer {
    /// `None` if the log directory has too many such files, or unconfirmed records do not fit.
    pub(crate) fn reserve(
        now: Now,
        budget: &SetAsideFiles,
        Origin { directory, partition, tuning }: Origin<'_>,
        piece: Piece,
    ) -> Option<Self> {
        let (directory, bytes) = (directory.parent()?, piece.range.len());
        let Some(reservation) = budget.reserve(directory, partition, &piece, now) else {
            if budget.is_unconfirmed() {
                tracing::warn!(%partition, bytes, "no room for unconfirmed records");
            } else {
                tracing::error!(%partition, bytes, "{NOT_KEPT}: too many files are set aside");
            }
            return None;
        };
        if reservation.file.bytes == 0 {
            tracing::error!(
                %partition, bytes,
                "{NOT_KEPT}: they exceed corelane.set.aside.bytes or the free space"
            );
        }
        let target = FileRef::new(directory.join(&*reservation.file.name));
        Some(Self { piece, reservation, target, chunk_bytes: CHUNK_BYTES.get(tuning) })
    }

    /// After an error, nothing more may be truncated.
    pub(crate) async fn run(mut self, files: Files) -> IoResult<()> {
        let is_kept = self.keep(&files).await.or_else(|cause| match cause.kind {
            IoErrorKind::NoSpace | IoErrorKind::NotFound => Ok(self.give_up(cause)),
            _ => Err(cause),
        })?;
        if !is_kept && let Err(cause) = files.truncate(&self.target, 0).await {
            return ignore_full_disk(Err(cause));
        }
        ignore_full_disk(files.sync_directory(&self.reservation.directory).await)
    }

    /// Renames or copies the batches. Returns whether the target has all of them.
    async fn keep(&mut self, files: &Files) -> IoResult<bool> {
        let Piece { log, range, is_movable, .. } = &self.piece;
        if self.reservation.file.bytes == 0 {
            return Ok(false);
        }
        if *is_movable {
            files.sync(log).await?;
            let (from, to) = (log.path().to_path_buf(), self.target.path().to_path_buf());
            let rename = FileEffect::Rename { token: (), from, to, files: vec![log.clone()] };
            let Err(cause) = files.one(rename).await.done() else {
                // This frees the segment's preallocated space.
                ignore_full_disk(files.truncate(log, range.end.into()).await)?;
                return Ok(true);
            };
            // The log's directory may be a link to another file system.
            if !self.reservation.reserve_space() {
                return Ok(self.give_up(cause));
            }
        }
        self.copy(files).await
    }

    async fn copy(&self, files: &Files) -> IoResult<bool> {
        let (Piece { log, range, .. }, mut from) = (&self.piece, self.piece.range.start);
        loop {
            let share = SHARE_BYTES_MIN.max(BUFFER_BYTES / self.reservation.concurrency());
            let wanted = self.chunk_bytes.min(share as u32).min(range.end - from);
            let bytes = files.read(log, from.into(), wanted).await?;
            if bytes.is_empty() {
                return Err(IoError::short_read(log, from.into()));
            }
            let (position, length) = (u64::from(from - range.start), bytes.len() as u32);
            files.write(&self.target, position, bytes).await?;
            let file = self.target.clone();
            files.one(FileEffect::WriteBack { token: (), file, position, length }).await.done()?;
            from += length;
            if from == range.end {
                return files.sync(&self.target).await.map(|()| true);
            }
            if self.reservation.must_be_abandoned() {
                return Ok(self.give_up("the disk is nearly full"));
            }
        }
    }

    /// Logs the loss of the batches, and returns that they are not kept.
    fn give_up(&self, cause: impl std::fmt::Display) -> bool {
        let (file, bytes) = (self.target.path(), self.piece.range.len());
        tracing::error!(file = %file.display(), bytes, "{NOT_KEPT}: {cause}");
        false
    }
}
