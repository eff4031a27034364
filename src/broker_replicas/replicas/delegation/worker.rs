//! Validates delegated batches in their order of arrival, one slice per turn.

use std::any::Any;
use std::collections::VecDeque;
use std::task::Poll;

use base::{Loan, Token};
use records::IdleCodecs;
use shard_messages::Request;

use super::job::{Accepted, Assignment, Job, SLICE};
use crate::context::Context;
use crate::logs::Budget;
use crate::replicas::validation::{Validation, core_work};
use crate::shared_state::SharedState;

/// Work on a job counts as progress for those behind it up to this amount. Beyond it their owners
/// take them back, because one batch can take many seconds.
const BLOCKING_WORK_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Worker {
    /// Each holds one of this shard's slots.
    assignments: VecDeque<Assignment>,
    /// The suspended validation of the first, and the memory for its window if that is large.
    running: Option<(Validation, Option<Loan>)>,
    foreign_work: u64,
}

impl Worker {
    /// Takes the content of a [`Request::Validate`].
    pub(crate) fn add(&mut self, assignment: Box<dyn Any + Send>) {
        self.assignments.push_back(*assignment.downcast().expect("a delegator sent it"));
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.assignments.is_empty()
    }

    /// The estimated work for other shards since the last call.
    pub(crate) fn take_foreign_work(&mut self) -> u64 {
        std::mem::take(&mut self.foreign_work)
    }

    pub(crate) fn run(&mut self, cx: &mut Context<'_>, codecs: &mut IdleCodecs) {
        let mut budget = Budget::new(SLICE.count(cx.setup.tuning));
        while let Some(first) = self.assignments.front().filter(|_| budget.left() > 0) {
            let (owner, before) = (first.owner, budget.spent());
            if let Some(job) = first.job.upgrade() {
                let result = self.advance(&cx.setup.shared, &job, &mut budget, codecs);
                if owner != cx.setup.shard {
                    self.foreign_work += core_work(budget.spent() - before) as u64;
                }
                let Poll::Ready(outcome) = result else { break };
                job.outcome.get_or_init(|| outcome);
                if owner != cx.setup.shard {
                    cx.request(owner, Token::NONE, Request::Validated);
                }
            }
            self.running = None;
            self.assignments.pop_front();
        }
        let is_blocking = self.running.as_ref().is_some_and(|it| it.0.work() > BLOCKING_WORK_MAX);
        let advancing = self.assignments.iter().take(if is_blocking { 1 } else { usize::MAX });
        advancing.filter_map(|it| it.job.upgrade()).for_each(|job| job.on_progress(cx.now.mono));
    }

    /// It never waits for memory: the owner has a queue for that.
    fn advance(
        &mut self,
        shared: &SharedState,
        job: &Job,
        budget: &mut Budget,
        codecs: &mut IdleCodecs,
    ) -> Poll<Option<Accepted>> {
        let start =
            || Some((Validation::start(&job.config, job.created, &job.records).ok()?, None));
        let Some((mut validation, mut window)) = self.running.take().or_else(start) else {
            return Poll::Ready(None);
        };
        match validation.advance(&job.config, job.created, budget, codecs) {
            Err(_) => Poll::Ready(None),
            Ok(Some(max_timestamp)) => {
                let (batch, work) = (validation.batch().clone(), validation.work());
                let is_rebuilt = batch.bytes().as_ptr() != job.records.as_ptr();
                let memory = match is_rebuilt {
                    true => shared.spare_cores.rebuilt.try_borrow(batch.size()).map(Some),
                    false => Some(None),
                };
                Poll::Ready(memory.map(|_memory| Accepted { batch, max_timestamp, work, _memory }))
            }
            Ok(None) if !validation.borrow_window(&mut window, &shared.windows) => {
                Poll::Ready(None)
            }
            Ok(None) => {
                self.running = Some((validation, window));
                Poll::Pending
            }
        }
    }
}
