//! The glommio backend: turns the wake-ups of a `LocalExecutor` into completions (decision 0031).
//!
//! The ring lives in the executor's main task, which sleeps only by returning to the executor.

mod alarm;
mod executor;
mod inbox;
mod readiness;

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use base::{Slab, Token};

use self::alarm::Alarm;
pub(super) use self::executor::run;
use self::inbox::{Inbox, Wakeup};
use self::readiness::Readiness;
use super::epoll::Epoll;
use super::{OPERATIONS_MAX, Wait, accept_waiting};
use crate::eventfd::EventFd;
use crate::operation::{Completion, Operation, OperationId};

/// A longer timeout is left to the [`Alarm`].
const TIMER_MAX: Duration = Duration::from_millis(5);

pub(super) struct Glommio<U> {
    in_flight: Slab<Pending<U>>,
    completions: VecDeque<Completion<U>>,
    /// Polls that have reported input. They are rearmed once the caller could have read it.
    reported: Vec<Token>,
    inbox: Arc<Inbox>,
    /// Runs the operations for which glommio has no equivalent. It never blocks.
    fallback: Epoll<Token>,
    fallback_readiness: Readiness,
    alarm: Alarm,
}

struct Pending<U> {
    user: U,
    poll: Option<InputPoll>,
    /// The operation's id in the fallback.
    delegated: Option<OperationId>,
}

/// A connection or a listener that glommio polls.
struct InputPoll {
    operation: Operation,
    readiness: Readiness,
    /// The last attempt to arm the poll found input.
    had_input: bool,
}

impl<U: Copy> Glommio<U> {
    fn new() -> io::Result<Self> {
        let (inbox, fallback) = (Arc::<Inbox>::default(), Epoll::new()?);
        Ok(Self {
            in_flight: Slab::new(OPERATIONS_MAX),
            completions: VecDeque::new(),
            reported: Vec::new(),
            fallback_readiness: Readiness::new(
                fallback.as_fd().try_clone_to_owned()?,
                inbox.waker(|| Wakeup::Fallback),
            ),
            alarm: Alarm::new(inbox.waker(|| Wakeup::Alarm))?,
            inbox,
            fallback,
        })
    }

    pub(super) fn handle(&self) -> Arc<EventFd> {
        self.fallback.handle()
    }

    pub(super) fn start(&mut self, operation: Operation, user: U) -> OperationId {
        let Ok(token) = self.in_flight.insert(Pending { user, poll: None, delegated: None }) else {
            panic!("{OPERATIONS_MAX} operations are in flight on one ring");
        };
        let input = match &operation {
            Operation::PollReadable(socket) => Some(socket.as_fd()),
            Operation::Accept(listener) => Some(listener.as_fd()),
            Operation::AwaitWritable(_) | Operation::PollEventFd(_) => None,
        };
        // The fallback needs no further descriptor.
        match input.and_then(|fd| {
            Readiness::of_duplicate(fd, self.inbox.waker(move || Wakeup::Input(token)))
        }) {
            Some(readiness) => {
                self.pending(token).poll =
                    Some(InputPoll { operation, readiness, had_input: false });
            }
            None => self.delegate(token, operation),
        }
        OperationId(token)
    }

    pub(super) fn cancel(&mut self, OperationId(token): OperationId) {
        match self.in_flight.get(token) {
            Some(Pending { poll: Some(_), .. }) => {
                self.finish(token, Err(io::Error::from_raw_os_error(libc::ECANCELED)));
            }
            Some(&Pending { delegated: Some(id), .. }) => {
                self.fallback.cancel(id);
                self.drain_fallback();
            }
            _ => {}
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len() + self.completions.iter().filter(|it| !it.more).count()
    }

    pub(super) fn has_completions(&self) -> bool {
        !self.completions.is_empty()
    }

    pub(super) fn next_completion(&mut self) -> Option<Completion<U>> {
        self.completions.pop_front()
    }

    /// Can return before the timeout without a completion: the [`Alarm`] caps every sleep, and
    /// stays armed for the deadline of an earlier call.
    pub(super) async fn wait(&mut self, wait: Wait) -> io::Result<()> {
        // Input whose completion is still queued cannot have been read. Cancellations do not count:
        // a shard may close a connection in every turn.
        if self.completions.iter().all(|it| !it.more) {
            let count = self.reported.len();
            (0..count).for_each(|index| self.rearm(self.reported[index]));
            self.reported.drain(..count);
        }
        let (wait, alarm) = match wait {
            _ if self.has_completions() => (Wait::No, None),
            Wait::AtMost(timeout) if timeout > TIMER_MAX => (Wait::Forever, Some(timeout)),
            wait => (wait, None),
        };
        self.alarm.arm(alarm)?;
        self.inbox.wait(wait).await;
        while let Some(wakeup) = self.inbox.pop() {
            match wakeup {
                Wakeup::Input(token) => self.on_input(token),
                Wakeup::Alarm => self.alarm.on_fired()?,
                Wakeup::Fallback => {
                    self.fallback.enter(Wait::No)?;
                    self.drain_fallback();
                    self.fallback_readiness.restart();
                }
            }
        }
        Ok(())
    }

    fn on_input(&mut self, token: Token) {
        let Some(Pending { user, poll: Some(poll), .. }) = self.in_flight.get_mut(token) else {
            return;
        };
        let Operation::Accept(listener) = &poll.operation else {
            self.reported.push(token);
            return self.completions.push_back(Completion::repeated(*user, libc::POLLIN as u32));
        };
        match accept_waiting(listener, *user, &mut self.completions) {
            Ok(()) => poll.readiness.restart(),
            Err(error) => self.finish(token, Err(error)),
        }
    }

    /// glommio's polls are level-triggered, so a paused connection would keep the thread awake.
    /// The fallback reports the edges of a connection until its input is read.
    fn rearm(&mut self, token: Token) {
        let Some(Pending { poll: Some(poll), delegated, .. }) = self.in_flight.get_mut(token)
        else {
            return;
        };
        let has_input = match poll.readiness.check_or_arm() {
            Ok(has_input) => has_input,
            Err(error) => return self.finish(token, Err(error)),
        };
        match (mem::replace(&mut poll.had_input, has_input), has_input, &poll.operation) {
            (_, false, _) => self.undelegate(token),
            (false, true, _) => self.on_input(token),
            (true, true, Operation::PollReadable(socket)) if delegated.is_none() => {
                let operation = Operation::PollReadable(Arc::clone(socket));
                self.delegate(token, operation);
            }
            (true, true, _) => {}
        }
    }

    fn delegate(&mut self, token: Token, operation: Operation) {
        self.pending(token).delegated = Some(self.fallback.start(operation, token));
        self.drain_fallback();
    }

    /// Removes an input poll from the fallback without completing it.
    fn undelegate(&mut self, token: Token) {
        if let Some(id) = self.pending(token).delegated.take() {
            self.fallback.cancel(id);
            let cancelled = self.fallback.next_completion();
            debug_assert!(cancelled.is_some_and(|it| it.user == token && !it.more));
        }
    }

    /// Follows every call of the fallback, so that it holds no completions in between.
    fn drain_fallback(&mut self) {
        while let Some(completion) = self.fallback.next_completion() {
            let Completion { user: token, result, accepted, more } = completion;
            let pending = self.pending(token);
            let (user, is_input_poll) = (pending.user, pending.poll.is_some());
            self.completions.push_back(Completion { user, result, accepted, more });
            if !more {
                self.in_flight.remove(token);
            } else if is_input_poll {
                self.reported.push(token);
            }
        }
    }

    fn pending(&mut self, token: Token) -> &mut Pending<U> {
        self.in_flight.get_mut(token).expect("an operation stays until its last completion")
    }

    /// Queues the last completion of an operation that runs on glommio.
    fn finish(&mut self, token: Token, result: io::Result<u32>) {
        self.undelegate(token);
        let pending = self.in_flight.remove(token).expect("an operation finishes once");
        self.completions.push_back(Completion::last(pending.user, result));
    }
}
