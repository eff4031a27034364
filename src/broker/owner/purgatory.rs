//! Parked requests: releasing their memory and expiring them.
//!
//! Both happen in a periodic sweep, so a request that completes quickly pays for neither.

use base::{Duration, Instant, Set, Token};
use intercom::{Deleted, FoundOffset, Reply};
use protocol::ErrorCode;

use super::{Context, Gathering, Owner, Requester, Serving, refuse_all};

/// Time between two sweeps while appends are pending.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);
const TIMED_OUT: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;

/// What the next sweep has to do, and when.
#[derive(Debug, Default)]
pub(super) struct Purgatory {
    /// Requests whose home shards have stopped waiting.
    expired: Set<Requester>,
    next_sweep: Option<Instant>,
}

impl Purgatory {
    /// Makes sure that a sweep is due.
    pub(super) fn schedule(&mut self, now: Instant) {
        self.next_sweep.get_or_insert_with(|| now + SWEEP_INTERVAL);
    }

    /// The next sweep answers this request, if it is still pending.
    pub(super) fn expire(&mut self, now: Instant, request: Requester) {
        self.expired.insert(request);
        self.schedule(now);
    }

    pub(super) fn next_sweep(&self) -> Option<Instant> {
        self.next_sweep
    }
}

impl Owner {
    /// How many requests wait for a partition.
    pub(crate) fn parked_requests(&self) -> usize {
        self.serving.len()
    }

    /// Runs the sweep if it is due.
    pub(super) fn sweep_purgatory(&mut self, cx: &mut Context<'_>) {
        if self.purgatory.next_sweep.take_if(|at| *at <= cx.now.mono).is_none() {
            return;
        }
        let expired = std::mem::take(&mut self.purgatory.expired);
        let tokens: Vec<Token> = self.serving.iter().map(|(token, _)| token).collect();
        let before = tokens.len();
        for token in tokens {
            let request = match self.serving.get_mut(token).expect("it was listed") {
                Serving::Append(pending) => {
                    let is_written = pending.is_written(|partition, end| {
                        self.partitions.get(partition).is_none_or(|it| it.acknowledged_end() >= end)
                    });
                    if !is_written {
                        // Accepted records are never dropped, so they stay charged until written.
                        self.purgatory.expired.extend(expired.get(&pending.requester));
                        self.purgatory.schedule(cx.now.mono);
                        continue;
                    }
                    pending.release_records(cx);
                    pending.requester
                }
                Serving::Offsets(Gathering { requester, .. })
                | Serving::Deletes(Gathering { requester, .. })
                | Serving::Again { requester, .. } => *requester,
                // Fetch watches have their own deadlines.
                Serving::News(_) => continue,
            };
            if expired.contains(&request) {
                self.time_out(cx, token);
            }
        }
        if self.serving.len() < before {
            self.drop_stale_waiters();
        }
    }

    fn time_out(&mut self, cx: &mut Context<'_>, token: Token) {
        match self.serving.remove(token).expect("it is pending") {
            Serving::Append(pending) => pending.reply(cx),
            Serving::Offsets(Gathering { requester, outcomes, .. }) => {
                cx.reply(
                    requester,
                    Reply::Offsets(filled(outcomes, FoundOffset::refused(TIMED_OUT))),
                );
            }
            Serving::Deletes(Gathering { requester, outcomes, .. }) => {
                let outcomes = filled(outcomes, Deleted::refused(TIMED_OUT));
                cx.reply(requester, Reply::DeleteRecords(outcomes));
            }
            // The log is not readable yet. Consumers do not retry a fetch on REQUEST_TIMED_OUT.
            Serving::Again { requester, request } => {
                cx.reply(requester, refuse_all(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            other => unreachable!("{other:?} does not expire here"),
        }
    }

    /// Removes every reference to a request that is no longer pending.
    fn drop_stale_waiters(&mut self) {
        let is_pending = |request: Token| self.serving.get(request).is_some();
        self.searches.retain(|_, (place, _)| is_pending(place.ask));
        for requests in self.locating.values_mut() {
            requests.retain(|request| is_pending(*request));
        }
        for (_, partition) in self.partitions.iter_mut() {
            partition.parked.retain(|request| is_pending(*request));
            partition.deletes.retain(|(_, place)| is_pending(place.ask));
            partition.retain_replicating(is_pending);
        }
    }
}

fn filled<T: Copy>(outcomes: Vec<Option<T>>, missing: T) -> Vec<T> {
    outcomes.into_iter().map(|outcome| outcome.unwrap_or(missing)).collect()
}
