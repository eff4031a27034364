//! Which thread returns free memory. This runs as a process of its own, since it measures that.

#![allow(clippy::disallowed_methods)] // The test observes a real thread.

use std::time::{Duration, Instant};

const BLOCKS: usize = 64;

fn resident_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("present");
    line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number") >> 10
}

/// Frees blocks of 1 MiB, and returns the size that shows that they have left the process.
fn free_blocks() -> usize {
    let blocks = std::hint::black_box(vec![vec![1_u8; 1 << 20]; BLOCKS]);
    let used = resident_mib();
    drop(blocks);
    host::allocator::release();
    used - BLOCKS / 2
}

#[test]
fn the_allocators_thread_returns_free_pages_and_no_other_thread_does() {
    host::allocator::start_thread().expect("a thread");
    let (purged_mib, started) = (free_blocks(), Instant::now());
    while resident_mib() > purged_mib {
        assert!(started.elapsed() < Duration::from_secs(30), "the pages stay resident");
        std::thread::sleep(Duration::from_millis(10));
    }
    let delay_ms = mimalloc::option_get(mimalloc::sys::mi_option_purge_delay);
    assert!(delay_ms >= 30_000, "another thread would purge after {delay_ms} ms");
}
