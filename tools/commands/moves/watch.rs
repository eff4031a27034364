//! Follows moves without changing them, and shows their progress.

use std::time::{Duration, Instant};

use balancer::execution::{self, Action, ClusterView, Execution, Limits, Owner, Task};
use base::SortedSet;
use client::Result;

use super::snapshot::running;
use super::{POLL_INTERVAL_MAX, Snapshot, Targets, actions, await_replicas, ids, key};
use crate::error::fatal;
use crate::report::{duration, size};
use crate::session::Session;
use crate::terminal::{self, Progress};

/// Between the progress lines that stay, as in the log of a job.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);

/// Moves that the command waits for, but does not throttle or cancel.
pub(crate) struct Watch {
    /// Only measures. Its actions are not performed.
    execution: Execution,
    started_at: Instant,
    stall_timeout: Duration,
    status: Status,
}

impl Watch {
    pub(crate) fn new(stall_timeout: Duration) -> Self {
        let execution = Execution::new(Owner::Command, Limits::default());
        Self { execution, started_at: Instant::now(), stall_timeout, status: Status::new() }
    }

    /// Returns whether the move is new.
    pub(crate) fn follow(&mut self, task: Task) -> bool {
        let is_new = self.execution.running().all(|it| it.partition != task.partition);
        if is_new {
            self.execution.adopt(self.now(), task);
        }
        is_new
    }

    /// Fails after a standstill. Returns the requests that would repeat a move between directories.
    pub(crate) fn check(&mut self, snapshot: &Snapshot) -> Result<Vec<Action>> {
        let mut actions = self.execution.step(self.now(), snapshot);
        actions.retain(|it| matches!(it, Action::MoveToDirectory(..)));
        self.status.show(&self.execution.progress());
        check_standstill(&self.execution, self.now(), self.stall_timeout).map(|()| actions)
    }

    fn now(&self) -> base::Instant {
        base::Instant::default() + self.started_at.elapsed()
    }
}

/// Waits for moves that have begun, and returns an outcome for each.
pub(crate) fn await_completion(
    session: &mut Session,
    tasks: &[Task],
    stall_timeout: Duration,
) -> Result<Vec<Result<()>>> {
    let mut watch = Watch::new(stall_timeout);
    tasks.iter().for_each(|it| _ = watch.follow(it.clone()));
    loop {
        let snapshot = Snapshot::of_reachable(session, &running(&watch.execution))?;
        let repeated = watch.check(&snapshot)?;
        let is_done = |it: &Task| {
            !snapshot.moving.contains_key(&key(&it.partition)) && snapshot.is_placed(it)
        };
        if watch.execution.running().all(is_done) {
            break;
        }
        actions::perform(session, &snapshot, &repeated)?;
        std::thread::sleep(POLL_INTERVAL_MAX);
    }
    let targets = Targets::from_iter(tasks.iter().map(|it| (key(&it.partition), ids(&it.to))));
    await_replicas(session, &targets);
    let snapshot = Snapshot::of_reachable(session, &Vec::from_iter(targets.into_keys()))?;
    let outcomes = tasks.iter().map(|task| {
        let has_moved =
            snapshot.partition(&task.partition).is_some_and(|it| it.replicas == task.to);
        match has_moved && snapshot.is_placed(task) {
            true => Ok(()),
            false => Err(fatal(format!("the reassignment of {} was cancelled", task.partition))),
        }
    });
    Ok(outcomes.collect())
}

pub(super) fn check_standstill(
    execution: &Execution,
    now: base::Instant,
    limit: Duration,
) -> Result<()> {
    let Some(reason) = execution.failure(now, limit) else { return Ok(()) };
    let limit = duration(limit.as_millis() as u64);
    Err(fatal(format!("no move has advanced for {limit} (--stall-timeout): {reason}")))
}

/// The progress and the reasons of stalls, on standard error.
pub(super) struct Status {
    line: Progress,
    noted_at: Instant,
    stalls: SortedSet<String>,
}

impl Status {
    pub(super) fn new() -> Self {
        Self { line: Progress::new(true), noted_at: Instant::now(), stalls: SortedSet::new() }
    }

    pub(super) fn show(&mut self, progress: &execution::Progress) {
        let stalled = progress.running.iter().filter_map(|(partition, stall)| {
            Some(format!("The move of {partition} is stalled: {}", stall.as_ref()?))
        });
        let paused = progress.blocked.iter().map(|it| format!("Further moves wait: {}", it.1));
        let stalls = SortedSet::from_iter(stalled.chain(paused));
        stalls.iter().filter(|it| !self.stalls.contains(*it)).for_each(|it| terminal::note(it));
        self.stalls = stalls;
        let (done, left) = (progress.completed, size(progress.remaining_bytes));
        let all = done + (progress.running.len() + progress.queued) as u64;
        let estimate =
            progress.estimate.map(|it| duration(it.as_secs().max(1).saturating_mul(1_000)));
        let estimate = estimate.map(|it| format!(", about {it}")).unwrap_or_default();
        let text = format!("Moved {done} of {all} partitions, {left} left to copy{estimate}");
        self.line.update(format_args!("{text}"));
        if self.noted_at.elapsed() >= NOTE_INTERVAL && !terminal::is_interactive() {
            terminal::note(&text);
            self.noted_at = Instant::now();
        }
    }
}
