//! A FUSE mount that is a single file in memory, and whose replies wait for the volume's limits.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{io, thread};

use fuser::{
    Config, FileAttr, FileHandle, FileType, Filesystem, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyWrite, Request, Session, SessionACL,
    WriteFlags,
};
use rustix::fs::{MemfdFlags, memfd_create};

use super::limits::Limits;

/// Only written blocks take memory.
const CAPACITY_BYTES: u64 = 40 << 30;
/// Further requests wait in the kernel.
const QUEUE_DEPTH: u16 = 64;
const ATTRIBUTE_TTL: Duration = Duration::from_secs(3_600);

/// Serves the mounted FUSE connection on standard input until its file is unmounted and closed.
///
/// # Errors
/// Standard input is not such a connection, or the kernel lacks asynchronous direct I/O.
pub fn serve() -> io::Result<()> {
    let content = File::from(memfd_create("volume", MemfdFlags::CLOEXEC)?);
    content.set_len(CAPACITY_BYTES)?;
    let ((queue, pending), started) = (sync_channel(QUEUE_DEPTH.into()), Instant::now());
    thread::spawn(move || complete(pending, started));
    let connection = io::stdin().as_fd().try_clone_to_owned()?;
    let device = Device { content, queue };
    Session::from_fd(device, connection, SessionACL::All, Config::default())?.run()
}

struct Device {
    content: File,
    queue: SyncSender<Pending>,
}

struct Pending {
    arrived: Instant,
    bytes: u32,
    reply: Box<dyn FnOnce() + Send>,
}

fn complete(pending: Receiver<Pending>, started: Instant) {
    let mut limits = Limits::default();
    for Pending { arrived, bytes, reply } in pending {
        thread::sleep(limits.admit(arrived - started, bytes).saturating_sub(started.elapsed()));
        reply();
    }
}

impl Device {
    fn delay(&self, bytes: u32, reply: impl FnOnce() + Send + 'static) {
        // A dropped reply reports EIO.
        drop(self.queue.send(Pending { arrived: Instant::now(), bytes, reply: Box::new(reply) }));
    }
}

impl Filesystem for Device {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Otherwise the loop device would have only one request in flight.
        let is_concurrent = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok()
            && config.set_max_background(QUEUE_DEPTH).is_ok();
        is_concurrent.then_some(()).ok_or_else(|| io::Error::other("no asynchronous direct I/O"))
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = FileAttr {
            ino,
            size: CAPACITY_BYTES,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4_096,
            flags: 0,
        };
        reply.attr(&ATTRIBUTE_TTL, &attributes);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut data = vec![0; bytes as usize];
        match self.content.read_at(&mut data, offset) {
            Ok(length) => self.delay(bytes, move || reply.data(&data[..length])),
            Err(error) => reply.error(error.into()),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let bytes = data.len() as u32;
        match self.content.write_all_at(data, offset) {
            Ok(()) => self.delay(bytes, move || reply.written(bytes)),
            Err(error) => reply.error(error.into()),
        }
    }
}
