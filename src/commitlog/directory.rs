//! The shared files of a log directory: the checkpoints and the clean shutdown marker. It also
//! replays the journals, and renames and removes logs, before any log opens (`loading.rs`).

mod loading;

use std::path::{Path, PathBuf};

use base::{Offset, SortedMap, TopicId, TopicPartition, Uuid};
use bytes::Bytes;
use io_api::{DirectoryEntry, FileEffect, FileOutcome, IoError, IoErrorKind, IoResult, Tuning};
use strum::{AsRefStr, VariantArray};

use crate::atomic_file::AtomicFile;
use crate::deleted::{DeletionTime, Removals};
use crate::journal::is_journal_name;
use crate::names::{self, DirectoryName, parse_directory_name};
use crate::procedure::{Files, Group, Procedure, removal, renaming};
use crate::set_aside::SetAsideFile;
use crate::step::ignore_full_disk;
use crate::{checkpoint_format, summary};

use loading::Preparation;

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// One of the checkpoints of a directory. `as_ref` gives the name of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, AsRefStr, VariantArray)]
pub enum CheckpointKind {
    /// Recovery checks nothing below these offsets.
    #[strum(serialize = "recovery-point-offset-checkpoint")]
    RecoveryPoint,
    /// The start offsets of the logs that do not begin at 0.
    #[strum(serialize = "log-start-offset-checkpoint")]
    LogStartOffset,
    /// The high watermarks.
    #[strum(serialize = "replication-offset-checkpoint")]
    Replication,
    /// The first dirty offset of each log that was ever cleaned.
    #[strum(serialize = "cleaner-offset-checkpoint")]
    Cleaner,
}

impl CheckpointKind {
    /// Every checkpoint.
    pub const ALL: [Self; 4] = *Self::VARIANTS.as_array().expect("it has every variant");
}

/// Routes the outcome of an effect. The owner keeps it while the effect is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryStep(Step);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The effect of [`Directory::procedure`] with this tag.
    Procedure(usize),
    Checkpoint(CheckpointKind),
    RemoveDeleted,
    /// The rename of the set-aside file with this key in [`Directory::deleting`].
    DeleteFile(usize),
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
#[derive(Debug, Default)]
pub struct Directory {
    path: PathBuf,
    tuning: Tuning,
    /// The reading, the search for future replicas, the preparation or the closing.
    procedure: Option<Procedure<DirectoryStep, IoResult<Finished>>>,
    /// What the reading has left for [`Self::prepare`].
    preparation: Preparation,
    /// Whether an earlier process has left journals, and no preparation has finished since.
    has_journals: bool,
    /// The set-aside files that are being renamed: the old path, the new name and its time.
    deleting: SortedMap<usize, (PathBuf, String, DeletionTime)>,
    removals: Removals,
    writing: SortedMap<CheckpointKind, AtomicFile>,
    /// The newest entries that arrived during a write of the checkpoint.
    next: SortedMap<CheckpointKind, String>,
    has_failed: bool,
}

/// The result of a directory's procedure.
enum Finished {
    Read(Box<FoundDirectory>, Preparation),
    FuturesFound(Vec<TopicPartition>),
    /// With the directories that now durably have the names of deleted logs.
    Prepared(Vec<PathBuf>),
    Closed,
}

type Out = Vec<FileEffect<DirectoryStep>>;

impl Directory {
    /// Reads the directory at `path`, and changes nothing.
    pub fn open(path: PathBuf, tuning: Tuning, out: &mut Out) -> Self {
        let mut directory = Self { tuning, has_failed: false, ..Self::offline(path) };
        directory.start(out, |files, path| async move {
            let (found, preparation) = loading::read(&files, &path, tuning).await?;
            Ok(Finished::Read(Box::new(found), preparation))
        });
        directory
    }

    /// A failed directory, which issues no effects and reports no events.
    pub fn offline(path: PathBuf) -> Self {
        Self { path, has_failed: true, ..Self::default() }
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
            Step::Procedure(tag) => self.on_procedure(tag, outcome, out, events),
            Step::Checkpoint(kind) => self.on_checkpoint(kind, outcome, out, events),
            Step::RemoveDeleted => {
                self.removals.on_done(outcome.done()).map(|next| submit_removal(next, out))
            }
            Step::DeleteFile(key) => self.on_file_deleted(key, outcome, out, events),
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
        let path = self.path.join(kind.as_ref());
        let token = DirectoryStep(Step::Checkpoint(kind));
        let file = AtomicFile::replace(path, text, token, out);
        self.writing.insert(kind, file);
    }

    /// Removes the journals, and writes the clean shutdown marker after the checkpoints in flight.
    /// The logs' [summaries](crate::Log::summary) follow. All logs must be closed.
    pub fn close(&mut self, broker_epoch: i64, logs: Vec<(TopicPartition, Bytes)>, out: &mut Out) {
        assert!(
            !self.has_journals || self.has_failed,
            "a clean shutdown marker would void the journals that await their replay"
        );
        self.start(out, |files, path| async move {
            shut_down(&files, &path, broker_epoch, &logs).await.map(|()| Finished::Closed)
        });
    }

    /// Checks at least one log for the future replica marker. [`DirectoryEvent::FuturesFound`]
    /// follows.
    pub fn find_futures(&mut self, logs: Vec<TopicPartition>, out: &mut Out) {
        self.start(out, |files, path| async move {
            loading::find_futures(&files, &path, &logs).await.map(Finished::FuturesFound)
        });
    }

    /// Replays the journals, removes the clean shutdown marker and applies the renames, durably.
    /// Logs can be opened once the directory is idle.
    pub fn prepare(&mut self, renames: Vec<Renaming>, out: &mut Out) {
        if self.has_failed {
            return;
        }
        let (mut changes, mut deleted) = (Group::new(), Vec::new());
        for Renaming { from, to, message } in renames {
            let (from, path) = (self.path.join(from), self.path.join(&to));
            tracing::warn!(from = %from.display(), to = %path.display(), "{message}");
            if parse_directory_name(&to) == DirectoryName::Deleted {
                deleted.push(path.clone());
            }
            changes.push(renaming(from, path));
        }
        let (preparation, tuning) = (std::mem::take(&mut self.preparation), self.tuning);
        self.start(out, |files, path| async move {
            preparation.run(&files, &path, changes, tuning).await?;
            Ok(Finished::Prepared(deleted))
        });
    }

    /// Repeats the step of [`Self::prepare`] that a full disk has refused, if there is one.
    pub fn retry_preparation(&mut self, out: &mut Out) {
        if let Some(procedure) = self.procedure.as_mut().filter(|it| it.waits_for_space())
            && !self.has_failed
        {
            procedure.resume(out);
        }
    }

    /// Gives up a preparation that waits for space. No log may be opened afterwards.
    pub fn abandon_preparation(&mut self) {
        self.procedure.take_if(|it| it.waits_for_space());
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
        self.has_failed
            || (self.procedure.is_none() && self.writing.is_empty() && self.deleting.is_empty())
    }

    fn start<F: Future<Output = IoResult<Finished>> + Send + 'static>(
        &mut self,
        out: &mut Out,
        body: impl FnOnce(Files, PathBuf) -> F,
    ) {
        debug_assert!(self.procedure.is_none() || self.has_failed, "one procedure runs at a time");
        let token = |tag| DirectoryStep(Step::Procedure(tag));
        self.procedure = Some(Procedure::start(token, |files| body(files, self.path.clone()), out));
    }

    fn on_procedure(
        &mut self,
        tag: usize,
        outcome: FileOutcome,
        out: &mut Out,
        events: &mut Vec<DirectoryEvent>,
    ) -> IoResult<()> {
        let procedure = self.procedure.as_mut().expect("a procedure is running");
        let Some(finished) = procedure.on_file(tag, outcome, out) else {
            match procedure.error() {
                Some(cause) if procedure.waits_for_space() => {
                    tracing::warn!(%cause, "waiting for disk space to load the log directory");
                    events.push(DirectoryEvent::PreparationRefused);
                }
                Some(cause) => return Err(cause),
                None => self.continue_closing(out),
            }
            return Ok(());
        };
        self.procedure = None;
        match finished? {
            Finished::Read(found, preparation) => {
                self.has_journals = preparation.has_journals();
                self.preparation = preparation;
                events.push(DirectoryEvent::Opened(found));
            }
            Finished::FuturesFound(logs) => events.push(DirectoryEvent::FuturesFound(logs)),
            Finished::Prepared(deleted) => {
                self.has_journals = false;
                submit_removal(self.removals.start(&self.path, deleted), out);
            }
            Finished::Closed => events.push(DirectoryEvent::Closed),
        }
        Ok(())
    }

    /// Ends the pause of [`shut_down`] once no checkpoint is being written.
    fn continue_closing(&mut self, out: &mut Out) {
        if let Some(procedure) = &mut self.procedure
            && procedure.is_paused()
            && !procedure.waits_for_space()
            && self.writing.is_empty()
        {
            procedure.resume(out);
        }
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
        self.continue_closing(out);
        Ok(())
    }
}

/// Leaves the files of a clean shutdown.
async fn shut_down(
    files: &Files,
    path: &Path,
    broker_epoch: i64,
    summaries: &[(TopicPartition, Bytes)],
) -> IoResult<()> {
    let entries = files.list(path).await?;
    let removals = journals(&entries).map(|it| removal(path.join(&it.name))).collect();
    // Closed logs have no markers, so a journal that stays only takes space.
    files.all(removals, |outcome| ignore_full_disk(outcome.done())).await?;
    // The marker must follow the checkpoints in flight.
    files.pause().await;
    let marker = checkpoint_format::format_clean_shutdown(broker_epoch);
    match files.replace(path.join(CLEAN_SHUTDOWN), marker).await {
        Ok(()) => summary::write_file(files, path, summaries).await,
        Err(cause) if cause.kind == IoErrorKind::NoSpace => {
            tracing::warn!(%cause, "cannot write the clean shutdown marker: disk full");
        }
        Err(cause) => return Err(cause),
    }
    Ok(())
}

fn journals(entries: &[DirectoryEntry]) -> impl Iterator<Item = &DirectoryEntry> {
    entries.iter().filter(|entry| !entry.is_directory && is_journal_name(&entry.name))
}

fn submit_removal(effect: Option<FileEffect<()>>, out: &mut Out) {
    out.extend(effect.map(|it| it.map(|()| DirectoryStep(Step::RemoveDeleted))));
}

#[cfg(test)]
mod tests {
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
        for index in 100..100 + 3 * loading::TOPIC_ID_READS_MAX.default_count() {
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
