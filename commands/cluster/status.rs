//! `cluster status`.

use base::{CompactSort, SortedMap, SortedSet};
use client::Result;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::metadata_response::MetadataResponsePartition;

use super::quorum::Quorum;
use crate::error::{is_denied, is_unsupported};
use crate::moves::{ongoing, registered_brokers};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Session};
use crate::{configs, log_dirs};

/// A voter that has not caught up for longer counts as down.
const VOTER_LAG_MS_MAX: i64 = 5_000;
const EXAMPLES_MAX: usize = 3;

/// The discriminant is the exit status.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Healthy = 0,
    Degraded = 3,
    Unavailable = 4,
}

impl Health {
    fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

type Problems = Vec<(Health, String)>;

/// The worst condition of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Offline,
    UnderMinIsr,
    UnderReplicated,
}

pub(super) fn run(session: &mut Session) -> Result<Report> {
    session.refresh(None)?;
    session.accept_partial_results();
    let mut problems = Problems::new();
    let controller = examine_quorum(session, &mut problems)?;
    let moving = if controller.is_some() { ongoing(session)? } else { ByPartition::new() };
    let (brokers, reachable) = examine_brokers(session, &mut problems)?;
    let topics = Vec::from_iter(session.metadata.topics.iter().filter_map(|(name, topic)| {
        let mut partitions = topic.partitions.iter();
        partitions
            .any(|it| {
                it.isr_nodes.iter().filter(|id| reachable.contains(*id)).count()
                    < it.replica_nodes.len()
            })
            .then(|| name.clone())
    }));
    let min_isrs = configs::of_topics(session, &topics, "min.insync.replicas")?;
    let mut affected = SortedMap::<Condition, Vec<String>>::new();
    for (topic, it) in session.metadata.partitions() {
        let adding = moving.get(&(topic.clone(), it.partition_index));
        let adding = adding.map_or(0, |it| it.adding_replicas.len());
        let min_isr = min_isrs.get(topic).copied().unwrap_or(1);
        if let Some(condition) = condition(it, &reachable, adding, min_isr) {
            affected.entry(condition).or_default().push(format!("{topic}-{}", it.partition_index));
        }
    }
    problems.extend(affected.iter().map(|(condition, names)| summarize(*condition, names)));
    let health = problems.iter().map(|(health, _)| *health).max().unwrap_or(Health::Healthy);
    let mut table = Table::new("problems", "severity problem");
    problems.compact_sort_by(|a, b| b.0.cmp(&a.0));
    problems.into_iter().for_each(|(health, text)| table.push(row![health.name(), text]));
    let mut report = Report::from(brokers).with(table);
    let count = |condition| affected.get(&condition).map_or(0, Vec::len);
    report.exit_status = health as u8;
    report.field("health", health.name());
    report.field("cluster_id", session.metadata.cluster_id.as_deref());
    report.field("controller", controller);
    report.field("topics", session.metadata.topics.len());
    report.field("partitions", session.metadata.partitions().count());
    report.field("offline", count(Condition::Offline));
    report.field("under_min_isr", count(Condition::UnderMinIsr));
    report.field("under_replicated", count(Condition::UnderReplicated));
    report.field("reassigning", controller.map(|_| moving.len()));
    Ok(report)
}

/// Replicas that a reassignment is adding are not expected in the ISR.
fn condition(
    partition: &MetadataResponsePartition,
    reachable: &SortedSet<i32>,
    adding: usize,
    min_isr: usize,
) -> Option<Condition> {
    let expected = partition.replica_nodes.len().saturating_sub(adding);
    // Without a quorum, a dead broker stays in the ISR.
    match partition.isr_nodes.iter().filter(|id| reachable.contains(*id)).count() {
        _ if !reachable.contains(&partition.leader_id) => Some(Condition::Offline),
        in_sync if in_sync >= expected => None,
        in_sync if in_sync < min_isr => Some(Condition::UnderMinIsr),
        _ => Some(Condition::UnderReplicated),
    }
}

fn summarize(condition: Condition, names: &[String]) -> (Health, String) {
    let (health, text) = match condition {
        Condition::Offline => (Health::Unavailable, "without a reachable leader"),
        Condition::UnderMinIsr => (Health::Unavailable, "below min.insync.replicas"),
        Condition::UnderReplicated => (Health::Degraded, "under-replicated"),
    };
    let (internal, own): (Vec<&str>, Vec<&str>) =
        names.iter().map(String::as_str).partition(|name| name.starts_with("__"));
    let examples = Vec::from_iter(own.into_iter().chain(internal).take(EXAMPLES_MAX)).join(", ");
    let more = if names.len() > EXAMPLES_MAX { ", ..." } else { "" };
    (health, format!("{} {text}: {examples}{more}", counted(names.len(), "partition")))
}

/// Returns the active controller.
fn examine_quorum(session: &mut Session, problems: &mut Problems) -> Result<Option<i32>> {
    match Quorum::describe(session) {
        Ok(quorum) => {
            for voter in &quorum.state.current_voters {
                if quorum
                    .age_ms(voter.last_caught_up_timestamp)
                    .is_none_or(|it| it > VOTER_LAG_MS_MAX)
                {
                    let text = format!("controller {} is down or lagging", voter.replica_id);
                    problems.push((Health::Degraded, text));
                }
            }
            return Ok(Some(quorum.state.leader_id));
        }
        // The cluster does not use KRaft.
        Err(error) if is_unsupported(&error) => {}
        Err(error) if is_denied(&error) => return Err(error.context("cannot describe the cluster")),
        Err(error) => {
            problems.push((Health::Unavailable, format!("no active controller: {error}")))
        }
    }
    Ok(None)
}

/// Returns the table of brokers, and those that responded.
fn examine_brokers(
    session: &mut Session,
    problems: &mut Problems,
) -> Result<(Table, SortedSet<i32>)> {
    let endpoints = registered_brokers(session);
    let mut directories = log_dirs::describe(session, None);
    let mut loads =
        SortedMap::<i32, (usize, usize)>::from_iter(endpoints.keys().map(|id| (*id, (0, 0))));
    for (_, partition) in session.metadata.partitions() {
        for id in &partition.replica_nodes {
            let (leaders, replicas) = loads.entry(*id).or_default();
            *leaders += usize::from(*id == partition.leader_id);
            *replicas += 1;
        }
    }
    let columns = "broker state address rack leaders replicas size_bytes free_bytes";
    let (mut table, mut reachable) = (Table::new("brokers", columns), SortedSet::new());
    for (id, (leaders, replicas)) in loads {
        let mut degraded = |text: String| problems.push((Health::Degraded, text));
        let (state, (size, free)) = match directories.remove(&id) {
            Some(Ok(directories)) => {
                for failed in directories.iter().filter(|it| it.error_code.is_error()) {
                    degraded(format!("log directory {} of broker {id} is offline", failed.log_dir));
                }
                reachable.insert(id);
                ("up", disk_usage(&directories))
            }
            Some(Err(error)) if is_denied(&error) => return Err(error),
            Some(Err(error)) => {
                degraded(error.to_string());
                ("unreachable", (None, None))
            }
            None => {
                degraded(format!("broker {id} is down"));
                ("down", (None, None))
            }
        };
        let (address, rack) = endpoints.get(&id).cloned().unzip();
        table.push(row![
            id,
            state,
            address,
            rack.flatten().as_deref(),
            leaders,
            replicas,
            size,
            free
        ]);
    }
    Ok((table, reachable))
}

/// The bytes of all replicas, and the free bytes of the fullest directory.
fn disk_usage(directories: &[DescribeLogDirsResult]) -> (Option<i64>, Option<i64>) {
    let replicas = directories.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    let free = directories.iter().map(|it| it.usable_bytes).filter(|bytes| *bytes >= 0).min();
    (Some(replicas.map(|it| it.partition_size).sum()), free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_its_worst_condition() {
        let of = |leader_id, in_sync: i32, adding| {
            let (replica_nodes, isr_nodes) = (vec![1, 2, 3], (1..=in_sync).collect());
            let partition = MetadataResponsePartition {
                leader_id,
                replica_nodes,
                isr_nodes,
                ..Default::default()
            };
            condition(&partition, &[1, 2, 3].into(), adding, 2)
        };
        assert_eq!(of(1, 3, 0), None);
        assert_eq!(of(1, 2, 1), None);
        assert_eq!(of(1, 2, 0), Some(Condition::UnderReplicated));
        assert_eq!(of(1, 1, 0), Some(Condition::UnderMinIsr));
        assert_eq!([of(-1, 1, 0), of(4, 3, 0)], [Some(Condition::Offline); 2]);
    }
}
