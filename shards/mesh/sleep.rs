//! The flag that prevents lost wake-ups between a sender and a sleeping receiver.

use crate::sync::{AtomicBool, CachePadded, Ordering, fence};

/// The sleep flag of one receiving thread.
///
/// The receiver sets the flag and then checks for messages. A sender publishes a message and then
/// checks the flag. Each has a `SeqCst` fence in between, so at least one sees the other's store.
#[derive(Debug)]
pub struct SleepFlag {
    asleep: CachePadded<AtomicBool>,
}

impl Default for SleepFlag {
    fn default() -> Self {
        Self::new()
    }
}

impl SleepFlag {
    /// The flag of a thread that is awake.
    pub fn new() -> Self {
        Self { asleep: CachePadded(AtomicBool::new(false)) }
    }

    /// Sets the flag. The receiver must then check for messages again. If there are any, it calls
    /// [`SleepFlag::awake`] instead of sleeping.
    pub fn announce(&self) {
        self.asleep.0.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Clears the flag, because the receiver is polling again.
    pub fn awake(&self) {
        self.asleep.0.store(false, Ordering::Relaxed);
    }

    /// Whether a sender must wake the receiver after publishing. Duplicate wake-ups are harmless.
    #[must_use = "the receiver must be woken"]
    pub fn must_wake(&self) -> bool {
        fence(Ordering::SeqCst);
        self.asleep.0.load(Ordering::Relaxed)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use crate::lane;
    use std::sync::Arc;
    use std::sync::mpsc;

    #[test]
    fn a_thread_that_sleeps_after_each_message_misses_none() {
        // A small lane yields often, which is slow on a busy CPU, so it gets fewer messages.
        exchange(4, 5_000);
        exchange(1_024, 100_000);
    }

    fn exchange(slots: usize, count: u32) {
        let flag = Arc::new(SleepFlag::new());
        let (mut sender, mut receiver) = lane(slots);
        let (wake, woken) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            let sender_flag = Arc::clone(&flag);
            scope.spawn(move || {
                for n in 0..count {
                    while sender.put(n).is_err() {
                        std::thread::yield_now();
                    }
                    if sender_flag.must_wake() {
                        wake.send(()).expect("the sleeper listens");
                    }
                }
            });
            let mut expected = 0;
            while expected < count {
                while let Some(n) = receiver.take() {
                    assert_eq!(n, expected);
                    expected += 1;
                }
                flag.announce();
                if receiver.is_empty() && expected < count {
                    woken.recv_timeout(std::time::Duration::from_secs(20)).expect("is woken");
                }
                flag.awake();
            }
        });
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use super::*;
    use crate::{Senders, lane};
    use loom::sync::Arc;
    use loom::sync::Notify;

    #[test]
    fn no_wakeup_is_lost() {
        crate::sync::check_model(|| {
            let flag = Arc::new(SleepFlag::new());
            let notify = Arc::new(Notify::new());
            let (mut sender, mut receiver) = lane(2);
            let (sender_flag, sender_notify) = (Arc::clone(&flag), Arc::clone(&notify));
            let senders = Arc::new(Senders::new(1));
            let sender_bitmap = Arc::clone(&senders);
            let thread = loom::thread::spawn(move || {
                for n in 0..2_u32 {
                    sender.put(n).expect("a free slot");
                    sender_bitmap.mark(0);
                    if sender_flag.must_wake() {
                        sender_notify.notify();
                    }
                }
            });
            let mut taken = 0;
            while taken < 2 {
                senders.drain(|_| taken += std::iter::from_fn(|| receiver.take()).count());
                if taken == 2 {
                    break;
                }
                flag.announce();
                if senders.is_empty() {
                    // loom reports a lost wake-up as a deadlock.
                    notify.wait();
                }
                flag.awake();
            }
            thread.join().expect("no panic");
        });
    }
}
