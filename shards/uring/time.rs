//! The kernel's clocks as plain nanoseconds, at a third of the instructions of `std::time`.

/// `CLOCK_MONOTONIC`.
#[inline]
pub fn monotonic_nanos() -> u64 {
    nanos(libc::CLOCK_MONOTONIC)
}

/// Nanoseconds since 1970.
#[inline]
pub fn wall_nanos() -> u64 {
    nanos(libc::CLOCK_REALTIME)
}

/// The CPU time of the calling thread. Unlike the other clocks, it takes a system call.
pub fn thread_cpu_nanos() -> u64 {
    nanos(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// Linux keeps the clocks as non-negative 64-bit nanoseconds. This does not use rustix, whose own
/// lookup of the vDSO does not work under Valgrind.
#[inline]
fn nanos(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`, which outlives it.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert!(result == 0, "cannot read the clock");
    (time.tv_sec * 1_000_000_000 + time.tv_nsec).cast_unsigned()
}
