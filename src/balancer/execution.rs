//! Carries out a plan with ordinary reassignments, for the commands and for the controller.
//!
//! The driver calls [`Execution::step`] with a fresh view of the cluster and performs the returned
//! actions in order, until [`Execution::is_finished`] or [`Execution::failure`]. A successor needs
//! no saved state: [`Execution::recover`] finds the moves in progress by their throttles.

mod running;
mod stall;
#[cfg(test)]
mod tests;
mod throttles;
mod view;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, SortedSet, TopicPartition};
use smart_default::SmartDefault;

use crate::Space;
use running::{Outcome, Running};
pub use stall::{MoveFacts, STALL_TIMEOUT, Stall};
use throttles::Throttles;
pub use throttles::{Owner, RATE_KEYS, REPLICA_KEYS};
pub use view::{Action, ClusterView, ConfigChange, ConfigResource, PartitionState, ReplicaLog};

/// How many queued tasks a step examines.
const CANDIDATES_PER_STEP: usize = 512;
/// The limit on running tasks that copy nothing, such as leader changes.
const REORDERS_MAX: usize = 100;
/// The estimate uses the rate of this period.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// The change of one partition. With `from == to` and no directories, it only elects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The partition.
    pub partition: TopicPartition,
    /// The replicas that the plan assumed. The task is skipped if they have changed.
    pub from: Vec<NodeId>,
    /// The new replicas. The first one is elected afterwards.
    pub to: Vec<NodeId>,
    /// The log directories of new replicas, and of those that move within their broker.
    pub directories: Vec<(NodeId, Arc<str>)>,
    /// The local size of one replica.
    pub bytes: u64,
}

impl Task {
    /// The reassignment that a partition is undergoing.
    pub fn in_progress(
        view: &dyn ClusterView,
        partition: TopicPartition,
        state: &PartitionState,
    ) -> Self {
        let bytes = view.log(&partition, state.leader).map_or(0, |log| log.bytes);
        Self { partition, from: state.origin(), to: state.target(), directories: Vec::new(), bytes }
    }

    /// The brokers that must run for it to complete: those that write a copy, and all that remain
    /// if the replication factor decreases.
    pub fn needed_brokers(&self) -> Vec<NodeId> {
        if self.to.len() < self.from.len() { self.to.clone() } else { self.receivers().collect() }
    }

    /// The brokers that get a new replica.
    pub fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|it| !self.from.contains(it))
    }

    /// The brokers that write a copy.
    fn receivers(&self) -> impl Iterator<Item = NodeId> {
        let receives = |it: &NodeId| !self.from.contains(it) || self.directory(*it).is_some();
        self.to.iter().copied().filter(receives)
    }

    fn copies(&self) -> bool {
        self.receivers().next().is_some()
    }

    fn bytes_to_copy(&self) -> u64 {
        self.bytes.saturating_mul(self.receivers().count() as u64)
    }

    fn directory(&self, broker: NodeId) -> Option<&str> {
        self.directories.iter().find(|it| it.0 == broker).map(|it| &*it.1)
    }

    /// The volume that receives a broker's copy: the planned one, or else the emptiest.
    fn space(&self, view: &dyn ClusterView, broker: NodeId) -> Option<Space> {
        view.spaces(broker, self.directory(broker)).into_iter().max_by_key(|it| it.usable_bytes)
    }

    /// Whether it enlarges the ISR of a degraded partition, drops only replicas outside it, or
    /// gives one of those another disk. A pause must not hold up its own cure.
    fn repairs(&self, state: &PartitionState) -> bool {
        let kept = state.isr.iter().filter(|it| self.to.contains(it)).count();
        let enlarges = kept + self.added().count() > state.isr.len();
        let trims = kept == state.isr.len() && self.to.len() < self.from.len();
        let relocates = self.from == self.to && self.receivers().any(|it| !state.isr.contains(&it));
        state.isr.len() < state.replicas.len() && (enlarges || trims || relocates)
    }

    /// Whether it frees a full disk of a broker that has left the ISR of `paused`. The replicas
    /// that take the space need not be degraded: the last one of an ISR stays in it.
    fn makes_room(&self, view: &dyn ClusterView, paused: &TopicPartition) -> bool {
        let leaves = |it: &&NodeId| !self.to.contains(it) || self.directory(**it).is_some();
        self.from.iter().filter(leaves).any(|broker| {
            let directory = view.log(&self.partition, *broker).map(|it| it.directory);
            let is_missed =
                |it: PartitionState| it.replicas.contains(broker) && !it.isr.contains(broker);
            view.spaces(*broker, directory.as_deref()).iter().any(is_full)
                && view.partition(paused).is_some_and(is_missed)
        })
    }
}

/// A broker uses a full directory again once twice its reserve is free, by default 2 %.
fn is_full(space: &Space) -> bool {
    space.usable_bytes <= space.total_bytes / 50
}

/// How much may move at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub struct Limits {
    /// The partitions that are being copied.
    #[default(20)]
    pub moves_max: usize,
    /// Those of them that one broker receives.
    #[default(5)]
    pub moves_per_broker_max: usize,
    /// The throttle of each broker, in each direction. A rate that an operator has set stays.
    #[default(50 << 20)]
    pub bytes_per_second: u64,
    /// The plan's limit. Disks keep filling, so a move waits only if it would take more than half
    /// of the space above that.
    #[default(100)]
    pub disk_percent_max: u8,
}

/// The state of an execution after its last step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Tasks that have not begun.
    pub queued: usize,
    /// Tasks in progress, with the reason if they are stalled.
    pub running: Vec<(TopicPartition, Option<Stall>)>,
    /// Counts the tasks that have begun.
    pub started: u64,
    /// Counts those that have completed.
    pub completed: u64,
    /// Counts those that were cancelled or rejected, or whose partition someone else changed.
    pub skipped: u64,
    /// The bytes copied so far.
    pub copied_bytes: u64,
    /// The bytes that running and queued tasks have yet to copy.
    pub remaining_bytes: u64,
    /// The remaining time at the recent rate; none while nothing advances.
    pub estimate: Option<Duration>,
    /// A queued task that cannot begin, and why.
    pub blocked: Option<(TopicPartition, Stall)>,
}

impl Progress {
    /// Names a running task that is stalled, and the reason.
    pub fn first_stall(&self) -> Option<String> {
        let (name, stall) = self.running.iter().find_map(|it| Some((&it.0, it.1.as_ref()?)))?;
        Some(format!("the move of {name} is stalled: {stall}"))
    }
}

/// The queued and running tasks of one owner.
#[derive(Debug)]
pub struct Execution {
    limits: Limits,
    queue: VecDeque<Task>,
    queued_bytes: u64,
    running: Vec<Running>,
    throttles: Throttles,
    blocked: Option<(TopicPartition, Stall)>,
    started: u64,
    completed: u64,
    skipped: u64,
    completed_bytes: u64,
    /// The copied bytes, at most once a second within [`RATE_WINDOW`].
    samples: VecDeque<(Instant, u64)>,
    /// Since when no task has begun, ended or advanced.
    stuck_since: Option<Instant>,
}

impl Execution {
    /// An execution without tasks.
    pub fn new(owner: Owner, limits: Limits) -> Self {
        Self {
            limits,
            queue: VecDeque::new(),
            queued_bytes: 0,
            running: Vec::new(),
            throttles: Throttles::new(owner),
            blocked: None,
            started: 0,
            completed: 0,
            skipped: 0,
            completed_bytes: 0,
            samples: VecDeque::new(),
            stuck_since: None,
        }
    }

    /// Applies from the next step on. Running moves get the new rate.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Takes over the moves and throttles that the same kind of owner has left in `topic`.
    pub fn recover(&mut self, now: Instant, view: &dyn ClusterView, topic: &Arc<str>) {
        for task in self.throttles.recover(view, topic) {
            if self.running.iter().all(|it| it.task().partition != task.partition) {
                self.running.push(Running::new(now, task));
            }
        }
    }

    /// Takes over a move that has begun, in place of any other task of its partition.
    pub fn adopt(&mut self, now: Instant, task: Task) {
        self.running.retain(|it| it.task().partition != task.partition);
        self.running.push(Running::new(now, task));
    }

    /// Reverts those of the `moving` partitions that wait for a broker that is `leaving`. A move by
    /// someone else is reverted only if that broker is down, because it could never complete.
    /// Returns the moves that were not cancelled before.
    pub fn revert_moves_to(
        &mut self,
        now: Instant,
        view: &dyn ClusterView,
        leaving: &[NodeId],
        moving: impl Iterator<Item = TopicPartition>,
    ) -> Vec<Task> {
        let mut reverted = Vec::new();
        for name in moving {
            let Some(state) = view.partition(&name) else { continue };
            let own = self.running.iter().position(|it| it.task().partition == name);
            let is_futile =
                |id: &NodeId| leaving.contains(id) && (own.is_some() || !view.is_alive(*id));
            if state.awaited().iter().any(is_futile) {
                let position = own.unwrap_or_else(|| {
                    self.running.push(Running::new(now, Task::in_progress(view, name, &state)));
                    self.running.len() - 1
                });
                let running = &mut self.running[position];
                reverted.extend(running.cancel().then(|| running.task().clone()));
            }
        }
        reverted
    }

    /// Queues tasks, at most one for each partition.
    pub fn submit(&mut self, tasks: impl IntoIterator<Item = Task>) {
        for task in tasks {
            self.queued_bytes = self.queued_bytes.saturating_add(task.bytes_to_copy());
            self.queue.push_back(task);
        }
    }

    /// Drops the tasks that have not begun.
    pub fn clear_queue(&mut self) {
        (self.queue, self.queued_bytes, self.blocked) = (VecDeque::new(), 0, None);
    }

    /// Drops the queue. The next steps revert the running moves and remove the throttles.
    pub fn cancel(&mut self) {
        self.clear_queue();
        self.cancel_where(|_, _| true);
    }

    /// Reverts some running moves, except while a partition needs its new replicas in the ISR.
    /// Returns whether any was not cancelled before.
    pub fn cancel_where(&mut self, is_cancelled: impl Fn(&Task, Option<&Stall>) -> bool) -> bool {
        let selected = self.running.iter_mut().filter(|it| is_cancelled(it.task(), it.stall()));
        selected.map(|it| usize::from(it.cancel())).sum::<usize>() > 0
    }

    /// Gives up a running task without reverting it, as when the cluster has rejected it.
    pub fn reject(&mut self, partition: &TopicPartition) {
        let before = self.running.len();
        self.running.retain(|it| it.task().partition != *partition);
        self.skipped += (before - self.running.len()) as u64;
    }

    /// The topics whose partitions and configs the next step may read.
    pub fn topics(&self) -> SortedSet<Arc<str>> {
        let tasks = self.running().chain(self.queue.iter().take(CANDIDATES_PER_STEP));
        tasks.map(|it| &it.partition.topic).chain(self.throttles.topics()).cloned().collect()
    }

    /// The tasks in progress.
    pub fn running(&self) -> impl Iterator<Item = &Task> {
        self.running.iter().map(Running::task)
    }

    /// Advances the running tasks and begins others. Config changes come first in the result. If
    /// one fails, the rest must not be performed, because it would be unthrottled.
    pub fn step(&mut self, now: Instant, view: &dyn ClusterView) -> Vec<Action> {
        let (mut moves, events) = (Vec::new(), self.started + self.completed + self.skipped);
        self.running.retain_mut(|running| {
            match running.advance(now, view, &mut moves) {
                Outcome::Pending => return true,
                Outcome::Skipped => self.skipped += 1,
                Outcome::Completed => {
                    let bytes = running.task().bytes_to_copy();
                    self.completed += 1;
                    self.completed_bytes = self.completed_bytes.saturating_add(bytes);
                }
            }
            false
        });
        self.start_tasks(now, view, &mut moves);
        self.sample(now);
        let advances = self.started + self.completed + self.skipped > events
            || self.running.iter().any(|it| it.is_advancing(now))
            || self.running.is_empty() && self.queue.is_empty();
        self.stuck_since = (!advances).then(|| self.stuck_since.unwrap_or(now));
        let copying = self.running.iter().map(Running::task).filter(|it| it.copies());
        let copying: Vec<&Task> = copying.collect();
        let mut actions = self.throttles.reconcile(view, &copying, self.limits.bytes_per_second);
        actions.append(&mut moves);
        actions
    }

    /// Whether no task is left, and the last step found no throttle to remove.
    pub fn is_finished(&self) -> bool {
        self.queue.is_empty() && self.running.is_empty() && self.throttles.are_removed()
    }

    /// Why nothing advances, if the last step found that.
    pub fn obstruction(&self) -> Option<String> {
        self.stuck_since?;
        self.progress().first_stall().or_else(|| match &self.blocked {
            Some((name, stall)) => Some(format!("cannot move {name}: {stall}")),
            None => {
                Some(format!("the move of {} does not complete", self.running().next()?.partition))
            }
        })
    }

    /// The [obstruction](Self::obstruction), once nothing has advanced for `limit`.
    pub fn failure(&self, now: Instant, limit: Duration) -> Option<String> {
        self.obstruction().filter(|_| self.stuck_since.is_some_and(|it| now.since(it) >= limit))
    }

    /// The state after the last step.
    pub fn progress(&self) -> Progress {
        let remaining = self.running.iter().map(Running::remaining_bytes);
        let remaining_bytes = remaining.fold(self.queued_bytes, u64::saturating_add);
        let describe = |it: &Running| (it.task().partition.clone(), it.stall().cloned());
        Progress {
            queued: self.queue.len(),
            running: self.running.iter().map(describe).collect(),
            started: self.started,
            completed: self.completed,
            skipped: self.skipped,
            copied_bytes: self.copied_bytes(),
            remaining_bytes,
            estimate: self.estimate(remaining_bytes),
            blocked: self.blocked.clone(),
        }
    }

    /// A task that must wait goes to the back, so that it holds up no other.
    fn start_tasks(&mut self, now: Instant, view: &dyn ClusterView, actions: &mut Vec<Action>) {
        self.blocked = None;
        let below_min_isr = view.below_min_isr();
        let mut copying = self.running().filter(|it| it.copies()).count();
        for _ in 0..self.queue.len().min(CANDIDATES_PER_STEP) {
            let Some(task) = self.queue.pop_front() else { break };
            let has_slot = match task.copies() {
                true => copying < self.limits.moves_max && self.have_slots(&task),
                false => self.running.len() - copying < REORDERS_MAX,
            };
            if !has_slot {
                self.queue.push_back(task);
                continue;
            }
            let state = view.partition(&task.partition);
            let state = state.filter(|it| !it.is_reassigning() && it.replicas == task.from);
            // Only an operator may accept that, and the minimum ISR may have risen since the plan.
            let is_unasked =
                self.throttles.owner == Owner::Controller && task.added().next().is_some();
            let state = state.filter(|it| !(is_unasked && it.is_harmed_by_a_copy()));
            if let Some(state) = &state
                && let Some(stall) = self.obstacle(view, &task, state, below_min_isr.as_ref())
            {
                self.blocked.get_or_insert_with(|| (task.partition.clone(), stall));
                self.queue.push_back(task);
                continue;
            }
            self.queued_bytes = self.queued_bytes.saturating_sub(task.bytes_to_copy());
            if state.is_none() {
                self.skipped += 1;
                continue;
            }
            self.started += 1;
            copying += usize::from(task.copies());
            self.running.push(Running::start(now, task, actions));
        }
    }

    fn have_slots(&self, task: &Task) -> bool {
        task.receivers().all(|it| self.incoming(it).count() < self.limits.moves_per_broker_max)
    }

    fn incoming(&self, broker: NodeId) -> impl Iterator<Item = &Running> {
        self.running.iter().filter(move |it| it.task().receivers().any(|to| to == broker))
    }

    /// Why a task must not begin now.
    fn obstacle(
        &self,
        view: &dyn ClusterView,
        task: &Task,
        state: &PartitionState,
        below_min_isr: Option<&TopicPartition>,
    ) -> Option<Stall> {
        if let Some(partition) =
            below_min_isr.filter(|it| !task.repairs(state) && !task.makes_room(view, it))
        {
            return Some(Stall::BelowMinIsr(partition.clone()));
        }
        let lacks_space = |broker| {
            let directory = task.directory(broker);
            let others =
                self.incoming(broker).filter(|it| it.task().directory(broker) == directory);
            let needed = others.map(Running::remaining_bytes).fold(task.bytes, u64::saturating_add);
            let spare_percent = u64::from(100_u8.saturating_sub(self.limits.disk_percent_max));
            let space =
                task.space(view, broker).filter(|_| task.receivers().any(|it| it == broker));
            space.is_some_and(|it| {
                it.usable_bytes.saturating_sub(it.total_bytes / 200 * spare_percent) <= needed
            })
        };
        Stall::of(&MoveFacts {
            leader: state.leader,
            awaited: &task.needed_brokers(),
            is_alive: &|broker| view.is_alive(broker),
            lacks_space: &lacks_space,
            without_progress: Duration::ZERO,
        })
    }

    fn copied_bytes(&self) -> u64 {
        let copied = |it: &Running| it.task().bytes_to_copy().saturating_sub(it.remaining_bytes());
        self.running.iter().map(copied).fold(self.completed_bytes, u64::saturating_add)
    }

    fn sample(&mut self, now: Instant) {
        if self.samples.back().is_none_or(|last| now.since(last.0) >= Duration::from_secs(1)) {
            self.samples.push_back((now, self.copied_bytes()));
        }
        while self.samples.pop_front_if(|first| now.since(first.0) > RATE_WINDOW).is_some() {}
    }

    fn estimate(&self, remaining_bytes: u64) -> Option<Duration> {
        let (first, last) = (self.samples.front()?, self.samples.back()?);
        let copied = last.1.checked_sub(first.1).filter(|bytes| *bytes > 0)?;
        let seconds = last.0.since(first.0).as_secs_f64() * remaining_bytes as f64 / copied as f64;
        Duration::try_from_secs_f64(seconds).ok()
    }
}
