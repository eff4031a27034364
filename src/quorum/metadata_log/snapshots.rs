//! Generates and retains metadata snapshots (KIP-630; `SnapshotGenerator`, `KafkaRaftLog`).
//!
//! A snapshot is written in chunks to a `.part` file, synced and renamed. Retention then deletes
//! old snapshots and the log below the oldest remaining one. A failed snapshot loses nothing,
//! because the log still has its records, and is retried.

use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, Now, SortedMap, Token, millis};
use bytes::Bytes;
use commitlog::Files;
use config::SimpleSettings;
use io_api::{Effects, FileEffect, FileOutcome, FileRef, IoResult, Tunable};
use metadata::{Image, ImageRecords, VersionedRecord};
use raft::Raft;
use raft::snapshot::{Snapshot, SnapshotId, SnapshotWriter};
use shard_messages::Message;

use super::store::{Installed, PARTIAL_SUFFIX, Store};

/// The records to encode per turn.
const CHUNK_RECORDS: Tunable = Tunable::new("snapshot chunk", 1, ImageRecords::CHUNK_RECORDS);
const RETRY_BACKOFF: Duration = Duration::from_secs(60);
/// The longest time between two checks of the retention limits, as in `KafkaRaftClient`.
const RETENTION_INTERVAL: Duration = Duration::from_secs(60);
/// Kafka's suffix for a snapshot that it is about to delete.
const DELETED_SUFFIX: &str = ".deleted";

/// When to take and delete snapshots. `None` disables a rule.
#[derive(Clone, Copy, Debug)]
struct Policy {
    bytes_between: Option<u64>,
    interval: Option<Duration>,
    /// For the log and its snapshots together.
    retention_bytes: Option<u64>,
    retention_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
struct Retained {
    bytes: u64,
    /// The timestamp of its last record, if known.
    last_contained_ms: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct Snapshots {
    policy: Policy,
    retained: SortedMap<SnapshotId, Retained>,
    /// [`Store::appended_bytes`] at the start of the latest snapshot.
    appended_at_last: u64,
    /// When the interval makes the next snapshot due.
    due_at: Instant,
    /// No snapshot starts before this, after a failure.
    retry_at: Instant,
    /// When the retention limits are checked next.
    retention_at: Instant,
    in_progress: Option<InProgress>,
}

impl Snapshots {
    pub(crate) fn new(settings: &SimpleSettings) -> Self {
        let interval = millis(settings.metadata_log_max_snapshot_interval_ms);
        let bytes_between = settings.metadata_log_max_record_bytes_between_snapshots;
        Self {
            policy: Policy {
                bytes_between: u64::try_from(bytes_between).ok(),
                interval: (interval > Duration::ZERO).then_some(interval),
                retention_bytes: u64::try_from(settings.metadata_max_retention_bytes).ok(),
                retention_ms: Some(settings.metadata_max_retention_ms).filter(|ms| *ms >= 0),
            },
            retained: SortedMap::new(),
            appended_at_last: 0,
            due_at: Instant::FAR_FUTURE,
            retry_at: Instant::ZERO,
            retention_at: Instant::FAR_FUTURE,
            in_progress: None,
        }
    }

    /// Registers the snapshots among `files` and deletes leftovers of a crash.
    pub(super) fn on_listed(
        &mut self,
        files: &[(String, u64)],
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        for (name, bytes) in files {
            let stem =
                name.strip_suffix(PARTIAL_SUFFIX).or_else(|| name.strip_suffix(DELETED_SUFFIX));
            // Kafka's partial snapshots have more than the id in their names.
            if stem.is_some_and(|stem| stem.ends_with(SnapshotId::SUFFIX)) {
                store.remove_snapshot(store.file(name), effects);
            } else if let Some(id) = SnapshotId::of_file_name(name) {
                self.retain(id, *bytes, None);
            }
        }
        // The loader reads the latest one.
        for id in self.retained.keys().rev().skip(1) {
            store.read_snapshot_head(*id, effects);
        }
    }

    pub(crate) fn on_head_read(&mut self, id: SnapshotId, head: Bytes) {
        self.set_timestamp(id, Snapshot::last_contained_ms_of(head));
    }

    pub(super) fn set_timestamp(&mut self, id: SnapshotId, last_contained_ms: Option<i64>) {
        if let Some(snapshot) = self.retained.get_mut(&id) {
            snapshot.last_contained_ms = last_contained_ms;
        }
    }

    pub(crate) fn on_loaded(
        &mut self,
        now: Now,
        raft: &mut Raft,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        self.restart_interval(now);
        self.apply_retention(now, raft, store, effects);
    }

    /// When [`Self::apply_retention_if_due`] has work.
    pub(crate) fn next_timer(&self) -> Instant {
        self.retention_at
    }

    /// Snapshots also age, and the log also grows, while no snapshot is taken.
    pub(crate) fn apply_retention_if_due(
        &mut self,
        now: Now,
        raft: &mut Raft,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        if self.retention_at <= now.mono {
            self.apply_retention(now, raft, store, effects);
        }
    }

    /// Starts a snapshot of the committed `image` if one is due.
    pub(crate) fn start_if_due(
        &mut self,
        now: Now,
        image: &Arc<Image>,
        raft: &Raft,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        if !self.is_due(now, store.appended_bytes()) {
            return;
        }
        let last = image.provenance();
        let id = SnapshotId {
            end_offset: last.last_offset.plus(1),
            epoch: LeaderEpoch(last.last_epoch),
        };
        // Without a snapshot, the image is empty until the node learns the high watermark.
        let latest = self.retained.keys().next_back().unwrap_or(&SnapshotId::BOOTSTRAP);
        if id.end_offset <= latest.end_offset {
            return;
        }
        self.appended_at_last = store.appended_bytes();
        self.restart_interval(now);
        let (kraft_version, voters) = raft.voters_before(id.end_offset);
        let mut writer = SnapshotWriter::new(id.epoch, now.wall_ms);
        let head = writer.begin(&Snapshot {
            last_contained_ms: last.last_timestamp_ms,
            kraft_version,
            voters: voters.filter(|_| kraft_version > 0).cloned(),
            values: Vec::new(),
        });
        let file = store.file(&format!("{}{PARTIAL_SUFFIX}", id.file_name()));
        let records = ImageRecords::new(Arc::clone(image))
            .with_chunk_records(CHUNK_RECORDS.count(store.tuning()));
        let (partial, path) = (file.clone(), store.directory().join(id.file_name()));
        let procedure = store.write_snapshot(effects, |files| {
            write(files, (partial, path), (writer, head), records)
        });
        self.in_progress =
            Some(InProgress { id, last_contained_ms: last.last_timestamp_ms, file, procedure });
    }

    pub(crate) fn on_written(
        &mut self,
        now: Now,
        result: IoResult<u64>,
        raft: &mut Raft,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        let Some(InProgress { id, last_contained_ms, file, .. }) = self.in_progress.take() else {
            return;
        };
        match result {
            Ok(bytes) => {
                self.retain(id, bytes, Some(last_contained_ms));
                raft.add_snapshot(id, bytes);
                tracing::info!(snapshot = id.file_name(), bytes, "wrote a metadata snapshot");
                self.apply_retention(now, raft, store, effects);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to write a metadata snapshot; will retry");
                self.retry_at = now.mono + RETRY_BACKOFF;
                self.due_at = self.retry_at;
                store.remove_snapshot(file, effects);
            }
        }
    }

    /// Deletes all local snapshots in favour of one that was fetched from the leader.
    pub(crate) fn replace_all(
        &mut self,
        installed: &Installed,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        if let Some(snapshot) = self.in_progress.take() {
            store.cancel_snapshot(snapshot.procedure);
            store.remove_snapshot(snapshot.file, effects);
        }
        for id in std::mem::take(&mut self.retained).into_keys() {
            store.remove_snapshot(store.file(&id.file_name()), effects);
        }
        self.retain(installed.id, installed.bytes, Some(installed.snapshot.last_contained_ms));
        self.appended_at_last = store.appended_bytes();
    }

    fn apply_retention(
        &mut self,
        now: Now,
        raft: &mut Raft,
        store: &mut Store,
        effects: &mut Effects<Message>,
    ) {
        self.retention_at = now.mono + RETENTION_INTERVAL;
        while let Some(id) = self.pop_expired(now, store.log_bytes()) {
            raft.drop_snapshot(id);
            let (oldest, _) = self.retained.first_key_value().expect("the latest is kept");
            store.delete_before(now, oldest.end_offset, effects);
            store.remove_snapshot(store.file(&id.file_name()), effects);
        }
    }

    /// Removes the oldest snapshot if it exceeds a retention limit and is not the only one.
    fn pop_expired(&mut self, now: Now, log_bytes: u64) -> Option<SnapshotId> {
        let (&id, oldest) = self.retained.first_key_value().filter(|_| self.retained.len() > 1)?;
        let bytes = log_bytes + self.retained.values().map(|it| it.bytes).sum::<u64>();
        let age_ms = oldest.last_contained_ms.map(|last_ms| now.wall_ms.saturating_sub(last_ms));
        let is_expired = self.policy.retention_bytes.is_some_and(|limit| bytes > limit)
            || age_ms.zip(self.policy.retention_ms).is_some_and(|(age, limit)| age > limit);
        if is_expired {
            self.retained.remove(&id);
        }
        is_expired.then_some(id)
    }

    fn retain(&mut self, id: SnapshotId, bytes: u64, last_contained_ms: Option<i64>) {
        self.retained.insert(id, Retained { bytes, last_contained_ms });
    }

    fn restart_interval(&mut self, now: Now) {
        self.due_at = self.policy.interval.map_or(Instant::FAR_FUTURE, |it| now.mono + it);
    }

    fn is_due(&self, now: Now, appended_bytes: u64) -> bool {
        let growth = appended_bytes.saturating_sub(self.appended_at_last);
        let has_grown = self.policy.bytes_between.is_some_and(|limit| growth >= limit);
        self.in_progress.is_none()
            && self.retry_at <= now.mono
            && (has_grown || self.due_at <= now.mono)
    }
}

/// A snapshot that is being written.
#[derive(Debug)]
struct InProgress {
    id: SnapshotId,
    last_contained_ms: i64,
    file: FileRef,
    procedure: Token,
}

/// Writes a chunk in each turn, and then renames `file` to `path` durably. Returns its size.
async fn write(
    files: Files,
    (file, path): (FileRef, PathBuf),
    (mut writer, head): (SnapshotWriter, Bytes),
    records: ImageRecords,
) -> IoResult<u64> {
    let mut size = 0;
    let mut append = |parts: Vec<Bytes>| {
        let position = size;
        size += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        FileEffect::Write { token: (), file: file.clone(), position, parts }
    };
    let truncation = FileEffect::Truncate { token: (), file: file.clone(), length: 0 };
    files.all(vec![truncation, append(vec![head])], FileOutcome::done).await?;
    for chunk in records {
        files.one(append(batches(&mut writer, chunk))).await.done()?;
    }
    files.one(append(vec![writer.end()])).await.done()?;
    files.sync_and_rename(&file, path.clone()).await?;
    files.sync_directory(path.parent().expect("a snapshot is in a directory")).await?;
    Ok(size)
}

fn batches(writer: &mut SnapshotWriter, records: Vec<VersionedRecord>) -> Vec<Bytes> {
    let encode = |record: &VersionedRecord| record.encode().expect("replayed records encode");
    let values: Vec<Bytes> = records.iter().map(encode).collect();
    let (mut rest, mut batches) = (&*values, Vec::new());
    while !rest.is_empty() {
        let (bytes, count) = writer.batch(rest);
        batches.push(bytes);
        rest = &rest[count..];
    }
    batches
}

#[cfg(test)]
mod tests {
    use base::Offset;

    use super::*;
    use crate::testing::{NOW, config_with};

    #[test]
    fn retention_deletes_by_size_and_age_but_keeps_the_latest() {
        let limits =
            [("metadata.max.retention.bytes", "1000"), ("metadata.max.retention.ms", "50")];
        let mut snapshots = Snapshots::new(&config_with(&limits).simple);
        let id = |offset| SnapshotId { end_offset: Offset(offset), epoch: LeaderEpoch(1) };
        (1..=3).for_each(|offset| snapshots.retain(id(offset), 100, Some(0)));
        let at = |wall_ms| Now { wall_ms, ..NOW };
        assert_eq!(snapshots.pop_expired(at(50), 700), None);
        assert_eq!(snapshots.pop_expired(at(50), 701), Some(id(1)));
        assert_eq!(snapshots.pop_expired(at(51), 0), Some(id(2)));
        assert_eq!(snapshots.pop_expired(at(51), 5_000), None);
    }
}
