//! The submissions that wait for the persister's operations, and their deadlines.

use std::collections::VecDeque;

use base::{Duration, Instant, Slab, Token};
use broker_replicas::mail::Requester;
use broker_replicas::part_results::PartResults;
use io_api::{Tunable, Tuning};
use protocol::ErrorCode;
use share_state::{Operation, Request, Response};

/// Submissions are refused while this many operations of their [`Pool`] are pending.
pub(super) const OPERATIONS_MAX: Tunable = Tunable::new("share state submissions", 8, 65_536);
/// The least time between two searches for overdue submissions.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);

/// Where the responses of a submission go.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// One operation, perhaps in several parts. It fails if any of them does.
    Single(u64),
    List(u64),
    Handler(Requester),
}

/// A class of operations. Each has its own limit, so that a flood of reads or queries cannot fail
/// acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pool {
    Writes,
    Reads,
    Groups,
    Handlers,
}

impl Pool {
    const COUNT: usize = Self::Handlers as usize + 1;

    fn of(origin: Origin, requests: &[Request]) -> Self {
        match (origin, requests) {
            (Origin::Single(_), [Request { operation: Operation::Write(_), .. }, ..]) => {
                Self::Writes
            }
            (Origin::Single(_), _) => Self::Reads,
            (Origin::List(_), _) => Self::Groups,
            (Origin::Handler(_), _) => Self::Handlers,
        }
    }
}

/// One operation of a submission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    submission: Token,
    index: usize,
}

#[derive(Debug)]
struct Submission {
    origin: Origin,
    pool: Pool,
    deadline: Instant,
    responses: PartResults<Response>,
}

/// The pending submissions, and the completed ones that have not been taken.
#[derive(Debug)]
pub(super) struct Submissions {
    timeout: Duration,
    operations_max: usize,
    pending: Slab<Submission>,
    operations: [usize; Pool::COUNT],
    expire_at: Instant,
    singles: VecDeque<(u64, Response)>,
    lists: VecDeque<(u64, Vec<Response>)>,
    replies: VecDeque<(Requester, Vec<Response>)>,
}

impl Submissions {
    pub(super) fn new(timeout: Duration, tuning: Tuning) -> Self {
        let operations_max = OPERATIONS_MAX.count(tuning);
        Self {
            timeout,
            operations_max,
            pending: Slab::new(operations_max * Pool::COUNT),
            operations: [0; Pool::COUNT],
            expire_at: Instant::FAR_FUTURE,
            singles: VecDeque::new(),
            lists: VecDeque::new(),
            replies: VecDeque::new(),
        }
    }

    /// Returns a slot for each operation, or none if the submission has completed at once.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        origin: Origin,
        requests: &[Request],
    ) -> impl Iterator<Item = Slot> + use<> {
        let (pool, count) = (Pool::of(origin, requests), requests.len());
        // A client chooses the size of a handler's list. A group's may exceed the limit once.
        let needed = if pool == Pool::Handlers { count } else { 1 };
        let is_full = self.operations[pool as usize] + needed > self.operations_max;
        let (submission, count) = if count == 0 || is_full {
            self.deliver(origin, vec![unavailable(); count]);
            (Token::NONE, 0)
        } else {
            let deadline = now + self.timeout;
            self.operations[pool as usize] += count;
            self.expire_at = self.expire_at.min(deadline);
            let submission =
                Submission { origin, pool, deadline, responses: PartResults::new(count) };
            (self.pending.must_insert(submission, "each one has an operation"), count)
        };
        (0..count).map(move |index| Slot { submission, index })
    }

    pub(super) fn operations(&self) -> usize {
        self.operations.iter().sum()
    }

    pub(super) fn is_any_waiting(&self, slots: &[Slot]) -> bool {
        slots.iter().any(|slot| self.pending.get(slot.submission).is_some())
    }

    /// Ignores the slots of expired submissions.
    pub(super) fn complete(&mut self, slots: &[Slot], response: &Response) {
        for slot in slots {
            let Some(submission) = self.pending.get_mut(slot.submission) else { continue };
            if submission.responses.complete(slot.index, response.clone()) {
                self.finish(slot.submission);
            }
        }
    }

    /// Completes the overdue submissions. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        if now < self.expire_at {
            return false;
        }
        let overdue = self.pending.iter().filter(|(_, it)| it.deadline <= now);
        let overdue: Vec<Token> = overdue.map(|(token, _)| token).collect();
        overdue.iter().for_each(|token| self.finish(*token));
        let next = self.pending.iter().map(|(_, it)| it.deadline).min();
        self.expire_at = next.map_or(Instant::FAR_FUTURE, |at| at.max(now + EXPIRY_INTERVAL));
        !overdue.is_empty()
    }

    #[inline]
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.singles.is_empty() && self.lists.is_empty() && self.replies.is_empty() {
            (!self.pending.is_empty()).then_some(self.expire_at)
        } else {
            Some(now)
        }
    }

    pub(super) fn next_single(&mut self) -> Option<(u64, Response)> {
        self.singles.pop_front()
    }

    pub(super) fn next_list(&mut self) -> Option<(u64, Vec<Response>)> {
        self.lists.pop_front()
    }

    pub(super) fn next_reply(&mut self) -> Option<(Requester, Vec<Response>)> {
        self.replies.pop_front()
    }

    fn finish(&mut self, token: Token) {
        let submission = self.pending.remove(token).expect("a submission finishes once");
        let responses = submission.responses.finish(unavailable);
        self.operations[submission.pool as usize] -= responses.len();
        self.deliver(submission.origin, responses);
    }

    fn deliver(&mut self, origin: Origin, responses: Vec<Response>) {
        match origin {
            Origin::Single(tag) => {
                self.singles.extend(responses.into_iter().reduce(Result::and).map(|it| (tag, it)));
            }
            Origin::List(tag) => self.lists.push_back((tag, responses)),
            Origin::Handler(requester) => self.replies.push_back((requester, responses)),
        }
    }
}

fn unavailable() -> Response {
    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into())
}
