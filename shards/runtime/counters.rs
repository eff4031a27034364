//! Per-core counters.

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter with one writer and any number of readers.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// There is only one writer, so this needs no atomic read-modify-write.
    #[inline]
    pub(crate) fn add(&self, more: u64) {
        let sum = self.0.load(Ordering::Relaxed).wrapping_add(more);
        self.0.store(sum, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters of one core. Only its thread writes them.
        #[derive(Debug, Default)]
        pub struct Counters {
            $(pub(crate) $name: Counter,)*
        }

        /// The counters of one core at one time.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct CountersSnapshot {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            /// Reads each counter. The snapshot as a whole is not atomic.
            pub fn read(&self) -> CountersSnapshot {
                CountersSnapshot { $($name: self.$name.read(),)* }
            }
        }

        /// The totals of all threads, as `name=value` pairs.
        pub(crate) fn summary(threads: &[(String, CountersSnapshot)]) -> String {
            let mut pairs = vec![format!("threads={}", threads.len())];
            $(
                let total: u64 = threads.iter().map(|(_, counters)| counters.$name).sum();
                pairs.push(format!("{}={total}", stringify!($name)));
            )*
            pairs.join(" ")
        }
    };
}

counters! {
    /// Turns of the loop.
    turns,
    /// Events given to machines.
    events,
    /// Times that the thread slept in the ring.
    sleeps,
    /// Times that it polled instead.
    polls,
    /// Times that it paused polling because its CPU was contended.
    polling_pauses,
    /// Threads woken by this one.
    wakes_sent,
    /// Messages received from other threads.
    mesh_messages,
    /// Bytes of lane slots that those messages took. Their payload is not copied.
    mesh_bytes,
    /// Connections accepted.
    accepted,
    /// Established connections that were closed.
    closed,
    /// Bytes received from sockets.
    received_bytes,
    /// Bytes sent to sockets, those of files included.
    sent_bytes,
    /// Bytes sent from files by `sendfile`.
    sent_file_bytes,
    /// Times that a range was not in the page cache before it was sent.
    cold_ranges,
    /// Times that the read of such a range was postponed in favour of producers.
    cold_reads_postponed,
    /// Bytes read from files for machines.
    file_read_bytes,
    /// Bytes written to files.
    file_written_bytes,
    /// Writes that a disk thread took, because they could have waited for a sync or a read.
    contended_writes,
    /// Files synced.
    syncs,
    /// Receives that copied their data because all chunks were pinned.
    receive_budget_reached,
    /// Times that accepting paused because no file descriptor was left.
    accept_paused,
    /// Time spent in turns, as opposed to spinning, polling and sleeping.
    busy_nanos,
    /// Turns that took 50 ms or more, or began that late.
    stalls,
    /// The time of those stalls.
    stall_nanos,
}
