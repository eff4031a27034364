//! Passes the slow calls to a disk to the flight recorder.

use std::sync::Arc;

use base::{Duration, Instant};
use recording::{DiskOperation, Entry, Event, Recorder, SHORT_MIN};

use crate::disk_queues::QueueKind;
use crate::settings::Settings;

/// A write-back has megabytes, so it takes long on a healthy disk too.
const SLOW_WRITE_BACK_MIN: Duration = Duration::from_millis(250);

pub(super) struct DiskWaits {
    recorder: Recorder,
    /// The last entry is for files on no known disk.
    directories: Vec<Arc<str>>,
}

impl DiskWaits {
    pub(super) fn new(settings: &Settings) -> Self {
        let known = settings.disks.iter().map(|it| it.to_string_lossy().into());
        let directories = known.chain(["metadata.log.dir".into()]).collect();
        Self { recorder: settings.recorder.clone(), directories }
    }

    /// A call has taken `time` until now.
    pub(super) fn record(
        &self,
        now: Instant,
        time: Duration,
        disk: Option<usize>,
        kind: QueueKind,
    ) {
        let (operation, time_min) = match kind {
            QueueKind::Syncs => (DiskOperation::Sync, SHORT_MIN),
            QueueKind::Reads => (DiskOperation::Read, SHORT_MIN),
            QueueKind::Writes => (DiskOperation::Write, SHORT_MIN),
            QueueKind::WriteBacks => (DiskOperation::Write, SLOW_WRITE_BACK_MIN),
            QueueKind::Resizes | QueueKind::Paths => (DiskOperation::Other, SHORT_MIN),
            // No request waits for these.
            QueueKind::Removals | QueueKind::Reclaims | QueueKind::Closes => return,
        };
        if time >= time_min {
            let directory =
                Arc::clone(&self.directories[disk.unwrap_or(self.directories.len() - 1)]);
            self.recorder.add(Entry::new(now, time, Event::DiskWait { directory, operation }));
        }
    }
}
