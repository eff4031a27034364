//! ListOffsets: each partition's owner searches its log.

use acl::Operation::{ClusterAction, Describe};
use acl::Resource::Topic;
use base::{Instant, LeaderEpoch, PartitionIndex, millis};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out_topics;
use broker_shard::handlers::stages::map_in_slices;
use network::{RequestError, descriptor};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::{ErrorCode, ListOffsetsRequest, ListOffsetsResponse, RequestFrame, Str};
use shard_messages::{FoundOffset, ListOffset};

/// `isolation_level` of a consumer that reads only committed records.
const READ_COMMITTED: i8 = 1;

/// The special timestamp that asks for the largest one (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// The lowest special timestamp that each version knows, from the newest version down
/// (KIP-734, KIP-405, KIP-1005, KIP-1023).
const LOWEST_TIMESTAMP: [(i16, i64); 5] = [(11, -6), (9, -5), (8, -4), (7, -3), (0, -2)];

/// The first version whose response has the leader epoch (KIP-320).
const LEADER_EPOCH_FIRST_VERSION: i16 = 4;
/// The first version whose clients know `OFFSET_NOT_AVAILABLE` (KIP-207).
const NOT_AVAILABLE_FIRST_VERSION: i16 = 5;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ListOffsetsRequest, Partitions, Query,
        [Describe on Topic, ClusterAction on Cluster], error_response
    )
    .used_by_nodes(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ListOffsetsRequest = frame.body()?;
    let read_committed = request.isolation_level == READ_COMMITTED;
    let is_follower = request.replica_id >= 0;
    let is_broker = is_follower && exchange.access().quiet().allows_cluster(ClusterAction);
    let deadline = search_deadline(exchange, &request);
    let authorize = move |exchange: &mut Exchange<'_>, topic: ListOffsetsTopic| {
        let is_allowed = is_broker
            || topic.partitions.is_empty()
            || exchange.access().allows(Describe, Topic, &topic.name);
        ((topic.name, is_allowed), topic.partitions)
    };
    map_in_slices(exchange, request.topics, authorize, move |exchange, topics| {
        deadline.into_iter().for_each(|at| exchange.set_timer(at));
        search(exchange, topics, read_committed, is_follower);
    });
    Ok(())
}

/// Each topic comes with whether the client may describe it.
fn search(
    exchange: &mut Exchange<'_>,
    topics: Vec<((Str, bool), Vec<ListOffsetsPartition>)>,
    read_committed: bool,
    is_follower: bool,
) {
    let version = exchange.request().version;
    fan_out_topics(
        exchange,
        topics,
        move |locate, (topic, is_allowed), partition| {
            let known = match is_allowed {
                true => is_known(partition.timestamp, version),
                false => Err(Topic.error()),
            };
            let index = PartitionIndex(partition.partition_index);
            let route = known.and_then(|()| locate(topic, index));
            let leader_epoch = LeaderEpoch(partition.current_leader_epoch);
            let timestamp = partition.timestamp;
            let part = ListOffset { leader_epoch, timestamp, read_committed, is_follower };
            (partition.partition_index, route.map(|at| (at, part)))
        },
        move |exchange, outcomes| {
            outcomes.respond::<ListOffsetsRequest>(exchange, move |outcomes| {
                let topics = outcomes.into_topics(
                    |index, found| row(version, index, found),
                    |(name, _), partitions| ListOffsetsTopicResponse {
                        name,
                        partitions,
                        ..Default::default()
                    },
                );
                ListOffsetsResponse { topics, ..Default::default() }
            });
        },
    );
}

/// Limits the searches by timestamp, which may have to read remote storage (KIP-1075).
fn search_deadline(exchange: &Exchange<'_>, request: &ListOffsetsRequest) -> Option<Instant> {
    let settings = &exchange.config().simple;
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let may_be_remote = settings.remote_log_storage_system_enable
        && partitions.any(|it| matches!(it.timestamp, MAX_TIMESTAMP | 0..));
    let requested = Some(i64::from(request.timeout_ms)).filter(|ms| *ms > 0);
    let timeout = millis(requested.unwrap_or(settings.remote_list_offsets_request_timeout_ms));
    may_be_remote.then(|| exchange.cx.now.mono + timeout)
}

fn row(
    version: i16,
    partition_index: i32,
    result: Result<FoundOffset, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let found = result.unwrap_or(FoundOffset::NONE);
    let is_unknown = version < NOT_AVAILABLE_FIRST_VERSION;
    let mut row = ListOffsetsPartitionResponse {
        partition_index,
        error_code: match result.err().unwrap_or(ErrorCode::NONE) {
            ErrorCode::OFFSET_NOT_AVAILABLE if is_unknown => ErrorCode::LEADER_NOT_AVAILABLE,
            error => error,
        },
        offset: found.offset.0,
        timestamp: found.timestamp,
        ..Default::default()
    };
    if version >= LEADER_EPOCH_FIRST_VERSION {
        row.leader_epoch = found.leader_epoch.0;
    }
    row
}

/// Whether the version of the request knows the timestamp.
fn is_known(timestamp: i64, version: i16) -> Result<(), ErrorCode> {
    let lowest = LOWEST_TIMESTAMP.iter().find(|(first, _)| version >= *first);
    let lowest = lowest.map_or(-2, |(_, lowest)| *lowest);
    if timestamp >= lowest { Ok(()) } else { Err(ErrorCode::UNSUPPORTED_VERSION) }
}

fn error_response(request: ListOffsetsRequest, error: &RequestError) -> ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let rows = topic
            .partitions
            .iter()
            .map(|it| row(error.version, it.partition_index, Err(error.code)));
        ListOffsetsTopicResponse {
            name: topic.name,
            partitions: rows.collect(),
            ..Default::default()
        }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}
