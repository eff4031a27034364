//! Replaces `quorum-state` atomically, and retries while the disk is full.

use std::path::PathBuf;

use base::Instant;
use commitlog::AtomicFile;
use io_api::{Effects, IoErrorKind, IoResult};
use shard_messages::Message;

use super::io::Io;
use super::{DISK_FULL_BACKOFF, Step};

/// One replacement of the file.
#[derive(Debug)]
pub(super) struct ElectionWrite {
    path: PathBuf,
    text: String,
    file: AtomicFile,
    retry_at: Option<Instant>,
    is_retry: bool,
}

impl ElectionWrite {
    pub(super) fn start(
        path: PathBuf,
        text: String,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) -> Self {
        let mut out = Vec::new();
        let file = AtomicFile::replace(path.clone(), text.clone(), Step::WriteElection, &mut out);
        io.submit_all(out, effects);
        Self { path, text, file, retry_at: None, is_retry: false }
    }

    /// Returns whether the new content is durable.
    pub(super) fn on_done(
        &mut self,
        now: Instant,
        result: IoResult<()>,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) -> bool {
        let mut out = Vec::new();
        let result = self.file.on_done(result, Step::WriteElection, &mut out);
        io.submit_all(out, effects);
        match result {
            // Nothing was synced, so the write can be repeated.
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                if !self.is_retry {
                    tracing::warn!(%cause, "waiting for disk space to write quorum-state");
                }
                self.retry_at = Some(now + DISK_FULL_BACKOFF);
                false
            }
            result => io.check(result) == Some(true),
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn on_timer(&mut self, now: Instant, io: &mut Io, effects: &mut Effects<Message>) {
        if self.retry_at.is_some_and(|at| at <= now) {
            *self = Self::start(self.path.clone(), self.text.clone(), io, effects);
            self.is_retry = true;
        }
    }
}
