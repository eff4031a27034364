//! The scheduler's metrics.

use telemetry::DiskWork;

use super::{Directory, Scheduler};
use crate::setup::Setup;

impl Scheduler {
    /// By log directory.
    pub(crate) fn report(&self, setup: &Setup) -> Vec<DiskWork> {
        let work = |(index, it): (u16, &Directory)| {
            let path = &setup.log_directories[usize::from(index)].path;
            let usage = setup.is_primary().then(|| setup.shared.set_aside.usage(path));
            let of_node = usage.map(|(set_aside_files, set_aside_bytes)| DiskWork {
                set_aside_files,
                set_aside_bytes,
                write_bytes_per_second: it.write_rate,
                dirty_limit_bytes: setup.shared.logs.dirty_cap_bytes(),
                write_backs: it.sample.write_backs.0,
                write_back_micros: it.sample.write_backs.1.as_micros() as u64,
                syncs: it.sample.syncs.0,
                sync_micros: it.sample.syncs.1.as_micros() as u64,
                saturated_micros: it.saturated_time.as_micros() as u64,
                pending_removal_bytes: it.sample.pending_removal_bytes,
                ..DiskWork::default()
            });
            DiskWork {
                dirty_bytes: self.write_back.dirty_bytes(index),
                blocked_logs: self.write_back.blocked_logs(index) as u64,
                blocked_micros: it.blocked_time.as_micros() as u64,
                deferred_creations: self.creations.waiting(index) as u64,
                deferred_seals: self.maintenance.waiting(index) as u64,
                ..of_node.unwrap_or_default()
            }
        };
        (0..).zip(&self.directories).map(work).collect()
    }
}
