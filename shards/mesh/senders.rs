//! A bitmap of the threads with pending messages, so that a receiver need not poll every lane.

use crate::sync::{AtomicUsize, CachePadded, Ordering};

const BITS: usize = usize::BITS as usize;

/// A bit for each thread that has sent to one receiver. Beyond 64 threads, several share a bit.
#[derive(Debug)]
pub struct Senders {
    bits: CachePadded<AtomicUsize>,
    threads: usize,
}

impl Senders {
    /// An empty set for a node with `threads` threads.
    pub fn new(threads: usize) -> Self {
        Self { bits: CachePadded(AtomicUsize::new(0)), threads }
    }

    /// A sender calls this after enqueueing, and before [`crate::SleepFlag::must_wake`].
    pub fn mark(&self, thread: usize) {
        self.bits.0.fetch_or(1 << (thread % BITS), Ordering::Release);
    }

    /// Whether no thread is marked.
    pub fn is_empty(&self) -> bool {
        self.bits.0.load(Ordering::Relaxed) == 0
    }

    /// For the receiver: clears the set and visits its threads. It must drain their lanes.
    pub fn drain(&self, mut visit: impl FnMut(usize)) {
        let mut bits = if self.is_empty() { 0 } else { self.bits.0.swap(0, Ordering::Acquire) };
        while bits != 0 {
            (bits.trailing_zeros() as usize..self.threads).step_by(BITS).for_each(&mut visit);
            bits &= bits - 1;
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn marked_threads_and_those_that_share_their_bit_are_visited_once() {
        let (senders, mut visited) = (Senders::new(70), Vec::new());
        [9, 65, 9].into_iter().for_each(|thread| senders.mark(thread));
        senders.drain(|thread| visited.push(thread));
        assert_eq!(visited, [1, 65, 9]);
        assert!(senders.is_empty());
    }
}
