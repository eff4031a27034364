//! `cluster maintenance`: moves a broker's leaders away and back.
//!
//! A record in the cluster demotes the broker, and the controller does the rest (decision 0088).
//! Kafka's controller ignores it, and returns leadership to the first replica. Under that
//! controller the command reorders the replicas, and keeps the old orders in the record.

use base::{SortedMap, SortedSet};
use clap::{Args, Subcommand, value_parser};
use client::Result;
use protocol::Str;
use protocol::metadata_response::MetadataResponsePartition;

use crate::error::{fatal, unavailable};
use crate::moves::records::{self, Orders};
use crate::moves::{self, Snapshot, Targets, await_partitions};
use crate::plan;
use crate::report::{Report, Table, row};
use crate::session::{Backoff, ByPartition, Metadata, Partition, Session, label};
use crate::terminal;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Hands every leadership of a broker to another in-sync replica. Copies no data.
    Start(Options),
    /// Restores the preferred leaders that a broker had before its maintenance.
    End(Options),
    /// Lists the brokers in maintenance.
    List,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The broker.
    #[arg(value_name = "ID", value_parser = value_parser!(i32).range(0..))]
    broker: i32,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The new order of each partition, or why it has none.
type Plan = ByPartition<Result<Vec<i32>>>;

impl Action {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.refresh(None)?;
        let stored = records::maintenance(session)?;
        match self {
            Self::Start(options) => options.start(session, &stored),
            Self::End(options) => options.end(session, &stored),
            Self::List => {
                let mut table = Table::new("brokers", "broker leaders reordered");
                for (id, orders) in stored.iter() {
                    let led = session.metadata.partitions().filter(|it| it.1.leader_id == *id);
                    table.push(row![*id, led.count(), orders.len()]);
                }
                Ok(table.into())
            }
        }
    }
}

impl Options {
    fn start(&self, session: &mut Session, stored: &SortedMap<i32, Orders>) -> Result<Report> {
        let id = self.broker;
        if !moves::registered_brokers(session).contains_key(&id) {
            return Err(fatal(format!("broker {id} does not exist")));
        }
        if stored.get(&id).is_none_or(Orders::is_empty) && records::controller_demotes(session) {
            return self.demote(session, stored);
        }
        let snapshot = Snapshot::of_reachable(session, &[])?;
        if snapshot.is_cordoned(id) {
            return Err(fatal(format!(
                "broker {id} is cordoned, so its replicas cannot be reordered; \
                 `cluster config --broker {id} --delete cordoned.log.dirs` removes the cordon"
            )));
        }
        if let Some(it) = moves::latest_plan(session)?.filter(|it| it.state.is_active()) {
            terminal::note(&format!(
                "Warning: `{}` is running. It may give broker {id} new leaders, and it skips the \
                 partitions that are reordered now",
                it.command
            ));
        }
        let mut plan = hand_over(&session.metadata, id, &|it| stored.contains_key(&it));
        refuse_moving(&mut plan, &snapshot);
        let mut orders = stored.get(&id).cloned().unwrap_or_default();
        for (partition, _) in plan.iter().filter(|it| it.1.is_ok()) {
            let current = &session.metadata.partition(&partition.0, partition.1)?.replica_nodes;
            // Another maintenance may already have changed the order.
            let mut earlier = stored.values().filter_map(|it| it.get(partition));
            let order = earlier.find(|it| has_same_members(it, current)).unwrap_or(current);
            orders.insert(partition.clone(), order.clone());
        }
        if !self.dry_run {
            records::begin_maintenance(session, id, &orders)
                .map_err(|it| it.context("cannot store the preferred leaders"))?;
        }
        self.apply(session, &plan, false)
    }

    fn demote(&self, session: &mut Session, stored: &SortedMap<i32, Orders>) -> Result<Report> {
        let id = self.broker;
        let mut plan = hand_over(&session.metadata, id, &|it| stored.contains_key(&it));
        plan.retain(|it, _| state(session, it).is_some_and(|it| it.leader_id == id));
        for ((topic, index), order) in plan.iter_mut().filter(|it| it.1.is_ok()) {
            *order = Ok(session.metadata.partition(topic, *index)?.replica_nodes.clone());
        }
        let table = table(&session.metadata, &plan)?;
        if !self.dry_run {
            records::begin_maintenance(session, id, &Orders::new())
                .map_err(|it| it.context("cannot store the maintenance"))?;
            await_handover(session, id, &mut plan)?;
            terminal::note(&format!(
                "Broker {id} is in maintenance until `cluster maintenance end {id}`."
            ));
        }
        let status = if self.dry_run { "dry-run" } else { "elected" };
        let outcomes = Vec::from_iter(plan.into_values().map(|it| it.map(|_| status)));
        let mut report = plan::with_statuses(table, &outcomes);
        report.is_json_only = outcomes.is_empty();
        Ok(report)
    }

    fn end(&self, session: &mut Session, stored: &SortedMap<i32, Orders>) -> Result<Report> {
        let id = self.broker;
        let Some(orders) = stored.get(&id) else {
            terminal::note(&format!("Broker {id} is not in maintenance."));
            return Ok(table(&session.metadata, &Plan::new())?.into());
        };
        let mut orders = orders.clone();
        for (topic, it) in session.metadata.partitions() {
            if it.replica_nodes.first() == Some(&id) && it.leader_id != id {
                let partition = (topic.clone(), it.partition_index);
                orders.entry(partition).or_insert_with(|| it.replica_nodes.clone());
            }
        }
        if !self.dry_run {
            await_catching_up(session, id, &orders)?;
        }
        let moving = moves::ongoing(session)?;
        let restored = orders.iter().filter(|(partition, order)| {
            let current = session.metadata.partition(&partition.0, partition.1);
            // A partition that has moved since keeps its new order. The end of another
            // maintenance restores those that prefer its broker.
            !moving.contains_key(partition)
                && current.is_ok_and(|it| has_same_members(order, &it.replica_nodes))
                && order.first().is_some_and(|it| *it == id || !stored.contains_key(it))
        });
        let plan = Plan::from_iter(restored.map(|(it, order)| (it.clone(), Ok(order.clone()))));
        self.apply(session, &plan, true)
    }

    /// Reorders the replicas, and elects each first one that is in sync. With `is_end`, the record
    /// is deleted in between, because a broker in maintenance wins no preferred election.
    fn apply(&self, session: &mut Session, plan: &Plan, is_end: bool) -> Result<Report> {
        let table = table(&session.metadata, plan)?;
        let status = if self.dry_run { "dry-run" } else { "reordered" };
        let outcomes = plan.iter().map(|(it, order)| (it.clone(), order.clone().map(|_| status)));
        let mut outcomes = ByPartition::from_iter(outcomes);
        if !self.dry_run {
            let targets =
                plan.iter().filter_map(|(it, order)| Some((it.clone(), order.clone().ok()?)));
            let mut targets = Targets::from_iter(targets);
            let mut changed = Vec::from_iter(targets.keys().cloned());
            changed.retain(|it| {
                state(session, it).is_some_and(|now| now.replica_nodes != targets[it])
            });
            let results =
                plan::in_chunks(&changed, &mut |it| moves::reassign(session, it, &targets, false));
            for (partition, error) in
                changed.into_iter().zip(results).filter_map(|it| Some((it.0, it.1.err()?)))
            {
                targets.remove(&partition);
                outcomes.insert(partition, Err(error));
            }
            if is_end && outcomes.values().all(Result::is_ok) {
                records::end_maintenance(session, self.broker)?;
                terminal::note("The maintenance has ended; `cluster elect` retries any election.");
            }
            outcomes.extend(elect(session, &targets));
        }
        let mut report = plan::with_statuses(table, &Vec::from_iter(outcomes.into_values()));
        report.is_json_only = plan.is_empty();
        Ok(report)
    }
}

/// Waits until the brokers show other leaders, and fails the partitions that get none in time.
fn await_handover(session: &mut Session, id: i32, plan: &mut Plan) -> Result<()> {
    let mut backoff = Backoff::new(session.timeout);
    loop {
        session.refresh(None)?;
        let is_led = |it: &Partition| state(session, it).is_some_and(|it| it.leader_id == id);
        let mut led = plan.iter_mut().filter(|it| it.1.is_ok() && is_led(it.0)).peekable();
        if led.peek().is_none() {
            break;
        }
        let error = unavailable(format!("broker {id} still leads; no other replica can take over"));
        if let Err(error) = backoff.after(error) {
            led.for_each(|(_, order)| *order = Err(error.clone()));
            break;
        }
    }
    await_partitions(session, &|key, it| {
        it.leader_id != id || !matches!(plan.get(key), Some(Ok(_)))
    });
    Ok(())
}

/// Orders that make the least burdened in-sync replica the leader, and put `broker` last.
fn hand_over(metadata: &Metadata, broker: i32, is_in_maintenance: &dyn Fn(i32) -> bool) -> Plan {
    let mut totals = SortedMap::<i32, usize>::new();
    let mut by_topic = SortedMap::<(&Str, i32), usize>::new();
    for (topic, it) in metadata.partitions() {
        *totals.entry(it.leader_id).or_default() += 1;
        *by_topic.entry((topic, it.leader_id)).or_default() += 1;
    }
    let mut plan = Plan::new();
    for (topic, it) in metadata.partitions() {
        let (partition, preferred) =
            ((topic.clone(), it.partition_index), it.replica_nodes.first());
        if it.leader_id != broker && preferred != Some(&broker) {
            continue;
        }
        let can_lead = |id: &i32| {
            *id != broker && it.isr_nodes.contains(id) && metadata.brokers.contains_key(id)
        };
        let successor = it.replica_nodes.iter().copied().filter(can_lead).min_by_key(|id| {
            let load = (by_topic.get(&(topic, *id)).copied(), totals.get(id).copied());
            (is_in_maintenance(*id), *id != it.leader_id, Some(id) != preferred, load)
        });
        let cause = match successor {
            Some(_) => "has its other in-sync replicas on brokers in maintenance",
            None => "has no other in-sync replica",
        };
        let order = successor.filter(|id| !is_in_maintenance(*id)).map(|id| {
            *totals.entry(id).or_default() += usize::from(id != it.leader_id);
            *by_topic.entry((topic, id)).or_default() += usize::from(id != it.leader_id);
            let others = it.replica_nodes.iter().copied().filter(|it| ![id, broker].contains(it));
            [id].into_iter().chain(others).chain([broker]).collect()
        });
        let stays = || fatal(format!("{} {cause}", label(&partition)));
        plan.insert(partition.clone(), order.ok_or_else(stays));
    }
    plan
}

/// A new order would replace the reassignment.
fn refuse_moving(plan: &mut Plan, snapshot: &Snapshot) {
    for (partition, order) in plan.iter_mut().filter(|it| snapshot.moving.contains_key(it.0)) {
        *order = Err(fatal(format!("{} is being reassigned", label(partition))));
    }
}

/// Waits for the timeout. A replica that is still behind leads once the controller elects it.
fn await_catching_up(session: &mut Session, id: i32, orders: &Orders) -> Result<()> {
    let mut backoff = Backoff::new(session.timeout);
    loop {
        let lags = |it: &MetadataResponsePartition| {
            it.replica_nodes.contains(&id) && !it.isr_nodes.contains(&id)
        };
        let behind = orders.keys().find(|it| state(session, it).is_some_and(lags));
        let is_up = session.metadata.brokers.contains_key(&id);
        let error = match behind {
            _ if !is_up => unavailable(format!("broker {id} is not running")),
            Some(it) => unavailable(format!("broker {id} is not in the ISR of {}", label(it))),
            None => return Ok(()),
        };
        match backoff.after(error) {
            Ok(()) => session.refresh(None)?,
            Err(error) if is_up => {
                terminal::note(&format!("Warning: {error}; run `cluster elect` once it is"));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
}

/// Returns once the brokers show the new leaders.
fn elect(session: &mut Session, targets: &Targets) -> ByPartition<Result<&'static str>> {
    let can_lead = |it: &&Partition| {
        state(session, it).is_some_and(|now| now.isr_nodes.contains(&targets[*it][0]))
    };
    let partitions = Vec::from_iter(targets.keys().filter(can_lead).cloned());
    let results = plan::in_chunks(&partitions, &mut |it| moves::elect(session, it, false));
    let outcomes = results.into_iter().map(|it| it.map(|()| "elected"));
    let outcomes = ByPartition::from_iter(partitions.into_iter().zip(outcomes));
    await_partitions(session, &|key, it| {
        !matches!(outcomes.get(key), Some(Ok(_)))
            || it.replica_nodes == targets[key] && it.leader_id == targets[key][0]
    });
    outcomes
}

fn table(metadata: &Metadata, plan: &Plan) -> Result<Table> {
    let columns = "topic partition previous_leader previous_replicas replicas";
    let mut table = Table::new("partitions", columns);
    for ((topic, index), order) in plan.iter() {
        let it = metadata.partition(topic, *index)?;
        let (leader, old) = (Some(it.leader_id).filter(|id| *id >= 0), &it.replica_nodes[..]);
        table.push(row![&**topic, *index, leader, old, order.as_deref().unwrap_or(old)]);
    }
    Ok(table)
}

fn state<'a>(session: &'a Session, it: &Partition) -> Option<&'a MetadataResponsePartition> {
    session.metadata.partition(&it.0, it.1).ok()
}

fn has_same_members(one: &[i32], other: &[i32]) -> bool {
    SortedSet::from_iter(one) == SortedSet::from_iter(other)
}
