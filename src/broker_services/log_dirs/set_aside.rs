//! Expires the records that are set aside in one log directory, gives them up if that ends a full
//! disk, and notices when an operator removes them (decision 0084).

use std::collections::VecDeque;
use std::path::PathBuf;

use base::{Duration, Instant};
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use commitlog::SetAsideFile;
use io_api::{DirectoryEntry, FileEffect, FileOutcome, FileRef};

use super::reserve::Reserve;

/// How often a directory is listed while it has such files.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// How long retention or an operator can free a full directory by other means.
const FULL_GRACE: Duration = Duration::from_secs(300);

/// It has at most one file effect in flight.
#[derive(Debug)]
pub(super) struct SetAsideRetention {
    index: u16,
    path: PathBuf,
    /// Each with the time at which this process learned of it.
    files: Vec<(SetAsideFile, Instant)>,
    full_since: Option<Instant>,
    /// What must be freed for a full directory to take records again.
    lacking_bytes: u64,
    /// `None` while an effect is in flight.
    list_at: Option<Instant>,
    /// At most two for each file.
    queued: VecDeque<FileEffect<()>>,
}

impl SetAsideRetention {
    /// Charges the files of earlier processes to the node's budget.
    pub(super) fn new(cx: &Context<'_>, index: u16, found: Vec<SetAsideFile>) -> Self {
        let (path, now) = (cx.setup.log_directories[usize::from(index)].path.clone(), cx.now.mono);
        for file in &found {
            cx.setup.budgets.set_aside.set_size(&path, &file.name, Some(file.bytes));
        }
        if !found.is_empty() {
            let (directory, files) = (path.display(), found.len());
            tracing::warn!(%directory, files, "found truncated records that were set aside");
        }
        let files = found.into_iter().map(|file| (file, now)).collect();
        Self {
            index,
            path,
            files,
            full_since: None,
            lacking_bytes: 0,
            list_at: Some(now),
            queued: VecDeque::new(),
        }
    }

    /// Follows each measurement of the directory's free space, and so needs no timer.
    pub(super) fn on_measured(&mut self, cx: &mut Context<'_>, reserve: &Reserve) {
        let (now, is_full) = (cx.now.mono, reserve.state().is_full());
        let (free, needed) = (reserve.free_bytes(), reserve.return_bytes().saturating_add(1));
        cx.setup.budgets.set_aside.set_room(&self.path, free.map(|it| it.saturating_sub(needed)));
        self.lacking_bytes = free.map_or(0, |it| needed.saturating_sub(it));
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        if self.list_at.is_none_or(|at| now < at) {
            return;
        }
        let new = cx.setup.budgets.set_aside.take_new(&self.path);
        self.files.extend(new.into_iter().map(|file| (file, now)));
        if !self.files.is_empty() {
            self.submit(cx, FileEffect::List { token: (), directory: self.path.clone() });
        }
    }

    pub(super) fn on_file(&mut self, cx: &mut Context<'_>, outcome: FileOutcome) {
        let result = match outcome {
            FileOutcome::Listed(result) => result.map(|entries| {
                self.update_sizes(cx, &entries);
                self.queue_removals(cx);
            }),
            outcome => outcome.done(),
        };
        // The logs notice a failed disk themselves.
        if let Err(cause) = result {
            tracing::warn!(%cause, "cannot maintain the records that are set aside");
            self.queued.clear();
        }
        match self.queued.pop_front() {
            Some(effect) => self.submit(cx, effect),
            None => self.list_at = Some(cx.now.mono + LISTING_INTERVAL),
        }
    }

    fn update_sizes(&mut self, cx: &Context<'_>, entries: &[DirectoryEntry]) {
        self.files.retain_mut(|(file, _)| {
            let found = entries.binary_search_by(|entry| entry.name.as_str().cmp(&file.name));
            let bytes = found.ok().map(|index| entries[index].length);
            if bytes != Some(file.bytes) {
                cx.setup.budgets.set_aside.set_size(&self.path, &file.name, bytes);
                file.bytes = bytes.unwrap_or(0);
            }
            bytes.is_some()
        });
    }

    fn queue_removals(&mut self, cx: &Context<'_>) {
        let needs_space = self.full_since.is_some_and(|it| cx.now.mono.since(it) >= FULL_GRACE);
        let would_suffice =
            self.files.iter().map(|it| it.0.bytes).sum::<u64>() >= self.lacking_bytes;
        let mut wanted_bytes = if needs_space && would_suffice { self.lacking_bytes } else { 0 };
        self.files.sort_by_key(|(file, _)| std::cmp::Reverse(file.bytes));
        for (file, since) in &self.files {
            let has_expired = has_expired(cx, *since);
            if !has_expired && wanted_bytes.min(file.bytes) == 0 {
                continue;
            }
            wanted_bytes = wanted_bytes.saturating_sub(file.bytes);
            let (token, path) = ((), self.path.join(&*file.name));
            self.queued.push_back(FileEffect::Remove {
                token,
                path: path.clone(),
                files: Vec::new(),
            });
            let file = path.display();
            if has_expired {
                tracing::warn!(%file, "removing expired records that were set aside");
            } else {
                tracing::error!(%file, "giving up records that were set aside: the disk is full");
                // An empty file keeps the alert.
                self.queued.push_back(FileEffect::Truncate {
                    token,
                    file: FileRef::new(path),
                    length: 0,
                });
            }
        }
    }

    fn submit(&mut self, cx: &mut Context<'_>, effect: FileEffect<()>) {
        self.list_at = None;
        cx.files.file(cx.effects, effect, |()| FileStep::SetAside(self.index));
    }
}

/// Only the monotonic clock counts, so that a wrong wall clock cannot remove the last copy.
fn has_expired(cx: &Context<'_>, since: Instant) -> bool {
    let retention_ms = cx.setup.config.simple.corelane_set_aside_retention_ms;
    cx.now.mono.since(since) >= Duration::from_millis(retention_ms.unsigned_abs())
}
