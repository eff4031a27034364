//! `topic list` and `topic describe`.

use std::time::Duration;

use base::SortedSet;
use clap::Args;
use client::{ConfigResource, Result};
use cluster_state::Nodes;
use protocol::metadata_response::MetadataResponseTopic;

use crate::report::{Report, Table, row};
use crate::session::{Partition, Session, label, partition_id};
use crate::{configs, log_dirs, offsets, terminal};

/// A list does not wait long for the controller, which only refines one column.
const REASSIGNMENTS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Include internal topics.
    #[arg(short, long)]
    internal: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// The topic.
    topic: String,
    /// Only these partitions, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Include configs that have their default value.
    #[arg(short, long)]
    all: bool,
}

impl List {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.refresh(None)?;
        let is_any_behind = session
            .metadata
            .partitions()
            .any(|(_, it)| it.isr_nodes.len() < it.replica_nodes.len());
        let ongoing =
            || cluster_query::ongoing(&mut session.fork_with_timeout(REASSIGNMENTS_TIMEOUT));
        let moving = is_any_behind.then(ongoing).and_then(Result::ok).unwrap_or_default();
        let nodes = Nodes::of_unfenced(session.broker_ids());
        let columns = "topic partitions replication_factor? under_replicated offline | id internal";
        let mut table = Table::new("topics", columns);
        for (name, topic) in &session.metadata.topics {
            if topic.is_internal && !self.internal {
                continue;
            }
            let partitions = || {
                let all = topic.partitions.iter();
                all.map(|it| cluster_query::replication(&nodes, Some(&moving), name, it, 1))
            };
            table.push(row![
                &**name,
                topic.partitions.len(),
                replication_factor(topic),
                partitions().filter(|it| it.is_under_replicated()).count(),
                partitions().filter(|it| !it.has_leader).count(),
                topic.topic_id.to_string(),
                topic.is_internal,
            ]);
        }
        Ok(table.into())
    }
}

impl Describe {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let partitions = session.select(Some(&self.topic), &self.partition)?;
        let configs = configs::describe_if_permitted(session, ConfigResource::Topic(&self.topic))?;
        session.accept_partial_results();
        let logs = offsets::logs(session, &partitions);
        let sizes = log_dirs::replica_sizes(session, &partitions);
        let mut table = Table::new(
            "partitions",
            "partition leader epoch? replicas isr start_offset stable_offset? end_offset \
             size_bytes | offline_replicas",
        );
        let (mut report, mut total_bytes) = (Report::default(), Some(0));
        for (partition, log) in logs {
            let state = session.metadata.partition(&self.topic, partition.1)?;
            let log = report.partial(log);
            let mut replicas = sizes.get(&partition).into_iter().flatten();
            let bytes = replicas.find(|(broker, _)| *broker == state.leader_id).map(|it| it.1);
            total_bytes = total_bytes.zip(bytes).map(|(total, bytes)| total + bytes);
            table.push(row![
                partition.1,
                (state.leader_id >= 0).then_some(state.leader_id),
                state.leader_epoch,
                &state.replica_nodes[..],
                &state.isr_nodes[..],
                log.as_ref().map(|it| it.start),
                log.as_ref().map(|it| it.last_stable),
                log.as_ref().map(|it| it.high_watermark),
                bytes,
                &state.offline_replicas[..],
            ]);
        }
        let topic = session.metadata.topic(&self.topic)?;
        report.field("topic", &*self.topic);
        report.field("id", topic.topic_id.to_string());
        report.field("partition_count", topic.partitions.len());
        report.field("replication_factor", replication_factor(topic));
        report.field("size_bytes", total_bytes);
        let report = report.with(configs::table(&configs, self.all)).with(table);
        if super::restore::is_unfinished(&configs) {
            terminal::note("Note: the topic accepts no records until `topic restore` completes.");
        }
        let switch = configs.get("remote.storage.enable").and_then(|it| it.value.as_deref());
        Ok(if switch == Some("true") { report.with(tiers(session, &partitions)) } else { report })
    }
}

/// An unavailable partition has an empty row; the table of partitions reports its error.
fn tiers(session: &mut Session, partitions: &[Partition]) -> Table {
    let all = session.on_leaders(partitions, &|client, led| {
        let all = cluster_query::tiers(client, &Vec::from_iter(led.iter().map(partition_id)))?;
        Ok(all.into_iter().map(|((topic, index), it)| (((*topic).into(), index), it)).collect())
    });
    let mut table = Table::new(
        "tiers",
        "partition local_start_offset? remote_end_offset remote_segments? remote_size_bytes \
         copy_lag_bytes cause | copy_lag_segments error",
    );
    let mut explained = SortedSet::new();
    for (partition, tiers) in &all {
        let tiers = tiers.as_ref().ok();
        let status = tiers.and_then(|it| it.status.as_ref());
        let cause = status.and_then(|it| it.cause.as_deref());
        let error = status.and_then(|it| it.error.as_deref());
        if let Some(error) = error.filter(|_| explained.insert(cause)) {
            let effect = match cause {
                Some("metadata_missing" | "restoring") => "has unreadable records",
                _ => "is not being copied",
            };
            terminal::note(&format!("Warning: {} {effect}: {error}", label(partition)));
        }
        table.push(row![
            partition.1,
            tiers.map(|it| it.local_start),
            tiers.and_then(|it| it.remote_end),
            status.map(|it| it.remote_segments),
            status.map(|it| it.remote_bytes),
            status.map(|it| it.lag_bytes),
            cause,
            status.map(|it| it.lag_segments),
            error,
        ]);
    }
    table
}

/// The fewest replicas of any partition, since a reassignment adds some temporarily.
pub(super) fn replication_factor(topic: &MetadataResponseTopic) -> Option<usize> {
    topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min()
}
