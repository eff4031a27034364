//! Lets a sync on ext4 wait for the disk's queue before it commits the journal (decision 0075).
//!
//! All appends wait for a commit. A sync that waits here delays only those who need that sync, and
//! its own requests then find the queue empty. All threads of a disk share its gate.
#![allow(clippy::disallowed_types, reason = "only disk threads use this lock, and never a core")]

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use base::{Burst, Duration, Instant, SharedRate};

/// The longest time for which one sync closes the gate. No sync or transfer waits longer.
const CLOSED_MAX: Duration = Duration::from_millis(50);
/// The share of the time for which syncs may close it, so that a crowd of them leaves the rest to
/// transfers.
const CLOSED_SHARE: f64 = 0.25;
/// They can save that share of this time, which covers the consecutive syncs of a checkpoint.
const CREDIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CommitGate {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    transfers: usize,
    /// The syncs that have closed the gate and have not ended.
    syncs: usize,
    closed_until: Instant,
    /// The nanoseconds for which syncs may close the gate.
    closed_time: SharedRate,
}

impl Default for State {
    fn default() -> Self {
        let closed_time = SharedRate::new(Burst::Saved(CREDIT));
        closed_time.set_rate(Instant::ZERO, Some(CLOSED_SHARE * 1e9));
        Self { transfers: 0, syncs: 0, closed_until: Instant::ZERO, closed_time }
    }
}

impl CommitGate {
    /// Performs a write-back or an uncached read, once the gate is open.
    pub(super) fn transfer<R>(&self, now: Instant, call: impl FnOnce() -> R) -> R {
        let state = self.lock();
        let timeout = state.closed_until.since(now);
        self.wait_while(state, timeout, |it| it.syncs > 0).transfers += 1;
        let result = call();
        self.change(|state| {
            state.transfers -= 1;
            state.transfers == 0 && state.syncs > 0
        });
        result
    }

    /// Performs a sync after the running transfers, and before any others.
    pub(super) fn sync<R>(&self, clock: impl Fn() -> Instant, call: impl FnOnce() -> R) -> R {
        let (started, mut state) = (clock(), self.lock());
        if !state.close(started) {
            drop(state);
            return call();
        }
        drop(self.wait_while(state, CLOSED_MAX, |it| it.transfers > 0));
        let result = call();
        let time = clock().since(started);
        self.change(|state| state.open(time));
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `change` returns whether waiting threads can continue.
    fn change(&self, change: impl FnOnce(&mut State) -> bool) {
        if change(&mut self.lock()) {
            self.changed.notify_all();
        }
    }

    fn wait_while<'a>(
        &self,
        state: MutexGuard<'a, State>,
        timeout: Duration,
        condition: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'a, State> {
        let result = self.changed.wait_timeout_while(state, timeout, condition);
        result.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl State {
    /// Returns whether a sync that starts now closes the gate. If so, it pays for the longest time.
    fn close(&mut self, now: Instant) -> bool {
        if self.transfers == 0 || !self.closed_time.delay(now).is_zero() {
            return false;
        }
        self.syncs += 1;
        self.closed_until = now + CLOSED_MAX;
        self.closed_time.record(now, CLOSED_MAX.as_nanos() as usize);
        true
    }

    /// Refunds what that sync has not used. Returns whether the gate is open.
    fn open(&mut self, time: Duration) -> bool {
        self.closed_time.refund(CLOSED_MAX.saturating_sub(time).as_nanos() as usize);
        self.syncs -= 1;
        self.syncs == 0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::clock::Clock;

    const NOW: Instant = Instant::ZERO;

    fn elapsed(call: impl FnOnce()) -> Duration {
        let clock = Clock::start();
        let started = clock.mono();
        call();
        clock.mono().since(started)
    }

    #[test]
    fn a_sync_and_a_transfer_wait_for_each_other_but_not_for_one_that_hangs() {
        let gate = CommitGate::default();
        gate.transfer(NOW, || {
            let waited = elapsed(|| {
                gate.sync(|| NOW, || assert!(elapsed(|| gate.transfer(NOW, || ())) >= CLOSED_MAX));
            });
            assert!(waited >= 2 * CLOSED_MAX);
        });
    }

    #[test]
    fn the_end_of_a_sync_opens_the_gate() {
        let (gate, (sender, receiver)) = (CommitGate::default(), mpsc::channel());
        // Only the end of the sync can end this wait in time.
        let clock = || NOW + Duration::from_secs(3_600);
        thread::scope(|scope| {
            let spawn = || scope.spawn(|| gate.transfer(NOW, || sender.send(()).unwrap()));
            gate.transfer(NOW, || {
                gate.sync(clock, || {
                    spawn();
                    assert!(receiver.recv_timeout(CLOSED_MAX).is_err());
                });
            });
            receiver.recv_timeout(Duration::from_secs(60)).unwrap();
        });
    }

    #[test]
    fn a_sync_on_an_idle_disk_holds_nothing_back() {
        assert!(!State::default().close(NOW));
    }

    #[test]
    fn continuous_syncs_close_the_gate_for_a_quarter_of_the_time() {
        for (ms, concurrent) in [(2, 1), (20, 1), (20, 63), (2_000, 1), (2_000, 630)] {
            let (mut state, time) =
                (State { transfers: 1, ..State::default() }, Duration::from_millis(ms));
            let (mut now, mut closed) = (NOW, Duration::ZERO);
            while now < NOW + Duration::from_secs(100) {
                let closers = (0..concurrent).filter(|_| state.close(now)).count();
                closed += time.min(CLOSED_MAX) * closers as u32;
                (0..closers).for_each(|_| _ = state.open(time));
                now = now + time;
            }
            assert!((2..=25).contains(&closed.as_secs()), "{ms} ms, {concurrent}: {closed:?}");
        }
    }
}
