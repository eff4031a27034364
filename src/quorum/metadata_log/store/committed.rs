//! Keeps the committed offset on disk, so that a restart does not lower it.
//!
//! No commit waits for the file, and it never names a record that is not durable.

use std::path::PathBuf;

use base::{Duration, Instant, Offset};
use io_api::Effects;
use shard_messages::Message;

use super::Finished;
use super::io::Io;

/// The shortest time between two writes, each of which takes two syncs.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time between writes while only no-op records commit.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct CommittedFile {
    path: PathBuf,
    stored: Offset,
    is_writing: bool,
    started_at: Option<Instant>,
    /// Set while a change waits for the end of [`INTERVAL_MIN`].
    due_at: Option<Instant>,
}

impl CommittedFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, stored: Offset(0), is_writing: false, started_at: None, due_at: None }
    }

    pub(super) fn stored(&self) -> Offset {
        self.stored
    }

    /// The file was read, or a write has ended. `offset` is `None` if that has failed.
    pub(super) fn on_stored(&mut self, offset: Option<Offset>) {
        (self.stored, self.is_writing) = (offset.unwrap_or(self.stored), false);
    }

    /// A broker may have lost records, which it fetches again.
    pub(super) fn limit_to(&mut self, log_end: Offset) {
        self.stored = self.stored.min(log_end);
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.due_at
    }

    pub(super) fn cancel_timer(&mut self) {
        self.due_at = None;
    }

    /// Stores `committed` if that is due. Only no-op records lie between `changed` and it.
    pub(super) fn update(
        &mut self,
        now: Instant,
        (committed, changed): (Offset, Offset),
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        self.due_at = None;
        if committed <= self.stored || self.is_writing() {
            return;
        }
        let has_change = changed > self.stored;
        let interval = if has_change { INTERVAL_MIN } else { IDLE_INTERVAL };
        match self.started_at.map(|at| at + interval).filter(|at| *at > now) {
            Some(at) => self.due_at = has_change.then_some(at),
            None => {
                self.started_at = Some(now);
                self.store(committed, io, effects);
            }
        }
    }

    pub(super) fn store(&mut self, committed: Offset, io: &mut Io, effects: &mut Effects<Message>) {
        self.is_writing = true;
        let (path, text) = (self.path.clone(), format!("{committed}\n"));
        io.run(effects, |files| async move {
            Ok(Finished::Committed(files.replace(path, text).await.map(|()| committed)))
        });
    }
}
