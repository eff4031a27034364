//! The files of the metadata log: segments (through `commitlog`), snapshots and `quorum-state`.
//!
//! Operations complete through [`StoreEvent`]s. Appends are buffered while the disk is full or the
//! log is being truncated.

mod committed;
mod download;
mod files;
mod io;
mod reads;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use base::{
    Duration, Instant, LeaderEpoch, Now, Offset, PartitionIndex, Token, TopicPartition, Uuid,
};
use bytes::{Bytes, BytesMut};
use commitlog::{
    AppendBatch, AppendError, Checkpoints, Files, Log, LogConfig, LogEvent, LogParams, LogState,
    LogStep, ReadRequest,
};
use io_api::{
    Effects, FileEffect, FileOutcome, FileRef, IoErrorKind, IoResult, ListedSizes, Tunable, Tuning,
};
use metadata::Image;
use raft::snapshot::{Snapshot, SnapshotId};
use records::Batch;
use shard_messages::Message;

use committed::CommittedFile;
pub(crate) use download::DownloadError;
use download::SnapshotDownloader;
pub(crate) use files::Found;
use io::Io;
use reads::RangeReads;
pub(crate) use reads::StoreReadError;

pub(super) const ELECTION_FILE: &str = "quorum-state";
/// Holds the committed offset. A log that ends below it is corrupt, not torn by a crash.
pub(super) const COMMITTED_FILE: &str = "committed-offset-checkpoint";
/// Holds the message with which the node stopped, and prevents a start.
pub const CONFLICT_FILE: &str = "history-conflict";
/// The suffix of a snapshot that is being written or fetched, as in Kafka.
pub(super) const PARTIAL_SUFFIX: &str = ".part";
/// Enough for a snapshot's first batch.
const SNAPSHOT_HEAD_BYTES: u32 = 64 << 10;
const LOAD_CHUNK_BYTES: Tunable = Tunable::new("metadata load", 200, 4 << 20);
const DISK_FULL_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum StoreEvent {
    /// The outcome of [`Store::find_files`].
    Found(Found),
    /// Empty if the read failed.
    SnapshotHeadRead(SnapshotId, Bytes),
    /// The size of the file of [`Store::write_snapshot`], which is durable.
    SnapshotWritten(IoResult<u64>),
    /// `quorum-state` is durable.
    ElectionWritten,
    /// The log is ready for reads and appends.
    Opened,
    /// The outcome of [`Store::load_from`]; empty at the end of the log.
    Loaded(Bytes),
    /// The log is durable below this offset.
    Synced(Offset),
    /// The truncation is durable.
    Truncated,
    /// The outcome of [`Store::read_range`].
    RangeRead(Token, Result<Bytes, StoreReadError>),
    /// The outcome of [`Store::read_snapshot_chunk`].
    SnapshotChunkRead(Token, Result<Bytes, StoreReadError>),
    /// A fetched snapshot is durable, and the log is empty and starts at its end offset.
    SnapshotInstalled(Box<Installed>),
    /// A fetched snapshot is invalid or did not fit. The log is unchanged.
    SnapshotRejected(SnapshotId, DownloadError),
    Closed,
    /// A fatal I/O error or corruption.
    Failed(String),
}

/// The result of a procedure.
enum Finished {
    Event(StoreEvent),
    Found(Found, ListedSizes),
    Election,
    /// The offset that [`COMMITTED_FILE`] now has.
    Committed(IoResult<Offset>),
    /// A fetched snapshot is durable under its final name.
    Fetched(Box<Installed>),
    Rejected((SnapshotId, FileRef), DownloadError),
}

/// A period in which writes are pending and the log has completed no sync.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskWait {
    pub(crate) since: Instant,
    /// Whether a write has failed. Otherwise the disk may only be slow.
    pub(crate) lacks_space: bool,
}

/// A validated snapshot from the leader.
#[derive(Debug)]
pub(crate) struct Installed {
    pub(crate) id: SnapshotId,
    /// The size of its file.
    pub(crate) bytes: u64,
    pub(crate) snapshot: Snapshot,
    pub(crate) image: Image,
}

/// The purpose of a file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Log(LogStep),
    /// A procedure and the tag of its effect.
    Procedure(Token, usize),
    ReadSnapshotHead(SnapshotId),
    ReadSnapshotChunk(Token),
    /// A range read and the index of its part.
    ReadRange(Token, usize),
    RemoveSnapshot,
    WriteDownload,
}

#[derive(Debug)]
enum Truncation {
    /// Removes the records from this offset on, which diverge from the leader's.
    Diverged(Offset),
    /// Empties the log for a fetched snapshot.
    Install(Box<Installed>),
    /// Empties a log that was found behind its snapshot at startup.
    Stale(SnapshotId),
}

/// The progress of [`Store::close`], with the offset for [`COMMITTED_FILE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    NotBegun,
    Log(Offset),
    /// An earlier write of the file may be in flight.
    LogClosed(Offset),
    LastWrite,
}

#[derive(Debug)]
pub(crate) struct Store {
    directory: PathBuf,
    io: Io,
    log: Option<Log>,
    log_config: LogConfig,
    log_effects: Vec<FileEffect<LogStep>>,
    log_events: Vec<LogEvent>,
    reads: RangeReads,
    downloader: SnapshotDownloader,
    /// The procedure that writes `quorum-state`.
    election_write: Option<Token>,
    /// When to resume it; set while the disk is full.
    election_retry_at: Option<Instant>,
    /// The latest snapshot, while the log is being opened.
    opening: Option<SnapshotId>,
    committed_file: CommittedFile,
    closing: Closing,
    truncation: Option<Truncation>,
    needs_sync: bool,
    appended_bytes: u64,
    /// Appended batches that are not in a segment file yet, in order.
    unwritten: VecDeque<Batch>,
    /// When to retry `unwritten`; set while the disk is full.
    retry_at: Option<Instant>,
    wait: Option<DiskWait>,
}

impl Store {
    pub(crate) fn new(directory: PathBuf, log_config: LogConfig) -> Self {
        Self {
            io: Io::new(),
            log: None,
            log_config,
            log_effects: Vec::new(),
            log_events: Vec::new(),
            reads: RangeReads::new(directory.clone()),
            downloader: SnapshotDownloader::new(directory.clone()),
            election_write: None,
            election_retry_at: None,
            opening: None,
            committed_file: CommittedFile::new(directory.join(COMMITTED_FILE)),
            closing: Closing::NotBegun,
            truncation: None,
            needs_sync: false,
            appended_bytes: 0,
            unwritten: VecDeque::new(),
            retry_at: None,
            wait: None,
            directory,
        }
    }

    pub(crate) fn tuning(&self) -> Tuning {
        self.log_config.tuning
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The directory with `meta.properties`.
    pub(crate) fn log_dir(&self) -> &Path {
        self.directory.parent().unwrap_or(&self.directory)
    }

    /// The offset in [`COMMITTED_FILE`].
    pub(super) fn stored_committed(&self) -> Offset {
        self.committed_file.stored()
    }

    pub(super) fn file(&self, name: &str) -> FileRef {
        FileRef::new(self.directory.join(name))
    }

    /// The log's start and end offsets.
    pub(super) fn offsets(&self) -> (Offset, Offset) {
        let log = self.log.as_ref().expect("the log is open");
        (log.log_start_offset(), log.end_offset())
    }

    /// The bytes loaded and appended since startup.
    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.log.as_ref().map_or(0, Log::size_bytes)
    }

    /// Whether the last write failed for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        self.retry_at.is_some()
    }

    pub(crate) fn wait(&self) -> Option<DiskWait> {
        self.wait
    }

    fn track_wait(&mut self, now: Instant) {
        let mut wait = self.wait.unwrap_or(DiskWait { since: now, lacks_space: false });
        wait.lacks_space |= self.is_full()
            || self.election_retry_at.is_some()
            || self.log.as_ref().is_some_and(Log::waits_for_space)
            || self.downloader.has_failed();
        self.wait = self.is_waiting().then_some(wait);
    }

    /// Whether raft cannot continue until a write succeeds.
    fn is_waiting(&self) -> bool {
        !self.unwritten.is_empty()
            || self.log.as_ref().is_some_and(|log| log.flushed_end_offset() < log.end_offset())
            || self.election_write.is_some()
            || self.truncation.is_some()
            || self.downloader.has_failed()
    }

    /// Whether the write backlog is too large for further appends.
    pub(crate) fn is_congested(&self) -> bool {
        self.log.as_ref().map_or(0, Log::unwritten_bytes) >= commitlog::UNWRITTEN_BYTES_MAX / 2
    }

    pub(crate) fn take_events(&mut self) -> Vec<StoreEvent> {
        self.io.take_events()
    }

    // Opening.

    /// Reads everything but the log.
    pub(crate) fn find_files(&mut self, effects: &mut Effects<Message>) {
        self.io.run(effects, |files| files::find(files, self.directory.clone()));
    }

    pub(super) fn read_snapshot_head(&mut self, id: SnapshotId, effects: &mut Effects<Message>) {
        let (token, file) = (Step::ReadSnapshotHead(id), self.file(&id.file_name()));
        self.io.submit(
            FileEffect::Read { token, file, position: 0, length: SNAPSHOT_HEAD_BYTES },
            effects,
        );
    }

    /// Opens or creates the log that continues the latest snapshot. `is_required` says that it must
    /// reach the offset in [`COMMITTED_FILE`].
    pub(super) fn open_log(
        &mut self,
        found: &Found,
        is_required: bool,
        effects: &mut Effects<Message>,
    ) {
        let has_log = found.files.iter().any(|(name, _)| name.ends_with(".log"));
        // A crash during segment deletion can leave gaps below the snapshot. They are harmless.
        let snapshot = found.snapshot.as_ref().map_or(SnapshotId::BOOTSTRAP, |(id, _)| *id);
        self.opening = Some(snapshot);
        self.committed_file.on_stored(Some(found.committed));
        let committed = if is_required { found.committed } else { Offset(0) };
        let is_log_needed = committed > snapshot.end_offset;
        if !has_log && is_log_needed {
            return self.fail_corrupt(&format!(
                "{} has no segments, though the log reached {committed}",
                self.directory.display(),
            ));
        }
        let params = LogParams {
            directory: self.directory.clone(),
            partition: TopicPartition {
                topic: controller::METADATA_TOPIC.into(),
                partition: PartitionIndex(0),
            },
            topic_id: Uuid::METADATA_TOPIC,
            renames_strays: false,
            config: self.log_config.clone(),
        };
        // As in Kafka, every start recovers the whole log, because its end decides elections.
        let checkpoints = Checkpoints {
            clean_shutdown: false,
            recovery_point: Offset(0),
            log_start_offset: snapshot.end_offset,
            first_dirty: None,
            required_end: if is_log_needed { committed } else { Offset(0) },
            topic_id: None,
        };
        self.log = Some(match has_log {
            true => Log::open(params, checkpoints, &mut self.log_effects),
            false => Log::create_at(params, snapshot.end_offset, &mut self.log_effects),
        });
        self.submit_log_effects(effects);
    }

    /// Finishes a snapshot installation that a crash interrupted
    /// (`KafkaRaftLog.truncateToLatestSnapshot`).
    fn on_opened(&mut self, now: Now, effects: &mut Effects<Message>) {
        let log = self.log.as_ref().expect("the log is open");
        let snapshot = self.opening.take().expect("the log is opened once");
        let start = snapshot.end_offset;
        self.committed_file.limit_to(log.end_offset().max(start));
        let epoch = log.latest_leader_epoch().unwrap_or(LeaderEpoch::NONE);
        if (epoch, log.end_offset()) < (snapshot.epoch, start) && self.offsets() != (start, start) {
            tracing::info!(snapshot = snapshot.file_name(), "resetting the metadata log");
            return self.start_truncation(now, Truncation::Stale(snapshot), effects);
        }
        self.io.emit(StoreEvent::Opened);
    }

    fn fail_corrupt(&mut self, problem: &str) {
        let log_dir = self.log_dir().display();
        self.io.fail(format!(
            "{problem}. Restore the directory from a backup or, if other controllers have the log, \
             remove meta.properties and __cluster_metadata-0 from {log_dir} and format it again"
        ));
    }

    // Reading.

    /// Reads the next chunk of the log at startup.
    pub(super) fn load_from(&mut self, from: Offset, effects: &mut Effects<Message>) {
        self.read(
            None,
            (from, self.offsets().1),
            LOAD_CHUNK_BYTES.get(self.log_config.tuning),
            effects,
        );
    }

    /// Reads complete batches up to `bytes_max`, but at least one, unwritten ones included. Waits
    /// for a truncation in progress. Fails if no batch starts at `from`.
    pub(crate) fn read_range(
        &mut self,
        id: Token,
        (from, up_to): (Offset, Offset),
        bytes_max: u32,
        effects: &mut Effects<Message>,
    ) {
        match self.read_unwritten(from, up_to, bytes_max) {
            Some(bytes) => self.io.emit(StoreEvent::RangeRead(id, Ok(bytes))),
            None => self.read(Some(id), (from, up_to), bytes_max, effects),
        }
    }

    fn read_unwritten(&self, from: Offset, up_to: Offset, bytes_max: u32) -> Option<Bytes> {
        let first = self.unwritten.partition_point(|batch| batch.header().base_offset < from);
        let mut batches = self.unwritten.range(first..);
        let first = batches.next().filter(|it| it.header().base_offset == from && from < up_to)?;
        let mut bytes = BytesMut::from(&**first.bytes());
        for batch in batches.take_while(|batch| batch.header().base_offset < up_to) {
            if bytes.len() + batch.bytes().len() > bytes_max as usize {
                break;
            }
            bytes.extend_from_slice(batch.bytes());
        }
        Some(bytes.freeze())
    }

    fn read(
        &mut self,
        fetch: Option<Token>,
        (offset, up_to): (Offset, Offset),
        bytes_max: u32,
        effects: &mut Effects<Message>,
    ) {
        let request = ReadRequest { offset, up_to, bytes_max, at_least_one: true };
        let read = self.reads.add(fetch, request);
        self.start_reads(&[read], effects);
    }

    fn start_reads(&mut self, reads: &[Token], effects: &mut Effects<Message>) {
        let log = self.log.as_mut().expect("the log is open");
        for read in reads {
            self.reads.start(*read, log, self.truncation.is_some(), &mut self.io, effects);
        }
    }

    // Snapshots.

    /// Reads `length` bytes, or fewer at the end of the file. Fails if the snapshot was deleted.
    pub(crate) fn read_snapshot_chunk(
        &mut self,
        id: Token,
        (snapshot, position): (SnapshotId, u64),
        length: u32,
        effects: &mut Effects<Message>,
    ) {
        let (token, file) = (Step::ReadSnapshotChunk(id), self.file(&snapshot.file_name()));
        self.io.submit(FileEffect::Read { token, file, position, length }, effects);
    }

    /// Runs `write`, and returns its id for [`Store::cancel_snapshot`].
    pub(super) fn write_snapshot<F: Future<Output = IoResult<u64>> + Send + 'static>(
        &mut self,
        effects: &mut Effects<Message>,
        write: impl FnOnce(Files) -> F,
    ) -> Token {
        self.io.run(effects, |files| {
            let written = write(files);
            async { Ok(Finished::Event(StoreEvent::SnapshotWritten(written.await))) }
        })
    }

    pub(super) fn cancel_snapshot(&mut self, id: Token) {
        self.io.cancel(id);
    }

    pub(super) fn remove_snapshot(&mut self, file: FileRef, effects: &mut Effects<Message>) {
        self.io.remove_snapshot(file, effects);
    }

    /// Stores the next chunk of a fetched snapshot. Position 0 abandons the previous download. Lack
    /// of space is reported at installation.
    pub(crate) fn write_snapshot_chunk(
        &mut self,
        part: (SnapshotId, u64),
        bytes: Bytes,
        effects: &mut Effects<Message>,
    ) {
        self.downloader.write(part, bytes, &mut self.io, effects);
    }

    /// Replaces the log with the fetched snapshot. A crash leaves either the old log, or the
    /// snapshot and an empty log. A snapshot that contradicts `committed` is rejected.
    pub(crate) fn install_snapshot(
        &mut self,
        id: SnapshotId,
        committed: Image,
        effects: &mut Effects<Message>,
    ) {
        assert!(self.truncation.is_none(), "truncations do not overlap");
        self.downloader.finish(id, committed, &mut self.io, effects);
    }

    // Writing.

    /// Replaces `quorum-state`. The previous write must have completed.
    pub(crate) fn write_election(&mut self, text: String, effects: &mut Effects<Message>) {
        assert!(self.election_write.is_none(), "quorum-state writes do not overlap");
        let path = self.directory.join(ELECTION_FILE);
        self.election_write =
            Some(self.io.run(effects, |it| files::write_election(it, path, text)));
    }

    /// Appends a batch. It is written and synced at the end of the turn.
    pub(crate) fn append(&mut self, now: Now, batch: &Batch) {
        self.count(batch);
        self.downloader.on_log_usable();
        self.unwritten.push_back(batch.clone());
        if self.retry_at.is_none() && self.truncation.is_none() {
            self.append_to_log(now, batch);
        }
    }

    /// Adds a batch to [`Store::appended_bytes`].
    pub(super) fn count(&mut self, batch: &Batch) {
        self.appended_bytes += batch.bytes().len() as u64;
    }

    fn append_to_log(&mut self, now: Now, batch: &Batch) {
        let log = self.log.as_mut().expect("the log is open");
        let append = [AppendBatch::stamped(batch.header().write(), batch)];
        let appended = match log.append(now, &append) {
            // Raft has accepted the batch, so it gets a segment of its own.
            Err(AppendError::TooLarge { .. }) => log.append_copied(now, &append),
            appended => appended,
        };
        match appended {
            Ok(info) => assert_eq!(info.base_offset, batch.header().base_offset),
            // The log is still rolling back a write that did not fit.
            Err(AppendError::Busy) if !self.is_congested() => {
                self.retry_at = Some(now.mono + DISK_FULL_BACKOFF);
            }
            // The node is stopping, or has reported a failure. The batch is never acknowledged.
            Err(AppendError::NotOpen) => return,
            Err(error) => {
                let directory = self.directory.display();
                return self.io.fail(format!("Cannot append to the log in {directory}: {error}"));
            }
        }
        self.needs_sync = true;
    }

    fn retry_unwritten(&mut self, now: Now) {
        self.retry_at = None;
        for batch in self.unwritten.clone() {
            if self.retry_at.is_none() {
                self.append_to_log(now, &batch);
            }
        }
    }

    fn on_written(&mut self, end: Offset) {
        // A write above the truncation point is not one of the batches appended since.
        let end = match self.truncation {
            Some(Truncation::Diverged(from)) => end.min(from),
            _ => end,
        };
        while self.unwritten.pop_front_if(|batch| batch.header().next_offset() <= end).is_some() {}
    }

    /// Deletes the segments below `offset`. A follower may not have written that far yet.
    pub(super) fn delete_before(
        &mut self,
        now: Now,
        offset: Offset,
        effects: &mut Effects<Message>,
    ) {
        let log = self.log.as_mut().expect("the log is open");
        let offset = offset.min(log.written_end_offset());
        log.delete_records(now, offset, &mut self.log_effects).expect("the offset is in the log");
        self.submit_log_effects(effects);
    }

    /// Removes the records from `from` on. [`StoreEvent::Truncated`] is followed by a `Synced` for
    /// what remains. Does nothing if the log is closed or has failed.
    pub(crate) fn truncate(&mut self, now: Now, from: Offset, effects: &mut Effects<Message>) {
        self.start_truncation(now, Truncation::Diverged(from), effects);
    }

    fn start_truncation(
        &mut self,
        now: Now,
        truncation: Truncation,
        effects: &mut Effects<Message>,
    ) {
        assert!(self.truncation.is_none(), "truncations do not overlap");
        let log = self.log.as_mut().expect("the log is open");
        if log.state() != LogState::Open {
            return;
        }
        let (out, events) = (&mut self.log_effects, &mut self.log_events);
        match &truncation {
            Truncation::Diverged(from) => log.truncate_to(now, *from, out, events),
            Truncation::Install(snapshot) => {
                log.truncate_fully_and_start_at(now, snapshot.id.end_offset, out, events)
            }
            Truncation::Stale(snapshot) => {
                log.truncate_fully_and_start_at(now, snapshot.end_offset, out, events)
            }
        }
        self.unwritten.retain(|batch| {
            matches!(truncation, Truncation::Diverged(from) if batch.header().base_offset < from)
        });
        self.retry_at = None;
        self.truncation = Some(truncation);
        self.reads.fail_waiting_fetches(&mut self.io);
        self.drain_log(now, effects);
    }

    fn on_truncated(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.downloader.on_log_usable();
        match self.truncation.take().expect("a truncation was in progress") {
            Truncation::Diverged(_) => self.io.emit(StoreEvent::Truncated),
            Truncation::Install(snapshot) => self.io.emit(StoreEvent::SnapshotInstalled(snapshot)),
            Truncation::Stale(_) => return self.io.emit(StoreEvent::Opened),
        }
        // Raft ignored the syncs during the truncation.
        let flushed = self.log.as_ref().expect("the log is open").flushed_end_offset();
        self.io.emit(StoreEvent::Synced(flushed));
        self.needs_sync = true;
        self.retry_unwritten(now);
        self.start_reads(&self.reads.waiting(), effects);
    }

    /// Writes and syncs the turn's appends.
    pub(crate) fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.track_wait(now.mono);
        let Some(log) = &mut self.log else { return };
        if log.needs_flush() {
            log.flush_turn(now, &mut self.log_effects);
        }
        if std::mem::take(&mut self.needs_sync) {
            log.request_sync(&mut self.log_effects);
        }
        self.submit_log_effects(effects);
    }

    /// Updates [`COMMITTED_FILE`] in the background. Only no-op records lie between `changed` and
    /// `committed`.
    pub(crate) fn store_committed(
        &mut self,
        now: Now,
        (committed, changed): (Offset, Offset),
        effects: &mut Effects<Message>,
    ) {
        // During a truncation, the durable records may be those that it removes.
        let Some(log) = self.log.as_ref().filter(|_| self.truncation.is_none()) else { return };
        let durable = committed.min(log.flushed_end_offset());
        self.committed_file.update(now.mono, (durable, changed), &mut self.io, effects);
    }

    // Closing.

    /// Writes `message` to [`CONFLICT_FILE`], and then fails with it.
    pub(crate) fn fail_for_good(&mut self, message: String, effects: &mut Effects<Message>) {
        let path = self.directory.join(CONFLICT_FILE);
        self.io.run(effects, |files| async move {
            if let Err(cause) = files.replace(path, format!("{message}\n")).await {
                tracing::warn!(%cause, "failed to write {CONFLICT_FILE}");
            }
            Ok(Finished::Event(StoreEvent::Failed(message)))
        });
    }

    /// Closes the log and records the `committed` offset in [`COMMITTED_FILE`].
    pub(crate) fn close(&mut self, now: Now, committed: Offset, effects: &mut Effects<Message>) {
        self.closing = Closing::Log(committed);
        match &mut self.log {
            Some(log) if log.state() == LogState::Open => {
                log.flush_turn(now, &mut self.log_effects);
                log.close(now, &mut self.log_effects, &mut self.log_events);
                self.drain_log(now, effects);
            }
            // Everything acknowledged is already durable.
            _ => self.io.emit(StoreEvent::Closed),
        }
    }

    fn finish_closing(&mut self, committed: Offset, effects: &mut Effects<Message>) {
        if self.committed_file.is_writing() {
            self.closing = Closing::LogClosed(committed);
        } else if committed > self.committed_file.stored() {
            self.closing = Closing::LastWrite;
            self.committed_file.store(committed, &mut self.io, effects);
        } else {
            self.io.emit(StoreEvent::Closed);
        }
    }

    fn on_committed_written(&mut self, result: IoResult<Offset>, effects: &mut Effects<Message>) {
        self.committed_file.on_stored(result.clone().ok());
        match result {
            Ok(_) => {}
            // The earlier offset stays valid. The log itself reports a full disk.
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {}
            Err(cause) if self.closing == Closing::NotBegun => {
                self.io.check::<()>(Err(cause));
            }
            Err(cause) => tracing::warn!(%cause, "failed to write {COMMITTED_FILE}"),
        }
        match self.closing {
            Closing::NotBegun | Closing::Log(_) => {}
            Closing::LogClosed(committed) => self.finish_closing(committed, effects),
            Closing::LastWrite => self.io.emit(StoreEvent::Closed),
        }
    }

    // Timers and completions.

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let log = self.log.as_ref().and_then(Log::next_timer);
        Instant::earliest([
            log,
            self.election_retry_at,
            self.retry_at,
            self.committed_file.next_timer(),
        ])
    }

    pub(crate) fn on_timer(&mut self, now: Now, effects: &mut Effects<Message>) {
        // The end of the turn starts the write or sets the timer again.
        self.committed_file.cancel_timer();
        if self.election_retry_at.take_if(|at| *at <= now.mono).is_some() {
            self.io.retry(self.election_write.expect("the write waits for space"), effects);
        }
        if self.retry_at.is_some_and(|at| at <= now.mono) {
            self.retry_unwritten(now);
        }
        if let Some(log) = &mut self.log {
            log.on_timer(now, &mut self.log_effects, &mut self.log_events);
            self.submit_log_effects(effects);
        }
    }

    pub(crate) fn on_file(
        &mut self,
        now: Now,
        token: Token,
        outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) {
        let Some((step, outcome)) = self.io.complete(token, outcome, effects) else { return };
        let result = self.on_step(now, step, outcome, effects);
        self.io.check(result);
    }

    fn on_step(
        &mut self,
        now: Now,
        step: Step,
        outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) -> IoResult<()> {
        let io = &mut self.io;
        match step {
            Step::Log(step) => {
                let log = self.log.as_mut().expect("the log started the operation");
                log.on_file(now, step, outcome, &mut self.log_effects, &mut self.log_events);
                self.drain_log(now, effects);
            }
            Step::Procedure(id, tag) => match io.on_procedure((id, tag), outcome, effects) {
                Some(finished) => self.on_finished(now, finished?, effects),
                // Only the write of `quorum-state` waits.
                None if io.waits_for_space(id) => {
                    self.election_retry_at = Some(now.mono + DISK_FULL_BACKOFF)
                }
                None => {}
            },
            Step::ReadSnapshotHead(id) => {
                io.emit(StoreEvent::SnapshotHeadRead(id, outcome.read().unwrap_or_default()));
            }
            Step::ReadSnapshotChunk(id) => {
                let part = match outcome.read() {
                    Err(error) if error.kind == IoErrorKind::NotFound => {
                        Err(StoreReadError::SnapshotDeleted(error))
                    }
                    result => Ok(result?),
                };
                io.emit(StoreEvent::SnapshotChunkRead(id, part));
            }
            Step::ReadRange(id, index) => self.reads.on_part(id, index, outcome.read()?, io),
            Step::RemoveSnapshot => {
                if let Err(error) = outcome.done() {
                    tracing::warn!(%error, "failed to delete an obsolete metadata snapshot");
                }
            }
            Step::WriteDownload => self.downloader.on_written(outcome.done(), io, effects),
        }
        Ok(())
    }

    fn on_finished(&mut self, now: Now, finished: Finished, effects: &mut Effects<Message>) {
        match finished {
            Finished::Event(event) => self.io.emit(event),
            Finished::Found(found, sizes) => {
                self.io.set_sizes(sizes);
                self.io.emit(StoreEvent::Found(found));
            }
            Finished::Election => {
                self.election_write = None;
                self.io.emit(StoreEvent::ElectionWritten);
            }
            Finished::Committed(result) => self.on_committed_written(result, effects),
            Finished::Fetched(it) => self.start_truncation(now, Truncation::Install(it), effects),
            Finished::Rejected(it, error) => {
                self.downloader.reject(it, error, &mut self.io, effects)
            }
        }
    }

    /// Submits the log's file operations and handles its events.
    fn drain_log(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.submit_log_effects(effects);
        for event in std::mem::take(&mut self.log_events) {
            match event {
                LogEvent::Opened(_) => self.on_opened(now, effects),
                LogEvent::Truncated => self.on_truncated(now, effects),
                LogEvent::Synced { end_offset } => {
                    self.wait = None;
                    self.io.emit(StoreEvent::Synced(end_offset));
                }
                LogEvent::Located { .. } => self.start_reads(&self.reads.waiting(), effects),
                LogEvent::Written { end_offset } => self.on_written(end_offset),
                LogEvent::RolledBack { cause, .. } => {
                    tracing::warn!(%cause, "waiting for disk space to append to the metadata log");
                    // The end of a truncation retries at once.
                    if self.truncation.is_none() {
                        self.retry_at = Some(now.mono + DISK_FULL_BACKOFF);
                    }
                }
                LogEvent::NoSpace { cause } => {
                    tracing::warn!(%cause, "waiting for disk space to open the metadata log");
                }
                LogEvent::Closed { end_offset } if let Closing::Log(committed) = self.closing => {
                    // On a full disk the local log can end below the high watermark.
                    self.finish_closing(committed.min(end_offset), effects);
                }
                // The next start recovers the log in either case.
                LogEvent::Closed { .. } | LogEvent::NotClosed { .. } => {
                    self.io.emit(StoreEvent::Closed)
                }
                LogEvent::Failed { cause } => drop(self.io.check::<()>(Err(cause))),
                LogEvent::Unreadable { message } => self.fail_corrupt(&message),
                _ => {}
            }
        }
    }

    fn submit_log_effects(&mut self, effects: &mut Effects<Message>) {
        self.io.submit_all(self.log_effects.drain(..).map(|effect| effect.map(Step::Log)), effects);
    }
}
