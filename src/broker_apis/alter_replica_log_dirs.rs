//! AlterReplicaLogDirs: each partition's owner moves it into another log directory.

use std::sync::Arc;

use base::{PartitionIndex, ShardId, SortedMap, TopicPartition, Uuid};
use broker_replicas::topics::is_valid_name;
use broker_services::log_dirs::PREFERRED_DIRS_MAX;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit};
use broker_shard::handlers::exchange::{Continuation, Exchange, ReplyTo};
use commitlog::future_directory_name;
use network::{RequestError, descriptor};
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

#[derive(Debug)]
struct AlterReplicaLogDirs {
    /// The result of each replica, until its owner replaces it.
    results: Vec<AlterReplicaLogDirTopicResult>,
    /// The position in `results` of each move that was sent.
    rows: Vec<(usize, usize)>,
    outstanding: usize,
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
    // As in Kafka, a replica that is named twice goes where it is named last.
    let mut targets: SortedMap<Str, SortedMap<i32, Target>> = SortedMap::new();
    for directory in request.dirs {
        let target = target_of(exchange, &directory.path);
        for topic in directory.topics {
            let replicas = topic.partitions.into_iter().map(|partition| (partition, target));
            targets.entry(topic.name).or_default().extend(replicas);
        }
    }
    let outstanding = usize::from(exchange.cx.setup.data_shards);
    let mut waiting = AlterReplicaLogDirs { results: Vec::new(), rows: Vec::new(), outstanding };
    let moves = waiting.plan(exchange, targets);
    if moves.is_empty() {
        waiting.respond(exchange);
        return Ok(());
    }
    let changes = moves.iter().map(|it| {
        let path = &exchange.cx.setup.log_directories[usize::from(it.directory)].path;
        format!("move {} to {}", it.partition, path.display())
    });
    audit::log(exchange, changes);
    exchange.wait(Box::new(waiting));
    let moves: Arc<[ReplicaMove]> = moves.into();
    for to in (0..outstanding).map(|to| ShardId(u16::try_from(to).expect("shards are few"))) {
        exchange.send::<AlterReplicaLogDirs>(to, Arc::clone(&moves));
    }
    Ok(())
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
    /// Fills in the default results and returns the moves to send. Replicas that do not exist yet
    /// are limited to the number that a shard remembers.
    fn plan(
        &mut self,
        exchange: &Exchange<'_>,
        targets: SortedMap<Str, SortedMap<i32, Target>>,
    ) -> Vec<ReplicaMove> {
        let mut moves = Vec::new();
        let mut unowned = 0;
        for (topic_name, replicas) in targets {
            let (name, is_valid) = (Arc::from(&*topic_name), is_valid_name(&topic_name));
            let mut partitions = Vec::with_capacity(replicas.len());
            for (index, target) in replicas {
                let (error_code, part) = outcome(exchange, &name, index, target);
                let is_owned = part.as_ref().is_some_and(|part| part.owned.is_some());
                let may_exist =
                    is_valid && index >= 0 && (is_owned || unowned < PREFERRED_DIRS_MAX);
                if let Some(part) = part.filter(|_| may_exist) {
                    unowned += usize::from(!is_owned);
                    moves.push(part);
                    self.rows.push((self.results.len(), partitions.len()));
                }
                partitions.push(AlterReplicaLogDirPartitionResult {
                    partition_index: index,
                    error_code,
                    ..Default::default()
                });
            }
            let result =
                AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() };
            self.results.push(result);
        }
        moves
    }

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
