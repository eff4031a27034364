//! Heartbeats from a second thread while a slow reader blocks the consumer's output. Without them
//! the member would expire before its commit, and print the same records forever.
#![allow(clippy::disallowed_types, reason = "two threads of a command share state, not cores")]

use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use protocol::HeartbeatRequest;

use crate::error::check;
use crate::session::{Route, Session};

/// Longer than the interval of the consumer's own heartbeats.
const INTERVAL: Duration = Duration::from_secs(2);

/// Dropping it ends the thread.
pub(super) struct Keepalive(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The consumer's own last heartbeat.
    last: Option<(Instant, HeartbeatRequest)>,
    /// The last generation whose heartbeat the coordinator rejected.
    ended: Option<i32>,
}

impl Keepalive {
    pub(super) fn start(mut session: Session) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            while let Some(shared) = weak.upgrade().map(Self) {
                shared.send_if_overdue(&mut session);
                thread::sleep(INTERVAL);
            }
        });
        Self(state)
    }

    /// Repeats this heartbeat if the next call is late.
    pub(super) fn renew(&self, request: HeartbeatRequest) {
        self.state().last = Some((Instant::now(), request));
    }

    /// Sends nothing until the next renewal.
    pub(super) fn pause(&self) {
        *self.state() = State::default();
    }

    pub(super) fn has_ended(&self, generation: i32) -> bool {
        self.state().ended == Some(generation)
    }

    fn send_if_overdue(&self, session: &mut Session) {
        let overdue = self.state().last.clone().filter(|(sent, _)| sent.elapsed() >= INTERVAL);
        let Some((_, request)) = overdue else { return };
        let route = Route::Group(&request.group_id);
        let result = session.query(route, &request, &|it| check(it.error_code, &None));
        if result.is_err_and(|error| !error.is_retriable()) {
            self.state().ended = Some(request.generation_id);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic aborts")
    }
}
