//! Drives the balancer's execution with admin requests, for every command that moves replicas.

mod actions;
mod claim;
mod detach;
mod options;
mod planning;
pub(crate) mod records;
mod snapshot;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use balancer::execution::{self, ClusterView, ConfigResource, Execution, Limits, Owner, Task};
use balancer::records::{PlanState, PlanStatus};
use base::{NodeId, SortedMap, SortedSet, TopicPartition};
use client::{Error, Result};
pub(crate) use cluster_query::{ongoing, registered_brokers};
use protocol::metadata_response::MetadataResponsePartition;

pub(crate) use self::actions::{alter_config, elect, reassign, start};
use self::claim::Claim;
pub(crate) use self::claim::latest_plan;
pub(crate) use self::detach::{leave_terminal, run_detached};
pub(crate) use self::options::{Exclusions, Pace, RunOptions};
pub(crate) use self::planning::{Proposal, describe_directories, ids, nodes, table};
pub(crate) use self::snapshot::{Snapshot, key, name};
use self::watch::Status;
pub(crate) use self::watch::{Watch, await_completion};
use crate::error::fatal;
use crate::plan::{self, Confirmation};
use crate::report::{Report, counted, size};
use crate::session::{ByPartition, Partition, Session, metadata_request};
use crate::terminal;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);
pub(crate) const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
const LEFTOVERS: &str = "moves and throttles may remain; repeat the command to resume";

/// The moves of one command, including those that it takes over from an interrupted one.
pub(crate) struct Mover {
    execution: Execution,
    pace: Pace,
    limits: Limits,
    claim: Claim,
    started_at: Instant,
    /// Every task so far, with the error if the cluster rejected it.
    tasks: SortedMap<TopicPartition, (Task, Option<Error>)>,
    completed: SortedSet<TopicPartition>,
    /// The brokers that are being decommissioned, and the moves to them that it has reverted.
    leaving: Vec<NodeId>,
    reverted: SortedSet<TopicPartition>,
    excluded: Exclusions,
    warnings: SortedSet<String>,
    interrupt: Option<Arc<AtomicBool>>,
    /// Why the moves are being reverted.
    cancellation: Option<Error>,
}

impl Mover {
    /// Finds the moves and throttles that an earlier command has left. Changes nothing. `command`
    /// has the arguments that determine the plan.
    pub(crate) fn recover(
        session: &mut Session,
        pace: Pace,
        command: String,
    ) -> Result<(Self, Snapshot)> {
        let (snapshot, limits) = (Snapshot::with_configs(session, None)?, pace.limits());
        let mut mover = Self {
            execution: Execution::new(Owner::Command, limits),
            pace,
            limits,
            claim: Claim::new(session, command, pace.throttle.is_some())?,
            started_at: Instant::now(),
            tasks: SortedMap::new(),
            completed: SortedSet::new(),
            leaving: Vec::new(),
            reverted: SortedSet::new(),
            excluded: Exclusions::default(),
            warnings: SortedSet::new(),
            interrupt: None,
            cancellation: None,
        };
        mover.adopt_marked(&snapshot);
        Ok((mover, snapshot))
    }

    /// An outage of these topics does not hold up the moves.
    pub(crate) fn exclude(&mut self, topics: &Exclusions) {
        self.excluded = topics.clone();
    }

    /// Reverts the moves to these brokers from now on. The removal of a broker that is down takes
    /// precedence over a running command, which may be waiting for that broker.
    pub(crate) fn remove_brokers(&mut self, snapshot: &Snapshot, brokers: &[i32]) {
        self.leaving = nodes(brokers);
        self.claim.may_preempt |= self.leaving.iter().any(|it| !snapshot.is_alive(*it));
    }

    /// The tasks so far, in the order of their partitions.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(|it| &it.0)
    }

    /// Whether another command was running when this one began.
    pub(crate) fn has_rival(&self) -> bool {
        self.claim.rival().is_some()
    }

    pub(crate) fn submit(&mut self, tasks: Vec<Task>) {
        for task in &tasks {
            let earlier = self.tasks.remove(&task.partition);
            let from = earlier.map_or_else(|| task.from.clone(), |it| it.0.from);
            self.completed.remove(&task.partition);
            self.reverted.remove(&task.partition);
            self.tasks.insert(task.partition.clone(), (Task { from, ..task.clone() }, None));
        }
        self.execution.submit(tasks);
    }

    /// Takes over a move that has begun, and throttles it.
    pub(crate) fn adopt(&mut self, task: Task) {
        self.tasks.insert(task.partition.clone(), (task.clone(), None));
        self.execution.adopt(self.now(), task);
    }

    /// Prints each warning once, however often the command plans.
    pub(crate) fn warn(&mut self, warnings: Vec<String>) {
        for warning in warnings.into_iter().filter(|it| self.warnings.insert(it.clone())) {
            terminal::note(&format!("Warning: {warning}"));
        }
    }

    /// Must precede the confirmation. Fails if another command is running, and explains every rate
    /// that differs from the option of this command or of an earlier one.
    pub(crate) fn prepare(&mut self, snapshot: &Snapshot, dry_run: bool) -> Result<()> {
        if !dry_run {
            self.claim.check()?;
        }
        let is_possible =
            |it: &Task| snapshot.has_leader(&it.partition) && snapshot.stopped_broker(it).is_none();
        let earlier = Owner::Command.rate(snapshot).filter(|rate| {
            *rate != self.limits.bytes_per_second && self.execution.running().any(is_possible)
        });
        if let Some(earlier) = earlier {
            let (old, new) = (size(earlier), size(self.limits.bytes_per_second));
            let is_requested = self.pace.throttle.is_some() || self.claim.is_repetition();
            if is_requested || earlier > self.limits.bytes_per_second {
                terminal::note(&format!("The running moves change from {old}/s to {new}/s."));
            } else {
                terminal::note(&format!(
                    "An earlier command's moves are running at {old}/s. This one keeps that \
                     rate; --throttle changes it."
                ));
                self.set_rate(earlier);
            }
        }
        self.warn(self.overriding_rates(snapshot, self.tasks()));
        Ok(())
    }

    /// Runs until no task and no throttle is left. Copying can take days, so the only deadline is
    /// that of a standstill. Fails if the moves were cancelled.
    pub(crate) fn run(&mut self, session: &mut Session) -> Result<()> {
        self.begin(session)?;
        self.drive(session)?;
        self.cancellation.clone().map_or(Ok(()), Err)
    }

    /// Makes this the cluster's only command that moves replicas, unless it already is.
    pub(crate) fn begin(&mut self, session: &mut Session) -> Result<()> {
        if self.interrupt.is_some() {
            return Ok(());
        }
        uring::ignore_hangups();
        self.interrupt = Some(client::stop_on_signal(|| {
            terminal::note("Cancelling the moves. Interrupt again to leave them running.")
        })?);
        self.take_claim(session)
    }

    /// Records the end of the command. The record stays if the user may have missed the result, or
    /// if moves remain.
    pub(crate) fn finish(&mut self, session: &mut Session, result: &Result<()>) {
        let error = result.clone().and_then(|()| self.check_rejections()).err();
        let state = match &error {
            None => PlanState::Completed,
            Some(_) if self.cancellation.is_some() => PlanState::Cancelled,
            Some(_) => PlanState::Failed,
        };
        // Otherwise the cluster is unreachable, and the status will expire.
        if error.as_ref().is_none_or(|it| !it.is_retriable()) {
            let status =
                PlanStatus { state, reason: error.map(|it| it.to_string()), ..self.status() };
            self.claim.release(session, status, !self.execution.is_finished());
        }
    }

    /// Reverts the recovered moves after a confirmation, and removes the throttles.
    pub(crate) fn cancel(
        mut self,
        session: &mut Session,
        snapshot: &Snapshot,
        ask: Confirmation,
    ) -> Result<Report> {
        let table = table(self.tasks());
        ask.approves(&table, &format!("cancel {}", counted(table.len(), "move")))?;
        if ask.dry_run {
            return Ok(plan::unapplied(table));
        }
        // A move that cannot be reverted yet must not speed up.
        self.set_rate(Owner::Command.rate(snapshot).unwrap_or(self.limits.bytes_per_second));
        self.claim.may_preempt = true;
        self.take_claim(session)?;
        self.execution.cancel();
        let result = self.drive(session);
        self.finish(session, &result);
        result?;
        let status = |it| if self.completed.contains(it) { "completed" } else { "cancelled" };
        Ok(plan::with_statuses(table, &Vec::from_iter(self.tasks.keys().map(status).map(Ok))))
    }

    /// Removes the throttles that commands have left, unless a command or its moves still run.
    pub(crate) fn clean_up(session: &mut Session) -> Result<()> {
        if !snapshot::has_throttled_topics(session) {
            return Ok(());
        }
        let command = "cluster reassign cancel".to_owned();
        let (mover, snapshot) = Self::recover(session, Pace::default(), command)?;
        if mover.tasks.is_empty() && !mover.has_rival() {
            mover.cancel(session, &snapshot, Confirmation { dry_run: false, yes: true })?;
        }
        Ok(())
    }

    /// The first task that the cluster has rejected.
    pub(crate) fn check_rejections(&self) -> Result<()> {
        self.tasks.values().find_map(|it| it.1.clone()).map_or(Ok(()), Err)
    }

    pub(crate) fn outcome(&self, partition: &TopicPartition) -> Result<()> {
        if self.completed.contains(partition) {
            return Ok(());
        }
        let rejection = self.tasks.get(partition).and_then(|it| it.1.clone());
        let changed = || fatal(format!("{partition} was changed by someone else"));
        Err(rejection.or(self.cancellation.clone()).unwrap_or_else(changed))
    }

    /// A row for each task. One that someone else has made needless is no failure.
    pub(crate) fn report(&self, result: Result<()>) -> Report {
        let statuses = self.tasks.iter().map(|(partition, (_, rejection))| match rejection {
            _ if self.completed.contains(partition) => Ok("completed"),
            Some(error) => Err(error.clone()),
            None if self.cancellation.is_some() || self.reverted.contains(partition) => {
                Ok("cancelled")
            }
            None if result.is_err() => Ok("unfinished"),
            None => Ok("skipped"),
        });
        let mut report = match self.tasks.is_empty() {
            true => Report::from(table(self.tasks())),
            false => plan::with_statuses(table(self.tasks()), &Vec::from_iter(statuses)),
        };
        result.unwrap_or_else(|error| report.fail(error));
        report
    }

    /// Takes over the moves that have a command's throttle.
    fn adopt_marked(&mut self, snapshot: &Snapshot) {
        for topic in snapshot.metadata.topics.keys() {
            self.execution.recover(self.now(), snapshot, &Arc::from(&**topic));
        }
        for task in self.execution.running() {
            self.tasks.entry(task.partition.clone()).or_insert_with(|| (task.clone(), None));
        }
        snapshot.directory_tasks().for_each(|task| self.adopt(task));
    }

    fn take_claim(&mut self, session: &mut Session) -> Result<()> {
        self.claim.take(session, self.status())?;
        // That command may have begun further moves since they were listed.
        if self.has_rival() {
            self.adopt_marked(&Snapshot::with_configs(session, None)?);
        }
        Ok(())
    }

    fn set_rate(&mut self, bytes_per_second: u64) {
        self.limits.bytes_per_second = bytes_per_second;
        self.execution.set_limits(self.limits);
    }

    /// A higher rate than the default is no surprise to the operator who has set it.
    fn overriding_rates<'a>(
        &self,
        snapshot: &Snapshot,
        tasks: impl Iterator<Item = &'a Task>,
    ) -> Vec<String> {
        let wanted = self.limits.bytes_per_second;
        let mut rates = Owner::Command.overriding_rates(snapshot, tasks);
        rates.retain(|_, rate| *rate < wanted || *rate > wanted && self.pace.throttle.is_some());
        let warnings = rates.into_iter().map(|((resource, key), rate)| {
            let (holder, option) = match resource {
                ConfigResource::Broker(id) => (format!("broker {id}"), format!(" --broker {id}")),
                _ => ("the cluster".to_owned(), String::new()),
            };
            format!(
                "{holder} has a rate of {}/s, which overrides --throttle; \
                 `cluster config{option} --delete {key}` removes it",
                size(rate)
            )
        });
        warnings.collect()
    }

    fn status(&self) -> PlanStatus {
        let (progress, obstruction) = (self.execution.progress(), self.execution.obstruction());
        let state = if obstruction.is_some() { PlanState::Stalled } else { PlanState::Running };
        let reason = obstruction.or_else(|| progress.first_stall());
        // The rate of the other moves says nothing about a stalled one.
        let estimate = progress.estimate.filter(|_| reason.is_none());
        let running = progress.running.len() as u64;
        PlanStatus {
            state,
            reason,
            moves: progress.completed + progress.skipped + running + progress.queued as u64,
            completed: progress.completed,
            skipped: progress.skipped,
            running,
            copied_bytes: progress.copied_bytes,
            remaining_bytes: progress.remaining_bytes,
            estimate_ms: estimate.and_then(|it| it.as_millis().try_into().ok()),
            bytes_per_second: self.limits.bytes_per_second,
            ..PlanStatus::default()
        }
    }

    fn drive(&mut self, session: &mut Session) -> Result<()> {
        let (mut status, mut pause) = (Status::new(), POLL_INTERVAL_MIN);
        let mut throttled = SortedSet::new();
        loop {
            let polled_at = Instant::now();
            let snapshot = Snapshot::with_configs(session, Some(&self.execution));
            let mut snapshot = snapshot.map_err(|error| error.hint(LEFTOVERS))?;
            // A large cluster is polled less often.
            let rest = polled_at.elapsed().min(POLL_INTERVAL_MAX * 10);
            snapshot.excluded = self.excluded.clone();
            snapshot.track_throttled(&mut throttled);
            self.check_claim(session)?;
            let has_acted = self.advance(session, &snapshot).map_err(|it| it.hint(LEFTOVERS))?;
            if self.execution.is_finished() {
                break;
            }
            status.show(&self.execution.progress());
            leave_terminal()?;
            pause = if has_acted { POLL_INTERVAL_MIN } else { pause * 2 };
            pause = pause.min(POLL_INTERVAL_MAX);
            std::thread::sleep(pause.max(rest));
        }
        for id in throttled {
            terminal::note(&format!(
                "Warning: broker {id} is down and keeps a throttle rate; once it is back, \
                 `cluster rebalance --cancel` removes it"
            ));
        }
        self.await_propagation(session);
        Ok(())
    }

    /// Fails if another command has taken over. That one is now responsible for all moves.
    fn check_claim(&mut self, session: &mut Session) -> Result<()> {
        if self.claim.is_held(session).map_err(|error| error.hint(LEFTOVERS))? {
            return Ok(());
        } else if let Some(command) = self.claim.successor().filter(|it| !it.ends_with("cancel")) {
            return Err(fatal(format!("`{command}` has taken over the moves")));
        }
        let cause = match self.execution.running().next() {
            Some(task) => format!("the move of {} was cancelled", task.partition),
            None => "another command has cancelled the plan".to_owned(),
        };
        Err(self.cancellation.get_or_insert(fatal(cause)).clone())
    }

    /// Takes one step and publishes its result. Returns whether it has changed the cluster.
    fn advance(&mut self, session: &mut Session, snapshot: &Snapshot) -> Result<bool> {
        let actions = self.step(snapshot);
        self.warn(self.overriding_rates(snapshot, self.execution.running()));
        for (partition, error) in actions::perform(session, snapshot, &actions)? {
            self.execution.reject(&partition);
            self.tasks.get_mut(&partition).expect("a task was rejected").1 = Some(error);
        }
        self.claim.publish(session, self.status())?;
        watch::check_standstill(&self.execution, self.now(), self.pace.run.stall_timeout)?;
        Ok(!actions.is_empty())
    }

    fn step(&mut self, snapshot: &Snapshot) -> Vec<execution::Action> {
        if self.interrupt.as_ref().is_some_and(|it| it.load(Ordering::SeqCst)) {
            self.stop(fatal("interrupted; repeat the command to continue"));
        }
        // Without a leader, a move can neither complete nor be reverted.
        let (stranded, moving): (Vec<_>, _) = snapshot
            .moving
            .keys()
            .map(name)
            .partition(|it| self.excluded.contains(&it.topic) && !snapshot.has_leader(it));
        for partition in stranded {
            self.execution.reject(&partition);
            self.warn(vec![format!("the move of {partition} remains, because it has no leader")]);
        }
        let moving = moving.into_iter().filter(|_| !self.leaving.is_empty());
        for task in self.execution.revert_moves_to(self.now(), snapshot, &self.leaving, moving) {
            let partition = task.partition.clone();
            terminal::note(&format!(
                "Reverting the move of {partition}: it waits for a leaving broker"
            ));
            self.tasks.entry(partition.clone()).or_insert((task, None));
            self.reverted.insert(partition);
        }
        let mut ended = Vec::from_iter(self.execution.running().cloned());
        let actions = self.execution.step(self.now(), snapshot);
        ended.retain(|task| self.execution.running().all(|it| it.partition != task.partition));
        // A cancellation restores the replicas, but not their order.
        let members = |replicas: &[NodeId]| SortedSet::from_iter(ids(replicas));
        for task in ended {
            let state = snapshot.partition(&task.partition).filter(|it| !it.is_reassigning());
            match state.map(|it| it.replicas) {
                Some(now) if now == task.to && snapshot.is_placed(&task) => {
                    self.completed.insert(task.partition);
                }
                Some(_) if self.reverted.contains(&task.partition) => {}
                // An operator who cancels one move does not want the next one to begin.
                Some(now) if members(&now) == members(&task.from) => {
                    self.stop(fatal(format!("the move of {} was cancelled", task.partition)));
                }
                _ => {}
            }
        }
        actions
    }

    fn stop(&mut self, cause: Error) {
        self.cancellation.get_or_insert(cause);
        self.execution.cancel();
    }

    /// Lets the next plan or command see the result on any broker.
    fn await_propagation(&self, session: &mut Session) {
        let targets = self.completed.iter().map(|it| (key(it), ids(&self.tasks[it].0.to)));
        let targets = SortedMap::from_iter(targets);
        await_replicas(session, &targets);
    }

    fn now(&self) -> base::Instant {
        base::Instant::default() + self.started_at.elapsed()
    }
}

/// The replicas of some partitions.
pub(crate) type Targets = ByPartition<Vec<i32>>;

/// Waits briefly until every broker shows these replicas.
pub(crate) fn await_replicas(session: &mut Session, targets: &Targets) {
    await_partitions(session, &|key, it| {
        targets.get(key).is_none_or(|target| *target == it.replica_nodes)
    });
}

/// Waits briefly until every broker shows all partitions as expected.
pub(crate) fn await_partitions(
    session: &mut Session,
    is_expected: &(dyn Fn(&Partition, &MetadataResponsePartition) -> bool + Sync),
) {
    session.await_propagation(&metadata_request(None), &|response| {
        response.topics.iter().all(|topic| {
            let name = topic.name.clone().unwrap_or_default();
            topic.partitions.iter().all(|it| is_expected(&(name.clone(), it.partition_index), it))
        })
    });
}
