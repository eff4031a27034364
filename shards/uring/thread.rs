//! The kernel's accounting of the calling thread.

/// How often the thread has waited, for example for a disk. Preemptions do not count.
pub fn voluntary_switches() -> u64 {
    // SAFETY: the structure consists of integers, so all zeros are a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes only to `usage`, which outlives it.
    let result = unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    // Without the call, every comparison must look like a wait.
    if result == 0 { usage.ru_nvcsw as u64 } else { crate::monotonic_nanos() }
}

#[cfg(test)]
mod tests {
    use rustix::event::{Timespec, poll};

    use super::*;

    #[test]
    fn a_wait_counts_and_running_does_not() {
        assert!((0..100).any(|_| voluntary_switches() == voluntary_switches()));
        let before = voluntary_switches();
        poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 5_000_000 })).unwrap();
        assert!(voluntary_switches() > before);
    }
}
