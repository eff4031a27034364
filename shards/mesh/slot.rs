//! A channel that holds only the latest value.

use std::ptr;

use crate::sync::{Arc, AtomicPtr, Ordering};

struct Shared<T> {
    /// Null, or the only pointer to a boxed value.
    latest: AtomicPtr<T>,
    /// The slot owns a `T`, which is dropped with it.
    _owns: std::marker::PhantomData<T>,
}

// SAFETY: only the thread that swaps a pointer out dereferences it, so values are never shared.
unsafe impl<T: Send> Sync for Shared<T> {}
// SAFETY: as above.
unsafe impl<T: Send> Send for Shared<T> {}

/// The producer end of a slot.
#[derive(derive_more::Debug)]
#[debug("SlotSender")]
pub struct SlotSender<T>(Arc<Shared<T>>);

/// The consumer end of a slot.
#[derive(derive_more::Debug)]
#[debug("SlotReceiver")]
pub struct SlotReceiver<T>(Arc<Shared<T>>);

/// A slot in which a later value replaces one that was not taken yet.
pub fn slot<T: Send>() -> (SlotSender<T>, SlotReceiver<T>) {
    let shared = Arc::new(Shared {
        latest: AtomicPtr::new(ptr::null_mut()),
        _owns: std::marker::PhantomData,
    });
    (SlotSender(Arc::clone(&shared)), SlotReceiver(shared))
}

impl<T> SlotSender<T> {
    /// Stores `value`, and drops an unread earlier one.
    pub fn post(&mut self, value: T) {
        drop(self.0.swap(Some(value)));
    }
}

impl<T> SlotReceiver<T> {
    /// Whether the slot has no unread value.
    pub fn is_empty(&self) -> bool {
        self.0.latest.load(Ordering::Acquire).is_null()
    }

    /// Removes the unread value, if any.
    pub fn take(&mut self) -> Option<T> {
        if self.is_empty() { None } else { self.0.swap(None) }
    }
}

impl<T> Shared<T> {
    fn swap(&self, value: Option<T>) -> Option<T> {
        let new = value.map_or(ptr::null_mut(), |value| Box::into_raw(Box::new(value)));
        let old = self.latest.swap(new, Ordering::AcqRel);
        if old.is_null() {
            return None;
        }
        // SAFETY: the pointer came from `Box::into_raw` above, and the swap removed it from the
        // slot, so this is its only owner. AcqRel makes the value visible with the pointer.
        Some(*unsafe { Box::from_raw(old) })
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        drop(self.swap(None));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn latest_value_is_received_once() {
        let (mut sender, mut receiver) = slot();
        assert_eq!(receiver.take(), None);
        sender.post("old".to_owned());
        sender.post("new".to_owned());
        assert!(!receiver.is_empty());
        assert_eq!(receiver.take().as_deref(), Some("new"));
        assert_eq!(receiver.take(), None);
        sender.post("left behind".to_owned());
    }

    #[test]
    fn receiver_never_sees_an_older_value() {
        let (mut sender, mut receiver) = slot();
        std::thread::scope(|scope| {
            scope.spawn(move || (1..=200_000_u64).for_each(|n| sender.post(Box::new(n))));
            let mut last = 0;
            while last < 200_000 {
                match receiver.take() {
                    Some(value) => {
                        assert!(*value > last);
                        last = *value;
                    }
                    None => std::thread::yield_now(),
                }
            }
        });
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use super::*;

    #[test]
    fn every_value_is_taken_or_replaced_once() {
        crate::sync::check_model(|| {
            let (mut sender, mut receiver) = slot();
            let thread = loom::thread::spawn(move || {
                sender.post(loom::sync::Arc::new(1));
                sender.post(loom::sync::Arc::new(2));
            });
            let first = receiver.take().map_or(0, |value| *value);
            let second = receiver.take().map_or(0, |value| *value);
            assert!(second == 0 || second > first);
            thread.join().expect("no panic");
            let last = receiver.take().map_or(0, |value| *value);
            assert_eq!(first.max(second).max(last), 2);
        });
    }
}
