//! Reads a log directory at startup, and then prepares it for the opening of its logs.

use std::path::{Path, PathBuf};

use base::TopicPartition;
use io_api::{
    DirectoryEntry, FileEffect, FileOutcome, FileRef, IoErrorKind, IoResult, ListedSizes, Tunable,
    Tuning,
};

use super::{CLEAN_SHUTDOWN, CheckpointKind, FoundDirectory, FoundFuture, journals};
use crate::checkpoint_format;
use crate::deleted::DeletionTime;
use crate::journal::replay_journals;
use crate::names::{self, DirectoryName, parse_directory_name};
use crate::procedure::{Files, Group, directory_sync, removal};
use crate::set_aside::SetAsideFile;
use crate::summary::{self, LogSummary};

/// The largest checkpoint that is read, in bytes.
const TEXT_BYTES_MAX: u32 = 64 << 20;
/// Reads of `partition.metadata` in flight at startup.
pub(super) const TOPIC_ID_READS_MAX: Tunable = Tunable::new("topic id reads", 1, 64);

/// What must be done before any log of the directory opens.
#[derive(Debug, Default)]
pub(super) struct Preparation {
    /// The journals to replay.
    journals: Vec<PathBuf>,
    /// The directories of the logs and future replicas, if there are such journals.
    logs: Vec<PathBuf>,
    sizes: ListedSizes,
    /// The removals that precede that of the clean shutdown marker.
    changes: Group,
}

/// Reads the directory at `path`, and changes nothing.
pub(super) async fn read(
    files: &Files,
    path: &Path,
    tuning: Tuning,
) -> IoResult<(FoundDirectory, Preparation)> {
    let entries = files.list(path).await?;
    let (mut found, mut preparation) = classify(path, &entries);
    files.expect_sizes(preparation.sizes.clone());
    let has = |name| entries.iter().any(|it| it.name == name && !it.is_directory);
    let (has_summaries, has_marker) = (has(summary::FILE_NAME), has(CLEAN_SHUTDOWN));
    drop(entries);
    if has_summaries {
        let file = path.join(summary::FILE_NAME);
        if has_marker && !preparation.has_journals() {
            let content = files.read(&FileRef::new(&file), 0, summary::BYTES_MAX).await;
            found.summaries =
                content.ok().and_then(|it| summary::parse_file(&it)).unwrap_or_default();
        }
        // The file only takes space once the logs are open.
        preparation.changes.push(removal(file));
    }
    read_topic_ids(files, path, tuning, &mut found).await?;
    let marker = found_text(files.one(text_read(path.join(CLEAN_SHUTDOWN))).await)?;
    // The marker proves nothing if a journal was written after it.
    let marker = marker.filter(|_| !preparation.has_journals());
    found.clean_shutdown = marker.is_some();
    found.broker_epoch = marker.as_deref().and_then(checkpoint_format::parse_clean_shutdown);
    for kind in CheckpointKind::ALL {
        read_checkpoint(files, path, kind, &mut found).await?;
    }
    Ok((found, preparation))
}

/// Those of `logs` that have the future replica marker.
pub(super) async fn find_futures(
    files: &Files,
    path: &Path,
    logs: &[TopicPartition],
) -> IoResult<Vec<TopicPartition>> {
    for (index, log) in logs.iter().enumerate() {
        files.start(index, text_read(path.join(log.to_string()).join(names::FUTURE_MARKER)));
    }
    let mut found = Vec::new();
    while let Some((index, outcome)) = files.next().await {
        if files.settle(found_text(outcome)).await?.is_some() {
            found.push(logs[index].clone());
        }
    }
    Ok(found)
}

impl Preparation {
    /// Replays the journals, removes the clean shutdown marker and applies the `renames`, durably.
    /// A step that a full disk refuses waits for space.
    pub(super) async fn run(
        self,
        files: &Files,
        path: &Path,
        renames: Group,
        tuning: Tuning,
    ) -> IoResult<()> {
        let Self { journals, logs, sizes, mut changes } = self;
        if !journals.is_empty() {
            files.expect_sizes(sizes);
            let segments = replay_journals(files, journals, logs, tuning).await?;
            tracing::info!(directory = %path.display(), segments, "replayed the journals");
        }
        changes.push(removal(path.join(CLEAN_SHUTDOWN)));
        changes.extend(renames);
        // After the first append, no crash may restore the marker.
        changes.push(directory_sync(path));
        for change in changes {
            while let Err(cause) = files.one(change.clone()).await.done() {
                files.wait_for_space(cause).await?;
            }
        }
        Ok(())
    }

    pub(super) fn has_journals(&self) -> bool {
        !self.journals.is_empty()
    }

    /// A node removes its journals before it writes the clean shutdown marker, and the marker
    /// before it writes a journal. Copies of different ages can bring the two together, and then
    /// the newer one describes the logs.
    fn choose_journals(&mut self, path: &Path, entries: &[DirectoryEntry]) {
        self.journals = journals(entries).map(|it| path.join(&it.name)).collect();
        let newest_ms = journals(entries).map(|it| it.modified_ms).max();
        let marker = entries.iter().find(|it| it.name == CLEAN_SHUTDOWN);
        let Some((journal_ms, marker)) = newest_ms.zip(marker) else { return };
        let directory = path.display();
        if journal_ms > marker.modified_ms {
            tracing::warn!(%directory, "ignoring a clean shutdown marker older than the journal");
            return;
        }
        tracing::warn!(%directory, "ignoring a journal from before the clean shutdown");
        self.changes.extend(self.journals.drain(..).map(removal));
        // No crash may leave the journals without the marker.
        self.changes.push(directory_sync(path));
    }
}

/// Finds the logs, the journals and the files that wait for their removal.
fn classify(path: &Path, entries: &[DirectoryEntry]) -> (FoundDirectory, Preparation) {
    let mut found = FoundDirectory {
        set_aside: entries.iter().filter_map(SetAsideFile::parse).collect(),
        deleted: entries.iter().filter_map(parse_deleted).collect(),
        ..FoundDirectory::default()
    };
    let mut preparation =
        Preparation { sizes: ListedSizes::new(path, entries), ..Preparation::default() };
    preparation.choose_journals(path, entries);
    for DirectoryEntry { name, .. } in entries.iter().filter(|entry| entry.is_directory) {
        match parse_directory_name(name) {
            DirectoryName::Log(partition) => found.logs.push((partition, None)),
            DirectoryName::Future(partition) => {
                found.futures.push(FoundFuture { partition, name: name.clone(), topic_id: None });
            }
            DirectoryName::Stray => {
                tracing::warn!(directory = %path.join(name).display(), "ignoring stray log");
                continue;
            }
            DirectoryName::Deleted | DirectoryName::Other => continue,
        }
        if preparation.has_journals() {
            preparation.logs.push(path.join(name));
        }
    }
    (found, preparation)
}

/// Takes each log's topic id from its summary, if a listing confirms that, or else from its
/// `partition.metadata`. In the tags of the effects, the future replicas follow the logs.
async fn read_topic_ids(
    files: &Files,
    path: &Path,
    tuning: Tuning,
    FoundDirectory { logs, futures, summaries, .. }: &mut FoundDirectory,
) -> IoResult<()> {
    let metadata = |name: &str| text_read(path.join(name).join(names::PARTITION_METADATA));
    let mut waiting = 0..logs.len() + futures.len();
    loop {
        files.fill(TOPIC_ID_READS_MAX.count(tuning), &mut waiting, |index| match logs.get(index) {
            Some((log, _)) if summaries.contains_key(log) => {
                FileEffect::List { token: (), directory: path.join(log.to_string()) }
            }
            Some((log, _)) => metadata(&log.to_string()),
            None => metadata(&futures[index - logs.len()].name),
        });
        let Some((index, outcome)) = files.next().await else { return Ok(()) };
        if let FileOutcome::Listed(entries) = outcome {
            let (log, topic_id) = &mut logs[index];
            let summary = entries.ok().and_then(|it| LogSummary::parse(summaries.get(log)?, &it));
            *topic_id = summary.map(|it| it.topic_id);
            if topic_id.is_none() {
                summaries.remove(log);
                files.start(index, metadata(&log.to_string()));
            }
            continue;
        }
        let text = files.settle(found_text(outcome)).await?;
        let topic_id = text.and_then(|it| checkpoint_format::parse_partition_metadata(&it).ok());
        match index.checked_sub(logs.len()) {
            None => logs[index].1 = topic_id,
            Some(index) => futures[index].topic_id = topic_id,
        }
    }
}

async fn read_checkpoint(
    files: &Files,
    path: &Path,
    kind: CheckpointKind,
    found: &mut FoundDirectory,
) -> IoResult<()> {
    let file = path.join(kind.as_ref());
    let text = found_text(files.one(text_read(file.clone())).await)?.unwrap_or_default();
    let entries = checkpoint_format::parse_offsets(&text);
    found.has_checkpoints |=
        kind == CheckpointKind::RecoveryPoint && !text.is_empty() && entries.is_ok();
    let entries = entries.unwrap_or_else(|bad| {
        // As in Kafka, the logs are then fully recovered, or start at their first segments.
        tracing::warn!(file = %file.display(), error = %bad, "ignoring unreadable checkpoint");
        Vec::new()
    });
    let map = match kind {
        CheckpointKind::RecoveryPoint => &mut found.recovery_points,
        CheckpointKind::LogStartOffset => &mut found.log_start_offsets,
        CheckpointKind::Replication => &mut found.high_watermarks,
        CheckpointKind::Cleaner => &mut found.first_dirty,
    };
    map.extend(entries);
    Ok(())
}

/// A file counts only if its name has a time, because Kafka never gives a file this suffix.
fn parse_deleted(entry: &DirectoryEntry) -> Option<(String, Option<DeletionTime>)> {
    let time = names::parse_deletion_time(&entry.name);
    let is_log = entry.is_directory && parse_directory_name(&entry.name) == DirectoryName::Deleted;
    (is_log || time.is_some()).then(|| (entry.name.clone(), time))
}

fn text_read(path: PathBuf) -> FileEffect<()> {
    FileEffect::Read { token: (), file: FileRef::new(path), position: 0, length: TEXT_BYTES_MAX }
}

/// The text that was read, or `None` for a missing file.
fn found_text(outcome: FileOutcome) -> IoResult<Option<String>> {
    match outcome.read() {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
