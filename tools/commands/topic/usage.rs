//! `topic usage` and `topic clients`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use base::{CompactSort, contains_in_any_case};
use clap::{Args, ValueEnum};
use client::error::{fatal, is_denied};
use client::{Result, units};
use client_stats::{TopicClients, TopicClientsRequest};
use cluster_query::BROKERS_AT_ONCE;
use cluster_state::{Snapshot, TopicUsage};

use crate::report::{Report, Table, counted, row};
use crate::session::Session;
use crate::terminal;

#[derive(Debug, Args)]
pub(crate) struct Usage {
    /// The order of the topics.
    #[arg(long, value_enum, default_value_t = Order::Size)]
    sort: Order,
    /// Only topics that no client has written to or read for this long, such as 7d.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    unused: Option<Duration>,
    /// Only the topics on this broker, with the size of its replicas.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Only topics with this text in their name, in upper or lower case.
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// The largest first.
    Size,
    /// Those that have been unused for longest first.
    Idle,
    /// By name.
    Name,
}

#[derive(Debug, Args)]
pub(crate) struct Clients {
    /// The topic.
    topic: String,
}

impl Usage {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.refresh(None)?;
        if let Some(id) = self.broker.filter(|id| !session.metadata.brokers.contains_key(id)) {
            return Err(fatal(format!("broker {id} is down or not registered")));
        }
        let snapshot = cluster_query::usage_snapshot(session);
        let filter = self.filter.as_deref().unwrap_or_default();
        let topics = session.metadata.topics.iter();
        let topics = topics.filter(|(name, _)| contains_in_any_case(name, filter));
        let mut topics = Vec::from_iter(topics.map(|(name, it)| {
            let replicas = it.partitions.iter().flat_map(|it| it.replica_nodes.iter().copied());
            (
                name,
                it.partitions.len(),
                snapshot.usage.of(&Arc::from(&**name), replicas, self.broker),
            )
        }));
        topics.retain(|it| self.broker.is_none() || it.2.disk_bytes.is_some());
        self.note_gaps(&Vec::from_iter(topics.iter().map(|it| it.2)));
        topics.retain(|it| self.unused.is_none_or(|period| it.2.is_unused_for(period)));
        topics.compact_sort_by_key(|(name, _, it)| match self.sort {
            Order::Size => (Reverse(it.disk_bytes), *name),
            Order::Idle => (Reverse(it.idle_ms()), *name),
            Order::Name => (Reverse(None), *name),
        });
        let columns = "topic partitions? disk_bytes since_write_ms since_read_ms watched_ms \
            groups? | assigned idle_ms";
        let mut table = Table::new("topics", columns);
        for (name, partitions, it) in topics {
            table.push(row![
                &**name,
                partitions,
                it.disk_bytes,
                it.last_use.and_then(|it| it.since_write_ms),
                it.last_use.and_then(|it| it.since_read_ms),
                it.last_use.and_then(|it| it.watched_ms),
                it.groups,
                it.is_assigned,
                it.idle_ms(),
            ]);
        }
        Ok(checked(&snapshot).with(table))
    }

    fn note_gaps(&self, topics: &[TopicUsage]) {
        let unknown = topics.iter().filter(|it| it.last_use.is_none()).count();
        if unknown > 0 {
            terminal::note(&format!(
                "Note: the use of {} is unknown, because a replica's broker is down or does not \
                 run Corelane 0.5 or later.",
                counted(unknown, "topic")
            ));
        }
        let Some(period) = self.unused else { return };
        let unused = topics.iter().filter(|it| it.is_unused_for(period));
        let watched = unused.filter_map(|it| Some(Duration::from_millis(it.last_use?.watched_ms?)));
        let uncertain = watched.filter(|it| *it < period).count();
        if uncertain > 0 {
            terminal::note(&format!(
                "Warning: {} may have been used before the time in WATCHED, when a broker \
                 restarted or a replica moved.",
                counted(uncertain, "listed topic")
            ));
        }
    }
}

impl Clients {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.select(Some(&self.topic), &[])?;
        let request =
            TopicClientsRequest { topic: Some(self.topic.as_str().into()), client_id: None };
        let (mut answers, mut missing) =
            (Vec::new(), Table::new("missing", "missing_broker reason"));
        for ids in session.broker_ids().chunks(BROKERS_AT_ONCE) {
            let read = |_, it: &mut _| cluster_query::topic_clients(it, request.clone());
            for (id, result) in session.connections.on_each(ids, &read) {
                match result {
                    Ok(answer) => answers.push(answer),
                    Err(error) if is_denied(&error) => return Err(error),
                    Err(error) => missing.push(row![id, error.to_string()]),
                }
            }
        }
        let (sum, snapshot) = (TopicClients::sum(answers), cluster_query::usage_snapshot(session));
        if sum.is_incomplete {
            terminal::note("Note: the topic has more clients than the brokers keep.");
        }
        let mut report = Report::default();
        report.exit_status = if missing.is_empty() { 0 } else { 3 };
        if missing.is_empty() {
            report = checked(&snapshot);
        }
        let (mut writers, mut readers) = (
            Table::new("writers", "writer principal host in_bytes_per_second since_write_ms"),
            Table::new("readers", "reader principal host out_bytes_per_second since_read_ms"),
        );
        for it in &sum.clients {
            for (table, flow) in [(&mut writers, it.write), (&mut readers, it.read)] {
                let Some(flow) = flow else { continue };
                let (rate, since_ms) = (flow.bytes_per_second, flow.since_ms);
                table.push(row![&*it.client_id, &*it.principal, &*it.host, rate, since_ms]);
            }
        }
        Ok(report.with(writers).with(readers).with(self.groups(&snapshot)).with_details(missing))
    }

    fn groups(&self, snapshot: &Snapshot) -> Table {
        let mut table = Table::new("groups", "group type state members");
        for group in snapshot.groups.values().map(|it| &it.state) {
            if group.mentioned_partitions().any(|id| *id.0 == *self.topic) {
                let members = group.members.iter();
                let members =
                    members.filter(|it| it.assignment.iter().any(|id| *id.0 == *self.topic));
                table.push(row![&*group.id, group.kind.name(), &*group.state, members.count()]);
            }
        }
        table
    }
}

/// A report that fails after printing if a broker's state is missing.
fn checked(snapshot: &Snapshot) -> Report {
    let mut report = Report::default();
    for broker in &snapshot.brokers {
        if let Some(error) = &broker.error {
            report.partial::<()>(Err(fatal(format!("broker {}: {error}", broker.id))));
        }
    }
    report
}
