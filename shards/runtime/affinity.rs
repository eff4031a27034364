//! Measures how much other threads compete for a thread's CPU, and pins it unless they do.
//!
//! A pinned thread waits for its CPU even while another one is idle, and every request that
//! crosses its shard waits with it.

use std::os::fd::OwnedFd;

use base::{Duration, Instant};
use rustix::fs::{Mode, OFlags};
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// A CPU is contended if the thread waits for it for this fraction of the time.
const CONTENDED_DIVISOR: u32 = 10;
/// The CPUs are saturated if it waits for this fraction.
const SATURATED_DIVISOR: u32 = 3;
/// A thread is pinned again after this time without contention.
const REPIN_AFTER: Duration = Duration::from_secs(60);

/// Restricts all threads of the process, and those that they start later, to these CPUs.
///
/// # Errors
/// The kernel permits none of them.
pub fn confine(cpus: &[usize]) -> std::io::Result<()> {
    allow(cpus)?;
    let threads = uring::list_names("/proc/self/task".as_ref()).unwrap_or_default();
    for thread in threads.iter().filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?)) {
        // The thread may have exited.
        let _ = sched_setaffinity(Some(thread), &cpu_set(cpus));
    }
    Ok(())
}

/// Runs `work` on one CPU, if that is permitted. A thread that it starts begins there too.
pub(crate) fn run_on<R>(cpu: usize, work: impl FnOnce() -> R) -> R {
    let before = sched_getaffinity(None).ok().filter(|_| allow(&[cpu]).is_ok());
    let result = work();
    if let Some(before) = before {
        let _ = sched_setaffinity(None, &before);
    }
    result
}

/// Where a thread may run while its own CPU is contended: on those of `cpus` that are on its NUMA
/// node, unless there is no other.
pub(crate) fn neighbours(own: usize, cpus: &[usize], numa_nodes: &[Vec<usize>]) -> Vec<usize> {
    let Some(node) = numa_nodes.iter().find(|node| node.contains(&own)) else {
        return cpus.to_vec();
    };
    let local: Vec<usize> = cpus.iter().copied().filter(|cpu| node.contains(cpu)).collect();
    if local.iter().any(|cpu| *cpu != own) { local } else { cpus.to_vec() }
}

/// The result of a sample.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CpuPressure {
    /// Other threads have kept this one waiting for a CPU.
    pub(crate) is_contended: bool,
    /// They do so much of the time.
    pub(crate) is_saturated: bool,
}

/// The affinity of the current thread.
pub(crate) struct Affinity {
    /// None for a thread that is never pinned.
    own: Option<usize>,
    /// Its [`neighbours`].
    node: Vec<usize>,
    /// The kernel's scheduler statistics. Without them the thread stays pinned.
    statistics: Option<OwnedFd>,
    contention: Contention,
}

impl Affinity {
    pub(crate) fn pin(own: usize, node: Vec<usize>, polls: bool) -> std::io::Result<Self> {
        allow(&[own])?;
        let measures = polls || node.iter().any(|cpu| *cpu != own);
        let statistics = measures.then(open_statistics).flatten();
        Ok(Self { own: Some(own), node, statistics, contention: Contention::default() })
    }

    /// Leaves placement to the scheduler, and only measures contention.
    pub(crate) fn unpinned() -> Self {
        let statistics = open_statistics();
        Self { own: None, node: Vec::new(), statistics, contention: Contention::default() }
    }

    /// Called in every turn. Returns a result if a sample was due.
    #[inline]
    pub(crate) fn adjust(&mut self, now: Instant, has_polled: bool) -> Option<CpuPressure> {
        (now >= self.contention.sampled_at + SAMPLE_INTERVAL).then(|| {
            self.sample(now, has_polled);
            self.contention.pressure
        })
    }

    fn sample(&mut self, now: Instant, has_polled: bool) {
        let waited = self.statistics.as_ref().and_then(run_queue_time).unwrap_or_default();
        if let Some(is_pinned) = self.contention.sample(now, waited, has_polled)
            && let Some(own) = self.own
        {
            let result = allow(if is_pinned { std::slice::from_ref(&own) } else { &self.node });
            tracing::debug!(cpu = own, is_pinned, ?result, "changed CPU affinity");
        }
    }
}

fn allow(cpus: &[usize]) -> std::io::Result<()> {
    Ok(sched_setaffinity(None, &cpu_set(cpus))?)
}

fn cpu_set(cpus: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    cpus.iter().filter(|cpu| **cpu < CpuSet::MAX_CPU).for_each(|cpu| set.set(*cpu));
    set
}

fn open_statistics() -> Option<OwnedFd> {
    rustix::fs::open("/proc/thread-self/schedstat", OFlags::CLOEXEC, Mode::empty()).ok()
}

/// How long the thread has been runnable without running.
fn run_queue_time(statistics: &OwnedFd) -> Option<Duration> {
    let mut buffer = [0; 64];
    let length = rustix::io::pread(statistics, &mut buffer, 0).ok()?;
    let nanos = str::from_utf8(&buffer[..length]).ok()?.split(' ').nth(1)?;
    nanos.parse().ok().map(Duration::from_nanos)
}

#[derive(Default)]
struct Contention {
    sampled_at: Instant,
    waited: Duration,
    pressure: CpuPressure,
    unpinned_until: Option<Instant>,
}

impl Contention {
    /// Takes the total run queue time. Returns whether to pin the thread, if that changes.
    ///
    /// A thread that has polled also waits while it has no work. That is a reason to stop polling,
    /// but says nothing about its load.
    fn sample(&mut self, now: Instant, waited: Duration, has_polled: bool) -> Option<bool> {
        let elapsed = now.since(std::mem::replace(&mut self.sampled_at, now));
        let waited = waited.saturating_sub(std::mem::replace(&mut self.waited, waited));
        self.pressure = CpuPressure {
            is_contended: waited >= elapsed / CONTENDED_DIVISOR,
            is_saturated: !has_polled && waited >= elapsed / SATURATED_DIVISOR,
        };
        if self.pressure.is_contended && !has_polled {
            self.unpinned_until.replace(now + REPIN_AFTER).is_none().then_some(false)
        } else {
            self.unpinned_until.take_if(|until| *until <= now).map(|_| true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contended_thread_stays_on_its_numa_node_if_that_has_another_cpu() {
        let (cpus, nodes) = ([0, 1, 4], [vec![0, 1, 2], vec![3, 4]]);
        assert_eq!(neighbours(1, &cpus, &nodes), [0, 1]);
        assert_eq!(neighbours(4, &cpus, &nodes), cpus);
        assert_eq!(neighbours(1, &cpus, &[]), cpus);
    }

    #[test]
    fn saturation_needs_a_third_of_the_time() {
        let (mut contention, mut now, mut waited) =
            (Contention::default(), Instant::ZERO, Duration::ZERO);
        let is_saturated = |waited_ms| {
            now = now + Duration::from_millis(300);
            waited += Duration::from_millis(waited_ms);
            contention.sample(now, waited, false);
            contention.pressure.is_saturated
        };
        assert_eq!([99, 100, 99].map(is_saturated), [false, true, false]);
    }

    #[test]
    fn a_thread_is_unpinned_until_its_cpu_has_been_free_for_a_minute() {
        let mut contention = Contention::default();
        for (second, waited_ms, change) in [
            (1, 99, None),
            (2, 199, Some(false)),
            (3, 500, None),
            (62, 500, None),
            (63, 500, Some(true)),
            (64, 500, None),
        ] {
            let now = Instant::ZERO + Duration::from_secs(second);
            assert_eq!(
                contention.sample(now, Duration::from_millis(waited_ms), false),
                change,
                "{second}"
            );
        }
    }

    #[test]
    fn waiting_to_poll_neither_saturates_nor_unpins() {
        let (mut contention, second) = (Contention::default(), Duration::from_secs(1));
        assert_eq!(contention.sample(Instant::ZERO + second, second, true), None);
        assert!(contention.pressure.is_contended && !contention.pressure.is_saturated);
    }
}
