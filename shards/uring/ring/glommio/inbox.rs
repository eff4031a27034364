//! Collects wake-ups for the executor's main task, and suspends that task.
//!
//! Each poll has its own waker. A clone of the task's waker for each would not say which poll has
//! fired, and would overflow glommio's reference count at 32,767 connections.
#![allow(clippy::disallowed_types)] // Wakers must be `Sync`. Only one thread takes the lock.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use base::Token;
use glommio::timer::Timer;

use super::Wait;

/// The timeout of a wait that must not sleep.
const TIMEOUT_MIN: Duration = Duration::from_nanos(200);

/// The cause of a wake-up. At most one is queued per operation.
pub(super) enum Wakeup {
    /// The poll of a connection or listener has fired.
    Input(Token),
    /// The fallback has events.
    Fallback,
    /// A long sleep has reached its timeout, or an earlier one.
    Alarm,
}

#[derive(Default)]
pub(super) struct Inbox(Mutex<State>);

#[derive(Default)]
struct State {
    wakeups: VecDeque<Wakeup>,
    /// The main task, while it is suspended.
    task: Option<Waker>,
}

struct PollWaker<F>(Arc<Inbox>, F);

impl<F: Fn() -> Wakeup> Wake for PollWaker<F> {
    fn wake(self: Arc<Self>) {
        self.0.push(self.1());
    }
}

impl Inbox {
    /// A waker for one poll.
    pub(super) fn waker(
        self: &Arc<Self>,
        wakeup: impl Fn() -> Wakeup + Send + Sync + 'static,
    ) -> Waker {
        Arc::new(PollWaker(Arc::clone(self), wakeup)).into()
    }

    pub(super) fn push(&self, wakeup: Wakeup) {
        let mut state = self.lock();
        state.wakeups.push_back(wakeup);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }

    pub(super) fn pop(&self) -> Option<Wakeup> {
        self.lock().wakeups.pop_front()
    }

    /// Always suspends the task. While a task is runnable, even one that yields, glommio polls for
    /// I/O only at its preemption timer.
    pub(super) async fn wait(&self, wait: Wait) {
        let timeout = match wait {
            _ if !self.lock().wakeups.is_empty() => Some(TIMEOUT_MIN),
            Wait::No => Some(TIMEOUT_MIN),
            Wait::AtMost(timeout) => Some(timeout.max(TIMEOUT_MIN)),
            Wait::Forever => None,
        };
        let (mut timer, mut is_suspended) = (None, false);
        poll_fn(|context| {
            if mem::replace(&mut is_suspended, true) {
                return Poll::Ready(());
            }
            self.lock().task = Some(context.waker().clone());
            timer = timeout.map(|timeout| start_timer(timeout, context));
            Poll::Pending
        })
        .await;
        self.lock().task = None;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics under the lock")
    }
}

/// A timer that has expired before its first poll registers no waker.
fn start_timer(mut timeout: Duration, context: &mut Context<'_>) -> Timer {
    let must_not_sleep = timeout == TIMEOUT_MIN;
    loop {
        let mut timer = Timer::new(timeout);
        if Pin::new(&mut timer).poll(context).is_pending() {
            // The executor sleeps unless the timer has expired by the time it looks.
            let expiry = must_not_sleep.then(|| Instant::now() + timeout);
            while expiry.is_some_and(|at| Instant::now() <= at) {
                std::hint::spin_loop();
            }
            return timer;
        }
        timeout = (timeout * 2).min(Duration::from_millis(1));
    }
}
