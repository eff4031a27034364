//! Drives the balancer's execution with admin requests, for every command that moves replicas.

mod actions;
mod planning;
mod snapshot;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use balancer::execution::{self, ClusterView, Execution, Limits, Owner, Task};
use base::{NodeId, SortedMap, SortedSet, TopicPartition};
use clap::{Args, value_parser};
use client::{Error, Result};

pub(crate) use self::actions::{alter_config, elect, reassign};
pub(crate) use self::planning::{Exclusions, Proposal, ids, nodes, table};
pub(crate) use self::snapshot::{Snapshot, key, name, ongoing, registered_brokers};
use crate::error::fatal;
use crate::parse;
use crate::plan::{self, Confirmation};
use crate::report::{Report, counted, duration, size};
use crate::session::{ByPartition, Session, metadata_request};
use crate::terminal::{self, Progress};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);
pub(crate) const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Between the progress lines that stay, as in the log of a job.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Pace {
    /// Bytes per second that each broker may send and receive for moves, such as 200MB or 1GiB.
    #[arg(long, value_name = "RATE", value_parser = parse::bytes, default_value = "50MiB")]
    throttle: u64,
    /// Partitions that are copied at once. One broker receives at most a quarter of them.
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = value_parser!(u16).range(1..=1_000))]
    max_moves: u16,
    /// Fill no disk beyond this.
    #[arg(long, value_name = "PERCENT", default_value_t = 85)]
    #[arg(value_parser = value_parser!(u8).range(1..=100))]
    pub(crate) max_disk_percent: u8,
}

impl Pace {
    pub(crate) fn limits(self) -> Limits {
        let moves_max = usize::from(self.max_moves);
        let moves_per_broker_max = moves_max.div_ceil(4);
        let (bytes_per_second, disk_percent_max) = (self.throttle, self.max_disk_percent);
        Limits { moves_max, moves_per_broker_max, bytes_per_second, disk_percent_max }
    }
}

/// The moves of one command, including those that it takes over from an interrupted one.
pub(crate) struct Mover {
    execution: Execution,
    started_at: Instant,
    /// Every task so far, with the error if the cluster rejected it.
    tasks: SortedMap<TopicPartition, (Task, Option<Error>)>,
    completed: SortedSet<TopicPartition>,
    interrupt: Option<Arc<AtomicBool>>,
    /// Why the moves are being reverted.
    cancellation: Option<Error>,
}

impl Mover {
    /// Finds the moves and throttles that an earlier command has left. Changes nothing.
    pub(crate) fn recover(session: &mut Session, limits: Limits) -> Result<(Self, Snapshot)> {
        let snapshot = Snapshot::with_configs(session, None)?;
        let mut mover = Self {
            execution: Execution::new(Owner::Command, limits),
            started_at: Instant::now(),
            tasks: SortedMap::new(),
            completed: SortedSet::new(),
            interrupt: None,
            cancellation: None,
        };
        for topic in snapshot.metadata.topics.keys() {
            mover.execution.recover(mover.now(), &snapshot, &Arc::from(&**topic));
        }
        let adopted = mover.execution.running();
        mover.tasks.extend(adopted.map(|it| (it.partition.clone(), (it.clone(), None))));
        // These have begun, so a step without limits only has to count them as running.
        mover.submit(snapshot.directory_tasks().collect());
        if mover.execution.progress().queued > 0 {
            let (moves_max, moves_per_broker_max) = (usize::MAX, usize::MAX);
            let unlimited = Limits { moves_max, moves_per_broker_max, ..Limits::default() };
            mover.execution.set_limits(unlimited);
            mover.step(&snapshot);
            mover.execution.set_limits(limits);
        }
        Ok((mover, snapshot))
    }

    /// The tasks so far, in the order of their partitions.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(|it| &it.0)
    }

    pub(crate) fn submit(&mut self, tasks: Vec<Task>) {
        for task in &tasks {
            let earlier = self.tasks.remove(&task.partition);
            let from = earlier.map_or_else(|| task.from.clone(), |it| it.0.from);
            self.completed.remove(&task.partition);
            self.tasks.insert(task.partition.clone(), (Task { from, ..task.clone() }, None));
        }
        self.execution.submit(tasks);
    }

    /// Runs until no task and no throttle is left. Has no deadline, because copying can take days.
    /// Fails if the moves were cancelled.
    pub(crate) fn run(&mut self, session: &mut Session) -> Result<()> {
        if self.interrupt.is_none() {
            self.interrupt = Some(client::stop_on_signal(|| {
                terminal::note("Cancelling the moves. Interrupt again to leave them running.")
            })?);
        }
        let hint = "moves and throttles may remain; repeat the command to resume";
        self.drive(session).map_err(|error| error.hint(hint))?;
        self.cancellation.clone().map_or(Ok(()), Err)
    }

    /// Reverts the recovered moves after a confirmation, and removes the throttles.
    pub(crate) fn cancel(mut self, session: &mut Session, ask: Confirmation) -> Result<Report> {
        let table = table(self.tasks());
        ask.approves(&table, &format!("cancel {}", counted(table.len(), "move")))?;
        if ask.dry_run {
            return Ok(plan::unapplied(table));
        }
        self.execution.cancel();
        self.drive(session)?;
        let status = |it| if self.completed.contains(it) { "completed" } else { "cancelled" };
        Ok(plan::with_statuses(table, &Vec::from_iter(self.tasks.keys().map(status).map(Ok))))
    }

    /// Removes the throttles that commands have left, unless some of their moves still run.
    pub(crate) fn clean_up(session: &mut Session) -> Result<()> {
        if !snapshot::has_throttled_topics(session) {
            return Ok(());
        }
        let (mut mover, _) = Self::recover(session, Limits::default())?;
        if mover.tasks.is_empty() { mover.drive(session) } else { Ok(()) }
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
            None if self.cancellation.is_some() => Ok("cancelled"),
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

    fn drive(&mut self, session: &mut Session) -> Result<()> {
        let (mut status, mut pause) = (Status::new(), POLL_INTERVAL_MIN);
        let mut throttled = SortedSet::new();
        loop {
            let polled_at = Instant::now();
            let snapshot = Snapshot::with_configs(session, Some(&self.execution))?;
            // A large cluster is polled less often.
            let rest = polled_at.elapsed().min(POLL_INTERVAL_MAX * 10);
            let actions = self.step(&snapshot);
            snapshot.track_throttled(&mut throttled);
            for (partition, error) in actions::perform(session, &snapshot, &actions)? {
                self.execution.reject(&partition);
                self.tasks.get_mut(&partition).expect("a task was rejected").1 = Some(error);
            }
            if self.execution.is_finished() {
                break;
            }
            status.show(&self.execution.progress());
            pause = if actions.is_empty() { pause * 2 } else { POLL_INTERVAL_MIN };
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

    fn step(&mut self, snapshot: &Snapshot) -> Vec<execution::Action> {
        if self.interrupt.as_ref().is_some_and(|it| it.load(Ordering::SeqCst)) {
            self.stop(fatal("interrupted; repeat the command to continue"));
        }
        let mut ended = Vec::from_iter(self.execution.running().cloned());
        let actions = self.execution.step(self.now(), snapshot);
        ended.retain(|task| self.execution.running().all(|it| it.partition != task.partition));
        // A cancellation restores the replicas, but not their order.
        let members = |replicas: &[NodeId]| SortedSet::from_iter(ids(replicas));
        for task in ended {
            let state = snapshot.partition(&task.partition).filter(|it| !it.is_reassigning());
            let is_placed = task.directories.iter().all(|(broker, path)| {
                snapshot.log(&task.partition, *broker).is_some_and(|it| it.directory == *path)
            });
            match state.map(|it| it.replicas) {
                Some(now) if now == task.to && is_placed => {
                    self.completed.insert(task.partition);
                }
                // Whoever cancels one move does not want the next one to begin.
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
    session.await_propagation(&metadata_request(None), &|response| {
        response.topics.iter().all(|topic| {
            topic.partitions.iter().all(|it| {
                let partition = (topic.name.clone().unwrap_or_default(), it.partition_index);
                targets.get(&partition).is_none_or(|target| *target == it.replica_nodes)
            })
        })
    });
}

/// The progress and the reasons of stalls, on standard error.
struct Status {
    line: Progress,
    noted_at: Instant,
    stalls: SortedSet<String>,
}

impl Status {
    fn new() -> Self {
        Self { line: Progress::new(true), noted_at: Instant::now(), stalls: SortedSet::new() }
    }

    fn show(&mut self, progress: &execution::Progress) {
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
