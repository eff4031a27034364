//! `cluster reassign`.

mod file;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use balancer::Goals;
use balancer::execution::{ClusterView, Task};
use base::{NodeId, SortedSet};
use clap::{ArgGroup, Args, Subcommand, value_parser};
use client::Result;
use protocol::list_partition_reassignments_response::OngoingPartitionReassignment as Ongoing;

use self::file::{Entries, Entry};
use super::Scope;
use crate::error::fatal;
use crate::moves::{
    self, Exclusions, Mover, Pace, RunOptions, Snapshot, Targets, ongoing, reassign,
};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Partition, Session, label};
use crate::{log_dirs, terminal};

type Warnings = SortedSet<String>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Plans and starts a reassignment.
    Start(Start),
    /// Lists the reassignments in progress.
    List,
    /// Shows the progress of the whole plan of a command that paces its moves.
    Status,
    /// Returns moving partitions to their previous replicas.
    Cancel(Cancel),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true).multiple(true))]
#[command(mut_arg("detach", |it| it.requires("throttle")))]
#[command(mut_arg("max_moves", |it| it.requires("throttle")))]
pub(crate) struct Start {
    #[command(flatten)]
    scope: Scope,
    /// Use exactly these replicas, separated by commas. The first is the preferred leader.
    #[arg(long, group = "target", value_name = "ID", value_delimiter = ',', requires = "topic")]
    #[arg(conflicts_with_all = ["drain", "balance", "replication_factor"])]
    replicas: Vec<i32>,
    /// Move all replicas off these brokers, separated by commas.
    #[arg(long, group = "target", value_name = "ID", value_delimiter = ',')]
    drain: Vec<i32>,
    /// Even out preferred leaders, replicas and bytes, as after adding a broker.
    #[arg(long, group = "target")]
    balance: bool,
    /// Change the number of replicas.
    #[arg(short, long, group = "target", value_name = "COUNT", requires = "topic")]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Read the plan from the JSON of --dry-run --json or kafka-reassign-partitions.
    #[arg(long, group = "target")]
    #[arg(conflicts_with_all = ["topic", "drain", "balance", "replicas", "replication_factor"])]
    file: Option<PathBuf>,
    /// Wait until the replicas have moved. Ctrl-C ends only the waiting.
    #[arg(short, long)]
    wait: bool,
    /// Move a few partitions at a time, at this many bytes per second and broker, such as 50MiB.
    /// Waits, and removes the throttle. Ctrl-C cancels the moves. Repeat a plan with this option
    /// to throttle its moves in progress.
    #[arg(long, value_name = "RATE", value_parser = client::units::bytes)]
    throttle: Option<u64>,
    #[command(flatten)]
    pub(super) options: RunOptions,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Args)]
pub(crate) struct Cancel {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Action {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::Start(action) => action.run(session),
            Self::List => ongoing(session).map(|moving| table(session, &moving).into()),
            Self::Status => status(session),
            Self::Cancel(action) => action.run(session),
        }
    }
}

impl Start {
    fn run(&self, session: &mut Session) -> Result<Report> {
        let selected = self.scope.select(session)?;
        let listed = self.listed(&selected)?;
        let (mut mover, snapshot) = if self.throttle.is_some() {
            let pace = Pace { throttle: self.throttle, max_disk_percent: 100, run: self.options };
            let (mover, snapshot) = Mover::recover(session, pace, self.describe(listed.as_ref()))?;
            (Some(mover), snapshot)
        } else if let Some(entries) = &listed {
            (None, Snapshot::of_reachable(session, &Vec::from_iter(entries.keys().cloned()))?)
        } else {
            (None, Snapshot::take(session)?)
        };
        let (entries, mut warnings) = match listed {
            Some(entries) => (entries, Warnings::new()),
            None => self.plan(&snapshot, selected, mover.as_ref())?,
        };
        let tasks = entries.into_iter().map(|(key, entry)| self.task(&snapshot, &key, entry));
        let tasks = tasks.filter_map(Result::transpose).collect::<Result<Vec<_>>>()?;
        let verdicts = Vec::from_iter(tasks.iter().map(|it| self.validate(&snapshot, it)));
        if verdicts.iter().any(Result::is_err) {
            return Ok(plan::applied(changes(&tasks), "skipped", &verdicts));
        }
        warnings.extend(risks(&snapshot, &tasks));
        warnings.extend(moves::records::leaders_in_maintenance(session, &tasks));
        if let Some(mover) = mover.as_mut().filter(|_| !tasks.is_empty()) {
            let is_moving = |it: &Task| snapshot.moving.contains_key(&moves::key(&it.partition));
            let (begun, others): (Vec<_>, _) = tasks.iter().cloned().partition(is_moving);
            begun.into_iter().for_each(|it| mover.adopt(it));
            mover.submit(others);
            mover.prepare(&snapshot, self.confirmation.dry_run)?;
        }
        warnings.iter().for_each(|it| terminal::note(&format!("Warning: {it}")));
        let table = changes(&tasks);
        let action = format!("reassign {}", counted(table.len(), "partition"));
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let (status, outcomes) = self.apply(session, &tasks, mover)?;
        Ok(plan::applied(table, status, &outcomes))
    }

    /// The plan, if the user has written it.
    fn listed(&self, selected: &[Partition]) -> Result<Option<Entries>> {
        if self.replicas.is_empty() {
            return self.file.as_deref().map(file::read).transpose();
        }
        Ok(Some(selected.iter().map(|it| (it.clone(), entry(self.replicas.clone()))).collect()))
    }

    /// A move may wait for a broker that is down, unless that broker needs a throttle.
    fn validate(&self, snapshot: &Snapshot, task: &Task) -> Result<()> {
        snapshot.validate(task)?;
        if self.throttle.is_some() { snapshot.require_brokers(task) } else { Ok(()) }
    }

    /// Returns the status of the successful tasks, and an outcome for each.
    fn apply(
        &self,
        session: &mut Session,
        tasks: &[Task],
        mover: Option<Mover>,
    ) -> Result<(&'static str, Vec<Result<()>>)> {
        if let Some(mut mover) = mover {
            let result = mover.run(session);
            mover.finish(session, &result);
            result?;
            return Ok((
                "completed",
                tasks.iter().map(|it| mover.outcome(&it.partition)).collect(),
            ));
        }
        let outcomes = moves::start(session, tasks);
        if self.wait && outcomes.iter().all(Result::is_ok) {
            return Ok((
                "completed",
                moves::await_completion(session, tasks, self.options.stall_timeout)?,
            ));
        }
        Ok(("started", outcomes))
    }

    /// The command with the arguments that determine its plan. A file may change under its name.
    fn describe(&self, listed: Option<&Entries>) -> String {
        let list = |option: &str, values: &[i32]| {
            let values = Vec::from_iter(values.iter().map(i32::to_string)).join(",");
            (!values.is_empty()).then(|| format!(" --{option} {values}"))
        };
        let file = listed.filter(|_| self.file.is_some()).map(|entries| {
            let mut hasher = DefaultHasher::new();
            entries.iter().for_each(|it| it.hash(&mut hasher));
            format!(" --file <plan {:08x}>", hasher.finish() >> 32)
        });
        let options = [
            self.scope.topic.as_ref().map(|it| format!(" --topic {it}")),
            list("partition", &self.scope.partition),
            list("replicas", &self.replicas),
            list("drain", &self.drain),
            self.balance.then(|| " --balance".to_owned()),
            self.replication_factor.map(|it| format!(" --replication-factor {it}")),
            file,
            Some(self.options.describe().to_owned()),
        ];
        format!("cluster reassign start{}", String::from_iter(options.into_iter().flatten()))
    }

    /// The change that an entry asks for, if any.
    fn task(&self, snapshot: &Snapshot, key: &Partition, entry: Entry) -> Result<Option<Task>> {
        let (partition, to) = (moves::name(key), moves::nodes(&entry.replicas));
        let Some(state) = snapshot.partition(&partition) else {
            return Err(fatal(format!("partition {partition} does not exist")));
        };
        if state.is_reassigning() && (self.throttle.is_none() || state.target() != to) {
            return Err(fatal(format!("{partition} is already being reassigned")));
        } else if SortedSet::from_iter(&to).len() < to.len() {
            return Err(fatal(format!("the replicas of {partition} repeat a broker")));
        }
        // A broker with a single directory has no choice.
        let directories = entry.directories.into_iter().filter(|(id, path)| {
            let log = snapshot.log(&partition, NodeId(*id));
            let all = snapshot.directories.get(id).map_or(&[][..], Vec::as_slice);
            !matches!(all, [only] if *only.log_dir == **path)
                && log.is_none_or(|it| *it.directory != **path)
        });
        let directories = Vec::from_iter(directories.map(|(id, path)| (NodeId(id), path.into())));
        let (from, bytes) = (state.origin(), snapshot.size(key));
        let is_change = from != to || !directories.is_empty();
        Ok(is_change.then_some(Task { partition, from, to, directories, bytes }))
    }

    fn plan(
        &self,
        snapshot: &Snapshot,
        selected: Vec<Partition>,
        mover: Option<&Mover>,
    ) -> Result<(Entries, Warnings)> {
        let (metadata, mut replicas) = (&snapshot.metadata, Vec::new());
        for (topic, index) in &selected {
            replicas.push(metadata.partition(topic, *index)?.replica_nodes.clone());
        }
        let used = SortedSet::from_iter(replicas.iter().flatten().copied());
        let is_down = |id: &&i32| !metadata.brokers.contains_key(*id);
        if let Some(id) = used.iter().filter(is_down).find(|id| !self.drain.contains(id)) {
            return Err(fatal(format!("broker {id} is down; start it, or add --drain {id}")));
        } else if let Some(id) = self.drain.iter().filter(is_down).find(|id| !used.contains(*id)) {
            return Err(fatal(format!(
                "broker {id} is not running and has none of these replicas"
            )));
        }
        let resumed =
            mover.into_iter().flat_map(Mover::tasks).map(|it| (moves::key(&it.partition), it));
        let mut resumed = ByPartition::from_iter(resumed);
        resumed.retain(|it, _| selected.binary_search(it).is_ok());
        if let Some(it) =
            selected.iter().find(|it| snapshot.moving.contains_key(it) && !resumed.contains_key(it))
        {
            return Err(fatal(format!("{} is already being reassigned", label(it))));
        }
        let mut cluster = snapshot.model(self.options, &Exclusions::default());
        for topic in &mut cluster.topics {
            let name = protocol::Str::from(&*topic.name);
            topic
                .partitions
                .retain(|it| selected.binary_search(&(name.clone(), it.index.0)).is_ok());
            topic.replication_factor = self.replication_factor.map(usize::from);
        }
        // Unlike `rebalance` and `decommission`, this refuses only what is impossible.
        let goals = Goals {
            drain: moves::nodes(&self.drain),
            balance: self.balance,
            disk_percent_max: 100,
            ..Goals::default()
        };
        let proposal = snapshot.plan(cluster.clone(), goals.clone()).or_else(|refusal| {
            let proposal = snapshot.plan(cluster, Goals { may_merge_racks: true, ..goals });
            proposal.inspect(|_| terminal::note(&format!("Warning: {refusal}")))
        })?;
        let tasks = resumed.into_values().chain(&proposal.tasks);
        let entries = tasks.map(|it| (moves::key(&it.partition), entry(moves::ids(&it.to))));
        let warnings = proposal.warnings.iter().cloned().chain(proposal.describe_lost());
        Ok((entries.collect(), warnings.collect()))
    }
}

fn entry(replicas: Vec<i32>) -> Entry {
    Entry { replicas, directories: Vec::new() }
}

/// The warnings about a valid plan.
fn risks(snapshot: &Snapshot, tasks: &[Task]) -> Vec<String> {
    let mut warnings = snapshot.refusals_of_writes(tasks);
    let stopped = tasks.iter().filter_map(|it| snapshot.stopped_broker(it));
    warnings.extend(stopped.map(|id| format!("broker {id} is not running; moves wait for it")));
    let reduced = tasks.iter().filter(|it| it.to.len() < it.from.len()).count();
    if reduced > 0 {
        let count = counted(reduced, "partition");
        warnings.push(format!("{count} will have fewer replicas, and so survive fewer failures"));
    }
    warnings
}

/// A row for each task. Directories are shown only if the plan names one.
fn changes(tasks: &[Task]) -> Table {
    let mut table = Table::new("partitions", "topic partition previous_replicas replicas");
    for Task { partition: it, from, to, .. } in tasks {
        table.push(row![&*it.topic, it.partition.0, moves::ids(from), moves::ids(to)]);
    }
    if tasks.iter().any(|it| !it.directories.is_empty()) {
        table.extend("directories", &|index| row![moves::describe_directories(&tasks[index])]);
    }
    table
}

fn status(session: &mut Session) -> Result<Report> {
    session.accept_partial_results();
    let (plan, mut report) = (moves::latest_plan(session)?, Report::default());
    let moving = report.partial(ongoing(session)).map(|it| it.len());
    report.field("state", plan.as_ref().map_or("none", |it| it.state.name()));
    report.field("reassigning", moving);
    let Some(plan) = plan else { return Ok(report) };
    report.field("reason", plan.reason);
    report.field("command", plan.command);
    report.field("host", plan.host);
    report.field("pid", plan.pid);
    report.field("start_time_ms", plan.started_ms);
    report.field("update_time_ms", plan.updated_ms);
    report.field("moves", plan.moves);
    report.field("completed", plan.completed);
    report.field("skipped", plan.skipped);
    report.field("running", plan.running);
    report.field("copied_bytes", plan.copied_bytes);
    report.field("remaining_bytes", plan.remaining_bytes);
    report.field("time_left_ms", plan.estimate_ms.filter(|_| plan.state.is_active()));
    report.field("throttle_bytes_per_second", plan.bytes_per_second);
    Ok(report)
}

impl Cancel {
    fn run(&self, session: &mut Session) -> Result<Report> {
        let (mut partitions, mut moving) = (self.scope.select(session)?, ongoing(session)?);
        partitions.retain(|partition| moving.contains_key(partition));
        moving.retain(|partition, _| partitions.binary_search(partition).is_ok());
        let table = table(session, &moving);
        let action = format!("cancel {}", counted(table.len(), "reassignment"));
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let outcomes =
            plan::in_chunks(&partitions, &mut |it| reassign(session, it, &Targets::new(), true));
        let mut report = plan::applied(table, "cancelled", &outcomes);
        Mover::clean_up(session).unwrap_or_else(|error| report.fail(error));
        Ok(report)
    }
}

fn table(session: &mut Session, moving: &ByPartition<Ongoing>) -> Table {
    let columns = "topic partition replicas adding removing remaining_bytes";
    let mut table = Table::new("partitions", columns);
    for (((topic, index), it), bytes) in moving.iter().zip(remaining_bytes(session, moving)) {
        let (adding, removing) = (&it.adding_replicas[..], &it.removing_replicas[..]);
        table.push(row![&**topic, *index, &it.replicas[..], adding, removing, bytes]);
    }
    table
}

/// The bytes that the new replicas of each partition have yet to copy.
fn remaining_bytes(session: &mut Session, moving: &ByPartition<Ongoing>) -> Vec<Option<i64>> {
    let sizes = log_dirs::replica_sizes(session, &Vec::from_iter(moving.keys().cloned()));
    let remaining = moving.iter().map(|(partition, it)| {
        let sizes = sizes.get(partition)?;
        let originals = sizes.iter().filter(|(id, _)| !it.adding_replicas.contains(id));
        let full = originals.map(|(_, bytes)| *bytes).max()?;
        let copied = |id: &i32| sizes.iter().find(|it| it.0 == *id).map_or(0, |it| it.1);
        Some(it.adding_replicas.iter().map(|id| (full - copied(id)).max(0)).sum())
    });
    remaining.collect()
}
