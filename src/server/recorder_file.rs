//! The thread that loads and saves the flight recorder. No shard and no disk thread waits for it.
#![allow(clippy::disallowed_methods, reason = "this thread exists to wait for the disk")]

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use node::NodePlan;
use recording::{Event, FILE_NAME, FileRing, Query};
use rustix::fs::{Advice, Mode, OFlags};

const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a stopping node waits for the last save.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
/// The last space of a disk is left to the logs.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// The ends of two channels that carry no message, and are only closed.
pub(crate) struct RecorderFile {
    running: Sender<()>,
    saving: Receiver<()>,
}

impl RecorderFile {
    pub(crate) fn start(plan: &NodePlan) -> Result<Self, String> {
        let ((running, stopped), (saver, saving)) = (channel(), channel());
        let plan = plan.clone();
        let work = move || {
            run(&plan, &stopped);
            drop(saver);
        };
        let started = uring::spawn_thread("recorder", work);
        started.map_err(|error| format!("cannot start the flight recorder's thread: {error}"))?;
        Ok(Self { running, saving })
    }

    pub(crate) fn stop(self) {
        drop(self.running);
        let _ = self.saving.recv_timeout(STOP_TIMEOUT);
    }
}

fn run(plan: &NodePlan, stopped: &Receiver<()>) {
    let path = plan.metadata_directory.join(FILE_NAME);
    let mut opened = None;
    let mut save = || {
        let (file, ring) = match &mut opened {
            Some(opened) => opened,
            None if !path.exists() && !has_joined_cluster(plan) => return Ok(()),
            none => none.insert(open(plan, &path)?),
        };
        ring.save(|position, slot| write(file, position, slot))
    };
    let (mut has_failed, mut is_stopped) = (false, false);
    loop {
        let result = save();
        if !std::mem::replace(&mut has_failed, result.is_err())
            && let Err(error) = result
        {
            tracing::warn!(path = %path.display(), %error, "cannot save the flight recorder");
        }
        if is_stopped {
            return;
        }
        is_stopped = stopped.recv_timeout(SAVE_INTERVAL) != Err(RecvTimeoutError::Timeout);
    }
}

/// A node that refuses a directory's metadata must leave that directory as it was.
fn has_joined_cluster(plan: &NodePlan) -> bool {
    let page = Query::ALL.run(&plan.recorder, plan.config.node_id.0, plan.data_shards, 0);
    page.entries().unwrap_or_default().iter().any(|entry| match &entry.event {
        Event::Started | Event::Stopping | Event::Stall { .. } | Event::DiskWait { .. } => false,
        Event::Request(request) => !request.is_from_node,
        Event::Load(load) => !load.clients.is_empty(),
        _ => true,
    })
}

fn open(plan: &NodePlan, path: &Path) -> io::Result<(File, FileRing)> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::from_raw_mode(0o666))?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let identity = (&*plan.cluster_id, plan.config.node_id.0);
    let ring = FileRing::load(plan.recorder.clone(), identity, |position, slot| {
        position < metadata.len() && file.read_exact_at(slot, position).is_ok()
    });
    Ok((file, ring))
}

fn write(file: &File, position: u64, slot: &[u8]) -> io::Result<()> {
    let space = rustix::fs::fstatvfs(file)?;
    if space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN {
        return Err(io::Error::other("the disk is nearly full"));
    }
    file.write_all_at(slot, position)?;
    // This starts the write-back. A sync would also flush the disk's cache, ahead of the logs.
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
    Ok(())
}
