//! Fits a node's threads into the limit on tasks: `RLIMIT_NPROC` and the cgroup's `pids.max`.

use runtime::Settings;
use rustix::process::{Resource, getrlimit, getuid};

use crate::cgroups::Limit;

/// The main thread, the log's, the flight recorder's, the allocator's, and the one that loads TLS
/// stores.
const FIXED_THREADS: usize = 5;
/// For the admin listener, logins and the notification of systemd.
const OPTIONAL_THREADS: usize = 8;
/// Each makes about a thousand handshakes per second.
const TLS_THREADS_MAX: usize = 16;
const REMEDY: &str = "raise it with `ulimit -u`, TasksMax and LimitNPROC in the systemd unit, or \
    the container's limit on pids";

/// The threads of a node, apart from those of the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tasks {
    /// Other processes of the user or the cgroup count against it too.
    pub(crate) limit: Option<usize>,
    /// What the node uses at most if there is no limit.
    pub(crate) wanted: usize,
}

impl Tasks {
    /// Lowers the disk threads in `settings` to what the limit leaves, so that a stalled disk
    /// cannot take those of another. Fails if the node could not even start.
    pub(crate) fn fit(
        settings: &mut Settings,
        event_loops: usize,
        data_shards: usize,
    ) -> Result<Self, String> {
        // The kernel exempts root from the resource limit.
        let resource = getrlimit(Resource::Nproc).current.filter(|_| !getuid().is_root());
        let limit = resource.into_iter().chain(Limit::TASKS.lowest()).min();
        let limit = limit.and_then(|limit| usize::try_from(limit).ok());
        Self::within(limit, settings, event_loops, data_shards)
    }

    fn within(
        limit: Option<usize>,
        settings: &mut Settings,
        event_loops: usize,
        data_shards: usize,
    ) -> Result<Self, String> {
        let own = FIXED_THREADS + event_loops + tls_threads(data_shards);
        let helpers = |settings: &Settings| runtime::helper_threads(settings, data_shards + 1);
        let most = |settings: &Settings| own + OPTIONAL_THREADS + helpers(settings).1;
        let (needed, wanted) = (own + helpers(settings).0, most(settings));
        let available = limit.unwrap_or(usize::MAX);
        if available < needed {
            return Err(format!(
                "this node needs at least {needed} threads, and the task limit is {available}: \
                 {REMEDY}. Fewer shards need fewer threads"
            ));
        }
        while most(settings) > available && settings.disk_threads_max > 0 {
            settings.disk_threads_max -= 1;
        }
        Ok(Self { limit, wanted })
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let Self { limit, wanted } = self;
        let limit = limit.filter(|limit| limit < wanted)?;
        Some(format!(
            "This node can use {wanted} threads, and the task limit is {limit}, so file operations \
             will wait longer; {REMEDY}."
        ))
    }
}

/// The threads for TLS handshakes.
pub(crate) fn tls_threads(data_shards: usize) -> usize {
    data_shards.div_ceil(2).clamp(1, TLS_THREADS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(limit: Option<usize>, disks: usize) -> Result<(Tasks, usize), String> {
        let mut settings = Settings { disks: vec!["/d".into(); disks], ..Settings::default() };
        Tasks::within(limit, &mut settings, 64, 63).map(|it| (it, settings.disk_threads_max))
    }

    #[test]
    fn a_node_on_64_cores_stays_under_300_threads_with_up_to_eight_disks() {
        for disks in 1..=8 {
            let (tasks, disk_threads) = fit(Some(512), disks).unwrap();
            assert!(tasks.wanted < 300 && tasks.warning().is_none(), "{disks}: {tasks:?}");
            assert_eq!(disk_threads, Settings::default().disk_threads_max);
        }
    }

    #[test]
    fn a_low_limit_reduces_the_disk_threads_and_a_tiny_one_is_an_error() {
        let (tasks, disk_threads) = fit(Some(200), 1).unwrap();
        assert!(tasks.warning().unwrap().contains("the task limit is 200"));
        assert!((60..90).contains(&disk_threads), "{disk_threads}");
        assert_eq!(fit(Some(89), 1).unwrap().1, 0);
        assert!(fit(Some(88), 1).unwrap_err().contains("needs at least 89 threads"));
    }
}
