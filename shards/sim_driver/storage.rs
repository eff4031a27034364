//! Executes one node's file effects with random latencies and errors, in order for each file.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Instant, Map, Random, ShardId, Token};
use bytes::Bytes;
use io_api::{
    FileEffect, FileOutcome, FileRef, FileSlice, IoError, IoErrorKind, IoResult, Space, WeakFileRef,
};

use crate::background::Background;
use crate::disk::{Disk, Inode, OpenFile, error, no_space};
use crate::fault::{
    Crash, CrashPoint, Delay, DirectoryFault, DiskFaults, DriverBug, Moment, Survivors, occurs,
};
use crate::queue::Queue;
use crate::sendfile::{Pages, Truncations};
use crate::short_reads::ShortReads;

/// The size of `file_busy_until` above which idle files are evicted.
const TRACKED_FILES_MAX: usize = 4_096;
/// Repeats of one truncation at which a machine counts as stuck in a loop.
const TRUNCATION_REPEATS_MAX: u32 = 100;
/// With less free space, a disk may have no room for a directory entry or a journal record.
const NEARLY_FULL_BYTES: u64 = 1_024;
/// The delay of a write under [`DriverBug::SendBeforeWrite`].
const WRITE_BEHIND: Delay = Delay::us(1_000, 40_000);

#[derive(Debug)]
struct Step {
    shard: ShardId,
    action: Action,
}

#[derive(Debug)]
enum Action {
    Perform(FileEffect<Token>),
    /// [`DriverBug::SendBeforeWrite`] has already reported the completion.
    PerformCompleted(FileEffect<Token>),
    BeginSync {
        token: Token,
        file: FileRef,
    },
    CompleteSync {
        token: Token,
        file: Arc<OpenFile>,
        path: Arc<Path>,
        sync: u64,
    },
}

/// A change of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Bytes were written.
    Write,
    /// A sync of a file or a directory has ended.
    Sync,
    /// A truncation, an allocation, or a change of directory entries.
    Other,
}

/// The recorded disk changes, and the crash that is armed for one of them.
#[derive(Debug)]
struct Recording {
    changes: Vec<Change>,
    point: Option<CrashPoint>,
}

/// See [`crate::World::observe_changes`].
#[derive(derive_more::Debug)]
#[debug("an observer")]
pub(crate) struct ChangeObserver(pub(crate) Box<Observe>);

type Observe = dyn FnMut(&Disk, &FileEffect<Token>) -> Option<Crash>;

/// A node's disk and its pending operations.
#[derive(Debug)]
pub(crate) struct Storage {
    recording: Option<Recording>,
    pub(crate) observer: Option<ChangeObserver>,
    /// A crash that is due, and the effect that it interrupts.
    due_crash: Option<(CrashPoint, Option<FileEffect<Token>>)>,
    pub(crate) disk: Disk,
    pub(crate) background: Background,
    pub(crate) truncations: Truncations,
    pub(crate) short_reads: ShortReads,
    pub(crate) faults: DiskFaults,
    pub(crate) planted: Option<DriverBug>,
    random: Random,
    steps: Queue<Step>,
    /// When each file's last submitted effect executes, by `FileRef::identity`. The weak reference
    /// prevents reuse of that identity.
    file_busy_until: Map<usize, (WeakFileRef, Instant)>,
    metadata_busy_until: Instant,
    syncs: u64,
    /// How often each file was to be truncated to each length above zero.
    truncation_counts: BTreeMap<(Arc<Path>, u64), u32>,
    directory_faults: BTreeMap<PathBuf, DirectoryFault>,
    completions: VecDeque<(ShardId, Token, FileOutcome)>,
}

impl Storage {
    pub(crate) fn new(capacity_bytes: u64, faults: DiskFaults, random: Random) -> Self {
        Self {
            recording: None,
            observer: None,
            due_crash: None,
            disk: Disk::new(capacity_bytes),
            background: Background::default(),
            truncations: Truncations::default(),
            short_reads: ShortReads::new(random.fork("short reads")),
            faults,
            planted: None,
            random,
            steps: Queue::default(),
            file_busy_until: Map::default(),
            metadata_busy_until: Instant::ZERO,
            syncs: 0,
            truncation_counts: BTreeMap::new(),
            directory_faults: BTreeMap::new(),
            completions: VecDeque::new(),
        }
    }

    pub(crate) fn set_directory_fault(&mut self, directory: &Path, fault: Option<DirectoryFault>) {
        match fault {
            Some(fault) => drop(self.directory_faults.insert(directory.to_owned(), fault)),
            None => drop(self.directory_faults.remove(directory)),
        }
    }

    pub(crate) fn record_changes(&mut self, point: Option<CrashPoint>) {
        self.recording = Some(Recording { changes: Vec::new(), point });
    }

    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        self.recording.take().map(|recording| recording.changes).unwrap_or_default()
    }

    pub(crate) fn take_due_crash(&mut self) -> Option<(CrashPoint, Option<FileEffect<Token>>)> {
        self.due_crash.take()
    }

    /// Records a change, and returns the crash that is armed for it.
    fn count(&mut self, change: Change) -> Option<CrashPoint> {
        let recording = self.recording.as_mut()?;
        let number = recording.changes.len() as u64;
        recording.changes.push(change);
        recording.point.filter(|point| point.change == number)
    }

    /// Shows a change to the observer, which may order a crash after it.
    fn observe(&mut self, effect: &FileEffect<Token>) {
        if let Some(ChangeObserver(observe)) = &mut self.observer
            && change_of(effect).is_some()
            && let Some(crash) = observe(&self.disk, effect)
        {
            let point = CrashPoint {
                change: 0,
                moment: Moment::After,
                crash,
                survivors: Survivors::Random,
            };
            self.due_crash = Some((point, None));
        }
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.steps.next_at()
    }

    pub(crate) fn pop_completion(&mut self) -> Option<(ShardId, Token, FileOutcome)> {
        self.completions.pop_front()
    }

    /// Schedules an effect, or executes it at once if it is an inline write.
    pub(crate) fn submit(
        &mut self,
        now: Instant,
        wall_ms: i64,
        shard: ShardId,
        effect: FileEffect<Token>,
    ) {
        match effect {
            FileEffect::Write { token, ref file, .. } => {
                if self.planted == Some(DriverBug::SendBeforeWrite) {
                    self.completions.push_back((shard, token, FileOutcome::Done(Ok(()))));
                    let at = self.schedule_on_file(now, file, WRITE_BEHIND);
                    let action = Action::PerformCompleted(effect);
                    self.steps.push(at, Step { shard, action });
                } else if self.random.below(100) < self.faults.writes_inline_percent
                    && self.is_idle(now, file)
                {
                    self.perform(wall_ms, shard, effect);
                } else {
                    let at = self.schedule_on_file(now, file, self.faults.write);
                    self.steps.push(at, Step { shard, action: Action::Perform(effect) });
                }
            }
            FileEffect::Read { ref file, length, .. } => {
                let delay = match self.fault(&file.path()) {
                    Some(DirectoryFault::SlowReads(delay)) => delay,
                    _ => self.faults.read,
                };
                let at = self.schedule_on_file(now, file, delay);
                self.background.add_read(now, at, length);
                self.steps.push(at, Step { shard, action: Action::Perform(effect) });
            }
            FileEffect::Sync { token, file } => {
                let at = self.schedule_on_file(now, &file, Delay::us(0, 0));
                self.steps.push(at, Step { shard, action: Action::BeginSync { token, file } });
            }
            FileEffect::WriteBack { ref file, .. } => {
                let at = self.sync_delay(&file.path()).after(now, &mut self.random);
                self.background.add_write_back(now, at);
                self.steps.push(at, Step { shard, action: Action::Perform(effect) });
            }
            FileEffect::Allocate { ref file, .. } | FileEffect::Truncate { ref file, .. } => {
                let at = self.schedule_on_file(now, file, self.faults.metadata);
                self.steps.push(at, Step { shard, action: Action::Perform(effect) });
            }
            FileEffect::Advise { .. } => {}
            FileEffect::Discard { ref path, .. } => {
                let bytes = self.disk.peek(path).map_or(0, <[u8]>::len);
                self.background.pending_removal_bytes += bytes as u64;
                self.submit_directory_op(now, shard, effect);
            }
            other => self.submit_directory_op(now, shard, other),
        }
    }

    /// Executes the earliest scheduled step.
    pub(crate) fn advance(&mut self, wall_ms: i64) {
        let Some((now, Step { shard, action })) = self.steps.pop() else { return };
        match action {
            Action::Perform(effect) => self.perform(wall_ms, shard, effect),
            Action::PerformCompleted(effect) => {
                self.perform(wall_ms, shard, effect);
                self.completions.pop_back();
            }
            Action::BeginSync { token, file } => self.begin_sync(now, shard, token, &file),
            Action::CompleteSync { token, file, path, sync } => {
                let point = self.count(Change::Sync);
                self.due_crash = point.map(|point| (point, None));
                if point.is_some_and(|point| point.moment != Moment::After) {
                    return self.disk.content(file.inode).cancel_sync(sync);
                }
                let result = self.complete_sync(&file, &path, sync);
                self.completions.push_back((shard, token, FileOutcome::Done(result)));
            }
        }
    }

    /// The read is short if the file is. `None` if the file is missing or revoked.
    pub(crate) fn read_slice(&mut self, slice: &FileSlice) -> Option<(Inode, Bytes)> {
        if slice.file.is_revoked() {
            return None;
        }
        let inode = self.open(&slice.file, false, 0).ok()?.inode;
        let bytes = self.disk.read(inode, slice.position, slice.length as usize);
        self.background.read_bytes += bytes.len() as u64;
        Some((inode, Bytes::copy_from_slice(bytes)))
    }

    /// Applies the truncations and writes since [`Self::read_slice`] to its bytes.
    pub(crate) fn deliver(&mut self, pages: Pages, taken: Bytes) -> Bytes {
        if !self.disk.has_file(pages.inode) {
            return taken;
        }
        let current = self.disk.read(pages.inode, pages.position, taken.len());
        self.truncations.deliver(pages, taken, current)
    }

    /// Ends the process. A prefix of the pending operations may still execute, the last one
    /// partially. `interrupted` is the effect that was executing.
    pub(crate) fn crash(
        &mut self,
        wall_ms: i64,
        crash: Crash,
        survivors: Survivors,
        interrupted: Option<FileEffect<Token>>,
    ) {
        // The changes of a process that has stopped can still be taken.
        self.recording.iter_mut().for_each(|recording| recording.point = None);
        self.due_crash = None;
        self.truncations.crashed();
        self.short_reads.crashed();
        self.background = Background::default();
        self.truncation_counts.clear();
        let pending = self.steps.take_all();
        if let Some(effect) = interrupted {
            self.perform_partially(wall_ms, effect);
        }
        let planted = self.planted == Some(DriverBug::SendBeforeWrite);
        let mut continues = !planted && survivors == Survivors::Random;
        for step in pending {
            match step.action {
                Action::Perform(effect) if continues => {
                    continues = self.random.chance(50);
                    if continues {
                        self.perform(wall_ms, step.shard, effect);
                    } else {
                        self.perform_partially(wall_ms, effect);
                    }
                }
                Action::CompleteSync { file, sync, .. } => {
                    self.disk.content(file.inode).cancel_sync(sync);
                }
                _ => {}
            }
        }
        self.due_crash = None;
        self.completions.clear();
        self.file_busy_until.clear();
        self.metadata_busy_until = Instant::ZERO;
        if crash == Crash::PowerLoss {
            self.disk.lose_power(survivors, &mut self.random);
        }
    }

    fn submit_directory_op(&mut self, now: Instant, shard: ShardId, effect: FileEffect<Token>) {
        let mut at =
            self.faults.metadata.after(now, &mut self.random).max(self.metadata_busy_until);
        if let FileEffect::Rename { ref files, .. } = effect {
            // A rename is ordered with the other effects on the files that it moves.
            for file in files {
                at = at.max(self.busy_until(file));
            }
            for file in files {
                self.file_busy_until.insert(file.identity(), (file.downgrade(), at));
            }
        }
        if let FileEffect::SyncDirectory { directory, .. } = &effect
            && let Some(DirectoryFault::SlowDirectorySyncs(delay)) = self.fault(directory)
        {
            let at = delay.after(at, &mut self.random);
            return self.steps.push(at, Step { shard, action: Action::Perform(effect) });
        }
        if let FileEffect::SyncDirectory { .. } = effect {
            at = self.faults.sync.after(at, &mut self.random);
        }
        self.metadata_busy_until = at;
        self.steps.push(at, Step { shard, action: Action::Perform(effect) });
    }

    fn busy_until(&self, file: &FileRef) -> Instant {
        self.file_busy_until.get(&file.identity()).map_or(Instant::ZERO, |(_, until)| *until)
    }

    fn is_idle(&self, now: Instant, file: &FileRef) -> bool {
        self.busy_until(file) < now
    }

    /// Returns the time of a new effect on `file`: after `delay` and after all earlier effects.
    fn schedule_on_file(&mut self, now: Instant, file: &FileRef, delay: Delay) -> Instant {
        if self.file_busy_until.len() > TRACKED_FILES_MAX {
            self.file_busy_until.retain(|_, (_, until)| *until >= now);
        }
        let at = delay.after(now, &mut self.random).max(self.busy_until(file));
        self.background.add_delay(now, at);
        self.file_busy_until.insert(file.identity(), (file.downgrade(), at));
        at
    }

    fn fault(&self, path: &Path) -> Option<DirectoryFault> {
        let mut directory_faults = self.directory_faults.iter();
        directory_faults.find(|(directory, _)| path.starts_with(directory)).map(|(_, fault)| *fault)
    }

    fn check_online(&self, action: &'static str, path: &Path) -> IoResult<()> {
        match self.fault(path) {
            Some(DirectoryFault::Failed) => Err(io_error(action, path)),
            _ => Ok(()),
        }
    }

    fn check_space(&self, action: &'static str, path: &Path) -> IoResult<()> {
        match self.fault(path) {
            Some(DirectoryFault::Full) => Err(no_space(action, path)),
            _ => self.check_online(action, path),
        }
    }

    /// Refuses `percent` of the changes on a nearly full disk.
    fn check_room(&mut self, percent: u64, action: &'static str, path: &Path) -> IoResult<()> {
        let is_refused = percent > 0
            && self.space(path).usable_bytes < NEARLY_FULL_BYTES
            && self.random.below(100) < percent;
        if is_refused { Err(no_space(action, path)) } else { Ok(()) }
    }

    /// The errors of an effect other than a read, a write or the sync of a file.
    fn check_other(&mut self, action: &'static str, path: &Path) -> IoResult<()> {
        self.check_online(action, path)?;
        if !occurs(self.faults.other_errors_per_million, &mut self.random) {
            return Ok(());
        }
        Err(match self.random.chance(50) {
            true => io_error(action, path),
            false => error(IoErrorKind::Permission, action, path, "Read-only file system"),
        })
    }

    /// The errors of a change that frees space.
    fn check_removal(&mut self, action: &'static str, path: &Path) -> IoResult<()> {
        self.check_other(action, path)?;
        self.check_room(self.faults.full_refuses_removals_percent, action, path)
    }

    /// The errors of a change that adds a directory entry.
    fn check_new_name(&mut self, action: &'static str, path: &Path) -> IoResult<()> {
        self.check_other(action, path)?;
        self.check_room(self.faults.full_refuses_names_percent, action, path)
    }

    fn open(&mut self, file: &FileRef, create: bool, wall_ms: i64) -> IoResult<Arc<OpenFile>> {
        self.check_online("open", &file.path())?;
        if create && file.handle().is_none() && self.disk.peek(&file.path()).is_none() {
            self.check_room(self.faults.full_refuses_names_percent, "create", &file.path())?;
        }
        let disk = &mut self.disk;
        let handle =
            file.handle_or_open(|path| disk.open(path, create, wall_ms).map(|file| file as _))?;
        Ok(handle.downcast().expect("the handles of this driver are open files"))
    }

    fn count_truncation(&mut self, effect: &FileEffect<Token>) {
        if let FileEffect::Truncate { file, length: length @ 1.., .. } = effect {
            let count = self.truncation_counts.entry((file.path(), *length)).or_default();
            *count += 1;
            assert!(
                *count < TRUNCATION_REPEATS_MAX,
                "busy loop: {effect:?} was repeated {count} times"
            );
        }
    }

    fn perform(&mut self, wall_ms: i64, shard: ShardId, effect: FileEffect<Token>) {
        if let Some(point) = change_of(&effect).and_then(|change| self.count(change)) {
            match point.moment {
                Moment::Before => return self.due_crash = Some((point, None)),
                Moment::During => return self.due_crash = Some((point, Some(effect))),
                Moment::After => self.due_crash = Some((point, None)),
            }
        }
        self.observe(&effect);
        self.count_truncation(&effect);
        let (token, outcome) = match effect {
            FileEffect::Read { token, file, position, length } => {
                (token, FileOutcome::Read(self.read(&file, position, length)))
            }
            FileEffect::Write { token, file, position, parts } => {
                let bytes = parts.concat();
                let result = self.write(wall_ms, &file, position, &bytes);
                if result.is_err() {
                    // Each failed write is rolled back, however often a client retries it.
                    self.truncation_counts.retain(|(path, _), _| *path != file.path());
                }
                (token, FileOutcome::Done(result))
            }
            FileEffect::Allocate { token, file, position, length } => {
                let result = self.open(&file, true, wall_ms).and_then(|open| {
                    self.check_other("allocate space for", &file.path())?;
                    self.check_space("allocate space for", &file.path())?;
                    self.disk.allocate(open.inode, position + length, &file.path())
                });
                (token, FileOutcome::Done(result))
            }
            FileEffect::Truncate { token, length, .. }
                if self.planted == Some(DriverBug::SkipTruncation) && length > 0 =>
            {
                (token, FileOutcome::Done(Ok(())))
            }
            FileEffect::Truncate { token, file, length } => {
                let result = self.open(&file, true, wall_ms).and_then(|open| {
                    self.check_removal("truncate", &file.path())?;
                    self.truncations.truncated(open.inode, length);
                    self.disk.truncate(open.inode, length, wall_ms);
                    Ok(())
                });
                if result.is_err() {
                    self.truncation_counts.retain(|(path, _), _| *path != file.path());
                }
                (token, FileOutcome::Done(result))
            }
            // Write-back does not guarantee durability, so the pages stay dirty.
            FileEffect::WriteBack { token, file, .. } => {
                let checked = self.check_other("write back", &file.path());
                let result = checked.and_then(|()| self.open(&file, false, wall_ms).map(drop));
                (token, FileOutcome::Done(result))
            }
            other => self.perform_directory_op(wall_ms, other),
        };
        self.completions.push_back((shard, token, outcome));
    }

    fn perform_directory_op(
        &mut self,
        wall_ms: i64,
        effect: FileEffect<Token>,
    ) -> (Token, FileOutcome) {
        match effect {
            FileEffect::SyncDirectory { token, directory } => {
                let checked = self.check_other("sync", &directory);
                let result = checked.and_then(|()| self.disk.sync_directory(&directory));
                (token, FileOutcome::Done(result))
            }
            FileEffect::Remove { token, path, .. }
                if self.planted == Some(DriverBug::KeepJournalMarker)
                    && path.to_string_lossy().contains(".journaled-") =>
            {
                (token, FileOutcome::Done(Ok(())))
            }
            FileEffect::Rename { token, from, to, files } => {
                let checked = self.check_new_name("rename", &from);
                let result = checked.and_then(|()| self.disk.rename(&from, &to, wall_ms));
                if result.is_ok() {
                    files.iter().for_each(|file| update_path(file, &from, &to));
                }
                (token, FileOutcome::Done(result))
            }
            // The driver does not delay small files either.
            FileEffect::Remove { token, path, .. } | FileEffect::Discard { token, path, .. } => {
                let checked = self.check_removal("remove", &path);
                let result = checked.and_then(|()| self.disk.remove(&path, wall_ms));
                (token, FileOutcome::Done(result))
            }
            FileEffect::MakeDirectory { token, path } => {
                let checked = match self.disk.list(&path) {
                    Ok(_) => self.check_other("make", &path),
                    Err(_) => {
                        self.check_new_name("make", &path).and(self.check_space("make", &path))
                    }
                };
                let result = checked.and_then(|()| self.disk.make_directory(&path, wall_ms));
                (token, FileOutcome::Done(result))
            }
            FileEffect::SetModified { token, path, modified_ms } => {
                let checked = self.check_other("set the modification time of", &path);
                let result = checked.and_then(|()| self.disk.set_modified(&path, modified_ms));
                (token, FileOutcome::Done(result))
            }
            FileEffect::List { token, directory } => {
                let checked = self.check_other("list", &directory);
                let result = checked.and_then(|()| self.disk.list(&directory));
                (token, FileOutcome::Listed(result))
            }
            FileEffect::Space { token, path } => {
                let checked = self.check_other("get the disk usage of", &path);
                (token, FileOutcome::Space(checked.map(|()| self.space(&path))))
            }
            other => panic!("{other:?} is not a directory operation"),
        }
    }

    fn space(&self, path: &Path) -> Space {
        match self.fault(path) {
            Some(DirectoryFault::Full) => Space { usable_bytes: 0, ..self.disk.space() },
            _ => self.disk.space(),
        }
    }

    fn read(&mut self, file: &FileRef, position: u64, length: u32) -> IoResult<Bytes> {
        let open = self.open(file, false, 0)?;
        if occurs(self.faults.read_errors_per_million, &mut self.random) {
            return Err(io_error("read from", &file.path()));
        }
        if file.is_uncached() {
            self.disk.content(open.inode).evict_unwritten();
        }
        let bytes = self.disk.read(open.inode, position, length as usize);
        let (rate, path) = (self.faults.short_reads_per_million, file.path());
        let length = self.short_reads.length(rate, (&path, open.inode), position, bytes.len());
        Ok(Bytes::copy_from_slice(&bytes[..length]))
    }

    fn write(&mut self, wall_ms: i64, file: &FileRef, position: u64, bytes: &[u8]) -> IoResult<()> {
        let open = self.open(file, true, wall_ms)?;
        self.check_space("write to", &file.path())?;
        if occurs(self.faults.write_errors_per_million, &mut self.random) {
            let part = self.random.below(bytes.len() as u64 + 1) as usize;
            self.disk.write(open.inode, position, &bytes[..part], wall_ms, &file.path())?;
            return Err(io_error("write to", &file.path()));
        }
        self.disk.write(open.inode, position, bytes, wall_ms, &file.path())
    }

    /// Writes a random prefix of an interrupted write. Other interrupted effects do nothing.
    fn perform_partially(&mut self, wall_ms: i64, effect: FileEffect<Token>) {
        if matches!(effect, FileEffect::Write { .. }) {
            self.observe(&effect);
        }
        if let FileEffect::Write { file, position, parts, .. } = effect {
            let bytes = parts.concat();
            let part = self.random.below(bytes.len() as u64 + 1) as usize;
            if let Ok(open) = self.open(&file, true, wall_ms) {
                let path = file.path();
                // The process is dead, so ENOSPC only shortens the write further.
                let _ = self.disk.write(open.inode, position, &bytes[..part], wall_ms, &path);
            }
        }
    }

    fn begin_sync(&mut self, now: Instant, shard: ShardId, token: Token, file: &FileRef) {
        match self.open(file, false, 0) {
            Ok(open) => {
                self.syncs += 1;
                let sync = self.syncs;
                self.disk.content(open.inode).begin_sync(sync);
                let at = self.sync_delay(&file.path()).after(now, &mut self.random);
                self.background.add_delay(now, at);
                let action = Action::CompleteSync { token, file: open, path: file.path(), sync };
                self.steps.push(at, Step { shard, action });
            }
            Err(error) => self.completions.push_back((shard, token, FileOutcome::Done(Err(error)))),
        }
    }

    fn sync_delay(&self, path: &Path) -> Delay {
        match self.fault(path) {
            Some(DirectoryFault::SlowSyncs(delay)) => delay,
            _ => self.faults.sync,
        }
    }

    fn complete_sync(&mut self, file: &OpenFile, path: &Path, sync: u64) -> IoResult<()> {
        let checked = self.check_online("sync", path);
        let content = self.disk.content(file.inode);
        if let Err(error) = checked {
            content.fail_sync(sync);
            return Err(error);
        }
        let is_skipped = match self.planted {
            Some(DriverBug::SkipSync) => self.random.chance(50),
            Some(DriverBug::SkipJournalSync) => path.to_string_lossy().contains("/.journal."),
            _ => false,
        };
        if is_skipped {
            content.cancel_sync(sync);
            return Ok(());
        }
        if occurs(self.faults.sync_errors_per_million, &mut self.random) {
            content.fail_sync(sync);
            return Err(io_error("sync", path));
        }
        content.complete_sync(sync);
        Ok(())
    }
}

/// File syncs are not included, because they count on completion.
fn change_of(effect: &FileEffect<Token>) -> Option<Change> {
    match effect {
        FileEffect::Write { .. } => Some(Change::Write),
        FileEffect::SyncDirectory { .. } => Some(Change::Sync),
        FileEffect::Allocate { .. }
        | FileEffect::Truncate { .. }
        | FileEffect::Rename { .. }
        | FileEffect::Remove { .. }
        | FileEffect::Discard { .. }
        | FileEffect::MakeDirectory { .. } => Some(Change::Other),
        _ => None,
    }
}

fn update_path(file: &FileRef, from: &Path, to: &Path) {
    let path = file.path();
    if let Ok(rest) = path.strip_prefix(from) {
        let moved: PathBuf =
            if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
        file.set_path(moved);
    }
}

fn io_error(action: &'static str, path: &Path) -> IoError {
    error(IoErrorKind::Other, action, path, "Input/output error")
}
