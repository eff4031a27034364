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

use api::{Event, FileEffect, FileOutcome, FileRef, IoResult, Token, WeakFileRef};
use base::{CompactSort, Duration, Instant, Map, Slab};
use bytes::{Bytes, BytesMut};
use uring::{Completion, DiskQueue, OpenCount, OpenFile, Operation, QueueKind, Ring, io_error};

use self::jobs::{Job, JobResult, Open, Opened};
use self::order::BusyFile;
use self::workers::{Work, Workers};
use crate::clock::Clock;
use crate::context::{ConnectionKey, Context, MachineId, UserData};
use crate::counters::Counters;
use crate::disk_queues::DiskQueues;
use crate::settings::Settings;
use crate::shared::Shared;

/// The limit of pending ring operations on files per core. Each machine also limits its own.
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

/// A file operation that is queued for the ring or in flight.
struct PendingOp {
    owner: MachineId,
    token: Token,
    kind: OpKind,
}

enum OpKind {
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

/// Performs the file effects of one core's machines.
pub(crate) struct Files {
    operations: Slab<(DiskQueue, PendingOp)>,
    /// Keyed by [`FileRef::identity`].
    busy: Map<usize, BusyFile>,
    /// The files that this core has opened and not evicted.
    opened: Vec<WeakFileRef>,
    /// The open files of all cores.
    open_count: OpenCount,
    open_files_max: usize,
    shared: Arc<Shared>,
    slow_disk: Duration,
    /// Whether other threads compete for the CPU.
    is_contended: bool,
    check_at: Instant,
    warn_at: Instant,
    clock: Clock,
    counters: Arc<Counters>,
    workers: Workers,
}

impl<M> Context<'_, M> {
    fn complete(&mut self, owner: MachineId, token: Token, outcome: FileOutcome) {
        self.events.push((owner, Event::File { token, outcome }));
    }

    fn done(&mut self, owner: MachineId, token: Token, result: IoResult<()>) {
        self.complete(owner, token, FileOutcome::Done(result));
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
            shared: Arc::clone(&shared),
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
        owner: MachineId,
        effect: FileEffect<Token>,
        ctx: &mut Context<'_, M>,
    ) {
        let Some(identity) = file_of(&effect).map(FileRef::identity) else {
            let (path, kind, job) = match effect {
                FileEffect::Discard { token, path, files } => {
                    let defer = self.workers.reclaims(owner, &path);
                    (path.clone(), QueueKind::Paths, jobs::remove(token, path, files, defer))
                }
                effect => jobs::on_path(effect),
            };
            let queue = self.workers.queues.queue_of(owner, &path, kind);
            return self.workers.submit(queue, Work::Job(job), ctx.ring, ctx.now);
        };
        let ready = match self.busy.get_mut(&identity) {
            Some(busy) => busy.admit(owner, effect),
            None => Some(effect),
        };
        if let Some(effect) = ready {
            self.open_and_perform(owner, effect, ctx);
        }
    }

    fn open_and_perform<M>(
        &mut self,
        owner: MachineId,
        effect: FileEffect<Token>,
        ctx: &mut Context<'_, M>,
    ) {
        let file = file_of(&effect).expect("the effect is on a file");
        if let Some(open) = handle(file, ctx.now) {
            return self.perform_on(open, owner, effect, ctx);
        }
        let (file, create) = (file.clone(), creates(&effect));
        self.busy_mut(&file).is_blocked = true;
        let (queue, open) = self.prepare_open(owner, &file, create);
        let job: Job =
            Box::new(move |shared| JobResult::Opened(effect, open.perform(&file, shared)));
        self.workers.submit(queue, Work::Job(job), ctx.ring, ctx.now);
    }

    fn perform_on<M>(
        &mut self,
        open: Arc<OpenFile>,
        owner: MachineId,
        effect: FileEffect<Token>,
        ctx: &mut Context<'_, M>,
    ) {
        if creates(&effect)
            && let Err(error) = open.check_writable()
        {
            return fail(owner, &effect, &error, ctx);
        }
        let disk = open.disk();
        let (token, kind, operation) = match effect {
            FileEffect::Read { token, file, position, length } => {
                return self.read(owner, token, Read { file, open, position, length }, ctx);
            }
            FileEffect::Write { token, file, position, parts } => {
                return self.write((owner, token), (file, open), position, parts, ctx);
            }
            FileEffect::Allocate { token, file, position, length } => {
                self.busy_mut(&file).is_blocked = true;
                (
                    token,
                    OpKind::Allocate(file),
                    Operation::Allocate { file: open, position, length },
                )
            }
            FileEffect::Truncate { token, file, length } => {
                if !ctx.ring.can_truncate() || i64::try_from(length).is_err() {
                    let truncate = Box::new(move || open.truncate(length).map(|()| 0));
                    return self.modify((owner, token), (file, disk), TRUNCATE, truncate, ctx);
                }
                self.busy_mut(&file).is_blocked = true;
                (token, OpKind::Truncate(file), Operation::Truncate { file: open, length })
            }
            FileEffect::Sync { token, file } => {
                (token, OpKind::Sync(file), Operation::SyncData(open))
            }
            FileEffect::WriteBack { token, file, position, length } => {
                let Some(length) = whole_pages(position, length) else {
                    return ctx.done(owner, token, Ok(()));
                };
                self.busy_mut(&file).on_write_back_started();
                let operation = Operation::WriteBack { file: open, position, length };
                (token, OpKind::WriteBack(file), operation)
            }
            FileEffect::Advise { position, length, advice, .. } => {
                let operation = Operation::Advise { file: open, position, length, advice };
                (Token::NONE, OpKind::Background, operation)
            }
            other => unreachable!("{other:?} is a path operation"),
        };
        self.start(disk, PendingOp { owner, token, kind }, operation, ctx);
    }

    /// Writes inline, unless there is a sign that the write would wait for the disk. ext4 has no
    /// buffered write that refuses to wait.
    fn write<M>(
        &mut self,
        (owner, token): (MachineId, Token),
        (file, open): (FileRef, Arc<OpenFile>),
        position: u64,
        parts: Vec<Bytes>,
        ctx: &mut Context<'_, M>,
    ) {
        let (disk, written_at) = (open.disk(), open.touch_written(ctx.now.as_nanos()));
        let is_warm = |at| {
            ctx.now.since(Instant::from_nanos(at)) < WARM_FOR
                || !open.needs_read_before_write(position)
        };
        if open.is_remote()
            || self.workers.queues.is_slow(disk, ctx.now)
            || !written_at.is_some_and(is_warm)
        {
            let write = Box::new(move || open.write(&parts, position));
            return self.modify((owner, token), (file, disk), WRITE, write, ctx);
        }
        let switches = self.workers.queues.watch_write(disk, ctx.now);
        let started = self.clock.mono();
        let result = open.write(&parts, position);
        let ended = self.clock.mono();
        let took = ended.since(started);
        if took.as_nanos() * SLOW_WRITE_DIVISOR >= self.slow_disk.as_nanos() {
            let may_be_preempted = self.is_contended && took < self.slow_disk;
            self.workers.queues.on_long_write(disk, ended, may_be_preempted, switches);
        }
        let result = result.map_err(|error| io_error(WRITE, file.path().display(), &error));
        ctx.done(owner, token, result.map(|bytes| self.counters.file_written_bytes.add(bytes)));
    }

    /// Changes a file on a disk thread. Its later effects wait.
    fn modify<M>(
        &mut self,
        (owner, token): (MachineId, Token),
        (file, disk): (FileRef, Option<usize>),
        action: &'static str,
        modify: Box<dyn FnOnce() -> io::Result<u64> + Send>,
        ctx: &mut Context<'_, M>,
    ) {
        self.busy_mut(&file).is_blocked = true;
        let job: Job = Box::new(move |_| {
            let result = modify().map_err(|error| io_error(action, file.path().display(), &error));
            JobResult::Modified(token, file, result)
        });
        let queue = DiskQueue { owner, disk, kind: QueueKind::Writes };
        self.workers.submit(queue, Work::Job(job), ctx.ring, ctx.now);
    }

    fn read<M>(
        &mut self,
        owner: MachineId,
        token: Token,
        mut read: Read,
        ctx: &mut Context<'_, M>,
    ) {
        let mut capacity = read.length.min(UNCHECKED_READ_BYTES_MAX);
        // `fstat` on a remote file could block, so its buffer grows instead.
        if capacity < read.length && !read.open.is_remote() {
            let left = match read.open.length() {
                Ok(length) => length.saturating_sub(read.position),
                Err(error) => return self.end_read((owner, token), &read, Err(error), ctx),
            };
            read.length = u32::try_from(left).unwrap_or(u32::MAX).min(read.length);
            capacity = read.length;
        }
        self.continue_read((owner, token), read, BytesMut::with_capacity(capacity as usize), ctx);
    }

    /// Reads cached data inline, and starts a ring read for the rest.
    fn continue_read<M>(
        &mut self,
        (owner, token): (MachineId, Token),
        read: Read,
        mut buffer: BytesMut,
        ctx: &mut Context<'_, M>,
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
                Ok(0) => return self.end_read((owner, token), &read, Ok(buffer), ctx),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break (position, left),
                Err(error) => return self.end_read((owner, token), &read, Err(error), ctx),
            }
        };
        let (identity, disk) = (read.file.identity(), read.open.disk());
        let operation = Operation::Read { file: Arc::clone(&read.open), buffer, position, length };
        let waiting = PendingOp { owner, token, kind: OpKind::Read(read) };
        let id = self.start(disk, waiting, operation, ctx);
        let range = position..position + u64::from(length);
        self.busy.entry(identity).or_default().reads.push((id, range));
    }

    fn end_read<M>(
        &self,
        (owner, token): (MachineId, Token),
        read: &Read,
        result: io::Result<BytesMut>,
        ctx: &mut Context<'_, M>,
    ) {
        let result = result
            .inspect(|buffer| self.counters.file_read_bytes.add(buffer.len() as u64))
            .map_err(|error| io_error(READ, read.file.path().display(), &error));
        ctx.complete(owner, token, FileOutcome::Read(result.map(BytesMut::freeze)));
    }

    /// Starts a ring operation as soon as its disk has a free worker. Returns its id.
    fn start<M>(
        &mut self,
        disk: Option<usize>,
        waiting: PendingOp,
        operation: Operation,
        ctx: &mut Context<'_, M>,
    ) -> Token {
        let kind = match operation {
            Operation::SyncData(_) => QueueKind::Syncs,
            Operation::WriteBack { .. } => QueueKind::WriteBacks,
            Operation::Allocate { .. } | Operation::Truncate { .. } => QueueKind::Resizes,
            Operation::Close(_) => QueueKind::Closes,
            _ => QueueKind::Reads,
        };
        let queue = DiskQueue { owner: waiting.owner, disk, kind };
        let Ok(id) = self.operations.insert((queue, waiting)) else {
            panic!("{OPERATIONS_MAX} file operations are queued: a machine exceeded its limit");
        };
        self.workers.submit(queue, Work::Ring(id, operation), ctx.ring, ctx.now);
        id
    }

    fn busy_mut(&mut self, file: &FileRef) -> &mut BusyFile {
        self.busy.entry(file.identity()).or_default()
    }
}

/// Completions.
impl Files {
    pub(crate) fn on_completion<M>(
        &mut self,
        id: Token,
        completion: Completion<UserData>,
        ctx: &mut Context<'_, M>,
    ) {
        let (queue, PendingOp { owner, token, kind }) =
            self.operations.remove(id).expect("the completed operation is pending");
        self.workers.complete(queue, ctx.ring, ctx.now);
        let Completion { result, buffer, .. } = completion;
        match kind {
            OpKind::Read(read) => {
                let (file, buffer) = (read.file.clone(), buffer.unwrap_or_default());
                match result {
                    Ok(1..) => self.continue_read((owner, token), read, buffer, ctx),
                    ended => self.end_read((owner, token), &read, ended.map(|_| buffer), ctx),
                }
                self.busy_mut(&file).reads.retain(|(other, _)| *other != id);
                self.run_unblocked(&file, None, ctx);
            }
            OpKind::Sync(file) => {
                self.counters.syncs.add(1);
                let result =
                    result.map(drop).map_err(|it| jobs::sync_error(SYNC, &file.path(), &it));
                let busy = self.busy.get_mut(&file.identity()).filter(|_| result.is_ok());
                if !busy.is_some_and(|busy| busy.defers_sync(owner, token)) {
                    ctx.done(owner, token, result);
                }
            }
            OpKind::WriteBack(file) => {
                let result =
                    result.map(drop).map_err(|it| jobs::sync_error(WRITE_BACK, &file.path(), &it));
                ctx.done(owner, token, result.clone());
                for (owner, token) in self.busy_mut(&file).on_written_back(&result) {
                    ctx.done(owner, token, result.clone());
                }
                self.run_unblocked(&file, None, ctx);
            }
            OpKind::Allocate(file) => {
                // A file system that cannot preallocate has not failed.
                let result = result.map(drop).or_else(|error| match error.kind() {
                    io::ErrorKind::Unsupported => Ok(()),
                    _ => Err(io_error(ALLOCATE, file.path().display(), &error)),
                });
                self.on_modified((owner, token), &file, result, ctx);
            }
            OpKind::Truncate(file) => {
                let failed = |error| io_error(TRUNCATE, file.path().display(), &error);
                self.on_modified((owner, token), &file, result.map(drop).map_err(failed), ctx);
            }
            OpKind::Background => {}
        }
    }

    /// Handles the disk threads' results, and returns the next one of [`Self::open_to_send`]. Each
    /// turn must call this until it returns `None`.
    pub(crate) fn poll<M>(
        &mut self,
        ctx: &mut Context<'_, M>,
    ) -> Option<(ConnectionKey, io::Result<()>)> {
        while let Some((queue, done)) = self.workers.next_result() {
            self.workers.complete(queue, ctx.ring, ctx.now);
            let owner = queue.owner;
            match done {
                JobResult::Outcome(token, outcome) => ctx.complete(owner, token, outcome),
                JobResult::Then(kind, job) => {
                    let queue = DiskQueue { kind, ..queue };
                    self.workers.submit(queue, Work::Job(job), ctx.ring, ctx.now);
                }
                JobResult::Opened(effect, result) => self.on_opened(owner, effect, result, ctx),
                JobResult::OpenedToSend(socket, file, result) => {
                    let result = result.map(|opened| self.register(&file, &opened, ctx.now));
                    return Some(((owner, socket), result.map_err(|it| unsendable(&file, &it))));
                }
                JobResult::Modified(token, file, result) => {
                    let result = result.map(|bytes| self.counters.file_written_bytes.add(bytes));
                    self.on_modified((owner, token), &file, result, ctx);
                }
                JobResult::Renamed(token, result, replaced) => {
                    if let Some(replaced) = replaced {
                        let waiting =
                            PendingOp { owner, token: Token::NONE, kind: OpKind::Background };
                        self.start(queue.disk, waiting, Operation::close(replaced), ctx);
                    }
                    ctx.done(owner, token, result);
                }
            }
        }
        if self.check_at <= ctx.now {
            self.check_disks(ctx.now);
        }
        None
    }

    /// Must follow the turn's last effect.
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
        owner: MachineId,
        effect: FileEffect<Token>,
        result: io::Result<Opened>,
        ctx: &mut Context<'_, M>,
    ) {
        let file = file_of(&effect).expect("the effect is on a file").clone();
        self.busy_mut(&file).is_blocked = false;
        let opened = match result {
            Ok(opened) => opened,
            Err(error) => {
                fail(owner, &effect, &error, ctx);
                return self.run_unblocked(&file, None, ctx);
            }
        };
        self.register(&file, &opened, ctx.now);
        match effect {
            // The file is already empty, typically because opening created it.
            FileEffect::Truncate { token, length: 0, .. } if opened.is_unallocated => {
                ctx.done(owner, token, Ok(()));
            }
            effect => self.perform_on(Arc::clone(&opened.handle), owner, effect, ctx),
        }
        self.run_unblocked(&file, Some(&opened.handle), ctx);
    }

    fn on_modified<M>(
        &mut self,
        (owner, token): (MachineId, Token),
        file: &FileRef,
        result: IoResult<()>,
        ctx: &mut Context<'_, M>,
    ) {
        ctx.done(owner, token, result);
        self.busy_mut(file).is_blocked = false;
        self.run_unblocked(file, None, ctx);
    }

    /// Performs the effects on a file that no longer have to wait, on `open` if that is given.
    fn run_unblocked<M>(
        &mut self,
        file: &FileRef,
        open: Option<&Arc<OpenFile>>,
        ctx: &mut Context<'_, M>,
    ) {
        while let Some((owner, effect)) = self.busy_mut(file).next_ready() {
            match open {
                Some(open) => self.perform_on(Arc::clone(open), owner, effect, ctx),
                None => self.open_and_perform(owner, effect, ctx),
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
        (owner, socket): ConnectionKey,
        file: FileRef,
        ring: &mut Ring<UserData>,
        now: Instant,
    ) {
        let (queue, open) = self.prepare_open(owner, &file, false);
        let job: Job = Box::new(move |shared| {
            let result = open.perform(&file, shared);
            JobResult::OpenedToSend(socket, file, result)
        });
        self.workers.submit(queue, Work::Job(job), ring, now);
    }

    /// The open file for a queued slice to hold, so that the send survives the file's removal.
    /// `None` if it is not open, and once half of the node's open file limit is in use: unread
    /// responses must not exhaust the descriptors.
    pub(crate) fn pin(&self, file: &FileRef, now: Instant) -> Option<Arc<OpenFile>> {
        if self.open_count.load(Ordering::Relaxed) >= self.open_files_max / 2 {
            return None;
        }
        // An error is reported when the slice is sent.
        handle_to_send(file, now).ok().flatten()
    }

    /// Closes the least recently used quarter of the files that this core has opened. One in use
    /// stays open until that use ends.
    pub(crate) fn evict_lru(&mut self) {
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

    fn prepare_open(
        &mut self,
        owner: MachineId,
        file: &FileRef,
        create: bool,
    ) -> (DiskQueue, Open) {
        let queue = self.workers.queues.queue_of(owner, &file.path(), QueueKind::Paths);
        (queue, Open { create, disk: queue.disk, close_queue: self.workers.close_queue(queue) })
    }

    fn register(&mut self, file: &FileRef, opened: &Opened, now: Instant) {
        opened.handle.touch(now.as_nanos());
        if !opened.is_new {
            return;
        }
        if self.open_count.load(Ordering::Relaxed) > self.open_files_max
            || self.shared.files_crowd_sockets()
        {
            self.evict_lru();
        }
        if self.opened.len() == self.opened.capacity() {
            // Each checkpoint leaves an entry, which would otherwise stay until the limit is hit.
            self.opened.retain(|weak| weak.upgrade().is_some());
            self.opened.reserve(self.opened.len());
        }
        self.opened.push(file.downgrade());
    }
}

/// The open file of a slice, or `None` if it must be opened first. Fails if the file was revoked.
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

/// Completes an effect with the error from opening its file.
fn fail<M>(
    owner: MachineId,
    effect: &FileEffect<Token>,
    error: &io::Error,
    ctx: &mut Context<'_, M>,
) {
    let (token, file, action) = match effect {
        FileEffect::Read { token, file, .. } => {
            let result = Err(io_error(READ, file.path().display(), error));
            return ctx.complete(owner, *token, FileOutcome::Read(result));
        }
        FileEffect::Write { token, file, .. } => (token, file, WRITE),
        FileEffect::Sync { token, file } => (token, file, SYNC),
        FileEffect::WriteBack { token, file, .. } => (token, file, WRITE_BACK),
        FileEffect::Allocate { token, file, .. } => (token, file, ALLOCATE),
        FileEffect::Truncate { token, file, .. } => (token, file, TRUNCATE),
        // Advice has no outcome.
        _ => return,
    };
    ctx.done(owner, *token, Err(io_error(action, file.path().display(), error)));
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
