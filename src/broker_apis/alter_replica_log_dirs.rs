//! AlterReplicaLogDirs: each partition's owner moves it into another log directory.

use std::sync::Arc;

use base::{PartitionIndex, ShardId, SortedMap, TopicPartition, Uuid};
use broker_replicas::topics::is_valid_name;
use broker_services::log_dirs::PREFERRED_DIRS_MAX;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit};
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::exchange::{Continuation, Exchange, ReplyTo};
use broker_shard::handlers::stages::{map_in_slices, visit_in_slices};
use commitlog::future_directory_name;
use network::{RequestError, descriptor};
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use protocol::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ErrorCode, RequestFrame, Str,
};
use shard_messages::ReplicaMove;

/// A topic name of up to this length leaves room for any future replica's suffix.
const SHORT_NAME_BYTES: usize = 200;

/// The index of the target directory, or why it cannot be used.
type Target = Result<u16, ErrorCode>;

/// A replica with its target.
type Requested = (Str, i32, Target);

#[derive(Debug)]
struct AlterReplicaLogDirs {
    /// The result of each replica, until its owner replaces it.
    results: Vec<AlterReplicaLogDirTopicResult>,
    /// The position in `results` of each move that was sent.
    rows: Vec<(usize, usize)>,
    outstanding: usize,
}

struct Plan {
    waiting: AlterReplicaLogDirs,
    moves: Vec<ReplicaMove>,
    /// The moves of replicas that do not exist yet.
    unowned: usize,
}

impl Plan {
    fn new(replicas: usize) -> Self {
        let results = Vec::with_capacity(replicas);
        let waiting = AlterReplicaLogDirs { results, rows: Vec::new(), outstanding: 0 };
        Self { waiting, moves: Vec::new(), unowned: 0 }
    }
}

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        AlterReplicaLogDirsRequest, Partitions, Controller, [Alter on Cluster], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: AlterReplicaLogDirsRequest = frame.body()?;
    let elements = frame.decoded_elements();
    let resolve = |exchange: &mut Exchange<'_>, directory: AlterReplicaLogDir| {
        (target_of(exchange, &directory.path), directory.topics)
    };
    map_in_slices(exchange, request.dirs, resolve, move |exchange, directories| {
        compute(
            exchange,
            elements,
            |_| replicas(directories),
            |exchange, replicas| {
                let count = replicas.len();
                visit_in_slices(
                    exchange,
                    replicas.into_iter(),
                    Plan::new(count),
                    add_replica,
                    start,
                );
            },
        );
    });
    Ok(())
}

/// Sorts the replicas. As in Kafka, one that is named twice goes where it is named last.
fn replicas(directories: Vec<(Target, Vec<AlterReplicaLogDirTopic>)>) -> Vec<Requested> {
    let mut targets = SortedMap::new();
    for (target, topics) in directories {
        for topic in topics {
            targets.extend(topic.partitions.iter().map(|it| ((topic.name.clone(), *it), target)));
        }
    }
    targets.into_iter().map(|((topic, index), target)| (topic, index, target)).collect()
}

/// Adds the default result and the move. Replicas that do not exist yet are limited to the number
/// that a shard remembers.
fn add_replica(
    exchange: &mut Exchange<'_>,
    plan: &mut Plan,
    (topic_name, index, target): Requested,
) {
    let (error_code, part) = outcome(exchange, &Arc::from(&*topic_name), index, target);
    let is_owned = part.as_ref().is_some_and(|part| part.owned.is_some());
    let may_exist =
        is_valid_name(&topic_name) && index >= 0 && (is_owned || plan.unowned < PREFERRED_DIRS_MAX);
    let AlterReplicaLogDirs { results, rows, .. } = &mut plan.waiting;
    if results.last().is_none_or(|it| it.topic_name != topic_name) {
        results.push(AlterReplicaLogDirTopicResult { topic_name, ..Default::default() });
    }
    let topic = results.len() - 1;
    let partitions = &mut results[topic].partitions;
    if let Some(part) = part.filter(|_| may_exist) {
        plan.unowned += usize::from(!is_owned);
        plan.moves.push(part);
        rows.push((topic, partitions.len()));
    }
    partitions.push(AlterReplicaLogDirPartitionResult {
        partition_index: index,
        error_code,
        ..Default::default()
    });
}

fn start(exchange: &mut Exchange<'_>, Plan { mut waiting, moves, .. }: Plan) {
    if moves.is_empty() {
        return waiting.respond(exchange);
    }
    let changes = moves.iter().map(|it| {
        let path = &exchange.cx.setup.log_directories[usize::from(it.directory)].path;
        format!("move {} to {}", it.partition, path.display())
    });
    audit::log(exchange, changes);
    let shards = exchange.cx.setup.data_shards;
    waiting.outstanding = usize::from(shards);
    exchange.wait(Box::new(waiting));
    let moves: Arc<[ReplicaMove]> = moves.into();
    for to in (0..shards).map(ShardId) {
        exchange.send::<AlterReplicaLogDirs>(to, Arc::clone(&moves));
    }
}

fn target_of(exchange: &Exchange<'_>, path: &str) -> Target {
    let mut directories = exchange.cx.setup.log_directories.iter();
    let index = directories.position(|one| one.path.to_str() == Some(path));
    let index = index.ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
    if exchange.is_offline(index) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    if exchange.is_cordoned(index) {
        return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
    Ok(u16::try_from(index).expect("directories are few"))
}

impl Continuation for AlterReplicaLogDirs {
    type Request = Arc<[ReplicaMove]>;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        _: ShardId,
        outcomes: ReplyTo<Self>,
    ) {
        for (index, outcome) in outcomes {
            let (topic, row) = *self.rows.get(index).expect("the index is one of the request");
            self.results[topic].partitions[row].error_code = outcome;
        }
        self.outstanding -= 1;
        if self.outstanding > 0 {
            return exchange.wait(self);
        }
        self.respond(exchange);
    }
}

impl AlterReplicaLogDirs {
    fn respond(self, exchange: &mut Exchange<'_>) {
        let response = AlterReplicaLogDirsResponse { results: self.results, ..Default::default() };
        exchange.respond::<AlterReplicaLogDirsRequest>(response);
    }
}

/// The default result of a replica, and its move.
fn outcome(
    exchange: &Exchange<'_>,
    topic: &Arc<str>,
    partition: i32,
    target: Target,
) -> (ErrorCode, Option<ReplicaMove>) {
    let index = PartitionIndex(partition);
    let name = TopicPartition { topic: Arc::clone(topic), partition: index };
    if topic.len() > SHORT_NAME_BYTES && future_directory_name(&name, Uuid::ZERO).is_none() {
        return (ErrorCode::INVALID_TOPIC_EXCEPTION, None);
    }
    let directory = match target {
        Ok(directory) => directory,
        Err(code) => return (code, None),
    };
    let (code, owned) = match exchange.cx.locate(topic, index) {
        Ok(owned) => (ErrorCode::REPLICA_NOT_AVAILABLE, Some(owned)),
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => (ErrorCode::REPLICA_NOT_AVAILABLE, None),
        Err(_) => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
    };
    (code, Some(ReplicaMove { partition: name, owned, directory }))
}

fn error_response(
    request: AlterReplicaLogDirsRequest,
    error: &RequestError,
) -> AlterReplicaLogDirsResponse {
    let results = request.dirs.into_iter().flat_map(|it| it.topics).map(|topic| {
        let rows = topic.partitions.iter().map(|it| AlterReplicaLogDirPartitionResult {
            partition_index: *it,
            error_code: error.code,
            ..Default::default()
        });
        AlterReplicaLogDirTopicResult {
            topic_name: topic.name,
            partitions: rows.collect(),
            ..Default::default()
        }
    });
    AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
}
