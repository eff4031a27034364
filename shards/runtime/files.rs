//! The files and directories of one core, which must not wait for a disk (decision 0075).
//!
//! Only cached reads and warm appends are inline. The node's disk threads do everything else.
//!
//! A core keeps state for a file only while an operation on it is in flight. The rest is in the
//! file's handle or belongs to the node, so another core may take an idle file over.

mod commit_gate;
mod directory_syncs;
mod disks;
mod jobs;
mod order;
mod reclaimer;
mod shortages;
mod throttle;
mod waits;
mod workers;

use std::io;
use std::sync::Arc;

use base::{Duration, Instant, Map};
use bytes::{Bytes, BytesMut};
use io_api::{Event, FileEffect, FileOutcome, FileRef, IoResult, SocketId, Token};
use uring::{OpenFile, io_error, is_shortage};

use self::directory_syncs::DirectorySyncs;
pub(crate) use self::disks::Disks;
use self::jobs::{Job, JobResult, Open, Opened};
use self::order::BusyFile;
use self::shortages::despite_shortages;
pub(crate) use self::throttle::READAHEAD_BYTES;
use self::workers::Workers;
use crate::clock::Clock;
use crate::context::Context;
use crate::counters::Counters;
use crate::disk_queues::{DiskQueue, QueueKind};
use crate::open_files::OpenFiles;
use crate::settings::Settings;
use crate::shared::Shared;

/// A longer read is bounded by the file's length before memory is allocated for it.
const UNCHECKED_READ_BYTES_MAX: u32 = 64 << 10;
/// Copying a write of this size takes far longer than handing it to a thread.
const LARGE_WRITE_BYTES: usize = 64 << 10;
/// The last page of a file that was written this recently is assumed to be cached.
const WARM_FOR: Duration = Duration::from_secs(1);
/// How often the queues are checked for a slow disk.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// An inline write is slow after this fraction of [`Settings::slow_disk`].
const SLOW_WRITE_DIVISOR: u32 = 25;
/// While other threads compete for the CPU, an inline write is slow only after this fraction.
const PREEMPTED_WRITE_DIVISOR: u32 = 5;
/// A disk that has completed nothing for this long is logged, at most this often.
const STALL_WARNING: Duration = Duration::from_secs(10);

const ALLOCATE: &str = "allocate space for";
const READ: &str = "read from";
const SYNC: &str = "sync";
const TRUNCATE: &str = "truncate";
const WRITE: &str = "write to";
const WRITE_BACK: &str = "write back";

/// What a disk thread has done for the slice that a connection is to send next.
pub(crate) enum SliceEvent {
    Opened(io::Result<()>),
    Prefetched(io::Result<BytesMut>),
}

/// The start of a slice that is to be read into the page cache, and advice that follows that.
pub(crate) struct Prefetch {
    pub(crate) file: Arc<OpenFile>,
    pub(crate) position: u64,
    pub(crate) length: usize,
    /// After a cache miss, the end of the range that had it. Readahead then precedes the read.
    pub(crate) missed_until: Option<u64>,
    pub(crate) advice: Option<RangeAdvice>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeAdvice {
    pub(crate) position: u64,
    /// 0 means up to the end of the file.
    pub(crate) length: u64,
    pub(crate) advice: io_api::Advice,
}

struct Read {
    file: FileRef,
    open: Arc<OpenFile>,
    position: u64,
    length: u32,
}

/// Performs the file effects of one shard.
pub(crate) struct Files {
    /// Keyed by [`FileRef::identity`].
    busy: Map<usize, BusyFile>,
    open_files: Arc<OpenFiles>,
    slow_disk: Duration,
    slow_write: Duration,
    check_at: Instant,
    warn_at: Instant,
    clock: Clock,
    counters: Arc<Counters>,
    directory_syncs: DirectorySyncs,
    workers: Workers,
}

impl<M> Context<'_, M> {
    fn complete(&mut self, token: Token, outcome: FileOutcome) {
        self.events.push(Event::File { token, outcome });
    }

    pub(crate) fn done(&mut self, token: Token, result: IoResult<()>) {
        self.complete(token, FileOutcome::Done(result));
    }
}

/// Starting effects.
impl Files {
    pub(crate) fn new(
        settings: &Settings,
        (shared, disks): (Arc<Shared>, Arc<Disks>),
        thread: usize,
    ) -> Self {
        Self {
            busy: Map::default(),
            open_files: Arc::clone(&shared.open_files),
            slow_disk: settings.slow_disk,
            slow_write: settings.slow_disk / SLOW_WRITE_DIVISOR,
            check_at: Instant::ZERO,
            warn_at: Instant::ZERO,
            clock: shared.clock(),
            counters: shared.counters(thread),
            directory_syncs: DirectorySyncs::default(),
            workers: Workers::new(settings, (shared, disks), thread),
        }
    }

    /// On a contended CPU a write can be preempted for long, and disk threads would add to that.
    pub(crate) fn set_contended(&mut self, is_contended: bool) {
        let divisor = if is_contended { PREEMPTED_WRITE_DIVISOR } else { SLOW_WRITE_DIVISOR };
        self.slow_write = self.slow_disk / divisor;
    }

    /// [`Self::perform`] for a write, which usually finds its file open and idle. Returns true if
    /// it has succeeded already. The caller then delivers that outcome.
    #[inline(always)]
    pub(crate) fn perform_write<M>(
        &mut self,
        token: Token,
        file: FileRef,
        position: u64,
        parts: Vec<Bytes>,
        ctx: &mut Context<'_, M>,
    ) -> bool {
        if (self.busy.is_empty() || !self.busy.contains_key(&file.identity()))
            && let Some(open) = handle(&file, ctx.now)
            && open.check_writable().is_ok()
        {
            return self.write(token, (file, open), position, parts, ctx);
        }
        self.perform(FileEffect::Write { token, file, position, parts }, ctx);
        false
    }

    /// Performs an effect, or queues it behind those on its file that it must not overtake.
    #[inline(never)]
    pub(crate) fn perform<M>(&mut self, effect: FileEffect<Token>, ctx: &mut Context<'_, M>) {
        if let FileEffect::SyncDirectory { token, directory } = effect {
            return self.directory_syncs.add(&mut self.workers, token, directory, ctx.now);
        }
        self.directory_syncs.submit(&mut self.workers);
        let Some(identity) = file_of(&effect).map(FileRef::identity) else {
            let (path, kind, job) = match effect {
                FileEffect::Discard { token, path, files } => {
                    let queue = self.workers.queues.queue_of(&path, QueueKind::Reclaims);
                    let defer = self.workers.reclaims(queue.disk);
                    (path.clone(), QueueKind::Paths, jobs::remove(token, path, files, defer))
                }
                effect => jobs::on_path(effect),
            };
            let queue = self.workers.queues.queue_of(&path, kind);
            return self.workers.submit(queue, job, ctx.now);
        };
        let ready = match self.busy.get_mut(&identity) {
            Some(busy) => busy.admit(effect),
            None => Some(effect),
        };
        if let Some(effect) = ready {
            self.open_and_perform(effect, ctx);
        }
    }

    fn open_and_perform<M>(&mut self, effect: FileEffect<Token>, ctx: &mut Context<'_, M>) {
        let file = file_of(&effect).expect("the effect is on a file");
        if let Some(open) = handle(file, ctx.now) {
            return self.perform_on(open, effect, ctx);
        }
        let (file, create) = (file.clone(), creates(&effect));
        self.busy_mut(&file).is_blocked = true;
        let (queue, open) = self.prepare_open(&file, create);
        let job: Job =
            Box::new(move |shared| JobResult::Opened(effect, open.perform(&file, shared)));
        self.workers.submit(queue, job, ctx.now);
    }

    fn perform_on<M>(
        &mut self,
        open: Arc<OpenFile>,
        effect: FileEffect<Token>,
        ctx: &mut Context<'_, M>,
    ) {
        if creates(&effect)
            && let Err(error) = open.check_writable()
        {
            return fail(&effect, &error, ctx);
        }
        let disk = open.disk();
        let queue = |kind| DiskQueue { disk, kind };
        let (kind, job): (QueueKind, Job) = match effect {
            FileEffect::Read { token, file, position, length } => {
                return self.read(token, Read { file, open, position, length }, ctx);
            }
            FileEffect::Write { token, file, position, parts } => {
                if self.write(token, (file, open), position, parts, ctx) {
                    ctx.done(token, Ok(()));
                }
                return;
            }
            FileEffect::Allocate { token, file, position, length } => {
                let allocate = move || open.allocate(position, length).map(|()| 0);
                (QueueKind::Resizes, self.modification(token, file, ALLOCATE, allocate))
            }
            FileEffect::Truncate { token, file, length } => {
                let truncate = move || open.truncate(length).map(|()| 0);
                (QueueKind::Resizes, self.modification(token, file, TRUNCATE, truncate))
            }
            // Each of its writes has included a sync.
            FileEffect::Sync { token, .. } if open.is_write_through() => {
                self.counters.syncs.add(1);
                return ctx.done(token, Ok(()));
            }
            FileEffect::Sync { token, file } => {
                let sync = move |_: &Shared| {
                    let result =
                        open.sync().map_err(|it| jobs::sync_error(SYNC, &file.path(), &it));
                    JobResult::Synced(token, file, result)
                };
                (QueueKind::Syncs, Box::new(sync))
            }
            FileEffect::WriteBack { token, file, position, length } => {
                let Some(length) = whole_pages(position, length) else {
                    return ctx.done(token, Ok(()));
                };
                let begin = self.busy_mut(&file).on_write_back_queued();
                let throttle = Arc::clone(self.workers.disks.throttle(disk));
                let write_back = move |shared: &Shared| {
                    begin();
                    let failed = |error| jobs::sync_error(WRITE_BACK, &file.path(), &error);
                    let range = position..position + u64::from(length);
                    let write = |position, length| open.write_back(position, length);
                    let result = throttle.write_back(shared.clock(), &open, range, write);
                    let result = result.map_err(failed);
                    JobResult::WrittenBack(token, file, result)
                };
                (QueueKind::WriteBacks, Box::new(write_back))
            }
            FileEffect::Advise { position, length, advice, .. } => {
                (QueueKind::Reads, advise(open, RangeAdvice { position, length, advice }))
            }
            other => unreachable!("{other:?} is a path operation"),
        };
        self.workers.submit(queue(kind), job, ctx.now);
    }

    /// Writes inline, unless the write could wait for the disk. `RWF_NOWAIT` alone cannot decide
    /// that: ext4 lacks it, and XFS refuses each write that changes the modification time. The
    /// result is that of [`Self::perform_write`].
    #[inline(always)]
    fn write<M>(
        &mut self,
        token: Token,
        (file, open): (FileRef, Arc<OpenFile>),
        position: u64,
        parts: Vec<Bytes>,
        ctx: &mut Context<'_, M>,
    ) -> bool {
        let (disk, written_at) = (open.disk(), open.touch_written(ctx.now.as_nanos()));
        let is_warm = |at| {
            ctx.now.since(Instant::from_nanos(at)) < WARM_FOR
                || !open.needs_read_before_write(position)
        };
        if open.is_remote()
            || open.is_write_through()
            || self.workers.queues.is_slow(disk, ctx.now)
            || !written_at.is_some_and(is_warm)
        {
            self.write_on_thread(token, (file, open), position, parts, ctx.now);
            return false;
        }
        if open.is_write_contended() {
            return self.write_contended(token, (file, open), position, parts, ctx.now);
        }
        let started = self.clock.mono();
        let result = open.write(&parts, position);
        let ended = self.clock.mono();
        if ended >= started + self.slow_write {
            self.workers.queues.mark_slow(disk, ended);
            self.workers.waits().record(ended, ended.since(started), disk, QueueKind::Writes);
        }
        match result {
            Ok(bytes) => {
                self.counters.file_written_bytes.add(bytes);
                return true;
            }
            Err(error) if is_shortage(&error) => {
                self.write_on_thread(token, (file, open), position, parts, ctx.now);
            }
            Err(error) => {
                ctx.done(token, Err(io_error(WRITE, file.path().display(), &error)));
            }
        }
        false
    }

    /// Writes while a disk thread may hold a lock that the write needs.
    #[inline(never)]
    fn write_contended(
        &mut self,
        token: Token,
        (file, open): (FileRef, Arc<OpenFile>),
        position: u64,
        parts: Vec<Bytes>,
        now: Instant,
    ) -> bool {
        if let Some(bytes) = open.try_write(&parts, position) {
            self.counters.file_written_bytes.add(bytes);
            return true;
        }
        self.counters.contended_writes.add(1);
        if open.shares_write_lock() && !is_large(&parts) {
            let queue = DiskQueue { disk: open.disk(), kind: QueueKind::Writes };
            let job = self
                .modification(token, file, WRITE, move || open.write_blocking(&parts, position));
            self.workers.submit_batched(queue, job, now);
        } else {
            self.write_on_thread(token, (file, open), position, parts, now);
        }
        false
    }

    #[inline(never)]
    fn write_on_thread(
        &mut self,
        token: Token,
        (file, open): (FileRef, Arc<OpenFile>),
        position: u64,
        parts: Vec<Bytes>,
        now: Instant,
    ) {
        let queue = DiskQueue { disk: open.disk(), kind: QueueKind::Writes };
        if open.is_write_through() {
            self.busy_mut(&file).is_blocked = true;
            let job = jobs::write_through(token, (file, open), position, parts);
            let syncs = DiskQueue { kind: QueueKind::Syncs, ..queue };
            return self.workers.submit_first(syncs, job, now);
        }
        // Side by side, such writes would only take the CPU from the shards, and all the threads
        // from small writes. One that waits for its own file must not hold up the others.
        let is_copy = is_large(&parts)
            && !open.is_remote()
            && (!open.is_write_contended() || open.shares_write_lock());
        let job =
            self.modification(token, file, WRITE, move || open.write_blocking(&parts, position));
        self.workers.submit_with(queue, job, is_copy, now);
    }

    /// The job that changes a file, with a call that may be repeated. Later effects wait for it.
    fn modification(
        &mut self,
        token: Token,
        file: FileRef,
        action: &'static str,
        modify: impl Fn() -> io::Result<u64> + Send + 'static,
    ) -> Job {
        self.busy_mut(&file).is_blocked = true;
        Box::new(move |shared| {
            let result = despite_shortages(shared, modify);
            let result = result.map_err(|error| io_error(action, file.path().display(), &error));
            JobResult::Modified(token, file, result)
        })
    }

    fn read<M>(&mut self, token: Token, mut read: Read, ctx: &mut Context<'_, M>) {
        let mut capacity = read.length.min(UNCHECKED_READ_BYTES_MAX);
        // `fstat` on a remote file could block, so its buffer grows instead.
        if capacity < read.length && !read.open.is_remote() {
            match read.open.length() {
                Ok(length) => {
                    let left = length.saturating_sub(read.position);
                    read.length = u32::try_from(left).unwrap_or(u32::MAX).min(read.length);
                    capacity = read.length;
                }
                Err(error) if is_shortage(&error) => {}
                Err(error) => return self.end_read(token, &read, Err(error), ctx),
            }
        }
        self.continue_read(token, read, BytesMut::with_capacity(capacity as usize), ctx);
    }

    /// Reads cached data inline, and the rest on a disk thread.
    fn continue_read<M>(
        &mut self,
        token: Token,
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
                Ok(0) => return self.end_read(token, &read, Ok(buffer), ctx),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break (position, left),
                Err(error) => return self.end_read(token, &read, Err(error), ctx),
            }
        };
        let queue = DiskQueue { disk: read.open.disk(), kind: QueueKind::Reads };
        let range = position..position + u64::from(length);
        self.busy_mut(&read.file).reads.push(range.clone());
        let throttle = Arc::clone(self.workers.disks.throttle(queue.disk));
        let job: Job = Box::new(move |shared| {
            let call = || read.open.read(&mut buffer, position, length as usize);
            let (result, time) =
                throttle.transfer(shared.clock(), &read.open, || despite_shortages(shared, call));
            throttle.add_read(length, time);
            JobResult::Read(token, read, range, result, buffer)
        });
        self.workers.submit(queue, job, ctx.now);
    }

    fn end_read<M>(
        &self,
        token: Token,
        read: &Read,
        result: io::Result<BytesMut>,
        ctx: &mut Context<'_, M>,
    ) {
        let result = result
            .inspect(|buffer| self.counters.file_read_bytes.add(buffer.len() as u64))
            .map_err(|error| io_error(READ, read.file.path().display(), &error));
        ctx.complete(token, FileOutcome::Read(result.map(BytesMut::freeze)));
    }

    fn busy_mut(&mut self, file: &FileRef) -> &mut BusyFile {
        self.busy.entry(file.identity()).or_default()
    }
}

/// Completions.
impl Files {
    /// Handles the disk threads' results, and returns the next one for a connection. Each turn must
    /// call this until it returns `None`.
    #[inline]
    pub(crate) fn poll<M>(&mut self, ctx: &mut Context<'_, M>) -> Option<(SocketId, SliceEvent)> {
        while let Some((queue, result)) = self.workers.next_result(ctx.now) {
            if let Some(event) = self.on_result(queue, result, ctx) {
                return Some(event);
            }
        }
        if self.check_at <= ctx.now {
            self.check_disks(ctx.now);
        }
        None
    }

    #[inline(never)]
    fn on_result<M>(
        &mut self,
        queue: DiskQueue,
        result: JobResult,
        ctx: &mut Context<'_, M>,
    ) -> Option<(SocketId, SliceEvent)> {
        match result {
            JobResult::None => {}
            JobResult::Outcome(token, outcome) => ctx.complete(token, outcome),
            JobResult::Then(kind, job) => {
                self.workers.submit(DiskQueue { kind, ..queue }, job, ctx.now);
            }
            JobResult::Opened(effect, result) => self.on_opened(effect, result, ctx),
            JobResult::OpenedToSend(socket, file, result) => {
                if result.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::NotFound) {
                    file.mark_failed_send();
                }
                let result = result.map(drop).map_err(|error| unsendable(&file, &error));
                return Some((socket, SliceEvent::Opened(result)));
            }
            JobResult::Prefetched(socket, result) => {
                return Some((socket, SliceEvent::Prefetched(result)));
            }
            JobResult::Read(token, read, range, result, buffer) => {
                let file = read.file.clone();
                match result {
                    Ok(1..) => self.continue_read(token, read, buffer, ctx),
                    ended => self.end_read(token, &read, ended.map(|_| buffer), ctx),
                }
                self.busy_mut(&file).on_read(&range);
                self.run_unblocked(&file, None, ctx);
            }
            JobResult::Synced(token, file, result) => {
                self.counters.syncs.add(1);
                let busy = self.busy.get_mut(&file.identity()).filter(|_| result.is_ok());
                if !busy.is_some_and(|busy| busy.defers_sync(token)) {
                    ctx.done(token, result);
                }
            }
            JobResult::DirectorySynced(tokens, result) => {
                tokens.into_iter().for_each(|token| ctx.done(token, result.clone()));
            }
            JobResult::WrittenBack(token, file, result) => {
                ctx.done(token, result.clone());
                for token in self.busy_mut(&file).on_written_back(&result) {
                    ctx.done(token, result.clone());
                }
                self.run_unblocked(&file, None, ctx);
            }
            JobResult::Modified(token, file, result) => {
                ctx.done(token, result.map(|it| self.counters.file_written_bytes.add(it)));
                self.busy_mut(&file).is_blocked = false;
                self.run_unblocked(&file, None, ctx);
            }
            JobResult::Renamed(token, result, replaced) => {
                if let Some(replaced) = replaced {
                    let close: Job = Box::new(move |_| {
                        drop(replaced);
                        JobResult::None
                    });
                    let queue = DiskQueue { kind: QueueKind::Closes, ..queue };
                    self.workers.submit(queue, close, ctx.now);
                }
                ctx.done(token, result);
            }
        }
        None
    }

    /// Must follow the turn's last effect.
    #[inline]
    pub(crate) fn end_of_turn(&mut self) {
        self.directory_syncs.submit(&mut self.workers);
        self.workers.end_of_turn();
    }

    pub(crate) fn stall(&self, disk: usize, now: Instant) -> io_api::DiskStall {
        self.workers.queues.stall(disk, now)
    }

    fn check_disks(&mut self, now: Instant) {
        self.check_at = now + CHECK_INTERVAL;
        for (waited, queue) in self.workers.queues.stuck(self.slow_disk, now) {
            self.workers.waits().record(now, waited, queue.disk, queue.kind);
        }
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
        effect: FileEffect<Token>,
        result: io::Result<Opened>,
        ctx: &mut Context<'_, M>,
    ) {
        let file = file_of(&effect).expect("the effect is on a file").clone();
        self.busy_mut(&file).is_blocked = false;
        let opened = match result {
            Ok(opened) => opened,
            Err(error) => {
                fail(&effect, &error, ctx);
                return self.run_unblocked(&file, None, ctx);
            }
        };
        match effect {
            // The file is already empty, typically because opening created it.
            FileEffect::Truncate { token, length: 0, .. } if opened.is_unallocated => {
                ctx.done(token, Ok(()));
            }
            effect => self.perform_on(Arc::clone(&opened.handle), effect, ctx),
        }
        self.run_unblocked(&file, Some(&opened.handle), ctx);
    }

    /// Performs the effects on a file that no longer have to wait, on `open` if that is given.
    fn run_unblocked<M>(
        &mut self,
        file: &FileRef,
        open: Option<&Arc<OpenFile>>,
        ctx: &mut Context<'_, M>,
    ) {
        while let Some(effect) = self.busy_mut(file).next_ready() {
            match open {
                Some(open) => self.perform_on(Arc::clone(open), effect, ctx),
                None => self.open_and_perform(effect, ctx),
            }
        }
        if self.busy_mut(file).is_idle() {
            self.busy.remove(&file.identity());
        }
    }
}

/// The files of slices.
impl Files {
    /// Opens the file of a slice that a connection is to send next. [`Self::poll`] has the result.
    pub(crate) fn open_to_send(
        &mut self,
        socket: SocketId,
        file: FileRef,
        now: Instant,
    ) -> io::Result<()> {
        let (queue, open) = self.prepare_open(&file, false);
        self.workers.queues.check_room(queue)?;
        let job: Job = Box::new(move |shared| {
            let result = open.perform(&file, shared);
            JobResult::OpenedToSend(socket, file, result)
        });
        self.workers.submit(queue, job, now);
        Ok(())
    }

    pub(crate) fn disk_of(&self, file: &FileRef) -> Option<usize> {
        self.workers.queues.disk_of(&file.path())
    }

    /// Charges a cache miss to the limit of its disk, and returns when its read may start.
    pub(crate) fn reserve_read(&self, disk: Option<usize>, now: Instant) -> Instant {
        self.workers.disks.throttle(disk).reserve_read(now)
    }

    /// Reads the start of that slice. [`Self::poll`] has the result.
    pub(crate) fn prefetch(
        &mut self,
        socket: SocketId,
        Prefetch { file, position, length, missed_until, advice }: Prefetch,
        now: Instant,
    ) -> io::Result<()> {
        let queue = DiskQueue { disk: file.disk(), kind: QueueKind::Reads };
        self.workers.queues.check_room(queue)?;
        let advise = advice.map(|advice| advise(Arc::clone(&file), advice));
        let mut buffer = BytesMut::with_capacity(length);
        let throttle = Arc::clone(self.workers.disks.throttle(queue.disk));
        let read: Job = Box::new(move |shared| {
            if let Some(end) = missed_until {
                throttle.read_ahead(shared.clock(), &file, position..end);
            }
            let result = despite_shortages(shared, || file.read(&mut buffer, position, length));
            JobResult::Prefetched(socket, result.map(|_| buffer))
        });
        for job in [read].into_iter().chain(advise) {
            self.workers.submit(queue, job, now);
        }
        Ok(())
    }

    /// The open file for a queued slice to hold, so that the send survives the file's removal.
    /// `None` if it is not open, and once half of the node's open file limit is in use: unread
    /// responses must not exhaust the descriptors.
    pub(crate) fn pin(&self, file: &FileRef, now: Instant) -> Option<Arc<OpenFile>> {
        if !self.open_files.are_plentiful() {
            return None;
        }
        // An error is reported when the slice is sent.
        handle_to_send(file, now).ok().flatten()
    }

    fn prepare_open(&self, file: &FileRef, create: bool) -> (DiskQueue, Open) {
        let queue = self.workers.queues.queue_of(&file.path(), QueueKind::Paths);
        (queue, Open { create, disk: queue.disk, close_queue: self.workers.close_queue(queue) })
    }
}

fn advise(file: Arc<OpenFile>, RangeAdvice { position, length, advice }: RangeAdvice) -> Job {
    Box::new(move |_| {
        file.advise(position, length, advice);
        JobResult::None
    })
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

#[inline(always)]
fn handle(file: &FileRef, now: Instant) -> Option<Arc<OpenFile>> {
    let open: Arc<OpenFile> = file.handle()?.downcast().expect("only this driver opens files");
    open.touch(now.as_nanos());
    Some(open)
}

fn is_large(parts: &[Bytes]) -> bool {
    parts.iter().map(Bytes::len).sum::<usize>() >= LARGE_WRITE_BYTES
}

/// Shortens a range to end at a page boundary, since an append would wait for the write-back of a
/// partial last page. `None` if nothing is left.
fn whole_pages(position: u64, length: u32) -> Option<u32> {
    let end = uring::page_start(position + u64::from(length));
    (end > position).then(|| (end - position) as u32)
}

/// Completes an effect with the error from opening its file.
fn fail<M>(effect: &FileEffect<Token>, error: &io::Error, ctx: &mut Context<'_, M>) {
    let (token, file, action) = match effect {
        FileEffect::Read { token, file, .. } => {
            let result = Err(io_error(READ, file.path().display(), error));
            return ctx.complete(*token, FileOutcome::Read(result));
        }
        FileEffect::Write { token, file, .. } => (token, file, WRITE),
        FileEffect::Sync { token, file } => (token, file, SYNC),
        FileEffect::WriteBack { token, file, .. } => (token, file, WRITE_BACK),
        FileEffect::Allocate { token, file, .. } => (token, file, ALLOCATE),
        FileEffect::Truncate { token, file, .. } => (token, file, TRUNCATE),
        // Advice has no outcome.
        _ => return,
    };
    ctx.done(*token, Err(io_error(action, file.path().display(), error)));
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
