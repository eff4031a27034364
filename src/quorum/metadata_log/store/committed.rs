//! Keeps the committed offset on disk, so that a restart does not lower it.
//!
//! No commit waits for the file, and it never names a record that is not durable.

use std::path::PathBuf;

use base::{Duration, Instant, Offset};
use commitlog::AtomicFile;
use io_api::{Effects, IoResult};
use shard_messages::Message;

use super::io::Io;
use super::{COMMITTED_FILE, Step};

/// The shortest time between two writes, each of which takes two syncs.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time between writes while only no-op records commit.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct CommittedFile {
    path: PathBuf,
    stored: Offset,
    /// The write in flight, and its offset.
    write: Option<(AtomicFile, Offset)>,
    started_at: Option<Instant>,
    /// Set while a change waits for the end of [`INTERVAL_MIN`].
    due_at: Option<Instant>,
}

impl CommittedFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, stored: Offset(0), write: None, started_at: None, due_at: None }
    }

    pub(super) fn stored(&self) -> Offset {
        self.stored
    }

    pub(super) fn on_read(&mut self, bytes: &[u8]) {
        let content = String::from_utf8_lossy(bytes);
        self.stored = Offset(content.trim().parse().unwrap_or_else(|_| {
            tracing::warn!(?content, "ignoring invalid {COMMITTED_FILE}");
            0
        }));
    }

    /// A broker may have lost records, which it fetches again.
    pub(super) fn limit_to(&mut self, log_end: Offset) {
        self.stored = self.stored.min(log_end);
    }

    pub(super) fn is_writing(&self) -> bool {
        self.write.is_some()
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
        let (text, mut out) = (format!("{committed}\n"), Vec::new());
        let file = AtomicFile::replace(self.path.clone(), text, Step::WriteCommitted, &mut out);
        self.write = Some((file, committed));
        io.submit_all(out, effects);
    }

    /// Returns the result once the write has ended.
    pub(super) fn on_step(
        &mut self,
        result: IoResult<()>,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) -> Option<IoResult<()>> {
        let mut out = Vec::new();
        let (file, offset) = self.write.as_mut().expect("a write is in flight");
        let result = file.on_done(result, Step::WriteCommitted, &mut out);
        io.submit_all(out, effects);
        match result {
            Ok(false) => return None,
            Ok(true) => self.stored = *offset,
            Err(_) => {}
        }
        self.write = None;
        Some(result.map(drop))
    }
}
