//! `cluster repair`.

use base::SortedMap;
use clap::Args;
use client::error::{check, omitted};
use client::session::by_topic;
use client::{Client, Error, ErrorKind, Result};
use protocol::DescribeProducersRequest;
use protocol::describe_producers_request::TopicRequest;
use protocol::repair::{LogCheck, LogCondition};

use super::Scope;
use crate::error::fatal;
use crate::report::{Report, Table, row};
use crate::session::{ByPartition, Partition, Session};

#[derive(Debug, Args)]
pub(crate) struct Repair {
    #[command(flatten)]
    scope: Scope,
    /// Only the replicas on this broker.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Start nothing, and only list the replicas that are damaged or being checked.
    #[arg(long)]
    status: bool,
}

impl Repair {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let mut hosted = SortedMap::<i32, Vec<Partition>>::new();
        for (topic, index) in self.scope.select(session)? {
            let replicas = session.metadata.partition(&topic, index)?.replica_nodes.iter();
            for id in replicas.filter(|id| self.broker.is_none_or(|only| only == **id)) {
                hosted.entry(*id).or_default().push((topic.clone(), index));
            }
        }
        if let Some(id) = self.broker.filter(|_| hosted.is_empty()) {
            return Err(fatal(format!("broker {id} has no replica of these partitions")));
        }
        let ask = |id, client: &mut Client| match self.status {
            true => states(client, &hosted[&id]),
            false => start(client, &hosted[&id]),
        };
        let mut table = Table::new("replicas", "topic partition broker state error");
        let mut has_failed = false;
        for (id, states) in
            session.connections.on_each(&Vec::from_iter(hosted.keys().copied()), &ask)
        {
            for partition in &hosted[&id] {
                let state = states.as_ref().map_err(Clone::clone);
                let state = state.and_then(|it| it.get(partition).cloned().ok_or_else(omitted)?);
                let Some(state) = state.transpose() else { continue };
                let error = state.as_ref().err().map(Error::to_string);
                has_failed |= error.is_some();
                table.push(row![&*partition.0, partition.1, id, state.ok(), error.as_deref()]);
            }
        }
        let is_pending = self.status && !table.is_empty();
        let mut report = Report::from(table);
        report.exit_status = if has_failed {
            1
        } else if is_pending {
            3
        } else {
            0
        };
        Ok(report)
    }
}

/// A replica without known damage or pending checks has no state.
type States = ByPartition<Result<Option<&'static str>>>;

fn start(client: &mut Client, partitions: &[Partition]) -> Result<States> {
    let topics = by_topic(partitions).map(|(name, partition_indexes)| TopicRequest {
        name,
        partition_indexes,
        unknown_tags: LogCheck(None).tags(),
    });
    let request = DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
    let response = client.call(&request)?;
    if LogCheck::read(&response.unknown_tags).is_none() {
        return Err(Error::new(
            ErrorKind::UnsupportedApi,
            "the broker needs Corelane 0.4 or later",
        ));
    }
    let mut states = States::new();
    for topic in response.topics {
        for it in topic.partitions {
            let state = check(it.error_code, &None).map(|()| Some("checking"));
            states.insert((topic.name.clone(), it.partition_index), state);
        }
    }
    Ok(states)
}

fn states(client: &mut Client, partitions: &[Partition]) -> Result<States> {
    let mut states = States::new();
    for topic in cluster_query::log_dirs(client, Some(partitions))?.iter().flat_map(|it| &it.topics)
    {
        for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
            let state = LogCondition::read(&it.unknown_tags).map(|condition| match condition {
                LogCondition::Checking => "checking",
                LogCondition::Damaged => "damaged",
            });
            states.insert((topic.name.clone(), it.partition_index), Ok(state));
        }
    }
    Ok(states)
}
