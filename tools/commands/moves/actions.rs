//! The requests that change replicas, leaders and throttles.

use balancer::execution::{Action, ClusterView, ConfigChange, ConfigResource as Resource, Task};
use base::{SortedMap, SortedSet, TopicPartition};
use client::{Client, ConfigResource, Error, Result, requests};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::elect_leaders_request::TopicPartitions;
use protocol::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, ElectLeadersRequest, ErrorCode,
    IncrementalAlterConfigsResponse,
};

use super::Targets;
use super::planning::ids;
use super::snapshot::{Snapshot, key, name};
use crate::error::{check, fatal, has_code, single};
use crate::plan;
use crate::session::{Backoff, ByPartition, Partition, Route, Session, by_topic, label};

/// Performs the actions of a step, throttles first. Returns the moves that the cluster rejected.
pub(super) fn perform(
    session: &mut Session,
    snapshot: &Snapshot,
    actions: &[Action],
) -> Result<SortedMap<TopicPartition, Error>> {
    configure(session, actions)?;
    let (mut targets, mut rejected) = (Targets::new(), SortedMap::new());
    let (mut altered, mut elected, mut resizes) = (SortedSet::new(), SortedSet::new(), false);
    for action in actions {
        match action {
            Action::Configure(..) => {}
            Action::MoveToDirectory(it, broker, path) => {
                if let Err(error) = move_to_directory(session, it, broker.0, path) {
                    // A reassignment that has begun must keep its throttle.
                    rejected.extend(
                        (!snapshot.moving.contains_key(&key(it))).then(|| (it.clone(), error)),
                    );
                }
            }
            Action::Reassign(it, _) if rejected.contains_key(it) => {}
            Action::Reassign(it, to) => {
                resizes |= snapshot.partition(it).is_some_and(|it| it.replicas.len() != to.len());
                targets.insert(key(it), ids(to));
                altered.insert(key(it));
            }
            Action::CancelReassignment(it) => _ = altered.insert(key(it)),
            Action::Elect(it) => _ = elected.insert(key(it)),
        }
    }
    if !altered.is_empty() {
        for (it, result) in reassign(session, &Vec::from_iter(altered), &targets, resizes)? {
            // A later step repeats a failed cancellation or election.
            let error = result.err().filter(|_| targets.contains_key(&it));
            rejected.extend(error.map(|error| (name(&it), error.context(label(&it)))));
        }
    }
    if !elected.is_empty() {
        elect(session, &Vec::from_iter(elected), false)?;
    }
    Ok(rejected)
}

/// Begins all tasks at once and unthrottled. Returns an outcome for each.
pub(crate) fn start(session: &mut Session, tasks: &[Task]) -> Vec<Result<()>> {
    // The directories come first, so that new replicas are created in them.
    let mut outcomes = Vec::from_iter(tasks.iter().map(|task| {
        let mut directories = task.directories.iter();
        directories
            .try_for_each(|(id, path)| move_to_directory(session, &task.partition, id.0, path))
    }));
    let pending =
        tasks.iter().zip(&mut outcomes).filter(|(it, outcome)| it.from != it.to && outcome.is_ok());
    let (partitions, slots): (Vec<_>, Vec<_>) =
        pending.map(|(it, outcome)| (key(&it.partition), outcome)).unzip();
    let targets = Targets::from_iter(tasks.iter().map(|it| (key(&it.partition), ids(&it.to))));
    let results = plan::in_chunks(&partitions, &mut |it| reassign(session, it, &targets, true));
    slots.into_iter().zip(results).for_each(|(slot, result)| *slot = result);
    outcomes
}

/// Cancels the reassignment of a partition without a target. Without `may_resize`, the controller
/// rejects a plan that stale metadata has given the wrong replication factor.
pub(crate) fn reassign(
    session: &mut Session,
    partitions: &[Partition],
    targets: &Targets,
    may_resize: bool,
) -> Result<ByPartition<Result<()>>> {
    let topics = by_topic(partitions).map(|(name, indexes)| {
        let partitions = indexes.into_iter().map(|partition_index| ReassignablePartition {
            partition_index,
            replicas: targets.get(&(name.clone(), partition_index)).cloned(),
            ..Default::default()
        });
        ReassignableTopic { partitions: partitions.collect(), name, ..Default::default() }
    });
    let (topics, timeout_ms) = (topics.collect(), session.write_timeout_ms());
    let request = AlterPartitionReassignmentsRequest {
        topics,
        timeout_ms,
        allow_replication_factor_change: may_resize,
        ..Default::default()
    };
    let results = session.write(Route::Controller, &request, &|response, is_repeated| {
        check(response.error_code, &response.error_message)?;
        let mut results = ByPartition::new();
        for topic in response.responses {
            for it in topic.partitions {
                let result = match it.error_code {
                    ErrorCode::NO_REASSIGNMENT_IN_PROGRESS if is_repeated => Ok(()),
                    code => check(code, &it.error_message),
                };
                results.insert((topic.name.clone(), it.partition_index), result);
            }
        }
        Ok(results)
    });
    match results {
        // Version 0 cannot express the restriction.
        Err(error) if !may_resize && !error.is_retriable() => {
            reassign(session, partitions, targets, true)
        }
        results => results,
    }
}

pub(crate) fn elect(
    session: &mut Session,
    partitions: &[Partition],
    is_unclean: bool,
) -> Result<ByPartition<Result<()>>> {
    let topic = |(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() };
    let request = ElectLeadersRequest {
        election_type: is_unclean.into(),
        topic_partitions: Some(by_topic(partitions).map(topic).collect()),
        timeout_ms: session.write_timeout_ms(),
        ..Default::default()
    };
    session.write(Route::Controller, &request, &|response, _| {
        check(response.error_code, &None)?;
        let mut results = ByPartition::new();
        for topic in response.replica_election_results {
            for it in topic.partition_result {
                let result = match it.error_code {
                    ErrorCode::ELECTION_NOT_NEEDED => Ok(()),
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE => Err(fatal(
                        "its first replica is down, out of sync, demoted or in \
                             maintenance; see `cluster status`",
                    )),
                    code => check(code, &it.error_message),
                };
                results.insert((topic.topic.clone(), it.partition_id), result);
            }
        }
        Ok(results)
    })
}

/// Sets configs, and deletes those without a value. Skips a fenced broker and a deleted topic.
pub(crate) fn alter_config(
    session: &mut Session,
    resource: ConfigResource<'_>,
    changes: &[(&str, Option<&str>)],
) -> Result<()> {
    let request = requests::alter_configs(resource, changes);
    let read = |response: IncrementalAlterConfigsResponse| match single(response.responses)? {
        it if it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
        it => check(it.error_code, &it.error_message),
    };
    match resource {
        ConfigResource::Broker(id) => while_unfenced(session, id, &|it| read(it.call(&request)?)),
        _ => session.write(Route::Controller, &request, &|response, _| read(response)),
    }
}

fn configure(session: &mut Session, actions: &[Action]) -> Result<()> {
    let mut changes = SortedMap::<&Resource, Vec<(&str, Option<&str>)>>::new();
    for action in actions {
        if let Action::Configure(resource, key, change) = action {
            let value = if let ConfigChange::Set(value) = change { Some(&**value) } else { None };
            changes.entry(resource).or_default().push((key, value));
        }
    }
    changes.into_iter().try_for_each(|(resource, changes)| {
        let resource = match resource {
            Resource::AllBrokers => ConfigResource::BrokerDefaults,
            Resource::Broker(id) => ConfigResource::Broker(id.0),
            Resource::Topic(topic) => ConfigResource::Topic(topic),
        };
        alter_config(session, resource, &changes)
            .map_err(|it| it.context("cannot change a throttle"))
    })
}

fn move_to_directory(
    session: &mut Session,
    partition: &TopicPartition,
    broker: i32,
    path: &str,
) -> Result<()> {
    let (name, index) = key(partition);
    let topics =
        vec![AlterReplicaLogDirTopic { name, partitions: vec![index], ..Default::default() }];
    let dirs = vec![AlterReplicaLogDir { path: path.into(), topics, ..Default::default() }];
    let request = AlterReplicaLogDirsRequest { dirs, ..Default::default() };
    while_unfenced(session, broker, &|client| {
        let result = single(single(client.call(&request)?.results)?.partitions)?;
        match check(result.error_code, &None) {
            // The broker remembers the path for a replica that it does not have yet.
            Err(error) if has_code(&error, ErrorCode::REPLICA_NOT_AVAILABLE) => Ok(()),
            result => result.map_err(|error| fatal(error.to_string())),
        }
    })
    .map_err(|error| error.context(format!("cannot move {partition} to {broker}:{path}")))
}

/// Retries a request to one broker until it succeeds or the broker is fenced.
fn while_unfenced(
    session: &mut Session,
    broker: i32,
    call: &(dyn Fn(&mut Client) -> Result<()> + Sync),
) -> Result<()> {
    let mut backoff = Backoff::new(session.timeout);
    while session.metadata.brokers.contains_key(&broker) {
        let (_, result) = single(session.connections.on_each(&[broker], &|_, it| call(it)))?;
        let Err(error) = result else { break };
        backoff.after(error)?;
        session.refresh(Some(&[]))?;
    }
    Ok(())
}
