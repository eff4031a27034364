//! `cluster reassign`.

use std::path::{Path, PathBuf};

use balancer::Goals;
use balancer::execution::{Limits, Task};
use base::SortedSet;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use client::Result;
use protocol::list_partition_reassignments_response::OngoingPartitionReassignment as Ongoing;
use serde_json::Value;

use super::Scope;
use crate::error::fatal;
use crate::moves::{self, Mover, POLL_INTERVAL_MAX, Snapshot, Targets, ongoing, reassign};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row, size};
use crate::session::{ByPartition, Partition, Session, label};
use crate::terminal::{self, Progress};
use crate::{log_dirs, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Plans and starts a reassignment.
    Start(Start),
    /// Lists the reassignments in progress.
    List,
    /// Returns moving partitions to their previous replicas.
    Cancel(Cancel),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true).multiple(true))]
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
    /// Waits, and removes the throttle. Ctrl-C cancels the moves.
    #[arg(long, value_name = "RATE", value_parser = parse::bytes)]
    throttle: Option<u64>,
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
            Self::Cancel(action) => action.run(session),
        }
    }
}

impl Start {
    fn run(&self, session: &mut Session) -> Result<Report> {
        let (selected, moving) = (self.scope.select(session)?, ongoing(session)?);
        let planned = match &self.file {
            Some(path) => read_plan(path)?,
            None => self.plan(session, selected)?,
        };
        let mut table = Table::new("partitions", "topic partition previous_replicas replicas");
        let (mut targets, mut reduced) = (Targets::new(), 0);
        for (partition, replicas) in planned {
            let previous = &session.metadata.partition(&partition.0, partition.1)?.replica_nodes;
            if moving.contains_key(&partition) {
                return Err(fatal(format!("{} is already being reassigned", label(&partition))));
            } else if SortedSet::from_iter(replicas.iter().copied()).len() < replicas.len() {
                return Err(fatal(format!(
                    "the replicas of {} repeat a broker",
                    label(&partition)
                )));
            } else if *previous != replicas {
                // Nothing could be copied, and the controller would also reject a cancellation.
                let leader = session.metadata.leader(&partition.0, partition.1);
                leader
                    .map_err(|it| it.context(format!("cannot reassign {}", label(&partition))))?;
                reduced += usize::from(replicas.len() < previous.len());
                table.push(row![&*partition.0, partition.1, &previous[..], &replicas[..]]);
                targets.insert(partition, replicas);
            }
        }
        if reduced > 0 {
            let count = counted(reduced, "partition");
            terminal::note(&format!(
                "Warning: {count} will have fewer replicas, and so survive fewer failures"
            ));
        }
        let action = format!("reassign {}", counted(table.len(), "partition"));
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        if let Some(rate) = self.throttle {
            return Ok(plan::applied(
                table,
                "completed",
                &move_throttled(session, &targets, rate)?,
            ));
        }
        let partitions = Vec::from_iter(targets.keys().cloned());
        let outcomes =
            plan::in_chunks(&partitions, &mut |chunk| reassign(session, chunk, &targets, true));
        if self.wait && outcomes.iter().all(Result::is_ok) {
            return Ok(plan::applied(table, "completed", &await_completion(session, &targets)?));
        }
        Ok(plan::applied(table, "started", &outcomes))
    }

    fn plan(&self, session: &mut Session, selected: Vec<Partition>) -> Result<Targets> {
        if !self.replicas.is_empty() {
            return Ok(selected.into_iter().map(|it| (it, self.replicas.clone())).collect());
        }
        let (metadata, mut replicas) = (&session.metadata, Vec::new());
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
        let snapshot = Snapshot::take(session)?;
        let mut cluster = snapshot.model(session);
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
        let changed =
            proposal.tasks.iter().map(|it| (moves::key(&it.partition), moves::ids(&it.to)));
        let mut targets = Targets::from_iter(selected.into_iter().zip(replicas));
        targets.retain(|partition, _| snapshot.moving.contains_key(partition));
        targets.extend(changed);
        Ok(targets)
    }
}

/// Returns an outcome for each target.
fn move_throttled(session: &mut Session, targets: &Targets, rate: u64) -> Result<Vec<Result<()>>> {
    let mut tasks = Vec::new();
    for (it, to) in targets.iter() {
        let from = moves::nodes(&session.metadata.partition(&it.0, it.1)?.replica_nodes);
        let (partition, to) = (moves::name(it), moves::nodes(to));
        tasks.push(Task { partition, from, to, directories: Vec::new(), bytes: 0 });
    }
    let limits = Limits { bytes_per_second: rate, ..Limits::default() };
    let (mut mover, snapshot) = Mover::recover(session, limits)?;
    // A move would wait for such a broker without end.
    let is_down = |id: &base::NodeId| !snapshot.metadata.brokers.contains_key(&id.0);
    if let Some(id) = tasks.iter().flat_map(Task::added).find(is_down) {
        return Err(fatal(format!("broker {id} is not running")));
    }
    tasks.iter_mut().for_each(|it| it.bytes = snapshot.size(&moves::key(&it.partition)));
    mover.submit(tasks);
    mover.run(session)?;
    Ok(targets.keys().map(|it| mover.outcome(&moves::name(it))).collect())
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

/// Has no deadline, because copying can take days.
fn await_completion(session: &mut Session, targets: &Targets) -> Result<Vec<Result<()>>> {
    let mut progress = Progress::new(true);
    loop {
        let mut moving = ongoing(session)?;
        moving.retain(|partition, _| targets.contains_key(partition));
        if moving.is_empty() {
            break;
        }
        let bytes = size(remaining_bytes(session, &moving).iter().flatten().sum::<i64>() as u64);
        let (done, all) = (targets.len() - moving.len(), targets.len());
        progress.update(format_args!("Moved {done} of {all} partitions, {bytes} left to copy"));
        std::thread::sleep(POLL_INTERVAL_MAX);
    }
    moves::await_replicas(session, targets);
    session.refresh(None)?;
    let outcomes = targets.iter().map(|(it, target)| {
        match session.metadata.partition(&it.0, it.1)?.replica_nodes == *target {
            true => Ok(()),
            false => Err(fatal(format!("the reassignment of {} was cancelled", label(it)))),
        }
    });
    Ok(outcomes.collect())
}

fn read_plan(path: &Path) -> Result<Targets> {
    let text = std::fs::read_to_string(path).map_err(|error| fatal(error.to_string()));
    let plan = text.and_then(|text| parse_plan(&text));
    plan.map_err(|error| error.context(format!("cannot read {}", path.display())))
}

fn parse_plan(text: &str) -> Result<Targets> {
    let plan = serde_json::from_slice::<Value>(text.trim_start_matches('\u{feff}').as_bytes());
    let plan = plan.map_err(|error| fatal(error.to_string()))?;
    let entries =
        plan["partitions"].as_array().ok_or_else(|| fatal("\"partitions\" is missing"))?;
    let id = |value: &Value| i32::try_from(value.as_u64()?).ok();
    let target = |entry: &Value| -> Option<(Partition, Vec<i32>)> {
        let replicas = entry["replicas"].as_array().filter(|it| !it.is_empty())?;
        let partition = (entry["topic"].as_str()?.into(), id(&entry["partition"])?);
        Some((partition, replicas.iter().map(id).collect::<Option<_>>()?))
    };
    let mut targets = Targets::new();
    for (number, entry) in (1..).zip(entries) {
        let invalid = |cause: &str| Err(fatal(format!("entry {number} {cause}")));
        let Some((partition, replicas)) = target(entry) else {
            return invalid("needs a \"topic\", a \"partition\" and a list of \"replicas\"");
        };
        if entry["log_dirs"].as_array().is_some_and(|all| all.iter().any(|it| it != "any")) {
            return invalid("names a log directory, which is not supported");
        } else if targets.insert(partition, replicas).is_some() {
            return invalid("repeats a partition");
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_read_completely_or_rejected() {
        let entry = r#"{"topic":"a","partition":1,"replicas":[2,3],"log_dirs":["any","any"]}"#;
        let parse = |entries: &str| parse_plan(&format!("\u{feff}{{\"partitions\":[{entries}]}}"));
        assert_eq!(parse(entry), Ok([(("a".into(), 1), vec![2, 3])].into()));
        for (entries, cause) in [
            (format!("{entry},{entry}"), "entry 2 repeats"),
            (entry.replace("any", "/data"), "entry 1 names a log directory"),
            (entry.replace("2,3", ""), "entry 1 needs"),
            (entry.replace("2,3", "2,-3"), "entry 1 needs"),
        ] {
            assert!(parse(&entries).unwrap_err().to_string().starts_with(cause), "{entries}");
        }
    }
}
