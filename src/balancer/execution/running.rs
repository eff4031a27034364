//! One task in progress. Its stage follows from the cluster's state:
//!
//! | The partition | Stage |
//! |---|---|
//! | has another target | skipped, once the view can no longer be stale |
//! | is reassigning, or has a replica in the wrong directory | copying, or being reverted |
//! | has another leader than its first replica | electing |
//! | has none of these | completed |

use base::{Duration, Instant, NodeId};

use super::Task;
use super::stall::{MoveFacts, STALL_TIMEOUT, Stall};
use super::view::{Action, ClusterView, PartitionState};

/// How long the view may take to show the result of an action.
const VIEW_LAG_MAX: Duration = Duration::from_secs(10);
/// A broker forgets the directory of a future replica when it restarts.
const DIRECTORY_RETRY: Duration = Duration::from_secs(2);

pub(super) enum Outcome {
    Pending,
    Completed,
    Skipped,
}

#[derive(Debug)]
pub(super) struct Running {
    task: Task,
    remaining_bytes: u64,
    /// The smallest backlog so far, and when it was reached.
    best: (u64, Instant),
    stall: Option<Stall>,
    directories_requested_at: Instant,
    /// Since when the view shows another target.
    differs_since: Option<Instant>,
    electing_since: Option<Instant>,
    is_cancelled: bool,
    /// Whether the cancellation of its reassignment was requested.
    is_reverted: bool,
}

impl Running {
    /// A task that has already begun.
    pub(super) fn new(now: Instant, task: Task) -> Self {
        Self {
            remaining_bytes: task.bytes_to_copy(),
            task,
            best: (u64::MAX, now),
            stall: None,
            directories_requested_at: now,
            differs_since: None,
            electing_since: None,
            is_cancelled: false,
            is_reverted: false,
        }
    }

    /// The directories come first, so that new replicas are created in them.
    pub(super) fn start(now: Instant, task: Task, actions: &mut Vec<Action>) -> Self {
        for (broker, path) in &task.directories {
            actions.push(Action::MoveToDirectory(task.partition.clone(), *broker, path.clone()));
        }
        if task.from != task.to {
            actions.push(Action::Reassign(task.partition.clone(), task.to.clone()));
        }
        Self::new(now, task)
    }

    pub(super) fn task(&self) -> &Task {
        &self.task
    }

    pub(super) fn stall(&self) -> Option<&Stall> {
        self.stall.as_ref()
    }

    pub(super) fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    pub(super) fn is_advancing(&self, now: Instant) -> bool {
        self.stall.is_none() && now.since(self.best.1) < STALL_TIMEOUT
    }

    /// Returns whether that is a change.
    pub(super) fn cancel(&mut self) -> bool {
        !std::mem::replace(&mut self.is_cancelled, true)
    }

    pub(super) fn advance(
        &mut self,
        now: Instant,
        view: &dyn ClusterView,
        actions: &mut Vec<Action>,
    ) -> Outcome {
        let Some(state) = view.partition(&self.task.partition) else { return Outcome::Skipped };
        self.stall = None;
        if state.target() != self.task.to {
            let is_certain = self.is_reverted
                || state.is_reassigning()
                || now.since(*self.differs_since.get_or_insert(now)) >= VIEW_LAG_MAX;
            return if is_certain { Outcome::Skipped } else { Outcome::Pending };
        }
        self.differs_since = None;
        let misplaced = self.misplaced(view);
        if !state.is_reassigning() && misplaced.is_empty() {
            self.remaining_bytes = 0;
            return self.elect(now, &state, actions);
        }
        self.measure(now, view, &state, &misplaced);
        if self.is_cancelled {
            return self.revert(view, &state, &misplaced, actions);
        }
        if now.since(self.directories_requested_at) >= DIRECTORY_RETRY {
            self.directories_requested_at = now;
            let name = &self.task.partition;
            for (broker, path) in &self.task.directories {
                let is_idle = view.log(name, *broker).is_some_and(|it| it.future_bytes.is_none());
                if is_idle && misplaced.contains(broker) {
                    actions.push(Action::MoveToDirectory(name.clone(), *broker, path.clone()));
                }
            }
        }
        Outcome::Pending
    }

    /// The brokers whose replica is not known to be in its planned directory.
    fn misplaced(&self, view: &dyn ClusterView) -> Vec<NodeId> {
        let misplaced = self.task.directories.iter().filter(|(broker, path)| {
            view.log(&self.task.partition, *broker).is_none_or(|log| log.directory != *path)
        });
        misplaced.map(|(broker, _)| *broker).collect()
    }

    fn measure(
        &mut self,
        now: Instant,
        view: &dyn ClusterView,
        state: &PartitionState,
        misplaced: &[NodeId],
    ) {
        let task = &self.task;
        let lagging = state.awaited();
        let mut awaited = lagging.clone();
        awaited.extend(misplaced.iter().filter(|it| !lagging.contains(it)));
        let measured = view.log(&task.partition, state.leader).map(|log| log.bytes);
        let size = measured.unwrap_or(task.bytes);
        let backlog = |broker| match view.log(&task.partition, broker) {
            Some(log) if lagging.contains(&broker) => size.saturating_sub(log.bytes),
            Some(log) => log.bytes.saturating_sub(log.future_bytes.unwrap_or(0)),
            None => size,
        };
        self.remaining_bytes = awaited.iter().map(|it| backlog(*it)).fold(0, u64::saturating_add);
        if measured.is_some() && self.remaining_bytes < self.best.0 {
            self.best = (self.remaining_bytes, now);
        }
        self.stall = Stall::of(&MoveFacts {
            leader: state.leader,
            awaited: &awaited,
            is_alive: &|broker| view.is_alive(broker),
            lacks_space: &|broker| {
                // A new replica may grow in another directory than planned, if there is a plan.
                let is_growing = lagging.contains(&broker) && !task.from.contains(&broker);
                let log = view.log(&task.partition, broker).filter(|_| is_growing);
                let current = log.and_then(|it| view.spaces(broker, Some(&it.directory)).pop());
                let mut spaces = current.into_iter().chain(task.space(view, broker));
                spaces.any(|it| it.usable_bytes <= backlog(broker))
            },
            without_progress: now.since(self.best.1),
        });
        // After an outage, progress counts from the new backlog.
        if matches!(self.stall, Some(Stall::NoLeader | Stall::BrokerDown(_))) {
            self.best = (u64::MAX, now);
        }
    }

    fn revert(
        &mut self,
        view: &dyn ClusterView,
        state: &PartitionState,
        misplaced: &[NodeId],
        actions: &mut Vec<Action>,
    ) -> Outcome {
        let name = &self.task.partition;
        for broker in misplaced {
            let current = view.log(name, *broker).map(|log| log.directory);
            actions
                .extend(current.map(|path| Action::MoveToDirectory(name.clone(), *broker, path)));
        }
        if !state.is_reassigning() {
            return Outcome::Skipped;
        }
        // A cancellation takes the new replicas out of the ISR, and may then elect uncleanly.
        let remaining = state.isr.iter().filter(|it| !state.adding.contains(it)).count();
        let needed = state.min_isr.min(state.isr.len()).min(state.origin().len());
        if remaining >= needed.max(1) {
            self.is_reverted = true;
            actions.push(Action::CancelReassignment(name.clone()));
        }
        Outcome::Pending
    }

    /// If the election keeps failing, it is left to `auto.leader.rebalance.enable`.
    fn elect(
        &mut self,
        now: Instant,
        state: &PartitionState,
        actions: &mut Vec<Action>,
    ) -> Outcome {
        let can_lead = |first: &NodeId| *first != state.leader && state.isr.contains(first);
        if !self.task.to.first().is_some_and(can_lead)
            || now.since(*self.electing_since.get_or_insert(now)) >= VIEW_LAG_MAX
        {
            return Outcome::Completed;
        }
        actions.push(Action::Elect(self.task.partition.clone()));
        Outcome::Pending
    }
}
