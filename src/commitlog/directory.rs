//! The shared files of a log directory: the checkpoints and the clean shutdown marker. It also
//! replays the journals, and renames and removes logs, before any log opens.

use std::collections::VecDeque;
use std::path::PathBuf;

use base::{Offset, SortedMap, TopicId, TopicPartition, Uuid};
use bytes::Bytes;
use io_api::{
    DirectoryEntry, ExpectedRead, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind,
    ListedSizes, Tunable, Tuning,
};

use crate::atomic_file::AtomicFile;
use crate::checkpoint_format;
use crate::deleted::{DeletionTime, Removals};
use crate::journal::{Replay, ReplayStep, is_journal_name};
use crate::names::{self, DirectoryName, parse_directory_name};
use crate::set_aside::SetAsideFile;
use crate::summary::{self, LogSummary, SummaryStep, SummaryWriter};

/// The largest checkpoint that is read, in bytes.
const TEXT_BYTES_MAX: u32 = 64 << 20;
/// Reads of `partition.metadata` in flight at startup.
const TOPIC_ID_READS_MAX: Tunable = Tunable::new("topic id reads", 1, 64);
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// One of the checkpoints of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckpointKind {
    /// `recovery-point-offset-checkpoint`: recovery checks nothing below it.
    RecoveryPoint,
    /// `log-start-offset-checkpoint`: only logs that do not begin at 0.
    LogStartOffset,
    /// `replication-offset-checkpoint`: the high watermarks.
    Replication,
    /// `cleaner-offset-checkpoint`: the first dirty offset of each log that was ever cleaned.
    Cleaner,
}

impl CheckpointKind {
    /// Every checkpoint.
    pub const ALL: [CheckpointKind; 4] = [
        CheckpointKind::RecoveryPoint,
        CheckpointKind::LogStartOffset,
        CheckpointKind::Replication,
        CheckpointKind::Cleaner,
    ];

    fn file_name(self) -> &'static str {
        match self {
            CheckpointKind::RecoveryPoint => "recovery-point-offset-checkpoint",
            CheckpointKind::LogStartOffset => "log-start-offset-checkpoint",
            CheckpointKind::Replication => "replication-offset-checkpoint",
            CheckpointKind::Cleaner => "cleaner-offset-checkpoint",
        }
    }
}

/// Routes the outcome of an effect. The owner keeps it while the effect is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryStep(Step);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Open,
    /// The read of the topic id of the log with this index, or the listing that confirms its
    /// summary. Future replicas follow the logs.
    TopicId(usize),
    Checkpoint(CheckpointKind),
    CleanShutdown,
    Summaries(SummaryStep),
    RemoveDeleted,
    /// The rename of the set-aside file with this key in [`Directory::deleting`].
    DeleteFile(usize),
    Prepare,
    Replay(ReplayStep),
    /// The search for journals at a clean shutdown, or the removal of one.
    DropJournals,
    /// The read of the future replica marker of the log with this index.
    FutureMarker(usize),
}

/// An event that a directory reports to its owner.
#[derive(Debug)]
pub enum DirectoryEvent {
    /// The directory was read, and is unchanged.
    Opened(Box<FoundDirectory>),
    /// The requested logs that have the future replica marker.
    FuturesFound(Vec<TopicPartition>),
    /// A checkpoint is durable.
    CheckpointWritten(CheckpointKind),
    /// The file of [`Directory::delete_file`] has this new name.
    FileDeleted(String, DeletionTime),
    /// The disk is full, and the previous checkpoint stays.
    CheckpointRefused,
    /// The disk is full, and [`Directory::retry_preparation`] must follow.
    PreparationRefused,
    /// The clean shutdown marker is durable. If the disk was too full for it, the next start
    /// recovers the logs.
    Closed,
    /// An I/O error has failed the directory.
    Failed {
        /// The error.
        cause: IoError,
    },
}

/// The contents of a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundDirectory {
    /// Whether the broker shut down cleanly.
    pub clean_shutdown: bool,
    /// The broker epoch at that shutdown, if known.
    pub broker_epoch: Option<i64>,
    /// Whether the checkpoint of the recovery points was read.
    pub has_checkpoints: bool,
    /// The recovery points.
    pub recovery_points: SortedMap<TopicPartition, Offset>,
    /// The log start offsets that are above their first segment's base offset.
    pub log_start_offsets: SortedMap<TopicPartition, Offset>,
    /// The high watermarks.
    pub high_watermarks: SortedMap<TopicPartition, Offset>,
    /// The first dirty offsets.
    pub first_dirty: SortedMap<TopicPartition, Offset>,
    /// The logs, each with the topic that its `partition.metadata` names, if it can be read.
    pub logs: Vec<(TopicPartition, Option<TopicId>)>,
    /// The summaries of the logs that are unchanged since a clean shutdown.
    pub summaries: SortedMap<TopicPartition, Bytes>,
    /// The future replicas.
    pub futures: Vec<FoundFuture>,
    /// The files with truncated committed records.
    pub set_aside: Vec<SetAsideFile>,
    /// The names of the deleted logs and files that an earlier process has left.
    pub deleted: Vec<(String, Option<DeletionTime>)>,
}

/// A future replica, which is to replace a log in another log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundFuture {
    /// The partition.
    pub partition: TopicPartition,
    /// The name of its directory.
    pub name: String,
    /// The topic that its `partition.metadata` names, if it can be read.
    pub topic_id: Option<TopicId>,
}

/// A rename that precedes the opening of logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renaming {
    /// The current name.
    pub from: String,
    /// The new name. With the name of a deleted log, the directory is removed at once.
    pub to: String,
    /// The log message.
    pub message: &'static str,
}

/// A log directory.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    reading: Option<Reading>,
    sizes: ListedSizes,
    /// What the read of a checkpoint or of the clean shutdown marker must return.
    expected: Option<ExpectedRead>,
    tuning: Tuning,
    found: FoundDirectory,
    /// The set-aside files that are being renamed: the old path, the new name and its time.
    deleting: SortedMap<usize, (PathBuf, String, DeletionTime)>,
    removals: Removals,
    /// Directories to remove once their names are durable.
    pending_removal: Vec<PathBuf>,
    preparation: Preparation,
    /// The first part of the preparation, if an earlier process has left journals.
    replay: Option<Replay>,
    /// Whether a journal was written after the clean shutdown marker, which then proves nothing.
    is_marker_stale: bool,
    /// The changes of the preparation that have not succeeded yet. They run one at a time.
    preparing: VecDeque<FileEffect<DirectoryStep>>,
    future_search: FutureSearch,
    writing: SortedMap<CheckpointKind, AtomicFile>,
    /// The newest entries that arrived during a write of the checkpoint.
    next: SortedMap<CheckpointKind, String>,
    closing: Option<Closing>,
    has_failed: bool,
}

/// The progress of [`Directory::prepare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Preparation {
    Idle,
    Running,
    AwaitingSpace,
}

/// The search for future replicas that already have the name of their log.
#[derive(Debug, Default)]
struct FutureSearch {
    logs: Vec<TopicPartition>,
    found: Vec<TopicPartition>,
    /// The reads in flight.
    left: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    Listing,
    Summaries,
    TopicIds { started: usize, in_flight: usize },
    CleanShutdown,
    Checkpoint(CheckpointKind),
}

#[derive(Debug)]
struct Closing {
    broker_epoch: i64,
    /// The effects of [`Step::DropJournals`] in flight.
    dropping: usize,
    marker: Option<AtomicFile>,
    summaries: SummaryWriter,
    is_over: bool,
}

type Out = Vec<FileEffect<DirectoryStep>>;

impl Directory {
    /// Reads the directory at `path`, and changes nothing.
    pub fn open(path: PathBuf, tuning: Tuning, out: &mut Out) -> Self {
        let directory = path.clone();
        out.push(FileEffect::List { token: DirectoryStep(Step::Open), directory });
        Self {
            path,
            reading: Some(Reading::Listing),
            sizes: ListedSizes::default(),
            expected: None,
            tuning,
            found: FoundDirectory::default(),
            deleting: SortedMap::new(),
            removals: Removals::default(),
            pending_removal: Vec::new(),
            preparation: Preparation::Idle,
            replay: None,
            is_marker_stale: false,
            preparing: VecDeque::new(),
            future_search: FutureSearch::default(),
            writing: SortedMap::new(),
            next: SortedMap::new(),
            closing: None,
            has_failed: false,
        }
    }

    /// A failed directory, which issues no effects and reports no events.
    pub fn offline(path: PathBuf) -> Self {
        Self {
            reading: None,
            has_failed: true,
            ..Self::open(path, Tuning::DEFAULT, &mut Vec::new())
        }
    }

    /// Takes the outcome of one of its effects.
    pub fn on_file(
        &mut self,
        step: DirectoryStep,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) {
        if self.has_failed {
            return;
        }
        let result = match step.0 {
            Step::Open => self.on_read(outcome, out, events),
            Step::TopicId(index) => self.on_topic_id(index, outcome, out),
            Step::Checkpoint(kind) => self.on_checkpoint(kind, outcome, out, events),
            Step::CleanShutdown => self.on_marker(outcome, out, events),
            Step::Summaries(step) => {
                let closing = self.closing.as_mut().expect("the directory is being closed");
                closing.summaries.on_file(step, &outcome);
                return self.write_summaries(out, events);
            }
            Step::RemoveDeleted => {
                self.removals.on_done(outcome.done()).map(|next| submit_removal(next, out))
            }
            Step::DeleteFile(key) => self.on_file_deleted(key, outcome, out, events),
            Step::Prepare => {
                let result = outcome.done().map(|()| _ = self.preparing.pop_front());
                self.on_prepared(result, out, events)
            }
            Step::Replay(step) => {
                let result = self.replay.as_mut().expect("it is running").on_file(step, outcome);
                self.on_prepared(result, out, events)
            }
            Step::DropJournals => self.on_drop_journals(outcome, out),
            Step::FutureMarker(index) => self.on_future_marker(index, outcome, events),
        };
        if let Err(cause) = result {
            self.has_failed = true;
            events.push(DirectoryEvent::Failed { cause });
        }
    }

    /// Writes a checkpoint with the entries of all shards. During a write, only the newest request
    /// is kept.
    pub fn write_checkpoint(&mut self, kind: CheckpointKind, text: String, out: &mut Out) {
        if self.has_failed {
            return;
        }
        if self.writing.contains_key(&kind) {
            self.next.insert(kind, text);
            return;
        }
        let path = self.path.join(kind.file_name());
        let token = DirectoryStep(Step::Checkpoint(kind));
        let file = AtomicFile::replace(path, text, token, out);
        self.writing.insert(kind, file);
    }

    /// Removes the journals, and writes the clean shutdown marker after the checkpoints in flight.
    /// The logs' [summaries](crate::Log::summary) follow. All logs must be closed.
    pub fn close(&mut self, broker_epoch: i64, logs: Vec<(TopicPartition, Bytes)>, out: &mut Out) {
        assert!(
            self.replay.is_none() || self.has_failed,
            "a clean shutdown marker would void the journals that await their replay"
        );
        let (marker, summaries) = (None, SummaryWriter::new(logs));
        self.closing =
            Some(Closing { broker_epoch, dropping: 1, marker, summaries, is_over: false });
        let (token, directory) = (DirectoryStep(Step::DropJournals), self.path.clone());
        out.push(FileEffect::List { token, directory });
    }

    /// Checks the logs for the future replica marker. [`DirectoryEvent::FuturesFound`] follows.
    pub fn find_futures(&mut self, logs: Vec<TopicPartition>, out: &mut Out) {
        let left = logs.len();
        for (index, log) in logs.iter().enumerate() {
            let name = format!("{log}/{}", names::FUTURE_MARKER);
            self.read_file(Step::FutureMarker(index), &name, out);
        }
        self.future_search = FutureSearch { logs, found: Vec::new(), left };
    }

    /// Replays the journals, removes the clean shutdown marker and applies the renames, durably.
    /// Logs can be opened once the directory is idle.
    pub fn prepare(&mut self, renames: Vec<Renaming>, out: &mut Out) {
        if self.has_failed {
            return;
        }
        let (token, path) = (DirectoryStep(Step::Prepare), self.path.join(CLEAN_SHUTDOWN));
        self.preparing.push_back(FileEffect::Remove { token, path, files: Vec::new() });
        for Renaming { from, to, message } in renames {
            let (from, path) = (self.path.join(from), self.path.join(&to));
            tracing::warn!(from = %from.display(), to = %path.display(), "{message}");
            if parse_directory_name(&to) == DirectoryName::Deleted {
                self.pending_removal.push(path.clone());
            }
            self.preparing.push_back(FileEffect::Rename {
                token,
                from,
                to: path,
                files: Vec::new(),
            });
        }
        // After the first append, no crash may restore the marker.
        self.preparing.push_back(FileEffect::SyncDirectory { token, directory: self.path.clone() });
        self.continue_preparation(out);
    }

    /// Repeats the step of [`Self::prepare`] that a full disk has refused, if there is one.
    pub fn retry_preparation(&mut self, out: &mut Out) {
        if self.preparation == Preparation::AwaitingSpace && !self.has_failed {
            self.continue_preparation(out);
        }
    }

    /// Gives up a preparation that waits for space. No log may be opened afterwards.
    pub fn abandon_preparation(&mut self) {
        if self.preparation == Preparation::AwaitingSpace {
            self.preparation = Preparation::Idle;
            self.preparing.clear();
            self.pending_removal.clear();
        }
    }

    /// Removes [deleted](FoundDirectory::deleted) logs and files, gradually unless `is_urgent`.
    /// Each call also retries those that a full disk has refused.
    pub fn remove_deleted(&mut self, names: Vec<String>, is_urgent: bool, out: &mut Out) {
        if !self.has_failed {
            let paths = names.into_iter().map(|name| self.path.join(name));
            self.removals.set_urgent(is_urgent);
            submit_removal(self.removals.start(&self.path, paths), out);
        }
    }

    /// Gives a set-aside file a name that tells every later process of its deletion.
    /// [`DirectoryEvent::FileDeleted`] follows, unless the file is missing or the disk is full.
    pub fn delete_file(&mut self, name: &str, time: DeletionTime, random: Uuid, out: &mut Out) {
        if !self.has_failed {
            let key = self.deleting.last_key_value().map_or(0, |(key, _)| key + 1);
            let new_name = names::deleted_file_name(name, time.id(random));
            let (from, to) = (self.path.join(name), self.path.join(&new_name));
            self.deleting.insert(key, (from.clone(), new_name, time));
            let token = DirectoryStep(Step::DeleteFile(key));
            out.push(FileEffect::Rename { token, from, to, files: Vec::new() });
        }
    }

    /// Whether no write or rename is in flight or pending. A failed directory is idle.
    pub fn is_idle(&self) -> bool {
        let closes = self.closing.as_ref().is_some_and(|closing| !closing.is_over);
        let settled = self.writing.is_empty() && self.preparation == Preparation::Idle;
        self.has_failed || (settled && !closes && self.deleting.is_empty())
    }

    fn on_read(
        &mut self,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        let reading = self.reading.expect("the directory is being read");
        let outcome = ExpectedRead::check(self.expected.take(), outcome);
        let next = match reading {
            Reading::Listing => {
                let entries = outcome.listed()?;
                let has = |name| entries.iter().any(|it| it.name == name && !it.is_directory);
                let (has_summaries, is_clean) = (has(summary::FILE_NAME), has(CLEAN_SHUTDOWN));
                self.on_listing(entries);
                self.read_summaries(has_summaries, is_clean, out);
                return Ok(());
            }
            Reading::Summaries => {
                let summaries = outcome.read().ok().and_then(|it| summary::parse_file(&it));
                self.found.summaries = summaries.unwrap_or_default();
                self.read_topic_ids(0, 0, out);
                return Ok(());
            }
            Reading::TopicIds { .. } => unreachable!("those reads have their own step"),
            Reading::CleanShutdown => {
                let text = found_text(outcome)?.filter(|_| !self.is_marker_stale);
                self.found.clean_shutdown = text.is_some();
                self.found.broker_epoch =
                    text.as_deref().and_then(checkpoint_format::parse_clean_shutdown);
                CheckpointKind::RecoveryPoint
            }
            Reading::Checkpoint(kind) => {
                self.take_checkpoint(kind, &found_text(outcome)?.unwrap_or_default());
                let behind = CheckpointKind::ALL.into_iter().find(|other| *other > kind);
                let Some(next) = behind else {
                    self.reading = None;
                    events.push(DirectoryEvent::Opened(Box::new(std::mem::take(&mut self.found))));
                    return Ok(());
                };
                next
            }
        };
        self.reading = Some(Reading::Checkpoint(next));
        self.read_listed(next.file_name(), out);
        Ok(())
    }

    /// The preparation removes the file, which only takes space once the logs are open.
    fn read_summaries(&mut self, exists: bool, is_clean: bool, out: &mut Out) {
        let path = self.path.join(summary::FILE_NAME);
        if exists && is_clean && self.replay.is_none() {
            let (token, file) = (DirectoryStep(Step::Open), FileRef::new(path.clone()));
            out.push(FileEffect::Read { token, file, position: 0, length: summary::BYTES_MAX });
            self.reading = Some(Reading::Summaries);
        } else {
            self.read_topic_ids(0, 0, out);
        }
        let token = DirectoryStep(Step::Prepare);
        self.preparing.extend(exists.then(|| FileEffect::Remove {
            token,
            path,
            files: Vec::new(),
        }));
    }

    fn on_topic_id(
        &mut self,
        index: usize,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> Result<(), IoError> {
        let Some(Reading::TopicIds { started, in_flight }) = self.reading else {
            unreachable!("the topic ids are being read");
        };
        let topic_id = if let FileOutcome::Listed(entries) = outcome {
            let (log, summaries) = (&self.found.logs[index].0, &mut self.found.summaries);
            let Some(it) = entries.ok().and_then(|it| LogSummary::parse(summaries.get(log)?, &it))
            else {
                summaries.remove(log);
                self.read_topic_id(index, out);
                return Ok(());
            };
            Some(it.topic_id)
        } else {
            found_text(outcome)?
                .and_then(|it| checkpoint_format::parse_partition_metadata(&it).ok())
        };
        match index.checked_sub(self.found.logs.len()) {
            None => self.found.logs[index].1 = topic_id,
            Some(index) => self.found.futures[index].topic_id = topic_id,
        }
        self.read_topic_ids(started, in_flight - 1, out);
        Ok(())
    }

    /// Starts further reads of topic ids, or the read that follows the last one.
    fn read_topic_ids(&mut self, started: usize, in_flight: usize, out: &mut Out) {
        let FoundDirectory { logs, futures, .. } = &self.found;
        let reads_max = TOPIC_ID_READS_MAX.count(self.tuning);
        let end = (logs.len() + futures.len()).min(started + reads_max - in_flight);
        (started..end).for_each(|index| self.read_topic_id(index, out));
        self.reading = Some(match in_flight + end - started {
            0 => {
                self.read_listed(CLEAN_SHUTDOWN, out);
                Reading::CleanShutdown
            }
            in_flight => Reading::TopicIds { started: end, in_flight },
        });
    }

    fn read_topic_id(&self, index: usize, out: &mut Out) {
        let FoundDirectory { logs, futures, summaries, .. } = &self.found;
        let name = match logs.get(index) {
            Some((log, _)) if summaries.contains_key(log) => {
                let token = DirectoryStep(Step::TopicId(index));
                return out
                    .push(FileEffect::List { token, directory: self.path.join(log.to_string()) });
            }
            Some((log, _)) => log.to_string(),
            None => futures[index - logs.len()].name.clone(),
        };
        self.read_file(Step::TopicId(index), &format!("{name}/{}", names::PARTITION_METADATA), out);
    }

    fn read_listed(&mut self, name: &str, out: &mut Out) {
        self.read_file(Step::Open, name, out);
        self.expected = out.last().and_then(|read| self.sizes.observe(read));
    }

    fn read_file(&self, step: Step, name: &str, out: &mut Out) {
        let (token, file) = (DirectoryStep(step), FileRef::new(self.path.join(name)));
        out.push(FileEffect::Read { token, file, position: 0, length: TEXT_BYTES_MAX });
    }

    fn on_listing(&mut self, entries: Vec<DirectoryEntry>) {
        self.sizes = ListedSizes::new(&self.path, &entries);
        self.found.set_aside = entries.iter().filter_map(SetAsideFile::parse).collect();
        self.found.deleted = entries.iter().filter_map(parse_deleted).collect();
        let journals = self.journals_to_replay(&entries);
        let mut logs = Vec::new();
        for entry in entries.into_iter().filter(|entry| entry.is_directory) {
            let name = parse_directory_name(&entry.name);
            if !journals.is_empty()
                && matches!(name, DirectoryName::Log(_) | DirectoryName::Future(_))
            {
                logs.push(self.path.join(&entry.name));
            }
            match name {
                DirectoryName::Log(partition) => self.found.logs.push((partition, None)),
                DirectoryName::Future(partition) => {
                    let (name, topic_id) = (entry.name, None);
                    self.found.futures.push(FoundFuture { partition, name, topic_id });
                }
                DirectoryName::Stray => {
                    let path = self.path.join(&entry.name);
                    tracing::warn!(directory = %path.display(), "ignoring stray log");
                }
                DirectoryName::Deleted | DirectoryName::Other => {}
            }
        }
        if !journals.is_empty() {
            self.replay = Some(Replay::new(journals, self.sizes.clone(), logs, self.tuning));
        }
    }

    /// A node removes its journals before it writes the clean shutdown marker, and the marker
    /// before it writes a journal. Copies of different ages can bring the two together, and then
    /// the newer one describes the logs.
    fn journals_to_replay(&mut self, entries: &[DirectoryEntry]) -> Vec<PathBuf> {
        let (journals, directory) = (self.journals(entries), self.path.display());
        let newest_ms = entries.iter().filter(|it| is_journal(it)).map(|it| it.modified_ms).max();
        let marker = entries.iter().find(|it| it.name == CLEAN_SHUTDOWN);
        let Some((journal_ms, marker)) = newest_ms.zip(marker) else { return journals };
        if journal_ms > marker.modified_ms {
            tracing::warn!(%directory, "ignoring a clean shutdown marker older than the journal");
            self.is_marker_stale = true;
            return journals;
        }
        tracing::warn!(%directory, "ignoring a journal from before the clean shutdown");
        let (token, directory) = (DirectoryStep(Step::Prepare), self.path.clone());
        let remove = |path| FileEffect::Remove { token, path, files: Vec::new() };
        self.preparing.extend(journals.into_iter().map(remove));
        // No crash may leave the journals without the marker.
        self.preparing.push_back(FileEffect::SyncDirectory { token, directory });
        Vec::new()
    }

    fn journals(&self, entries: &[DirectoryEntry]) -> Vec<PathBuf> {
        let journals = entries.iter().filter(|entry| is_journal(entry));
        journals.map(|entry| self.path.join(&entry.name)).collect()
    }

    /// Closed logs have no markers, so a journal that stays only takes space.
    fn on_drop_journals(&mut self, outcome: FileOutcome, out: &mut Out) -> Result<(), IoError> {
        let journals = match outcome {
            FileOutcome::Listed(entries) => self.journals(&entries?),
            FileOutcome::Done(Err(cause)) if cause.kind != IoErrorKind::NoSpace => {
                return Err(cause);
            }
            _ => Vec::new(),
        };
        let closing = self.closing.as_mut().expect("the directory is being closed");
        closing.dropping = closing.dropping + journals.len() - 1;
        for path in journals {
            let token = DirectoryStep(Step::DropJournals);
            out.push(FileEffect::Remove { token, path, files: Vec::new() });
        }
        self.write_marker_when_idle(out);
        Ok(())
    }

    fn on_file_deleted(
        &mut self,
        key: usize,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        let (old, name, time) = self.deleting.remove(&key).expect("the file is being renamed");
        match outcome.done() {
            Ok(()) => events.push(DirectoryEvent::FileDeleted(name, time)),
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                submit_removal(self.removals.start(&self.path, [old]), out);
            }
            Err(cause) if cause.kind == IoErrorKind::NotFound => {}
            Err(cause) => return Err(cause),
        }
        Ok(())
    }

    fn on_prepared(
        &mut self,
        result: Result<(), IoError>,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        match result {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%cause, "waiting for disk space to load the log directory");
                self.preparation = Preparation::AwaitingSpace;
                events.push(DirectoryEvent::PreparationRefused);
            }
            result => {
                result?;
                self.continue_preparation(out);
            }
        }
        Ok(())
    }

    fn continue_preparation(&mut self, out: &mut Out) {
        self.preparation = Preparation::Running;
        if let Some(replay) = &mut self.replay {
            if !replay.advance(|effect| out.push(effect.map(|it| DirectoryStep(Step::Replay(it)))))
            {
                return;
            }
            let (directory, segments) = (self.path.display(), replay.replayed_segments());
            tracing::info!(%directory, segments, "replayed the journals");
            self.replay = None;
        }
        if let Some(next) = self.preparing.front() {
            out.push(next.clone());
        } else {
            self.preparation = Preparation::Idle;
            submit_removal(self.removals.start(&self.path, self.pending_removal.drain(..)), out);
        }
    }

    fn on_future_marker(
        &mut self,
        index: usize,
        outcome: FileOutcome,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        let search = &mut self.future_search;
        if found_text(outcome)?.is_some() {
            search.found.push(search.logs[index].clone());
        }
        search.left -= 1;
        if search.left == 0 {
            events.push(DirectoryEvent::FuturesFound(std::mem::take(&mut search.found)));
        }
        Ok(())
    }

    fn take_checkpoint(&mut self, kind: CheckpointKind, text: &str) {
        let entries = checkpoint_format::parse_offsets(text);
        self.found.has_checkpoints |=
            kind == CheckpointKind::RecoveryPoint && !text.is_empty() && entries.is_ok();
        let entries = entries.unwrap_or_else(|bad| {
            // As in Kafka, the logs are then fully recovered, or start at their first segments.
            let file = self.path.join(kind.file_name());
            tracing::warn!(file = %file.display(), error = %bad, "ignoring unreadable checkpoint");
            Vec::new()
        });
        let map = match kind {
            CheckpointKind::RecoveryPoint => &mut self.found.recovery_points,
            CheckpointKind::LogStartOffset => &mut self.found.log_start_offsets,
            CheckpointKind::Replication => &mut self.found.high_watermarks,
            CheckpointKind::Cleaner => &mut self.found.first_dirty,
        };
        map.extend(entries);
    }

    fn on_checkpoint(
        &mut self,
        kind: CheckpointKind,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        let file = self.writing.get_mut(&kind).expect("the checkpoint is being written");
        match file.on_done(outcome.done(), DirectoryStep(Step::Checkpoint(kind)), out) {
            Ok(false) => return Ok(()),
            Ok(true) => events.push(DirectoryEvent::CheckpointWritten(kind)),
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%cause, "cannot write checkpoint: disk full");
                events.push(DirectoryEvent::CheckpointRefused);
            }
            Err(cause) => return Err(cause),
        }
        self.writing.remove(&kind);
        if let Some(text) = self.next.remove(&kind) {
            self.write_checkpoint(kind, text, out);
        }
        self.write_marker_when_idle(out);
        Ok(())
    }

    fn write_marker_when_idle(&mut self, out: &mut Out) {
        let Some(closing) = &mut self.closing else { return };
        if !self.writing.is_empty() || closing.dropping > 0 || closing.marker.is_some() {
            return;
        }
        let path = self.path.join(CLEAN_SHUTDOWN);
        let content = checkpoint_format::format_clean_shutdown(closing.broker_epoch);
        let token = DirectoryStep(Step::CleanShutdown);
        closing.marker = Some(AtomicFile::replace(path, content, token, out));
    }

    fn on_marker(
        &mut self,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> Result<(), IoError> {
        let closing = self.closing.as_mut().expect("the directory is being closed");
        let marker = closing.marker.as_mut().expect("the marker is being written");
        match marker.on_done(outcome.done(), DirectoryStep(Step::CleanShutdown), out) {
            Ok(false) => return Ok(()),
            Ok(true) => {}
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%cause, "cannot write the clean shutdown marker: disk full");
                closing.summaries = SummaryWriter::new(Vec::new());
            }
            Err(cause) => return Err(cause),
        }
        self.write_summaries(out, events);
        Ok(())
    }

    fn write_summaries(&mut self, out: &mut Out, events: &mut Vec<DirectoryEvent>) {
        let closing = self.closing.as_mut().expect("the directory is being closed");
        let issue = |it: FileEffect<_>| out.push(it.map(|it| DirectoryStep(Step::Summaries(it))));
        closing.is_over = closing.summaries.advance(&self.path, issue);
        events.extend(closing.is_over.then_some(DirectoryEvent::Closed));
    }
}

fn is_journal(entry: &DirectoryEntry) -> bool {
    !entry.is_directory && is_journal_name(&entry.name)
}

/// A file counts only if its name has a time, because Kafka never gives a file this suffix.
fn parse_deleted(entry: &DirectoryEntry) -> Option<(String, Option<DeletionTime>)> {
    let time = names::parse_deletion_time(&entry.name);
    let is_log = entry.is_directory && parse_directory_name(&entry.name) == DirectoryName::Deleted;
    (is_log || time.is_some()).then(|| (entry.name.clone(), time))
}

fn submit_removal(effect: Option<FileEffect<()>>, out: &mut Out) {
    out.extend(effect.map(|it| it.map(|()| DirectoryStep(Step::RemoveDeleted))));
}

/// The text that was read, or `None` for a missing file.
fn found_text(outcome: FileOutcome) -> Result<Option<String>, IoError> {
    match outcome.read() {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use base::{PartitionIndex, Uuid};

    use super::*;
    use crate::tests::harness::{Disk, io_error};

    struct Bench {
        disk: Disk,
        directory: Directory,
        out: Out,
        events: Vec<DirectoryEvent>,
    }

    impl Bench {
        fn open(disk: Disk) -> (Self, FoundDirectory) {
            let mut out = Vec::new();
            let directory = Directory::open(PathBuf::from("data"), Tuning::DEFAULT, &mut out);
            let mut bench = Self { disk, directory, out, events: Vec::new() };
            bench.run();
            match bench.events.remove(0) {
                DirectoryEvent::Opened(found) => (bench, *found),
                other => panic!("{other:?}"),
            }
        }

        fn run(&mut self) {
            while !self.out.is_empty() {
                for effect in std::mem::take(&mut self.out) {
                    let Some((step, outcome)) = self.disk.perform(effect) else { continue };
                    self.directory.on_file(step, outcome, &mut self.out, &mut self.events);
                }
            }
        }

        fn content(&self, name: &str) -> &str {
            let content = &self.disk.files[&Path::new("data").join(name)];
            std::str::from_utf8(content).expect("it is text")
        }
    }

    fn partition(topic: &str) -> TopicPartition {
        TopicPartition { topic: Arc::from(topic), partition: PartitionIndex(0) }
    }

    #[test]
    fn each_of_many_logs_gets_its_own_topic_id() {
        let (mut disk, mut logs) = (Disk::default(), Vec::new());
        for index in 100..100 + 3 * TOPIC_ID_READS_MAX.default_count() {
            let id = format!("{index}F9wv3TpWUT8nwaSgqyg");
            let path = format!("data/t{index}-0/partition.metadata");
            disk.files.insert(path.into(), format!("version: 0\ntopic_id: {id}").into_bytes());
            logs.push((partition(&format!("t{index}")), Some(id.parse().expect("an id"))));
        }
        assert_eq!(Bench::open(disk).1.logs, logs);
    }

    #[test]
    fn reads_kafkas_files_and_removes_the_clean_shutdown_marker() {
        let mut disk = Disk::default();
        for (name, content) in [
            (".kafka_cleanshutdown", "{\"version\":0,\"brokerEpoch\":11}"),
            ("recovery-point-offset-checkpoint", "0\n2\nidle 0 0\nsmall 0 300\n"),
            ("log-start-offset-checkpoint", "0\n0\n"),
            ("replication-offset-checkpoint", "not a checkpoint"),
            ("cleaner-offset-checkpoint", ""),
            ("small-0/00000000000000000000.log", ""),
            ("small-0/partition.metadata", "version: 0\ntopic_id: 9jcF9wv3TpWUT8nwaSgqyg"),
            ("torn-0/partition.metadata", "version: 0\nto"),
            ("bare-0/00000000000000000000.log", ""),
        ] {
            disk.files.insert(Path::new("data").join(name), content.as_bytes().to_vec());
        }
        let (mut bench, found) = Bench::open(disk);
        assert_eq!((found.clean_shutdown, found.broker_epoch), (true, Some(11)));
        assert_eq!(found.recovery_points.get(&partition("small")), Some(&Offset(300)));
        assert!(found.log_start_offsets.is_empty() && found.high_watermarks.is_empty());
        let id = "9jcF9wv3TpWUT8nwaSgqyg".parse().expect("an id");
        let logs = [("bare", None), ("small", Some(id)), ("torn", None)];
        assert_eq!(found.logs, logs.map(|(topic, id)| (partition(topic), id)));
        let marker = Path::new("data/.kafka_cleanshutdown");
        assert!(bench.disk.files.contains_key(marker), "reading changes nothing");
        bench.directory.prepare(Vec::new(), &mut bench.out);
        assert!(!bench.directory.is_idle());
        bench.run();
        assert!(bench.directory.is_idle() && !bench.disk.files.contains_key(marker));
        let (_, found) = Bench::open(bench.disk);
        assert_eq!((found.clean_shutdown, found.broker_epoch), (false, None));
    }

    #[test]
    fn deleted_logs_are_removed_and_strays_are_renamed() {
        let mut disk = Disk::default();
        for name in [
            "gone-0.0123456789abcdef0123456789abcdef-delete/00000000000000000000.log",
            "gone-1.0123456789abcdef0123456789abcdef-delete/00000000000000000000.log",
            "a-0/00000000000000000000.log",
            "b-0/00000000000000000000.log",
            "c-0/00000000000000000000.log",
            "d-0.0123456789abcdef0123456789abcdef-stray/00000000000000000000.log",
            "e-0.0123456789abcdef0123456789abcdef-future/00000000000000000000.log",
        ] {
            disk.files.insert(Path::new("data").join(name), Vec::new());
        }
        let (mut bench, found) = Bench::open(disk);
        assert_eq!(found.logs, ["a", "b", "c"].map(|topic| (partition(topic), None)));
        let future = FoundFuture {
            partition: partition("e"),
            name: "e-0.0123456789abcdef0123456789abcdef-future".to_owned(),
            topic_id: None,
        };
        assert_eq!(found.futures, [future]);
        let unique = Uuid([0xab; 16]);
        let stray = |topic| Renaming {
            from: partition(topic).to_string(),
            to: names::stray_directory_name(&partition(topic), unique),
            message: "a stray log",
        };
        let gone = Renaming {
            to: names::deleted_directory_name(&partition("e"), unique),
            from: "e-0.0123456789abcdef0123456789abcdef-future".to_owned(),
            message: "an unwanted future replica",
        };
        assert!(bench.directory.is_idle());
        let is_deleted = |path: &&PathBuf| path.display().to_string().contains("-delete");
        assert_eq!(
            bench.disk.files.keys().filter(is_deleted).count(),
            2,
            "removal was not requested"
        );
        let names = found.deleted.into_iter().map(|(name, _)| name);
        bench.directory.remove_deleted(names.collect(), false, &mut bench.out);
        bench.run();
        bench.directory.prepare(vec![stray("a"), stray("b"), gone], &mut bench.out);
        assert!(!bench.directory.is_idle());
        bench.run();
        assert!(bench.directory.is_idle());
        let unique = "ab".repeat(16);
        let expected = [
            format!("a-0.{unique}-stray/00000000000000000000.log"),
            format!("b-0.{unique}-stray/00000000000000000000.log"),
            "c-0/00000000000000000000.log".to_owned(),
            "d-0.0123456789abcdef0123456789abcdef-stray/00000000000000000000.log".to_owned(),
        ];
        let expected = expected.map(|name| Path::new("data").join(name));
        assert_eq!(bench.disk.files.keys().cloned().collect::<Vec<_>>(), expected);
        // A failed directory counts as idle.
        bench.disk.failing = Some(("rename", IoErrorKind::Other));
        bench.directory.prepare(vec![stray("c")], &mut bench.out);
        bench.run();
        assert!(bench.directory.is_idle());
        assert!(matches!(bench.events[..], [DirectoryEvent::Failed { .. }]));
    }

    #[test]
    fn renamed_future_replicas_are_found() {
        let mut disk = Disk::default();
        for name in ["a-0/00000000000000000000.log", &format!("b-0/{}", names::FUTURE_MARKER)] {
            disk.files.insert(Path::new("data").join(name), Vec::new());
        }
        let (mut bench, _) = Bench::open(disk);
        let logs = vec![partition("a"), partition("b")];
        bench.directory.find_futures(logs, &mut bench.out);
        bench.run();
        match bench.events.pop() {
            Some(DirectoryEvent::FuturesFound(found)) => assert_eq!(found, [partition("b")]),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn checkpoints_coalesce_and_precede_the_clean_shutdown_marker() {
        let (mut bench, _) = Bench::open(Disk::default());
        let kind = CheckpointKind::RecoveryPoint;
        for offset in 1..=3 {
            let text = checkpoint_format::format_offsets(&[(partition("t"), Offset(offset))]);
            bench.directory.write_checkpoint(kind, text, &mut bench.out);
        }
        bench.directory.close(7, Vec::new(), &mut bench.out);
        bench.run();
        assert_eq!(bench.content("recovery-point-offset-checkpoint"), "0\n1\nt 0 3\n");
        assert_eq!(bench.content(".kafka_cleanshutdown"), "{\"version\":0,\"brokerEpoch\":7}");
        let reported: Vec<String> = bench.events.iter().map(|event| format!("{event:?}")).collect();
        let written = "CheckpointWritten(RecoveryPoint)";
        assert_eq!(reported, [written, written, "Closed"]);
        assert!(bench.disk.files.keys().all(|path| path.extension().is_none_or(|it| it != "tmp")));
    }

    #[test]
    fn a_full_disk_keeps_the_old_checkpoint_and_a_broken_one_ends_the_directory() {
        let (mut bench, _) = Bench::open(Disk::default());
        let kind = CheckpointKind::Replication;
        let write = |bench: &mut Bench, offset| {
            let text = checkpoint_format::format_offsets(&[(partition("t"), Offset(offset))]);
            bench.directory.write_checkpoint(kind, text, &mut bench.out);
            bench.run();
        };
        write(&mut bench, 1);
        bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
        write(&mut bench, 2);
        assert_eq!(bench.content("replication-offset-checkpoint"), "0\n1\nt 0 1\n");
        bench.disk.failing = None;
        write(&mut bench, 3);
        assert_eq!(bench.content("replication-offset-checkpoint"), "0\n1\nt 0 3\n");
        bench.disk.failing = Some(("sync", IoErrorKind::Other));
        write(&mut bench, 4);
        let failed = bench.events.pop().expect("it says so");
        match failed {
            DirectoryEvent::Failed { cause } => assert_eq!(cause, io_error(IoErrorKind::Other)),
            other => panic!("{other:?}"),
        }
    }
}
