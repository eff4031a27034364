//! The files and directories of one core, which must not wait for a disk (decision 0046).
//!
//! Only cached reads and warm appends are inline. The ring or a disk thread does everything else.

mod jobs;
mod order;
mod reclaimer;
mod workers;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::{Event, FileEffect, FileOutcome, FileRef, IoResult, SocketId, Token, WeakFileRef};
use base::{CompactSort, Duration, Instant, Map, Slab};
use bytes::{Bytes, BytesMut};
use uring::{Completion, DiskQueue, OpenCount, OpenFile, Operation, QueueKind, Ring, io_error};

use self::jobs::{Done, Job, Open, Opened};
use self::order::Busy;
use self::workers::{Work, Workers};
use crate::clock::Clock;
use crate::counters::Counters;
use crate::disk_queues::DiskQueues;
use crate::purpose::{Next, Purpose, Seat};
use crate::settings::Settings;
use crate::shared::Shared;

/// File operations that wait for the ring, over all machines of a core. A machine limits its own.
const OPERATIONS_MAX: usize = 1 << 20;
/// A longer read is bounded by the file's length before memory is allocated for it.
const UNCHECKED_READ_BYTES_MAX: u32 = 64 << 10;
/// The last page of a file that was written this recently is assumed to be cached.
const WARM_FOR: Duration = Duration::from_secs(1);
/// How often the queues are checked for a slow disk.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// An inline write is slow after this fraction of [`Settings::slow_disk`].
const SLOW_WRITE_DIVISOR: u128 = 5;
/// A disk that has completed nothing for this long is logged, at most this often.
const STALL_WARNING: Duration = Duration::from_secs(10);

const ALLOCATE: &str = "allocate space for";
const READ: &str = "read from";
const SYNC: &str = "sync";
const TRUNCATE: &str = "truncate";
const WRITE: &str = "write to";
const WRITE_BACK: &str = "write back";

/// A file operation that waits for the ring.
struct Waiting {
    seat: Seat,
    token: Token,
    kind: Kind,
}

enum Kind {
    Read(Read),
    Sync(FileRef),
    WriteBack(FileRef),
    Allocate(FileRef),
    Truncate(FileRef),
    /// Advice, or closing a replaced file. It has no outcome.
    Background,
}

struct Read {
    file: FileRef,
    open: Arc<OpenFile>,
    position: u64,
    length: u32,
}

/// Everything that the machines of one core do with files.
pub(crate) struct Files {
    operations: Slab<(DiskQueue, Waiting)>,
    /// By the identity of the file.
    busy: Map<usize, Busy>,
    /// What this core has opened and not closed for being idle.
    opened: Vec<WeakFileRef>,
    /// The open files of all cores.
    open_count: OpenCount,
    open_files_max: usize,
    slow_disk: Duration,
    /// Whether other threads compete for the CPU.
    is_contended: bool,
    check_at: Instant,
    warn_at: Instant,
    clock: Clock,
    counters: Arc<Counters>,
    workers: Workers,
}

/// What file effects work with.
pub(crate) struct Tools<'a, M> {
    pub(crate) ring: &'a mut Ring<Purpose>,
    pub(crate) next: &'a mut Next<M>,
    pub(crate) now: Instant,
}

impl<M> Tools<'_, M> {
    fn answer(&mut self, seat: Seat, token: Token, outcome: FileOutcome) {
        self.next.push((seat, Event::File { token, outcome }));
    }

    fn done(&mut self, seat: Seat, token: Token, result: IoResult<()>) {
        self.answer(seat, token, FileOutcome::Done(result));
    }
}

/// Starting effects.
impl Files {
    pub(crate) fn new(settings: &Settings, shared: Arc<Shared>, thread: usize) -> Self {
        Self {
            operations: Slab::new(OPERATIONS_MAX),
            busy: Map::default(),
            opened: Vec::new(),
            open_count: shared.open_count(),
            open_files_max: shared.open_files_max(),
            slow_disk: settings.slow_disk,
            is_contended: false,
            check_at: Instant::ZERO,
            warn_at: Instant::ZERO,
            clock: shared.clock(),
            counters: shared.counters(thread),
            workers: Workers::new(DiskQueues::new(settings.disks.clone()), shared, thread),
        }
    }

    /// On a contended CPU a write can be preempted for long, and disk threads would add to that.
    pub(crate) fn set_contended(&mut self, is_contended: bool) {
        self.is_contended = is_contended;
    }

    /// Performs an effect, or queues it behind those on its file that it must not overtake.
    pub(crate) fn perform<M>(
        &mut self,
        seat: Seat,
        effect: FileEffect<Token>,
        tools: &mut Tools<'_, M>,
    ) {
        let Some(identity) = file_of(&effect).map(FileRef::identity) else {
            let (path, kind, job) = match effect {
                FileEffect::Discard { token, path, files } => {
                    let defer = self.workers.reclaims(seat, &path);
                    (path.clone(), QueueKind::Names, jobs::remove(token, path, files, defer))
                }
                effect => jobs::on_path(effect),
            };
            let queue = self.workers.queues.queue_of(seat, &path, kind);
            return self.workers.submit(queue, Work::Job(job), tools.ring, tools.now);
        };
        let ready = match self.busy.get_mut(&identity) {
            Some(busy) => busy.admit(seat, effect),
            None => Some(effect),
        };
        if let Some(effect) = ready {
            self.open_and_perform(seat, effect, tools);
        }
    }

    fn open_and_perform<M>(
        &mut self,
        seat: Seat,
        effect: FileEffect<Token>,
        tools: &mut Tools<'_, M>,
    ) {
        let file = file_of(&effect).expect("the effect is on a file");
        if let Some(open) = handle(file, tools.now) {
            return self.perform_on(open, seat, effect, tools);
        }
        let (file, create) = (file.clone(), creates(&effect));
        self.busy_mut(&file).is_blocked = true;
        let (queue, open) = self.prepare_open(seat, &file, create);
        let job: Job = Box::new(move |shared| Done::Opened(effect, open.perform(&file, shared)));
        self.workers.submit(queue, Work::Job(job), tools.ring, tools.now);
    }

    fn perform_on<M>(
        &mut self,
        open: Arc<OpenFile>,
        seat: Seat,
        effect: FileEffect<Token>,
        tools: &mut Tools<'_, M>,
    ) {
        if creates(&effect)
            && let Err(error) = open.check_writable()
        {
            return fail(seat, &effect, &error, tools);
        }
        let disk = open.disk();
        let (token, kind, operation) = match effect {
            FileEffect::Read { token, file, position, length } => {
                return self.read(seat, token, Read { file, open, position, length }, tools);
            }
            FileEffect::Write { token, file, position, parts } => {
                return self.write((seat, token), (file, open), position, parts, tools);
            }
            FileEffect::Allocate { token, file, position, length } => {
                self.busy_mut(&file).is_blocked = true;
                (token, Kind::Allocate(file), Operation::Allocate { file: open, position, length })
            }
            FileEffect::Truncate { token, file, length } => {
                if !tools.ring.can_truncate() || i64::try_from(length).is_err() {
                    let truncate = Box::new(move || open.truncate(length).map(|()| 0));
                    return self.change((seat, token), (file, disk), TRUNCATE, truncate, tools);
                }
                self.busy_mut(&file).is_blocked = true;
                (token, Kind::Truncate(file), Operation::Truncate { file: open, length })
            }
            FileEffect::Sync { token, file } => {
                (token, Kind::Sync(file), Operation::SyncData(open))
            }
            FileEffect::WriteBack { token, file, position, length } => {
                let Some(length) = whole_pages(position, length) else {
                    return tools.done(seat, token, Ok(()));
                };
                self.busy_mut(&file).on_write_back_started();
                let operation = Operation::WriteBack { file: open, position, length };
                (token, Kind::WriteBack(file), operation)
            }
            FileEffect::Advise { position, length, advice, .. } => {
                let operation = Operation::Advise { file: open, position, length, advice };
                (Token::NONE, Kind::Background, operation)
            }
            other => unreachable!("{other:?} is about a path"),
        };
        self.start(disk, Waiting { seat, token, kind }, operation, tools);
    }

    /// Writes inline, unless there is a sign that the write would wait for the disk. ext4 has no
    /// buffered write that refuses to wait.
    fn write<M>(
        &mut self,
        (seat, token): (Seat, Token),
        (file, open): (FileRef, Arc<OpenFile>),
        position: u64,
        parts: Vec<Bytes>,
        tools: &mut Tools<'_, M>,
    ) {
        let (disk, written_at) = (open.disk(), open.touch_written(tools.now.as_nanos()));
        let is_warm = |at| {
            tools.now.since(Instant::from_nanos(at)) < WARM_FOR || !open.lacks_page_at(position)
        };
        if open.is_remote()
            || self.workers.queues.is_slow(disk, tools.now)
            || !written_at.is_some_and(is_warm)
        {
            let write = Box::new(move || open.write(&parts, position));
            return self.change((seat, token), (file, disk), WRITE, write, tools);
        }
        let started = self.clock.mono();
        let result = open.write(&parts, position);
        let ended = self.clock.mono();
        let took = ended.since(started);
        if took.as_nanos() * SLOW_WRITE_DIVISOR >= self.slow_disk.as_nanos() {
            match self.is_contended && took < self.slow_disk {
                true => self.workers.queues.suspect(disk, ended),
                false => self.workers.queues.mark_slow(disk, ended),
            }
        }
        let result = result.map_err(|error| io_error(WRITE, file.path().display(), &error));
        tools.done(seat, token, result.map(|bytes| self.counters.file_written_bytes.add(bytes)));
    }

    /// Changes a file on a disk thread. Its later effects wait.
    fn change<M>(
        &mut self,
        (seat, token): (Seat, Token),
        (file, disk): (FileRef, Option<usize>),
        action: &'static str,
        change: Box<dyn FnOnce() -> io::Result<u64> + Send>,
        tools: &mut Tools<'_, M>,
    ) {
        self.busy_mut(&file).is_blocked = true;
        let job: Job = Box::new(move |_| {
            let result = change().map_err(|error| io_error(action, file.path().display(), &error));
            Done::Changed(token, file, result)
        });
        let queue = DiskQueue { owner: seat, disk, kind: QueueKind::Writes };
        self.workers.submit(queue, Work::Job(job), tools.ring, tools.now);
    }

    fn read<M>(&mut self, seat: Seat, token: Token, mut read: Read, tools: &mut Tools<'_, M>) {
        let mut capacity = read.length.min(UNCHECKED_READ_BYTES_MAX);
        // Asking for a remote file's length could block, so its buffer grows instead.
        if capacity < read.length && !read.open.is_remote() {
            let left = match read.open.length() {
                Ok(length) => length.saturating_sub(read.position),
                Err(error) => return self.end_read((seat, token), &read, Err(error), tools),
            };
            read.length = u32::try_from(left).unwrap_or(u32::MAX).min(read.length);
            capacity = read.length;
        }
        self.continue_read((seat, token), read, BytesMut::with_capacity(capacity as usize), tools);
    }

    /// Reads what the page cache has, and asks the ring for the rest.
    fn continue_read<M>(
        &mut self,
        (seat, token): (Seat, Token),
        read: Read,
        mut buffer: BytesMut,
        tools: &mut Tools<'_, M>,
    ) {
        let (position, length) = loop {
            let position = read.position + buffer.len() as u64;
            let left = read.length - buffer.len() as u32;
            if buffer.len() == buffer.capacity() {
                buffer.reserve(buffer.len().min(left as usize));
            }
            let cached = match left {
                0 => Ok(0),
                _ => read.open.read_cached(&mut buffer, position, left as usize),
            };
            match cached {
                Ok(0) => return self.end_read((seat, token), &read, Ok(buffer), tools),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break (position, left),
                Err(error) => return self.end_read((seat, token), &read, Err(error), tools),
            }
        };
        let (identity, disk) = (read.file.identity(), read.open.disk());
        let operation = Operation::Read { file: Arc::clone(&read.open), buffer, position, length };
        let waiting = Waiting { seat, token, kind: Kind::Read(read) };
        let name = self.start(disk, waiting, operation, tools);
        let range = position..position + u64::from(length);
        self.busy.entry(identity).or_default().reads.push((name, range));
    }

    fn end_read<M>(
        &self,
        (seat, token): (Seat, Token),
        read: &Read,
        result: io::Result<BytesMut>,
        tools: &mut Tools<'_, M>,
    ) {
        let result = result
            .inspect(|buffer| self.counters.file_read_bytes.add(buffer.len() as u64))
            .map_err(|error| io_error(READ, read.file.path().display(), &error));
        tools.answer(seat, token, FileOutcome::Read(result.map(BytesMut::freeze)));
    }

    /// Starts a ring operation as soon as its disk has a free worker. Returns its name.
    fn start<M>(
        &mut self,
        disk: Option<usize>,
        waiting: Waiting,
        operation: Operation,
        tools: &mut Tools<'_, M>,
    ) -> Token {
        let kind = match operation {
            Operation::SyncData(_) => QueueKind::Syncs,
            Operation::WriteBack { .. } => QueueKind::WriteBacks,
            Operation::Allocate { .. } | Operation::Truncate { .. } => QueueKind::Resizes,
            Operation::Close(_) => QueueKind::Closes,
            _ => QueueKind::Reads,
        };
        let queue = DiskQueue { owner: waiting.seat, disk, kind };
        let Ok(name) = self.operations.insert((queue, waiting)) else {
            panic!("{OPERATIONS_MAX} file operations are queued: a machine exceeded its limit");
        };
        self.workers.submit(queue, Work::Ring(name, operation), tools.ring, tools.now);
        name
    }

    fn busy_mut(&mut self, file: &FileRef) -> &mut Busy {
        self.busy.entry(file.identity()).or_default()
    }
}

/// Completions.
impl Files {
    /// The ring has completed a file operation.
    pub(crate) fn completed<M>(
        &mut self,
        name: Token,
        completion: Completion<Purpose>,
        tools: &mut Tools<'_, M>,
    ) {
        let (queue, Waiting { seat, token, kind }) =
            self.operations.remove(name).expect("it waits until it is completed");
        self.workers.complete(queue, tools.ring, tools.now);
        let Completion { result, buffer, .. } = completion;
        match kind {
            Kind::Read(read) => {
                let (file, buffer) = (read.file.clone(), buffer.unwrap_or_default());
                match result {
                    Ok(1..) => self.continue_read((seat, token), read, buffer, tools),
                    ended => self.end_read((seat, token), &read, ended.map(|_| buffer), tools),
                }
                self.busy_mut(&file).reads.retain(|(other, _)| *other != name);
                self.release(&file, None, tools);
            }
            Kind::Sync(file) => {
                self.counters.syncs.add(1);
                let result = result.map(drop).map_err(|it| jobs::lost(SYNC, &file.path(), &it));
                let busy = self.busy.get_mut(&file.identity()).filter(|_| result.is_ok());
                if !busy.is_some_and(|busy| busy.defers_sync(seat, token)) {
                    tools.done(seat, token, result);
                }
            }
            Kind::WriteBack(file) => {
                let result =
                    result.map(drop).map_err(|it| jobs::lost(WRITE_BACK, &file.path(), &it));
                tools.done(seat, token, result.clone());
                for (seat, token) in self.busy_mut(&file).on_written_back(&result) {
                    tools.done(seat, token, result.clone());
                }
                self.release(&file, None, tools);
            }
            Kind::Allocate(file) => {
                // A file system that cannot preallocate has not failed.
                let result = result.map(drop).or_else(|error| match error.kind() {
                    io::ErrorKind::Unsupported => Ok(()),
                    _ => Err(io_error(ALLOCATE, file.path().display(), &error)),
                });
                self.changed((seat, token), &file, result, tools);
            }
            Kind::Truncate(file) => {
                let failed = |error| io_error(TRUNCATE, file.path().display(), &error);
                self.changed((seat, token), &file, result.map(drop).map_err(failed), tools);
            }
            Kind::Background => {}
        }
    }

    /// Takes the results of the disk threads, up to the next one of [`Self::open_to_send`], which
    /// it returns. Call it in each turn until it returns `None`.
    pub(crate) fn poll<M>(
        &mut self,
        tools: &mut Tools<'_, M>,
    ) -> Option<((Seat, SocketId), io::Result<()>)> {
        while let Some((queue, done)) = self.workers.next_done() {
            self.workers.complete(queue, tools.ring, tools.now);
            let seat = queue.owner;
            match done {
                Done::Outcome(token, outcome) => tools.answer(seat, token, outcome),
                Done::Then(kind, job) => {
                    let queue = DiskQueue { kind, ..queue };
                    self.workers.submit(queue, Work::Job(job), tools.ring, tools.now);
                }
                Done::Opened(effect, result) => self.on_opened(seat, effect, result, tools),
                Done::OpenedToSend(socket, file, result) => {
                    let result = result.map(|opened| self.register(&file, &opened, tools.now));
                    return Some(((seat, socket), result.map_err(|it| unsendable(&file, &it))));
                }
                Done::Changed(token, file, result) => {
                    let result = result.map(|bytes| self.counters.file_written_bytes.add(bytes));
                    self.changed((seat, token), &file, result, tools);
                }
                Done::Renamed(token, result, replaced) => {
                    if let Some(replaced) = replaced {
                        let waiting = Waiting { seat, token: Token::NONE, kind: Kind::Background };
                        self.start(queue.disk, waiting, Operation::close(replaced), tools);
                    }
                    tools.done(seat, token, result);
                }
            }
        }
        if self.check_at <= tools.now {
            self.check_disks(tools.now);
        }
        None
    }

    /// Call it after the turn's last effect.
    #[inline]
    pub(crate) fn end_of_turn(&mut self) {
        self.workers.end_of_turn();
    }

    fn check_disks(&mut self, now: Instant) {
        self.check_at = now + CHECK_INTERVAL;
        if let Some((waited, Some(disk))) = self.workers.queues.find_slow(self.slow_disk, now)
            && waited >= STALL_WARNING
            && self.warn_at <= now
        {
            self.warn_at = now + STALL_WARNING;
            let directory = self.workers.queues.path_of(disk).display();
            let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(%directory, waited_ms, "file operations are not completing");
        }
    }

    fn on_opened<M>(
        &mut self,
        seat: Seat,
        effect: FileEffect<Token>,
        result: io::Result<Opened>,
        tools: &mut Tools<'_, M>,
    ) {
        let file = file_of(&effect).expect("the effect is on a file").clone();
        self.busy_mut(&file).is_blocked = false;
        let opened = match result {
            Ok(opened) => opened,
            Err(error) => {
                fail(seat, &effect, &error, tools);
                return self.release(&file, None, tools);
            }
        };
        self.register(&file, &opened, tools.now);
        match effect {
            // Opening has just created the file, typically.
            FileEffect::Truncate { token, length: 0, .. } if opened.is_unallocated => {
                tools.done(seat, token, Ok(()));
            }
            effect => self.perform_on(Arc::clone(&opened.handle), seat, effect, tools),
        }
        self.release(&file, Some(&opened.handle), tools);
    }

    fn changed<M>(
        &mut self,
        (seat, token): (Seat, Token),
        file: &FileRef,
        result: IoResult<()>,
        tools: &mut Tools<'_, M>,
    ) {
        tools.done(seat, token, result);
        self.busy_mut(file).is_blocked = false;
        self.release(file, None, tools);
    }

    /// Performs the effects on a file that no longer have to wait, on `open` if that is given.
    fn release<M>(
        &mut self,
        file: &FileRef,
        open: Option<&Arc<OpenFile>>,
        tools: &mut Tools<'_, M>,
    ) {
        while let Some((seat, effect)) = self.busy_mut(file).next_ready() {
            match open {
                Some(open) => self.perform_on(Arc::clone(open), seat, effect, tools),
                None => self.open_and_perform(seat, effect, tools),
            }
        }
        if self.busy_mut(file).is_idle() {
            self.busy.remove(&file.identity());
        }
    }
}

/// Descriptors.
impl Files {
    /// Opens the file of a slice that a connection is to send next. [`Self::poll`] has the result.
    pub(crate) fn open_to_send(
        &mut self,
        (seat, socket): (Seat, SocketId),
        file: FileRef,
        ring: &mut Ring<Purpose>,
        now: Instant,
    ) {
        let (queue, open) = self.prepare_open(seat, &file, false);
        let job: Job = Box::new(move |shared| {
            let result = open.perform(&file, shared);
            Done::OpenedToSend(socket, file, result)
        });
        self.workers.submit(queue, Work::Job(job), ring, now);
    }

    /// The open file for a queued slice to hold, so that the send survives the file's removal.
    /// `None` if it is not open, and once half of the node's open file limit is in use: responses
    /// that nobody reads must not take the descriptors that everything else needs.
    pub(crate) fn pin(&self, file: &FileRef, now: Instant) -> Option<Arc<OpenFile>> {
        if self.open_count.load(Ordering::Relaxed) >= self.open_files_max / 2 {
            return None;
        }
        // An error is reported when the slice is sent.
        handle_to_send(file, now).ok().flatten()
    }

    /// Closes the least recently used quarter of the files that this core has opened. One in use
    /// stays open until that use ends.
    pub(crate) fn close_idlest(&mut self) {
        let mut open: Vec<(u64, FileRef)> = self
            .opened
            .drain(..)
            .filter_map(|weak| {
                let file = weak.upgrade()?;
                let handle = file.handle()?.downcast::<OpenFile>().ok()?;
                Some((handle.used_at(), file))
            })
            .collect();
        open.compact_sort_by_key(|(used_at, _)| *used_at);
        let close = open.len().div_ceil(4);
        for (_, file) in open.drain(..close) {
            file.close();
        }
        self.opened.extend(open.iter().map(|(_, file)| file.downgrade()));
    }

    fn prepare_open(&mut self, seat: Seat, file: &FileRef, create: bool) -> (DiskQueue, Open) {
        let queue = self.workers.queues.queue_of(seat, &file.path(), QueueKind::Names);
        (queue, Open { create, disk: queue.disk, closes: self.workers.closes(queue) })
    }

    fn register(&mut self, file: &FileRef, opened: &Opened, now: Instant) {
        opened.handle.touch(now.as_nanos());
        if !opened.is_new {
            return;
        }
        if self.open_count.load(Ordering::Relaxed) > self.open_files_max {
            self.close_idlest();
        }
        if self.opened.len() == self.opened.capacity() {
            // Each checkpoint leaves an entry, which would otherwise stay until the limit is hit.
            self.opened.retain(|weak| weak.upgrade().is_some());
            self.opened.reserve(self.opened.len());
        }
        self.opened.push(file.downgrade());
    }
}

/// The open file of a slice that is sent now, or `None` if it must be opened first.
///
/// # Errors
/// It was revoked.
pub(crate) fn handle_to_send(file: &FileRef, now: Instant) -> io::Result<Option<Arc<OpenFile>>> {
    let open = handle(file, now);
    if file.is_revoked() {
        return Err(unsendable(file, &io::Error::other("the file was deleted or replaced")));
    }
    Ok(open)
}

fn unsendable(file: &FileRef, error: &io::Error) -> io::Error {
    io::Error::other(io_error(READ, file.path().display(), error))
}

#[inline]
fn handle(file: &FileRef, now: Instant) -> Option<Arc<OpenFile>> {
    let open: Arc<OpenFile> = file.handle()?.downcast().expect("only this driver opens files");
    open.touch(now.as_nanos());
    Some(open)
}

/// Shortens a range to end at a page boundary, since an append would wait for the write-back of a
/// partial last page. `None` if nothing is left.
fn whole_pages(position: u64, length: u32) -> Option<u32> {
    let end = uring::page_start(position + u64::from(length));
    (end > position).then(|| (end - position) as u32)
}

/// Ends an effect whose file cannot be opened for it.
fn fail<M>(seat: Seat, effect: &FileEffect<Token>, error: &io::Error, tools: &mut Tools<'_, M>) {
    let (token, file, action) = match effect {
        FileEffect::Read { token, file, .. } => {
            let result = Err(io_error(READ, file.path().display(), error));
            return tools.answer(seat, *token, FileOutcome::Read(result));
        }
        FileEffect::Write { token, file, .. } => (token, file, WRITE),
        FileEffect::Sync { token, file } => (token, file, SYNC),
        FileEffect::WriteBack { token, file, .. } => (token, file, WRITE_BACK),
        FileEffect::Allocate { token, file, .. } => (token, file, ALLOCATE),
        FileEffect::Truncate { token, file, .. } => (token, file, TRUNCATE),
        // Advice has no outcome.
        _ => return,
    };
    tools.done(seat, *token, Err(io_error(action, file.path().display(), error)));
}

#[inline]
fn creates(effect: &FileEffect<Token>) -> bool {
    use FileEffect::{Allocate, Truncate, Write};
    matches!(effect, Write { .. } | Allocate { .. } | Truncate { .. })
}

#[inline]
fn file_of(effect: &FileEffect<Token>) -> Option<&FileRef> {
    match effect {
        FileEffect::Read { file, .. }
        | FileEffect::Write { file, .. }
        | FileEffect::Sync { file, .. }
        | FileEffect::WriteBack { file, .. }
        | FileEffect::Allocate { file, .. }
        | FileEffect::Truncate { file, .. }
        | FileEffect::Advise { file, .. } => Some(file),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_back_leaves_out_a_partial_last_page() {
        // A multiple of every page size.
        const PAGE: u32 = 64 << 10;
        let ranges = [(0, PAGE), (10, PAGE), (10, 100), (PAGE, 100), (PAGE - 1, 2)];
        let lengths = ranges.map(|(position, length)| whole_pages(position.into(), length));
        assert_eq!(lengths, [Some(PAGE), Some(PAGE - 10), None, None, Some(1)]);
    }
}
