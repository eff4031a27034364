//! A bounded, lock-free single-producer, single-consumer queue.

use std::mem::MaybeUninit;

use crate::sync::{Arc, AtomicUsize, CachePadded, Ordering, UnsafeCell};

struct Shared<T> {
    /// Slot `n & mask` holds message `n`, for each `n` in `head..tail`.
    slots: Box<[UnsafeCell<MaybeUninit<T>>]>,
    mask: usize,
    /// The number of messages consumed. Only the receiver writes it.
    head: CachePadded<AtomicUsize>,
    /// The number of messages produced. Only the sender writes it.
    tail: CachePadded<AtomicUsize>,
}

// SAFETY: the receiver has exclusive access to the slots in `head..tail`, and the sender to the
// others. Both counters are stored with Release and loaded with Acquire. Values are never shared.
unsafe impl<T: Send> Sync for Shared<T> {}
// SAFETY: as above. The end that is dropped last drops the remaining messages.
unsafe impl<T: Send> Send for Shared<T> {}

/// The producer end of a lane.
#[derive(derive_more::Debug)]
#[debug("LaneSender {{ tail: {tail}, .. }}")]
pub struct LaneSender<T> {
    shared: Arc<Shared<T>>,
    slots: usize,
    tail: usize,
    cached_head: usize,
}

/// The consumer end of a lane.
#[derive(derive_more::Debug)]
#[debug("LaneReceiver {{ head: {head}, .. }}")]
pub struct LaneReceiver<T> {
    shared: Arc<Shared<T>>,
    head: usize,
    cached_tail: usize,
}

/// A message that was rejected because the lane is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full<T>(pub T);

/// Creates a lane for `slots` messages. Slots are not resident until their first use.
///
/// # Panics
/// If `slots` is zero.
pub fn lane<T: Send>(slots: usize) -> (LaneSender<T>, LaneReceiver<T>) {
    assert!(slots > 0, "a lane has at least one slot");
    let capacity = slots.next_power_of_two();
    let cells = (0..capacity).map(|_| UnsafeCell::new(MaybeUninit::uninit())).collect();
    let shared = Arc::new(Shared {
        slots: cells,
        mask: capacity - 1,
        head: CachePadded(AtomicUsize::new(0)),
        tail: CachePadded(AtomicUsize::new(0)),
    });
    let sender = LaneSender { shared: Arc::clone(&shared), slots, tail: 0, cached_head: 0 };
    (sender, LaneReceiver { shared, head: 0, cached_tail: 0 })
}

impl<T> LaneSender<T> {
    /// Enqueues a message.
    ///
    /// # Errors
    /// The lane is full.
    pub fn put(&mut self, message: T) -> Result<(), Full<T>> {
        if self.tail.wrapping_sub(self.cached_head) == self.slots {
            self.cached_head = self.shared.head.0.load(Ordering::Acquire);
            if self.tail.wrapping_sub(self.cached_head) == self.slots {
                return Err(Full(message));
            }
        }
        self.shared.slots[self.tail & self.shared.mask].with_mut(|slot| {
            // SAFETY: the Acquire load of `head` shows that the receiver has emptied this slot. It
            // does not access the slot again until `tail` advances below.
            unsafe { (*slot).write(message) };
        });
        self.tail = self.tail.wrapping_add(1);
        self.shared.tail.0.store(self.tail, Ordering::Release);
        Ok(())
    }
}

impl<T> LaneReceiver<T> {
    /// The number of queued messages.
    pub fn len(&mut self) -> usize {
        self.cached_tail = self.shared.tail.0.load(Ordering::Acquire);
        self.cached_tail.wrapping_sub(self.head)
    }

    /// Whether no message is queued.
    pub fn is_empty(&mut self) -> bool {
        self.len() == 0
    }

    /// Dequeues the oldest message.
    pub fn take(&mut self) -> Option<T> {
        if self.head == self.cached_tail && self.is_empty() {
            return None;
        }
        let message = self.shared.slots[self.head & self.shared.mask].with_mut(|slot| {
            // SAFETY: the Acquire load of `tail` shows that the sender has filled this slot. It
            // does not access the slot again until `head` advances below: the value is read once.
            unsafe { (*slot).assume_init_read() }
        });
        self.head = self.head.wrapping_add(1);
        self.shared.head.0.store(self.head, Ordering::Release);
        Some(message)
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        let mut head = self.head.0.load(Ordering::Acquire);
        let tail = self.tail.0.load(Ordering::Acquire);
        while head != tail {
            self.slots[head & self.mask].with_mut(|slot| {
                // SAFETY: the slot is filled, and both ends are gone.
                unsafe { (*slot).assume_init_drop() };
            });
            head = head.wrapping_add(1);
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn lane_is_bounded_and_fifo() {
        let (mut sender, mut receiver) = lane(3);
        for round in 0..10 {
            for n in 0..3 {
                assert_eq!(sender.put(round * 3 + n), Ok(()));
            }
            assert_eq!(sender.put(99), Err(Full(99)));
            assert_eq!(receiver.len(), 3);
            for n in 0..3 {
                assert_eq!(receiver.take(), Some(round * 3 + n));
            }
            assert_eq!(receiver.take(), None);
        }
    }

    #[test]
    fn unread_messages_are_dropped_once() {
        let held = std::sync::Arc::new(());
        let (mut sender, mut receiver) = lane(8);
        for _ in 0..5 {
            sender.put(std::sync::Arc::clone(&held)).expect("a free slot");
        }
        drop(receiver.take());
        drop(receiver);
        assert_eq!(std::sync::Arc::strong_count(&held), 5);
        drop(sender);
        assert_eq!(std::sync::Arc::strong_count(&held), 1);
    }

    #[test]
    fn two_threads_exchange_many_messages_in_order() {
        // A small lane yields often, which is slow on a busy CPU, so it gets fewer messages.
        exchange(16, 10_000);
        exchange(1_024, 1_000_000);
    }

    fn exchange(slots: usize, count: u64) {
        let (mut sender, mut receiver) = lane(slots);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                for n in 0..count {
                    let mut message = Box::new(n);
                    while let Err(Full(rejected)) = sender.put(message) {
                        message = rejected;
                        std::thread::yield_now();
                    }
                }
            });
            let mut expected = 0;
            while expected < count {
                match receiver.take() {
                    Some(message) => {
                        assert_eq!(*message, expected);
                        expected += 1;
                    }
                    None => std::thread::yield_now(),
                }
            }
        });
        assert_eq!(receiver.take(), None);
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use super::*;

    #[test]
    fn messages_stay_ordered_across_wraparound() {
        crate::sync::check_model(|| {
            let (mut sender, mut receiver) = lane(2);
            let thread = loom::thread::spawn(move || {
                for n in 0..3_u32 {
                    let mut message = Box::new(n);
                    while let Err(Full(rejected)) = sender.put(message) {
                        message = rejected;
                        loom::thread::yield_now();
                    }
                }
            });
            let mut expected = 0;
            while expected < 3 {
                match receiver.take() {
                    Some(message) => {
                        assert_eq!(*message, expected);
                        expected += 1;
                    }
                    None => loom::thread::yield_now(),
                }
            }
            thread.join().expect("no panic");
        });
    }

    #[test]
    fn unread_messages_are_freed_in_either_drop_order() {
        crate::sync::check_model(|| {
            let (mut sender, mut receiver) = lane(2);
            let thread = loom::thread::spawn(move || {
                sender.put(loom::sync::Arc::new(1)).expect("a free slot");
                sender.put(loom::sync::Arc::new(2)).expect("a free slot");
            });
            drop(receiver.take());
            drop(receiver);
            // loom reports an `Arc` that is leaked.
            thread.join().expect("no panic");
        });
    }
}
